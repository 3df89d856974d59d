//! A node's knowledge of the workers: their liveness and their resources.

use alloc::{collections::BTreeMap, vec::Vec};
use core::{net::SocketAddr, time::Duration};

use super::{Claim, Node, WorkerInfo};
use crate::{lease::Lease, resources::WorkerResources, swim::Health};

/// The last known state of a worker.
pub(super) struct KnownWorker {
    pub(super) last_seen: Duration,
    address: Option<SocketAddr>,
    health: Health,
    /// The resources that it last reported, and when.
    resources: WorkerResources,
    reported_at: Duration,
    /// Its current process, if it identifies that.
    incarnation: Option<Incarnation>,
}

/// One run of a worker, from its start to its exit.
#[derive(Clone, Copy)]
struct Incarnation {
    id: u64,
    /// The time at which it replaced another incarnation, if this node knew one.
    restarted_at: Option<Duration>,
    /// The last time at which it renewed all of its leases from this node, or stated that it had none.
    accounted_at: Duration,
}

impl Node {
    /// Records a worker's claim.
    pub(super) fn on_worker_claim(&mut self, claim: &Claim) {
        let previous = self.workers.get(&claim.worker).and_then(|seen| seen.incarnation);
        let incarnation = claim.incarnation.map(|id| {
            let new =
                Incarnation { id, restarted_at: previous.map(|_| self.now), accounted_at: Duration::ZERO };
            previous.filter(|previous| previous.id == id).unwrap_or(new)
        });
        let seen = KnownWorker {
            last_seen: self.now,
            address: claim.address,
            health: Health::Active,
            resources: claim.resources.clone(),
            reported_at: self.now,
            incarnation,
        };
        self.workers.insert(claim.worker.clone(), seen);
        if claim.resources.busy == 0 {
            self.on_leases_accounted(&claim.worker);
        }
    }

    /// Records that a worker holds no leases from this node other than those that it is renewing now.
    pub(super) fn on_leases_accounted(&mut self, worker: &str) {
        if let Some(incarnation) = self.workers.get_mut(worker).and_then(|seen| seen.incarnation.as_mut()) {
            incarnation.accounted_at = self.now;
        }
    }

    /// Frees the work units of expired leases that their workers do not hold.
    ///
    /// Timeouts under overload leave such leases behind, when a grant or a release is dropped. Their units have crashed no
    /// worker, so they must not count toward the failure of a job.
    pub(super) fn release_orphaned_leases(&mut self) {
        // An earlier statement may have been sent before the grant arrived.
        let margin = self.settings.lease / 2;
        let is_orphan = |worker: &str, renewed_at| {
            let run = self.workers.get(worker)?.incarnation?;
            if run.restarted_at > Some(renewed_at) {
                return Some(false);
            }
            (run.accounted_at >= renewed_at + margin).then_some(true)
        };
        for slot in self.leases.release_orphans(self.now, is_orphan) {
            self.scheduler.wake(&slot.job);
        }
    }

    /// Records the resources that a worker reports with a renewal.
    pub(super) fn on_worker_heartbeat(&mut self, worker: &str, resources: WorkerResources) {
        let seen = self.workers.entry(worker.into()).or_insert(KnownWorker {
            last_seen: self.now,
            address: None,
            health: Health::Active,
            resources: WorkerResources::default(),
            reported_at: self.now,
            incarnation: None,
        });
        // A worker that has left goes on renewing until its last work unit has stopped.
        if seen.health == Health::Active {
            seen.last_seen = self.now;
        }
        seen.resources = resources;
        seen.reported_at = self.now;
    }

    /// Records that the holder of `lease` is alive.
    pub(super) fn touch_worker(&mut self, lease: &Lease) {
        if let Some(worker) = self.leases.holder(lease)
            && let Some(seen) = self.workers.get_mut(worker)
        {
            seen.last_seen = self.now;
            seen.health = Health::Active;
        }
    }

    /// Releases the leases of a worker that has left, and ends its waiting claims.
    pub(super) fn on_worker_left(&mut self, worker: &str, dead: bool) {
        for slot in self.leases.release_all(worker, dead) {
            self.on_slot_freed(slot);
        }
        self.claims.cancel_worker(worker, self.now);
        if let Some(seen) = self.workers.get_mut(worker) {
            seen.last_seen = self.now;
            seen.health = if dead { Health::Failed } else { Health::Left };
        }
    }

    /// Returns the highest speed that an active worker has stated.
    pub(super) fn fastest_worker(&self) -> u32 {
        let active = self.workers.values().filter(|seen| seen.health == Health::Active);
        active.filter_map(|seen| seen.resources.speed).max().unwrap_or(0)
    }

    /// Forgets the workers that have been silent for too long.
    pub(super) fn forget_silent_workers(&mut self) {
        let is_recent = |at| self.now.saturating_sub(at) < self.settings.forget_worker;
        if !is_recent(self.workers_seen_since) {
            self.workers.retain(|_, seen| is_recent(seen.last_seen));
            self.workers_seen_since =
                self.workers.values().map(|seen| seen.last_seen).min().unwrap_or(self.now);
        }
    }

    /// Returns the workers that have contacted this node or hold leases from it.
    pub fn workers(&self) -> Vec<WorkerInfo> {
        let leases = self.leases.workers();
        let mut all: BTreeMap<&str, WorkerInfo> = BTreeMap::new();
        for (worker, seen) in &self.workers {
            let report_age_ms = self.now.saturating_sub(seen.reported_at).as_millis() as u64;
            all.insert(
                worker,
                WorkerInfo {
                    worker: worker.clone(),
                    capacity: seen.resources.slots,
                    leases: 0,
                    age_ms: self.now.saturating_sub(seen.last_seen).as_millis() as u64,
                    address: seen.address,
                    health: seen.health,
                    resources: Some((seen.resources.clone(), report_age_ms)),
                },
            );
        }
        for (worker, (count, until)) in leases {
            // A worker that renews through other nodes is known only by its leases, whose expiry gives the
            // time of the last renewal.
            let renewed = until.saturating_sub(self.settings.lease);
            let unseen = || WorkerInfo {
                worker: worker.into(),
                capacity: 0,
                leases: 0,
                age_ms: self.now.saturating_sub(renewed).as_millis() as u64,
                address: None,
                health: Health::Active,
                resources: None,
            };
            all.entry(worker).or_insert_with(unseen).leases = count;
        }
        all.into_values().collect()
    }
}

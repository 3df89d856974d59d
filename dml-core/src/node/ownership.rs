//! Resource ownership, which determines the node that schedules a resource's work.
//!
//! Each node computes the owner from the holders and the active members, without an election. When ownership
//! moves between two connected nodes, the leases are handed over. The handover only avoids duplicate work:
//! results are deterministic, so correctness does not depend on there being a single owner.

use alloc::{string::ToString, vec::Vec};
use core::time::Duration;

use super::{Holder, LeaseInfo, Message, Node, Refusal, Response, Route};
use crate::{
    id::Digest,
    lease::{Lease, Slot, WorkUnit},
    member::NodeId,
    record::Record,
};

/// The state of a new owner that waits for the previous owner's leases.
pub(super) struct PendingHandover {
    from: NodeId,
    until: Duration,
}

/// The maximum number of times that a handover is forwarded.
const MAX_HOPS: u8 = 3;

impl Node {
    /// Acquires or releases ownership of a resource according to its current holders.
    pub(super) fn update_ownership(&mut self, root: Digest) {
        self.apply_owner(root, self.owner(&root), None);
    }

    /// Acquires or releases ownership, given the computed `owner`.
    ///
    /// `sender` is the node that has just sent the resource, if any. It may be the previous owner even though
    /// its routing row has not arrived yet.
    pub(super) fn apply_owner(&mut self, root: Digest, owner: Option<NodeId>, sender: Option<NodeId>) {
        let is_owner = owner == Some(self.me.id);
        match (is_owner, self.owned.contains(&root)) {
            (true, false) => {
                // The next holder in rank is presumably the previous owner. If it may have granted leases,
                // wait for them, so that running work units are not leased twice. The wait has a timeout
                // because the handover can be lost.
                let previous = self.active_holders(&root).into_iter().find(|id| *id != self.me.id).or(sender);
                match previous {
                    _ if self.handovers.contains_key(&root) => {}
                    Some(from) if self.has_work(&root) => {
                        let until = self.now + self.settings.patience;
                        self.handovers.insert(root, PendingHandover { from, until });
                    }
                    Some(_) | None => self.take_ownership(root),
                }
            }
            (false, true) => {
                self.owned.remove(&root);
                self.hand_over(root, owner);
            }
            (true, true) | (false, false) => {}
        }
    }

    /// Returns `true` if the resource may have leases. This includes a new training with no jobs yet, because
    /// its owner is creating them.
    pub(super) fn has_work(&self, root: &Digest) -> bool {
        if let Some(archive) = self.catalog.archive(root) {
            return archive.has_open_job;
        }
        let is_open = |id: &Digest| self.catalog.job(id).is_some_and(crate::job::Job::is_open);
        self.is_unfinished(*root) || self.catalog.resource_records(*root).iter().any(is_open)
    }

    pub(super) fn take_ownership(&mut self, root: Digest) {
        self.handovers.remove(&root);
        self.owned.insert(root);
        self.refresh_jobs(root);
    }

    /// Stops scheduling a resource's jobs and sends their leases to the new owner.
    fn hand_over(&mut self, root: Digest, owner: Option<NodeId>) {
        // Archived jobs are neither scheduled nor leased.
        let is_archived = self.catalog.archive(&root).is_some();
        let records = if is_archived { Vec::new() } else { self.catalog.resource_records(root) };
        let leases: Vec<(Lease, LeaseInfo)> =
            records.iter().flat_map(|id| self.leases_on(root, *id)).collect();
        let has_jobs =
            is_archived || self.has_work(&root) || records.iter().any(|id| self.catalog.job(id).is_some());
        records.into_iter().for_each(|id| self.close_job(id));
        // A resource without jobs has no work on any node, so the new owner does not wait for it.
        if let Some(owner) = owner.filter(|_| has_jobs) {
            // This message bypasses the outbox and can overtake results that are still being replicated. The
            // new owner may then lease a finished work unit again, which is harmless because results are
            // deterministic.
            self.send(owner, Message::Handover { root, leases, hops: 0 });
        }
    }

    fn leases_on(&self, root: Digest, job: Digest) -> Vec<(Lease, LeaseInfo)> {
        let info = |(slot, epoch, worker, until): (_, u64, &str, Duration)| {
            let left_ms = until.saturating_sub(self.now).as_millis() as u64;
            (Lease { slot, root, epoch }, LeaseInfo { slot, worker: worker.into(), left_ms })
        };
        self.leases.for_job(job).map(info).collect()
    }

    /// Adopts the leases that a previous owner hands over, or forwards them if this node is not the owner.
    pub(super) fn on_handover(&mut self, root: Digest, leases: Vec<(Lease, LeaseInfo)>, hops: u8) {
        // Another node acted as the owner, so it may have changes that this node lacks.
        self.invalidate_comparisons();
        let owner = self.owner(&root);
        if owner != Some(self.me.id) {
            // Ownership has moved again. The hop limit ends loops between nodes whose views differ.
            if let Some(owner) = owner.filter(|_| hops < MAX_HOPS) {
                self.send(owner, Message::Handover { root, leases, hops: hops + 1 });
            }
            return;
        }
        // Take ownership first. That opens the jobs, and leases are adopted only for open jobs.
        if !self.owned.contains(&root) {
            self.take_ownership(root);
        }
        for (lease, info) in leases {
            self.adopt_lease(&lease, &info.worker, Duration::from_millis(info.left_ms));
        }
    }

    /// Adopts a lease that another node granted, if its work unit is still needed. Returns `true` if the
    /// lease is now held here.
    pub(super) fn adopt_lease(&mut self, lease: &Lease, worker: &str, left: Duration) -> bool {
        let slot = lease.slot;
        let is_needed = self.owned.contains(&lease.root)
            && self.catalog.job(&slot.job).is_some_and(|job| {
                let done =
                    matches!(slot.piece, WorkUnit::Unit(unit) if job.progress.units.contains_key(&unit));
                job.is_open()
                    && job.progress.round == slot.round
                    && job.spec.plan.contains(slot.piece)
                    && !done
            })
            && self.scheduler.is_open(&slot.job);
        if is_needed {
            self.leases.yield_to(self.now, lease);
            self.leases.adopt(self.now + left.min(self.settings.lease), lease, worker);
            // A new training usually changes its owner while the table is first read.
            self.record_reader(lease, worker);
        }
        let is_held = is_needed && self.leases.holder(lease).is_some();
        if is_held && self.leases.pace(&slot).is_none() {
            self.watch_adopted_pace(&slot);
        }
        is_held
    }

    /// Delays ownership of a resource whose tombstone has just been collected.
    ///
    /// The other nodes are collecting it too. If the resource is re-created meanwhile, nodes disagree about
    /// its owner until all routing updates have arrived, so none may schedule its work before then.
    pub(super) fn defer_ownership(&mut self, root: Digest) {
        self.owned.remove(&root);
        let until = self.now + self.settings.patience;
        self.handovers.insert(root, PendingHandover { from: self.me.id, until });
    }

    /// Stops waiting for handovers that have timed out or whose sender is inactive.
    pub(super) fn expire_handovers(&mut self) {
        let expired =
            |handover: &PendingHandover| handover.until <= self.now || !self.is_active(handover.from);
        let expired: Vec<Digest> =
            self.handovers.iter().filter(|(_, handover)| expired(handover)).map(|(root, _)| *root).collect();
        for root in expired {
            self.handovers.remove(&root);
            if self.owner(&root) == Some(self.me.id) {
                self.take_ownership(root);
            }
        }
    }

    pub(super) fn handovers_deadline(&self) -> Option<Duration> {
        self.handovers.values().map(|handover| handover.until).min()
    }

    /// Drops the leases on a job's earlier rounds, and on the units that a merged delta has finished.
    pub(super) fn drop_finished_leases(&mut self, id: Digest, delta: &Record) {
        let Some((job, delta)) = self.catalog.job(&id).zip(delta.job()) else { return };
        let round = job.progress.round;
        self.leases.forget(id, ..round);
        for unit in delta.progress.units.keys().filter(|unit| job.progress.units.contains_key(unit)) {
            self.leases.complete(&Slot { job: id, round, piece: WorkUnit::Unit(*unit) });
        }
    }

    /// Returns this node's view of where a resource is stored.
    pub(super) fn route(&self, id: Digest, root: Digest) -> Response {
        let holder = |(node, held): &(NodeId, _)| Holder {
            node: *node,
            address: self.address(*node),
            active: self.is_active(*node),
            held: *held,
        };
        let holders: Vec<Holder> = self.routing.holders(&root).iter().map(holder).collect();
        if holders.is_empty() {
            return Response::Refused(Refusal::NotFound { what: "record".into(), text: id.to_string() });
        }
        Response::Route(Route {
            root,
            owner: self.owner(&root),
            holders,
            factor: self.replication_factor(&root),
        })
    }

    fn address(&self, node: NodeId) -> Option<core::net::SocketAddr> {
        if node == self.me.id {
            return Some(self.me.address);
        }
        self.peers.get(&node).map(|peer| peer.member.address)
    }

    /// Returns the leases on a resource.
    pub(super) fn list_leases(&self, root: Digest) -> Response {
        // Checks of access use this request, so it must not decode an archive, which has no leases.
        let is_archived = self.catalog.archive(&root).is_some();
        let records = if is_archived { Vec::new() } else { self.catalog.resource_records(root) };
        let leases = records.into_iter().flat_map(|id| self.leases_on(root, id));
        Response::Leases(leases.map(|(_, info)| info).collect())
    }
}

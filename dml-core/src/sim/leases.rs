//! Lease checks: while the cluster is stable, no work unit has two lease holders, apart from a backup, and no finished unit is assigned
//! again.

use alloc::{collections::BTreeSet, format};
use core::time::Duration;

use super::{Invariant, coverage::CoveragePoint, host::Host, invariants::ObservedLease, world::World};
use crate::{
    id::Digest,
    lease::{Lease, Slot, WorkUnit},
    member::NodeId,
    node::{Assignment, Ticket},
    record::Record,
};

impl World<'_> {
    /// Returns `true` if the nodes agree on membership and have had time to converge since the last fault.
    pub(super) fn is_stable(&self) -> bool {
        let settings = &self.settings;
        let up = self.hosts.iter().filter(|host| host.node.is_some());
        let ids: BTreeSet<NodeId> = up.clone().map(|host| host.me.id).collect();
        let sees_all = |host: &Host| {
            host.is_up() && host.view.len() + 1 == ids.len() && host.view.keys().all(|id| ids.contains(id))
        };
        up.clone().all(sees_all)
            && self.network.is_fully_connected()
            && self.history.stable_since + settings.lease + settings.lease / 5 + settings.patience * 2
                < self.now
    }

    /// Checks the assignment of a work unit.
    pub(super) fn check_grant(&mut self, host: usize, worker: &str, assignment: &Assignment) {
        let Lease { slot, root, epoch } = assignment.lease;
        self.history.granted += 1;
        if self.hosts[host].node.as_ref().is_some_and(|node| node.record(&slot.job).is_none()) {
            self.cover(CoveragePoint::WorkFromElsewhere);
        }
        if self.history.backups.contains(&assignment.lease) {
            if self.is_stable() && self.is_done(&root, &slot) {
                self.violate(Invariant::BoundedRework, || {
                    format!("{slot:?} gets a backup although it was already finished")
                });
            }
            return;
        }
        // Underestimate the expiry to allow for clock drift and the latency of the response.
        let until = self.now + self.settings.lease * 9 / 10 - Duration::from_millis(500);
        if self.history.all_leases.insert(slot, (root, until)).is_some_and(|(_, until)| until > self.now) {
            self.cover(CoveragePoint::TwoOwners);
        }
        if !self.is_stable() {
            return;
        }
        let observed = ObservedLease { epoch, worker: worker.into(), expires_at: until };
        if let Some(before) = self.history.stable_leases.insert(slot, observed)
            && before.expires_at > self.now
        {
            let other = before.worker;
            self.violate(Invariant::OneLeaseHolder, || {
                format!("{slot:?} is leased to {other} and to {worker}")
            });
        }
        if self.is_done(&root, &slot) {
            self.violate(Invariant::BoundedRework, || {
                format!("{slot:?} is assigned although it was already finished")
            });
        }
    }

    /// Returns `true` if a work unit finished long enough ago for every node to know.
    fn is_done(&self, root: &Digest, slot: &Slot) -> bool {
        let records = self.hosts.iter().filter_map(|host| host.node.as_ref()?.record(root));
        let Some(generation) = records.map(|record| record.life).max() else { return false };
        let Some(reached) = self.history.progress.get(&(slot.job, generation)) else { return false };
        let long_ago = |at: Duration| at + Duration::from_secs(5) < self.now;
        let unit = match slot.piece {
            WorkUnit::Unit(unit) => reached.units.get(&unit).is_some_and(|at| long_ago(*at)),
            WorkUnit::Fold => false,
        };
        // Count only results that are durable on a running node. Others may be lost or unreachable.
        let is_durable = self.hosts.iter().filter(|host| host.node.is_some()).any(|host| {
            let records = host.disk.durable();
            let same_generation = records.get(root).is_some_and(|root| root.life == generation);
            let job = records.get(&slot.job).and_then(Record::job).filter(|_| same_generation);
            job.is_some_and(|job| job.progress.round > slot.round || has_unit(&job.progress, slot))
        });
        let long_ago =
            reached.round > slot.round && long_ago(reached.at) || reached.round == slot.round && unit;
        is_durable && long_ago
    }

    /// Checks a renewal, which extends all requested leases except those in `lost`.
    pub(super) fn check_renewal(&mut self, host: usize, ticket: Ticket, lost: &[Lease]) {
        let Some(request) = self.requests.get(&ticket) else { return };
        let leases = request.renews.clone();
        let since = request.received_at;
        let is_stable = self.is_stable();
        for lease in leases.into_iter().filter(|lease| !lost.contains(lease)) {
            if self.history.backups.contains(&lease) {
                continue;
            }
            let until = since + self.settings.lease * 9 / 10 - Duration::from_millis(500);
            if let Some((_, known)) = self.history.all_leases.get_mut(&lease.slot) {
                *known = until.max(*known);
            }
            let Some(observed) = self.history.stable_leases.get_mut(&lease.slot) else { continue };
            if observed.epoch == lease.epoch {
                observed.expires_at = until.max(observed.expires_at);
            } else if is_stable && observed.expires_at > self.now {
                self.violate(Invariant::OneLeaseHolder, || {
                    format!("host {host} renews {lease:?}, which another worker holds")
                });
            }
        }
    }
}

fn has_unit(progress: &crate::Progress, slot: &Slot) -> bool {
    let unit = |unit: u32| progress.units.contains_key(&unit);
    progress.round == slot.round && matches!(slot.piece, WorkUnit::Unit(index) if unit(index))
}

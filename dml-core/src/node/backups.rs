//! Gives idle workers backups of the work units of slow ones. The lease table decides which units qualify.
//!
//! A node tells its peers the lowest speed for which it has a backup, so that they forward the claims of such workers.

use alloc::{vec, vec::Vec};
use core::time::Duration;

use super::{Claim, Extended, Extension, Node, Ticket, matching::ClaimFilter};
use crate::{
    lease::{HolderPace, Slot},
    member::NodeId,
};

/// The interval at which the leases are reviewed, while there are any.
const REVIEW_INTERVAL: Duration = Duration::from_millis(100);

/// The work units that could use a backup.
#[derive(Default)]
pub(super) struct BackupCandidates {
    /// Each with the speed that it needs, as of the last review.
    slots: Vec<(Slot, u32)>,
    pub(super) next_review: Option<Duration>,
}

impl BackupCandidates {
    pub(super) fn min_speed(&self) -> Option<u32> {
        self.slots.iter().map(|(_, speed)| *speed).min()
    }
}

impl Node {
    /// Lets a lease that was just granted or handed over get a backup, if its worker states a speed.
    pub(super) fn watch_pace(&mut self, slot: &Slot, speed: Option<u32>, since: Duration) {
        // The workers of a sharded job replace a straggler among themselves. Those of a forecast do not meet.
        let job = self.catalog.job(&slot.job);
        let is_sharded = job.is_none_or(|job| job.spec.plan.has_shards() && !job.spec.work.is_forecast());
        if let Some(speed) = speed.filter(|_| !is_sharded) {
            self.leases.set_pace(slot, HolderPace { speed, since });
            self.backups.next_review.get_or_insert(self.now + REVIEW_INTERVAL);
        }
    }

    /// Like [`Self::watch_pace`], for a lease that another node has granted.
    pub(super) fn watch_adopted_pace(&mut self, slot: &Slot) {
        // The holder's speed is unknown. If it counts as the fastest, only an overdue unit gets a backup.
        let speed = Some(self.fastest_worker()).filter(|speed| *speed > 0);
        self.watch_pace(slot, speed, self.now);
    }

    /// Returns the speed from which a worker would get a backup of a slot now, if any would.
    fn backup_speed(&self, slot: &Slot) -> Option<u32> {
        let has_results = self.catalog.job(&slot.job).is_some_and(|job| !job.progress.units.is_empty());
        self.leases.backup_speed(self.now, slot, has_results)
    }

    pub(super) fn review_backups(&mut self) {
        if self.backups.next_review.is_none_or(|at| at > self.now) {
            return;
        }
        // Among equal workers, this leaves nothing to announce until a unit is overdue.
        let fastest = self.fastest_worker();
        let slots =
            self.leases.backup_candidates(|slot| self.backup_speed(slot).filter(|speed| *speed <= fastest));
        if slots.iter().any(|slot| !self.backups.slots.contains(slot)) {
            self.claims.start_pass();
        }
        let next_review = self.leases.has_paced_leases().then_some(self.now + REVIEW_INTERVAL);
        self.backups = BackupCandidates { slots, next_review };
    }

    pub(super) fn may_have_backups(&self) -> bool {
        !self.backups.slots.is_empty() || self.peers.values().any(|peer| peer.backup_speed.is_some())
    }

    /// Serves a claim for which there is no other work with a backup, or forwards it to a peer that has one. Returns `false`
    /// if it did neither.
    pub(super) fn serve_backup(&mut self, ticket: Ticket, claim: &Claim, extension: &Extension) -> bool {
        let Some(speed) = extension.worker_speed().filter(|_| extension.takes_backups) else { return false };
        if let Some(work) = self.assign_backup(claim, extension, speed) {
            self.grant(ticket, work);
            return true;
        }
        let Some((peer, offers_received)) = self.peer_with_backup(ticket, speed) else { return false };
        if let Some(waiting) = self.claims.start_forwarding(ticket) {
            waiting.asked_for_backup.insert(peer, offers_received);
        }
        self.forward_claim(peer, Extended::new(claim.clone(), extension.clone()), ticket, 1);
        true
    }

    fn assign_backup(
        &mut self,
        claim: &Claim,
        extension: &Extension,
        speed: u32,
    ) -> Option<Extended<Vec<super::Assignment>>> {
        let filter = ClaimFilter::new(claim, extension);
        for index in 0..self.backups.slots.len() {
            let (slot, _) = self.backups.slots[index];
            let class = self.scheduler.owner_of(&slot.job).zip(self.scheduler.class_of(&slot.job));
            let root = self.catalog.root(slot.job);
            if class.is_some_and(|(owner, (class, priority))| filter.accepts(owner, class, priority))
                && let Some(needed) = self.backup_speed(&slot).filter(|needed| *needed <= speed)
                && self.leases.paced_age(self.now, &slot) >= self.leases.straggler_delay(root, &claim.worker)
                && let Some(lease) = self.leases.grant_backup(self.now, slot, root, &claim.worker)
            {
                self.backups.slots.remove(index);
                let work = vec![self.assignment(lease)?];
                let extension = Extension { backup_speed: Some(needed), ..self.classes_of(&work) };
                return Some(Extended::new(work, extension));
            }
        }
        None
    }

    /// Returns a peer that has announced a backup for this speed since the claim last asked it, and its number of offers.
    fn peer_with_backup(&self, ticket: Ticket, speed: u32) -> Option<(NodeId, u64)> {
        if self.requesting_peer(ticket).is_some() {
            return None;
        }
        let asked = &self.claims[&ticket].asked_for_backup;
        let mut peers = self
            .peers
            .iter()
            .filter(|(_, peer)| peer.active && peer.backup_speed.is_some_and(|needed| needed <= speed));
        let (id, peer) = peers.find(|(id, peer)| asked.get(id) != Some(&peer.offers_received))?;
        Some((*id, peer.offers_received))
    }
}

//! Gives idle workers backups of the work units of slow ones. The lease table decides which units qualify.
//!
//! A node tells its peers the lowest speed for which it has a backup, so that they forward the claims of such workers.

use alloc::{vec, vec::Vec};
use core::time::Duration;

use super::{Assignment, Claim, Node, Ticket, matching::ClaimFilter};
use crate::{
    lease::{HolderPace, Slot, WorkUnit},
    member::NodeId,
};

/// The interval at which the leases are reviewed, while there are any.
const REVIEW_INTERVAL: Duration = Duration::from_millis(100);

/// The work units that could use a backup.
#[derive(Default)]
pub(super) struct BackupCandidates {
    /// Each with the speed that it needs, as of the last review.
    slots: Vec<(Slot, u32)>,
    /// Set if a worker near the table would get one at any speed.
    awaits_near_worker: bool,
    pub(super) next_review: Option<Duration>,
}

impl BackupCandidates {
    pub(super) fn min_speed(&self) -> Option<u32> {
        self.slots.iter().map(|(_, speed)| if self.awaits_near_worker { 0 } else { *speed }).min()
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
        let job = self.catalog.job(&slot.job)?;
        // A lease can arrive from another owner before the results of the trials that its unit needs.
        if matches!(slot.piece, WorkUnit::Unit(unit) if unit >= job.window_end()) {
            return None;
        }
        self.leases.backup_speed(self.now, slot, !job.progress.units.is_empty())
    }

    /// Returns `true` for a unit of the job that first reads a table.
    pub(super) fn is_in_first_scan(&self, slot: &Slot) -> bool {
        slot.piece != WorkUnit::Fold
            && self.catalog.job(&slot.job).is_some_and(|job| job.spec.is_first_scan())
    }

    /// Returns the time that a worker near the table would need for a slot, if that is an overdue unit of a first scan.
    fn near_time(&self, slot: &Slot) -> Option<Duration> {
        self.leases.lateness(self.now, slot, false).filter(|_| self.is_in_first_scan(slot))?;
        self.leases.near_scan_time(self.catalog.root(slot.job))
    }

    /// Returns the speed from which this worker would get a backup of a slot now.
    fn backup_speed_of(&self, worker: &str, slot: &Slot) -> Option<u32> {
        let speed = self.backup_speed(slot)?;
        let root = self.catalog.root(slot.job);
        let near_time = self.near_time(slot);
        // The time of a first scan depends more on the download than on the speed.
        if near_time.is_some() && self.leases.is_near(root, worker) {
            return Some(0);
        }
        let delay = self.leases.straggler_delay(root, worker).max(near_time);
        (self.leases.paced_age(self.now, slot) >= delay).then_some(speed)
    }

    pub(super) fn review_backups(&mut self) {
        if self.backups.next_review.is_none_or(|at| at > self.now) {
            return;
        }
        // Among equal workers, this leaves nothing to announce until a unit is overdue.
        let fastest = self.fastest_worker();
        let slots = self.leases.backup_candidates(|slot| {
            self.backup_speed(slot).filter(|speed| *speed <= fastest || self.near_time(slot).is_some())
        });
        let awaits_near_worker = slots.iter().any(|(slot, _)| self.near_time(slot).is_some());
        if slots.iter().any(|slot| !self.backups.slots.contains(slot)) {
            self.claims.start_pass();
            // The announced speed stays 0, but a peer asks again only after another offer.
            for peer in self.peers.values_mut().filter(|_| awaits_near_worker) {
                peer.backup_speed_sent = None;
            }
        }
        let next_review = self.leases.has_paced_leases().then_some(self.now + REVIEW_INTERVAL);
        self.backups = BackupCandidates { slots, awaits_near_worker, next_review };
    }

    pub(super) fn may_have_backups(&self) -> bool {
        !self.backups.slots.is_empty() || self.peers.values().any(|peer| peer.backup_speed.is_some())
    }

    /// Serves a claim for which there is no other work with a backup, or forwards it to a peer that has one. Returns `false`
    /// if it did neither.
    pub(super) fn serve_backup(&mut self, ticket: Ticket, claim: &Claim) -> bool {
        let Some(speed) = claim.resources.speed.filter(|_| claim.takes_backups) else { return false };
        if let Some(backup) = self.assign_backup(claim, speed) {
            self.grant(ticket, vec![backup]);
            return true;
        }
        let Some((peer, offers_received)) = self.peer_with_backup(ticket, speed) else { return false };
        if let Some(waiting) = self.claims.start_forwarding(ticket) {
            waiting.asked_for_backup.insert(peer, offers_received);
        }
        self.forward_claim(peer, claim.clone(), ticket, 1);
        true
    }

    fn assign_backup(&mut self, claim: &Claim, speed: u32) -> Option<Assignment> {
        let filter = ClaimFilter::new(claim);
        for index in 0..self.backups.slots.len() {
            let (slot, _) = self.backups.slots[index];
            let class = self.scheduler.owner_of(&slot.job).zip(self.scheduler.class_of(&slot.job));
            let root = self.catalog.root(slot.job);
            if class.is_some_and(|(owner, (class, priority))| filter.accepts(owner, class, priority))
                && let Some(needed) =
                    self.backup_speed_of(&claim.worker, &slot).filter(|needed| *needed <= speed)
                && let Some(lease) = self.leases.grant_backup(self.now, slot, root, &claim.worker)
            {
                self.backups.slots.remove(index);
                return Some(Assignment { backup_speed: Some(needed), ..self.assignment(lease)? });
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

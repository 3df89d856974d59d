//! Tombstone garbage collection. The owner of an old tombstone proposes to collect it, and it is removed only if every
//! known node agrees, so that no stale replica can bring the deleted resource back.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use core::time::Duration;

use super::{Message, Node, segments::DeletedSegments};
use crate::{
    id::Digest,
    injected_bugs::{self, Bug, MachineBug},
    member::NodeId,
};

/// State of tombstone collection on this node.
#[derive(Default)]
pub(super) struct TombstoneGc {
    /// The time from which each tombstone may be collected, by resource ID and generation.
    due: BTreeMap<(Digest, u64), Duration>,
    /// The proposal that is being voted on.
    proposal: Option<GcProposal>,
    /// The earliest time of the next scan for old tombstones.
    next_scan: Duration,
    /// The time until which there may be short-lived tombstones to collect.
    short_lived_until: Duration,
    pub(super) segments: DeletedSegments,
}

/// A proposal to collect tombstones.
struct GcProposal {
    /// The proposed tombstones that all votes so far have accepted.
    dead: BTreeSet<(Digest, u64)>,
    /// The peers that have not voted yet.
    pending_voters: BTreeSet<NodeId>,
    deadline: Duration,
}

/// The maximum number of tombstones in one proposal.
const MAX_PROPOSAL_SIZE: usize = 1000;

/// The lifetime of the tombstones that recurring work leaves, and the interval between scans while there are any.
const SHORT_LIFETIME: Duration = Duration::from_secs(30);
const SHORT_SCAN_DELAY: Duration = Duration::from_secs(5);

impl Node {
    /// Shortens the lifetime of a new tombstone, so that a day of busy workflows does not fill the memory with them. The
    /// vote makes that safe. After a restart or a change of owner, the usual lifetime applies.
    pub(super) fn collect_tombstone_soon(&mut self, root: Digest) {
        let Some(tombstone) = self.catalog.get(&root) else { return };
        let due = self.now + SHORT_LIFETIME.min(self.settings.bury_after);
        let gc = &mut self.tombstone_gc;
        gc.due.insert((root, tombstone.life), due);
        gc.next_scan = gc.next_scan.min(due);
        gc.short_lived_until = due + SHORT_LIFETIME;
        self.run_anti_entropy_by(due);
    }

    /// Returns `usual`, or less while there are short-lived tombstones.
    pub(super) fn tombstone_scan_delay(&self, usual: Duration) -> Duration {
        if self.now < self.tombstone_gc.short_lived_until { usual.min(SHORT_SCAN_DELAY) } else { usual }
    }

    /// Proposes to collect the old tombstones that this node owns, if all known members are present to vote.
    pub(super) fn propose_tombstone_gc(&mut self) {
        // Age alone does not make collection safe. An absent node may hold a live replica for any length of
        // time, and would restore it if no tombstone were left.
        if self.tombstone_gc.proposal.as_ref().is_some_and(|proposal| proposal.deadline > self.now)
            || !self.expects_no_member() && !injected_bugs::is_injected(Bug::BuriesUnasked)
        {
            return;
        }
        self.tombstone_gc.proposal = None;
        if self.now < self.tombstone_gc.next_scan {
            return;
        }
        let dead: Vec<(Digest, u64)> = self.catalog.tombstones().collect();
        let all: BTreeSet<(Digest, u64)> = dead.iter().copied().collect();
        self.tombstone_gc.due.retain(|dead, _| all.contains(dead));
        let mut old = BTreeSet::new();
        for (root, life) in dead {
            let due =
                self.tombstone_gc.due.entry((root, life)).or_insert(self.now + self.settings.bury_after);
            let is_old = *due <= self.now;
            let is_candidate =
                is_old && old.len() < MAX_PROPOSAL_SIZE && self.owner(&root) == Some(self.me.id);
            if is_candidate && self.find_dependent(root, &[root], None).is_none() {
                old.insert((root, life));
            }
        }
        // Tombstones can be numerous and long-lived, so scan them rarely unless there is a backlog.
        if old.len() < MAX_PROPOSAL_SIZE {
            self.tombstone_gc.next_scan =
                self.now + self.tombstone_scan_delay(self.settings.bury_after / 1000);
        }
        if old.is_empty() {
            return;
        }
        if !self.all_members_present() && !injected_bugs::is_injected(Bug::BuriesUnasked) {
            // The vote follows later, and passes only once every node knows of the removal.
            return self.remove_replaced_members();
        }
        let pending_voters: BTreeSet<NodeId> = self.active_peers().into_iter().collect();
        if pending_voters.is_empty() || injected_bugs::is_injected(Bug::BuriesUnasked) {
            return self.collect_tombstones(old.into_iter().collect());
        }
        for id in &pending_voters {
            self.send(*id, Message::MayBury { dead: old.iter().copied().collect() });
        }
        let deadline = self.now + self.settings.patience * 5;
        self.tombstone_gc.proposal = Some(GcProposal { dead: old, pending_voters, deadline });
    }

    /// Returns `true` if every member that has not been removed is active.
    fn all_members_present(&self) -> bool {
        self.expects_no_member()
            && (self.inactive_peers().next().is_none() || MachineBug::CollectsWithoutRemoval.is_injected())
    }

    /// Returns `true` if every member that has not been removed is active or has been [replaced](super::replacement).
    fn expects_no_member(&self) -> bool {
        // Nodes that lost their disks also lost their member lists. Among as many nodes as the replication
        // factor, at least one still has its disk and has announced the missing members.
        let has_enough_nodes = self.active_peers().len() + 1 >= self.settings.replication as usize;
        (has_enough_nodes || !self.settings.expects_others) && self.missing_members().next().is_none()
    }

    /// Votes on a proposal by returning the tombstones that this node agrees to collect.
    pub(super) fn on_tombstone_gc_proposal(&mut self, from: NodeId, dead: Vec<(Digest, u64)>) {
        // The proposer may not know about an inactive node, so each voter checks its own member list.
        let mut dead = if self.all_members_present() { dead } else { Vec::new() };
        dead.retain(|(root, life)| {
            let record = self.catalog.get(root);
            // This node must not be able to restore the resource, either from a replica of another generation
            // or from a batch that is queued or in flight.
            let gone = record.is_none_or(|record| record.body.is_none() && record.life == *life);
            // Work on a deleted dataset fails when it finds the tombstone. Without the tombstone, it would be
            // retried forever.
            gone && !self.peers.values().any(|peer| peer.outbox.is_queued_or_in_flight(root))
                && self.find_dependent(*root, &[*root], None).is_none()
        });
        self.send(from, Message::Buriable { dead });
    }

    /// Counts a vote. After the last one, collects the tombstones that all nodes accepted.
    pub(super) fn on_tombstone_gc_vote(&mut self, from: NodeId, dead: Vec<(Digest, u64)>) {
        let Some(proposal) = &mut self.tombstone_gc.proposal else { return };
        if !proposal.pending_voters.remove(&from) {
            return;
        }
        let agreed: BTreeSet<(Digest, u64)> = dead.into_iter().collect();
        proposal.dead.retain(|dead| agreed.contains(dead));
        // Check membership again, because a node may have become inactive during the vote.
        if proposal.pending_voters.is_empty()
            && let Some(proposal) = self.tombstone_gc.proposal.take()
            && self.all_members_present()
        {
            let dead: Vec<(Digest, u64)> = proposal.dead.into_iter().collect();
            for id in self.active_peers() {
                self.send(id, Message::Bury { dead: dead.clone() });
            }
            self.collect_tombstones(dead);
        }
    }

    /// Removes these tombstones.
    pub(super) fn collect_tombstones(&mut self, dead: Vec<(Digest, u64)>) {
        // Inactive peers did not vote, so their delayed batches may still contain the deleted resources.
        self.peers.values_mut().for_each(|peer| peer.missed_tombstone_gc |= !peer.active);
        for (root, life) in dead {
            let is_dead = |record: &crate::record::Record| record.body.is_none() && record.life == life;
            self.tombstone_gc.due.remove(&(root, life));
            // Keep a resource that was re-created, or deleted again, since the vote.
            if self.catalog.get(&root).is_some_and(is_dead) {
                self.catalog.remove(root);
                self.handoffs.restart(&root);
                self.defer_ownership(root);
                self.journal.mark_dirty(root);
            }
        }
    }
}

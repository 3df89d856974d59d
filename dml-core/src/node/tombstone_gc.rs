//! Tombstone garbage collection. The owner of an old tombstone proposes to collect it, and it is removed only if every
//! known node agrees, so that no stale replica can bring the deleted resource back.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use core::time::Duration;

use super::{Message, Node, peers::Peer};
use crate::{
    id::Digest,
    injected_bugs::{self, Bug},
    member::NodeId,
};

/// State of tombstone collection on this node.
#[derive(Default)]
pub(super) struct TombstoneGc {
    /// Since when the notes of deletions that this node owns are known, by thing and life.
    dead: BTreeMap<(Digest, u64), Duration>,
    /// What may be forgotten if all agree, and who does not yet.
    burial: Option<GcProposal>,
    /// When the notes of deletions are looked through next.
    bury_at: Duration,
}

struct GcProposal {
    dead: BTreeSet<(Digest, u64)>,
    missing: BTreeSet<NodeId>,
    until: Duration,
}

/// How many deletions are forgotten at a time.
const MAX_BURIED: usize = 1000;

impl Node {
    /// The owner proposes to forget the notes of old deletions, if everybody who was ever seen is there to agree.
    pub(super) fn propose_tombstone_gc(&mut self) {
        if self.tombstone_gc.burial.as_ref().is_some_and(|burial| burial.until > self.now)
            || !self.is_complete() && !injected_bugs::is_injected(Bug::BuriesUnasked)
        {
            return;
        }
        self.tombstone_gc.burial = None;
        if self.now < self.tombstone_gc.bury_at {
            return;
        }
        let dead: Vec<(Digest, u64)> = self.catalog.tombstones().collect();
        let all: BTreeSet<(Digest, u64)> = dead.iter().copied().collect();
        self.tombstone_gc.dead.retain(|dead, _| all.contains(dead));
        let mut old = BTreeSet::new();
        for (root, life) in dead {
            let since = *self.tombstone_gc.dead.entry((root, life)).or_insert(self.now);
            let is_old = since + self.settings.bury_after <= self.now;
            let is_mine = is_old && old.len() < MAX_BURIED && self.owner(&root) == Some(self.me.id);
            if is_mine && self.find_dependent(root, &[root]).is_none() {
                old.insert((root, life));
            }
        }
        // There may be very many, and they stay for long.
        if old.len() < MAX_BURIED {
            self.tombstone_gc.bury_at = self.now + self.settings.bury_after / 1000;
        }
        if old.is_empty() {
            return;
        }
        let missing: BTreeSet<NodeId> = self.active_peers().into_iter().collect();
        if missing.is_empty() || injected_bugs::is_injected(Bug::BuriesUnasked) {
            return self.collect_tombstones(old.into_iter().collect());
        }
        for id in &missing {
            self.send(*id, Message::MayBury { dead: old.iter().copied().collect() });
        }
        let until = self.now + self.settings.patience * 5;
        self.tombstone_gc.burial = Some(GcProposal { dead: old, missing, until });
    }

    /// Whether every node that there ever was is here, but for those whose place a new one has taken. Nodes that lost their
    /// disks know of nobody else; but of as many nodes as there are copies one still has its disk, and has told the others.
    fn is_complete(&self) -> bool {
        let is_told = self.active_peers().len() + 1 >= self.settings.replication as usize;
        (is_told || !self.settings.expects_others)
            && self.peers.values().all(|peer| peer.active || self.is_replaced(peer))
    }

    /// Whether a new node has the address of one that is not there, which has lost its disk then. One that had another
    /// address before only happens to be there, as containers are given the addresses of those that are stopped.
    fn is_replaced(&self, lost: &Peer) -> bool {
        let at = lost.member.address;
        let is_new_there = |peer: &Peer| peer.active && !peer.address_changed && peer.member.address == at;
        let am_new_there = !self.address_changed && self.me.address == at;
        !lost.active && (am_new_there || self.peers.values().any(is_new_there))
    }

    /// Which of these may be forgotten as far as this node knows.
    pub(super) fn on_tombstone_gc_proposal(&mut self, from: NodeId, dead: Vec<(Digest, u64)>) {
        // The owner may not know of a node that is away.
        let mut dead = if self.is_complete() { dead } else { Vec::new() };
        dead.retain(|(root, life)| {
            let record = self.catalog.get(root);
            let gone = record.is_none_or(|record| record.body.is_none() && record.life == *life);
            // Work on a table that was deleted meanwhile fails by the note of it, and would be tried for ever.
            gone && !self.peers.values().any(|peer| peer.outbox.is_queued_or_in_flight(root))
                && self.find_dependent(*root, &[*root]).is_none()
        });
        self.send(from, Message::Buriable { dead });
    }

    pub(super) fn on_tombstone_gc_vote(&mut self, from: NodeId, dead: Vec<(Digest, u64)>) {
        let Some(burial) = &mut self.tombstone_gc.burial else { return };
        if !burial.missing.remove(&from) {
            return;
        }
        let agreed: BTreeSet<(Digest, u64)> = dead.into_iter().collect();
        burial.dead.retain(|dead| agreed.contains(dead));
        if burial.missing.is_empty()
            && let Some(burial) = self.tombstone_gc.burial.take()
            && self.is_complete()
        {
            let dead: Vec<(Digest, u64)> = burial.dead.into_iter().collect();
            for id in self.active_peers() {
                self.send(id, Message::Bury { dead: dead.clone() });
            }
            self.collect_tombstones(dead);
        }
    }

    /// Forgets the notes of these deletions.
    pub(super) fn collect_tombstones(&mut self, dead: Vec<(Digest, u64)>) {
        self.peers.values_mut().for_each(|peer| peer.missed_tombstone_gc |= !peer.active);
        for (root, life) in dead {
            let is_dead = |record: &crate::record::Record| record.body.is_none() && record.life == life;
            self.tombstone_gc.dead.remove(&(root, life));
            if self.catalog.get(&root).is_some_and(is_dead) {
                self.catalog.remove(root);
                self.defer_ownership(root);
                self.journal.mark_dirty(root);
            }
        }
    }
}

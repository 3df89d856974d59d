//! Anti-entropy: each node periodically compares its routing row and the digests of the resources it owns with its
//! peers, and repairs whatever lost messages failed to replicate.

use alloc::{collections::BTreeMap, vec::Vec};
use core::{ops::Bound, time::Duration};

use super::{Message, Node, Offer};
use crate::{
    digest_summary::{self, BucketDigests, DigestSummary},
    id::Digest,
    member::NodeId,
};

/// The comparisons of a node with the others.
#[derive(Default)]
pub(super) struct AntiEntropy {
    next: Option<Duration>,
    /// With whom it was compared last.
    last: Option<NodeId>,
    /// What this node shares with others, and the sums of it by owner and replica.
    shared: BTreeMap<Digest, ResourceDigest>,
    sums: BTreeMap<(NodeId, NodeId), BucketDigests>,
    /// Things that do not stand there as they are now, and whether their records have changed.
    stale: BTreeMap<Digest, bool>,
    /// The last of them that was mended before its time.
    mended: Option<Digest>,
    /// How many changes there were at the last sweep.
    changes: u64,
}

/// Of a thing that this node has: who owns it, which others hold it, and the digest of its family.
struct ResourceDigest {
    owner: NodeId,
    holders: Vec<NodeId>,
    digest: Digest,
}

impl ResourceDigest {
    /// Between which owners and replicas it is compared, as far as that concerns this node.
    fn pairs(&self, me: NodeId) -> Vec<(NodeId, NodeId)> {
        if self.owner == me {
            self.holders.iter().map(|holder| (me, *holder)).collect()
        } else {
            alloc::vec![(self.owner, me)]
        }
    }
}

/// All others are compared with in so many rounds.
const ROUNDS: usize = 5;

/// After so many intervals what was found equal is compared again, though nothing has changed here.
const TRUSTED: u32 = 12;

/// So many changed things may wait for the next comparison. Those beyond are mended before, some at a time, so that it does
/// not hold everybody up.
const MAX_STALE: usize = 2000;
const MENDED: usize = 64;

impl Node {
    /// The family of this has changed.
    pub(super) fn invalidate_digest(&mut self, root: &Digest) {
        self.anti_entropy.stale.insert(*root, true);
    }

    /// Others hold this now, or another owns it.
    pub(super) fn invalidate_holders(&mut self, root: &Digest) {
        self.anti_entropy.stale.entry(*root).or_insert(false);
    }

    /// Other nodes are there now: anything may have another owner.
    pub(super) fn invalidate_all_holders(&mut self) {
        for root in self.catalog.roots() {
            self.anti_entropy.stale.entry(root).or_insert(false);
        }
    }

    /// Another node has come: it is not long until the next comparison.
    pub(super) fn schedule_anti_entropy(&mut self) {
        self.anti_entropy.next = Some(self.now + self.settings.sweep);
    }

    pub(super) fn anti_entropy_deadline(&self) -> Option<Duration> {
        let has_cause = !self.is_alone() || self.catalog.tombstones().next().is_some();
        has_cause.then(|| self.anti_entropy.next.unwrap_or_default())
    }

    /// Compares with the nodes whose turn it is.
    pub(super) fn run_anti_entropy(&mut self) {
        if self.anti_entropy_deadline().is_none_or(|next| next > self.now) {
            return;
        }
        self.propose_tombstone_gc();
        if self.is_alone() {
            self.anti_entropy.next = Some(self.now + self.settings.sweep.max(self.settings.bury_after / 8));
            return;
        }
        self.anti_entropy.next = Some(self.now + self.settings.sweep);
        let active = self.active_peers();
        let last = self.anti_entropy.last;
        let turn = active.iter().position(|id| Some(*id) > last).unwrap_or(0);
        let count = active.len().div_ceil(ROUNDS);
        let chosen: Vec<NodeId> = active.iter().cycle().skip(turn).take(count).copied().collect();
        self.anti_entropy.last = chosen.last().copied();
        let is_quiet = core::mem::replace(&mut self.anti_entropy.changes, self.change_seq) == self.change_seq;
        for id in chosen {
            self.send_row_version(id);
            self.send_missing_members(id);
            if let Some(peer) = self.peers.get_mut(&id) {
                // The offer may have got lost: it is made again.
                peer.offer_sent = Offer::default();
            }
            if self.is_comparison_due(id, is_quiet) {
                self.start_comparison(id);
            }
        }
        self.placement_queue.append(&mut self.under_replicated);
    }

    /// While much is written two nodes always differ by what is on its way: they are compared when it has become quiet, or
    /// after a long time.
    fn is_comparison_due(&self, id: NodeId, is_quiet: bool) -> bool {
        let Some(peer) = self.peers.get(&id) else { return false };
        let is_fresh = |at: Duration| at + self.settings.sweep * TRUSTED > self.now;
        let is_agreed =
            peer.last_in_sync.is_some_and(|(change, at)| change == self.change_seq && is_fresh(at));
        let is_soon = peer.compared_at + self.settings.sweep * ROUNDS as u32 > self.now;
        !is_agreed && !is_soon && (is_quiet || !is_fresh(peer.compared_at))
    }

    /// Who owns or holds what has changed: what was found equal need not be all that is to be compared now.
    pub(super) fn invalidate_comparisons(&mut self) {
        self.peers.values_mut().for_each(|peer| peer.last_in_sync = None);
    }

    /// Sends the owner's summary of what it believes both hold.
    pub(super) fn start_comparison(&mut self, id: NodeId) {
        let (number, summary) = (self.change_seq, self.summary(self.me.id, id));
        if let Some(peer) = self.peers.get_mut(&id) {
            (peer.pending_comparison, peer.compared_at) = (Some(number), self.now);
        }
        self.send(id, Message::Compare { number, summary });
    }

    /// The summary of what one owns and the other holds; one of them is this node.
    fn summary(&mut self, owner: NodeId, replica: NodeId) -> DigestSummary {
        self.refresh();
        self.anti_entropy.sums.get(&(owner, replica)).map(BucketDigests::summary).unwrap_or_default()
    }

    /// Mends the sums where something has changed.
    fn refresh(&mut self) {
        for (root, has_changed) in core::mem::take(&mut self.anti_entropy.stale) {
            self.mend(root, has_changed);
        }
    }

    /// Mends some of them before the next comparison, if there are many. They take turns: what has just changed is likely to
    /// change again soon, when its copies arrive.
    pub(super) fn refresh_stale_digests(&mut self) {
        for _ in 0..MENDED {
            let stale = &mut self.anti_entropy.stale;
            if stale.len() <= MAX_STALE {
                return;
            }
            let after = self.anti_entropy.mended.map_or(Bound::Unbounded, Bound::Excluded);
            let next = stale.range((after, Bound::Unbounded)).next().map(|(root, _)| *root);
            if let Some((root, has_changed)) = next.and_then(|root| stale.remove_entry(&root)) {
                self.mend(root, has_changed);
            }
            self.anti_entropy.mended = next;
        }
    }

    fn mend(&mut self, root: Digest, has_changed: bool) {
        let me = self.me.id;
        let before = self.anti_entropy.shared.remove(&root);
        for pair in before.iter().flat_map(|before| before.pairs(me)) {
            let before = before.iter().next().expect("it has pairs");
            self.anti_entropy.sums.entry(pair).or_default().remove(&root, &before.digest);
        }
        let Some(owner) = self.catalog.get(&root).and_then(|_| self.owner(&root)) else { return };
        let digest = match before {
            Some(before) if !has_changed => before.digest,
            Some(_) | None => self.digest(root),
        };
        let holders = self.routing.holders(&root).iter().map(|(id, _)| *id).filter(|id| *id != me);
        let shared = ResourceDigest { owner, holders: holders.collect(), digest };
        for pair in shared.pairs(me) {
            self.anti_entropy.sums.entry(pair).or_default().insert(&root, &digest);
        }
        self.anti_entropy.shared.insert(root, shared);
    }

    fn digest(&self, root: Digest) -> Digest {
        let members = self.catalog.resource_records(root);
        let records = members.iter().filter_map(|id| Some((*id, self.catalog.get(id)?)));
        digest_summary::resource_digest(records)
    }

    /// What one owns and the other holds of these parts, with the digests here.
    fn shared(&mut self, owner: NodeId, replica: NodeId, parts: &[u8]) -> BTreeMap<Digest, Digest> {
        self.refresh();
        let of = |part: &u8| {
            let [mut first, mut last] = [[0; 32], [u8::MAX; 32]];
            (first[0], last[0]) = (*part, *part);
            self.anti_entropy.shared.range(Digest::from_bytes(first)..=Digest::from_bytes(last))
        };
        let all = parts.iter().flat_map(of);
        let between = all.filter(|(_, shared)| shared.pairs(self.me.id).contains(&(owner, replica)));
        between.map(|(root, shared)| (*root, shared.digest)).collect()
    }

    /// The owner compares: says what differs here.
    pub(super) fn on_compare(&mut self, owner: NodeId, number: u64, theirs: &DigestSummary) {
        let mine = self.summary(owner, self.me.id);
        let parts = digest_summary::differing_buckets(&mine, theirs);
        let held = self.shared(owner, self.me.id, &parts).into_iter().collect();
        self.send(owner, Message::Differ { number, parts, held });
    }

    /// A replica says what differs there: it is sent what is here, and asked for what it has.
    pub(super) fn on_differ(
        &mut self,
        replica: NodeId,
        number: u64,
        parts: &[u8],
        held: &[(Digest, Digest)],
    ) {
        // An answer to an earlier comparison says nothing of what is there now.
        let Some(peer) = self.peers.get_mut(&replica) else { return };
        if peer.pending_comparison.take_if(|compared| *compared == number).is_none() {
            return;
        }
        if parts.is_empty() {
            peer.last_in_sync = Some((number, self.now));
            return;
        }
        let theirs: BTreeMap<Digest, Digest> = held.iter().copied().collect();
        let (mut behind, mut wanted) = (Vec::new(), Vec::new());
        for (root, digest) in self.shared(self.me.id, replica, parts) {
            if theirs.get(&root) != Some(&digest) {
                behind.push(root);
                wanted.extend(theirs.contains_key(&root).then_some(root));
            }
        }
        self.queue_full_replicas(replica, behind);
        if !wanted.is_empty() {
            self.send(replica, Message::Want { roots: wanted });
        }
    }
}

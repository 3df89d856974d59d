//! Anti-entropy: each node periodically compares its routing row and the digests of the resources it owns with its
//! peers, and repairs whatever lost messages failed to replicate.

use alloc::{collections::BTreeMap, vec::Vec};
use core::{ops::Bound, time::Duration};

use super::{Message, Node};
use crate::{
    digest_summary::{self, BucketDigests, DigestSummary},
    id::Digest,
    member::NodeId,
};

/// The state of anti-entropy on this node.
#[derive(Default)]
pub(super) struct AntiEntropy {
    /// The time of the next pass.
    next: Option<Duration>,
    /// The last peer visited in the rotation.
    last: Option<NodeId>,
    /// The cached digest and holders of each local resource.
    shared: BTreeMap<Digest, ResourceDigest>,
    /// The bucketed digests for each `(owner, replica)` pair that includes this node.
    buckets: BTreeMap<(NodeId, NodeId), BucketDigests>,
    /// The resources whose cache entry is stale. The value is `true` if their records changed, and `false` if
    /// only their holders did.
    stale: BTreeMap<Digest, bool>,
    /// The position of the incremental refresh in `stale`.
    refresh_cursor: Option<Digest>,
    /// The `change_seq` at the last pass.
    last_change_seq: u64,
}

/// The owner, the other holders and the digest of a local resource.
struct ResourceDigest {
    owner: NodeId,
    holders: Vec<NodeId>,
    digest: Digest,
}

impl ResourceDigest {
    /// Returns the `(owner, replica)` pairs that compare this resource and include `me`.
    fn pairs(&self, me: NodeId) -> Vec<(NodeId, NodeId)> {
        if self.owner == me {
            self.holders.iter().map(|holder| (me, *holder)).collect()
        } else {
            alloc::vec![(self.owner, me)]
        }
    }
}

/// The number of passes in which all peers are visited once.
const PASSES_PER_ROTATION: usize = 5;

/// The number of intervals after which a peer is compared again, even if nothing has changed locally.
const RECHECK_INTERVALS: u32 = 12;

/// The number of stale digests that may wait for the next comparison. The excess is refreshed incrementally,
/// so that a comparison does not stall the node.
const MAX_STALE: usize = 2000;
/// The maximum number of digests refreshed per call to [`Node::act`].
const REFRESH_BATCH_SIZE: usize = 64;

impl Node {
    /// Marks a resource's digest as stale because its records have changed.
    pub(super) fn invalidate_digest(&mut self, root: &Digest) {
        self.anti_entropy.stale.insert(*root, true);
    }

    /// Marks a resource's holders and owner as stale.
    pub(super) fn invalidate_holders(&mut self, root: &Digest) {
        self.anti_entropy.stale.entry(*root).or_insert(false);
    }

    /// Marks the holders and owners of all resources as stale after a membership change.
    pub(super) fn invalidate_all_holders(&mut self) {
        for root in self.catalog.roots() {
            self.anti_entropy.stale.entry(root).or_insert(false);
        }
    }

    /// Schedules the next pass one interval from now, after a peer has become active.
    pub(super) fn schedule_anti_entropy(&mut self) {
        self.anti_entropy.next = Some(self.now + self.settings.sweep);
    }

    /// Moves the next pass forward to `latest`, if it is later.
    pub(super) fn run_anti_entropy_by(&mut self, latest: Duration) {
        self.anti_entropy.next = self.anti_entropy.next.min(Some(latest));
    }

    pub(super) fn anti_entropy_deadline(&self) -> Option<Duration> {
        let is_needed = !self.is_alone() || self.catalog.tombstones().next().is_some();
        is_needed.then(|| self.anti_entropy.next.unwrap_or_default())
    }

    /// Runs a pass with the next peers in the rotation, if one is due.
    pub(super) fn run_anti_entropy(&mut self) {
        if self.anti_entropy_deadline().is_none_or(|next| next > self.now) {
            return;
        }
        self.note_replacements();
        self.collect_deleted_segments();
        self.propose_tombstone_gc();
        if self.is_alone() {
            let delay = self.tombstone_scan_delay(self.settings.bury_after / 8);
            self.anti_entropy.next = Some(self.now + self.settings.sweep.max(delay));
            return;
        }
        self.anti_entropy.next = Some(self.now + self.settings.sweep);
        let active = self.active_peers();
        let last = self.anti_entropy.last;
        let start = active.iter().position(|id| Some(*id) > last).unwrap_or(0);
        let count = active.len().div_ceil(PASSES_PER_ROTATION);
        let chosen: Vec<NodeId> = active.iter().cycle().skip(start).take(count).copied().collect();
        self.anti_entropy.last = chosen.last().copied();
        let is_quiet =
            core::mem::replace(&mut self.anti_entropy.last_change_seq, self.change_seq) == self.change_seq;
        for id in chosen {
            self.send_row_version(id);
            self.send_missing_members(id);
            if let Some(peer) = self.peers.get_mut(&id) {
                // The last offer may have been lost, so have it sent again.
                peer.offers_sent.clear();
            }
            if self.is_comparison_due(id, is_quiet) {
                self.start_comparison(id);
            }
        }
        self.placement_queue.append(&mut self.under_replicated);
    }

    /// Returns `true` if a comparison with this peer should start.
    ///
    /// Under write load, replicas always differ by the changes in flight. Comparisons therefore wait for a
    /// quiet interval, or until they are overdue.
    fn is_comparison_due(&self, id: NodeId, is_quiet: bool) -> bool {
        let Some(peer) = self.peers.get(&id) else { return false };
        let is_fresh = |at: Duration| at + self.settings.sweep * RECHECK_INTERVALS > self.now;
        let is_in_sync =
            peer.last_in_sync.is_some_and(|(change, at)| change == self.change_seq && is_fresh(at));
        let is_too_soon = peer.compared_at + self.settings.sweep * PASSES_PER_ROTATION as u32 > self.now;
        !is_in_sync && !is_too_soon && (is_quiet || !is_fresh(peer.compared_at))
    }

    /// Discards the results of earlier comparisons, because the set of resources to compare may have changed.
    pub(super) fn invalidate_comparisons(&mut self) {
        self.peers.values_mut().for_each(|peer| peer.last_in_sync = None);
    }

    /// Sends a peer the summary of the resources that this node owns and the peer holds.
    pub(super) fn start_comparison(&mut self, id: NodeId) {
        let number = self.change_seq;
        let summary = self.summary(self.me.id, id);
        let is_complete = self.has_all_rows();
        if let Some(peer) = self.peers.get_mut(&id) {
            peer.pending_comparison = Some(number);
            peer.is_comparison_complete = is_complete;
            peer.compared_at = self.now;
        }
        self.send(id, Message::Compare { number, summary });
    }

    /// Sends an active peer the summary again, if it has not responded to it.
    pub(super) fn repeat_comparison(&mut self, id: NodeId) {
        let peer = self.peers.get(&id).filter(|peer| peer.active);
        if let Some(number) = peer.and_then(|peer| peer.pending_comparison) {
            let summary = self.summary(self.me.id, id);
            self.send(id, Message::Compare { number, summary });
        }
    }

    /// Returns the summary of the resources that `owner` owns and `replica` holds. One of the two is this
    /// node.
    fn summary(&mut self, owner: NodeId, replica: NodeId) -> DigestSummary {
        self.refresh_all_digests();
        self.anti_entropy.buckets.get(&(owner, replica)).map(BucketDigests::summary).unwrap_or_default()
    }

    /// Refreshes all stale digests.
    fn refresh_all_digests(&mut self) {
        for (root, has_changed) in core::mem::take(&mut self.anti_entropy.stale) {
            self.refresh_digest(root, has_changed);
        }
    }

    /// Refreshes some stale digests ahead of the next comparison, if there are too many.
    ///
    /// It cycles through them, because a resource that has just changed is likely to change again when its
    /// replicas are stored.
    pub(super) fn refresh_stale_digests(&mut self) {
        for _ in 0..REFRESH_BATCH_SIZE {
            let stale = &mut self.anti_entropy.stale;
            if stale.len() <= MAX_STALE {
                return;
            }
            let after = self.anti_entropy.refresh_cursor.map_or(Bound::Unbounded, Bound::Excluded);
            let next = stale.range((after, Bound::Unbounded)).next().map(|(root, _)| *root);
            if let Some((root, has_changed)) = next.and_then(|root| stale.remove_entry(&root)) {
                self.refresh_digest(root, has_changed);
            }
            self.anti_entropy.refresh_cursor = next;
        }
    }

    /// Updates a resource's cache entry and the bucketed digests that include it.
    fn refresh_digest(&mut self, root: Digest, has_changed: bool) {
        let me = self.me.id;
        let before = self.anti_entropy.shared.remove(&root);
        for pair in before.iter().flat_map(|before| before.pairs(me)) {
            let before = before.iter().next().expect("pairs come from an existing entry");
            self.anti_entropy.buckets.entry(pair).or_default().remove(&root, &before.digest);
        }
        let Some(owner) = self.catalog.get(&root).and_then(|_| self.owner(&root)) else { return };
        let digest = match before {
            Some(before) if !has_changed => before.digest,
            Some(_) | None => self.catalog.digest(root),
        };
        let holders = self.routing.holders(&root).iter().map(|(id, _)| *id).filter(|id| *id != me);
        let shared = ResourceDigest { owner, holders: holders.collect(), digest };
        for pair in shared.pairs(me) {
            self.anti_entropy.buckets.entry(pair).or_default().insert(&root, &digest);
        }
        self.anti_entropy.shared.insert(root, shared);
    }

    /// Returns the local digests of the resources in `buckets` that `owner` owns and `replica` holds.
    fn digests_in_buckets(
        &mut self,
        owner: NodeId,
        replica: NodeId,
        buckets: &[u8],
    ) -> BTreeMap<Digest, Digest> {
        self.refresh_all_digests();
        let in_bucket = |bucket: &u8| {
            let mut first = [0; 32];
            let mut last = [u8::MAX; 32];
            first[0] = *bucket;
            last[0] = *bucket;
            self.anti_entropy.shared.range(Digest::from_bytes(first)..=Digest::from_bytes(last))
        };
        let all = buckets.iter().flat_map(in_bucket);
        let between = all.filter(|(_, shared)| shared.pairs(self.me.id).contains(&(owner, replica)));
        between.map(|(root, shared)| (*root, shared.digest)).collect()
    }

    /// Responds to an owner's summary with the local digests in the buckets that differ.
    pub(super) fn on_compare(&mut self, owner: NodeId, number: u64, theirs: &DigestSummary) {
        let mine = self.summary(owner, self.me.id);
        let parts = digest_summary::differing_buckets(&mine, theirs);
        let held = self.digests_in_buckets(owner, self.me.id, &parts).into_iter().collect();
        self.send(owner, Message::Differ { number, parts, held });
    }

    /// Repairs the resources that differ on a replica, by sending the local records and requesting the
    /// replica's.
    pub(super) fn on_differ(
        &mut self,
        replica: NodeId,
        number: u64,
        parts: &[u8],
        held: &[(Digest, Digest)],
    ) {
        // A response to an earlier comparison says nothing about the current state.
        let Some(peer) = self.peers.get_mut(&replica) else { return };
        if peer.pending_comparison.take_if(|compared| *compared == number).is_none() {
            return;
        }
        if parts.is_empty() {
            peer.last_in_sync = Some((number, self.now));
            return self.record_differences(replica, &[]);
        }
        let theirs: BTreeMap<Digest, Digest> = held.iter().copied().collect();
        let mut behind = Vec::new();
        let mut wanted = Vec::new();
        for (root, digest) in self.digests_in_buckets(self.me.id, replica, parts) {
            if theirs.get(&root) != Some(&digest) {
                behind.push(root);
                wanted.extend(theirs.contains_key(&root).then_some(root));
            }
        }
        self.record_differences(replica, &behind);
        self.queue_full_replicas(replica, behind);
        if !wanted.is_empty() {
            self.send(replica, Message::Want { roots: wanted });
        }
    }
}

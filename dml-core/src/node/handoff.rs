//! Handoff: giving up a local replica once enough other nodes, its *keepers*, hold it. Draining and rebalancing use it.
//!
//! A handoff has two phases:
//!
//! 1. *Copying.* The keepers that lack the resource receive it.
//! 2. *Confirming.* Every keeper is sent the current records again, and must acknowledge them as durable. Meanwhile
//!    this node rejects the resource in its own acknowledgements, so no other node can rely on its replica.
//!
//! This keeps the replication factor without coordination, however stale or contradictory the plans are. Of all
//! completed handoffs of a resource, take the one that began confirming last. Each of its keepers acknowledged after
//! that moment and while not confirming, so it could have dropped its replica only in a handoff that began later.
//!
//! The messages are ordinary replication batches.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use core::time::Duration;

use super::{Call, Node, Refusal, Request, Response, outbox::ReplicationBatch};
use crate::{
    id::Digest,
    injected_bugs::{self, HandoffBug},
    member::NodeId,
};

/// The maximum number of handoffs in progress.
const MAX_ACTIVE: usize = 64;

/// The number of times that a resource is sent to its keepers before the handoff is abandoned.
const MAX_COPY_ATTEMPTS: u32 = 3;

/// The replicas that this node is giving up.
#[derive(Default)]
pub(super) struct Handoffs {
    /// The handoffs that have not begun, with their keepers. A draining node chooses those when it begins.
    pub(super) queued: BTreeMap<Digest, Option<BTreeSet<NodeId>>>,
    active: BTreeMap<Digest, Handoff>,
    /// Dropped resources, with the time until which they are rejected. Peers that have not seen the change to the
    /// routing row still send deltas, which would leave a partial replica.
    dropped: BTreeMap<Digest, Duration>,
    /// The time at which expired entries are next removed from `dropped`.
    next_expiry: Duration,
}

struct Handoff {
    keepers: BTreeSet<NodeId>,
    phase: Phase,
}

enum Phase {
    Copying {
        attempts: u32,
        retry_at: Duration,
    },
    Confirming {
        /// The keepers that have not acknowledged, each with the number of the last batch that is too old to count.
        unconfirmed: BTreeMap<NodeId, u64>,
        deadline: Duration,
    },
}

impl Phase {
    const START: Self = Self::Copying { attempts: 0, retry_at: Duration::ZERO };
}

impl Handoffs {
    /// Returns the resources whose handoff is queued or in progress.
    pub(super) fn pending(&self) -> impl Iterator<Item = &Digest> {
        self.queued.keys().chain(self.active.keys())
    }

    /// Queues a handoff, unless one is in progress.
    pub(super) fn enqueue(&mut self, root: Digest, keepers: Option<BTreeSet<NodeId>>) {
        if !self.active.contains_key(&root) {
            self.queued.insert(root, keepers);
        }
    }

    pub(super) fn cancel_all(&mut self) {
        self.queued.clear();
        self.active.clear();
    }

    /// Abandons the handoffs to a lost peer, which may return without its disk.
    pub(super) fn cancel_to(&mut self, peer: NodeId) {
        self.active.retain(|_, handoff| !handoff.keepers.contains(&peer));
    }

    /// Discards the confirmations for a resource, because they do not cover its latest change.
    pub(super) fn restart(&mut self, root: &Digest) {
        if let Some(handoff) = self.active.get_mut(root)
            && matches!(handoff.phase, Phase::Confirming { .. })
        {
            handoff.phase = Phase::START;
        }
    }

    /// Returns `true` if the local replica may be dropped at any moment, so that it must not be acknowledged.
    pub(super) fn is_dropping(&self, root: &Digest) -> bool {
        let phase = self.active.get(root).map(|handoff| &handoff.phase);
        matches!(phase, Some(Phase::Confirming { .. }))
            && !injected_bugs::is_handoff_bug_injected(HandoffBug::ConfirmsWhileDropping)
    }

    /// Counts a peer's acknowledgement of batch `number` as a confirmation of the full replicas in it.
    pub(super) fn on_batch_ack(
        &mut self,
        peer: NodeId,
        number: u64,
        batch: &ReplicationBatch,
        refused: &[Digest],
    ) {
        for (root, _) in batch.roots.iter().filter(|(_, ids)| ids.is_none()) {
            let Some(Handoff { phase: Phase::Confirming { unconfirmed, .. }, .. }) =
                self.active.get_mut(root)
            else {
                continue;
            };
            if unconfirmed.get(&peer).is_none_or(|too_old| number <= *too_old) {
                continue;
            }
            if refused.contains(root) {
                self.active.remove(root);
            } else {
                unconfirmed.remove(&peer);
            }
        }
    }
}

impl Node {
    /// Returns `true` if this node lacks a resource and must not receive it now.
    pub(super) fn rejects_replica(&self, root: &Digest) -> bool {
        let was_dropped = self.handoffs.dropped.get(root).is_some_and(|until| *until > self.now);
        (was_dropped || self.is_draining()) && self.catalog.get(root).is_none()
    }

    /// Advances the handoffs in progress, and begins queued ones. Anti-entropy's timer drives the retries.
    pub(super) fn advance_handoffs(&mut self) {
        let now = self.now;
        if now >= self.handoffs.next_expiry {
            self.handoffs.dropped.retain(|_, until| *until > now);
            self.handoffs.next_expiry = now + self.settings.sweep;
        }
        for (root, handoff) in core::mem::take(&mut self.handoffs.active) {
            self.advance_handoff(root, handoff);
        }
        while self.handoffs.active.len() < MAX_ACTIVE
            && let Some((root, keepers)) = self.handoffs.queued.pop_first()
        {
            let keepers = keepers.unwrap_or_else(|| self.choose_keepers(root));
            self.advance_handoff(root, Handoff { keepers, phase: Phase::START });
        }
    }

    /// Takes the next step of a handoff, and keeps it active unless it is complete or abandoned.
    fn advance_handoff(&mut self, root: Digest, handoff: Handoff) {
        let Handoff { keepers, phase } = handoff;
        if !self.can_hand_off(root, &keepers) {
            return;
        }
        let phase = match phase {
            Phase::Copying { attempts, retry_at } => self.copy_to_keepers(root, &keepers, attempts, retry_at),
            Phase::Confirming { deadline, .. } if deadline <= self.now => None,
            Phase::Confirming { unconfirmed, .. } if unconfirmed.is_empty() && !self.is_in_use(root) => {
                return self.drop_replica(root);
            }
            confirming @ Phase::Confirming { .. } => Some(confirming),
        };
        if let Some(phase) = phase {
            self.handoffs.active.insert(root, Handoff { keepers, phase });
        }
    }

    /// Returns `true` if there are enough keepers, and all of them can store replicas.
    fn can_hand_off(&self, root: Digest, keepers: &BTreeSet<NodeId>) -> bool {
        let is_writable =
            |id: &NodeId| self.peers.get(id).is_some_and(|peer| peer.active && !peer.disk.is_excused);
        // A rebalance leaves running work where it is, because moving it would interrupt its leases.
        self.catalog.get(&root).is_some()
            && (self.is_draining() || !self.has_work(&root))
            && keepers.len() >= self.required_keepers(&root)
            && keepers.iter().all(is_writable)
    }

    /// Sends a resource to the keepers that lack it. Returns the next phase, or `None` to give up.
    fn copy_to_keepers(
        &mut self,
        root: Digest,
        keepers: &BTreeSet<NodeId>,
        attempts: u32,
        retry_at: Duration,
    ) -> Option<Phase> {
        let lacks_replica = |id: &NodeId| self.routing.replica_state(*id, &root).is_none();
        let lacking: Vec<NodeId> = keepers.iter().copied().filter(lacks_replica).collect();
        if lacking.is_empty() && !self.is_in_use(root) {
            return Some(self.request_confirmations(root, keepers));
        }
        let is_in_transit = lacking.iter().any(|id| self.peers[id].outbox.is_sending_full_replica(&root));
        if self.now < retry_at || attempts > 0 && is_in_transit {
            return Some(Phase::Copying { attempts, retry_at });
        }
        if attempts == MAX_COPY_ATTEMPTS {
            return None;
        }
        for keeper in lacking {
            self.queue_full_replicas(keeper, [root]);
        }
        Some(Phase::Copying { attempts: attempts + 1, retry_at: self.now + self.settings.copy_patience / 2 })
    }

    fn request_confirmations(&mut self, root: Digest, keepers: &BTreeSet<NodeId>) -> Phase {
        let mut unconfirmed = BTreeMap::new();
        if !injected_bugs::is_handoff_bug_injected(HandoffBug::TrustsRoutingTable) {
            for keeper in keepers {
                unconfirmed.insert(*keeper, self.peers[keeper].outbox.last_batch);
                self.queue_full_replicas(*keeper, [root]);
            }
        }
        let deadline = self.now + self.replication_timeout(self.catalog.bytes(&root));
        Phase::Confirming { unconfirmed, deadline }
    }

    /// Returns `true` if a request in progress relies on the local replica.
    fn is_in_use(&self, root: Digest) -> bool {
        self.pending_writes.iter().any(|pending| pending.root == root) || self.rpc.is_deleting(root)
    }

    /// Removes a resource without a tombstone, and sends its long polls to the remaining holders.
    fn drop_replica(&mut self, root: Digest) {
        let watches = self.watches.extract_if(.., |_, watch| self.catalog.root(watch.id) == root);
        let watches: Vec<_> = watches.collect();
        self.drop_children(root);
        self.close_job(root);
        self.catalog.remove(root);
        self.journal.mark_dirty(root);
        self.owned.remove(&root);
        self.handovers.remove(&root);
        self.planned_replicas.remove(&root);
        self.under_replicated.remove(&root);
        self.handoffs.dropped.insert(root, self.now + self.settings.copy_patience);
        for (ticket, watch) in watches {
            // A peer's request is never forwarded. This refusal makes the peer try the next holder.
            if self.requesting_peer(ticket).is_some() {
                self.respond(ticket, Response::Refused(Refusal::NoAnswer));
            } else {
                let request = Request::Watch { id: watch.id, seen: watch.seen, wait_ms: 0 };
                self.route_request(ticket, Call { authority: watch.authority, request }, 0);
            }
        }
    }
}

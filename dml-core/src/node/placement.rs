//! Placement: an owner's choice of the nodes that receive the missing replicas of its resources.

use alloc::{collections::BTreeMap, vec::Vec};

use super::Node;
use crate::{
    id::Digest,
    injected_bugs::{self, Bug},
    member::NodeId,
    replication::{self, Candidate},
};

/// The maximum number of placement checks per call to [`Node::act`].
const MAX_PLACEMENT_CHECKS: usize = 2000;

impl Node {
    /// Checks the ownership and replica count of the resources in the placement queue.
    pub(super) fn check_placement(&mut self) {
        for _ in 0..MAX_PLACEMENT_CHECKS {
            let Some(root) = self.placement_queue.pop_first() else { return };
            if self.catalog.get(&root).is_some() {
                self.update_ownership(root);
                self.plan_replicas(root);
            }
        }
    }

    /// Chooses nodes for the missing replicas of a resource, if this node is its owner.
    fn plan_replicas(&mut self, root: Digest) {
        if self.owner(&root) != Some(self.me.id) {
            return;
        }
        let now = self.now;
        if let Some(planned) = self.planned_replicas.get_mut(&root) {
            planned.retain(|id, deadline| {
                *deadline > now
                    || self.peers.get(id).is_some_and(|peer| peer.outbox.is_sending_full_replica(&root))
            });
        }
        let holders = self.active_holders(&root);
        let planned = self.planned_replicas.get(&root);
        let planned: Vec<NodeId> = planned.into_iter().flat_map(BTreeMap::keys).copied().collect();
        let in_transit = planned.iter().filter(|id| !holders.contains(id)).count();
        let dead = self.routing.holders(&root).len().saturating_sub(holders.len());
        let counted = if injected_bugs::is_injected(Bug::CountsDeadHolders) { dead } else { 0 };
        // An excused holder keeps its replica but may not persist changes, so a pending write needs
        // another replica in its place.
        let full =
            holders.iter().filter(|id| self.peers.get(id).is_some_and(|peer| peer.disk.is_excused)).count();
        let is_awaited = || self.pending_writes.iter().any(|pending| pending.root == root);
        let stuck = if full > 0 && is_awaited() { full } else { 0 };
        let present = holders.len() + in_transit + counted - stuck;
        let factor = self.replication_factor(&root);
        // Check again later if a planned replica is no longer tracked by an outbox, because no timeout would
        // then detect its loss.
        let is_tracked =
            |id: &NodeId| self.peers.get(id).is_some_and(|peer| peer.outbox.is_sending_full_replica(&root));
        let lacks = present < factor as usize && holders.len() <= self.active_peers().len();
        if lacks || !planned.iter().all(is_tracked) {
            self.under_replicated.insert(root)
        } else {
            self.under_replicated.remove(&root)
        };
        if present >= factor as usize {
            return;
        }
        let candidates = self.placement_candidates(&root, &[holders, planned].concat());
        let chosen = replication::place_replicas(root, present, factor, &candidates);
        let deadline = self.now + self.settings.copy_patience;
        for id in chosen {
            self.planned_replicas.entry(root).or_default().insert(id, deadline);
            self.queue_full_replicas(id, [root]);
        }
    }

    /// Returns the peers that can receive a new replica, other than those in `except`.
    pub(super) fn placement_candidates(&self, root: &Digest, except: &[NodeId]) -> Vec<Candidate> {
        let eligible = self
            .peers
            .iter()
            .filter(|(id, peer)| peer.active && !peer.disk.is_excused && !except.contains(id));
        eligible
            .filter(|(id, _)| !self.awaits_isolation(**id, root))
            .map(|(id, peer)| Candidate {
                id: *id,
                place: peer.member.owner_rank(),
                load: self.routing.load(*id) + peer.outbox.load(),
                avoided: peer.outbox.avoided_until > self.now,
            })
            .collect()
    }
}

//! Owner selection and replica placement. Both are pure functions of a resource's holders and the active
//! members, so no election is needed.
//!
//! ```
//! use dml_core::replication::{Candidate, owner, place_replicas};
//! use dml_core::{Digest, Member, NodeId};
//!
//! let [a, b, c, d] = [9, 10, 11, 12].map(|host: u8| {
//!     Member { id: NodeId::new(host.into()), address: ([10, 0, 0, host], 7301).into(), generation: 1 }
//! });
//!
//! // Two of a resource's three holders are still active. The one with the lowest address owns it.
//! let is_full = false;
//! assert_eq!(owner([(&b, is_full), (&a, is_full)]), Some(a.id));
//!
//! // The owner restores the third replica on the least loaded of the other nodes.
//! let candidates = [(c, 40), (d, 7)]
//!     .map(|(member, load)| Candidate { id: member.id, place: member.owner_rank(), load, avoided: false });
//! assert_eq!(place_replicas(Digest::of(b"report"), 2, 3, &candidates), [d.id]);
//! ```

use alloc::vec::Vec;
use core::time::Duration;

use crate::{
    id::Digest,
    injected_bugs::{self, Bug},
    member::{Member, NodeId, OwnerRank},
};

/// Returns the owner of a resource: the active holder with the lowest address.
///
/// Each holder is paired with whether its disk is full. A holder with a full disk is chosen only if all disks
/// are full.
pub fn owner<'a>(active_holders: impl IntoIterator<Item = (&'a Member, bool)>) -> Option<NodeId> {
    let holders = active_holders.into_iter();
    let owner = if injected_bugs::is_injected(Bug::OwnerByText) {
        holders.min_by_key(|(member, _)| alloc::string::ToString::to_string(&member.address))
    } else if injected_bugs::is_injected(Bug::OwnerIsHighest) {
        holders.max_by_key(|(member, _)| member.owner_rank())
    } else {
        holders.min_by_key(|(member, full)| (*full, member.owner_rank()))
    };
    owner.map(|(member, _)| member.id)
}

/// Returns the number of nodes on which a write must be durable before it is acknowledged: `factor`, or all
/// active nodes if there are fewer.
pub fn write_quorum(factor: u32, active: usize) -> usize {
    (factor.max(1) as usize).min(active.max(1))
}

/// The assumed minimum rate of blob transfers between nodes, in bytes per second.
const MIN_TRANSFER_RATE: u64 = 4 << 20;

/// The write timeout as a multiple of the timeout for one replica, which leaves time to try other nodes.
pub(crate) const REPLICATION_ATTEMPTS: u32 = 3;

/// Returns the extra time that a write with `bytes` of blobs may take to reach its quorum.
pub fn write_transfer_time(bytes: u64) -> Duration {
    transfer_time(bytes) * REPLICATION_ATTEMPTS
}

/// Returns the extra time allowed for transferring `bytes` of blobs.
pub(crate) fn transfer_time(bytes: u64) -> Duration {
    Duration::from_secs(bytes / MIN_TRANSFER_RATE)
}

/// An active node that could receive a new replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Candidate {
    /// The node's ID.
    pub id: NodeId,
    /// The node's rank in address order.
    pub place: OwnerRank,
    /// The number of resources that the node holds or is about to receive.
    pub load: u64,
    /// Set if replication to the node timed out recently, so that other nodes are tried first.
    pub avoided: bool,
}

/// Chooses the nodes that receive the missing replicas of a resource.
///
/// The least loaded nodes come first, and avoided nodes are used only if there are no others. Ties are broken
/// by a hash of the resource and node IDs, which spreads resources evenly. `holders` is the number of active
/// nodes that hold the resource or are about to receive it.
pub fn place_replicas(datum: Digest, holders: usize, factor: u32, candidates: &[Candidate]) -> Vec<NodeId> {
    let missing = (factor.max(1) as usize).saturating_sub(holders);
    let mut ranked: Vec<(bool, u64, u64, OwnerRank, NodeId)> = candidates
        .iter()
        .map(|candidate| {
            let preference = crate::rng::mix(datum.seed() ^ candidate.id.number());
            (candidate.avoided, candidate.load, preference, candidate.place, candidate.id)
        })
        .collect();
    ranked.sort_unstable();
    ranked.into_iter().take(missing).map(|(.., id)| id).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::collections::{BTreeMap, BTreeSet};
    use proptest::prelude::*;

    fn member(n: u8) -> Member {
        let address = core::net::SocketAddr::from(([10, 0, 0, n], 7301));
        Member { id: NodeId::new(u64::from(n).wrapping_mul(0x9e37)), address, generation: 1 }
    }

    fn candidate(n: u8, load: u64) -> Candidate {
        Candidate { id: member(n).id, place: member(n).owner_rank(), load, avoided: false }
    }

    fn candidates() -> impl Strategy<Value = Vec<Candidate>> {
        proptest::collection::btree_map(1u8..40, 0u64..5, 0..12)
            .prop_map(|nodes| nodes.into_iter().map(|(n, load)| candidate(n, load)).collect())
    }

    proptest! {
        #[test]
        fn owner_is_independent_of_holder_order(
            nodes in proptest::collection::btree_map(1u8..=255, any::<bool>(), 1..9),
        ) {
            let nodes: Vec<(Member, bool)> = nodes.into_iter().map(|(n, full)| (member(n), full)).collect();
            let all = || nodes.iter().map(|(member, full)| (member, *full));
            // `nodes` is sorted by address.
            let first = nodes.iter().find(|(_, full)| !full).or(nodes.first()).map(|(member, _)| member.id);
            prop_assert_eq!(first, owner(all()));
            prop_assert_eq!(first, owner(all().rev()));
        }

        #[test]
        fn placement_fills_missing_replicas_on_distinct_nodes(
            nodes in candidates(), holders in 0usize..5, factor in 0u32..6, datum: [u8; 4],
        ) {
            let chosen = place_replicas(Digest::of(&datum), holders, factor, &nodes);
            let missing = (factor.max(1) as usize).saturating_sub(holders);
            prop_assert_eq!(chosen.len(), missing.min(nodes.len()));
            prop_assert_eq!(chosen.iter().collect::<BTreeSet<_>>().len(), chosen.len());
            // No skipped node has a lower load than a chosen one.
            let load: BTreeMap<_, _> = nodes.iter().map(|node| (node.id, node.load)).collect();
            let heaviest = chosen.iter().map(|id| load[id]).max().unwrap_or(0);
            for node in nodes.iter().filter(|node| !chosen.is_empty() && !chosen.contains(&node.id)) {
                prop_assert!(node.load >= heaviest);
            }
        }

        #[test]
        fn placement_is_independent_of_candidate_order(mut nodes in candidates(), datum: [u8; 4]) {
            let before = place_replicas(Digest::of(&datum), 0, 3, &nodes);
            nodes.reverse();
            prop_assert_eq!(before, place_replicas(Digest::of(&datum), 0, 3, &nodes));
        }
    }

    #[test]
    fn placement_spreads_evenly_at_equal_load() {
        let nodes: Vec<Candidate> = (1..=10).map(|n| candidate(n, 0)).collect();
        let mut count: BTreeMap<NodeId, u32> = BTreeMap::new();
        for datum in 0u32..1000 {
            for id in place_replicas(Digest::of(&datum.to_le_bytes()), 1, 3, &nodes) {
                *count.entry(id).or_default() += 1;
            }
        }
        assert!(count.len() == 10 && count.values().all(|n| (150..250).contains(n)), "{count:?}");
    }

    #[test]
    fn write_quorum_is_capped_at_the_active_nodes() {
        assert_eq!(
            [write_quorum(3, 1), write_quorum(3, 5), write_quorum(0, 5), write_quorum(2, 0)],
            [1, 3, 1, 1]
        );
    }
}

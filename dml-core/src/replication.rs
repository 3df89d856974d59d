//! Who owns a datum and where its copies go: pure functions of who holds it and who is there. Nothing is elected, so
//! nobody waits for an election.

use alloc::vec::Vec;
use core::time::Duration;

use crate::{
    id::Digest,
    injected_bugs::{self, Bug},
    member::{Member, NodeId, OwnerRank},
};

/// The owner of a datum: of its holders that are active, the one with the lowest address; one whose disk is full only if all
/// are like it. With each holder comes whether its disk is full.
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

/// How many nodes must have a write on their disk before it is acknowledged: as many as were asked for, or all there are.
pub fn write_quorum(factor: u32, active: usize) -> usize {
    (factor.max(1) as usize).min(active.max(1))
}

/// The rate at which blobs are thought to arrive at another node at the least, in bytes a second.
const SLOW: u64 = 4 << 20;

/// How many times as long as a copy an acknowledgement may take, so that another node can be tried.
pub(crate) const REPLICATION_ATTEMPTS: u32 = 3;

/// How much longer a copy may take for so many bytes of blobs.
pub(crate) fn transfer_time(bytes: u64) -> Duration {
    Duration::from_secs(bytes / SLOW)
}

/// An active node that lacks the datum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Candidate {
    /// Which.
    pub id: NodeId,
    /// Where it comes in the order of addresses.
    pub place: OwnerRank,
    /// How many data it holds or is about to.
    pub load: u64,
    /// It has just failed to take a copy in time: others are tried first.
    pub avoided: bool,
}

/// Where the copies go that are missing: to the nodes with the least load, and to those that are avoided only if there are
/// no others. Among equals the datum decides, so that not all data go to the same one. `holders` counts the active nodes
/// that hold it or are about to.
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

#[doc(hidden)]
#[deprecated(note = "renamed to `write_quorum`")]
pub fn wanted_copies(factor: u32, active: usize) -> usize {
    write_quorum(factor, active)
}

#[doc(hidden)]
#[deprecated(note = "renamed to `place_replicas`")]
pub fn place(datum: Digest, holders: usize, factor: u32, candidates: &[Candidate]) -> Vec<NodeId> {
    place_replicas(datum, holders, factor, candidates)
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
        fn the_owner_is_the_same_whatever_the_order(
            nodes in proptest::collection::btree_map(1u8..=255, any::<bool>(), 1..9),
        ) {
            let nodes: Vec<(Member, bool)> = nodes.into_iter().map(|(n, full)| (member(n), full)).collect();
            let all = || nodes.iter().map(|(member, full)| (member, *full));
            // They are sorted by their addresses.
            let first = nodes.iter().find(|(_, full)| !full).or(nodes.first()).map(|(member, _)| member.id);
            prop_assert_eq!(first, owner(all()));
            prop_assert_eq!(first, owner(all().rev()));
        }

        #[test]
        fn copies_are_as_many_as_wanted_and_no_two_on_one_node(
            nodes in candidates(), holders in 0usize..5, factor in 0u32..6, datum: [u8; 4],
        ) {
            let chosen = place_replicas(Digest::of(&datum), holders, factor, &nodes);
            let missing = (factor.max(1) as usize).saturating_sub(holders);
            prop_assert_eq!(chosen.len(), missing.min(nodes.len()));
            prop_assert_eq!(chosen.iter().collect::<BTreeSet<_>>().len(), chosen.len());
            // Nobody who was passed over has less to carry.
            let load: BTreeMap<_, _> = nodes.iter().map(|node| (node.id, node.load)).collect();
            let heaviest = chosen.iter().map(|id| load[id]).max().unwrap_or(0);
            for node in nodes.iter().filter(|node| !chosen.is_empty() && !chosen.contains(&node.id)) {
                prop_assert!(node.load >= heaviest);
            }
        }

        #[test]
        fn copies_do_not_depend_on_the_order_of_the_list(mut nodes in candidates(), datum: [u8; 4]) {
            let before = place_replicas(Digest::of(&datum), 0, 3, &nodes);
            nodes.reverse();
            prop_assert_eq!(before, place_replicas(Digest::of(&datum), 0, 3, &nodes));
        }
    }

    #[test]
    fn among_equals_the_data_spread() {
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
    fn a_write_waits_for_no_more_nodes_than_there_are() {
        assert_eq!(
            [write_quorum(3, 1), write_quorum(3, 5), write_quorum(0, 5), write_quorum(2, 0)],
            [1, 3, 1, 1]
        );
    }
}

//! The choice of the ledger's voters among its replicas.

use alloc::collections::{BTreeMap, BTreeSet};

/// The maximum number of voters. Seven tolerate three failures; further replicas are learners.
pub const MAX_VOTERS: usize = 7;

/// The number of voters below which a lost one stays a voter, because it would add tolerance if it returned.
const MIN_VOTERS: usize = 3;

/// The leader's view of a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Presence {
    /// It is reachable and has caught up with the log.
    Ready,
    /// It is behind, or has been unreachable for a short time.
    Unready,
    /// It has been unreachable for a long time, or has lost its disk.
    Lost,
    /// Its node has been removed from the cluster, or is about to be.
    Removed,
}

/// Returns the voters that the ledger should have next.
///
/// Ready learners are promoted and lost voters are removed. Neither step reduces the number of failures that the
/// ledger tolerates, and a lost voter that returns is promoted again. A removed node always stops being a voter, unless
/// it is the last voter.
pub fn next_voters<R: Copy + Ord>(voters: &BTreeSet<R>, replicas: &BTreeMap<R, Presence>) -> BTreeSet<R> {
    let with = |presence| replicas.iter().filter(move |(_, actual)| **actual == presence).map(|(id, _)| *id);
    let lost: BTreeSet<R> = with(Presence::Lost).filter(|id| voters.contains(id)).collect();
    let removed: BTreeSet<R> = with(Presence::Removed).collect();
    let staying = voters - &removed;
    let mut next: BTreeSet<R> = &staying - &lost;
    let ready_learners = with(Presence::Ready).filter(|id| !voters.contains(id));
    next.extend(ready_learners.take(MAX_VOTERS.saturating_sub(next.len())));
    let missing = MIN_VOTERS.min(staying.len()).saturating_sub(next.len());
    next.extend(lost.into_iter().take(missing));
    if next.is_empty() { voters.clone() } else { next }
}

/// Returns the number of further failures that the ledger survives, if `present` of its `voters` are present.
pub fn tolerated_failures(voters: usize, present: usize) -> usize {
    present.saturating_sub(voters / 2 + 1)
}

/// Returns the number of failures that the ledger survives when it has the best voters among so many replicas.
pub fn best_tolerance(replicas: usize) -> usize {
    let voters = replicas.min(MAX_VOTERS);
    tolerated_failures(voters, voters)
}

#[cfg(test)]
mod tests {
    use alloc::string::String;

    use proptest::prelude::*;

    use super::*;

    /// Takes one letter per replica: r, u, l or x (removed) for its presence, in uppercase for a voter.
    fn step(replicas: &str) -> String {
        let presence = |letter: char| match letter.to_ascii_lowercase() {
            'r' => Presence::Ready,
            'u' => Presence::Unready,
            'x' => Presence::Removed,
            _ => Presence::Lost,
        };
        let voters = replicas.char_indices().filter(|(_, c)| c.is_uppercase()).map(|(id, _)| id).collect();
        let next = next_voters(&voters, &replicas.char_indices().map(|(id, c)| (id, presence(c))).collect());
        let letter = |(id, c): (usize, char)| {
            if next.contains(&id) { c.to_ascii_uppercase() } else { c.to_ascii_lowercase() }
        };
        replicas.char_indices().map(letter).collect()
    }

    #[test]
    fn ready_learners_are_promoted_and_lost_voters_replaced() {
        assert_eq!(step("Rru"), "RRu");
        assert_eq!(step("RRRRRRrr"), "RRRRRRRr");
        assert_eq!(step("RRRRRRUr"), "RRRRRRUr");
        assert_eq!(step("RRRRRRLr"), "RRRRRRlR");
        assert_eq!(step("RRLu"), "RRLu");
        assert_eq!(step("RRLr"), "RRlR");
        assert_eq!(step("RRRLL"), "RRRll");
    }

    #[test]
    fn a_removed_node_stops_voting_unless_it_is_the_last_voter() {
        assert_eq!(step("RRX"), "RRx");
        assert_eq!(step("RRRRRRXr"), "RRRRRRxR");
        assert_eq!(step("Xr"), "xR");
        assert_eq!(step("Xu"), "Xu");
    }

    proptest! {
        #[test]
        fn a_change_never_reduces_the_tolerated_failures(replicas in "R[RUL]{0,6}[rul]{0,4}") {
            let spare = |replicas: &str| {
                let voters = replicas.matches(char::is_uppercase).count();
                replicas.matches('R').count() as i32 - (voters / 2 + 1) as i32
            };
            let next = step(&replicas);
            prop_assert!(spare(&next) >= spare(&replicas), "{next}");
            prop_assert!(next.matches(char::is_uppercase).count() <= MAX_VOTERS);
            prop_assert_eq!(step(&next), next);
        }
    }
}

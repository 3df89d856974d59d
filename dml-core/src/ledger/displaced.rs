//! The runs whose records gave way to later runs in a full ledger. They count toward `keep_runs` until they expire, so
//! that what they created is not removed early.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

/// The number of groups that `keep_runs` runs are divided into. It bounds both the memory and the delay of a cleanup.
const GROUPS: u32 = 16;

/// A workflow's displaced runs, oldest first.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct DisplacedRuns(Vec<Group>);

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Group {
    runs: u32,
    /// The earliest start.
    from_ms: u64,
}

impl DisplacedRuns {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.0.iter().map(|group| group.runs as usize).sum()
    }

    /// Returns a time before which none of the runs started.
    pub(super) fn earliest_ms(&self) -> Option<u64> {
        self.0.iter().map(|group| group.from_ms).min()
    }

    pub(super) fn push(&mut self, started_ms: u64, keep_runs: u32) {
        // The first group is the one that expires. If it were refilled, its time would never advance.
        match self.0.as_mut_slice() {
            [_, .., last] if last.runs < keep_runs.div_ceil(GROUPS) => {
                last.runs += 1;
                last.from_ms = last.from_ms.min(started_ms);
            }
            _ => self.0.push(Group { runs: 1, from_ms: started_ms }),
        }
    }

    /// Forgets the oldest run. Returns `false` if there is none.
    pub(super) fn expire_oldest(&mut self) -> bool {
        let Some(first) = self.0.first_mut() else { return false };
        first.runs = first.runs.saturating_sub(1);
        self.0.retain(|group| group.runs > 0);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_earliest_start_is_never_late_and_keeps_advancing() {
        for kept in [1, 3, 90] {
            let mut displaced = DisplacedRuns::default();
            for time in 0..300 {
                displaced.push(time, 100);
                if time >= kept {
                    assert!(displaced.expire_oldest());
                    let earliest = displaced.earliest_ms().unwrap();
                    assert!((earliest..earliest + 7).contains(&(time + 1 - kept)));
                    assert_eq!(displaced.len() as u64, kept);
                    assert!(displaced.0.len() <= 16);
                }
            }
        }
    }
}

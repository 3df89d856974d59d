//! Validation on later rows of other groups, for a training that has both a time column and a group column.
//!
//! A group that starts in the test period is tested, and one that ends before it is trained on. Of the groups with rows on
//! both sides, a third lose their earlier rows and are tested, and the others lose their later rows.
//!
//! Groups are hashed into a fixed number of buckets, which bounds the memory. A collision only costs rows.

use std::collections::BTreeMap;

use dml_core::{Params, rng};
use serde::{Deserialize, Serialize};

const BUCKETS: u16 = 1 << 13;

/// The bucket of the rows without a group. Each of them is a group of its own, so only its time decides.
const UNGROUPED: u16 = BUCKETS;

/// The share of the groups with rows on both sides that are tested.
const TESTED_SHARE: f64 = 1.0 / 3.0;

fn bucket(group: u64) -> u16 {
    rng::below(0, group, BUCKETS.into()) as u16
}

/// The earliest and the latest time in each bucket of groups.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct GroupSpans(BTreeMap<u16, (f64, f64)>);

impl GroupSpans {
    /// An upper bound on the memory.
    pub(crate) const MAX_BYTES: usize = 48 * BUCKETS as usize;

    /// Records a row, given the code of its group.
    pub(super) fn record(&mut self, group: Option<u64>, time: f64) {
        self.widen(group.map_or(UNGROUPED, bucket), (time, time));
    }

    pub(super) fn merge(&mut self, other: Self) {
        other.0.into_iter().for_each(|(bucket, span)| self.widen(bucket, span));
    }

    fn widen(&mut self, bucket: u16, (first, last): (f64, f64)) {
        let span = self.0.entry(bucket).or_insert((first, last));
        *span = (span.0.min(first), span.1.max(last));
    }

    /// Chooses the groups to test in the period from `from` until `until`. Returns `None` if one side would have no rows.
    pub(crate) fn choose(&self, (from, until): (f64, Option<f64>), seed: u64) -> Option<TestGroups> {
        let mut tested = Vec::new();
        let mut spanning = BTreeMap::new();
        let mut has_training_rows = false;
        let mut has_test_rows = false;
        // Settle the buckets that leave no choice, and shuffle those with rows on both sides by a seeded key. The key
        // depends on the period, so each fold draws its own groups.
        for (&bucket, &(first, last)) in &self.0 {
            let is_earlier = first < from;
            let is_in_period = last >= from && until.is_none_or(|until| first < until);
            if is_earlier && is_in_period && bucket != UNGROUPED {
                spanning.insert(rng::draw(rng::draw(seed, from.to_bits()), bucket.into()), bucket);
                continue;
            }
            has_training_rows |= is_earlier;
            has_test_rows |= is_in_period;
            tested.extend((is_in_period && bucket != UNGROUPED).then_some(bucket));
        }
        // A side that is still empty must get a spanning bucket. There is no split if they are too few for that, which
        // also keeps `clamp` from panicking.
        let least = usize::from(!has_test_rows);
        let most =
            spanning.len().checked_sub(usize::from(!has_training_rows)).filter(|most| *most >= least)?;
        let count = (TESTED_SHARE * spanning.len() as f64).round() as usize;
        tested.extend(spanning.into_values().take(count.clamp(least, most)));
        // Encode the bit set as `TestGroups::contains` reads it. `UNGROUPED`, which has no digit, is never in it.
        let mut digits = vec![0_u32; usize::from(BUCKETS / 4)];
        tested.into_iter().for_each(|bucket| digits[usize::from(bucket / 4)] |= 1 << (bucket % 4));
        Some(TestGroups(digits.into_iter().filter_map(|digit| char::from_digit(digit, 16)).collect()))
    }
}

/// The buckets of the groups that a split tests, as a bit set in hexadecimal digits.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct TestGroups(String);

impl TestGroups {
    /// Returns the groups that [`Self::store`] added to `params`.
    pub(super) fn from_params(params: &Params) -> Option<Self> {
        params.test_groups().map(|digits| Self(digits.into()))
    }

    /// Adds the groups to the hyperparameters of a fit, so that its model records which rows it can be evaluated on.
    pub(crate) fn store(&self, params: &mut Params) {
        params.add_test_groups(&self.0);
    }

    /// Returns `true` if the group with this code is tested.
    pub(super) fn contains(&self, group: u64) -> bool {
        let bucket = bucket(group);
        let digit = self.0.as_bytes().get(usize::from(bucket / 4));
        digit
            .and_then(|digit| char::from(*digit).to_digit(16))
            .is_some_and(|bits| (bits >> (bucket % 4)) & 1 == 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the indices of the tested groups, each of which has rows at two times. The test period starts at 5.
    fn tested(spans: &[[f64; 2]]) -> Option<Vec<u64>> {
        let mut all = GroupSpans::default();
        for (group, times) in (0..).zip(spans) {
            times.iter().for_each(|time| all.record(Some(group), *time));
        }
        let chosen = all.choose((5.0, None), 7)?;
        Some((0..spans.len() as u64).filter(|group| chosen.contains(*group)).collect())
    }

    #[test]
    fn both_sides_get_a_group_unless_there_is_only_one() {
        let [early, spanning, late] = [[0.0, 4.0], [4.0, 5.0], [5.0, 9.0]];
        assert_eq!(tested(&[early, late, spanning, late]), Some(vec![1, 3]));
        assert_eq!(tested(&[early, spanning]), Some(vec![1]));
        assert_eq!(tested(&[spanning, late]), Some(vec![1]));
        assert_eq!(tested(&[spanning; 2]).map(|groups| groups.len()), Some(1));
        assert_eq!(tested(&[spanning; 9]).map(|groups| groups.len()), Some(3));
        assert_eq!([tested(&[spanning]), tested(&[late; 3]), tested(&[early; 3])], [None, None, None]);
    }
}

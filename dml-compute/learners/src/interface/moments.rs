//! Mergeable statistics of numeric values.
//!
//! Within a chunk, a two-pass algorithm computes the mean and then the squared deviations, in parallel lanes.
//! Chunks are merged with the update of Chan, Golub and LeVeque (1979, "Updating formulae and a pairwise
//! algorithm for computing sample variances"). The last bits of the result depend on how rows are grouped,
//! which is why a job's plan must depend only on the data.

use multiversion::multiversion;
use serde::{Deserialize, Serialize};

/// Number of independent accumulators, which avoids a serial dependency between additions.
const LANES: usize = 8;

/// Count, mean, spread and range of a set of values.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct Moments {
    /// The number of values.
    pub count: u64,
    /// The mean.
    pub mean: f64,
    /// The sum of squared deviations from the mean.
    pub m2: f64,
    /// The minimum, or infinity if there are no values.
    pub min: f64,
    /// The maximum, or negative infinity if there are no values.
    pub max: f64,
}

impl Default for Moments {
    fn default() -> Self {
        Self { count: 0, mean: 0.0, m2: 0.0, min: f64::INFINITY, max: f64::NEG_INFINITY }
    }
}

impl Moments {
    /// Computes the moments of `values`.
    pub fn of(values: &[f64]) -> Self {
        let Some(&first) = values.first() else { return Self::default() };
        let mut moments = Self { count: values.len() as u64, ..Self::default() };
        // Sum relative to the first value, so that a mean far from zero loses no precision.
        let sums = by_lane(values, 0.0, |sum, value| sum + (value - first));
        moments.mean = first + sums.iter().sum::<f64>() / moments.count as f64;
        let mean = moments.mean;
        let squares = by_lane(values, 0.0, |sum, value| sum + (value - mean) * (value - mean));
        moments.m2 = squares.iter().sum();
        let min = by_lane(values, first, |min, value| if value < min { value } else { min });
        let max = by_lane(values, first, |max, value| if value > max { value } else { max });
        min.into_iter().zip(max).for_each(|(min, max)| moments.widen(min, max));
        moments
    }

    /// Computes the moments of `count` values that are zero except for those `stored`, of which NaNs are left out.
    #[doc(hidden)]
    pub fn of_sparse(stored: &[f64], count: usize) -> Self {
        let mut moments = Self::of(&Vec::from_iter(stored.iter().copied().filter(|value| !value.is_nan())));
        if count > stored.len() {
            moments.merge(&Self {
                count: (count - stored.len()) as u64,
                mean: 0.0,
                m2: 0.0,
                min: 0.0,
                max: 0.0,
            });
        }
        moments
    }

    /// Extends the range. Uses comparisons, because `f64::min` may return either of 0.0 and -0.0.
    fn widen(&mut self, min: f64, max: f64) {
        if min < self.min {
            self.min = min;
        }
        if max > self.max {
            self.max = max;
        }
    }

    /// Merges the moments of other values into these.
    pub fn merge(&mut self, other: &Self) {
        if self.count == 0 || other.count == 0 {
            if self.count == 0 {
                *self = *other;
            }
            return;
        }
        let a = self.count as f64;
        let b = other.count as f64;
        let delta = other.mean - self.mean;
        self.count += other.count;
        self.mean += delta * (b / (a + b));
        self.m2 += other.m2 + delta * delta * (a * b / (a + b));
        self.widen(other.min, other.max);
    }

    /// Returns the population standard deviation, or 0 if all values are equal.
    pub fn std(&self) -> f64 {
        if self.count == 0 || self.min == self.max { 0.0 } else { (self.m2 / self.count as f64).sqrt() }
    }

    /// Returns `true` if the mean and spread are finite. They overflow for values beyond about 1e150.
    pub fn is_finite(&self) -> bool {
        self.mean.is_finite() && self.m2.is_finite()
    }
}

/// Folds `values` with `next`, assigning them to lanes round-robin. One such loop per statistic is faster
/// than a combined loop, which compilers do not vectorize.
#[multiversion(targets("x86_64+avx2"))]
fn by_lane(values: &[f64], start: f64, next: impl Fn(f64, f64) -> f64) -> [f64; LANES] {
    let (blocks, rest) = values.as_chunks::<LANES>();
    let mut lanes = [start; LANES];
    for block in blocks {
        lanes = std::array::from_fn(|lane| next(lanes[lane], block[lane]));
    }
    lanes.iter_mut().zip(rest).for_each(|(lane, value)| *lane = next(*lane, *value));
    lanes
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn parts_merge_to_the_whole(values in prop::collection::vec(-1e6..1e6f64, 1..60), cut in 0usize..60) {
            let of = Moments::of;
            let cut = cut.min(values.len());
            let mut merged = of(&values[..cut]);
            merged.merge(&of(&values[cut..]));
            let n = values.len() as f64;
            let mean = values.iter().sum::<f64>() / n;
            let std = (values.iter().map(|v| (v - mean) * (v - mean)).sum::<f64>() / n).sqrt();
            prop_assert_eq!(merged.count, values.len() as u64);
            prop_assert!((merged.mean - mean).abs() < 1e-8);
            prop_assert!((merged.std() - std).abs() < 1e-6);
            prop_assert_eq!(merged.min, values.iter().copied().fold(f64::INFINITY, f64::min));
        }
    }
}

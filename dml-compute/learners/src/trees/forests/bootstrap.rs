//! Poisson bootstrap samples of the training rows, with optional sample weights.
//!
//! As in scikit-learn, a row is drawn in proportion to its sample weight, and the expected size of a sample is the
//! number of rows. Weighting a uniform sample instead would have little effect on fully grown trees, whose leaves
//! hold one row each.

use dml_core::rng;

use super::cart::mean;

/// The maximum multiplicity of a row.
const MAX_COUNT: u32 = 16;
/// The maximum expected multiplicity of a row, which keeps larger counts than [`MAX_COUNT`] rare.
const MAX_RATE: f64 = 6.0;

/// The distribution of bootstrap samples.
pub(crate) struct Bootstrap<'a> {
    /// The index of each row in the dataset.
    row_ids: &'a [u64],
    /// The expected multiplicity of each row, or `None` if it is 1 for all rows.
    rates: Option<Vec<f64>>,
}

impl<'a> Bootstrap<'a> {
    /// Creates the distribution. If some rows are too heavy to be drawn in proportion to their weights, also returns
    /// the weight that each draw of a row must have to make up for that.
    pub(crate) fn new(row_ids: &'a [u64], weights: Option<Vec<f64>>) -> (Self, Option<Vec<f64>>) {
        let Some(mut rates) = weights else { return (Self { row_ids, rates: None }, None) };
        let mean_weight = mean(&rates);
        rates.iter_mut().for_each(|rate| *rate /= mean_weight);
        let is_capped = rates.iter().any(|rate| *rate > MAX_RATE);
        let draw_weights = is_capped.then(|| rates.iter().map(|rate| (rate / MAX_RATE).max(1.0)).collect());
        rates.iter_mut().for_each(|rate| *rate = rate.min(MAX_RATE));
        (Self { row_ids, rates: Some(rates) }, draw_weights)
    }

    /// Returns each row's multiplicity in one sample. If no row is drawn, returns the rounded expected values.
    pub(crate) fn draw(&self, seed: u64) -> Vec<u32> {
        let rate = |row: usize| self.rates.as_ref().map_or(1.0, |rates| rates[row]);
        let count = |(row, &id): (usize, &u64)| poisson(rate(row), rng::uniform(seed, id));
        let mut counts: Vec<u32> = self.row_ids.iter().enumerate().map(count).collect();
        if counts.iter().all(|&count| count == 0) {
            counts.iter_mut().enumerate().for_each(|(row, count)| *count = rate(row).round() as u32);
        }
        counts
    }
}

/// Returns the quantile function of the Poisson distribution with mean `rate`, capped at [`MAX_COUNT`].
fn poisson(rate: f64, quantile: f64) -> u32 {
    let mut probability = if rate == 1.0 { 1.0 / std::f64::consts::E } else { libm::exp(-rate) };
    let mut cumulative = probability;
    for count in 0..MAX_COUNT {
        if quantile < cumulative {
            return count;
        }
        probability = probability * rate / f64::from(count + 1);
        cumulative += probability;
    }
    MAX_COUNT
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_are_poisson_distributed() {
        let counts = Bootstrap::new(&Vec::from_iter(0..100_000), None).0.draw(3);
        let share_of = |n| counts.iter().filter(|&&count| count == n).count() as f64 / 1e5;
        for (n, share) in [(0, 0.3679), (1, 0.3679), (2, 0.1839), (3, 0.0613), (4, 0.0153)] {
            assert!((share_of(n) - share).abs() < 0.006, "{n}: {}", share_of(n));
        }
        assert_eq!(poisson(1.0, 1.0), MAX_COUNT);
        let empty_seed = (0..).find(|&seed| poisson(1.0, rng::uniform(seed, 5)) == 0).unwrap();
        assert_eq!(Bootstrap::new(&[5], None).0.draw(empty_seed), [1]);
    }

    #[test]
    fn drawn_weight_is_proportional_to_sample_weight() {
        let row_ids = Vec::from_iter(0..100_000);
        // The mean weight is 2, so the first row of every hundred exceeds the maximum rate.
        let weights = row_ids.iter().map(|id| if id % 100 == 0 { 101.0 } else { 1.0 }).collect();
        let (bootstrap, draw_weights) = Bootstrap::new(&row_ids, Some(weights));
        let mut totals = [0.0; 2];
        for (row, (count, weight)) in bootstrap.draw(3).into_iter().zip(draw_weights.unwrap()).enumerate() {
            totals[usize::from(row % 100 == 0)] += f64::from(count) * weight;
        }
        assert!((totals[0] / 49_500.0 - 1.0).abs() < 0.02, "{totals:?}");
        assert!((totals[1] / 50_500.0 - 1.0).abs() < 0.05, "{totals:?}");
    }
}

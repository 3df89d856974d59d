//! The difference between two models' metrics on the same rows, by the delete-a-group jackknife (Kott 2001).
//!
//! Both models lose the same block in each replicate, so the noise that they share cancels. For a mean, such as accuracy or
//! MAE, over blocks of equal size, this is the paired t-test of the blocks.

use std::collections::BTreeMap;

use super::interval::t_quantile;

/// The number of blocks to divide the rows into. Dependent rows belong in the same block.
pub const PAIRED_BLOCKS: usize = 40;

/// With fewer blocks, their skew makes Student's t too narrow.
pub(super) const MIN_BLOCKS: usize = 10;

/// One metric of two models.
#[derive(Debug, Clone, Copy, PartialEq)]
#[non_exhaustive]
pub struct PairedDifference {
    /// The values of the first model and of the second.
    pub values: [f64; 2],
    /// The second value minus the first.
    pub difference: f64,
    /// The 95% confidence interval of the difference. `None` with fewer than ten blocks, or if the metric is undefined
    /// without one of them.
    pub interval: Option<[f64; 2]>,
}

/// Compares the metrics that both models have, on rows in `blocks` non-empty blocks. `metrics_without` returns both models'
/// metrics on all blocks but the given one.
pub fn paired_differences(
    blocks: usize,
    metrics_without: impl FnMut(Option<usize>) -> [BTreeMap<String, f64>; 2],
) -> BTreeMap<String, PairedDifference> {
    jackknife(blocks, MIN_BLOCKS, metrics_without)
}

/// Like [`paired_differences`], with an interval from `min_blocks` on, which must be at least 2.
pub(super) fn jackknife(
    blocks: usize,
    min_blocks: usize,
    mut metrics_without: impl FnMut(Option<usize>) -> [BTreeMap<String, f64>; 2],
) -> BTreeMap<String, PairedDifference> {
    let [first, second] = metrics_without(None);
    let replicates = Vec::from_iter((0..blocks).map(|block| metrics_without(Some(block))));
    let count = blocks as f64;
    let mut differences = BTreeMap::new();
    for (name, value) in first {
        let Some(&other) = second.get(&name) else { continue };
        let difference = other - value;
        let squares = replicates.iter().map(|[first, second]| {
            let deviation = second.get(&name)? - first.get(&name)? - difference;
            Some(deviation * deviation)
        });
        let sum = squares.sum::<Option<f64>>().filter(|sum| blocks >= min_blocks && sum.is_finite());
        let half = sum.map(|sum| t_quantile(count - 1.0) * (sum * (count - 1.0) / count).sqrt());
        let interval = half.map(|half| [difference - half, difference + half]);
        differences.insert(name, PairedDifference { values: [value, other], difference, interval });
    }
    differences
}

#[cfg(test)]
mod tests {
    use dml_core::rng;

    use super::*;

    /// Compares the means of two samples, with one pair per block.
    fn compare_means(samples: [&[f64]; 2]) -> PairedDifference {
        paired_differences(samples[0].len(), |omitted| {
            samples.map(|sample| {
                let sum = sample.iter().sum::<f64>() - omitted.map_or(0.0, |block| sample[block]);
                let count = sample.len() - usize::from(omitted.is_some());
                BTreeMap::from([("mae".to_string(), sum / count as f64)])
            })
        })["mae"]
    }

    /// The sleep data of Student (1908), with the interval of `scipy.stats.ttest_rel`.
    #[test]
    fn a_difference_of_means_has_the_interval_of_the_paired_t_test() {
        let first = [0.7, -1.6, -0.2, -1.2, -0.1, 3.4, 3.7, 0.8, 0.0, 2.0];
        let second = [1.9, 0.8, 1.1, 0.1, -0.1, 4.4, 5.5, 1.6, 4.6, 3.4];
        let [low, high] = compare_means([&first, &second]).interval.unwrap();
        assert!((low - 0.7001).abs() < 1e-3 && (high - 2.4599).abs() < 1e-3, "{low} {high}");
        assert_eq!(compare_means([&first[1..], &second[1..]]).interval, None);
    }

    #[test]
    fn equally_good_models_differ_in_one_test_of_twenty() {
        let differing = (0..1000).filter(|trial| {
            let errors = |seed| {
                Vec::from_iter((0..PAIRED_BLOCKS as u64).map(|row| -libm::log(rng::uniform(seed, row))))
            };
            let [low, high] = compare_means([&errors(2 * trial), &errors(2 * trial + 1)]).interval.unwrap();
            low > 0.0 || high < 0.0
        });
        let differing = differing.count();
        assert!((25..75).contains(&differing), "{differing}");
    }
}

//! Noise on the scores of candidate splits, after CatBoost's `random_strength`.
//!
//! A greedy search prefers whichever split fits the noise of the training rows. Perturbed scores spread the early trees
//! over all splits that are about equally good. The noise chooses first a feature and then its cut, so features can
//! still be pruned by their gain bounds.

use dml_core::{Params, rng};

use super::{
    feature_pruning::best_within_bounds,
    split::{BinSplit, SplitSearch},
    split_finder::{SplitFinder, occupied_bins},
};
use crate::trees::{
    histograms::{
        histogram::add_column,
        stats::{SplitStats, add_all},
    },
    prediction::ensemble::logistic,
};

/// The strength below which the noise is not worth its cost.
const MIN_STRENGTH: f64 = 0.01;

/// The number of limbs in a [`sum_of_squares`], and the bits of the lower one.
pub(crate) const SQUARE_LIMBS: usize = 2;
const LIMB_BITS: u32 = 48;

/// Returns the strength of the noise in an iteration. It fades once the learning rates add up to the logarithm of the
/// number of rows, so that late trees can fit weak effects.
pub(crate) fn strength(params: &Params, rows: u64, iteration: u64) -> f64 {
    let progress = iteration as f64 * params.float("learning_rate");
    let strength = params.float("random_strength") * logistic(libm::log(rows as f64) - progress);
    if strength >= MIN_STRENGTH { strength } else { 0.0 }
}

/// Returns `strength` times the square root of the gain that a random split of `rows` is expected to have. `stats` must
/// be gradient statistics.
pub(crate) fn standard_deviation<S: SplitStats>(strength: f64, stats: &S, rows: &[u32]) -> f64 {
    if strength == 0.0 {
        return 0.0;
    }
    let mut total = stats.zero();
    rows.iter().for_each(|&row| S::add(stats.words()[row as usize], 1, total.as_mut()));
    deviation_from_sums(strength, stats, total.as_ref(), sum_of_squares(stats, rows))
}

/// Returns the exact sum of the squared gradients of `rows`, as a high and a low limb. The limbs of several shards can
/// be added without a carry.
pub(crate) fn sum_of_squares<S: SplitStats>(stats: &S, rows: &[u32]) -> [i64; SQUARE_LIMBS] {
    let square = |&row: &u32| {
        let mut cell = stats.zero();
        S::add(stats.words()[row as usize], 1, cell.as_mut());
        i128::from(cell.as_ref()[0]).pow(2)
    };
    let sum: i128 = rows.iter().map(square).sum();
    [(sum >> LIMB_BITS) as i64, (sum % (1 << LIMB_BITS)) as i64]
}

/// Returns the [`standard_deviation`] for rows with these summed statistics and this [`sum_of_squares`].
pub(crate) fn deviation_from_sums<S: SplitStats>(
    strength: f64,
    stats: &S,
    sums: &[i64],
    [high, low]: [i64; SQUARE_LIMBS],
) -> f64 {
    let squares = ((i128::from(high) << LIMB_BITS) + i128::from(low)) as f64;
    let mut total = stats.zero();
    total.as_mut().copy_from_slice(sums);
    // The score of a unit gradient is the inverse of the Hessians' sum.
    total.as_mut()[0] = 1;
    let deviation = strength * (squares * stats.score(&total) * stats.gain_unit()).sqrt();
    if deviation.is_finite() { deviation } else { 0.0 }
}

impl<S: SplitStats> SplitFinder<'_, '_, S> {
    /// Returns a split that is chosen by noisy scores, with its true gain. `evaluate` returns a feature's best split.
    pub(super) fn noisy_split(
        &self,
        search: &SplitSearch<S>,
        features: &[usize],
        words: &[i64],
        bounds: Option<Vec<f64>>,
        mut evaluate: impl FnMut(usize) -> Option<BinSplit>,
    ) -> Option<BinSplit> {
        let mut bounds = bounds.unwrap_or_else(|| vec![f64::INFINITY; features.len()]);
        for (bound, &feature) in bounds.iter_mut().zip(features) {
            *bound = self.noisy_feature_score(*bound, feature);
        }
        let mut evaluated = Vec::new();
        let winner = best_within_bounds(features, &bounds, |feature| {
            let split = evaluate(feature)?;
            evaluated.push(split);
            Some(BinSplit { gain: self.noisy_feature_score(split.gain, feature), ..split })
        })?;
        let split = evaluated.into_iter().find(|split| split.feature == winner.feature)?;
        if search.stats.rules().random_splits || search.stats.constraints().is_some() {
            return Some(split);
        }
        let table = self.grower.table;
        let redrawn = match self.node.sums.unpacked() {
            Some(histogram) => self.noisy_cut(search, split, histogram.feature(table, split.feature)),
            None => {
                let channels = search.total.as_ref().len();
                let mut cells = vec![0; table.bin_count(split.feature) * channels];
                add_column::<S>(table, split.feature, self.rows, words, &mut cells, channels);
                self.noisy_cut(search, split, &cells)
            }
        };
        redrawn.or(Some(split))
    }

    /// Returns the split with the highest noisy score on the feature of `best`, whose histogram is `cells`.
    fn noisy_cut(&self, search: &SplitSearch<S>, best: BinSplit, cells: &[i64]) -> Option<BinSplit> {
        let SplitSearch { stats, total, min_leaf, .. } = *search;
        let seed = rng::draw(self.node.path, u64::MAX - 3);
        let channels = total.as_ref().len();
        let missing = self.grower.bins.missing_bin(best.feature);
        let occupied = occupied_bins::<S>(cells, channels).take_while(|&bin| bin < missing);
        let always_left = (best.missing_left == Some(true)).then_some(missing);
        let node_score = stats.score(total);
        let mut left = stats.zero();
        let mut right = total.clone();
        let mut top_score = f64::NEG_INFINITY;
        let mut top_bin = None;
        for bin in always_left.into_iter().chain(occupied.clone()) {
            let cell = &cells[bin * channels..][..channels];
            add_all(left.as_mut(), cell, 1);
            add_all(right.as_mut(), cell, -1);
            if bin == missing || S::count(left.as_ref()).min(S::count(right.as_ref())) < min_leaf.max(1) {
                continue;
            }
            let gain = (stats.score(&left) + stats.score(&right) - node_score) * stats.gain_unit();
            let score = self.noisy_score(gain, seed, bin);
            if gain > 0.0 && score > top_score {
                top_score = score;
                top_bin = Some(bin);
            }
        }
        let bin: usize = top_bin?;
        let next = occupied.clone().find(|&next| next > bin);
        let cut = next.map_or(missing - 1, |next| bin.midpoint(next - 1));
        search.split_at(best.feature, cells, occupied, missing, cut)
    }

    /// Returns the score by which a feature with this gain competes with the others.
    pub(super) fn noisy_feature_score(&self, gain: f64, feature: usize) -> f64 {
        self.noisy_score(gain, rng::draw(self.node.path, u64::MAX - 2), feature)
    }

    /// Returns the square root of `gain` plus the noise of one candidate. It never falls as the gain rises.
    fn noisy_score(&self, gain: f64, seed: u64, candidate: usize) -> f64 {
        let index = 2 * candidate as u64;
        // The difference of two uniform numbers has a variance of 1/6.
        let noise = (rng::uniform(seed, index) - rng::uniform(seed, index + 1)) * 6.0_f64.sqrt();
        gain.sqrt() + self.grower.stats.rules().noise * noise
    }
}

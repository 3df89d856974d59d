//! A model of the size of a row's error: boosted stumps with a gamma loss, fitted to absolute residuals.
//!
//! It reads the prediction and the raw features, so it applies to fold models, refits and ensembles alike.

use std::cmp::Reverse;

use dml_core::{rng, sort::SharedSort};
use serde::{Deserialize, Serialize};

use super::ValidationRow;
use crate::preprocess::prepare::ColumnValues;

/// Maximum number of candidate conditions per input.
const CONDITIONS: usize = 32;
const MAX_STUMPS: usize = 48;
const MIN_LEAF_ROWS: f64 = 20.0;
/// The gain in log-likelihood below which boosting stops.
const MIN_GAIN: f64 = 3.0;
/// Added to each error, as a share of the mean, so that no spread is zero.
const ERROR_FLOOR: f64 = 0.01;
const FOLDS: u64 = 5;
const FOLD_SEED: u64 = u64::from_be_bytes(*b"spreadcv");

/// The values of one feature in the validation rows.
pub(crate) struct SpreadInput {
    /// The feature's index in the model.
    pub(crate) feature: usize,
    /// The categories in lexicographic order, or `None` for a numeric feature.
    pub(crate) categories: Option<Vec<String>>,
    /// Each row's number or category index, or NaN if it has none.
    pub(crate) values: Vec<f64>,
}

impl SpreadInput {
    /// Appends a row of the model's features.
    pub(crate) fn push(&mut self, columns: &[Option<ColumnValues>], row: usize) {
        let column = columns.get(self.feature).copied().flatten();
        let value = column.and_then(|column| {
            let Some(categories) = &self.categories else { return column.number(row) };
            let text = column.text(row)?;
            categories
                .binary_search_by(|category| category.as_str().cmp(&text))
                .ok()
                .map(|index| index as f64)
        });
        self.values.push(value.unwrap_or(f64::NAN));
    }
}

/// A test of a row, which a missing value fails. Features are given by index.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Condition {
    PredictionAtMost(f64),
    FeatureAtMost(usize, f64),
    Category(usize, String),
}

/// Conditions, each with a factor for the rows that fail it and one for those that pass. The spread is their product.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Spread(Vec<(Condition, [f64; 2])>);

impl Spread {
    /// Returns the model and each row's cross-fitted spread. It is constant unless stumps predict the errors better.
    pub(super) fn fit(rows: &[ValidationRow], inputs: &[SpreadInput]) -> (Self, Vec<f64>) {
        let constant = || (Self::default(), vec![1.0; rows.len()]);
        let Some(errors) = relative_errors(rows) else { return constant() };
        let predictions = Vec::from_iter(rows.iter().map(|row| row.prediction));
        let mut binned = vec![BinnedInput::numeric(&predictions, Condition::PredictionAtMost)];
        binned.extend(inputs.iter().map(BinnedInput::new));
        let stumps = boost(&binned, &errors, &Vec::from_iter(0..rows.len()));
        if stumps.is_empty() {
            return constant();
        }
        // A spread that has seen a row's error would shrink its score, and the intervals would be too narrow.
        let mut scales = vec![1.0_f64; rows.len()];
        for fold in 0..FOLDS {
            let (test, training): (Vec<usize>, Vec<usize>) =
                (0..rows.len()).partition(|row| rng::below(FOLD_SEED, rows[*row].split_key, FOLDS) == fold);
            for stump in boost(&binned, &errors, &training) {
                test.iter().for_each(|row| scales[*row] *= stump.factor(*row));
            }
        }
        let loss: f64 =
            errors.iter().zip(&scales).map(|(error, scale)| libm::log(*scale) + error / scale).sum();
        if loss >= errors.iter().sum::<f64>() {
            return constant();
        }
        let stumps = stumps.iter().map(|stump| (stump.input.conditions[stump.bin].clone(), stump.factors));
        (Self(stumps.collect()), scales)
    }

    pub(super) fn is_valid(&self) -> bool {
        self.0.iter().flat_map(|(_, factors)| factors).all(|factor| factor.is_finite() && *factor > 0.0)
    }

    pub(super) fn of_row(&self, prediction: f64, columns: &[Option<ColumnValues>], row: usize) -> f64 {
        let number = |feature: usize| columns.get(feature)?.as_ref()?.number(row);
        let text = |feature: usize| columns.get(feature)?.as_ref()?.text(row);
        let passes = |condition: &Condition| match condition {
            Condition::PredictionAtMost(bound) => prediction <= *bound,
            Condition::FeatureAtMost(feature, bound) => number(*feature).is_some_and(|value| value <= *bound),
            Condition::Category(feature, category) => text(*feature).as_deref() == Some(category.as_str()),
        };
        self.0.iter().map(|(condition, factors)| factors[usize::from(passes(condition))]).product()
    }
}

/// Returns the absolute errors, capped at their 99th percentile and scaled to a mean of 1, unless they vanish.
fn relative_errors(rows: &[ValidationRow]) -> Option<Vec<f64>> {
    let errors = Vec::from_iter(rows.iter().map(|row| (row.truth - row.prediction).abs()));
    let mut sorted = errors.clone();
    sorted.sort_by(f64::total_cmp);
    let cap = *sorted.get(sorted.len() * 99 / 100)?;
    let mean = errors.iter().map(|error| error.min(cap)).sum::<f64>() / errors.len() as f64;
    let relative = errors.iter().map(|error| (error.min(cap) / mean + ERROR_FLOOR) / (1.0 + ERROR_FLOOR));
    mean.is_normal().then(|| relative.collect())
}

/// The candidate conditions on one input.
struct BinnedInput {
    conditions: Vec<Condition>,
    /// `true` if a row that passes a condition also passes all later ones.
    is_ordered: bool,
    /// The first condition that each row passes, or [`CONDITIONS`] if there is none.
    bins: Vec<u8>,
}

impl BinnedInput {
    fn new(input: &SpreadInput) -> Self {
        let Some(categories) = &input.categories else {
            return Self::numeric(&input.values, |bound| Condition::FeatureAtMost(input.feature, bound));
        };
        let mut counts = vec![0_usize; categories.len()];
        input.values.iter().filter(|value| !value.is_nan()).for_each(|value| counts[*value as usize] += 1);
        let mut frequent = Vec::from_iter(0..categories.len());
        frequent.shared_sort_by_key(|index| Reverse(counts[*index]));
        frequent.truncate(CONDITIONS);
        let bin = |value: &f64| {
            frequent.iter().position(|index| *index as f64 == *value).unwrap_or(CONDITIONS) as u8
        };
        let conditions =
            frequent.iter().map(|index| Condition::Category(input.feature, categories[*index].clone()));
        Self {
            conditions: conditions.collect(),
            is_ordered: false,
            bins: input.values.iter().map(bin).collect(),
        }
    }

    fn numeric(values: &[f64], at_most: impl Fn(f64) -> Condition) -> Self {
        let mut sorted = Vec::from_iter(values.iter().copied().filter(|value| !value.is_nan()));
        sorted.sort_by(f64::total_cmp);
        let mut bounds = Vec::from_iter(
            (1..CONDITIONS).filter_map(|at| sorted.get(sorted.len() * at / CONDITIONS).copied()),
        );
        // The last bound separates only the missing values, even from a new row beyond the maximum.
        bounds.retain(|bound| Some(bound) != sorted.last());
        bounds.dedup();
        bounds.push(f64::MAX);
        let bin = |value: &f64| bounds.iter().position(|bound| value <= bound).unwrap_or(CONDITIONS) as u8;
        let bins = values.iter().map(bin).collect();
        Self { conditions: bounds.into_iter().map(at_most).collect(), is_ordered: true, bins }
    }
}

/// A chosen condition with its factors.
struct Stump<'a> {
    input: &'a BinnedInput,
    bin: usize,
    factors: [f64; 2],
}

impl Stump<'_> {
    fn factor(&self, row: usize) -> f64 {
        let bin = usize::from(self.input.bins[row]);
        self.factors[usize::from(bin == self.bin || (self.input.is_ordered && bin < self.bin))]
    }
}

/// Fits stumps to the errors of `rows`.
fn boost<'a>(inputs: &'a [BinnedInput], errors: &[f64], rows: &[usize]) -> Vec<Stump<'a>> {
    let mut ratios = Vec::from_iter(rows.iter().map(|row| errors[*row]));
    let mut stumps = Vec::new();
    while stumps.len() < MAX_STUMPS
        && let Some(mut stump) = best_stump(inputs, &ratios, rows)
    {
        // Keep the mean ratio of error to spread at 1, so that the models of all folds have the same scale.
        let sum: f64 = ratios.iter().zip(rows).map(|(ratio, row)| ratio / stump.factor(*row)).sum();
        stump.factors = stump.factors.map(|factor| factor * sum / rows.len() as f64);
        ratios.iter_mut().zip(rows).for_each(|(ratio, row)| *ratio /= stump.factor(*row));
        stumps.push(stump);
    }
    stumps
}

fn best_stump<'a>(inputs: &'a [BinnedInput], ratios: &[f64], rows: &[usize]) -> Option<Stump<'a>> {
    let total: f64 = ratios.iter().sum();
    let mean = total / rows.len() as f64;
    let mut best = None;
    let mut best_gain = MIN_GAIN;
    for input in inputs {
        let mut histogram = [(0.0_f64, 0.0_f64); CONDITIONS + 1];
        for (row, ratio) in rows.iter().zip(ratios) {
            let (count, sum) = &mut histogram[usize::from(input.bins[*row])];
            *count += 1.0;
            *sum += ratio;
        }
        let mut running = (0.0, 0.0);
        for (bin, &own) in histogram.iter().enumerate().take(input.conditions.len()) {
            running = (running.0 + own.0, running.1 + own.1);
            let (passing, sum) = if input.is_ordered { running } else { own };
            let failing = rows.len() as f64 - passing;
            if passing < MIN_LEAF_ROWS || failing < MIN_LEAF_ROWS {
                continue;
            }
            let means = [(total - sum) / failing / mean, sum / passing / mean];
            let gain = -failing * libm::log(means[0]) - passing * libm::log(means[1]);
            if gain > best_gain {
                best_gain = gain;
                // The root is a learning rate of one half.
                best = Some(Stump { input, bin, factors: means.map(f64::sqrt) });
            }
        }
    }
    best
}

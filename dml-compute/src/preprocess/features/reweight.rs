//! Corrects the basic encodings for sample weights, which a [`Profile`] ignores.
//!
//! The correction comes from the profile's sample, so it is exact if the sample has all training rows.

use super::fit::CATEGORY_SMOOTHING;
use crate::{
    algorithm::Encoding,
    preprocess::{
        pipeline::{EncodedFeature, FeatureEncoding},
        prepare::{ColumnValues, Profile, TargetValue, WeightedMoments},
    },
};

/// Weights the means, the standard deviations and the order of ordinal codes. `weights` has an entry for each sampled
/// row, or none.
pub(super) fn reweight(
    columns: &mut [EncodedFeature],
    profile: &Profile,
    weights: &[f64],
    encoding: Encoding,
) {
    if encoding == Encoding::Counts || weights.iter().all(|weight| *weight == weights[0]) {
        return;
    }
    let class_indices = profile.class_indices();
    let targets = profile.sample().targets().iter().map(|target| match *target {
        TargetValue::Number(value) => value,
        TargetValue::Class(code) => class_indices.get(code as usize).map_or(0.0, |index| f64::from(*index)),
    });
    let targets: Vec<f64> = targets.collect();
    for (feature, column) in columns.iter_mut().enumerate() {
        let values = ColumnValues::Sampled(profile.sample().column(feature));
        match &mut column.code {
            FeatureEncoding::Standard { mean, std } => rescale(mean, std, &values, weights),
            FeatureEncoding::Places { categories, places, other } => {
                let effects = category_effects(categories, &values, &targets, weights);
                let mut codes: Vec<(&mut u32, f64)> = places.iter_mut().chain(other).zip(effects).collect();
                codes.sort_by(|a, b| a.1.total_cmp(&b.1));
                (0..).zip(codes).for_each(|(place, (code, _))| *code = place);
            }
            FeatureEncoding::Ignored { .. } | FeatureEncoding::Number | FeatureEncoding::OneHot { .. } => {}
        }
    }
}

/// Changes the moments of all training rows as the weights change those of the sample.
fn rescale(mean: &mut f64, std: &mut f64, values: &ColumnValues, weights: &[f64]) {
    let mut plain = WeightedMoments::default();
    let mut weighted = WeightedMoments::default();
    for (row, weight) in weights.iter().enumerate() {
        if let Some(value) = values.number(row) {
            plain.add(value, 1.0);
            weighted.add(value, *weight);
        }
    }
    let scaled = *std * (weighted.std() / plain.std());
    // A column may be constant in the sample.
    if scaled.is_normal() {
        *mean += weighted.mean - plain.mean;
        *std = scaled;
    }
}

/// Returns the smoothed difference from the mean target for each category, and then for all others.
fn category_effects(
    categories: &[String],
    values: &ColumnValues,
    targets: &[f64],
    weights: &[f64],
) -> Vec<f64> {
    let mut overall = WeightedMoments::default();
    let mut slots = vec![overall; categories.len() + 1];
    for (row, (target, weight)) in targets.iter().zip(weights).enumerate() {
        overall.add(*target, *weight);
        if let Some(text) = values.text(row) {
            let slot =
                categories.binary_search_by(|known| known.as_str().cmp(&text)).unwrap_or(categories.len());
            slots[slot].add(*target, *weight);
        }
    }
    slots
        .iter()
        .map(|slot| (slot.mean - overall.mean) * slot.weight / (slot.weight + CATEGORY_SMOOTHING))
        .collect()
}

//! Orders ordinal codes for a target of more than two classes, whose mean class index has no meaning.
//!
//! The order follows the first axis of a correspondence analysis, so that categories with similar class distributions
//! are adjacent. Coppersmith, Hong and Hosking 1999 ("Partitioning nominal attributes in decision trees") do the same
//! with principal components.

use dml_core::sort::SharedSort;

use super::fit::CATEGORY_SMOOTHING;
use crate::preprocess::{
    pipeline::{EncodedFeature, FeatureEncoding},
    prepare::{ColumnValues, Profile, TargetValue},
};

const POWER_ITERATIONS: usize = 20;

/// The number of scores per unit that the order tells apart. Finer differences are rounding errors.
const SCORE_STEPS: f64 = 1e6;

/// Reorders the ordinal codes from the profile's sample. `weights` has an entry for each sampled row, or none.
pub(super) fn order_by_classes(columns: &mut [EncodedFeature], profile: &Profile, weights: &[f64]) {
    let class_indices = profile.class_indices();
    if class_indices.len() <= 2 {
        return;
    }
    for (feature, column) in columns.iter_mut().enumerate() {
        let FeatureEncoding::Places { categories, places, other } = &mut column.code else { continue };
        let mut codes: Vec<&mut u32> = places.iter_mut().chain(other).collect();
        if codes.len() <= 2 {
            continue;
        }
        let values = ColumnValues::Sampled(profile.sample().column(feature));
        let mut counts = vec![vec![0.0; class_indices.len()]; codes.len()];
        for (row, target) in profile.sample().targets().iter().enumerate() {
            let (Some(text), TargetValue::Class(code)) = (values.text(row), *target) else { continue };
            let slot =
                categories.binary_search_by(|known| known.as_str().cmp(&text)).unwrap_or(categories.len());
            if let (Some(counts), Some(class)) = (counts.get_mut(slot), class_indices.get(code as usize)) {
                counts[*class as usize] += weights.get(row).copied().unwrap_or(1.0);
            }
        }
        let scores = first_axis(&counts, codes.iter().map(|code| f64::from(**code)).collect());
        let mut order: Vec<usize> = (0..codes.len()).collect();
        order.shared_sort_by_key(|at| (scores[*at] * SCORE_STEPS).round() as i64);
        (0..).zip(order).for_each(|(place, at)| *codes[at] = place);
    }
}

/// Returns a score for each category, given its count of each class, by power iteration from `scores`.
fn first_axis(counts: &[Vec<f64>], mut scores: Vec<f64>) -> Vec<f64> {
    let totals: Vec<f64> = counts.iter().map(|row| row.iter().sum()).collect();
    let total: f64 = totals.iter().sum();
    let class_total = |class: usize| counts.iter().map(|row| row[class]).sum::<f64>();
    let class_totals: Vec<f64> = (0..counts[0].len()).map(class_total).collect();
    for _ in 0..POWER_ITERATIONS {
        let mut next = vec![0.0; scores.len()];
        for (class, class_total) in class_totals.iter().enumerate().filter(|(_, rows)| **rows > 0.0) {
            let excess = |at: usize| counts[at][class] - totals[at] * class_total / total;
            let class_score = (0..scores.len()).map(|at| excess(at) * scores[at]).sum::<f64>() / class_total;
            for (at, score) in next.iter_mut().enumerate() {
                *score += excess(at) * class_score / (totals[at] + CATEGORY_SMOOTHING);
            }
        }
        let largest = next.iter().fold(0.0, |largest: f64, score| largest.max(score.abs()));
        if !largest.is_normal() {
            break;
        }
        scores = next.iter().map(|score| score / largest).collect();
    }
    scores
}

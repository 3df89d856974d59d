//! Chooses the [`Fallback`] of each categorical feature.
//!
//! Without one, a value that training lacks is encoded like the rarest training rows: it has their frequency, or their
//! `(other)` column. That is right only if such rows are common enough to be ordinary.

use dml_core::sort::SharedSort;

use super::{Derived, FeaturePlan, FoldStatistics, Vocabulary, plan::Grouping};
use crate::{
    learner::INNER_FOLDS,
    preprocess::{
        pipeline::{Fallback, FeatureEncoding, Pipeline},
        prepare::{FeatureValues, Profile},
    },
};

/// The training rows that are encoded as unseen are ordinary from this number, within these bounds on their share.
const ORDINARY_ROWS: f64 = 300.0;
const ORDINARY_SHARE: (f64, f64) = (0.01, 0.25);

/// The training rows of one feature.
#[derive(Default)]
struct CategoryRows<'a> {
    /// Each category with its rows, and whether they are all in one inner fold, so that they are encoded as unseen.
    categories: Vec<(&'a String, f64, bool)>,
    /// The rows of the categories that are not listed.
    unlisted: f64,
    missing: f64,
}

/// Returns the fallbacks of a model's pipeline, in the order of the features.
pub(crate) fn choose_fallbacks(
    pipeline: &Pipeline,
    profile: &Profile,
    plan: &FeaturePlan,
    statistics: &FoldStatistics,
) -> Vec<Fallback> {
    let mut all: Vec<Option<CategoryRows>> = Vec::new();
    for feature in &profile.features {
        all.push(match &feature.values {
            FeatureValues::Categories(categories) => Some(CategoryRows {
                categories: categories
                    .iter()
                    .map(|(name, targets)| (name, targets.rows() as f64, false))
                    .collect(),
                unlisted: 0.0,
                missing: feature.blank.rows() as f64,
            }),
            FeatureValues::Numbers(_) | FeatureValues::FreeText => None,
        });
    }
    for ((feature, grouping), table) in plan.groupings().into_iter().zip(&statistics.tables) {
        let Grouping::Values(Vocabulary::Categories(names)) = grouping else { continue };
        let by_fold = |slot: usize| table.occurrences(slot, statistics.stride());
        let total = |folds: [f64; INNER_FOLDS]| folds.iter().sum::<f64>();
        let categories = names.iter().enumerate().map(|(slot, name)| {
            let folds = by_fold(slot);
            (name, total(folds), folds.iter().filter(|rows| **rows > 0.0).count() == 1)
        });
        all[feature] = Some(CategoryRows {
            categories: categories.collect(),
            unlisted: total(by_fold(names.len())),
            missing: total(by_fold(names.len() + 1)),
        });
    }
    all.into_iter().enumerate().filter_map(|(feature, rows)| rows?.fallback(pipeline, feature)).collect()
}

impl CategoryRows<'_> {
    fn fallback(&self, pipeline: &Pipeline, feature: usize) -> Option<Fallback> {
        let derived = &pipeline.derived()[feature];
        // A new text is still described by its words.
        if !derived.iter().all(|derived| matches!(derived, Derived::Target(_))) {
            return None;
        }
        let (leading, is_pooled) = match &pipeline.columns()[feature].code {
            FeatureEncoding::OneHot { categories, other, blank } => {
                let mut rows = self.by_slot(categories);
                rows.truncate(categories.len() + usize::from(*other));
                rows.extend(blank.then_some(self.missing));
                let total = rows.iter().sum::<f64>().max(f64::MIN_POSITIVE);
                (rows.iter().map(|rows| (rows / total) as f32).collect(), *other)
            }
            // A tree sends NaN along with most rows, unless it has learned a direction from missing values.
            FeatureEncoding::Places { categories, places, other } if self.missing > 0.0 => {
                let codes = places.iter().chain(other).copied().zip(self.by_slot(categories));
                (Vec::from_iter(median(codes.collect()).map(|code| code as f32)), other.is_some())
            }
            FeatureEncoding::Places { other: Some(_), .. } => (Vec::new(), true),
            FeatureEncoding::Places { other: None, .. }
            | FeatureEncoding::Ignored { .. }
            | FeatureEncoding::Standard { .. }
            | FeatureEncoding::Number => return None,
        };
        let for_missing = self.missing == 0.0;
        let known = pipeline.categories(feature);
        // Without categories, the encoding tells only whether a value is present.
        let is_ordinary = known.is_empty() || (is_pooled && self.is_unseen_ordinary(known));
        let for_unseen = !is_ordinary;
        (for_missing || for_unseen).then(|| Fallback {
            feature,
            for_missing,
            for_unseen,
            leading,
            ..Fallback::default()
        })
    }

    /// Returns the rows of each of the sorted `categories`, and then those of all others.
    fn by_slot(&self, categories: &[String]) -> Vec<f64> {
        let mut slots = vec![0.0; categories.len()];
        slots.push(self.unlisted);
        for (name, rows, _) in &self.categories {
            slots[categories.binary_search(name).unwrap_or(categories.len())] += rows;
        }
        slots
    }

    /// Returns `true` if many training rows are encoded like a value that is not `known`.
    fn is_unseen_ordinary(&self, known: &[String]) -> bool {
        let mut unseen = self.unlisted;
        let mut total = self.unlisted + self.missing;
        for (name, rows, is_in_one_fold) in &self.categories {
            total += rows;
            if *is_in_one_fold || known.binary_search(name).is_err() {
                unseen += rows;
            }
        }
        is_ordinary(unseen, total)
    }
}

/// Returns `true` if new values are ordinary in a column of `total` training rows, of which `unseen` are encoded like one.
pub(super) fn is_ordinary(unseen: f64, total: f64) -> bool {
    unseen >= ORDINARY_ROWS.max(ORDINARY_SHARE.0 * total).min(ORDINARY_SHARE.1 * total)
}

/// Returns the median of codes that each have a number of rows.
fn median(mut codes: Vec<(u32, f64)>) -> Option<u32> {
    codes.shared_sort_by_key(|(code, _)| *code);
    let mut remaining = codes.iter().map(|(_, rows)| rows).sum::<f64>() / 2.0;
    codes.into_iter().find_map(|(code, rows)| {
        remaining -= rows;
        (remaining <= 0.0).then_some(code)
    })
}

//! Chooses the [`FeatureEncoding`] of each feature from the profile of the training rows.

use std::collections::BTreeMap;

use super::{
    EncodedFeature, FeatureEncoding, MAX_CODES, MAX_INFORMATIVE_ONE_HOT, MAX_ONE_HOT, MIN_IDENTIFIERS,
    ONE_HOT_BUDGET,
};
use crate::{
    algorithm::Encoding,
    error::WorkError,
    preprocess::prepare::{FeatureProfile, FeatureValues, Profile, TargetStats},
};

/// Ordering uninformative categories by mean target would leak the training targets to the trees. Beyond the
/// `MIN_CODES` most frequent, a category therefore needs `MIN_CATEGORY_ROWS` rows to get its own code, up to
/// `MAX_UNINFORMATIVE_CODES` in total.
pub(super) const MIN_CODES: usize = 16;
const MIN_CATEGORY_ROWS: u64 = 20;
const MAX_UNINFORMATIVE_CODES: usize = 254;

/// Weight, in rows, of the overall mean in a category's smoothed mean target.
const SMOOTHING: f64 = 10.0;

/// Returns the encoding of each feature, without derived columns.
pub(crate) fn basic_columns(profile: &Profile, encoding: Encoding) -> Result<Vec<EncodedFeature>, WorkError> {
    if encoding == Encoding::Counts {
        check_counts(profile)?;
    }
    let has_many_categories = |feature: &&FeatureProfile| matches!(&feature.values, FeatureValues::Categories(categories) if categories.len() > MAX_ONE_HOT);
    let high_cardinality_features = profile.features.iter().filter(has_many_categories).count();
    let context = EncodingContext {
        encoding,
        targets: &profile.targets,
        class_indices: &profile.class_indices(),
        high_cardinality_features,
    };
    let columns = profile.features.iter().map(|feature| EncodedFeature {
        name: feature.name.clone(),
        r#type: feature.r#type,
        code: context.code(feature),
    });
    Ok(columns.collect())
}

/// Returns an indicator of whether a value is present at all, such as a cabin number or a remark.
pub(crate) fn presence(encoding: Encoding) -> FeatureEncoding {
    match encoding {
        Encoding::Dense | Encoding::Counts => {
            FeatureEncoding::OneHot { categories: Vec::new(), other: true, blank: true }
        }
        Encoding::Codes => {
            FeatureEncoding::Places { categories: Vec::new(), places: Vec::new(), other: Some(0) }
        }
    }
}

/// Rejects negative feature values, which cannot be counts.
fn check_counts(profile: &Profile) -> Result<(), WorkError> {
    for feature in &profile.features {
        if let FeatureValues::Numbers(moments) = &feature.values
            && moments.min < 0.0
        {
            let name = &feature.name;
            let min = moments.min;
            return Err(WorkError::Input(format!(
                "the column '{name}' has negative values (minimum {min}), but this algorithm needs counts: \
                 remove the column from the features, or choose another algorithm, such as gaussian_nb"
            )));
        }
    }
    Ok(())
}

/// The inputs, other than the feature itself, that determine a feature's encoding.
struct EncodingContext<'a> {
    encoding: Encoding,
    targets: &'a TargetStats,
    class_indices: &'a [u32],
    /// Number of features with more than [`MAX_ONE_HOT`] categories.
    high_cardinality_features: usize,
}

impl EncodingContext<'_> {
    fn code(&self, feature: &FeatureProfile) -> FeatureEncoding {
        // The reasons are stored in the model, so rewording one changes model digests.
        let ignored = |reason: &str| FeatureEncoding::Ignored { reason: reason.into() };
        let has_missing = feature.blank.rows() > 0;
        match &feature.values {
            FeatureValues::FreeText if has_missing => presence(self.encoding),
            FeatureValues::FreeText => ignored("is free text"),
            FeatureValues::Numbers(moments) if moments.count == 0 => ignored("is blank"),
            FeatureValues::Categories(categories) if categories.is_empty() => ignored("is blank"),
            FeatureValues::Numbers(moments) => {
                let std = moments.std();
                match self.encoding {
                    Encoding::Codes if std == 0.0 && !has_missing => ignored("is constant"),
                    Encoding::Codes => FeatureEncoding::Number,
                    // Leaves the number unchanged, with 0 for a missing value.
                    Encoding::Counts if std == 0.0 && has_missing && moments.max > 0.0 => {
                        FeatureEncoding::Standard { mean: 0.0, std: 1.0 }
                    }
                    Encoding::Dense | Encoding::Counts if std == 0.0 => ignored("is constant"),
                    Encoding::Dense | Encoding::Counts if !moments.is_finite() => {
                        ignored("is too large to compute with")
                    }
                    Encoding::Counts => FeatureEncoding::Standard { mean: 0.0, std: 1.0 },
                    Encoding::Dense => FeatureEncoding::Standard { mean: moments.mean, std },
                }
            }
            FeatureValues::Categories(categories) => {
                let rows: u64 = categories.values().map(TargetStats::rows).sum();
                let distinct = categories.len();
                if distinct > MIN_IDENTIFIERS && distinct as u64 * 2 > rows {
                    return if has_missing {
                        presence(self.encoding)
                    } else {
                        ignored("has a value of its own in most rows")
                    };
                }
                if distinct == 1 && !has_missing {
                    return ignored("is constant");
                }
                match self.encoding {
                    Encoding::Dense | Encoding::Counts => {
                        let more = (ONE_HOT_BUDGET / self.high_cardinality_features.max(1))
                            .clamp(MAX_ONE_HOT, MAX_INFORMATIVE_ONE_HOT);
                        let use_higher_limit = distinct > MAX_ONE_HOT && self.is_informative(categories);
                        let limit = if use_higher_limit { more } else { MAX_ONE_HOT };
                        let (kept, rest) = most_frequent(categories, limit);
                        let categories = kept.into_keys().cloned().collect();
                        FeatureEncoding::OneHot { categories, other: !rest.is_empty(), blank: has_missing }
                    }
                    Encoding::Codes => self.ordinal(categories),
                }
            }
        }
    }

    /// Ranks categories by smoothed mean target. Ties are in lexicographic order, with the pooled categories
    /// last.
    fn ordinal(&self, categories: &BTreeMap<String, TargetStats>) -> FeatureEncoding {
        let frequent = categories.values().filter(|targets| targets.rows() >= MIN_CATEGORY_ROWS).count();
        let limit = if self.is_informative(categories) {
            MAX_CODES
        } else {
            frequent.clamp(MIN_CODES, MAX_UNINFORMATIVE_CODES)
        };
        let (kept, rest) = most_frequent(categories, limit);
        let mut pooled = self.targets.empty_like();
        let identity: Vec<u32> = (0..self.class_indices.len() as u32).collect();
        rest.values().for_each(|targets| pooled.merge(targets, &identity));
        let means = kept
            .values()
            .copied()
            .chain((!rest.is_empty()).then_some(&pooled))
            .map(|t| self.smoothed_mean(t));
        let means: Vec<f64> = means.collect();
        let mut order: Vec<usize> = (0..means.len()).collect();
        order.sort_by(|a, b| means[*a].total_cmp(&means[*b]));
        let mut places = vec![0; order.len()];
        order.iter().enumerate().for_each(|(place, i)| places[*i] = place as u32);
        let other = if rest.is_empty() { None } else { places.pop() };
        FeatureEncoding::Places { categories: kept.into_keys().cloned().collect(), places, other }
    }

    /// Tests whether the categories' mean targets differ by more than chance. The statistic, scaled by the
    /// overall variance, must exceed the mean of its chi-square distribution by three standard deviations.
    fn is_informative(&self, categories: &BTreeMap<String, TargetStats>) -> bool {
        let mean = self.targets.mean(self.class_indices);
        let variance = self.targets.variance(self.class_indices);
        let df = categories.len() as f64 - 1.0;
        let deviation = |targets: &TargetStats| targets.mean(self.class_indices) - mean;
        let found: f64 = categories.values().map(|t| t.rows() as f64 * deviation(t) * deviation(t)).sum();
        found > variance * (df + 3.0 * (2.0 * df).sqrt())
    }

    fn smoothed_mean(&self, targets: &TargetStats) -> f64 {
        let rows = targets.rows() as f64;
        (targets.mean(self.class_indices) * rows + self.targets.mean(self.class_indices) * SMOOTHING)
            / (rows + SMOOTHING)
    }
}

type CategoryTargets<'a> = BTreeMap<&'a String, &'a TargetStats>;

/// Splits the categories into the `limit` most frequent and the rest. Ties are in lexicographic order.
fn most_frequent(
    categories: &BTreeMap<String, TargetStats>,
    limit: usize,
) -> (CategoryTargets<'_>, CategoryTargets<'_>) {
    let mut all: Vec<_> = categories.iter().collect();
    all.sort_by_key(|(_, targets)| std::cmp::Reverse(targets.rows()));
    let rest = all.split_off(limit.min(all.len()));
    (all.into_iter().collect(), rest.into_iter().collect())
}

//! Preprocessing that turns table columns into a feature matrix. It is fitted on the [`Profile`] of the
//! training rows and stored in the model, so that the model can predict raw tables.
//!
//! | column | [`Encoding::Dense`] | [`Encoding::Codes`] |
//! |---|---|---|
//! | number, date (days), datetime (ms) | (value - mean) / standard deviation; missing: 0, the mean | the number; missing: NaN |
//! | text, boolean | one-hot; missing is a category if it occurred in training | the category's rank by mean target; missing: NaN |
//! | informative categories beyond the 254 (dense) or 4,096 (codes) most frequent | share the column `(other)` | share one code |
//! | uninformative categories beyond the 64 (dense) or 254 (codes) most frequent; for codes, also those beyond the 16 most frequent that have fewer than 20 rows | share the column `(other)` | share one code |
//! | `NA` or another missing-value marker that was not a category in training | as missing | as missing |
//! | any other unseen category | `(other)` if that column exists, otherwise all zeros | the shared code if it exists, otherwise NaN |
//! | free text, or distinct values in more than half of the non-missing rows | a presence indicator if some values are missing, otherwise ignored | the same |
//! | constant or missing in all training rows | ignored | ignored |
//!
//! A feature's categories are informative if the mean target differs between them by more than chance.
//! [`Encoding::Counts`] is like dense, but leaves numbers unscaled, uses 0 for missing values and rejects
//! negative ones.
//!
//! A category's mean target is shrunk toward the overall mean with a weight of ten rows (Micci-Barreca 2001,
//! "A preprocessing scheme for high-cardinality categorical attributes"). A class counts as its index. Trees
//! depend only on the order of the categories, so this finds the best split for regression and for two
//! classes (Breiman et al. 1984, section 4.2.2). Dense numeric columns have no missing-value indicator.

mod union;

use std::collections::BTreeMap;

use arrow_array::RecordBatch;
use dml_core::ColumnType;
use multiversion::multiversion;
use ndarray::Array2;
use serde::{Deserialize, Serialize};

use crate::{
    algorithm::Encoding,
    error::WorkError,
    prepare::{ColumnValues, FeatureProfile, FeatureValues, Profile, TargetStats},
    table::is_missing,
};

/// Maximum number of one-hot categories of an uninformative feature.
pub const MAX_ONE_HOT: usize = 64;

/// Maximum number of one-hot categories of an informative feature. Features with more than [`MAX_ONE_HOT`]
/// categories also share `ONE_HOT_BUDGET` equally.
pub(crate) const MAX_INFORMATIVE_ONE_HOT: usize = 254;
pub(crate) const ONE_HOT_BUDGET: usize = 512;

/// Maximum number of categories with their own code, for an informative feature.
pub const MAX_CODES: usize = 4096;

/// Ordering uninformative categories by mean target would leak the training targets to the trees. Beyond the
/// `MIN_CODES` most frequent, a category therefore needs `MIN_CATEGORY_ROWS` rows to get its own code, up to
/// `MAX_UNINFORMATIVE_CODES` in total.
const MIN_CODES: usize = 16;
const MIN_CATEGORY_ROWS: u64 = 20;
const MAX_UNINFORMATIVE_CODES: usize = 254;

/// A text column is treated as an identifier if its number of distinct values exceeds both this and half its
/// rows.
pub const MIN_IDENTIFIERS: usize = 50;

/// Number of rows that are encoded at a time.
pub(crate) const PANEL_ROWS: usize = 64;

/// Weight, in rows, of the overall mean in a category's smoothed mean target.
const SMOOTHING: f64 = 10.0;

/// The encoding of each feature.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Pipeline {
    columns: Vec<EncodedFeature>,
}

/// The encoding of one feature.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct EncodedFeature {
    /// The column's name.
    pub name: String,
    /// The column's type.
    pub r#type: ColumnType,
    /// The transformation applied to its values.
    pub code: FeatureEncoding,
}

/// The transformation of a feature's values into encoded columns.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FeatureEncoding {
    /// No column: the feature is unused.
    Ignored {
        /// The reason that the feature is unused.
        reason: String,
    },
    /// One column: (value - mean) / std, or 0 if missing.
    Standard {
        /// The mean of the training rows.
        mean: f64,
        /// The standard deviation of the training rows.
        std: f64,
    },
    /// One column: the unchanged number, or NaN if missing.
    Number,
    /// One column per category, optionally followed by `(other)` and `(blank)`.
    OneHot {
        /// The categories in lexicographic order.
        categories: Vec<String>,
        /// `true` if there is a column for all other categories.
        other: bool,
        /// `true` if there is a column for missing values.
        blank: bool,
    },
    /// Ordinal encoding. One column: the category's rank by mean target, or NaN if missing.
    Places {
        /// The categories in lexicographic order.
        categories: Vec<String>,
        /// The ordinal code of each category.
        places: Vec<u32>,
        /// The ordinal code shared by all other categories.
        other: Option<u32>,
    },
}

impl Pipeline {
    /// Fits a pipeline to the profile of the training rows. Fails if no feature is usable.
    pub fn new(profile: &Profile, encoding: Encoding) -> Result<Self, WorkError> {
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
        let pipeline = Self { columns: columns.collect() };
        if pipeline.width() > 0 {
            return Ok(pipeline);
        }
        let mut reasons: Vec<String> =
            pipeline.ignored().map(|(name, reason)| format!("'{name}' {reason}")).collect();
        let more = reasons.len().saturating_sub(5);
        reasons.truncate(5);
        if more > 0 {
            reasons.push(format!("and {more} more"));
        }
        Err(WorkError::Input(format!("no usable features: {}", reasons.join("; "))))
    }

    /// Returns the encoding of each feature, in the problem's order.
    pub fn columns(&self) -> &[EncodedFeature] {
        &self.columns
    }

    /// Returns the number of encoded columns.
    pub fn width(&self) -> usize {
        self.columns.iter().map(|column| column.code.width()).sum()
    }

    /// Returns the number of one-hot columns.
    pub(crate) fn one_hot_width(&self) -> usize {
        let codes = self.columns.iter().map(|column| &column.code);
        codes.filter(|code| matches!(code, FeatureEncoding::OneHot { .. })).map(FeatureEncoding::width).sum()
    }

    /// Returns the minimum and maximum of each encoded column over the profiled rows.
    pub(crate) fn ranges(&self, profile: &Profile) -> Vec<(f64, f64)> {
        let ranges = self.columns.iter().zip(&profile.features).flat_map(|(column, feature)| {
            let range = match (&column.code, &feature.values) {
                (FeatureEncoding::Number, FeatureValues::Numbers(moments)) => (moments.min, moments.max),
                (FeatureEncoding::Standard { mean, std }, FeatureValues::Numbers(moments)) => {
                    ((moments.min - mean) / std, (moments.max - mean) / std)
                }
                (FeatureEncoding::Places { places, other, .. }, _) => {
                    (0.0, places.iter().chain(other).copied().max().map_or(0.0, f64::from))
                }
                _ => (0.0, 1.0),
            };
            std::iter::repeat_n(range, column.code.width())
        });
        ranges.collect()
    }

    /// Returns the names of the encoded columns, such as `bill_length_mm`, `island=Biscoe`, `island=(other)`
    /// and `sex=(blank)`.
    pub fn names(&self) -> Vec<String> {
        self.columns.iter().flat_map(EncodedFeature::names).collect()
    }

    /// Returns the index of the feature that an encoded column comes from, or the number of features if
    /// `encoded` is out of range.
    pub fn source(&self, encoded: usize) -> usize {
        let mut end = 0;
        let ends = self.columns.iter().map(|column| {
            end += column.code.width();
            end
        });
        ends.take_while(|end| *end <= encoded).count()
    }

    /// Returns the unused features, each with the reason.
    pub fn ignored(&self) -> impl Iterator<Item = (&str, &str)> {
        self.columns.iter().filter_map(|column| match &column.code {
            FeatureEncoding::Ignored { reason } => Some((column.name.as_str(), reason.as_str())),
            FeatureEncoding::Standard { .. }
            | FeatureEncoding::Number
            | FeatureEncoding::OneHot { .. }
            | FeatureEncoding::Places { .. } => None,
        })
    }

    /// Encodes all rows of a batch. Columns are matched by name and must have their training types. Their
    /// order does not matter, and extra columns are ignored.
    pub fn encode(&self, batch: &RecordBatch) -> Result<Array2<f64>, WorkError> {
        self.encode_rows(batch, &(0..batch.num_rows()).collect::<Vec<_>>())
    }

    /// Encodes the given rows of a batch.
    pub(crate) fn encode_rows(&self, batch: &RecordBatch, rows: &[usize]) -> Result<Array2<f64>, WorkError> {
        Ok(self.encode_values(&self.input_columns(batch)?, rows))
    }

    /// Looks up a batch's columns for [`Pipeline::encode_values`]. Fails if a feature that is used is missing or has
    /// the wrong type.
    pub(crate) fn input_columns<'a>(
        &self,
        batch: &'a RecordBatch,
    ) -> Result<Vec<Option<ColumnValues<'a>>>, WorkError> {
        // `collect` would reallocate several times, which is significant when predicting a single row.
        let mut found = Vec::with_capacity(self.columns.len());
        for (at, column) in self.columns.iter().enumerate() {
            let values = || ColumnValues::by_name_with_hint(batch, at, &column.name, column.r#type);
            found.push(if column.code.width() == 0 { None } else { Some(values()?) });
        }
        Ok(found)
    }

    /// Encodes the profile's sampled rows.
    pub(crate) fn encode_sample(&self, profile: &Profile) -> Array2<f64> {
        let sample = profile.sample();
        let columns: Vec<_> =
            (0..self.columns.len()).map(|i| Some(ColumnValues::Sampled(sample.column(i)))).collect();
        self.encode_values(&columns, &(0..sample.rows().len()).collect::<Vec<_>>())
    }

    /// Encodes the given rows of `columns`, which are in feature order.
    pub(crate) fn encode_values(&self, columns: &[Option<ColumnValues>], rows: &[usize]) -> Array2<f64> {
        let width = self.width();
        let mut cells = Vec::with_capacity(rows.len() * width);
        // Encode column by column into a panel that fits in the CPU cache, then transpose it to row-major
        // order.
        let mut panel = vec![0.0; rows.len().min(PANEL_ROWS) * width];
        for rows in rows.chunks(PANEL_ROWS) {
            let mut rest = &mut panel[..rows.len() * width];
            for (column, values) in self.columns.iter().zip(columns) {
                let encoded = rest.split_off_mut(..rows.len() * column.code.width()).unwrap_or_default();
                if let Some(values) = values {
                    column.code.write(values, rows, encoded);
                }
            }
            transpose(&panel[..rows.len() * width], rows.len(), &mut cells);
        }
        Array2::from_shape_vec((rows.len(), width), cells).expect("every row has one cell per column")
    }
}

impl EncodedFeature {
    fn names(&self) -> Vec<String> {
        match &self.code {
            FeatureEncoding::Ignored { .. } => Vec::new(),
            FeatureEncoding::Standard { .. } | FeatureEncoding::Number | FeatureEncoding::Places { .. } => {
                vec![self.name.clone()]
            }
            FeatureEncoding::OneHot { categories, other, blank } => {
                let extra = [("(other)", *other), ("(blank)", *blank)];
                let extra = extra.iter().filter(|(_, exists)| *exists).map(|(name, _)| *name);
                let values = categories.iter().map(String::as_str).chain(extra);
                values.map(|value| format!("{}={value}", self.name)).collect()
            }
        }
    }
}

impl FeatureEncoding {
    /// Returns the number of encoded columns.
    pub fn width(&self) -> usize {
        match self {
            Self::Ignored { .. } => 0,
            Self::Standard { .. } | Self::Number | Self::Places { .. } => 1,
            Self::OneHot { categories, other, blank } => {
                categories.len() + usize::from(*other) + usize::from(*blank)
            }
        }
    }

    /// Returns the categories that have their own column or code.
    pub(crate) fn categories(&self) -> &[String] {
        match self {
            Self::Ignored { .. } | Self::Standard { .. } | Self::Number => &[],
            Self::OneHot { categories, .. } | Self::Places { categories, .. } => categories,
        }
    }

    /// Returns `true` if all categories without their own column or code share one.
    pub(crate) fn is_pooled(&self) -> bool {
        matches!(self, Self::OneHot { other: true, .. } | Self::Places { other: Some(_), .. })
    }

    /// Writes the encoded columns of `rows`, which must be ascending, in column-major order.
    pub(crate) fn write(&self, values: &ColumnValues, rows: &[usize], columns: &mut [f64]) {
        match self {
            Self::Ignored { .. } => {}
            Self::Standard { mean, std } => {
                let floats = values.floats(rows);
                if floats.is_none() {
                    values.numbers(rows, columns);
                }
                standardize(floats, columns, *mean, *std);
            }
            Self::Number => values.numbers(rows, columns),
            Self::OneHot { categories, other, blank } => {
                columns.fill(0.0);
                let missing_column = blank.then_some(categories.len() + usize::from(*other));
                let rest = |text: &str| {
                    if is_missing(text) { missing_column } else { other.then_some(categories.len()) }
                };
                for (row, at) in rows.iter().enumerate() {
                    let place = match values.text(*at) {
                        Some(text) => find(categories, &text).or_else(|| rest(&text)),
                        None => missing_column,
                    };
                    if let Some(place) = place {
                        columns[place * rows.len() + row] = 1.0;
                    }
                }
            }
            Self::Places { categories, places, other } => {
                let known = |text: &str| find(categories, text).and_then(|i| places.get(i).copied());
                let rest = |text: &str| other.filter(|_| !is_missing(text));
                for (place, at) in columns.iter_mut().zip(rows) {
                    let found = values.text(*at).and_then(|text| known(&text).or_else(|| rest(&text)));
                    *place = found.map_or(f64::NAN, f64::from);
                }
            }
        }
    }
}

/// Standardizes `floats` into `column`, or `column` in place if `floats` is `None`. Reading directly from the
/// source array overlaps memory loads with the divisions.
#[multiversion(targets("x86_64+avx2"))]
fn standardize(floats: Option<&[f64]>, column: &mut [f64], mean: f64, std: f64) {
    let standard = |value: f64| if value.abs() < f64::INFINITY { (value - mean) / std } else { 0.0 };
    match floats {
        Some(floats) => column.iter_mut().zip(floats).for_each(|(cell, value)| *cell = standard(*value)),
        None => column.iter_mut().for_each(|cell| *cell = standard(*cell)),
    }
}

/// Appends column-major `columns` to `cells` in row-major order. Handles four columns at a time to allow wide
/// stores.
fn transpose(columns: &[f64], rows: usize, cells: &mut Vec<f64>) {
    let first = cells.len();
    let width = columns.len() / rows;
    cells.extend_from_slice(columns);
    if rows == 1 {
        return;
    }
    let column = |at: usize| &columns[at * rows..][..rows];
    for at in (0..width / 4).map(|four| four * 4) {
        let four = column(at).iter().zip(column(at + 1)).zip(column(at + 2)).zip(column(at + 3));
        for (row, (((a, b), c), d)) in cells[first..].chunks_exact_mut(width).zip(four) {
            row[at..at + 4].copy_from_slice(&[*a, *b, *c, *d]);
        }
    }
    for at in width / 4 * 4..width {
        cells[first..].chunks_exact_mut(width).zip(column(at)).for_each(|(row, cell)| row[at] = *cell);
    }
}

fn find(categories: &[String], text: &str) -> Option<usize> {
    categories.binary_search_by(|category| category.as_str().cmp(text)).ok()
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
            FeatureValues::FreeText if has_missing => self.presence(),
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
                        self.presence()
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

    /// Returns an indicator of whether a value is present at all, such as a cabin number or a remark.
    fn presence(&self) -> FeatureEncoding {
        match self.encoding {
            Encoding::Dense | Encoding::Counts => {
                FeatureEncoding::OneHot { categories: Vec::new(), other: true, blank: true }
            }
            Encoding::Codes => {
                FeatureEncoding::Places { categories: Vec::new(), places: Vec::new(), other: Some(0) }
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

// Names from release 0.1.0, kept for compatibility.

#[doc(hidden)]
#[deprecated(note = "renamed to `EncodedFeature`")]
pub type Encoded = EncodedFeature;

#[doc(hidden)]
#[deprecated(note = "renamed to `FeatureEncoding`")]
pub use FeatureEncoding as Code;

#[cfg(test)]
mod tests;

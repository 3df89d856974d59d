//! How the columns of a table become the matrix that a learner sees. It is fitted on the training rows' [`Profile`] and
//! travels inside the model, so that a raw table can be predicted.
//!
//! | column | [`Encoding::Dense`] | [`Encoding::Codes`] |
//! |---|---|---|
//! | number, date (days), instant (ms) | (value - mean) / standard deviation; blank: 0, which is the mean | the number; blank: NaN |
//! | text, boolean | one column a category, 1 where it is the row's; blank is a category if there were blanks in training | the category's place in the order of the mean target; blank: NaN |
//! | beyond the 254 (dense) or 4,096 (codes) most frequent categories, where the target differs between them | share the column `(other)` | share one place |
//! | where it differs by chance alone: beyond the 64 (dense) or 254 (codes) most frequent; of more than 16 those with less than 20 rows (codes) | likewise | likewise |
//! | `NA` and other words for a blank, not seen in training as a category | as a blank | as a blank |
//! | another category not seen in training | as the `(other)` ones; if there are none, 0 in all columns | as the others; if there are none, NaN |
//! | free text, more distinct texts than half of those that there are | whether there is one, if some are blank; else ignored | likewise |
//! | constant or blank in all training rows | ignored | ignored |
//!
//! [`Encoding::Counts`] is as dense, but leaves numbers as they are, with 0 for a blank, and refuses negative ones.
//!
//! The mean target of a category is drawn towards that of all rows as if ten more rows had it (Micci-Barreca 2001, "A
//! preprocessing scheme for high-cardinality categorical attributes"); a class counts as its place among the classes. As
//! only the order of categories matters to trees, this finds the best split for regression and two classes (Breiman et
//! al. 1984, section 4.2.2). A blank in a dense column leaves no trace of its own.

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

/// How many categories have a column of their own.
pub const MAX_ONE_HOT: usize = 64;

/// So many if the target differs between them, of all features with more than the above together at the most so many.
const MORE_ONE_HOT: usize = 254;
const ONE_HOT_TOGETHER: usize = 512;

/// How many categories have a code of their own, if the target differs between them.
pub const MAX_CODES: usize = 4096;

/// Where the target differs between categories by no more than chance, an order by it would tell trees the training rows' own
/// targets: beyond so many categories only those with so many rows have a code of their own, and not more than so many.
const FEW_CODES: usize = 16;
const FREQUENT: u64 = 20;
const FREQUENT_CODES: usize = 254;

/// A text column with more distinct values than this, and than half its rows, names its rows and tells nothing of others.
pub const MIN_IDENTIFIERS: usize = 50;

/// How many rows are encoded together.
const PANEL_ROWS: usize = 64;

/// How many rows' weight the overall mean has in the mean target of a category.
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
    /// What becomes of its values.
    pub code: FeatureEncoding,
}

/// What becomes of the values of a feature.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FeatureEncoding {
    /// No column.
    Ignored {
        /// Why not.
        reason: String,
    },
    /// One column: (value - mean) / std; 0 for a blank.
    Standard {
        /// The mean of the training rows.
        mean: f64,
        /// Their standard deviation.
        std: f64,
    },
    /// One column: the number as it is; NaN for a blank.
    Number,
    /// A column a category, then `(other)`, then `(blank)`.
    OneHot {
        /// The categories in text order.
        categories: Vec<String>,
        /// Whether there is a column for all other categories.
        other: bool,
        /// Whether there is a column for blanks.
        blank: bool,
    },
    /// One column: the place of the category; NaN for a blank.
    Places {
        /// The categories in text order.
        categories: Vec<String>,
        /// The place of each.
        places: Vec<u32>,
        /// The place of all other categories.
        other: Option<u32>,
    },
}

impl Pipeline {
    /// The encoding that these training rows ask for.
    pub fn new(profile: &Profile, encoding: Encoding) -> Result<Self, WorkError> {
        if encoding == Encoding::Counts {
            check_counts(profile)?;
        }
        let is_long = |feature: &&FeatureProfile| matches!(&feature.values, FeatureValues::Categories(categories) if categories.len() > MAX_ONE_HOT);
        let long = profile.features.iter().filter(is_long).count();
        let fitted =
            EncodingContext { encoding, all: &profile.targets, places: &profile.class_indices(), long };
        let columns = profile.features.iter().map(|feature| EncodedFeature {
            name: feature.name.clone(),
            r#type: feature.r#type,
            code: fitted.code(feature),
        });
        let pipeline = Self { columns: columns.collect() };
        if pipeline.width() > 0 {
            return Ok(pipeline);
        }
        let mut why: Vec<String> = pipeline.ignored().map(|(name, why)| format!("'{name}' {why}")).collect();
        let more = why.len().saturating_sub(5);
        why.truncate(5);
        if more > 0 {
            why.push(format!("and {more} more"));
        }
        Err(WorkError::Input(format!("no feature can be learned from: {}", why.join("; "))))
    }

    /// The encoding of each feature, in the problem's order.
    pub fn columns(&self) -> &[EncodedFeature] {
        &self.columns
    }

    /// How many encoded columns there are.
    pub fn width(&self) -> usize {
        self.columns.iter().map(|column| column.code.width()).sum()
    }

    /// The least and the greatest number of each encoded column, in all rows of the profile.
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

    /// The names of the encoded columns: `bill_length_mm`, `island=Biscoe`, `island=(other)`, `sex=(blank)`.
    pub fn names(&self) -> Vec<String> {
        self.columns.iter().flat_map(EncodedFeature::names).collect()
    }

    /// Which feature an encoded column comes from; the number of features for a column that is not there.
    pub fn source(&self, encoded: usize) -> usize {
        let mut end = 0;
        let ends = self.columns.iter().map(|column| {
            end += column.code.width();
            end
        });
        ends.take_while(|end| *end <= encoded).count()
    }

    /// The features that are not used, and why.
    pub fn ignored(&self) -> impl Iterator<Item = (&str, &str)> {
        self.columns.iter().filter_map(|column| match &column.code {
            FeatureEncoding::Ignored { reason } => Some((column.name.as_str(), reason.as_str())),
            FeatureEncoding::Standard { .. }
            | FeatureEncoding::Number
            | FeatureEncoding::OneHot { .. }
            | FeatureEncoding::Places { .. } => None,
        })
    }

    /// The matrix of all rows of a batch. Its columns are found by name and must have the training table's types; others
    /// may stand beside them, in any order.
    pub fn encode(&self, batch: &RecordBatch) -> Result<Array2<f64>, WorkError> {
        self.encode_rows(batch, &(0..batch.num_rows()).collect::<Vec<_>>())
    }

    /// The matrix of some rows of a batch.
    pub(crate) fn encode_rows(&self, batch: &RecordBatch, rows: &[usize]) -> Result<Array2<f64>, WorkError> {
        let columns = self.columns.iter().enumerate().map(|(at, column)| match column.code {
            FeatureEncoding::Ignored { .. } => Ok(None),
            FeatureEncoding::Standard { .. }
            | FeatureEncoding::Number
            | FeatureEncoding::OneHot { .. }
            | FeatureEncoding::Places { .. } => {
                ColumnValues::by_name_with_hint(batch, at, &column.name, column.r#type).map(Some)
            }
        });
        Ok(self.encode_values(&columns.collect::<Result<Vec<_>, _>>()?, rows))
    }

    /// The columns of a batch for [`Pipeline::encode_values`]; an error if one is not there in its type, also if it is
    /// ignored.
    pub(crate) fn input_columns<'a>(
        &self,
        batch: &'a RecordBatch,
    ) -> Result<Vec<Option<ColumnValues<'a>>>, WorkError> {
        // Collected, they would be moved several times as they grow: that counts where one row is predicted.
        let mut found = Vec::with_capacity(self.columns.len());
        for (at, column) in self.columns.iter().enumerate() {
            found.push(Some(ColumnValues::by_name_with_hint(batch, at, &column.name, column.r#type)?));
        }
        Ok(found)
    }

    /// The matrix of the profile's sampled rows.
    pub(crate) fn encode_sample(&self, profile: &Profile) -> Array2<f64> {
        let sample = profile.sample();
        let columns: Vec<_> =
            (0..self.columns.len()).map(|i| Some(ColumnValues::Sampled(sample.column(i)))).collect();
        self.encode_values(&columns, &(0..sample.rows().len()).collect::<Vec<_>>())
    }

    /// The matrix of some rows of the columns, which are in the order of the features.
    pub(crate) fn encode_values(&self, columns: &[Option<ColumnValues>], rows: &[usize]) -> Array2<f64> {
        let width = self.width();
        let mut cells = Vec::with_capacity(rows.len() * width);
        // Made column by column, so many rows at a time that they stay near, and laid down row by row.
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
        Array2::from_shape_vec((rows.len(), width), cells).expect("every row has a cell a column")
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
                let extra = extra.iter().filter(|(_, there)| *there).map(|(name, _)| *name);
                let values = categories.iter().map(String::as_str).chain(extra);
                values.map(|value| format!("{}={value}", self.name)).collect()
            }
        }
    }
}

impl FeatureEncoding {
    /// How many encoded columns it takes.
    pub fn width(&self) -> usize {
        match self {
            Self::Ignored { .. } => 0,
            Self::Standard { .. } | Self::Number | Self::Places { .. } => 1,
            Self::OneHot { categories, other, blank } => {
                categories.len() + usize::from(*other) + usize::from(*blank)
            }
        }
    }

    /// The categories that it tells from all others.
    pub(crate) fn categories(&self) -> &[String] {
        match self {
            Self::Ignored { .. } | Self::Standard { .. } | Self::Number => &[],
            Self::OneHot { categories, .. } | Self::Places { categories, .. } => categories,
        }
    }

    /// Writes the encoded columns of some rows, one column after the other.
    fn write(&self, values: &ColumnValues, rows: &[usize], columns: &mut [f64]) {
        match self {
            Self::Ignored { .. } => {}
            Self::Standard { mean, std } => {
                let floats = values.floats(rows);
                if floats.is_none() {
                    values.numbers(rows, columns);
                }
                standardise(floats, columns, *mean, *std);
            }
            Self::Number => values.numbers(rows, columns),
            Self::OneHot { categories, other, blank } => {
                columns.fill(0.0);
                let nothing = blank.then_some(categories.len() + usize::from(*other));
                let rest =
                    |text: &str| if is_missing(text) { nothing } else { other.then_some(categories.len()) };
                for (row, at) in rows.iter().enumerate() {
                    let place = match values.text(*at) {
                        Some(text) => find(categories, &text).or_else(|| rest(&text)),
                        None => nothing,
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

/// Standardises `floats` into `column`, or else the column itself. Floats that are read where they lie come from memory
/// while those before them are divided.
#[multiversion(targets("x86_64+avx2"))]
fn standardise(floats: Option<&[f64]>, column: &mut [f64], mean: f64, std: f64) {
    let standard = |value: f64| if value.abs() < f64::INFINITY { (value - mean) / std } else { 0.0 };
    match floats {
        Some(floats) => column.iter_mut().zip(floats).for_each(|(cell, value)| *cell = standard(*value)),
        None => column.iter_mut().for_each(|cell| *cell = standard(*cell)),
    }
}

/// Appends the cells of columns of so many rows, row by row. Four columns go together, so that each write is a wide one.
fn transpose(columns: &[f64], rows: usize, cells: &mut Vec<f64>) {
    let (first, width) = (cells.len(), columns.len() / rows);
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

/// Counts are not negative.
fn check_counts(profile: &Profile) -> Result<(), WorkError> {
    for feature in &profile.features {
        if let FeatureValues::Numbers(moments) = &feature.values
            && moments.min < 0.0
        {
            let (name, least) = (&feature.name, moments.min);
            return Err(WorkError::Input(format!(
                "the column '{name}' has negative numbers, the least is {least}, and this kind takes counts: leave the \
                 column out of the features, or choose another kind, as gaussian_nb"
            )));
        }
    }
    Ok(())
}

/// What the encoding of a feature depends on, beside the feature.
struct EncodingContext<'a> {
    encoding: Encoding,
    all: &'a TargetStats,
    places: &'a [u32],
    /// How many features have more than [`MAX_ONE_HOT`] categories.
    long: usize,
}

impl EncodingContext<'_> {
    fn code(&self, feature: &FeatureProfile) -> FeatureEncoding {
        let ignored = |reason: &str| FeatureEncoding::Ignored { reason: reason.into() };
        let blanks = feature.blank.rows() > 0;
        match &feature.values {
            FeatureValues::FreeText if blanks => self.presence(),
            FeatureValues::FreeText => ignored("is free text"),
            FeatureValues::Numbers(moments) if moments.count == 0 => ignored("is blank"),
            FeatureValues::Categories(categories) if categories.is_empty() => ignored("is blank"),
            FeatureValues::Numbers(moments) => {
                let std = moments.std();
                match self.encoding {
                    Encoding::Codes if std == 0.0 && !blanks => ignored("is constant"),
                    Encoding::Codes => FeatureEncoding::Number,
                    // The number as it is, and 0 for a blank.
                    Encoding::Counts if std == 0.0 && blanks && moments.max > 0.0 => {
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
                    return if blanks {
                        self.presence()
                    } else {
                        ignored("has a value of its own in most rows")
                    };
                }
                if distinct == 1 && !blanks {
                    return ignored("is constant");
                }
                match self.encoding {
                    Encoding::Dense | Encoding::Counts => {
                        let more = (ONE_HOT_TOGETHER / self.long.max(1)).clamp(MAX_ONE_HOT, MORE_ONE_HOT);
                        let is_worth_it = distinct > MAX_ONE_HOT && self.differ(categories);
                        let most = if is_worth_it { more } else { MAX_ONE_HOT };
                        let (kept, rest) = most_frequent(categories, most);
                        let categories = kept.into_keys().cloned().collect();
                        FeatureEncoding::OneHot { categories, other: !rest.is_empty(), blank: blanks }
                    }
                    Encoding::Codes => self.places(categories),
                }
            }
        }
    }

    /// Whether there is a text at all: a cabin, a remark, a reason.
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

    /// Places by mean target, ties in text order with the others last.
    fn places(&self, categories: &BTreeMap<String, TargetStats>) -> FeatureEncoding {
        let frequent = categories.values().filter(|targets| targets.rows() >= FREQUENT).count();
        let most =
            if self.differ(categories) { MAX_CODES } else { frequent.clamp(FEW_CODES, FREQUENT_CODES) };
        let (kept, rest) = most_frequent(categories, most);
        let mut pooled = self.all.empty_like();
        let same: Vec<u32> = (0..self.places.len() as u32).collect();
        rest.values().for_each(|targets| pooled.merge(targets, &same));
        let means = kept.values().copied().chain((!rest.is_empty()).then_some(&pooled)).map(|t| self.mean(t));
        let means: Vec<f64> = means.collect();
        let mut order: Vec<usize> = (0..means.len()).collect();
        order.sort_by(|a, b| means[*a].total_cmp(&means[*b]));
        let mut places = vec![0; order.len()];
        order.iter().enumerate().for_each(|(place, i)| places[*i] = place as u32);
        let other = if rest.is_empty() { None } else { places.pop() };
        FeatureEncoding::Places { categories: kept.into_keys().cloned().collect(), places, other }
    }

    /// Whether the mean targets of the categories differ by more than chance lets them: with the variance of all rows, the
    /// sum of their squared distances then goes beyond what a chi-square distribution has in three standard deviations.
    fn differ(&self, categories: &BTreeMap<String, TargetStats>) -> bool {
        let (mean, variance) = (self.all.mean(self.places), self.all.variance(self.places));
        let freedom = categories.len() as f64 - 1.0;
        let far = |targets: &TargetStats| targets.mean(self.places) - mean;
        let found: f64 = categories.values().map(|t| t.rows() as f64 * far(t) * far(t)).sum();
        found > variance * (freedom + 3.0 * (2.0 * freedom).sqrt())
    }

    fn mean(&self, targets: &TargetStats) -> f64 {
        let rows = targets.rows() as f64;
        (targets.mean(self.places) * rows + self.all.mean(self.places) * SMOOTHING) / (rows + SMOOTHING)
    }
}

type CategoryTargets<'a> = BTreeMap<&'a String, &'a TargetStats>;

/// The categories with the most rows, ties in text order, and the rest.
fn most_frequent(
    categories: &BTreeMap<String, TargetStats>,
    most: usize,
) -> (CategoryTargets<'_>, CategoryTargets<'_>) {
    let mut all: Vec<_> = categories.iter().collect();
    all.sort_by_key(|(_, targets)| std::cmp::Reverse(targets.rows()));
    let rest = all.split_off(most.min(all.len()));
    (all.into_iter().collect(), rest.into_iter().collect())
}

// Names from release 0.1.0, kept for compatibility.

#[doc(hidden)]
#[deprecated(note = "renamed to `EncodedFeature`")]
pub type Encoded = EncodedFeature;

#[doc(hidden)]
#[deprecated(note = "renamed to `FeatureEncoding`")]
pub type Code = FeatureEncoding;

#[cfg(test)]
mod tests;

//! Upper bounds on a table's encoded width and preprocessing data, from its column summaries.

use std::collections::BTreeMap;

use dml_core::{
    Column, ColumnType, Dataset, Recipe, Summary,
    dataset::{Count, MAX_DISTINCT},
    job::LearningProblem,
};

use super::derived::DerivedBounds;
use crate::{
    algorithm::Encoding,
    engine::shape,
    learner::Shape,
    memory::{LeafBounds, sample_capacity},
    preprocess::{
        features::generated::{GenerationOptions, MANY_VALUES},
        pipeline::{MAX_CODES, MAX_INFORMATIVE_ONE_HOT, MAX_ONE_HOT, MIN_IDENTIFIERS, ONE_HOT_BUDGET},
        prepare::{MAX_CATEGORY_BYTES, is_number},
    },
};

/// Bytes per feature in a profile or a model, apart from its name, categories and sampled values.
const FEATURE_BYTES: f64 = 256.0;

/// Bytes of a string in a vector, apart from its characters: the header and the allocator's rounding.
pub(super) const STRING_BYTES: f64 = 32.0;

/// Bytes per category in a profile, in a B-tree whose nodes are half full.
const CATEGORY_BYTES: f64 = 160.0;

/// Bytes of a B-tree of class counts: its first node, and each entry.
const CLASS_MAP_BYTES: f64 = 160.0;
const CLASS_COUNT_BYTES: f64 = 28.0;

/// Bounds for the training rows of any split of a learning problem.
pub(in crate::engine) struct TableBounds {
    pub(in crate::engine) shape: Shape,
    /// Number of numeric features.
    numbers: usize,
    /// Number of integer features with the name of a code.
    pub(super) named_codes: usize,
    /// `true` if a text or integer feature has many values.
    pub(super) has_many_values: bool,
    texts: Vec<TextBounds>,
    /// Total length of the feature names.
    name_bytes: f64,
    /// Total length of the class labels.
    label_bytes: f64,
    pub(super) derived: DerivedBounds,
    pub(super) leaves: LeafBounds,
}

/// Bounds for a text or boolean feature.
struct TextBounds {
    categories: usize,
    has_missing: bool,
    /// `true` if no value repeats, so that the feature is encoded as an identifier.
    is_unique: bool,
    /// Typical length of a value, in bytes.
    length: f64,
}

/// The size of a profile, in bytes.
pub(super) struct ProfileSize {
    pub(super) loaded: f64,
    pub(super) serialized: f64,
}

/// Returns the columns of a problem's features.
pub(super) fn feature_columns<'a>(dataset: &'a Dataset, problem: &LearningProblem) -> Vec<&'a Column> {
    let by_name: BTreeMap<&str, &Column> =
        dataset.columns.iter().map(|column| (&*column.name, column)).collect();
    problem.features.iter().filter_map(|name| by_name.get(name.as_str()).copied()).collect()
}

impl TableBounds {
    pub(in crate::engine) fn new(dataset: &Dataset, problem: &LearningProblem, recipe: &Recipe) -> Self {
        let shape = shape(dataset, problem);
        let features = feature_columns(dataset, problem);
        let mean_length = mean_unlisted_length(dataset);
        let text_bounds = |column| TextBounds::new(column, dataset.rows, mean_length);
        let texts: Vec<_> =
            features.iter().copied().filter(|column| !is_number(column.r#type)).map(text_bounds).collect();
        let label_length = dataset.column(&problem.target).map_or(0.0, |target| text_bounds(target).length);
        let labels = dataset.column(&problem.target).filter(|_| shape.classes > 0);
        Self {
            shape,
            leaves: LeafBounds::new(&features, labels, dataset.rows),
            numbers: features.len() - texts.len(),
            named_codes: features
                .iter()
                .filter(|column| GenerationOptions::is_named_code(&column.name, column.r#type))
                .count(),
            has_many_values: features.iter().copied().any(has_many_values),
            texts,
            name_bytes: features.iter().map(|column| column.name.len() as f64).sum(),
            label_bytes: shape.classes as f64 * (STRING_BYTES + label_length),
            derived: DerivedBounds::new(dataset, problem, recipe, mean_length),
        }
    }

    /// Returns the number of encoded features.
    pub(in crate::engine) fn width(&self, encoding: Encoding) -> usize {
        self.basic_width(encoding) + self.derived.width(encoding)
    }

    fn basic_width(&self, encoding: Encoding) -> usize {
        if encoding == Encoding::Codes {
            return self.shape.columns;
        }
        let basic = |text: &TextBounds| {
            // An identifier is only a presence indicator, unless there are few training rows.
            let is_identifier = text.is_unique && text.categories > 20 * MIN_IDENTIFIERS;
            let limit = if text.is_unique { MIN_IDENTIFIERS } else { MAX_ONE_HOT + 1 };
            (if is_identifier { 1 } else { text.categories.min(limit) }) + usize::from(text.has_missing)
        };
        // Informative features share a budget for further columns.
        let further =
            |text: &TextBounds| text.categories.min(MAX_INFORMATIVE_ONE_HOT).saturating_sub(MAX_ONE_HOT);
        let further: usize = self.texts.iter().filter(|text| !text.is_unique).map(further).sum();
        self.numbers
            + self.texts.iter().map(basic).sum::<usize>()
            + further.min(ONE_HOT_BUDGET - 2 * MAX_ONE_HOT)
    }

    /// Returns the size of the profile of `rows` rows. `training_rows` is a lower bound for the whole table.
    pub(super) fn profile(&self, rows: f64, training_rows: f64) -> ProfileSize {
        let capacity = sample_capacity(self.shape.columns) as f64;
        // Each part of the table keeps its share of an oversampled total.
        let sampled = rows.min(capacity).min(64.0 + 1.5 * capacity * rows / training_rows.max(1.0));
        let classes = self.shape.classes as f64;
        let features = self.shape.columns as f64;
        // Any feature may have class counts for its missing values.
        let mut class_counts = features * classes.min(rows);
        let mut categories = 0.0;
        let mut characters = self.name_bytes + self.label_bytes + sampled * self.derived.long_text_bytes;
        for text in &self.texts {
            let distinct = rows.min(text.categories as f64);
            categories += distinct;
            class_counts += rows.min(distinct * classes);
            characters += (distinct + sampled) * text.length;
        }
        let class_maps = if classes > 0.0 { (categories + features) * CLASS_MAP_BYTES } else { 0.0 };
        let statistics = categories * CATEGORY_BYTES + class_maps + class_counts * CLASS_COUNT_BYTES;
        let texts = self.texts.len() as f64;
        let numbers = self.numbers as f64 + 3.0;
        ProfileSize {
            loaded: features * FEATURE_BYTES
                + characters
                + statistics
                + self.derived.vocabulary_bytes()
                + self.derived.sum_bytes()
                + sampled * (8.0 * numbers + STRING_BYTES * texts),
            serialized: (features + categories) * 48.0
                + characters
                + class_counts * 4.0
                + self.derived.vocabulary_bytes()
                + self.derived.serialized_sum_bytes(rows)
                + sampled * (9.0 * numbers + 3.0 * texts),
        }
    }

    /// Returns the bytes of a model apart from its fitted parameters: the pipeline, features and classes.
    pub(super) fn metadata_bytes(&self, encoding: Encoding) -> f64 {
        let limit = if encoding == Encoding::Codes { MAX_CODES } else { MAX_INFORMATIVE_ONE_HOT };
        let categories = |text: &TextBounds| text.categories.min(limit) as f64 * (STRING_BYTES + text.length);
        let features = self.shape.columns as f64 * FEATURE_BYTES + 2.0 * self.name_bytes;
        features
            + self.label_bytes
            + self.texts.iter().map(categories).sum::<f64>()
            + self.derived.pipeline_bytes(1)
    }
}

impl TextBounds {
    fn new(column: &Column, rows: u64, mean_length: f64) -> Self {
        let (distinct, _) = listed_values(column);
        Self {
            categories: distinct.map_or(MAX_DISTINCT + 1, |distinct| distinct as usize),
            has_missing: column.nulls > 0,
            is_unique: distinct == Some(rows.saturating_sub(column.nulls)),
            length: value_length(column, mean_length).min(MAX_CATEGORY_BYTES as f64),
        }
    }
}

fn has_many_values(column: &Column) -> bool {
    // A numeric summary lists no values if there are too many.
    let is_few = listed_values(column).0.is_some_and(|distinct| (1..=MANY_VALUES as u64).contains(&distinct));
    matches!(column.r#type, ColumnType::Text | ColumnType::Integer) && !is_few
}

/// Returns the number of distinct values if it is known, and the values that the summary lists.
fn listed_values(column: &Column) -> (Option<u64>, &[Count]) {
    match &column.summary {
        Summary::Categories { distinct, top, .. } => (*distinct, top),
        Summary::Numeric { counts, .. } => (Some(counts.len() as u64), counts),
        Summary::Blank => (Some(0), &[]),
    }
}

/// Returns the typical length of a column's values in bytes, given the [`mean_unlisted_length`].
pub(super) fn value_length(column: &Column, mean_length: f64) -> f64 {
    let (distinct, listed) = listed_values(column);
    let longest = listed.iter().map(|count| count.value.len()).max().unwrap_or(0) as f64;
    if distinct == Some(listed.len() as u64) { longest } else { longest.max(mean_length) }
}

/// Returns an upper bound on the mean length of a value in the text columns whose summaries are incomplete.
fn mean_unlisted_length(dataset: &Dataset) -> f64 {
    let is_incomplete = |column: &&Column| match &column.summary {
        Summary::Categories { distinct, top, .. } => *distinct != Some(top.len() as u64),
        Summary::Numeric { .. } | Summary::Blank => false,
    };
    let incomplete = dataset.columns.iter().filter(is_incomplete).count().max(1) as f64;
    let numbers = dataset.columns.iter().filter(|column| column.r#type.is_numeric()).count() as f64;
    (dataset.bytes() as f64 / dataset.rows.max(1) as f64 - 8.0 * numbers).max(0.0) / incomplete
}

//! The hyperparameters that request generated features, and bounds on their size.

use dml_core::{ColumnType, Params};
use serde::Serialize;

use super::{
    sample,
    search::MAX_CROSS_CELLS,
    sparse_search::{COLUMNS_PER_CROSS, MAX_CODE_COLUMNS, MAX_STORED_VALUES, SCORED_ROWS},
};
use crate::{learner::INNER_FOLDS, learners::trees::monotone_columns, table::is_identifier_name};

/// The maximum number of indicator columns of all features together.
pub(super) const MAX_INDICATORS: usize = 128;

/// The maximum number of target encodings of named codes, unless `integer_categories` is given.
const MAX_NAMED_CODES: usize = 4;

/// Everything apart from the training rows that determines a fit's generated features.
#[derive(Default, Serialize)]
pub(crate) struct GenerationOptions {
    pub(super) arithmetic: usize,
    pub(super) crosses: usize,
    /// The maximum number of crosses with a column of many values.
    pub(crate) sparse_crosses: usize,
    pub(super) deviations: usize,
    pub(super) integers: usize,
    /// `false` to try only [named codes](Self::is_named_code) as categories.
    pub(super) tries_all_integers: bool,
    pub(super) one_hot_size: usize,
    /// The features that must not be inputs: a combination would bypass a monotone constraint, and would not carry
    /// over to later times.
    pub(super) excluded: Vec<String>,
}

impl GenerationOptions {
    /// Reads the options of a fit whose table has this many [named codes](Self::is_named_code).
    pub(crate) fn new(kind: &str, params: &Params, named_codes: usize) -> Self {
        // A custom learner may have hyperparameters of the same names.
        if kind != "gradient_boosting" {
            return Self::default();
        }
        let count = |name: &str| params.int(name).max(0) as usize;
        let tries_all_integers = params.0.contains_key("integer_categories");
        let is_automatic = !tries_all_integers && named_codes > 0;
        let excluded = monotone_columns(params).map(|(name, _)| name).chain(params.time_column());
        Self {
            arithmetic: count("arithmetic_features"),
            crosses: count("category_crosses"),
            sparse_crosses: count("category_crosses"),
            deviations: count("group_statistics"),
            integers: if is_automatic { MAX_NAMED_CODES } else { count("integer_categories") },
            tries_all_integers,
            one_hot_size: count("one_hot_max_size"),
            excluded: excluded.map(String::from).collect(),
        }
    }

    /// Returns `true` for an integer column whose name suggests that its values are codes.
    pub(crate) fn is_named_code(name: &str, r#type: ColumnType) -> bool {
        r#type == ColumnType::Integer && is_identifier_name(name)
    }

    /// Returns the maximum number of generated columns.
    pub(crate) fn max_width(&self) -> usize {
        let indicators = if self.one_hot_size > 0 { MAX_INDICATORS } else { 0 };
        let sparse = COLUMNS_PER_CROSS * self.sparse_crosses;
        self.arithmetic + self.crosses + sparse + self.deviations + self.integers + indicators
    }

    /// Returns an upper bound on the bytes that the columns add to a model of `rows` training rows.
    pub(crate) fn model_bytes(&self, rows: u64) -> f64 {
        // Two values share a hash of up to five bytes.
        (256 * self.max_width() + 12 * self.max_cells(rows) + 4 * self.max_sparse_values(rows)) as f64
    }

    /// Returns an upper bound on the bytes that selecting and fitting the columns needs.
    pub(crate) fn search_bytes(&self, rows: u64, width: usize) -> f64 {
        if self.max_width() == 0 {
            return 0.0;
        }
        let sampled = rows.min(sample::capacity(width) as u64) as usize;
        // A sampled cell has a value, a level, a slot and a bin. A cell of a lookup has two sums and a count per fold.
        let dense = sampled * (24 * width + 160) + 28 * INNER_FOLDS * self.max_cells(rows);
        dense as f64 + self.sparse_search_bytes(rows, width)
    }

    fn sparse_search_bytes(&self, rows: u64, width: usize) -> f64 {
        if self.sparse_crosses == 0 {
            return 0.0;
        }
        let keys = width.min(MAX_CODE_COLUMNS);
        // A scanned row has its codes, a target, a weight and a fold, and then a hash and perhaps a group of its own.
        let scanned = rows.min(sample::MAX_SCANNED_ROWS) as usize * (4 * keys + 17 + 24);
        let vectors = sample::MAX_CLASSES * (keys + 2) + COLUMNS_PER_CROSS * self.sparse_crosses;
        let scored = rows.min(SCORED_ROWS as u64) as usize * (4 * vectors + 24);
        // The tables are in the result of the search and in the fit's pipelines.
        (scanned + scored + 2 * (5 + INNER_FOLDS) * self.max_sparse_values(rows)) as f64
    }

    fn max_sparse_values(&self, rows: u64) -> usize {
        let values = rows.saturating_mul((COLUMNS_PER_CROSS * self.sparse_crosses) as u64);
        values.min(MAX_STORED_VALUES as u64) as usize
    }

    fn max_cells(&self, rows: u64) -> usize {
        let sampled = rows.min(sample::capacity(1) as u64) as usize;
        (self.crosses + self.deviations) * sampled.min(MAX_CROSS_CELLS) + self.integers * sampled / 2
    }
}

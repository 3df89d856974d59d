//! The hyperparameters that request generated features, and bounds on their size.

use dml_core::{ColumnType, Params};
use serde::Serialize;

use super::{sample, search::MAX_CROSS_CELLS};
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
    pub(super) deviations: usize,
    pub(super) integers: usize,
    /// `false` to try only [named codes](Self::is_named_code) as categories.
    pub(super) tries_all_integers: bool,
    pub(super) one_hot_size: usize,
    /// `true` if the search oversamples the rare class of a binary target.
    pub(super) keeps_rare_class: bool,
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
        let is_automatic = !tries_all_integers && params.rules().generates_features && named_codes > 0;
        let excluded = monotone_columns(params).map(|(name, _)| name).chain(params.time_column());
        Self {
            arithmetic: count("arithmetic_features"),
            crosses: count("category_crosses"),
            deviations: count("group_statistics"),
            integers: if is_automatic { MAX_NAMED_CODES } else { count("integer_categories") },
            tries_all_integers,
            keeps_rare_class: params.rules().keeps_rare_classes,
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
        self.arithmetic + self.crosses + self.deviations + self.integers + indicators
    }

    /// Returns an upper bound on the bytes that the columns add to a model of `rows` training rows.
    pub(crate) fn model_bytes(&self, rows: u64) -> f64 {
        (256 * self.max_width() + 12 * self.max_cells(rows)) as f64
    }

    /// Returns an upper bound on the bytes that selecting and fitting the columns needs.
    pub(crate) fn search_bytes(&self, rows: u64, width: usize) -> f64 {
        if self.max_width() == 0 {
            return 0.0;
        }
        let sampled = rows.min(sample::capacity(width) as u64) as usize;
        // A sampled cell has a value, a level, a slot and a bin. A cell of a lookup has two sums and a count per fold.
        (sampled * (24 * width + 160) + 28 * INNER_FOLDS * self.max_cells(rows)) as f64
    }

    fn max_cells(&self, rows: u64) -> usize {
        let sampled = rows.min(sample::capacity(1) as u64) as usize;
        (self.crosses + self.deviations) * sampled.min(MAX_CROSS_CELLS) + self.integers * sampled / 2
    }
}

//! Counts the categorical features of a table from its column summaries.

use dml_core::{Column, ColumnType, Dataset, Summary, job::LearningProblem};

use super::tuning::{self, Level};
use crate::{
    learner::Shape,
    preprocess::{
        features::{FeatureLimits, generated::GenerationOptions},
        pipeline::{MAX_INFORMATIVE_ONE_HOT, MAX_ONE_HOT},
    },
};

/// Counts of the features of a table. The default has no categories.
#[derive(Default)]
pub(super) struct Categories {
    features: usize,
    /// The text, boolean and integer features with few values.
    few: usize,
    /// The texts and named codes with many values that repeat.
    many: usize,
    /// The approximate number of one-hot columns, and of the features that they replace.
    pub(super) one_hot: (usize, usize),
}

impl Categories {
    pub(super) fn new(dataset: &Dataset, problem: &LearningProblem) -> Self {
        let mut all = Self::default();
        FeatureLimits::new(dataset, problem).columns.iter().for_each(|column| all.add(column, dataset.rows));
        all
    }

    fn add(&mut self, column: &Column, rows: u64) {
        self.features += 1;
        match &column.summary {
            Summary::Categories { distinct, .. } => {
                let values = distinct.map_or(usize::MAX, |distinct| distinct as usize);
                self.few += usize::from(values <= tuning::FEW_CATEGORIES);
                let repeats =
                    distinct.map_or(rows >= tuning::ROWS_OF_UNCOUNTED_CODES, |distinct| 2 * distinct <= rows);
                self.many += usize::from(values > tuning::FEW_CATEGORIES && repeats);
                self.one_hot.0 += if values <= MAX_INFORMATIVE_ONE_HOT { values } else { MAX_ONE_HOT };
                self.one_hot.1 += 1;
            }
            Summary::Numeric { counts, .. } if column.r#type == ColumnType::Integer => {
                let is_few = (1..=tuning::FEW_CATEGORIES).contains(&counts.len());
                self.few += usize::from(is_few);
                self.many +=
                    usize::from(!is_few && GenerationOptions::is_named_code(&column.name, column.r#type));
            }
            Summary::Numeric { .. } | Summary::Blank => {}
        }
    }

    fn is_most(&self, count: usize) -> bool {
        count > 0 && count as f64 >= tuning::CATEGORICAL_SHARE * self.features as f64
    }

    /// Returns `true` if there are more than two classes, and most features have few values, unless they are codes.
    pub(super) fn have_discrete_classes(&self, shape: &Shape) -> bool {
        shape.classes > 2 && self.is_most(self.few) && !self.are_codes()
    }

    /// Returns `true` if most features are categorical, and several have many values.
    pub(super) fn are_codes(&self) -> bool {
        self.is_most(self.few + self.many) && self.many >= 2
    }

    /// Returns the work of the efforts `default` and `best`.
    pub(super) fn levels(&self, shape: &Shape) -> &'static [Level; 2] {
        match shape.rows >= tuning::CATEGORICAL_ROWS {
            true if self.are_codes() => &tuning::CODES,
            true if self.have_discrete_classes(shape) => &tuning::DISCRETE_CLASSES,
            true | false => &[tuning::DEFAULT, tuning::BEST],
        }
    }
}

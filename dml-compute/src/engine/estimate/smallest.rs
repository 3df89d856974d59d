//! The smallest training set that a training can have, for rejecting what is certain to exceed a limit.
//!
//! Column summaries describe the whole table, and a value may occur only in test rows or in rows without a
//! target. A value counts here only if the chance of that is negligible.

use std::collections::BTreeMap;

use dml_core::{Column, Dataset, Method, Summary, TrainingSpec, Validation, dataset::MAX_COUNTS};

use super::table::feature_columns;
use crate::{
    algorithm::Encoding,
    learner::TrainingSize,
    preprocess::{
        features::{Candidate, FeatureLimits, MIN_ONE_HOT_ROWS},
        pipeline::MIN_IDENTIFIERS,
        prepare::MAX_CATEGORY_BYTES,
    },
};

/// A probability that counts as impossible.
const NEGLIGIBLE: f64 = 1e-6;

/// Returns a lower bound on the training set of the final models.
pub(super) fn training_size(dataset: &Dataset, training: &TrainingSpec, encoding: Encoding) -> TrainingSize {
    let problem = &training.problem;
    let target = dataset.column(&problem.target);
    let unlabeled = target.map_or(0, |target| target.nulls) as f64;
    let held_out = match training.validation {
        // The final model of a cross-validation is trained on all rows.
        Validation::Folds(_) => 0.0,
        // One held-out group may contain almost every row.
        Validation::Holdout(_) if problem.group.is_some() => 1.0,
        Validation::Holdout(fraction) => fraction,
    };
    // The number of labeled rows among which one is certain to be a training row.
    let enough =
        if held_out < 1.0 { (libm::log(NEGLIGIBLE) / libm::log(held_out)).max(1.0) } else { f64::INFINITY };

    let surveyed: BTreeMap<usize, Candidate> =
        FeatureLimits::new(dataset, problem).candidates.into_iter().collect();
    let features = feature_columns(dataset, problem).into_iter().enumerate();
    // The survey may leave out an integer column, and gives a one-hot column only to a category with several rows.
    let kept = features.clone().filter(|(at, _)| surveyed.get(at) != Some(&Candidate::Integer));
    let numbers = kept.filter(|(_, column)| varies(column, dataset.rows, enough + unlabeled)).count();
    let min_rows = |at| if surveyed.contains_key(&at) { MIN_ONE_HOT_ROWS * enough } else { enough };
    let categories = features
        .map(|(at, column)| one_hot_width(column, min_rows(at), unlabeled))
        .filter(|width| *width > 1);
    let one_hot_width = if encoding == Encoding::Codes { 0 } else { categories.sum() };

    let is_bagged = training.ensemble.is_some_and(|ensemble| ensemble.method == Method::Bagging);
    let share = (1.0 - held_out) * if is_bagged { 0.5 } else { 1.0 };
    let labeled = (dataset.rows as f64 - unlabeled).max(0.0);
    // Five standard deviations of a binomial count.
    let rows = labeled * share - 5.0 * (labeled * share * (1.0 - share)).sqrt();

    let classes =
        match target.map(|target| &target.summary).filter(|_| problem.task == dml_core::Task::Classification)
        {
            Some(Summary::Categories { top: counts, .. } | Summary::Numeric { counts, .. }) => {
                counts.iter().filter(|count| count.rows as f64 >= enough).count()
            }
            Some(Summary::Blank) | None => 0,
        };
    TrainingSize::new(rows as u64, numbers + one_hot_width, one_hot_width, classes)
}

/// Returns `true` if a column is numeric, and any one value leaves at least `enough` rows with other values.
fn varies(column: &Column, rows: u64, enough: f64) -> bool {
    let Summary::Numeric { std, min, max, counts, .. } = &column.summary else { return false };
    let others = match counts.iter().map(|count| count.rows).max() {
        Some(most_frequent) => rows.saturating_sub(column.nulls).saturating_sub(most_frequent),
        None => MAX_COUNTS as u64,
    };
    // The pipeline ignores a column whose variance underflows or overflows.
    others as f64 >= enough && *std > 1e-100 && max - min < 1e100
}

/// Returns the number of categories that are certain to get a column.
fn one_hot_width(column: &Column, enough: f64, unlabeled: f64) -> usize {
    let Summary::Categories { distinct, top, .. } = &column.summary else { return 0 };
    // One long value turns the column into free text, so every value must be known.
    let is_categorical = *distinct == Some(top.len() as u64)
        && top.iter().all(|count| count.value.len() <= MAX_CATEGORY_BYTES);
    let occurring =
        |times: f64| top.iter().filter(|count| count.rows as f64 >= times * enough + unlabeled).count();
    // So do many values that rarely repeat.
    let may_be_identifier = top.len() > MIN_IDENTIFIERS && occurring(2.0) < top.len();
    if is_categorical && !may_be_identifier { occurring(1.0) } else { 0 }
}

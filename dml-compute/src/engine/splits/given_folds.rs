//! Validation on the folds that a column of the table defines, like scikit-learn's `PredefinedSplit`.
//!
//! Each distinct value is one fold, and a row without a value is always a training row. A single value is thus a holdout.

use std::collections::BTreeSet;

use dml_core::{Column, Split, Summary, dataset::Count};

use crate::{error::WorkError, preprocess::prepare::ColumnValues};

/// Returns the value of each fold in ascending order, or `None` if the column's summary does not list them all.
pub(crate) fn fold_values(column: &Column) -> Option<Vec<&Count>> {
    match &column.summary {
        Summary::Blank => Some(Vec::new()),
        Summary::Numeric { counts, .. } => (!counts.is_empty()).then(|| counts.iter().collect()),
        Summary::Categories { top, distinct, .. } => {
            let ordered = BTreeSet::from_iter(top);
            (*distinct == Some(top.len() as u64)).then(|| ordered.into_iter().collect())
        }
    }
}

/// Returns for each of a chunk's `rows` rows whether it is a test row of `split`.
pub(super) fn test_rows(
    column: &Column,
    values: &ColumnValues,
    split: Split,
    rows: usize,
) -> Result<Vec<bool>, WorkError> {
    let fold = match split {
        Split::All => return Ok(vec![false; rows]),
        Split::Holdout { .. } => 0,
        Split::Fold { fold, .. } => fold as usize,
    };
    let Some(tested) = fold_values(column).and_then(|folds| folds.get(fold).copied()) else {
        return Err(WorkError::Input(format!("the fold column '{}' has no fold {}", column.name, fold + 1)));
    };
    // The summary counts -0 as 0.
    let is_zero = matches!(column.summary, Summary::Numeric { .. }) && tested.value.parse() == Ok(0.0_f64);
    let is_test = |row| match is_zero {
        true => values.number(row) == Some(0.0),
        false => values.formatted(row).is_some_and(|value| value == tested.value),
    };
    Ok((0..rows).map(is_test).collect())
}

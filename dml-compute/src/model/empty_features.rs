//! The features that most training rows had, and that all rows of a prediction lack. Such a column is often recorded only with or
//! after the target, and the model then does far worse than it did in validation.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{Loaded, Model};
use crate::{
    preprocess::{
        pipeline::Pipeline,
        prepare::{ColumnValues, Profile},
    },
    table::{Cell, Note},
};

/// If half of all rows lack a value, this many lack it together by chance once in a million times.
const MIN_ROWS: u64 = 20;

/// Returns the section that lists the used features which most training rows lack, if there are any.
pub(crate) fn mostly_missing(pipeline: &Pipeline, profile: &Profile) -> Option<Vec<usize>> {
    let is_listed = |at: &usize| {
        pipeline.feature_width(*at) > 0 && 2 * profile.features[*at].blank.rows() >= profile.rows()
    };
    let features = Vec::from_iter((0..pipeline.columns().len()).filter(is_listed));
    (!features.is_empty()).then_some(features)
}

/// Returns the positions of the used features that most training rows had. There are none if the model does not record that.
pub(super) fn expected_features(model: &Model, loaded: &Loaded) -> Vec<usize> {
    let members = match loaded {
        Loaded::Single(_) => vec![model],
        Loaded::Ensemble(ensemble) => ensemble.members.iter().map(|(member, _)| member.model()).collect(),
        Loaded::External(_) | Loaded::Forecaster(_) => return Vec::new(),
    };
    if members.iter().any(|member| member.is_imported() || !member.params.provenance().lists_missing_features)
    {
        return Vec::new();
    }
    let listed = members.iter().flat_map(|member| member.pipeline.sections.mostly_missing.iter().flatten());
    let listed = BTreeSet::from_iter(listed);
    let features = 0..model.pipeline.columns().len();
    features.filter(|at| model.pipeline.feature_width(*at) > 0 && !listed.contains(at)).collect()
}

/// The expected features that have had no value so far.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct EmptyReport {
    rows: u64,
    features: BTreeSet<String>,
}

impl EmptyReport {
    /// Returns the report of rows in which every feature has a value.
    pub fn none_in(rows: u64) -> Self {
        Self { rows, features: BTreeSet::new() }
    }

    /// Returns true if any feature is empty, even in too few rows for a warning.
    pub fn has_features(&self) -> bool {
        !self.features.is_empty()
    }

    /// Checks the `expected` ones among the columns of a batch, which are in the order of the pipeline's features.
    pub(super) fn check(
        &mut self,
        pipeline: &Pipeline,
        expected: &[usize],
        columns: &[Option<ColumnValues>],
        rows: usize,
    ) {
        if expected.is_empty() {
            return;
        }
        let is_empty = |at: &&usize| match columns[**at] {
            Some(ColumnValues::Column(view)) => (0..rows).all(|row| is_absent(view.cell(row))),
            Some(ColumnValues::Sampled(_)) | None => false,
        };
        let features = expected.iter().filter(is_empty).map(|at| pipeline.columns()[*at].name.clone());
        self.merge(Self { rows: rows as u64, features: features.collect() });
    }

    fn has_no_rows(&self) -> bool {
        self.rows == 0
    }

    pub(super) fn merge(&mut self, later: Self) {
        if self.has_no_rows() {
            *self = later;
        } else if !later.has_no_rows() {
            self.rows += later.rows;
            self.features.retain(|name| later.features.contains(name));
        }
    }

    pub(super) fn notes(&self) -> impl Iterator<Item = Note> {
        self.features.iter().filter(|_| self.rows >= MIN_ROWS).map(|name| {
            let message = format!(
                "empty in all {} rows, although most training rows had a value, so the predictions may be far worse than \
                 the model's scores; fill it in, or train without it",
                self.rows
            );
            Note::warning("empty-feature", message).in_column(name)
        })
    }
}

fn is_absent(cell: Cell<'_>) -> bool {
    matches!(cell, Cell::Missing) || matches!(cell, Cell::Float(value) if !value.is_finite())
}

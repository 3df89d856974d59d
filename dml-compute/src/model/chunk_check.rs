//! The part of a value check or an evaluation that needs only one chunk, so that any worker can compute it.
//!
//! Metrics are floating-point sums in row order. A chunk therefore yields its scores, and not a partial sum.

use std::{collections::BTreeMap, ops::Deref};

use arrow_array::RecordBatch;
use dml_core::{Column, Recipe, Summary, dataset::Count};
use serde::{Deserialize, Serialize};

use super::{
    CategoryReport, Model, PredictError, Predictor, append_scores, categories::ChunkCounts,
    inputs::column_names, ranges, scores_from_flat,
};
use crate::{
    error::WorkError,
    learner::Scores,
    table::{self, RowErrors},
};

/// It passes only between workers of one release, and is never stored.
#[derive(Serialize, Deserialize)]
struct ChunkCheck {
    counts: ChunkCounts,
    /// The encoded targets and weights of the valid rows, and their scores.
    scored: Option<(Vec<u8>, Vec<f64>)>,
}

impl<M: Deref<Target = Model> + Sync> Predictor<M> {
    /// Returns true if the statistics of a table's columns prove that a check of its rows would find nothing.
    #[doc(hidden)]
    pub fn has_only_familiar_values(&self, columns: &[Column]) -> bool {
        let pipeline = &self.model().pipeline;
        let by_name = BTreeMap::from_iter(columns.iter().map(|column| (&column.name, column)));
        let is_familiar = |at: usize| {
            let feature = &pipeline.columns()[at];
            let column = by_name.get(&feature.name)?;
            // Values of another type would be cast first.
            if column.r#type != feature.r#type && !(column.r#type.is_numeric() && feature.r#type.is_numeric())
            {
                return None;
            }
            Some(match &column.summary {
                Summary::Blank => !self.expected_features.contains(&at),
                Summary::Numeric { min, max, .. } => ranges::bounds(self.signature().columns.get(at)?)
                    .is_none_or(|(low, high)| low <= *min && *max <= high),
                Summary::Categories { distinct, top, .. } => {
                    let is_known = |count: &Count| pipeline.categories(at).contains(&count.value);
                    self.matchers.iter().all(|matcher| matcher.feature != at)
                        || *distinct == Some(top.len() as u64) && top.iter().all(is_known)
                }
            })
        };
        let mut used = (0..pipeline.columns().len()).filter(|at| pipeline.columns()[*at].code.width() > 0);
        used.all(|at| is_familiar(at) == Some(true))
    }

    /// Checks the valid rows of a chunk, and scores them if `evaluates` is set. [`Model::merge_check`] reads the result.
    #[doc(hidden)]
    pub fn check_chunk(&self, chunk: &RecordBatch, evaluates: bool) -> Result<Vec<u8>, PredictError> {
        let (valid, _) = RowErrors::split(chunk);
        let mut report = CategoryReport::of_chunk();
        self.check_categories(&valid, &mut report)?;
        let mut scored = None;
        if evaluates {
            let mut scores = Vec::new();
            append_scores(&mut scores, self.scores(&valid)?);
            scored = Some((table::encode(&self.model().outcomes(&valid)), scores));
        }
        let check = ChunkCheck { counts: report.into_chunk_counts(), scored };
        Ok(postcard::to_allocvec(&check).expect("a check is plain data"))
    }
}

impl Model {
    /// Adds the next result of [`Predictor::check_chunk`] to `report`. If it has scores, returns the input of
    /// [`Self::evaluate_scored`].
    #[doc(hidden)]
    pub fn merge_check(
        &self,
        check: &[u8],
        report: &mut CategoryReport,
    ) -> Result<Option<(RecordBatch, Scores)>, PredictError> {
        let ChunkCheck { counts, scored } = postcard::from_bytes(check)
            .map_err(|error| WorkError::Corrupt { what: "the check of a chunk", why: error.to_string() })?;
        report.add_chunk(counts);
        let Some((outcomes, scores)) = scored else { return Ok(None) };
        Ok(Some((table::decode(&outcomes)?, scores_from_flat(self.task, self.classes.len(), scores))))
    }

    /// Returns the columns that an evaluation reads, or all columns if the target is ambiguous without the others.
    fn outcomes(&self, rows: &RecordBatch) -> RecordBatch {
        let names = column_names(rows);
        let target = self.find_target(&names);
        let weight = Recipe::from_params(&self.params).weight;
        let weight = names.iter().position(|name| Some(*name) == weight.as_deref());
        let columns = Vec::from_iter(target.into_iter().chain(weight.filter(|_| weight != target)));
        let outcomes = rows.project(&columns).expect("the positions are those of the rows");
        let has_target = target.is_some() && self.find_target(&column_names(&outcomes)) == Some(0);
        if has_target { outcomes } else { rows.clone() }
    }
}

//! Scores a model's predictions by segment. [`crate::metrics`] has the arithmetic.

use std::{collections::BTreeMap, ops::Deref};

use arrow_array::{Array, RecordBatch, cast::AsArray, types::Float64Type};
use dml_core::{IntervalCoverage, Recipe, sort::SharedSort};

use super::{Model, PredictError, Predictor, evaluate::WeightReader, inputs::column_names};
use crate::{
    metrics::{Breakdown, Outcome, SegmentScores, SegmentTally, weak_segments},
    table::{Cell, ColumnView, RowErrors, find_columns},
};

/// The bins for the requested column, and for each feature that is searched for weak segments.
pub(super) const BREAKDOWN_BINS: usize = 1 << 14;
const FEATURE_BINS: usize = 1 << 9;
/// The number of features that are searched, the most important first.
const MAX_FEATURES: usize = 50;
const DEFAULT_COVERAGE: f64 = 0.9;

/// The options of a breakdown by segment.
#[derive(Debug, Clone, Default)]
pub struct SegmentOptions {
    /// The column to break the scores down by.
    pub by: Option<String>,
    /// The prediction intervals to check. By default those of 90%, if the model has them.
    pub interval: Option<IntervalCoverage>,
    /// Set to search the features for the segments in which the model is worst.
    pub finds_worst: bool,
}

impl SegmentOptions {
    /// The most memory that the tallies take.
    pub const WORKING_BYTES: u64 =
        (BREAKDOWN_BINS + MAX_FEATURES * FEATURE_BINS) as u64 * SegmentTally::BIN_BYTES;
}

/// Batches of rows, each with its predictions in the columns of [`Model::output`].
pub type PredictedBatches<'a> = &'a mut dyn Iterator<Item = Result<(RecordBatch, RecordBatch), PredictError>>;

impl<M: Deref<Target = Model> + Sync> Predictor<M> {
    /// Predicts rows that contain the target, and scores them by segment. Failed rows are skipped.
    #[doc(hidden)]
    pub fn segment_scores(
        &self,
        batches: &mut dyn Iterator<Item = Result<RecordBatch, PredictError>>,
        options: &SegmentOptions,
    ) -> Result<SegmentScores, PredictError> {
        let mut predicted = batches.map(|batch| -> Result<_, PredictError> {
            let (valid, _) = RowErrors::split(&batch?);
            let output = self.model().output(&self.scores(&valid)?);
            Ok((valid, output))
        });
        self.segment_scores_of(&mut predicted, options)
    }

    /// Like [`Self::segment_scores`], for given predictions. Rows without one are skipped.
    #[doc(hidden)]
    pub fn segment_scores_of(
        &self,
        batches: PredictedBatches<'_>,
        options: &SegmentOptions,
    ) -> Result<SegmentScores, PredictError> {
        if options.by.is_some() && self.aggregates_rows() {
            let reason = "the model forecasts the combined rows of each series and period, so a single row has no error: \
                          break down a comparison instead, which may be of the model with itself";
            return Err(PredictError::Forecast { reason: reason.into() });
        }
        let model = self.model();
        let coverage = options.interval.or_else(|| model.default_coverage());
        let weight_column = Recipe::from_params(&model.params).weight;
        let mut weights = WeightReader::new(weight_column.as_deref());
        let mut requested = options.by.clone().map(|name| (name, SegmentTally::new(BREAKDOWN_BINS)));
        // The test for weak segments needs independent errors.
        let finds_worst = options.finds_worst && model.capabilities().has_independent_rows;
        let features = if finds_worst { self.main_features() } else { Vec::new() };
        let mut searched =
            Vec::from_iter(features.into_iter().map(|name| (name, SegmentTally::new(FEATURE_BINS))));
        let mut scores = SegmentScores::default();
        for batch in batches {
            let (table, output) = batch?;
            let outcomes = self.outcomes(&table, &output, coverage)?.into_iter().zip(weights.read(&table)?);
            let rows =
                outcomes.enumerate().filter_map(|(row, (outcome, weight))| Some((row, outcome?, weight?)));
            let rows = Vec::from_iter(rows);
            scores.rows += rows.len() as u64;
            let record = |tally: &mut SegmentTally, column: &dyn Array| {
                let values = ColumnView::new(column);
                for (row, outcome, weight) in &rows {
                    let value = values.as_ref().map_or(Cell::Missing, |values| values.cell(*row));
                    tally.record(value, *outcome, *weight);
                }
            };
            if let Some((name, tally)) = &mut requested {
                let at = find_columns(std::slice::from_ref(&*name), &column_names(&table))?[0];
                record(tally, table.column(at).as_ref());
            }
            for (name, tally) in &mut searched {
                // A table may lack the features that the model does not use.
                if let Some(column) = table.column_by_name(name) {
                    record(tally, column.as_ref());
                }
            }
        }
        scores.breakdown = requested.map(|(column, tally)| Breakdown {
            positive: model.positive_class().map(|class| model.classes[class].clone()),
            weight: weights.used_column().map(String::from),
            ..model.breakdown(column, tally, coverage)
        });
        (scores.worst, scores.examined) = weak_segments(searched);
        Ok(scores)
    }

    fn main_features(&self) -> Vec<String> {
        let importance = self.importance().unwrap_or_default();
        let share = |name: &str| importance.get(name).copied().unwrap_or(0.0);
        let mut names = Vec::from_iter(self.model().features.iter().map(|(name, _)| name.clone()));
        names.shared_sort_by(|a, b| share(b).total_cmp(&share(a)));
        names.truncate(MAX_FEATURES);
        names
    }

    /// Returns the outcome of each row that has a target and a prediction.
    fn outcomes(
        &self,
        table: &RecordBatch,
        output: &RecordBatch,
        coverage: Option<IntervalCoverage>,
    ) -> Result<Vec<Option<Outcome>>, PredictError> {
        let model = self.model();
        let truth = model.truth(table)?.to_vec();
        let predicted = output.column_by_name("prediction").expect("every output has this column");
        if let Some(values) = predicted.as_primitive_opt::<Float64Type>() {
            let filled = Vec::from_iter(values.iter().map(Option::unwrap_or_default));
            let bounds = coverage.map(|coverage| self.bounds(table, &filled, coverage)).transpose()?;
            let outcome = |(row, value): (usize, Option<f64>)| {
                let error = Some(value? - truth[row]).filter(|error| error.is_finite())?;
                let is_covered = bounds.as_ref().map(|bounds| covers(bounds[row], truth[row]));
                Some(Outcome::Value { error, is_covered })
            };
            return Ok(values.iter().enumerate().map(outcome).collect());
        }
        let classes: BTreeMap<&str, usize> = model.classes.iter().map(String::as_str).zip(0..).collect();
        let positive = model.positive_class().and_then(|class| {
            let column = output.column_by_name(&format!("probability_{}", model.classes[class]))?;
            Some((class, column.as_primitive::<Float64Type>()))
        });
        let outcome = |(row, label): (usize, Option<&str>)| {
            let class = Some(truth[row]).filter(|class| class.is_finite())? as usize;
            let is_right = classes.get(label?) == Some(&class);
            Some(match positive.filter(|_| class < classes.len()) {
                Some((positive, probabilities)) => Outcome::Binary {
                    is_right,
                    is_positive: class == positive,
                    probability: probabilities.value(row),
                },
                None => Outcome::Class { is_right },
            })
        };
        Ok(predicted.as_string::<i32>().iter().enumerate().map(outcome).collect())
    }
}

impl Model {
    pub(super) fn default_coverage(&self) -> Option<IntervalCoverage> {
        IntervalCoverage::new(DEFAULT_COVERAGE).filter(|coverage| self.check_interval(*coverage).is_ok())
    }

    /// Returns the scores of a tally, without a positive class and weights.
    pub(super) fn breakdown(
        &self,
        column: String,
        tally: SegmentTally,
        coverage: Option<IntervalCoverage>,
    ) -> Breakdown {
        let mut segments = tally.scores();
        if !self.capabilities().has_independent_rows {
            segments.iter_mut().for_each(|segment| segment.intervals.clear());
        }
        Breakdown {
            column,
            coverage: coverage.map(IntervalCoverage::share),
            segments,
            ..Breakdown::default()
        }
    }
}

pub(super) fn covers([lower, upper]: [f64; 2], truth: f64) -> bool {
    (lower..=upper).contains(&truth)
}

//! Adds prediction intervals to a model's output.

use std::{ops::Deref, sync::Arc};

use arrow_array::{Float64Array, RecordBatch};
use arrow_schema::{DataType, Field, Schema};
use dml_core::{IntervalCoverage, Task};

use super::{Model, PredictError, Predictor};
use crate::{error::WorkError, preprocess::calibration::Intervals};

impl Model {
    /// Fails with [`PredictError::NoIntervals`] unless the model has prediction intervals with this coverage.
    pub fn check_interval(&self, coverage: IntervalCoverage) -> Result<(), PredictError> {
        self.intervals(coverage).map(|_| ())
    }

    fn intervals(&self, coverage: IntervalCoverage) -> Result<&Intervals, PredictError> {
        let needed = Intervals::min_rows(coverage);
        let reason = match &self.pipeline.sections.intervals {
            _ if self.task != Task::Regression => {
                format!("the model classifies '{}'; use its probabilities", self.target)
            }
            _ if let Err(refusal) = self.capabilities().intervals => refusal.reason.into(),
            found
                if self.is_forecaster() && found.as_ref().is_none_or(|intervals| intervals.rows < needed) =>
            {
                format!(
                    "a coverage of {coverage} needs {needed} values in the backtest; add history, or shorten the horizon"
                )
            }
            Some(intervals) if intervals.rows >= needed => return Ok(intervals),
            Some(intervals) => format!(
                "a coverage of {coverage} needs {needed} validation rows, and the model has {}; request a lower \
                 coverage, or train with cross-validation or more rows",
                intervals.rows
            ),
            None if self.params.provenance().calibrates => {
                "the model has no usable validation errors; use another final model of a training".into()
            }
            None if self.is_ensemble() => {
                "this ensemble is not calibrated; train with effort best instead".into()
            }
            None => "the model was trained with an earlier recipe; train it again".into(),
        };
        Err(PredictError::NoIntervals { reason })
    }
}

impl<M: Deref<Target = Model> + Sync> Predictor<M> {
    /// Returns the lower and upper bound of each row of `batch`, given its prediction.
    pub(crate) fn bounds(
        &self,
        batch: &RecordBatch,
        predictions: &[f64],
        coverage: IntervalCoverage,
    ) -> Result<Vec<[f64; 2]>, PredictError> {
        let intervals = self.model().intervals(coverage)?;
        if predictions.len() != batch.num_rows() {
            return Err(WorkError::Input("the scores belong to other rows or another model".into()).into());
        }
        if let Some(forecaster) = self.forecaster() {
            return Ok(self.with_series(batch, None, |columns| {
                forecaster.row_bounds(columns, predictions, coverage)
            })??);
        }
        self.with_columns(batch, None, |columns| {
            Ok(match self.model().pipeline.sections.amount_scale {
                Some(scale) => scale.bounds(intervals, coverage, predictions, columns),
                None => intervals.bounds(coverage, predictions, columns),
            })
        })
    }
}

/// Returns the columns of `predicted`, followed by the bounds of the same rows.
pub(crate) fn append_bounds(predicted: &RecordBatch, bounds: &[[f64; 2]]) -> RecordBatch {
    let mut fields = predicted.schema().fields().to_vec();
    let mut arrays = predicted.columns().to_vec();
    for (side, name) in ["lower", "upper"].into_iter().enumerate() {
        fields.push(Arc::new(Field::new(name, DataType::Float64, true)));
        arrays.push(Arc::new(Float64Array::from_iter_values(bounds.iter().map(|row| row[side]))));
    }
    RecordBatch::try_new(Arc::new(Schema::new(fields)), arrays).expect("every column has one value per row")
}

//! Scores a [forecaster](crate::forecast) on the actual values in a later table, step by step.

use std::ops::Deref;

use arrow_array::RecordBatch;

use super::{Model, PredictError, Predictor, inputs::column_names};
pub use crate::forecast::step_errors::{BIAS, ErrorSums, NAIVE_MASE, StepErrors, TableErrors};
use crate::{
    forecast::Actuals,
    table::{RowErrors, find_columns},
};

impl<M: Deref<Target = Model> + Sync> Predictor<M> {
    /// Returns the errors at each step that the decoded rows cover completely. Their values are in `column`.
    #[doc(hidden)]
    pub fn errors_on_actuals(
        &self,
        batches: &mut dyn Iterator<Item = Result<RecordBatch, PredictError>>,
        column: &str,
    ) -> Result<TableErrors, PredictError> {
        let forecaster = self.require_forecaster()?;
        let mut actuals = Actuals::new(forecaster);
        for batch in batches {
            let batch = batch?;
            let names = column_names(&batch);
            let name = names[find_columns(&[column.into()], &names)?[0]];
            let values = self.model.truth_in(&batch, name)?.to_vec();
            let (_, errors) = RowErrors::split(&batch);
            self.with_series(&batch, None, |columns| actuals.add(columns, &values, &errors))?;
        }
        forecaster.step_errors(actuals).map_err(|reason| PredictError::Forecast { reason })
    }
}

//! How good a model is on a table that has its target.

use std::{collections::BTreeMap, ops::Deref};

use arrow_array::{Array, RecordBatch, cast::AsArray, types::Float64Type};
use dml_core::{ColumnType, Task};
use ndarray::Array1;

use super::{Model, PredictError, Predictor, align_classes};
use crate::{
    metrics::{Metrics, Report, Tally},
    table::{canonical_text, cast, column_type},
};

/// What the classes of a table are called together that a model did not learn.
pub const OTHER_CLASS: &str = "(other)";

impl<M: Deref<Target = Model> + Sync> Predictor<M> {
    /// Measures the model by all rows of a table, which comes in batches. Rows without a target are passed over; classes that
    /// were not learned are one, [`OTHER_CLASS`], if there are any.
    pub fn evaluate(
        &self,
        batches: impl IntoIterator<Item = Result<RecordBatch, PredictError>>,
    ) -> Result<Report, PredictError> {
        let Model { task, classes, .. } = self.model();
        let all = [&classes[..], &[OTHER_CLASS.into()]].concat();
        let mut tallies = [classes, &all].map(|classes| Tally::new(*task, classes.len()));
        let mut has_others = false;
        for batch in batches {
            let batch = batch?;
            let (scores, truth) = (self.scores(&batch)?, self.model().truth(&batch)?);
            let is_other = |place: &f64| *task == Task::Classification && *place >= classes.len() as f64;
            has_others |= truth.iter().any(is_other);
            let known = truth.map(|place| if is_other(place) { f64::NAN } else { *place });
            tallies[0].record(&scores, known.view());
            tallies[1].record(&align_classes(scores, classes, &all), truth.view());
        }
        let [mut of_known, mut of_all] = tallies.map(|tally| tally.metrics());
        if !has_others {
            return Ok(Metrics::summarize(&[of_known], classes));
        }
        // Rows of a class that it does not know are ranked by no model.
        const RANKING: &str = "roc_auc";
        of_all.values.remove(RANKING);
        of_all.values.extend(of_known.values.remove_entry(RANKING));
        of_all.interval.remove(RANKING);
        of_all.interval.extend(of_known.interval.remove_entry(RANKING));
        Ok(Metrics::summarize(&[of_all], &all))
    }
}

impl Model {
    /// The target of each row: the number, or the place of its class, behind all others for one that was not learned:
    /// whatever the model says of such a row is wrong. NaN where it is blank.
    fn truth(&self, batch: &RecordBatch) -> Result<Array1<f64>, PredictError> {
        let column = |wanted| cast(batch, &[(self.target.clone(), wanted)]);
        if self.task == Task::Regression {
            let target = column(ColumnType::Float)?;
            let numbers = target.column(0).as_primitive::<Float64Type>();
            return Ok(numbers.iter().map(|number| number.unwrap_or(f64::NAN)).collect());
        }
        let target = column(ColumnType::Text)?;
        // Classes that were learned as texts may be numbers or truth values here, which are written otherwise.
        let found = batch.column_by_name(&self.target).and_then(|found| column_type(found.data_type()));
        let written = |class: &String| match found {
            Some(found) if found != ColumnType::Text => canonical_text(class, found).unwrap_or(class.clone()),
            Some(_) | None => class.clone(),
        };
        let places: BTreeMap<String, usize> = self.classes.iter().map(written).zip(0..).collect();
        // And the other way round: a class that was learned as a truth value or a number may stand here as `True` or `1.0`.
        let also = |label: &str| {
            let mut types = [ColumnType::Boolean, ColumnType::Float].into_iter();
            types.find_map(|among| places.get(&canonical_text(label, among)?))
        };
        let place = |label: &str| {
            places.get(label).or_else(|| also(label)).map_or(self.classes.len(), |at| *at) as f64
        };
        Ok(target.column(0).as_string::<i32>().iter().map(|label| label.map_or(f64::NAN, place)).collect())
    }
}

// Names from release 0.1.0, kept for compatibility.

#[doc(hidden)]
#[deprecated(note = "renamed to `OTHER_CLASS`")]
pub const OTHER: &str = OTHER_CLASS;

impl<M: Deref<Target = Model> + Sync> Predictor<M> {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `evaluate`")]
    pub fn judge(
        &self,
        batches: impl IntoIterator<Item = Result<RecordBatch, PredictError>>,
    ) -> Result<Report, PredictError> {
        self.evaluate(batches)
    }
}

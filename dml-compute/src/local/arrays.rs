//! Conversion of `ndarray` arrays to an Arrow batch.

use std::{collections::BTreeSet, sync::Arc};

use arrow_array::{ArrayRef, Float64Array, RecordBatch};
use dml_core::{Note, Task, Value};
use ndarray::{ArrayView2, Axis};

use super::{Error, rows::to_array};
use crate::{Model, plan::TrainingRequest};

/// The columns of a matrix, and optionally a target for each row.
pub(super) struct Arrays {
    rows: usize,
    columns: Vec<ArrayRef>,
    pub(super) names: Option<Vec<String>>,
    targets: Option<Vec<Option<Value>>>,
}

impl Arrays {
    pub(super) fn new<F: Copy + Into<f64>>(
        features: ArrayView2<'_, F>,
        targets: Option<Vec<Option<Value>>>,
    ) -> Self {
        let mut columns: Vec<ArrayRef> = Vec::new();
        for column in features.axis_iter(Axis(1)) {
            let values = column.iter().map(|value| -> f64 { (*value).into() });
            columns.push(Arc::new(Float64Array::from_iter_values(values)));
        }
        Self { rows: features.nrows(), columns, names: None, targets }
    }

    /// Appends a column of sample weights, and returns its name.
    pub(super) fn push_weights(&mut self, weights: Vec<f64>) -> Result<String, Error> {
        self.check_length(weights.len(), "weights")?;
        self.columns.push(Arc::new(Float64Array::from(weights)));
        Ok(default_name(self.columns.len() - 1))
    }

    /// Returns the features followed by the request's target. The type of the targets is the default for the task.
    pub(super) fn into_training_batch(mut self, request: &mut TrainingRequest) -> Result<RecordBatch, Error> {
        let default_names = (0..self.columns.len()).map(default_name);
        let mut names = self.names.take().unwrap_or_else(|| default_names.collect());
        self.check_names(&names)?;
        if let Some(targets) = self.targets.take() {
            self.check_length(targets.len(), "targets")?;
            let is_invalid =
                |target: &Option<Value>| matches!(target, Some(Value::Float(y)) if !y.is_finite());
            if let Some(index) = targets.iter().position(is_invalid) {
                return Err(Error::Input(format!(
                    "the target at index {index} is not finite: remove that row"
                )));
            }
            if names.contains(&request.target) {
                let name = &request.target;
                return Err(Error::Input(format!(
                    "a feature and the target are both named '{name}': rename one"
                )));
            }
            let is_numeric = matches!(targets.first(), Some(Some(Value::Float(_))));
            request.options.task.get_or_insert(if is_numeric {
                Task::Regression
            } else {
                Task::Classification
            });
            names.push(request.target.clone());
            self.columns.push(to_array(&targets));
        }
        self.into_batch(names)
    }

    /// Warns if the columns have no names, but the model's features have. Their order need not be that of the request.
    pub(super) fn order_note(&self, model: &Model) -> Option<Note> {
        let features: Vec<&str> = model.features.iter().map(|(name, _)| name.as_str()).collect();
        let has_names = features.iter().enumerate().any(|(index, name)| *name != default_name(index));
        (self.names.is_none() && has_names && features.len() > 1).then(|| {
            let message = format!(
                "the array's columns were taken as {}, in the order of the training table; name them with Table::names",
                features.join(", ")
            );
            Note::warning("columns-by-position", message)
        })
    }

    /// Returns the features. Without names of their own, they are those of `model`, in order.
    pub(super) fn into_prediction_batch(mut self, model: &Model) -> Result<RecordBatch, Error> {
        let found = self.columns.len();
        let expected = model.features.len();
        if self.names.is_none() && found != expected {
            return Err(Error::Input(format!(
                "the array has {found} columns, but the model has {expected} features: pass those in order, or \
                 name the columns with Table::names"
            )));
        }
        let features = model.features.iter().map(|(name, _)| name.clone());
        let names = self.names.take().unwrap_or_else(|| features.collect());
        self.check_names(&names)?;
        self.into_batch(names)
    }

    fn into_batch(self, names: Vec<String>) -> Result<RecordBatch, Error> {
        RecordBatch::try_from_iter(names.into_iter().zip(self.columns)).map_err(Error::input)
    }

    fn check_names(&self, names: &[String]) -> Result<(), Error> {
        let mut seen = BTreeSet::new();
        if let Some(name) = names.iter().find(|name| !seen.insert(*name)) {
            return Err(Error::Input(format!("two columns are named '{name}': rename one")));
        }
        match self.columns.len() {
            0 => Err(Error::input("the array has no columns")),
            columns if columns == names.len() => Ok(()),
            columns => {
                Err(Error::Input(format!("the array has {columns} columns, but {} names", names.len())))
            }
        }
    }

    fn check_length(&self, length: usize, what: &str) -> Result<(), Error> {
        if length == self.rows {
            return Ok(());
        }
        Err(Error::Input(format!("the features have {} rows, but there are {length} {what}", self.rows)))
    }
}

fn default_name(index: usize) -> String {
    format!("x{index}")
}

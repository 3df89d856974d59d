//! Typed access to one version's outputs in logged rows. A column's type depends on the other versions in the log.

use std::borrow::Cow;

use arrow_array::{
    Array, ArrayRef, Float64Array, RecordBatch, StringArray,
    cast::AsArray,
    types::{Float64Type, Int64Type},
};
use dml_net_worker::serving::{
    log_columns::{MODEL, OUTPUT, SERVED_MODEL, SERVED_OUTPUT},
    request_ids::canonical,
};

/// One of the two versions in a shadow's row. Other rows have only their own.
#[derive(Debug, Clone, Copy)]
pub(super) enum Side {
    Own,
    Served,
}

/// The outputs of one side. Labels and classes are [`canonical`].
pub(super) struct Outputs<'a> {
    models: Option<&'a StringArray>,
    predictions: Option<&'a ArrayRef>,
    probabilities: Vec<(&'a str, &'a Float64Array)>,
}

impl<'a> Outputs<'a> {
    pub(super) fn new(rows: &'a RecordBatch, side: Side) -> Self {
        let (model, prefix) = match side {
            Side::Own => (MODEL, OUTPUT),
            Side::Served => (SERVED_MODEL, SERVED_OUTPUT),
        };
        let probabilities =
            rows.schema_ref().fields().iter().zip(rows.columns()).filter_map(|(field, values)| {
                let class = field.name().strip_prefix(prefix)?.strip_prefix("probability_")?;
                Some((canonical(class), values.as_primitive_opt::<Float64Type>()?))
            });
        Self {
            models: strings(rows, model),
            predictions: rows.column_by_name(&format!("{prefix}prediction")),
            probabilities: probabilities.collect(),
        }
    }

    /// Returns the version as `NAME@NUMBER`.
    pub(super) fn model(&self, row: usize) -> &'a str {
        text(self.models, row).unwrap_or_default()
    }

    /// Returns the prediction if it is a finite number.
    pub(super) fn value(&self, row: usize) -> Option<f64> {
        let values = self.predictions.filter(|values| values.is_valid(row))?;
        let value: f64 = match values.as_primitive_opt::<Float64Type>() {
            Some(floats) => floats.value(row),
            None => self.label(row)?.parse().ok()?,
        };
        value.is_finite().then_some(value)
    }

    pub(super) fn label(&self, row: usize) -> Option<Cow<'a, str>> {
        let values = self.predictions.filter(|values| values.is_valid(row))?;
        if let Some(labels) = values.as_string_opt::<i32>() {
            return Some(canonical(labels.value(row)).into());
        }
        let integer = values.as_primitive_opt::<Int64Type>().map(|values| values.value(row).to_string());
        let float = || values.as_primitive_opt::<Float64Type>().map(|values| values.value(row).to_string());
        let boolean = || values.as_boolean_opt().map(|values| values.value(row).to_string());
        integer.or_else(float).or_else(boolean).map(Cow::Owned)
    }

    /// Returns the probability of each class of the row's version.
    pub(super) fn probabilities(&self, row: usize) -> impl Iterator<Item = (&'a str, f64)> {
        let present = self.probabilities.iter().filter(move |(_, values)| values.is_valid(row));
        present.map(move |(class, values)| (*class, values.value(row)))
    }
}

pub(super) fn strings<'a>(rows: &'a RecordBatch, name: &str) -> Option<&'a StringArray> {
    rows.column_by_name(name)?.as_string_opt::<i32>()
}

pub(super) fn text(values: Option<&StringArray>, row: usize) -> Option<&str> {
    values.filter(|values| values.is_valid(row)).map(|values| values.value(row))
}

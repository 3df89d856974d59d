//! The form of what a model's `predict` returns, which each protocol restores from the columns of the predictions.

use std::{ops::Range, sync::Arc};

use arrow_array::{
    ArrayRef, RecordBatch,
    cast::AsArray,
    new_null_array,
    types::{Float64Type, Int64Type},
};
use arrow_schema::{DataType, Field, SchemaRef};
use dml_net_protocol::tensor::ElementType;
use serde::Deserialize;

/// The magnitude up to which a float holds every integer.
const MAX_EXACT_INTEGER: u64 = 1 << 53;

/// The container of a model's predictions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Container {
    /// A list or an array, which has one field.
    Array,
    /// A data frame, or a list of dictionaries.
    Records,
    /// A dictionary of lists.
    Columns,
}

/// A host's description of its predictions.
#[derive(Debug, Clone, PartialEq, Deserialize)]
pub(super) struct Form {
    container: Container,
    /// The name of each field and, if it has a list per row, the length of that.
    fields: Vec<(String, Option<usize>)>,
    label_type: Option<ElementType>,
}

/// The form and the columns of a model's predictions. Those of the fields come first, and then any probabilities.
#[derive(Debug, Clone)]
pub struct PythonOutput {
    form: Form,
    pub schema: SchemaRef,
}

/// One part of each row's prediction.
#[derive(Clone)]
pub struct OutputField<'a> {
    pub name: &'a str,
    pub is_list: bool,
    pub columns: Range<usize>,
}

impl PythonOutput {
    /// Returns `None` unless every field has its columns.
    pub(super) fn new(form: Form, schema: SchemaRef) -> Option<Self> {
        let mut widths = form.fields.iter().map(|(_, length)| length.unwrap_or(1));
        let total =
            widths.try_fold(0_usize, |total, width| total.checked_add(width).filter(|_| width > 0))?;
        (1..=schema.fields().len()).contains(&total).then_some(Self { form, schema })
    }

    /// Gives these types to later predictions, which have the output `own`.
    pub(super) fn conform(&self, own: &Self, predictions: &RecordBatch) -> Result<RecordBatch, String> {
        let names = self.schema.fields().iter().map(|field| field.name());
        if own.form != self.form || !names.eq(own.schema.fields().iter().map(|field| field.name())) {
            return Err("the model returned other columns than before".into());
        }
        let columns = predictions.columns().iter().zip(self.schema.fields());
        let columns = columns.map(|(column, field)| with_type(column, field)).collect::<Result<_, _>>()?;
        RecordBatch::try_new(self.schema.clone(), columns).map_err(|error| error.to_string())
    }

    pub fn container(&self) -> Container {
        self.form.container
    }

    /// Returns the type that a classifier's labels had before they became text.
    pub fn label_type(&self) -> Option<ElementType> {
        self.form.label_type
    }

    /// Returns the type of a field's values, unless they are text.
    pub fn number_type(&self, field: &OutputField<'_>) -> Option<ElementType> {
        let types = [
            (DataType::Float64, ElementType::Fp64),
            (DataType::Int64, ElementType::Int64),
            (DataType::Boolean, ElementType::Bool),
        ];
        let own = self.schema.field(field.columns.start).data_type();
        types.into_iter().find_map(|(column, element)| (column == *own).then_some(element))
    }

    pub fn fields(&self) -> impl Iterator<Item = OutputField<'_>> {
        self.form.fields.iter().scan(0, |next, (name, length)| {
            let start = std::mem::replace(next, *next + length.unwrap_or(1));
            Some(OutputField { name, is_list: length.is_some(), columns: start..*next })
        })
    }
}

/// Casts predictions to the type of earlier ones, if that changes no value. A list of numbers may have only integers in one
/// call, and fractions in the next.
pub(in crate::serving) fn with_type(column: &ArrayRef, earlier: &Field) -> Result<ArrayRef, String> {
    let wanted = earlier.data_type();
    if column.data_type() == wanted {
        return Ok(column.clone());
    }
    if column.null_count() == column.len() {
        return Ok(new_null_array(wanted, column.len()));
    }
    let name = earlier.name();
    let mismatch = || format!("the model returned {} as '{name}', but {wanted} before", column.data_type());
    if let (Some(integers), DataType::Float64) = (column.as_primitive_opt::<Int64Type>(), wanted) {
        let to_float = |value: i64| {
            (value.unsigned_abs() <= MAX_EXACT_INTEGER).then_some(value as f64).ok_or_else(mismatch)
        };
        return Ok(Arc::new(integers.try_unary::<_, Float64Type, _>(to_float)?));
    }
    if let (Some(floats), DataType::Int64) = (column.as_primitive_opt::<Float64Type>(), wanted) {
        let to_integer = |value: f64| {
            if value.fract() == 0.0 && value.abs() <= MAX_EXACT_INTEGER as f64 {
                return Ok(value as i64);
            }
            Err(format!(
                "the model returned fractions as '{name}', but integers before: always return floats"
            ))
        };
        return Ok(Arc::new(floats.try_unary::<_, Int64Type, _>(to_integer)?));
    }
    Err(mismatch())
}

#[cfg(test)]
mod tests {
    use arrow_array::{Float64Array, Int64Array, StringArray};

    use super::*;

    #[test]
    fn predictions_change_their_type_only_if_they_keep_their_values() {
        let integers = |value: Option<i64>| Arc::new(Int64Array::from(vec![value])) as ArrayRef;
        let floats = |value: f64| Arc::new(Float64Array::from(vec![value])) as ArrayRef;
        let strings = |value: Option<&str>| Arc::new(StringArray::from(vec![value])) as ArrayRef;
        let cast = |column: ArrayRef, wanted| with_type(&column, &Field::new("y", wanted, true)).ok();
        assert_eq!(cast(integers(Some(2)), DataType::Float64), Some(floats(2.0)));
        assert_eq!(cast(floats(2.0), DataType::Int64), Some(integers(Some(2))));
        assert_eq!(cast(strings(None), DataType::Int64), Some(integers(None)));
        assert_eq!(cast(integers(Some(i64::MAX)), DataType::Float64), None);
        assert_eq!(cast(floats(2.5), DataType::Int64), None);
        assert_eq!(cast(strings(Some("2")), DataType::Int64), None);
    }
}

//! The form of what a model's `predict` returns, which each protocol restores from the columns of the predictions.

use std::ops::Range;

use arrow_schema::{DataType, SchemaRef};
use dml_net_protocol::tensor::ElementType;
use serde::Deserialize;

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
#[derive(Debug, Clone, PartialEq)]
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

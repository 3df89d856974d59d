//! The type of a classifier's labels. DML stores them as strings, but clients of other servers expect the type that
//! the target column had.

use arrow_array::{
    Array, ArrayRef,
    cast::AsArray,
    types::{Float64Type, Int64Type},
};
use dml_net_protocol::tensor::ElementType;

use super::json::Datum;

/// The type that all labels of a classifier have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LabelType {
    Integer,
    Boolean,
    Text,
}

impl LabelType {
    pub(crate) fn of(classes: &[impl AsRef<str>]) -> Self {
        let all =
            |is_type: fn(&str) -> bool| !classes.is_empty() && classes.iter().all(|c| is_type(c.as_ref()));
        // A code such as `007` or `+1` would not survive the conversion.
        if all(|class| class.parse::<i64>().is_ok_and(|number| number.to_string() == class)) {
            Self::Integer
        } else if all(|class| class.parse::<bool>().is_ok()) {
            Self::Boolean
        } else {
            Self::Text
        }
    }

    /// Returns the type of the labels in a graph's output.
    pub(crate) fn of_output(datatype: ElementType) -> Self {
        [Self::Boolean, Self::Text]
            .into_iter()
            .find(|other| other.datatype() == datatype)
            .unwrap_or(Self::Integer)
    }

    pub(crate) fn datatype(self) -> ElementType {
        match self {
            Self::Integer => ElementType::Int64,
            Self::Boolean => ElementType::Bool,
            Self::Text => ElementType::Bytes,
        }
    }

    /// Converts a label to this type.
    pub(crate) fn convert(self, label: &str) -> Datum<'_> {
        let typed = match self {
            Self::Integer => label.parse().ok().map(Datum::Integer),
            Self::Boolean => label.parse().ok().map(Datum::Bool),
            Self::Text => None,
        };
        typed.unwrap_or(Datum::Text(label.into()))
    }
}

/// Returns a value of an output column. Strings are converted to `label_type`.
pub(crate) fn cell(column: &ArrayRef, row: usize, label_type: LabelType) -> Datum<'_> {
    if column.is_null(row) {
        Datum::Null
    } else if let Some(numbers) = column.as_primitive_opt::<Float64Type>() {
        Datum::Float(numbers.value(row))
    } else if let Some(integers) = column.as_primitive_opt::<Int64Type>() {
        Datum::Integer(integers.value(row))
    } else if let Some(labels) = column.as_string_opt::<i32>() {
        label_type.convert(labels.value(row))
    } else {
        column.as_boolean_opt().map_or(Datum::Null, |flags| Datum::Bool(flags.value(row)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_typed_only_if_that_loses_nothing() {
        assert_eq!(LabelType::of(&["-1", "0", "10"]), LabelType::Integer);
        assert_eq!(LabelType::of(&["false", "true"]), LabelType::Boolean);
        for classes in [["1", "007"], ["1", "+2"], ["1", "2.0"], ["1", "many"], ["False", "True"]] {
            assert_eq!(LabelType::of(&classes), LabelType::Text, "{classes:?}");
        }
    }
}

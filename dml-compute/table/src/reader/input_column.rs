//! The columns of rows for prediction that are known from an example table instead of a model.

use arrow_array::{Array, cast::AsArray};
use dml_core::ColumnType;
use serde::{Deserialize, Serialize};

use crate::{MISSING_MARKERS, column_type};

/// A column of an example table, with what is needed to read later files in the same way.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct InputColumn {
    /// The name.
    pub name: String,
    /// The data type.
    pub r#type: ColumnType,
    /// The missing-value markers, such as `NA`, that are ordinary strings in this column.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub literals: Vec<String>,
}

impl InputColumn {
    /// Creates a column without literals.
    pub fn new(name: impl Into<String>, r#type: ColumnType) -> Self {
        Self { name: name.into(), r#type, literals: Vec::new() }
    }

    /// Describes a column, or returns `None` if its type is unsupported.
    pub fn describe(name: &str, values: &dyn Array) -> Option<Self> {
        let occurs = |marker: &&&str| {
            values
                .as_string_opt::<i32>()
                .is_some_and(|strings| strings.iter().any(|text| text == Some(**marker)))
        };
        let literals = MISSING_MARKERS.iter().filter(occurs).map(|marker| (*marker).into()).collect();
        Some(Self { name: name.into(), r#type: column_type(values.data_type())?, literals })
    }

    /// Returns the type that new values must have. An integer column accepts any number.
    pub fn accepted_type(&self) -> ColumnType {
        if self.r#type == ColumnType::Integer { ColumnType::Float } else { self.r#type }
    }
}

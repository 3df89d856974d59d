//! Conversion of serializable rows to an Arrow batch.
//!
//! The rows pass through MessagePack. JSON would turn an infinity into a missing value without a warning.

use std::{collections::BTreeMap, fmt, sync::Arc};

use arrow_array::{ArrayRef, BooleanArray, Float64Array, Int64Array, RecordBatch, StringArray};
use dml_core::Value;
use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{self, MapAccess, Visitor},
};

use super::Error;
use crate::table::loose_key;

/// Returns the rows as one batch, or as none if there are no rows.
pub(super) fn to_batches(rows: impl IntoIterator<Item = impl Serialize>) -> Result<Vec<RecordBatch>, Error> {
    let mut serializer = rmp_serde::Serializer::new(Vec::<u8>::new()).with_struct_map().with_human_readable();
    Serializer::collect_seq(&mut serializer, rows).map_err(Error::input)?;
    decode(&serializer.into_inner())
}

fn decode(encoded: &[u8]) -> Result<Vec<RecordBatch>, Error> {
    let rows: Vec<Row> = rmp_serde::from_slice(encoded).map_err(Error::input)?;
    let count = rows.len();
    if count == 0 {
        return Ok(Vec::new());
    }
    let mut columns: Vec<(String, Vec<Option<Value>>)> = Vec::new();
    let mut positions: BTreeMap<String, usize> = BTreeMap::new();
    for (index, row) in rows.into_iter().enumerate() {
        for (name, value) in row.0 {
            if index > 0
                && !positions.contains_key(&name)
                && let Some(earlier) = positions.keys().find(|earlier| loose_key(earlier) == loose_key(&name))
            {
                return Err(Error::Input(format!(
                    "the row at index {index} has the field '{name}', which earlier rows spell '{earlier}'"
                )));
            }
            let position = *positions.entry(name).or_insert_with_key(|name| {
                columns.push((name.clone(), vec![None; count]));
                columns.len() - 1
            });
            columns[position].1[index] = value;
        }
    }
    if columns.is_empty() {
        return Err(Error::input("the rows have no fields"));
    }
    let arrays = columns.into_iter().map(|(name, values)| (name, to_array(&values)));
    Ok(vec![RecordBatch::try_from_iter(arrays).map_err(Error::input)?])
}

/// Returns an array of the narrowest type that holds all the values.
pub(super) fn to_array(values: &[Option<Value>]) -> ArrayRef {
    let integer = |value: &Value| if let Value::Int(integer) = value { Some(*integer) } else { None };
    let boolean = |value: &Value| if let Value::Bool(boolean) = value { Some(*boolean) } else { None };
    let float = |value: &Value| match value {
        Value::Float(float) => Some(*float),
        Value::Int(integer) => Some(*integer as f64),
        Value::Bool(_) | Value::Text(_) => None,
    };
    if let Some(integers) = convert_all(values, integer) {
        Arc::new(Int64Array::from(integers))
    } else if let Some(floats) = convert_all(values, float) {
        Arc::new(Float64Array::from(floats))
    } else if let Some(booleans) = convert_all(values, boolean) {
        Arc::new(BooleanArray::from(booleans))
    } else {
        Arc::new(values.iter().map(|value| value.as_ref().map(Value::to_string)).collect::<StringArray>())
    }
}

/// Returns `None` unless `convert` accepts every value that is present.
fn convert_all<T>(values: &[Option<Value>], convert: impl Fn(&Value) -> Option<T>) -> Option<Vec<Option<T>>> {
    let convert_present = |value: &Option<Value>| match value {
        Some(value) => convert(value).map(Some),
        None => Some(None),
    };
    values.iter().map(convert_present).collect()
}

/// The value of a field. [`Value`] alone would round an integer above `i64::MAX`, such as a hashed ID.
#[derive(Deserialize)]
#[serde(untagged)]
enum Field {
    Unsigned(u64),
    Other(Value),
}

/// The fields of a row, in the order of their declaration.
struct Row(Vec<(String, Option<Value>)>);

impl<'de> Deserialize<'de> for Row {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self(Vec::new()))
    }
}

impl<'de> Visitor<'de> for Row {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a struct or a map for each row")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some(name) = map.next_key::<String>()? {
            let Ok(value) = map.next_value::<Option<Field>>() else {
                let message =
                    format!("the field '{name}' is not a number, boolean or string: flatten or skip it");
                return Err(de::Error::custom(message));
            };
            let value = value.map(|field| match field {
                Field::Unsigned(integer) => integer.into(),
                Field::Other(value) => value,
            });
            self.0.push((name, value));
        }
        Ok(self)
    }
}

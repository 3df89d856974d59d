//! Conversion between tables and JSON rows, for prediction requests and for displaying data.

use arrow_array::RecordBatch;
use dml_core::ColumnType;
use serde_json::{Map, Number, Value};

use crate::{
    csv::{chunks::batch, import::location},
    error::{Location, TableError},
    schema_of,
    values::{
        column::{Cell, ColumnBuilder, ColumnView, ConversionError},
        decimal,
    },
};

/// Converts JSON rows to a batch with the given columns.
///
/// An absent key or a null is a missing value. Values are converted when that is lossless, as in
/// [`crate::cast`]: dates are given as strings, and numbers may be. A key that is not a column is an error,
/// and so is a row with none of the columns.
///
/// If a text column receives only numbers or only booleans, it gets that type instead, as it would in other
/// formats. The caller decides which strings those values represent.
pub fn from_json_rows(
    rows: &[Map<String, Value>],
    columns: &[(String, ColumnType)],
) -> Result<RecordBatch, TableError> {
    let known = || columns.iter().map(|(name, _)| name.clone()).collect();
    let columns: Vec<(String, ColumnType)> =
        columns.iter().map(|(name, wanted)| (name.clone(), effective_type(rows, name, *wanted))).collect();
    let mut builders: Vec<_> = columns.iter().map(|(_, column)| ColumnBuilder::new(*column)).collect();
    for (i, row) in rows.iter().enumerate() {
        let mut matched = 0;
        for ((name, wanted), builder) in columns.iter().zip(&mut builders) {
            let value = row.get(name);
            matched += usize::from(value.is_some());
            to_cell(value.unwrap_or(&Value::Null))
                .and_then(|cell| builder.push(cell))
                .map_err(|error| error.error(location(i, name), describe(value), *wanted))?;
        }
        if matched < row.len() {
            let unknown = row.keys().find(|key| columns.iter().all(|(name, _)| name != *key));
            let place = location(i, unknown.map_or("", String::as_str));
            return Err(TableError::UnknownColumn { place, known: known() });
        }
        if matched == 0 && !columns.is_empty() {
            let place = Location { column: None, ..location(i, "") };
            return Err(TableError::EmptyRow { place, known: known() });
        }
    }
    let arrays = builders.iter_mut().map(ColumnBuilder::finish).collect();
    Ok(batch(&schema_of(&columns), arrays, rows.len()))
}

/// Returns the type that a column has in these rows, which differs from `wanted` only for text columns.
fn effective_type(rows: &[Map<String, Value>], name: &str, wanted: ColumnType) -> ColumnType {
    let values = || rows.iter().filter_map(|row| row.get(name)).filter(|value| !value.is_null());
    if wanted != ColumnType::Text || values().next().is_none_or(Value::is_string) {
        return wanted;
    }
    let all = |predicate: fn(&Value) -> bool| values().all(predicate);
    if all(Value::is_boolean) {
        ColumnType::Boolean
    } else if all(Value::is_i64) {
        ColumnType::Integer
    } else if all(Value::is_number) {
        ColumnType::Float
    } else {
        wanted
    }
}

pub(super) fn to_cell(value: &Value) -> Result<Cell<'_>, ConversionError> {
    match value {
        Value::Null => Ok(Cell::Missing),
        Value::Bool(value) => Ok(Cell::Boolean(*value)),
        Value::Number(number) => match number.as_i64() {
            Some(integer) => Ok(Cell::Integer(integer)),
            None => number.as_f64().map(Cell::Float).ok_or(ConversionError::NotFinite),
        },
        Value::String(text) => Ok(Cell::Text(text)),
        Value::Array(_) | Value::Object(_) => Err(ConversionError::WrongType),
    }
}

/// Formats a value for an error message. Arrays and objects are described by their type only.
pub(super) fn describe(value: Option<&Value>) -> String {
    match value {
        None | Some(Value::Null) => "null".into(),
        Some(Value::Bool(value)) => value.to_string(),
        Some(Value::Number(number)) => number.to_string(),
        Some(Value::String(text)) => text.clone(),
        Some(Value::Array(_)) => "an array".into(),
        Some(Value::Object(_)) => "an object".into(),
    }
}

/// Converts a batch to JSON objects. Dates and date-times become strings, and missing values become null. A
/// column of an unsupported type, which [`crate::decode`] never returns, is all null.
pub fn to_json_rows(table: &RecordBatch) -> Vec<Map<String, Value>> {
    let schema = table.schema();
    let views: Vec<_> = table.columns().iter().map(|array| ColumnView::new(array)).collect();
    let cell =
        |view: &Option<ColumnView>, row| view.as_ref().map_or(Value::Null, |view| json(view.cell(row)));
    let names = || schema.fields().iter().map(|field| field.name().clone());
    (0..table.num_rows()).map(|row| names().zip(views.iter().map(|view| cell(view, row))).collect()).collect()
}

/// Appends one JSON object per line, with keys in column order. Values are formatted as in [`to_json_rows`].
pub fn write_ndjson(table: &RecordBatch, out: &mut Vec<u8>) {
    let schema = table.schema();
    let views: Vec<_> = table.columns().iter().map(|array| ColumnView::new(array)).collect();
    let key = |(at, name): (usize, &str)| format!("{}{}:", if at > 0 { "," } else { "" }, Value::from(name));
    let keys: Vec<String> =
        schema.fields().iter().map(|field| field.name().as_str()).enumerate().map(key).collect();
    for row in 0..table.num_rows() {
        out.push(b'{');
        for (key, view) in keys.iter().zip(&views) {
            out.extend_from_slice(key.as_bytes());
            let cell = view.as_ref().map_or(Cell::Missing, |view| view.cell(row));
            if let Cell::Integer(value) = cell {
                out.extend_from_slice(itoa::Buffer::new().format(value).as_bytes());
            } else if let Cell::Float(value) = cell
                && value.is_finite()
            {
                if !decimal::write(value, out) {
                    out.extend_from_slice(zmij::Buffer::new().format_finite(value).as_bytes());
                }
            } else {
                serde_json::to_writer(&mut *out, &json(cell)).expect("writing to memory");
            }
        }
        out.extend_from_slice(b"}\n");
    }
}

fn json(cell: Cell) -> Value {
    match cell {
        Cell::Missing => Value::Null,
        Cell::Integer(value) => value.into(),
        Cell::Float(value) => Number::from_f64(value).map_or(Value::Null, Value::Number),
        Cell::Boolean(value) => value.into(),
        Cell::Text(text) => text.into(),
        Cell::Date(_) | Cell::DateTime(_) => {
            let mut text = String::new();
            cell.write(&mut text);
            text.into()
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn columns() -> Vec<(String, ColumnType)> {
        use ColumnType::{Boolean, Date, DateTime, Float, Integer, Text};
        let types = [("i", Integer), ("f", Float), ("b", Boolean), ("t", Text), ("d", Date), ("m", DateTime)];
        types.into_iter().map(|(name, column)| (name.to_owned(), column)).collect()
    }

    fn rows(value: Value) -> Vec<Map<String, Value>> {
        serde_json::from_value(value).unwrap()
    }

    #[test]
    fn rows_round_trip() {
        let value = json!([
            {"i": i64::MIN, "f": 0.1, "b": true, "t": "NA", "d": "2026-01-31", "m": "2026-01-31T12:00:00.250"},
            {"i": null, "f": null, "b": null, "t": null, "d": null, "m": null},
        ]);
        let table = from_json_rows(&rows(value.clone()), &columns()).unwrap();
        assert_eq!(to_json_rows(&table), rows(value));
        assert_eq!(from_json_rows(&[], &columns()).unwrap().num_rows(), 0);
    }

    #[test]
    fn values_are_converted_when_lossless() {
        let given = json!([{"i": 2.0, "f": 3, "b": "TRUE", "t": 5}, {"i": "7", "f": " 1e3 ", "t": 2.5}, {"t": true, "f": ""}]);
        let converted = to_json_rows(&from_json_rows(&rows(given), &columns()).unwrap());
        assert_eq!(
            (&converted[0]["i"], &converted[0]["f"], &converted[0]["b"], &converted[0]["t"]),
            (&json!(2), &json!(3.0), &json!(true), &json!("5"))
        );
        assert_eq!(
            (&converted[1]["i"], &converted[1]["f"], &converted[1]["t"]),
            (&json!(7), &json!(1000.0), &json!("2.5"))
        );
        assert_eq!(
            (&converted[2]["t"], &converted[2]["f"], &converted[2]["i"]),
            (&json!("true"), &Value::Null, &Value::Null)
        );
    }

    /// As with other formats, the caller decides which string a number represents.
    #[test]
    fn text_columns_without_strings_keep_the_json_type() {
        for (values, given) in [
            (json!([{"t": true}, {"t": null}]), ColumnType::Boolean),
            (json!([{"t": 250}, {"t": 7}]), ColumnType::Integer),
            (json!([{"t": 250.1}, {"t": 7}]), ColumnType::Float),
            (json!([{"t": 250.1}, {"t": "V58"}]), ColumnType::Text),
            (json!([{"t": null}]), ColumnType::Text),
        ] {
            let table = from_json_rows(&rows(values), &[("t".into(), ColumnType::Text)]).unwrap();
            assert_eq!(crate::column_type(table.schema().field(0).data_type()), Some(given));
        }
    }

    #[test]
    fn bad_rows_report_their_location() {
        let cases = [
            (json!({"f": "abc"}), "wrong-type", Some("f"), "'abc' is not a number"),
            (json!({"i": 2.5}), "wrong-type", Some("i"), "'2.5' is not an integer"),
            (json!({"i": u64::MAX}), "out-of-range", Some("i"), "18446744073709551615 is out of range"),
            (json!({"f": "1e400"}), "not-finite", Some("f"), "1e400 is not a finite number"),
            (json!({"t": [1, 2]}), "wrong-type", Some("t"), "'an array' is not text"),
            (json!({"f": {}}), "wrong-type", Some("f"), "'an object'"),
            (json!({"b": 2}), "wrong-type", Some("b"), "'2' is not a boolean"),
            (json!({"d": "31.1.2026"}), "wrong-type", Some("d"), "a value like 2026-01-31"),
            (json!({"i": 1, "weihgt": 2}), "unknown-column", Some("weihgt"), "the columns are 'i', 'f'"),
            (json!({}), "empty-row", None, "row 2 has none of the expected columns"),
        ];
        for (row, code, column, message) in cases {
            let error = from_json_rows(&rows(json!([{"i": 1}, row])), &columns()).unwrap_err();
            assert_eq!((error.code(), error.row(), error.column()), (code, Some(2), column), "{error}");
            assert!(error.to_string().contains(message), "{error}");
        }
    }
}

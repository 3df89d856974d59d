//! Casting of columns to other types.

use std::sync::Arc;

use arrow_array::{Array, ArrayRef, RecordBatch, StringArray, cast::AsArray};
use dml_core::ColumnType;

use crate::{
    csv::{chunks::batch, import::location, infer::format_of_strings},
    error::{Location, TableError},
    options::ReadOptions,
    schema_of,
    values::{
        column::{ColumnBuilder, ColumnView, data_type},
        value::{self, ValueType},
    },
};

/// Selects columns by name, in the requested order, and casts them to the requested types. Other columns are
/// dropped.
///
/// Only lossless conversions are allowed: integers to floats, integral floats to integers, dates to
/// date-times, date-times at midnight to dates, 0 and 1 to booleans and back, and anything to text (integral floats lose their decimal
/// point). Strings are parsed like CSV fields. A value that cannot be converted is an error, and missing
/// values always convert. To accept any number, request a float column.
pub fn cast(table: &RecordBatch, columns: &[(String, ColumnType)]) -> Result<RecordBatch, TableError> {
    let missing: Vec<_> =
        columns.iter().map(|(name, _)| name).filter(|name| table.column_by_name(name).is_none()).collect();
    if !missing.is_empty() {
        let found = table.schema().fields().iter().map(|field| field.name().clone()).collect();
        return Err(TableError::MissingColumns { missing: missing.into_iter().cloned().collect(), found });
    }
    let selected =
        columns.iter().filter_map(|(name, wanted)| Some((name, *wanted, table.column_by_name(name)?)));
    let arrays =
        selected.map(|(name, wanted, array)| cast_column(name, wanted, array)).collect::<Result<_, _>>()?;
    Ok(batch(&schema_of(columns), arrays, table.num_rows()))
}

/// Returns `text` after a round trip through a column of type `among`: for floats, `250.10` becomes `250.1`.
/// Returns `None` if such a column cannot contain the value.
#[doc(hidden)]
pub fn canonical_text(text: &str, among: ColumnType) -> Option<String> {
    // A code with a leading zero would have made the column text.
    if matches!(text.as_bytes(), [b'0', b'0'..=b'9', ..]) {
        return None;
    }
    let written: ArrayRef = Arc::new(StringArray::from(vec![text]));
    first_as_text(&cast_column("", among, &written).ok()?)
}

/// Returns the [`canonical_text`] of each of `texts`, which may be formatted numbers or dates. As on import, their
/// format is decided from all of them.
pub(crate) fn canonical_texts(texts: &[String], among: ColumnType) -> Vec<Option<String>> {
    let format = format_of_strings("", texts.iter().map(String::as_str), among, &ReadOptions::default());
    let formatted = |text: &str| {
        let mut builder = ColumnBuilder::new(among);
        let (format, ..) = format.as_ref().ok().filter(|_| value::classify(text) == ValueType::Text)?;
        format.push(&mut builder, text, true).ok()?;
        first_as_text(&builder.finish())
    };
    let is_formattable = among != ColumnType::Boolean;
    texts
        .iter()
        .map(|text| canonical_text(text, among).or_else(|| formatted(text).filter(|_| is_formattable)))
        .collect()
}

fn first_as_text(array: &ArrayRef) -> Option<String> {
    let texts = cast_column("", ColumnType::Text, array).ok()?;
    texts.as_string_opt::<i32>().filter(|texts| texts.is_valid(0)).map(|texts| texts.value(0).into())
}

pub(super) fn cast_column(name: &str, wanted: ColumnType, array: &ArrayRef) -> Result<ArrayRef, TableError> {
    if *array.data_type() == data_type(wanted) {
        return Ok(Arc::clone(array));
    }
    let Some(view) = ColumnView::new(array) else {
        let place = Location { column: Some(name.to_owned()), ..Location::default() };
        return Err(TableError::UnknownType { place, found: array.data_type().to_string() });
    };
    let mut builder = ColumnBuilder::new(wanted);
    for row in 0..array.len() {
        let cell = view.cell(row);
        builder.push(cell).map_err(|error| {
            let mut text = String::new();
            cell.write(&mut text);
            error.error(location(row, name), text, wanted)
        })?;
    }
    Ok(builder.finish())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Limits, read_rows, to_json_rows, write_csv};

    fn columns(columns: &[(&str, ColumnType)]) -> Vec<(String, ColumnType)> {
        columns.iter().map(|(name, column)| ((*name).to_owned(), *column)).collect()
    }

    fn table(text: &str) -> RecordBatch {
        read_rows(text.as_bytes(), &Limits::default()).unwrap()
    }

    fn csv(table: &RecordBatch) -> String {
        let mut out = Vec::new();
        write_csv(table, true, &mut out);
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn selects_and_widens() {
        let table = table("i,f,b,t,d,x\n1,2.5,true,abc,2026-01-31,9\n,3.0,,,,\n");
        use ColumnType::{DateTime, Float, Text};
        let wanted = columns(&[("d", DateTime), ("b", Text), ("f", Text), ("i", Float), ("t", Text)]);
        let cast = cast(&table, &wanted).unwrap();
        assert_eq!(csv(&cast), "d,b,f,i,t\n2026-01-31T00:00:00,true,2.5,1.0,abc\n,,3,,\n");
        assert_eq!(cast.schema(), schema_of(&wanted));
    }

    #[test]
    fn narrows_when_lossless() {
        use ColumnType::{Boolean, Date, DateTime, Float, Integer};
        let table = table(
            "i,f,t,d,b,s\n2.0,007,2026-01-31 10:00,2026-01-31T00:00,TRUE,NA\n7,1,,,false,\nNA,x,,,,x\n",
        );
        let first = table.slice(0, 2);
        let wanted =
            [("i", Integer), ("f", Float), ("t", DateTime), ("d", Date), ("b", Boolean), ("s", Float)];
        let cast = cast(&first, &columns(&wanted)).unwrap();
        let rows = "2,7.0,2026-01-31T10:00:00,2026-01-31,true,\n7,1.0,,,false,\n";
        assert_eq!(csv(&cast), format!("i,f,t,d,b,s\n{rows}"));
        assert_eq!(to_json_rows(&cast)[1]["i"], 7);
    }

    #[test]
    fn conversion_errors_report_their_location() {
        use ColumnType::{Boolean, Date, Float, Integer};
        let table = table("i,f,t,d,big\n1,2.5,abc,2026-01-31T10:00,1e30\n2,2.5,inf,,0.5\n");
        let cases = [
            ("f", Integer, "wrong-type", 1, "'2.5' is not an integer"),
            ("big", Integer, "out-of-range", 1, "out of range for type integer"),
            ("t", Float, "wrong-type", 1, "row 1, column 't': 'abc' is not a number"),
            ("i", Boolean, "wrong-type", 2, "true or false"),
            ("d", Date, "wrong-type", 1, "2026-01-31T10:00:00"),
            ("d", Float, "wrong-type", 1, "is not a number"),
        ];
        for (name, wanted, code, row, message) in cases {
            let error = cast(&table, &columns(&[(name, wanted)])).unwrap_err();
            assert_eq!((error.code(), error.row(), error.column()), (code, Some(row), Some(name)), "{error}");
            assert!(error.to_string().contains(message), "{error}");
        }
        let error = cast(&table.slice(1, 1), &columns(&[("t", Float)])).unwrap_err();
        assert_eq!((error.code(), error.row()), ("not-finite", Some(1)));
        let error =
            cast(&table, &columns(&[("t", ColumnType::Text), ("z", Float), ("y", Float)])).unwrap_err();
        assert_eq!(
            error.to_string(),
            "the table is missing 'z', 'y'; its columns are 'i', 'f', 't', 'd', 'big'"
        );
        assert_eq!(error.code(), "missing-column");
    }

    #[test]
    fn canonical_text_normalizes_values() {
        use ColumnType::{Boolean, Float, Integer};
        for (text, among, canonical) in [
            ("250.10", Float, Some("250.1")),
            ("3.0", Float, Some("3")),
            ("TRUE", Boolean, Some("true")),
            ("7", Integer, Some("7")),
            ("V58", Float, None),
            ("007", Integer, None),
        ] {
            assert_eq!(canonical_text(text, among).as_deref(), canonical, "{text}");
        }
    }

    #[test]
    fn unsupported_arrow_types_are_rejected() {
        let array: ArrayRef = Arc::new(arrow_array::UInt8Array::from(vec![1]));
        let table = RecordBatch::try_from_iter([("a", array)]).unwrap();
        let error = cast(&table, &columns(&[("a", ColumnType::Float)])).unwrap_err();
        assert_eq!((error.code(), error.column()), ("unknown-type", Some("a")));
        assert!(error.to_string().contains("UInt8"), "{error}");
    }

    #[test]
    fn large_integral_floats_convert_exactly() {
        assert_eq!(value::exact_integer(-9_007_199_254_740_993.0), Some(-9_007_199_254_740_992));
    }
}

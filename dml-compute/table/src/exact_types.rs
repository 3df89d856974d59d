//! Recovers the types of a table that was written as text, without changing any value's spelling.

use arrow_array::{ArrayRef, cast::AsArray};
use dml_core::ColumnType;

use crate::{Cell, ChunkSpool, ColumnView, TableError, column_type, convert::cast_column};

/// A type, and a way to write its values.
type Candidate = (ColumnType, fn(Cell, &mut String));

const CANDIDATES: [Candidate; 6] = [
    (ColumnType::Integer, |cell, out| cell.write(out)),
    (ColumnType::Float, |cell, out| cell.write(out)),
    (ColumnType::Float, |cell, out| cell.write_category(out)),
    (ColumnType::Boolean, |cell, out| cell.write(out)),
    (ColumnType::Date, |cell, out| cell.write(out)),
    (ColumnType::DateTime, |cell, out| cell.write(out)),
];

/// Returns the columns to [`cast`](crate::cast) the rows to. A text column gets another type only if that writes each of its
/// values as the same string, so `1.10` and `1e5` stay text.
pub fn exact_types(rows: &mut ChunkSpool) -> Result<Vec<(String, ColumnType)>, TableError> {
    let mut columns: Vec<(String, ColumnType, Vec<Candidate>)> = Vec::new();
    for chunk in rows.chunks() {
        let chunk = chunk?;
        if columns.is_empty() {
            columns.extend(chunk.schema_ref().fields().iter().map(|field| {
                let r#type = column_type(field.data_type()).unwrap_or(ColumnType::Text);
                (field.name().clone(), r#type, CANDIDATES.to_vec())
            }));
        }
        for ((.., candidates), array) in columns.iter_mut().zip(chunk.columns()) {
            candidates.retain(|candidate| writes_back(array, *candidate));
        }
    }
    let choose = |(name, own, candidates): (String, ColumnType, Vec<Candidate>)| {
        (name, candidates.first().map_or(own, |(r#type, _)| *r#type))
    };
    Ok(columns.into_iter().map(choose).collect())
}

/// Returns true if `array` is text that the candidate reads and writes unchanged.
fn writes_back(array: &ArrayRef, (r#type, write): Candidate) -> bool {
    let Some(texts) = array.as_string_opt::<i32>() else { return false };
    let Ok(typed) = cast_column("", r#type, array) else { return false };
    let Some(values) = ColumnView::new(&typed) else { return false };
    let mut written = String::new();
    texts.iter().enumerate().all(|(row, text)| {
        written.clear();
        write(values.cell(row), &mut written);
        written == text.unwrap_or_default()
    })
}

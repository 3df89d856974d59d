//! The table without rows that a command's CSV or TSV output stands for if it has only a header.

use std::{collections::BTreeMap, mem, sync::Arc};

use arrow_array::RecordBatch;
use arrow_schema::{Field, Schema};
use dml_compute::table::{Note, data_type};
use dml_core::ColumnType;

/// Returns a batch without rows that has the columns of `header`, or `None` unless that is exactly one record. A column
/// that is not in `types` is text, with a warning.
pub(super) fn empty_table(
    header: &str,
    delimiter: char,
    types: &BTreeMap<String, ColumnType>,
) -> Option<(RecordBatch, Vec<Note>)> {
    let mut fields = Vec::new();
    let mut notes = Vec::new();
    for name in names(header, delimiter)? {
        let known = types.get(&name).copied();
        if known.is_none() {
            let message = "stored as text, because the output has no rows and no input has this column; to keep its \
                           type, write the output with format = \"parquet\"";
            notes.push(Note::warning("untyped-column", message).in_column(&name));
        }
        fields.push(Field::new(name, data_type(known.unwrap_or(ColumnType::Text)), true));
    }
    Some((RecordBatch::new_empty(Arc::new(Schema::new(fields))), notes))
}

/// Splits one record into its fields (RFC 4180).
pub(super) fn names(header: &str, delimiter: char) -> Option<Vec<String>> {
    let mut names = Vec::new();
    let mut name = String::new();
    let mut is_quoted = false;
    let mut characters = header.trim_matches(['\u{feff}', '\r', '\n']).chars().peekable();
    while let Some(character) = characters.next() {
        match character {
            '"' if is_quoted => match characters.next_if_eq(&'"') {
                Some(quote) => name.push(quote),
                None => is_quoted = false,
            },
            '"' if name.is_empty() => is_quoted = true,
            '\r' | '\n' if !is_quoted => return None,
            _ if character == delimiter && !is_quoted => names.push(mem::take(&mut name)),
            _ => name.push(character),
        }
    }
    names.push(name);
    // pandas and R write their row numbers first, without a name. An upload with rows leaves that column out too.
    if names.len() > 1 && names[0].is_empty() {
        names.remove(0);
    }
    (!is_quoted).then_some(names)
}

#[cfg(test)]
mod tests {
    use super::names;

    #[test]
    fn a_header_is_one_record() {
        assert_eq!(names("\u{feff}a,\"b,\"\"c\"\"\n\",5\"\r\n", ',').unwrap(), ["a", "b,\"c\"\n", "5\""]);
        assert_eq!(names("\ta,b\tc\n", '\t').unwrap(), ["a,b", "c"]);
        assert_eq!(names("title\na,b\n", ','), None);
        assert_eq!(names("a,\"b\n", ','), None);
    }
}

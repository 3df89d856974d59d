//! Finds the empty strings of a command's output, which a dataset stores as missing values.

use std::{
    collections::BTreeSet,
    fs::File,
    io::{BufRead, BufReader},
};

use dml_compute::table::{ArrowTable, Limits, OutputFormat, ParquetTable};

use super::header;

/// Returns the columns that have an empty string, or `None` if the file cannot be read in this format.
///
/// The file must have been accepted as a dataset, which bounds the memory that reading it needs.
pub(super) fn columns(file: File, format: OutputFormat) -> Option<BTreeSet<String>> {
    if format == OutputFormat::Parquet {
        let table = ParquetTable::new(file, Limits::default()).ok()?;
        table.columns_with_empty_strings().ok().map(BTreeSet::from_iter)
    } else if [OutputFormat::Arrow, OutputFormat::Feather].contains(&format) {
        let table = ArrowTable::new(BufReader::new(file), Limits::default()).ok()?;
        table.columns_with_empty_strings().ok().map(BTreeSet::from_iter)
    } else if [OutputFormat::Json, OutputFormat::NdJson].contains(&format) {
        in_json(BufReader::new(file))
    } else {
        in_csv(BufReader::new(file), if format == OutputFormat::Tsv { b'\t' } else { b',' })
    }
}

/// Finds the fields written as `""`, which is how R, Polars, DuckDB and PostgreSQL tell an empty string from null.
fn in_csv(reader: impl BufRead, delimiter: u8) -> Option<BTreeSet<String>> {
    let mut first_line = Vec::new();
    let mut width: Option<usize> = None;
    let mut found = BTreeSet::new();
    let mut column = 0_usize;
    let mut length = 0_usize;
    let mut starts_with_quote = false;
    let mut is_quoted = false;
    for byte in reader.bytes().chain([Ok(b'\n')]) {
        let byte = byte.ok()?;
        if width.is_none() {
            first_line.push(byte);
        }
        if is_quoted || ![delimiter, b'\r', b'\n'].contains(&byte) {
            if length == 0 {
                starts_with_quote = byte == b'"';
            }
            is_quoted ^= starts_with_quote && byte == b'"';
            length += 1;
            continue;
        }
        // In a table of one column, writers quote null too, to avoid an empty line.
        if starts_with_quote && length == 2 && width.is_some_and(|width| width > 1) {
            found.insert(column);
        }
        length = 0;
        column += 1;
        if byte != delimiter {
            width = width.or(Some(column));
            column = 0;
        }
    }
    let names = header::names(&String::from_utf8_lossy(&first_line), char::from(delimiter))?;
    // The names lack that of a row index.
    let positions = width?.saturating_sub(names.len())..;
    Some(positions.zip(names).filter(|(at, _)| found.contains(at)).map(|(_, name)| name).collect())
}

/// Reads one object at a time, from an array or from lines.
fn in_json(mut reader: impl BufRead) -> Option<BTreeSet<String>> {
    let mut names = BTreeSet::new();
    while let Some(next) = reader.fill_buf().ok()?.first().copied() {
        if next != b'{' {
            reader.consume(1);
            continue;
        }
        let mut parser = serde_json::Deserializer::from_reader(&mut reader);
        let row: serde_json::Map<String, serde_json::Value> =
            serde::Deserialize::deserialize(&mut parser).ok()?;
        names.extend(row.into_iter().filter(|(_, value)| value.as_str() == Some("")).map(|(name, _)| name));
    }
    Some(names)
}

#[cfg(test)]
mod tests {
    use std::{
        io::{Seek, Write},
        sync::Arc,
    };

    use arrow_array::{ArrayRef, RecordBatch, StringArray};
    use arrow_ipc::writer::{FileWriter, StreamWriter};
    use parquet::{
        arrow::ArrowWriter,
        file::properties::{EnabledStatistics, WriterProperties},
    };

    use super::*;

    #[test]
    fn empty_strings_are_told_from_nulls() {
        let column = |last: Option<&str>| -> ArrayRef { Arc::new(StringArray::from(vec![Some("x"), last])) };
        let rows = RecordBatch::try_from_iter([("a", column(Some(""))), ("b", column(None))]).unwrap();
        let properties = WriterProperties::builder().set_statistics_enabled(EnabledStatistics::None).build();
        let mut parquet = ArrowWriter::try_new(Vec::new(), rows.schema(), Some(properties)).unwrap();
        parquet.write(&rows).unwrap();
        let mut arrow = StreamWriter::try_new(Vec::new(), rows.schema_ref()).unwrap();
        arrow.write(&rows).unwrap();
        let mut feather = FileWriter::try_new(Vec::new(), rows.schema_ref()).unwrap();
        feather.write(&rows).unwrap();
        for (format, bytes) in [
            (OutputFormat::Feather, feather.into_inner().unwrap()),
            (OutputFormat::Csv, b"\"\",a,b\r\n1,5\",\",\"\",\n\"\r\n2,\"\",\r\n".to_vec()),
            (OutputFormat::Tsv, b"b\ta\n\t\"\"".to_vec()),
            (OutputFormat::Parquet, parquet.into_inner().unwrap()),
            (OutputFormat::Arrow, arrow.into_inner().unwrap()),
            (OutputFormat::Json, br#"[{"a": "x", "b": "{"}, {"a": "", "b": null}]"#.to_vec()),
        ] {
            let mut file = tempfile::tempfile().unwrap();
            file.write_all(&bytes).unwrap();
            file.rewind().unwrap();
            assert_eq!(columns(file, format), Some(BTreeSet::from(["a".to_string()])));
        }
    }
}

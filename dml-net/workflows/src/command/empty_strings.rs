//! Finds the empty strings of a command's output, which a dataset stores as missing values.

use std::{
    collections::BTreeSet,
    fs::File,
    io::{BufRead, BufReader},
};

use arrow_array::{Array, RecordBatch, cast::AsArray};
use arrow_ipc::reader::{FileReader, StreamReader};
use arrow_schema::ArrowError;
use dml_compute::table::OutputFormat;
use parquet::file::metadata::ParquetMetaDataReader;

/// Returns the columns that have an empty string, or `None` if the file does not tell, as CSV does not.
///
/// The file must have been accepted as a dataset, which bounds the memory that reading it needs.
pub(super) fn columns(file: File, format: OutputFormat) -> Option<BTreeSet<String>> {
    if format == OutputFormat::Parquet {
        in_parquet(&file)
    } else if format == OutputFormat::Arrow {
        in_batches(StreamReader::try_new(BufReader::new(file), None).ok()?)
    } else if format == OutputFormat::Feather {
        in_batches(FileReader::try_new(BufReader::new(file), None).ok()?)
    } else if [OutputFormat::Json, OutputFormat::NdJson].contains(&format) {
        in_json(BufReader::new(file))
    } else {
        None
    }
}

/// Reads only the footer: the empty string is the minimum of any column chunk that has it.
fn in_parquet(file: &File) -> Option<BTreeSet<String>> {
    let metadata = ParquetMetaDataReader::new().parse_and_finish(file).ok()?;
    let mut names = BTreeSet::new();
    for chunk in metadata.row_groups().iter().flat_map(|group| group.columns()) {
        let minimum = chunk.statistics().and_then(|statistics| statistics.min_bytes_opt());
        if minimum.is_some_and(<[u8]>::is_empty) {
            names.insert(chunk.column_path().string());
        }
    }
    Some(names)
}

fn in_batches(batches: impl Iterator<Item = Result<RecordBatch, ArrowError>>) -> Option<BTreeSet<String>> {
    let mut names = BTreeSet::new();
    for batch in batches {
        let batch = batch.ok()?;
        for (field, array) in batch.schema_ref().fields().iter().zip(batch.columns()) {
            if has_empty(array.as_ref()) {
                names.insert(field.name().clone());
            }
        }
    }
    Some(names)
}

fn has_empty(array: &dyn Array) -> bool {
    array.as_string_opt::<i32>().is_some_and(|strings| strings.iter().flatten().any(str::is_empty))
        || array.as_string_opt::<i64>().is_some_and(|strings| strings.iter().flatten().any(str::is_empty))
        || array.as_string_view_opt().is_some_and(|strings| strings.iter().flatten().any(str::is_empty))
        || array.as_any_dictionary_opt().is_some_and(|dictionary| has_empty(dictionary.values().as_ref()))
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

    use arrow_array::{ArrayRef, StringArray};
    use arrow_ipc::writer::StreamWriter;
    use parquet::arrow::ArrowWriter;

    use super::*;

    #[test]
    fn empty_strings_are_told_from_nulls() {
        let column = |last: Option<&str>| -> ArrayRef { Arc::new(StringArray::from(vec![Some("x"), last])) };
        let rows = RecordBatch::try_from_iter([("a", column(Some(""))), ("b", column(None))]).unwrap();
        let mut parquet = ArrowWriter::try_new(Vec::new(), rows.schema(), None).unwrap();
        parquet.write(&rows).unwrap();
        let mut arrow = StreamWriter::try_new(Vec::new(), rows.schema_ref()).unwrap();
        arrow.write(&rows).unwrap();
        for (format, bytes) in [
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

//! NDJSON import. The lines are converted to CSV, so that the same values produce the same table in both
//! formats.
//!
//! Columns are ordered by first appearance and are only known after the last line, so the lines are spooled
//! to a temporary file. An absent key or a null is a missing value.

use std::{
    collections::BTreeMap,
    fmt,
    fs::File,
    io::{BufRead, BufReader, BufWriter, Seek, Write},
};

use serde::{
    Deserialize, Deserializer,
    de::{MapAccess, Visitor},
};
use serde_json::Value;

use super::{
    Limits,
    arrow::{EXPANSION_ALLOWANCE_BYTES, MAX_EXPANSION_RATIO},
    error::{Location, TableError},
};

/// An incremental NDJSON reader. It must not be used after it has returned an error.
#[derive(Debug)]
pub struct NdJson {
    limits: Limits,
    lines: BufWriter<File>,
    columns: ColumnIndex,
    /// The start of a line whose end has not arrived yet.
    rest: Vec<u8>,
    rows: u64,
    bytes: u64,
}

/// Returns true if the first bytes of a file look like NDJSON.
pub fn is_ndjson(first: &[u8]) -> bool {
    first.strip_prefix(b"{").is_some_and(|rest| rest.trim_ascii_start().starts_with(b"\""))
}

/// The CSV text for null. An empty field would not work in a single-column table, where it is a blank line
/// and is skipped.
const NULL_FIELD: &str = "NA";

/// Approximate number of CSV bytes to yield at a time.
const BUFFER_BYTES: usize = 256 << 10;

impl NdJson {
    /// Creates a reader. `spool` must be an empty file that is open for reading and writing. The caller is
    /// responsible for removing it.
    pub fn new(spool: File, limits: Limits) -> Self {
        Self {
            limits,
            lines: BufWriter::new(spool),
            columns: ColumnIndex::default(),
            rest: Vec::new(),
            rows: 0,
            bytes: 0,
        }
    }

    /// Feeds the next bytes of the file, which may be split anywhere.
    pub fn push(&mut self, bytes: &[u8]) -> Result<(), TableError> {
        let Some(end) = memchr::memrchr(b'\n', bytes) else {
            self.rest.extend_from_slice(bytes);
            return self.check_length(self.rest.len());
        };
        let (lines, rest) = bytes.split_at(end + 1);
        let mut joined = std::mem::take(&mut self.rest);
        joined.extend_from_slice(lines);
        self.rest.extend_from_slice(rest);
        joined.split(|byte| *byte == b'\n').try_for_each(|line| self.push_line(line))
    }

    /// Ends the input and returns an iterator over the equivalent CSV bytes.
    pub fn finish(mut self) -> Result<NdJsonAsCsv, TableError> {
        let last = std::mem::take(&mut self.rest);
        self.push_line(&last)?;
        if self.columns.names.is_empty() {
            return Err(TableError::EmptyFile);
        }
        let columns = self.columns.names.len();
        let max_bytes = self.bytes.saturating_mul(MAX_EXPANSION_RATIO).max(EXPANSION_ALLOWANCE_BYTES);
        if (columns as u64).saturating_mul(self.rows).saturating_mul(NULL_FIELD.len() as u64) > max_bytes {
            return Err(TableError::Sparse { columns, rows: self.rows });
        }
        let mut lines = self.lines.into_inner().map_err(std::io::IntoInnerError::into_error)?;
        lines.rewind()?;
        Ok(NdJsonAsCsv { lines: BufReader::new(lines), columns: self.columns, row: 0, rows: self.rows })
    }

    fn push_line(&mut self, line: &[u8]) -> Result<(), TableError> {
        self.check_length(line.len())?;
        let line = line.trim_ascii();
        if line.is_empty() {
            return Ok(());
        }
        self.rows += 1;
        self.bytes += line.len() as u64;
        let fields = parse(line, self.rows)?.0;
        for (at, (name, value)) in fields.iter().enumerate() {
            if let Value::Array(_) | Value::Object(_) = value {
                return Err(TableError::Nested { place: self.location(Some(name)) });
            }
            if self.columns.find(name, at).is_none() {
                self.columns.add(name);
                if self.columns.names.len() > self.limits.max_columns {
                    return Err(TableError::too_many_columns(self.columns.names.len(), &self.limits));
                }
            }
        }
        let mut names: Vec<&str> = fields.iter().map(|(name, _)| name.as_str()).collect();
        names.sort_unstable();
        if let Some(duplicate) = names.windows(2).find(|pair| pair[0] == pair[1]) {
            let why = "duplicate key".into();
            return Err(TableError::BadLine { place: self.location(Some(duplicate[0])), why });
        }
        self.lines.write_all(line)?;
        Ok(self.lines.write_all(b"\n")?)
    }

    fn location(&self, column: Option<&str>) -> Location {
        Location { row: Some(self.rows), line: None, column: column.map(Into::into) }
    }

    fn check_length(&self, length: usize) -> Result<(), TableError> {
        let max = self.limits.max_record_bytes;
        let place = Location { row: Some(self.rows + 1), ..Location::default() };
        if length > max { Err(TableError::RecordTooLong { place, max }) } else { Ok(()) }
    }
}

/// An iterator over the lines of an [`NdJson`] as CSV bytes, to be fed to an [`Importer`](super::Importer).
#[derive(Debug)]
pub struct NdJsonAsCsv {
    lines: BufReader<File>,
    columns: ColumnIndex,
    /// The number of lines read back from the spool.
    row: u64,
    rows: u64,
}

impl NdJsonAsCsv {
    fn next_buffer(&mut self) -> Result<Vec<u8>, TableError> {
        let mut csv = Vec::new();
        if self.row == 0 {
            self.columns.names.iter().enumerate().for_each(|(at, name)| write_string(name, at, &mut csv));
            csv.push(b'\n');
        }
        let mut line = Vec::new();
        while self.row < self.rows && csv.len() < BUFFER_BYTES {
            self.row += 1;
            line.clear();
            self.lines.read_until(b'\n', &mut line)?;
            write_row(&parse(&line, self.row)?, &self.columns, &mut csv);
        }
        Ok(csv)
    }
}

impl Iterator for NdJsonAsCsv {
    type Item = Result<Vec<u8>, TableError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.row == self.rows {
            return None;
        }
        let buffer = self.next_buffer();
        if buffer.is_err() {
            self.row = self.rows;
        }
        Some(buffer)
    }
}

/// The column names in order of first appearance.
#[derive(Debug, Default)]
struct ColumnIndex {
    names: Vec<String>,
    indices: BTreeMap<String, usize>,
}

impl ColumnIndex {
    /// Returns the index of a column. Lines usually list their keys in the same order, so index `at` is tried
    /// first.
    fn find(&self, name: &str, at: usize) -> Option<usize> {
        let same = self.names.get(at).is_some_and(|known| known == name);
        if same { Some(at) } else { self.indices.get(name).copied() }
    }

    fn add(&mut self, name: &str) {
        self.indices.insert(name.into(), self.names.len());
        self.names.push(name.into());
    }
}

/// A JSON object with its keys in source order.
struct OrderedFields(Vec<(String, Value)>);

impl<'de> Deserialize<'de> for OrderedFields {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct InOrder;

        impl<'de> Visitor<'de> for InOrder {
            type Value = OrderedFields;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }

            fn visit_map<M: MapAccess<'de>>(self, mut map: M) -> Result<OrderedFields, M::Error> {
                let mut fields: Vec<(String, Value)> = Vec::new();
                while let Some(field) = map.next_entry()? {
                    fields.push(field);
                }
                Ok(OrderedFields(fields))
            }
        }

        deserializer.deserialize_map(InOrder)
    }
}

fn parse(line: &[u8], row: u64) -> Result<OrderedFields, TableError> {
    serde_json::from_slice(line).map_err(|error| {
        let place = Location { row: Some(row), ..Location::default() };
        TableError::BadLine { place, why: error.to_string() }
    })
}

/// Appends a row as CSV. Strings are quoted, so that surrounding spaces are preserved and `"NA"` stays a
/// string.
fn write_row(row: &OrderedFields, columns: &ColumnIndex, csv: &mut Vec<u8>) {
    let mut values = vec![&Value::Null; columns.names.len()];
    for (at, (name, value)) in row.0.iter().enumerate() {
        if let Some(column) = columns.find(name, at) {
            values[column] = value;
        }
    }
    for (at, value) in values.into_iter().enumerate() {
        if let Value::String(value) = value {
            write_string(value, at, csv);
            continue;
        }
        if at > 0 {
            csv.push(b',');
        }
        let plain = if value.is_null() { NULL_FIELD.into() } else { value.to_string() };
        csv.extend_from_slice(plain.as_bytes());
    }
    csv.push(b'\n');
}

fn write_string(value: &str, at: usize, csv: &mut Vec<u8>) {
    if at > 0 {
        csv.push(b',');
    }
    csv.push(b'"');
    csv.extend_from_slice(value.replace('"', "\"\"").as_bytes());
    csv.push(b'"');
}

// Names from release 0.1.0, kept for compatibility.

#[doc(hidden)]
#[deprecated(note = "renamed to `NdJsonAsCsv`")]
pub type CsvOfLines = NdJsonAsCsv;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::{Importer, read_rows, write_ndjson};

    fn read(text: &str, read_size: usize) -> Result<arrow_array::RecordBatch, TableError> {
        let mut lines = NdJson::new(tempfile::tempfile()?, Limits::default());
        text.as_bytes().chunks(read_size).try_for_each(|buffer| lines.push(buffer))?;
        let mut importer = Importer::new(tempfile::tempfile()?, Limits::default());
        for buffer in lines.finish()? {
            assert!(importer.push(&buffer?)?.is_empty(), "small tables have one chunk");
        }
        importer.finish()?.next().expect("small tables have one chunk")
    }

    #[test]
    fn few_lines_do_not_become_a_huge_table() {
        let keys: Vec<String> = (0..9000).map(|key| format!("\"{key}\":1")).collect();
        let text = format!("{{{}}}\n{}", keys.join(","), "{}\n".repeat(10_000));
        let error = read(&text, text.len()).unwrap_err();
        assert_eq!(error.code(), "too-sparse", "{error}");
    }

    #[test]
    fn ndjson_matches_the_equivalent_csv() {
        let csv = "id,name,born,weight,ok\n1,\"Tux, the \"\"first\"\"\",2020-01-31,23.5,true\n2,NA,2021-02-01,,false\n";
        let lines = "{\"id\": 1, \"name\": \"Tux, the \\\"first\\\"\", \"born\": \"2020-01-31\", \"weight\": 23.5, \"ok\": true}\r\n\n\
                     {\"name\": null, \"id\": 2, \"ok\": false, \"born\": \"2021-02-01\"}";
        let table = read_rows(csv.as_bytes(), &Limits::default()).unwrap();
        for read_size in [1, 7, 1000] {
            assert_eq!(read(lines, read_size).unwrap(), table);
        }
        let mut out = Vec::new();
        write_ndjson(&table, &mut out);
        assert_eq!(read(std::str::from_utf8(&out).unwrap(), 64).unwrap(), table, "round trip");
        assert!(out.starts_with(b"{\"id\":1,\"name\":\"Tux"), "columns keep their order");
    }

    #[test]
    fn a_row_of_nulls_is_kept() {
        assert_eq!(read("{\"a\": null}\n{\"a\": 1}\n{}\n", 100).unwrap().num_rows(), 3);
    }

    #[test]
    fn bad_lines_report_their_location() {
        let cases = [
            ("{\"a\": 1}\n[1]\n", "bad-line", Some(2)),
            ("{\"a\": 1}\n\n{\"a\": 1\n", "bad-line", Some(2)),
            ("{\"a\": 1, \"a\": 2}", "bad-line", Some(1)),
            ("{\"a\": 1}\n{\"a\": {\"b\": 1}}\n", "nested-value", Some(2)),
            ("\n \n", "empty-file", None),
            ("{}\n", "empty-file", None),
        ];
        for (text, code, row) in cases {
            let error = read(text, 5).unwrap_err();
            assert_eq!((error.code(), error.row()), (code, row), "{text}: {error}");
        }
        let limits = Limits { max_record_bytes: 10, ..Limits::default() };
        let mut lines = NdJson::new(tempfile::tempfile().unwrap(), limits);
        assert_eq!(lines.push(b"{\"a\": 1234567890").unwrap_err().code(), "record-too-long");
    }
}

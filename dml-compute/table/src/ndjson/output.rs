//! Reads the spooled rows back as CSV.

use std::{
    collections::VecDeque,
    io::{self, BufReader, Cursor, Read},
};

use super::{
    columns::OutputColumns,
    rows::{self, NULL_FIELD},
};
use crate::{
    error::TableError,
    notes::{self, Note},
    storage::temporary::TemporaryFile,
};

/// Approximate number of CSV bytes to yield at a time.
const BUFFER_BYTES: usize = 256 << 10;

/// The values that all rows of a file share.
#[derive(Debug, Default)]
pub(super) struct FileConstants {
    /// The number of rows before the file.
    pub(super) start: u64,
    /// Key IDs and CSV texts.
    pub(super) fields: Vec<(usize, Vec<u8>)>,
}

/// An iterator over the rows of an [`NdJson`](super::NdJson) as CSV bytes, to be fed to an
/// [`Importer`](crate::Importer).
#[derive(Debug)]
pub struct NdJsonAsCsv {
    spool: BufReader<Box<dyn TemporaryFile>>,
    columns: OutputColumns,
    current_file: FileConstants,
    later_files: VecDeque<FileConstants>,
    /// The number of rows read back from the spool.
    row: u64,
    rows: u64,
}

impl NdJsonAsCsv {
    pub(super) fn new(
        spool: Box<dyn TemporaryFile>,
        columns: OutputColumns,
        files: Vec<FileConstants>,
        rows: u64,
    ) -> Self {
        Self {
            spool: BufReader::new(spool),
            columns,
            current_file: FileConstants::default(),
            later_files: files.into(),
            row: 0,
            rows,
        }
    }

    /// Returns notes on the layout of the document and on columns that were left out.
    pub fn notes(&self) -> Vec<Note> {
        notes::condense(self.columns.notes.iter().cloned())
    }

    /// Returns the names of all columns, including those that were left out.
    pub(crate) fn source_names(&self) -> &[String] {
        &self.columns.source_names
    }

    /// Returns a reader of the CSV bytes. Its errors wrap a [`TableError`].
    pub(crate) fn into_reader(self) -> impl Read + Send + Sync + std::fmt::Debug {
        JsonCsvReader { buffers: self, current: Cursor::default() }
    }

    fn next_buffer(&mut self) -> Result<Vec<u8>, TableError> {
        let mut csv = Vec::new();
        if self.row == 0 {
            for name in &self.columns.names {
                rows::write_quoted(name, &mut csv);
                csv.push(b',');
            }
            end_line(&mut csv);
        }
        let mut row = Vec::new();
        while self.row < self.rows && csv.len() < BUFFER_BYTES {
            while let Some(file) = self.later_files.pop_front_if(|file| file.start == self.row) {
                self.current_file = file;
            }
            self.row += 1;
            rows::read_row(&mut self.spool, &mut row)?;
            self.write_row(&row, &mut csv);
        }
        Ok(csv)
    }

    fn write_row(&self, row: &[u8], csv: &mut Vec<u8>) {
        let mut texts = vec![NULL_FIELD; self.columns.names.len()];
        let constants = self.current_file.fields.iter().map(|(id, text)| (*id, text.as_slice()));
        // The row's own fields come last, so that they replace constants.
        for (id, text) in constants.chain(rows::fields(row)) {
            if let Some(Some(position)) = self.columns.positions.get(id) {
                texts[*position] = text;
            }
        }
        for text in texts {
            csv.extend_from_slice(text);
            csv.push(b',');
        }
        end_line(csv);
    }
}

/// Replaces the comma after the last field with a line break.
fn end_line(csv: &mut Vec<u8>) {
    csv.pop();
    csv.push(b'\n');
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

/// A separate type, because `Read` and `Iterator` both have methods named `take`, `chain` and `by_ref`.
#[derive(Debug)]
struct JsonCsvReader {
    buffers: NdJsonAsCsv,
    current: Cursor<Vec<u8>>,
}

impl Read for JsonCsvReader {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.current.position() == self.current.get_ref().len() as u64
            && let Some(buffer) = self.buffers.next()
        {
            self.current = Cursor::new(buffer.map_err(io::Error::other)?);
        }
        self.current.read(out)
    }
}

//! Files of predicted rows, in the format that their names indicate.

use std::{
    io::{self, Read, Write},
    path::Path,
};

use dml_compute::table::{
    ALL_COLUMNS, ChunkSpool, InputSignature, Note, OutputFormat, ReadOptions, RowDecoder, TableError,
    TableWriter, cast, exact_types,
};
use dml_net::Problem;
use flate2::{Compression, write::GzEncoder};

use crate::cli::{atomic_file::AtomicFile, error::CliError};

/// Extensions of formats that cannot be written. Any other unknown extension gets CSV.
const UNWRITABLE: [&str; 12] =
    ["xlsm", "xls", "ods", "zip", "zst", "zstd", "bz2", "xz", "tar", "orc", "avro", "pkl"];

/// Returns the extension that names a file's format, and `true` if `.gz` follows it.
fn extension(path: &Path) -> (String, bool) {
    let last = |path: &Path| path.extension().unwrap_or_default().to_string_lossy().to_ascii_lowercase();
    if last(path) == "gz" { (last(&path.with_extension("")), true) } else { (last(path), false) }
}

pub(crate) fn is_workbook(path: &Path) -> bool {
    OutputFormat::from_extension(&extension(path).0) == Some(OutputFormat::Xlsx)
}

/// An output file that appears only once it is complete.
pub(crate) struct TableFile {
    pub(crate) format: OutputFormat,
    sink: Sink,
}

enum Sink {
    Plain(AtomicFile),
    Gzip(Box<GzEncoder<AtomicFile>>),
}

impl TableFile {
    pub(crate) fn create(path: &Path) -> Result<Self, CliError> {
        let (extension, is_gzip) = extension(path);
        if UNWRITABLE.contains(&extension.as_str()) {
            return Err(CliError::usage(format!("cannot write .{extension} files")).hint(
                "use .csv, .tsv, .xlsx, .json, .ndjson, .parquet or .arrow, optionally followed by .gz",
            ));
        }
        let file = AtomicFile::create(path)?;
        Ok(Self {
            format: OutputFormat::from_extension(&extension).unwrap_or(OutputFormat::Csv),
            sink: if is_gzip {
                Sink::Gzip(Box::new(GzEncoder::new(file, Compression::default())))
            } else {
                Sink::Plain(file)
            },
        })
    }

    /// Fails if the format cannot hold this many rows.
    pub(crate) fn check_rows(&self, rows: u64) -> Result<(), CliError> {
        Ok(self.format.check_size(rows, 0).map_err(Problem::from)?)
    }

    /// Writes a table that DML has written in another format. Returns the warnings from reading it.
    pub(crate) fn convert(&mut self, table: impl Read) -> Result<Vec<Note>, CliError> {
        let failed = |error: TableError| CliError::from(Problem::from(error));
        // Without these options, the reader could take the first rows for a title, or a failed last row for a footer.
        let layout = [("header", "true"), ("skip_rows", "0"), ("skip_footer", "0")];
        let options = ReadOptions::from_pairs(layout.into_iter().chain([("keep", ALL_COLUMNS)]));
        // Only a reader for prediction copies columns as they are written.
        let reader = RowDecoder::new(InputSignature::default(), options.map_err(failed)?).reader();
        let mut rows = ChunkSpool::default();
        let mut summary = reader.read(table, &mut rows).map_err(failed)?;
        let columns = exact_types(&mut rows).map_err(failed)?;
        let mut writer = TableWriter::new(self.format);
        for chunk in rows.chunks() {
            let typed = chunk.and_then(|chunk| cast(&chunk, &columns)).map_err(failed)?;
            self.write_all(&writer.write(&typed).map_err(failed)?)?;
        }
        for part in writer.finish_in_parts() {
            self.write_all(&part.map_err(failed)?)?;
        }
        summary.notes.retain(|note| note.warning);
        Ok(summary.notes)
    }

    pub(crate) fn finish(self) -> Result<(), CliError> {
        match self.sink {
            Sink::Plain(file) => file.finish(),
            Sink::Gzip(encoder) => encoder.finish()?.finish(),
        }
    }
}

impl Write for TableFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match &mut self.sink {
            Sink::Plain(file) => file.write(bytes),
            Sink::Gzip(encoder) => encoder.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match &mut self.sink {
            Sink::Plain(file) => file.flush(),
            Sink::Gzip(encoder) => encoder.flush(),
        }
    }
}

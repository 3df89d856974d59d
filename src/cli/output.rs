//! Files of predicted rows, in the format that their names indicate.

use std::{
    io::{self, Write},
    path::Path,
};

use dml_compute::table::OutputFormat;
use flate2::{Compression, write::GzEncoder};

use crate::cli::{atomic_file::AtomicFile, error::CliError};

/// Extensions of formats that cannot be written. Any other unknown extension gets CSV.
const UNWRITABLE: [&str; 13] =
    ["xlsx", "xlsm", "xls", "ods", "zip", "zst", "zstd", "bz2", "xz", "tar", "orc", "avro", "pkl"];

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
        let extension =
            |path: &Path| path.extension().unwrap_or_default().to_string_lossy().to_ascii_lowercase();
        let is_gzip = extension(path) == "gz";
        let extension = if is_gzip { extension(&path.with_extension("")) } else { extension(path) };
        if UNWRITABLE.contains(&extension.as_str()) {
            return Err(CliError::usage(format!("cannot write .{extension} files"))
                .hint("use .csv, .tsv, .json, .ndjson, .parquet or .arrow, optionally followed by .gz"));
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

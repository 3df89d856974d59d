//! Streams predicted rows to a file, to stdout, or into the `results` of a JSON document.

use std::io::{self, BufWriter, Write, stdout};

use dml_compute::table::{ALL_COLUMNS, OutputFormat};
use dml_net::{
    client::table_prediction::{RowSink, TablePredictionError, copy},
    view::{DownloadOptions, PredictOptions, ReadOptions},
};
use indicatif::ProgressBar;
use serde_json::Value as Json;

use crate::cli::{
    args::PredictArgs,
    connect::quote,
    console::{Console, count, counted},
    error::CliError,
    output::{TableFile, is_workbook},
    progress,
};

/// The encoding of predicted rows.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Encoding {
    File(OutputFormat),
    /// A JSON array with one row per line, for `--json`.
    JsonArray,
}

// A workbook implies `--reasons`, which implies all input columns.
impl PredictArgs {
    pub(crate) fn has_reasons(&self) -> bool {
        self.reasons || self.output.file().is_some_and(is_workbook)
    }

    pub(crate) fn download_options(&self) -> DownloadOptions {
        let mut options = self.output.options();
        if self.has_reasons() && options.keep.is_empty() {
            options.keep.push(ALL_COLUMNS.into());
        }
        options
    }

    /// Returns the options that read the table for an output in `format`.
    pub(crate) fn read_options(&self, format: OutputFormat) -> Result<ReadOptions, CliError> {
        let keep = self.download_options().keep;
        let mut options = self.read.options(&keep)?;
        let keeps_all = keep == [ALL_COLUMNS];
        let typed = match format == OutputFormat::Xlsx || keeps_all && format.has_types() {
            true => Some(ALL_COLUMNS),
            // Segments of numbers and dates are ranges.
            false => self.by.as_deref().filter(|_| keeps_all),
        };
        if let Some(column) = typed {
            options.set("keep_typed", column).map_err(|error| CliError::usage(error.to_string()))?;
        }
        Ok(options)
    }
}

/// Names the target in a summary. An imported model may have no name for it.
pub(crate) fn target_name(target: &str) -> &str {
    if target.is_empty() { "the target" } else { target }
}

/// Formats the number of predicted rows, with the number of failed ones if any could fail.
pub(crate) fn predicted_rows(rows: u64, failed: u64, options: &PredictOptions) -> String {
    let predicted = counted(rows - failed, "row");
    if failed == 0 && !options.lets_rows_fail() {
        predicted
    } else {
        format!("{predicted} ({} failed)", count(failed))
    }
}

/// Suggests `--keep` for the column that identifies the rows. `is_present` is false if only the training table is known
/// to have it.
pub(crate) fn suggest_keep(console: &Console, keep: &[String], identifier: Option<&str>, is_present: bool) {
    if let Some(column) = identifier.filter(|_| keep.is_empty() && !console.json) {
        let rows = if is_present { "each row's identifier" } else { "the identifier, if the table has it," };
        console.eprint(&format!("note: to copy {rows} to the output, add --keep {}", quote(column)));
    }
}

/// Returns the format in which [`deliver`] takes the rows.
pub(crate) fn delivered_format(console: &Console, file: Option<&TableFile>) -> OutputFormat {
    file.map_or(if console.json { OutputFormat::NdJson } else { OutputFormat::Csv }, |file| file.format)
}

/// Calls `write` with a writer for `file` or stdout. With `--json`, also prints `metadata`, which must be an object
/// with at least one key.
pub(crate) async fn deliver(
    console: &Console,
    file: Option<TableFile>,
    metadata: &Json,
    write: impl AsyncFnOnce(RowWriter<&mut dyn Write>) -> Result<(), CliError>,
) -> Result<(), CliError> {
    match file {
        Some(mut file) => {
            let encoding = Encoding::File(file.format);
            write(RowWriter::new(&mut file as &mut dyn Write, encoding)).await?;
            file.finish()?;
            if console.json {
                console.show(metadata, String::new)?;
            }
        }
        None if console.json => {
            // Reopen the metadata object and stream the rows into it as `results`.
            let mut out = BufWriter::new(stdout());
            let object = metadata.to_string();
            let open = object.strip_suffix('}').expect("the metadata is a JSON object");
            write!(out, "{open},\"results\":")?;
            write(RowWriter::new(&mut out as &mut dyn Write, Encoding::JsonArray)).await?;
            out.write_all(b"}\n")?;
            out.flush()?;
        }
        None => {
            let mut out = stdout();
            write(RowWriter::new(&mut out as &mut dyn Write, Encoding::File(OutputFormat::Csv))).await?;
        }
    }
    Ok(())
}

/// A writer that passes a file through, or converts NDJSON to a JSON array.
pub(crate) struct RowWriter<W: Write> {
    out: BufWriter<W>,
    encoding: Encoding,
    lines: u64,
    /// True if the previous chunk ended in the middle of a line.
    mid_line: bool,
}

impl<W: Write> RowWriter<W> {
    pub(crate) fn new(out: W, encoding: Encoding) -> Self {
        Self { out: BufWriter::new(out), encoding, lines: 0, mid_line: false }
    }

    fn write_chunk(&mut self, chunk: &[u8]) -> io::Result<()> {
        if self.encoding != Encoding::JsonArray {
            return self.out.write_all(chunk);
        }
        for line in chunk.split_inclusive(|byte| *byte == b'\n') {
            if !self.mid_line {
                self.out.write_all(if self.lines == 0 { b"[\n" } else { b",\n" })?;
                self.lines += 1;
            }
            let text = line.strip_suffix(b"\n");
            self.mid_line = text.is_none();
            self.out.write_all(text.unwrap_or(line))?;
        }
        Ok(())
    }

    /// Writes the whole body of a response, which has the [format](RowSink::format) of this writer.
    pub(crate) async fn copy(mut self, body: axum::body::Body) -> Result<(), CliError> {
        copy(body, &mut self).await?;
        Ok(self.finish()?)
    }

    /// Calls `write` with this writer as its sink, and then finishes the output.
    pub(crate) async fn fill<T>(
        self,
        console: &Console,
        write: impl AsyncFnOnce(&mut dyn RowSink) -> Result<T, TablePredictionError>,
    ) -> Result<T, CliError> {
        let mut sink = ProgressSink { console, out: self, bar: None };
        let result = write(&mut sink).await?;
        sink.bar.iter().for_each(ProgressBar::finish_and_clear);
        sink.out.finish()?;
        Ok(result)
    }

    fn finish(mut self) -> io::Result<()> {
        if self.encoding == Encoding::JsonArray {
            self.out.write_all(if self.lines == 0 { b"[]" } else { b"\n]" })?;
        }
        self.out.flush()
    }
}

impl<W: Write> RowSink for RowWriter<W> {
    fn format(&self) -> OutputFormat {
        match self.encoding {
            Encoding::File(format) => format,
            Encoding::JsonArray => OutputFormat::NdJson,
        }
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.write_chunk(bytes)
    }
}

/// A writer with a bar, which appears only for rows that are predicted while they are written.
struct ProgressSink<'a, W: Write> {
    console: &'a Console,
    out: RowWriter<W>,
    bar: Option<ProgressBar>,
}

impl<W: Write> RowSink for ProgressSink<'_, W> {
    fn format(&self) -> OutputFormat {
        self.out.format()
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        match &self.bar {
            Some(bar) => bar.suspend(|| self.out.write_chunk(bytes)),
            None => self.out.write_chunk(bytes),
        }
    }

    fn set_progress(&mut self, written: u64, rows: u64) {
        self.bar.get_or_insert_with(|| progress::prediction(self.console, rows)).set_position(written);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ndjson_becomes_an_array_for_any_chunk_size() {
        let lines = b"{\"a\":\"1.10\"}\n{\"a\":null}\n";
        for step in [1, 2, 5, 100] {
            let mut out = Vec::new();
            let mut rows = RowWriter::new(&mut out, Encoding::JsonArray);
            lines.chunks(step).for_each(|chunk| rows.write_chunk(chunk).unwrap());
            rows.finish().unwrap();
            assert_eq!(out, b"[\n{\"a\":\"1.10\"},\n{\"a\":null}\n]", "{step}");
        }
    }
}

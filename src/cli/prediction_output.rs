//! Streams predicted rows to a file, to stdout, or into the `results` of a JSON document.

use std::io::{self, BufWriter, Write, stdout};

use dml_compute::table::OutputFormat;
use dml_net::view::PredictOptions;
use http_body_util::BodyExt;
use serde_json::Value as Json;

use crate::cli::{
    args::OutputArgs,
    connect::quote,
    console::{Console, count, counted},
    error::CliError,
    output::TableFile,
};

/// The encoding of predicted rows.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Encoding {
    File(OutputFormat),
    /// A JSON array with one row per line, for `--json`.
    JsonArray,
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
pub(crate) fn suggest_keep(
    console: &Console,
    output: &OutputArgs,
    identifier: Option<&str>,
    is_present: bool,
) {
    if let Some(column) = identifier.filter(|_| output.keep.is_empty() && !console.json) {
        let rows = if is_present { "each row's identifier" } else { "the identifier, if the table has it," };
        console.eprint(&format!("note: to copy {rows} to the output, add --keep {}", quote(column)));
    }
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

    /// Returns the format of the chunks that the writer takes.
    pub(crate) fn format(&self) -> OutputFormat {
        match self.encoding {
            Encoding::File(format) => format,
            Encoding::JsonArray => OutputFormat::NdJson,
        }
    }

    pub(crate) fn write_chunk(&mut self, chunk: &[u8]) -> io::Result<()> {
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

    /// Writes the whole body of a response, which has the [format](Self::format) of this writer.
    pub(crate) async fn copy(mut self, mut body: axum::body::Body) -> Result<(), CliError> {
        while let Some(frame) = body.frame().await {
            let frame = frame
                .map_err(|error| CliError::failed(format!("the result stream was interrupted: {error}")))?;
            if let Ok(chunk) = frame.into_data() {
                self.write_chunk(&chunk)?;
            }
        }
        Ok(self.finish()?)
    }

    pub(crate) fn finish(mut self) -> io::Result<()> {
        if self.encoding == Encoding::JsonArray {
            self.out.write_all(if self.lines == 0 { b"[]" } else { b"\n]" })?;
        }
        self.out.flush()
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

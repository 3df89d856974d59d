//! Downloads a task's output, and summarizes the queries that failed.

use std::{
    io::{Seek, Write, stdout},
    path::{Path, PathBuf},
};

use dml_compute::table::{OutputFormat, TableReader, to_json_rows};
use dml_net::view::{FileQuery, ReadOptions, TaskView};
use http_body_util::BodyExt;
use serde_json::{Map, Value};

use crate::cli::{
    connect::Session,
    console::{count, counted},
    error::CliError,
    output::TableFile,
    transfer,
};

/// The number of failed queries whose reasons are printed.
const SHOWN_FAILURES: usize = 5;

/// The size up to which an output is downloaded only to find those reasons.
const MAX_SEARCHED_BYTES: usize = 8 << 20;

/// The place that an output is written to.
pub(super) enum Destination {
    Stdout,
    File(PathBuf, TableFile),
}

impl Destination {
    /// Opens a file, or stdout if `path` is `-`.
    pub(super) fn open(path: &Path) -> Result<Self, CliError> {
        if path == Path::new("-") {
            return Ok(Self::Stdout);
        }
        Ok(Self::File(path.into(), TableFile::create(path)?))
    }

    /// Returns the format that the file's name stands for.
    pub(super) fn format(&self) -> Option<OutputFormat> {
        match self {
            Self::Stdout => None,
            Self::File(_, file) => Some(file.format),
        }
    }

    /// Fails if the file's name stands for another format than the output's. Any output can become a workbook.
    pub(super) fn check_format(&self, format: OutputFormat) -> Result<(), CliError> {
        if self.format().is_none_or(|named| named == format || named == OutputFormat::Xlsx) {
            return Ok(());
        }
        let name = extension(format);
        Err(CliError::usage(format!("the task's output is in the format {name}, which -o does not match"))
            .hint(format!("use a file name that ends in .{name}")))
    }

    /// Downloads the output of a task that has succeeded. Returns the file's path unless it went to stdout.
    pub(super) async fn write(
        self,
        session: &Session<'_>,
        task: &TaskView,
    ) -> Result<Option<PathBuf>, CliError> {
        let [name] = task.outputs.as_slice() else {
            return Err(CliError::failed(format!("the output consists of {} files", task.outputs.len()))
                .hint("`dml task show` lists them, and `dml file get` downloads each"));
        };
        let format = name.rsplit('.').next().and_then(OutputFormat::from_extension);
        format.into_iter().try_for_each(|format| self.check_format(format))?;
        match self {
            Self::Stdout => download(session, name, &mut stdout()).await.map(|()| None),
            Self::File(path, mut file) if format.is_some_and(|format| format != file.format) => {
                file.check_rows(task.queries)?;
                let mut output = tempfile::tempfile()?;
                download(session, name, &mut output).await?;
                output.rewind()?;
                session.console.notes(&file.convert(output)?);
                file.finish().map(|()| Some(path))
            }
            Self::File(path, mut file) => {
                download(session, name, &mut file).await?;
                file.finish().map(|()| Some(path))
            }
        }
    }
}

/// Returns the file extension of a format. `.arrow` stands for Arrow's file format, and not for its stream format.
pub(super) fn extension(format: OutputFormat) -> &'static str {
    if format == OutputFormat::Arrow { "arrows" } else { format.name() }
}

async fn download(session: &Session<'_>, name: &str, out: &mut impl Write) -> Result<(), CliError> {
    let file = session.client.get_file(name, &FileQuery::default()).await?;
    transfer::download(session.console, name, file.body, (file.bytes, file.digest), out).await
}

/// Returns the count of a task's failed queries, with the first reasons if the output is small.
pub(super) async fn failure_report(session: &Session<'_>, task: &TaskView) -> String {
    if task.queries_failed == 0 {
        return format!("0 of {} failed", counted(task.queries, "query"));
    }
    let mut lines = vec![format!(
        "warning: {} of {} failed; the output's `error` column has the reasons",
        count(task.queries_failed),
        counted(task.queries, "query")
    )];
    let reasons = first_failures(session, task).await.unwrap_or_default();
    lines.extend(reasons.iter().map(|reason| format!("  {reason}")));
    let rest = task.queries_failed.saturating_sub(reasons.len() as u64);
    if !reasons.is_empty() && rest > 0 {
        lines.push(format!("  and {} more", count(rest)));
    }
    lines.join("\n")
}

async fn first_failures(session: &Session<'_>, task: &TaskView) -> Option<Vec<String>> {
    let file = session.client.get_file(task.outputs.first()?, &FileQuery::default()).await.ok()?;
    if file.bytes > MAX_SEARCHED_BYTES as u64 {
        return None;
    }
    let content = file.body.collect().await.ok()?.to_bytes();
    // Without these options, the reader could take the row numbers for an index, or a failed last row for a footer.
    let options = [("keep", "row"), ("skip_footer", "0")].map(|(name, value)| (name, value.to_string()));
    let reader = TableReader::new(ReadOptions::from_pairs(options).ok()?);
    let (table, _) = reader.read_batch(&content[..], 8 * MAX_SEARCHED_BYTES).ok()?;
    let errors = table.column_by_name("error")?;
    let failed_rows = (0..table.num_rows()).filter(|row| errors.is_valid(*row));
    let failed_rows = failed_rows.flat_map(|row| to_json_rows(&table.slice(row, 1)));
    Some(failed_rows.filter_map(|row| describe_failure(&row)).take(SHOWN_FAILURES).collect())
}

/// Formats the file, the row number and the error in a row of the output.
fn describe_failure(row: &Map<String, Value>) -> Option<String> {
    let error = row.get("error")?.as_str()?;
    let file = row.get("file").and_then(Value::as_str).map(String::from);
    let number = row.get("row").and_then(Value::as_u64).map(|number| format!("row {number}"));
    // The error of an unreadable row starts with its number already.
    let number = number.filter(|number| {
        !error.strip_prefix(number.as_str()).is_some_and(|rest| rest.starts_with([' ', ',', ':']))
    });
    let location: Vec<String> = file.into_iter().chain(number).collect();
    Some(if location.is_empty() { error.into() } else { format!("{}: {error}", location.join(", ")) })
}

#[cfg(test)]
mod tests {
    use super::describe_failure;

    #[test]
    fn a_failure_names_its_row_once() {
        for (error, expected) in [("row 4 (line 5): bad", "row 4 (line 5): bad"), ("bad", "row 4: bad")] {
            let row = serde_json::json!({"row": 4, "error": error});
            assert_eq!(describe_failure(row.as_object().unwrap()).unwrap(), expected);
        }
    }
}

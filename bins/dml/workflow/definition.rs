//! Reads and checks definition files, without a cluster.

use std::{
    fs::File,
    io::{self, Read},
    path::Path,
};

use dml_net::{view::DefinitionError, workflows};

use crate::{
    console::{Console, counted},
    error::CliError,
};

/// The most that is read from a file. It exceeds the limit on a definition, which the checker reports.
const MAX_FILE_BYTES: u64 = 1 << 20;

/// The number of characters that are quoted on each side of an error.
const EXCERPT_RADIUS: usize = 70;

/// Returns `true` if an argument stands for a file rather than a stored workflow.
pub(super) fn is_file(argument: &str) -> bool {
    let looks_like_file =
        argument.contains('/') || argument.ends_with(".toml") || argument.ends_with(".json");
    let path = Path::new(argument);
    argument == "-" || looks_like_file || (path.exists() && !path.is_dir())
}

fn read(file: &str) -> Result<String, CliError> {
    let mut bytes = Vec::new();
    let outcome = match file {
        "-" => io::stdin().take(MAX_FILE_BYTES).read_to_end(&mut bytes),
        path => File::open(path).and_then(|opened| opened.take(MAX_FILE_BYTES).read_to_end(&mut bytes)),
    };
    let length = outcome.map_err(|error| CliError::file(Path::new(file), &error))?;
    if length as u64 == MAX_FILE_BYTES {
        return Err(CliError::input(format!("{file} is too large for a workflow definition")));
    }
    let text = String::from_utf8(bytes).map_err(|_| {
        CliError::input(format!("{file} is not UTF-8 text, so it is not a workflow definition"))
    })?;
    Ok(text.strip_prefix('\u{feff}').unwrap_or(&text).into())
}

/// Returns the text of a file, or its errors.
pub(super) fn read_valid(file: &str) -> Result<String, CliError> {
    let source = read(file)?;
    let errors = workflows::check(&source).errors;
    if errors.is_empty() { Ok(source) } else { Err(invalid(file, &source, &errors)) }
}

/// Implements `dml workflow check`.
pub(crate) fn check(console: &Console, file: &str) -> Result<(), CliError> {
    let source = read(file)?;
    let check = workflows::check(&source);
    let Some(definition) = &check.definition else {
        if console.json {
            console.show(&check, String::new)?;
        }
        return Err(invalid(file, &source, &check.errors));
    };
    console.notes(&check.notes);
    console.show(&check, || {
        let mut parts = vec![counted(definition.steps.len() as u64, "step")];
        parts.extend(definition.triggers.iter().cloned());
        format!("{file}: {} is valid: {}", definition.name, parts.join("; "))
    })
}

/// Implements `dml workflow schema`.
pub(crate) fn print_schema(console: &Console) -> Result<(), CliError> {
    let schema = workflows::schema();
    console.show(&schema, || format!("{schema:#}"))
}

fn invalid(file: &str, source: &str, errors: &[DefinitionError]) -> CliError {
    let file = if file == "-" { "<stdin>" } else { file };
    let mut message = format!("{file} has {}", counted(errors.len() as u64, "error"));
    for error in errors {
        message += &format!("\n{file}:{}:{}: {}", error.line, error.column, error.message);
        if let Some(line) = source.lines().nth(error.line.saturating_sub(1)) {
            message += &excerpt(line, error);
        }
    }
    CliError::input(message)
}

/// Quotes the part of a line around an error, with a caret under its column.
fn excerpt(line: &str, error: &DefinitionError) -> String {
    let position = error.column.saturating_sub(1);
    let start = position.saturating_sub(EXCERPT_RADIUS);
    let end = position + EXCERPT_RADIUS;
    let visible = line.chars().take(end).skip(start).map(|c| if c == '\t' { ' ' } else { c });
    let before = if start > 0 { "…" } else { "" };
    let after = if line.chars().count() > end { "…" } else { "" };
    let quoted = format!("{before}{}{after}", visible.collect::<String>());
    let indent = " ".repeat(position - start + before.chars().count());
    format!("\n{:>5} | {quoted}\n      | {indent}^", error.line)
}

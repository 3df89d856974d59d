//! Reads and checks definition files.

use std::{
    fs::File,
    io::{self, Read},
    path::Path,
};

use dml_net::{
    view::{DefinitionError, WorkflowCheck},
    workflows::{self, WorkflowOptions},
};
use serde::Serialize;

use super::code::{self, LocalCode};
use crate::cli::{
    connect::Session,
    console::{Console, counted},
    error::CliError,
};

/// The most that is read from a file. It exceeds the limit on a definition, which the checker reports.
const MAX_FILE_BYTES: u64 = 1 << 20;

/// The start of the comment that precedes each definition in a file with several.
pub(crate) const SEPARATOR: &str = "# --- workflow ";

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

/// Returns the text of a file, or its errors. Stores the code that it names.
pub(super) async fn read_valid(session: &Session<'_>, file: &str) -> Result<String, CliError> {
    let (source, code) = code::resolve(file, &read(file)?)?;
    let errors = workflows::check(&source).errors;
    if !errors.is_empty() {
        return Err(invalid(file, &source, &errors));
    }
    store(session, &code).await?;
    Ok(source)
}

/// Like [`read_valid`], for a file that may have several definitions.
pub(super) async fn read_all_valid(session: &Session<'_>, file: &str) -> Result<Vec<String>, CliError> {
    let (source, code) = read_all(file)?;
    let (texts, checks) = check_all(&source, &WorkflowOptions::default());
    require_valid(file, &source, &checks)?;
    store(session, &code).await?;
    Ok(texts)
}

/// Reads a file that may have several definitions, and packs the code that they name.
fn read_all(file: &str) -> Result<(String, Vec<LocalCode>), CliError> {
    let (source, mut code) = code::resolve(file, &read(file)?)?;
    if workflows::check(&source).errors.is_empty() {
        return Ok((source, code));
    }
    let mut parts = Vec::new();
    for part in source.split(SEPARATOR) {
        // The rest of a separator's line is a comment.
        let (heading, text) =
            if parts.is_empty() { ("", part) } else { part.split_at(part.find('\n').unwrap_or(0)) };
        let (text, more) = code::resolve(file, text)?;
        parts.push(format!("{heading}{text}"));
        code.extend(more);
    }
    Ok((parts.join(SEPARATOR), code))
}

async fn store(session: &Session<'_>, code: &[LocalCode]) -> Result<(), CliError> {
    for each in code {
        each.store(session).await?;
    }
    Ok(())
}

/// Returns the definitions in a file, and their checks. The lines of errors refer to the file.
fn check_all(source: &str, options: &WorkflowOptions) -> (Vec<String>, Vec<WorkflowCheck>) {
    let mut parts = vec![(0, String::new())];
    for (index, line) in source.lines().enumerate() {
        match parts.last_mut() {
            Some((_, text)) if !line.starts_with(SEPARATOR) => text.extend([line, "\n"]),
            Some(_) | None => parts.push((index + 1, String::new())),
        }
    }
    let is_comment = |line: &str| line.trim().is_empty() || line.trim().starts_with('#');
    parts.retain(|(_, text)| !text.lines().all(is_comment));
    // In a file that is valid as a whole, a separator is only a comment or part of a string.
    let whole = workflows::check_with(source, &options.custom);
    if parts.len() < 2 || whole.errors.is_empty() {
        return (vec![source.into()], vec![whole]);
    }
    let checked = parts.into_iter().map(|(offset, text)| {
        let text = format!("{}\n", text.trim_end());
        let mut check = workflows::check_with(&text, &options.custom);
        check.errors.iter_mut().for_each(|error| error.line += offset);
        (text, check)
    });
    checked.unzip()
}

fn require_valid(file: &str, source: &str, checks: &[WorkflowCheck]) -> Result<(), CliError> {
    let errors = Vec::from_iter(checks.iter().flat_map(|check| check.errors.clone()));
    if errors.is_empty() { Ok(()) } else { Err(invalid(file, source, &errors)) }
}

/// Prints a result for each definition of a file. In JSON, several results are an array.
pub(super) fn show_each<T: Serialize>(
    console: &Console,
    results: &[T],
    describe: &dyn Fn(&T) -> String,
) -> Result<(), CliError> {
    let text = || Vec::from_iter(results.iter().map(describe)).join("\n");
    match results {
        [only] => console.show(only, text),
        _ => console.show(&results, text),
    }
}

/// Implements `dml workflow check`, which also checks the arguments of the custom steps in `options`.
pub(crate) fn check(console: &Console, options: &WorkflowOptions, file: &str) -> Result<(), CliError> {
    let (source, _) = read_all(file)?;
    let (_, checks) = check_all(&source, options);
    let validity = require_valid(file, &source, &checks);
    if validity.is_ok() {
        checks.iter().for_each(|check| console.notes(&check.notes));
    }
    if validity.is_ok() || console.json {
        show_each(console, &checks, &|check| {
            let Some(definition) = &check.definition else { return String::new() };
            let mut parts = vec![counted(definition.steps.len() as u64, "step")];
            parts.extend(definition.triggers.iter().cloned());
            format!("{file}: {} is valid: {}", definition.name, parts.join("; "))
        })?;
    }
    validity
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

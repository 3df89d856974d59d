//! Terminal I/O. Results go to stdout and diagnostics to stderr. A closed pipe (`| head`) is not an error.

use std::io::{IsTerminal, Write, stderr, stdin, stdout};

use comfy_table::{Cell, CellAlignment};
use dml_compute::table::Note;
use dml_core::Digest;
pub(crate) use dml_net::protocol::format::{ago, count, counted, number, rate, size, until};

use crate::cli::{
    error::CliError,
    layout::{self, Table},
    remedies,
};

/// The process's standard streams and its output mode.
#[derive(Clone)]
pub(crate) struct Console {
    /// True if results are printed as one JSON document instead of text.
    pub(crate) json: bool,
    /// True if stderr is a terminal that can display progress bars.
    pub(crate) show_progress: bool,
    bold: bool,
    /// True if tables keep all columns, whatever the terminal's width.
    wide: bool,
}

impl Console {
    /// Detects the terminal's capabilities.
    pub(crate) fn new(json: bool) -> Self {
        let color = std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
        let dumb = std::env::var_os("TERM").is_some_and(|term| term == "dumb");
        Self {
            json,
            show_progress: stderr().is_terminal() && !dumb,
            bold: stdout().is_terminal() && color && !dumb,
            wide: false,
        }
    }

    /// Applies `--wide`.
    pub(crate) fn wide(self, wide: bool) -> Self {
        Self { wide, ..self }
    }

    /// Returns a console that draws no progress bars.
    pub(crate) fn without_progress(&self) -> Self {
        Self { show_progress: false, ..*self }
    }

    /// Prints a result to stdout: `document` with `--json`, and `text` otherwise.
    pub(crate) fn show(
        &self,
        document: &impl serde::Serialize,
        text: impl FnOnce() -> String,
    ) -> Result<(), CliError> {
        if !self.json {
            return self.text(&text());
        }
        let json =
            serde_json::to_string_pretty(document).map_err(|error| CliError::failed(error.to_string()))?;
        self.write_line(&sanitize_json(&json))
    }

    /// Returns `true` if the user can be prompted.
    pub(crate) fn can_prompt(&self) -> bool {
        !self.json && self.show_progress && stdin().is_terminal() && stdout().is_terminal()
    }

    /// Returns `true` if a server may print a secret that nobody has asked for. Text outside a terminal is probably a log.
    pub(crate) fn shows_secrets(&self) -> bool {
        self.json || stdout().is_terminal()
    }

    /// Prompts for a line. Returns `None` if the session is not interactive, the line is empty, or the user
    /// presses Ctrl-C.
    pub(crate) async fn prompt(&self, question: &str) -> Option<String> {
        if !self.can_prompt() {
            return None;
        }
        let _ = write!(stderr().lock(), "{question} ");
        let read = tokio::task::spawn_blocking(|| {
            let mut line = String::new();
            stdin().read_line(&mut line).map(|_| line.trim().to_string())
        });
        let line = tokio::select! {
            line = read => line.ok()?.ok()?,
            () = program::signal::interrupted() => return None,
        };
        (!line.is_empty()).then_some(line)
    }

    /// Prints sanitized text to stdout.
    pub(crate) fn text(&self, text: &str) -> Result<(), CliError> {
        self.write_line(&sanitize(text))
    }

    fn write_line(&self, text: &str) -> Result<(), CliError> {
        let mut out = stdout().lock();
        out.write_all(text.as_bytes())?;
        if !text.ends_with('\n') {
            out.write_all(b"\n")?;
        }
        Ok(out.flush()?)
    }

    /// Writes raw bytes to stdout.
    pub(crate) fn bytes(&self, bytes: &[u8]) -> Result<(), CliError> {
        let mut out = stdout().lock();
        out.write_all(bytes)?;
        Ok(out.flush()?)
    }

    /// Prints a diagnostic line to stderr, ignoring write errors.
    pub(crate) fn eprint(&self, text: &str) {
        let _ = writeln!(stderr().lock(), "{}", self.fit_message(text, 0));
    }

    /// Sanitizes a diagnostic. On a terminal, also wraps it, with its further lines starting at the column `indent`.
    pub(crate) fn fit_message(&self, text: &str, indent: usize) -> String {
        let text = sanitize(text);
        // Scripts search a pipe for whole messages, so `COLUMNS` alone does not wrap them.
        if self.json || self.wide || !stderr().is_terminal() {
            return text;
        }
        // The terminal is still there if stdout is redirected.
        let of_stderr = || crossterm::terminal::window_size().ok().map(|size| usize::from(size.columns));
        let Some(width) = terminal_width().or_else(of_stderr).filter(|width| *width > indent) else {
            return text;
        };
        layout::wrap_message(&text, width - indent).replace('\n', &format!("\n{:indent$}", ""))
    }

    /// Prints notes to stderr, one per line.
    pub(crate) fn notes(&self, notes: &[Note]) {
        notes.iter().for_each(|note| self.eprint(&labeled_note(note)));
    }

    /// Returns the width to which tables are fitted, or `None` if they show everything.
    pub(crate) fn width(&self) -> Option<usize> {
        terminal_width().filter(|_| !self.wide)
    }

    /// Creates a table that is no wider than the terminal. Without headings, it is an indented list of fields.
    pub(crate) fn table(&self, headings: &[&str]) -> Table {
        Table::new(headings, self.width(), self.bold)
    }

    /// Wraps prose to the terminal's width.
    pub(crate) fn wrap(&self, text: &str) -> String {
        layout::wrap(text, self.width().unwrap_or(usize::MAX))
    }
}

/// Returns `COLUMNS`, or else the width of the terminal on stdout. A pipe or a file has none.
pub(crate) fn terminal_width() -> Option<usize> {
    let columns = std::env::var("COLUMNS").ok().and_then(|columns| columns.parse().ok());
    // A terminal without a size, such as a script's pseudo-terminal, reports a width of 0.
    let of_terminal = || comfy_table::Table::new().width().map(usize::from);
    columns.or_else(of_terminal).filter(|width| *width > 0)
}

/// Formats a note with its severity, and with the remedies that the running command accepts.
pub(crate) fn labeled_note(note: &Note) -> String {
    let mut note = remedies::COMMAND.note(note);
    if let [column] = &note.columns[..] {
        note.message =
            note.message.replace("--type COLUMN=", &format!("--type {}=", super::shell::quote(column)));
    }
    format!("{}: {note}", if note.warning { "warning" } else { "note" })
}

/// The escape sequences that start and end bold text in table headers.
const BOLD: [&str; 2] = ["\u{1b}[1m", "\u{1b}[0m"];

/// Escapes control characters and bidirectional overrides, except for [`BOLD`]. Names and cell values are
/// untrusted and could otherwise control the terminal or disguise text.
pub(crate) fn sanitize(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for (offset, c) in text.char_indices() {
        if needs_escape(c) && !BOLD.iter().any(|bold| text[offset..].starts_with(bold)) {
            out.extend(c.escape_unicode());
        } else {
            out.push(c);
        }
    }
    out
}

/// Escapes the same characters in JSON. They can occur only inside strings, so the document's value does not
/// change.
pub(crate) fn sanitize_json(json: &str) -> String {
    let escape = |c| if needs_escape(c) { format!("\\u{:04x}", u32::from(c)) } else { c.into() };
    json.chars().map(escape).collect()
}

fn needs_escape(c: char) -> bool {
    let is_bidi_control = matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    is_bidi_control || c.is_control() && c != '\n' && c != '\t'
}

/// Returns a right-aligned cell.
pub(crate) fn right_aligned(text: impl ToString) -> Cell {
    Cell::new(text.to_string()).set_alignment(CellAlignment::Right)
}

/// Formats one indented line for each field that has a value, with the values aligned.
pub(crate) fn field_list<const N: usize>(fields: [(&str, Option<String>); N]) -> String {
    let fields: Vec<_> = fields.into_iter().filter_map(|(name, value)| Some((name, value?))).collect();
    let width = fields.iter().map(|(name, _)| name.len()).max().unwrap_or(0);
    fields.iter().map(|(name, value)| format!("  {name:width$}  {value}")).collect::<Vec<_>>().join("\n")
}

/// Returns a resource's name, or its short ID if it has none.
pub(crate) fn name_or_id(name: Option<&String>, id: &Digest) -> String {
    name.cloned().unwrap_or_else(|| id.short())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped() {
        for (text, expected) in [
            ("\u{1b}[1mname\u{1b}[0m\n a\tü 日本", "\u{1b}[1mname\u{1b}[0m\n a\tü 日本"),
            ("\u{1b}[2J\u{1b}]0;title\u{7}", "\\u{1b}[2J\\u{1b}]0;title\\u{7}"),
            ("a\rb\u{9b}31m\u{7f}", "a\\u{d}b\\u{9b}31m\\u{7f}"),
            ("\u{202e}gnp.exe", "\\u{202e}gnp.exe"),
        ] {
            assert_eq!(sanitize(text), expected);
        }
        let text = "\u{9b}2J\u{202e}ü\n";
        let json = sanitize_json(&serde_json::to_string(text).unwrap());
        assert_eq!(
            (json.as_str(), serde_json::from_str(&json).ok()),
            (r#""\u009b2J\u202eü\n""#, Some(text.to_string()))
        );
    }
}

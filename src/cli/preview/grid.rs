//! Draws the raw lines of a preview, each on one line of the terminal.

use dml_compute::table::{LineRole, PreviewLine, TablePreview};
use unicode_width::{UnicodeWidthChar, UnicodeWidthStr};

use crate::cli::console::{counted, sanitize};

/// Maximum width of a column, if the terminal cannot show all of them whole.
pub(super) const MAX_CELL_WIDTH: usize = 16;

/// The space between two columns.
const GAP: &str = "  ";

/// The width of the longest role.
const ROLE_WIDTH: usize = "skipped".len();

/// Returns the lines with their numbers and roles. Without a `width`, all of their cells are shown.
pub(super) fn render(preview: &TablePreview, width: Option<usize>) -> String {
    let lines = &preview.lines;
    let number_width = lines.last().map_or(0, |line| line.number.to_string().len()).max("line".len());
    let margin = |number: &str, role: &str| format!(" {number:>number_width$}{GAP}{role:ROLE_WIDTH$}{GAP}");
    let available = width.map_or(usize::MAX, |width| width.saturating_sub(margin("", "").len()));
    let widths = column_widths(lines, available);
    let error_line = preview.error.as_ref().and_then(|error| error.line);

    let mut out = vec![margin("line", "read as") + "cells"];
    let mut next_number = 1;
    for line in lines {
        if line.number > next_number {
            out.push(margin("…", ""));
        }
        next_number = line.last_number + 1;
        let role = if error_line == Some(line.number) {
            "ERROR"
        } else if line.role == LineRole::Unknown || line.role == LineRole::Row && line.cells.is_empty() {
            ""
        } else {
            line.role.name()
        };
        let cells = match sole_text(line) {
            Some(text) => clip(text, available),
            None => aligned(&line.cells, &widths),
        };
        out.push(margin(&line.number.to_string(), role) + &cells);
    }
    let columns = lines.iter().map(|line| line.cells.len() + line.more_cells).max().unwrap_or(0);
    if columns > widths.len().max(1) {
        let hidden = counted((columns - widths.len()) as u64, "more column");
        out.push(if width.is_some() { format!("({hidden}, for --wide)") } else { format!("({hidden})") });
    }
    Vec::from_iter(out.iter().map(|line| line.trim_end())).join("\n")
}

/// Returns the text of a line that has only a first cell, as a title has. It may take the whole width.
fn sole_text(line: &PreviewLine) -> Option<&str> {
    let (first, rest) = line.cells.split_first()?;
    rest.iter().all(String::is_empty).then_some(first)
}

/// Returns the widths of the leading columns that fit.
fn column_widths(lines: &[PreviewLine], available: usize) -> Vec<usize> {
    let mut widths = vec![0; lines.iter().map(|line| line.cells.len()).max().unwrap_or(0)];
    for line in lines.iter().filter(|line| sole_text(line).is_none()) {
        for (width, cell) in widths.iter_mut().zip(&line.cells) {
            *width = clip(cell, usize::MAX).width().max(*width);
        }
    }
    let total = |widths: &[usize]| widths.iter().sum::<usize>() + GAP.len() * widths.len().saturating_sub(1);
    while total(&widths) > available {
        match widths.iter_mut().max().filter(|widest| **widest > MAX_CELL_WIDTH) {
            Some(widest) => *widest -= 1,
            None => widths.truncate(widths.len() - 1),
        }
    }
    widths
}

fn aligned(cells: &[String], widths: &[usize]) -> String {
    let padded = cells.iter().zip(widths).map(|(cell, width)| {
        let text = clip(cell, *width);
        let padding = width.saturating_sub(text.width());
        text + &" ".repeat(padding)
    });
    Vec::from_iter(padded).join(GAP)
}

/// Returns a text on one line of at most `width` columns.
pub(super) fn clip(text: &str, width: usize) -> String {
    let text = sanitize(&text.replace(['\r', '\n', '\t'], " "));
    if text.width() <= width {
        return text;
    }
    let mut used = 1;
    let fits = |c: &char| {
        used += c.width().unwrap_or(0);
        used <= width
    };
    text.chars().take_while(fits).chain(['…']).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clipping_counts_display_width_and_escapes_control_characters() {
        assert_eq!(clip("日本語です", 7), "日本語…");
        assert_eq!(clip("a\nb", 3), "a b");
        assert_eq!(clip("\u{1b}[2J", 20), "\\u{1b}[2J");
    }
}

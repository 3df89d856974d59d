//! Removal of the lines below a text table: empty rows, footnotes, and the lines that the user skips.

use std::io::Read;

use super::{
    ReadContext,
    layout::Layout,
    sample::{Sample, SampledRecord, ValueClass, is_typed},
};
use crate::{
    csv::infer::TextSource,
    error::{TableError, Truncated},
    notes::{Note, counted},
};

/// Maximum size of a footer. This much of the input is held back until its end is known.
const MAX_FOOTER_BYTES: usize = 64 << 10;

/// Number of bytes to read at a time.
const READ_BYTES: usize = 1 << 20;

/// Words that introduce a remark, if a colon follows them.
const KEYWORDS: &str = "source|sources|data source|note|notes|footnote|unit|units|updated|last updated|\
     quelle|anmerkung|fuente|fonte|nota|bron";

/// The values of a table's first column, from which a remark below the table must differ.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FirstColumn {
    /// Numbers, dates or booleans.
    Typed,
    Names,
    /// Sentences, or any text in a table without typed values.
    Prose,
}

impl FirstColumn {
    /// Classifies the column by the first rows that have typed values.
    pub(super) fn of(rows: &[&SampledRecord]) -> Self {
        let has_type = |field: &str| is_typed(ValueClass::of(field));
        let data = rows.iter().filter(|row| row.fields.iter().take(8).any(|field| has_type(field)));
        let values: Vec<&str> = data.map(|row| row.fields[0].as_str()).collect();
        if values.is_empty() || values.iter().any(|value| is_sentence(value)) {
            Self::Prose
        } else if values.iter().all(|value| has_type(value)) {
            Self::Typed
        } else {
            Self::Names
        }
    }
}

/// Passes the rows of a table to `consume` in chunks, without the footer.
pub(super) fn read_rows(
    context: &ReadContext,
    layout: &Layout,
    mut body: impl Read,
    mut consume: impl FnMut(&[u8]) -> Result<(), TableError>,
) -> Result<(), TableError> {
    let mut buffer = Vec::new();
    let mut is_whole_body = true;
    while body.by_ref().take(READ_BYTES as u64).read_to_end(&mut buffer)? == READ_BYTES {
        let passed = buffer.len() - MAX_FOOTER_BYTES;
        consume(&buffer[..passed])?;
        buffer.drain(..passed);
        is_whole_body = false;
    }
    let mut tail_start = buffer.len().saturating_sub(MAX_FOOTER_BYTES);
    if tail_start > 0 || !is_whole_body {
        // The first line of the tail may be incomplete.
        tail_start = memchr::memchr(b'\n', &buffer[tail_start..])
            .map_or(buffer.len(), |length| tail_start + length + 1);
    }
    let lines: Vec<&[u8]> = buffer[tail_start..].split_inclusive(|byte| *byte == b'\n').collect();
    let kept = match context.options.skip_footer {
        _ if layout.source == TextSource::Json => lines.len(),
        Some(count) => skip_lines(&lines, count)?,
        None => detect(context, layout, &lines),
    };
    let footer_bytes: usize = lines[kept..].iter().map(|line| line.len()).sum();
    consume(&buffer[..buffer.len() - footer_bytes])
}

/// Returns the number of lines before the last `count`, ignoring blank lines at the end.
fn skip_lines(lines: &[&[u8]], count: u64) -> Result<usize, TableError> {
    let end = lines.iter().rposition(|line| !line.trim_ascii().is_empty()).map_or(0, |last| last + 1);
    let kept = if count == 0 {
        Some(lines.len())
    } else {
        end.checked_sub(usize::try_from(count).unwrap_or(usize::MAX))
    };
    kept.ok_or_else(|| TableError::BadOption {
        why: format!("--skip-footer skips all rows, or more than {} KiB: lower it", MAX_FOOTER_BYTES >> 10),
    })
}

/// Returns the number of lines before the footer.
///
/// A footnote must follow an empty line or be a comment or prose. Otherwise it may be a truncated row, which has to
/// be reported.
fn detect(context: &ReadContext, layout: &Layout, lines: &[&[u8]]) -> usize {
    let width = layout.names.len();
    let mut kept = lines.len();
    let mut empty_rows = 0;
    let mut footnote = None;
    let mut unconfirmed_footnote = None;
    for (at, line) in lines.iter().enumerate().rev() {
        // A line with an odd number of quotes belongs to a value that spans lines.
        if width == 1 || memchr::memchr_iter(b'"', line).count() % 2 == 1 {
            break;
        }
        let record = match Sample::new(line, true, Some(layout.delimiter), context.limits) {
            Ok(sample) => sample.records.into_iter().next(),
            Err(_) => break,
        };
        let is_row = record.as_ref().is_some_and(|record| record.width() == width);
        // Spreadsheets pad a remark to the width of a row. Below numbers or dates, it cannot be a valid one.
        let is_padded_remark = layout.first_column == FirstColumn::Typed
            && record
                .as_ref()
                .is_some_and(|record| record.filled() == 1 && starts_with_keyword(&record.fields[0]));
        match record {
            _ if is_row && !is_padded_remark && context.reader.is_for_prediction() => break,
            Some(record) if record.filled() > 0 => {
                let is_marked = !is_row && is_marked_footnote(&record)
                    || match context.reader.is_for_prediction() {
                        true => starts_with_keyword(&record.fields[0]),
                        false => is_prose(&record, is_row, layout.first_column),
                    };
                let first = &record.fields[0];
                // A single word in the first column is more likely a row whose other values are missing.
                let is_phrase = record.filled() == 1 && first.trim().contains([' ', ':']);
                let is_remark = ValueClass::of(first) == ValueClass::Text && (is_phrase || !is_row);
                if !is_marked && !is_remark {
                    break;
                }
                unconfirmed_footnote = Some(record.fields[0].clone());
                if !is_marked {
                    continue;
                }
            }
            Some(_) => empty_rows += 1,
            None => {}
        }
        footnote = unconfirmed_footnote.take().or(footnote);
        kept = at;
    }
    if let Some(footnote) = footnote {
        let message = format!(
            "skipped {} below the table, with '{}'",
            counted((lines.len() - kept) as u64, "line"),
            Truncated(&footnote)
        );
        let note = Note::warning("skipped-footer", message);
        context.note(note.suggest("; to choose the number, use", "skip_footer", None));
    } else if empty_rows > 0 {
        context.note(Note::info(
            "empty-rows",
            format!("skipped {} at the end", counted(empty_rows, "empty row")),
        ));
    }
    kept
}

/// Returns true for a comment, and for the row count that SQL clients print, such as `(120 rows)`.
fn is_marked_footnote(record: &SampledRecord) -> bool {
    let first = &record.fields[0];
    record.is_comment() || record.width() == 1 && first.starts_with('(') && first.contains(" row")
}

/// Returns true for a remark that cannot be mistaken for a row. `is_row` is set if it has the width of one.
fn is_prose(record: &SampledRecord, is_row: bool, first_column: FirstColumn) -> bool {
    let text = record.fields[0].trim();
    let words = text.split_whitespace().count();
    // In prose, a space follows a comma or a semicolon.
    let is_one_text =
        record.fields[1..].iter().all(|field| field.is_empty() || !is_row && field.starts_with(' '));
    let is_remark = match first_column {
        FirstColumn::Typed => {
            words > 1 && !text.starts_with(|c: char| c.is_ascii_digit()) || is_sentence(text)
        }
        // A name may have a colon, as `Alien: Covenant` does.
        FirstColumn::Names if is_row => is_sentence(&text.replace(':', "")),
        FirstColumn::Names => is_sentence(text) || words > 3,
        FirstColumn::Prose => false,
    };
    let has_values = first_column == FirstColumn::Names
        && record.fields[1..].iter().any(|field| !field.starts_with(' ') && is_typed(ValueClass::of(field)));
    starts_with_keyword(text) && (!is_row || first_column != FirstColumn::Prose && !has_values)
        || is_one_text && is_remark && ValueClass::of(text) == ValueClass::Text
}

fn starts_with_keyword(text: &str) -> bool {
    let is_keyword =
        |word: &str| KEYWORDS.split('|').any(|keyword| word.trim().eq_ignore_ascii_case(keyword));
    text.split_once(':').is_some_and(|(word, _)| is_keyword(word))
}

/// Returns true for text that is unlike even a long name, such as `Saint Vincent and the Grenadines`.
fn is_sentence(text: &str) -> bool {
    let words = text.split_whitespace().count();
    let lowercase = text.split_whitespace().filter(|word| word.starts_with(char::is_lowercase)).count();
    text.contains(": ")
        || words > 1 && text.starts_with(['*', '†', '©'])
        || lowercase > 1 && text.ends_with('.')
        || lowercase > 4
}

//! Rows that omit their empty last values.
//!
//! A short row may instead be truncated, or lack a value in the middle. A column may therefore be omitted only if the
//! first rows show that it is optional.

use super::sample::{Sample, SampledRecord, ValueClass};
use crate::notes::{Note, counted};

/// A line without a delimiter is a remark or a fragment.
const MIN_FIELDS: usize = 2;

/// Maximum number of trailing fields that a row may omit. Adding them takes memory that the row's size does not
/// account for.
pub(super) const MAX_OMITTED_FIELDS: usize = 32;

/// Pads the rows of a sample to the width of its header, if several are short and their values line up with those of
/// a complete row.
pub(super) fn pad(mut sample: Sample) -> Sample {
    let widths = sample.records.iter().filter(|record| !record.is_comment()).map(SampledRecord::width);
    let width = widths.max().unwrap_or(0);
    let is_complete = |record: &SampledRecord| record.width() == width && !record.is_comment();
    let Some(header) = sample.records.iter().position(is_complete) else { return sample };
    let below = &sample.records[header + 1..];
    let is_row = |row: &&SampledRecord| {
        row.width() >= MIN_FIELDS && row.width() + MAX_OMITTED_FIELDS >= width && !row.follows_gap
    };
    let rows = &below[..below.iter().take_while(is_row).count()];
    let (complete, short): (Vec<_>, Vec<_>) = rows.iter().partition(|row| row.width() == width);
    let lines_up = |row: &&SampledRecord| {
        row.fields.iter().enumerate().all(|(column, field)| {
            let class = ValueClass::of(field);
            let fits = |other| other == class || other == ValueClass::Missing;
            class == ValueClass::Missing || complete.iter().any(|row| fits(row.class(column)))
        })
    };
    // If the widest record follows a narrower row, it is a row with too many values.
    let above = sample.records[..header].last().filter(|_| !sample.records[header].follows_gap);
    let follows_row = above.is_some_and(|above| above.width() >= MIN_FIELDS && !above.is_comment());
    let is_table = !complete.is_empty() && rows.len() * 2 > below.len() && !follows_row;
    if short.len() > 1 && is_table && short.iter().all(lines_up) {
        let end = header + 1 + rows.len();
        sample.records[header..end].iter_mut().for_each(|row| row.fields.resize(width, String::new()));
        sample.width = width;
    }
    sample
}

/// Returns the number of fields that a row needs, given the first rows of a table with `width` columns.
pub(super) fn required_fields(rows: &[&SampledRecord], width: usize) -> usize {
    let complete = rows.iter().filter(|row| row.width() == width);
    let filled = complete.map(|row| row.filled_width()).filter(|filled| *filled > 0);
    filled.min().unwrap_or(width).max(MIN_FIELDS).max(width.saturating_sub(MAX_OMITTED_FIELDS))
}

/// Returns the warning for a number of short rows, unless it is zero.
pub(super) fn note(rows: u64) -> Option<Note> {
    (rows > 0).then(|| {
        let message = format!(
            "found {} with fewer values than the header, and read the last columns as missing; if other values \
             are absent, add their delimiters",
            counted(rows, "row")
        );
        Note::warning("short-rows", message)
    })
}

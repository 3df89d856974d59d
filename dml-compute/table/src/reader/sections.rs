//! Removal of the lines that divide a report into sections: headings, and rows of empty fields.
//!
//! A label without values may also be a row that lacks them. Such labels are therefore headings only if one among the first
//! rows evidently is.

use std::borrow::Cow;

use super::{
    ReadContext,
    layout::Layout,
    sample::{Sample, SampledRecord, ValueClass, is_typed, word_count},
};
use crate::{
    error::Truncated,
    notes::{Note, counted},
};

/// Maximum length of a line that is left out.
const MAX_LINE_BYTES: usize = 16 << 10;

/// Maximum number of lines whose position is recorded for a preview.
const MAX_RECORDED_LINES: usize = 10_000;

/// Returns true if the first rows of a report, whose columns have these classes, are evidently divided into sections.
pub(super) fn are_evident(rows: &[&SampledRecord], classes: &[ValueClass], has_title: bool) -> bool {
    let divides = |(at, row): (usize, &&SampledRecord)| {
        let is_set_off = has_title && row.follows_gap
            || row.first_value().ends_with([':', '：'])
            || row.agreement(classes).1 > 0;
        let label = row.first_value();
        let is_in_capitals = word_count(label) > 1 && label.split(' ').next().is_some_and(is_capitals);
        let opens_table = at == 0 && has_title && is_in_capitals && !is_capitals(rows[1].first_value());
        is_label(row, classes) && (is_set_off || opens_table)
    };
    let last = rows.iter().rposition(|row| row.agreement(classes).0 > 1);
    rows[..last.unwrap_or(0)].iter().enumerate().any(divides)
}

fn is_capitals(text: &str) -> bool {
    text.chars().filter(|c| c.is_uppercase()).count() > 2 && !text.contains(char::is_lowercase)
}

/// Returns true if a record has one string, which is not within the values of a row.
fn is_label(record: &SampledRecord, classes: &[ValueClass]) -> bool {
    let column = record.filled_width().saturating_sub(1);
    let is_marker = column > 0 && classes.get(column).is_some_and(|class| is_typed(*class));
    record.filled() == 1 && record.is_all_text() && (!is_marker || record.is_phrase(column))
}

/// Replaces each such line with a blank one, so that later lines keep their numbers.
pub(super) struct SectionFilter<'a> {
    context: &'a ReadContext<'a>,
    layout: &'a Layout,
    /// The start of a line whose end has not arrived yet.
    pending: Vec<u8>,
    /// True if a part of the current record has been passed on.
    is_within_record: bool,
    is_quoted: bool,
    line: u64,
    removed: u64,
    first_heading: Option<String>,
}

impl<'a> SectionFilter<'a> {
    pub(super) fn new(context: &'a ReadContext<'a>, layout: &'a Layout) -> Self {
        Self {
            context,
            layout,
            pending: Vec::new(),
            is_within_record: false,
            is_quoted: false,
            line: layout.start.lines,
            removed: 0,
            first_heading: None,
        }
    }

    /// Returns the text to read for the next bytes of the rows. After the last ones, adds a note.
    pub(super) fn apply<'r>(&mut self, rows: &'r [u8], is_last: bool) -> Cow<'r, [u8]> {
        if !self.layout.has_sections {
            return rows.into();
        }
        let text = [&std::mem::take(&mut self.pending), rows].concat();
        let mut kept = Vec::with_capacity(text.len());
        for line in text.split_inclusive(|byte| *byte == b'\n') {
            let is_complete = line.ends_with(b"\n");
            if !is_complete && !is_last && line.len() <= MAX_LINE_BYTES {
                self.pending = line.to_vec();
                break;
            }
            self.is_quoted ^= memchr::memchr_iter(b'"', line).count() % 2 == 1;
            let is_record = !self.is_within_record && !self.is_quoted && line.len() <= MAX_LINE_BYTES;
            kept.extend_from_slice(if is_record && self.removes(line) { b"\n" } else { line });
            self.is_within_record = self.is_quoted || !is_complete;
            self.line += u64::from(is_complete);
        }
        if is_last && self.removed > 0 {
            self.context.note(self.note());
        }
        kept.into()
    }

    fn note(&self) -> Note {
        let message = format!("skipped {} without values between the rows", counted(self.removed, "line"));
        match &self.first_heading {
            Some(heading) => {
                Note::warning("section-headings", format!("{message}, such as '{}'", Truncated(heading)))
            }
            None => Note::warning("empty-rows", message),
        }
    }

    fn removes(&mut self, line: &[u8]) -> bool {
        let sample = Sample::new(line, true, Some(self.layout.delimiter), self.context.limits);
        let Some(record) = sample.ok().and_then(|mut sample| sample.records.pop()) else { return false };
        if is_label(&record, self.layout.row_shape.classes()) {
            self.first_heading.get_or_insert_with(|| record.first_value().into());
        } else if record.filled() > 0 {
            return false;
        }
        self.removed += 1;
        let headings = &mut self.context.found.borrow_mut().headings;
        headings.extend(Some(self.line).filter(|_| headings.len() < MAX_RECORDED_LINES));
        true
    }
}

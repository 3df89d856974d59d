//! Headers that are more than one row of words: years or dates as names, and groups of columns named in a row above.

use std::collections::BTreeSet;

use super::{Header, HeaderSearch, Resemblance};
use crate::{
    notes::Note,
    reader::sample::{SampledRecord, ValueClass, is_typed},
    values::value,
};

impl HeaderSearch<'_> {
    /// Returns true if a record names its columns by evenly spaced years, or by dates above numbers.
    pub(super) fn names_periods(&self, at: usize) -> bool {
        let fields = &self.records[at].fields;
        let years: Vec<i32> = fields.iter().filter_map(|field| year(field)).collect();
        let steps: BTreeSet<i32> = years.windows(2).map(|pair| pair[1] - pair[0]).collect();
        let are_years = steps.len() == 1 && steps.iter().all(|step| matches!(step.abs(), 1 | 2 | 5 | 10));
        let dates = fields.iter().filter(|field| ValueClass::of(field) == ValueClass::Date);
        (are_years || dates.count() > 1) && self.labels(at).is_some_and(|labels| labels > 1)
    }

    /// Returns the number of a record's values above typed columns, or `None` if one of them could be data.
    pub(super) fn labels(&self, at: usize) -> Option<usize> {
        let below = &self.records[at + 1..];
        let mut labels = 0;
        for (column, (field, class)) in self.records[at].fields.iter().zip(&self.classes).enumerate() {
            let found = ValueClass::of(field);
            if !is_typed(*class) || found == ValueClass::Missing {
                continue;
            }
            let years = below.iter().filter_map(|row| year(row.fields.get(column)?));
            if found == *class && (year(field).is_none() || years.count() * 2 >= below.len()) {
                return None;
            }
            labels += 1;
        }
        Some(labels)
    }

    /// Returns a header of two rows and the index of the first, if the record `at` cannot name the columns alone.
    pub(super) fn two_row_header(&self, at: usize) -> Option<(usize, Header)> {
        if self.context.options.header.is_some() {
            return None;
        }
        let with_next = self.header_pair(at).filter(HeaderPair::needs_lower);
        let pair =
            with_next.or_else(|| self.header_pair(at.checked_sub(1)?).filter(HeaderPair::needs_upper))?;
        let mut cells = pair.names();
        let mut last = pair.first + 1;
        // pandas writes the names of the index in a third row.
        let unnamed = cells.iter().take_while(|cell| cell.is_empty()).count();
        let third = &self.records[last + 1];
        if (1..=unnamed).contains(&third.filled_width()) && third.is_all_text() {
            cells.iter_mut().zip(&third.fields).take(unnamed).for_each(|(cell, name)| cell.clone_from(name));
            last += 1;
        }
        // A model or an option may know the columns by one of the rows. A prediction gives up a row only for names
        // that it needs.
        let selection = self.context.selection();
        let known = |names: &[String]| names.iter().filter(|name| selection.contains(name)).count();
        if known(&cells)
            < known(&self.records[at].fields) + usize::from(self.context.reader.is_for_prediction())
        {
            return None;
        }
        let note = Note::warning("two-row-header", "the column names were joined from two rows");
        self.context.note(note.suggest("; for a header of one row, use", "header", Some("true")));
        Some((pair.first, Header { cells: Some(cells), rows_start: self.records[last].end }))
    }

    /// Returns the records at `first` and below it, if both hold labels and data follows them.
    fn header_pair(&self, first: usize) -> Option<HeaderPair<'_>> {
        let [upper, lower, rows @ ..] = &self.records[first..] else { return None };
        // Amounts such as 1900 and 2150 beside a name of their own are not years.
        let is_row = self.resemblance(&lower.fields) == Resemblance::Data
            && !upper.fields[0].is_empty()
            && !lower.fields[0].is_empty()
            && lower.fields[0] != upper.fields[0]
            && !self.names_periods(first + 1);
        let is_pair = lower.width() == self.sample.width
            && !is_row
            && upper.width() <= lower.width()
            && upper.filled() > 1
            && !upper.is_comment()
            && !upper.fields[0].ends_with(':')
            && !lower.follows_gap
            && self.labels(first + 1)? > 1
            && self.labels(first).is_some()
            && rows.iter().take(2).any(|row| self.resemblance(&row.fields) == Resemblance::Data);
        is_pair.then(|| HeaderPair::new(first, upper, lower))
    }
}

fn year(field: &str) -> Option<i32> {
    value::trim(field).parse().ok().filter(|year| value::date::PLAUSIBLE_YEARS.contains(year))
}

/// Two rows of labels.
struct HeaderPair<'a> {
    /// The index of the upper record.
    first: usize,
    /// Each column's upper label, which extends over the empty cells to its right, and its lower label.
    columns: Vec<(&'a str, &'a str)>,
    /// True if a column after the first upper label has only a lower label of its own.
    has_upper_gap: bool,
}

impl<'a> HeaderPair<'a> {
    fn new(first: usize, upper: &'a SampledRecord, lower: &'a SampledRecord) -> Self {
        let mut pair = Self { first, columns: Vec::new(), has_upper_gap: false };
        let mut open_group = None;
        for (column, name) in lower.fields.iter().enumerate() {
            let mut group = upper.fields.get(column).map_or("", |field| value::trim(field));
            // A cell that is merged over both rows has its value in each.
            let name = if value::trim(name) == group { "" } else { value::trim(name) };
            if !group.is_empty() {
                open_group = Some(if name.is_empty() { "" } else { group });
            } else if let Some(open) = open_group.filter(|_| !name.is_empty()) {
                group = open;
                pair.has_upper_gap = true;
            }
            pair.columns.push((group, name));
        }
        pair
    }

    fn names(&self) -> Vec<String> {
        self.columns.iter().map(|(group, name)| format!("{group} {name}").trim().into()).collect()
    }

    /// Returns the number of upper labels that span several columns.
    fn groups(&self) -> usize {
        let runs = self.columns.chunk_by(|left, right| left.0 == right.0);
        runs.filter(|run| run.len() > 1 && !run[0].0.is_empty()).count()
    }

    fn needs_lower(&self) -> bool {
        self.has_upper_gap || self.groups() > usize::from(!self.columns[0].1.is_empty())
    }

    fn needs_upper(&self) -> bool {
        let mut names = BTreeSet::new();
        let has_duplicates = self.columns.iter().any(|(_, name)| !name.is_empty() && !names.insert(name));
        has_duplicates && self.groups() > 1
            || self.columns.iter().any(|(group, name)| name.is_empty() && !group.is_empty())
    }
}

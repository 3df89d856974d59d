//! Merged cells, whose value applies to every row that they span.

use std::{collections::BTreeMap, ops::Range};

use super::check_memory;
use crate::{
    error::TableError,
    notes::{Note, counted},
};

/// Memory for one merged range, including the parser's copy.
pub(super) const RANGE_BYTES: u64 = 128;

/// The merged ranges of a sheet that is read row by row.
#[derive(Debug, Default)]
pub(super) struct MergedCells {
    /// For the first row and column of each range that has not been reached, its end row and end column.
    pending: BTreeMap<(u64, u64), (u64, u64)>,
    /// For each column with a range that has started, its end row and its CSV field.
    open: BTreeMap<u64, (u64, String)>,
    filled_cells: u64,
    /// The number of ranges that span columns in a row with numbers or dates, unlike a title.
    wide_ranges: u64,
}

impl MergedCells {
    /// Adds a range, which must start below the rows that have been filled.
    pub(super) fn add(&mut self, rows: Range<u64>, columns: Range<u64>) -> Result<(), TableError> {
        self.pending.insert((rows.start, columns.start), (rows.end, columns.end));
        check_memory("its merged cells", self.pending.len() as u64 * RANGE_BYTES)
    }

    /// Adds the values that extend into a run of equal rows. `cells` has the column of each field and its place in
    /// `text`, and stays sorted by column.
    pub(super) fn fill(
        &mut self,
        rows: &Range<u64>,
        cells: &mut Vec<(u64, Range<usize>)>,
        text: &mut String,
    ) {
        let own = cells.len();
        self.open.retain(|column, (end, field)| {
            let is_covered =
                rows.end <= *end && cells[..own].binary_search_by_key(column, |cell| cell.0).is_err();
            if is_covered {
                cells.push((*column, text.len()..text.len() + field.len()));
                text.push_str(field);
                self.filled_cells += rows.end - rows.start;
            }
            is_covered
        });
        let is_data = own > 1 && cells.iter().any(|(_, place)| !text[place.clone()].starts_with('"'));
        for (column, place) in &cells[..own] {
            if let Some((end_row, end_column)) = self.pending.remove(&(rows.start, *column)) {
                self.wide_ranges += u64::from(is_data && end_column > column + 1);
                self.open.insert(*column, (end_row, text[place.clone()].into()));
            }
        }
        cells.sort_by_key(|(column, _)| *column);
    }

    pub(super) fn notes(&self) -> Vec<Note> {
        let mut notes = Vec::new();
        if self.filled_cells > 0 {
            let cells = counted(self.filled_cells, "merged cell");
            notes.push(Note::info("merged-cells", format!("filled {cells} with the value above")));
        }
        if self.wide_ranges > 0 {
            let message = format!(
                "found {} merged across columns, read in the first column only; to fill the others, unmerge the cells",
                counted(self.wide_ranges, "value")
            );
            notes.push(Note::warning("merged-cells", message));
        }
        notes
    }
}

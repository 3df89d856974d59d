//! Tells a cover sheet with remarks from a sheet with a table.

use crate::names::loose_key;

/// Maximum number of rows with values in a cover sheet.
const MAX_ROWS: u64 = 40;

/// Names that announce a cover sheet.
const NAMES: &str = "about|contents|cover|cover page|cover sheet|description|index|info|information|instructions|intro|\
                     introduction|legend|metadata|notes|read me|readme|table of contents|title";

/// Counts of the cells of a sheet.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct SheetShape {
    rows: u64,
    /// The number of rows that have only one cell, with several words.
    remarks: u64,
    cells: u64,
    strings: u64,
}

impl SheetShape {
    /// Counts `count` equal rows with these CSV fields.
    pub(super) fn add<'a>(&mut self, count: u64, fields: impl ExactSizeIterator<Item = &'a str>) {
        let is_alone = fields.len() == 1;
        self.rows += count;
        for field in fields {
            self.cells += count;
            self.strings += count * u64::from(field.starts_with('"'));
            self.remarks += count * u64::from(is_alone && field.contains(' '));
        }
    }

    pub(super) fn is_cover(self, name: &str) -> bool {
        let name = loose_key(name);
        let is_announced = NAMES.split('|').any(|known| known == name);
        let is_prose = self.remarks * 2 >= self.rows;
        // A title above a few pairs such as `Author` and a name.
        let is_form = self.remarks > 0 && self.rows <= 8 && self.cells < self.rows * 2;
        let is_mostly_text = self.strings * 4 >= self.cells * 3;
        self.rows <= MAX_ROWS && (is_prose || is_mostly_text && (is_announced || is_form))
    }

    /// Returns true if this sheet has several columns, and more cells than `cover`.
    pub(super) fn outweighs(self, cover: Self) -> bool {
        self.cells > cover.cells && self.cells > self.rows
    }
}

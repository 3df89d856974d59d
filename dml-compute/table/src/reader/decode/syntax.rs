//! The properties of a file that affect the meaning of its cells.

use serde::{Deserialize, Serialize};

use super::scan::RowFields;
use crate::{
    csv::{block::CsvBlock, infer::TextSource},
    reader::{
        decoder::{Dialect, evident_mark},
        layout::Layout,
    },
    values::value::number::DecimalMark,
};

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Syntax {
    pub(super) dialect: Dialect,
    pub(super) quotes_strings: bool,
    /// The fields that show whether a row has decimal commas, or comes from a download.
    pub(super) comma_fields: Vec<usize>,
}

impl Syntax {
    pub(super) fn new(layout: &Layout) -> Self {
        let dialect = match layout.source {
            TextSource::Csv => Dialect::Delimited((layout.names.len() > 1).then_some(layout.delimiter)),
            TextSource::Spreadsheet => Dialect::Spreadsheet,
            TextSource::Json => Dialect::Json,
        };
        Self { dialect, quotes_strings: layout.quotes_strings, comma_fields: Vec::new() }
    }

    /// Returns the decimal separator that a row evidently has.
    pub(super) fn row_mark(&self, row: RowFields) -> Option<DecimalMark> {
        let marks = self.comma_fields.iter().filter_map(|source| evident_mark(row.field(*source).0));
        marks.max_by_key(|mark| *mark == DecimalMark::Comma)
    }

    pub(super) fn row_marks(&self, block: &CsvBlock) -> Vec<Option<DecimalMark>> {
        (0..block.rows.len()).map(|row| self.row_mark(RowFields::Block(block, row))).collect()
    }
}

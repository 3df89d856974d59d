//! Deprecated names, which forward to their replacements.

use std::io::Read;

use dml_core::ColumnType;

use crate::CsvTable;

#[doc(hidden)]
#[deprecated(since = "0.2.0", note = "renamed to `Location`")]
pub type Place = crate::Location;
#[doc(hidden)]
#[deprecated(since = "0.2.0", note = "renamed to `CsvTable`")]
pub type Typed<R = std::fs::File> = crate::CsvTable<R>;
#[doc(hidden)]
#[deprecated(since = "0.2.0", note = "renamed to `NdJsonAsCsv`")]
pub type CsvOfLines = crate::NdJsonAsCsv;

#[doc(hidden)]
#[deprecated(since = "0.2.0", note = "renamed to `canonical_text`")]
pub fn rewritten(text: &str, among: ColumnType) -> Option<String> {
    crate::canonical_text(text, among)
}

#[doc(hidden)]
#[deprecated(since = "0.2.0", note = "renamed to `format_date`")]
pub fn date_text(days: i64) -> String {
    crate::format_date(days)
}

impl<R: Read> CsvTable<R> {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `reusable_chunks`")]
    pub fn kept(&self) -> usize {
        self.reusable_chunks()
    }
}

//! The cells that may bypass a [`CellDecoder`], because it would read them as written and find nothing new in them.

use dml_core::ColumnType;

use super::{CellDecoder, Dialect};
use crate::values::{
    column::ColumnBuilder,
    value::{self, number::DecimalMark::Point},
};

/// The length of the longest number whose point may separate thousands.
const MAX_AMBIGUOUS_BYTES: usize = "-123.456".len();

/// The kinds of cells besides integers that may bypass a column's decoder. They only grow as it sees more cells.
#[derive(Clone, Copy, Default)]
pub(crate) struct PlainCells {
    /// Numbers such as `1.5`, whose point can only be a decimal separator.
    evident_decimals: bool,
    /// Numbers such as `1.125`.
    ambiguous_decimals: bool,
    /// The length from which a field may go to [`ColumnBuilder::push_canonical`].
    min_canonical_bytes: Option<usize>,
}

impl CellDecoder<'_> {
    /// Returns the builder's type if the vectorized parser may read this column.
    pub(crate) fn plain_numbers(&self, builder: ColumnType) -> Option<ColumnType> {
        let is_number =
            |marker: &String| value::parse_float(marker).or_else(|| self.marker_number(marker)).is_some();
        let is_plain =
            matches!(self.dialect, Dialect::Delimited(_)) && !self.decoder.markers().iter().any(is_number);
        (is_plain && builder.is_numeric()).then_some(builder)
    }

    pub(crate) fn plain_cells(&self) -> PlainCells {
        let evident_decimals = self.has_evident_floats();
        let min_canonical_bytes = match self.column.r#type {
            _ if !matches!(self.dialect, Dialect::Delimited(_)) || !self.decoder.markers().is_empty() => None,
            ColumnType::Integer | ColumnType::Float => evident_decimals.then_some(MAX_AMBIGUOUS_BYTES + 1),
            ColumnType::Text | ColumnType::Boolean => Some(0),
            ColumnType::Date | ColumnType::DateTime => None,
        };
        let ambiguous_decimals =
            self.has_floats() && self.findings.has_ambiguous(Point) && self.always_reads_points();
        PlainCells { evident_decimals, ambiguous_decimals, min_canonical_bytes }
    }
}

impl PlainCells {
    /// Returns true if `number`, which the vectorized parser has read from `field`, is the cell's value.
    #[inline(always)]
    pub(crate) fn has_number<'a>(self, number: f64, field: impl FnOnce() -> &'a str) -> bool {
        // The decoder reads `-0` as an integer, which drops the sign.
        if number.is_nan() || number.to_bits() == (-0.0_f64).to_bits() {
            return false;
        }
        let bytes = field().as_bytes();
        if matches!(bytes, [.., b'.', _, _, _]) && (1.0..1000.0).contains(&number.abs()) {
            return self.ambiguous_decimals;
        }
        self.evident_decimals || !bytes.contains(&b'.')
    }

    /// Appends a field that needs no decoder. Returns false, appending nothing, for any other.
    #[inline(always)]
    pub(crate) fn push_canonical(self, builder: &mut ColumnBuilder, field: &str) -> bool {
        self.min_canonical_bytes.is_some_and(|min| field.len() >= min) && builder.push_canonical(field)
    }
}

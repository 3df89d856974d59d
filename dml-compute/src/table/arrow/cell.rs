//! Bounds-checked access to the values of an Arrow batch.

use std::{collections::BTreeMap, ops::Range};

use dml_core::ColumnType;

use super::{ArrowEncoding, ColumnBuffers, IntegerType, StringDictionary, StringLayout, corrupt, location};
use crate::table::{
    column::{Cell, ColumnBuilder, ConversionError},
    error::TableError,
    value,
};

/// The reason why a value cannot be read.
pub(super) enum CellError {
    Corrupt(&'static str),
    Conversion(ConversionError, String),
}

/// Reads one value of a column.
pub(super) fn read_cell<'a>(
    encoding: ArrowEncoding,
    body: &'a [u8],
    buffers: &ColumnBuffers,
    row: usize,
    dictionaries: &'a BTreeMap<i64, StringDictionary>,
) -> Result<Cell<'a>, CellError> {
    if !buffers.validity.is_empty() && !read_bit(body, &buffers.validity, row)? {
        return Ok(Cell::Missing);
    }
    let float = |number: f64| if number.is_nan() { Cell::Missing } else { Cell::Float(number) };
    Ok(match encoding {
        ArrowEncoding::Integer(width) => Cell::Integer(read_integer(body, &buffers.values, row, width)?),
        ArrowEncoding::Float32 => float(f32::from_le_bytes(read_fixed(body, &buffers.values, row)?).into()),
        ArrowEncoding::Float64 => float(f64::from_le_bytes(read_fixed(body, &buffers.values, row)?)),
        ArrowEncoding::Boolean => Cell::Boolean(read_bit(body, &buffers.values, row)?),
        ArrowEncoding::Text(StringLayout::Views) => Cell::Text(read_string_view(body, buffers, row)?),
        ArrowEncoding::Text(layout) => Cell::Text(read_string(body, buffers, row, layout)?),
        ArrowEncoding::Date32 => {
            Cell::Date(check_date(i32::from_le_bytes(read_fixed(body, &buffers.values, row)?))?)
        }
        ArrowEncoding::Date64 => {
            let ms = check_timestamp(i64::from_le_bytes(read_fixed(body, &buffers.values, row)?))?;
            Cell::Date(value::exact_date(ms).ok_or_else(|| {
                CellError::Conversion(ConversionError::WrongType, format_cell(Cell::DateTime(ms)))
            })?)
        }
        ArrowEncoding::Timestamp { units_per_ms, ms_per_unit } => {
            let count = i64::from_le_bytes(read_fixed(body, &buffers.values, row)?);
            let ms = count.div_euclid(units_per_ms).checked_mul(ms_per_unit);
            Cell::DateTime(check_timestamp(ms.unwrap_or(i64::MAX))?)
        }
        ArrowEncoding::Dictionary { id, width, .. } => {
            let dictionary = dictionaries.get(&id).ok_or(CellError::Corrupt("a dictionary is missing"))?;
            let index = read_integer(body, &buffers.values, row, width)?;
            let index = usize::try_from(index).ok().filter(|index| *index < dictionary.count);
            let index = index.ok_or(CellError::Corrupt("a dictionary index is out of range"))?;
            read_cell(
                ArrowEncoding::Text(dictionary.layout),
                &dictionary.body,
                &dictionary.buffers,
                index,
                dictionaries,
            )?
        }
    })
}

/// Copies a run of values in bulk if they are already in the table's representation and none is missing.
/// Returns false if they must be converted one by one.
pub(super) fn try_copy_run(
    encoding: ArrowEncoding,
    body: &[u8],
    buffers: &ColumnBuffers,
    rows: Range<usize>,
    builder: &mut ColumnBuilder,
) -> bool {
    const BYTES: usize = 8;
    let bits = rows.start / 8..rows.end.div_ceil(8);
    let values = rows.start * BYTES..rows.end * BYTES;
    let part = |buffer: &Range<usize>, part| body.get(buffer.clone()).and_then(|bytes| bytes.get(part));
    // The first and last byte may include bits of neighboring rows. At worst, those force the slow path.
    let all_valid = buffers.validity.is_empty()
        || part(&buffers.validity, bits).is_some_and(|bits| bits.iter().all(|bits| *bits == u8::MAX));
    let Some(values) = part(&buffers.values, values).filter(|_| all_valid) else { return false };
    let (values, _) = values.as_chunks();
    match encoding {
        ArrowEncoding::Float64 => builder.push_floats(values),
        ArrowEncoding::Integer(IntegerType { bytes: BYTES, signed: true }) => builder.push_integers(values),
        ArrowEncoding::Integer(_)
        | ArrowEncoding::Float32
        | ArrowEncoding::Boolean
        | ArrowEncoding::Text(_)
        | ArrowEncoding::Date32
        | ArrowEncoding::Date64
        | ArrowEncoding::Timestamp { .. }
        | ArrowEncoding::Dictionary { .. } => false,
    }
}

const OUT_OF_BOUNDS: CellError = CellError::Corrupt("a value is out of bounds");

fn read_bit(body: &[u8], range: &Range<usize>, row: usize) -> Result<bool, CellError> {
    let byte = body.get(range.start + row / 8).ok_or(OUT_OF_BOUNDS)?;
    Ok(byte >> (row % 8) & 1 == 1)
}

fn read_fixed<const N: usize>(body: &[u8], range: &Range<usize>, row: usize) -> Result<[u8; N], CellError> {
    let bytes = body.get(range.start + row * N..).and_then(|rest| rest.first_chunk());
    bytes.copied().ok_or(OUT_OF_BOUNDS)
}

fn read_integer(body: &[u8], range: &Range<usize>, row: usize, width: IntegerType) -> Result<i64, CellError> {
    Ok(match (width.bytes, width.signed) {
        (1, true) => i8::from_le_bytes(read_fixed(body, range, row)?).into(),
        (1, false) => u8::from_le_bytes(read_fixed(body, range, row)?).into(),
        (2, true) => i16::from_le_bytes(read_fixed(body, range, row)?).into(),
        (2, false) => u16::from_le_bytes(read_fixed(body, range, row)?).into(),
        (4, true) => i32::from_le_bytes(read_fixed(body, range, row)?).into(),
        (4, false) => u32::from_le_bytes(read_fixed(body, range, row)?).into(),
        (_, true) => i64::from_le_bytes(read_fixed(body, range, row)?),
        (_, false) => {
            let number = u64::from_le_bytes(read_fixed(body, range, row)?);
            let fits = i64::try_from(number);
            fits.map_err(|_| CellError::Conversion(ConversionError::OutOfRange, number.to_string()))?
        }
    })
}

fn read_string<'a>(
    body: &'a [u8],
    buffers: &ColumnBuffers,
    row: usize,
    layout: StringLayout,
) -> Result<&'a str, CellError> {
    let end = |at: usize| -> Result<usize, CellError> {
        let offset = match layout == StringLayout::Offsets64 {
            true => i64::from_le_bytes(read_fixed(body, &buffers.values, at)?),
            false => i32::from_le_bytes(read_fixed(body, &buffers.values, at)?).into(),
        };
        usize::try_from(offset).map_err(|_| OUT_OF_BOUNDS)
    };
    utf8(data_slice(body, buffers.data.first(), end(row)?..end(row + 1)?)?)
}

fn read_string_view<'a>(body: &'a [u8], buffers: &ColumnBuffers, row: usize) -> Result<&'a str, CellError> {
    const BYTES: usize = 16;
    const MAX_INLINE_BYTES: usize = 12;
    let at = buffers.values.start + row * BYTES;
    let view: &[u8; BYTES] = body.get(at..).and_then(|rest| rest.first_chunk()).ok_or(OUT_OF_BOUNDS)?;
    let number = |at: usize| {
        let bytes = view[at..].first_chunk().copied().map(i32::from_le_bytes);
        bytes.and_then(|number| usize::try_from(number).ok()).ok_or(OUT_OF_BOUNDS)
    };
    let length = number(0)?;
    if length <= MAX_INLINE_BYTES {
        return utf8(&body[at + 4..][..length]);
    }
    let buffer = number(8)?;
    let start = number(12)?;
    utf8(data_slice(body, buffers.data.get(buffer), start..start + length)?)
}

fn data_slice<'a>(
    body: &'a [u8],
    data: Option<&Range<usize>>,
    range: Range<usize>,
) -> Result<&'a [u8], CellError> {
    data.and_then(|data| body[data.clone()].get(range)).ok_or(OUT_OF_BOUNDS)
}

fn utf8(bytes: &[u8]) -> Result<&str, CellError> {
    std::str::from_utf8(bytes).map_err(|_| CellError::Corrupt("a string is not valid UTF-8"))
}

/// Checks that a date is in the years 0 to 9999.
fn check_date(days: i32) -> Result<i32, CellError> {
    check_timestamp(value::midnight(days)).map(|_| days).map_err(|_| out_of_range(days.into()))
}

/// Checks that a timestamp is in the years 0 to 9999.
fn check_timestamp(ms: i64) -> Result<i64, CellError> {
    value::is_valid_timestamp(ms).then_some(ms).ok_or_else(|| out_of_range(ms))
}

fn out_of_range(number: i64) -> CellError {
    CellError::Conversion(ConversionError::OutOfRange, number.to_string())
}

pub(super) fn format_cell(cell: Cell) -> String {
    let mut text = String::new();
    cell.write(&mut text);
    text
}

impl CellError {
    pub(super) fn error(self, row: u64, column: &str, wanted: ColumnType) -> TableError {
        let place = location(row, Some(column));
        match self {
            Self::Corrupt(why) => corrupt(format!("{place}: {why}")),
            Self::Conversion(error, value) => error.error(place, value, wanted),
        }
    }
}

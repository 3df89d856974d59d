//! One value of a batch: every one is looked up within the bytes that came.

use std::{collections::BTreeMap, ops::Range};

use dml_core::ColumnType;

use super::{ArrowEncoding, ColumnBuffers, IntegerType, StringDictionary, StringLayout, corrupt, location};
use crate::table::{
    column::{Cell, ColumnBuilder, ConversionError},
    error::TableError,
    value,
};

/// Why a value cannot be had.
pub(super) enum CellError {
    Corrupt(&'static str),
    Conversion(ConversionError, String),
}

/// A value of a column.
pub(super) fn read_cell<'a>(
    kind: ArrowEncoding,
    body: &'a [u8],
    buffers: &ColumnBuffers,
    row: usize,
    dictionaries: &'a BTreeMap<i64, StringDictionary>,
) -> Result<Cell<'a>, CellError> {
    if !buffers.validity.is_empty() && !bit(body, &buffers.validity, row)? {
        return Ok(Cell::Missing);
    }
    let float = |number: f64| if number.is_nan() { Cell::Missing } else { Cell::Float(number) };
    Ok(match kind {
        ArrowEncoding::Integer(width) => Cell::Integer(integer(body, &buffers.values, row, width)?),
        ArrowEncoding::Float32 => float(f32::from_le_bytes(fixed(body, &buffers.values, row)?).into()),
        ArrowEncoding::Float64 => float(f64::from_le_bytes(fixed(body, &buffers.values, row)?)),
        ArrowEncoding::Boolean => Cell::Boolean(bit(body, &buffers.values, row)?),
        ArrowEncoding::Text(StringLayout::Views) => Cell::Text(view(body, buffers, row)?),
        ArrowEncoding::Text(form) => Cell::Text(text(body, buffers, row, form)?),
        ArrowEncoding::Date32 => Cell::Date(day(i32::from_le_bytes(fixed(body, &buffers.values, row)?))?),
        ArrowEncoding::Date64 => {
            let ms = instant(i64::from_le_bytes(fixed(body, &buffers.values, row)?))?;
            Cell::Date(value::exact_date(ms).ok_or_else(|| {
                CellError::Conversion(ConversionError::WrongType, format_cell(Cell::DateTime(ms)))
            })?)
        }
        ArrowEncoding::Timestamp { in_ms, of_ms } => {
            let count = i64::from_le_bytes(fixed(body, &buffers.values, row)?);
            let ms = count.div_euclid(in_ms).checked_mul(of_ms);
            Cell::DateTime(instant(ms.unwrap_or(i64::MAX))?)
        }
        ArrowEncoding::Dictionary { id, width, .. } => {
            let texts = dictionaries.get(&id).ok_or(CellError::Corrupt("a dictionary is missing"))?;
            let code = integer(body, &buffers.values, row, width)?;
            let code = usize::try_from(code).ok().filter(|code| *code < texts.count);
            let code = code.ok_or(CellError::Corrupt("a code is not in its dictionary"))?;
            read_cell(ArrowEncoding::Text(texts.form), &texts.body, &texts.buffers, code, dictionaries)?
        }
    })
}

/// Takes values that stand in the file as they do in tables, all of them there; says no if they are to be looked at one
/// by one.
pub(super) fn try_copy_run(
    kind: ArrowEncoding,
    body: &[u8],
    buffers: &ColumnBuffers,
    rows: Range<usize>,
    builder: &mut ColumnBuilder,
) -> bool {
    const BYTES: usize = 8;
    let bits = rows.start / 8..rows.end.div_ceil(8);
    let values = rows.start * BYTES..rows.end * BYTES;
    let part = |buffer: &Range<usize>, part| body.get(buffer.clone()).and_then(|bytes| bytes.get(part));
    // The bits of other rows beside them make no difference but that of time.
    let all_there = buffers.validity.is_empty()
        || part(&buffers.validity, bits).is_some_and(|bits| bits.iter().all(|bits| *bits == u8::MAX));
    let Some(values) = part(&buffers.values, values).filter(|_| all_there) else { return false };
    let (values, _) = values.as_chunks();
    match kind {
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

const BEYOND: CellError = CellError::Corrupt("a value lies beyond its end");

fn bit(body: &[u8], range: &Range<usize>, row: usize) -> Result<bool, CellError> {
    let byte = body.get(range.start + row / 8).ok_or(BEYOND)?;
    Ok(byte >> (row % 8) & 1 == 1)
}

fn fixed<const N: usize>(body: &[u8], range: &Range<usize>, row: usize) -> Result<[u8; N], CellError> {
    let bytes = body.get(range.start + row * N..).and_then(|rest| rest.first_chunk());
    bytes.copied().ok_or(BEYOND)
}

fn integer(body: &[u8], range: &Range<usize>, row: usize, width: IntegerType) -> Result<i64, CellError> {
    Ok(match (width.bytes, width.signed) {
        (1, true) => i8::from_le_bytes(fixed(body, range, row)?).into(),
        (1, false) => u8::from_le_bytes(fixed(body, range, row)?).into(),
        (2, true) => i16::from_le_bytes(fixed(body, range, row)?).into(),
        (2, false) => u16::from_le_bytes(fixed(body, range, row)?).into(),
        (4, true) => i32::from_le_bytes(fixed(body, range, row)?).into(),
        (4, false) => u32::from_le_bytes(fixed(body, range, row)?).into(),
        (_, true) => i64::from_le_bytes(fixed(body, range, row)?),
        (_, false) => {
            let number = u64::from_le_bytes(fixed(body, range, row)?);
            let fits = i64::try_from(number);
            fits.map_err(|_| CellError::Conversion(ConversionError::OutOfRange, number.to_string()))?
        }
    })
}

fn text<'a>(
    body: &'a [u8],
    buffers: &ColumnBuffers,
    row: usize,
    form: StringLayout,
) -> Result<&'a str, CellError> {
    let end = |at: usize| -> Result<usize, CellError> {
        let offset = match form == StringLayout::Offsets64 {
            true => i64::from_le_bytes(fixed(body, &buffers.values, at)?),
            false => i32::from_le_bytes(fixed(body, &buffers.values, at)?).into(),
        };
        usize::try_from(offset).map_err(|_| BEYOND)
    };
    utf8(within(body, buffers.data.first(), end(row)?..end(row + 1)?)?)
}

fn view<'a>(body: &'a [u8], buffers: &ColumnBuffers, row: usize) -> Result<&'a str, CellError> {
    const BYTES: usize = 16;
    const SHORT: usize = 12;
    let at = buffers.values.start + row * BYTES;
    let view: &[u8; BYTES] = body.get(at..).and_then(|rest| rest.first_chunk()).ok_or(BEYOND)?;
    let number = |at: usize| {
        let bytes = view[at..].first_chunk().copied().map(i32::from_le_bytes);
        bytes.and_then(|number| usize::try_from(number).ok()).ok_or(BEYOND)
    };
    let length = number(0)?;
    if length <= SHORT {
        return utf8(&body[at + 4..][..length]);
    }
    let (buffer, start) = (number(8)?, number(12)?);
    utf8(within(body, buffers.data.get(buffer), start..start + length)?)
}

fn within<'a>(
    body: &'a [u8],
    data: Option<&Range<usize>>,
    range: Range<usize>,
) -> Result<&'a [u8], CellError> {
    data.and_then(|data| body[data.clone()].get(range)).ok_or(BEYOND)
}

fn utf8(bytes: &[u8]) -> Result<&str, CellError> {
    std::str::from_utf8(bytes).map_err(|_| CellError::Corrupt("a text is not UTF-8"))
}

/// A day of the years 0 to 9999.
fn day(days: i32) -> Result<i32, CellError> {
    instant(value::midnight(days)).map(|_| days).map_err(|_| beyond_calendar(days.into()))
}

/// A millisecond of the years 0 to 9999.
fn instant(ms: i64) -> Result<i64, CellError> {
    value::is_valid_timestamp(ms).then_some(ms).ok_or_else(|| beyond_calendar(ms))
}

fn beyond_calendar(number: i64) -> CellError {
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
            Self::Conversion(misfit, value) => misfit.error(place, value, wanted),
        }
    }
}

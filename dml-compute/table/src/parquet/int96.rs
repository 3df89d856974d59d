//! Legacy `INT96` timestamps. They are decoded as bytes, because no Arrow unit has both their range and their precision.

use std::sync::Arc;

use arrow_array::{ArrayRef, FixedSizeBinaryArray, Int64Array};

/// Size of a value: eight bytes for the nanoseconds of the day, then four for the Julian day.
pub(super) const WIDTH: i32 = 12;

const JULIAN_DAY_OF_EPOCH: i64 = 2_440_588;
const DAY_MICROS: i64 = 86_400_000_000;

/// Converts to microseconds since 1970. Inexact values are rounded to odd, so they never look like whole milliseconds.
pub(super) fn to_micros(values: &FixedSizeBinaryArray) -> ArrayRef {
    let convert = |bytes: &[u8]| {
        let nanos = i64::from_le_bytes(*bytes.first_chunk()?);
        let days = i64::from(i32::from_le_bytes(*bytes.last_chunk()?)) - JULIAN_DAY_OF_EPOCH;
        let micros = nanos.div_euclid(1000) | i64::from(nanos % 1000 != 0);
        Some(days.saturating_mul(DAY_MICROS).saturating_add(micros))
    };
    Arc::new(values.iter().map(|value| value.and_then(convert)).collect::<Int64Array>())
}

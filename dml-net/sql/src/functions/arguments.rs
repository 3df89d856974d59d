//! Reading and comparing the arguments of functions. An argument of the wrong type is an error.

use std::{borrow::Cow, cmp::Ordering};

use jiff::civil::DateTime;
use rusqlite::{
    functions::Context,
    types::{Value, ValueRef},
};

use super::{Outcome, math::number};
use crate::time::parse_instant;

pub(super) fn is_null(call: &Context<'_>, index: usize) -> bool {
    matches!(call.get_raw(index), ValueRef::Null)
}

pub(super) fn has_null(call: &Context<'_>) -> bool {
    (0..call.len()).any(|index| is_null(call, index))
}

pub(super) fn owned(call: &Context<'_>, index: usize) -> Outcome {
    Value::try_from(call.get_raw(index)).map_err(|_| unexpected(call, index, "valid UTF-8"))
}

/// Returns a string, or the digits of a number.
pub(super) fn text<'a>(call: &'a Context<'_>, index: usize) -> Cow<'a, str> {
    match call.get_raw(index) {
        ValueRef::Text(bytes) | ValueRef::Blob(bytes) => String::from_utf8_lossy(bytes),
        ValueRef::Integer(value) => value.to_string().into(),
        ValueRef::Real(value) => format!("{value:?}").into(),
        ValueRef::Null => "".into(),
    }
}

pub(super) fn float(call: &Context<'_>, index: usize) -> Outcome<f64> {
    number(call, index).ok_or_else(|| unexpected(call, index, "a number"))
}

pub(super) fn integer(call: &Context<'_>, index: usize) -> Outcome<i64> {
    let whole = number(call, index).filter(|value| value.fract() == 0.0);
    whole.map(|value| value as i64).ok_or_else(|| unexpected(call, index, "an integer"))
}

pub(super) fn instant(call: &Context<'_>, index: usize) -> Outcome<DateTime> {
    let parsed = call.get_raw(index).as_str().ok().and_then(parse_instant);
    parsed.ok_or_else(|| unexpected(call, index, "a date or a datetime (see strptime and to_timestamp)"))
}

pub(super) fn unexpected(call: &Context<'_>, index: usize, expected: &str) -> String {
    format!("argument {} must be {expected}, not '{:.40}'", index + 1, text(call, index))
}

/// Compares values as `ORDER BY` does: null, numbers, strings, blobs.
pub(super) fn compare(left: &Value, right: &Value) -> Ordering {
    sort_key(left).partial_cmp(&sort_key(right)).expect("SQLite has no NaN")
}

fn sort_key(value: &Value) -> (u8, f64, i64, &[u8]) {
    match value {
        Value::Null => (0, 0.0, 0, &[]),
        // The integer separates large values that round to the same float.
        Value::Integer(integer) => (1, *integer as f64, *integer, &[]),
        Value::Real(real) => (1, *real, *real as i64, &[]),
        Value::Text(text) => (2, 0.0, 0, text.as_bytes()),
        Value::Blob(bytes) => (3, 0.0, 0, bytes.as_slice()),
    }
}

//! Mathematical functions. They use `libm`, so their results are bit-identical on every platform.

use rusqlite::{Connection, functions::Context, types::ValueRef};

use super::PURE;

type Unary = fn(f64) -> f64;
type Binary = fn(f64, f64) -> f64;

const UNARY: [(&str, Unary); 21] = [
    ("ln", libm::log),
    ("log", libm::log10),
    ("log10", libm::log10),
    ("log2", libm::log2),
    ("log1p", libm::log1p),
    ("exp", libm::exp),
    ("sqrt", libm::sqrt),
    ("cbrt", libm::cbrt),
    ("floor", libm::floor),
    ("ceil", libm::ceil),
    ("ceiling", libm::ceil),
    ("trunc", libm::trunc),
    ("sin", libm::sin),
    ("cos", libm::cos),
    ("tan", libm::tan),
    ("asin", libm::asin),
    ("acos", libm::acos),
    ("atan", libm::atan),
    ("tanh", libm::tanh),
    ("radians", f64::to_radians),
    ("degrees", f64::to_degrees),
];

const BINARY: [(&str, Binary); 5] = [
    ("pow", libm::pow),
    ("power", libm::pow),
    ("mod", libm::fmod),
    ("atan2", libm::atan2),
    ("log", |base, value| libm::log(value) / libm::log(base)),
];

pub(super) fn register(connection: &Connection) -> rusqlite::Result<()> {
    connection.create_scalar_function("pi", 0, PURE, |_| Ok(std::f64::consts::PI))?;
    for (name, function) in UNARY {
        connection
            .create_scalar_function(name, 1, PURE, move |call| Ok(finite(number(call, 0).map(function))))?;
    }
    for (name, function) in BINARY {
        connection.create_scalar_function(name, 2, PURE, move |call| {
            Ok(finite(number(call, 0).zip(number(call, 1)).map(|(left, right)| function(left, right))))
        })?;
    }
    Ok(())
}

/// Returns an argument as a number. As in SQLite's own functions, anything else counts as `NULL`.
pub(super) fn number(call: &Context<'_>, index: usize) -> Option<f64> {
    match call.get_raw(index) {
        ValueRef::Integer(value) => Some(value as f64),
        ValueRef::Real(value) => Some(value),
        ValueRef::Text(text) => finite(std::str::from_utf8(text).ok()?.trim().parse().ok()),
        ValueRef::Null | ValueRef::Blob(_) => None,
    }
}

pub(super) fn finite(value: Option<f64>) -> Option<f64> {
    value.filter(|value| value.is_finite())
}

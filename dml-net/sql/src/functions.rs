//! Mathematical functions and aggregates. They use `libm`, so their results are bit-identical on every platform.

use rusqlite::{
    Connection,
    functions::{Aggregate, Context, FunctionFlags, WindowAggregate},
    types::ValueRef,
};

pub(super) const PURE: FunctionFlags = FunctionFlags::SQLITE_UTF8.union(FunctionFlags::SQLITE_DETERMINISTIC);

type Unary = fn(f64) -> f64;
type Binary = fn(f64, f64) -> f64;

const UNARY: [(&str, Unary); 20] = [
    ("ln", libm::log),
    ("log", libm::log10),
    ("log10", libm::log10),
    ("log2", libm::log2),
    ("log1p", libm::log1p),
    ("exp", libm::exp),
    ("sqrt", libm::sqrt),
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

const DISPERSIONS: [(&str, Dispersion); 6] = [
    ("stddev", Dispersion { correction: 1.0, is_root: true }),
    ("stddev_samp", Dispersion { correction: 1.0, is_root: true }),
    ("stddev_pop", Dispersion { correction: 0.0, is_root: true }),
    ("variance", Dispersion { correction: 1.0, is_root: false }),
    ("var_samp", Dispersion { correction: 1.0, is_root: false }),
    ("var_pop", Dispersion { correction: 0.0, is_root: false }),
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
    for (name, dispersion) in DISPERSIONS {
        connection.create_window_function(name, 1, PURE, dispersion)?;
    }
    Ok(())
}

/// Returns an argument as a number. As in SQLite's own functions, anything else counts as `NULL`.
fn number(call: &Context<'_>, index: usize) -> Option<f64> {
    match call.get_raw(index) {
        ValueRef::Integer(value) => Some(value as f64),
        ValueRef::Real(value) => Some(value),
        ValueRef::Text(text) => finite(std::str::from_utf8(text).ok()?.trim().parse().ok()),
        ValueRef::Null | ValueRef::Blob(_) => None,
    }
}

fn finite(value: Option<f64>) -> Option<f64> {
    value.filter(|value| value.is_finite())
}

/// The variance or the standard deviation, by Welford's (1962) method.
struct Dispersion {
    /// The amount subtracted from the count in the denominator: 1 for a sample, 0 for a population.
    correction: f64,
    is_root: bool,
}

#[derive(Default)]
struct Moments {
    count: f64,
    mean: f64,
    squared_deviations: f64,
}

impl Moments {
    /// Adds the argument with a weight of 1, or removes it with a weight of -1.
    fn update(&mut self, call: &Context<'_>, weight: f64) {
        let Some(value) = number(call, 0) else { return };
        self.count += weight;
        if self.count == 0.0 {
            *self = Self::default();
            return;
        }
        let deviation = value - self.mean;
        self.mean += weight * deviation / self.count;
        self.squared_deviations += weight * deviation * (value - self.mean);
    }
}

impl Aggregate<Moments, Option<f64>> for Dispersion {
    fn init(&self, _: &mut Context<'_>) -> rusqlite::Result<Moments> {
        Ok(Moments::default())
    }

    fn step(&self, call: &mut Context<'_>, moments: &mut Moments) -> rusqlite::Result<()> {
        moments.update(call, 1.0);
        Ok(())
    }

    fn finalize(&self, _: &mut Context<'_>, mut moments: Option<Moments>) -> rusqlite::Result<Option<f64>> {
        self.value(moments.as_mut())
    }
}

impl WindowAggregate<Moments, Option<f64>> for Dispersion {
    fn value(&self, moments: Option<&mut Moments>) -> rusqlite::Result<Option<f64>> {
        let Some(moments) = moments.filter(|moments| moments.count > self.correction) else {
            return Ok(None);
        };
        // Removing values can leave a negative rounding error.
        let variance = moments.squared_deviations.max(0.0) / (moments.count - self.correction);
        Ok(finite(Some(if self.is_root { libm::sqrt(variance) } else { variance })))
    }

    fn inverse(&self, call: &mut Context<'_>, moments: &mut Moments) -> rusqlite::Result<()> {
        moments.update(call, -1.0);
        Ok(())
    }
}

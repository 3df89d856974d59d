//! Detecting division by zero, domain errors, rounding errors and integer overflow while a query runs.
//!
//! The expressions at risk are wrapped in a function that returns its argument. Unlike a probe, this needs no scan, and
//! sees exactly the values that pass the query's joins, aggregates and conditions.

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    ops::Range,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
};

use dml_compute::table::Note;
use rusqlite::{Connection, types::Value};

use crate::functions::PURE;

const FUNCTION: &str = "dml_monitor";

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Hazard {
    ZeroDivisor,
    Overflow,
    LogDomain,
    Log1pDomain,
    SqrtDomain,
    ArcDomain,
    ExpDomain,
    /// A base and an exponent without a finite power.
    Power,
    /// Two numbers that differ only by a rounding error.
    NearTie,
    NearInteger,
    /// A number that a rounding error keeps from being rounded up to this many digits.
    BelowHalf(u8),
}

fn as_number(value: &Value) -> Option<f64> {
    match value {
        Value::Integer(number) => Some(*number as f64),
        Value::Real(number) => Some(*number),
        Value::Text(text) => text.trim().parse().ok(),
        Value::Null | Value::Blob(_) => None,
    }
}

fn is_near(left: f64, right: f64) -> bool {
    left != right && (left - right).abs() < 1e-14 * right.abs().max(1.0)
}

impl Hazard {
    fn occurs_in(self, value: &Value) -> bool {
        as_number(value).is_some_and(|number| match self {
            Self::Overflow => matches!(value, Value::Real(_)),
            Self::ZeroDivisor => number == 0.0,
            Self::LogDomain => number <= 0.0,
            Self::Log1pDomain => number <= -1.0,
            Self::SqrtDomain => number < 0.0,
            Self::ArcDomain => number.abs() > 1.0,
            Self::ExpDomain => libm::exp(number).is_infinite(),
            Self::NearInteger => is_near(number, number.round()),
            Self::BelowHalf(digits) => {
                let scale = 10_f64.powi(digits.into());
                let half = (number.abs() * scale).floor() + 0.5;
                let excess = libm::fma(number.abs(), scale, -half);
                half < 1e12 && excess < 0.0 && excess > -1e-14 * half
            }
            Self::Power | Self::NearTie => false,
        })
    }
}

/// The expressions of one query that are monitored.
#[derive(Default)]
pub(super) struct Monitor {
    /// The bytes of each expression in the query, and twice the index of its check, plus 1 for a second operand.
    extents: Vec<(Range<usize>, usize)>,
    checks: Vec<Arc<Check>>,
}

struct Check {
    hazard: Hazard,
    warning: Note,
    has_occurred: AtomicBool,
    operands: Mutex<Operands>,
}

/// The latest values of two operands. SQLite may evaluate a constant one only once.
#[derive(Default)]
struct Operands {
    values: [Option<f64>; 2],
    is_first_newer: bool,
}

impl Operands {
    fn has_no_power(&self) -> bool {
        matches!(self.values, [Some(base), Some(exponent)] if !libm::pow(base, exponent).is_finite())
    }
}

impl Check {
    /// Returns `true` if this value of the operand at `position` shows the hazard.
    fn observe(&self, position: usize, value: &Value) -> bool {
        if !matches!(self.hazard, Hazard::Power | Hazard::NearTie) {
            return self.hazard.occurs_in(value);
        }
        let mut operands = self.operands.lock().expect("lock poisoned");
        // Two bases in a row show that the exponent is constant. Otherwise a base waits for its own exponent.
        let was_undefined = self.hazard == Hazard::Power
            && position == 0
            && operands.is_first_newer
            && operands.has_no_power();
        operands.values[position] = as_number(value);
        operands.is_first_newer = position == 0;
        if self.hazard == Hazard::Power {
            return was_undefined || position == 1 && operands.has_no_power();
        }
        matches!(operands.values, [Some(left), Some(right)] if is_near(left, right))
    }

    fn is_confirmed(&self) -> bool {
        self.has_occurred.load(Ordering::Relaxed)
            || self.hazard == Hazard::Power && self.operands.lock().expect("lock poisoned").has_no_power()
    }
}

impl Monitor {
    /// Adds a check of one or two operands.
    pub(super) fn add(
        &mut self,
        operands: impl IntoIterator<Item = Range<usize>>,
        hazard: Hazard,
        warning: Note,
    ) {
        // Equal expressions stay equal, so SQLite still shares their windows and aggregates.
        let known = self.checks.iter().position(|check| check.warning == warning);
        let first = 2 * known.unwrap_or(self.checks.len());
        for operand in operands.into_iter().zip(first..) {
            if !self.extents.contains(&operand) {
                self.extents.push(operand);
            }
        }
        if known.is_none() {
            self.checks.push(Arc::new(Check {
                hazard,
                warning,
                has_occurred: AtomicBool::new(false),
                operands: Mutex::default(),
            }));
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.extents.is_empty()
    }

    /// Adds the calls to the text that is inserted at each offset of the query.
    pub(super) fn instrument(&self, insertions: &mut BTreeMap<usize, String>) {
        let mut extents = self.extents.clone();
        // Of two calls that end together, the inner one closes first.
        extents.sort_by_key(|(extent, _)| Reverse(extent.start));
        for (extent, index) in extents {
            insertions.entry(extent.start).or_default().insert_str(0, &format!(" {FUNCTION}("));
            insertions.entry(extent.end).or_default().extend([", ", index.to_string().as_str(), ") "]);
        }
    }

    pub(super) fn register(&self, connection: &Connection) -> rusqlite::Result<()> {
        let checks = self.checks.clone();
        connection.create_scalar_function(FUNCTION, 2, PURE, move |call| {
            let value: Value = call.get(0)?;
            let index: u32 = call.get(1)?;
            if let Some(check) =
                checks.get(index as usize / 2).filter(|check| check.observe(index as usize % 2, &value))
            {
                check.has_occurred.store(true, Ordering::Relaxed);
            }
            Ok(value)
        })
    }

    /// Returns the warnings for what has occurred so far.
    pub(super) fn warnings(&self) -> impl Iterator<Item = Note> {
        let occurred = self.checks.iter().filter(|check| check.is_confirmed());
        occurred.map(|check| check.warning.clone())
    }
}

//! Detecting division by zero, domain errors and integer overflow while a query runs.
//!
//! The expressions at risk are wrapped in a function that returns its argument. Unlike a probe, this needs no scan, and
//! sees exactly the values that pass the query's joins, aggregates and conditions.

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    ops::Range,
    sync::{
        Arc,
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
}

impl Hazard {
    fn occurs_in(self, value: &Value) -> bool {
        let number: Option<f64> = match value {
            Value::Integer(number) => Some(*number as f64),
            Value::Real(number) => Some(*number),
            Value::Text(text) => text.trim().parse().ok(),
            Value::Null | Value::Blob(_) => None,
        };
        number.is_some_and(|number| match self {
            Self::Overflow => matches!(value, Value::Real(_)),
            Self::ZeroDivisor => number == 0.0,
            Self::LogDomain => number <= 0.0,
            Self::Log1pDomain => number <= -1.0,
            Self::SqrtDomain => number < 0.0,
            Self::ArcDomain => number.abs() > 1.0,
        })
    }
}

/// The expressions of one query that are monitored.
#[derive(Default)]
pub(super) struct Monitor {
    /// The bytes of each expression in the query, and the index of its check.
    extents: Vec<(Range<usize>, usize)>,
    checks: Vec<Arc<Check>>,
}

struct Check {
    hazard: Hazard,
    warning: Note,
    has_occurred: AtomicBool,
}

impl Monitor {
    pub(super) fn add(&mut self, extent: Range<usize>, hazard: Hazard, warning: Note) {
        // Equal expressions stay equal, so SQLite still shares their windows and aggregates.
        let known = self.checks.iter().position(|check| check.warning == warning);
        self.extents.push((extent, known.unwrap_or(self.checks.len())));
        if known.is_none() {
            self.checks.push(Arc::new(Check { hazard, warning, has_occurred: AtomicBool::new(false) }));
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
            insertions.entry(extent.start).or_default().extend([" ", FUNCTION, "("]);
            insertions.entry(extent.end).or_default().extend([", ", index.to_string().as_str(), ") "]);
        }
    }

    pub(super) fn register(&self, connection: &Connection) -> rusqlite::Result<()> {
        let checks = self.checks.clone();
        connection.create_scalar_function(FUNCTION, 2, PURE, move |call| {
            let value: Value = call.get(0)?;
            let index: u32 = call.get(1)?;
            if let Some(check) = checks.get(index as usize).filter(|check| check.hazard.occurs_in(&value)) {
                check.has_occurred.store(true, Ordering::Relaxed);
            }
            Ok(value)
        })
    }

    /// Returns the warnings for what has occurred so far.
    pub(super) fn warnings(&self) -> impl Iterator<Item = Note> {
        let occurred = self.checks.iter().filter(|check| check.has_occurred.load(Ordering::Relaxed));
        occurred.map(|check| check.warning.clone())
    }
}

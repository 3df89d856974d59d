//! Workflows: graphs of steps that run on a schedule, on an event or on request.
//!
//! Steps have side effects, so unlike jobs they cannot be computed twice and merged. The [ledger](crate::ledger) holds
//! each [`Definition`] and [`Run`], and decides which attempt at a step counts. The [`Scheduler`] runs on the ledger's
//! leader and has only soft state: it grants attempts to workers, detects lost ones, and proposes scheduled runs.

mod advance;
mod coverage;
mod definition;
mod expression;
mod message;
mod obstacle;
mod parameter;
mod run;
mod schedule;
mod scheduler;
mod shares;
#[doc(hidden)]
pub mod template;

pub use advance::{AttemptEnd, MAX_ERROR_BYTES, MAX_ITEMS, MAX_OUTPUT_BYTES};
pub use coverage::Coverage;
pub use definition::{
    Definition, DriftTrigger, FanOut, MAX_SOURCE_BYTES, MAX_STEPS, Overlap, QualityTrigger, RunTrigger,
    StepDefinition, Triggers,
};
pub use expression::{Expression, ExpressionError, Type};
pub use message::{Assignment, AttemptId, AttemptReport, Claim, DriftWatch, Grant, StopReason};
#[doc(hidden)]
pub use obstacle::Obstacle;
pub use parameter::{MAX_INPUT_BYTES, Parameter, ParameterError, ParameterType, resolve_parameters};
pub use run::{
    Attempt, AttemptLog, Cause, ItemRun, MAX_INLINE_LOG_BYTES, Run, RunRequest, RunState, StepRun, StepState,
};
pub use schedule::{Calendar, CatchUp, Interval, Schedule};
pub(crate) use schedule::{GRACE_MS, MAX_SKEW_MS};
pub use scheduler::{LEASE, Scheduler, Ticket};

use serde_json::Value;

/// Returns the estimated memory of a JSON value in bytes.
pub(crate) fn value_bytes(value: &Value) -> u64 {
    32 + match value {
        Value::Null | Value::Bool(_) | Value::Number(_) => 0,
        Value::String(text) => text.len() as u64,
        Value::Array(items) => items.iter().map(value_bytes).sum(),
        Value::Object(fields) => fields_bytes(fields),
    }
}

pub(crate) fn fields_bytes<'a>(
    fields: impl IntoIterator<Item = (&'a alloc::string::String, &'a Value)>,
) -> u64 {
    fields.into_iter().map(|(name, value)| 32 + name.len() as u64 + value_bytes(value)).sum()
}

/// The deepest nesting of a stored JSON value. Snapshots add levels of their own, and JSON parsers limit the total.
pub const MAX_NESTING: usize = 32;

/// Returns the number of levels of arrays and objects in a JSON value.
pub fn nesting(value: &Value) -> usize {
    match value {
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => 0,
        Value::Array(items) => 1 + items.iter().map(nesting).max().unwrap_or(0),
        Value::Object(fields) => 1 + fields.values().map(nesting).max().unwrap_or(0),
    }
}

//! The requests with which a worker learns from a db node what retention may remove.

use std::{collections::BTreeSet, time::Duration};

use dml_core::{Digest, retention::Policy};
use serde::{Deserialize, Serialize};

use crate::format::parse_duration;

/// Returns `true` to one worker when a cleanup is due, and otherwise `false` after [`DUE_WAIT`].
pub const DUE: &str = "/v1/retention/due";

/// Returns the [`ContentRef`](dml_core::ledger::ContentRef) of each unfinished task's input.
pub const TASK_INPUTS: &str = "/v1/retention/task-inputs";

/// Takes a [`PlanRequest`] and returns a [`Plan`](dml_core::retention::Plan).
pub const PLAN: &str = "/v1/retention/plan";

pub const DUE_WAIT: Duration = Duration::from_secs(20);

#[derive(Debug, Serialize, Deserialize)]
pub struct PlanRequest {
    pub policy: Policy,
    /// The datasets and the content records that unfinished tasks read.
    pub read_by_tasks: BTreeSet<Digest>,
}

/// Parses the age from which a prune removes. Unlike other durations, it may be zero.
pub fn parse_age(text: &str) -> Result<Duration, &'static str> {
    let zero = matches!(text, "0s" | "0m" | "0h" | "0d").then_some(Duration::ZERO);
    zero.or(parse_duration(text)).ok_or("expected an integer with the unit s, m, h or d, such as 90d")
}

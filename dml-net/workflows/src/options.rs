//! A worker's settings for running steps.

use std::{fmt, sync::Arc};

use crate::{
    command::AllowedPrograms,
    connection::Connections,
    registry::{StepKind, StepKinds},
    sql::DuckDb,
    step::Step,
};

/// The settings of a worker's part in workflows.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct WorkflowOptions {
    /// The number of steps that run at once, not counting those that wait. It defaults to twice the worker's slots,
    /// because most steps wait for I/O. With 0, the worker runs no steps.
    pub slots: Option<usize>,
    /// The databases, buckets and HTTP services that steps may reach.
    pub connections: Connections,
    /// The programs that command steps may run. By default there are none.
    pub programs: AllowedPrograms,
    #[doc(hidden)]
    pub custom: StepKinds,
    /// Set when the worker starts, if DuckDB is installed.
    pub(crate) duckdb: Option<Arc<DuckDb>>,
}

impl WorkflowOptions {
    /// Registers a custom kind of step.
    pub fn add_step<S: Step>(&mut self, step: S) -> &mut Self {
        self.custom.extend([StepKind::entry(step)]);
        self
    }
}

impl fmt::Debug for WorkflowOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WorkflowOptions").field("slots", &self.slots).finish_non_exhaustive()
    }
}

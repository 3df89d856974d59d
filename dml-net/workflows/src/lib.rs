//! Workflows on a worker: checking their definitions, and running their steps.
//!
//! [`check`] and [`schema`] need no cluster. To add a kind of step, implement [`Step`] and register it in the worker's
//! [`WorkflowOptions`]. [`dml_core::workflow`] decides which steps run when.

mod agent;
mod attempt;
mod command;
mod connection;
mod context;
mod definition;
mod empty_result;
mod kinds;
mod log;
pub(crate) mod models;
mod monitoring;
mod options;
mod quality;
mod registry;
mod set;
pub(crate) mod sql;
mod step;
mod template;
mod transfer;

#[doc(hidden)]
pub use self::{
    agent::{Connector, StepRunner},
    command::{
        UNSTORED_CODE,
        virtual_environments::{CodeRequirements, EnvironmentError, Interpreter},
    },
    definition::{check_with, compile, recover_triggers},
    sql::duckdb_tables,
};
pub use self::{
    command::AllowedPrograms,
    connection::{Connections, ConnectionsError},
    context::StepContext,
    definition::{check, schema},
    kinds::output_schemas,
    options::WorkflowOptions,
    step::{PLACEHOLDER, Step, StepCheck, StepError},
};

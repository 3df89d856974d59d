//! The `command` step, which runs a script, a program or a container image.
//!
//! The code comes verbatim from the definition. Values reach it only as arguments, environment variables and files.

mod access;
mod arguments;
mod container;
mod empty_strings;
mod environment;
mod execution;
mod files;
mod header;
mod process;
mod programs;
mod scratch;
pub(crate) mod virtual_environments;

use std::collections::BTreeMap;

use async_trait::async_trait;
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::Value;

use self::arguments::{CODE_ARGUMENTS, CommandArguments};
pub use self::{arguments::UNSTORED_CODE, programs::AllowedPrograms};
use crate::{Step, StepCheck, StepContext, StepError};

/// Runs a command on a worker that allows its program.
pub(crate) struct Command;

#[derive(Serialize, JsonSchema)]
pub(crate) struct CommandOutputs {
    /// The ID of the dataset for each name in `outputs`. It is null for an optional one that was not written.
    datasets: BTreeMap<String, Option<String>>,
    /// Each name in `output_files` as `file:NAME@VERSION`. It is null for an optional one that was not written.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    files: BTreeMap<String, Option<String>>,
    /// The JSON value that the command wrote to the file `$DML_RESULT`, or null.
    result: Value,
}

#[async_trait]
impl Step for Command {
    const NAME: &'static str = "command";
    const VERBATIM: &'static [&'static str] = CODE_ARGUMENTS;
    type Arguments = CommandArguments;
    type Outputs = CommandOutputs;

    fn check(&self, arguments: &CommandArguments, check: &mut StepCheck) {
        for (path, error) in arguments.errors() {
            check.error(&path, error);
        }
        if let Some(program) = arguments.program() {
            check.require_program(program);
        }
    }

    async fn run(
        &self,
        arguments: CommandArguments,
        context: &StepContext,
    ) -> Result<CommandOutputs, StepError> {
        // A whole table such as `env` can come from an expression, whose value the check has not seen.
        if let Some((path, error)) = arguments.errors().into_iter().next() {
            return Err(StepError::permanent(format!("{path}: {error}")));
        }
        execution::run(&arguments, context).await
    }
}

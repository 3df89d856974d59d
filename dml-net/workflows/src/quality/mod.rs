//! The `check` step, which stops a run if a dataset breaks a rule.

mod range;
mod rules;
mod scan;
mod unique;

use async_trait::async_trait;
use dml_net_protocol::{format::counted, routes::FILE_PREFIX, view::UploadOptions};
use schemars::JsonSchema;
use serde::Serialize;

use self::{rules::CheckArguments, scan::Inspection};
use crate::{Step, StepCheck, StepContext, StepError};

/// The number of rows that are shown for each violation.
const MAX_EXAMPLES: usize = 3;

/// Checks a dataset against rules.
pub(crate) struct CheckStep;

#[derive(Serialize, JsonSchema)]
pub(crate) struct CheckOutputs {
    /// The ID of the checked dataset.
    dataset: String,
    /// The number of rows.
    rows: u64,
}

#[async_trait]
impl Step for CheckStep {
    const NAME: &'static str = "check";
    type Arguments = CheckArguments;
    type Outputs = CheckOutputs;

    fn check(&self, arguments: &CheckArguments, check: &mut StepCheck) {
        for (path, message) in arguments.errors() {
            check.error(path, message);
        }
    }

    async fn run(&self, arguments: CheckArguments, context: &StepContext) -> Result<CheckOutputs, StepError> {
        if let Some((_, message)) = arguments.errors().first() {
            return Err(StepError::permanent(message));
        }
        let dataset = match arguments.dataset.strip_prefix(FILE_PREFIX) {
            Some(file) => {
                let imported = context.client().import_file(file, &UploadOptions::default()).await?;
                context.add_notes(&imported.notes);
                imported
            }
            None => context.client().dataset(&arguments.dataset).await?,
        };
        let outputs = CheckOutputs { dataset: dataset.id.to_string(), rows: dataset.rows };
        let reader = context.clone();
        let inspect = move || Inspection::new(&arguments, &dataset).finish(&reader);
        let violations = tokio::task::spawn_blocking(inspect).await.map_err(StepError::new)??;
        if violations.is_empty() {
            context.log(format!("{} passed all checks", counted(outputs.rows, "row")));
            return Ok(outputs);
        }
        // A long error is shortened, so the log lists the violations too.
        context.log(violations.join("\n"));
        let checks = counted(violations.len() as u64, "check");
        Err(StepError::permanent(format!("the dataset failed {checks}: {}", violations.join("; "))))
    }
}

//! Keeps a forecaster that has failed the checks of its table from being released without a person.

use dml_net_client::ClientError;

use crate::{StepContext, StepError};

/// Fails if `model` is such a forecaster. Every step that makes a version serve, or moves an alias, must call this first.
pub(super) async fn require_passed(context: &StepContext, model: &str) -> Result<(), StepError> {
    let details = match context.client().model(model).await {
        Ok(details) => details,
        // The step's own request has the better error, and may accept what this one does not, such as a file to import.
        Err(ClientError::Problem(problem)) if matches!(problem.status, 400 | 404 | 409 | 422) => {
            return Ok(());
        }
        Err(error) => return Err(error.into()),
    };
    let failed = details.forecast.iter().flat_map(|summary| summary.failed_checks());
    let findings = Vec::from_iter(failed.map(|note| note.message.as_str()));
    if findings.is_empty() {
        return Ok(());
    }
    Err(StepError::permanent(format!(
        "a workflow does not release {}, because its table failed a check: {}. Correct the table, or train with `until` \
         this once, and deploy that model",
        details.name,
        findings.join("; ")
    )))
}

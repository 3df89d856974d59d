//! The `deployment` step.

use std::time::Duration;

use async_trait::async_trait;
use dml_core::ledger::Workflow;
use dml_net_protocol::format::exact_time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Step, StepContext, StepError};

/// Reads a deployment.
pub(crate) struct DeploymentStep;

/// Reads the state of a deployment, for the conditions and the arguments of later steps.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct DeploymentArguments {
    /// The deployment's name.
    name: String,
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct DeploymentOutputs {
    /// The serving version, as `NAME@NUMBER`, or null.
    serving: Option<String>,
    /// The canary, or else the shadow or the version that is loading, or null.
    challenger: Option<String>,
    /// True if the challenger is a shadow that this workflow has deployed.
    is_own_trial: bool,
    /// True if a rollback has paused promotions.
    is_paused: bool,
    /// The time at which the latest decay in the log began, or null. Earlier rows are outdated.
    changed_at: Option<String>,
}

#[async_trait]
impl Step for DeploymentStep {
    const NAME: &'static str = "deployment";
    type Arguments = DeploymentArguments;
    type Outputs = DeploymentOutputs;

    async fn run(
        &self,
        arguments: DeploymentArguments,
        context: &StepContext,
    ) -> Result<DeploymentOutputs, StepError> {
        let client = context.client();
        let health = client.deployment_health(&arguments.name).await?;
        let view = client.deployment(&arguments.name, Duration::ZERO).await?;
        for alert in &health.alerts {
            context.log(&alert.message);
        }
        if let Some(trial) = &health.trial {
            context.log(format!("{} {}", trial.challenger, trial.message));
        }
        context.add_notes(&Vec::from_iter(
            view.notes.iter().filter(|note| note.code == "promotions-paused").cloned(),
        ));
        let is_shadow = view.canary.is_none() && view.shadow.is_some();
        Ok(DeploymentOutputs {
            serving: view.serving,
            is_paused: view.promotions_paused,
            is_own_trial: is_shadow && view.author == Workflow::author(&context.grant().workflow),
            challenger: view.canary.map(|canary| canary.model).or(view.shadow).or(view.loading),
            changed_at: health.changed_ms.map(exact_time),
        })
    }
}

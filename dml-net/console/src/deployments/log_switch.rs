//! The form that turns on a deployment's prediction log, and leaves its versions as they are.

use std::{collections::BTreeMap, time::Duration};

use axum::{
    Form,
    extract::{Extension, Path},
};
use dml_core::ErrorCode;
use dml_net_client::{Client, ClientError};
use dml_net_protocol::{
    problem::Problem,
    view::{DeploymentView, NewDeployment},
};
use maud::{Markup, html};

use super::settings;
use crate::{
    layout::{Layout, PageResult, redirect},
    names::deployment_path,
};

/// Renders the form, unless the log is on.
pub(super) fn form(deployment: &DeploymentView) -> Markup {
    let log = deployment.log.as_ref();
    if log.is_some_and(|log| log.enabled) {
        return html! {};
    }
    let id_column = log.and_then(|log| log.id_column.as_deref());
    html! {
        form #log.inline method="post" action={ (deployment_path(&deployment.name)) "/log" } {
            label { "Column that identifies a query " input type="text" name="id_column" value=[id_column] placeholder="generated IDs"; }
            input type="hidden" name="shown_id_column" value=[id_column];
            button { "Turn on the log" }
        }
    }
}

pub(super) async fn turn_on(
    Extension(client): Extension<Client>,
    layout: Layout,
    Path(name): Path<String>,
    Form(fields): Form<BTreeMap<String, String>>,
) -> PageResult {
    let deployment = client.deployment(&name, Duration::ZERO).await.map_err(layout.error_page())?;
    let mut new = unchanged(&client, &deployment).await.map_err(layout.error_page())?;
    settings::apply(&fields, &mut new).map_err(layout.error_page())?;
    new.log_predictions = Some(true);
    client.deploy(&name, &new).await.map_err(layout.error_page())?;
    Ok(redirect(&layout, &format!("{}#quality", deployment_path(&deployment.name))))
}

/// Returns a request that changes no version. Deploying the serving version would remove a canary, and deploying it by
/// its number would stop following an alias.
async fn unchanged(client: &Client, deployment: &DeploymentView) -> Result<NewDeployment, ClientError> {
    let (Some(serving), None) = (&deployment.serving, &deployment.loading) else {
        let detail = "the log can be turned on once a version serves and no other is loading: try again then";
        return Err(Problem::of(ErrorCode::RolloutInProgress, detail).into());
    };
    let canary = deployment.canary.as_ref();
    if let Some(challenger) = canary.map(|canary| &canary.model).or(deployment.shadow.as_ref()) {
        let mut new = NewDeployment::new(challenger);
        new.canary = canary.map(|canary| canary.percent);
        new.shadow = canary.is_none();
        new.champion = Some(serving.clone());
        return Ok(new);
    }
    let Some(alias) = &deployment.follows else { return Ok(NewDeployment::new(serving)) };
    if client.model(alias).await?.name != *serving {
        let detail = format!(
            "the deployment follows {alias}, but still serves {serving}: roll out one of them with the log on"
        );
        return Err(Problem::of(ErrorCode::VersionConflict, detail).into());
    }
    Ok(NewDeployment::new(alias))
}

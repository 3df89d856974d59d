//! The form that turns a deployment's automatic retraining on or off, and its handlers.

use std::time::Duration;

use axum::{
    Form,
    extract::{Extension, Path},
};
use dml_net_client::{Client, ClientError};
use dml_net_protocol::{
    routes::escape,
    view::{NameQuery, NewRetraining, WorkflowView},
};
use maud::{Markup, html};
use serde::Deserialize;

use crate::{
    layout::{Layout, PageResult, redirect},
    names::deployment_path,
    upload,
};

/// Returns those of a deployment's two retraining workflows that are applied.
async fn workflows(client: &Client, name: &str) -> Result<Vec<WorkflowView>, ClientError> {
    let mut found = Vec::new();
    for suffix in ["retrain", "review"] {
        let wanted = format!("{name}-{suffix}");
        // Unlike a read of the workflow, a list does not evaluate its triggers.
        let query = NameQuery { prefix: Some(wanted.clone()), limit: Some(1), ..NameQuery::default() };
        let first = client.workflows(&query).await?.items.pop();
        found.extend(first.filter(|first| first.name == wanted && first.version.is_some()));
    }
    Ok(found)
}

pub(super) async fn section(client: &Client, name: &str, forecasts: bool) -> Markup {
    let workflows = match workflows(client, name).await {
        Ok(workflows) => workflows,
        Err(error) => return html! { p.bad { (error) } },
    };
    let needed = if forecasts { 1 } else { 2 };
    let is_on = workflows.iter().filter(|workflow| !workflow.paused).count() >= needed;
    let action = format!("{}/retraining", deployment_path(name));
    html! {
        @if forecasts {
            p.muted { "For each new version of the file with the history, adds the actual values, trains like the serving version, \
                and deploys the result unless it fails its checks." }
        } @else {
            p.muted { "Retrains on the log when the queries drift or the quality falls, tries the result as a shadow, \
                and promotes it if its outcomes are better." }
        }
        @for workflow in &workflows {
            p {
                a href={ "workflows/" (escape(&workflow.name)) } { (workflow.name) } ": "
                @if workflow.paused { "paused" } @else { (workflow.triggers.join("; ")) }
            }
        }
        @if !is_on {
            form.inline method="post" action=(action) {
                @if forecasts && workflows.is_empty() {
                    label { "File " input type="text" name="history" placeholder={ (name) "-history" }; }
                }
                @if workflows.len() < needed { label { "Also every " input type="text" name="every" placeholder="7d"; } }
                button { "Turn retraining on" }
            }
        }
        @if workflows.iter().any(|workflow| !workflow.paused) {
            form method="post" action={ (action) "/stop" } { button.secondary { "Turn retraining off" } }
        }
    }
}

#[derive(Deserialize)]
pub(super) struct StartForm {
    #[serde(default)]
    every: String,
    #[serde(default)]
    history: String,
}

pub(super) async fn start(
    Extension(client): Extension<Client>,
    layout: Layout,
    Path(name): Path<String>,
    Form(form): Form<StartForm>,
) -> PageResult {
    let path = format!("{}#retraining", deployment_path(&name));
    let every = Some(form.every.trim().to_string()).filter(|every| !every.is_empty());
    let existing = workflows(&client, &name).await.map_err(layout.error_page())?;
    let history = Some(form.history.trim().to_string()).filter(|history| !history.is_empty());
    let deployment = client.deployment(&name, Duration::ZERO).await.map_err(layout.error_page())?;
    let needed = if super::actuals::serves_forecaster(&client, &deployment).await { 1 } else { 2 };
    // Applying them again would undo their interval and any edits.
    if existing.len() >= needed && every.is_none() && history.is_none() {
        for workflow in &existing {
            client.resume_workflow(&workflow.name).await.map_err(layout.error_page())?;
        }
        return Ok(redirect(&layout, &path));
    }
    let new = NewRetraining { code: None, every, history, dry_run: false };
    let view = client.retrain(&name, &new).await.map_err(layout.error_page())?;
    if view.notes.is_empty() {
        return Ok(redirect(&layout, &path));
    }
    let main = html! {
        h1 { "Retraining is on" }
        (upload::notes("Notes", &view.notes))
        p { a.button href=(path) { "Back to " (name) } }
    };
    Ok(layout.page("Retraining", main))
}

pub(super) async fn stop(
    Extension(client): Extension<Client>,
    layout: Layout,
    Path(name): Path<String>,
) -> PageResult {
    client.stop_retraining(&name).await.map_err(layout.error_page())?;
    Ok(redirect(&layout, &format!("{}#retraining", deployment_path(&name))))
}

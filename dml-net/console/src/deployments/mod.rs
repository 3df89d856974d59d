//! The list of deployments, with their rates and workers, and the routes of all pages about deployments.

mod actuals;
mod charts;
mod comparison;
mod detail;
mod drift;
pub(super) mod forms;
pub(super) mod history;
mod log_switch;
mod outcomes;
mod quality;
pub(super) mod query;
mod retraining;
mod settings;

use axum::{
    Router,
    extract::{DefaultBodyLimit, Extension},
    http::{HeaderMap, header},
};
use dml_net_client::Client;
use dml_net_protocol::{
    handlers::{get, post},
    view::{Alert, Collection, DeploymentState, DeploymentView, HealthView},
};
use maud::{Markup, html};

use crate::{
    format,
    health::ListAlerts,
    layout::{Layout, PageResult},
    list::{List, ListQuery, Row},
    live::Throttle,
    names::{deployment_path, model_link},
    tasks,
};

pub(super) fn router() -> Router {
    Router::new()
        .route("/deployments", get(list).merge(post(forms::deploy)))
        .route("/deployments/{name}", get(detail::page))
        .route("/deployments/{name}/drift", get(drift::page))
        .route("/deployments/{name}/comparison", get(comparison::page))
        .route("/deployments/{name}/log", post(log_switch::turn_on))
        .route("/deployments/{name}/outcomes", post(outcomes::submit).layer(DefaultBodyLimit::disable()))
        .route("/deployments/{name}/withdraw", post(forms::withdraw))
        .route("/deployments/{name}/rollback", post(forms::roll_back))
        .route("/deployments/{name}/resume", post(forms::resume))
        .route("/deployments/{name}/retraining", post(retraining::start))
        .route("/deployments/{name}/retraining/stop", post(retraining::stop))
        .route("/deployments/{name}/remove", post(forms::remove))
        .route("/deployments/{name}/tasks", post(tasks::submit))
}

async fn list(
    Extension(client): Extension<Client>,
    layout: Layout,
    query: ListQuery,
    throttle: Throttle,
) -> PageResult {
    let alerts = ListAlerts::read(&client, &throttle, Alert::ON_DEPLOYMENTS).await;
    let mut deployments = Vec::new();
    let to_row = |deployment: &DeploymentView| {
        deployments.push(deployment.clone());
        row(deployment, deployments.len() - 1, &alerts)
    };
    let list =
        List::records(&client, &query, Collection::Deployments, to_row).await.map_err(layout.error_page())?;
    let suggestions = crate::fields::model_suggestions(&client).await;
    let main = html! {
        h1 { "Deployments" }
        (list.render(html! {
            "A deployment serves a " a href="models" { "model" } " under a stable name, online and in batch tasks."
        }))
        div #live data-live[list.is_live()] {
            (alerts.omission())
            @for deployment in &deployments { (lagging_notice(deployment)) }
            @if list.is_stale {
                p.muted { "Deployments keep serving, but their statistics are unavailable." }
            } @else if !deployments.is_empty() {
                div.panels { (charts::rates(&deployments)) (charts::assignments(&deployments)) }
            }
        }
        h2 { "Deploy a model" }
        (forms::new_deployment(&suggestions))
    };
    Ok(layout.page("Deployments", main))
}

/// Renders a short list of deployments, without their statistics.
pub(super) fn preview(deployments: &[DeploymentView], health: Option<&HealthView>) -> Markup {
    let alerts = ListAlerts::new(health.cloned(), Alert::ON_DEPLOYMENTS);
    let row = |deployment: &DeploymentView| {
        let row = Row::new(&deployment.name, &deployment.name, deployment_path(&deployment.name));
        with_state(row, deployment, &alerts).time("Changed", deployment.updated_ms)
    };
    List::preview(deployments.iter().map(row).collect())
}

/// Adds a deployment's alerts, status and versions to its row.
fn with_state(row: Row, deployment: &DeploymentView, alerts: &ListAlerts) -> Row {
    let serving = html! {
        @if let Some(serving) = &deployment.serving { (model_link(serving)) }
        @if let Some(canary) = &deployment.canary { ", " (canary.percent) "% " (model_link(&canary.model)) }
        @if let Some(shadow) = &deployment.shadow { ", shadow " (model_link(shadow)) }
    };
    alerts.mark(row, &deployment.name).cell("Status", deployment.state.name(), status(deployment)).cell(
        "Serving",
        deployment.serving.as_deref().unwrap_or_default(),
        serving,
    )
}

/// Returns the row of a deployment that is this `series` in the charts.
fn row(deployment: &DeploymentView, series: usize, alerts: &ListAlerts) -> Row {
    let rate = |row: Row, (column, rate): (&str, f64)| row.number(column, rate, format::rate(rate));
    let row = Row::new(&deployment.name, &deployment.name, deployment_path(&deployment.name))
        .decorate_name(|link| html! { (charts::swatch(series)) (link) });
    let row = with_state(row, deployment, alerts);
    let rates = [
        ("Queries/s", deployment.queries_per_second),
        ("In tasks", deployment.task_queries_per_second),
        ("Errors/s", errors_per_second(deployment)),
    ];
    rates
        .into_iter()
        .fold(row, rate)
        .count("Backlog", deployment.backlog)
        .count("Workers", deployment.workers.len() as u64)
        .optional(|row| row.text("Author", &deployment.author).time("Changed", deployment.updated_ms))
}

/// Returns `true` if a page is rendered for a live update, which needs only its live sections.
fn is_live_update(headers: &HeaderMap) -> bool {
    headers.get(header::ACCEPT).is_some_and(|accept| accept == "text/event-stream")
}

fn errors_per_second(deployment: &DeploymentView) -> f64 {
    deployment.versions.iter().map(|version| version.errors_per_second).sum()
}

/// Renders the badges for a deployment's state and for its latest rollout.
fn status(deployment: &DeploymentView) -> Markup {
    let class = match deployment.state {
        DeploymentState::Deployed => "good",
        DeploymentState::Undeployed | _ => "idle",
    };
    html! {
        (format::badge(deployment.state.name(), class))
        @if deployment.loading.is_some() { " " (format::badge("rolling out", "busy")) }
        @if deployment.failure.is_some() { " " (format::badge("rollout failed", "bad")) }
    }
}

fn lagging_notice(deployment: &DeploymentView) -> Markup {
    html! {
        @if let Some(reason) = &deployment.lagging { p.notice { strong { (deployment.name) " is lagging: " } (reason) } }
    }
}

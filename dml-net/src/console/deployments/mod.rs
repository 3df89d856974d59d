//! The list of deployments, with their rates and workers, and the routes of all pages about deployments.

mod charts;
mod detail;
mod drift;
pub(super) mod forms;

use axum::{
    Router,
    extract::State as Extract,
    routing::{get, post},
};
use maud::{Markup, html};

use super::{
    extract::LenientQuery,
    format,
    layout::{Layout, PageResult},
    names::{self, deployment_path, model_link},
    tasks,
};
use crate::{
    client::Client,
    protocol::view::{DeploymentState, DeploymentView, NameQuery},
};

pub(super) fn router() -> Router<Client> {
    Router::new()
        .route("/deployments", get(list).post(forms::deploy))
        .route("/deployments/{name}", get(detail::page))
        .route("/deployments/{name}/drift", get(drift::page))
        .route("/deployments/{name}/rollback", post(forms::roll_back))
        .route("/deployments/{name}/remove", post(forms::remove))
        .route("/deployments/{name}/tasks", post(tasks::submit))
}

async fn list(
    Extract(client): Extract<Client>,
    layout: Layout,
    LenientQuery(query): LenientQuery<NameQuery>,
) -> PageResult {
    let client = &client;
    let list = |query| async move { client.deployments(&query).await };
    let (page, is_stale) = names::list_or_stale(&query, list).await.map_err(layout.error_page())?;
    let deployments = &page.items;
    let suggestions = forms::model_suggestions(client).await;
    let main = html! {
        h1 { "Deployments" }
        @if query.prefix.is_some() || page.next_cursor.is_some() { (names::prefix_form("deployments", &query, html! {})) }
        div #live data-live {
            (names::stale_notice(is_stale))
            @if deployments.is_empty() {
                p.muted { (names::empty_list("deployments", &query)) " A deployment serves a " a href="models" { "model" }
                    " under a stable name, online and in batch tasks." }
            } @else {
                (table(deployments))
                @for deployment in deployments { (lagging_notice(deployment)) }
                @if is_stale { p.muted { "Deployments keep serving, but their statistics are unavailable." } } @else {
                    div.panels {
                        (charts::rates(deployments))
                        (charts::assignments(deployments))
                    }
                }
            }
            (names::next_page_link("deployments", query, page.next_cursor.clone()))
        }
        h2 { "Deploy a model" }
        (forms::new_deployment(&suggestions))
    };
    Ok(layout.page("Deployments", main))
}

fn table(deployments: &[DeploymentView]) -> Markup {
    html! {
        div.wide { table.full {
            thead { tr {
                th { "Name" } th { "Status" } th { "Serving" } th.number { "Queries/s" } th.number { "In tasks" }
                th.number { "Backlog" } th.number { "Errors/s" } th.number { "Workers" }
            } }
            tbody {
                @for (series, deployment) in deployments.iter().enumerate() {
                    tr {
                        td { (charts::swatch(series)) a href=(deployment_path(&deployment.name)) { (deployment.name) } }
                        td { (status(deployment)) }
                        td { @if let Some(serving) = &deployment.serving { (model_link(serving)) }
                            @if let Some(canary) = &deployment.canary { ", " (canary.percent) "% " (model_link(&canary.model)) } }
                        td.number { (format::rate(deployment.queries_per_second)) }
                        td.number { (format::rate(deployment.task_queries_per_second)) }
                        td.number { (format::count(deployment.backlog)) }
                        td.number { (format::rate(errors_per_second(deployment))) }
                        td.number { (deployment.workers.len()) }
                    }
                }
            }
        } }
    }
}

fn errors_per_second(deployment: &DeploymentView) -> f64 {
    deployment.versions.iter().map(|version| version.errors_per_second).sum()
}

/// Renders the badges for a deployment's state and for its latest rollout.
fn status(deployment: &DeploymentView) -> Markup {
    let class = match deployment.state {
        DeploymentState::Undeployed => "idle",
        DeploymentState::Deployed => "good",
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

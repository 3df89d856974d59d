//! The page of one deployment: its versions, alerts, statistics, quality, drift and tasks, and how to call it.

use std::{slice, time::Duration};

use axum::{
    extract::{Extension, Path},
    http::HeaderMap,
};
use dml_net_client::{Client, ClientError};
use dml_net_protocol::{
    literal,
    problem::Problem,
    routes::escape,
    view::{Alert, Collection, DeploymentView, NameQuery, Paging, TaskQuery, VersionStats},
};
use maud::{Markup, html};
use serde::Deserialize;

use super::{
    charts, drift, errors_per_second, forms, is_live_update, lagging_notice, quality, retraining, status,
};
use crate::{
    annotations,
    extract::LenientQuery,
    format, health,
    layout::{Layout, PageResult},
    list::List,
    live::Throttle,
    names::{self, deployment_path, model_link},
    predict::{self, Predictor},
    tabs, tasks,
};

const RECENT_TASKS: usize = 5;
const DRIFT_DAYS: u32 = 7;

#[derive(Default, Deserialize)]
pub(super) struct PageQuery {
    /// The metric whose history is shown.
    metric: Option<String>,
}

pub(super) async fn page(
    Extension(client): Extension<Client>,
    layout: Layout,
    Path(name): Path<String>,
    LenientQuery(query): LenientQuery<PageQuery>,
    headers: HeaderMap,
    throttle: Throttle,
) -> PageResult {
    let read = |stale| read(&client, &name, stale);
    let (deployment, is_stale) = names::read_or_stale(read).await.map_err(layout.error_page())?;
    let name = &deployment.name;
    if is_stale {
        // Statistics and tasks need the ledger's leader.
        let main = html! {
            h1 { (name) }
            (names::stale_notice(true))
            (rollout(&deployment))
            h2 { "Call it" }
            (usage(&deployment))
        };
        return Ok(layout.page(name, main));
    }
    let task_query =
        literal!(TaskQuery { limit: Some(RECENT_TASKS), deployment: Some(name.clone()), cursor: None });
    let dataset_query = Paging::newest(100);
    let forecasts =
        !is_live_update(&headers) && super::actuals::serves_forecaster(&client, &deployment).await;
    let histories = async {
        if is_live_update(&headers) {
            return Default::default();
        }
        tokio::join!(
            quality::section(&client, &deployment, forecasts, query.metric.as_deref()),
            drift::history(&client, name, DRIFT_DAYS),
            retraining::section(&client, name, forecasts)
        )
    };
    // The page is still useful if any of these fail.
    let (alerts, drift, recent, datasets, suggestions, histories) = tokio::join!(
        throttle.read(alerts(&client, name)),
        client.drift(name),
        client.tasks(&task_query),
        client.datasets(&dataset_query),
        crate::fields::model_suggestions(&client),
        histories,
    );
    let datasets = datasets.map(|page| page.items).unwrap_or_default();
    let ((live_quality, quality), drift_history, retraining) = histories;
    // Each section changes at its own pace, and one that has the focus is not replaced.
    let traffic_tab = html! {
        div #live data-live {
            (summary(&deployment))
            (lagging_notice(&deployment))
            div.panels {
                (charts::rates(slice::from_ref(&deployment)))
                (charts::assignments(slice::from_ref(&deployment)))
            }
            h2 { "Versions" }
            (versions(&deployment))
        }
    };
    let query_tab = html! {
        (super::query::link(&deployment))
        h2 { "Call it" }
        (usage(&deployment))
    };
    let quality_tab = html! {
        h2 #quality { "Quality" }
        (quality)
        (super::log_switch::form(&deployment))
        (super::outcomes::form(&deployment, forecasts))
        @if deployment.log.is_some() || forecasts { h2 #retraining { "Retraining" } (retraining) }
    };
    let drift_tab = html! {
        h2 { "Drift" }
        (drift_history)
        div #drift data-live {
            @match &drift {
                Ok(versions) => (drift::preview(name, versions)),
                Err(error) => p.bad { (error) },
            }
        }
    };
    let rollout_tab = html! {
        h2 { "Roll out a version" }
        (forms::rollout(&deployment, &suggestions))
    };
    let tasks_tab = html! {
        h2 { "Predict a table" }
        (predict::form_for(&Predictor::Deployment(name.clone()), &datasets, true))
        h2 { "Tasks" }
        div #tasks data-live {
            @match &recent {
                Ok(page) if page.items.is_empty() => p.muted { "No tasks yet. A task predicts a batch of queries into a file." },
                Ok(page) => {
                    (List::preview(page.items.iter().map(tasks::row).collect()))
                    @if page.next_cursor.is_some() { p { a href={ "tasks?deployment=" (escape(name)) } { "All tasks of " (name) } } }
                }
                Err(error) => p.bad { (error) },
            }
        }
        details { summary { "Submit stored files, or choose the output" } (tasks::form(name, &datasets)) }
    };
    let (verdict, alerts) = alerts;
    let main = html! {
        h1 { (name) }
        (annotations::editable(Collection::Deployments, name, &deployment.annotations))
        div #verdict data-live { (verdict) }
        div #alerts data-live { (alerts) }
        div #rollout data-live { (rollout(&deployment)) }
        (live_quality)
        div.actions {
            (next_actions(&deployment))
            div #controls data-live { (forms::controls(&deployment)) }
        }
        (tabs::render([
            ("traffic", "Traffic", traffic_tab),
            ("query", "Query", query_tab),
            ("quality", "Quality", quality_tab),
            ("drift", "Drift", drift_tab),
            ("rollout", "Rollout", rollout_tab),
            ("tasks", "Tasks", tasks_tab),
        ]))
    };
    Ok(layout.page(name, main))
}

/// Renders the links to the steps that lead to metrics on real outcomes.
fn next_actions(deployment: &DeploymentView) -> Markup {
    let path = deployment_path(&deployment.name);
    let is_logged = deployment.log.as_ref().is_some_and(|log| log.enabled);
    html! {
        @if is_logged { a.button href={ (path) "#outcomes" } { "Add outcomes…" } }
        @else { a.button href={ (path) "#log" } { "Turn on the log…" } }
        a.button.secondary href={ (path) "#tab-tasks" } { "Predict…" }
        a.button.secondary href={ (path) "#tab-query" } { "Send queries…" }
    }
}

async fn read(client: &Client, name: &str, stale: bool) -> Result<DeploymentView, ClientError> {
    if !stale {
        return client.deployment(name, Duration::ZERO).await;
    }
    let query = NameQuery { prefix: Some(name.into()), limit: Some(1), stale, ..NameQuery::default() };
    let found = client.deployments(&query).await?.items.pop().filter(|first| first.name == name);
    found.ok_or_else(|| Problem::not_found(format!("there is no deployment '{name}'")).into())
}

/// Renders the verdict on a deployment, and then its alerts and what its trial waits for.
async fn alerts(client: &Client, name: &str) -> (Markup, Markup) {
    let found = match client.deployment_health(name).await {
        Ok(found) => found,
        Err(error) => return (html! {}, html! { p.muted { "The alerts could not be read: " (error) } }),
    };
    let mut labels =
        Vec::from_iter(found.alerts.iter().filter_map(|alert| alert.label(Alert::ON_DEPLOYMENTS)));
    labels.dedup();
    let verdict = html! {
        @if !labels.is_empty() { p.verdict.attention { "This deployment needs attention: " (labels.join(", ")) "." } }
        @else if found.alerts.is_empty() { p.verdict { "This deployment has no alerts on drift or quality." } }
        @else { p.verdict { "The health of this deployment is not known yet." } }
    };
    let details = html! {
        @if !found.alerts.is_empty() { ul.notes { @for alert in &found.alerts { li { (health::alert(alert)) } } } }
        @if let Some(trial) = &found.trial {
            p {
                "The trial of " (model_link(&trial.challenger)) " " (health::message_about(&trial.message, Some(name))) ". "
                span.muted { "It has made " (format::counted(trial.predictions, "prediction")) ", of which " (format::count(trial.outcomes)) " have an outcome." }
            }
        }
    };
    (verdict, details)
}

fn rollout(deployment: &DeploymentView) -> Markup {
    let loaded = deployment.assignments.iter().filter(|assignment| assignment.loaded).count();
    let is_held = deployment.notes.iter().any(|note| note.code == "rollout-held");
    let outcome = if is_held { "was held back" } else { "failed to load" };
    html! {
        p { (status(deployment)) " "
            @match &deployment.serving {
                Some(serving) => { "Serves " (model_link(serving)) }
                None => { "Refuses queries until a version has loaded" }
            }
            @if let Some(alias) = &deployment.follows { ", and follows " code { (alias) } }
            ". " span.muted { "Changed " (format::ago(deployment.updated_ms)) " by " (deployment.author) "." }
        }
        @if let Some(rule) = &deployment.rule { p { "Decision rule: " (rule.to_string()) "." } }
        @if let Some(shadow) = &deployment.shadow { p { "The shadow " (model_link(shadow)) " gets a copy of the online requests." } }
        @if let (Some(_), Some(column)) = (&deployment.canary, &deployment.sticky) { p { "The canary is sticky by " code { (column) } "." } }
        @if let Some(model) = &deployment.loading {
            p.notice role="status" { "Rolling out " (model_link(model)) ": loaded on " (loaded) " of "
                (format::counted(deployment.assignments.len() as u64, "worker")) "." }
        }
        @if let Some(failure) = &deployment.failure {
            div.alert role="alert" { strong { (failure.model) " " (outcome) ", and never served" } p.text { (failure.reason) } }
        }
        (crate::upload::notes("Notes on the rollout", &deployment.notes))
    }
}

fn summary(deployment: &DeploymentView) -> Markup {
    html! {
        ul.summary {
            li { strong { (format::rate(deployment.queries_per_second)) } " queries/s" }
            li { strong { (format::rate(deployment.task_queries_per_second)) } " in tasks" }
            li { strong { (format::count(deployment.backlog)) } " in the backlog" }
            li { strong { (format::rate(errors_per_second(deployment))) } " errors/s" }
        }
    }
}

fn versions(deployment: &DeploymentView) -> Markup {
    html! {
        @if deployment.versions.is_empty() { p.muted { "No version has served yet." } } @else {
            div.wide { table.full {
                thead { tr {
                    th { "Version" } th { "Role" }
                    @for heading in ["Queries/s", "Requests/s", "Errors/s", "p50", "p90", "p99"] { th.number { (heading) } }
                } }
                tbody {
                    @for version in &deployment.versions {
                        tr {
                            th scope="row" { (model_link(&version.model)) }
                            td { (role(deployment, version)) }
                            @for rate in [version.queries_per_second, version.requests_per_second, version.errors_per_second] {
                                td.number { (format::rate(rate)) }
                            }
                            @match version.latency_ms {
                                Some(latency) => @for ms in [latency.p50, latency.p90, latency.p99] { td.number { (format::rate(ms)) " ms" } },
                                None => td.number.muted colspan="3" { "no online requests" },
                            }
                        }
                    }
                }
            } }
            p.muted { "Rates and latencies cover the last 10 s." }
        }
    }
}

fn role(deployment: &DeploymentView, version: &VersionStats) -> Markup {
    match &deployment.canary {
        Some(canary) if canary.model == version.model => {
            format::badge(&format!("canary, {}%", canary.percent), "busy")
        }
        _ if deployment.serving.as_ref() == Some(&version.model) => format::badge("serving", "good"),
        _ if deployment.shadow.as_ref() == Some(&version.model) => format::badge("shadow", "busy"),
        _ => format::badge("earlier", "idle"),
    }
}

/// Renders the ways to query a deployment. The name appears only percent-encoded, so it is safe to paste in a shell.
fn usage(deployment: &DeploymentView) -> Markup {
    let name = escape(&deployment.name);
    let routes = [
        ("DML", deployment.predict_path(), "JSON rows, a table file or an image"),
        ("Open Inference Protocol", format!("/v2/models/{name}/infer"), "Triton and KServe clients"),
        ("MLflow", format!("/v1/deployments/{name}/invocations"), "MLflow's scoring requests"),
    ];
    html! {
        div.wide { table.full {
            thead { tr { th { "Protocol" } th { "Route" } th { "For" } } }
            tbody { @for (protocol, path, clients) in &routes { tr { th scope="row" { (protocol) } td { code { "POST " (path) } } td { (clients) } } } }
        } }
        p.muted { "Any worker answers. With a worker's address in " code { "URL" } ":" }
        pre tabindex="0" { code { "curl \"$URL" (deployment.predict_path()) "\" -H 'content-type: text/csv' --data-binary @rows.csv" } }
    }
}

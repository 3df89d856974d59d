//! `dml deployment`: lists, shows and removes deployments.

mod compare;
mod drift;
mod prediction_log;
mod quality;
mod query;
mod retrain;

use std::{slice, time::Duration};

use comfy_table::Cell;
use dml_net::{
    protocol::literal,
    view::{Alert, DeploymentHealth, DeploymentView, PredictOptions, VersionStats},
};
use serde::Serialize;
use serde_json::json;

use crate::cli::{
    args::DeploymentCommand,
    chart,
    connect::Session,
    console::{Console, ago, count, field_list, rate, right_aligned},
    deploy,
    error::CliError,
    health, listing,
};

/// The JSON output of `dml deployment show`.
#[derive(Serialize)]
struct Details {
    #[serde(flatten)]
    deployment: DeploymentView,
    health: Option<DeploymentHealth>,
}

pub(crate) async fn run(session: &Session<'_>, command: DeploymentCommand) -> Result<(), CliError> {
    let console = session.console;
    let client = &session.client;
    match command {
        DeploymentCommand::Ls(names) => {
            let query = names.query();
            let page = client.deployments(&query).await?;
            listing::note_other_names(session, &query, &page).await;
            let empty = match query.prefix {
                Some(_) => "no deployments match".into(),
                None => {
                    format!(
                        "no deployments yet: `{} deploy MODEL` creates one",
                        session.connection.command_prefix()
                    )
                }
            };
            let names = Vec::from_iter(page.items.iter().map(|deployment| deployment.name.as_str()));
            let alerts = health::AlertColumn::read(session, Alert::ON_DEPLOYMENTS, &names).await;
            let headings =
                vec!["name", "state", "serving", "rollout", "workers", "queries/s", "backlog", "updated"];
            listing::show_page(console, &page, &alerts.headings(headings), &empty, |deployment| {
                let cells = vec![
                    Cell::new(&deployment.name),
                    Cell::new(deployment.state.name()),
                    Cell::new(deployment.serving.as_deref().unwrap_or_default()),
                    Cell::new(rollout(deployment)),
                    right_aligned(deployment.workers.len()),
                    right_aligned(rate(deployment.queries_per_second)),
                    right_aligned(count(deployment.backlog)),
                    Cell::new(ago(deployment.updated_ms)),
                ];
                alerts.row(&deployment.name, cells)
            })
        }
        DeploymentCommand::Show { name } => show(session, &name).await,
        DeploymentCommand::Query { name, files, max_failed, interval, output, read } => {
            let options = literal!(PredictOptions { max_failed, interval, ..PredictOptions::default() });
            let output = output.filter(|file| file.as_os_str() != "-");
            query::run(session, &name, &files, &options, &read.options(&[])?, output.as_deref()).await
        }
        DeploymentCommand::Drift { name, history: Some(days), .. } => {
            drift::history(session, &name, days).await
        }
        DeploymentCommand::Drift { name, feature, history: None } => {
            drift::run(session, &name, feature.as_deref()).await
        }
        DeploymentCommand::Compare(args) => compare::run(session, args).await,
        DeploymentCommand::Withdraw { name, model } => deploy::withdraw(session, &name, &model).await,
        DeploymentCommand::Log(args) => prediction_log::read(session, args).await,
        DeploymentCommand::Outcomes(args) => prediction_log::add_outcomes(session, args).await,
        DeploymentCommand::Quality(args) => quality::run(session, args).await,
        DeploymentCommand::Retrain(args) => retrain::run(session, args).await,
        DeploymentCommand::Resume { name } => deploy::resume(session, &name).await,
        DeploymentCommand::Rollback { name, detach } => deploy::roll_back(session, &name, detach).await,
        DeploymentCommand::Rm { name } => {
            let had_log = client.deployment(&name, Duration::ZERO).await.is_ok_and(|view| view.log.is_some());
            client.remove_deployment(&name).await?;
            if had_log {
                console.eprint(&format!("deleted the prediction log and the outcomes of {name}"));
            }
            console.show(&json!({ "removed": name }), || format!("removed the deployment {name}"))
        }
    }
}

async fn show(session: &Session<'_>, name: &str) -> Result<(), CliError> {
    let console = session.console;
    let deployment = session.client.deployment(name, Duration::ZERO).await?;
    console.notes(&deployment.notes);
    if session.connection.is_embedded() {
        health::update_quality(session, slice::from_ref(&deployment), health::BRIEF_TIMEOUT).await;
    }
    let health = session.client.deployment_health(name).await;
    if let Err(error) = &health {
        console.eprint(&format!("note: the deployment's alerts could not be read: {error}"));
    }
    let details = Details { deployment, health: health.ok() };
    console.show(&details, || describe(console, &details))
}

/// Summarizes the canary, the shadow, the rollout in progress or its failure, and the followed alias.
fn rollout(deployment: &DeploymentView) -> String {
    let parts = [
        deployment.canary.as_ref().map(|canary| format!("{}% to {}", canary.percent, canary.model)),
        deployment.shadow.as_ref().map(|model| format!("shadow {model}")),
        deployment.loading.as_ref().map(|model| format!("loading {model}")),
        deployment.failure.as_ref().map(|failure| format!("{} failed", failure.model)),
        deployment.follows.as_ref().map(|alias| format!("follows {alias}")),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
}

fn describe(console: &Console, details: &Details) -> String {
    let Details { deployment, health } = details;
    let trial = health.as_ref().and_then(|health| health.trial.as_ref());
    let canary = deployment.canary.as_ref();
    let failure = deployment.failure.as_ref();
    let history = &deployment.rate_history;
    let rates = format!(
        "{}, of which {} in tasks",
        rate(deployment.queries_per_second),
        rate(deployment.task_queries_per_second)
    );
    let fields = field_list([
        ("serving", deployment.serving.clone()),
        ("decision rule", deployment.rule.as_ref().map(ToString::to_string)),
        (
            "canary",
            canary.map(|canary| format!("{}, {}% of the online requests", canary.model, canary.percent)),
        ),
        ("sticky by", deployment.sticky.clone()),
        ("shadow", deployment.shadow.clone()),
        ("trial", trial.map(|trial| format!("{} {}", trial.challenger, trial.message))),
        (
            "trial rows",
            trial.map(|trial| {
                format!("{}, {} with an outcome", count(trial.predictions), count(trial.outcomes))
            }),
        ),
        ("loading", deployment.loading.clone()),
        ("failed", failure.map(|failure| format!("{}: {}", failure.model, failure.reason))),
        ("follows", deployment.follows.clone()),
        ("inputs", deployment.strict_inputs.then(|| "strict".into())),
        ("log", deployment.log.as_ref().map(prediction_log::describe)),
        ("previous", deployment.previous.clone()),
        ("queries/s", Some(rates)),
        (
            "last minute",
            history.iter().any(|rate| *rate > 0.0).then(|| chart::sparkline(history, history.len())),
        ),
        ("backlog", Some(count(deployment.backlog))),
        ("lagging", deployment.lagging.clone()),
        ("min workers", Some(deployment.min_workers.to_string())),
        ("updated", Some(format!("{} by {}", ago(deployment.updated_ms), deployment.author))),
    ]);
    let mut parts = vec![format!("{}: {}\n{fields}", deployment.name, deployment.state.name())];
    if let Some(health) = health.as_ref().filter(|health| !health.alerts.is_empty()) {
        parts.push(console.wrap(&Vec::from_iter(health.alerts.iter().map(health::describe)).join("\n")));
    }
    if !deployment.versions.is_empty() {
        let mut table =
            console.table(&["version", "queries/s", "requests/s", "errors/s", "p50 ms", "p90 ms", "p99 ms"]);
        for version in &deployment.versions {
            let rates = [version.queries_per_second, version.requests_per_second, version.errors_per_second];
            let numbers = rates.map(rate).into_iter().chain(latencies(version)).map(right_aligned);
            table.add_row([Cell::new(&version.model)].into_iter().chain(numbers));
        }
        parts.push(table.to_string());
    }
    if !deployment.assignments.is_empty() {
        let mut table = console.table(&["worker", "state", "slots for tasks"]);
        for assignment in &deployment.assignments {
            table.add_row([
                Cell::new(&assignment.worker),
                Cell::new(if assignment.loaded { "loaded" } else { "loading" }),
                right_aligned(format!("{:.2}", assignment.slots)),
            ]);
        }
        parts.push(table.to_string());
    }
    parts.join("\n\n")
}

/// Formats a version's 50th, 90th and 99th latency percentiles, in milliseconds.
pub(crate) fn latencies(version: &VersionStats) -> [String; 3] {
    match version.latency_ms {
        Some(latency) => [latency.p50, latency.p90, latency.p99].map(rate),
        None => ["-"; 3].map(Into::into),
    }
}

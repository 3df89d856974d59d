//! The list of workflows, and the routes of all pages about workflows and their runs.

mod detail;
mod forms;
mod graph;
mod grid;
mod run;
mod step;

use axum::{Router, extract::Extension};
use dml_net_client::Client;
use dml_net_protocol::{
    handlers::{get, post},
    routes::escape,
    view::{Alert, Collection, RunState, StepState, WorkflowView},
};
use maud::{Markup, html};

use crate::{
    format,
    health::ListAlerts,
    layout::{Layout, PageResult},
    list::{List, ListQuery, Row},
    live::Throttle,
};

pub(super) fn router() -> Router {
    Router::new()
        .route("/workflows", get(list).merge(post(forms::apply)))
        .route("/workflows/{name}", get(detail::page))
        .route("/workflows/{name}/runs", post(forms::start))
        .route("/workflows/{name}/pause", post(forms::pause))
        .route("/workflows/{name}/resume", post(forms::resume))
        .route("/workflows/{name}/remove", post(forms::remove))
        .route("/runs/{id}", get(run::page))
        .route("/runs/{id}/steps/{step}", get(step::page))
        .route("/runs/{id}/cancel", post(forms::cancel))
        .route("/runs/{id}/rerun", post(forms::rerun))
        .route("/runs/{id}/retry", post(forms::retry))
}

fn workflow_path(name: &str) -> String {
    format!("workflows/{}", escape(name))
}

fn run_path(id: &str) -> String {
    format!("runs/{}", escape(id))
}

fn step_path(id: &str, step: &str) -> String {
    format!("{}/steps/{}", run_path(id), escape(step))
}

/// The color and the symbol of a state. The symbol carries the meaning where there is no room for a word.
struct StateStyle {
    class: &'static str,
    symbol: &'static str,
}

impl StateStyle {
    /// Returns the style of the run state or step state with this name.
    fn of(state: &str) -> Self {
        let (class, symbol) = match state {
            "succeeded" => ("good", "✓"),
            "failed" => ("bad", "✕"),
            "running" => ("busy", "●"),
            "waiting" => ("busy", "…"),
            "retrying" => ("busy", "↻"),
            "queued" => ("idle", "○"),
            "skipped" => ("idle", "–"),
            "cancelled" => ("idle", "■"),
            _ => ("idle", "·"),
        };
        Self { class, symbol }
    }
}

fn run_badge(state: RunState) -> Markup {
    format::badge(state.name(), StateStyle::of(state.name()).class)
}

fn step_badge(state: StepState) -> Markup {
    format::badge(state.name(), StateStyle::of(state.name()).class)
}

/// Renders a small square that stands for a state and links to its run or step.
fn state_square(state: &str, subject: &str, path: &str) -> Markup {
    let style = StateStyle::of(state);
    let label = format!("{subject}: {state}");
    html! { a class={ "square " (style.class) } href=(path) title=(label) aria-label=(label) { (style.symbol) } }
}

fn status_badge(workflow: &WorkflowView) -> Markup {
    let class = match workflow.version {
        _ if workflow.paused => "busy",
        Some(_) => "good",
        None => "idle",
    };
    format::badge(workflow.status(), class)
}

/// Renders an RFC 3339 time with spaces between its parts.
fn time(rfc_3339: &str) -> Markup {
    let text = match rfc_3339.split_at_checked("2000-01-01T00:00:00".len()) {
        Some((local, "Z" | "+00:00")) => format!("{} UTC", local.replace('T', " ")),
        Some((local, offset)) if offset.starts_with(['+', '-']) => {
            format!("{} {offset}", local.replace('T', " "))
        }
        Some(_) | None => rfc_3339.into(),
    };
    html! { time datetime=(rfc_3339) { (text) } }
}

async fn list(
    Extension(client): Extension<Client>,
    layout: Layout,
    query: ListQuery,
    throttle: Throttle,
) -> PageResult {
    let alerts = ListAlerts::read(&client, &throttle, Alert::ON_WORKFLOWS).await;
    let to_row = |workflow: &WorkflowView| row(workflow, &alerts);
    let list =
        List::records(&client, &query, Collection::Workflows, to_row).await.map_err(layout.error_page())?;
    let main = html! {
        h1 { "Workflows" }
        (list.render(html! { "A workflow fetches data, trains and deploys on a schedule or when an event occurs." }))
        (alerts.omission())
        h2 { "Apply a definition" }
        (forms::definition("", &[]))
    };
    Ok(layout.page("Workflows", main))
}

fn row(workflow: &WorkflowView, alerts: &ListAlerts) -> Row {
    let runs = &workflow.recent_runs;
    let squares =
        html! { @for run in runs { (state_square(run.state.name(), &run.id, &run_path(&run.id))) " " } };
    let states: Vec<&str> = runs.iter().map(|run| run.state.name()).collect();
    let triggers = html! { @for trigger in &workflow.triggers { div { (trigger) } } };
    let row = Row::new(&workflow.name, &workflow.name, workflow_path(&workflow.name));
    let mut row = alerts
        .mark(row, &workflow.name)
        .cell("Status", workflow.status(), status_badge(workflow))
        .cell("Latest runs", states.join(" "), squares)
        .cell("Triggers", workflow.triggers.join("\n"), triggers);
    if let Some(next) = workflow.next_times.first()
        && let Ok(timestamp) = next.parse::<jiff::Timestamp>()
    {
        row = row.time_as("Next run", timestamp.as_millisecond(), time(next));
    }
    row.count("Running", workflow.running).count("Queued", workflow.queued)
}

//! A run's page: its graph with the state of each step, and its parameters.

use std::time::Duration;

use axum::extract::{Extension, Path};
use dml_net_client::Client;
use dml_net_protocol::{
    format::utc_time,
    view::{RunState, RunView, StepView},
};
use maud::{Markup, html};

use super::{
    StateStyle,
    graph::{self, GraphNode},
    run_badge, run_path, step, step_badge, step_path, time, workflow_path,
};
use crate::{
    format,
    layout::{Layout, PageResult, confirm_button},
    upload,
};

pub(super) async fn page(
    Extension(client): Extension<Client>,
    layout: Layout,
    Path(id): Path<String>,
) -> PageResult {
    let run = client.run(&id, Duration::ZERO).await.map_err(layout.error_page())?;
    let summary = &run.summary;
    let path = run_path(&summary.id);
    let is_active = !summary.state.is_final();
    let nodes: Vec<_> =
        run.ordered_steps().into_iter().map(|(name, step)| graph_node(&run, name, step)).collect();
    let title = format!("Run {}", summary.id);
    let main = html! {
        h1 { (title) }
        div #status data-live[is_active] {
            (status(&run))
            div.actions {
                @if is_active {
                    form method="post" action={ (path) "/cancel" } { button.secondary { "Cancel run" } }
                } @else if [RunState::Failed, RunState::Cancelled].contains(&summary.state) {
                    form method="post" action={ (path) "/retry" } { button { "Retry unfinished steps" } }
                }
                @if !is_active && summary.scheduled_ms.is_some() {
                    (confirm_button(&format!("{path}/rerun"), "Rerun interval",
                        "Replace this run with one of the applied version and its default parameters? Every step runs again, \
                         so an export that appends adds its rows again."))
                }
            }
        }
        div #graph data-live[is_active] { (graph::render(&nodes)) }
        h2 { "Steps" }
        div #live data-live[is_active] {
            (steps(&run))
            @for (name, step) in run.ordered_steps() { (upload::notes(&format!("Notes of {name}"), &step.status.notes)) }
        }
        @if !run.params.is_empty() { h2 { "Parameters" } (step::values(&run.params)) }
        @if !run.event.is_null() { h2 { "Event" } pre tabindex="0" { (format!("{:#}", run.event)) } }
    };
    Ok(layout.page(&title, main))
}

fn status(run: &RunView) -> Markup {
    let summary = &run.summary;
    html! {
        p {
            (run_badge(summary.state)) " Workflow "
            a href={ (workflow_path(&summary.workflow)) "?version=" (summary.version) } { (summary.workflow) "@" (summary.version) }
            ", created " span title=(utc_time(summary.created_ms)) { (format::ago(summary.created_ms)) } " by " (run.author)
            " (" (summary.trigger) ")" @if let Some(duration) = summary.duration() { ", took " (duration) } "."
        }
        @if summary.scheduled_ms.is_some() { p.muted { "Covers " (time(&run.interval_start)) " to " (time(&run.interval_end)) "." } }
        @if summary.state == RunState::Queued { p.muted { "Waiting for earlier runs of this workflow to end." } }
        @if let Some(error) = summary.error.as_ref().filter(|_| summary.state == RunState::Failed) {
            div.alert role="alert" { strong { "The run failed" } p.text { (error) } }
        }
    }
}

fn graph_node<'a>(run: &RunView, name: &'a str, step: &'a StepView) -> GraphNode<'a> {
    let state = step.status.state.name();
    let style = StateStyle::of(state);
    let suffix = step.item_progress().or_else(|| step.status.duration()).map(|text| format!(", {text}"));
    GraphNode {
        name,
        needs: &step.needs,
        caption: format!("{} {state}{}", style.symbol, suffix.unwrap_or_default().trim_end_matches(" items")),
        details: step.status.detail().map(String::from).into_iter().collect(),
        class: style.class,
        link: Some(step_path(&run.summary.id, name)),
    }
}

fn steps(run: &RunView) -> Markup {
    html! {
        div.wide { table.full {
            thead { tr {
                th { "Step" } th { "Status" } th { "Kind" } th.number { "Attempts" } th.number { "Duration" } th { "Result" }
            } }
            tbody {
                @for (name, step) in run.ordered_steps() {
                    tr {
                        td { a href=(step_path(&run.summary.id, name)) { (name) } }
                        td { (step_badge(step.status.state)) @if let Some(items) = step.item_progress() { " " (items) } }
                        td { (step.kind) }
                        (step::outcome_cells(&step.status))
                    }
                }
            }
        } }
    }
}

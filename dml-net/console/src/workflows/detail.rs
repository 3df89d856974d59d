//! A workflow's page: its graph, schedule, runs and source.

use axum::extract::{Extension, Path};
use dml_net_client::Client;
use dml_net_protocol::{
    routes::query,
    view::{Collection, RunQuery, StepNode, TriggerPhase, WorkflowVersionView, WorkflowView},
};
use maud::{Markup, html};
use serde::Deserialize;

use super::{
    forms,
    graph::{self, GraphNode},
    grid, status_badge, time, workflow_path,
};
use crate::{
    annotations,
    extract::LenientQuery,
    format, health,
    layout::{Layout, PageResult, confirm_button},
    upload,
};

/// The number of runs on a page.
const RUNS_PER_PAGE: usize = 20;

#[derive(Default, Deserialize)]
pub(super) struct DetailQuery {
    /// The version to show. Defaults to the applied one, or else the newest.
    version: Option<u64>,
    /// The position in the list of runs.
    cursor: Option<String>,
}

pub(super) async fn page(
    Extension(client): Extension<Client>,
    layout: Layout,
    Path(name): Path<String>,
    LenientQuery(selection): LenientQuery<DetailQuery>,
) -> PageResult {
    let workflow = client.workflow(&name).await.map_err(layout.error_page())?;
    let number = selection.version.or(workflow.version).unwrap_or(workflow.latest_version);
    let run_query = RunQuery {
        workflow: Some(name.clone()),
        limit: Some(RUNS_PER_PAGE),
        cursor: selection.cursor,
        ..RunQuery::default()
    };
    let (version, runs) = tokio::try_join!(client.workflow_version(&name, number), client.runs(&run_query))
        .map_err(layout.error_page())?;
    let definition = &version.definition;
    let path = workflow_path(&workflow.name);
    let main = html! {
        h1 { (workflow.name) }
        (annotations::editable(Collection::Workflows, &workflow.name, &workflow.annotations))
        div #status data-live { (status(&workflow, &version)) }
        (upload::notes("Notes", &workflow.notes))
        @if !definition.description.is_empty() { p.text { (definition.description) } }
        (graph::render(&definition.steps.iter().map(graph_node).collect::<Vec<_>>()))
        div.panels {
            section #schedule.panel data-live { (schedule(&workflow)) }
            section.panel { h2 { "Start a run" } (forms::parameters(&path, &version)) }
        }
        h2 { "Runs" }
        div #live data-live {
            @if runs.items.is_empty() { p.muted { "No runs yet." } } @else { (grid::render(&runs.items)) }
            @if let Some(cursor) = &runs.next_cursor {
                p { a.button.secondary href={ (path) (query([("cursor", cursor.as_str())].into_iter())) } { "Earlier runs" } }
            }
        }
        h2 { "Definition" }
        pre tabindex="0" { (version.source) }
        details { summary { "Edit" } (forms::definition(&version.source, &[])) }
        div.actions {
            (confirm_button(&format!("{path}/remove"), "Remove workflow",
                "Remove this workflow with its versions and runs? Its datasets and models are kept."))
        }
    };
    Ok(layout.page(&workflow.name, main))
}

fn status(workflow: &WorkflowView, version: &WorkflowVersionView) -> Markup {
    let link = |number: u64| html! { a href={ (workflow_path(&workflow.name)) "?version=" (number) } { "version " (number) } };
    html! {
        p {
            (status_badge(workflow)) " Version " (version.version) ", submitted " (format::ago(version.created_ms))
            " by " (version.author) "."
            @if let Some(applied) = workflow.version.filter(|applied| *applied != version.version) {
                " Triggers use " (link(applied)) "."
            }
            @if workflow.latest_version > version.version && workflow.version != Some(workflow.latest_version) {
                " The newest is " (link(workflow.latest_version)) ", which is not applied."
            }
            @if workflow.running + workflow.queued > 0 {
                " " (format::count(workflow.running)) " running, " (format::count(workflow.queued)) " queued."
            }
        }
    }
}

fn schedule(workflow: &WorkflowView) -> Markup {
    html! {
        div.heading { h2 { "Triggers" } (forms::pause_button(workflow)) }
        @if workflow.version.is_none() {
            p.muted { "This workflow has only been run from files. Apply it to enable its triggers." }
        } @else if workflow.triggers.is_empty() {
            p.muted { "None: runs start only on request." }
        }
        @for trigger in &workflow.triggers { p { code { (trigger) } } }
        @for state in &workflow.trigger_states {
            p { strong { (state.trigger) } " " (phase_badge(state.phase)) " " (health::message(&state.message)) }
        }
        @if workflow.paused {
            p.muted { "Paused: no trigger starts runs." }
        } @else if !workflow.next_times.is_empty() {
            p.muted { "Next runs" }
            ul.notes { @for next in &workflow.next_times { li { (time(next)) } } }
        }
    }
}

fn phase_badge(phase: TriggerPhase) -> Markup {
    let class = match phase {
        TriggerPhase::Clear => "good",
        TriggerPhase::Blocked => "bad",
        TriggerPhase::Due | TriggerPhase::Waiting | TriggerPhase::Resting => "busy",
        TriggerPhase::Watching | _ => "idle",
    };
    format::badge(phase.name(), class)
}

fn graph_node(step: &StepNode) -> GraphNode<'_> {
    let clauses = [("when", &step.when), ("for each", &step.for_each)];
    let clauses =
        clauses.into_iter().filter_map(|(keyword, text)| Some(format!("{keyword} {}", text.as_ref()?)));
    let modifier = match (&step.for_each, &step.when) {
        (Some(_), _) => ", for each",
        (None, Some(_)) => ", conditional",
        (None, None) => "",
    };
    GraphNode {
        name: &step.name,
        needs: &step.needs,
        caption: format!("{}{modifier}", step.kind),
        details: clauses.collect(),
        class: if step.when.is_some() { "conditional" } else { "plain" },
        link: None,
    }
}

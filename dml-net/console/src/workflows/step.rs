//! The page of a step in a run: its items, its outputs and the log of each attempt.

use std::{collections::BTreeMap, time::Duration};

use axum::extract::{Extension, Path};
use dml_core::Digest;
use dml_net_client::Client;
use dml_net_protocol::{
    format::{abbreviate, elapsed, plain_value, utc_time},
    problem::Problem,
    view::{AttemptLog, ItemView, StepStatus},
};
use maud::{Markup, html};
use serde::Deserialize;
use serde_json::Value;

use super::{run_path, step_badge, step_path, workflow_path};
use crate::{
    extract::LenientQuery,
    layout::{Layout, PageResult},
    names::{deployment_path, model_link},
    upload,
};

/// The number of characters of a value that a row shows.
const MAX_VALUE_CHARS: usize = 90;

/// The number of outputs that a row shows.
const MAX_ROW_OUTPUTS: usize = 4;

#[derive(Default, Deserialize)]
pub(super) struct StepQuery {
    /// The item to show, instead of the whole step.
    item: Option<u32>,
}

pub(super) async fn page(
    Extension(client): Extension<Client>,
    layout: Layout,
    Path((id, name)): Path<(String, String)>,
    LenientQuery(query): LenientQuery<StepQuery>,
) -> PageResult {
    let run = client.run(&id, Duration::ZERO).await.map_err(layout.error_page())?;
    let id = &run.summary.id;
    let not_found =
        |what: String| layout.error_page()(Problem::not_found(format!("the run {id} has no {what}")).into());
    let step = run.steps.get(&name).ok_or_else(|| not_found(format!("step '{name}'")))?;
    let item = query.item.map(|index| step.items.get(index as usize).ok_or(index)).transpose();
    let item = item.map_err(|index| not_found(format!("item {index} in the step '{name}'")))?;
    let status = item.map_or(&step.status, |item| &item.status);
    let lists_items = item.is_none() && !step.items.is_empty();
    // The logs of a thousand items would be too much for one page.
    let logs = match lists_items {
        true => Vec::new(),
        false => client.run_logs(id, Some(&name), query.item).await.map_err(layout.error_page())?,
    };
    let path = step_path(id, &name);
    let title = format!("Step {name}{}", query.item.map(|index| format!("[{index}]")).unwrap_or_default());
    let main = html! {
        h1 { (title) }
        div #live data-live[!status.state.is_final()] {
            p {
                (step_badge(status.state)) " " code { (step.kind) } " in run " a href=(run_path(id)) { code { (id) } }
                " of " a href=(workflow_path(&run.summary.workflow)) { (run.summary.workflow) }
                @if let Some(duration) = status.duration() { ", took " (duration) } "."
            }
            @if let Some(item) = item { p.text { "Item of " a href=(path) { (name) } ": " code { (plain_value(&item.item)) } } }
            @if let Some(note) = &status.note { p.notice.text { (note) } }
            @if let Some(error) = &status.error { div.alert role="alert" { p.text { (error) } } }
            (upload::notes("Notes", &status.notes))
            @if lists_items { h2 { "Items" } (items(&path, &step.items)) }
            @if !status.outputs.is_empty() { h2 { "Outputs" } (values(&status.outputs)) }
            @for log in logs.iter().rev() { (attempt(log)) }
        }
    };
    Ok(layout.page(&title, main))
}

fn items(path: &str, items: &[ItemView]) -> Markup {
    html! {
        div.wide { table.full {
            thead { tr {
                th { "Index" } th { "Item" } th { "Status" } th.number { "Attempts" } th.number { "Duration" } th { "Result" }
            } }
            tbody {
                @for (index, item) in items.iter().enumerate() {
                    tr {
                        td { a href={ (path) "?item=" (index) } { (index) } }
                        td { (abbreviate(&plain_value(&item.item), MAX_VALUE_CHARS)) }
                        td { (step_badge(item.status.state)) }
                        (outcome_cells(&item.status))
                    }
                }
            }
        } }
    }
}

/// Renders the cells for the attempts, the duration and the result.
pub(super) fn outcome_cells(status: &StepStatus) -> Markup {
    let outputs = status.brief_outputs();
    html! {
        td.number { (status.attempts) }
        td.number { (status.duration().unwrap_or_default()) }
        td.result {
            @if let Some(detail) = status.detail() { (abbreviate(detail, 3 * MAX_VALUE_CHARS)) } @else {
                @for (name, text) in outputs.iter().take(MAX_ROW_OUTPUTS) {
                    div { span.muted { (name) } " " (linked(name, &status.outputs[*name], &abbreviate(text, 2 * MAX_VALUE_CHARS))) }
                }
                @if outputs.len() > MAX_ROW_OUTPUTS { div.muted { "and " (outputs.len() - MAX_ROW_OUTPUTS) " more" } }
            }
        }
    }
}

/// Renders `text` as a link to the resource that a value stands for by its name, if there is one.
fn linked(name: &str, value: &Value, text: &str) -> Markup {
    let is_id = |value: &str| value.parse::<Digest>().is_ok();
    match (name, value.as_str()) {
        ("dataset" | "training" | "model", Some(id)) if is_id(id) => {
            html! { a href={ (name) "s/" (id) } { (text) } }
        }
        ("model", Some(version)) if version.contains('@') => model_link(version),
        ("deployment", Some(deployment)) => html! { a href=(deployment_path(deployment)) { (text) } },
        _ => html! { (text) },
    }
}

/// Renders named values in full.
pub(super) fn values(values: &BTreeMap<String, Value>) -> Markup {
    html! {
        table.values { tbody {
            @for (name, value) in values {
                tr {
                    th scope="row" { (name) }
                    td { code { @if value.is_object() { (format!("{value:#}")) } @else { (linked(name, value, &plain_value(value))) } } }
                }
            }
        } }
    }
}

fn attempt(log: &AttemptLog) -> Markup {
    html! {
        h2 { "Attempt " (log.attempt) }
        p.muted {
            "On " code { (log.worker) } ", started " (utc_time(log.started_ms))
            @if let Some(finished_ms) = log.finished_ms { ", took " (elapsed(finished_ms.saturating_sub(log.started_ms))) } "."
        }
        @if log.text.is_empty() { p.muted { "The log is empty." } } @else { pre.wide tabindex="0" { (log.text) } }
        @if let Some(error) = &log.error { p.bad.text { (error) } }
    }
}

//! The grid of a workflow's runs by its steps.

use dml_net_protocol::{
    format::{abbreviate, utc_time},
    view::RunView,
};
use maud::{Markup, html};

use super::{run_badge, run_path, state_square, step_path};
use crate::format;

/// The number of characters of a step's name that its column shows.
const HEADING_CHARS: usize = 24;

/// Renders a row for each run, and a column for each step of any of them.
pub(super) fn render(runs: &[RunView]) -> Markup {
    let mut steps: Vec<&str> = Vec::new();
    for (name, _) in runs.iter().flat_map(RunView::ordered_steps) {
        if !steps.contains(&name) {
            steps.push(name);
        }
    }
    html! {
        div.wide { table.full.grid {
            thead { tr {
                th { "Run" } th { "Status" }
                @for name in &steps { th.step title=(name) { span { (abbreviate(name, HEADING_CHARS)) } } }
                th { "Trigger" } th { "Created" } th.number { "Duration" } th.number { "Version" }
            } }
            tbody { @for run in runs { (row(run, &steps)) } }
        } }
    }
}

fn row(run: &RunView, steps: &[&str]) -> Markup {
    let summary = &run.summary;
    html! {
        tr {
            td { a href=(run_path(&summary.id)) { code { (summary.id) } } }
            td { (run_badge(summary.state)) }
            @for name in steps {
                td.step { @if let Some(step) = run.steps.get(*name) {
                    (state_square(step.status.state.name(), name, &step_path(&summary.id, name)))
                } }
            }
            td { (summary.trigger) @if let Some(scheduled) = summary.scheduled_ms { " for " (utc_time(scheduled)) } }
            td title=(utc_time(summary.created_ms)) { (format::ago(summary.created_ms)) }
            td.number { (summary.duration().unwrap_or_default()) }
            td.number { (summary.version) }
        }
    }
}

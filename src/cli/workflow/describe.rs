//! Text descriptions of workflows, runs and steps.

use comfy_table::Cell;
use dml_net::{
    protocol::format::{abbreviate, plain_value, utc_time},
    view::{RunSummary, RunView, StepStatus, StepView, WorkflowVersionView, WorkflowView},
};

use super::progress;
use crate::cli::console::{Console, ago, field_list, right_aligned};

/// The number of characters of a value that a table shows.
const MAX_VALUE_CHARS: usize = 110;

/// The headings for [`run_row`].
pub(super) const RUN_HEADINGS: [&str; 7] =
    ["id", "workflow", "state", "trigger", "scheduled for", "created", "duration"];

pub(super) fn run_row(run: &RunSummary) -> Vec<Cell> {
    vec![
        Cell::new(&run.id),
        Cell::new(format!("{}@{}", run.workflow, run.version)),
        Cell::new(run.state.name()),
        Cell::new(&run.trigger),
        Cell::new(run.scheduled_ms.map(utc_time).unwrap_or_default()),
        Cell::new(ago(run.created_ms)),
        right_aligned(run.duration().unwrap_or_default()),
    ]
}

fn joined(parts: &[String], separator: &str) -> Option<String> {
    (!parts.is_empty()).then(|| parts.join(separator))
}

/// Returns a table of the triggers on conditions, if there are any.
pub(super) fn trigger_states(console: &Console, workflow: &WorkflowView) -> Option<String> {
    let mut table = console.table(&["trigger", "phase", "reason"]);
    for state in &workflow.trigger_states {
        table.add_row([state.trigger.as_str(), state.phase.name(), &state.message]);
    }
    (!workflow.trigger_states.is_empty()).then(|| table.to_string())
}

pub(super) fn workflow(console: &Console, workflow: &WorkflowView, version: &WorkflowVersionView) -> String {
    let definition = &version.definition;
    let applied = workflow.version.map_or("none".into(), |applied| applied.to_string());
    let is_active = workflow.running + workflow.queued > 0;
    let fields = field_list([
        ("description", Some(definition.description.clone()).filter(|text| !text.is_empty())),
        ("versions", Some(format!("applied: {applied}, newest: {}", workflow.latest_version))),
        ("submitted", Some(format!("{} by {}", ago(version.created_ms), version.author))),
        ("triggers", joined(&definition.triggers, "; ")),
        ("next runs", joined(&workflow.next_times, ", ")),
        ("runs", is_active.then(|| format!("{} running, {} queued", workflow.running, workflow.queued))),
    ]);
    let mut parts = vec![format!("{}@{}: {}\n{fields}", workflow.name, version.version, workflow.status())];
    parts.extend(trigger_states(console, workflow));
    if !definition.params.is_empty() {
        let mut table = console
            .table(&["parameter", "type", "default", "choices", "description"])
            .optional(&["choices", "type"]);
        for (name, parameter) in &definition.params {
            let default = parameter.default.as_ref().map_or("(required)".into(), plain_value);
            let choices = parameter.choices.iter().map(plain_value).collect::<Vec<_>>().join(", ");
            table.add_row([
                name.as_str(),
                parameter.r#type.name(),
                &default,
                &choices,
                &parameter.description,
            ]);
        }
        parts.push(table.to_string());
    }
    let mut table = console.table(&["step", "kind", "needs", "when", "for each"]).optional(&["kind"]);
    for step in &definition.steps {
        let when = step.when.as_deref().unwrap_or_default();
        table.add_row([
            &step.name,
            &step.kind,
            &step.needs.join(", "),
            when,
            step.for_each.as_deref().unwrap_or_default(),
        ]);
    }
    parts.push(table.to_string());
    if !workflow.recent_runs.is_empty() {
        let mut table = console.table(&RUN_HEADINGS).optional(&["workflow", "scheduled for", "trigger"]);
        table.add_rows(workflow.recent_runs.iter().map(run_row));
        parts.push(table.to_string());
    }
    parts.join("\n\n")
}

pub(super) fn run(console: &Console, run: &RunView) -> String {
    let summary = &run.summary;
    let params: Vec<_> =
        run.params.iter().map(|(name, value)| format!("{name}={}", plain_value(value))).collect();
    let fields = field_list([
        ("workflow", Some(format!("{}@{}", summary.workflow, summary.version))),
        ("trigger", Some(format!("{}, {} by {}", summary.trigger, ago(summary.created_ms), run.author))),
        ("interval", summary.scheduled_ms.map(|_| format!("{} to {}", run.interval_start, run.interval_end))),
        ("event", (!run.event.is_null()).then(|| abbreviate(&run.event.to_string(), 2 * MAX_VALUE_CHARS))),
        ("parameters", joined(&params, ", ")),
        ("duration", summary.duration()),
        ("error", summary.error.clone()),
    ]);
    let mut table = console
        .table(&["step", "kind", "state", "attempts", "duration", "result"])
        .optional(&["attempts", "kind", "duration"]);
    for (name, step) in run.ordered_steps() {
        let state = [Some(step.status.state.name().to_string()), step.item_progress()];
        let names =
            [name, &step.kind, &state.into_iter().flatten().collect::<Vec<_>>().join(", ")].map(Cell::new);
        table.add_row(names.into_iter().chain(outcome_cells(&step.status)));
    }
    format!("run {}: {}\n{fields}\n\n{table}", summary.id, summary.state.name())
}

pub(super) fn step(console: &Console, name: &str, step: &StepView) -> String {
    let status = &step.status;
    let fields = field_list([
        ("kind", Some(step.kind.clone())),
        ("needs", joined(&step.needs, ", ")),
        ("worker", status.worker.clone()),
        ("started", status.started_ms.map(utc_time)),
        ("error", status.error.clone()),
    ]);
    let mut parts = vec![format!("{name}: {}\n{fields}", progress::status(step))];
    if !step.items.is_empty() {
        let mut table = console
            .table(&["index", "item", "state", "attempts", "duration", "result"])
            .optional(&["attempts", "duration"]);
        for (index, item) in step.items.iter().enumerate() {
            let value = abbreviate(&plain_value(&item.item), MAX_VALUE_CHARS);
            let cells = [right_aligned(index), Cell::new(value), Cell::new(item.status.state.name())];
            table.add_row(cells.into_iter().chain(outcome_cells(&item.status)));
        }
        parts.push(table.to_string());
    }
    if !status.outputs.is_empty() {
        parts.push(format!("{:#}", serde_json::json!(status.outputs)));
    }
    parts.join("\n\n")
}

/// Returns the cells for the attempts, the duration and the result.
fn outcome_cells(status: &StepStatus) -> [Cell; 3] {
    let result = match status.detail() {
        Some(detail) => abbreviate(detail.lines().next().unwrap_or_default(), MAX_VALUE_CHARS),
        None => outputs(status),
    };
    [right_aligned(status.attempts), right_aligned(status.duration().unwrap_or_default()), Cell::new(result)]
}

/// Formats one line for each output that has a value.
fn outputs(status: &StepStatus) -> String {
    let lines = status.brief_outputs().into_iter().map(|(name, text)| format!("{name}: {text}"));
    lines.map(|line| abbreviate(&line, MAX_VALUE_CHARS)).collect::<Vec<_>>().join("\n")
}

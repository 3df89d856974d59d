//! The history of jobs: a chart of the latest, and a list with their durations.

use dml_net_protocol::{
    format::{elapsed, plain_value},
    view::JobTiming,
};
use maud::{Markup, html};
use serde_json::json;

use super::{
    gantt::{self, Bar},
    summary::JobSummary,
};
use crate::list::{List, ListQuery, Row};

/// Maximum number of jobs in the chart.
const MAX_CHARTED: usize = 10;

/// The chart leaves out jobs that ended this long before the latest one did, which would shrink all bars to slivers.
const MAX_GAP_MS: u64 = 3_600_000;

/// Renders a chart of when the latest jobs ran. `timings` has the most recently active first.
pub(super) fn chart(jobs: &[JobSummary], timings: &[JobTiming]) -> Markup {
    let with_job =
        timings.iter().filter_map(|timing| Some((jobs.iter().find(|job| job.id == timing.id)?, timing)));
    let mut latest: Vec<_> = with_job.take(MAX_CHARTED).collect();
    let Some(end_age_ms) = latest.first().map(|(_, timing)| timing.idle_ms()) else { return html! {} };
    latest.retain(|(_, timing)| timing.idle_ms().saturating_sub(end_age_ms) <= MAX_GAP_MS);
    latest.sort_by_key(|(_, timing)| std::cmp::Reverse(timing.age_ms));
    let start_age_ms = latest[0].1.age_ms;
    let row = |(job, timing): &(&JobSummary, &JobTiming)| {
        let state = plain_value(&json!(job.state));
        let bar = Bar {
            start_ms: start_age_ms - timing.age_ms,
            duration_ms: timing.duration_ms,
            lane: 0,
            class: format!("state-{state}"),
            tooltip: format!("{}: {}, {state}", job.kind.name(), elapsed(timing.duration_ms)),
        };
        (
            html! { a href=(job.timeline_path()) { (job.name) } " " span.muted { (job.kind.name()) } },
            vec![bar],
        )
    };
    let rows: Vec<_> = latest.iter().map(row).collect();
    let tick = |position: u64| format!("{} ago", elapsed(start_age_ms.saturating_sub(position)));
    html! {
        h2 { "Timeline" }
        (gantt::chart(&rows, start_age_ms.saturating_sub(end_age_ms), tick))
    }
}

/// Renders the list of `jobs`, each of which links to its timeline.
pub(super) fn list(query: &ListQuery, jobs: &[JobSummary], timings: &[JobTiming]) -> Markup {
    let row = |job: &JobSummary| {
        let row = Row::new(job.id.to_string(), &job.name, job.timeline_path())
            .cell("Type", job.kind.name(), html! { a href=(job.path()) { (job.kind.name()) } })
            .status(job.state, job.progress)
            .time("Created", job.created_ms);
        let Some(timing) = timings.iter().find(|timing| timing.id == job.id) else { return row };
        // Filters compare seconds.
        let duration = |row: Row, column, ms: u64| row.number(column, ms as f64 / 1000.0, elapsed(ms));
        let row = duration(row, "Duration", timing.duration_ms);
        duration(row, "Compute time", timing.compute_ms).count("Work units", timing.units)
    };
    let hint = html! { "Trainings, studies and batch predictions appear here." };
    List::from_rows(query, "jobs", "jobs", jobs.iter().map(row).collect()).render(hint)
}

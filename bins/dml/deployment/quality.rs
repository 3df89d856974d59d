//! `dml deployment quality`.

use std::collections::BTreeMap;

use comfy_table::Cell;
use dml_compute::metrics::heading;
use dml_core::Metric;
use dml_net::{
    protocol::format::utc_time,
    view::{QualityQuery, VersionQuality},
};

use crate::{
    args::prediction_log::QualityArgs,
    connect::Session,
    console::{Console, count, counted, number, right_aligned},
    error::CliError,
    progress,
};

/// The metrics in the table of periods, where the version has them.
const HISTORY_METRICS: [Metric; 5] =
    [Metric::Rmse, Metric::Mae, Metric::Accuracy, Metric::RocAuc, Metric::LogLoss];

pub(super) async fn run(session: &Session<'_>, args: QualityArgs) -> Result<(), CliError> {
    let console = session.console;
    let mut query = QualityQuery::default();
    query.since = args.range.since;
    query.until = args.range.until;
    let spinner = progress::spinner(console, String::from("joining predictions and outcomes"));
    let report = session.client.deployment_quality(&args.name, &query).await?;
    drop(spinner);
    console.notes(&report.notes);
    console.show(&report, || {
        let mut parts =
            Vec::from_iter(report.versions.iter().map(|version| describe(console, version, args.history)));
        if parts.is_empty() {
            parts.push("there are no logged predictions".into());
        }
        if report.unmatched_outcomes > 0 {
            parts.push(format!(
                "{} matched none of these predictions; `dml deployment log` shows the logged IDs",
                counted(report.unmatched_outcomes, "outcome")
            ));
        }
        parts.join("\n\n")
    })
}

fn describe(console: &Console, version: &VersionQuality, with_history: bool) -> String {
    let role = if version.shadow { " (shadow)" } else { "" };
    let title = format!(
        "{}{role}: {}, {} with an outcome",
        version.model,
        counted(version.predictions, "prediction"),
        count(version.outcomes)
    );
    if version.outcomes == 0 {
        return format!("{title}; `dml deployment outcomes` adds them");
    }
    let mut table = console.table(&["metric", "live (95% interval)", "in training"]);
    for name in version.metrics.keys() {
        table.add_row([
            Cell::new(heading(name)),
            estimate(name, &version.metrics, &version.intervals),
            estimate(name, &version.expected, &BTreeMap::new()),
        ]);
    }
    let history = if with_history { format!("\n\n{}", history(console, version)) } else { String::new() };
    format!("{title}\n{table}{history}")
}

fn history(console: &Console, version: &VersionQuality) -> String {
    let names = HISTORY_METRICS.into_iter().map(Metric::name);
    let names = Vec::from_iter(names.filter(|name| version.metrics.contains_key(*name)));
    let headings = ["from", "predictions", "outcomes"].into_iter().chain(names.iter().copied().map(heading));
    let mut table = console.table(&Vec::from_iter(headings)).optional(&["predictions"]);
    for period in &version.periods {
        let mut cells = vec![Cell::new(utc_time(period.start_ms))];
        cells.extend([period.predictions, period.outcomes].map(|rows| right_aligned(count(rows))));
        cells.extend(names.iter().map(|name| estimate(name, &period.metrics, &period.intervals)));
        table.add_row(cells);
    }
    table.to_string()
}

fn estimate(name: &str, values: &BTreeMap<String, f64>, intervals: &BTreeMap<String, [f64; 2]>) -> Cell {
    let value = values.get(name).map_or_else(|| "-".into(), |value| number(*value));
    let interval = intervals.get(name).map(|[low, high]| format!(" ({} to {})", number(*low), number(*high)));
    Cell::new(value + &interval.unwrap_or_default())
}

//! `dml deployment quality`.

use std::collections::BTreeMap;

use comfy_table::Cell;
use dml_compute::{
    metrics::heading,
    model::actuals::{BIAS, NAIVE_MASE},
};
use dml_core::Metric;
use dml_net::{
    protocol::format::{span, utc_time},
    view::{QualityQuery, VersionQuality},
};

use crate::cli::{
    args::prediction_log::QualityArgs,
    connect::Session,
    console::{Console, ago, count, counted, number, right_aligned},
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
        let (forecasters, logged): (Vec<_>, Vec<_>) =
            report.versions.iter().partition(|version| version.steps.is_some());
        let mut parts =
            Vec::from_iter(logged.into_iter().map(|version| describe(console, version, args.history)));
        if !forecasters.is_empty() {
            parts.push(describe_forecasters(console, &forecasters, args.history));
        }
        if parts.is_empty() {
            parts.push("there are no logged predictions".into());
        }
        parts.extend(report.outcome_delay_ms.map(|delay_ms| {
            let latest =
                report.last_outcome_ms.map(|time_ms| format!("; the latest arrived {}", ago(time_ms)));
            format!(
                "9 in 10 outcomes arrive within {}{}",
                span(delay_ms.div_ceil(1000)),
                latest.unwrap_or_default()
            )
        }));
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
    let recent = version.recent.as_ref().filter(|recent| recent.outcomes < version.outcomes);
    let mut headings = vec!["metric", "live (95% interval)", "in training"];
    headings.extend(recent.map(|_| "recent"));
    let mut table = console.table(&headings);
    for name in version.metrics.keys() {
        let mut cells = vec![
            Cell::new(heading(name)),
            estimate(name, &version.metrics, &version.intervals),
            estimate(name, &version.expected, &BTreeMap::new()),
        ];
        cells.extend(recent.map(|recent| estimate(name, &recent.metrics, &BTreeMap::new())));
        table.add_row(cells);
    }
    let mut lines = vec![title, table.to_string()];
    lines.extend(version.positive.as_ref().map(|class| format!("the positive class is '{class}'")));
    lines.extend(recent.map(|recent| {
        format!(
            "recent: {} of queries from {}",
            counted(recent.outcomes, "outcome"),
            utc_time(recent.start_ms)
        )
    }));
    lines.extend(version.decay.as_ref().map(|decay| {
        let [value, expected] = [decay.value, decay.expected].map(number);
        format!(
            "decay: {} is {value} instead of {expected}, since about {}",
            decay.metric,
            utc_time(decay.since_ms)
        )
    }));
    if with_history {
        lines.push(format!("\n{}", history(console, version)));
    }
    lines.join("\n")
}

/// Lists the versions that are scored on actual values, each in one row, or in one row per step.
fn describe_forecasters(console: &Console, versions: &[&VersionQuality], with_steps: bool) -> String {
    if versions.iter().all(|version| version.outcomes == 0) {
        return "no forecast has an actual value yet; `dml deployment outcomes` adds them from the newest export".into();
    }
    let headings = ["version", "scored", "values", "MASE", "in backtest", "seasonal naive", "bias", "MAE"];
    let mut table = console.table(&headings).optional(&["values", "seasonal naive"]);
    let mut add_row = |model: &str, times: String, outcomes: u64, live: &BTreeMap<String, f64>, expected| {
        let mase = Metric::Mase.name();
        let values = [(live, mase), (live, NAIVE_MASE), (live, BIAS), (live, Metric::Mae.name())];
        let mut values = Vec::from(values.map(|(metrics, name)| metrics.get(name).copied()));
        values.insert(1, expected);
        let mut cells = vec![Cell::new(model), Cell::new(times), right_aligned(count(outcomes))];
        cells.extend(values.into_iter().map(|value| right_aligned(value.map_or_else(|| "-".into(), number))));
        table.add_row(cells);
    };
    for version in versions {
        let expected = version.expected.get(Metric::Mase.name()).copied();
        add_row(&version.model, version.scored_times(), version.outcomes, &version.metrics, expected);
        for step in version.steps.iter().flatten().filter(|_| with_steps) {
            add_row(&format!("  step {}", step.step), step.time.clone(), step.outcomes, &step.metrics, None);
        }
    }
    format!("{table}\nthe bias is the mean of the forecast minus the actual value")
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

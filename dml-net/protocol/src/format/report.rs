//! Formats the metrics of an evaluation report.

use dml_compute::metrics::{COST, Report};
use dml_core::Metric;

use super::{counted, decimals, number};

/// Formats a metric, with its standard deviation across folds if the report has one.
pub fn metric(report: &Report, name: &str) -> String {
    let Some(value) = report.get(name) else { return "-".into() };
    let decimals = metric_decimals(name, value);
    match report.std.as_ref().and_then(|std| std.get(name)) {
        Some(deviation) => format!("{value:.decimals$} ± {deviation:.decimals$}"),
        None => format!("{value:.decimals$}"),
    }
}

/// Formats a metric without its standard deviation.
pub fn metric_mean(report: &Report, name: &str) -> String {
    report.get(name).map_or("-".into(), |value| metric_value(name, value))
}

/// Formats a value of the metric `name`.
pub fn metric_value(name: &str, value: f64) -> String {
    format!("{value:.*}", metric_decimals(name, value))
}

/// Describes the rows on which a report was computed, and states if they are a sample.
pub fn evaluated_rows(report: &Report) -> String {
    let rows = counted(report.rows, "held-out row");
    match report.sample_fraction() {
        Some(fraction) => {
            format!("a random sample of {rows} ({} % of them)", number((fraction * 1e4).round() / 1e2))
        }
        None => rows,
    }
}

/// Formats the 95% confidence interval of a metric, if the report has one.
pub fn interval(report: &Report, name: &str) -> Option<String> {
    let [low, high] = report.interval.get(name)?;
    let decimals = metric_decimals(name, report.get(name)?);
    Some(format!("{low:.decimals$} to {high:.decimals$}"))
}

/// Returns the number of decimal places to show for a metric.
fn metric_decimals(name: &str, value: f64) -> usize {
    match Metric::from_name(name) {
        Some(Metric::Rmse | Metric::Mae) => decimals(value),
        None if name == COST => decimals(value),
        _ => 4,
    }
}

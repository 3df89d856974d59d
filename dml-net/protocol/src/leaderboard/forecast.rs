//! States in words how a forecaster has read its table, and how it has done.

use dml_compute::table::{Truncated, counted};
use dml_core::Metric;

use crate::{
    format::{count, rate},
    view::ForecastSummary,
};

/// Returns labeled statements on the frequency, the dates, the role of each column and the backtest.
pub fn forecast_facts(target: &str, summary: &ForecastSummary) -> Vec<(&'static str, String)> {
    let ForecastSummary { frequency, start, origin, from, until, .. } = summary;
    let seasons = Vec::from_iter(summary.seasons.iter().filter(|season| **season > 1).map(u32::to_string));
    let seasons = match &seasons[..] {
        [] => "without a season".into(),
        [only] => format!("with a season of {only} steps"),
        _ => format!("with seasons of {} steps", seasons.join(" and ")),
    };
    let steps = counted(summary.horizon.into(), "step");
    let mut facts = vec![
        ("frequency", format!("{frequency}, {seasons}")),
        ("history", format!("{start} to {origin}")),
        ("forecast", format!("{from} to {until}: {steps} of {} series", count(summary.series_count))),
        ("target", target.into()),
        ("time", Vec::from_iter([&summary.time].into_iter().chain(&summary.time_of_day).cloned()).join(", ")),
    ];
    let roles = [
        ("series", &summary.series),
        ("known", &summary.known),
        ("attributes", &summary.attributes),
        ("ignored", &summary.ignored),
    ];
    facts.extend(
        roles
            .into_iter()
            .filter(|(_, names)| !names.is_empty())
            .map(|(role, names)| (role, names.join(", "))),
    );
    facts.push(match &summary.backtest {
        Some(backtest) => {
            let values = counted(backtest.metrics.rows, "value");
            (
                "backtest",
                format!(
                    "{values} from {} on, forecast from {}",
                    backtest.from,
                    counted(backtest.origins.into(), "origin")
                ),
            )
        }
        None => ("backtest", "none, because the history is too short".into()),
    });
    facts
}

/// Compares the backtest with the seasonal naive forecast, in the units of the target.
pub fn forecast_verdict(summary: &ForecastSummary) -> Option<String> {
    let backtest = summary.backtest.as_ref()?;
    let own = backtest.metrics.score(Metric::Mae)?;
    let naive = backtest.seasonal_naive.score(Metric::Mae)?;
    let period = match summary.period.as_deref() {
        Some("hour") => "an hour".into(),
        period => format!("a {}", period.unwrap_or("step")),
    };
    let subject = if summary.series_count > 1 { "a series' forecast" } else { "the forecast" };
    let usual = if summary.seasons.first().is_some_and(|season| *season > 1) {
        "the last season"
    } else {
        "the last value"
    };
    let cycle = summary.cycle.as_deref().unwrap_or(usual);
    let percent = (100.0 * (own / naive - 1.0)).round();
    let comparison = match percent {
        _ if percent == 0.0 || own == naive => format!("as much as repeating {cycle}"),
        ..0.0 => format!("{} % less than repeating {cycle}", -percent),
        ..=100.0 => format!("{percent} % more than repeating {cycle}"),
        _ => format!("against {} for repeating {cycle}", amount(naive)),
    };
    Some(format!("In the backtest, {subject} was off by {} {period}, {comparison}.", amount(own)))
}

/// Formats an error in the units of the target.
fn amount(value: f64) -> String {
    match value.abs() {
        100.0..1e15 => count(value.abs().round() as u64),
        1.0..100.0 => rate(value.abs()),
        other => crate::format::number(other),
    }
}

/// Returns labeled statements on the backtest's bias, on its errors by step and on its worst series.
pub fn backtest_facts(summary: &ForecastSummary) -> Vec<(&'static str, String)> {
    /// The number of series that are named.
    const WORST: usize = 3;
    let Some(backtest) = &summary.backtest else { return Vec::new() };
    let mut facts = Vec::new();
    if let Some(bias) = backtest.bias.filter(|bias| *bias != 0.0) {
        let total = backtest
            .total_ratio
            .map(|ratio| format!("; the forecasts add up to {:.1} % of the total", 100.0 * ratio));
        let direction = if bias > 0.0 { "high" } else { "low" };
        facts.push(("bias", format!("{} too {direction}{}", amount(bias), total.unwrap_or_default())));
    }
    if let [first, .., last] = &backtest.by_step[..] {
        let errors = [first, last].map(|error| format!("{} at step {}", amount(error.mae), error.step));
        facts.push(("by step", format!("off by {}", errors.join(", and by "))));
    }
    if backtest.worst.len() > 1 {
        let named = backtest
            .worst
            .iter()
            .take(WORST)
            .map(|series| format!("'{}' by {}", Truncated(&series.name), amount(series.mae)));
        facts.push(("worst", Vec::from_iter(named).join("; ")));
    }
    facts
}

//! States in words how a forecaster has read its table, and how it has done.

use dml_compute::table::counted;
use dml_core::Metric;

use crate::{
    format::{count, metric_mean},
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
        ("time", summary.time.clone()),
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

/// Compares the backtest with the seasonal naive forecast.
pub(super) fn verdict(summary: &ForecastSummary) -> Option<String> {
    let backtest = summary.backtest.as_ref()?;
    let metric = if backtest.metrics.score(Metric::Mase).is_some() { Metric::Mase } else { Metric::Mae };
    let [own, naive] =
        [&backtest.metrics, &backtest.seasonal_naive].map(|report| metric_mean(report, metric.name()));
    Some(format!(
        "In its backtest, the forecaster has a {} of {own}, against {naive} for repeating the last season.",
        metric.label()
    ))
}

//! The table of the models of one or more trainings, best first, and that of the winner's validation periods.

use dml_compute::metrics::{Report, heading, rank};
use dml_core::{Metric, training::State};
use dml_net_protocol::{
    format::metric_mean,
    leaderboard::{
        PERIOD_TIME_COLUMNS, columns, ensemble_weight, is_corrected, is_eliminated, period_caption,
        period_table,
    },
    view::{TrainingView, report},
};
use maud::{Markup, html};

use crate::{format, trainings::link};

/// The metrics that a narrow leaderboard keeps beside the one that ranks it.
const PLAIN_METRICS: [Metric; 2] = [Metric::Accuracy, Metric::Mae];

/// How far the scale of the intervals reaches beyond that of the best model, in widths of that interval.
const SCALE_REACH: f64 = 3.0;

/// Renders the models of trainings that share a task and target. The first training determines the metrics.
pub(super) fn render(trainings: &[TrainingView]) -> Markup {
    let Some(first) = trainings.first() else { return html! {} };
    let metric = first.ranked_by();
    let is_comparison = trainings.len() > 1;
    let models =
        trainings.iter().flat_map(|training| training.models.iter().map(move |model| (training, model)));
    let mut rows: Vec<_> =
        models.map(|(training, model)| (training, model, report(model.metrics.as_ref()))).collect();
    if is_comparison {
        let value = |report: &Option<Report>, name: &str| report.as_ref()?.get(name);
        rows.sort_by(|(.., a), (.., b)| rank(metric, |name| value(a, name), |name| value(b, name)));
    }
    // The scores of short trials are not comparable with those of full fits, so they come last and get no rank.
    rows.sort_by_key(|(training, model, _)| is_eliminated(training, model));
    let intervals = rows.iter().filter_map(|(.., report)| report.as_ref()?.interval.get(metric).copied());
    let scale = scale(&Vec::from_iter(intervals));
    let has_status = rows.iter().any(|(_, model, _)| model.state != State::Succeeded);
    let has_weights = rows.iter().any(|(training, model, _)| ensemble_weight(training, model).is_some());
    let columns = columns(first);
    let is_minor = |name: &str| name != metric && PLAIN_METRICS.iter().all(|plain| plain.name() != name);
    let metric_cells = |report: Option<&Report>| {
        html! {
            @for (name, _) in &columns {
                td.number.minor[is_minor(name)] { @if let Some(report) = report {
                    @if *name == metric { (format::metric(report, name)) } @else { (metric_mean(report, name)) }
                } }
            }
        }
    };
    let is_pooled =
        |training: &TrainingView| dml_core::recipe::Provenance::of_version(training.recipe).pools_metrics;
    html! {
        div.wide.ranking tabindex="0" { table.leaderboard {
            thead { tr {
                th.number { "#" } @if is_comparison { th { "Training" } } th { "Model" }
                @for (name, heading) in &columns { th.number.minor[is_minor(name)] { (heading) } }
                @if has_weights { th.number.extra { "Weight" } }
                th.extra { (heading(metric)) " (95% CI)" }
            } }
            tbody {
                @for (index, (training, model, report)) in rows.iter().enumerate() {
                    @let is_eliminated = is_eliminated(training, model);
                    tr {
                        td.number { @if report.is_some() && !is_eliminated { (index + 1) } }
                        @if is_comparison { td.name { (link(training)) } }
                        td.name {
                            @if model.state == State::Succeeded { a href={ "models/" (model.id) } { (model.name) } } @else { (model.name) }
                            @if is_eliminated { " " (format::badge("eliminated", "idle")) } @else if has_status { " " (format::state(model.state)) }
                            @if model.state == State::Running { " " (format::progress(model.progress)) }
                            @if let Some(error) = &model.error { p.bad { (error) } }
                        }
                        (metric_cells(report.as_ref()))
                        @if has_weights { td.number.extra { (ensemble_weight(training, model).unwrap_or_default()) } }
                        td.extra { @if let Some(report) = report { (interval(report, metric, scale)) } }
                    }
                }
                @if let (Some(baseline), false) = (&first.baseline, is_comparison) {
                    tr.muted {
                        td {} td { "baseline" } (metric_cells(Some(baseline)))
                        td.extra colspan=(1 + usize::from(has_weights)) { "ignores the features" }
                    }
                }
            }
        } }
        @if rows.iter().any(|(.., report)| report.as_ref().is_some_and(|report| report.std.is_some())) {
            p.muted {
                @if trainings.iter().all(is_pooled) { "Metrics are computed on the pooled predictions of all folds" }
                @else if trainings.iter().any(is_pooled) { "Metrics pool the predictions of all folds, or before recipe 3 are their means" }
                @else { "Metrics are means over the folds" }
                ", and ± is the standard deviation between folds."
            }
        }
        @if rows.iter().any(|(training, model, _)| is_corrected(training, model, metric)) {
            p.muted { "The scores of a selected model are corrected for its selection, and those of the other models are not." }
        }
    }
}

/// Renders the winner's score and bias in each validation period, if there are several.
pub(super) fn periods(training: &TrainingView) -> Markup {
    let Some((headings, rows)) = period_table(training) else { return html! {} };
    html! {
        h2 { "Validation periods" }
        p.muted { (period_caption(training)) }
        div.wide tabindex="0" { table {
            thead { tr {
                @for (index, name) in headings.iter().enumerate() { th.number[index >= PERIOD_TIME_COLUMNS] { (name) } }
            } }
            tbody {
                @for row in &rows {
                    tr { @for (index, cell) in row.iter().enumerate() { td.number[index >= PERIOD_TIME_COLUMNS] { (cell) } } }
                }
            }
        } }
    }
}

/// Returns the range that shows the intervals near the first one. A far worse model would otherwise flatten them all.
fn scale(intervals: &[[f64; 2]]) -> [f64; 2] {
    let min = intervals.iter().map(|[low, _]| *low).fold(f64::INFINITY, f64::min);
    let max = intervals.iter().map(|[_, high]| *high).fold(f64::NEG_INFINITY, f64::max);
    let Some([low, high]) = intervals.first().filter(|[low, high]| low < high) else { return [min, max] };
    let reach = SCALE_REACH * (high - low);
    [min.max(low - reach), max.min(high + reach)]
}

/// Renders the 95% confidence interval of a metric, on a scale shared by all models. An arrow marks a value beyond it.
fn interval(report: &Report, name: &str, [min, max]: [f64; 2]) -> Markup {
    let (Some([low, high]), Some(value)) = (report.interval.get(name), report.get(name)) else {
        return html! {};
    };
    let position =
        |value: f64| 4.0 + ((value - min) / (max - min).max(f64::MIN_POSITIVE)).clamp(0.0, 1.0) * 112.0;
    let at = |value| format!("{:.1}", position(value));
    html! {
        svg.interval viewBox="0 0 120 12" width="120" height="12" role="img"
            aria-label={ (format::number(*low)) " to " (format::number(*high)) } {
            title { (format::number(*low)) " to " (format::number(*high)) }
            line x1=(at(*low)) x2=(at(*high)) y1="6" y2="6" {}
            @if value > max { polygon points="112,1 120,6 112,11" {} }
            @else if value < min { polygon points="8,1 0,6 8,11" {} }
            @else { circle cx=(at(value)) cy="6" r="4" {} }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bad_model_does_not_flatten_the_intervals() {
        assert_eq!(scale(&[[1.0, 2.0], [1.5, 3.0]]), [1.0, 3.0]);
        assert_eq!(scale(&[[1.0, 2.0], [1.5, 3.0], [40.0, 90.0]]), [1.0, 5.0]);
        assert_eq!(scale(&[[90.0, 92.0], [10.0, 30.0]]), [84.0, 92.0]);
        assert_eq!(scale(&[[1.0, 1.0], [0.5, 0.75]]), [0.5, 1.0]);
    }
}

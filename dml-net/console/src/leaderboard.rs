//! The table of the models of one or more trainings, best first.

use dml_compute::metrics::{Report, rank};
use dml_core::training::State;
use dml_net_protocol::{
    format::metric_mean,
    leaderboard::{columns, ensemble_weight, validation_report},
    view::TrainingDetails,
};
use maud::{Markup, html};

use crate::{format, trainings::link};

/// Renders the models of trainings that share a task and target. The first training determines the metrics.
pub(super) fn render(trainings: &[TrainingDetails]) -> Markup {
    let Some(first) = trainings.first() else { return html! {} };
    let metric = first.ranked_by();
    let is_comparison = trainings.len() > 1;
    let models =
        trainings.iter().flat_map(|training| training.models.iter().map(move |model| (training, model)));
    let mut rows: Vec<_> =
        models.map(|(training, model)| (training, model, validation_report(training, model))).collect();
    if is_comparison {
        let value = |report: &Option<Report>, name: &str| report.as_ref()?.get(name);
        rows.sort_by(|(.., a), (.., b)| rank(metric, |name| value(a, name), |name| value(b, name)));
    }
    let bounds = rows.iter().filter_map(|(.., report)| report.as_ref()?.interval.get(metric));
    let scale =
        bounds.fold([f64::INFINITY, f64::NEG_INFINITY], |[low, high], [l, h]| [low.min(*l), high.max(*h)]);
    let has_weights = rows.iter().any(|(training, model, _)| ensemble_weight(training, model).is_some());
    let columns = columns(first);
    let metric_cells = |report: Option<&Report>| {
        html! {
            @for (name, _) in &columns {
                td.number { @if let Some(report) = report {
                    @if *name == metric { (format::metric(report, name)) } @else { (metric_mean(report, name)) }
                } }
            }
        }
    };
    html! {
        div.wide tabindex="0" { table.leaderboard {
            thead { tr {
                th.number { "#" } @if is_comparison { th { "Training" } } th { "Model" }
                @for (_, heading) in &columns { th.number { (heading) } }
                @if has_weights { th.number { "Weight" } }
                th { (metric) " (95% CI)" } th { "Status" }
            } }
            tbody {
                @for (index, (training, model, report)) in rows.iter().enumerate() {
                    tr {
                        td.number { @if report.is_some() { (index + 1) } }
                        @if is_comparison { td { (link(training)) } }
                        td.name { @if model.state == State::Succeeded { a href={ "models/" (model.id) } { (model.name) } } @else { (model.name) } }
                        (metric_cells(report.as_ref()))
                        @if has_weights { td.number { (ensemble_weight(training, model).unwrap_or_default()) } }
                        td { @if let Some(report) = report { (interval(report, metric, scale)) } }
                        td { (format::state(model.state))
                            @if model.state == State::Running { " " (format::progress(model.progress)) }
                            @if let Some(error) = &model.error { p.bad { (error) } } }
                    }
                }
                @if let (Some(baseline), false) = (&first.baseline, is_comparison) {
                    tr.muted {
                        td {} td { "baseline" } (metric_cells(Some(baseline)))
                        td colspan=(2 + usize::from(has_weights)) { "ignores the features" }
                    }
                }
            }
        } }
        @if rows.iter().any(|(.., report)| report.as_ref().is_some_and(|report| report.std.is_some())) {
            p.muted { "Metrics are means over the folds, and ± is their standard deviation." }
        }
    }
}

/// Renders the 95% confidence interval of a metric, on a scale shared by all models.
fn interval(report: &Report, name: &str, [min, max]: [f64; 2]) -> Markup {
    let (Some([low, high]), Some(value)) = (report.interval.get(name), report.get(name)) else {
        return html! {};
    };
    let position = |value: f64| 4.0 + (value - min) / (max - min).max(f64::MIN_POSITIVE) * 192.0;
    let at = |value| format!("{:.1}", position(value));
    html! {
        svg.interval viewBox="0 0 200 12" width="200" height="12" role="img"
            aria-label={ (format::number(*low)) " to " (format::number(*high)) } {
            title { (format::number(*low)) " to " (format::number(*high)) }
            line x1=(at(*low)) x2=(at(*high)) y1="6" y2="6" {}
            circle cx=(at(value)) cy="6" r="4" {}
        }
    }
}

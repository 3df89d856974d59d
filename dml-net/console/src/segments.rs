//! A model's scores by segment, on its page, in its report and in a comparison.

use dml_compute::metrics::{Breakdown, SegmentScores};
use dml_core::{Task, Truncated};
use dml_net_client::{Client, ClientError};
use dml_net_protocol::{
    format::segments::{cell, columns, legend},
    routes::escape,
    view::{ModelView, SegmentQuery},
};
use maud::{Markup, html};

use crate::{format, layout};

/// Renders the form that chooses a column, and the scores by `column` unless that is empty. They take a pass over the
/// training table, so a page shows none by default.
pub(super) async fn section(
    client: &Client,
    model: &ModelView,
    reference: &str,
    column: &str,
) -> Result<Markup, ClientError> {
    if model.metrics.is_none() || model.capabilities().out_of_fold.is_err() {
        return Ok(html! {});
    }
    let mut result = html! {};
    if !column.is_empty() {
        let mut query = SegmentQuery::default();
        query.by = Some(column.into());
        result = match client.segment_scores(reference, &query).await {
            Ok(scores) => render(&scores, model.task),
            Err(ClientError::Problem(problem)) => layout::alert(&problem),
            Err(error) => return Err(error),
        };
    }
    Ok(html! {
        h2 { "Segments" }
        form.inline action={ "models/" (escape(reference)) "#tab-evaluation" } {
            label { "Scores by " input type="text" name="by" value=(column) placeholder="Any column of the dataset" required; }
            button.secondary { "Break down" }
        }
        (result)
    })
}

/// Renders out-of-fold scores: those by the requested column, and the worst segments.
pub(super) fn render(scores: &SegmentScores, task: Task) -> Markup {
    let is_regression = task == Task::Regression;
    let heading = if is_regression { "MAE" } else { "Wrong labels" };
    let error =
        |value: f64| if is_regression { format::number(value) } else { format!("{:.1} %", value * 100.0) };
    let examined = format::counted(scores.examined, "segment");
    html! {
        p.muted { "From the out-of-fold predictions for " (format::counted(scores.rows, "row")) "." }
        @if let Some(breakdown) = &scores.breakdown { (table(breakdown)) }
        @if scores.examined == 0 {
            p { "The features have no segments with enough rows to tell where the model is worst." }
        } @else if scores.worst.is_empty() {
            p { "Among " (examined) " of the features, the model is not clearly worse in any." }
        } @else {
            p { "Among " (examined) " of the features, the model is clearly worst in these:" }
            div.wide tabindex="0" { table {
                thead { tr { th { "Feature" } th { "Segment" } th.number { "Rows" } th.number { (heading) } th.number { "In the other rows" } } }
                tbody { @for segment in &scores.worst { tr {
                    th scope="row" { (segment.column) }
                    td { (Truncated(&segment.label).to_string()) }
                    td.number { (format::count(segment.rows)) }
                    td.number { (error(segment.error)) }
                    td.number { (error(segment.error_elsewhere)) }
                } } }
            } }
        }
    }
}

/// Renders the scores of each segment, with their intervals.
pub(super) fn table(breakdown: &Breakdown) -> Markup {
    let metrics = columns(&[breakdown]);
    html! {
        div.wide tabindex="0" { table {
            thead { tr { th { (breakdown.column) } th.number { "rows" } @for (_, heading) in &metrics { th.number { (heading) } } } }
            tbody { @for segment in &breakdown.segments { tr {
                th scope="row" { (Truncated(&segment.label).to_string()) }
                td.number { (format::count(segment.rows)) }
                @for (name, _) in &metrics {
                    @let texts = cell(segment, name);
                    td.number { (texts[0]) br; small.muted { (texts[1]) } }
                }
            } } }
        } }
        p.muted { (legend(breakdown)) }
    }
}

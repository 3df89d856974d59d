//! The section of a model's page in which a slider moves the decision threshold, and the training that applies it.

use axum::{
    Form,
    extract::{Extension, Path},
};
use dml_core::{ErrorCode, Recipe, Threshold};
use dml_net_client::{Client, ClientError};
use dml_net_protocol::{
    problem::Problem,
    routes::escape,
    view::{ModelView, Note, TrainingRequest, TrainingView},
};
use maud::{Markup, html};
use serde::Deserialize;

use crate::{
    format,
    layout::{Layout, PageResult, redirect},
    upload,
};

/// Renders the section for a binary classifier. `selected` is the index of a point of its curve.
pub(super) fn section(model: &ModelView, reference: &str, selected: Option<usize>) -> Markup {
    let Some(positive) = &model.positive else { return html! {} };
    let Some(curve) = model.thresholds.as_ref().filter(|curve| !curve.points.is_empty()) else {
        return html! { p.muted { "To try other decision thresholds, open a validated model of a training. An older one may have to be trained again." } };
    };
    let negative = model.classes.iter().flatten().find(|class| *class != positive).map_or("", String::as_str);
    let own = curve.points.iter().rposition(|point| point[0] <= model.threshold.unwrap_or(0.5));
    let last = curve.points.len() - 1;
    let selected = selected.or(own).unwrap_or(0).min(last);
    let all: Vec<_> =
        curve.points.iter().map(|point| cells(*point, curve.negatives, curve.positives)).collect();
    let for_script: Vec<String> = all.iter().map(|cells| cells.join("|")).collect();
    let cell = |index: usize| html! { span data-cell=(index) { (all[selected][index]) } };
    let is_weighted = Recipe::from_params(&model.params).weight.is_some();
    html! {
        section #threshold data-points=(for_script.join(";")) {
            h2 { "Decision threshold" }
            form #slider.inline action={ "models/" (escape(reference)) "#threshold" } {
                input #cut type="range" name="cut" min="0" max=(last) value=(selected) autocomplete="off";
                label for="cut" { "Predict " strong { (positive) } " from a probability of " strong { (cell(0)) } }
                noscript { button.secondary { "Show" } }
            }
            div.wide tabindex="0" { table {
                thead { tr { td {} th.number scope="col" { "Predicted " (negative) } th.number scope="col" { "Predicted " (positive) } } }
                tbody {
                    tr { th scope="row" { "Actual " (negative) } td.number { (cell(1)) } td.number { (cell(2)) } }
                    tr { th scope="row" { "Actual " (positive) } td.number { (cell(3)) } td.number { (cell(4)) } }
                }
            } }
            ul.scores {
                @for (name, index) in [("precision", 5), ("recall", 6), ("F1", 7), ("accuracy", 8)] { li { (name) strong { (cell(index)) } } }
            }
            p.muted { "Counts of validation rows" @if is_weighted { ", weighted so that the mean weight is 1" }
                ". A threshold that you choose on them may do worse on new rows." }
            div.inline {
                label { "Name " input type="text" form="slider" name="name" value=(suggested_name(model)) required; }
                button form="slider" formmethod="post" formaction={ "models/" (escape(reference)) "/threshold" } { "Train with this threshold" }
            }
            p.muted { "This trains the model again, so that its batch predictions and deployments use the threshold. \
                For one prediction without training, pass " code { "--threshold " (cell(9)) } " to " code { "dml predict" } "." }
        }
    }
}

/// Returns a name for the new training that leaves the model's own training its name.
fn suggested_name(model: &ModelView) -> String {
    let training = model.name.split('/').next().unwrap_or_default();
    // The name of a shared training starts with its owner.
    let training = training.rsplit(':').next().unwrap_or_default();
    format!("{training}-threshold")
}

#[derive(Deserialize)]
pub(super) struct ThresholdForm {
    /// The position of the slider. Without it, the model's own threshold is kept.
    cut: Option<usize>,
    name: String,
}

pub(super) async fn submit(
    Extension(client): Extension<Client>,
    layout: Layout,
    Path(id): Path<String>,
    Form(form): Form<ThresholdForm>,
) -> PageResult {
    let (training, notes) = train(&client, &id, &form).await.map_err(layout.error_page())?;
    if notes.is_empty() {
        return Ok(redirect(&layout, &format!("trainings/{}", training.id)));
    }
    let main = html! {
        h1 { "Started " a href={ "trainings/" (training.id) } { (format::name(training.name.as_deref(), &training.id)) } }
        (upload::notes("Differences from the model", &notes))
    };
    Ok(layout.page("Trainings", main))
}

/// Trains like a model on its own dataset. Also returns the notes on what could not be repeated.
async fn train(
    client: &Client,
    id: &str,
    form: &ThresholdForm,
) -> Result<(TrainingView, Vec<Note>), ClientError> {
    let model = client.model(id).await?;
    let mut given = TrainingRequest::new("", "");
    given.name = Some(form.name.trim().into());
    if let Some(cut) = form.cut {
        let point = model.thresholds.as_ref().and_then(|curve| curve.points.get(cut));
        let detail = "the model's slider has no such position: choose the threshold on its page";
        let [threshold, ..] = point.ok_or_else(|| Problem::of(ErrorCode::BadThreshold, detail))?;
        given.options.threshold = Some(Threshold::Fixed(*threshold));
    }
    let mut repeated = client.request_like(&model.reference(), &given).await?;
    // The model's formats and feature set have already been applied to this dataset.
    repeated.request.dataset = model.dataset.to_string();
    Ok((client.create_training(&repeated.request).await?, repeated.notes))
}

/// Formats a point: the rounded threshold, the confusion matrix by rows, four metrics, and the exact threshold.
fn cells([threshold, false_positives, hits]: [f64; 3], negatives: f64, positives: f64) -> [String; 10] {
    let count =
        |rows: f64| if rows.fract() == 0.0 { format::count(rows as u64) } else { format::number(rows) };
    let ratio =
        |part: f64, whole: f64| if whole > 0.0 { format!("{:.3}", part / whole) } else { "–".into() };
    let true_negatives = negatives - false_positives;
    [
        format!("{threshold:.3}"),
        count(true_negatives),
        count(false_positives),
        count(positives - hits),
        count(hits),
        ratio(hits, hits + false_positives),
        ratio(hits, positives),
        ratio(2.0 * hits, hits + false_positives + positives),
        ratio(hits + true_negatives, negatives + positives),
        threshold.to_string(),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_follow_from_the_counts() {
        assert_eq!(
            cells([0.25, 20.0, 30.0], 60.0, 40.0).join(" "),
            "0.250 40 20 10 30 0.600 0.750 0.667 0.700 0.25"
        );
        assert_eq!(cells([0.75, 0.0, 0.0], 7.5, 2.5).join(" "), "0.750 7.5 0 2.5 0 – 0.000 0.000 0.750 0.75");
    }
}

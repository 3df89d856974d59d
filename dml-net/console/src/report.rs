//! The report on a model: its page as one HTML file that needs neither the cluster nor a script.

use dml_compute::metrics::SegmentScores;
use dml_core::{Recipe, Truncated};
use dml_net_protocol::{
    format::utc_time,
    leaderboard::{
        model_verdict, outcome, suspected_leak, training_notes, training_split, verdict as training_verdict,
    },
    routes::escape,
    view::{DatasetView, FeatureView, ModelVersionView, ModelView, TrainingView, report},
};
use maud::{DOCTYPE, Markup, PreEscaped, html};

use crate::{format, leaderboard, leak, models, trainings, upload, verdict};

const STYLES: [&str; 3] =
    [include_str!("console.css"), include_str!("pages.css"), include_str!("report.css")];

/// A file has no headers, so it carries its policy itself.
const CONTENT_SECURITY_POLICY: &str =
    "default-src 'none'; style-src 'unsafe-inline'; img-src data:; form-action 'none'; base-uri 'none'";

/// Maximum numbers of features, of classes, and of each feature's categories that are listed.
const MAX_FEATURES: usize = 200;
const MAX_CLASSES: usize = 20;
const MAX_CATEGORIES: usize = 5;

/// Returns the report. It leaves out what depends on a training or a dataset that is not available.
pub fn render(
    model: &ModelView,
    version: Option<&ModelVersionView>,
    training: Option<&TrainingView>,
    dataset: Option<&DatasetView>,
    segments: &Result<SegmentScores, String>,
) -> String {
    let metrics = report(model.metrics.as_ref());
    let selected = training.filter(|training| training.best == Some(model.id));
    let statements = selected.map(|training| outcome(training, Some(model))).unwrap_or_default();
    let notes =
        training.map(|training| training_notes(training, &trainings::word_remedy)).unwrap_or_default();
    // Only the best model of a training has been tested against its baseline.
    let baseline = training.and_then(|training| training.baseline.as_ref());
    let summary = selected.and_then(|training| training_verdict(training, Some(model)));
    let summary = summary.or_else(|| model_verdict(model, baseline));
    let plot = model.plot(&model.name, &metrics.clone().unwrap_or_default());
    let main = html! {
        h1 { (model.name) }
        p { (model.kind) " (" (trainings::task_name(model.task)) ")"
            @if !model.target.is_empty() { ", which predicts " strong { (model.target) } } "." }
        @if let Some(version) = version.filter(|version| !version.description.is_empty()) { p.text { (version.description) } }
        @if let Some(note) = training.and_then(suspected_leak) { (leak::verdict(note, &model.target)) }
        @else if let Some(summary) = &summary { (verdict::render(summary)) }
        @match &metrics {
            Some(metrics) => (models::headline_metrics(metrics, model.task)),
            None => p.notice { "This model has no scores on held-out rows." },
        }
        @if !statements.is_empty() {
            ul.notes.answer { @for (label, statement) in &statements { li { strong { (label) ": " } (statement) } } }
        }
        @if training.is_none() {
            p.notice { "The model's training is not available, so this report lacks its validation method and its warnings." }
        }
        (verdict::warnings(&notes))
        (data(model, version, dataset))
        (method(model, version, training))
        (verdict::other_notes("Notes on the training", &notes))
        @if let Some(metrics) = &metrics { (models::metrics(metrics)) }
        // As an image, the plot keeps its styles to itself.
        @if let Some(svg) = &plot { img.plot src={ "data:image/svg+xml," (escape(svg)) } alt={ "Evaluation plots for " (model.name) }; }
        @if metrics.is_some() && model.capabilities().out_of_fold.is_ok() {
            h2 { "Segments" }
            @match segments {
                Ok(scores) => (crate::segments::render(scores, model.task)),
                Err(reason) => p.muted { "The segments were not examined: " (reason) "." },
            }
        }
        (models::feature_importance(model))
        (crate::coefficients::render(model))
        @if let Some(training) = training {
            h2 { "Models of the training" }
            (leaderboard::render(std::slice::from_ref(training)))
            (leaderboard::periods(training))
        }
        (models::hyperparameters(&model.params))
    };
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta http-equiv="Content-Security-Policy" content=(CONTENT_SECURITY_POLICY);
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                title { (model.name) " · DML report" }
                style { @for sheet in STYLES { (PreEscaped(sheet)) } }
            }
            body { main { (without_links(&main)) } }
        }
    };
    page.into_string()
}

/// Replaces each link by its content. Text and attributes are escaped, so `<` and `>` delimit only tags.
fn without_links(markup: &Markup) -> Markup {
    let html = markup.0.replace("</a>", "");
    let mut parts = html.split("<a ");
    let start = parts.next().unwrap_or_default();
    let rest = parts.map(|part| part.split_once('>').map_or("", |(_, content)| content));
    PreEscaped(std::iter::once(start).chain(rest).collect())
}

/// Renders the facts that are known, by name.
fn facts(facts: &[(&str, Option<String>)]) -> Markup {
    html! {
        div.wide tabindex="0" { table.facts { tbody {
            @for (name, value) in facts {
                @if let Some(value) = value { tr { th scope="row" { (name) } td { (value) } } }
            }
        } } }
    }
}

fn data(model: &ModelView, version: Option<&ModelVersionView>, dataset: Option<&DatasetView>) -> Markup {
    let described = match dataset {
        Some(dataset) => format!(
            "{}, with {} and {}",
            format::name(dataset.name.as_deref(), &dataset.id),
            format::counted(dataset.rows, "row"),
            format::counted(dataset.columns.len() as u64, "column")
        ),
        None => match version.and_then(|version| version.lineage.dataset_name.as_ref()) {
            Some(name) => format!("{name}, which is not available"),
            None => "not available".into(),
        },
    };
    let features = model.features.as_deref().unwrap_or_default();
    html! {
        h2 { "Data" }
        (facts(&[
            ("Dataset", Some(described)),
            ("Target", Some(model.target.clone()).filter(|target| !target.is_empty())),
            ("Classes", model.classes.as_ref().map(|classes| listed(classes, MAX_CLASSES))),
        ]))
        @if !features.is_empty() {
            div.wide tabindex="0" { table {
                thead { tr { th { "Feature" } th { "Type" } @if dataset.is_some() { th.number { "Missing rows" } } th { "Values" } } }
                tbody {
                    @for feature in features.iter().take(MAX_FEATURES) {
                        tr {
                            th scope="row" { (feature.name) }
                            td { (feature.r#type.name()) }
                            @if let Some(dataset) = dataset {
                                @let column = dataset.columns.iter().find(|column| column.name == feature.name);
                                td.number { @if let Some(column) = column { (format::count(column.nulls)) } }
                            }
                            td { (values(model, feature)) }
                        }
                    }
                }
            } }
            @if features.len() > MAX_FEATURES { p.muted { "and " (features.len() - MAX_FEATURES) " more" } }
        }
        @if let Some(dataset) = dataset { (upload::notes("How the file was read", &dataset.notes)) }
    }
}

/// Describes the range or the categories of a feature, or why it is unused.
fn values(model: &ModelView, feature: &FeatureView) -> String {
    if let Some(reason) = &feature.unused {
        return format!("unused, because it {reason}");
    }
    let mut columns = model.signature.iter().flat_map(|signature| &signature.columns);
    let Some(column) = columns.find(|column| column.name == feature.name) else { return String::new() };
    column.range.as_ref().map_or_else(|| listed(&column.categories, MAX_CATEGORIES), ToString::to_string)
}

fn listed(labels: &[String], limit: usize) -> String {
    let shown =
        Vec::from_iter(labels.iter().take(limit).map(|label| Truncated(label).to_string())).join(", ");
    if labels.len() > limit { format!("{shown} and {} more", labels.len() - limit) } else { shown }
}

fn method(model: &ModelView, version: Option<&ModelVersionView>, training: Option<&TrainingView>) -> Markup {
    let of_training = |describe: fn(&TrainingView) -> String| training.map(describe);
    let threshold = model.threshold.zip(model.positive.as_ref()).map(|(threshold, positive)| {
        format!("predicts {positive} if its probability is at least {}", format::number(threshold))
    });
    html! {
        h2 { "Method" }
        (facts(&[
            ("Algorithm", Some(model.kind.clone())),
            ("Training", of_training(|training| format::name(training.name.as_deref(), &training.id))),
            ("Validation", of_training(training_split)),
            ("Grouped by", training.and_then(|training| training.group.clone())),
            ("Weighted by", Recipe::from_params(&model.params).weight),
            ("Ranked by", of_training(|training| training.ranked_by().into())),
            ("Effort", of_training(|training| training.effort.name().into())),
            ("Seed", of_training(|training| training.seed.to_string())),
            ("Positive class", model.positive.clone()),
            ("Threshold", threshold),
            ("Feature set", version.and_then(|version| version.rule.as_ref()?.feature_set.clone())),
            ("Trained", of_training(|training| utc_time(training.created_ms))),
            ("Registered", version.map(|version| utc_time(version.created_ms))),
            ("Digest", Some(model.digest.to_string())),
        ]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_are_removed_and_text_that_resembles_them_is_kept() {
        let markup = html! { a href="x>y" { b { "1" } } abbr { "<a href>2</a>" } a.button href="z" { "3" } };
        assert_eq!(without_links(&markup).0, "<b>1</b><abbr>&lt;a href&gt;2&lt;/a&gt;</abbr>3");
    }
}

//! Model pages: the list, and a model's metrics, feature importance and lineage, with the forms that use it.

use std::collections::BTreeMap;

use axum::{
    Form,
    extract::{Extension, Path},
    http::header,
    response::IntoResponse,
};
use dml_compute::metrics::{PermutationImportance, Report, heading, leaderboard_columns};
use dml_core::{Metric, Params, Task};
use dml_net_client::{Client, ClientError};
use dml_net_protocol::{
    format::{interval, metric_mean},
    leaderboard::{model_verdict, suspected_leak, verdict as training_verdict, with_remedy},
    problem::Problem,
    routes::escape,
    view::{Collection, DatasetView, ModelView, Paging, TrainingView, report},
};
use maud::{Markup, html};
use serde::Deserialize;

use crate::{
    annotations, coefficients,
    deployments::forms::deploy_this,
    extract::LenientQuery,
    forecast, format,
    layout::{Layout, PageResult},
    leak,
    list::{List, ListQuery, Row},
    names,
    predict::{self, Predictor},
    registration, tabs, threshold, trainings,
    try_it::{TryIt, Values},
    verdict,
};

/// Maximum number of features in an importance table, or in the list of unused features.
const MAX_FEATURES: usize = 20;

pub(super) async fn list(
    Extension(client): Extension<Client>,
    layout: Layout,
    query: ListQuery,
) -> PageResult {
    let list = List::records(&client, &query, Collection::Models, row).await.map_err(layout.error_page())?;
    let hint =
        html! { "Open a " a href="datasets" { "dataset" } " and select a target column to train some." };
    Ok(layout.page("Models", html! { h1 { "Models" } (list.render(hint)) }))
}

fn row(model: &ModelView) -> Row {
    Row::new(model.id.to_string(), &model.name, format!("models/{}", model.id))
        .text("Target", &model.target)
        .optional(|row| row.text("Task", trainings::task_name(model.task)).text("Algorithm", &model.kind))
        .metrics(&report(model.metrics.as_ref()).unwrap_or_default())
        .params(&model.params)
        .time("Created", model.created_ms)
        .optional(|row| row.id(&model.id).cell("Digest", model.digest.to_string(), format::id(&model.digest)))
}

#[derive(Default, Deserialize)]
pub(super) struct PageQuery {
    /// The row of the training dataset that the prediction form starts from, counted from 1.
    #[serde(default)]
    row: u64,
    /// The position of the threshold's slider.
    cut: Option<usize>,
    /// The series of a forecaster to plot.
    #[serde(default)]
    series: String,
    /// The dataset with the future values of a forecaster's known covariates.
    #[serde(default)]
    future: String,
    /// The column to break the scores down by.
    #[serde(default)]
    by: String,
}

pub(super) async fn page(
    Extension(client): Extension<Client>,
    layout: Layout,
    Path(id): Path<String>,
    LenientQuery(query): LenientQuery<PageQuery>,
) -> PageResult {
    let (name, main) = render(&client, &id, &query, None).await.map_err(layout.error_page())?;
    Ok(layout.page(&name, main))
}

/// Predicts the row in the submitted form and renders the model page with the result.
pub(super) async fn predict_row(
    Extension(client): Extension<Client>,
    layout: Layout,
    Path(id): Path<String>,
    LenientQuery(query): LenientQuery<PageQuery>,
    Form(fields): Form<Values>,
) -> PageResult {
    let (name, main) = render(&client, &id, &query, Some(fields)).await.map_err(layout.error_page())?;
    Ok(layout.page(&name, main))
}

/// Returns those of the 100 most recent datasets that have all of the model's features.
async fn compatible_datasets(client: &Client, model: &ModelView) -> Result<Vec<DatasetView>, ClientError> {
    let mut datasets = client.datasets(&Paging::newest(100)).await?.items;
    let used = model.features.iter().flatten().filter(|feature| feature.unused.is_none());
    let used: Vec<String> = used.map(|feature| feature.name.clone()).collect();
    datasets.retain(|dataset| {
        let columns: Vec<&str> = dataset.columns.iter().map(|column| column.name.as_str()).collect();
        dml_compute::table::find_columns(&used, &columns).is_ok()
    });
    Ok(datasets)
}

/// Returns the name and the version number of a registered model. The name of any other model contains a slash.
fn registered_version(model: &ModelView) -> Option<(&str, u64)> {
    let (name, version) = model.name.rsplit_once('@').filter(|_| !model.name.contains('/'))?;
    Some((name, version.parse().ok()?))
}

/// Returns the text that refers to a model. A registered version outlives its model's ID.
fn reference(model: &ModelView) -> String {
    if registered_version(model).is_some() { model.name.clone() } else { model.id.to_string() }
}

/// Returns the title and the content of a model's page.
async fn render(
    client: &Client,
    id: &str,
    query: &PageQuery,
    submitted: Option<Values>,
) -> Result<(String, Markup), ClientError> {
    let model = client.model(id).await?;
    let reference = reference(&model);
    let (try_it, datasets) = tokio::try_join!(
        TryIt::new(client, &model, &reference, query.row, submitted),
        compatible_datasets(client, &model)
    )?;
    let (forecast_tab, backtest_tab) = match forecast::Results::new(&model, &reference, &query.future) {
        Some(results) => (results.forecast_tab(client, &query.series).await?, results.backtest_tab()),
        None => (html! {}, html! {}),
    };
    let segments = crate::segments::section(client, &model, &reference, &query.by).await?;
    let report = report(model.metrics.as_ref());
    let training_name = model.name.split_once('/').map_or("", |(training, _)| training);
    let registered = registered_version(&model);
    let path = format!("models/{}", escape(&reference));
    let capabilities = model.capabilities();
    let exports = [
        ("native", "DML", Ok(())),
        ("onnx", "ONNX", capabilities.onnx_export),
        ("json", "JSON", capabilities.json_export),
    ];
    let try_tab = html! {
        (try_it.render())
        @if let (Some(threshold), Some(positive)) = (model.threshold, &model.positive) {
            p { "Decision threshold: predicts " strong { (positive) } " if its probability is at least " (format::number(threshold)) "." }
        }
        @if let Some(floor) = model.min_prediction {
            p.muted { "Predictions are at least " (format::number(floor)) ", because no training target is negative." }
        }
    };
    let evaluation_tab = html! {
        @if let Some(report) = &report {
            (metrics(report))
            (plots(&model))
        }
        (segments)
        div.actions { a.button.secondary href={ (path) "/compare" } { "Test a challenger" } }
    };
    let features_tab = html! {
        (feature_importance(&model))
        @if model.features.is_some() && capabilities.partial_dependence.is_ok() { div.actions { a.button.secondary href={ (path) "/dependence" } { "Partial dependence" } } }
        (coefficients::render_folded(&model))
        (unused_features(&model))
    };
    let details_tab = html! {
        h2 { "Download" }
        div.actions {
            (report_link(&model, &reference))
            @for (format, name, support) in exports {
                @if support.is_ok() {
                    a.button.secondary href={ "v1/" (path) "/download?format=" (format) } download { "Download " (name) }
                }
            }
        }
        @for note in &model.export_notes { p.notice { "Warning: " (note) } }
        (hyperparameters(&model.params))
    };
    // An imported model has no training.
    let training = client.get_training(&model.training.to_string()).await.ok();
    let summary = model.forecast.as_ref();
    let is_suspect =
        training.as_ref().and_then(suspected_leak).is_some() || forecast::has_failed_checks(summary);
    let main = html! {
        h1 { (model.name) }
        (lineage(&model, &datasets))
        // A registered version has its description and tags on its own page.
        @if registered.is_none() { (annotations::panel(client, Collection::Models, &reference).await) }
        (forecast::failed_checks(summary))
        (verdict_section(&model, training.as_ref()))
        @if let Some(summary) = summary {
            @if let Some(training) = &training { div.actions { (trainings::rerun_link(training)) } }
            (forecast::other_warnings(Some(summary), &summary.notes))
        } @else if let Some(report) = &report { (headline_metrics(report, model.task)) }
        (leak::publish_panels(is_suspect, &html! {
            section.panel { (registration::form(&reference, training_name, "model")) }
            section.panel { (deploy_this(&reference, registered.map_or(training_name, |(name, _)| name), "model")) }
        }))
        (tabs::render([
            ("forecast", "Forecast", forecast_tab),
            ("backtest", "Backtest", backtest_tab),
            ("try", "Try it", try_tab),
            ("batch", "Predict a table", batch_form(&model, &reference, &datasets)),
            ("evaluation", "Evaluation", evaluation_tab),
            ("threshold", "Threshold", threshold::section(&model, &reference, query.cut)),
            ("features", "Features", features_tab),
            ("details", "Details", details_tab),
        ]))
    };
    Ok((model.name.clone(), main))
}

/// Renders the verdict on a model, or a suspected leak with its remedy.
fn verdict_section(model: &ModelView, training: Option<&TrainingView>) -> Markup {
    if let Some(training) = training
        && let Some(note) = suspected_leak(training)
    {
        return html! {
            (leak::verdict(note, &training.target))
            div.actions { (leak::retrain_button(training)) }
            (verdict::warnings(&[with_remedy(note, &trainings::word_remedy)]))
        };
    }
    // Only the best model of a training has been tested against its baseline.
    let won = training.filter(|training| training.best == Some(model.id));
    let baseline = training.and_then(|training| training.baseline.as_ref());
    let text =
        won.and_then(|training| training_verdict(training, None)).or_else(|| model_verdict(model, baseline));
    html! { @if let Some(text) = text { (verdict::render(&text)) } }
}

/// Renders where a model comes from. The name of its dataset is looked up among `datasets`.
fn lineage(model: &ModelView, datasets: &[DatasetView]) -> Markup {
    let dataset_name = datasets
        .iter()
        .find(|dataset| dataset.id == model.dataset)
        .and_then(|dataset| dataset.name.as_deref());
    html! {
        p.muted { (model.kind) " (" (trainings::task_name(model.task)) "), target " strong { (model.target) }
            @if let Some((name, version)) = registered_version(model) {
                ", " a href=(names::version_path(name, version)) { "version " (version) } " of " a href=(names::model_path(name)) { (name) } ", registered "
            } @else {
                ", training " a href={ "trainings/" (model.training) } { (model.name.split('/').next().unwrap_or_default()) }
                ", dataset " a href={ "datasets/" (model.dataset) } { (format::name(dataset_name, &model.dataset)) }
                ", created "
            }
            (format::ago(model.created_ms))
            ", digest " (format::id(&model.digest)) }
    }
}

pub(super) fn headline_metrics(report: &Report, task: Task) -> Markup {
    // Macro F1 and balanced accuracy say much the same.
    let names = leaderboard_columns(task).iter().map(|(name, _)| *name);
    let names = names.filter(|name| *name != Metric::BalancedAccuracy.name());
    html! {
        ul.scores aria-label={ "Metrics on " (format::evaluated_rows(report)) } {
            @for name in names.filter(|name| report.get(name).is_some()) {
                li { (heading(name)) strong { (metric_mean(report, name)) }
                    @if let Some(bounds) = interval(report, name) { span title="95% confidence interval" { "CI " (bounds) } } }
            }
        }
    }
}

fn batch_form(model: &ModelView, reference: &str, datasets: &[DatasetView]) -> Markup {
    if datasets.is_empty() && model.features.is_none() {
        return html! {};
    }
    html! {
        h2 { "Predict a table" }
        (predict::form_for(&Predictor::Model(reference.into()), datasets, model.task == Task::Regression))
        p.muted { "A file is read with the formats of the training file. An invalid row gets an error instead of a prediction." }
    }
}

fn unused_features(model: &ModelView) -> Markup {
    let unused: Vec<_> = model
        .features
        .iter()
        .flatten()
        .filter_map(|feature| Some((&feature.name, feature.unused.as_ref()?)))
        .collect();
    html! {
        @for (name, reason) in unused.iter().take(MAX_FEATURES) { p.muted { "Unused feature: " strong { (name) } ", which " (reason) "." } }
        @if unused.len() > MAX_FEATURES { p.muted { "and " (unused.len() - MAX_FEATURES) " more unused features" } }
    }
}

pub(super) fn metrics(report: &Report) -> Markup {
    html! {
        h2 { "Metrics" }
        p.muted { "Evaluated on " (format::evaluated_rows(report)) "." }
        div.wide tabindex="0" { table.metrics { tbody {
            @for name in report.metric_names() {
                tr { th scope="row" { (name) } td.number { (format::metric(report, name)) }
                    td.muted { @if let Some([low, high]) = report.interval.get(name) { "95% CI: " (format::number(*low)) " to " (format::number(*high)) } } }
            }
        } } }
    }
}

pub(super) fn hyperparameters(params: &Params) -> Markup {
    let params = params.hyperparameters();
    html! {
        h2 { "Hyperparameters" }
        @if params.0.is_empty() { p.muted { "No hyperparameters." } } @else {
            div.wide tabindex="0" { table { tbody { @for (name, value) in &params.0 { tr { th scope="row" { (name) } td { (value) } } } } } }
        }
    }
}

/// Renders the model's evaluation plots.
pub(super) fn plots(model: &ModelView) -> Markup {
    let has_plots =
        model.curves.as_ref().is_some_and(|curves| !curves.roc.is_empty() || !curves.predicted.is_empty());
    html! {
        @if has_plots { img.plot src={ "models/" (model.id) "/plot.svg" } alt={ "Evaluation plots for " (model.name) }; }
    }
}

/// Renders the permutation importance and the model's own feature importance.
pub(super) fn feature_importance(model: &ModelView) -> Markup {
    let scores = model.importance.as_ref().map(sorted_by_score);
    html! {
        @if let Some(permutation @ PermutationImportance { rows, worse, .. }) = &model.permutation {
            h2 { "Permutation importance" }
            p.muted { "The " (permutation.change()) " when a feature's values are shuffled, measured on "
                (format::counted(*rows, "held-out row")) "." }
            (importance_table(&sorted_by_score(worse), format::number))
        }
        @if let Some(scores) = &scores {
            h2 { "Feature importance" }
            p.muted { "Each feature's share by the model's own measure, such as the gain of trees or the weights of a linear model." }
            (importance_table(scores, format::percent))
        }
    }
}

fn sorted_by_score(scores: &BTreeMap<String, f64>) -> Vec<(&str, f64)> {
    let mut scores: Vec<(&str, f64)> = scores.iter().map(|(name, score)| (name.as_str(), *score)).collect();
    scores.sort_by(|a, b| b.1.total_cmp(&a.1).then(a.0.cmp(b.0)));
    scores
}

fn importance_table(scores: &[(&str, f64)], format_score: fn(f64) -> String) -> Markup {
    let max = scores.first().map_or(1.0, |(_, score)| *score).max(f64::MIN_POSITIVE);
    html! {
        div.wide tabindex="0" { table.importance { tbody {
            @for (name, score) in scores.iter().take(MAX_FEATURES) {
                tr { th scope="row" { (name) } td.number { (format_score(*score)) } td { (format::bar(score / max)) } }
            }
        } } }
        @if scores.len() > MAX_FEATURES { p.muted { "and " (scores.len() - MAX_FEATURES) " more" } }
    }
}

pub(super) async fn plot(
    Extension(client): Extension<Client>,
    layout: Layout,
    Path(id): Path<String>,
    LenientQuery(query): LenientQuery<PageQuery>,
) -> PageResult {
    let model = client.model(&id).await.map_err(layout.error_page())?;
    let svg = if model.capabilities().forecasts {
        let series = client.forecast_series(&id, &query.series).await.map_err(layout.error_page())?;
        Some(dml_compute::plot::draw_forecast(&model.target, &series))
    } else {
        model.plot(&model.name, &report(model.metrics.as_ref()).unwrap_or_default())
    };
    let missing = || ClientError::Problem(Problem::not_found("no plots are available for this model"));
    let svg = svg.ok_or_else(missing).map_err(layout.error_page())?;
    Ok(([(header::CONTENT_TYPE, "image/svg+xml")], svg).into_response())
}

/// Renders the button that downloads the report on `model`, which `reference` refers to in the API.
fn report_link(model: &ModelView, reference: &str) -> Markup {
    let file_name = format!("{}.html", model.name.replace(['/', ':'], "-"));
    html! { a.button.secondary href={ "v1/models/" (escape(reference)) "/report" } download=(file_name) { "Download report" } }
}

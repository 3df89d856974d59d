//! Model pages: the list, and a model's metrics, feature importance, lineage and prediction form.

use std::collections::BTreeMap;

use axum::{
    Form,
    extract::{Path, State as Extract},
    http::header,
    response::IntoResponse,
};
use dml_compute::metrics::{PermutationImportance, Report};
use dml_core::{ColumnType, Digest, Params};
use maud::{Markup, html};
use serde_json::{Map, Value as Json};

use super::{
    contributions,
    deployments::forms::deploy_this,
    extract::{LenientQuery, normalize_newlines},
    format,
    layout::{self, Layout, PageResult},
    names, registration, trainings,
};
use crate::{
    client::{Client, ClientError},
    protocol::{
        problem::Problem,
        routes::escape,
        view::{
            DatasetView, FeatureView, ModelDetails, ModelView, Paging, PredictOptions, RowsToPredict, report,
        },
    },
};

/// Maximum number of features in an importance table.
const MAX_FEATURES: usize = 20;

pub(super) async fn list(
    Extract(client): Extract<Client>,
    layout: Layout,
    LenientQuery(paging): LenientQuery<Paging>,
) -> PageResult {
    let page = client.models(&paging).await.map_err(layout.error_page())?;
    let main = html! {
        h1 { "Models" }
        (layout::search_form("models", &paging))
        @if page.items.is_empty() { p.muted { (layout::empty_list("models", &paging)) } } @else {
            table {
                thead { tr { th { "Name" } th { "Target" } th { "Score" } th { "Digest" } th { "Created" } } }
                tbody {
                    @for model in &page.items {
                        tr {
                            td { a href={ "models/" (model.id) } { (model.name) } }
                            td { (model.target) " " span.muted { "(" (trainings::task_name(model.task)) ")" } }
                            td { @if let Some(report) = report(model.metrics.as_ref()) {
                                @let name = dml_compute::metrics::primary(model.task);
                                (name) " " (format::metric(&report, name))
                            } }
                            td { (format::id(&model.digest)) }
                            td { (format::ago(model.created_ms)) }
                        }
                    }
                }
            }
        }
        (layout::next_page_link("models", paging, page.next_cursor))
    };
    Ok(layout.page("Models", main))
}

pub(super) async fn page(
    Extract(client): Extract<Client>,
    layout: Layout,
    Path(id): Path<String>,
) -> PageResult {
    let model = client.model_details(&id).await.map_err(layout.error_page())?;
    let row = first_row(&client, &model).await;
    let datasets = compatible_datasets(&client, &model).await.map_err(layout.error_page())?;
    Ok(layout.page(&model.name, render(&model, &row, None, &datasets)))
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

/// Returns the first row of the training dataset to prefill the form, or an empty row if the dataset is
/// unavailable.
async fn first_row(client: &Client, model: &ModelView) -> BTreeMap<String, String> {
    // A model that was registered from a file has no dataset.
    if model.dataset == Digest::MIN {
        return BTreeMap::new();
    }
    let rows = client.rows(&model.dataset.to_string(), 0, 1).await;
    let row = rows.ok().and_then(|page| page.rows.into_iter().next()).unwrap_or_default();
    let text = |value: Json| value.as_str().map_or_else(|| value.to_string(), Into::into);
    row.into_iter().filter(|(_, value)| !value.is_null()).map(|(name, value)| (name, text(value))).collect()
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

/// The output for the row in the prediction form.
struct TestPrediction {
    row: Map<String, Json>,
    /// The reason why the row has no contributions.
    unexplained: Option<String>,
}

type PredictionResult = Result<TestPrediction, Problem>;

fn render(
    model: &ModelDetails,
    row: &BTreeMap<String, String>,
    result: Option<&PredictionResult>,
    datasets: &[DatasetView],
) -> Markup {
    let reference = reference(model);
    let id = escape(&reference);
    let training_name = model.name.split_once('/').map_or("", |(training, _)| training);
    html! {
        h1 { (model.name) }
        p { (model.kind) " (" (trainings::task_name(model.task)) "), target " strong { (model.target) }
            @if let Some((name, version)) = registered_version(model) {
                ", " a href=(names::version_path(name, version)) { "version " (version) } " of " a href=(names::model_path(name)) { (name) } ", registered "
            } @else {
                ", training " a href={ "trainings/" (model.training) } { (model.training.short()) }
                ", dataset " a href={ "datasets/" (model.dataset) } { (model.dataset.short()) } ", created "
            }
            (format::ago(model.created_ms))
            ", digest " (format::id(&model.digest)) }
        @if let (Some(threshold), Some(positive)) = (model.threshold, &model.positive) {
            p { "Decision threshold: predicts " strong { (positive) } " if its probability is at least " (format::number(threshold)) "." }
        }
        div.actions {
            @for (format, name) in [("native", "DML"), ("onnx", "ONNX"), ("json", "JSON")] {
                a.button.secondary href={ "v1/models/" (id) "/download?format=" (format) } download { "Download " (name) }
            }
        }
        @if let Some(report) = report(model.metrics.as_ref()) {
            (metrics(&report))
            (plots(model))
        }
        (feature_importance(model))
        @for feature in model.features.iter().flatten() {
            @if let Some(reason) = &feature.unused { p.muted { "Unused feature: " strong { (feature.name) } ", which " (reason) "." } }
        }
        h2 { "Test prediction" }
        (form(&id, model.features.as_deref().unwrap_or_default(), row, result))
        @if !datasets.is_empty() {
            h2 { "Batch prediction" }
            form.inline method="post" action="predictions" {
                input type="hidden" name="model" value=(reference);
                label { "Dataset " select name="dataset" {
                    @for dataset in datasets { option value=(dataset.id) { (format::name(dataset.name.as_deref(), &dataset.id)) } }
                } }
                button { "Predict" }
            }
        }
        (deploy_this(&reference, registered_version(model).map_or(training_name, |(name, _)| name), "model"))
        (registration::form(&reference, training_name, "model"))
        (hyperparameters(&model.params))
    }
}

pub(super) fn metrics(report: &Report) -> Markup {
    html! {
        h2 { "Metrics" }
        p.muted { "Evaluated on " (format::evaluated_rows(report)) "." }
        table { tbody {
            @for name in report.metric_names() {
                tr { th scope="row" { (name) } td.number { (format::metric(report, name)) }
                    td.muted { @if let Some([low, high]) = report.interval.get(name) { "95% CI: " (format::number(*low)) " to " (format::number(*high)) } } }
            }
        } }
    }
}

pub(super) fn hyperparameters(params: &Params) -> Markup {
    let params = params.hyperparameters();
    html! {
        h2 { "Hyperparameters" }
        @if params.0.is_empty() { p.muted { "No hyperparameters." } } @else {
            table { tbody { @for (name, value) in &params.0 { tr { th scope="row" { (name) } td { (value) } } } } }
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
        @if let Some(PermutationImportance { metric, rows, worse }) = &model.permutation {
            h2 { "Permutation importance" }
            p.muted { (if metric == "rmse" { "Increase in RMSE" } else { "Decrease in accuracy" }) " when a feature's values are shuffled, measured on "
                (format::counted(*rows, "held-out row")) "." }
            (importance_table(&sorted_by_score(worse), format::number))
        }
        @if let Some(scores) = &scores {
            h2 { "Feature importance" }
            p.muted { "Each feature's share of the total gain during training." }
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
        table { tbody {
            @for (name, score) in scores.iter().take(MAX_FEATURES) {
                tr { th scope="row" { (name) } td.number { (format_score(*score)) } td { (format::bar(score / max)) } }
            }
        } }
        @if scores.len() > MAX_FEATURES { p.muted { "and " (scores.len() - MAX_FEATURES) " more" } }
    }
}

fn form(
    id: &str,
    features: &[FeatureView],
    row: &BTreeMap<String, String>,
    result: Option<&PredictionResult>,
) -> Markup {
    html! {
        form id="try" method="post" action={ "models/" (id) "#try" } {
            p.muted { @if result.is_none() && !row.is_empty() { "Prefilled with the first row of the dataset. " } "Empty fields are treated as missing values." }
            div.fields {
                @for feature in features {
                    label { (feature.name) " " span.muted { (feature.r#type.name()) }
                        input type="text" name=(feature.name) value=(row.get(&feature.name).map_or("", String::as_str)); }
                }
            }
            div.actions { button { "Predict" } }
            @match result {
                Some(Ok(result)) => div.answer role="status" {
                    (contributions::prediction(&result.row))
                    @if let Some(why) = &result.unexplained { p.muted { "No contributions: " (why) "." } }
                }
                Some(Err(problem)) => (layout::alert(problem))
                None => {}
            }
        }
    }
}

/// Predicts the row in the submitted form and renders the model page with the result.
pub(super) async fn predict_row(
    Extract(client): Extract<Client>,
    layout: Layout,
    Path(id): Path<String>,
    Form(fields): Form<BTreeMap<String, String>>,
) -> PageResult {
    let model = client.model_details(&id).await.map_err(layout.error_page())?;
    let datasets = compatible_datasets(&client, &model).await.map_err(layout.error_page())?;
    let features = model.features.as_deref().unwrap_or_default();
    let field = |name: &String| Some((name.clone(), fields.get(&normalize_newlines(name))?.clone()));
    let fields: BTreeMap<String, String> =
        features.iter().filter_map(|feature| field(&feature.name)).collect();
    let result = match parse_row(features, &fields) {
        Ok(row) => match test_prediction(&client, &model, row).await {
            Ok(result) => Ok(result),
            Err(ClientError::Problem(problem)) => Err(problem),
            Err(error) => return Err(layout.error_page()(error)),
        },
        Err(problem) => Err(problem),
    };
    Ok(layout.page(&model.name, render(&model, &fields, Some(&result), &datasets)))
}

/// Predicts one row, with an explanation if the model has one.
async fn test_prediction(
    client: &Client,
    model: &ModelView,
    row: Map<String, Json>,
) -> Result<TestPrediction, ClientError> {
    let reference = reference(model);
    let rows = RowsToPredict { rows: vec![row] };
    let options = PredictOptions { explain: true, ..PredictOptions::default() };
    let (result, unexplained) = match client.predict_rows_with(&reference, &rows, &options).await {
        Err(ClientError::Problem(problem)) if problem.code == "not-explainable" => {
            (client.predict_rows(&reference, &rows).await?, Some(problem.detail))
        }
        explained => (explained?, None),
    };
    Ok(TestPrediction { row: result.predictions.into_iter().next().unwrap_or_default(), unexplained })
}

/// Parses the form fields according to the feature types.
fn parse_row(
    features: &[FeatureView],
    fields: &BTreeMap<String, String>,
) -> Result<Map<String, Json>, Problem> {
    let value = |feature: &FeatureView| {
        let text = fields.get(&feature.name).map_or("", |text| text.trim());
        let invalid = || {
            let detail = format!(
                "'{text}' is not a valid {}: correct '{}' or leave it empty",
                feature.r#type.name(),
                feature.name
            );
            Problem::unprocessable("bad-field", detail).at(None, Some(&feature.name))
        };
        let value = match feature.r#type {
            _ if text.is_empty() => Json::Null,
            ColumnType::Integer | ColumnType::Float => {
                let number: f64 = text.parse().map_err(|_| invalid())?;
                serde_json::Number::from_f64(number).map(Json::Number).ok_or_else(invalid)?
            }
            ColumnType::Boolean => Json::Bool(text.parse().map_err(|_| invalid())?),
            ColumnType::Text | ColumnType::Date | ColumnType::DateTime => text.into(),
        };
        Ok((feature.name.clone(), value))
    };
    features.iter().map(value).collect()
}

pub(super) async fn plot(
    Extract(client): Extract<Client>,
    layout: Layout,
    Path(id): Path<String>,
) -> PageResult {
    let model = client.model_details(&id).await.map_err(layout.error_page())?;
    let report = report(model.metrics.as_ref()).unwrap_or_default();
    let svg = model.plot(&model.name, &report);
    let missing = || ClientError::Problem(Problem::not_found("no plots are available for this model"));
    let svg = svg.ok_or_else(missing).map_err(layout.error_page())?;
    Ok(([(header::CONTENT_TYPE, "image/svg+xml")], svg).into_response())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_parsed_by_feature_type() {
        let feature = |name: &str, r#type| FeatureView { name: name.into(), r#type, unused: None };
        let features = [
            feature("age", ColumnType::Float),
            feature("sex", ColumnType::Text),
            feature("on", ColumnType::Boolean),
            feature("rest", ColumnType::Integer),
        ];
        let fields = |age: &str| {
            [("age", age), ("sex", "f"), ("on", "true")].map(|(n, v)| (n.to_string(), v.to_string())).into()
        };
        let row = parse_row(&features, &fields("4.5")).unwrap();
        assert_eq!(Json::Object(row), serde_json::json!({"age": 4.5, "sex": "f", "on": true, "rest": null}));
        let problem = parse_row(&features, &fields("old")).unwrap_err();
        assert_eq!(problem.column.as_deref(), Some("age"));
        assert!(parse_row(&features, &fields("inf")).is_err());
    }
}

//! The "Try it" section: a form with one row, and the prediction of a model or of a deployment for that row.

use std::collections::BTreeMap;

use dml_compute::table::ValueFormat;
use dml_core::{ColumnType, Digest, ErrorCode};
use dml_net_client::{Client, ClientError};
use dml_net_protocol::{
    format::plain_value,
    leaderboard::feature_scores,
    literal,
    problem::Problem,
    remedies::Interface,
    routes::escape,
    view::{DeploymentView, FeatureView, InputSignature, ModelView, Note, PredictOptions, RowsToPredict},
};
use maud::{Markup, html};
use serde_json::{Map, Value as Json};

use crate::{contributions, extract::normalize_newlines, format, layout, names, upload};

/// Number of fields that are visible at first.
const VISIBLE_FIELDS: usize = 12;

/// Maximum number of fields. Any other features keep their values from the dataset's row.
const MAX_FIELDS: usize = 60;

/// The text of each feature, by name. An absent or empty text is a missing value.
pub(super) type Values = BTreeMap<String, String>;

/// The receiver of the row.
#[derive(Clone, Copy)]
enum Target<'a> {
    /// The text that refers to a model in the API.
    Model(&'a str),
    Deployment(&'a DeploymentView),
}

pub(super) struct TryIt<'a> {
    model: &'a ModelView,
    target: Target<'a>,
    /// The column that identifies a query in a deployment's log.
    id_column: Option<&'a str>,
    /// The other features that the model uses, the most important first.
    features: Vec<&'a FeatureView>,
    /// The number of the dataset's row that the values started from, and the number of rows.
    source: Option<(u64, u64)>,
    values: Values,
    result: Option<Result<RowPrediction, Problem>>,
}

struct RowPrediction {
    output: Map<String, Json>,
    /// The reason why the output has no contributions.
    unexplained: Option<String>,
    notes: Vec<Note>,
    /// The version of a deployment that answered.
    version: Option<String>,
}

impl<'a> TryIt<'a> {
    /// Predicts row `number` of the training dataset, counted from 1, with the changes of a submitted form.
    pub(super) async fn new(
        client: &Client,
        model: &'a ModelView,
        reference: &'a str,
        number: u64,
        submitted: Option<Values>,
    ) -> Result<Self, ClientError> {
        let mut section = Self::empty(model, Target::Model(reference));
        if model.capabilities().predicts_training_rows {
            section.load_row(client, number.max(1)).await;
        }
        if submitted.is_some() || section.source.is_some() {
            section.submit(client, submitted).await?;
        }
        Ok(section)
    }

    /// Like [`Self::new`], for a deployment that serves `model`. Only a submitted form is predicted.
    pub(super) async fn for_deployment(
        client: &Client,
        model: &'a ModelView,
        deployment: &'a DeploymentView,
        number: u64,
        submitted: Option<Values>,
    ) -> Result<Self, ClientError> {
        let mut section = Self::empty(model, Target::Deployment(deployment));
        section.load_row(client, number.max(1)).await;
        section.id_column = deployment.log.as_ref().and_then(|log| log.id_column.as_deref());
        if let Some(column) = section.id_column {
            // With the ID of a real row, an experiment would get that row's outcome.
            if section.features.iter().all(|feature| feature.name != column) {
                section.values.remove(column);
            }
            section.features.retain(|feature| feature.name != column);
        }
        if submitted.is_some() && model.features.is_some() {
            section.submit(client, submitted).await?;
        }
        Ok(section)
    }

    fn empty(model: &'a ModelView, target: Target<'a>) -> Self {
        let features = ranked_features(model);
        Self { model, target, id_column: None, features, source: None, values: Values::new(), result: None }
    }

    /// Applies the fields of a form, if there is one, and predicts the values.
    async fn submit(&mut self, client: &Client, form: Option<Values>) -> Result<(), ClientError> {
        if let Some(fields) = &form {
            let features = self.features.iter().take(MAX_FIELDS).map(|feature| feature.name.as_str());
            for name in features.chain(self.id_column) {
                let text = fields.get(&normalize_newlines(name)).cloned().unwrap_or_default();
                self.values.insert(name.into(), text);
            }
        }
        self.result = match self.predict(client).await {
            Ok(prediction) => Some(Ok(prediction)),
            Err(ClientError::Problem(problem)) => {
                let detail = Interface::without_options().error(&problem.detail);
                Some(Err(Problem { detail, ..problem }))
            }
            Err(error) => return Err(error),
        };
        Ok(())
    }

    /// Takes the values from a row of the training dataset, if it is available.
    async fn load_row(&mut self, client: &Client, number: u64) {
        // A model that was registered from a file has no dataset.
        if self.model.dataset == Digest::MIN || self.features.is_empty() {
            return;
        }
        let Ok(mut page) = client.rows(&self.model.dataset.to_string(), number - 1, 1).await else { return };
        let Some(row) = page.rows.pop() else { return };
        self.source = Some((number, page.total));
        for (name, value) in row {
            let text = plain_value(&value);
            let has_comma = value.is_number()
                && format_of(self.model.signature.as_ref(), &name)
                    .is_some_and(ValueFormat::has_decimal_comma);
            self.values.insert(name, if has_comma { text.replace('.', ",") } else { text });
        }
    }

    /// Returns the text in the field of the ID column, unless it is empty.
    fn id(&self) -> Option<&str> {
        Some(self.values.get(self.id_column?)?.trim()).filter(|id| !id.is_empty())
    }

    /// Predicts the values. A model also explains them, if it can.
    async fn predict(&self, client: &Client) -> Result<RowPrediction, ClientError> {
        let mut row = parse_row(&self.features, self.model.signature.as_ref(), &self.values)?;
        if let Some(column) = self.id_column {
            // As a number, the ID 7 would be logged as 7.0.
            row.insert(column.into(), self.id().into());
        }
        let rows = RowsToPredict { rows: vec![row] };
        let options = literal!(PredictOptions { explain: true, ..PredictOptions::default() });
        let (result, unexplained) = match self.target {
            // An explanation would add its columns to the log.
            Target::Deployment(deployment) => (client.query(&deployment.name, &rows).await?, None),
            Target::Model(reference) => match client.predict_online(reference, &rows, &options).await {
                Err(ClientError::Problem(problem)) if problem.is(ErrorCode::NotExplainable) => (
                    client.predict_online(reference, &rows, &PredictOptions::default()).await?,
                    Some(problem.detail),
                ),
                explained => (explained?, None),
            },
        };
        Ok(RowPrediction {
            output: result.predictions.into_iter().next().unwrap_or_default(),
            unexplained,
            notes: Interface::without_options().notes(&result.notes),
            version: result.model_version.filter(|_| matches!(self.target, Target::Deployment(_))),
        })
    }

    pub(super) fn render(&self) -> Markup {
        if self.model.features.is_none() {
            let advice = match self.target {
                Target::Model(_) => "Only a deployment can run an imported ONNX model. Deploy it to try it.",
                Target::Deployment(_) => {
                    "An imported ONNX model has no form. Submit a task, or call the API."
                }
            };
            return html! { p.muted { (advice) } };
        }
        html! {
            div.panels.try {
                section.panel { (self.form()) }
                section #result.panel {
                    h2 { "Prediction" }
                    @match &self.result {
                        Some(Ok(RowPrediction { output, unexplained, notes, version })) => div.answer role="status" {
                            (contributions::prediction(&self.model.target, output, &self.values))
                            @if let Some(why) = unexplained { p.muted { "No contributions: " (why) "." } }
                            @if let Some(version) = version {
                                @let id = self.id().or_else(|| output.get("prediction_id")?.as_str());
                                p { "Answered by " (names::model_link(version)) "."
                                    @if let Some(id) = id { " The query's ID is " code #query-id { (id) } "." } }
                            }
                            (upload::notes("Diagnostics", notes))
                        }
                        Some(Err(problem)) => (layout::alert(problem))
                        None => p.muted { "Fill in the form to see a prediction." }
                    }
                }
            }
        }
    }

    fn form(&self) -> Markup {
        let path = match self.target {
            Target::Model(reference) => format!("models/{}", escape(reference)),
            Target::Deployment(deployment) => format!("{}/query", names::deployment_path(&deployment.name)),
        };
        let editable = &self.features[..self.features.len().min(MAX_FIELDS)];
        let (visible, folded) = editable.split_at(editable.len().min(VISIBLE_FIELDS));
        let fixed = self.features.len() - editable.len();
        html! {
            div.heading {
                h2 { "Try it" }
                @if let Some((number, total)) = self.source {
                    form.example action=(path) {
                        label { "Start from row " input type="number" name="row" value=(number) min="1" max=(total) required; }
                        button.secondary { "Load" }
                    }
                }
            }
            form #try method="post" action={ (path) @if let Some((number, _)) = self.source { "?row=" (number) } "#result" } {
                @if let Some(column) = self.id_column {
                    div.fields { label { span title=(column) { (column) " (ID)" } input type="text" name=(column) value=[self.id()]; } }
                }
                (self.fields(visible))
                @if !folded.is_empty() {
                    details { summary { (format::counted(folded.len() as u64, "less important feature")) } (self.fields(folded)) }
                }
                div.inline {
                    button { "Predict" }
                    span.muted { "An empty field is a missing value."
                        @if fixed > 0 {
                            " The least important " (format::counted(fixed as u64, "feature")) " "
                            @match self.source { Some((number, _)) => { "come from row " (number) "." } None => "count as missing." }
                        }
                    }
                }
            }
        }
    }

    /// Renders the fields of `features`, in the order of the dataset's columns.
    fn fields(&self, features: &[&FeatureView]) -> Markup {
        let is_included = |feature: &&FeatureView| features.iter().any(|other| other.name == feature.name);
        html! {
            div.fields {
                @for feature in self.model.features.iter().flatten().filter(is_included) {
                    label { span title={ (feature.name) " (" (feature.r#type.name()) ")" } { (feature.name) } (self.input(feature)) }
                }
            }
        }
    }

    fn input(&self, FeatureView { name, r#type, .. }: &FeatureView) -> Markup {
        let value = self.values.get(name).map_or("", String::as_str);
        let mut choices: Vec<&str> = match r#type {
            ColumnType::Boolean => vec!["true", "false"],
            ColumnType::Text => {
                self.model.categories.get(name).into_iter().flatten().map(String::as_str).collect()
            }
            ColumnType::Date => return html! { input type="date" name=(name) value=(value); },
            ColumnType::Integer | ColumnType::Float | ColumnType::DateTime => Vec::new(),
        };
        if choices.is_empty() {
            return html! { input type="text" name=(name) value=(value) placeholder=(r#type.name()); };
        }
        // A model does not store its rare categories.
        if !value.is_empty() && !choices.contains(&value) {
            choices.push(value);
        }
        html! {
            select name=(name) {
                option value="" { "(missing)" }
                @for choice in choices { option value=(choice) selected[choice == value] { (choice) } }
            }
        }
    }
}

/// Returns the features that a model uses, the most important first.
fn ranked_features(model: &ModelView) -> Vec<&FeatureView> {
    let score = |scores: Option<&BTreeMap<String, f64>>, feature: &FeatureView| {
        scores.and_then(|scores| scores.get(&feature.name)).copied().unwrap_or(0.0)
    };
    let mut features: Vec<_> =
        model.features.iter().flatten().filter(|feature| feature.unused.is_none()).collect();
    // The sort is stable, so the model's own importance breaks the ties of the main ranking.
    for scores in [model.importance.as_ref(), feature_scores(model)] {
        features.sort_by(|a, b| score(scores, b).total_cmp(&score(scores, a)));
    }
    features
}

/// Returns the format of a column, unless it was canonical in the training file.
fn format_of<'a>(signature: Option<&'a InputSignature>, name: &str) -> Option<&'a ValueFormat> {
    let column = signature?.columns.iter().find(|column| column.name == name)?;
    Some(&column.format).filter(|format| !format.is_empty())
}

/// Parses the values according to the feature types. Markers and values with a format stay text, which the model decodes.
fn parse_row(
    features: &[&FeatureView],
    signature: Option<&InputSignature>,
    values: &Values,
) -> Result<Map<String, Json>, Problem> {
    let value = |feature: &&FeatureView| {
        let text = values.get(&feature.name).map_or("", |text| text.trim());
        let invalid = || {
            let detail = format!(
                "'{text}' is not a valid {}: correct '{}' or leave it empty",
                feature.r#type.name(),
                feature.name
            );
            Problem::of(ErrorCode::BadField, detail).at(None, Some(&feature.name))
        };
        let is_marker =
            signature.is_some_and(|signature| signature.missing.iter().any(|marker| marker == text));
        let value = match feature.r#type {
            _ if text.is_empty() => Json::Null,
            _ if is_marker || format_of(signature, &feature.name).is_some() => text.into(),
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
        let row = parse_row(&features.each_ref(), None, &fields("4.5")).unwrap();
        assert_eq!(Json::Object(row), serde_json::json!({"age": 4.5, "sex": "f", "on": true, "rest": null}));
        let problem = parse_row(&features.each_ref(), None, &fields("old")).unwrap_err();
        assert_eq!(problem.column.as_deref(), Some("age"));
        assert!(parse_row(&features.each_ref(), None, &fields("inf")).is_err());
    }
}

//! The form that creates a training or a study.

use std::str::FromStr;

use axum::{
    Form,
    extract::State as Extract,
    response::{IntoResponse, Response},
};
use dml_compute::{
    engine::{default_task, target_notes},
    metrics,
};
use dml_core::{Params, Task, Value};
use maud::{Markup, html};
use serde::Deserialize;
use serde_json::Value as Json;

use super::{
    extract::{LenientQuery, normalize_newlines},
    format,
    layout::{self, Layout, PageResult, redirect},
    trainings,
};
use crate::{
    client::{Client, ClientError},
    protocol::{
        problem::Problem,
        routes::escape,
        view::{DatasetView, NewModel, NewSpace, NewStudy, NewTraining, NewValidation},
    },
};

/// The type of resource that the form creates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FormMode {
    /// A training with fixed hyperparameters.
    Train,
    /// A study that searches for the best hyperparameters.
    Tune,
}

impl FormMode {
    /// Returns the path that serves the form and accepts its submission.
    fn path(self) -> &'static str {
        match self {
            Self::Train => "train",
            Self::Tune => "tune",
        }
    }

    fn button(self) -> &'static str {
        match self {
            Self::Train => "Start training",
            Self::Tune => "Start tuning",
        }
    }
}

/// The dataset, target and task of the form.
#[derive(Debug, Default, Deserialize)]
pub(super) struct FormQuery {
    #[serde(default)]
    dataset: String,
    target: Option<String>,
    task: Option<Task>,
}

pub(super) async fn page(
    Extract(client): Extract<Client>,
    layout: Layout,
    LenientQuery(query): LenientQuery<FormQuery>,
) -> PageResult {
    render(&client, &layout, FormMode::Train, &query, None).await.map_err(layout.error_page())
}

pub(super) async fn tuning_page(
    Extract(client): Extract<Client>,
    layout: Layout,
    LenientQuery(query): LenientQuery<FormQuery>,
) -> PageResult {
    render(&client, &layout, FormMode::Tune, &query, None).await.map_err(layout.error_page())
}

async fn render(
    client: &Client,
    layout: &Layout,
    mode: FormMode,
    query: &FormQuery,
    rejected: Option<(&Problem, FormFields<'_>)>,
) -> Result<Response, ClientError> {
    let (problem, fields) = rejected.unzip();
    let fields = fields.unwrap_or(FormFields(&[]));
    let dataset = client.dataset(&query.dataset).await?;
    let Some(column) = dataset.columns.iter().find(|column| Some(&column.name) == query.target.as_ref())
    else {
        return Ok(redirect(layout, &format!("datasets/{}", dataset.id)));
    };
    let algorithms = client.kinds().await?;
    let task = query.task.unwrap_or_else(|| default_task(column));
    let is_eligible = |algorithm: &&Json| {
        supports_task(algorithm, task) && (mode == FormMode::Train || !params(algorithm).is_empty())
    };
    let algorithms: Vec<&Json> =
        algorithms["items"].as_array().into_iter().flatten().filter(is_eligible).collect();
    let title = format!("Train models for {}", column.name);
    let main = html! {
        h1 { (title) }
        @if let Some(problem) = problem { (layout::alert(problem)) }
        (super::upload::notes("Target", &target_notes(column, task)))
        (form(mode, &dataset, &column.name, task, &algorithms, fields))
    };
    Ok(layout.page(&title, main))
}

fn supports_task(algorithm: &Json, task: Task) -> bool {
    algorithm["tasks"]
        .as_array()
        .is_some_and(|tasks| tasks.iter().any(|supported| *supported == trainings::task_name(task)))
}

fn params(algorithm: &Json) -> &[Json] {
    algorithm["params"].as_array().map_or(&[], Vec::as_slice)
}

/// Renders the form. After a rejected submission, `submitted` restores the user's input.
fn form(
    mode: FormMode,
    dataset: &DatasetView,
    target: &str,
    task: Task,
    algorithms: &[&Json],
    submitted: FormFields<'_>,
) -> Markup {
    let value = |name| submitted.get(name).unwrap_or_default();
    let other_task = if task == Task::Regression { Task::Classification } else { Task::Regression };
    let other_mode = if mode == FormMode::Train { FormMode::Tune } else { FormMode::Train };
    let id = dataset.id.to_string();
    let form_url = |mode: FormMode, task| {
        format!("{}?dataset={id}&target={}&task={}", mode.path(), escape(target), trainings::task_name(task))
    };
    html! {
        p { "Dataset: " a href={ "datasets/" (id) } { (format::name(dataset.name.as_deref(), &dataset.id)) }
            ". Task: " strong { (trainings::task_name(task)) } ". "
            a href=(form_url(mode, other_task)) { "Switch to " (trainings::task_name(other_task)) } ", or "
            a href=(form_url(other_mode, task)) { @match mode {
                FormMode::Train => "tune hyperparameters",
                FormMode::Tune => "train with fixed hyperparameters",
            } } "." }
        form method="post" action=(mode.path()) {
            input type="hidden" name="dataset" value=(id);
            input type="hidden" name="target" value=(target);
            input type="hidden" name="task" value=(trainings::task_name(task));
            div.actions { button { (mode.button()) } }
            @if mode == FormMode::Tune { (search_fieldset(submitted)) }
            fieldset {
                legend { "Algorithms" }
                @for algorithm in algorithms { (algorithm_inputs(mode, algorithm, submitted)) }
            }
            (features_fieldset(dataset, target, submitted))
            fieldset {
                legend { "Options" }
                label { "Ranking metric " select name="metric" {
                    @for (metric, heading) in metrics::leaderboard_columns(task) {
                        option value=(metric) selected[submitted.is_selected("metric", metric, false)] { (heading) }
                    }
                } }
                label { "Validation " select name="judge" {
                    option value="" { "Automatic" }
                    @for (fraction, percent) in [("0.1", 10), ("0.2", 20), ("0.3", 30), ("0.5", 50)] {
                        option value=(fraction) selected[submitted.is_selected("judge", fraction, false)] { (percent) "% holdout" }
                    }
                    @for folds in ["3", "5", "10"] {
                        option value=(folds) selected[submitted.is_selected("judge", folds, false)] { (folds) "-fold cross-validation" }
                    }
                } }
                label { "Seed " input type="number" name="seed" value=(submitted.get("seed").unwrap_or("0")) min="0"; span.muted { " The same seed produces bit-identical models." } }
                label { "Name " input type="text" name="name" value=(value("name")) maxlength="200" placeholder="Default: dataset-target"; }
            }
            div.actions { button { (mode.button()) } }
        }
    }
}

/// Maximum number of columns for which the form offers feature selection.
const MAX_LISTED_COLUMNS: usize = 200;

/// Renders the inputs for the features and the group column.
fn features_fieldset(dataset: &DatasetView, target: &str, submitted: FormFields<'_>) -> Markup {
    let names = dataset.columns.iter().map(|column| column.name.as_str()).filter(|name| *name != target);
    let names: Vec<&str> = names.take(MAX_LISTED_COLUMNS + 1).collect();
    html! {
        @if (1..=MAX_LISTED_COLUMNS).contains(&names.len()) {
            fieldset {
                legend { "Features" }
                input type="hidden" name="listed" value="yes";
                details {
                    summary { "Select features (" (format::counted(names.len() as u64, "column")) ", all by default)" }
                    @for name in &names {
                        label { input type="checkbox" name="feature" value=(name) checked[submitted.is_selected("feature", name, true)]; " " (name) }
                    }
                }
                label { "Group column " select name="group" {
                    option value="" { "None" }
                    @for name in &names { option value=(name) selected[submitted.is_selected("group", name, false)] { (name) } }
                } span.muted { " Keeps rows with the same value (such as a patient ID) on one side of the train/test split." } }
            }
        }
    }
}

/// Renders the inputs for the search settings.
fn search_fieldset(submitted: FormFields<'_>) -> Markup {
    let strategies = [
        ("tpe", "Tree-structured Parzen estimator (samples near good trials)"),
        ("halving", "Successive halving (stops poor trials early)"),
        ("random", "Random search"),
        ("latin_hypercube", "Latin hypercube (samples evenly)"),
        ("grid", "Grid search (every combination of the listed values)"),
    ];
    html! {
        fieldset {
            legend { "Search" }
            label { "Strategy " select name="strategy" {
                @for (name, label) in strategies { option value=(name) selected[submitted.is_selected("strategy", name, false)] { (label) } }
            } }
            label { "Trials " input type="number" name="trials" value=[submitted.get("trials")] min="1" max="10000" placeholder="50"; }
            label { "Models to keep " input type="number" name="keep" value=(submitted.get("keep").unwrap_or("1")) min="1" max="1000"; span.muted { " Number of top trials to save as trained models." } }
        }
    }
}

/// Renders an algorithm's checkbox and its hyperparameter inputs.
fn algorithm_inputs(mode: FormMode, algorithm: &Json, submitted: FormFields<'_>) -> Markup {
    let name = algorithm["name"].as_str().unwrap_or_default();
    let params = params(algorithm);
    let checked = match mode {
        FormMode::Train => algorithm["default"] == true,
        FormMode::Tune => name == "gradient_boosting",
    };
    let checked = submitted.is_selected("kind", name, checked);
    html! {
        div.algorithm {
            label { input type="checkbox" name="kind" value=(name) checked[checked]; " " strong { (name) }
                " " span.muted { (algorithm["about"].as_str().unwrap_or_default()) } }
            @if !params.is_empty() {
                details open[checked && !submitted.0.is_empty()] {
                    summary { (format::counted(params.len() as u64, "hyperparameter")) }
                    @if mode == FormMode::Tune {
                        p.muted { "Enter a range (" code { "0.1..10" } " or " code { "log:0.1..10" } "), a list (" code { "1,2,5" } ") or a fixed value. "
                            "Leave all fields empty to use the default search space." }
                    }
                    @for param in params { (parameter(mode, name, param, submitted)) }
                }
            }
        }
    }
}

fn parameter(mode: FormMode, algorithm: &str, param: &Json, submitted: FormFields<'_>) -> Markup {
    let name = param["name"].as_str().unwrap_or_default();
    let field = format!("{algorithm}.{name}");
    let text = |value: &Json| value.as_str().map_or_else(|| value.to_string(), Into::into);
    let choices: Vec<String> = match param["choices"].as_array() {
        Some(choices) => choices.iter().map(text).collect(),
        None if param["type"] == "bool" => vec!["true".into(), "false".into()],
        None => Vec::new(),
    };
    let default = text(&param["default"]);
    html! {
        label.parameter {
            code { (name) } " "
            @if mode == FormMode::Tune && !choices.is_empty() {
                input type="text" name=(field) value=[submitted.get(&field)] size="20";
                " " span.muted { (choices.join(",")) "; " (param["about"].as_str().unwrap_or_default()) }
            } @else if choices.is_empty() {
                input type="text" inputmode="decimal" name=(field) value=[submitted.get(&field)] placeholder=(default) size="10";
                " " span.muted { (text(&param["min"])) " to " (text(&param["max"])) "; " (param["about"].as_str().unwrap_or_default()) }
            } @else {
                select name=(field) {
                    @for choice in &choices { option selected[submitted.is_selected(&field, choice, *choice == default)] { (choice) } }
                }
                " " span.muted { (param["about"].as_str().unwrap_or_default()) }
            }
        }
    }
}

pub(super) async fn submit_training(
    Extract(client): Extract<Client>,
    layout: Layout,
    Form(fields): Form<Vec<(String, String)>>,
) -> PageResult {
    let fields = restore_column_names(&client, fields).await.map_err(layout.error_page())?;
    let created = async {
        let training = client.train(&training_request(&fields)?).await?;
        Ok(format!("trainings/{}", training.id))
    };
    respond(&client, &layout, FormMode::Train, &FormFields(&fields), created.await).await
}

pub(super) async fn submit_study(
    Extract(client): Extract<Client>,
    layout: Layout,
    Form(fields): Form<Vec<(String, String)>>,
) -> PageResult {
    let fields = restore_column_names(&client, fields).await.map_err(layout.error_page())?;
    let created = async {
        let study = client.tune(&study_request(&fields)?).await?;
        Ok(format!("studies/{}", study.id))
    };
    respond(&client, &layout, FormMode::Tune, &FormFields(&fields), created.await).await
}

/// Restores the original line endings in submitted column names, which browsers convert to CRLF.
async fn restore_column_names(
    client: &Client,
    mut fields: Vec<(String, String)>,
) -> Result<Vec<(String, String)>, ClientError> {
    let has_line_break = |(field, value): &(String, String)| {
        ["target", "feature", "group"].contains(&field.as_str()) && value.contains('\n')
    };
    if fields.iter().any(has_line_break) {
        let dataset = client.dataset(FormFields(&fields).get("dataset").unwrap_or_default()).await?;
        for (_, name) in fields.iter_mut().filter(|field| has_line_break(field)) {
            if let Some(column) =
                dataset.columns.iter().find(|column| normalize_newlines(&column.name) == *name)
            {
                name.clone_from(&column.name);
            }
        }
    }
    Ok(fields)
}

/// Redirects to the created resource, or renders the form again with the error.
async fn respond(
    client: &Client,
    layout: &Layout,
    mode: FormMode,
    fields: &FormFields<'_>,
    created: Result<String, ClientError>,
) -> PageResult {
    let rejected = match created {
        Ok(page) => return Ok(redirect(layout, &page)),
        Err(ClientError::Problem(problem)) => problem,
        Err(error) => return Err(layout.error_page()(error)),
    };
    let query = FormQuery {
        dataset: fields.get("dataset").unwrap_or_default().into(),
        target: Some(fields.target()),
        task: fields.task().unwrap_or_default(),
    };
    let page = render(client, layout, mode, &query, Some((&rejected, *fields)))
        .await
        .map_err(layout.error_page())?;
    let status = axum::http::StatusCode::from_u16(rejected.status).unwrap_or_default();
    Ok((status, page).into_response())
}

/// A selected algorithm and the name and value of each submitted hyperparameter.
type SelectedAlgorithm<'a> = (&'a str, Vec<(&'a str, &'a str)>);

/// The fields of a submitted form. An empty value counts as absent.
#[derive(Clone, Copy)]
struct FormFields<'a>(&'a [(String, String)]);

impl<'a> FormFields<'a> {
    fn non_empty(&self) -> impl Iterator<Item = (&'a str, &'a str)> {
        self.0
            .iter()
            .map(|(name, value)| (name.as_str(), value.trim()))
            .filter(|(_, value)| !value.is_empty())
    }

    fn get(&self, name: &str) -> Option<&'a str> {
        self.non_empty().find(|(field, _)| *field == name).map(|(_, value)| value)
    }

    /// Returns whether `value` is selected for the field, or `default` if the form has not been submitted.
    fn is_selected(&self, name: &str, value: &str, default: bool) -> bool {
        let is_chosen = |(field, chosen): &(String, String)| field == name && chosen == value;
        if self.0.is_empty() { default } else { self.0.iter().any(is_chosen) }
    }

    /// Returns the column names submitted for a field. They are not trimmed, because spaces may be part of a name.
    fn columns(&self, name: &str) -> Vec<String> {
        let fields = self.0.iter().filter(|(field, column)| field == name && !column.is_empty());
        fields.map(|(_, column)| column.clone()).collect()
    }

    fn target(&self) -> String {
        self.columns("target").into_iter().next().unwrap_or_default()
    }

    /// Returns the selected features, if the form listed them, and the group column.
    fn features(&self) -> (Option<Vec<String>>, Option<String>) {
        let group = self.columns("group").into_iter().next();
        let mut features = self.columns("feature");
        features.retain(|feature| Some(feature) != group.as_ref());
        (self.get("listed").map(|_| features), group)
    }

    /// Parses a field. `expected` describes the valid values in the error message.
    fn read<T: FromStr>(&self, name: &str, expected: &str) -> Result<Option<T>, Problem> {
        self.get(name).map(|text| text.parse().map_err(|_| Self::invalid(name, expected))).transpose()
    }

    fn invalid(name: &str, expected: &str) -> Problem {
        Problem::unprocessable("bad-field", format!("'{name}' must be {expected}"))
    }

    /// Returns the selected algorithms with their submitted hyperparameters.
    fn algorithms(&self) -> Result<Vec<SelectedAlgorithm<'a>>, Problem> {
        let params = |algorithm| {
            let param_name = move |field: &'a str| field.strip_prefix(algorithm)?.strip_prefix('.');
            (
                algorithm,
                self.non_empty().filter_map(|(field, value)| Some((param_name(field)?, value))).collect(),
            )
        };
        let algorithms: Vec<_> = self
            .non_empty()
            .filter(|(field, _)| *field == "kind")
            .map(|(_, algorithm)| params(algorithm))
            .collect();
        match algorithms.is_empty() {
            true => Err(Problem::unprocessable("no-models", "no algorithm is selected: select at least one")),
            false => Ok(algorithms),
        }
    }

    fn task(&self) -> Result<Option<Task>, Problem> {
        let task = self.get("task").map(|task| serde_json::from_value(task.into()));
        task.transpose().map_err(|_| Self::invalid("task", "regression or classification"))
    }

    fn validation(&self) -> Result<Option<NewValidation>, Problem> {
        let read = |text: &str| match (text.parse(), text.parse()) {
            (Ok(folds), _) => Ok(NewValidation::Folds(folds)),
            (_, Ok(fraction)) => Ok(NewValidation::Holdout(fraction)),
            _ => Err(Self::invalid("judge", "a number of folds or a holdout fraction")),
        };
        self.get("judge").map(read).transpose()
    }

    fn seed(&self) -> Result<Option<u64>, Problem> {
        self.read("seed", "a non-negative integer")
    }
}

/// Builds a training request from the form fields.
fn training_request(fields: &[(String, String)]) -> Result<NewTraining, Problem> {
    let fields = FormFields(fields);
    // A non-finite number is passed on as a string, which the algorithm's validation rejects.
    let parse = |value: &str| Value::parse(value).unwrap_or_else(|| Value::Text(value.into()));
    let model = |(algorithm, params): (&str, Vec<(&str, &str)>)| {
        let params = params.into_iter().map(|(name, value)| (name.to_string(), parse(value)));
        NewModel { kind: algorithm.into(), params: Params(params.collect()) }
    };
    let (features, group) = fields.features();
    Ok(NewTraining {
        task: fields.task()?,
        features,
        group,
        metric: fields.get("metric").map(Into::into),
        models: fields.algorithms()?.into_iter().map(model).collect(),
        validation: fields.validation()?,
        seed: fields.seed()?,
        name: fields.get("name").map(Into::into),
        ..NewTraining::new(fields.get("dataset").unwrap_or_default(), fields.target())
    })
}

/// Builds a study request from the form fields.
fn study_request(fields: &[(String, String)]) -> Result<NewStudy, Problem> {
    let fields = FormFields(fields);
    let mut models = Vec::new();
    for (algorithm, params) in fields.algorithms()? {
        let mut space = NewSpace { kind: algorithm.into(), ..NewSpace::default() };
        for (name, text) in params {
            let invalid =
                |why: String| Problem::unprocessable("bad-field", format!("{name} of {algorithm}: {why}"));
            if !space.name(name, text.parse().map_err(invalid)?) {
                return Err(invalid("specified twice".into()));
            }
        }
        models.push(space);
    }
    let strategy = fields.get("strategy").map(|name| serde_json::from_value(name.into()));
    let (features, group) = fields.features();
    Ok(NewStudy {
        task: fields.task()?,
        features,
        group,
        metric: fields.get("metric").map(Into::into),
        models,
        strategy: strategy
            .transpose()
            .map_err(|_| FormFields::invalid("strategy", "one of the listed strategies"))?,
        trials: fields.read("trials", "an integer")?,
        keep: fields.read("keep", "an integer")?,
        validation: fields.validation()?,
        seed: fields.seed()?,
        name: fields.get("name").map(Into::into),
        ..NewStudy::new(fields.get("dataset").unwrap_or_default(), fields.target())
    })
}

#[cfg(test)]
mod tests {
    use dml_core::Strategy;

    use super::*;
    use crate::protocol::view::{Range, SearchDomain};

    fn fields(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
        pairs.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect()
    }

    #[test]
    fn form_is_parsed_into_a_training() {
        let form = fields(&[
            ("dataset", "d"),
            ("target", "y"),
            ("task", "regression"),
            ("kind", "ridge"),
            ("kind", "random_forest"),
            ("ridge.alpha", "0.5"),
            ("random_forest.n_estimators", "30"),
            ("random_forest.max_depth", " "),
            ("lasso.alpha", "9"),
            ("judge", "4"),
            ("listed", "yes"),
            ("feature", " a"),
            ("feature", "b"),
            ("group", "b"),
            ("metric", "mae"),
            ("seed", "7"),
            ("name", ""),
        ]);
        let request = training_request(&form).unwrap();
        assert_eq!(
            (request.dataset.as_str(), request.target.as_str(), request.task),
            ("d", "y", Some(Task::Regression))
        );
        assert_eq!(request.features, Some(vec![" a".to_string()]), "the group column is not a feature");
        assert_eq!((request.group.as_deref(), request.metric.as_deref()), (Some("b"), Some("mae")));
        assert_eq!(request.models.len(), 2);
        assert_eq!(request.models[0].params.0["alpha"], Value::Float(0.5));
        assert_eq!(request.models[1].params.0.len(), 1, "an empty field uses the default");
        assert_eq!(
            (request.validation, request.seed, request.name),
            (Some(NewValidation::Folds(4)), Some(7), None)
        );
    }

    #[test]
    fn empty_feature_selection_differs_from_the_default() {
        let features = |form: &[(&str, &str)]| training_request(&fields(form)).unwrap().features;
        assert_eq!(features(&[("kind", "ridge"), ("listed", "yes")]), Some(Vec::new()));
        assert_eq!(features(&[("kind", "ridge")]), None, "the form omits the list for wide datasets");
    }

    #[test]
    fn form_is_parsed_into_a_study() {
        let form = fields(&[
            ("dataset", "d"),
            ("target", "y"),
            ("strategy", "latin_hypercube"),
            ("trials", ""),
            ("keep", "3"),
            ("kind", "ridge"),
            ("ridge.alpha", "log:0.1..10"),
            ("ridge.max_iter", "7"),
        ]);
        let request = study_request(&form).unwrap();
        assert_eq!(
            (request.strategy, request.trials, request.keep),
            (Some(Strategy::LatinHypercube), None, Some(3))
        );
        let [ridge] = request.models.as_slice() else { panic!("{request:?}") };
        assert_eq!(ridge.space["alpha"], SearchDomain::Range(Range { low: 0.1, high: 10.0, log: true }));
        assert_eq!(ridge.params.0["max_iter"], Value::Int(7));
        let error = study_request(&fields(&[("kind", "ridge"), ("ridge.alpha", "1..x")])).unwrap_err();
        assert!(error.detail.contains("alpha of ridge: '1..x'"), "{error}");
        let twice = [("kind", "ridge"), ("ridge.alpha", "1..2"), ("ridge.alpha", "3")];
        assert!(study_request(&fields(&twice)).unwrap_err().detail.contains("twice"));
    }

    #[test]
    fn missing_and_invalid_fields_are_reported() {
        assert_eq!(training_request(&fields(&[("dataset", "d")])).unwrap_err().code, "no-models");
        let seed = training_request(&fields(&[("kind", "ridge"), ("seed", "-1")])).unwrap_err();
        assert!(seed.detail.contains("'seed'"), "{seed}");
    }
}

//! The comparison of trainings or models: a joint leaderboard, and the settings and hyperparameters that differ.

use std::collections::{BTreeMap, BTreeSet};

use axum::{extract::Extension, http::header, response::IntoResponse};
use dml_compute::{metrics, plot, search::Trial};
use dml_core::{Digest, training::State};
use dml_net_client::{Client, ClientError};
use dml_net_protocol::{
    format::plain_value,
    leaderboard::{training_split, validation_report},
    problem::Problem,
    routes::query,
    view::{TrainedView, TrainingView, report},
};
use maud::{Markup, html};
use serde_json::json;

use crate::{
    extract::LenientQuery,
    format,
    layout::{Layout, PageResult},
    leaderboard,
    trainings::{link, task_name},
};

/// Maximum number of trainings or models in a comparison.
pub(super) const MAX_COMPARED: usize = 25;

/// The values of named settings.
pub(super) type Settings = BTreeMap<String, String>;

/// Compares the trainings in the `id` parameters and the models in the `model` parameters, by task and target.
pub(super) async fn page(
    Extension(client): Extension<Client>,
    layout: Layout,
    LenientQuery(mut selection): LenientQuery<Vec<(String, String)>>,
) -> PageResult {
    selection.retain(|(name, _)| name == "id" || name == "model");
    let shown = &selection[..selection.len().min(MAX_COMPARED)];
    let mut by_target = BTreeMap::<_, Vec<TrainingView>>::new();
    let mut trainings = read(&client, shown).await.map_err(layout.error_page())?;
    distinguish_names(&mut trainings);
    for training in trainings {
        by_target.entry((task_name(training.task), training.target.clone())).or_default().push(training);
    }
    let main = html! {
        h1 { "Compare trainings" }
        @if by_target.is_empty() { p.empty { "Select the " a href="trainings" { "trainings" } " to compare." } }
        @if shown.len() < selection.len() { p.notice { "Only the first " (MAX_COMPARED) " of " (selection.len()) " are compared." } }
        @for ((task, target), trainings) in &by_target {
            h2 { (target) " (" (task) ")" }
            @if trainings.iter().any(|training| split_key(training) != split_key(&trainings[0])) {
                p.muted { "These trainings were evaluated on different rows, so small differences may be due to chance." }
            }
            (leaderboard::render(trainings))
            (hyperparameters(trainings))
            @if trainings.len() > 1 { (training_settings(trainings)) }
        }
    };
    Ok(layout.page("Compare trainings", main))
}

/// Reads the selected trainings, and those of the selected models without their other models.
async fn read(client: &Client, selection: &[(String, String)]) -> Result<Vec<TrainingView>, ClientError> {
    let mut trainings: Vec<TrainingView> = Vec::new();
    let mut selected_models = BTreeSet::<Digest>::new();
    for (parameter, id) in selection {
        let training = if parameter == "model" {
            let model = client.model(id).await?;
            selected_models.insert(model.id);
            client.get_training(&model.training.to_string()).await?
        } else {
            let training = client.get_training(id).await?;
            selected_models.extend(training.models.iter().map(|model| model.id));
            training
        };
        if trainings.iter().all(|other| other.id != training.id) {
            trainings.push(training);
        }
    }
    for training in &mut trainings {
        training.models.retain(|model| selected_models.contains(&model.id));
    }
    Ok(trainings)
}

/// Adds the ID and the age to the names that several trainings have.
fn distinguish_names(trainings: &mut [TrainingView]) {
    let names: Vec<String> = trainings.iter().filter_map(|training| training.name.clone()).collect();
    for training in trainings {
        if let Some(name) = &training.name
            && names.iter().filter(|other| *other == name).count() > 1
        {
            training.name =
                Some(format!("{name} ({}, {})", training.id.short(), format::ago(training.created_ms)));
        }
    }
}

/// Returns the settings that determine the held-out rows.
fn split_key(training: &TrainingView) -> impl PartialEq + use<> {
    let columns = [&training.group, &training.time, &training.fold_column].map(Option::clone);
    (training.dataset, training.validation, training.seed, training.gap, columns)
}

/// Renders a table for each algorithm that has several models. Different algorithms have no hyperparameters in common.
fn hyperparameters(trainings: &[TrainingView]) -> Markup {
    let mut by_algorithm = BTreeMap::<&str, Vec<(&TrainingView, &TrainedView)>>::new();
    for training in trainings {
        for model in &training.models {
            by_algorithm.entry(&model.kind).or_default().push((training, model));
        }
    }
    let metric = trainings[0].ranked_by();
    let column = |(training, model): &(&TrainingView, &TrainedView)| {
        let heading = html! {
            (link(training)) @if model.name != model.kind { br; (model.name) }
            @if let Some(report) = report(model.metrics.as_ref()) { br; (metric) " " (format::metric(&report, metric)) }
        };
        let params = model.params.hyperparameters().0.into_iter();
        (heading, params.map(|(name, value)| (name, value.to_string())).collect::<Settings>())
    };
    html! {
        h3 { "Hyperparameters that differ" }
        @if by_algorithm.values().all(|models| models.len() == 1) { p.muted { "No two of these models have the same algorithm." } }
        @for (algorithm, models) in by_algorithm.iter().filter(|(_, models)| models.len() > 1) {
            (differences(algorithm, &models.iter().map(column).collect::<Vec<_>>()))
            (plot_image(algorithm, models))
        }
    }
}

/// Renders the image of [`plot_svg`], if there are enough different models for it to show more than their table.
fn plot_image(algorithm: &str, models: &[(&TrainingView, &TrainedView)]) -> Markup {
    let metric = models[0].0.ranked_by();
    let mut scored: Vec<&TrainedView> = Vec::new();
    for (training, model) in models {
        let score = validation_report(training, model).and_then(|report| report.get(metric));
        scored.extend((score.is_some() && model.state == State::Succeeded).then_some(*model));
    }
    let differs =
        scored.windows(2).any(|pair| pair[0].params.hyperparameters() != pair[1].params.hyperparameters());
    let ids: Vec<String> = scored.iter().take(MAX_COMPARED).map(|model| model.id.to_string()).collect();
    html! {
        @if differs && scored.len() > 2 {
            img.plot src={ "compare/plot.svg" (query(ids.iter().map(|id| ("model", id.as_str())))) }
                alt={ "Parallel coordinates plot of the hyperparameters and scores of " (algorithm) };
        }
    }
}

/// Draws the hyperparameters and scores of the selected models in parallel coordinates, as if they were trials.
pub(super) async fn plot_svg(
    Extension(client): Extension<Client>,
    layout: Layout,
    LenientQuery(mut selection): LenientQuery<Vec<(String, String)>>,
) -> PageResult {
    selection.truncate(MAX_COMPARED);
    let trainings = read(&client, &selection).await.map_err(layout.error_page())?;
    let metric = trainings.first().map_or("", |training| training.ranked_by());
    let mut trials = Vec::new();
    for training in &trainings {
        trials.extend(training.models.iter().map(|model| Trial {
            number: 0,
            space: 0,
            kind: model.kind.clone(),
            params: model.params.hyperparameters(),
            score: validation_report(training, model).and_then(|report| report.get(metric)),
            metrics: BTreeMap::new(),
            rounds: model.round,
            of_rounds: model.rounds,
            error: None,
        }));
    }
    trials.sort_by(|a, b| metrics::rank(metric, |_| a.score, |_| b.score));
    let title = trials.first().map_or("", |best| &best.kind);
    let svg = plot::draw_study(title, metric, &trials, &BTreeMap::new());
    let missing = || ClientError::Problem(Problem::not_found("fewer than two of these models have a score"));
    let svg = svg.ok_or_else(missing).map_err(layout.error_page())?;
    Ok(([(header::CONTENT_TYPE, "image/svg+xml")], svg).into_response())
}

fn training_settings(trainings: &[TrainingView]) -> Markup {
    let mut uses = BTreeMap::<&str, usize>::new();
    for feature in trainings.iter().flat_map(|training| &training.features) {
        *uses.entry(feature).or_default() += 1;
    }
    let column = |training: &TrainingView| {
        let extra = training.features.iter().map(String::as_str).filter(|name| uses[name] < trainings.len());
        let algorithms: BTreeSet<&str> = training.models.iter().map(|model| model.kind.as_str()).collect();
        let settings = [
            ("algorithms", Some(Vec::from_iter(algorithms).join(", "))),
            ("dataset", Some(training.dataset.short())),
            ("effort", Some(training.effort.name().into())),
            ("ensemble", training.ensemble.map(|ensemble| ensemble.method.name().into())),
            ("extra features", Some(extra.collect::<Vec<_>>().join(", ")).filter(|names| !names.is_empty())),
            ("group", training.group.clone()),
            ("metric", Some(training.ranked_by().into())),
            ("positive class", training.positive.clone()),
            ("recipe", Some(training.recipe.to_string())),
            ("seed", Some(training.seed.to_string())),
            ("threshold", training.threshold.as_ref().map(|threshold| plain_value(&json!(threshold)))),
            ("validation", Some(training_split(training))),
            ("weight", training.weight.clone()),
        ];
        let settings = settings.into_iter().filter_map(|(name, value)| Some((name.to_string(), value?)));
        (link(training), settings.collect::<Settings>())
    };
    html! {
        h3 { "Settings that differ" }
        (differences("Training", &trainings.iter().map(column).collect::<Vec<_>>()))
    }
}

/// Renders the settings whose values differ between the columns, and folds away the others.
pub(super) fn differences(subject: &str, columns: &[(Markup, Settings)]) -> Markup {
    let first = &columns[0].1;
    let names: BTreeSet<&String> = columns.iter().flat_map(|(_, settings)| settings.keys()).collect();
    let is_equal =
        |name: &&String| columns.iter().all(|(_, settings)| settings.get(*name) == first.get(*name));
    let (equal, different): (Vec<&String>, Vec<&String>) = names.into_iter().partition(is_equal);
    html! {
        @if different.is_empty() { p { strong { (subject) } ": no differences." } } @else {
            div.wide tabindex="0" { table.differences {
                thead { tr { th scope="col" { (subject) } @for (heading, _) in columns { th scope="col" { (heading) } } } }
                tbody {
                    @for name in different {
                        tr {
                            th scope="row" { (name) }
                            @for (_, settings) in columns {
                                td { @match settings.get(name) { Some(value) => (value), None => span.muted { "not set" } } }
                            }
                        }
                    }
                }
            } }
        }
        @if !equal.is_empty() {
            details.equal {
                summary { (equal.len()) " with equal values" }
                ul.notes { @for name in equal { li { code { (name) } " = " (first[name]) } } }
            }
        }
    }
}

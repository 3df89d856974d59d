//! Training pages: the list, a comparison, and a live view of a training's leaderboard and leases.

use std::collections::BTreeMap;

use axum::extract::{Path, State as Extract};
use dml_compute::metrics::{Report, primary};
use dml_core::{RecordKind, Task, training::State};
use maud::{Markup, html};

use super::{
    deployments::forms::deploy_this,
    extract::LenientQuery,
    format, jobs,
    layout::{self, Layout, PageResult, redirect},
    leaderboard, models, registration, upload,
};
use crate::{
    client::Client,
    protocol::{
        leaderboard::{Remedy, outcome, training_notes, validation_method},
        view::{
            EnsembleView, ModelDetails, Paging, RoutingView, TrainedView, TrainingDetails, TrainingView,
            report,
        },
    },
};

/// Maximum number of trainings in a comparison.
const MAX_COMPARED: usize = 25;

pub(super) async fn list(
    Extract(client): Extract<Client>,
    layout: Layout,
    LenientQuery(paging): LenientQuery<Paging>,
) -> PageResult {
    let page = client.trainings(&paging).await.map_err(layout.error_page())?;
    let main = html! {
        h1 { "Trainings" }
        (layout::search_form("trainings", &paging))
        div #live data-live {
            @if page.items.is_empty() {
                p.muted { (layout::empty_list("trainings", &paging)) " Open a " a href="datasets" { "dataset" } " and select a target column to start one." }
            } @else {
                form action="compare" {
                    (table(&page.items, true))
                    div.actions { button.secondary { "Compare selected" } }
                }
            }
        }
        (layout::next_page_link("trainings", paging, page.next_cursor))
    };
    Ok(layout.page("Trainings", main))
}

/// Renders a table of trainings. If it is `in_form`, each row has a checkbox to select it for comparison.
pub(super) fn table(trainings: &[TrainingView], in_form: bool) -> Markup {
    html! {
        table {
            thead { tr { @if in_form { th {} } th { "Name" } th { "Target" } th { "Status" } th { "Best model" } th { "Created" } } }
            tbody {
                @for training in trainings {
                    tr {
                        @if in_form { td {
                            input type="checkbox" name="id" value=(training.id)
                                aria-label={ "Compare " (format::name(training.name.as_deref(), &training.id)) };
                        } }
                        td { (link(training)) }
                        td { (training.target) " " span.muted { "(" (task_name(training.task)) ")" } }
                        td { (format::state(training.state)) @if !training.state.is_final() { " " (format::progress(training.progress)) } }
                        td { @if let Some((best, report)) = best(training) {
                            a href={ "models/" (best.id) } { (best.name) } ", "
                            (training.ranked_by()) " " (format::metric(&report, training.ranked_by()))
                        } }
                        td { (format::ago(training.created_ms)) }
                    }
                }
            }
        }
    }
}

pub(super) fn link(training: &TrainingView) -> Markup {
    html! { a href={ "trainings/" (training.id) } { (format::name(training.name.as_deref(), &training.id)) } }
}

fn best(training: &TrainingView) -> Option<(&TrainedView, Report)> {
    let model = training.models.first()?;
    Some((model, report(model.metrics.as_ref())?))
}

pub(super) fn task_name(task: Task) -> &'static str {
    match task {
        Task::Classification => "classification",
        Task::Regression => "regression",
    }
}

/// Compares the selected trainings, with one leaderboard per task and target.
pub(super) async fn compare(
    Extract(client): Extract<Client>,
    layout: Layout,
    LenientQuery(query): LenientQuery<Vec<(String, String)>>,
) -> PageResult {
    let mut by_target = BTreeMap::<_, Vec<TrainingDetails>>::new();
    for (_, id) in query.iter().filter(|(name, _)| name == "id").take(MAX_COMPARED) {
        let training = client.training_details(id).await.map_err(layout.error_page())?;
        by_target.entry((task_name(training.task), training.target.clone())).or_default().push(training);
    }
    let main = html! {
        h1 { "Compare trainings" }
        @if by_target.is_empty() { p.muted { "Select the " a href="trainings" { "trainings" } " to compare." } }
        @for ((task, target), trainings) in &by_target {
            h2 { (target) " (" (task) ")" }
            @if trainings.iter().any(|training| split_key(training) != split_key(&trainings[0])) {
                p.muted { "These trainings were evaluated on different rows, so small differences may be due to chance." }
            }
            (leaderboard::render(trainings))
        }
    };
    Ok(layout.page("Compare trainings", main))
}

/// Returns the settings that determine the held-out rows.
fn split_key(training: &TrainingDetails) -> impl PartialEq + use<> {
    (training.dataset, training.validation, training.seed, training.group.clone(), training.time.clone())
}

pub(super) async fn page(
    Extract(client): Extract<Client>,
    layout: Layout,
    Path(id): Path<String>,
) -> PageResult {
    let training = client.training_details(&id).await.map_err(layout.error_page())?;
    let routing = match training.state.is_final() {
        true => None,
        false => client.routing(&training.id.to_string()).await.ok(),
    };
    let evaluation = match training.ensemble {
        Some(_) if training.state == State::Succeeded => {
            client.evaluate_ensemble(&training.id.to_string()).await.ok()
        }
        Some(_) | None => None,
    };
    let best = match training.best {
        Some(best) => client.model_details(&best.to_string()).await.ok(),
        None => None,
    };
    let name = format::name(training.name.as_deref(), &training.id);
    Ok(layout.page(&name, render(&training, routing.as_ref(), evaluation.as_ref(), best.as_ref())))
}

fn render(
    training: &TrainingDetails,
    routing: Option<&RoutingView>,
    evaluation: Option<&EnsembleView>,
    best: Option<&ModelDetails>,
) -> Markup {
    let id = training.id.to_string();
    let finished = training.state.is_final();
    let outcome = outcome(training, best);
    html! {
        h1 { (format::name(training.name.as_deref(), &training.id)) }
        div #live data-live[!finished] {
            p { (format::state(training.state)) " " @if !finished { (format::progress(training.progress)) " " }
                (task_name(training.task)) ", target " strong { (training.target) } ", "
                a href={ "datasets/" (training.dataset) } { (format::counted(training.features.len() as u64, "feature")) }
                ", effort " (training.effort.name()) ", " (validation_method(training.validation, training.time.as_deref()))
                @if let Some(weight) = &training.weight { ", weighted by '" (weight) "'" }
                ", seed " (training.seed) ", created " (format::ago(training.created_ms)) ", ID " (format::id(&training.id))
                @if let Some(ensemble) = &training.ensemble { " " (format::badge(&format!("{} ensemble", ensemble.method.name()), "idle")) } }
            @if let Some(evaluation) = evaluation { (ensemble_summary(evaluation)) }
            @if !outcome.is_empty() {
                ul.notes.answer { @for (label, statement) in &outcome { li { strong { (label) ": " } (statement) } } }
            }
            (upload::notes("Notes", &training_notes(training, &word_remedy)))
            h2 { "Leaderboard" }
            (leaderboard::render(std::slice::from_ref(training)))
            @if let Some(routing) = routing { (progress_section(training, routing)) }
            @if let Some(best) = best {
                h2 { "Best model: " a href={ "models/" (best.id) } { (best.name) } }
                (models::plots(best))
                (models::feature_importance(best))
            }
            @if training.ensemble.is_some() && training.state == State::Succeeded {
                (deploy_this(&id, training.name.as_deref().unwrap_or_default(), "ensemble"))
                (registration::form(&id, training.name.as_deref().unwrap_or_default(), "ensemble"))
            }
            @if !finished {
                form method="post" action={ "trainings/" (id) "/cancel" } { button.secondary { "Cancel training" } }
            }
        }
        div.actions {
            (layout::confirm_button(&format!("trainings/{id}/delete"), "Delete", "Delete this training, its models and all its names from every node?"))
        }
    }
}

/// Renders an ensemble's score and the errors of its members.
fn ensemble_summary(evaluation: &EnsembleView) -> Markup {
    let metric = primary(evaluation.task);
    html! {
        p { "Ensemble of " strong { (evaluation.members_used) " of " (evaluation.members_total) } " models"
            @if let Some(quality) = &evaluation.quality {
                ": " (metric) " " strong { (format::metric(quality, metric)) }
                @if let Some(bounds) = crate::protocol::format::interval(quality, metric) { " (95% CI: " (bounds) ")" }
            } @else { ": metrics unavailable" }
            "." }
        @for error in &evaluation.errors {
            p.bad { (error.member.as_deref().unwrap_or("Evaluation")) ": " (error.why) }
        }
    }
}

/// Words a note's remedy in terms of the training form.
pub(super) fn word_remedy(remedy: Remedy) -> String {
    let change = match remedy {
        Remedy::Exclude(_) => "without it among the features".into(),
        Remedy::ValidateByTime(column) => format!("with '{column}' as the time column"),
        Remedy::TuneThreshold { positive: None } => "with the threshold f1".into(),
        Remedy::TuneThreshold { positive: Some(class) } => {
            format!("with the threshold f1 and the positive class '{class}'")
        }
        Remedy::CrossValidate => "with 5-fold cross-validation".into(),
        Remedy::UseCurrentRecipe => "with another effort".into(),
    };
    format!("train again {change}")
}

/// Renders the progress of the unfinished models and the current leases.
fn progress_section(training: &TrainingView, routing: &RoutingView) -> Markup {
    html! {
        h2 { "Progress" }
        table {
            thead { tr { th { "Model" } th.number { "Round of the final fit" } th.number { "Units completed" } } }
            tbody {
                @for model in training.models.iter().filter(|model| !model.state.is_final()) {
                    tr { td { (model.name) } td.number { (model.round) " of " (model.rounds) } td.number { (model.units_done) " of " (model.units) } }
                }
            }
        }
        (jobs::lease_table(&routing.leases, |job| {
            let model = training.models.iter().find(|model| model.id == *job);
            model.map_or("preparation or evaluation", |model| model.name.as_str()).to_string()
        }))
    }
}

pub(super) async fn cancel(
    Extract(client): Extract<Client>,
    layout: Layout,
    Path(id): Path<String>,
) -> PageResult {
    let training = client.cancel(&id).await.map_err(layout.error_page())?;
    Ok(redirect(&layout, &format!("trainings/{}", training.id)))
}

pub(super) async fn delete(
    Extract(client): Extract<Client>,
    layout: Layout,
    Path(id): Path<String>,
) -> PageResult {
    client.delete(RecordKind::Training, &id).await.map_err(layout.error_page())?;
    Ok(redirect(&layout, "trainings"))
}

//! Training pages: the list, a comparison, and a live view of a training's leaderboard and leases.

use std::collections::BTreeMap;

use axum::extract::{Path, State as Extract};
use dml_compute::metrics::{Report, leaderboard_columns, primary, rank};
use dml_core::{RecordKind, Task, training::State};
use maud::{Markup, html};

use super::{
    deployments::forms::deploy_this,
    extract::LenientQuery,
    format, jobs,
    layout::{self, Layout, PageResult, redirect},
    models, registration,
};
use crate::{
    client::Client,
    protocol::view::{
        EnsembleView, ModelView, NewValidation, Paging, RoutingView, TrainedView, TrainingView, report,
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

fn link(training: &TrainingView) -> Markup {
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
    let mut by_target = BTreeMap::<_, Vec<TrainingView>>::new();
    for (_, id) in query.iter().filter(|(name, _)| name == "id").take(MAX_COMPARED) {
        let training = client.training(id).await.map_err(layout.error_page())?;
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
            (leaderboard(trainings))
        }
    };
    Ok(layout.page("Compare trainings", main))
}

/// Returns the settings that determine the held-out rows.
fn split_key(training: &TrainingView) -> impl PartialEq + use<> {
    (training.dataset, training.validation, training.seed, training.group.clone())
}

pub(super) async fn page(
    Extract(client): Extract<Client>,
    layout: Layout,
    Path(id): Path<String>,
) -> PageResult {
    let training = client.training(&id).await.map_err(layout.error_page())?;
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
        Some(best) => client.model(&best.to_string()).await.ok(),
        None => None,
    };
    let name = format::name(training.name.as_deref(), &training.id);
    Ok(layout.page(&name, render(&training, routing.as_ref(), evaluation.as_ref(), best.as_ref())))
}

fn render(
    training: &TrainingView,
    routing: Option<&RoutingView>,
    evaluation: Option<&EnsembleView>,
    best: Option<&ModelView>,
) -> Markup {
    let id = training.id.to_string();
    let finished = training.state.is_final();
    html! {
        h1 { (format::name(training.name.as_deref(), &training.id)) }
        div #live data-live[!finished] {
            p { (format::state(training.state)) " " @if !finished { (format::progress(training.progress)) " " }
                (task_name(training.task)) ", target " strong { (training.target) } ", "
                a href={ "datasets/" (training.dataset) } { (format::counted(training.features.len() as u64, "feature")) }
                ", " (validation_label(training)) ", seed " (training.seed) ", created " (format::ago(training.created_ms)) ", ID " (format::id(&training.id))
                @if let Some(ensemble) = &training.ensemble { " " (format::badge(&format!("{} ensemble", ensemble.method.name()), "idle")) } }
            @if let Some(evaluation) = evaluation { (ensemble_summary(evaluation)) }
            h2 { "Leaderboard" }
            (leaderboard(std::slice::from_ref(training)))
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

fn validation_label(training: &TrainingView) -> String {
    match training.validation {
        NewValidation::Folds(folds) => format!("{folds}-fold cross-validation (mean ± standard deviation)"),
        NewValidation::Holdout(fraction) => {
            format!("{} holdout", format::percent(fraction))
        }
    }
}

/// Renders the models of trainings that share a task and target, best first.
fn leaderboard(trainings: &[TrainingView]) -> Markup {
    let Some(first) = trainings.first() else { return html! {} };
    let task = first.task;
    let metric = first.ranked_by();
    let is_comparison = trainings.len() > 1;
    let models =
        trainings.iter().flat_map(|training| training.models.iter().map(move |model| (training, model)));
    let mut rows: Vec<_> =
        models.map(|(training, model)| (training, model, report(model.metrics.as_ref()))).collect();
    let value = |report: &Option<Report>, name: &str| report.as_ref()?.get(name);
    rows.sort_by(|(.., a), (.., b)| rank(metric, |name| value(a, name), |name| value(b, name)));
    let bounds = rows.iter().filter_map(|(.., report)| report.as_ref()?.interval.get(metric));
    let scale =
        bounds.fold([f64::INFINITY, f64::NEG_INFINITY], |[low, high], [l, h]| [low.min(*l), high.max(*h)]);
    html! {
        div.wide { table {
            thead { tr {
                th.number { "#" } @if is_comparison { th { "Training" } } th { "Model" }
                @for (_, heading) in leaderboard_columns(task) { th.number { (heading) } }
                th { (metric) " (95% CI)" } th { "Status" }
            } }
            tbody {
                @for (index, (training, model, report)) in rows.iter().enumerate() {
                    tr {
                        td.number { @if report.is_some() { (index + 1) } }
                        @if is_comparison { td { (link(training)) } }
                        td { @if model.state == State::Succeeded { a href={ "models/" (model.id) } { (model.name) } } @else { (model.name) } }
                        @for (name, _) in leaderboard_columns(task) {
                            td.number { @if let Some(report) = report { (format::metric(report, name)) } }
                        }
                        td { @if let Some(report) = report { (interval(report, metric, scale)) } }
                        td { (format::state(model.state))
                            @if model.state == State::Running { " " (format::progress(model.progress)) }
                            @if let Some(error) = &model.error { p.bad { (error) } } }
                    }
                }
            }
        } }
        @for (_, model, report) in &rows {
            @if let Some(report) = report.as_ref().filter(|report| report.sample_fraction().is_some()) {
                p.muted { (model.name) " was evaluated on " (format::evaluated_rows(report)) "." }
            }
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

/// Renders the progress of the unfinished models and the current leases.
fn progress_section(training: &TrainingView, routing: &RoutingView) -> Markup {
    html! {
        h2 { "Progress" }
        table {
            thead { tr { th { "Model" } th.number { "Round" } th.number { "Units completed" } } }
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

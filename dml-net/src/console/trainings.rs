//! Trainings: the list, and one as it moves: its models, how good they are, and who works on them.

use std::collections::BTreeMap;

use axum::extract::{Path, State as Extract};
use dml_compute::metrics::{Report, primary, rank, shown};
use dml_core::{Kind, Task, training::State};
use maud::{Markup, html};

use super::{
    extract::LenientQuery,
    format, jobs,
    layout::{self, Layout, PageResult, redirect},
    models,
};
use crate::{
    client::Client,
    protocol::view::{
        EnsembleView, ModelView, NewValidation, Paging, RoutingView, TrainedView, TrainingView, report,
    },
};

/// How many can be compared.
const COMPARED: usize = 25;

pub(super) async fn list(
    Extract(client): Extract<Client>,
    frame: Layout,
    LenientQuery(asked): LenientQuery<Paging>,
) -> PageResult {
    let page = client.trainings(&asked).await.map_err(frame.error_page())?;
    let main = html! {
        h1 { "Trainings" }
        (layout::search_form("trainings", &asked))
        div #live data-live {
            @if page.items.is_empty() {
                p.quiet { (layout::empty_list(&asked)) " Choose a " a href="datasets" { "dataset" } " and the column to predict." }
            } @else {
                form action="compare" {
                    (table(&page.items, true))
                    div.actions { button.plain { "Compare those that are ticked" } }
                }
            }
        }
        (layout::next_page_link("trainings", asked, page.next_cursor))
    };
    Ok(frame.page("Trainings", main))
}

/// Trainings, a line each; those to be compared can be ticked if the table is in a form.
pub(super) fn table(trainings: &[TrainingView], in_form: bool) -> Markup {
    html! {
        table {
            thead { tr { @if in_form { th {} } th { "name" } th { "predicts" } th { "state" } th { "best so far" } th { "begun" } } }
            tbody {
                @for training in trainings {
                    tr {
                        @if in_form { td {
                            input type="checkbox" name="id" value=(training.id)
                                aria-label={ "Compare " (format::name(training.name.as_deref(), &training.id)) };
                        } }
                        td { (link(training)) }
                        td { (training.target) " " span.quiet { "(" (task_name(training.task)) ")" } }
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

/// Trainings side by side: their models in one leaderboard for each column that they predict.
pub(super) async fn compare(
    Extract(client): Extract<Client>,
    frame: Layout,
    LenientQuery(asked): LenientQuery<Vec<(String, String)>>,
) -> PageResult {
    let mut alike = BTreeMap::<_, Vec<TrainingView>>::new();
    for (_, id) in asked.iter().filter(|(name, _)| name == "id").take(COMPARED) {
        let training = client.training(id).await.map_err(frame.error_page())?;
        alike.entry((task_name(training.task), training.target.clone())).or_default().push(training);
    }
    let main = html! {
        h1 { "Trainings side by side" }
        @if alike.is_empty() { p.quiet { "Tick some in the " a href="trainings" { "list" } " of them." } }
        @for ((task, target), trainings) in &alike {
            h2 { (task) " of " (target) }
            @if trainings.iter().any(|training| rows_of(training) != rows_of(&trainings[0])) {
                p.quiet { "Not all were judged on the same rows: small differences may be chance." }
            }
            (leaderboard(trainings))
        }
    };
    Ok(frame.page("Trainings side by side", main))
}

/// What decides which rows the models are judged on.
fn rows_of(training: &TrainingView) -> impl PartialEq + use<> {
    (training.dataset, training.validation, training.seed, training.group.clone())
}

pub(super) async fn page(
    Extract(client): Extract<Client>,
    frame: Layout,
    Path(id): Path<String>,
) -> PageResult {
    let training = client.training(&id).await.map_err(frame.error_page())?;
    let routing = match training.state.is_final() {
        true => None,
        false => client.routing(&training.id.to_string()).await.ok(),
    };
    let together = match training.ensemble {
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
    Ok(frame.page(&name, show(&training, routing.as_ref(), together.as_ref(), best.as_ref())))
}

fn show(
    training: &TrainingView,
    routing: Option<&RoutingView>,
    together: Option<&EnsembleView>,
    best: Option<&ModelView>,
) -> Markup {
    let id = training.id.to_string();
    let over = training.state.is_final();
    html! {
        h1 { (format::name(training.name.as_deref(), &training.id)) }
        div #live data-live[!over] {
            p { (format::state(training.state)) " " @if !over { (format::progress(training.progress)) " " }
                (task_name(training.task)) " of " strong { (training.target) } " from "
                a href={ "datasets/" (training.dataset) } { (format::counted(training.features.len() as u64, "column")) }
                ", " (judged(training)) ", seed " (training.seed) ", begun " (format::ago(training.created_ms)) ", id " (format::id(&training.id))
                @if let Some(ensemble) = &training.ensemble { " " (format::badge(&format!("ensemble by {}", ensemble.method.name()), "idle")) } }
            @if let Some(together) = together { (ensemble(together)) }
            h2 { "Leaderboard" }
            (leaderboard(std::slice::from_ref(training)))
            @if let Some(routing) = routing { (work(training, routing)) }
            @if let Some(best) = best {
                h2 { "The best: " a href={ "models/" (best.id) } { (best.name) } }
                (models::plots(best))
                (models::feature_importance(best))
            }
            @if !over {
                form method="post" action={ "trainings/" (id) "/cancel" } { button.plain { "Cancel what is left" } }
            }
        }
        div.actions {
            (layout::confirm_button(&format!("trainings/{id}/delete"), "Delete", "The training and its models are deleted on all nodes, under all names."))
        }
    }
}

/// How good the models are together, and which could not be had.
fn ensemble(together: &EnsembleView) -> Markup {
    let main = primary(together.task);
    html! {
        p { "Together " strong { (together.members_used) " of " (together.members_total) } " models"
            @if let Some(quality) = &together.quality {
                " have " (main) " " strong { (format::metric(quality, main)) }
                @if let Some(bounds) = crate::protocol::format::interval(quality, main) { " (95 %: " (bounds) ")" }
            } @else { " are of a quality that could not be measured" }
            "." }
        @for error in &together.errors {
            p.bad { (error.member.as_deref().unwrap_or("The measure")) ": " (error.why) }
        }
    }
}

fn judged(training: &TrainingView) -> String {
    match training.validation {
        NewValidation::Folds(folds) => format!("judged by {folds} folds (mean ± deviation)"),
        NewValidation::Holdout(part) => {
            format!("judged on {} of the rows, kept from training", format::percent(part))
        }
    }
}

/// The models of trainings that predict the same, the best first.
fn leaderboard(trainings: &[TrainingView]) -> Markup {
    let Some(first) = trainings.first() else { return html! {} };
    let (task, main, several) = (first.task, first.ranked_by(), trainings.len() > 1);
    let models =
        trainings.iter().flat_map(|training| training.models.iter().map(move |model| (training, model)));
    let mut rows: Vec<_> =
        models.map(|(training, model)| (training, model, report(model.metrics.as_ref()))).collect();
    let value = |report: &Option<Report>, name: &str| report.as_ref()?.get(name);
    rows.sort_by(|(.., a), (.., b)| rank(main, |name| value(a, name), |name| value(b, name)));
    let bounds = rows.iter().filter_map(|(.., report)| report.as_ref()?.interval.get(main));
    let scale =
        bounds.fold([f64::INFINITY, f64::NEG_INFINITY], |[low, high], [l, h]| [low.min(*l), high.max(*h)]);
    html! {
        div.wide { table {
            thead { tr {
                th.number { "#" } @if several { th { "training" } } th { "model" }
                @for (_, heading) in shown(task) { th.number { (heading) } }
                th { (main) ", 95 % interval" } th { "state" }
            } }
            tbody {
                @for (place, (training, model, report)) in rows.iter().enumerate() {
                    tr {
                        td.number { @if report.is_some() { (place + 1) } }
                        @if several { td { (link(training)) } }
                        td { @if model.state == State::Succeeded { a href={ "models/" (model.id) } { (model.name) } } @else { (model.name) } }
                        @for (name, _) in shown(task) {
                            td.number { @if let Some(report) = report { (format::metric(report, name)) } }
                        }
                        td { @if let Some(report) = report { (interval(report, main, scale)) } }
                        td { (format::state(model.state))
                            @if model.state == State::Running { " " (format::progress(model.progress)) }
                            @if let Some(error) = &model.error { p.bad { (error) } } }
                    }
                }
            }
        } }
    }
}

/// Where a metric lies with a confidence of 95 %, on a scale that all models share.
fn interval(report: &Report, name: &str, [least, greatest]: [f64; 2]) -> Markup {
    let (Some([low, high]), Some(value)) = (report.interval.get(name), report.get(name)) else {
        return html! {};
    };
    let place = |value: f64| 4.0 + (value - least) / (greatest - least).max(f64::MIN_POSITIVE) * 192.0;
    let at = |value| format!("{:.1}", place(value));
    html! {
        svg.interval viewBox="0 0 200 12" width="200" height="12" role="img"
            aria-label={ (format::number(*low)) " to " (format::number(*high)) } {
            title { (format::number(*low)) " to " (format::number(*high)) }
            line x1=(at(*low)) x2=(at(*high)) y1="6" y2="6" {}
            circle cx=(at(value)) cy="6" r="4" {}
        }
    }
}

/// Rounds and units, and who has them.
fn work(training: &TrainingView, routing: &RoutingView) -> Markup {
    html! {
        h2 { "Work under way" }
        table {
            thead { tr { th { "model" } th.number { "round" } th.number { "units of this round" } } }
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
    frame: Layout,
    Path(id): Path<String>,
) -> PageResult {
    let training = client.cancel(&id).await.map_err(frame.error_page())?;
    Ok(redirect(&frame, &format!("trainings/{}", training.id)))
}

pub(super) async fn delete(
    Extract(client): Extract<Client>,
    frame: Layout,
    Path(id): Path<String>,
) -> PageResult {
    client.delete(Kind::Training, &id).await.map_err(frame.error_page())?;
    Ok(redirect(&frame, "trainings"))
}

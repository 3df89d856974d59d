//! Study pages: the list, and a live view of a study's best trials, plots and search space.

use std::time::Duration;

use axum::{
    extract::{Path, State as Extract},
    http::header,
    response::IntoResponse,
};
use dml_compute::{plot, search::Trial};
use dml_core::{RecordKind, Value};
use maud::{Markup, html};

use super::{
    extract::LenientQuery,
    format,
    layout::{self, Layout, PageResult, redirect},
    trainings,
};
use crate::{
    client::{Client, ClientError},
    protocol::{
        problem::Problem,
        view::{NewSpace, NewValidation, Paging, StudyView},
    },
};

pub(super) async fn list(
    Extract(client): Extract<Client>,
    layout: Layout,
    LenientQuery(paging): LenientQuery<Paging>,
) -> PageResult {
    let page = client.studies(&paging).await.map_err(layout.error_page())?;
    let main = html! {
        h1 { "Studies" }
        (layout::search_form("studies", &paging))
        p.muted { "A study is a hyperparameter search. Start one from a " a href="datasets" { "dataset" } " page or with "
            code { "dml tune FILE --target COLUMN" } "." }
        div #live data-live {
            @if page.items.is_empty() { p.muted { (layout::empty_list("studies", &paging)) } } @else { (table(&page.items)) }
        }
        (layout::next_page_link("studies", paging, page.next_cursor))
    };
    Ok(layout.page("Studies", main))
}

fn table(studies: &[StudyView]) -> Markup {
    html! {
        table {
            thead { tr { th { "Name" } th { "Target" } th { "Status" } th.number { "Trials" } th { "Best score" } th { "Created" } } }
            tbody {
                @for study in studies {
                    tr {
                        td { a href={ "studies/" (study.id) } { (format::name(study.name.as_deref(), &study.id)) } }
                        td { (study.target) " " span.muted { "(" (trainings::task_name(study.task)) ")" } }
                        td { (format::state(study.state)) @if !study.state.is_final() { " " (format::progress(study.progress)) } }
                        td.number { (study.done) " of " (study.trials) }
                        td { @if let Some(score) = best_score(study) { (study.metric) " " (format::number(score)) } }
                        td { (format::ago(study.created_ms)) }
                    }
                }
            }
        }
    }
}

fn best_score(study: &StudyView) -> Option<f64> {
    study.leaders.first()?.score
}

pub(super) async fn page(
    Extract(client): Extract<Client>,
    layout: Layout,
    Path(id): Path<String>,
) -> PageResult {
    let study = client.study(&id, Duration::ZERO).await.map_err(layout.error_page())?;
    let name = format::name(study.name.as_deref(), &study.id);
    Ok(layout.page(&name, render(&study)))
}

fn render(study: &StudyView) -> Markup {
    let id = study.id.to_string();
    let finished = study.state.is_final();
    let validation = match study.validation {
        NewValidation::Folds(folds) => format!("{folds}-fold cross-validation"),
        NewValidation::Holdout(fraction) => format!("{} holdout", format::percent(fraction)),
    };
    html! {
        h1 { (format::name(study.name.as_deref(), &study.id)) }
        div #live data-live[!finished] {
            p { (format::state(study.state)) " " @if !finished { (format::progress(study.progress)) " " }
                (study.done) " of " (format::counted(study.trials.into(), "trial")) " of " (study.kinds.join(" and ")) ", strategy " (study.strategy.name())
                ", target " strong { (study.target) } ", dataset " a href={ "datasets/" (study.dataset) } { (study.dataset.short()) }
                ", " (validation) ", seed " (study.seed) ", created " (format::ago(study.created_ms)) ", ID " (format::id(&study.id)) }
            @if let Some(error) = &study.error { p.bad { (error) } }
            @if let Some(training) = study.training {
                p { "Models of the best trials: " a href={ "trainings/" (training) } { "view training" } "." }
            }
            h2 { "Best trials" }
            @if study.leaders.is_empty() { p.muted { "No completed trials yet." } } @else { (best_trials(study)) }
            @if study.failed > 0 { p.bad { (format::counted(study.failed.into(), "trial")) " failed." } }
            @if study.done > study.failed + 1 {
                h2 { "All trials" }
                p { a href={ "studies/" (id) "/plot.svg" } {
                    img.plot src={ "studies/" (id) "/plot.svg?done=" (study.done) } alt="Parallel coordinates plot of the trials, and hyperparameter importance";
                } }
            }
            h2 { "Search space" }
            table {
                thead { tr { th { "Algorithm" } th { "Hyperparameter" } th { "Values" } } }
                tbody { @for space in &study.models { (search_space_rows(space)) } }
            }
            @if !finished {
                form method="post" action={ "studies/" (id) "/cancel" } { button.secondary { "Cancel study" } }
            }
        }
        div.actions {
            a href={ "v1/studies/" (id) "/trials" } { "View all trials (JSON)" }
            (layout::confirm_button(&format!("studies/{id}/delete"), "Delete", "Delete this study and all its names from every node? The training of its best trials is kept."))
        }
    }
}

fn best_trials(study: &StudyView) -> Markup {
    html! {
        div.wide { table {
            thead { tr { th.number { "#" } th.number { "Trial" } th.number { (study.metric) } th { "Algorithm" } th { "Hyperparameters" } th.number { "Budget used" } } }
            tbody {
                @for (index, trial) in study.leaders.iter().enumerate() {
                    tr {
                        td.number { (index + 1) }
                        td.number { (trial.number) }
                        td.number { @if let Some(score) = trial.score { (format::number(score)) } }
                        td { (trial.kind) }
                        td { (params(trial)) @if let Some(error) = &trial.error { p.bad { (error) } } }
                        td.number { (format::percent(f64::from(trial.rounds) / f64::from(trial.of_rounds.max(1)))) }
                    }
                }
            }
        } }
    }
}

fn search_space_rows(space: &NewSpace) -> Markup {
    let fixed = space.params.0.iter().map(|(name, value)| (name, value.to_string()));
    let searched = space.space.iter().map(|(name, domain)| (name, domain.to_string()));
    html! {
        @for (name, values) in searched.chain(fixed) { tr { td { (space.kind) } td { code { (name) } } td { (values) } } }
    }
}

fn params(trial: &Trial) -> String {
    let format_value = |value: &Value| match value {
        Value::Float(value) => format::number(*value),
        Value::Bool(_) | Value::Int(_) | Value::Text(_) => value.to_string(),
    };
    trial
        .params
        .0
        .iter()
        .map(|(name, value)| format!("{name} {}", format_value(value)))
        .collect::<Vec<_>>()
        .join(", ")
}

pub(super) async fn plot(
    Extract(client): Extract<Client>,
    layout: Layout,
    Path(id): Path<String>,
) -> PageResult {
    let study = client.study(&id, Duration::ZERO).await.map_err(layout.error_page())?;
    let trials = client.trials(&id).await.map_err(layout.error_page())?;
    let title = format::name(study.name.as_deref(), &study.id);
    let svg = plot::draw_study(&title, &trials.metric, &trials.items, &study.importance);
    let missing = || ClientError::Problem(Problem::not_found("no plots are available for this study yet"));
    let svg = svg.ok_or_else(missing).map_err(layout.error_page())?;
    Ok(([(header::CONTENT_TYPE, "image/svg+xml")], svg).into_response())
}

pub(super) async fn cancel(
    Extract(client): Extract<Client>,
    layout: Layout,
    Path(id): Path<String>,
) -> PageResult {
    let study = client.cancel_study(&id).await.map_err(layout.error_page())?;
    Ok(redirect(&layout, &format!("studies/{}", study.id)))
}

pub(super) async fn delete(
    Extract(client): Extract<Client>,
    layout: Layout,
    Path(id): Path<String>,
) -> PageResult {
    client.delete(RecordKind::Study, &id).await.map_err(layout.error_page())?;
    Ok(redirect(&layout, "studies"))
}

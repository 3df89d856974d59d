//! Study pages: the list, and a live view of a study's best trials, plots and search space.

use std::time::Duration;

use axum::{
    extract::{Extension, Path},
    http::header,
    response::IntoResponse,
};
use dml_compute::plot;
use dml_core::RecordKind;
use dml_net_client::{Client, ClientError};
use dml_net_protocol::{
    leaderboard::{
        SELECTION_SCORES, hyperparameters, leak_warning, split_description, study_result, with_remedy,
    },
    problem::Problem,
    view::{Collection, NewSpace, Note, StudyView},
};
use maud::{Markup, html};

use crate::{
    annotations, format,
    layout::{self, Layout, PageResult, redirect},
    leak,
    list::{List, ListQuery, Row},
    trainings, upload,
};

pub(super) async fn list(
    Extension(client): Extension<Client>,
    layout: Layout,
    query: ListQuery,
) -> PageResult {
    let list = List::records(&client, &query, Collection::Studies, row).await.map_err(layout.error_page())?;
    let main = html! {
        h1 { "Studies" }
        p.muted { "A study is a hyperparameter search. Start one from a " a href="datasets" { "dataset" } " page or with "
            code { "dml tune FILE --target COLUMN" } "." }
        (list.render(html! {}))
    };
    Ok(layout.page("Studies", main))
}

/// Returns a study's row, with the scores and hyperparameters of its best trial.
fn row(study: &StudyView) -> Row {
    let name = format::name(study.name.as_deref(), &study.id);
    let mut row = Row::new(study.id.to_string(), name, format!("studies/{}", study.id))
        .status(study.state, study.progress)
        .time("Created", study.created_ms)
        .text("Target", &study.target)
        .number("Trials", study.done.into(), format!("{} of {}", study.done, study.trials));
    let metric = &study.metric;
    if let Some(score) = study.test_score {
        row = row.score(metric, metric, score, format::number(score));
    }
    if let Some(best) = study.leaders.first()
        && let Some(score) = best.score
    {
        row = row.score(&format!("selection {metric}"), metric, score, format::number(score));
        row = row.text("Best algorithm", &best.kind).params(&best.params);
    }
    row.optional(|row| {
        row.text("Task", trainings::task_name(study.task))
            .text("Strategy", study.strategy.name())
            .id(&study.id)
    })
}

pub(super) async fn page(
    Extension(client): Extension<Client>,
    layout: Layout,
    Path(id): Path<String>,
) -> PageResult {
    let mut study = client.study(&id, Duration::ZERO).await.map_err(layout.error_page())?;
    let mut awaits_result = false;
    if let Some(training) = study.training.filter(|_| study.nested && study.test_score.is_none()) {
        awaits_result =
            client.get_training(&training.to_string()).await.is_ok_and(|training| !training.state.is_final());
        if !awaits_result {
            // The training may have finished after the study was read, and this page will not be updated again.
            study = client.study(&id, Duration::ZERO).await.map_err(layout.error_page())?;
        }
    }
    let name = format::name(study.name.as_deref(), &study.id);
    let main = html! {
        h1 { (name) }
        (annotations::panel(&client, Collection::Studies, &study.id.to_string()).await)
        (render(&study, awaits_result))
    };
    Ok(layout.page(&name, main))
}

/// Renders a study. If it `awaits_result`, the trials have finished but their final training has not.
fn render(study: &StudyView, awaits_result: bool) -> Markup {
    let id = study.id.to_string();
    let finished = study.state.is_final();
    let validation = split_description(study.validation, study.time.as_deref(), study.fold_column.as_deref());
    let notes: Vec<Note> =
        study.notes.iter().map(|note| with_remedy(note, &trainings::word_remedy)).collect();
    html! {
        div #live data-live[!finished || awaits_result] {
            p { (format::state(study.state)) " " @if !finished { (format::progress(study.progress)) " " }
                (study.done) " of " (format::counted(study.trials.into(), "trial")) " of " (study.kinds.join(" and ")) ", strategy " (study.strategy.name())
                ", target " strong { (study.target) } ", dataset " a href={ "datasets/" (study.dataset) } { (study.dataset.short()) }
                ", " (validation) ", seed " (study.seed) ", created " (format::ago(study.created_ms)) ", ID " (format::id(&study.id)) }
            @if let Some(error) = &study.error { p.bad { (error) } }
            @if let Some(note) = leak_warning(&study.notes) { (leak::verdict(note, &study.target)) }
            @if let Some(result) = study_result(study) { p.answer { strong { "result: " } (result) } }
            @if awaits_result { p.muted { "The best trial is being evaluated on the reserved rows." } }
            @if let Some(training) = study.training {
                p { "Models of the best trials: " a href={ "trainings/" (training) } { "view training" } "." }
            }
            (upload::notes("Diagnostics", &notes))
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
            a.button.secondary href={ "jobs/" (id) } { "Timeline" }
            a.button.secondary href={ "v1/studies/" (id) "/trials" } { "View all trials (JSON)" }
            (layout::confirm_button(&format!("studies/{id}/delete"), "Delete", "Delete this study and all its names from every node? The training of its best trials is kept."))
        }
    }
}

fn best_trials(study: &StudyView) -> Markup {
    html! {
        div.wide { table {
            thead { tr { th.number { "#" } th.number { "Trial" } th.number { "Selection " (study.metric) } th { "Algorithm" } th { "Hyperparameters" } th.number { "Budget used" } } }
            tbody {
                @for (index, trial) in study.leaders.iter().enumerate() {
                    tr {
                        td.number { (index + 1) }
                        td.number { (trial.number) }
                        td.number { @if let Some(score) = trial.score { (format::number(score)) } }
                        td { (trial.kind) }
                        td { (hyperparameters(&trial.params).join(", ")) @if let Some(error) = &trial.error { p.bad { (error) } } }
                        td.number { (format::percent(f64::from(trial.rounds) / f64::from(trial.of_rounds.max(1)))) }
                    }
                }
            }
        } }
        p.muted { (SELECTION_SCORES) }
    }
}

fn search_space_rows(space: &NewSpace) -> Markup {
    let params = space.params.hyperparameters();
    let fixed = params.0.iter().map(|(name, value)| (name, value.to_string()));
    let searched = space.space.iter().map(|(name, domain)| (name, domain.to_string()));
    html! {
        @for (name, values) in searched.chain(fixed) { tr { td { (space.kind) } td { code { (name) } } td { (values) } } }
    }
}

pub(super) async fn plot(
    Extension(client): Extension<Client>,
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
    Extension(client): Extension<Client>,
    layout: Layout,
    Path(id): Path<String>,
) -> PageResult {
    let study = client.cancel_study(&id).await.map_err(layout.error_page())?;
    Ok(redirect(&layout, &format!("studies/{}", study.id)))
}

pub(super) async fn delete(
    Extension(client): Extension<Client>,
    layout: Layout,
    Path(id): Path<String>,
) -> PageResult {
    client.delete(RecordKind::Study, &id).await.map_err(layout.error_page())?;
    Ok(redirect(&layout, "studies"))
}

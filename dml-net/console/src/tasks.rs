//! Task pages: the list, a task's progress and output, and the form that submits one.

use std::time::Duration;

use axum::{
    Form, Router,
    extract::{Extension, Path},
};
use dml_core::ErrorCode;
use dml_net_client::Client;
use dml_net_protocol::{
    handlers::{get, post},
    literal,
    problem::Problem,
    routes::escape,
    view::{Collection, DatasetView, FileQuery, MaxFailed, NewTask, TaskState, TaskView},
};
use maud::{Markup, html};
use serde::Deserialize;

use crate::{
    annotations,
    fields::{interval_field, parse_interval},
    format,
    layout::{self, Layout, PageResult, redirect},
    list::{List, ListQuery, Row},
    names::{deployment_path, file_path, model_link},
    prediction_results, upload,
};

const FORMATS: [&str; 7] = ["csv", "xlsx", "tsv", "json", "ndjson", "parquet", "feather"];

/// The extensions of the outputs that can be previewed line by line.
const TEXT_EXTENSIONS: [&str; 3] = [".csv", ".tsv", ".ndjson"];

pub(super) fn router() -> Router {
    Router::new()
        .route("/tasks", get(list))
        .route("/tasks/{id}", get(page))
        .route("/tasks/{id}/cancel", post(cancel))
        .route("/tasks/{id}/remove", post(remove))
}

pub(super) fn task_path(id: &str) -> String {
    format!("tasks/{}", escape(id))
}

async fn list(Extension(client): Extension<Client>, layout: Layout, query: ListQuery) -> PageResult {
    let list = List::records(&client, &query, Collection::Tasks, row).await.map_err(layout.error_page())?;
    let main = html! {
        h1 { "Tasks" @if let Some(name) = query.get("deployment") { " of " a href=(deployment_path(name)) { (name) } } }
        (list.render(html! { a href="predict" { "Predict" } " a file or a dataset with a deployment." }))
    };
    Ok(layout.page("Tasks", main))
}

pub(super) fn row(task: &TaskView) -> Row {
    let deployment = html! { a href=(deployment_path(&task.deployment)) { (task.deployment) } };
    Row::new(&task.id, &task.id, task_path(&task.id))
        .decorate_name(|link| html! { code { (link) } })
        .cell("Deployment", &task.deployment, deployment)
        .cell("Model", &task.model, model_link(&task.model))
        .cell("Status", task.state.name(), status(task))
        .count("Queries", task.queries)
        .count("Failed", task.queries_failed)
        .time("Submitted", task.created_ms)
        .optional(|row| row.text("Author", &task.author))
}

fn status(task: &TaskView) -> Markup {
    let class = match task.state {
        TaskState::Waiting => "busy",
        TaskState::Success => "good",
        TaskState::Failed => "bad",
        TaskState::Ready | TaskState::Cancelled | _ => "idle",
    };
    html! {
        (format::badge(task.state.name(), class))
        @if !task.state.is_final() { " " (format::progress(task.queries_done as f64 / task.queries.max(1) as f64)) }
    }
}

/// Renders the state of the task that was submitted with a batch prediction.
pub(super) fn companion(task: &TaskView) -> Markup {
    html! {
        div #task data-live[!task.state.is_final()] {
            p { "The deployment " a href=(deployment_path(&task.deployment)) { (task.deployment) } " monitors these rows as a "
                a href=(task_path(&task.id)) { "task" } ": " (status(task)) }
            @if let Some(error) = &task.error { p.bad { (error) } }
        }
    }
}

async fn page(Extension(client): Extension<Client>, layout: Layout, Path(id): Path<String>) -> PageResult {
    let task = client.task(&id, Duration::ZERO).await.map_err(layout.error_page())?;
    let preview = preview(&client, &task).await;
    let path = task_path(&task.id);
    let is_final = task.state.is_final();
    let title = format!("Task {}", task.id);
    let main = html! {
        h1 { (title) }
        (annotations::editable(Collection::Tasks, &task.id, &task.annotations))
        div #live data-live[!is_final] {
            p { (status(&task)) " Deployment " a href=(deployment_path(&task.deployment)) { (task.deployment) }
                ", model " (model_link(&task.model)) ", submitted " (format::ago(task.created_ms)) " by " (task.author) }
            ul.summary {
                li { strong { (format::count(task.queries_done)) " of " (format::count(task.queries)) } " queries done" }
                li { strong { (format::count(task.queries_failed)) } " failed" }
                @if let Some(finished_ms) = task.finished_ms {
                    li { strong { (format::span(finished_ms.saturating_sub(task.created_ms).div_ceil(1000))) } " in total" }
                }
            }
            @if !task.workers.is_empty() { p.muted { "Running on " (task.workers.join(", ")) "." } }
            @if let Some(error) = &task.error { div.alert role="alert" { strong { "The task failed" } p.text { (error) } } }
            (upload::notes("Notes", &task.notes))
            @if !task.outputs.is_empty() { (output(&task, preview.as_ref())) }
        }
        div #controls.actions data-live[!is_final] {
            @if is_final {
                (layout::confirm_button(&format!("{path}/remove"), "Remove", "Remove this task? Its output is kept."))
            } @else {
                form method="post" action={ (path) "/cancel" } { button.secondary { "Cancel task" } }
            }
        }
    };
    Ok(layout.page(&title, main))
}

/// Renders the first rows of a task's output, unless it is binary or has been deleted.
async fn preview(client: &Client, task: &TaskView) -> Option<Markup> {
    let name = task
        .outputs
        .first()
        .filter(|name| TEXT_EXTENSIONS.iter().any(|extension| name.ends_with(extension)))?;
    let file = client.get_file(name, &FileQuery::default()).await.ok()?;
    Some(prediction_results::file_preview(file.body).await)
}

fn output(task: &TaskView, preview: Option<&Markup>) -> Markup {
    html! {
        h2 { "Output" }
        @if task.queries_failed > 0 {
            p.notice { (format::counted(task.queries_failed, "query")) " failed. The " code { "error" } " column has the reasons." }
        }
        @for name in &task.outputs {
            p.inline { a.button href={ "v1/" (file_path(name)) } download { "Download" } a href=(file_path(name)) { (name) } }
        }
        @if let Some(preview) = preview { p.muted { "The first rows:" } (preview) }
    }
}

/// Renders the form that submits a task to a deployment.
pub(super) fn form(deployment: &str, datasets: &[DatasetView]) -> Markup {
    html! {
        form #submit method="post" action={ (deployment_path(deployment)) "/tasks" } {
            fieldset {
                legend { "Submit a task" }
                div.fields {
                    label { "Dataset" select name="dataset" {
                        option value="" { "None: use files" }
                        @for dataset in datasets { option value=(dataset.id) { (format::name(dataset.name.as_deref(), &dataset.id)) } }
                    } }
                    label { "Or stored files, one per line" textarea name="files" rows="1" placeholder="new.csv, or photos/" {} }
                    label { "Columns to copy" input type="text" name="keep" placeholder="id, date"; }
                    label { "Queries that may fail" input type="text" name="max_failed" placeholder="1%"; }
                    (interval_field())
                    label { "Output format" select name="format" { @for format in FORMATS { option { (format) } } } }
                }
                p.inline { button { "Submit" } a href="files" { "Upload files" } }
            }
        }
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct TaskForm {
    dataset: String,
    files: String,
    keep: String,
    format: String,
    max_failed: String,
    interval: String,
}

pub(super) async fn submit(
    Extension(client): Extension<Client>,
    layout: Layout,
    Path(deployment): Path<String>,
    Form(form): Form<TaskForm>,
) -> PageResult {
    let unless_empty = |text: &str| Some(text.trim().to_string()).filter(|text| !text.is_empty());
    let max_failed = unless_empty(&form.max_failed).map(|text| text.parse::<MaxFailed>()).transpose();
    let max_failed =
        max_failed.map_err(|why| layout.error_page()(Problem::of(ErrorCode::BadTask, why).into()))?;
    let interval = parse_interval(&form.interval).map_err(|problem| layout.error_page()(problem.into()))?;
    let new = literal!(NewTask {
        dataset: unless_empty(&form.dataset),
        files: form.files.lines().filter_map(unless_empty).collect(),
        keep: form.keep.split(',').filter_map(unless_empty).collect(),
        format: unless_empty(&form.format),
        max_failed,
        interval,
        ..NewTask::default()
    });
    let task = client.submit_task(&deployment, &new).await.map_err(layout.error_page())?;
    Ok(redirect(&layout, &task_path(&task.id)))
}

async fn cancel(Extension(client): Extension<Client>, layout: Layout, Path(id): Path<String>) -> PageResult {
    client.cancel_task(&id).await.map_err(layout.error_page())?;
    Ok(redirect(&layout, &task_path(&id)))
}

async fn remove(Extension(client): Extension<Client>, layout: Layout, Path(id): Path<String>) -> PageResult {
    client.remove_task(&id).await.map_err(layout.error_page())?;
    Ok(redirect(&layout, "tasks"))
}

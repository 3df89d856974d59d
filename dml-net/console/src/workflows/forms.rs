//! The forms that apply, start, pause and remove workflows and that cancel, retry and rerun runs, with their handlers.

use std::{collections::BTreeMap, time::Duration};

use axum::{
    Form,
    extract::{Extension, Path},
    http::StatusCode,
    response::IntoResponse,
};
use dml_core::workflow::{Parameter, ParameterType};
use dml_net_client::Client;
use dml_net_protocol::{
    format::plain_value,
    problem::Problem,
    view::{DefinitionError, NewBackfill, NewRun, NewWorkflow, WorkflowVersionView, WorkflowView},
};
use maud::{Markup, html};
use serde::Deserialize;
use serde_json::Value;

use super::{run_path, workflow_path};
use crate::layout::{Layout, PageResult, redirect};

/// The start of the names of the fields that hold parameters.
const PARAMETER_PREFIX: &str = "param.";

const PLACEHOLDER: &str = "name = \"nightly\"\n\n[trigger]\ncron = \"0 3 * * *\"\n\n[steps.fit]\ntrain = { dataset = \"penguins\", target = \"species\" }";

/// Renders the form that applies a definition, below the errors of the previous submission.
pub(super) fn definition(source: &str, errors: &[DefinitionError]) -> Markup {
    html! {
        @if !errors.is_empty() {
            div.alert role="alert" {
                strong { "The definition was not applied" }
                @for error in errors {
                    p.text { (error) }
                    @if let Some(line) = source.lines().nth(error.line.saturating_sub(1)) { p.text { code { (line) } } }
                }
            }
        }
        form #apply method="post" action="workflows" {
            // A browser drops one line break at the start of a text area.
            textarea.source name="source" rows=(source.lines().count().clamp(8, 30)) aria-label="Definition in TOML or JSON"
                placeholder=(PLACEHOLDER) spellcheck="false" wrap="off" required { @if !source.is_empty() { "\n" (source) } }
            p { button { "Apply" } }
        }
    }
}

/// Renders the form that runs this version of the workflow at `path`.
pub(super) fn parameters(path: &str, version: &WorkflowVersionView) -> Markup {
    html! {
        form #start method="post" action={ (path) "/runs" } {
            input type="hidden" name="version" value=(version.version);
            @if version.definition.params.is_empty() { p.muted { "This workflow has no parameters." } }
            div.fields {
                @for (name, parameter) in &version.definition.params {
                    label {
                        (name) " " span.muted { (parameter.r#type.name()) }
                        (input(&format!("{PARAMETER_PREFIX}{name}"), parameter))
                        small.muted { (parameter.description) }
                    }
                }
            }
            div.actions { button { "Start run" } }
        }
    }
}

fn input(field: &str, parameter: &Parameter) -> Markup {
    let default = parameter.default.as_ref().map(plain_value);
    let kind = parameter.r#type;
    let mut choices: Vec<_> = parameter.choices.iter().map(plain_value).collect();
    if choices.is_empty() && kind == ParameterType::Boolean {
        choices = vec!["true".into(), "false".into()];
    }
    let is_number = kind == ParameterType::Integer || kind == ParameterType::Float;
    let is_date = kind == ParameterType::Date;
    let input_type = if is_number {
        "number"
    } else if is_date {
        "date"
    } else {
        "text"
    };
    html! {
        @if !choices.is_empty() {
            select name=(field) required[default.is_none()] {
                @if default.is_none() { option value="" { "Choose…" } }
                @for choice in &choices { option value=(choice) selected[Some(choice) == default.as_ref()] { (choice) } }
            }
        } @else if default.as_ref().is_some_and(|text| text.contains('\n')) {
            textarea name=(field) { "\n" (default.unwrap_or_default()) }
        } @else {
            input type=(input_type) name=(field) value=[&default] step=[(kind == ParameterType::Float).then_some("any")]
                placeholder=[(kind == ParameterType::List).then_some("[\"a\", \"b\"]")]
                required[default.is_none() || kind != ParameterType::String];
        }
    }
}

/// Renders the button that pauses or resumes a workflow, if it has triggers.
pub(super) fn pause_button(workflow: &WorkflowView) -> Markup {
    let (action, label) = if workflow.paused { ("/resume", "Resume") } else { ("/pause", "Pause") };
    html! {
        @if workflow.paused || !workflow.triggers.is_empty() {
            form method="post" action={ (workflow_path(&workflow.name)) (action) } { button.secondary { (label) } }
        }
    }
}

/// Undoes a browser's conversion of line breaks, so that an unchanged definition adds no version.
fn with_line_feeds(text: &str) -> String {
    text.replace("\r\n", "\n")
}

#[derive(Deserialize)]
pub(super) struct DefinitionForm {
    source: String,
}

pub(super) async fn apply(
    Extension(client): Extension<Client>,
    layout: Layout,
    Form(form): Form<DefinitionForm>,
) -> PageResult {
    let new = NewWorkflow::new(with_line_feeds(&form.source));
    let errors = client.check_workflow(&new).await.map_err(layout.error_page())?.errors;
    if !errors.is_empty() {
        let main = html! { h1 { "Apply a definition" } (definition(&new.source, &errors)) };
        return Ok(
            (StatusCode::UNPROCESSABLE_ENTITY, layout.page("Apply a definition", main)).into_response()
        );
    }
    let workflow = client.apply_workflow(&new).await.map_err(layout.error_page())?;
    Ok(redirect(&layout, &workflow_path(&workflow.name)))
}

pub(super) async fn start(
    Extension(client): Extension<Client>,
    layout: Layout,
    Path(name): Path<String>,
    Form(fields): Form<BTreeMap<String, String>>,
) -> PageResult {
    let mut new = NewRun::workflow(match fields.get("version") {
        Some(version) => format!("{name}@{version}"),
        None => name,
    });
    for (field, value) in &fields {
        if let Some(parameter) = field.strip_prefix(PARAMETER_PREFIX) {
            new.params.insert(parameter.into(), Value::String(with_line_feeds(value)));
        }
    }
    let run = client.start_run(&new).await.map_err(layout.error_page())?;
    Ok(redirect(&layout, &run_path(&run.summary.id)))
}

pub(super) async fn pause(
    Extension(client): Extension<Client>,
    layout: Layout,
    Path(name): Path<String>,
) -> PageResult {
    client.pause_workflow(&name).await.map_err(layout.error_page())?;
    Ok(redirect(&layout, &workflow_path(&name)))
}

pub(super) async fn resume(
    Extension(client): Extension<Client>,
    layout: Layout,
    Path(name): Path<String>,
) -> PageResult {
    client.resume_workflow(&name).await.map_err(layout.error_page())?;
    Ok(redirect(&layout, &workflow_path(&name)))
}

pub(super) async fn remove(
    Extension(client): Extension<Client>,
    layout: Layout,
    Path(name): Path<String>,
) -> PageResult {
    client.remove_workflow(&name).await.map_err(layout.error_page())?;
    Ok(redirect(&layout, "workflows"))
}

pub(super) async fn cancel(
    Extension(client): Extension<Client>,
    layout: Layout,
    Path(id): Path<String>,
) -> PageResult {
    client.cancel_run(&id).await.map_err(layout.error_page())?;
    Ok(redirect(&layout, &run_path(&id)))
}

pub(super) async fn retry(
    Extension(client): Extension<Client>,
    layout: Layout,
    Path(id): Path<String>,
) -> PageResult {
    let run = client.retry_run(&id).await.map_err(layout.error_page())?;
    Ok(redirect(&layout, &run_path(&run.summary.id)))
}

pub(super) async fn rerun(
    Extension(client): Extension<Client>,
    layout: Layout,
    Path(id): Path<String>,
) -> PageResult {
    let run = client.run(&id, Duration::ZERO).await.map_err(layout.error_page())?;
    let mut new = NewBackfill::default();
    new.from.clone_from(&run.interval_end);
    new.to = Some(run.interval_end);
    new.rerun = true;
    let backfill = client.backfill(&run.summary.workflow, &new).await.map_err(layout.error_page())?;
    let Some(rerun) = backfill.runs.first() else {
        let detail =
            "the schedule no longer has this run's time: use `dml workflow backfill --rerun` with a range";
        return Err(layout.error_page()(Problem::not_found(detail).into()));
    };
    Ok(redirect(&layout, &run_path(&rerun.id)))
}

//! Runs a single step as a workflow, for commands such as `dml dataset sql`.

use std::collections::BTreeMap;

use dml_net::view::{NewRun, Note, RunState};
use serde_json::{Value, json};

use super::watch::{self, OnInterrupt};
use crate::cli::{connect::Session, error::CliError, progress};

/// The number of runs of one command that may be active at once.
const MAX_ACTIVE_RUNS: u32 = 100;

/// The number of finished runs that are kept for each command.
const KEEP_RUNS: u32 = 10;

/// Runs one step of this `kind` with live progress, and returns its outputs. Ctrl-C cancels it.
///
/// `name` is the workflow's name, which is fixed for each command. Null fields of `arguments` are omitted, and
/// `${params.NAME}` works as in any definition. Each of `params` is declared with the type of its value. The command
/// must be listed in [`Command::step_use`](crate::cli::args::Command::step_use).
pub(crate) async fn run(
    session: &Session<'_>,
    name: &str,
    kind: &str,
    arguments: Value,
    params: BTreeMap<String, Value>,
) -> Result<BTreeMap<String, Value>, CliError> {
    let mut notes = Vec::new();
    let outputs = execute(session, name, kind, arguments, params, &mut notes).await?;
    session.console.notes(&notes);
    Ok(outputs)
}

/// Like [`run`], but puts the step's notes into `notes` instead of printing them, also if it fails.
pub(crate) async fn execute(
    session: &Session<'_>,
    name: &str,
    kind: &str,
    mut arguments: Value,
    params: BTreeMap<String, Value>,
    notes: &mut Vec<Note>,
) -> Result<BTreeMap<String, Value>, CliError> {
    if let Some(fields) = arguments.as_object_mut() {
        fields.retain(|_, value| !value.is_null());
    }
    let declarations: BTreeMap<_, _> =
        params.iter().map(|(name, value)| (name, json!({ "type": type_name(value) }))).collect();
    let definition = json!({
        "name": name,
        "max_active_runs": MAX_ACTIVE_RUNS,
        "keep_runs": KEEP_RUNS,
        "params": declarations,
        "steps": { kind: { kind: arguments } },
    });
    let source = format!("{definition:#}");
    // The user never sees the definition, so its line numbers would only confuse.
    let errors = dml_net::workflows::check(&source).errors;
    if !errors.is_empty() {
        let messages: Vec<_> = errors.into_iter().map(|error| error.message).collect();
        return Err(CliError::input(messages.join("\n")));
    }
    let mut new = NewRun::source(source);
    new.params = params;
    let started = session.client.start_run(&new).await?;

    let spinner = progress::spinner(session.console, "starting".into());
    let ended = watch::wait(session, &started, OnInterrupt::Cancel, |run| {
        if let Some(step) = run.steps.get(kind) {
            spinner.set_message(super::progress::status(step));
        }
    });
    let ended = ended.await;
    spinner.finish_and_clear();
    let watch::EndedRun { mut run, stopped_by } = ended?;
    let step = run.steps.remove(kind);
    notes.extend(step.iter().flat_map(|step| step.status.notes.clone()));
    match (step, stopped_by) {
        (Some(step), _) if run.summary.state == RunState::Succeeded => Ok(step.status.outputs),
        (_, Some(error)) => Err(error),
        (step, None) => {
            let error = step.and_then(|step| step.status.error).or(run.summary.error);
            Err(CliError::failed(
                error.unwrap_or_else(|| format!("the run {} was cancelled", run.summary.id)),
            ))
        }
    }
}

fn type_name(value: &Value) -> &'static str {
    match value {
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.is_i64() => "integer",
        Value::Number(_) => "float",
        Value::Array(_) => "list",
        Value::Null | Value::String(_) | Value::Object(_) => "string",
    }
}

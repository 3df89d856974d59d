//! `dml task`: submits, watches, lists, cancels and removes tasks.

mod inputs;
mod output;

use std::time::Duration;

use comfy_table::Cell;
use dml_net::{
    protocol::format::span,
    view::{NewTask, TaskQuery, TaskState, TaskView},
};
use serde_json::json;

use self::output::Destination;
use crate::cli::{
    args::{SubmitArgs, TaskCommand},
    atomic_file::refuse_inside,
    connect::{Session, quote},
    console::{ago, count, counted, field_list, right_aligned},
    error::CliError,
    listing, poll, progress,
};

pub(crate) async fn run(session: &Session<'_>, command: TaskCommand) -> Result<(), CliError> {
    let console = session.console;
    let client = &session.client;
    match command {
        TaskCommand::Submit(options) => submit(session, *options).await,
        TaskCommand::Ls { deployment, limit, cursor } => {
            let mut query = TaskQuery::default();
            query.deployment = deployment;
            query.limit = Some(limit.into());
            query.cursor = cursor;
            list(session, &query).await
        }
        TaskCommand::Show(task) => {
            let task = find(session, &task.id).await?;
            console.show(&task, || describe(&task))?;
            console.notes(&task.notes);
            Ok(())
        }
        TaskCommand::Watch(task) => {
            let task = wait_for_success(session, find(session, &task.id).await?).await?;
            report_success(session, &task, None).await
        }
        TaskCommand::Get { task, output } => {
            let destination = Destination::open(output.as_deref().unwrap_or("-".as_ref()))?;
            let task = wait_for_success(session, find(session, &task.id).await?).await?;
            report_success(session, &task, Some(destination)).await
        }
        TaskCommand::Cancel(task) => {
            let task = client.cancel_task(&find(session, &task.id).await?.id).await?;
            console.show(&task, || match task.state == TaskState::Cancelled {
                true => format!("cancelled the task {}", task.id),
                false => format!("the task {} had already ended: {}", task.id, task.state.name()),
            })
        }
        TaskCommand::Rm(task) => {
            let task = find(session, &task.id).await?;
            client.remove_task(&task.id).await?;
            console.show(&json!({ "removed": task.id }), || match task.outputs.first() {
                Some(output) => {
                    format!("removed the task {}; its output remains as the file {output}", task.id)
                }
                None => format!("removed the task {}", task.id),
            })
        }
    }
}

async fn submit(session: &Session<'_>, options: SubmitArgs) -> Result<(), CliError> {
    let console = session.console;
    // Validate the deployment and the output file before uploading anything.
    session.client.deployment(&options.deployment, Duration::ZERO).await?;
    options.files.iter().try_for_each(|input| refuse_inside(input, options.output.as_deref()))?;
    let destination = options.output.as_deref().map(Destination::open).transpose()?;
    let format = options.format.map(Into::into).or(destination.as_ref().and_then(Destination::format));
    if let Some((destination, format)) = destination.as_ref().zip(format) {
        destination.check_format(format)?;
    }
    let read = options.read.to_object()?;
    let predict_options = options.predict_options();
    let queries = match options.dataset {
        Some(dataset) => NewTask::dataset(dataset),
        None => NewTask::files(inputs::store(session, &options.files).await?),
    };
    let mut new = predict_options.to_task(queries);
    new.read = read;
    new.keep = options.keep;
    new.format = format.map(|format| output::extension(format).into());
    let spinner = progress::spinner(console, "submitting".into());
    let task = session.client.submit_task(&options.deployment, &new).await?;
    drop(spinner);
    console.eprint(&format!("task {}: {} for {}", task.id, counted(task.queries, "query"), task.model));
    if !options.detach {
        let task = wait_for_success(session, task).await?;
        return report_success(session, &task, destination).await;
    }
    console.notes(&task.notes);
    if session.connection.is_embedded() {
        let watch = command(session, "watch", &task);
        console.eprint(&format!(
            "note: the embedded cluster works only while a command runs, such as `{watch}`"
        ));
    }
    console.show(&task, || task.id.clone())
}

/// Returns the `dml task` command that applies `verb` to a task.
fn command(session: &Session<'_>, verb: &str, task: &TaskView) -> String {
    format!("{} task {verb} {}", session.connection.command_prefix(), quote(&task.id))
}

/// Returns the task with this ID, or the user's only task whose ID starts with it.
pub(crate) async fn find(session: &Session<'_>, id: &str) -> Result<TaskView, CliError> {
    let not_found = match session.client.task(id, Duration::ZERO).await.map_err(CliError::from) {
        Err(error) if error.is_not_found() && !id.is_empty() => error,
        found => return found,
    };
    let tasks = listing::fetch_all(async |paging| {
        let mut query = TaskQuery::default();
        query.limit = Some(1000);
        query.cursor = paging.cursor;
        session.client.tasks(&query).await
    });
    let mut matches = tasks.await?.into_iter().filter(|task| task.id.starts_with(id));
    match (matches.next(), matches.next()) {
        (Some(task), None) => Ok(task),
        (Some(first), Some(second)) => Err(CliError::usage(format!("several task IDs start with '{id}'"))
            .hint(format!("give more of the ID, such as {} or {}", first.id, second.id))),
        (None, _) => Err(not_found),
    }
}

/// Shows a task's progress until it ends, and fails unless it has succeeded.
async fn wait_for_success(session: &Session<'_>, mut task: TaskView) -> Result<TaskView, CliError> {
    if !task.state.is_final() {
        let bar = progress::task(session.console, task.queries);
        let is_done = |task: &TaskView| {
            bar.set_length(task.queries);
            bar.set_position(task.queries_done);
            bar.set_message(match task.queries_failed {
                _ if task.state == TaskState::Ready => "queued".into(),
                0 => String::new(),
                failed => format!("{} failed", count(failed)),
            });
            task.state.is_final()
        };
        let watch = command(session, "watch", &task);
        let interrupted = match session.connection.is_embedded() {
            true => format!("stopped. Resume the task with\n  {watch}"),
            false => format!("the task is still running on the cluster. Watch it again with\n  {watch}"),
        };
        let ended =
            poll::until(async |wait| session.client.task(&task.id, wait).await, is_done, interrupted).await;
        bar.finish_and_clear();
        task = ended?;
    }
    // The count of failed queries is printed later, with their reasons.
    let notes: Vec<_> = task.notes.iter().filter(|note| note.code != "failed-rows").cloned().collect();
    session.console.notes(&notes);
    match &task.error {
        _ if task.state == TaskState::Success => Ok(task),
        Some(error) => Err(CliError::failed(format!("the task {} failed: {error}", task.id))),
        None => Err(CliError::failed(format!("the task {} was cancelled, so it has no output", task.id))),
    }
}

/// Writes a finished task's output to `destination` if there is one, and reports its failed queries.
async fn report_success(
    session: &Session<'_>,
    task: &TaskView,
    destination: Option<Destination>,
) -> Result<(), CliError> {
    let console = session.console;
    let predicted = counted(task.queries.saturating_sub(task.queries_failed), "query");
    let summary = format!("predicted {predicted} with {}", task.model);
    match destination {
        Some(destination) => match destination.write(session, task).await? {
            Some(path) => console.show(task, || format!("{summary}, see {}", path.display()))?,
            None => console.eprint(&summary),
        },
        None => console.show(task, || {
            let fetch = command(session, "get", task);
            format!("{summary} into the file {}. Print it with\n  {fetch}", task.outputs.join(", "))
        })?,
    }
    console.eprint(&output::failure_report(session, task).await);
    Ok(())
}

async fn list(session: &Session<'_>, query: &TaskQuery) -> Result<(), CliError> {
    let page = session.client.tasks(query).await?;
    if page.items.is_empty() && query.deployment.is_none() {
        listing::note_other_owners(session, "add OWNER:DEPLOYMENT").await;
    }
    let deployment = query.deployment.as_deref().map_or("DEPLOYMENT".into(), quote);
    let empty = format!(
        "no tasks yet: `{} task submit {deployment} FILE…` creates one",
        session.connection.command_prefix()
    );
    let headings = ["id", "deployment", "model", "state", "queries", "done", "failed", "created"];
    listing::show_page(session.console, &page, &headings, &empty, |task| {
        vec![
            Cell::new(&task.id),
            Cell::new(&task.deployment),
            Cell::new(&task.model),
            Cell::new(task.state.name()),
            right_aligned(count(task.queries)),
            right_aligned(count(task.queries_done)),
            right_aligned(count(task.queries_failed)),
            Cell::new(ago(task.created_ms)),
        ]
    })
}

fn describe(task: &TaskView) -> String {
    let joined = |names: &[String]| (!names.is_empty()).then(|| names.join(", "));
    let mut failed = count(task.queries_failed);
    if task.queries_failed > 0 && !task.outputs.is_empty() {
        failed += "; the output's `error` column has the reasons";
    }
    let duration = |finished_ms: u64| span(finished_ms.saturating_sub(task.created_ms).div_ceil(1000));
    let fields = field_list([
        ("deployment", Some(task.deployment.clone())),
        ("model", Some(task.model.clone())),
        ("queries", Some(format!("{} of {} done", count(task.queries_done), count(task.queries)))),
        ("failed", Some(failed)),
        ("workers", joined(&task.workers)),
        ("output", joined(&task.outputs)),
        ("error", task.error.clone()),
        ("submitted", Some(format!("{} by {}", ago(task.created_ms), task.author))),
        ("ended", task.finished_ms.map(|ended| format!("after {}", duration(ended)))),
    ]);
    format!("task {}: {}\n{fields}", task.id, task.state.name())
}

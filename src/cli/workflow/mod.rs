//! `dml workflow`: checks, applies, runs, lists, pauses and removes workflows.

mod backfill;
pub(crate) mod code;
pub(crate) mod definition;
mod describe;
pub(crate) mod one_step;
mod progress;
pub(crate) mod runs;
mod watch;

use comfy_table::Cell;
use dml_net::view::{Alert, NameQuery, NewRun, NewWorkflow, WorkflowView};
use serde_json::json;

use crate::cli::{
    args::{StartArgs, WorkflowCommand},
    connect::{Session, quote},
    console::{ago, right_aligned},
    error::CliError,
    health::AlertColumn,
    listing,
};

pub(crate) async fn run(session: &Session<'_>, command: WorkflowCommand) -> Result<(), CliError> {
    let console = session.console;
    let client = &session.client;
    match command {
        WorkflowCommand::Check(options) => {
            definition::check(console, &session.connection.additions.workflows, &options.file)
        }
        WorkflowCommand::Schema => definition::print_schema(console),
        WorkflowCommand::Apply { definition, paused } => apply(session, &definition.file, paused).await,
        WorkflowCommand::Run(options) => start(session, options).await,
        WorkflowCommand::Ls(names) => list(session, &names.query()).await,
        WorkflowCommand::Show { name, source } => show(session, &name, source).await,
        WorkflowCommand::Pause(workflow) => {
            let workflow = client.pause_workflow(&workflow.name).await?;
            console.show(&workflow, || format!("paused {}; runs that have started continue", workflow.name))
        }
        WorkflowCommand::Resume(workflow) => {
            let workflow = client.resume_workflow(&workflow.name).await?;
            report_triggers(session, &[workflow], |workflow| format!("resumed {}", workflow.name))
        }
        WorkflowCommand::Backfill(options) => backfill::run(session, options).await,
        WorkflowCommand::Rm(workflow) => {
            let name = workflow.name;
            client.remove_workflow(&name).await?;
            console.show(&json!({ "removed": name }), || format!("removed the workflow {name}"))
        }
    }
}

async fn start(session: &Session<'_>, options: StartArgs) -> Result<(), CliError> {
    let StartArgs { workflow, params, wait } = options;
    let mut new = match definition::is_file(&workflow) {
        true => NewRun::source(definition::read_valid(session, &workflow).await?),
        false => NewRun::workflow(workflow),
    };
    new.params = params.values();
    runs::follow(session, session.client.start_run(&new).await?, wait.detach).await
}

async fn apply(session: &Session<'_>, file: &str, paused: bool) -> Result<(), CliError> {
    let mut workflows = Vec::new();
    for source in definition::read_all_valid(session, file).await? {
        let mut new = NewWorkflow::new(source);
        new.paused = paused;
        workflows.push(session.client.apply_workflow(&new).await?);
    }
    report_triggers(session, &workflows, |workflow| {
        format!("applied {}@{}", workflow.name, workflow.version.unwrap_or(workflow.latest_version))
    })
}

/// Prints each workflow's `outcome` with the next scheduled time, or with the reason why no trigger will fire.
fn report_triggers(
    session: &Session<'_>,
    workflows: &[WorkflowView],
    outcome: fn(&WorkflowView) -> String,
) -> Result<(), CliError> {
    let dml = session.connection.command_prefix();
    definition::show_each(session.console, workflows, &|workflow| {
        let name = quote(&workflow.name);
        let next = match workflow.next_times.first() {
            _ if workflow.paused => format!("it is paused until `{dml} workflow resume {name}`"),
            Some(time) => format!("the next run is at {time}"),
            None if workflow.triggers.is_empty() => format!("start it with `{dml} workflow run {name}`"),
            None => format!("triggers: {}", workflow.triggers.join("; ")),
        };
        let states = describe::trigger_states(session.console, workflow).map(|table| format!("\n{table}"));
        format!("{}; {next}{}", outcome(workflow), states.unwrap_or_default())
    })?;
    workflows.iter().for_each(|workflow| session.console.notes(&workflow.notes));
    if workflows.iter().any(|workflow| !workflow.triggers.is_empty()) {
        note_idle_triggers(session);
    }
    Ok(())
}

/// Says that triggers need a server, if the cluster stops with this command.
pub(crate) fn note_idle_triggers(session: &Session<'_>) {
    if session.connection.is_embedded() {
        let dml = session.connection.command_prefix();
        session.console.eprint(&format!(
            "note: schedules and other triggers need a running cluster; start one with `{dml} up`"
        ));
    }
}

async fn list(session: &Session<'_>, query: &NameQuery) -> Result<(), CliError> {
    let page = session.client.workflows(query).await?;
    listing::note_other_names(session, query, &page).await;
    let empty = match query.prefix {
        Some(_) => "no workflows match".into(),
        None => format!(
            "no workflows yet: `{} workflow apply FILE` creates one",
            session.connection.command_prefix()
        ),
    };
    let names = Vec::from_iter(page.items.iter().map(|workflow| workflow.name.as_str()));
    let alerts = AlertColumn::read(session, Alert::ON_WORKFLOWS, &names).await;
    let headings = vec!["name", "version", "state", "triggers", "next run", "running", "queued", "last run"];
    listing::show_page(session.console, &page, &alerts.headings(headings), &empty, |workflow| {
        let last_run =
            workflow.recent_runs.first().map(|run| format!("{}, {}", run.state.name(), ago(run.created_ms)));
        let cells = vec![
            Cell::new(&workflow.name),
            right_aligned(workflow.version.unwrap_or(workflow.latest_version)),
            Cell::new(workflow.status()),
            Cell::new(workflow.triggers.join("; ")),
            Cell::new(workflow.next_times.first().map_or("", String::as_str)),
            right_aligned(workflow.running),
            right_aligned(workflow.queued),
            Cell::new(last_run.unwrap_or_default()),
        ];
        alerts.row(&workflow.name, cells)
    })
}

async fn show(session: &Session<'_>, reference: &str, only_source: bool) -> Result<(), CliError> {
    let console = session.console;
    let (name, number) = match reference.rsplit_once('@') {
        Some((name, number)) => {
            let invalid =
                |_| CliError::usage(format!("'{number}' is not a version number, such as {name}@1"));
            (name, Some(number.parse().map_err(invalid)?))
        }
        None => (reference, None),
    };
    let workflow = session.client.workflow(name).await?;
    let number = number.or(workflow.version).unwrap_or(workflow.latest_version);
    let version = session.client.workflow_version(name, number).await?;
    if only_source {
        return console.show(&version, || version.source.clone());
    }
    console.notes(&workflow.notes);
    let mut document = json!(workflow);
    document["definition"] = json!(version.definition);
    console.show(&document, || describe::workflow(console, &workflow, &version))
}

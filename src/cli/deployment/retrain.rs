//! `dml deployment retrain`.

use dml_net::view::NewRetraining;

use crate::cli::{
    args::prediction_log::RetrainArgs,
    connect::{Session, quote},
    error::CliError,
    workflow::{self, code::LocalCode, definition::SEPARATOR},
};

pub(super) async fn run(session: &Session<'_>, args: RetrainArgs) -> Result<(), CliError> {
    let RetrainArgs { name, every, history, train, print, off } = args;
    let console = session.console;
    let code = train.as_deref().map(LocalCode::training_script).transpose()?;
    if let Some(code) = &code {
        code.store(session).await?;
    }
    let code = code.map(|code| code.digest);
    let new = NewRetraining { every, history, code, dry_run: print };
    let view = match off {
        true => session.client.stop_retraining(&name).await?,
        false => session.client.retrain(&name, &new).await?,
    };
    console.notes(&view.notes);
    let dml = session.connection.command_prefix();
    let quoted = quote(&name);
    console.show(&view, || {
        let workflows = view.workflows.iter();
        if print {
            let sources = workflows.map(|each| format!("{SEPARATOR}{} ---\n{}", each.name, each.source));
            return Vec::from_iter(sources).join("\n");
        }
        let names = Vec::from_iter(workflows.clone().map(|each| each.name.as_str()));
        let Some(first) = names.first() else { return format!("{name} has no workflows that retrain it") };
        let names = names.join(" and ");
        if off {
            return format!("paused {names}; runs that have started continue, and a shadow stays");
        }
        let mut lines = vec![format!("applied {names}")];
        lines.extend(workflows.map(|each| format!("{}: {}", each.name, each.description)));
        let [add, watch] = match &view.history {
            Some(file) => [
                format!("Store each export:    {dml} file put TABLE {}", quote(file)),
                format!("Live quality:         {dml} deployment quality {quoted}"),
            ],
            None => [
                format!("Keep adding outcomes: {dml} deployment outcomes {quoted} TABLE"),
                format!("Alerts and the trial: {dml} deployment show {quoted}"),
            ],
        };
        let commands = [add, watch, format!("Triggers and runs:    {dml} workflow show {}", quote(first))];
        format!("{}\n\n{}", console.wrap(&lines.join("\n")), commands.join("\n"))
    })?;
    if !print && !off {
        workflow::note_idle_triggers(session);
    }
    Ok(())
}

//! `dml status` without an argument: what needs attention in the cluster, and how many machines may fail.

use dml_net::{protocol::clock::now, transport::identity::Credentials};

use crate::{connect::Session, console::field_list, error::CliError, tolerance};

pub(crate) async fn run(session: &Session<'_>) -> Result<(), CliError> {
    let mut health = session.client.health().await?;
    // No node keeps track of administrators' certificates. A pipe cannot be read twice.
    if let Some(file) = session.connection.identity.as_deref().filter(|file| file.is_file())
        && let Credentials::Own(own) = program::identity::read(file)?
    {
        health.alerts.extend(own.validity().alert(&own.principal().name(), now().as_millis() as u64));
        health.alerts.sort_by_key(|alert| alert.severity);
    }
    let tolerance = if session.console.json { None } else { tolerance::describe(&session.client).await };
    session.console.show(&health, || {
        let mut lines: Vec<String> = health
            .alerts
            .iter()
            .map(|alert| format!("{}: {}", alert.severity.name(), alert.message))
            .collect();
        if lines.is_empty() {
            lines.push("nothing needs attention".into());
        }
        lines.extend(tolerance.map(|tolerance| format!("\n{tolerance}")));
        format!("{}\n\n{}", session.console.wrap(&lines.join("\n")), field_list(health.figures()))
    })
}

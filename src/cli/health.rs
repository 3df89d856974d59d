//! The cluster's alerts: `dml status` without an argument, and the alerts in lists.

use std::{collections::BTreeMap, time::Duration};

use comfy_table::Cell;
use dml_net::{
    ClientError,
    protocol::clock::now,
    transport::identity::Credentials,
    view::{Alert, DeploymentView, HealthView, NameQuery, QualityQuery},
};
use tokio::time::{Instant, timeout_at};

use crate::cli::{
    connect::{Session, quote},
    console::field_list,
    error::CliError,
    machine, progress, tolerance,
};

/// The time for which `dml status` waits for the quality reports of an embedded cluster, and that of other commands.
const STATUS_TIMEOUT: Duration = Duration::from_secs(15);
pub(crate) const BRIEF_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) async fn run(session: &Session<'_>) -> Result<(), CliError> {
    let mut health = read(session, STATUS_TIMEOUT).await?;
    // No node keeps track of administrators' certificates. A pipe cannot be read twice.
    if let Some(file) = session.connection.identity.as_deref().filter(|file| file.is_file())
        && let Credentials::Own(own) = program::identity::read(file)?
    {
        health.alerts.extend(own.validity().alert(&own.principal().name(), now().as_millis() as u64));
        health.alerts.sort_by_key(|alert| alert.severity);
    }
    let tolerance = if session.console.json { None } else { tolerance::describe(&session.client).await };
    let machines = if session.console.json { None } else { session.client.machines().await.ok() };
    session.console.show(&health, || {
        let mut lines = Vec::from_iter(health.alerts.iter().map(describe));
        if lines.is_empty() {
            lines.push("nothing needs attention".into());
        }
        lines.extend(tolerance.map(|tolerance| format!("\n{tolerance}")));
        let mut sections = vec![session.console.wrap(&lines.join("\n"))];
        sections.extend(machines.and_then(|machines| machine::table(session.console, &machines)));
        sections.push(field_list(health.figures()));
        sections.join("\n\n")
    })
}

pub(crate) fn describe(alert: &Alert) -> String {
    format!("{}: {}", alert.severity.name(), alert.message)
}

async fn read(session: &Session<'_>, timeout: Duration) -> Result<HealthView, ClientError> {
    let query = NameQuery { limit: Some(1000), all_owners: true, ..NameQuery::default() };
    // This also waits for the ledger of a cluster that has only just started to elect its leader.
    if session.connection.is_embedded()
        && let Ok(page) = session.client.deployments(&query).await
    {
        update_quality(session, &page.items, timeout).await;
    }
    session.client.health().await
}

/// Updates the stored quality reports, on which alerts rest. An embedded cluster stops before it could do so in the background.
pub(crate) async fn update_quality(session: &Session<'_>, deployments: &[DeploymentView], timeout: Duration) {
    let deadline = Instant::now() + timeout;
    let query = QualityQuery::default();
    for deployment in deployments.iter().filter(|each| each.log.as_ref().is_some_and(|log| log.enabled)) {
        let name = &deployment.name;
        let spinner = progress::spinner(session.console, format!("reading the log of {name}"));
        let report = timeout_at(deadline, session.client.deployment_quality(name, &query)).await;
        drop(spinner);
        if report.is_err() {
            let dml = session.connection.command_prefix();
            session.console.eprint(&format!(
                "warning: the alerts on {name} may be outdated: `{dml} deployment quality {}` updates them",
                quote(name)
            ));
        }
    }
}

/// The alerts on the rows of a list, by name. The column follows the name, and is left out if it would be empty.
pub(crate) struct AlertColumn(BTreeMap<String, String>);

impl AlertColumn {
    /// Reads the alerts of these `kinds` on the rows with these `names`.
    pub(crate) async fn read(session: &Session<'_>, kinds: &[(&str, &'static str)], names: &[&str]) -> Self {
        if names.is_empty() || session.console.json {
            return Self(BTreeMap::new());
        }
        let health = read(session, BRIEF_TIMEOUT).await.ok();
        if !health.as_ref().is_some_and(HealthView::is_complete) {
            let dml = session.connection.command_prefix();
            session.console.eprint(&format!("note: some alerts could not be read; see `{dml} status`"));
        }
        let cell = |name: &&str| Some((name.to_string(), health.as_ref()?.labels(kinds, name).join(", ")));
        Self(names.iter().filter_map(cell).filter(|(_, labels)| !labels.is_empty()).collect())
    }

    pub(crate) fn headings(&self, mut headings: Vec<&'static str>) -> Vec<&'static str> {
        if !self.0.is_empty() {
            headings.insert(1, "alerts");
        }
        headings
    }

    pub(crate) fn row(&self, name: &str, mut cells: Vec<Cell>) -> Vec<Cell> {
        if !self.0.is_empty() {
            cells.insert(1, Cell::new(self.0.get(name).map_or("", String::as_str)));
        }
        cells
    }
}

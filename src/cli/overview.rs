//! `dml ls`: the newest datasets and trainings, and the deployments, in one table.

use dml_core::training::State;
use dml_net::view::{NameQuery, Paging};
use serde_json::json;

use crate::cli::{
    connect::Session,
    console::{ago, counted},
    error::CliError,
    leaderboard, training,
};

/// Number of resources of each type.
const LIMIT: usize = 10;

pub(crate) async fn run(session: &Session<'_>) -> Result<(), CliError> {
    let Session { client, console, .. } = session;
    let newest = Paging::newest(LIMIT);
    // A stale read needs no quorum.
    let first = NameQuery { stale: true, limit: Some(LIMIT), ..NameQuery::default() };
    let (datasets, trainings, deployments) =
        tokio::try_join!(client.datasets(&newest), client.trainings(&newest), client.deployments(&first))?;

    let mut rows = Vec::new();
    for dataset in &datasets.items {
        let name = dataset.name.clone().unwrap_or_default();
        let columns = counted(dataset.columns.len() as u64, "column");
        let size = format!("{}, {columns}", counted(dataset.rows, "row"));
        rows.push(["dataset".into(), name, dataset.id.short(), size, ago(dataset.created_ms)]);
    }
    for item in &trainings.items {
        let name = item.name.clone().unwrap_or_default();
        let result = leaderboard::best_result(item).filter(|_| item.state == State::Succeeded);
        let summary = result.unwrap_or_else(|| training::state(item));
        rows.push(["training".into(), name, item.id.short(), summary, ago(item.created_ms)]);
    }
    for deployment in &deployments.items {
        let serving = deployment.serving.as_ref().map(|version| format!("serves {version}"));
        let summary = serving.unwrap_or_else(|| deployment.state.name().into());
        rows.push([
            "deployment".into(),
            deployment.name.clone(),
            String::new(),
            summary,
            ago(deployment.updated_ms),
        ]);
    }

    let dml = session.connection.command_prefix();
    if rows.is_empty() && !console.json {
        console.eprint(&format!(
            "nothing here yet: `{dml} train FILE --target COLUMN` adds a dataset and a training"
        ));
        return Ok(());
    }
    let document = json!({ "datasets": datasets, "trainings": trainings, "deployments": deployments });
    console.show(&document, || {
        let mut table = console.table(&["type", "name", "id", "summary", "updated"]).optional(&["updated"]);
        table.add_rows(rows);
        table.to_string()
    })?;
    let cursors = [
        ("dataset", &datasets.next_cursor),
        ("training", &trainings.next_cursor),
        ("deployment", &deployments.next_cursor),
    ];
    for (noun, _) in cursors.iter().filter(|(_, cursor)| cursor.is_some() && !console.json) {
        console.eprint(&format!("there are more {noun}s: see `{dml} {noun} ls`"));
    }
    Ok(())
}

//! `dml usage` and `dml quota`.

use std::collections::BTreeMap;

use comfy_table::Cell;
use dml_net::{
    protocol::space::by_size,
    view::{Quota, Space, SpaceQuery, SpaceView},
};

use crate::cli::{
    args::{QuotaCommand, UsageArgs},
    connect::Session,
    console::{Console, count, right_aligned, size},
    error::CliError,
    progress,
};

pub(crate) async fn run(session: &Session<'_>, options: UsageArgs) -> Result<(), CliError> {
    let console = session.console;
    let limit = usize::from(options.limit);
    let mut query = SpaceQuery::default();
    query.owner = options.owner;
    query.limit = Some(limit);
    let view = measure(session, &query).await?;
    console.show(&view, || {
        console.notes(&view.notes);
        let tables = [
            Some(owners(console, &view)),
            groups(console, "type", &view.types, usize::MAX),
            groups(console, "workflow", &view.workflows, limit),
            largest(console, &view),
        ];
        Vec::from_iter(tables.into_iter().flatten()).join("\n\n")
    })
}

pub(crate) async fn quota(session: &Session<'_>, command: QuotaCommand) -> Result<(), CliError> {
    let view = match command {
        QuotaCommand::Ls => measure(session, &SpaceQuery::default()).await?,
        QuotaCommand::Set { owner, storage, ledger } => {
            let mut quota = current_quota(session, &owner).await?;
            quota.storage = storage.or(quota.storage);
            quota.ledger = ledger.or(quota.ledger);
            let view = session.client.set_quota(&owner, quota).await?;
            if !session.console.json && view.owners.get(&owner).is_none_or(|space| space.used.items == 0) {
                session.console.eprint(&format!("note: '{owner}' stores nothing yet; check the name"));
            }
            view
        }
        QuotaCommand::Rm { owner } => {
            if current_quota(session, &owner).await? == Quota::default() {
                return Err(CliError::not_found(format!("'{owner}' has no quota"))
                    .hint("`dml quota ls` lists the owners"));
            }
            session.client.set_quota(&owner, Quota::default()).await?
        }
    };
    session.console.show(&view, || {
        session.console.notes(&view.notes);
        owners(session.console, &view)
    })
}

async fn current_quota(session: &Session<'_>, owner: &str) -> Result<Quota, CliError> {
    let view = measure(session, &SpaceQuery::of_owner(owner)).await?;
    Ok(view.owners.get(owner).map(|space| space.quota).unwrap_or_default())
}

async fn measure(session: &Session<'_>, query: &SpaceQuery) -> Result<SpaceView, CliError> {
    let _spinner = progress::spinner(session.console, "measuring".into());
    Ok(session.client.space(query).await?)
}

fn owners(console: &Console, view: &SpaceView) -> String {
    if view.owners.is_empty() {
        return "nothing is stored yet".into();
    }
    let mut table = console.table(&["owner", "items", "storage", "storage quota", "ledger", "ledger share"]);
    for (owner, space) in &view.owners {
        table.add_row([
            Cell::new(owner),
            right_aligned(count(space.used.items)),
            right_aligned(size(space.used.bytes)),
            right_aligned(space.quota.storage.map_or_else(|| "none".into(), size)),
            right_aligned(size(space.used.ledger_bytes)),
            right_aligned(size(space.ledger_share)),
        ]);
    }
    table.to_string()
}

fn groups(
    console: &Console,
    heading: &str,
    groups: &BTreeMap<String, Space>,
    limit: usize,
) -> Option<String> {
    let mut table = console.table(&[heading, "items", "storage", "ledger"]);
    for (name, space) in by_size(groups).into_iter().take(limit) {
        table.add_row([
            Cell::new(name),
            right_aligned(count(space.items)),
            right_aligned(size(space.bytes)),
            right_aligned(size(space.ledger_bytes)),
        ]);
    }
    match groups.len() {
        0 => None,
        all if all > limit => Some(format!("{table}\nand {} more; raise --limit to see them", all - limit)),
        _ => Some(table.to_string()),
    }
}

fn largest(console: &Console, view: &SpaceView) -> Option<String> {
    let mut table =
        console.table(&["largest", "type", "owner", "storage", "ledger", "id"]).optional(&["id", "owner"]);
    for item in &view.largest {
        table.add_row([
            Cell::new(&item.name),
            Cell::new(&item.kind),
            Cell::new(&item.owner),
            right_aligned(size(item.bytes)),
            right_aligned(size(item.ledger_bytes)),
            Cell::new(item.id.map(|id| id.short()).unwrap_or_default()),
        ]);
    }
    (!view.largest.is_empty()).then(|| table.to_string())
}

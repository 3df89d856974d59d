//! Shared implementation of the `ls` and `rm` commands.

use comfy_table::Cell;
use dml_core::{Scope, record::RecordKind};
use dml_net::{
    ClientError,
    view::{NameQuery, Page, Paging},
};
use serde::Serialize;

use crate::cli::{
    args,
    connect::{Session, quote},
    console::{Console, name_or_id},
    error::CliError,
};

/// The columns that a list drops first from a narrow terminal, in that order.
const OPTIONAL: &[&str] = &[
    "shared with",
    "digest",
    "author",
    "from",
    "owner",
    "models",
    "queued",
    "running",
    "workers",
    "scheduled for",
    "updated",
    "created",
    "target",
    "tags",
    "training",
    "trigger",
    "triggers",
];

/// Prints a page of resources, one per row.
pub(crate) fn show<T: Serialize>(
    console: &Console,
    list_args: &args::ListArgs,
    page: &Page<T>,
    headings: &[&str],
    empty_message: &str,
    row: impl Fn(&T) -> Vec<Cell>,
) -> Result<(), CliError> {
    let no_match = list_args.search.as_ref().map(|text| format!("no names contain '{text}'"));
    show_page(console, page, headings, no_match.as_deref().unwrap_or(empty_message), row)
}

/// Like [`show`], for a list that has no search.
pub(crate) fn show_page<T: Serialize>(
    console: &Console,
    page: &Page<T>,
    headings: &[&str],
    empty_message: &str,
    row: impl Fn(&T) -> Vec<Cell>,
) -> Result<(), CliError> {
    if page.items.is_empty() && !console.json {
        console.eprint(empty_message);
        return Ok(());
    }
    console.show(page, || {
        let mut table = console.table(headings).optional(OPTIONAL);
        table.add_rows(page.items.iter().map(row));
        table.to_string()
    })?;
    if let Some(cursor) = page.next_cursor.as_ref().filter(|_| !console.json) {
        console.eprint(&format!("more results are available: continue with --cursor {}", quote(cursor)));
    }
    Ok(())
}

/// Tells an administrator of a cluster with certificates that a command left out the other owners.
pub(crate) async fn note_other_owners(session: &Session<'_>, remedy: &str) {
    let is_tls = session.connection.addresses().is_some_and(|urls| urls.contains("https://"));
    if !is_tls || session.console.json {
        return;
    }
    if let Ok(user) = session.client.whoami().await
        && matches!(user.scope, Scope::Admin)
    {
        session.console.eprint(&format!("note: you act for the owner {}; for others, {remedy}", user.owner));
    }
}

/// Like [`note_other_owners`], if an unfiltered list of names is empty.
pub(crate) async fn note_other_names<T>(session: &Session<'_>, query: &NameQuery, page: &Page<T>) {
    if page.items.is_empty() && query.prefix.is_none() && !query.all_owners {
        note_other_owners(session, "add --all-owners").await;
    }
}

/// Fetches every page of a list.
pub(crate) async fn fetch_all<T>(
    mut page: impl AsyncFnMut(Paging) -> Result<Page<T>, ClientError>,
) -> Result<Vec<T>, CliError> {
    let mut items = Vec::new();
    let mut cursor = None;
    loop {
        let Page { items: more, next_cursor } = page(Paging { cursor, ..Paging::newest(100) }).await?;
        items.extend(more);
        if next_cursor.is_none() {
            return Ok(items);
        }
        cursor = next_cursor;
    }
}

/// Removes a resource, or only the given name if the resource has others.
pub(crate) async fn remove(session: &Session<'_>, kind: RecordKind, id: &str) -> Result<(), CliError> {
    let console = session.console;
    let noun = kind.name();
    let Some(kept) = session.client.delete(kind, id).await? else {
        return console.show(&serde_json::json!({ "removed": id }), || format!("removed the {noun} {id}"));
    };
    console.show(&serde_json::json!({ "removed": id, "kept": kept }), || {
        let other = name_or_id(kept.name.as_ref(), &kept.id);
        let short = kept.id.short();
        format!("removed the name {id}; the {noun} is still available as {other}. To delete it, use its ID, {short}")
    })
}

//! `dml file`: stores, fetches and lists versioned files.

use std::{
    io::{stdin, stdout},
    path::{Path, PathBuf},
};

use comfy_table::Cell;
use dml_core::ledger::{EVERYONE, Reference, Selector};
use dml_net::view::{FileQuery, FileView, NameQuery, Page};
use serde_json::json;

use crate::cli::{
    args::{FileCommand, ShareArgs},
    atomic_file::{AtomicFile, default_path},
    connect::{Session, quote},
    console::{Console, ago, counted, right_aligned, size},
    error::CliError,
    listing, transfer,
};

pub(crate) async fn run(session: &Session<'_>, command: FileCommand) -> Result<(), CliError> {
    let console = session.console;
    let client = &session.client;
    match command {
        FileCommand::Put { local, name, expect } => {
            let send = |chunks| client.upload_file(&name, chunks, expect);
            let stored = match local.as_str() {
                "-" => transfer::upload(console, "stdin", Box::new(stdin()), None, send).await?,
                path => transfer::upload_file(console, Path::new(path), send).await?,
            };
            let replicas = counted(stored.replicas.into(), "replica");
            console.show(&stored, || {
                format!("{}@{}: {}, {replicas}", stored.name, stored.version, size(stored.bytes))
            })
        }
        FileCommand::Get { name, output, stale } => get(session, &name, output, stale).await,
        FileCommand::Ls { names, node, deleted } => {
            let mut query = names.query();
            query.node = node;
            query.deleted = deleted;
            let empty = match query.prefix.is_some() || query.node.is_some() {
                true => "no files match".into(),
                false => format!(
                    "no files yet: `{} file put LOCAL NAME` stores one",
                    session.connection.command_prefix()
                ),
            };
            let page = list(session, query.clone()).await?;
            listing::note_other_names(session, &query, &page).await;
            show_files(console, &page, &empty)
        }
        FileCommand::Versions { name, page } => {
            show_files(console, &client.file_versions(&name, &page.query()).await?, "no more versions")
        }
        FileCommand::Where { name } => {
            let (name, version) = split_version(&name)?;
            let replicas = client.file_replicas(name, &FileQuery::version(version)).await?;
            console.show(&replicas, || {
                let mut table = console.table(&["node", "address", "state"]);
                for holder in &replicas.holders {
                    let state = if holder.active { "active" } else { "unreachable" };
                    table.add_row([
                        holder.node.as_str(),
                        holder.address.as_deref().unwrap_or_default(),
                        state,
                    ]);
                }
                let active = counted(
                    replicas.holders.iter().filter(|holder| holder.active).count() as u64,
                    "active replica",
                );
                format!("{}@{}: {active}\n\n{table}", replicas.name, replicas.version)
            })
        }
        FileCommand::Rm { name, expect } => {
            let deletion = client.delete_file(&name, expect).await?;
            let purge = format!("{} file purge {}", session.connection.command_prefix(), quote(&name));
            console.show(&deletion, || {
                format!(
                    "deleted {name} in version {}; its earlier versions remain until `{purge}`",
                    deletion.version
                )
            })
        }
        FileCommand::Purge { name: reference } => {
            let (name, version) = split_version(&reference)?;
            if version.is_none() && name != reference {
                return Err(CliError::usage(
                    "purge takes a version's number, or a name alone for all versions",
                ));
            }
            client.purge_file(name, version).await?;
            console.show(&json!({ "purged": name, "version": version }), || format!("purged {reference}"))
        }
        FileCommand::Share(share) => {
            let notes = client.set_reader("files", &share.name, &share.reader, !share.revoke).await?;
            console.notes(&notes);
            show_sharing(console, &share)
        }
    }
}

/// Splits `NAME[@VERSION]`. The version is `None` if it is absent or `latest`.
fn split_version(reference: &str) -> Result<(&str, Option<u64>), CliError> {
    let invalid = || {
        CliError::input(format!(
            "'{reference}' is not valid: a file's version is a number from 1, or 'latest'"
        ))
    };
    let Reference { name, selector, .. } = Reference::parse(reference).map_err(|_| invalid())?;
    match selector {
        None | Some(Selector::Latest) => Ok((name, None)),
        Some(Selector::Number(number)) => Ok((name, Some(number))),
        Some(_) => Err(invalid()),
    }
}

async fn get(
    session: &Session<'_>,
    reference: &str,
    output: Option<PathBuf>,
    stale: bool,
) -> Result<(), CliError> {
    let (name, version) = split_version(reference)?;
    let mut query = FileQuery::version(version);
    query.stale = stale;
    let download = session.client.get_file(name, &query).await?;
    let label = format!("{name}@{}", download.version);
    let expected = (download.bytes, download.digest);
    let is_default = output.is_none();
    let path = output.map_or_else(|| default_path(name.rsplit(['/', ':']).next().unwrap_or_default()), Ok)?;
    if !is_default && path.as_os_str() == "-" {
        return transfer::download(session.console, &label, download.body, expected, &mut stdout()).await;
    }
    if is_default && path.exists() {
        return Err(CliError::failed(format!("{} already exists", path.display()))
            .hint("name it with -o to overwrite it"));
    }
    let mut file = AtomicFile::replace(&path)?;
    transfer::download(session.console, &label, download.body, expected, &mut file).await?;
    file.finish()?;
    let document = json!({
        "name": name, "version": download.version, "file": path, "bytes": download.bytes, "digest": download.digest,
    });
    session.console.show(&document, || format!("{}: {label}, {}", path.display(), size(download.bytes)))
}

/// Returns a page of files. The pages of one node's files may be short, so it joins as many as fit the limit.
async fn list(session: &Session<'_>, mut query: NameQuery) -> Result<Page<FileView>, CliError> {
    let limit = query.limit.unwrap_or(usize::MAX);
    let mut page = session.client.files(&query).await?;
    while page.items.len() < limit && page.next_cursor.is_some() {
        query.cursor = page.next_cursor.take();
        query.limit = Some(limit - page.items.len());
        let next = session.client.files(&query).await?;
        page.items.extend(next.items);
        page.next_cursor = next.next_cursor;
    }
    Ok(page)
}

fn show_files(console: &Console, page: &Page<FileView>, empty_message: &str) -> Result<(), CliError> {
    let headings = ["name", "version", "size", "digest", "author", "created", "shared with"];
    listing::show_page(console, page, &headings, empty_message, |file| {
        vec![
            Cell::new(&file.name),
            right_aligned(file.version),
            right_aligned(if file.deleted { "deleted".into() } else { size(file.bytes) }),
            Cell::new(file.digest.map(|digest| digest.short()).unwrap_or_default()),
            Cell::new(&file.author),
            Cell::new(ago(file.created_ms)),
            Cell::new(file.readers.join(", ")),
        ]
    })
}

/// Reports a change of who may read a name.
pub(crate) fn show_sharing(console: &Console, share: &ShareArgs) -> Result<(), CliError> {
    let ShareArgs { name, reader, revoke } = share;
    let who = if reader == EVERYONE { "everyone" } else { reader };
    let state = if *revoke { "no longer" } else { "now" };
    console.show(&json!({ "name": name, "reader": reader, "shared": !revoke }), || {
        format!("{name} is {state} shared with {who}")
    })
}

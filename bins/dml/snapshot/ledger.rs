//! The part of a snapshot that holds versioned files and the model registry.
//!
//! ```text
//! ledger/versions.json     every version with its lineage, and each name's aliases, annotations and readers
//! ledger/content/DIGEST    the bytes of a file or a model
//! ```

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

use dml_core::{
    Digest,
    ledger::{Header, Key, Namespace, Position},
};
use dml_net::{
    Client, ClientError,
    view::{BackupItem, NameQuery},
};
use serde::{Deserialize, Serialize};

use super::{create_private_dir, versioned::read_versioned};
use crate::{
    atomic_file::{AtomicFile, save},
    connect::Session,
    console::counted,
    error::CliError,
    transfer::{self, digest_of},
};

/// The format version that is written, and the newest that can be read.
const FORMAT: u64 = 1;

#[derive(Serialize, Deserialize)]
struct VersionList {
    format: u64,
    items: Vec<BackupItem>,
}

/// Versions in the order in which they can be restored.
type Versions = BTreeMap<Position, BackupItem>;

fn by_position(items: Vec<BackupItem>) -> Versions {
    items.into_iter().map(|item| ((item.key.clone(), item.version.number), item)).collect()
}

fn list_path(directory: &Path) -> PathBuf {
    directory.join("ledger/versions.json")
}

fn content_directory(directory: &Path) -> PathBuf {
    directory.join("ledger/content")
}

fn label(item: &BackupItem) -> String {
    format!("{}@{}", item.key, item.version.number)
}

fn digest(item: &BackupItem) -> Option<Digest> {
    item.version.content.map(|content| content.digest)
}

/// Reads the versions in a snapshot. One from an earlier release has none.
fn read(directory: &Path) -> Result<Versions, CliError> {
    let list: Option<VersionList> = read_versioned(&list_path(directory), FORMAT, "versions")?;
    Ok(list.map(|list| by_position(list.items)).unwrap_or_default())
}

/// Returns the digest of each registered model in a snapshot, by `OWNER:NAME@NUMBER`.
pub(super) fn model_digests(directory: &Path) -> Result<BTreeMap<String, Digest>, CliError> {
    let models = read(directory)?.into_values().filter(|item| item.key.namespace() == Namespace::Model);
    let reference =
        |item: &BackupItem| format!("{}:{}@{}", item.key.owner(), item.key.name(), item.version.number);
    Ok(models.filter_map(|item| Some((reference(&item), digest(&item)?))).collect())
}

/// Fetches all versions that the user may back up.
async fn fetch(client: &Client, stale: bool) -> Result<Versions, ClientError> {
    let mut query = NameQuery::default();
    query.limit = Some(1000);
    query.stale = stale;
    let mut items = Vec::new();
    loop {
        let page = client.backup_items(&query).await?;
        items.extend(page.items);
        if page.next_cursor.is_none() {
            return Ok(by_position(items));
        }
        query.cursor = page.next_cursor;
    }
}

/// The outcome of saving the cluster's versions.
#[derive(Default)]
pub(super) struct SavedVersions {
    pub(super) count: u64,
    /// The owners whose names were removed from the snapshot if the cluster lacks them.
    pub(super) pruned_owners: BTreeSet<String>,
}

/// Adds the cluster's versions to a snapshot. With `prune`, removes those that the cluster no longer has from the list.
/// Content is never removed.
pub(super) async fn create(
    session: &Session<'_>,
    directory: &Path,
    prune: bool,
) -> Result<SavedVersions, CliError> {
    let client = &session.client;
    let (mut versions, is_stale) = match fetch(client, false).await {
        // The nodes are of a version without a ledger.
        Err(ClientError::Problem(problem))
            if problem.status == 404 || problem.code == "upgrade-incomplete" =>
        {
            return Ok(SavedVersions::default());
        }
        Err(ClientError::Problem(problem)) if problem.status == 503 => {
            session.console.eprint("note: no majority of the db nodes responded, so the latest files, registered models and deployments may be missing");
            (fetch(client, true).await?, true)
        }
        versions => (versions?, false),
    };
    let earlier = read(directory)?;
    if versions.is_empty() && earlier.is_empty() {
        return Ok(SavedVersions::default());
    }
    let contents = content_directory(directory);
    create_private_dir(&contents).map_err(|error| CliError::file(&contents, &error))?;
    let mut saved = BTreeSet::new();
    let mut failures = BTreeMap::new();
    for (position, item) in &versions {
        if let Err(error) = save_content(session, item, &contents, is_stale, &mut saved).await {
            // One unreadable version must not keep the others out of the snapshot, but a lost cluster ends it.
            client.ledger().await?;
            failures.insert(position.clone(), error);
        }
    }
    if !failures.is_empty() {
        let remaining = fetch(client, is_stale).await?;
        // A version that has been purged in the meantime is no failure.
        versions.retain(|position, _| !failures.contains_key(position) || remaining.contains_key(position));
        failures.retain(|position, _| remaining.contains_key(position));
    }
    let count = versions.len() as u64;
    let diverged = diverged_names(&versions, &earlier);
    if let Some(example) = diverged.first() {
        let list = fs::read(list_path(directory))?;
        let archive = directory.join(format!("ledger/versions-{}.json", Digest::of(&list).short()));
        save(&archive, &list)?;
        session.console.eprint(&format!(
            "note: the cluster has a new history for {}, such as {example}; the earlier list of versions is now {}",
            counted(diverged.len() as u64, "name"),
            archive.display()
        ));
    }
    // Only an administrator sees all owners, so an owner without any name here may still have some.
    let owners = versions.keys().map(|(key, _)| key.owner().into());
    let pruned_owners: BTreeSet<String> = if prune && !is_stale { owners.collect() } else { BTreeSet::new() };
    let is_pruned = |key: &Key| pruned_owners.contains(key.owner());
    keep_missing(&mut versions, earlier, |key| !diverged.contains(key) && !is_pruned(key));
    if versions.len() as u64 > count {
        let kept = counted(versions.len() as u64 - count, "version");
        let remedy = if prune { "" } else { "; use --prune to remove them" };
        session.console.eprint(&format!(
            "note: kept {kept} of files and registered models that this cluster does not list{remedy}"
        ));
    }
    let list = VersionList { format: FORMAT, items: versions.into_values().collect() };
    save(&list_path(directory), &serde_json::to_vec(&list).expect("versions have string keys"))?;
    for ((key, number), error) in &failures {
        session.console.eprint(&format!("skipped {key}@{number}: {}", error.message()));
    }
    match failures.len() as u64 {
        0 => Ok(SavedVersions { count, pruned_owners }),
        failed => {
            Err(CliError::failed(format!("the snapshot lacks the content of {}", counted(failed, "version")))
                .hint("everything else was saved; check `dml cluster`, and take the snapshot again"))
        }
    }
}

/// Returns the names whose versions in `current` do not continue those in `earlier`, as after a purge or the loss of the
/// cluster. Merging the two would mix their histories.
fn diverged_names(current: &Versions, earlier: &Versions) -> BTreeSet<Key> {
    let has_diverged = |(position, old): &(&Position, &BackupItem)| {
        let nearest = current.range(..=*position).next_back().filter(|(_, new)| new.key == old.key);
        nearest.is_some_and(|(at, new)| match at == *position {
            true => digest(new) != digest(old),
            false => new.version.created_ms > old.version.created_ms,
        })
    };
    earlier.iter().filter(has_diverged).map(|(_, item)| item.key.clone()).collect()
}

/// Downloads a version's content, unless an intact copy exists.
async fn save_content(
    session: &Session<'_>,
    item: &BackupItem,
    contents: &Path,
    stale: bool,
    saved: &mut BTreeSet<Digest>,
) -> Result<(), CliError> {
    let Some(content) = item.version.content.filter(|content| !saved.contains(&content.digest)) else {
        return Ok(());
    };
    let path = contents.join(content.digest.to_string());
    if digest_of(&path).ok() != Some(content.digest) {
        let body = session.client.backup_content(item, stale).await?;
        let mut file = AtomicFile::create(&path)?;
        transfer::download(session.console, &label(item), body, (content.bytes, content.digest), &mut file)
            .await?;
        file.finish()?;
    }
    saved.insert(content.digest);
    Ok(())
}

/// Adds the versions of an earlier snapshot that the cluster lacks, because it may have lost them.
fn keep_missing(versions: &mut Versions, earlier: Versions, should_keep: impl Fn(&Key) -> bool) {
    let current: BTreeSet<Key> = versions.keys().map(|(key, _)| key.clone()).collect();
    for (position, mut item) in earlier.into_iter().filter(|((key, _), _)| should_keep(key)) {
        // A name's header is restored from its newest version, and the current header takes precedence.
        item.is_newest &= !current.contains(&item.key);
        versions.entry(position).or_insert(item);
    }
}

/// The outcome of restoring a snapshot's versions.
#[derive(Default)]
pub(super) struct RestoredVersions {
    /// The number of versions that the cluster now has.
    pub(super) count: u64,
    /// The versions that could not be restored.
    pub(super) failed: Vec<String>,
}

/// Restores the versions that the cluster lacks, with their numbers, authors and times.
pub(super) async fn restore(session: &Session<'_>, directory: &Path) -> Result<RestoredVersions, CliError> {
    let mut restored = RestoredVersions::default();
    let versions = read(directory)?;
    if versions.is_empty() {
        return Ok(restored);
    }
    let existing = fetch(&session.client, false).await?;
    let diverged = diverged_names(&existing, &versions);
    let newest = versions.values().filter(|item| item.is_newest);
    let headers: BTreeMap<&Key, &Header> = newest.map(|item| (&item.key, &item.header)).collect();
    for (position, item) in &versions {
        let result = if diverged.contains(&item.key) {
            Err(CliError::failed("the cluster has other versions under this name: purge it first"))
        } else if existing.contains_key(position) {
            Ok(())
        } else {
            let mut item = item.clone();
            // Only the newest version has the history of the aliases.
            if let Some(&header) = headers.get(&item.key) {
                item.header = header.clone();
            }
            restore_version(session, item, &content_directory(directory)).await
        };
        match result {
            Ok(()) => restored.count += 1,
            Err(error) if error.is_fatal() => return Err(error),
            Err(error) => {
                session.console.eprint(&format!("skipped {}: {}", label(item), error.message()));
                restored.failed.push(label(item));
            }
        }
    }
    Ok(restored)
}

async fn restore_version(
    session: &Session<'_>,
    mut item: BackupItem,
    contents: &Path,
) -> Result<(), CliError> {
    if let Some(digest) = digest(&item) {
        let send = async |chunks| session.client.restore_content(&item.key, chunks).await;
        let content =
            transfer::upload_file(session.console, &contents.join(digest.to_string()), send).await?;
        if content.digest != digest {
            return Err(CliError::input("its file does not match the recorded digest"));
        }
        item.version.content = Some(content);
    }
    session.client.restore_item(&item).await?;
    Ok(())
}

//! The snapshots that one place has held, and the rule for which of them is the current one.
//!
//! All of them share their files, so an earlier snapshot is only an index in `earlier/`.

use std::collections::BTreeSet;

use axum::body::Bytes;
use dml_core::{
    Digest, RecordKind,
    ledger::{Actor, DEFAULT_OWNER, Key, Namespace, SavedState},
};
use dml_net_protocol::format::{counted, exact_time};
use serde::Serialize;

use super::{
    index::{INDEX, Index, is_credential, needs_admin},
    report::{Counts, SnapshotError},
    retain::Retention,
    store::Store,
};

pub(super) const EARLIER: &str = "earlier";

/// The start of the name of a snapshot that never was the current one.
const ASIDE: &str = "aside-";

/// The part that a snapshot plays in its place.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum SnapshotState {
    /// The one that a restore uses by default.
    Current,
    /// A later one has replaced it.
    Earlier,
    /// It has omissions.
    Incomplete,
    /// It is of another cluster, and did not replace the current one.
    Foreign,
}

/// One of the snapshots in a place.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct SnapshotSummary {
    /// The time at which it began, in milliseconds since the Unix epoch.
    pub created_ms: u64,
    /// Its part in the place.
    pub state: SnapshotState,
    /// The number of datasets.
    pub datasets: u64,
    /// The number of trainings.
    pub trainings: u64,
    /// The number of versions of files and registered models.
    pub versions: u64,
    /// The number of deployments.
    pub deployments: u64,
    /// The number of applied workflows.
    pub workflows: u64,
}

/// A snapshot in the history.
pub(super) struct Saved {
    /// Its name in [`EARLIER`], unless it is the current one.
    pub(super) name: Option<String>,
    sequence: u64,
    pub(super) summary: SnapshotSummary,
}

impl Saved {
    fn new(name: Option<String>, index: &Index) -> Self {
        let state = match &name {
            _ if !index.omissions.is_empty() => SnapshotState::Incomplete,
            None => SnapshotState::Current,
            Some(name) if name.starts_with(ASIDE) => SnapshotState::Foreign,
            Some(_) => SnapshotState::Earlier,
        };
        let count = |kind| index.resources.iter().filter(|resource| resource.kind == kind).count() as u64;
        let mut items = Counts::default();
        index.ledger.iter().for_each(|item| items.add_item(&item.state));
        let summary = SnapshotSummary {
            created_ms: index.created_ms,
            state,
            datasets: count(RecordKind::Dataset),
            trainings: count(RecordKind::Training),
            versions: items.versions,
            deployments: items.deployments,
            workflows: items.workflows,
        };
        Self { name, sequence: index.sequence, summary }
    }

    fn is_aside(&self) -> bool {
        self.name.as_ref().is_some_and(|name| name.starts_with(ASIDE))
    }

    /// Returns `true` if it is complete, and is or has been the current one.
    pub(super) fn is_good(&self) -> bool {
        matches!(self.summary.state, SnapshotState::Current | SnapshotState::Earlier)
    }

    pub(super) async fn index(&self, store: &Store) -> Result<Index, SnapshotError> {
        let path = path(self.name.as_deref());
        read_index(store, &path)
            .await?
            .ok_or_else(|| SnapshotError::damaged(store.locate(&path), "is missing"))
    }
}

fn path(name: Option<&str>) -> String {
    name.map_or(INDEX.into(), |name| format!("{EARLIER}/{name}"))
}

async fn read_index(store: &Store, path: &str) -> Result<Option<Index>, SnapshotError> {
    store.read(path).await?.map(|bytes| Index::decode(&store.locate(path), &bytes)).transpose()
}

/// Returns the snapshots whose index is intact, newest first.
pub(super) async fn list(store: &Store) -> Result<Vec<Saved>, SnapshotError> {
    let earlier = store.list(EARLIER).await?.into_iter().map(|entry| Some(entry.name));
    let names = Vec::from_iter(earlier.chain([None]));
    read_all(store, names).await
}

async fn read_all(store: &Store, names: Vec<Option<String>>) -> Result<Vec<Saved>, SnapshotError> {
    let mut all = Vec::new();
    let total = names.len();
    for (done, name) in names.into_iter().enumerate() {
        store.progress("reading the history", done + 1, total);
        match read_index(store, &path(name.as_deref())).await {
            Err(SnapshotError::Damaged(_)) => {}
            index => all.extend(index?.map(|index| Saved::new(name, &index))),
        }
    }
    // The current one is the latest that was not set aside, even if an earlier release or a person has put it there.
    let latest = all.iter().filter(|saved| !saved.is_aside()).map(|saved| saved.sequence).max().unwrap_or(0);
    all.iter_mut().filter(|saved| saved.name.is_none()).for_each(|current| current.sequence = latest);
    all.sort_by_key(|saved| (saved.sequence, saved.name.is_none(), saved.summary.created_ms));
    all.reverse();
    Ok(all)
}

/// Returns the snapshot of exactly this time, or else the last good one before it.
pub(super) async fn find(store: &Store, time_ms: u64) -> Result<Index, SnapshotError> {
    let all = list(store).await?;
    let exact = all.iter().find(|saved| saved.summary.created_ms == time_ms);
    let found =
        exact.or_else(|| all.iter().find(|saved| saved.is_good() && saved.summary.created_ms < time_ms));
    let missing =
        || SnapshotError::NotFound(format!("{} from {} or earlier", store.locate(""), exact_time(time_ms)));
    found.ok_or_else(missing)?.index(store).await
}

/// Returns a note on the snapshots that were taken after the current one and did not replace it.
pub(super) async fn note_later(store: &Store, current: &Index) -> Result<Option<String>, SnapshotError> {
    let names = store.list(EARLIER).await?.into_iter().map(|entry| entry.name);
    let mut later = read_all(store, names.filter(|name| name.starts_with(ASIDE)).map(Some).collect()).await?;
    later.retain(|saved| saved.sequence > current.sequence);
    Ok((!later.is_empty()).then(|| {
        format!(
            "this is the snapshot of {}; {} in {} did not replace it, being incomplete or of another cluster: see \
             `dml snapshot --list`",
            exact_time(current.created_ms),
            counted(later.len() as u64, "later snapshot"),
            store.locate("earlier/"),
        )
    }))
}

/// The current snapshot, as a new one finds it.
pub(super) struct Previous {
    pub(super) file: Option<Bytes>,
    /// If the file is missing or damaged, the last good snapshot takes its place.
    pub(super) index: Option<Index>,
    pub(super) sequence: u64,
}

impl Previous {
    pub(super) async fn read(store: &Store) -> Result<Self, SnapshotError> {
        let file = store.read(INDEX).await?;
        let index = match file.as_ref().map(|bytes| Index::decode(&store.locate(INDEX), bytes)) {
            Some(Err(SnapshotError::Damaged(_))) => None,
            index => index.transpose()?,
        };
        let Some(index) = index else {
            let all = list(store).await?;
            let sequence = all.first().map_or(0, |latest| latest.sequence);
            let Some(good) = all.iter().find(|saved| saved.is_good()) else {
                return Ok(Self { file, index, sequence });
            };
            return Ok(Self { file, index: Some(good.index(store).await?), sequence });
        };
        // An earlier release writes no sequence, and a person may have copied an old index.
        let mut archives = store.list(EARLIER).await?;
        archives.retain(|entry| !entry.name.starts_with(ASIDE));
        archives.sort_by_key(|entry| std::cmp::Reverse(entry.modified));
        let recent =
            read_all(store, archives.into_iter().take(2).map(|entry| Some(entry.name)).collect()).await?;
        let sequence = recent.iter().map(|saved| saved.sequence).fold(index.sequence, u64::max);
        Ok(Self { file, index: Some(index), sequence })
    }
}

/// Keeps the index that `successor` is about to replace, and returns its location.
pub(super) async fn archive(store: &Store, file: Bytes, successor: &Index) -> Result<String, SnapshotError> {
    let path = format!("{EARLIER}/before-{}.json", successor.created_ms);
    store.write(&path, file).await?;
    Ok(store.locate(&path))
}

/// The reason why a new snapshot must not replace the current one.
pub(super) enum Obstacle {
    Incomplete,
    Foreign,
}

/// Stores a snapshot beside the current one, and returns a note on that.
pub(super) async fn set_aside(
    store: &Store,
    index: Index,
    current: &Index,
    obstacle: Obstacle,
) -> Result<String, SnapshotError> {
    let path = format!("{EARLIER}/{ASIDE}{}.json", index.created_ms);
    store.write(&path, index.encode()).await?;
    let place = format!(
        "does not replace the one of {}, and is kept as {}",
        exact_time(current.created_ms),
        store.locate(&path)
    );
    match obstacle {
        Obstacle::Incomplete => Ok(format!("this incomplete snapshot {place}")),
        Obstacle::Foreign => {
            adopt_data(store, index, current.clone()).await?;
            Ok(format!(
                "this snapshot is of another cluster, so it {place} instead. If the cluster replaces a lost one, restore all of that first. \
                 If you have, and have deleted something since, add --take-over. Otherwise choose another place"
            ))
        }
    }
}

/// Adds another cluster's data to the current snapshot, which loses nothing and gains nothing that acts.
async fn adopt_data(store: &Store, mut foreign: Index, mut current: Index) -> Result<(), SnapshotError> {
    // A private resource would make a restore isolate its cluster.
    let is_isolated = current.resources.iter().any(|resource| resource.owner().is_some());
    foreign
        .resources
        .retain(|resource| !is_credential(resource.kind) && (is_isolated || resource.owner().is_none()));
    let own = data(&current, &admin());
    let kept = current.kept;
    Retention { actor: &admin(), prunes: false, is_complete: true }.apply(
        foreign,
        &mut current,
        &mut Vec::new(),
    );
    if current.kept == 0 {
        return Ok(());
    }
    current.kept += kept;
    current.adopted.extend(&data(&current, &admin()) - &own);
    store.write(INDEX, current.encode()).await
}

fn admin() -> Actor {
    Actor::new(DEFAULT_OWNER, "", true)
}

/// Returns `true` if a snapshot is neither of the cluster of an earlier one, nor of one into which that was restored so
/// completely that replacing it loses nothing.
pub(super) fn is_foreign(index: &Index, earlier: &Index, actor: &Actor, prunes: bool) -> bool {
    if !earlier.db_nodes.is_disjoint(&index.db_nodes) {
        return false;
    }
    let expected = &data(earlier, actor) - &earlier.adopted;
    let missing = expected.difference(&data(index, actor)).count();
    missing > 0 && (prunes || 2 * missing >= expected.len())
        || !services(earlier, actor).is_subset(&services(index, actor))
}

/// Returns `true` if a snapshot has items that `actor` cannot save.
pub(super) fn has_other_owners(index: &Index, actor: &Actor) -> bool {
    data(index, actor) != data(index, &admin()) || services(index, actor) != services(index, &admin())
}

/// Identifies the resources and versions that `actor` can save. A restore keeps their times, and creating them anew does not.
fn data(index: &Index, actor: &Actor) -> BTreeSet<Digest> {
    let mut all = BTreeSet::new();
    for resource in index.resources.iter().filter(|resource| !is_credential(resource.kind)) {
        let is_own = !needs_admin(resource.kind) && resource.owner().is_none_or(|owner| owner == actor.owner);
        if actor.is_admin || is_own {
            all.insert(Digest::of_value(&(resource.id, resource.names.created_ms())));
        }
    }
    for item in index.ledger.iter().filter(|item| actor.may_write(&item.key)) {
        if let SavedState::Versions(_, versions) = &item.state {
            all.extend(versions.iter().map(|version| Digest::of_value(&(&item.key, version.created_ms))));
        }
    }
    all
}

/// Returns the deployments and workflows that `actor` can save.
fn services<'a>(index: &'a Index, actor: &Actor) -> BTreeSet<&'a Key> {
    let keys = index.ledger.iter().map(|item| &item.key).filter(|key| actor.may_write(key));
    keys.filter(|key| matches!(key.namespace(), Namespace::Deployment | Namespace::Workflow)).collect()
}

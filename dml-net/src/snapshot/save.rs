//! Saves a running cluster.
//!
//! The ledger is saved at one point in its log. The resources follow, each before those that it depends on, so whatever a
//! saved item refers to existed by the time that its type was listed.

use std::{collections::BTreeMap, sync::atomic::Ordering::Relaxed};

use dml_core::{
    Digest, RecordKind,
    ledger::{Actor, Key},
};
use dml_net_client::Client;
use dml_net_protocol::{
    backup::{LedgerExport, SavedResource},
    clock::now,
    view::Role,
};
use futures_util::{StreamExt, stream};

use super::{
    SaveOptions,
    cleanup::{self, Marker},
    files::{blob_files, records_path},
    format_1,
    history::{self, Obstacle, Previous, is_foreign},
    index::{INDEX, Index, IndexedResource, KINDS, describe, label, needs_admin},
    report::{Report, SnapshotError, found, of_this_release},
    retain::Retention,
    store::{CONCURRENCY, Store},
};
use crate::api::DB_NODE_EXPIRY;

/// The number of times that the ledger is read, if content keeps disappearing before it is saved.
const MAX_LEDGER_READS: u32 = 10;

struct Saving<'a> {
    store: &'a Store,
    client: &'a Client,
    index: Index,
    report: Report,
    /// Set if the ledger was read without a majority.
    is_stale: bool,
}

pub(super) async fn run(
    store: &Store,
    client: &Client,
    options: SaveOptions,
) -> Result<Report, SnapshotError> {
    let marker = Marker::of_save(store).await?;
    let result = save(store, client, options, &marker).await;
    marker.remove().await;
    result
}

async fn save(
    store: &Store,
    client: &Client,
    options: SaveOptions,
    marker: &Marker<'_>,
) -> Result<Report, SnapshotError> {
    let index = Index { created_ms: now().as_millis() as u64, ..Index::default() };
    let mut saving = Saving { store, client, index, report: Report::default(), is_stale: false };
    // A snapshot of a later version must be refused before anything is transferred.
    Previous::read(store).await?;
    let actor = saving.save_ledger().await?;
    for kind in KINDS.into_iter().rev() {
        if actor.is_admin || !needs_admin(kind) {
            saving.save_resources(kind).await?;
        }
    }
    let Saving { mut index, mut report, is_stale, .. } = saving;
    // The cluster may then have more than it has shown.
    let is_partial = is_stale || !report.silent_db_nodes.is_empty();
    index.segments.save(store, client, &actor, &mut report).await?;
    index.omissions.clone_from(&report.omissions);
    report.notes.extend(general_notes(store, &actor, &report.silent_db_nodes));

    let previous = Previous::read(store).await?;
    index.sequence = previous.sequence + 1;
    let is_complete = report.omissions.is_empty();
    let wants_pruning = options.prune || options.keep.is_some();
    if let Some(earlier) = &previous.index {
        let obstacle = match earlier.omissions.is_empty() && !is_complete {
            true => Some(Obstacle::Incomplete),
            false => (!options.take_over && is_foreign(&index, earlier, &actor, wants_pruning))
                .then_some(Obstacle::Foreign),
        };
        if let Some(obstacle) = obstacle {
            report.notes.push(history::set_aside(store, index, earlier, obstacle).await?);
            return Ok(report);
        }
    }
    let prunes = wants_pruning && !is_partial && is_complete;
    report.notes.extend(
        (wants_pruning && !prunes)
            .then(|| "nothing was pruned, because the cluster may have more than it has shown".into()),
    );
    let has_dropped = previous.index.is_none_or(|earlier| {
        if !(prunes && index.segments.covers(&earlier.segments)) {
            let is_same_cluster = !earlier.db_nodes.is_disjoint(&index.db_nodes);
            index.segments.inherit(&earlier.segments, is_same_cluster, is_complete && !is_partial);
        }
        // One owner cannot tell whether the others' items have reached a new cluster.
        if earlier.db_nodes.is_disjoint(&index.db_nodes) && history::has_other_owners(&earlier, &actor) {
            index.db_nodes.clone_from(&earlier.db_nodes);
        }
        Retention { actor: &actor, prunes, is_complete }.apply(earlier, &mut index, &mut report.notes)
    });
    if let Some(bytes) = previous.file {
        let archive = history::archive(store, bytes, &index).await?;
        if has_dropped && options.keep.is_none() {
            report.notes.push(format!(
                "the previous snapshot has items that this one lacks, so its index is kept as {archive}"
            ));
        }
    }
    store.write(INDEX, index.encode()).await?;
    report.notes.extend(format_1::set_aside(store).await?);
    if actor.is_admin
        && is_complete
        && let Err(error) = client.record_snapshot().await
    {
        report
            .notes
            .push(format!("the snapshot is complete, but the cluster may alert that it is missing: {error}"));
    }
    if let Some(count) = options.keep.filter(|_| is_complete && !is_stale) {
        report.notes.extend(cleanup::keep_last(store, count, marker).await?);
    }
    Ok(report)
}

fn general_notes(store: &Store, actor: &Actor, silent_db_nodes: &[String]) -> Vec<String> {
    let mut notes = Vec::new();
    if !silent_db_nodes.is_empty() {
        notes.push(format!("these db nodes are unreachable: {}", silent_db_nodes.join(", ")));
    }
    if !actor.is_admin {
        let note = "the audit trail, tokens, batch predictions and the names of other owners were not saved, which needs an \
                    administrator";
        notes.push(note.into());
    }
    if store.has_lifecycle_rule.swap(false, Relaxed) {
        let note = "a lifecycle rule of this bucket expires or archives files that snapshots share. Those that the cluster \
                    still has are written again, but the others will be lost: remove the rule, and use --keep";
        notes.push(note.into());
    }
    notes
}

/// Saves a resource or content, unless it has been deleted. Returns it with the digest of its records.
pub(super) async fn save_records(
    store: &Store,
    client: &Client,
    id: Digest,
    key: Option<&Key>,
) -> Result<Option<(SavedResource, Digest)>, SnapshotError> {
    let Some(mut resource) = found(client.export_records(id, key).await)? else { return Ok(None) };
    for file in blob_files(&resource) {
        if store.has(&file.path, file.digest).await? {
            continue;
        }
        match client.export_blob(file.record, key, file.digest, file.is_chunk).await {
            Ok(bytes) => store.write(&file.path, bytes).await?,
            Err(error) => {
                return found(client.export_records(id, key).await)?.map_or(Ok(None), |_| Err(error.into()));
            }
        }
    }
    let owner = resource.root.names.owner_only();
    let names = std::mem::replace(&mut resource.root.names, owner);
    let json = serde_json::to_vec(&resource).expect("records have string keys");
    resource.root.names = names;
    let digest = Digest::of(&json);
    if !store.has(&records_path(digest), digest).await? {
        store.write(&records_path(digest), json.into()).await?;
    }
    Ok(Some((resource, digest)))
}

impl Saving<'_> {
    /// Records that one item could not be saved. That must not keep the others out, unless the whole cluster is down.
    async fn omit(&mut self, kind: &str, name: String, error: SnapshotError) -> Result<(), SnapshotError> {
        if !error.is_outage() {
            return self.report.tolerate::<()>(kind, name, Err(error)).map(drop);
        }
        self.client.ledger().await?;
        self.report.omit(kind, name, error);
        Ok(())
    }

    async fn read_ledger(&mut self) -> Result<LedgerExport, SnapshotError> {
        let export = match found(self.client.export_ledger(false).await) {
            Err(error) if error.is_outage() => {
                if !std::mem::replace(&mut self.is_stale, true) {
                    let note = "no majority of the db nodes responded, so the latest changes to files, registered models, \
                                deployments and workflows may be missing";
                    self.report.notes.push(note.into());
                }
                let export = self.client.export_ledger(true).await?;
                if export.items.is_empty() {
                    let reason = "the db node that responded has no copy of it; start a majority of them";
                    self.report.omit("ledger", "of the cluster", reason);
                }
                Some(export)
            }
            export => export?,
        };
        of_this_release(export)
    }

    /// Saves the ledger with its content, and returns the user.
    async fn save_ledger(&mut self) -> Result<Actor, SnapshotError> {
        let Self { store, client, .. } = *self;
        let mut saved = BTreeMap::new();
        let mut reads = 0;
        let export = loop {
            let export = self.read_ledger().await?;
            reads += 1;
            // The content of runs and tasks is the shortest-lived, so it goes first.
            let mut missing = Vec::new();
            for item in export.items.iter().rev() {
                let ids = item.state.contents().into_iter().map(|content| content.id);
                missing.extend(ids.filter(|id| !saved.contains_key(id)).map(|id| (item.key.clone(), id)));
            }
            let total = missing.len();
            let saves = stream::iter(missing)
                .map(|(key, id)| async move { (save_records(store, client, id, Some(&key)).await, key, id) });
            let mut saves = saves.buffer_unordered(CONCURRENCY).enumerate();
            let mut is_outdated = false;
            while let Some((done, (result, key, id))) = saves.next().await {
                store.progress("saving files and registered models", done + 1, total);
                let (kind, name) = describe(&key);
                match result {
                    Ok(Some((_, records))) => drop(saved.insert(id, Some(records))),
                    Ok(None) if reads < MAX_LEDGER_READS => is_outdated = true,
                    Ok(None) => self.report.omit(kind, name, "its content is on no reachable db node"),
                    Err(error) => {
                        saved.insert(id, None);
                        self.omit(kind, name, error).await?;
                    }
                }
            }
            if !is_outdated {
                break export;
            }
        };
        for item in &export.items {
            self.report.counts.add_item(&item.state);
            let ids = item.state.contents().into_iter().map(|content| content.id);
            self.index.contents.extend(ids.filter_map(|id| Some((id, (*saved.get(&id)?)?))));
        }
        self.index.ledger = export.items;
        Ok(export.actor)
    }

    async fn save_resources(&mut self, kind: RecordKind) -> Result<(), SnapshotError> {
        let Self { store, client, .. } = *self;
        let lacked_resources = self.check_nodes().await?;
        let listed = client.export_list(kind).await?;
        if (self.check_nodes().await? || lacked_resources) && kind != RecordKind::Revocation {
            let reason = "some resources are only there; start those nodes, or remove them if they are lost";
            self.report.omit(kind.plural(), "on unreachable db nodes", reason);
        }
        let total = listed.len();
        let saves = stream::iter(listed)
            .map(|listed| async move { (save_records(store, client, listed.id, None).await, listed) });
        let mut saves = saves.buffered(CONCURRENCY).enumerate();
        while let Some((done, (result, listed))) = saves.next().await {
            store.progress(&format!("saving {}", kind.plural()), done + 1, total);
            match result {
                Ok(Some((resource, records))) => {
                    self.report.counts.add_resource(&resource);
                    self.index.resources.push(IndexedResource {
                        id: listed.id,
                        kind,
                        names: resource.root.names,
                        records,
                    });
                }
                Ok(None) => {}
                Err(error) => self.omit(kind.name(), label(listed.id, &listed.names), error).await?,
            }
        }
        Ok(())
    }

    /// Notes the db nodes that a list misses, and returns `true` if some resource is only there. A node that has been
    /// unreachable for a week counts as removed.
    async fn check_nodes(&mut self) -> Result<bool, SnapshotError> {
        let nodes = self.client.nodes().await?;
        for node in nodes.iter().filter(|node| node.role == Role::Db) {
            self.index.db_nodes.insert(node.id.clone());
            let is_silent =
                !node.active && node.state != "left" && u128::from(node.age_ms) < DB_NODE_EXPIRY.as_millis();
            if is_silent && !self.report.silent_db_nodes.contains(&node.id) {
                self.report.silent_db_nodes.push(node.id.clone());
            }
        }
        Ok(nodes.iter().any(|node| node.lacks_resources))
    }
}

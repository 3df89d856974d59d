//! Saves a running cluster.
//!
//! A *pass* saves the ledger at one point in its log, then the resources, each before those that it depends on, and then the
//! streams. The cluster changes meanwhile, so a saved item may refer to one that was created too late or deleted too soon.
//! Further passes add what has changed, until the [references](super::references) are closed.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::Ordering::Relaxed,
};

use dml_core::{
    Digest, RecordKind,
    ledger::{Actor, Key, SavedItem, SavedState},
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
    references::{self, Dangling, References},
    report::{Report, SnapshotError, found, of_this_release},
    retain::Retention,
    store::{CONCURRENCY, Store},
    streams::log_prefix,
};
use crate::api::DB_NODE_EXPIRY;

/// The number of times that the ledger is read, if content keeps disappearing before it is saved.
const MAX_LEDGER_READS: u32 = 10;

/// The number of passes after which a snapshot that is not whole is incomplete.
const MAX_PASSES: u32 = 50;

struct Saving<'a> {
    store: &'a Store,
    client: &'a Client,
    index: Index,
    report: Report,
    references: References,
    /// The digest of the records of each content that any pass has tried to save, unless that failed.
    contents: BTreeMap<Digest, Option<Digest>>,
    /// The latest state of each resource that was unfinished when it was saved.
    unfinished: BTreeMap<Digest, SavedResource>,
    /// Set if the ledger was read without a majority.
    is_stale: bool,
}

pub(super) async fn run(
    store: &Store,
    client: &Client,
    options: SaveOptions,
) -> Result<Report, SnapshotError> {
    store.ignore_in_git().await?;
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
    let mut saving = Saving {
        store,
        client,
        index,
        report: Report::default(),
        references: References::default(),
        contents: BTreeMap::new(),
        unfinished: BTreeMap::new(),
        is_stale: false,
    };
    // A snapshot of a later version must be refused before anything is transferred.
    Previous::read(store).await?;
    let actor = saving.save_whole().await?;
    let Saving { mut index, mut report, is_stale, .. } = saving;
    // The cluster may then have more than it has shown.
    let is_partial = is_stale || !report.silent_db_nodes.is_empty();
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

/// Returns the deployments that have a prediction log, by the prefixes of its streams.
fn logs(items: &[SavedItem]) -> BTreeMap<String, Key> {
    let mut logs = BTreeMap::new();
    for SavedItem { key, state, .. } in items {
        if let SavedState::Deployment(deployment) = state {
            logs.extend(deployment.log.as_ref().map(|log| (log_prefix(key, log), key.clone())));
        }
    }
    logs
}

impl Saving<'_> {
    /// Makes passes until nothing refers to a missing item, or reports those that do. Returns the user.
    async fn save_whole(&mut self) -> Result<Actor, SnapshotError> {
        let Self { store, client, .. } = *self;
        let mut actor = self.save_items().await?;
        let mut missed = BTreeSet::<String>::new();
        for pass in 1..=MAX_PASSES {
            self.index.segments.save(store, client, &actor, &mut self.references, &mut self.report).await?;
            if !self.report.omissions.is_empty() {
                break;
            }
            let mut dangling = self.references.dangling(store, &self.index).await?;
            dangling.extend(self.discarded_logs().await?);

            // A reference that was read again after its target had been missed dangles in the cluster too.
            let (lost, changed): (Vec<Dangling>, Vec<Dangling>) =
                dangling.into_iter().partition(|reference| missed.contains(&reference.target));
            if changed.is_empty() || pass == MAX_PASSES {
                for reference in lost.iter().filter(|reference| reference.is_required) {
                    reference.omit(&mut self.report, "is on no reachable db node");
                }
                for reference in &changed {
                    reference.omit(&mut self.report, "changed faster than it could be saved");
                }
                self.report.notes.extend(references::notes(&lost));
                break;
            }
            if changed.iter().any(|reference| !reference.is_in_stream) {
                actor = self.save_items().await?;
            }
            missed = lost.into_iter().chain(changed).map(|reference| reference.target).collect();
        }

        let counts = &mut self.report.counts;
        self.index.ledger.iter().for_each(|item| counts.add_item(&item.state));
        self.unfinished.values().for_each(|resource| counts.add_resource(resource));
        self.references.count_tracked(counts);
        Ok(actor)
    }

    /// Saves the ledger anew, and the resources that are new or were unfinished. Returns the user.
    async fn save_items(&mut self) -> Result<Actor, SnapshotError> {
        let actor = self.save_ledger().await?;
        let unfinished = std::mem::take(&mut self.unfinished);
        self.index.resources.retain(|resource| !unfinished.contains_key(&resource.id));
        for kind in KINDS.into_iter().rev() {
            if actor.is_admin || !needs_admin(kind) {
                self.save_resources(kind).await?;
            }
        }
        Ok(actor)
    }

    /// Returns the saved deployments that have been removed since, because their logs went with them.
    async fn discarded_logs(&mut self) -> Result<Vec<Dangling>, SnapshotError> {
        let mut saved = logs(&self.index.ledger);
        // Without a majority, no deployment can be removed.
        if saved.is_empty() || self.is_stale {
            return Ok(Vec::new());
        }
        let current = logs(&self.read_ledger().await?.items);
        saved.retain(|prefix, _| !current.contains_key(prefix));
        let discarded = saved.into_iter();
        Ok(discarded
            .map(|(prefix, key)| Dangling::optional(describe(&key), format!("the log {prefix}")))
            .collect())
    }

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
        let mut saved = std::mem::take(&mut self.contents);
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
        self.index.contents.clear();
        for item in &export.items {
            let ids = item.state.contents().into_iter().map(|content| content.id);
            self.index.contents.extend(ids.filter_map(|id| Some((id, (*saved.get(&id)?)?))));
        }
        self.contents = saved;
        self.index.ledger = export.items;
        Ok(export.actor)
    }

    async fn save_resources(&mut self, kind: RecordKind) -> Result<(), SnapshotError> {
        let Self { store, client, .. } = *self;
        let lacked_resources = self.check_nodes().await?;
        let mut listed = client.export_list(kind).await?;
        if (self.check_nodes().await? || lacked_resources) && kind != RecordKind::Revocation {
            let reason = "some resources are only there; start those nodes, or remove them if they are lost";
            self.report.omit(kind.plural(), "on unreachable db nodes", reason);
        }
        let saved = BTreeSet::from_iter(self.index.resources.iter().map(|resource| resource.id));
        listed.retain(|listed| !saved.contains(&listed.id));
        let total = listed.len();
        let saves = stream::iter(listed)
            .map(|listed| async move { (save_records(store, client, listed.id, None).await, listed) });
        let mut saves = saves.buffered(CONCURRENCY).enumerate();
        while let Some((done, (result, listed))) = saves.next().await {
            store.progress(&format!("saving {}", kind.plural()), done + 1, total);
            match result {
                Ok(Some((resource, records))) => {
                    let id = listed.id;
                    let names = resource.root.names.clone();
                    self.index.resources.push(IndexedResource { id, kind, names, records });
                    self.references.add_resource(id, &resource);
                    if self.references.is_unfinished(id) {
                        self.unfinished.insert(id, resource);
                    } else {
                        self.report.counts.add_resource(&resource);
                    }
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

//! Saves a running cluster.
//!
//! The ledger is saved at one point in its log. The resources follow, each before those that it depends on, so whatever a
//! saved item refers to existed by the time that its type was listed.

use std::collections::BTreeMap;

use dml_core::{
    Digest, FeatureLevel, RecordKind,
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
    files::{blob_files, records_path},
    format_1,
    index::{INDEX, Index, IndexedResource, KINDS, describe, label, needs_admin},
    report::{Report, SnapshotError, found},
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
    /// Set if the cluster may have more than it has shown.
    is_partial: bool,
}

pub(super) async fn run(store: &Store, client: &Client, prune: bool) -> Result<Report, SnapshotError> {
    let index = Index { created_ms: now().as_millis() as u64, ..Index::default() };
    let mut saving = Saving { store, client, index, report: Report::default(), is_partial: false };
    let earlier_file = store.read(INDEX).await?;
    let earlier = match earlier_file.as_ref().map(|bytes| Index::decode(&store.locate(INDEX), bytes)) {
        Some(Err(SnapshotError::Damaged(_))) => None,
        earlier => earlier.transpose()?,
    };
    let actor = saving.save_ledger().await?;
    for kind in KINDS.into_iter().rev() {
        if actor.is_admin || !needs_admin(kind) {
            saving.save_resources(kind).await?;
        }
    }
    let Saving { mut index, mut report, is_partial, .. } = saving;
    let has_segments = actor.is_admin && index.segments.save(store, client, &mut report).await?;
    if !report.silent_db_nodes.is_empty() {
        report.notes.push(format!("these db nodes are unreachable: {}", report.silent_db_nodes.join(", ")));
    }
    if !actor.is_admin {
        report
            .notes
            .push("the audit trail, tokens, batch predictions and the names of other owners were not saved, which needs an administrator".into());
    }
    let is_complete = report.omissions.is_empty();
    let retention = Retention { actor: &actor, prunes: prune && !is_partial && is_complete, is_complete };
    if let Some(earlier) = earlier.as_ref().filter(|_| !(retention.prunes && has_segments)) {
        let is_same_cluster = !earlier.db_nodes.is_disjoint(&index.db_nodes);
        index.segments.inherit(
            &earlier.segments,
            is_same_cluster,
            has_segments && is_complete && !is_partial,
        );
    }
    let has_dropped = earlier.is_none_or(|earlier| retention.apply(earlier, &mut index, &mut report.notes));
    if let Some(bytes) = earlier_file.filter(|_| has_dropped || !is_complete) {
        let archive = format!("earlier/before-{}.json", index.created_ms);
        store.write(&archive, bytes).await?;
        report.notes.push(format!(
            "the previous snapshot has items that this one lacks, so its index is kept as {}",
            store.locate(&archive)
        ));
    }
    index.omissions.clone_from(&report.omissions);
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
    Ok(report)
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
                if !std::mem::replace(&mut self.is_partial, true) {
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
        export.filter(|export| export.level <= FeatureLevel::CURRENT).ok_or_else(|| {
            SnapshotError::Version(
                "the cluster runs another version: take the snapshot with the dml of that version".into(),
            )
        })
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
        let nodes = self.client.list_nodes().await?;
        for node in nodes.iter().filter(|node| node.role == Role::Db) {
            self.index.db_nodes.insert(node.id.clone());
            let is_silent =
                !node.active && node.state != "left" && u128::from(node.age_ms) < DB_NODE_EXPIRY.as_millis();
            if is_silent && !self.report.silent_db_nodes.contains(&node.id) {
                self.report.silent_db_nodes.push(node.id.clone());
                self.is_partial = true;
            }
        }
        Ok(nodes.iter().any(|node| node.lacks_resources))
    }
}

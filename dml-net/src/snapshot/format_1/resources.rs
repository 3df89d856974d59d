//! Restores the datasets, trainings and studies of a snapshot of format 1. No model is computed.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    convert::Infallible,
    time::Duration,
};

use axum::body::{Body, Bytes};
use dml_core::{Digest, Record, RecordKind, record::Annotation};
use dml_net_client::Client;
use dml_net_protocol::{
    backup::{SavedResource, frame},
    clock::now,
    literal,
    view::{AnnotationChange, DatasetView, NewModelVersion},
};
use dml_net_transport::rpc::OCTET_STREAM;
use futures_util::stream;

use super::{
    contents::{Contents, TrustedResource},
    records::{Common, Converted},
};
use crate::snapshot::{
    index::substitute,
    report::{Report, SnapshotError, found},
    store::Store,
};

/// The restored ID of each saved one. They can differ, because tables with long strings may be chunked differently.
type RestoredIds = BTreeMap<Digest, Digest>;

struct Replay<'a> {
    client: &'a Client,
    contents: &'a Contents,
    /// The owner of the restored resources, if the cluster is isolated.
    owner: Option<&'a str>,
    /// The time of the latest name. Of two resources with one name, the later keeps it.
    named_ms: u64,
    report: &'a mut Report,
    /// The names that the cluster uses for resources outside the snapshot.
    taken: BTreeSet<(RecordKind, String)>,
    ids: RestoredIds,
}

fn label(name: Option<&String>, id: Digest) -> String {
    name.cloned().unwrap_or_else(|| id.short())
}

pub(super) async fn restore(
    store: &Store,
    client: &Client,
    contents: &Contents,
    owner: Option<&str>,
    report: &mut Report,
) -> Result<RestoredIds, SnapshotError> {
    let named_ms = now().as_millis() as u64;
    let mut replay =
        Replay { client, contents, owner, named_ms, report, taken: BTreeSet::new(), ids: BTreeMap::new() };
    replay.find_taken_names().await?;
    for (done, dataset) in contents.datasets.iter().enumerate() {
        store.progress("restoring datasets", done, contents.datasets.len());
        let name = replay.available_name(RecordKind::Dataset, label(dataset.name.as_ref(), dataset.id));
        let result = replay.upload(dataset, &name).await;
        replay.report.tolerate("dataset", name, result)?;
    }
    for (done, training) in contents.trainings.iter().enumerate() {
        store.progress("restoring trainings", done, contents.trainings.len());
        let saved = &training.common;
        let converted = training.convert(replay.dataset_of(saved), owner);
        if replay.add(saved, converted).await? {
            replay.report.counts.trainings += 1;
            replay.report.counts.models += training.finished_models().count() as u64;
        }
    }
    for study in &contents.studies {
        let converted = study.convert(replay.dataset_of(&study.common), owner);
        let is_added = replay.add(&study.common, converted).await?;
        replay.report.counts.studies += u64::from(is_added);
    }
    for (done, saved) in contents.trusted.iter().enumerate() {
        store.progress("registering models", done, contents.trusted.len());
        let result = replay.register_models(saved).await;
        replay.report.tolerate(saved.kind.name(), label(saved.name.as_ref(), saved.id), result)?;
    }
    Ok(replay.ids)
}

impl Replay<'_> {
    async fn find_taken_names(&mut self) -> Result<(), SnapshotError> {
        let mut bearers: BTreeMap<(RecordKind, Option<&String>), Vec<Digest>> = BTreeMap::new();
        let mut add = |kind, name, id| bearers.entry((kind, name)).or_default().push(id);
        self.contents
            .datasets
            .iter()
            .for_each(|saved| add(RecordKind::Dataset, saved.name.as_ref(), saved.id));
        self.contents
            .trainings
            .iter()
            .for_each(|saved| add(RecordKind::Training, saved.common.name.as_ref(), saved.common.id));
        self.contents
            .studies
            .iter()
            .for_each(|saved| add(RecordKind::Study, saved.common.name.as_ref(), saved.common.id));
        for ((kind, name), ids) in bearers {
            let Some(name) = name else { continue };
            if self.find(kind, name).await?.is_some_and(|id| !ids.contains(&id)) {
                let new = substitute(name);
                self.report.notes.push(format!(
                    "the name '{name}' now refers to another {}; restoring as '{new}'",
                    kind.name()
                ));
                self.taken.insert((kind, name.clone()));
            }
        }
        Ok(())
    }

    /// Returns the ID of the cluster's resource with this name or ID.
    async fn find(&self, kind: RecordKind, name: &str) -> Result<Option<Digest>, SnapshotError> {
        found(if kind == RecordKind::Dataset {
            self.client.dataset(name).await.map(|dataset| dataset.id)
        } else if kind == RecordKind::Training {
            self.client.get_training(name).await.map(|training| training.id)
        } else {
            self.client.study(name, Duration::ZERO).await.map(|study| study.id)
        })
    }

    fn available_name(&self, kind: RecordKind, name: String) -> String {
        if self.taken.contains(&(kind, name.clone())) { substitute(&name) } else { name }
    }

    async fn upload(&mut self, saved: &DatasetView, name: &str) -> Result<(), SnapshotError> {
        let id =
            self.client.upload(name, OCTET_STREAM, self.contents.table(saved.id).open().await?).await?.id;
        if !saved.notes.is_empty() {
            self.client.set_dataset_notes(&id.to_string(), &saved.notes).await?;
        }
        if !saved.formats.is_empty() {
            self.client.set_dataset_formats(&id.to_string(), &saved.formats).await?;
        }
        if !saved.time_spellings.is_empty() {
            self.client.set_dataset_time_spellings(&id.to_string(), &saved.time_spellings).await?;
        }
        self.ids.insert(saved.id, id);
        self.report.counts.datasets += 1;
        Ok(())
    }

    /// Returns the ID of a resource's dataset in this cluster. A finished resource can outlive its dataset.
    fn dataset_of(&self, saved: &Common) -> Digest {
        self.ids.get(&saved.problem.dataset).copied().unwrap_or(saved.problem.dataset)
    }

    /// Adds a training or a study, and returns `true` if the cluster has it afterwards.
    async fn add(&mut self, saved: &Common, converted: Converted) -> Result<bool, SnapshotError> {
        let kind = converted.body.kind();
        let name = label(saved.name.as_ref(), saved.id);
        if converted.id != saved.id && self.owner.is_none() {
            let note = format!("the {} {name} has the new ID {}", kind.name(), converted.id.short());
            self.report.notes.push(note);
        }
        self.ids.insert(saved.id, converted.id);
        self.ids.extend(converted.model_ids.iter().copied());
        // The cluster's own jobs have results that the snapshot lacks.
        if self.find(kind, &converted.id.to_string()).await?.is_some() {
            return Ok(true);
        }
        let result = self.import(saved, converted).await;
        Ok(self.report.tolerate(kind.name(), name, result)?.is_some())
    }

    async fn import(&mut self, saved: &Common, converted: Converted) -> Result<(), SnapshotError> {
        let Converted { body, jobs, mut blobs, .. } = converted;
        let name = saved.name.clone().map(|name| self.available_name(body.kind(), name));
        let mut root = Record::new(body);
        root.names.set_created_ms(saved.created_ms);
        if let Some(owner) = self.owner {
            root.names.annotate(&Annotation::Owner(owner.into()), 0);
        }
        if let Some(name) = name {
            self.named_ms += 1;
            root.names.assign(name, self.named_ms);
        }
        for digest in jobs.iter().flat_map(Record::blobs) {
            if let Entry::Vacant(absent) = blobs.entry(digest) {
                absent.insert(self.contents.read_model(digest).await?);
            }
        }
        let records = serde_json::to_vec(&SavedResource { root, jobs }).expect("records have string keys");
        let frames = [Bytes::from(records)].into_iter().chain(blobs.into_values()).flat_map(frame);
        let body = Body::from_stream(stream::iter(frames.map(Ok::<_, Infallible>)));
        self.client.import_records(None, body).await?;
        Ok(())
    }

    /// Registers the models of a resource that the cluster lacks, the best one last. Then fails with the reason.
    async fn register_models(&mut self, saved: &TrustedResource) -> Result<(), SnapshotError> {
        if self.find(saved.kind, &saved.id.to_string()).await?.is_some() {
            return Ok(());
        }
        let registered = format!("restored-{}", saved.id.short());
        for (number, (name, file)) in (1..).zip(saved.models.iter().rev()) {
            if found(self.client.model_version(&registered, &u64::to_string(&number)).await)?.is_none() {
                let description = format!("{}/{name}", label(saved.name.as_ref(), saved.id));
                let new = literal!(NewModelVersion { description, ..NewModelVersion::default() });
                self.client.register_file(&registered, &new, file.clone().open().await?).await?;
            }
            self.report.counts.models += 1;
        }
        let mut reason =
            String::from("restoring it needs an administrator, because the cluster cannot check its results");
        if !saved.models.is_empty() {
            reason.push_str(&format!("; its models are registered, the best as {registered}@latest"));
        }
        Err(SnapshotError::Conflict(reason))
    }
}

/// Annotates the restored items that have no description or tags yet.
pub(super) async fn restore_annotations(
    client: &Client,
    contents: &Contents,
    ids: &RestoredIds,
) -> Result<(), SnapshotError> {
    for (collection, saved) in &contents.annotations {
        for (key, annotations) in saved {
            let id = key
                .parse()
                .ok()
                .and_then(|id: Digest| ids.get(&id))
                .map_or_else(|| key.clone(), Digest::to_string);
            // An item that was not restored has been reported.
            if found(client.annotations(*collection, &id).await)?.is_some_and(|current| current.is_empty()) {
                client.annotate(*collection, &id, &AnnotationChange::from(annotations.clone())).await?;
            }
        }
    }
    Ok(())
}

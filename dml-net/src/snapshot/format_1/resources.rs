//! Restores the datasets, trainings and studies of a snapshot of format 1, by repeating their requests.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use dml_core::{Digest, Effort, Recipe, RecordKind, training::State};
use dml_net_client::Client;
use dml_net_protocol::view::{AnnotationChange, DatasetDetails, NewModelVersion, TrainingView};
use dml_net_transport::rpc::OCTET_STREAM;

use super::contents::{Contents, finished_models};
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
    report: &mut Report,
) -> Result<RestoredIds, SnapshotError> {
    let mut replay = Replay { client, contents, report, taken: BTreeSet::new(), ids: BTreeMap::new() };
    replay.find_taken_names().await?;
    for (done, dataset) in contents.datasets.iter().enumerate() {
        store.progress("restoring datasets", done, contents.datasets.len());
        let name = replay.available_name(RecordKind::Dataset, label(dataset.name.as_ref(), dataset.id));
        let result = replay.upload(dataset, &name).await;
        replay.report.tolerate("dataset", name, result)?;
    }
    // Submit everything before waiting for anything, so that it runs in parallel.
    for training in &contents.trainings {
        let result = replay.submit_training(training).await;
        replay.report.tolerate("training", label(training.name.as_ref(), training.id), result)?;
    }
    let studies = replay.submit_studies().await?;
    for (done, training) in contents.trainings.iter().enumerate() {
        store.progress("training", done, contents.trainings.len());
        replay.compare_models(training).await?;
    }
    for (done, id) in studies.iter().enumerate() {
        store.progress("tuning", done, studies.len());
        client.watch_study(&id.to_string(), |_| {}).await?;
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
            .for_each(|saved| add(RecordKind::Training, saved.name.as_ref(), saved.id));
        self.contents.studies.iter().for_each(|saved| add(RecordKind::Study, saved.name.as_ref(), saved.id));
        for ((kind, name), ids) in bearers {
            let Some(name) = name else { continue };
            let current = if kind == RecordKind::Dataset {
                self.client.dataset(name).await.map(|dataset| dataset.id)
            } else if kind == RecordKind::Training {
                self.client.training(name).await.map(|training| training.id)
            } else {
                self.client.study(name, Duration::ZERO).await.map(|study| study.id)
            };
            if found(current)?.is_some_and(|id| !ids.contains(&id)) {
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

    fn available_name(&self, kind: RecordKind, name: String) -> String {
        if self.taken.contains(&(kind, name.clone())) { substitute(&name) } else { name }
    }

    async fn upload(&mut self, saved: &DatasetDetails, name: &str) -> Result<(), SnapshotError> {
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

    async fn submit_training(&mut self, saved: &TrainingView) -> Result<(), SnapshotError> {
        if saved.state == State::Cancelled && finished_models(saved).is_empty() {
            return Ok(());
        }
        let Some(dataset) = self.ids.get(&saved.dataset) else { return self.register_models(saved).await };
        let mut training = saved.clone();
        if is_restored_in_part(saved) {
            training.models.retain(|model| model.state == State::Succeeded);
            training.ensemble = None;
        }
        let mut request = training.to_request(dataset.to_string());
        request.name = request.name.map(|name| self.available_name(RecordKind::Training, name));
        self.ids.insert(saved.id, self.client.train(&request).await?.id);
        self.report.counts.trainings += 1;
        Ok(())
    }

    /// Registers the model files of a training that cannot be repeated, the best one last.
    async fn register_models(&mut self, saved: &TrainingView) -> Result<(), SnapshotError> {
        let name = label(saved.name.as_ref(), saved.id);
        // Under an owner of their own, so that every user gets back exactly the registry that was saved.
        let registered = format!("restored:training-{}", saved.id.short());
        let mut models = finished_models(saved);
        // Only a directory of format 1 has every model as one file.
        if models.is_empty() || self.contents.rewrites_versions {
            return Err(SnapshotError::Conflict("its dataset is missing".into()));
        }
        models.sort_by_key(|model| Some(model.id) == saved.best);
        for (number, digest) in (1..).zip(Vec::from_iter(models.iter().filter_map(|model| model.digest))) {
            if found(self.client.model_version(&registered, &u64::to_string(&number)).await)?.is_none() {
                let file = self.contents.model(digest).open().await?;
                self.client.register_file(&registered, &NewModelVersion::default(), file).await?;
            }
        }
        self.report.notes.push(format!(
            "the training {name} cannot be repeated without its dataset; its models are registered, the best as {registered}@latest"
        ));
        Ok(())
    }

    async fn submit_studies(&mut self) -> Result<Vec<Digest>, SnapshotError> {
        let mut submitted = Vec::new();
        for study in &self.contents.studies {
            let name = label(study.name.as_ref(), study.id);
            match self.ids.get(&study.dataset) {
                _ if study.state == State::Cancelled => {
                    self.report.notes.push(format!("the cancelled study {name} is not repeated"))
                }
                Some(dataset) => {
                    let mut request = study.to_request(dataset.to_string());
                    request.name = request.name.map(|name| self.available_name(RecordKind::Study, name));
                    let result = self.client.tune(&request).await.map_err(Into::into);
                    if let Some(restored) = self.report.tolerate("study", name, result)? {
                        self.ids.insert(study.id, restored.id);
                        self.report.counts.studies += 1;
                        submitted.push(restored.id);
                    }
                }
                None => self.report.omit("study", name, "its dataset is missing"),
            }
        }
        Ok(submitted)
    }

    /// Waits for a training, if it was submitted, and compares its models with the saved ones.
    async fn compare_models(&mut self, saved: &TrainingView) -> Result<(), SnapshotError> {
        let Some(id) = self.ids.get(&saved.id) else { return Ok(()) };
        let after = self.client.watch(&id.to_string(), |_| {}).await?;
        for (place, model) in finished_models(saved).into_iter().enumerate() {
            let name = format!("{}/{}", label(after.name.as_ref(), after.id), model.name);
            // If only the finished models were resubmitted, their positions have shifted.
            let place = if is_restored_in_part(saved) { place } else { model.place };
            let restored = after.models.iter().find(|model| model.place == place);
            self.ids.extend(restored.map(|restored| (model.id, restored.id)));
            match restored.and_then(|model| model.digest) {
                digest @ Some(_) if digest == model.digest => self.report.counts.models += 1,
                Some(_) => self.report.other_models.push(name),
                None => self.report.omit(
                    "model",
                    name,
                    "it could not be retrained: see `dml training show`, and its file in models/",
                ),
            }
        }
        Ok(())
    }
}

/// Returns `true` if only the finished models of a training are restored, because it was cancelled. That is impossible
/// if it selects among its models, because each final model then depends on all the others.
fn is_restored_in_part(training: &TrainingView) -> bool {
    let recipe = training.models.first().and_then(|model| Recipe::from_params(&model.params));
    training.state == State::Cancelled && recipe.is_none_or(|recipe| recipe.effort == Effort::Fast)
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

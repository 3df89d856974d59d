//! Presents a snapshot of format 2 as the requests that repeat it, for a user who may not import stored state.

use std::collections::BTreeMap;

use dml_core::{
    Digest, Job, RecordKind, Study, Training,
    id::Digester,
    ledger::{Deployment, Key, ModelVersion, Namespace, SavedState},
    record::{Body, Names},
    study::Strategy,
    training::State,
};
use dml_net_protocol::{
    backup::SavedResource,
    view::{
        Annotations, Collection, DatasetDetails, DatasetView, NewEnsemble, NewSpace, StudyView, TrainedView,
        TrainingView,
    },
};
use dml_net_services::record_annotations;
use serde_json::{from_value, json};

use super::contents::{Contents, DataFile, SavedCanary, SavedDeployment, SavedVersion, SavedWorkflow};
use crate::snapshot::{
    files::{blob_files, read_records},
    index::{Index, bearer, label, needs_admin},
    report::{Report, SnapshotError},
    store::Store,
};

/// Returns what `owner` can repeat, and reports the rest of what an administrator would restore as omitted.
pub(super) async fn contents(
    store: &Store,
    mut index: Index,
    owner: &str,
    report: &mut Report,
) -> Result<Contents, SnapshotError> {
    let mut contents = Contents { rewrites_versions: true, ..Contents::default() };
    let name_of = |names: &Names| names.latest_for(owner);
    index
        .resources
        .sort_by_key(|entry| bearer(entry.id, &entry.names, &name_of(&entry.names).unwrap_or_default()));
    for entry in &index.resources {
        let (id, names) = (entry.id, &entry.names);
        if needs_admin(entry.kind) || entry.owner().is_some_and(|other| other != owner) {
            report.omit(entry.kind.name(), label(id, names), "restoring it needs an administrator");
            continue;
        }
        let read = read_records(store, entry.records).await;
        let Some(saved) = report.tolerate(entry.kind.name(), label(id, names), read)? else { continue };
        let collection = if let Some(dataset) = saved.root.dataset() {
            let view = DatasetView {
                id,
                name: name_of(names),
                rows: dataset.rows,
                bytes: dataset.bytes(),
                columns: dataset.columns.clone(),
                created_ms: names.created_ms(),
                replicas: None,
            };
            let mut details = DatasetDetails::new(view, names.metadata().notes());
            details.formats = names.metadata().formats();
            details.time_spellings = names.metadata().time_spellings();
            contents.datasets.push(details);
            contents
                .elsewhere
                .insert(id, chunks(store, &saved, dataset.chunks.iter().map(|chunk| chunk.digest), true));
            Collection::Datasets
        } else if let Some(training) = saved.root.training() {
            let view = training_view(store, id, training, &saved).await;
            let view = report.tolerate(RecordKind::Training.name(), label(id, names), view)?;
            contents.trainings.extend(view.map(|view| TrainingView { name: name_of(names), ..view }));
            Collection::Trainings
        } else if let Some(study) = saved.root.body.as_ref().and_then(Body::as_study) {
            contents.studies.push(study_view(id, name_of(names), study));
            Collection::Studies
        } else {
            continue;
        };
        contents.annotate(collection, id.to_string(), &record_annotations::current(names));
    }
    for item in &index.ledger {
        let name = format!("{}:{}", item.key.owner(), item.key.name());
        match &item.state {
            _ if item.key.owner() != owner => {
                report.omit(item.key.namespace().name(), name, "restoring it needs an administrator")
            }
            SavedState::Versions(_, versions)
                if (1..)
                    .zip(versions)
                    .any(|(number, version)| version.number != number || version.content.is_none()) =>
            {
                report.omit(
                    "versions of",
                    name,
                    "some were deleted, so only an administrator can restore their numbers",
                );
            }
            SavedState::Versions(header, versions) => {
                for version in versions {
                    if let Some((content, records)) =
                        version.content.and_then(|content| Some((content, *index.contents.get(&content.id)?)))
                    {
                        let read = report.tolerate("version", &name, read_records(store, records).await)?;
                        let Some(saved) = read else { continue };
                        let blobs = saved.root.dataset().into_iter().flat_map(|stored| &stored.chunks);
                        contents.elsewhere.insert(
                            content.digest,
                            chunks(store, &saved, blobs.map(|chunk| chunk.digest), false),
                        );
                    }
                    let is_newest = versions.last().is_some_and(|last| last.number == version.number);
                    let listed = json!({ "key": item.key, "version": version, "is_newest": is_newest, "header": header });
                    contents.versions.push(from_value(listed).expect("these are the fields of an item"));
                }
            }
            SavedState::Deployment(deployment) => {
                contents.annotate(Collection::Deployments, name.clone(), &deployment.annotations);
                match saved_deployment(&index, &item.key, deployment) {
                    Some(saved) => drop(contents.deployments.insert(name, saved)),
                    None => report.omit("deployment", name, "its model is not in the snapshot"),
                }
            }
            SavedState::Workflow(workflow) => {
                let applied =
                    workflow.versions.iter().filter(|version| Some(version.number) <= workflow.applied);
                let mut earlier: Vec<_> = applied.map(|version| version.definition.source.clone()).collect();
                let Some(applied) = earlier.pop() else { continue };
                contents.annotate(Collection::Workflows, name.clone(), &workflow.annotations);
                contents
                    .workflows
                    .insert(name, SavedWorkflow { earlier, applied, paused: workflow.is_paused });
            }
            SavedState::Task(_) | SavedState::Run(_) | SavedState::Quota(_) | _ => {}
        }
    }
    // A model may need the file of its feature set.
    contents.versions.sort_by_key(|item| item.key.namespace() != Namespace::File);
    Ok(contents)
}

impl Contents {
    pub(super) fn annotate(&mut self, collection: Collection, key: String, annotations: &Annotations) {
        if !annotations.is_empty() {
            self.annotations.entry(collection).or_default().insert(key, annotations.clone());
        }
    }
}

fn chunks(
    store: &Store,
    saved: &SavedResource,
    blobs: impl Iterator<Item = Digest>,
    is_table: bool,
) -> DataFile {
    let paths: BTreeMap<Digest, String> =
        blob_files(saved).into_iter().map(|file| (file.digest, file.path)).collect();
    let files = blobs.map(|digest| (paths.get(&digest).cloned().unwrap_or_default(), digest)).collect();
    DataFile::Chunks { store: store.clone(), files, is_table }
}

/// Returns the digest of the model that a finished job has fitted.
async fn model_digest(store: &Store, fit: &Job) -> Result<Option<Digest>, SnapshotError> {
    let parts: Vec<Digest> = fit.result_parts().collect();
    let mut digester = Digester::default();
    for part in &parts {
        digester.update(&store.read_checked(&format!("blobs/{part}"), *part).await?);
    }
    Ok(if parts.is_empty() { fit.result() } else { Some(digester.finish()) })
}

/// Returns a view with the request and the finished models.
async fn training_view(
    store: &Store,
    id: Digest,
    training: &Training,
    saved: &SavedResource,
) -> Result<TrainingView, SnapshotError> {
    let spec = &training.spec;
    let mut models = Vec::new();
    for (place, name) in spec.model_names().into_iter().enumerate() {
        let id = spec.model_id(id, place);
        let fit = saved.models().find(|job| job.spec.id() == id);
        let digest = match fit {
            Some(fit) => model_digest(store, fit).await?,
            None => None,
        };
        models.push(TrainedView {
            id,
            name,
            place,
            kind: spec.models[place].kind.clone(),
            params: spec.models[place].params.clone(),
            state: if digest.is_some() { State::Succeeded } else { State::Queued },
            progress: 0.0,
            round: 0,
            rounds: 0,
            units_done: 0,
            units: 0,
            metrics: None,
            digest,
            error: None,
        });
    }
    Ok(TrainingView {
        id,
        name: None,
        state: if training.is_cancelled() { State::Cancelled } else { State::Queued },
        progress: 0.0,
        task: spec.problem.task,
        dataset: spec.problem.dataset,
        target: spec.problem.target.clone(),
        features: spec.problem.features.clone(),
        group: spec.problem.group.clone(),
        validation: spec.validation.into(),
        seed: spec.seed,
        priority: training.priority,
        created_ms: 0,
        best: None,
        models,
        ensemble: spec
            .ensemble
            .map(|ensemble| NewEnsemble { method: ensemble.method, min_members: Some(ensemble.min_members) }),
        metric: spec.metric.clone(),
    })
}

/// Returns a view with the request.
fn study_view(id: Digest, name: Option<String>, study: &Study) -> StudyView {
    let spec = &study.spec;
    let problem = &spec.training.problem;
    StudyView {
        id,
        name,
        state: if study.is_cancelled() { State::Cancelled } else { State::Queued },
        progress: 0.0,
        task: problem.task,
        dataset: problem.dataset,
        target: problem.target.clone(),
        features: problem.features.clone(),
        group: problem.group.clone(),
        kinds: Vec::new(),
        models: spec.spaces.iter().map(NewSpace::from).collect(),
        strategy: spec.strategy,
        metric: spec.metric.clone(),
        validation: spec.training.validation.into(),
        seed: spec.training.seed,
        priority: study.priority,
        created_ms: 0,
        trials: spec.trials,
        batch: (spec.strategy == Strategy::Tpe).then_some(spec.search.units),
        reduction: (spec.strategy == Strategy::Halving).then_some(spec.reduction),
        keep: spec.keep,
        done: 0,
        failed: 0,
        rounds: 0,
        leaders: Vec::new(),
        importance: BTreeMap::new(),
        training: None,
        error: None,
    }
}

fn saved_deployment(index: &Index, key: &Key, deployment: &Deployment) -> Option<SavedDeployment> {
    let version = |model: &ModelVersion| {
        let registered = model.key(key);
        let item = index.ledger.iter().find(|item| item.key == registered)?;
        let SavedState::Versions(_, versions) = &item.state else { return None };
        let digest = versions.iter().find(|version| version.number == model.number)?.content?.digest;
        Some(SavedVersion {
            model: format!("{}:{}@{}", registered.owner(), registered.name(), model.number),
            digest,
        })
    };
    let loading = deployment.rollout.as_ref().map(|rollout| &rollout.model);
    let canary = deployment.canary.as_ref();
    Some(SavedDeployment {
        serving: version(deployment.serving.as_ref().or(loading)?)?,
        canary: canary
            .and_then(|(model, percent)| Some(SavedCanary { version: version(model)?, percent: *percent })),
        follows: deployment.follows.as_ref().map(|(name, alias)| format!("{name}@{alias}")),
        min_workers: deployment.min_workers,
    })
}

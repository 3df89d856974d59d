//! The references between saved items. A snapshot is whole if it has every item that another refers to.

use std::collections::{BTreeMap, BTreeSet};

use dml_core::{
    Digest, Parent, RecordKind,
    ledger::{BatchTask, Key, Namespace, SavedItem, SavedState, Version},
    stream::Segment,
    workflow::Run,
};
use dml_net_protocol::backup::SavedResource;
use dml_net_services::SavedTracking;
use dml_net_sql::FeatureSetVersion;

use super::{
    files::blob_files,
    index::{Index, describe, label},
    report::{Counts, Report, SnapshotError},
    store::Store,
    task_input,
};

/// The resources that the outputs of a step name for later steps, each under the name of its type.
const STEP_OUTPUTS: [RecordKind; 3] = [RecordKind::Dataset, RecordKind::Training, RecordKind::Study];

/// A reference to something that a snapshot lacks.
pub(super) struct Dangling {
    kind: &'static str,
    name: String,
    /// A description of what is missing, which also identifies it.
    pub(super) target: String,
    /// Set if a cluster never lacks the target. Users may delete the others.
    pub(super) is_required: bool,
    /// Set if the reference is a row of a stream.
    pub(super) is_in_stream: bool,
}

impl Dangling {
    pub(super) fn optional((kind, name): (&'static str, String), target: String) -> Self {
        Self { kind, name, target, is_required: false, is_in_stream: false }
    }

    fn required(source: (&'static str, String), target: String) -> Self {
        Self { is_required: true, ..Self::optional(source, target) }
    }

    /// Reports the referring item as left out, unless it is already.
    pub(super) fn omit(&self, report: &mut Report, why: &str) {
        if !report.omissions.iter().any(|other| other.kind == self.kind && other.name == self.name) {
            report.omit(self.kind, &self.name, format_args!("it needs {}, which {why}", self.target));
        }
    }
}

/// Returns a note for each target that is missing and not required.
pub(super) fn notes(dangling: &[Dangling]) -> Vec<String> {
    let mut targets = BTreeSet::new();
    let mut notes = Vec::new();
    for Dangling { kind, name, target, is_required, .. } in dangling {
        if !is_required && targets.insert(target) {
            notes.push(format!("the {kind} {name} refers to {target}, which is not in the snapshot"));
        }
    }
    notes
}

/// Returns the dataset that a training, a study or a batch prediction needs in order to finish.
pub(super) fn unfinished_dataset(id: Digest, saved: &SavedResource) -> Option<Digest> {
    if let Some(prediction) = saved.root.job() {
        return prediction.is_open().then(|| prediction.spec.work.dataset());
    }
    let parent = Parent::of(saved.root.body.as_ref()?)?;
    let job =
        |id: &Digest| saved.jobs.iter().filter_map(|record| record.job()).find(|job| job.spec.id() == *id);
    parent.is_unfinished(id, job).then(|| parent.dataset())
}

fn feature_set(saved: &SavedResource) -> Option<FeatureSetVersion> {
    if let Some(dataset) = saved.root.dataset() {
        return FeatureSetVersion::find(dataset.columns.iter().map(|column| column.name.as_str()));
    }
    let problem = match Parent::of(saved.root.body.as_ref()?)? {
        Parent::Training(training) => &training.spec.problem,
        Parent::Study(study) => &study.spec.training.problem,
    };
    FeatureSetVersion::find(problem.features.iter().map(String::as_str))
}

/// The references that are not in the index itself. They are collected while the files are saved or verified.
#[derive(Default)]
pub(super) struct References {
    /// The datasets of unfinished resources, by their IDs.
    datasets: BTreeMap<Digest, Digest>,
    feature_sets: BTreeMap<Digest, FeatureSetVersion>,
    tracking: SavedTracking,
}

/// The items of an index that others can refer to.
struct Targets<'a> {
    resources: BTreeSet<Digest>,
    items: BTreeMap<&'a Key, &'a SavedState>,
}

impl Targets<'_> {
    fn version(&self, key: &Key, number: u64) -> Option<&Version> {
        let SavedState::Versions(_, versions) = *self.items.get(key)? else { return None };
        versions.binary_search_by_key(&number, |version| version.number).ok().map(|at| &versions[at])
    }

    fn missing_version(&self, key: &Key, number: u64) -> Option<String> {
        self.version(key, number).is_none().then(|| format!("the version {key}@{number}"))
    }

    fn missing_resource(&self, kind: RecordKind, id: Digest) -> Option<String> {
        (!self.resources.contains(&id)).then(|| format!("the {} {}", kind.name(), id.short()))
    }

    fn missing_workflow(&self, run: &Run) -> Option<String> {
        let key = run.key.sibling(Namespace::Workflow, &run.workflow);
        let number = run.request.version;
        let is_saved = matches!(self.items.get(&key), Some(SavedState::Workflow(saved)) if saved.version(number).is_some());
        (!is_saved).then(|| format!("the version {key}@{number}"))
    }

    fn missing_outputs(&self, run: &Run) -> Vec<String> {
        let mut missing = Vec::new();
        for item in run.steps.iter().flat_map(|step| &step.items) {
            for kind in STEP_OUTPUTS {
                let id = item.outputs.get(kind.name()).and_then(|id| id.as_str()?.parse::<Digest>().ok());
                missing.extend(id.and_then(|id| self.missing_resource(kind, id)));
            }
        }
        missing
    }

    async fn missing_queries(
        &self,
        store: &Store,
        index: &Index,
        task: &BatchTask,
    ) -> Result<Vec<String>, SnapshotError> {
        let Some(records) = task.input.and_then(|input| index.contents.get(&input.id)) else {
            return Ok(Vec::new());
        };
        let input = match task_input::read(store, *records).await {
            // The check of the files reports that.
            Err(SnapshotError::Damaged(_)) => return Ok(Vec::new()),
            input => input?,
        };
        let dataset = input.dataset.and_then(|id| self.missing_resource(RecordKind::Dataset, id));
        let images =
            task_input::images(&input).filter_map(|file| self.missing_version(&file.key, file.version));
        Ok(dataset.into_iter().chain(images).collect())
    }
}

impl References {
    /// Adds a resource, or replaces its earlier state.
    pub(super) fn add_resource(&mut self, id: Digest, saved: &SavedResource) {
        self.datasets.remove(&id);
        self.datasets.extend(unfinished_dataset(id, saved).map(|dataset| (id, dataset)));
        self.feature_sets.extend(feature_set(saved).map(|version| (id, version)));
    }

    pub(super) fn is_unfinished(&self, id: Digest) -> bool {
        self.datasets.contains_key(&id)
    }

    /// Returns the segment that a record describes, if its rows have references.
    pub(super) fn referring_segment(saved: &SavedResource) -> Option<Segment> {
        saved.root.dataset().and_then(Segment::of).filter(SavedTracking::is_log)
    }

    /// Adds the rows of a segment whose files are saved.
    pub(super) async fn add_segment(
        &mut self,
        store: &Store,
        saved: &SavedResource,
    ) -> Result<(), SnapshotError> {
        let Some(segment) = Self::referring_segment(saved) else { return Ok(()) };
        for file in blob_files(saved) {
            let Some(chunk) = segment.chunks.iter().find(|chunk| chunk.digest == file.digest) else {
                continue;
            };
            let bytes = store.read_checked(&file.path, file.digest).await?;
            self.tracking.add(&segment, chunk, bytes).map_err(|problem| {
                SnapshotError::damaged(
                    store.locate(&file.path),
                    format_args!("is invalid: {}", problem.detail),
                )
            })?;
        }
        Ok(())
    }

    pub(super) fn count_tracked(&self, counts: &mut Counts) {
        counts.tracked_runs = self.tracking.runs();
        counts.artifacts = self.tracking.artifacts().len() as u64;
    }

    /// Returns the references to what `index` lacks.
    pub(super) async fn dangling(
        &self,
        store: &Store,
        index: &Index,
    ) -> Result<Vec<Dangling>, SnapshotError> {
        let targets = Targets {
            resources: index.resources.iter().map(|resource| resource.id).collect(),
            items: index.ledger.iter().map(|item| (&item.key, &item.state)).collect(),
        };
        let mut dangling = self.of_resources(index, &targets);
        for item in &index.ledger {
            dangling.extend(self.of_item(item, index, &targets));
            if let SavedState::Task(task) = &item.state {
                let queries = targets.missing_queries(store, index, task).await?;
                dangling.extend(
                    queries.into_iter().map(|target| Dangling::optional(describe(&item.key), target)),
                );
            }
        }
        dangling.extend(self.of_tracking(index));
        Ok(dangling)
    }

    fn of_resources(&self, index: &Index, targets: &Targets<'_>) -> Vec<Dangling> {
        let mut dangling = Vec::new();
        for resource in &index.resources {
            let source = || (resource.kind.name(), label(resource.id, &resource.names));
            if let Some(dataset) = self.datasets.get(&resource.id)
                && let Some(target) = targets.missing_resource(RecordKind::Dataset, *dataset)
            {
                // An owner cannot save a dataset that another has shared.
                let is_required = index.segments.is_of_all_owners();
                dangling.push(Dangling { is_required, ..Dangling::optional(source(), target) });
            }
            if let Some(set) = self.feature_sets.get(&resource.id) {
                let content = targets.version(&set.file, set.number).and_then(|version| version.content);
                if !content.is_some_and(|content| set.has_digest(content.digest)) {
                    let target = format!("the feature set {}:{set}", set.file.owner());
                    dangling.push(Dangling::optional(source(), target));
                }
            }
        }
        dangling
    }

    fn of_item(&self, item: &SavedItem, index: &Index, targets: &Targets<'_>) -> Vec<Dangling> {
        let key = &item.key;
        let unsaved =
            item.state.contents().into_iter().filter(|content| !index.contents.contains_key(&content.id));
        let mut required =
            Vec::from_iter(unsaved.map(|content| format!("the content {}", content.id.short())));
        let mut optional = Vec::new();
        match &item.state {
            SavedState::Versions(header, versions) => {
                required
                    .extend(header.targets().filter_map(|(_, number)| targets.missing_version(key, number)));
                for version in versions.iter().filter(|_| key.namespace() == Namespace::Model) {
                    let files = self.tracking.missing_files(key.owner(), version);
                    optional.extend(files.map(|id| format!("the MLflow directory {id}")));
                }
            }
            SavedState::Deployment(deployment) => {
                for model in deployment.models() {
                    required.extend(targets.missing_version(&model.key(key), model.number));
                }
            }
            SavedState::Task(task) if task.end.is_none() => {
                required.extend(targets.missing_version(&task.model.key(key), task.model.number));
                if !targets.items.contains_key(&key.sibling(Namespace::Deployment, &task.deployment)) {
                    required.push(format!("the deployment {}:{}", key.owner(), task.deployment));
                }
            }
            SavedState::Run(run) => {
                required.extend(targets.missing_workflow(run));
                if !run.state.is_final() {
                    optional = targets.missing_outputs(run);
                }
            }
            SavedState::Task(_) | SavedState::Workflow(_) | SavedState::Quota(_) | _ => {}
        }
        let required = required.into_iter().map(|target| Dangling::required(describe(key), target));
        required.chain(optional.into_iter().map(|target| Dangling::optional(describe(key), target))).collect()
    }

    fn of_tracking(&self, index: &Index) -> Vec<Dangling> {
        let segments = BTreeSet::from_iter(index.segments.iter().map(|(id, _)| id));
        let mut dangling = Vec::new();
        for (name, attachment) in self.tracking.artifacts() {
            if let Some(id) = attachment.filter(|id| !segments.contains(id)) {
                dangling.push(Dangling::required(("artifact", name), format!("the content {}", id.short())));
            }
        }
        for (kind, name, experiment) in self.tracking.without_experiment() {
            dangling.push(Dangling::optional((kind, name), format!("the experiment {experiment}")));
        }
        dangling.iter_mut().for_each(|reference| reference.is_in_stream = true);
        dangling
    }
}

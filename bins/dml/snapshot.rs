//! `dml snapshot` and `dml restore`: backs up datasets, trainings, studies, models, files, deployments and workflows.
//!
//! A snapshot can be restored into any cluster of any size. Restoring replays the original requests. Content
//! addressing deduplicates resources that already exist, and retrained models are checked to be
//! bit-identical.
//!
//! ```text
//! datasets/ID.arrows    the rows, as an Arrow IPC stream
//! datasets/ID.digest    the digest of that file, to detect corruption
//! datasets/ID.json      the dataset's name, metadata and notes
//! trainings/ID.json     a training's request and results
//! studies/ID.json       a study's request and results
//! models/DIGEST.dml     a model, in DML's own format
//! renamed.json          IDs of resources whose names now refer to other resources
//! ledger/               versioned files and the model registry; see [`ledger`]
//! deployments.json      the versions that each deployment serves
//! workflows.json        the definitions of each applied workflow
//! annotations.json      descriptions and tags
//! ```
//!
//! Datasets and models are content-addressed, so a later snapshot into the same directory downloads only new
//! or corrupt files. Resources that are missing from the cluster stay in the snapshot, because they may have
//! been lost or may belong to another cluster. `--prune` removes their metadata, but keeps the data files.

mod annotations;
mod deployments;
mod ledger;
mod versioned;
mod workflows;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    io::{self, Write},
    path::Path,
    time::Duration,
};

use dml_core::{Digest, Effort, Recipe, training::State};
use dml_net::{
    ClientError,
    api::DB_NODE_EXPIRY,
    client::{Body, Client},
    view::{DatasetView, NewTraining, ReadOptions, Role, StudyView, TrainedView, TrainingView, WithNotes},
};
use http_body_util::BodyExt;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::json;

use crate::{
    atomic_file::{AtomicFile, save},
    connect::Session,
    console::{counted, name_or_id},
    error::CliError,
    input,
    listing::fetch_all,
    transfer::digest_of,
};

const DATASETS: &str = "datasets";
const TRAININGS: &str = "trainings";
const STUDIES: &str = "studies";
const MODELS: &str = "models";
const RENAMED: &str = "renamed.json";
const DIGEST: &str = "digest";

/// Writes a snapshot of the cluster to `directory`.
pub(crate) async fn create(session: &Session<'_>, directory: &Path, prune: bool) -> Result<(), CliError> {
    for subdirectory in [DATASETS, TRAININGS, STUDIES, MODELS] {
        create_private_dir(&directory.join(subdirectory))
            .map_err(|error| CliError::file(directory, &error))?;
    }
    let client = &session.client;
    // List datasets last, so that every listed training and study has its dataset. An extra dataset is
    // harmless.
    let studies = fetch_all(async |paging| client.studies(&paging).await).await?;
    let trainings = fetch_all(async |paging| client.trainings(&paging).await).await?;
    let datasets = fetch_all(async |paging| client.datasets(&paging).await).await?;
    // A download error is ignored if the resource was deleted in the meantime.
    let mut saved = Vec::new();
    for dataset in datasets {
        let id = dataset.id.to_string();
        let result =
            download_dataset(client, &id, &directory.join(DATASETS).join(format!("{id}.arrows"))).await;
        match client.dataset_with_notes(&id).await.map_err(CliError::from) {
            Ok(described) => {
                result?;
                write_metadata(directory, DATASETS, &dataset.id, &WithNotes::new(&dataset, described.notes))?;
                saved.push(dataset);
            }
            Err(error) if error.is_not_found() => {}
            Err(error) => return Err(error),
        }
    }
    let datasets = saved;
    let mut saved = Vec::new();
    let mut models = BTreeSet::new();
    for training in trainings {
        let result = download_models(client, &training, &directory.join(MODELS), &mut models).await;
        if result.is_ok() || exists(client.training(&training.id.to_string()).await)? {
            result?;
            write_metadata(directory, TRAININGS, &training.id, &training)?;
            saved.push(training);
        }
    }
    let trainings = saved;
    for study in &studies {
        write_metadata(directory, STUDIES, &study.id, study)?;
    }
    let unreachable = unreachable_db_nodes(client).await?;
    if !unreachable.is_empty() {
        let nodes = unreachable.join(", ");
        session.console.eprint(&format!(
            "note: the snapshot omits data stored only on these unreachable db nodes: {nodes}"
        ));
    }
    let current = [
        (DATASETS, datasets.iter().map(|dataset| dataset.id).collect()),
        (TRAININGS, trainings.iter().map(|training| training.id).collect()),
        (STUDIES, studies.iter().map(|study| study.id).collect()),
    ];
    let mut stale = Vec::new();
    // Never prune while a db node is unreachable: it may hold the resources that appear to be deleted.
    for (subdirectory, ids) in current {
        stale.extend(stale_ids(&directory.join(subdirectory), &ids, prune && unreachable.is_empty())?);
    }
    if !stale.is_empty() {
        let resources = counted(stale.len() as u64, "resource");
        session.console.eprint(&format!(
            "note: kept {resources} from earlier snapshots that this cluster does not have; use --prune to remove them"
        ));
    }
    let names = datasets.iter().map(|dataset| (dataset.name.as_deref(), dataset.id));
    let mut renamed = superseded_ids(names, async |name| Ok(client.dataset(name).await?.id)).await?;
    let names = trainings.iter().map(|training| (training.name.as_deref(), training.id));
    renamed.extend(superseded_ids(names, async |name| Ok(client.training(name).await?.id)).await?);
    let names = studies.iter().map(|study| (study.name.as_deref(), study.id));
    renamed
        .extend(superseded_ids(names, async |name| Ok(client.study(name, Duration::ZERO).await?.id)).await?);
    // If a current and a deleted resource share a name, the current one must get it on restore.
    renamed.extend(stale);
    save(&directory.join(RENAMED), &serde_json::to_vec_pretty(&renamed).expect("IDs serialize as strings"))?;
    // List deployments before versions, so that every listed deployment has its models.
    let deployed = deployments::fetch(client).await?;
    let ledger::SavedVersions { count: versions, pruned_owners } =
        ledger::create(session, directory, prune).await?;
    let deployments = deployments::create(session, directory, &deployed, &pruned_owners)?;
    let workflows = workflows::create(session, directory, prune, &pruned_owners).await?;
    annotations::create(client, directory, prune && unreachable.is_empty(), &pruned_owners).await?;
    let counts = [datasets.len(), trainings.len(), studies.len(), models.len()].map(|count| count as u64);
    let [datasets, trainings, studies, models] = counts;
    let document = json!({
        "directory": directory, "datasets": datasets, "trainings": trainings, "studies": studies, "models": models,
        "versions": versions, "deployments": deployments, "workflows": workflows, "silent_db_nodes": unreachable,
    });
    session.console.show(&document, || {
        let summary = format_counts(datasets, trainings, studies, versions, deployments, workflows);
        format!("{}: {summary}, {}", directory.display(), counted(models, "model"))
    })
}

/// Downloads a dataset's rows, unless an intact copy exists.
async fn download_dataset(client: &Client, id: &str, table: &Path) -> Result<(), CliError> {
    if recorded_digest(table).is_none_or(|digest| digest_of(table).ok() != Some(digest)) {
        save_body(client.content(id).await?, table).await?;
        let digest = digest_of(table).map_err(|error| CliError::file(table, &error))?;
        save(&table.with_extension(DIGEST), digest.to_string().as_bytes())?;
    }
    Ok(())
}

/// Downloads a training's finished models, unless intact copies exist.
async fn download_models(
    client: &Client,
    training: &TrainingView,
    directory: &Path,
    models: &mut BTreeSet<Digest>,
) -> Result<(), CliError> {
    for model in training.models.iter().filter(|model| is_done(model)) {
        let Some(digest) = model.digest.filter(|digest| !models.contains(digest)) else { continue };
        let file = directory.join(format!("{digest}.dml"));
        if !fs::read(&file).is_ok_and(|bytes| Digest::of(&bytes) == digest) {
            save_body(client.download(&model.id.to_string(), "native").await?.into(), &file).await?;
        }
        models.insert(digest);
    }
    Ok(())
}

/// Converts a lookup result to `true` if found and `false` if not found. Other errors are returned.
fn exists<T>(found: Result<T, ClientError>) -> Result<bool, CliError> {
    match found.map_err(CliError::from) {
        Ok(_) => Ok(true),
        Err(error) if error.is_not_found() => Ok(false),
        Err(error) => Err(error),
    }
}

/// Returns the db nodes that are unreachable and did not leave gracefully. A node that has been unreachable
/// for a week counts as removed.
async fn unreachable_db_nodes(client: &Client) -> Result<Vec<String>, ClientError> {
    let nodes = client.nodes().await?.into_iter();
    let unreachable = nodes.filter(|node| node.role == Role::Db && !node.active && node.state != "left");
    let unreachable = unreachable.filter(|node| u128::from(node.age_ms) < DB_NODE_EXPIRY.as_millis());
    Ok(unreachable.map(|node| node.id).collect())
}

/// Returns the digest recorded when the table file was written, if any.
fn recorded_digest(table: &Path) -> Option<Digest> {
    fs::read_to_string(table.with_extension(DIGEST)).ok()?.trim().parse().ok()
}

/// Creates a directory that only its owner can read, unless it exists.
fn create_private_dir(directory: &Path) -> io::Result<()> {
    let mut builder = fs::DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.recursive(true).create(directory)
}

/// Returns the IDs that have a metadata file in `subdirectory`.
fn saved_ids(subdirectory: &Path) -> Result<BTreeSet<Digest>, CliError> {
    let names =
        fs::read_dir(subdirectory)?.map(|entry| Ok(entry?.file_name().into_string().unwrap_or_default()));
    let names: Vec<String> = names.collect::<io::Result<_>>()?;
    Ok(names.iter().filter_map(|name| name.strip_suffix(".json")?.parse().ok()).collect())
}

/// Returns the IDs from earlier snapshots that are not in `current`. With `prune`, removes their metadata
/// files instead and returns none.
fn stale_ids(subdirectory: &Path, current: &BTreeSet<Digest>, prune: bool) -> Result<Vec<Digest>, CliError> {
    let saved = saved_ids(subdirectory)?;
    let stale = saved.difference(current).copied();
    if !prune {
        return Ok(stale.collect());
    }
    for stale in stale {
        let path = subdirectory.join(format!("{stale}.json"));
        fs::remove_file(&path).map_err(|error| CliError::file(&path, &error))?;
    }
    Ok(Vec::new())
}

/// Returns the resources whose name was later given to another resource.
async fn superseded_ids(
    names: impl Iterator<Item = (Option<&str>, Digest)>,
    find: impl AsyncFn(&str) -> Result<Digest, ClientError>,
) -> Result<Vec<Digest>, CliError> {
    let mut renamed = Vec::new();
    for (name, ids) in by_name(names).into_iter().filter(|(_, ids)| ids.len() > 1) {
        match find(name).await.map_err(CliError::from) {
            Ok(current_id) => renamed.extend(ids.into_iter().filter(|id| *id != current_id)),
            Err(error) if error.is_not_found() => {}
            Err(error) => return Err(error),
        }
    }
    Ok(renamed)
}

fn by_name<'a>(names: impl Iterator<Item = (Option<&'a str>, Digest)>) -> BTreeMap<&'a str, Vec<Digest>> {
    let mut by_name: BTreeMap<&str, Vec<Digest>> = BTreeMap::new();
    for (name, id) in names.filter_map(|(name, id)| Some((name?, id))) {
        by_name.entry(name).or_default().push(id);
    }
    by_name
}

/// Names that the target cluster uses for resources outside the snapshot. A restore does not reassign them.
struct TakenNames(BTreeSet<String>);

impl TakenNames {
    async fn find(
        names: impl Iterator<Item = (Option<&str>, Digest)>,
        find: impl AsyncFn(&str) -> Result<Digest, ClientError>,
    ) -> Result<Self, CliError> {
        let mut taken = BTreeSet::new();
        for (name, ids) in by_name(names) {
            match find(name).await.map_err(CliError::from) {
                Ok(id) if !ids.contains(&id) => taken.insert(name.to_string()),
                Err(error) if !error.is_not_found() => return Err(error),
                Ok(_) | Err(_) => false,
            };
        }
        Ok(Self(taken))
    }

    /// Returns `name`, with the suffix `-restored` if the name is taken.
    fn available_name(&self, session: &Session<'_>, name: String) -> String {
        if !self.0.contains(&name) {
            return name;
        }
        let new = format!("{name}-restored");
        session
            .console
            .eprint(&format!("note: the name '{name}' now refers to another resource; restoring as '{new}'"));
        new
    }
}

fn format_counts(
    datasets: u64,
    trainings: u64,
    studies: u64,
    versions: u64,
    deployments: u64,
    workflows: u64,
) -> String {
    let mut counts = vec![counted(datasets, "dataset"), counted(trainings, "training")];
    counts.extend((studies > 0).then(|| counted(studies, "study")));
    counts.extend(
        (versions > 0).then(|| format!("{} of files and registered models", counted(versions, "version"))),
    );
    counts.extend((deployments > 0).then(|| counted(deployments, "deployment")));
    counts.extend((workflows > 0).then(|| counted(workflows, "workflow")));
    counts.join(", ")
}

/// Restores a snapshot. The last resource to receive a name keeps it, so superseded resources go first.
pub(crate) async fn restore(session: &Session<'_>, directory: &Path) -> Result<(), CliError> {
    let mut datasets: Vec<WithNotes<DatasetView>> = read_metadata(&directory.join(DATASETS))?;
    let mut trainings: Vec<TrainingView> = read_metadata(&directory.join(TRAININGS))?;
    let renamed: BTreeSet<Digest> = match fs::read(directory.join(RENAMED)) {
        Ok(ids) => {
            serde_json::from_slice(&ids).map_err(|error| CliError::failed(format!("{RENAMED}: {error}")))?
        }
        // Snapshots from older versions lack this file.
        Err(_) => BTreeSet::new(),
    };
    datasets.sort_by_key(|dataset| (!renamed.contains(&dataset.id), dataset.created_ms, dataset.id));
    trainings.sort_by_key(|training| (!renamed.contains(&training.id), training.created_ms, training.id));
    let mut studies: Vec<StudyView> = match directory.join(STUDIES).exists() {
        true => read_metadata(&directory.join(STUDIES))?,
        // Snapshots from older versions have no studies.
        false => Vec::new(),
    };
    studies.sort_by_key(|study| (!renamed.contains(&study.id), study.created_ms, study.id));
    // Registered models come first, because they are what production uses and they need no retraining.
    let versions = ledger::restore(session, directory).await?;
    let deployments = deployments::restore(session, directory).await?;
    let client = &session.client;
    let names = datasets.iter().map(|dataset| (dataset.name.as_deref(), dataset.id));
    let taken = TakenNames::find(names, async |name| Ok(client.dataset(name).await?.id)).await?;
    // Maps snapshot IDs to restored IDs. They can differ, because tables with long strings may be chunked
    // differently.
    let mut ids = BTreeMap::new();
    let mut damaged = Vec::new();
    for dataset in &datasets {
        let table = directory.join(DATASETS).join(format!("{}.arrows", dataset.id));
        let name = taken.available_name(session, name_or_id(dataset.name.as_ref(), &dataset.id));
        let is_damaged =
            recorded_digest(&table).is_some_and(|digest| digest_of(&table).is_ok_and(|now| now != digest));
        let uploaded = match is_damaged {
            true => Err(CliError::input("its file does not match the recorded digest")),
            false => {
                input::upload(session, &table.to_string_lossy(), Some(&name), ReadOptions::default()).await
            }
        };
        match uploaded {
            Ok(uploaded) => {
                ids.insert(dataset.id, uploaded.id);
                if !dataset.notes.is_empty() {
                    client.set_dataset_notes(&uploaded.id.to_string(), &dataset.notes).await?;
                }
            }
            Err(error) if error.is_fatal() => return Err(error),
            Err(error) => {
                session.console.eprint(&format!("skipped dataset {name}: {}", error.message()));
                damaged.push(name);
            }
        }
    }
    let names = trainings.iter().map(|training| (training.name.as_deref(), training.id));
    let taken = TakenNames::find(names, async |name| Ok(client.training(name).await?.id)).await?;
    let (wanted, orphaned): (Vec<_>, Vec<_>) = trainings
        .iter()
        .filter(|training| training.state != State::Cancelled || training.models.iter().any(is_done))
        .partition(|training| ids.contains_key(&training.dataset));
    for training in orphaned {
        report_missing_dataset(session, "training", training.name.as_ref(), &training.id);
    }
    let mut submitted_trainings = Vec::new();
    let mut rejected = Vec::new();
    let mut skip_rejected = |noun: &str, name: String, error: CliError| {
        if error.is_fatal() {
            return Err(error);
        }
        session.console.eprint(&format!("skipped {noun} {name}: {}", error.message()));
        rejected.push(name);
        Ok(())
    };
    for before in wanted {
        // Submit every training before waiting for any, so that they run in parallel.
        let mut training = training_request(before, &ids);
        training.name = training.name.map(|name| taken.available_name(session, name));
        match client.train(&training).await {
            Ok(training) => submitted_trainings.push((before, training.id)),
            Err(error) => {
                skip_rejected("training", name_or_id(before.name.as_ref(), &before.id), error.into())?
            }
        }
    }
    let names = studies.iter().map(|study| (study.name.as_deref(), study.id));
    let taken =
        TakenNames::find(names, async |name| Ok(client.study(name, Duration::ZERO).await?.id)).await?;
    let mut restored_ids = ids.clone();
    let mut submitted_studies = Vec::new();
    for study in &studies {
        match ids.get(&study.dataset) {
            Some(_) if study.state == State::Cancelled => {
                let name = name_or_id(study.name.as_ref(), &study.id);
                session.console.eprint(&format!("skipped study {name}: it was cancelled"));
            }
            Some(dataset) => {
                let mut request = study.to_request(dataset.to_string());
                request.name = request.name.map(|name| taken.available_name(session, name));
                match client.tune(&request).await {
                    Ok(restored) => {
                        restored_ids.insert(study.id, restored.id);
                        submitted_studies.push(restored.id);
                    }
                    Err(error) => {
                        skip_rejected("study", name_or_id(study.name.as_ref(), &study.id), error.into())?
                    }
                }
            }
            None => report_missing_dataset(session, "study", study.name.as_ref(), &study.id),
        }
    }
    let mut identical = 0;
    let mut different = Vec::new();
    let mut failed = Vec::new();
    for (before, id) in &submitted_trainings {
        let after = session.client.watch(&id.to_string(), |_| {}).await?;
        restored_ids.insert(before.id, after.id);
        let mut done: Vec<&TrainedView> = before.models.iter().filter(|model| is_done(model)).collect();
        done.sort_by_key(|model| model.place);
        for (place, model) in done.into_iter().enumerate() {
            let name = format!("{}/{}", name_or_id(after.name.as_ref(), &after.id), model.name);
            // If only the finished models were resubmitted, their positions have shifted.
            let place = if is_restored_in_part(before) { place } else { model.place };
            let restored = after.models.iter().find(|model| model.place == place);
            restored_ids.extend(restored.map(|restored| (model.id, restored.id)));
            match restored.and_then(|model| model.digest) {
                digest @ Some(_) if digest == model.digest => identical += 1,
                Some(_) => different.push(name),
                None => failed.push(name),
            }
        }
    }
    for id in &submitted_studies {
        session.client.watch_study(&id.to_string(), |_| {}).await?;
    }
    let workflows = workflows::restore(session, directory).await?;
    annotations::restore(client, directory, &restored_ids).await?;
    let [datasets, trainings, studies] =
        [ids.len(), submitted_trainings.len(), submitted_studies.len()].map(|count| count as u64);
    let document = json!({
        "datasets": datasets, "trainings": trainings, "studies": studies, "models_as_they_were": identical,
        "other_models": different, "failed_models": failed, "damaged_datasets": damaged, "refused": rejected,
        "versions": versions.count, "failed_versions": versions.failed,
        "deployments": deployments.count, "failed_deployments": deployments.failed,
        "workflows": workflows.count, "failed_workflows": workflows.failed,
    });
    session.console.show(&document, || {
        let summary =
            format_counts(datasets, trainings, studies, versions.count, deployments.count, workflows.count);
        let mut text =
            format!("restored {summary}; {} identical to the snapshot", counted(identical, "model"));
        if !different.is_empty() {
            text.push_str("\nmodels that differ from the snapshot, which another version created: ");
            text.push_str(&different.join(", "));
        }
        text
    })?;
    if !failed.is_empty() {
        let message = format!("models that could not be retrained: {}", failed.join(", "));
        return Err(CliError::failed(message)
            .hint("`dml training show` gives the reason; the original model files are in the snapshot"));
    }
    if !versions.failed.is_empty() {
        let failed = counted(versions.failed.len() as u64, "version");
        return Err(CliError::failed(format!(
            "{failed} of files and registered models could not be restored"
        )));
    }
    if !deployments.failed.is_empty() {
        let failed = deployments.failed.join(", ");
        return Err(CliError::failed(format!("deployments that could not be restored: {failed}")));
    }
    if !workflows.failed.is_empty() {
        let failed = workflows.failed.join(", ");
        return Err(CliError::failed(format!("workflows that could not be restored: {failed}")));
    }
    if !rejected.is_empty() {
        return Err(CliError::failed(format!("the cluster rejected: {}", rejected.join(", "))));
    }
    if damaged.is_empty() {
        return Ok(());
    }
    let error = CliError::input(format!("datasets that could not be restored: {}", damaged.join(", ")));
    Err(error.hint(
        "if the original cluster is available, run `dml snapshot` into the same directory to repair them",
    ))
}

fn is_done(model: &TrainedView) -> bool {
    model.state == State::Succeeded
}

fn report_missing_dataset(session: &Session<'_>, kind: &str, name: Option<&String>, id: &Digest) {
    let name = name_or_id(name, id);
    session.console.eprint(&format!("skipped {kind} {name}: its dataset was not restored"));
}

/// Returns `true` if only the finished models of a training are restored, because it was cancelled. That is impossible
/// if it selects among its models, because each final model then depends on all the others.
fn is_restored_in_part(training: &TrainingView) -> bool {
    let recipe = training.models.first().and_then(|model| Recipe::from_params(&model.params));
    training.state == State::Cancelled && recipe.is_none_or(|recipe| recipe.effort == Effort::Fast)
}

/// Reconstructs a training's request, using the restored dataset's ID.
fn training_request(training: &TrainingView, ids: &BTreeMap<Digest, Digest>) -> NewTraining {
    let mut training = training.clone();
    if is_restored_in_part(&training) {
        training.models.retain(is_done);
        training.ensemble = None;
    }
    training.to_request(ids[&training.dataset].to_string())
}

/// Streams a response body to a file.
async fn save_body(mut body: Body, path: &Path) -> Result<(), CliError> {
    let mut file = AtomicFile::create(path)?;
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| CliError::failed(format!("{}: {error}", path.display())))?;
        if let Ok(chunk) = frame.into_data() {
            file.write_all(&chunk).map_err(|error| CliError::file(path, &error))?;
        }
    }
    file.finish()
}

/// Writes a resource's metadata file, replacing any earlier one.
fn write_metadata(
    directory: &Path,
    subdirectory: &str,
    id: &Digest,
    view: &impl Serialize,
) -> Result<(), CliError> {
    let text = serde_json::to_vec_pretty(view).expect("views have string keys");
    save(&directory.join(subdirectory).join(format!("{id}.json")), &text)
}

/// Reads all metadata files in a directory.
fn read_metadata<T: DeserializeOwned>(directory: &Path) -> Result<Vec<T>, CliError> {
    let found = fs::read_dir(directory).map_err(|error| {
        CliError::file(directory, &error).hint("pass a directory created by `dml snapshot`")
    })?;
    let mut views = Vec::new();
    for entry in found {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "json") {
            let text = fs::read(&path).map_err(|error| CliError::file(&path, &error))?;
            let view = serde_json::from_slice(&text).map_err(|error| {
                CliError::failed(format!("{}: {error}", path.display()))
                    .hint("take the snapshot again, or remove this file to continue without it")
            })?;
            views.push(view);
        }
    }
    Ok(views)
}

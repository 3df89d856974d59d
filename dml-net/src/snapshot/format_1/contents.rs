//! The files of a snapshot of format 1.
//!
//! ```text
//! datasets/ID.arrows      the rows, as an Arrow IPC stream
//! datasets/ID.digest      the digest of that file
//! datasets/ID.json        the dataset's name, metadata and notes
//! trainings/ID.json       a training's request and results
//! studies/ID.json         a study's request and results
//! models/DIGEST.dml       a model
//! renamed.json            IDs of resources whose names now refer to other resources
//! ledger/versions.json    the versions of files and registered models
//! ledger/content/DIGEST   their bytes
//! deployments.json        the versions that each deployment serves
//! workflows.json          the definitions of each applied workflow
//! annotations.json        descriptions and tags
//! ```

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    io::{self, Read},
    path::{Path, PathBuf},
};

use dml_core::{Digest, id::Digester, training::State};
use dml_net_client::client::UploadChunk;
use dml_net_protocol::view::{
    Annotations, BackupItem, Collection, DatasetDetails, StudyView, TrainedView, TrainingView,
};
use futures_util::{Stream, stream};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::value::RawValue;
use tokio::io::AsyncReadExt;

use crate::snapshot::{
    index::INDEX,
    report::{Counts, SnapshotError},
    store::{Store, if_present, with_file},
};

const BUFFER_BYTES: usize = 256 << 10;

/// The metadata of a snapshot. Resources are in the order in which they must receive their names.
pub(super) struct Contents {
    directory: PathBuf,
    pub(super) datasets: Vec<DatasetDetails>,
    pub(super) trainings: Vec<TrainingView>,
    pub(super) studies: Vec<StudyView>,
    pub(super) versions: Vec<BackupItem>,
    /// By `OWNER:NAME`.
    pub(super) deployments: BTreeMap<String, SavedDeployment>,
    /// By `OWNER:NAME`.
    pub(super) workflows: BTreeMap<String, SavedWorkflow>,
    /// By collection, and then by ID or `OWNER:NAME`.
    pub(super) annotations: BTreeMap<Collection, BTreeMap<String, Annotations>>,
}

#[derive(Deserialize)]
pub(super) struct SavedDeployment {
    pub(super) serving: SavedVersion,
    pub(super) canary: Option<SavedCanary>,
    /// The followed alias, as `OWNER:NAME@ALIAS`.
    pub(super) follows: Option<String>,
    pub(super) min_workers: u16,
}

#[derive(Deserialize)]
pub(super) struct SavedCanary {
    pub(super) version: SavedVersion,
    pub(super) percent: u8,
}

#[derive(Deserialize)]
pub(super) struct SavedVersion {
    /// `OWNER:NAME@NUMBER`.
    pub(super) model: String,
    /// The model's digest. In another cluster, the same number may stand for another model.
    pub(super) digest: Digest,
}

#[derive(Deserialize)]
pub(super) struct SavedWorkflow {
    /// The source of each version before the applied one, oldest first.
    pub(super) earlier: Vec<String>,
    /// The source of the applied version.
    pub(super) applied: String,
    pub(super) paused: bool,
}

/// A table, a model or the content of a version, with its digest if one was recorded.
pub(super) struct DataFile(PathBuf, Option<Digest>);

pub(super) fn finished_models(training: &TrainingView) -> Vec<&TrainedView> {
    let mut models: Vec<_> = training.models.iter().filter(|model| model.state == State::Succeeded).collect();
    models.sort_by_key(|model| model.place);
    models
}

impl Contents {
    pub(super) async fn read(store: &Store) -> Result<Self, SnapshotError> {
        match store.as_directory() {
            Some(directory) if directory.join("datasets").is_dir() => {
                with_file(directory.into(), |directory| Ok(Self::read_blocking(directory))).await?
            }
            Some(directory) if directory.join("records").is_dir() => {
                Err(SnapshotError::damaged(store.locate(INDEX), "is missing"))
            }
            Some(_) | None => Err(SnapshotError::NotFound(store.locate(""))),
        }
    }

    fn read_blocking(directory: &Path) -> Result<Self, SnapshotError> {
        let renamed: BTreeSet<Digest> = read_json(&directory.join("renamed.json"))?.unwrap_or_default();
        let studies = directory.join("studies");
        let mut contents = Self {
            directory: directory.into(),
            datasets: read_views(&directory.join("datasets"))?,
            trainings: read_views(&directory.join("trainings"))?,
            studies: if studies.exists() { read_views(&studies)? } else { Vec::new() },
            versions: read_list(&directory.join("ledger/versions.json"), "items")?,
            deployments: read_list(&directory.join("deployments.json"), "deployments")?,
            workflows: read_list(&directory.join("workflows.json"), "workflows")?,
            annotations: read_list(&directory.join("annotations.json"), "annotations")?,
        };
        // The last resource to receive a name keeps it, so superseded resources go first.
        let order = |id: Digest, created_ms: u64| (!renamed.contains(&id), created_ms, id);
        contents.datasets.sort_by_key(|dataset| order(dataset.id, dataset.created_ms));
        contents.trainings.sort_by_key(|training| order(training.id, training.created_ms));
        contents.studies.sort_by_key(|study| order(study.id, study.created_ms));
        contents.versions.sort_by(|a, b| (&a.key, a.version.number).cmp(&(&b.key, b.version.number)));
        Ok(contents)
    }

    pub(super) fn table(&self, dataset: Digest) -> DataFile {
        let path = self.directory.join(format!("datasets/{dataset}.arrows"));
        let digest =
            fs::read_to_string(path.with_extension("digest")).ok().and_then(|text| text.trim().parse().ok());
        DataFile(path, digest)
    }

    pub(super) fn model(&self, digest: Digest) -> DataFile {
        DataFile(self.directory.join(format!("models/{digest}.dml")), Some(digest))
    }

    pub(super) fn content(&self, digest: Digest) -> DataFile {
        DataFile(self.directory.join(format!("ledger/content/{digest}")), Some(digest))
    }

    pub(super) fn data_files(&self) -> Vec<DataFile> {
        let tables = self.datasets.iter().map(|dataset| self.table(dataset.id));
        let models = self
            .trainings
            .iter()
            .flat_map(finished_models)
            .filter_map(|model| Some(self.model(model.digest?)));
        let contents =
            self.versions.iter().filter_map(|item| Some(self.content(item.version.content?.digest)));
        tables.chain(models).chain(contents).collect()
    }

    pub(super) fn counts(&self) -> Counts {
        Counts {
            datasets: self.datasets.len() as u64,
            trainings: self.trainings.len() as u64,
            models: self.trainings.iter().flat_map(finished_models).count() as u64,
            studies: self.studies.len() as u64,
            versions: self.versions.len() as u64,
            deployments: self.deployments.len() as u64,
            workflows: self.workflows.len() as u64,
            ..Counts::default()
        }
    }
}

impl DataFile {
    pub(super) async fn check(&self) -> Result<(), SnapshotError> {
        match with_file(self.0.clone(), |path| if_present(digest_of(path))).await? {
            Some(found) if self.1.is_none_or(|recorded| recorded == found) => Ok(()),
            Some(_) => Err(SnapshotError::damaged(self.0.display(), "does not match its recorded digest")),
            None => Err(SnapshotError::damaged(self.0.display(), "is missing")),
        }
    }

    /// Checks the file, and returns its bytes.
    pub(super) async fn open(
        self,
    ) -> Result<impl Stream<Item = UploadChunk> + Send + 'static, SnapshotError> {
        self.check().await?;
        let file = tokio::fs::File::from_std(with_file(self.0, |path| fs::File::open(path)).await?);
        Ok(stream::try_unfold(file, |mut file| async move {
            let mut buffer = Vec::with_capacity(BUFFER_BYTES);
            Ok((file.read_buf(&mut buffer).await? > 0).then(|| (buffer.into(), file)))
        }))
    }
}

fn digest_of(path: &Path) -> io::Result<Digest> {
    let mut file = fs::File::open(path)?;
    let mut digester = Digester::default();
    let mut buffer = vec![0; BUFFER_BYTES];
    while let length @ 1.. = file.read(&mut buffer)? {
        digester.update(&buffer[..length]);
    }
    Ok(digester.finish())
}

fn invalid(path: &Path, error: impl std::fmt::Display) -> SnapshotError {
    SnapshotError::damaged(
        path.display(),
        format_args!("cannot be read ({error}): repair it, or move it away"),
    )
}

fn read_json<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, SnapshotError> {
    let bytes = if_present(fs::read(path)).map_err(|error| invalid(path, error))?;
    bytes.map(|bytes| serde_json::from_slice(&bytes).map_err(|error| invalid(path, error))).transpose()
}

fn read_views<T: DeserializeOwned>(directory: &Path) -> Result<Vec<T>, SnapshotError> {
    let mut views = Vec::new();
    for entry in fs::read_dir(directory).map_err(|error| invalid(directory, error))? {
        let path = entry.map_err(|error| invalid(directory, error))?.path();
        if path.extension().is_some_and(|extension| extension == "json") {
            views.extend(read_json(&path)?);
        }
    }
    Ok(views)
}

/// Reads a field of a file that states its format. Release 0.1.0 wrote no such files.
fn read_list<T: DeserializeOwned + Default>(path: &Path, field: &str) -> Result<T, SnapshotError> {
    let Some(fields) = read_json::<BTreeMap<String, Box<RawValue>>>(path)? else { return Ok(T::default()) };
    let text = |name: &str| fields.get(name).map_or("null", |value| value.get());
    if text("format") != "1" {
        return Err(invalid(path, "its format is not 1"));
    }
    serde_json::from_str(text(field)).map_err(|error| invalid(path, error))
}

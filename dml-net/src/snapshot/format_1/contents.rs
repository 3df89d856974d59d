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

use axum::body::Bytes;
use dml_compute::table::{STREAM_END, stream_part};
use dml_core::{Digest, RecordKind, id::Digester};
use dml_net_client::client::UploadChunk;
use dml_net_protocol::view::{Annotations, BackupItem, Collection, DatasetView};
use futures_util::{
    StreamExt,
    stream::{self, BoxStream},
};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::value::RawValue;
use tokio::io::AsyncReadExt;

use super::records::{Common, SavedStudy, SavedTraining};
use crate::snapshot::{
    index::INDEX,
    report::{Counts, SnapshotError},
    store::{Store, if_present, with_file},
};

const BUFFER_BYTES: usize = 256 << 10;

/// The metadata of a snapshot. Resources are in the order in which they must receive their names.
#[derive(Default)]
pub(super) struct Contents {
    pub(super) directory: PathBuf,
    /// The data that is not in `directory`, by the ID of its dataset or the digest of its content.
    pub(super) elsewhere: BTreeMap<Digest, DataFile>,
    /// True if the user may not restore versions as they were, so that they are written as new ones.
    pub(super) rewrites_versions: bool,
    pub(super) datasets: Vec<DatasetView>,
    pub(super) trainings: Vec<SavedTraining>,
    pub(super) studies: Vec<SavedStudy>,
    /// The trainings and studies that the user may not restore.
    pub(super) trusted: Vec<TrustedResource>,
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

/// A table, a model or the content of a version.
#[derive(Clone)]
pub(super) enum DataFile {
    /// A file, with its digest if one was recorded.
    Whole(PathBuf, Option<Digest>),
    /// Files of a later format, with their digests. Those of a table are each an Arrow stream.
    Chunks { store: Store, files: Vec<(String, Digest)>, is_table: bool },
}

/// A training or a study that only an administrator can restore, because the cluster would take its results on trust.
pub(super) struct TrustedResource {
    pub(super) kind: RecordKind,
    pub(super) id: Digest,
    pub(super) name: Option<String>,
    /// The names and files of its finished models, best first.
    pub(super) models: Vec<(String, DataFile)>,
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
            elsewhere: BTreeMap::new(),
            rewrites_versions: false,
            trusted: Vec::new(),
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
        contents.trainings.sort_by_key(|training| order(training.common.id, training.common.created_ms));
        contents.studies.sort_by_key(|study| order(study.common.id, study.common.created_ms));
        contents.versions.sort_by(|a, b| (&a.key, a.version.number).cmp(&(&b.key, b.version.number)));
        Ok(contents)
    }

    /// Leaves of the trainings and studies what a user who is no administrator can restore.
    pub(super) fn keep_only_models(&mut self) {
        for training in std::mem::take(&mut self.trainings) {
            let files = training.finished_models().map(|(name, digest)| (name.into(), self.model(digest)));
            let models = files.collect();
            let Common { id, name, .. } = training.common;
            self.trusted.push(TrustedResource { kind: RecordKind::Training, id, name, models });
        }
        for study in self.studies.drain(..) {
            let Common { id, name, .. } = study.common;
            self.trusted.push(TrustedResource { kind: RecordKind::Study, id, name, models: Vec::new() });
        }
    }

    pub(super) fn table(&self, dataset: Digest) -> DataFile {
        if let Some(file) = self.elsewhere.get(&dataset) {
            return file.clone();
        }
        let path = self.directory.join(format!("datasets/{dataset}.arrows"));
        let digest =
            fs::read_to_string(path.with_extension("digest")).ok().and_then(|text| text.trim().parse().ok());
        DataFile::Whole(path, digest)
    }

    pub(super) async fn read_model(&self, digest: Digest) -> Result<Bytes, SnapshotError> {
        Store::directory(self.directory.clone()).read_checked(&format!("models/{digest}.dml"), digest).await
    }

    fn model(&self, digest: Digest) -> DataFile {
        DataFile::Whole(self.directory.join(format!("models/{digest}.dml")), Some(digest))
    }

    pub(super) fn content(&self, digest: Digest) -> DataFile {
        let whole = || DataFile::Whole(self.directory.join(format!("ledger/content/{digest}")), Some(digest));
        self.elsewhere.get(&digest).cloned().unwrap_or_else(whole)
    }

    pub(super) fn data_files(&self) -> Vec<DataFile> {
        let tables = self.datasets.iter().map(|dataset| self.table(dataset.id));
        let models = self
            .trainings
            .iter()
            .flat_map(SavedTraining::finished_models)
            .map(|(_, digest)| self.model(digest));
        let contents =
            self.versions.iter().filter_map(|item| Some(self.content(item.version.content?.digest)));
        tables.chain(models).chain(contents).collect()
    }

    pub(super) fn counts(&self) -> Counts {
        Counts {
            datasets: self.datasets.len() as u64,
            trainings: self.trainings.len() as u64,
            models: self.trainings.iter().flat_map(SavedTraining::finished_models).count() as u64,
            studies: self.studies.len() as u64,
            versions: self.versions.len() as u64,
            deployments: self.deployments.len() as u64,
            workflows: self.workflows.len() as u64,
            ..Counts::default()
        }
    }
}

impl DataFile {
    /// Checks a whole file. Chunks are checked as they are read.
    pub(super) async fn check(&self) -> Result<(), SnapshotError> {
        let Self::Whole(path, recorded) = self else { return Ok(()) };
        match with_file(path.clone(), |path| if_present(digest_of(path))).await? {
            Some(found) if recorded.is_none_or(|recorded| recorded == found) => Ok(()),
            Some(_) => Err(SnapshotError::damaged(path.display(), "does not match its recorded digest")),
            None => Err(SnapshotError::damaged(path.display(), "is missing")),
        }
    }

    /// Checks the file, and returns its bytes.
    pub(super) async fn open(self) -> Result<BoxStream<'static, UploadChunk>, SnapshotError> {
        self.check().await?;
        match self {
            Self::Whole(path, _) => {
                let file = tokio::fs::File::from_std(with_file(path, |path| fs::File::open(path)).await?);
                let bytes = stream::try_unfold(file, |mut file| async move {
                    let mut buffer = Vec::with_capacity(BUFFER_BYTES);
                    Ok((file.read_buf(&mut buffer).await? > 0).then(|| (buffer.into(), file)))
                });
                Ok(bytes.boxed())
            }
            Self::Chunks { store, files, is_table } => {
                let chunks = stream::iter(files).enumerate().then(move |(index, (path, digest))| {
                    let store = store.clone();
                    async move {
                        let bytes = store.read_checked(&path, digest).await.map_err(io::Error::other)?;
                        let part = if is_table {
                            stream_part(&bytes, index == 0).map_err(io::Error::other)?
                        } else {
                            &bytes
                        };
                        Ok(bytes.slice_ref(part))
                    }
                });
                let end = is_table.then(|| Ok(Bytes::copy_from_slice(&STREAM_END)));
                Ok(chunks.chain(stream::iter(end)).boxed())
            }
        }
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

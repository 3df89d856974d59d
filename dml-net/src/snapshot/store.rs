//! The files of a snapshot, in a directory or a bucket.

use std::{
    fs,
    io::{self, Write},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::SystemTime,
};

use axum::body::Bytes;
use dml_core::Digest;
use dml_net_protocol::problem::Problem;
use dml_net_transport::{s3::Lifecycle, storage::Storage};
use dml_store::{gitignore, private};

use super::{files::DIRECTORIES, history::EARLIER, index::INDEX, report::SnapshotError};

/// The number of resources that are transferred at once. Each holds one blob in memory.
pub(super) const CONCURRENCY: usize = 8;

#[derive(Clone)]
enum Place {
    Directory(PathBuf),
    Bucket(Storage),
}

type ProgressFn = dyn Fn(&str, usize, usize) + Send + Sync;

#[derive(Clone)]
pub(super) struct Store {
    place: Place,
    pub(super) on_progress: Arc<ProgressFn>,
    /// Set once an object is found that the bucket has archived or will delete.
    pub(super) has_lifecycle_rule: Arc<AtomicBool>,
}

/// A file in one of a snapshot's directories.
pub(super) struct Entry {
    pub(super) name: String,
    pub(super) bytes: u64,
    /// The time on the clock of the store.
    pub(super) modified: SystemTime,
}

fn bucket_error(problem: Problem) -> SnapshotError {
    SnapshotError::Storage(problem.detail.clone())
}

/// Runs an operation on a file, on a blocking thread.
pub(super) async fn with_file<T: Send + 'static>(
    path: PathBuf,
    operation: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
) -> Result<T, SnapshotError> {
    let operation = move || operation(&path).map_err(|error| format!("{}: {error}", path.display()));
    let result = tokio::task::spawn_blocking(operation).await;
    result.unwrap_or_else(|error| Err(error.to_string())).map_err(SnapshotError::Storage)
}

/// Converts a missing file to `None`.
pub(super) fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

impl Store {
    pub(super) fn directory(directory: PathBuf) -> Self {
        Self::new(Place::Directory(directory))
    }

    pub(super) fn bucket(bucket: Storage) -> Self {
        Self::new(Place::Bucket(bucket))
    }

    fn new(place: Place) -> Self {
        Self { place, on_progress: Arc::new(|_, _, _| ()), has_lifecycle_rule: Arc::default() }
    }

    pub(super) fn as_directory(&self) -> Option<&Path> {
        if let Place::Directory(directory) = &self.place { Some(directory) } else { None }
    }

    /// Returns the path or the URL of a file, for messages.
    pub(super) fn locate(&self, file: &str) -> String {
        match &self.place {
            Place::Directory(directory) => directory.join(file).display().to_string(),
            Place::Bucket(bucket) => format!("{}/{file}", bucket.url().trim_end_matches('/')),
        }
    }

    pub(super) fn progress(&self, activity: &str, done: usize, total: usize) {
        (self.on_progress)(activity, done, total);
    }

    pub(super) async fn read(&self, file: &str) -> Result<Option<Bytes>, SnapshotError> {
        match &self.place {
            Place::Directory(directory) => {
                with_file(directory.join(file), |path| if_present(fs::read(path).map(Bytes::from))).await
            }
            Place::Bucket(bucket) => bucket.get(file).await.map_err(bucket_error),
        }
    }

    /// Reads a file that must have this digest.
    pub(super) async fn read_checked(&self, file: &str, digest: Digest) -> Result<Bytes, SnapshotError> {
        match self.read(file).await? {
            Some(bytes) if Digest::of(&bytes) == digest => Ok(bytes),
            Some(_) => Err(SnapshotError::damaged(self.locate(file), "does not match its recorded digest")),
            None => Err(SnapshotError::damaged(self.locate(file), "is missing")),
        }
    }

    /// Returns `true` if a file need not be written again. Downloads cost money, so a bucket's objects are trusted.
    pub(super) async fn has(&self, file: &str, digest: Digest) -> Result<bool, SnapshotError> {
        match &self.place {
            Place::Directory(_) => Ok(self.read_checked(file, digest).await.is_ok()),
            Place::Bucket(bucket) => {
                let Some(lifecycle) = bucket.lifecycle(file).await.map_err(bucket_error)? else {
                    return Ok(false);
                };
                self.has_lifecycle_rule.fetch_or(lifecycle != Lifecycle::Kept, Relaxed);
                Ok(matches!(lifecycle, Lifecycle::Kept | Lifecycle::Expires))
            }
        }
    }

    pub(super) async fn list(&self, directory: &str) -> Result<Vec<Entry>, SnapshotError> {
        match &self.place {
            Place::Directory(root) => with_file(root.join(directory), list_files).await,
            Place::Bucket(bucket) => {
                let objects = bucket.list(directory).await.map_err(bucket_error)?.into_iter();
                let entries = objects.filter_map(|object| {
                    let name = object.location.filename()?.into();
                    Some(Entry { name, bytes: object.size, modified: object.last_modified.into() })
                });
                Ok(entries.collect())
            }
        }
    }

    pub(super) async fn delete(&self, directory: &str, names: Vec<String>) -> Result<(), SnapshotError> {
        match &self.place {
            Place::Directory(root) => {
                let remove = move |directory: &Path| {
                    names
                        .iter()
                        .try_for_each(|name| if_present(fs::remove_file(directory.join(name))).map(drop))
                };
                with_file(root.join(directory), remove).await
            }
            Place::Bucket(bucket) => bucket.delete(directory, &names).await.map_err(bucket_error),
        }
    }

    /// Lists the files of a snapshot in the `.gitignore` of its directory.
    pub(super) async fn ignore_in_git(&self) -> Result<(), SnapshotError> {
        let Some(directory) = self.as_directory() else { return Ok(()) };
        // A directory such as `models` may also have the user's files, so the patterns match only names that are digests.
        let digest = format!("{}*", "[0-9a-f]".repeat(12));
        let mut patterns = Vec::from(DIRECTORIES.map(|name| format!("/{name}/{digest}")));
        patterns.extend([format!("/{INDEX}"), format!("/{EARLIER}/*-[0-9]*.json"), "/format-1-*/".into()]);
        // An interrupted save leaves temporary files.
        patterns.push(".tmp??????".into());
        with_file(directory.into(), private::create_dir_all).await?;
        let root = directory.to_owned();
        with_file(directory.join(gitignore::FILE), move |_: &Path| gitignore::add(&root, &patterns)).await
    }

    /// Replaces a file atomically and durably.
    pub(super) async fn write(&self, file: &str, bytes: Bytes) -> Result<(), SnapshotError> {
        match &self.place {
            Place::Directory(directory) => {
                with_file(directory.join(file), move |path| write_file(path, &bytes)).await
            }
            Place::Bucket(bucket) => bucket.put(file, bytes).await.map_err(bucket_error),
        }
    }
}

fn list_files(directory: &Path) -> io::Result<Vec<Entry>> {
    let mut entries = Vec::new();
    for entry in if_present(fs::read_dir(directory))?.into_iter().flatten() {
        let entry = entry?;
        if let Some(metadata) = if_present(entry.metadata())?.filter(fs::Metadata::is_file) {
            let name = entry.file_name().to_string_lossy().into_owned();
            entries.push(Entry { name, bytes: metadata.len(), modified: metadata.modified()? });
        }
    }
    Ok(entries)
}

/// Writes a file that only its owner can read.
fn write_file(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let directory = path.parent().filter(|parent| parent != &Path::new("")).unwrap_or(Path::new("."));
    private::create_dir_all(directory)?;
    // On Windows, `persist` accepts a long path only in the canonical form.
    let directory = directory.canonicalize().unwrap_or_else(|_| directory.into());
    let mut file = tempfile::NamedTempFile::new_in(&directory)?;
    file.write_all(bytes)?;
    file.as_file().sync_all()?;
    file.persist(directory.join(path.file_name().unwrap_or_default()))?;
    #[cfg(unix)]
    fs::File::open(directory)?.sync_all()?;
    Ok(())
}

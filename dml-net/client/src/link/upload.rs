//! Writing the chunks of one new record, to the db nodes or under a new prefix in the bucket.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use axum::body::Bytes;
use dml_core::{
    Body, Chunk, Digest,
    node::{Authority, Create, PrefixRef, Request, Response},
    record::Annotation,
    retention::Marks,
};
use dml_net_protocol::{clock::now, compile_once, format::span, problem::Problem, random::random};
use dml_net_transport::storage::{SEALED, Storage};
use object_store::ObjectMeta;
use tokio::runtime::Handle;

use super::{Link, LinkError, storage::UploadTarget};

/// The destination for the chunks of one record. Clones share it.
#[derive(Clone)]
#[doc(hidden)]
pub struct Upload {
    link: Link,
    /// `None` if the chunks go to the db nodes.
    prefix: Option<Arc<NewPrefix>>,
    /// The owner of the record, if it is private.
    owner: Option<String>,
    /// The marks that the record gets.
    marks: Option<Marks>,
}

/// A prefix that no record lists yet. Dropping it removes its objects, unless they have been submitted.
struct NewPrefix {
    storage: Storage,
    target: UploadTarget,
    name: String,
    runtime: Handle,
    state: Mutex<PrefixState>,
}

#[derive(Default)]
struct PrefixState {
    /// The chunks that have been written, or are being written.
    chunks: BTreeSet<Digest>,
    /// The start of the latest write, on the wall clock, which also counts the time that the machine sleeps.
    last_write: Option<Duration>,
    /// Set once a request names the prefix. From then on, only a db node can tell whether it is garbage.
    is_submitted: bool,
}

#[compile_once]
impl Link {
    /// Starts an upload to the bucket, or to the db nodes if this worker has no bucket.
    #[doc(hidden)]
    pub async fn begin_upload(&self) -> Result<Upload, LinkError> {
        let Some(storage) = self.storage() else { return Ok(self.local_upload()) };
        let target = self.upload_target(storage).await?;
        Ok(Upload {
            link: self.clone(),
            prefix: Some(NewPrefix::new(storage.clone(), target, Handle::current())),
            owner: None,
            marks: None,
        })
    }

    /// Starts an upload to the db nodes.
    #[doc(hidden)]
    pub fn local_upload(&self) -> Upload {
        Upload { link: self.clone(), prefix: None, owner: None, marks: None }
    }
}

#[compile_once]
impl Upload {
    /// Records who creates the record.
    pub fn marked(self, marks: Marks) -> Self {
        Self { marks: Some(marks), ..self }
    }

    /// Returns the bucket, or `None` if the chunks go to the db nodes.
    pub(super) fn storage(&self) -> Option<&Storage> {
        self.prefix.as_ref().map(|prefix| &prefix.storage)
    }

    /// Returns this upload, for a record that is private to `owner` if there is one.
    pub fn owned_by(&self, owner: Option<&str>) -> Self {
        Self { owner: owner.map(Into::into), ..self.clone() }
    }

    /// Starts another upload to the same place.
    pub(super) fn sibling(&self) -> Self {
        let like = |other: &Arc<NewPrefix>| {
            NewPrefix::new(other.storage.clone(), other.target.clone(), other.runtime.clone())
        };
        Self { prefix: self.prefix.as_ref().map(like), ..self.clone() }
    }

    /// Stores a chunk durably, and describes it as one without rows.
    pub async fn put(&self, bytes: impl Into<Bytes>) -> Result<Chunk, LinkError> {
        let bytes: Bytes = bytes.into();
        let size = bytes.len() as u64;
        let digest = match &self.prefix {
            Some(prefix) => prefix.put(bytes).await?,
            None => self.link.put_chunk(bytes).await?,
        };
        Ok(Chunk { digest, rows: 0, bytes: size })
    }

    /// Reads a chunk back.
    pub async fn get(&self, digest: Digest) -> Result<Bytes, LinkError> {
        match &self.prefix {
            Some(prefix) => Ok(prefix.storage.chunk(&prefix.name, digest).await?),
            None => self.link.blob(digest).await,
        }
    }

    /// Creates the record that owns the chunks, or adds the name to an existing one. No write may be in progress.
    pub async fn create(&self, body: Body, name: Option<String>) -> Result<Response, LinkError> {
        self.send(Create::new(body, name)).await
    }

    /// Like [`Self::create`], with an annotation in place of a name.
    pub async fn annotate(&self, body: Body, annotation: Annotation) -> Result<Response, LinkError> {
        self.send(Create::annotated(body, annotation)).await
    }

    async fn send(&self, create: Create) -> Result<Response, LinkError> {
        let chunks = create.body.blobs();
        let is_dataset = create.body.as_dataset().is_some();
        let create = Create { owner: self.owner.clone(), marks: self.marks.clone(), ..create };
        let create =
            |prefix| self.link.ask_for(Authority::Cluster, Request::Create(Create { prefix, ..create }));
        self.submit(chunks, is_dataset, create).await
    }

    /// Hands `chunks` over to the record that `create` creates with the upload's prefix, if it has one.
    pub(super) async fn submit<F: Future<Output = Result<Response, LinkError>>>(
        &self,
        chunks: Vec<Digest>,
        is_dataset: bool,
        create: impl FnOnce(Option<PrefixRef>) -> F,
    ) -> Result<Response, LinkError> {
        let Some(prefix) = &self.prefix else { return create(None).await };
        prefix.submit(chunks).await?;
        // After an error the record may exist or not. The prefix stays unsealed, which defers its collection.
        let response = create(Some(PrefixRef::New(prefix.name.clone()))).await?;
        let mut repaired = Ok(());
        if let Response::Created { id, new: false, .. } = response
            && is_dataset
        {
            repaired = self.repair(prefix, id).await;
        }
        if let Err(error) = prefix.storage.put(&prefix.key(SEALED), Bytes::new()).await {
            tracing::warn!(%error, prefix = prefix.name, "failed to seal a prefix, which delays its collection");
        }
        repaired.map(|()| response)
    }

    /// Replaces the objects of an existing dataset that are missing or have changed with those just uploaded.
    async fn repair(&self, prefix: &NewPrefix, dataset: Digest) -> Result<(), LinkError> {
        let listed = self.link.fetch_prefixes(dataset).await?;
        let storage = &prefix.storage;
        for other in listed.iter().filter(|other| **other != prefix.name) {
            let existing = fingerprints(storage.list(other).await?);
            for (name, fingerprint) in fingerprints(storage.list(&prefix.name).await?) {
                let key = format!("{other}/{name}");
                let is_intact = match existing.get(&name) {
                    Some(found) if *found == fingerprint => true,
                    // With SSE-KMS, equal content has different ETags. A chunk's name is its digest.
                    Some(_) => {
                        matches!(storage.digest(&key).await, Ok(Some(digest)) if digest.to_string() == name)
                    }
                    None => false,
                };
                if !is_intact {
                    storage.copy(&prefix.key(&name), &key).await?;
                }
            }
        }
        Ok(())
    }
}

/// Returns the size and the ETag of each object, by name.
fn fingerprints(objects: Vec<ObjectMeta>) -> BTreeMap<String, (u64, Option<String>)> {
    let entry = |object: ObjectMeta| Some((object.location.filename()?.into(), (object.size, object.e_tag)));
    objects.into_iter().filter_map(entry).collect()
}

impl NewPrefix {
    fn new(storage: Storage, target: UploadTarget, runtime: Handle) -> Arc<Self> {
        let name = format!("{}/{:016x}{:016x}", target.directory, random(), random());
        Arc::new(Self { storage, target, name, runtime, state: Mutex::default() })
    }

    fn key(&self, name: &str) -> String {
        format!("{}/{name}", self.name)
    }

    /// Locks the state, unless the upload has paused for so long that a db node may have removed its objects.
    fn lock_unexpired(&self) -> Result<MutexGuard<'_, PrefixState>, Problem> {
        let state = self.state.lock().expect("lock poisoned");
        if state.last_write.is_some_and(|at| now().saturating_sub(at) > self.target.max_pause) {
            let limit = span(self.target.max_pause.as_secs());
            return Err(Problem::unavailable(format!(
                "the upload paused for more than {limit}: send it again"
            )));
        }
        Ok(state)
    }

    async fn put(&self, bytes: Bytes) -> Result<Digest, Problem> {
        let digest = Digest::of(&bytes);
        {
            let mut state = self.lock_unexpired()?;
            state.last_write = Some(now());
            state.chunks.insert(digest);
        }
        self.storage.put(&self.key(&digest.to_string()), bytes).await?;
        Ok(digest)
    }

    /// Removes the chunks that are not `needed`, such as those of a first pass that guessed a column's type wrongly, and
    /// gives up the right to remove the others.
    async fn submit(&self, needed: Vec<Digest>) -> Result<(), Problem> {
        let needed = BTreeSet::from_iter(needed);
        let surplus: Vec<_> =
            self.lock_unexpired()?.chunks.difference(&needed).map(Digest::to_string).collect();
        self.storage.delete(&self.name, &surplus).await?;
        self.lock_unexpired()?.is_submitted = true;
        Ok(())
    }
}

impl Drop for NewPrefix {
    fn drop(&mut self) {
        let Ok(state) = self.state.get_mut() else { return };
        if state.is_submitted || state.chunks.is_empty() {
            return;
        }
        let names: Vec<String> = state.chunks.iter().map(Digest::to_string).collect();
        let storage = self.storage.clone();
        let prefix = std::mem::take(&mut self.name);
        self.runtime.spawn(async move {
            if let Err(error) = storage.delete(&prefix, &names).await {
                tracing::warn!(%error, prefix, "failed to remove an unused upload; a db node will collect it");
            }
        });
    }
}

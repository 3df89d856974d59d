//! What the steps of a task have in common: reading its input, and committing a result to the ledger.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use axum::body::Bytes;
use dml_core::{
    Chunk, Digest, Note,
    ledger::{Actor, Command, ContentRef, MAX_REASON_BYTES, Operation, Query, Rejection, TaskChange},
    serving::{StepGrant, StepReport},
};
use dml_net_client::link::{LinkError, Upload};
use dml_net_protocol::{
    ledger::{Consistency, ReadRequest},
    problem::Problem,
    random::random,
    storage::is_damaged,
};
use dml_net_transport::memory::{MemoryUse, Reservation};
use tokio::time::{Instant, sleep};

use super::{Serving, task_input::TaskInput};

/// The time for which a worker keeps trying to commit a result, which outlasts an election and a restart.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(30);

/// The delay before another attempt, and before a step that failed temporarily is released.
pub(super) const RETRY_DELAY: Duration = Duration::from_millis(500);

/// The reason that a step produced no result.
#[derive(Debug)]
pub(super) enum StepError {
    /// Any worker would fail too, so the task fails.
    Fatal(String),
    /// Another attempt or another worker may succeed.
    Transient(String),
}

impl StepError {
    pub(super) fn fatal(error: impl std::fmt::Display) -> Self {
        Self::Fatal(error.to_string())
    }
}

impl From<Problem> for StepError {
    fn from(problem: Problem) -> Self {
        if problem.status == 413 || is_damaged(&problem) {
            Self::Fatal(problem.detail)
        } else {
            Self::Transient(problem.detail)
        }
    }
}

impl From<LinkError> for StepError {
    fn from(error: LinkError) -> Self {
        Problem::from(error).into()
    }
}

/// A step that this worker is performing.
pub(super) struct RunningStep {
    pub(super) serving: Arc<Serving>,
    pub(super) grant: StepGrant,
    report: Mutex<StepReport>,
}

impl RunningStep {
    pub(super) fn new(serving: Arc<Serving>, grant: StepGrant) -> Self {
        Self { serving, grant, report: Mutex::default() }
    }

    pub(super) fn report(&self) -> StepReport {
        *self.report.lock().expect("lock poisoned")
    }

    pub(super) fn update_report(&self, update: impl FnOnce(&mut StepReport)) {
        update(&mut self.report.lock().expect("lock poisoned"));
    }

    /// Waits for the memory to read and write a chunk, and for `extra_bytes`.
    pub(super) async fn reserve_memory(&self, extra_bytes: u64) -> Result<Reservation, Problem> {
        let bytes = 2 * dml_compute::table::CHUNK_BYTES + extra_bytes;
        self.serving.models.memory.reserve_toward(MemoryUse::Work, bytes).await
    }

    /// Returns the user on whose behalf the step reads and writes.
    pub(super) fn actor(&self) -> Actor {
        Actor::new(self.grant.step.task.owner(), &self.serving.worker, false)
    }

    /// Returns a chunk of the record `owner` that further parts are likely to need.
    pub(super) async fn cached_chunk(&self, owner: Digest, digest: Digest) -> Result<Bytes, LinkError> {
        if let Some(bytes) = self.serving.cache.blob(&digest) {
            return Ok(bytes);
        }
        let bytes = self.serving.link.chunk(owner, digest).await?;
        self.serving.cache.insert_blob(digest, &bytes);
        Ok(bytes)
    }

    pub(super) async fn input(&self) -> Result<TaskInput, StepError> {
        let chunks = self.serving.link.content_chunks(self.grant.input).await?;
        let first = chunks.and_then(|chunks| chunks.into_iter().next());
        let first = first
            .ok_or_else(|| StepError::Transient("the task's input is on no reachable db node".into()))?;
        let bytes = self.cached_chunk(self.grant.input, first.digest).await?;
        // A newer worker may know the format.
        blocking(move || TaskInput::decode(&bytes).map_err(StepError::Transient)).await
    }

    /// Replicates stored chunks, and commits the change that refers to them by this digest.
    pub(super) async fn commit_content(
        &self,
        upload: &Upload,
        chunks: Vec<Chunk>,
        digest: Digest,
        notes: Vec<Note>,
        change: impl FnOnce(ContentRef) -> TaskChange,
    ) -> Result<(), StepError> {
        let link = &self.serving.link;
        let bytes = chunks.iter().map(|chunk| chunk.bytes).sum();
        let query = Query::CheckAppend { key: self.grant.step.task.clone(), expect: None };
        let request = ReadRequest { actor: self.actor(), query, consistency: Consistency::Linearizable };
        let response = retry(|| link.read_ledger(&request)).await?;
        let stamp = response.listing.map_err(rejected)?.stamp;
        let (id, _) = upload.create_content(stamp, response.min_replicas, chunks).await?;
        self.commit(change(ContentRef::new(id, stamp, bytes, digest)), notes).await
    }

    pub(super) async fn fail_task(&self, reason: &str) -> Result<(), StepError> {
        self.commit(
            TaskChange::Fail(reason[..reason.floor_char_boundary(MAX_REASON_BYTES)].into()),
            Vec::new(),
        )
        .await
    }

    async fn commit(&self, change: TaskChange, notes: Vec<Note>) -> Result<(), StepError> {
        let id = Digest::of_value(&(random(), random()));
        let command = Command::new(id, self.actor(), self.grant.step.task.clone(), Operation::Task(change));
        let command = command.map_err(StepError::fatal)?.with_notes(notes);
        retry(|| self.serving.link.write_ledger(&command)).await?.map(drop).map_err(rejected)
    }
}

fn rejected(rejection: Rejection) -> StepError {
    StepError::Transient(format!("the ledger rejected the result: {rejection:?}"))
}

/// Repeats a request while the ledger is unavailable.
async fn retry<T, F: Future<Output = Result<T, Problem>>>(request: impl Fn() -> F) -> Result<T, Problem> {
    let deadline = Instant::now() + COMMIT_TIMEOUT;
    loop {
        match request().await {
            Err(problem) if problem.status == 503 && Instant::now() < deadline => sleep(RETRY_DELAY).await,
            result => return result,
        }
    }
}

/// Runs a computation off the async threads. A panic would recur on any worker, so it fails the task.
pub(super) async fn blocking<T: Send + 'static>(
    compute: impl FnOnce() -> Result<T, StepError> + Send + 'static,
) -> Result<T, StepError> {
    tokio::task::spawn_blocking(compute).await.map_err(|error| match error.is_panic() {
        true => StepError::fatal(error),
        false => StepError::Transient(error.to_string()),
    })?
}

//! An owner's tracking log: the stream that holds it, and this worker's copy of its state.
//!
//! The state changes only by reading the stream, so it never shows a write that is not durable.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Mutex, RwLock, Weak,
        atomic::{AtomicI64, Ordering::SeqCst},
    },
    time::Duration,
};

use arrow_array::RecordBatch;
use dml_core::Digest;
use dml_net_protocol::problem::Problem;
use dml_net_worker::streams::{RowSink, Stream, Streams, now_ms, positions};
use tokio::{
    sync::oneshot,
    time::{Instant, sleep},
};

use super::{
    change::{Change, Row, Rows, Subject},
    state::State,
};

/// The name of the stream, and the start of those of its attachments.
pub(crate) const STREAM: &str = "tracking";

/// The time without a request after which a worker drops its copy of a state.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3600);

/// The logs that this worker has open, by owner, with the time of their last use.
#[derive(Default)]
pub(crate) struct TrackingLogs(Mutex<BTreeMap<String, (Arc<Log>, Instant)>>);

impl TrackingLogs {
    pub(crate) fn open(self: &Arc<Self>, streams: &Arc<Streams>, owner: &str) -> Arc<Log> {
        let mut logs = self.0.lock().expect("lock poisoned");
        let (log, used_at) = logs.entry(owner.into()).or_insert_with(|| {
            tokio::spawn(Self::close_when_idle(Arc::downgrade(self), owner.into()));
            (Arc::new(Log::new(streams.clone(), owner)), Instant::now())
        });
        *used_at = Instant::now();
        log.clone()
    }

    async fn close_when_idle(logs: Weak<Self>, owner: String) {
        loop {
            sleep(IDLE_TIMEOUT).await;
            let Some(logs) = logs.upgrade() else { return };
            let mut logs = logs.0.lock().expect("lock poisoned");
            if logs.get(&owner).is_none_or(|(_, used_at)| used_at.elapsed() >= IDLE_TIMEOUT) {
                return drop(logs.remove(&owner));
            }
        }
    }
}

/// The rows of one request, and the channel for its outcome.
type PendingWrite = (Vec<Row>, oneshot::Sender<Result<(), Problem>>);

pub(crate) struct Log {
    pub(crate) stream: Stream,
    streams: Arc<Streams>,
    state: RwLock<State>,
    /// The greatest order that this worker has read or assigned.
    order: AtomicI64,
    progress: tokio::sync::Mutex<ReadProgress>,
    pending: Mutex<Vec<PendingWrite>>,
    /// Held while a segment is stored. The writes that arrive meanwhile share the next one.
    writing: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct ReadProgress {
    segments: BTreeSet<Digest>,
    /// The state has every write that was acknowledged before this time.
    current_at: Option<Instant>,
}

impl Log {
    fn new(streams: Arc<Streams>, owner: &str) -> Self {
        Self {
            stream: Stream::new(Some(owner), STREAM, Duration::MAX),
            streams,
            state: RwLock::default(),
            order: AtomicI64::new(0),
            progress: tokio::sync::Mutex::default(),
            pending: Mutex::default(),
            writing: tokio::sync::Mutex::default(),
        }
    }

    pub(crate) fn read<T>(&self, read: impl FnOnce(&State) -> T) -> T {
        read(&self.state.read().expect("lock poisoned"))
    }

    /// Like [`Self::read`], for work that visits the whole state.
    pub(crate) async fn scan<T: Send + 'static>(
        self: &Arc<Self>,
        read: impl FnOnce(&State) -> T + Send + 'static,
    ) -> Result<T, Problem> {
        let log = self.clone();
        tokio::task::spawn_blocking(move || log.read(read))
            .await
            .map_err(|error| Problem::internal(error.to_string()))
    }

    /// Reads every write that has been acknowledged so far, by any worker.
    pub(crate) async fn catch_up(self: &Arc<Self>) -> Result<(), Problem> {
        let called_at = Instant::now();
        let mut progress = self.progress.lock().await;
        if progress.current_at.is_some_and(|at| at > called_at) {
            return Ok(());
        }
        let started_at = Instant::now();
        let log = self.clone();
        let sink: RowSink = Arc::new(move |rows| log.apply(&rows));
        self.streams.follow(&self.stream, &mut progress.segments, &sink).await?;
        progress.current_at = Some(started_at);
        Ok(())
    }

    /// Returns `true` if the state is at most this old, or is being updated.
    pub(crate) fn is_within(&self, max_age: Duration) -> bool {
        let Ok(progress) = self.progress.try_lock() else { return true };
        progress.current_at.is_some_and(|at| at.elapsed() <= max_age)
    }

    fn apply(&self, table: &RecordBatch) -> Result<(), Problem> {
        let rows = Rows::of(table)?;
        for (row, [time, ..]) in positions(table).into_iter().enumerate() {
            let order = rows.orders.value(row);
            let subject = rows.subject(row)?;
            let changes = rows.changes(row)?;
            self.order.fetch_max(order, SeqCst);
            self.state.write().expect("lock poisoned").apply(subject, order, time, changes);
        }
        Ok(())
    }

    /// Stores changes atomically, and returns when they are durable. They override all that this worker has read.
    pub(crate) async fn write(self: &Arc<Self>, changes: &[(Subject, Vec<Change>)]) -> Result<(), Problem> {
        self.order.fetch_max(now_ms().saturating_mul(1000), SeqCst);
        let row = |(subject, changes): &(Subject, Vec<Change>)| {
            Row::new(subject, self.order.fetch_add(1, SeqCst) + 1, changes)
        };
        let (sender, outcome) = oneshot::channel();
        let rows = changes.iter().map(row).collect();
        self.pending.lock().expect("lock poisoned").push((rows, sender));
        // A task of its own, so that one client's disconnect does not fail the others' writes.
        tokio::spawn(self.clone().store_pending());
        outcome.await.map_err(|error| Problem::internal(error.to_string()))?
    }

    async fn store_pending(self: Arc<Self>) {
        let _writing = self.writing.lock().await;
        let pending = std::mem::take(&mut *self.pending.lock().expect("lock poisoned"));
        if pending.is_empty() {
            return;
        }
        let (rows, senders): (Vec<_>, Vec<_>) = pending.into_iter().unzip();
        let table = Row::table(&Vec::from_iter(rows.into_iter().flatten()));
        let outcome = self.streams.write(&self.stream, now_ms(), table).await;
        for sender in senders {
            // The client may have left.
            let _ = sender.send(outcome.clone());
        }
    }
}

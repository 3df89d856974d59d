//! An owner's tracking log: the stream that holds it, and this worker's copy of its state.
//!
//! The state changes only by reading the stream, so it never shows a write that is not durable. It is charged to the
//! worker's memory budget, and dropped as a whole if it does not fit.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Mutex, RwLock, Weak,
        atomic::{AtomicI64, Ordering::SeqCst},
    },
    time::Duration,
};

use arrow_array::RecordBatch;
use dml_core::{Digest, ErrorCode};
use dml_net_protocol::{format::size, problem::Problem};
use dml_net_transport::memory::{MemoryBudget, MemoryUse, Reservation};
use dml_net_worker::{
    WorkerState,
    streams::{RowSink, Stream, Streams, now_ms, positions},
};
use tokio::{
    runtime::Handle,
    sync::oneshot,
    time::{Instant, sleep},
};

use super::{
    change::{Change, Row, Rows, Subject},
    histories::HistoryCache,
    state::State,
};

/// The name of the stream, and the start of those of its attachments.
pub(crate) const STREAM: &str = "tracking";

/// The time without a request after which a worker drops its copy of a state.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3600);

/// The memory that states may take even if deployed models fill the budget. It fits the budget's lane for small uses.
const MIN_MEMORY_LIMIT: u64 = 12 << 20;

/// The logs that this worker has open, by owner, with the time of their last use.
#[derive(Default)]
pub(crate) struct TrackingLogs(Mutex<BTreeMap<String, (Arc<Log>, Instant)>>);

impl TrackingLogs {
    pub(crate) fn open(self: &Arc<Self>, worker: &WorkerState, owner: &str) -> Arc<Log> {
        let mut logs = self.0.lock().expect("lock poisoned");
        let (log, used_at) = logs.entry(owner.into()).or_insert_with(|| {
            let log = Arc::new(Log::new(Arc::downgrade(self), worker, owner));
            tokio::spawn(Self::close_when_idle(Arc::downgrade(self), Arc::downgrade(&log)));
            (log, Instant::now())
        });
        *used_at = Instant::now();
        log.clone()
    }

    async fn close_when_idle(logs: Weak<Self>, log: Weak<Log>) {
        while log.strong_count() > 0 {
            sleep(IDLE_TIMEOUT).await;
            let Some(logs) = logs.upgrade() else { return };
            logs.0.lock().expect("lock poisoned").retain(|_, (_, used_at)| used_at.elapsed() < IDLE_TIMEOUT);
        }
    }

    /// Forgets a log. Its state is freed when the last request that uses it ends.
    fn close(&self, log: &Log) {
        self.0.lock().expect("lock poisoned").retain(|_, (open, _)| !std::ptr::eq(open.as_ref(), log));
    }

    /// Closes the least recently used log that no request is using. Returns `false` if there is none.
    fn close_unused(&self) -> bool {
        let mut logs = self.0.lock().expect("lock poisoned");
        let unused = logs.iter().filter(|(_, (log, _))| Arc::strong_count(log) == 1);
        let owner = unused.min_by_key(|(_, (_, used_at))| *used_at).map(|(owner, _)| owner.clone());
        owner.is_some_and(|owner| logs.remove(&owner).is_some())
    }
}

/// Returns the memory that the states of all owners may take together.
fn memory_limit(budget: &MemoryBudget) -> u64 {
    budget.ceiling(MemoryUse::Tracking).min(budget.capacity() / 4 * 3).max(MIN_MEMORY_LIMIT)
}

fn not_enough_memory(limit: u64) -> Problem {
    let detail = format!(
        "the tracked runs need more than the {} of memory that this worker has for them: give it more memory, or delete \
         some runs and run `dml prune`",
        size(limit)
    );
    Problem::of(ErrorCode::NotEnoughMemory, detail)
}

/// The rows of one request, and the channel for its outcome.
type PendingWrite = (Vec<Row>, oneshot::Sender<Result<(), Problem>>);

pub(crate) struct Log {
    pub(crate) stream: Stream,
    pub(crate) histories: Arc<HistoryCache>,
    logs: Weak<TrackingLogs>,
    streams: Arc<Streams>,
    state: RwLock<State>,
    memory: Reservation,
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
    fn new(logs: Weak<TrackingLogs>, worker: &WorkerState, owner: &str) -> Self {
        Self {
            stream: Stream::new(Some(owner), STREAM, Duration::MAX),
            histories: Arc::default(),
            logs,
            streams: worker.streams.clone(),
            state: RwLock::default(),
            memory: worker.memory.reservation(MemoryUse::Tracking),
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
            // Under one lock, so that a scan which starts later finds in the state every row that its cache has missed.
            let mut state = self.state.write().expect("lock poisoned");
            self.histories.apply(&subject, &changes);
            state.apply(subject, order, time, changes);
        }
        let Some(logs) = self.logs.upgrade() else { return Ok(()) };
        self.reserve_state(&logs).inspect_err(|_| logs.close(self))
    }

    /// Adjusts the reservation to the state. It blocks the thread while others hold the memory.
    fn reserve_state(&self, logs: &TrackingLogs) -> Result<(), Problem> {
        let needed = self.read(|state| state.memory);
        let reserved = self.memory.bytes();
        // With some slack, most writes do not wait for the budget.
        let wanted = needed + needed / 8;
        if needed <= reserved {
            self.memory.set(reserved.min(wanted));
            return Ok(());
        }
        let budget = self.memory.budget();
        let limit = memory_limit(budget);
        if needed > limit {
            return Err(not_enough_memory(limit));
        }
        let wanted = wanted.min(limit);
        while budget.used(MemoryUse::Tracking).saturating_sub(reserved) + wanted > limit {
            if !logs.close_unused() {
                let detail = "other tracked runs are using the worker's memory: try again in a moment, or use another worker";
                return Err(Problem::of(ErrorCode::TooMuchAtOnce, detail));
            }
        }
        if self.memory.try_grow_to(wanted).is_ok() {
            return Ok(());
        }
        // Requests hold memory while they wait for this state, so it must not wait for theirs.
        let others =
            [MemoryUse::Upload, MemoryUse::Work, MemoryUse::Step].map(|purpose| budget.used(purpose));
        if wanted + others.iter().sum::<u64>() <= budget.ceiling(MemoryUse::Tracking) {
            self.memory.set(wanted);
        }
        Handle::current().block_on(self.memory.grow_to(wanted))
    }

    /// Fails if the state may not grow. It can then still be loaded with what others have written meanwhile, and be pruned.
    pub(crate) fn require_free_memory(&self) -> Result<(), Problem> {
        let limit = memory_limit(self.memory.budget()) / 3 * 2;
        if self.read(|state| state.memory) < limit { Ok(()) } else { Err(not_enough_memory(limit)) }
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

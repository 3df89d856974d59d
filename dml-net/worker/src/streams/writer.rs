//! Stores the rows that a worker appends to one stream.

use std::{
    collections::VecDeque,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{
            AtomicBool, AtomicI64, AtomicUsize,
            Ordering::{Relaxed, SeqCst},
        },
    },
    time::Duration,
};

use arrow_array::{ArrayRef, Int64Array, RecordBatch};
use dml_core::stream::{FAN_IN, Position, Segment};
use dml_net_client::link::Link;
use dml_net_protocol::{problem::Problem, random::random};
use dml_net_transport::telemetry::metrics::Counter;
use tokio::{
    sync::{Notify, Semaphore, watch},
    time::timeout,
};

use super::{
    COUNT_COLUMN, Stream, blocking,
    buffer::{Buffer, EncodedSegment, Part, join},
    chunk,
    compaction::Compactor,
    malformed, now_ms,
    quota::QuotaCheck,
    reader::Unstored,
    segments::SegmentUpload,
};

/// The time for which a row is buffered, and thus what a killed worker can lose.
const FLUSH_INTERVAL: Duration = Duration::from_secs(1);

/// The size from which a buffer is flushed early.
const FLUSH_BYTES: usize = 2 << 20;

pub(super) struct Writer {
    pub(super) stream: Stream,
    pub(super) dropped_rows: Counter,
    link: Link,
    compactor: Arc<Compactor>,
    memory: Arc<Semaphore>,
    quota: QuotaCheck,
    /// The writer of the [counts of dropped rows](Stream::drop_counts).
    drop_counts: Option<Arc<Self>>,
    id: i64,
    next_sequence: AtomicI64,
    buffer: Mutex<Buffer>,
    /// The segments that are not known to be durable. A flush holds the lock throughout.
    unstored: tokio::sync::Mutex<VecDeque<EncodedSegment>>,
    /// The number of flushes that have taken the buffer.
    flushes: AtomicUsize,
    /// The number of segments that were stored since the last compaction.
    uncompacted: AtomicUsize,
    is_failing: AtomicBool,
    /// Set once nothing is stored any more.
    is_suspended: watch::Sender<bool>,
    has_rows: Notify,
    is_filling: Notify,
    needs_compaction: Notify,
}

impl Writer {
    pub(super) fn new(
        stream: Stream,
        link: Link,
        compactor: Arc<Compactor>,
        memory: Arc<Semaphore>,
        drop_counts: Option<Arc<Self>>,
    ) -> Self {
        Self {
            stream,
            dropped_rows: Counter::default(),
            link,
            compactor,
            memory,
            quota: QuotaCheck::default(),
            drop_counts,
            id: (random() >> 1) as i64,
            next_sequence: AtomicI64::new(0),
            buffer: Mutex::default(),
            unstored: tokio::sync::Mutex::default(),
            flushes: AtomicUsize::new(0),
            uncompacted: AtomicUsize::new(0),
            is_failing: AtomicBool::new(false),
            is_suspended: watch::Sender::new(false),
            has_rows: Notify::new(),
            is_filling: Notify::new(),
            needs_compaction: Notify::new(),
        }
    }

    pub(super) fn append(&self, time_ms: i64, rows: RecordBatch) {
        let count = rows.num_rows() as u64;
        let part = self.assign_positions(time_ms, rows);
        let bytes = u32::try_from(part.bytes()).ok().filter(|_| count > 0 && chunk::is_storable(&part.rows));
        let Some(memory) = bytes.and_then(|bytes| self.memory.clone().try_acquire_many_owned(bytes).ok())
        else {
            return self.count_dropped(count);
        };
        let mut buffer = self.buffer();
        let before = buffer.bytes();
        buffer.push(part, memory);
        self.has_rows.notify_one();
        if before < FLUSH_BYTES && buffer.bytes() >= FLUSH_BYTES {
            self.is_filling.notify_one();
        }
    }

    pub(super) async fn write(&self, time_ms: i64, rows: RecordBatch) -> Result<(), Problem> {
        if !chunk::is_storable(&rows) {
            return Err(malformed("a column has an unsupported type or a reserved name"));
        }
        if rows.num_rows() == 0 {
            return Ok(());
        }
        let part = self.assign_positions(time_ms, rows);
        self.store(&blocking(move || part.encode(0)).await?).await
    }

    pub(super) async fn write_as(&self, time_ms: i64, writer: i64, rows: RecordBatch) {
        let count = rows.num_rows() as u64;
        if count == 0 || !chunk::is_storable(&rows) || self.is_over_quota().await {
            return self.count_dropped(count);
        }
        let part =
            Part { rows, positions: (0..count as i64).map(|sequence| [time_ms, writer, sequence]).collect() };
        let store = async { self.store(&blocking(move || part.encode(0)).await?).await };
        if let Err(error) = store.await {
            tracing::warn!(%error, stream = self.stream.key, "dropping rows that cannot be stored");
            self.count_dropped(count);
        }
    }

    async fn is_over_quota(&self) -> bool {
        let owner = self.stream.key.split(':').next().unwrap_or_default();
        self.stream.obeys_quota && self.quota.is_exhausted(&self.link, owner).await
    }

    pub(super) async fn insert(&self, rows: Vec<(Position, RecordBatch)>) -> Result<(), Problem> {
        let parts =
            join(rows.into_iter().map(|(position, rows)| Part { rows, positions: vec![position] }).collect());
        for part in parts {
            self.store(&blocking(move || part.encode(0)).await?).await?;
        }
        Ok(())
    }

    /// Flushes and compacts in the background. Never completes.
    pub(super) async fn run(self: Arc<Self>) {
        tokio::join!(self.keep_flushing(), self.keep_compacting());
    }

    async fn keep_flushing(self: &Arc<Self>) {
        loop {
            self.has_rows.notified().await;
            let _ = timeout(FLUSH_INTERVAL, self.is_filling.notified()).await;
            self.clone().flush().await;
        }
    }

    async fn keep_compacting(&self) {
        loop {
            self.needs_compaction.notified().await;
            self.compact().await;
        }
    }

    /// Stores all rows that were appended so far. Returns `false` if some remain for the next attempt.
    pub(super) async fn flush(self: Arc<Self>) -> bool {
        let earlier_flushes = self.flushes.load(SeqCst);
        let mut unstored = self.unstored.lock().await;
        // Group commit: a flush that began during the wait has stored the caller's rows.
        if self.flushes.load(SeqCst) != earlier_flushes && unstored.is_empty() {
            return true;
        }
        self.flushes.fetch_add(1, SeqCst);
        let mut taken = self.take_rows();
        if taken.is_some()
            && self.is_over_quota().await
            && let Some(refused) = taken.take()
        {
            self.count_dropped(refused.rows());
            self.buffer().dropped += refused.dropped;
        }
        if let Some(buffer) = taken {
            let count = buffer.rows();
            match blocking(move || buffer.encode()).await {
                Ok(segments) => unstored.extend(segments),
                Err(error) => {
                    tracing::error!(%error, stream = self.stream.key, "dropping rows that cannot be encoded");
                    self.count_dropped(count);
                }
            }
        }
        while let Some(segment) = unstored.front() {
            if let Err(error) = self.store(segment).await {
                if !self.is_failing.swap(true, Relaxed) {
                    tracing::warn!(%error, stream = self.stream.key, "cannot store rows; keeping them in memory");
                }
                self.has_rows.notify_one();
                return false;
            }
            unstored.pop_front();
        }
        self.is_failing.store(false, Relaxed);
        self.store_drop_count().await;
        true
    }

    /// Stores the number of the dropped rows that no stored row accounts for. A failure leaves it for the next flush.
    async fn store_drop_count(&self) {
        let count = self.unreported_drops();
        let Some(writer) = self.drop_counts.as_ref().filter(|_| count > 0) else { return };
        let column: ArrayRef = Arc::new(Int64Array::from(vec![count as i64]));
        let row = RecordBatch::try_from_iter([(COUNT_COLUMN, column)]).expect("one column is a table");
        let part = writer.assign_positions(now_ms(), row);
        let Ok(segment) = blocking(move || part.encode(0)).await else { return };
        // The other writer repeats the very same segment, so a lost response counts nothing twice.
        let mut unstored = writer.unstored.lock().await;
        if unstored.is_empty() {
            self.buffer().dropped -= count;
            if writer.store(&segment).await.is_err() {
                unstored.push_back(segment);
                writer.has_rows.notify_one();
            }
        }
    }

    /// Adds the segments that a flush could not store.
    pub(super) async fn add_unstored_to(&self, all: &mut Unstored) {
        for encoded in self.unstored.lock().await.iter() {
            all.add(self.empty_segment(encoded), &encoded.chunks);
        }
    }

    /// Makes the running attempts to store a segment fail, and all later ones.
    pub(super) fn suspend(&self) {
        // Those failures deserve no warning.
        self.is_failing.store(true, Relaxed);
        self.is_suspended.send_replace(true);
    }

    /// Returns the segments that a flush could not store.
    pub(super) async fn unstored(&self) -> Vec<EncodedSegment> {
        let unstored = self.unstored.lock().await;
        unstored
            .iter()
            .map(|segment| EncodedSegment::new(segment.columns.clone(), segment.chunks.clone()))
            .collect()
    }

    fn empty_segment(&self, encoded: &EncodedSegment) -> Segment {
        Segment::new(self.stream.key.clone(), self.stream.retention_ms, encoded.columns.clone())
    }

    /// Compacts the stream if this writer has added to it.
    pub(super) async fn compact(&self) {
        if self.uncompacted.swap(0, Relaxed) > 0 {
            self.compactor.run(Some(&self.stream.key), now_ms()).await;
        }
    }

    pub(super) async fn store(&self, encoded: &EncodedSegment) -> Result<(), Problem> {
        let mut is_suspended = self.is_suspended.subscribe();
        tokio::select! {
            biased;
            _ = is_suspended.wait_for(|is_suspended| *is_suspended) => Err(Problem::unavailable("the worker is stopping")),
            stored = self.upload(encoded) => stored,
        }
    }

    async fn upload(&self, encoded: &EncodedSegment) -> Result<(), Problem> {
        let segment = self.empty_segment(encoded);
        let mut upload = SegmentUpload::begin(&self.link, segment, encoded.bytes() as u64).await?;
        upload.add(encoded.chunks.clone()).await?;
        upload.finish().await?;
        if self.uncompacted.fetch_add(1, Relaxed) + 1 >= FAN_IN {
            self.needs_compaction.notify_one();
        }
        Ok(())
    }

    fn assign_positions(&self, time_ms: i64, rows: RecordBatch) -> Part {
        let count = rows.num_rows() as i64;
        let first = self.next_sequence.fetch_add(count, Relaxed);
        Part {
            rows,
            positions: (first..first + count).map(|sequence| [time_ms, self.id, sequence]).collect(),
        }
    }

    fn take_rows(&self) -> Option<Buffer> {
        let mut buffer = self.buffer();
        (buffer.rows() > 0).then(|| std::mem::take(&mut *buffer))
    }

    pub(super) fn unreported_drops(&self) -> u64 {
        self.buffer().dropped
    }

    pub(super) fn count_dropped(&self, rows: u64) {
        self.dropped_rows.inc_by(rows);
        self.buffer().dropped += rows;
        if rows > 0 {
            self.has_rows.notify_one();
        }
    }

    fn buffer(&self) -> MutexGuard<'_, Buffer> {
        self.buffer.lock().expect("lock poisoned")
    }
}

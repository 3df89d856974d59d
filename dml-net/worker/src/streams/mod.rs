//! Streams: append-only tables that any worker writes without the ledger. [`dml_core::stream`] describes their records.
//!
//! This layer authorizes nothing. A service derives a [`Stream`] from a resource that its user may access.

mod attachments;
mod buffer;
mod chunk;
mod compaction;
mod follow;
mod quota;
mod reader;
mod segments;
mod spool;
#[cfg(test)]
mod tests;
mod writer;

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use arrow_array::{RecordBatch, cast::AsArray, types::Int64Type};
use dml_core::{Digest, stream::Position};
use dml_net_client::link::Link;
use dml_net_protocol::{clock::cluster_time, compile_once, problem::Problem, random::random};
use futures_util::future::join_all;
use tokio::{
    sync::Semaphore,
    task::JoinSet,
    time::{sleep, timeout},
};

pub use self::{
    chunk::{DROPPED_COLUMN, TIME_COLUMN, decode as decode_chunk, positions},
    compaction::RowFilter,
    follow::RowSink,
    reader::{Selection, StreamReader},
};
use self::{compaction::Compactor, reader::Unstored, writer::Writer};

/// The memory for buffered rows. The cluster's streams have their own, so that no owner can crowd them out.
const CLUSTER_BUFFER_BYTES: usize = 8 << 20;
const OWNER_BUFFER_BYTES: usize = 32 << 20;

/// The column of a stream's [counts of dropped rows](Stream::drop_counts).
const COUNT_COLUMN: &str = "rows";

/// The mean interval at which a worker compacts and expires the streams that no one writes.
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(3600);

/// The time that a stopping worker spends on compaction. Short-lived processes have no other.
const FINAL_COMPACTION_TIMEOUT: Duration = Duration::from_secs(1);

/// A stream, and the retention of the rows that are appended to it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Stream {
    key: String,
    retention_ms: i64,
    obeys_quota: bool,
}

impl Stream {
    /// Names a stream of an owner, or of the cluster.
    pub fn new(owner: Option<&str>, name: &str, retention: Duration) -> Self {
        let key = format!("{}:{name}", owner.unwrap_or_default());
        Self { key, retention_ms: retention.as_millis().try_into().unwrap_or(i64::MAX), obeys_quota: false }
    }

    /// Drops the rows that are appended while the owner's storage quota is used up.
    pub(crate) fn within_quota(self) -> Self {
        Self { obeys_quota: true, ..self }
    }

    /// Returns the stream that counts dropped rows while there is no later row to carry the count. No quota applies to it.
    fn drop_counts(&self) -> Self {
        Self { key: format!("{}/dropped", self.key), obeys_quota: false, ..*self }
    }

    fn has_owner(&self) -> bool {
        !self.key.starts_with(':')
    }
}

/// A worker's access to streams. Use it within a tokio runtime.
pub struct Streams {
    link: Link,
    compactor: Arc<Compactor>,
    cluster_memory: Arc<Semaphore>,
    owner_memory: Arc<Semaphore>,
    writers: Mutex<BTreeMap<Stream, Arc<Writer>>>,
    /// One task for each writer. Dropping the set ends them.
    tasks: Mutex<JoinSet<()>>,
    has_failed_to_close: AtomicBool,
    /// The name of its file in the spool.
    spool_id: u64,
}

#[compile_once]
impl Streams {
    pub(crate) fn new(link: Link) -> Self {
        Self {
            compactor: Arc::new(Compactor::new(link.clone())),
            link,
            cluster_memory: Arc::new(Semaphore::new(CLUSTER_BUFFER_BYTES)),
            owner_memory: Arc::new(Semaphore::new(OWNER_BUFFER_BYTES)),
            writers: Mutex::default(),
            tasks: Mutex::default(),
            has_failed_to_close: AtomicBool::new(false),
            spool_id: random(),
        }
    }

    /// Buffers rows, which are stored within about a second. This never waits: rows that do not fit, or that have a
    /// column which a stream cannot hold, are dropped and counted.
    pub fn append(&self, stream: &Stream, time_ms: i64, rows: RecordBatch) {
        self.writer(stream).append(time_ms, rows);
    }

    /// Stores rows without buffering them, and returns when they are durable.
    pub async fn write(&self, stream: &Stream, time_ms: i64, rows: RecordBatch) -> Result<(), Problem> {
        self.writer(stream).write(time_ms, rows).await
    }

    /// Like [`Self::write`], for single rows that already have their positions. Repeating it adds nothing.
    pub(crate) async fn insert(
        &self,
        stream: &Stream,
        rows: Vec<(Position, RecordBatch)>,
    ) -> Result<(), Problem> {
        self.writer(stream).insert(rows).await
    }

    /// Stores rows under a writer ID that the caller derives, so that repeating it adds nothing. A failure drops them.
    pub(crate) async fn write_as(&self, stream: &Stream, time_ms: i64, writer: i64, rows: RecordBatch) {
        self.writer(stream).write_as(time_ms, writer, rows).await;
    }

    /// Replaces all rows of a stream by these, or by none.
    pub async fn replace(&self, stream: &Stream, rows: Option<RecordBatch>) -> Result<(), Problem> {
        self.flush(Some(stream)).await;
        let earlier = segments::list_consistently(&self.link, &stream.key).await?;
        if let Some(rows) = rows {
            self.write(stream, now_ms(), rows).await?;
        }
        for id in earlier.into_keys() {
            segments::delete(&self.link, id).await?;
        }
        Ok(())
    }

    /// Deletes a stream's rows if `is_obsolete`, which is awaited only if there are any. Rows that arrive from then on stay.
    pub async fn clear_if(
        &self,
        stream: &Stream,
        is_obsolete: impl Future<Output = Result<bool, Problem>>,
    ) -> Result<(), Problem> {
        self.flush(Some(stream)).await;
        let earlier = segments::list_consistently(&self.link, &stream.key).await?;
        if !earlier.is_empty() && is_obsolete.await? {
            for id in earlier.into_keys() {
                segments::delete(&self.link, id).await?;
            }
        }
        Ok(())
    }

    /// Counts rows that could not be appended.
    pub(crate) fn count_dropped(&self, stream: &Stream, rows: u64) {
        self.writer(stream).count_dropped(rows);
    }

    /// Returns the number of rows that were dropped within a range, apart from those in [`DROPPED_COLUMN`].
    pub async fn dropped_without_rows(&self, stream: &Stream, selection: Selection) -> Result<u64, Problem> {
        let mut reader = self.read(&stream.drop_counts(), selection).await?;
        let mut count = 0;
        while let Some(rows) = reader.next_batch().await? {
            let counts =
                rows.column_by_name(COUNT_COLUMN).and_then(|column| column.as_primitive_opt::<Int64Type>());
            count += counts.map_or(0, |counts| counts.values().iter().sum::<i64>()) as u64;
        }
        let writers = self.writers();
        let own =
            writers.iter().filter(|writer| writer.stream.key == stream.key && selection.until_ms.is_none());
        Ok(count + own.map(|writer| writer.unreported_drops()).sum::<u64>())
    }

    /// Deletes a stream with its counts of dropped rows.
    pub async fn discard(&self, stream: &Stream) -> Result<(), Problem> {
        self.replace(stream, None).await?;
        self.replace(&stream.drop_counts(), None).await
    }

    /// Stores the rows that followed [`Self::close`], unless that has failed. Returns `false` if some remain.
    pub(crate) async fn flush_if_healthy(&self) -> bool {
        !self.has_failed_to_close.load(Relaxed) && self.flush(None).await
    }

    /// Opens a range of a stream as a table. It includes what this worker has buffered, even if that cannot be stored.
    pub async fn read(&self, stream: &Stream, selection: Selection) -> Result<StreamReader, Problem> {
        let mut unstored = Unstored::default();
        if !self.flush(Some(stream)).await {
            for writer in self.writers().iter().filter(|writer| writer.stream.key == stream.key) {
                writer.add_unstored_to(&mut unstored).await;
            }
        }
        self.require_complete().await?;
        StreamReader::open(&self.link, &stream.key, selection, Arc::new(unstored)).await
    }

    /// Fails if the reachable db nodes may lack some segments.
    pub async fn require_complete(&self) -> Result<(), Problem> {
        if self.link.may_lack_segments().await? {
            return Err(Problem::unavailable(
                "some rows may be only on unreachable db nodes: start those, or remove them if they are lost",
            ));
        }
        Ok(())
    }

    /// Erases the rows that `keep` does not select. Those that a concurrent merge has copied remain.
    pub async fn retain(&self, stream: &Stream, keep: &RowFilter<'_>) -> Result<(), Problem> {
        self.compactor.retain(&stream.key, keep).await
    }

    /// Returns the IDs of the segments of one owner or of all streams, after storing what this worker has buffered.
    /// Leaves out the segments whose rows are all younger than `min_age_ms`.
    pub async fn segment_ids(
        &self,
        owner: Option<&str>,
        min_age_ms: Option<u32>,
    ) -> Result<Vec<Digest>, Problem> {
        let cutoff_ms = min_age_ms.map_or(i64::MAX, |age| now_ms() - i64::from(age));
        self.flush(None).await;
        let mut all = segments::list_all_consistently(&self.link).await?;
        all.retain(|_, segment| owner.is_none_or(|owner| segment.owner() == owner));
        // A time in the future says nothing about a row's age.
        let now_ms = now_ms();
        all.retain(|_, segment| {
            segment.bounds.first().is_none_or(|([time, ..], _)| *time <= cutoff_ms || *time > now_ms)
        });
        Ok(all.into_keys().collect())
    }

    /// Returns the number of rows that were dropped since the worker started.
    pub(crate) fn dropped_rows(&self) -> u64 {
        self.writers().iter().map(|writer| writer.dropped_rows.get()).sum()
    }

    /// Stores the buffered rows of one stream or of all. Returns `false` if some remain.
    pub(crate) async fn flush(&self, stream: Option<&Stream>) -> bool {
        let mut writers = self.writers();
        writers.retain(|writer| stream.is_none_or(|stream| stream.key == writer.stream.key));
        // A flush must not be cancelled with its caller, because it holds rows.
        let flushes: Vec<_> = writers.into_iter().map(Writer::flush).map(tokio::spawn).collect();
        join_all(flushes).await.into_iter().all(|is_stored| is_stored.unwrap_or(false))
    }

    /// Stores all buffered rows before the worker stops, unless that takes longer than `limit`. Returns `false` if some remain.
    pub(crate) async fn close(&self, limit: Duration) -> bool {
        if timeout(limit, self.flush(None)).await != Ok(true) {
            self.has_failed_to_close.store(true, Relaxed);
            return false;
        }
        let compact = async {
            for writer in self.writers() {
                writer.compact().await;
            }
        };
        // An interrupted compaction is harmless.
        let _ = timeout(FINAL_COMPACTION_TIMEOUT, compact).await;
        true
    }

    /// Compacts and expires all streams from time to time. Never completes.
    pub(crate) async fn maintain(&self) {
        loop {
            let jitter = Duration::from_secs(random() % MAINTENANCE_INTERVAL.as_secs());
            sleep(MAINTENANCE_INTERVAL / 2 + jitter).await;
            self.compactor.run(None, now_ms()).await;
        }
    }

    fn writers(&self) -> Vec<Arc<Writer>> {
        self.writers.lock().expect("lock poisoned").values().cloned().collect()
    }

    fn writer(&self, stream: &Stream) -> Arc<Writer> {
        self.writer_in(&mut self.writers.lock().expect("lock poisoned"), stream)
    }

    fn writer_in(&self, writers: &mut BTreeMap<Stream, Arc<Writer>>, stream: &Stream) -> Arc<Writer> {
        if let Some(writer) = writers.get(stream) {
            return writer.clone();
        }
        let memory = if stream.has_owner() { &self.owner_memory } else { &self.cluster_memory };
        let drop_counts = stream.obeys_quota.then(|| self.writer_in(writers, &stream.drop_counts()));
        let writer = Writer::new(
            stream.clone(),
            self.link.clone(),
            self.compactor.clone(),
            memory.clone(),
            drop_counts,
        );
        let writer = Arc::new(writer);
        self.tasks.lock().expect("lock poisoned").spawn(writer.clone().run());
        writers.insert(stream.clone(), writer.clone());
        writer
    }
}

/// Returns the cluster's time, as streams store it.
pub fn now_ms() -> i64 {
    cluster_time().as_millis() as i64
}

fn malformed(error: impl std::fmt::Display) -> Problem {
    Problem::internal(format!("cannot process the rows of a stream: {error}"))
}

/// Encodes or decodes rows on a blocking thread.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Problem> + Send + 'static,
) -> Result<T, Problem> {
    tokio::task::spawn_blocking(work).await.map_err(malformed)?
}

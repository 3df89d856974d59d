//! Merging and expiring segments. Any number of workers may do so at once, and may fail at any point.

use arrow_array::{BooleanArray, RecordBatch};
use arrow_select::filter::filter_record_batch;
use dml_core::{
    Digest,
    stream::{Segment, plan_merges},
};
use dml_net_client::link::Link;
use dml_net_protocol::problem::Problem;
use futures_util::future::try_join_all;
use tokio::sync::Mutex;

use super::{
    blocking,
    chunk::{self, CHUNK_BYTES},
    malformed,
    reader::StreamReader,
    segments::{self, SegmentUpload, Segments},
};

/// A function that selects rows.
pub type RowFilter<'a> = dyn Fn(&RecordBatch) -> BooleanArray + Send + Sync + 'a;

pub(super) struct Compactor {
    link: Link,
    /// Limits a worker to the memory of one merge.
    running: Mutex<()>,
}

impl Compactor {
    pub(super) fn new(link: Link) -> Self {
        Self { link, running: Mutex::new(()) }
    }

    /// Makes one pass over one stream or over all. The next pass repeats what fails.
    pub(super) async fn run(&self, stream: Option<&str>, now_ms: i64) {
        let _running = self.running.lock().await;
        if let Err(error) = self.pass(stream, now_ms).await {
            tracing::info!(%error, stream, "a compaction did not finish, and will be repeated");
        }
    }

    async fn pass(&self, stream: Option<&str>, now_ms: i64) -> Result<(), Problem> {
        let mut all = segments::list(&self.link, stream).await?;
        // The db nodes must confirm the time, so that a wrong clock cannot erase a stream.
        if all.values().any(|segment| segment.has_expired(now_ms)) {
            let clocks = self.link.clocks().await?;
            for (id, segment) in &all {
                if segment.has_expired(now_ms.min(clocks.expiry_ms)) {
                    segments::delete(&self.link, *id).await?;
                }
            }
        }
        let mut outcome = Ok(());
        for ids in plan_merges(&all, now_ms) {
            let inputs: Segments = ids.iter().filter_map(|id| all.remove_entry(id)).collect();
            // A merge that fails must not hold up the others.
            let replaced = self.replace(&inputs, None).await;
            outcome = outcome.and(replaced);
        }
        outcome
    }

    /// Rewrites each segment of a stream that has rows which `keep` does not select.
    pub(super) async fn retain(&self, stream: &str, keep: &RowFilter<'_>) -> Result<(), Problem> {
        let _running = self.running.lock().await;
        for (id, segment) in segments::list_consistently(&self.link, stream).await? {
            let result = self.filter(&Segments::from([(id, segment)]), keep).await;
            // Another worker may have merged it.
            if result.is_err() && self.link.content_chunks(id).await?.is_some() {
                return result;
            }
        }
        Ok(())
    }

    async fn filter(&self, inputs: &Segments, keep: &RowFilter<'_>) -> Result<(), Problem> {
        let mut reader = StreamReader::of_segments(&self.link, inputs);
        while let Some(rows) = reader.next_batch().await? {
            if keep(&rows).false_count() > 0 {
                return self.replace(inputs, Some(keep)).await;
            }
        }
        Ok(())
    }

    async fn replace(&self, inputs: &Segments, keep: Option<&RowFilter<'_>>) -> Result<(), Problem> {
        // The result is durable before any input is deleted.
        self.merge(inputs, keep).await?;
        // Concurrent deletions share their disk writes, for which a local command waits before it exits.
        let deletions: Vec<_> = inputs.keys().map(|id| segments::delete(&self.link, *id)).collect();
        try_join_all(deletions).await.map(drop)
    }

    /// Stores the union of segments that have the same stream, retention and columns, or the rows of it that `keep` selects.
    pub(super) async fn merge(&self, inputs: &Segments, keep: Option<&RowFilter<'_>>) -> Result<(), Problem> {
        let Some(like) = inputs.values().next() else { return Ok(()) };
        let mut segment = Segment::new(like.stream.clone(), like.retention_ms, like.columns.clone());
        segment.merged_from = Some(Digest::of_value(&Vec::from_iter(inputs.keys())));
        let bytes: u64 = inputs.values().flat_map(|input| &input.chunks).map(|chunk| chunk.bytes).sum();
        let mut upload = SegmentUpload::begin(&self.link, segment, bytes).await?;
        let mut reader = StreamReader::of_segments(&self.link, inputs);
        loop {
            let mut batches = Vec::new();
            let mut size = 0;
            while size < CHUNK_BYTES {
                let Some(mut rows) = reader.next_batch().await? else { break };
                if let Some(keep) = keep {
                    rows = filter_record_batch(&rows, &keep(&rows)).map_err(malformed)?;
                }
                size += rows.get_array_memory_size();
                batches.push(rows);
            }
            if batches.is_empty() {
                return upload.finish().await;
            }
            upload.add(blocking(move || chunk::encode(&batches)).await?).await?;
        }
    }
}

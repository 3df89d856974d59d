//! Reads each segment of a stream once, for a reader that keeps a state which repeated rows do not change.

use std::{collections::BTreeSet, sync::Arc};

use arrow_array::RecordBatch;
use dml_core::{Digest, stream::Segment};
use dml_net_protocol::{compile_once, problem::Problem};

use super::{
    Stream, StreamReader, Streams, blocking,
    segments::{Segments, list_consistently},
};

/// The number of times that the segments are listed, while some keep being merged before they are read.
const MAX_PASSES: usize = 50;

/// A function that receives rows on a blocking thread.
pub type RowSink = Arc<dyn Fn(RecordBatch) -> Result<(), Problem> + Send + Sync>;

#[compile_once]
impl Streams {
    /// Gives `sink` the rows of the reachable segments that are not `known`, in any order, and updates `known`.
    pub async fn follow(
        &self,
        stream: &Stream,
        known: &mut BTreeSet<Digest>,
        sink: &RowSink,
    ) -> Result<(), Problem> {
        for _ in 0..MAX_PASSES {
            let listed = list_consistently(&self.link, &stream.key).await?;
            known.retain(|id| listed.contains_key(id));
            let mut unread = Vec::from_iter(listed.into_iter().filter(|(id, _)| !known.contains(id)));
            // Small segments are the first to be merged.
            unread.sort_by_key(|(_, segment)| segment.chunks.iter().map(|chunk| chunk.rows).sum::<u64>());
            let mut has_all = true;
            for (id, segment) in unread {
                match self.read_segment(id, segment, sink).await {
                    Ok(()) => drop(known.insert(id)),
                    Err(_) if self.link.content_chunks(id).await?.is_none() => has_all = false,
                    Err(problem) => return Err(problem),
                }
            }
            if has_all {
                return Ok(());
            }
        }
        Err(Problem::unavailable("the stream is being compacted: try again"))
    }

    async fn read_segment(&self, id: Digest, segment: Segment, sink: &RowSink) -> Result<(), Problem> {
        let mut reader = StreamReader::of_segments(&self.link, &Segments::from([(id, segment)]));
        while let Some(rows) = reader.next_batch().await? {
            let sink = sink.clone();
            blocking(move || sink(rows)).await?;
        }
        Ok(())
    }
}

//! Attachments: files that the rows of a stream refer to.
//!
//! An attachment is a segment without columns, whose chunks are the file's bytes. Replication, quotas and snapshots thus
//! cover it, and it needs no ledger. It is alone in its stream, so no worker of any release tries to merge it.

use std::time::Duration;

use dml_core::{Chunk, Digest, stream::Segment};
use dml_net_client::link::Upload;
use dml_net_protocol::{compile_once, problem::Problem, random::random};

use super::{Stream, Streams, now_ms, segments};

#[compile_once]
impl Streams {
    /// Makes the chunks of `upload` an attachment whose name starts with `prefix`. Returns its ID when it is durable.
    pub async fn attach(
        &self,
        owner: &str,
        prefix: &str,
        upload: Upload,
        chunks: Vec<Chunk>,
    ) -> Result<Digest, Problem> {
        let stream = Stream::new(Some(owner), &format!("{prefix}/{:016x}", random()), Duration::MAX);
        let mut segment = Segment::new(stream.key, stream.retention_ms, Vec::new());
        let position = [now_ms(), 0, 0];
        segment.bounds = vec![(position, position); chunks.len()];
        segment.chunks = chunks;
        segments::create(&upload, &segment).await?;
        Ok(segment.record().id())
    }

    /// Deletes an attachment, if it still exists.
    pub async fn detach(&self, id: Digest) -> Result<(), Problem> {
        segments::delete(&self.link, id).await
    }

    /// Returns the segments of all streams, including attachments.
    pub async fn all_segments(&self) -> Result<Vec<(Digest, Segment)>, Problem> {
        Ok(segments::list_all_consistently(&self.link).await?.into_iter().collect())
    }
}

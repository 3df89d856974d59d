//! The records that hold the content of the ledger's versions and tasks.

use dml_core::{
    Body, Chunk, Digest, ErrorCode, Record,
    ledger::Stamp,
    node::{Request, Response},
};
use dml_net_protocol::{compile_once, ledger::no_quorum, problem::Problem, random::random};

use super::{Link, LinkError, upload::Upload};

/// The size of a chunk of content. Replication holds about a dozen in the memory of one db node.
#[doc(hidden)]
pub const CONTENT_CHUNK_BYTES: usize = 4 << 20;

#[compile_once]
impl Link {
    /// Returns a record, or `None` if it does not exist.
    #[doc(hidden)]
    pub async fn record(&self, id: Digest) -> Result<Option<Record>, LinkError> {
        let response = self.ask(&Request::Watch { id, seen: 0, wait_ms: 0 }).await?;
        let Response::Family { entries, .. } = response else { return Ok(None) };
        let record = entries.into_iter().next().map(|entry| entry.record);
        record.iter().for_each(|record| self.remember_prefixes(id, record));
        Ok(record)
    }

    /// Returns the chunks of a content record, or `None` if no reachable db node has it.
    #[doc(hidden)]
    pub async fn content_chunks(&self, id: Digest) -> Result<Option<Vec<Chunk>>, LinkError> {
        Ok(self.record(id).await?.and_then(|record| record.body?.into_dataset()).map(|record| record.chunks))
    }
}

#[compile_once]
impl Upload {
    /// Replicates stored chunks as a new content record. Returns its ID and the number of durable replicas.
    pub async fn create_content(
        &self,
        stamp: Stamp,
        min_replicas: u32,
        chunks: Vec<Chunk>,
    ) -> Result<(Digest, u32), Problem> {
        let nonce = u128::from(random()) << 64 | u128::from(random());
        let body = Body::Dataset(stamp.record(nonce, chunks));
        match self.create(body, None).await.map_err(Problem::from) {
            Ok(Response::Created { replicas, .. }) if replicas < min_replicas => {
                Err(no_quorum(format_args!(
                    "the content has {replicas} of the {min_replicas} replicas that it needs, and no version was added"
                )))
            }
            Ok(Response::Created { id, replicas, .. }) => Ok((id, replicas)),
            Ok(Response::Refused(refusal)) => Err(refusal.into()),
            Ok(_) => Err(LinkError::Garbled("a response that does not match the request").into()),
            Err(problem) if problem.is(ErrorCode::BlobMissing) => Err(Problem::unavailable(
                "a db node that held part of the upload failed, and nothing was stored: send it again",
            )),
            Err(problem) => Err(problem),
        }
    }
}

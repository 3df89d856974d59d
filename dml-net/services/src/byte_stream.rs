//! Streams of bytes that the services receive and return.

use std::time::Duration;

use bytes::Bytes;
use dml_core::ErrorCode;
use dml_net_protocol::problem::Problem;
use futures_util::{
    StreamExt,
    stream::{self, BoxStream},
};

/// Time without data after which an upload is considered truncated.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// The bytes of an upload or a download.
pub type ByteStream = BoxStream<'static, Result<Bytes, Problem>>;

pub(super) fn once(bytes: impl Into<Bytes>) -> ByteStream {
    stream::iter([Ok(bytes.into())]).boxed()
}

/// Returns the next bytes of an upload, or `None` at its end.
pub(super) async fn next_chunk(stream: &mut ByteStream) -> Option<Result<Bytes, Problem>> {
    tokio::time::timeout(IDLE_TIMEOUT, stream.next()).await.unwrap_or_else(|_| Some(Err(truncated())))
}

/// Returns the [`Problem`] in the error's source chain, or `upload-truncated` if it has none.
pub fn body_error(error: &(dyn std::error::Error + 'static)) -> Problem {
    let mut causes = std::iter::successors(Some(error), |error| error.source());
    causes.find_map(|cause| cause.downcast_ref().cloned()).unwrap_or_else(truncated)
}

/// Returns the error for an upload that ended early.
pub fn truncated() -> Problem {
    Problem::of(
        ErrorCode::UploadTruncated,
        "the upload ended prematurely and nothing was stored: send it again",
    )
}

//! Receiving the body of an online request, and choosing the thread that processes it.

use std::{io::Read, sync::Arc};

use axum::{
    body::Bytes,
    extract::Request,
    http::{HeaderMap, header},
};
use dml_core::ErrorCode;
use dml_net_protocol::problem::Problem;
use dml_net_transport::telemetry::trace::propagate;
use flate2::read::ZlibDecoder;
use tokio::sync::SemaphorePermit;

use crate::{
    api::extract::MAX_BODY_BYTES,
    services::models::rows_body::{
        LARGE_BODY_BYTES, LARGE_REQUEST_PERMITS, RowsBody, SMALL_BODY_BYTES, decompress, read_limited_body,
    },
};

/// The size in bytes up to which a model's output is encoded without moving to a blocking thread.
const SMALL_OUTPUT_BYTES: usize = 16 << 10;

/// Runs the CPU-bound steps of one request. It holds the permit of a large request, so keep it until the response is
/// built.
#[derive(Clone)]
pub(crate) struct Offload {
    is_cheap: bool,
    permit: Option<Arc<SemaphorePermit<'static>>>,
}

impl Offload {
    /// Takes over the permit of `body`.
    pub(crate) fn for_rows(body: &mut RowsBody) -> Self {
        Self { is_cheap: body.is_small(), permit: body.permit.take().map(Arc::new) }
    }

    /// Returns a copy for a step that is expensive, however small the request, unless `is_cheap` is set.
    pub(crate) fn and(&self, is_cheap: bool) -> Self {
        Self { is_cheap: self.is_cheap && is_cheap, permit: self.permit.clone() }
    }

    /// Returns a copy for encoding an output of this size, which does not depend on the size of the request.
    pub(crate) fn for_output(&self, bytes: usize) -> Self {
        Self { is_cheap: bytes <= SMALL_OUTPUT_BYTES, permit: self.permit.clone() }
    }

    /// Runs `step` on this thread if it is cheap, and otherwise on a blocking one.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        step: impl FnOnce() -> Result<T, Problem> + Send + 'static,
    ) -> Result<T, Problem> {
        if self.is_cheap {
            return step();
        }
        // The step runs on if the client disconnects, so it needs its own reference to the permit.
        let permit = self.permit.clone();
        let guarded = propagate(move || {
            let _permit = permit;
            step()
        });
        tokio::task::spawn_blocking(guarded).await.map_err(|error| Problem::internal(error.to_string()))?
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Encoding {
    Identity,
    GzipOrZstd,
    /// The zlib format (RFC 9110, section 8.4.1.2).
    Deflate,
}

/// Receives and decompresses a body. It has at most [`MAX_BODY_BYTES`], both before and after.
pub(crate) async fn receive(request: Request) -> Result<(Bytes, Offload), Problem> {
    let encoding = encoding(request.headers())?;
    let body = read_limited_body(request, "send fewer queries at a time, or submit a task").await?;
    let is_large = body.len() > LARGE_BODY_BYTES || encoding != Encoding::Identity;
    let permit = if is_large { LARGE_REQUEST_PERMITS.acquire().await.ok() } else { None };
    let offload =
        Offload { is_cheap: !is_large && body.len() <= SMALL_BODY_BYTES, permit: permit.map(Arc::new) };
    let body = match encoding {
        Encoding::Identity => body,
        Encoding::GzipOrZstd => offload.run(move || decompress(&body)).await?,
        Encoding::Deflate => offload.run(move || inflate(&body)).await?,
    };
    Ok((body, offload))
}

fn encoding(headers: &HeaderMap) -> Result<Encoding, Problem> {
    let values = headers.get_all(header::CONTENT_ENCODING).iter();
    let names: Vec<&str> = values.map(|value| value.to_str().unwrap_or("?")).collect();
    match names.join(", ").to_ascii_lowercase().as_str() {
        "" | "identity" => Ok(Encoding::Identity),
        "gzip" | "x-gzip" | "zstd" => Ok(Encoding::GzipOrZstd),
        "deflate" => Ok(Encoding::Deflate),
        other => {
            let detail =
                format!("content-encoding {other} is not supported: use gzip, zstd, deflate or none");
            Err(Problem::of(ErrorCode::UnknownEncoding, detail))
        }
    }
}

fn inflate(body: &[u8]) -> Result<Bytes, Problem> {
    let mut output = Vec::new();
    ZlibDecoder::new(body).take(MAX_BODY_BYTES as u64 + 1).read_to_end(&mut output).map_err(|error| {
        Problem::of(ErrorCode::BadCompression, format!("the body is not valid zlib data: {error}"))
    })?;
    if output.len() > MAX_BODY_BYTES {
        return Err(too_large(&format!("the body expands to more than {} MiB", MAX_BODY_BYTES >> 20)));
    }
    Ok(output.into())
}

/// Returns the error for a request that exceeds a limit.
pub(crate) fn too_large(excess: &str) -> Problem {
    let detail = format!("{excess}: send fewer queries at a time, or submit a task");
    Problem::of(ErrorCode::BodyTooLarge, detail)
}

//! Receiving and decompressing the body of an online request.

use std::io::Read;

use axum::{
    body::Bytes,
    extract::Request,
    http::{HeaderMap, header},
};
use dml_compute::table::{ReadOptions, TableReader};
use dml_core::ErrorCode;
use dml_net_protocol::problem::Problem;
use dml_net_services::inference::Offload;
use dml_net_transport::memory::{Purpose, Reservation, require};
use flate2::read::ZlibDecoder;
use http_body_util::BodyExt;

use crate::api::extract::MAX_BODY_BYTES;

/// The size in bytes up to which rows are predicted without moving to a blocking thread.
pub(super) const SMALL_BODY_BYTES: usize = 4 << 10;

/// The memory for decoding tensors or columns, as a multiple of the size of the body.
const DECODING_FACTOR: u64 = 7;

/// The highest ratio of the deflate format.
const MAX_DEFLATE_RATIO: usize = 1032;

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
    let offload = Offload::new(body.len(), encoding == Encoding::Identity && body.len() <= SMALL_BODY_BYTES);
    let body = match encoding {
        Encoding::Identity => body,
        Encoding::GzipOrZstd => offload.run(move || decompress(&body)).await?,
        Encoding::Deflate => offload.run(move || inflate(&body)).await?,
    };
    Reservation::of_request().grow_to(DECODING_FACTOR * body.len() as u64).await?;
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

/// Announces the memory for decompressing a body at this ratio.
fn require_expansion(body: &[u8], max_ratio: usize) -> Result<(), Problem> {
    require(Purpose::Buffers, body.len().saturating_mul(max_ratio).min(MAX_BODY_BYTES) as u64)
}

fn inflate(body: &[u8]) -> Result<Bytes, Problem> {
    require_expansion(body, MAX_DEFLATE_RATIO)?;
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

/// Decompresses a gzip or zstd body to at most [`MAX_BODY_BYTES`].
pub(crate) fn decompress(body: &[u8]) -> Result<Bytes, Problem> {
    let is_gzip = body.starts_with(b"\x1f\x8b");
    require_expansion(body, if is_gzip { MAX_DEFLATE_RATIO } else { usize::MAX })?;
    let reader = TableReader::new(ReadOptions::default()).with_max_expanded_bytes(MAX_BODY_BYTES as u64);
    Ok(reader.decompress(body)?.into())
}

/// Reads the whole body, up to [`MAX_BODY_BYTES`]. `remedy` is appended to the error for a larger one.
pub(crate) async fn read_limited_body(request: Request, remedy: &str) -> Result<Bytes, Problem> {
    let body = http_body_util::Limited::new(request.into_body(), MAX_BODY_BYTES).collect().await;
    body.map(|body| body.to_bytes()).map_err(|error| {
        if error.is::<http_body_util::LengthLimitError>() {
            let detail =
                format!("the body exceeds this route's limit of {} MiB: {remedy}", MAX_BODY_BYTES >> 20);
            Problem::of(ErrorCode::BodyTooLarge, detail)
        } else {
            Problem::of(ErrorCode::UploadTruncated, "the body ended prematurely: send it again")
        }
    })
}

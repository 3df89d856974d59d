//! Streaming gzip compression of responses (RFC 9110, section 12.5.3).
//!
//! A table in a text format shrinks to about a third, and a JSON list to a tenth. `tower-http` does the encoding, but not
//! the negotiation: its layer would respond with 406 if a client rejects `identity`, treat `*` as gzip, and leave
//! the ETag of the uncompressed bytes on the compressed ones. Downloads that support ranges use [`parts`] instead.

pub mod parts;

use std::{convert::Infallible, future::ready, sync::LazyLock};

use axum::{
    body::{Body, HttpBody},
    http::{HeaderMap, HeaderValue, Request, StatusCode, header},
    response::Response,
};
use dml_core::{Digest, rng};
use futures_util::StreamExt;
use http_body_util::BodyExt;
use tower::{ServiceExt, service_fn};
use tower_http::compression::{Compression, CompressionLevel, predicate::SizeAbove};

/// Minimum size of a body that is compressed, in bytes.
pub const MIN_BYTES: u64 = 1000;

/// Media types that are compressed. The others are already compressed, or must be delivered event by event.
const COMPRESSIBLE_TYPES: [&str; 9] = [
    "application/json",
    "application/problem+json",
    "application/x-ndjson",
    "image/svg+xml",
    "text/css",
    "text/csv",
    "text/html",
    "text/javascript",
    "text/plain",
];

/// The text that distinguishes the ETag of a compressed response.
const ETAG_MARKER: &str = "-gzip-";

/// Returns true if the response to a request with these headers may be compressed.
///
/// Many clients list gzip in every request and decompress what they receive, so their ranges refer to the uncompressed
/// bytes. A range refers to the compressed bytes only if the client names their ETag or rejects `identity`.
pub fn is_accepted(headers: &HeaderMap) -> bool {
    let has_gzip_etag = |name| {
        headers.get(name).and_then(|etag| etag.to_str().ok()).is_some_and(|etag| etag.contains(ETAG_MARKER))
    };
    let allows_compressed_range = || {
        has_gzip_etag(header::IF_RANGE)
            || has_gzip_etag(header::IF_MATCH)
            || accepts(headers, "identity") == Some(false)
    };
    accepts(headers, "gzip") == Some(true)
        && (!headers.contains_key(header::RANGE) || allows_compressed_range())
}

/// Returns the strong ETag of the compressed form of the bytes that have this ETag (RFC 9110, section 8.8.3.3).
pub fn etag(uncompressed: &str) -> String {
    // Another build may compress differently, and must not continue this one's download. The digest of a compressed
    // sample tells them apart.
    static COMPRESSOR: LazyLock<String> = LazyLock::new(|| {
        let sample: Vec<u8> = (0..1 << 16).map(|n| b'0' + rng::below(1, n, 10) as u8).collect();
        Digest::of(&parts::compress(&sample, true).bytes).to_string()[..6].into()
    });
    format!("{}{ETAG_MARKER}{}\"", uncompressed.trim_end_matches('"'), *COMPRESSOR)
}

/// Compresses a large text response if `is_accepted`, unless it supports ranges and so has chosen its own coding. Adds
/// `Vary` to every response that could be compressed.
pub async fn compress(mut response: Response, is_accepted: bool) -> Response {
    let is_not_modified = response.status() == StatusCode::NOT_MODIFIED;
    let content_type = response.headers().get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
    if !is_not_modified && !content_type.is_some_and(is_compressible) {
        return response;
    }
    response.headers_mut().append(header::VARY, HeaderValue::from_static("accept-encoding"));
    let is_small = response.body().size_hint().upper().is_some_and(|length| length < MIN_BYTES);
    let has_chosen_coding = response.headers().contains_key(header::ACCEPT_RANGES);
    if is_not_modified || is_small || has_chosen_coding || !is_accepted {
        return response;
    }
    // Only buffered bodies have an ETag here, and the encoder's output for those does not depend on timing.
    if let Some(value) = response.headers_mut().get_mut(header::ETAG)
        && let Ok(uncompressed) = value.to_str()
        && let Ok(compressed) = etag(uncompressed).try_into()
    {
        *value = compressed;
    }
    encode(response).await
}

pub fn is_compressible(content_type: &str) -> bool {
    content_type.split(';').next().is_some_and(|media_type| COMPRESSIBLE_TYPES.contains(&media_type))
}

/// Returns whether `Accept-Encoding` gives a content coding a nonzero weight, or `None` if it does not name the coding.
fn accepts(headers: &HeaderMap, coding: &str) -> Option<bool> {
    let values = headers.get_all(header::ACCEPT_ENCODING).iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).find_map(|encoding| {
        let (name, weight) = encoding.split_once(';').unwrap_or((encoding, ""));
        let is_rejected = weight.trim().strip_prefix("q=").is_some_and(|weight| weight.parse() == Ok(0.0));
        name.trim().eq_ignore_ascii_case(coding).then_some(!is_rejected)
    })
}

/// Compresses the body, and updates `Content-Encoding` and `Content-Length`.
async fn encode(response: Response) -> Response {
    // The library exposes its encoder only as middleware, so wrap a service that returns the finished response.
    let mut request = Request::new(response);
    request.headers_mut().insert(header::ACCEPT_ENCODING, HeaderValue::from_static("gzip"));
    let echo = service_fn(|request: Request<Response>| ready(Ok::<_, Infallible>(request.into_body())));
    let service = Compression::new(echo).quality(CompressionLevel::Fastest).compress_when(SizeAbove::new(0));
    let Ok(response) = service.oneshot(request).await;
    // The encoder runs on the async runtime. Yielding after each output chunk (4 KiB) keeps a large body from starving
    // other tasks.
    response.map(|body| {
        Body::from_stream(body.into_data_stream().then(|chunk| async {
            tokio::task::yield_now().await;
            chunk
        }))
    })
}

#[cfg(test)]
mod tests {
    use std::io::{self, Read};

    use axum::{body::to_bytes, response::IntoResponse};
    use futures_util::stream;

    use super::*;

    async fn respond(accept_encoding: &'static str, content_type: &str, body: Body) -> Response {
        let request =
            HeaderMap::from_iter([(header::ACCEPT_ENCODING, HeaderValue::from_static(accept_encoding))]);
        let headers = [(header::CONTENT_TYPE, content_type), (header::ETAG, "\"a\"")];
        compress((headers, body).into_response(), is_accepted(&request)).await
    }

    #[tokio::test]
    async fn only_large_text_is_compressed_for_clients_that_list_gzip() {
        for (accept_encoding, content_type, length, is_compressed, varies) in [
            ("gzip", "text/csv; charset=utf-8", 1000, true, true),
            ("identity, GZIP;q=0.1", "image/svg+xml", 300_000, true, true),
            ("gzip", "text/csv", 999, false, true),
            ("gzip;q=0", "text/csv", 1000, false, true),
            ("*", "text/csv", 1000, false, true),
            ("identity;q=0", "text/csv", 1000, false, true),
            ("gzip", "text/event-stream", 1000, false, false),
        ] {
            let case = format!("{accept_encoding} {content_type} {length}");
            let plain: Vec<u8> = (0..length).map(|n| dml_core::rng::below(1, n, 16) as u8).collect();
            let (head, body) =
                respond(accept_encoding, content_type, plain.clone().into()).await.into_parts();
            assert_eq!(head.status, 200, "{case}");
            assert_eq!(head.headers.contains_key(header::CONTENT_ENCODING), is_compressed, "{case}");
            assert_eq!(head.headers.get_all(header::VARY).iter().count(), usize::from(varies), "{case}");
            let expected_etag = if is_compressed { etag("\"a\"") } else { "\"a\"".into() };
            assert_eq!(head.headers[header::ETAG], expected_etag, "{case}");
            let mut bytes = to_bytes(body, usize::MAX).await.unwrap().to_vec();
            if is_compressed {
                let compressed = std::mem::take(&mut bytes);
                flate2::read::GzDecoder::new(&*compressed).read_to_end(&mut bytes).unwrap();
            }
            assert!(bytes == plain, "{case}");
        }
    }

    #[tokio::test]
    async fn a_body_error_aborts_the_compressed_stream() {
        for good_chunks in [0, 1] {
            let chunks = (0..good_chunks).map(|_| Ok("a,b\n")).chain([Err(io::Error::other("unavailable"))]);
            let response = respond("gzip", "text/csv", Body::from_stream(stream::iter(chunks))).await;
            to_bytes(response.into_body(), usize::MAX).await.unwrap_err();
        }
    }
}

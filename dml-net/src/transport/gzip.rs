//! Streaming gzip compression of responses (RFC 9110, section 12.5.3).
//!
//! A table in a text format shrinks to about a third, and a JSON list to a tenth. `tower-http` does the encoding, but not
//! the negotiation: its layer would respond with 406 if a client rejects `identity`, treat `*` as gzip, and leave a
//! strong ETag on the compressed bytes.

use std::{convert::Infallible, future::ready};

use axum::{
    body::{Body, HttpBody},
    http::{HeaderMap, HeaderValue, Request, StatusCode, header},
    response::Response,
};
use futures_util::StreamExt;
use http_body_util::BodyExt;
use tower::{ServiceExt, service_fn};
use tower_http::compression::{Compression, CompressionLevel, predicate::SizeAbove};

/// Minimum size of a body that is compressed, in bytes.
const MIN_BYTES: u64 = 1000;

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

/// Returns true if the response to a request with these headers may be compressed. Range requests are excluded, because
/// ranges refer to the uncompressed bytes.
pub(crate) fn is_accepted(headers: &HeaderMap) -> bool {
    lists_gzip(headers) && !headers.contains_key(header::RANGE)
}

/// Compresses a large text response if `is_accepted`. Adds `Vary` to every response that could be compressed.
pub(crate) async fn compress(mut response: Response, is_accepted: bool) -> Response {
    let is_not_modified = response.status() == StatusCode::NOT_MODIFIED;
    if !is_not_modified && !is_compressible(response.headers()) {
        return response;
    }
    response.headers_mut().append(header::VARY, HeaderValue::from_static("accept-encoding"));
    let is_small = response.body().size_hint().upper().is_some_and(|length| length < MIN_BYTES);
    if is_not_modified || is_small || !is_accepted {
        return response;
    }
    // The content is the same but the bytes differ, so the ETag becomes weak.
    if let Some(etag) = response.headers_mut().get_mut(header::ETAG)
        && let Ok(weak) = HeaderValue::from_bytes(&[b"W/", etag.as_bytes()].concat())
    {
        *etag = weak;
    }
    encode(response).await
}

fn is_compressible(headers: &HeaderMap) -> bool {
    let content_type = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let media_type = content_type.and_then(|value| value.split(';').next());
    media_type.is_some_and(|media_type| COMPRESSIBLE_TYPES.contains(&media_type))
}

/// Returns true if `Accept-Encoding` names gzip with a nonzero weight.
fn lists_gzip(headers: &HeaderMap) -> bool {
    let values = headers.get_all(header::ACCEPT_ENCODING).iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).any(|encoding| {
        let (name, weight) = encoding.split_once(';').unwrap_or((encoding, ""));
        let is_rejected = weight.trim().strip_prefix("q=").is_some_and(|weight| weight.parse() == Ok(0.0));
        name.trim().eq_ignore_ascii_case("gzip") && !is_rejected
    })
}

/// Compresses the body, and updates `Content-Encoding`, `Content-Length` and `Accept-Ranges`.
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
        let headers =
            [(header::CONTENT_TYPE, content_type), (header::ETAG, "\"a\""), (header::ACCEPT_RANGES, "bytes")];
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
            assert_eq!(head.headers.contains_key(header::ACCEPT_RANGES), !is_compressed, "{case}");
            assert_eq!(head.headers.get_all(header::VARY).iter().count(), usize::from(varies), "{case}");
            assert_eq!(head.headers[header::ETAG], if is_compressed { "W/\"a\"" } else { "\"a\"" }, "{case}");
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

//! Answers go out as gzip to whoever takes that (RFC 9110, section 12.5.3), piece by piece: a table as text shrinks to a third,
//! a list to a tenth.

use std::io::{self, Write};

use axum::{
    BoxError,
    body::{Body, BodyDataStream, Bytes, HttpBody},
    http::{HeaderMap, HeaderValue, StatusCode, header},
    response::Response,
};
use flate2::{Compression, write::GzEncoder};
use futures_util::{StreamExt, stream};

/// What is shorter goes out as it is.
const SHORT: u64 = 1000;

/// What is longer is packed where it may take its time.
const LONG: usize = 64 << 10;

/// What is text; the rest is packed already, or has to arrive event by event.
const TEXT: [&str; 9] = [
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

/// Whether the client wants the answer packed. Parts are those of the plain bytes.
pub(crate) fn is_accepted(asked: &HeaderMap) -> bool {
    takes_gzip(asked) && !asked.contains_key(header::RANGE)
}

/// Packs an answer, if the client wants that.
pub(crate) fn compress(mut answer: Response, is_wanted: bool) -> Response {
    if answer.status() == StatusCode::NOT_MODIFIED {
        answer.headers_mut().append(header::VARY, HeaderValue::from_static("accept-encoding"));
        return answer;
    }
    let head = answer.headers_mut();
    let kind = head.get(header::CONTENT_TYPE).and_then(|kind| kind.to_str().ok()).unwrap_or_default();
    if !TEXT.contains(&kind.split(';').next().unwrap_or_default()) {
        return answer;
    }
    head.append(header::VARY, HeaderValue::from_static("accept-encoding"));
    if !is_wanted || answer.body().size_hint().upper().is_some_and(|length| length < SHORT) {
        return answer;
    }
    let head = answer.headers_mut();
    head.remove(header::CONTENT_LENGTH);
    head.remove(header::ACCEPT_RANGES);
    head.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    // The same content, and other bytes.
    let weak = head
        .get(header::ETAG)
        .and_then(|tag| HeaderValue::try_from(format!("W/{}", tag.to_str().ok()?)).ok());
    weak.and_then(|weak| head.insert(header::ETAG, weak));
    answer.map(packed)
}

fn takes_gzip(headers: &HeaderMap) -> bool {
    let encodings = headers.get_all(header::ACCEPT_ENCODING).iter().filter_map(|value| value.to_str().ok());
    encodings.flat_map(|encodings| encodings.split(',')).any(|encoding| {
        let (name, weight) = encoding.split_once(';').unwrap_or((encoding, ""));
        let is_refused = weight.trim().strip_prefix("q=").is_some_and(|weight| weight.parse() == Ok(0.0));
        name.trim().eq_ignore_ascii_case("gzip") && !is_refused
    })
}

fn packed(body: Body) -> Body {
    let encoder = GzEncoder::new(Vec::new(), Compression::fast());
    Body::from_stream(stream::unfold(Some((body.into_data_stream(), encoder)), |state| async {
        let (mut pieces, mut encoder) = state?;
        match piece(&mut pieces, &mut encoder).await {
            Ok(Some(bytes)) => Some((Ok(bytes), Some((pieces, encoder)))),
            Ok(None) => Some((encoder.finish().map(Bytes::from).map_err(BoxError::from), None)),
            Err(error) => Some((Err(error), None)),
        }
    }))
}

/// The next bytes that come of a body; none if it ends.
async fn piece(
    pieces: &mut BodyDataStream,
    encoder: &mut GzEncoder<Vec<u8>>,
) -> Result<Option<Bytes>, BoxError> {
    while let Some(plain) = pieces.next().await.transpose()? {
        if plain.len() < LONG {
            encoder.write_all(&plain)?;
        } else {
            let mut taken = std::mem::replace(encoder, GzEncoder::new(Vec::new(), Compression::none()));
            let work = move || -> io::Result<_> { taken.write_all(&plain).map(|()| taken) };
            *encoder = tokio::task::spawn_blocking(work).await??;
        }
        if !encoder.get_ref().is_empty() {
            return Ok(Some(std::mem::take(encoder.get_mut()).into()));
        }
    }
    Ok(None)
}

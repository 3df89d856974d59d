//! Conditional and range requests (RFC 9110, sections 13 and 14), which let a client resume an interrupted download.
//!
//! Supports `Range` with one byte range, and `If-Match`, `If-Range` and `If-None-Match` with entity tags. A request for
//! several ranges gets the whole body, as the standard allows.

use std::{
    iter,
    ops::{Bound, Range},
    sync::Arc,
};

use axum::{
    body::{Body, Bytes, HttpBody},
    http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};
use dml_core::Digest;
use headers::{ETag, Header, HeaderMapExt, IfMatch, IfNoneMatch, IfRange};

use super::{download::StoredTable, state::ApiState};
use crate::protocol::problem::Problem;

/// A downloadable representation of a resource.
pub(super) struct Download {
    /// Strong entity tag, with its quotes. Equal tags imply equal bytes.
    etag: String,
    headers: Vec<(HeaderName, String)>,
}

/// The response that a request's conditional and range headers select.
enum Selection {
    Full,
    Partial(ByteRange),
    PreconditionFailed,
    NotModified,
}

impl Download {
    pub(super) fn new(tag: &str, headers: impl IntoIterator<Item = (HeaderName, String)>) -> Self {
        Self { etag: format!("\"{tag}\""), headers: headers.into_iter().collect() }
    }

    /// Serves a body that is in memory.
    pub(super) fn bytes(self, request: &HeaderMap, bytes: &Bytes) -> Response {
        let total = bytes.len() as u64;
        match self.select(request) {
            Selection::NotModified => self.not_modified(),
            Selection::PreconditionFailed => precondition_failed().into_response(),
            Selection::Full => self.respond(StatusCode::OK, bytes.clone()),
            Selection::Partial(requested) => match requested.resolve(total) {
                None => range_not_satisfiable(total),
                Some(range) => {
                    let part = bytes.slice(range.start as usize..range.end as usize);
                    self.partial_content(&range, total, part)
                }
            },
        }
    }

    /// Serves `total` bytes, of which `read` returns any range as a stream.
    pub(super) fn stream(
        mut self,
        request: &HeaderMap,
        total: u64,
        read: impl FnOnce(Range<u64>) -> Body,
    ) -> Response {
        match self.select(request) {
            Selection::NotModified => self.not_modified(),
            Selection::PreconditionFailed => precondition_failed().into_response(),
            Selection::Full => {
                self.headers.push((header::CONTENT_LENGTH, total.to_string()));
                self.respond(StatusCode::OK, read(0..total))
            }
            Selection::Partial(requested) => match requested.resolve(total) {
                None => range_not_satisfiable(total),
                Some(range) => self.partial_content(&range, total, read(range.clone())),
            },
        }
    }

    /// Streams the rows of a table. Their encoded length is computed only for a range request.
    pub(super) async fn rows(
        self,
        request: &HeaderMap,
        api: ApiState,
        table: StoredTable,
    ) -> Result<Response, Problem> {
        let table = Arc::new(table);
        Ok(match self.select(request) {
            Selection::NotModified => self.not_modified(),
            Selection::PreconditionFailed => precondition_failed().into_response(),
            Selection::Full => {
                let rows = table.stream(api.worker.clone(), 0, 0..u64::MAX);
                self.respond(StatusCode::OK, Body::from_stream(rows))
            }
            Selection::Partial(requested) => {
                let lengths = table.lengths(&api.worker, &api.encoded_lengths).await;
                let lengths = lengths.map_err(|error| Problem::internal(error.to_string()))?;
                let total = lengths.iter().sum();
                let Some(range) = requested.resolve(total) else { return Ok(range_not_satisfiable(total)) };
                // Skip the chunks before the range. The index stays in bounds because `range.start < total`.
                let mut first = 0;
                let mut offset = 0;
                while offset + lengths[first] <= range.start {
                    offset += lengths[first];
                    first += 1;
                }
                let relative = range.start - offset..range.end - offset;
                let rows = table.stream(api.worker.clone(), first, relative);
                self.partial_content(&range, total, Body::from_stream(rows))
            }
        })
    }

    /// Evaluates the request's headers in the order of RFC 9110, section 13.2.2.
    fn select(&self, request: &HeaderMap) -> Selection {
        let etag = self.etag.parse().expect("tags consist of IDs and format names");
        if !passes_if_match(request.get(header::IF_MATCH), &etag) {
            return Selection::PreconditionFailed;
        }
        if is_cached(request.get(header::IF_NONE_MATCH), &etag) {
            return Selection::NotModified;
        }
        let text = |name| request.get(name).and_then(|value: &HeaderValue| value.to_str().ok());
        // A date or another tag means that the client's partial download may be of different bytes.
        let is_stale = text(header::IF_RANGE).is_some_and(|validator| {
            decode::<IfRange>(validator).is_none_or(|validator| validator.is_modified(Some(&etag), None))
        });
        match text(header::RANGE).and_then(ByteRange::parse) {
            Some(range) if !is_stale => Selection::Partial(range),
            Some(_) | None => Selection::Full,
        }
    }

    fn respond(self, status: StatusCode, body: impl Into<Body>) -> Response {
        let mut response = (status, body.into()).into_response();
        let headers = self.headers.into_iter().chain([
            (header::ETAG, self.etag),
            (header::ACCEPT_RANGES, "bytes".into()),
            (header::VARY, "accept".into()),
        ]);
        for (name, value) in headers {
            let value = HeaderValue::try_from(value).expect("tags, media types and checked names are valid");
            response.headers_mut().insert(name, value);
        }
        response
    }

    fn partial_content(mut self, range: &Range<u64>, total: u64, body: impl Into<Body>) -> Response {
        let content_range = format!("bytes {}-{}/{total}", range.start, range.end - 1);
        let length = (range.end - range.start).to_string();
        self.headers.extend([(header::CONTENT_RANGE, content_range), (header::CONTENT_LENGTH, length)]);
        self.respond(StatusCode::PARTIAL_CONTENT, body)
    }

    fn not_modified(mut self) -> Response {
        self.headers.clear();
        self.respond(StatusCode::NOT_MODIFIED, Body::empty())
    }
}

fn range_not_satisfiable(total: u64) -> Response {
    let detail =
        format!("the range starts past the end of the content ({total} bytes): request an earlier range");
    let problem = Problem::new(StatusCode::RANGE_NOT_SATISFIABLE, "bad-range", detail);
    ([(header::CONTENT_RANGE, format!("bytes */{total}"))], problem).into_response()
}

fn precondition_failed() -> Problem {
    let detail = "If-Match does not match the current ETag: the resource was changed, or replaced by another with the same name";
    Problem::new(StatusCode::PRECONDITION_FAILED, "changed", detail)
}

/// Returns true if `If-Match` is absent or matches `etag` by strong comparison.
fn passes_if_match(if_match: Option<&HeaderValue>, etag: &ETag) -> bool {
    if_match.is_none_or(|list| decode_list::<IfMatch>(list).any(|tag| tag.precondition_passes(etag)))
}

/// Returns true if `If-None-Match` matches `etag` by weak comparison.
fn is_cached(if_none_match: Option<&HeaderValue>, etag: &ETag) -> bool {
    if_none_match
        .is_some_and(|list| decode_list::<IfNoneMatch>(list).any(|tag| !tag.precondition_passes(etag)))
}

/// Decodes the elements of a comma-separated list one by one, so that an invalid element does not affect the others.
fn decode_list<H: Header>(list: &HeaderValue) -> impl Iterator<Item = H> {
    list.to_str().unwrap_or_default().split(',').filter_map(decode)
}

/// Decodes a header value. Returns `None` if it is invalid or has inner whitespace.
fn decode<H: Header>(text: &str) -> Option<H> {
    let text = text.trim();
    // In debug builds, `headers` panics on an entity tag that contains whitespace.
    if text.contains(char::is_whitespace) {
        return None;
    }
    H::decode(&mut iter::once(&HeaderValue::from_str(text).ok()?)).ok()
}

/// Adds an ETag, the digest of the body, to a buffered JSON response, and evaluates the request's `If-Match` and
/// `If-None-Match` against it.
pub(super) async fn with_etag(
    response: Response,
    [if_match, if_none_match]: [Option<HeaderValue>; 2],
) -> Response {
    let is_json =
        response.headers().get(header::CONTENT_TYPE).is_some_and(|value| value == "application/json");
    let is_complete = response.status() == StatusCode::OK && response.body().size_hint().exact().is_some();
    if !is_json || !is_complete || response.headers().contains_key(header::ETAG) {
        return response;
    }
    let (mut parts, body) = response.into_parts();
    let Ok(bytes) = axum::body::to_bytes(body, usize::MAX).await else {
        return Problem::internal("the response body ended unexpectedly").into_response();
    };
    let etag: ETag = format!("\"{}\"", Digest::of(&bytes)).parse().expect("a digest is hexadecimal");
    if !passes_if_match(if_match.as_ref(), &etag) {
        return precondition_failed().into_response();
    }
    let is_cached = is_cached(if_none_match.as_ref(), &etag);
    parts.headers.typed_insert(etag);
    if is_cached {
        parts.status = StatusCode::NOT_MODIFIED;
        parts.headers.remove(header::CONTENT_TYPE);
        return Response::from_parts(parts, Body::empty());
    }
    Response::from_parts(parts, bytes.into())
}

/// A `Range` header with exactly one valid byte range.
#[derive(Debug, PartialEq)]
struct ByteRange(headers::Range);

impl ByteRange {
    /// Parses a `Range` header. Returns `None`, which means that the header is ignored, if it is invalid or has several
    /// ranges.
    fn parse(text: &str) -> Option<Self> {
        // `headers` requires a lowercase unit and no spaces, but accepts signs and skips invalid ranges in a list.
        let (unit, range) = text.split_once('=')?;
        let (first, last) = range.split_once('-')?;
        if range.contains([',', '+']) {
            return None;
        }
        let unit = unit.trim().to_ascii_lowercase();
        let header: headers::Range = decode(&format!("{unit}={}-{}", first.trim(), last.trim()))?;
        let is_valid = match header.satisfiable_ranges(u64::MAX).next()? {
            (Bound::Included(first), Bound::Included(last)) => first <= last,
            (first, _) => first != Bound::Unbounded,
        };
        is_valid.then_some(Self(header))
    }

    /// Returns the selected offsets in a body of `total` bytes, or `None` if the range is not satisfiable.
    fn resolve(&self, total: u64) -> Option<Range<u64>> {
        let range = match self.0.satisfiable_ranges(total).next() {
            Some((Bound::Included(first), Bound::Included(last))) => first..last.saturating_add(1).min(total),
            Some((Bound::Included(first), _)) => first..total,
            // `headers` drops a suffix that is longer than the body, but it selects the whole body (section 14.1.2).
            Some(_) | None => 0..total,
        };
        (!range.is_empty()).then_some(range)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_follow_rfc_9110() {
        let resolve = |text| ByteRange::parse(text).and_then(|range| range.resolve(10));
        assert_eq!(resolve("bytes=0-0"), Some(0..1));
        assert_eq!(resolve("Bytes = 4-"), Some(4..10));
        assert_eq!(resolve("bytes=4-99"), Some(4..10));
        assert_eq!(resolve("bytes=4-18446744073709551615"), Some(4..10));
        assert_eq!(resolve("bytes=-3"), Some(7..10));
        assert_eq!(resolve("bytes=-99"), Some(0..10));
        for text in ["bytes=10-", "bytes=10-12", "bytes=-0"] {
            assert!(ByteRange::parse(text).is_some() && resolve(text).is_none(), "{text}");
        }
        let ignored =
            ["", "bytes", "bytes=", "bytes=-", "bytes=5-4", "bytes=0-1,3-4", "rows=0-1", "bytes=+1-2"];
        for text in ignored.into_iter().chain(["bytes=1 2-", "bytes=0-1,x", "bytes=99999999999999999999-"]) {
            assert_eq!(ByteRange::parse(text), None, "{text}");
        }
    }

    #[test]
    fn preconditions_select_the_status() {
        for (name, value, status) in [
            (header::IF_MATCH, r#""b c", "a""#, 206),
            (header::IF_MATCH, "*", 206),
            (header::IF_MATCH, r#"W/"a""#, 412),
            (header::IF_MATCH, "a", 412),
            (header::IF_MATCH, "", 412),
            (header::IF_NONE_MATCH, r#""b", W/"a""#, 304),
            (header::IF_NONE_MATCH, "*", 304),
            (header::IF_NONE_MATCH, r#""a b""#, 206),
            (header::IF_RANGE, r#""a""#, 206),
            (header::IF_RANGE, r#"W/"a""#, 200),
            (header::IF_RANGE, r#""a b""#, 200),
            (header::IF_RANGE, "Sat, 29 Oct 1994 19:43:31 GMT", 200),
        ] {
            let request = HeaderMap::from_iter([
                (name.clone(), HeaderValue::from_static(value)),
                (header::RANGE, HeaderValue::from_static("bytes=1-")),
            ]);
            let response = Download::new("a", []).bytes(&request, &Bytes::from_static(b"xyz"));
            assert_eq!(response.status(), status, "{name}: {value}");
        }
    }
}

//! Conditional and range requests (RFC 9110, sections 13 and 14), which let a client resume an interrupted download.
//!
//! Supports `Range` with one byte range, and `If-Match`, `If-Range` and `If-None-Match` with entity tags. A request for
//! several ranges gets the whole body, as the standard allows. The compressed and the uncompressed form of a download
//! have different entity tags, and a range refers to the bytes of the selected form.

use std::{
    error::Error,
    future::ready,
    io, iter,
    ops::{Bound, Range},
};

use axum::{
    body::{Body, Bytes, HttpBody},
    http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};
use dml_compute::table::OutputFormat;
use dml_core::{Digest, ErrorCode, Note};
use dml_net_protocol::problem::Problem;
use dml_net_services::{
    byte_stream::ByteStream,
    download::{Coding, TableDownload},
};
use dml_net_transport::gzip;
use futures_util::{StreamExt, TryStreamExt, stream};
use headers::{ETag, Header, HeaderMapExt, IfMatch, IfNoneMatch, IfRange};

use super::note_headers;

/// A downloadable representation of a resource.
pub(crate) struct Download {
    etags: EntityTags,
    headers: Vec<(HeaderName, String)>,
}

/// The strong entity tags, with their quotes, of the forms that a client accepts. Equal tags imply equal bytes.
struct EntityTags {
    identity: String,
    /// Set if the response is compressed.
    gzip: Option<String>,
}

impl EntityTags {
    fn new(tag: &str) -> Self {
        Self { identity: format!("\"{tag}\""), gzip: None }
    }

    fn select_gzip(&mut self) {
        self.gzip = Some(gzip::etag(&self.identity));
    }

    fn selected(&self) -> &str {
        self.gzip.as_ref().unwrap_or(&self.identity)
    }

    /// Returns the first tag that satisfies `predicate`.
    fn find(&self, predicate: impl Fn(&ETag) -> bool) -> Option<&String> {
        self.gzip.iter().chain([&self.identity]).find(|tag| predicate(&parse_etag(tag)))
    }

    /// Returns true if `If-Match` is absent or matches by strong comparison.
    fn pass_if_match(&self, if_match: Option<&HeaderValue>) -> bool {
        let Some(list) = if_match else { return true };
        self.find(|etag| decode_list::<IfMatch>(list).any(|tag| tag.precondition_passes(etag))).is_some()
    }

    /// Returns the tag that `If-None-Match` matches by weak comparison.
    fn cached(&self, if_none_match: Option<&HeaderValue>) -> Option<&String> {
        let list = if_none_match?;
        self.find(|etag| decode_list::<IfNoneMatch>(list).any(|tag| !tag.precondition_passes(etag)))
    }
}

fn parse_etag(etag: &str) -> ETag {
    etag.parse().expect("tags consist of IDs and format names")
}

/// The response that a request's conditional and range headers select.
enum Selection {
    Full,
    Partial(ByteRange),
    PreconditionFailed,
    /// The client has the form with this entity tag.
    NotModified(String),
}

impl Download {
    pub(crate) fn new(tag: &str, headers: impl IntoIterator<Item = (HeaderName, String)>) -> Self {
        Self { etags: EntityTags::new(tag), headers: headers.into_iter().collect() }
    }

    /// Serves a body that is in memory.
    pub(crate) async fn bytes(mut self, request: &HeaderMap, bytes: Bytes) -> Result<Response, Problem> {
        let is_large = bytes.len() as u64 >= gzip::MIN_BYTES;
        let bytes = if is_large && self.negotiate_coding(request) == Coding::Gzip {
            let compressed = tokio::task::spawn_blocking(move || gzip::parts::compress_whole(&bytes)).await;
            compressed.map_err(|error| Problem::internal(error.to_string()))?
        } else {
            bytes
        };
        let read = |range: Range<u64>| bytes.slice(range.start as usize..range.end as usize).into();
        Ok(self.stream(request, bytes.len() as u64, read))
    }

    /// Serves `total` bytes, of which `read` returns any range as a stream.
    pub(crate) fn stream(
        mut self,
        request: &HeaderMap,
        total: u64,
        read: impl FnOnce(Range<u64>) -> Body,
    ) -> Response {
        match self.select(request) {
            Selection::NotModified(etag) => not_modified(etag),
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
    pub(crate) async fn table(
        request: &HeaderMap,
        table: TableDownload,
        extra_header: Option<(HeaderName, String)>,
    ) -> Result<Response, Problem> {
        let content_type = (header::CONTENT_TYPE, table.format().media_type().into());
        let mut download = Self::new(&table.tag, iter::once(content_type).chain(extra_header));
        let coding = download.negotiate_coding(request);
        let response = match download.select(request) {
            Selection::NotModified(etag) => not_modified(etag),
            Selection::PreconditionFailed => precondition_failed().into_response(),
            Selection::Full => download.respond(StatusCode::OK, Body::from_stream(table.read(coding))),
            Selection::Partial(requested) => {
                let layout = table.layout(coding).await?;
                let total = layout.total();
                let Some(range) = requested.resolve(total) else { return Ok(range_not_satisfiable(total)) };
                let rows = table.read_range(coding, &layout, &range);
                download.partial_content(&range, total, Body::from_stream(rows))
            }
        };
        wait_for_first_bytes(response).await
    }

    /// Selects the compressed form if the content is text and the client accepts it.
    fn negotiate_coding(&mut self, request: &HeaderMap) -> Coding {
        let is_text = |(name, value): &(HeaderName, String)| {
            name == header::CONTENT_TYPE && gzip::is_compressible(value)
        };
        if !self.headers.iter().any(is_text) || !gzip::is_accepted(request) {
            return Coding::Identity;
        }
        self.etags.select_gzip();
        self.headers.push((header::CONTENT_ENCODING, "gzip".into()));
        Coding::Gzip
    }

    /// Evaluates the request's headers in the order of RFC 9110, section 13.2.2.
    fn select(&self, request: &HeaderMap) -> Selection {
        if !self.etags.pass_if_match(request.get(header::IF_MATCH)) {
            return Selection::PreconditionFailed;
        }
        if let Some(etag) = self.etags.cached(request.get(header::IF_NONE_MATCH)) {
            return Selection::NotModified(etag.clone());
        }
        let etag = parse_etag(self.etags.selected());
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
            (header::ETAG, self.etags.selected().into()),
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
}

/// Streams a table that is computed during the download, and so has no ranges.
pub(crate) async fn computed_table(
    format: OutputFormat,
    rows: ByteStream,
    notes: &[Note],
) -> Result<Response, Problem> {
    let head = [(header::CONTENT_TYPE, format.media_type()), (header::VARY, "accept")];
    let response = (head, Body::from_stream(rows)).into_response();
    wait_for_first_bytes(note_headers::attach(response, notes)).await
}

/// Holds a download back until its first bytes are ready, so that a failure to read them becomes an error response. A
/// later failure can only cut the body short, and is logged.
pub(crate) async fn wait_for_first_bytes(response: Response) -> Result<Response, Problem> {
    if !response.status().is_success() {
        return Ok(response);
    }
    let (head, body) = response.into_parts();
    let mut body = body.into_data_stream().try_filter(|bytes| ready(!bytes.is_empty()));
    let first = body.try_next().await.map_err(into_problem)?;
    let rest = body.inspect_err(|error| tracing::warn!(%error, "a download was cut short"));
    Ok(Response::from_parts(head, Body::from_stream(stream::iter(first.map(Ok)).chain(rest))))
}

/// Returns the problem that a body failed with, directly or within an I/O error.
fn into_problem(error: axum::Error) -> Problem {
    let mut causes = std::iter::successors(Some(&error as &(dyn Error + 'static)), |&cause| match cause
        .downcast_ref::<io::Error>(
    ) {
        Some(io) => io.get_ref().map(|inner| inner as &(dyn Error + 'static)),
        None => cause.source(),
    });
    causes
        .find_map(|cause| cause.downcast_ref().cloned())
        .unwrap_or_else(|| Problem::internal(error.to_string()))
}

fn not_modified(etag: String) -> Response {
    (StatusCode::NOT_MODIFIED, [(header::ETAG, etag), (header::VARY, "accept".into())]).into_response()
}

fn range_not_satisfiable(total: u64) -> Response {
    let detail =
        format!("the range starts past the end of the content ({total} bytes): request an earlier range");
    let problem = Problem::of(ErrorCode::BadRange, detail);
    ([(header::CONTENT_RANGE, format!("bytes */{total}"))], problem).into_response()
}

fn precondition_failed() -> Problem {
    let detail = "If-Match does not match the current ETag: the resource was changed, or replaced by \
                  another with the same name";
    Problem::of(ErrorCode::Changed, detail)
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
/// `If-None-Match` against it. [`gzip::compress`] changes the ETag if it compresses the response.
pub(crate) async fn with_etag(
    response: Response,
    [if_match, if_none_match]: [Option<HeaderValue>; 2],
    accepts_gzip: bool,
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
    let mut etags = EntityTags::new(&Digest::of(&bytes).to_string());
    if accepts_gzip && bytes.len() as u64 >= gzip::MIN_BYTES {
        etags.select_gzip();
    }
    if !etags.pass_if_match(if_match.as_ref()) {
        return precondition_failed().into_response();
    }
    let cached = etags.cached(if_none_match.as_ref());
    parts.headers.typed_insert(parse_etag(cached.unwrap_or(&etags.identity)));
    if cached.is_some() {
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
            let response = Download::new("a", []).stream(&request, 3, |_| Body::empty());
            assert_eq!(response.status(), status, "{name}: {value}");
        }
    }
}

//! Parts of a download (RFC 9110, section 14), so that one that broke off goes on where it was: `Range` with one range of
//! bytes, `If-Match`, `If-Range` and `If-None-Match` with the entity tag. Several ranges at once get the whole, as the
//! standard allows.

use std::ops::Range;

use axum::{
    body::{Body, Bytes, HttpBody},
    http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};
use dml_core::Digest;

use super::{
    state::ApiState,
    table_body::{self, TableFormat},
};
use crate::protocol::problem::Problem;

/// A thing to download.
pub(super) struct Download {
    /// The same tag means the same bytes.
    tag: String,
    head: Vec<(HeaderName, String)>,
}

impl Download {
    pub(super) fn new(tag: &str, head: impl IntoIterator<Item = (HeaderName, String)>) -> Self {
        Self { tag: format!("\"{tag}\""), head: head.into_iter().collect() }
    }

    /// Bytes that are at hand.
    pub(super) fn bytes(self, asked: &HeaderMap, bytes: &Bytes) -> Response {
        let total = bytes.len() as u64;
        match self.wanted(asked) {
            Wanted::Nothing => self.unchanged(),
            Wanted::Other => changed().into_response(),
            Wanted::Whole => self.respond(StatusCode::OK, bytes.clone()),
            Wanted::Part(part) => match part.within(total) {
                None => self.beyond(total),
                Some(range) => {
                    let part = bytes.slice(range.start as usize..range.end as usize);
                    self.part(&range, total, part)
                }
            },
        }
    }

    /// The rows of chunks. How long they are in this form is found out only if somebody wants a part.
    pub(super) async fn rows(
        self,
        asked: &HeaderMap,
        api: ApiState,
        chunks: Vec<Digest>,
        form: TableFormat,
    ) -> Result<Response, Problem> {
        Ok(match self.wanted(asked) {
            Wanted::Nothing => self.unchanged(),
            Wanted::Other => changed().into_response(),
            Wanted::Whole => {
                let rows = table_body::stream_rows(api.worker.clone(), chunks, form, 0, 0..u64::MAX);
                self.respond(StatusCode::OK, Body::from_stream(rows))
            }
            Wanted::Part(part) => {
                let lengths = table_body::lengths(&api.worker, &api.encoded_lengths, &chunks, form).await?;
                let total = lengths.iter().sum();
                let Some(range) = part.within(total) else { return Ok(self.beyond(total)) };
                let (mut first, mut start) = (0, 0);
                while start + lengths[first] <= range.start {
                    start += lengths[first];
                    first += 1;
                }
                let within = range.start - start..range.end - start;
                let rows = table_body::stream_rows(api.worker.clone(), chunks, form, first, within);
                self.part(&range, total, Body::from_stream(rows))
            }
        })
    }

    fn wanted(&self, asked: &HeaderMap) -> Wanted {
        let text = |name| asked.get(name).and_then(|value: &HeaderValue| value.to_str().ok());
        if !is_meant(asked.get(header::IF_MATCH), &self.tag) {
            return Wanted::Other;
        }
        if is_known(asked.get(header::IF_NONE_MATCH), &self.tag) {
            return Wanted::Nothing;
        }
        // A date, or the tag of something else: what the client has a part of is no more.
        let other = text(header::IF_RANGE).is_some_and(|tag| tag.trim() != self.tag);
        match text(header::RANGE).and_then(Part::parse).filter(|_| !other) {
            Some(part) => Wanted::Part(part),
            None => Wanted::Whole,
        }
    }

    fn respond(self, status: StatusCode, body: impl Into<Body>) -> Response {
        let mut response = (status, body.into()).into_response();
        let head = self.head.into_iter().chain([
            (header::ETAG, self.tag),
            (header::ACCEPT_RANGES, "bytes".into()),
            (header::VARY, "accept".into()),
        ]);
        for (name, value) in head {
            let value = HeaderValue::try_from(value).expect("tags, types and checked names are plain");
            response.headers_mut().insert(name, value);
        }
        response
    }

    fn part(mut self, range: &Range<u64>, total: u64, body: impl Into<Body>) -> Response {
        let place = format!("bytes {}-{}/{total}", range.start, range.end - 1);
        let length = (range.end - range.start).to_string();
        self.head.extend([(header::CONTENT_RANGE, place), (header::CONTENT_LENGTH, length)]);
        self.respond(StatusCode::PARTIAL_CONTENT, body)
    }

    fn unchanged(self) -> Response {
        let plain = Self { head: Vec::new(), ..self };
        plain.respond(StatusCode::NOT_MODIFIED, Body::empty())
    }

    fn beyond(&self, total: u64) -> Response {
        let detail = format!("there are {total} bytes, and the range begins behind them: ask for less");
        let problem = Problem::new(StatusCode::RANGE_NOT_SATISFIABLE, "bad-range", detail);
        ([(header::CONTENT_RANGE, format!("bytes */{total}"))], problem).into_response()
    }
}

/// Whether the client wants what goes by this tag, by its `If-Match`.
fn is_meant(tags: Option<&HeaderValue>, tag: &str) -> bool {
    let same = |named: &str| ["*", tag].contains(&named.trim());
    tags.is_none_or(|tags| tags.to_str().is_ok_and(|tags| tags.split(',').any(same)))
}

/// The answer to who wants what is no more.
fn changed() -> Problem {
    let detail =
        "what If-Match names is not what there is: it was changed, or replaced by another thing of that name";
    Problem::new(StatusCode::PRECONDITION_FAILED, "changed", detail)
}

/// Whether the client has what goes by this tag, by its `If-None-Match`.
fn is_known(tags: Option<&HeaderValue>, tag: &str) -> bool {
    let same = |known: &str| known.trim() == "*" || known.trim().trim_start_matches("W/") == tag;
    tags.and_then(|tags| tags.to_str().ok()).is_some_and(|tags| tags.split(',').any(same))
}

/// Gives what is told as JSON a tag, which follows from its bytes; whoever has them is told so alone. With what the client
/// says in `If-Match` and `If-None-Match`.
pub(super) async fn with_etag(answer: Response, [meant, known]: [Option<HeaderValue>; 2]) -> Response {
    let is_json = answer.headers().get(header::CONTENT_TYPE).is_some_and(|kind| kind == "application/json");
    let is_whole = answer.status() == StatusCode::OK && answer.body().size_hint().exact().is_some();
    if !is_json || !is_whole || answer.headers().contains_key(header::ETAG) {
        return answer;
    }
    let (mut head, body) = answer.into_parts();
    let Ok(bytes) = axum::body::to_bytes(body, usize::MAX).await else {
        return Problem::internal("the answer broke off").into_response();
    };
    let tag = format!("\"{}\"", Digest::of(&bytes));
    if !is_meant(meant.as_ref(), &tag) {
        return changed().into_response();
    }
    let is_known = is_known(known.as_ref(), &tag);
    head.headers.insert(header::ETAG, HeaderValue::try_from(tag).expect("hexadecimal digits are plain"));
    if is_known {
        head.status = StatusCode::NOT_MODIFIED;
        head.headers.remove(header::CONTENT_TYPE);
        return Response::from_parts(head, Body::empty());
    }
    Response::from_parts(head, bytes.into())
}

enum Wanted {
    Whole,
    Part(Part),
    /// Something that was here before.
    Other,
    /// The client has it already.
    Nothing,
}

/// One range of bytes, as it stands in `Range`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Part {
    /// From here, to there (included) or to the end.
    From(u64, Option<u64>),
    /// So many at the end.
    Last(u64),
}

impl Part {
    /// What cannot be read counts as absent, and so do several ranges.
    fn parse(text: &str) -> Option<Self> {
        let (unit, range) = text.split_once('=')?;
        let (from, to) = range.trim().split_once('-')?;
        if !unit.trim().eq_ignore_ascii_case("bytes") {
            return None;
        }
        let number =
            |text: &str| text.trim().bytes().all(|b| b.is_ascii_digit()).then(|| text.trim().parse().ok())?;
        match (from.trim(), to.trim()) {
            ("", last) => number(last).map(Self::Last),
            (from, "") => Some(Self::From(number(from)?, None)),
            (from, to) => {
                let (from, to) = (number(from)?, number(to)?);
                (from <= to).then_some(Self::From(from, Some(to)))
            }
        }
    }

    fn within(self, total: u64) -> Option<Range<u64>> {
        let range = match self {
            Self::From(from, to) => from..to.map_or(total, |to| to.saturating_add(1).min(total)),
            Self::Last(count) => total.saturating_sub(count)..total,
        };
        (range.start < range.end).then_some(range)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_read_as_the_standard_says() {
        let within = |text| Part::parse(text).and_then(|part| part.within(10));
        assert_eq!(within("bytes=0-0"), Some(0..1));
        assert_eq!(within("Bytes = 4-"), Some(4..10));
        assert_eq!(within("bytes=4-99"), Some(4..10));
        assert_eq!(within("bytes=-3"), Some(7..10));
        assert_eq!(within("bytes=-99"), Some(0..10));
        for beyond in ["bytes=10-", "bytes=10-12", "bytes=-0"] {
            assert!(Part::parse(beyond).is_some() && within(beyond).is_none(), "{beyond}");
        }
        let unread =
            ["", "bytes", "bytes=", "bytes=-", "bytes=5-4", "bytes=0-1,3-4", "rows=0-1", "bytes=+1-2"];
        for text in unread {
            assert_eq!(Part::parse(text), None, "{text}");
        }
        assert_eq!(Part::parse("bytes=99999999999999999999-"), None);
    }
}

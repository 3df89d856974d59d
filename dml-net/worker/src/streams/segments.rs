//! Creating, listing and deleting the records of segments.

use std::collections::{BTreeMap, BTreeSet};

use dml_core::{
    Body, Chunk, Digest,
    node::{Refusal, Request, Response},
    stream::{MIN_BUCKET_BYTES, Segment},
};
use dml_net_client::link::{Link, LinkError, Upload};
use dml_net_protocol::problem::Problem;

use super::{chunk::EncodedChunk, malformed};

/// The number of times that a listing is repeated while compactions keep changing it.
const MAX_LISTINGS: usize = 20;

pub(super) type Segments = BTreeMap<Digest, Segment>;

/// A segment whose chunks are being stored.
pub(super) struct SegmentUpload {
    segment: Segment,
    upload: Upload,
}

impl SegmentUpload {
    /// Starts a segment of about `bytes`.
    pub(super) async fn begin(link: &Link, segment: Segment, bytes: u64) -> Result<Self, Problem> {
        let upload = if bytes < MIN_BUCKET_BYTES { link.local_upload() } else { link.begin_upload().await? };
        Ok(Self { segment, upload })
    }

    pub(super) async fn add(&mut self, chunks: Vec<EncodedChunk>) -> Result<(), Problem> {
        for EncodedChunk { bytes, rows, bounds } in chunks {
            let stored = self.upload.put(bytes).await?;
            self.segment.chunks.push(Chunk { rows, ..stored });
            self.segment.bounds.push(bounds);
        }
        Ok(())
    }

    /// Creates the record unless there are no rows, and returns when it is durable.
    pub(super) async fn finish(self) -> Result<(), Problem> {
        if self.segment.chunks.is_empty() { Ok(()) } else { create(&self.upload, &self.segment).await }
    }
}

/// Creates the record of a segment whose chunks `upload` has stored.
pub(super) async fn create(upload: &Upload, segment: &Segment) -> Result<(), Problem> {
    let response = upload.create(Body::Dataset(segment.record()), None).await?;
    // A compaction may merge the segment before its creation is acknowledged. The merged one is then durable.
    let is_stored =
        matches!(response, Response::Created { .. } | Response::Refused(Refusal::NotFound { .. }));
    if is_stored { Ok(()) } else { Err(unexpected(response)) }
}

/// Returns the segments of one stream or of all.
pub(super) async fn list(link: &Link, stream: Option<&str>) -> Result<Segments, Problem> {
    let mut segments = Segments::new();
    let mut after = None;
    loop {
        let response =
            link.ask(&Request::ListSegments { stream: stream.map(Into::into), after, limit: 1000 }).await?;
        let Response::Page { entries, next, .. } = response else { return Err(unexpected(response)) };
        for entry in entries {
            let segment = entry.record.dataset().and_then(Segment::of);
            let segment =
                segment.ok_or_else(|| malformed("a segment has a later format; upgrade this worker"))?;
            segments.insert(entry.id, segment);
        }
        if next.is_none() {
            return Ok(segments);
        }
        after = next;
    }
}

/// Returns segments that together hold every stored row.
///
/// A listing is not atomic. It can miss both the result of a concurrent merge and its inputs, but then the next one
/// shows a result that is new.
pub(super) async fn list_consistently(link: &Link, stream: &str) -> Result<Segments, Problem> {
    let mut segments = list(link, Some(stream)).await?;
    for _ in 0..MAX_LISTINGS {
        let next = list(link, Some(stream)).await?;
        if new_merges(&segments, &next).next().is_none() {
            return Ok(segments);
        }
        segments = next;
    }
    Err(Problem::unavailable("the stream is being compacted: try again"))
}

/// Like [`list_consistently`], for all streams. A busy one is listed again by itself, which takes far less time.
pub(super) async fn list_all_consistently(link: &Link) -> Result<Segments, Problem> {
    let mut segments = list(link, None).await?;
    let next = list(link, None).await?;
    let busy = BTreeSet::from_iter(new_merges(&segments, &next).map(|segment| segment.stream.clone()));
    segments.retain(|_, segment| !busy.contains(&segment.stream));
    for stream in &busy {
        segments.extend(list_consistently(link, stream).await?);
    }
    Ok(segments)
}

/// Returns the results of merges that only the later of two listings has.
fn new_merges<'a>(earlier: &'a Segments, later: &'a Segments) -> impl Iterator<Item = &'a Segment> {
    let new = later.iter().filter(|(id, _)| !earlier.contains_key(id));
    new.map(|(_, segment)| segment).filter(|segment| segment.merged_from.is_some())
}

pub(super) async fn delete(link: &Link, id: Digest) -> Result<(), Problem> {
    let response = link.ask(&Request::Delete { id, name: None }).await?;
    let is_gone = matches!(response, Response::Done | Response::Refused(Refusal::NotFound { .. }));
    if is_gone { Ok(()) } else { Err(unexpected(response)) }
}

fn unexpected(response: Response) -> Problem {
    let Response::Refused(refusal) = response else {
        return LinkError::Garbled("a response that does not match the request").into();
    };
    refusal.into()
}

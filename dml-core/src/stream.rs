//! The records of streams, and the policy for compacting and expiring them.
//!
//! A stream is a grow-only set of rows, each with a unique [`Position`]. A *segment* is an immutable sorted run of them,
//! and the stream is the union of its segments. A row may therefore be in any number of segments, so retries, concurrent
//! or interrupted compactions, returning replicas and restores need no coordination. (O'Neil et al. 1996, "The
//! Log-Structured Merge-Tree".)

use alloc::{collections::BTreeMap, format, string::String, vec, vec::Vec};

use serde::{Deserialize, Serialize};

use crate::{
    dataset::{Chunk, Column, ColumnType, Dataset, Summary},
    id::Digest,
    sort::SharedSort,
};

/// The start of the column name that marks a segment. It is the [stamp](crate::ledger::Stamp) of a ledger that does not
/// exist, so db nodes replicate and hide the record as they do content, and never collect it.
const MARKER: &str = "dml-content/0000000000000000/0/";

const VERSION: u32 = 1;

/// The number of segments of similar size that are worth merging.
pub const FAN_IN: usize = 8;

/// The limit on the inputs of one merge.
const MAX_MERGED_CHUNKS: usize = 256;

/// The number of time windows per retention period. Merges stay within a window, so that segments can expire whole.
const WINDOWS: i64 = 16;

/// The size from which a segment goes to the bucket. Smaller ones are soon merged, and would cost requests for nothing.
pub const MIN_BUCKET_BYTES: u64 = 64 << 10;

/// A row's identity and sort key: its time in Unix milliseconds, its writer's random ID, and that writer's counter.
pub type Position = [i64; 3];

/// The description of a segment.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Segment {
    v: u32,
    /// The stream, as `OWNER:NAME`. The owner is empty for the cluster's own streams.
    #[serde(skip)]
    pub stream: String,
    /// The time for which the rows are kept.
    pub retention_ms: i64,
    /// The columns of every chunk.
    pub columns: Vec<(String, ColumnType)>,
    /// For the result of a merge: the digest of its inputs' IDs. Its ID thus differs from theirs even if its rows do not,
    /// and no series of merges can delete a row's last segment.
    pub merged_from: Option<Digest>,
    /// The first and last position in each chunk.
    pub bounds: Vec<(Position, Position)>,
    /// The chunks, in the order of their rows.
    #[serde(skip)]
    pub chunks: Vec<Chunk>,
}

impl Segment {
    /// Creates a segment without rows.
    pub fn new(stream: String, retention_ms: i64, columns: Vec<(String, ColumnType)>) -> Self {
        Self {
            v: VERSION,
            stream,
            retention_ms,
            columns,
            merged_from: None,
            bounds: Vec::new(),
            chunks: Vec::new(),
        }
    }

    /// Reads a record. Returns `None` if it is no segment, or has a later format.
    pub fn of(record: &Dataset) -> Option<Self> {
        let (stream, json) = marker(record)?.strip_prefix(MARKER)?.rsplit_once('\n')?;
        let stored: Self = serde_json::from_str(json).ok()?;
        let is_valid = stored.v == VERSION && stored.bounds.len() == record.chunks.len();
        is_valid.then(|| Self { stream: stream.into(), chunks: record.chunks.clone(), ..stored })
    }

    /// Returns the record that stores the segment.
    pub fn record(&self) -> Dataset {
        let json = serde_json::to_string(self).expect("a segment is plain data");
        let name = format!("{MARKER}{}\n{json}", self.stream);
        let marker = Column { name, r#type: ColumnType::Text, nulls: 0, summary: Summary::Blank };
        Dataset { rows: 0, columns: vec![marker], chunks: self.chunks.clone() }
    }

    /// Returns the owner of the stream, which is empty for the cluster's own.
    pub fn owner(&self) -> &str {
        self.stream.split(':').next().unwrap_or_default()
    }

    /// Returns `true` if all rows are older than the retention period.
    pub fn has_expired(&self, now_ms: i64) -> bool {
        self.last_ms().saturating_add(self.retention_ms) < now_ms
    }

    fn last_ms(&self) -> i64 {
        self.bounds.last().map_or(0, |(_, last)| last[0])
    }

    /// Returns the segment's time window and, while that is open, its size tier.
    fn class(&self, now_ms: i64) -> (i64, Option<u32>) {
        let span = (self.retention_ms / WINDOWS).max(1);
        let window = self.last_ms() / span;
        let rows = self.chunks.iter().map(|chunk| chunk.rows).fold(0, u64::saturating_add);
        (window, (window >= now_ms / span).then(|| rows.max(1).ilog(FAN_IN as u64)))
    }
}

/// Returns the column name that describes a segment of any format.
pub(crate) fn marker(record: &Dataset) -> Option<&str> {
    let ([column], 0) = (record.columns.as_slice(), record.rows) else { return None };
    Some(column.name.as_str()).filter(|name| name.starts_with(MARKER))
}

/// Returns the start of the [markers](marker) of one stream's segments, or of all.
pub(crate) fn marker_prefix(stream: Option<&str>) -> String {
    stream.map_or_else(|| MARKER.into(), |stream| format!("{MARKER}{stream}\n"))
}

/// Returns the groups of segments to merge: [`FAN_IN`] or more of one size tier, or any within a window that has ended.
/// Segments with different columns are never merged, so compaction converts no value.
pub fn plan_merges(segments: &BTreeMap<Digest, Segment>, now_ms: i64) -> Vec<Vec<Digest>> {
    let mut classes: BTreeMap<_, Vec<Digest>> = BTreeMap::new();
    for (id, segment) in segments {
        if segment.chunks.len() <= MAX_MERGED_CHUNKS / FAN_IN && !segment.has_expired(now_ms) {
            let class = (segment.class(now_ms), &segment.stream, &segment.columns, segment.retention_ms);
            classes.entry(class).or_default().push(*id);
        }
    }
    let mut merges = Vec::new();
    for (((_, tier), ..), mut ids) in classes {
        ids.shared_sort_by_key(|id| segments[id].last_ms());
        let most_chunks = ids.iter().map(|id| segments[id].chunks.len()).fold(1, usize::max);
        let least = if tier.is_some() { FAN_IN } else { 2 };
        let groups = ids.chunks(MAX_MERGED_CHUNKS / most_chunks);
        merges.extend(groups.filter(|group| group.len() >= least).map(<[Digest]>::to_vec));
    }
    merges
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ledger::Stamp;

    const HOUR: i64 = 3_600_000;

    fn segment(first_ms: i64, last_ms: i64, rows: u64) -> Segment {
        Segment {
            bounds: vec![([first_ms, 7, 0], [last_ms, 7, 1])],
            chunks: vec![Chunk { digest: Digest::from_bytes([1; 32]), rows, bytes: 900 }],
            ..Segment::new("hr:log".into(), 160 * HOUR, vec![("x".into(), ColumnType::Float)])
        }
    }

    #[test]
    fn version_1_is_written_and_read_and_counts_as_content() {
        // Never change this file. A new format gets one of its own.
        let fixture = include_str!("stored/segment-1.json");
        let record: Dataset = serde_json::from_str(fixture).unwrap();
        assert_eq!(segment(5, 6, 2).record(), record);
        assert_eq!(Segment::of(&record), Some(segment(5, 6, 2)));
        assert!(Stamp::of(&record).is_some());
        assert_eq!(Segment::of(&Segment { v: 2, ..segment(5, 6, 2) }.record()), None);
    }

    #[test]
    fn segments_stay_few_and_rows_outlive_their_retention_by_at_most_a_window() {
        let mut segments = BTreeMap::new();
        for now in (0..4000).map(|n| n * HOUR / 10) {
            segments.insert(Digest::of_value(&now), segment(now, now, 1));
            segments.retain(|_, segment| !segment.has_expired(now));
            for ids in plan_merges(&segments, now) {
                let inputs: Vec<Segment> = ids.iter().filter_map(|id| segments.remove(id)).collect();
                let first = inputs.iter().map(|input| input.bounds[0].0[0]).min().unwrap();
                let last = inputs.iter().map(Segment::last_ms).max().unwrap();
                let rows = inputs.iter().map(|input| input.chunks[0].rows).sum();
                segments.insert(Digest::of_value(&ids), segment(first, last, rows));
            }
            assert!(segments.len() <= 17 + 2 * FAN_IN, "{} at {now}", segments.len());
            let oldest = segments.values().map(|segment| segment.bounds[0].0[0]).min().unwrap();
            assert!((now.min(160 * HOUR)..=170 * HOUR).contains(&(now - oldest)));
        }
    }
}

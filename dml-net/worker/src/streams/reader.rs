//! Reads the union of segments in order, with each row once. Only chunks whose ranges overlap are in memory together.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, VecDeque},
    ops::RangeInclusive,
    sync::Arc,
};

use arrow_array::RecordBatch;
use arrow_select::interleave::interleave_record_batch;
use axum::body::Bytes;
use dml_core::{
    Chunk, ColumnType, Digest,
    stream::{Position, Segment},
};
use dml_net_client::link::Link;
use dml_net_protocol::{compile_once, problem::Problem};

use super::{
    blocking,
    chunk::{self, Columns, EncodedChunk},
    malformed, now_ms,
    segments::{Segments, list_consistently},
};

/// The rows to read, and their order. The default is all of them, oldest first.
#[derive(Debug, Clone, Copy, Default)]
pub struct Selection {
    /// The earliest time to include.
    pub since_ms: Option<i64>,
    /// The latest time to include.
    pub until_ms: Option<i64>,
    /// The last row of an earlier read in the same order, which this one continues.
    pub after: Option<Position>,
    /// Reverses the order.
    pub newest_first: bool,
}

/// A position, mapped so that the reader's order is ascending.
type Key = [i64; 3];

impl Selection {
    fn key(&self, position: Position) -> Key {
        if self.newest_first { position.map(|part| !part) } else { position }
    }

    /// Returns the keys that are selected from one position to another, if there are any.
    fn keys_within(&self, (first, last): (Position, Position)) -> Option<RangeInclusive<Key>> {
        let first = self.key(first.max([self.since_ms.unwrap_or(i64::MIN), i64::MIN, i64::MIN]));
        let last = self.key(last.min([self.until_ms.unwrap_or(i64::MAX), i64::MAX, i64::MAX]));
        let (mut start, end) = if self.newest_first { (last, first) } else { (first, last) };
        if let Some([time, writer, sequence]) = self.after.map(|after| self.key(after)) {
            start = start.max([time, writer, sequence.saturating_add(1)]);
        }
        (start <= end).then_some(start..=end)
    }
}

#[derive(Clone)]
struct UnreadChunk {
    segment: Digest,
    digest: Digest,
    rows: usize,
    keys: RangeInclusive<Key>,
}

#[derive(Clone)]
struct OpenChunk {
    rows: RecordBatch,
    /// The keys and indices of the rows that have not been returned, in order.
    remaining: VecDeque<(Key, usize)>,
}

/// Segments that are only in this worker's memory, with the bytes of their chunks.
#[derive(Default)]
pub(super) struct Unstored {
    segments: Segments,
    chunks: BTreeMap<Digest, Bytes>,
}

impl Unstored {
    pub(super) fn add(&mut self, mut segment: Segment, chunks: &[EncodedChunk]) {
        for EncodedChunk { bytes, rows, bounds } in chunks {
            let digest = Digest::of(bytes);
            segment.chunks.push(Chunk { digest, rows: *rows, bytes: bytes.len() as u64 });
            segment.bounds.push(*bounds);
            self.chunks.insert(digest, bytes.clone());
        }
        self.segments.insert(segment.record().id(), segment);
    }
}

/// A range of a stream, as a sequence of batches with the same columns. A clone reads the same rows.
#[derive(Clone)]
pub struct StreamReader {
    link: Link,
    /// The stream in which to look for the rows of a segment that disappears.
    stream: Option<String>,
    selection: Selection,
    columns: Columns,
    /// The distinct lists of column names among the selected segments.
    layouts: BTreeSet<Vec<String>>,
    /// Sorted so that the next chunk is the last.
    unread: Vec<UnreadChunk>,
    open: Vec<OpenChunk>,
    unstored: Arc<Unstored>,
}

#[compile_once]
impl StreamReader {
    pub(super) async fn open(
        link: &Link,
        stream: &str,
        selection: Selection,
        unstored: Arc<Unstored>,
    ) -> Result<Self, Problem> {
        let mut segments = list_consistently(link, stream).await?;
        segments.extend(unstored.segments.clone());
        let mut now_ms = now_ms();
        // As for deletions, a wrong clock must not hide rows.
        if segments.values().any(|segment| segment.has_expired(now_ms)) {
            now_ms = now_ms.min(link.clocks().await?.expiry_ms);
        }
        segments.retain(|_, segment| !segment.has_expired(now_ms));
        Ok(Self { unstored, ..Self::new(link, Some(stream.into()), selection, &segments) })
    }

    pub(super) fn of_segments(link: &Link, segments: &Segments) -> Self {
        Self::new(link, None, Selection::default(), segments)
    }

    fn new(link: &Link, stream: Option<String>, selection: Selection, segments: &Segments) -> Self {
        let mut unread = Vec::new();
        let mut selected: Vec<&Segment> = Vec::new();
        for (id, segment) in segments {
            let before = unread.len();
            for (chunk, bounds) in segment.chunks.iter().zip(&segment.bounds) {
                if let Some(keys) = selection.keys_within(*bounds) {
                    unread.push(UnreadChunk {
                        segment: *id,
                        digest: chunk.digest,
                        rows: chunk.rows as usize,
                        keys,
                    });
                }
            }
            if unread.len() > before {
                selected.push(segment);
            }
        }
        unread.sort_by_key(|chunk| Reverse(*chunk.keys.start()));
        let mut layouts = BTreeSet::new();
        for alike in selected.chunk_by(|a, b| a.columns == b.columns) {
            layouts.insert(alike[0].columns.iter().map(|(name, _)| name.clone()).collect::<Vec<_>>());
        }
        Self {
            link: link.clone(),
            stream,
            selection,
            columns: unite_columns(selected),
            layouts,
            unread,
            open: Vec::new(),
            unstored: Arc::default(),
        }
    }

    /// Returns the system columns, and then all others in the order in which they appeared. A column whose type has
    /// changed has one that holds all its values.
    pub fn columns(&self) -> &[(String, ColumnType)] {
        &self.columns
    }

    /// Returns each list of columns with which rows were written. Their other columns are read as null.
    pub fn layouts(&self) -> &BTreeSet<Vec<String>> {
        &self.layouts
    }

    /// Decodes only the system columns and those that are wanted. Call it before the first batch.
    pub fn retain_columns(&mut self, is_wanted: fn(&str) -> bool) {
        let system = chunk::system_columns();
        self.columns.retain(|column| system.contains(column) || is_wanted(&column.0));
    }

    /// Returns an upper bound on the number of rows. Call it before the first batch.
    pub fn max_rows(&self) -> u64 {
        self.unread.iter().map(|chunk| chunk.rows as u64).sum()
    }

    /// Returns bounds on the first and the last position to be read. Call it before the first batch.
    pub fn bounds(&self) -> Option<(Position, Position)> {
        let first = *self.unread.last()?.keys.start();
        let last = self.unread.iter().map(|chunk| *chunk.keys.end()).max()?;
        Some((self.selection.key(first), self.selection.key(last)))
    }

    /// Returns the next rows, or `None` at the end.
    pub async fn next_batch(&mut self) -> Result<Option<RecordBatch>, Problem> {
        while let Some(UnreadChunk { segment, digest, rows, keys }) = self.unread.last().cloned() {
            let fetched = match self.unstored.chunks.get(&digest) {
                Some(bytes) => Ok(bytes.clone()),
                None => self.link.chunk(segment, digest).await,
            };
            let bytes = match fetched {
                Ok(bytes) => bytes,
                Err(error) => {
                    self.resume_without(segment, error.into()).await?;
                    continue;
                }
            };
            let columns = self.columns.clone();
            let rows = blocking(move || chunk::decode(bytes, rows, &columns)).await?;
            self.unread.pop();
            self.add_open(rows, &keys);
            if let Some(rows) = self.take_settled()? {
                return Ok(Some(rows));
            }
        }
        Ok(None)
    }

    fn add_open(&mut self, rows: RecordBatch, keys: &RangeInclusive<Key>) {
        let all = chunk::positions(&rows).into_iter().map(|position| self.selection.key(position));
        let mut remaining: Vec<(Key, usize)> = all.zip(0..).filter(|(key, _)| keys.contains(key)).collect();
        if self.selection.newest_first {
            remaining.reverse();
        }
        self.open.push(OpenChunk { rows, remaining: remaining.into() });
    }

    /// Returns the rows that precede every unread chunk. All their duplicates are in open chunks.
    fn take_settled(&mut self) -> Result<Option<RecordBatch>, Problem> {
        let limit = self.unread.last().map(|next| *next.keys.start());
        let mut settled: Vec<(Key, (usize, usize))> = Vec::new();
        self.open.retain(|chunk| !chunk.remaining.is_empty());
        for (index, chunk) in self.open.iter_mut().enumerate() {
            let count = chunk.remaining.partition_point(|(key, _)| limit.is_none_or(|limit| *key < limit));
            settled.extend(chunk.remaining.drain(..count).map(|(key, row)| (key, (index, row))));
        }
        // The stable sort merges the runs that are already in order.
        settled.sort();
        settled.dedup_by_key(|(key, _)| *key);
        let Some(&(last, _)) = settled.last() else { return Ok(None) };
        // The mapping to keys is its own inverse.
        self.selection.after = Some(self.selection.key(last));
        let sources: Vec<&RecordBatch> = self.open.iter().map(|chunk| &chunk.rows).collect();
        let indices: Vec<(usize, usize)> = settled.into_iter().map(|(_, index)| index).collect();
        interleave_record_batch(&sources, &indices).map(Some).map_err(malformed)
    }

    /// Continues with the current segments if `segment` has been merged or has expired. Returns `error` otherwise.
    async fn resume_without(&mut self, segment: Digest, error: Problem) -> Result<(), Problem> {
        let Some(stream) = &self.stream else { return Err(error) };
        // Unlike a listing, this fails if the segment is merely unreachable.
        if self.link.content_chunks(segment).await?.is_some() {
            return Err(error);
        }
        let current = Self::open(&self.link, stream, self.selection, self.unstored.clone()).await?;
        if current.unread.iter().any(|chunk| chunk.segment == segment) {
            return Err(error);
        }
        self.unread = current.unread;
        self.open.clear();
        Ok(())
    }
}

fn unite_columns(mut segments: Vec<&Segment>) -> Columns {
    use ColumnType::{Date, DateTime, Float, Integer, Text};
    segments.sort_by_key(|segment| segment.bounds.first().copied());
    segments.dedup_by(|next, previous| next.columns == previous.columns);
    let mut columns = chunk::system_columns();
    for (name, r#type) in segments.into_iter().flat_map(|segment| &segment.columns) {
        let Some((_, known)) = columns.iter_mut().find(|(other, _)| other == name) else {
            columns.push((name.clone(), *r#type));
            continue;
        };
        *known = match (*known, *r#type) {
            (old, new) if old == new => old,
            (Integer, Float) | (Float, Integer) => Float,
            (Date, DateTime) | (DateTime, Date) => DateTime,
            (_, _) => Text,
        };
    }
    columns
}

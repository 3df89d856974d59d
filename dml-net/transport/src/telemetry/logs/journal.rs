//! A process's log as one append-only sequence of lines: files, followed by a tail in memory.
//!
//! A line gets its [`Position`] when it is appended and keeps it when it moves to a file, as in a Kafka partition. A
//! reader that remembers a position therefore sees each line once, however the files rotate.

use std::{
    collections::VecDeque,
    path::PathBuf,
    sync::{Condvar, Mutex, MutexGuard},
    time::Duration,
};

use dml_net_protocol::{clock::now, random::random};

use super::directory::segment_path;

/// Maximum size of the lines that are not in a file. Beyond it, the oldest are dropped.
const MAX_TAIL_BYTES: usize = 4 << 20;

/// Capacity that the tail keeps after a burst.
const IDLE_TAIL_BYTES: usize = 64 << 10;

/// A random number that identifies a log. Unlike a worker's name, it survives restarts.
pub(crate) type LogId = u64;

/// A place in a log.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize,
)]
#[doc(hidden)]
pub struct Position {
    /// The process's start time in milliseconds, raised if necessary to exceed that of earlier runs. It prevents the reuse
    /// of positions whose lines were read from memory and then lost in a crash.
    pub(crate) run: u64,
    /// Number of bytes that the run has logged before this place.
    pub(crate) offset: u64,
}

impl Position {
    /// Parses `RUN-OFFSET`.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (run, offset) = text.split_once('-')?;
        // The range of `i64` leaves room to advance without overflow.
        let number = |digits: &str| u64::try_from(digits.parse::<i64>().ok()?).ok();
        Some(Self { run: number(run)?, offset: number(offset)? })
    }

    pub(crate) fn advance(self, bytes: u64) -> Self {
        Self { offset: self.offset + bytes, ..self }
    }
}

/// A contiguous part of a log.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Segment {
    pub(crate) start: Position,
    pub(crate) bytes: u64,
}

impl Segment {
    pub(crate) fn end(self) -> Position {
        self.start.advance(self.bytes)
    }
}

/// The contents of a log at one moment.
#[derive(Debug, Clone, Default)]
pub(crate) struct JournalState {
    pub(crate) id: LogId,
    pub(super) directory: Option<PathBuf>,
    /// The files, oldest first.
    pub(super) files: VecDeque<Segment>,
    pub(super) tail_start: Position,
    /// Whole lines that are not in a file yet.
    pub(super) tail: Vec<u8>,
    /// The error of the last write, if it failed.
    pub(crate) write_error: Option<String>,
    is_closed: bool,
}

/// The location of a segment's bytes.
pub(crate) enum SegmentData<'a> {
    File(PathBuf),
    Memory(&'a [u8]),
}

impl JournalState {
    /// Returns all segments, oldest first. The last is the tail.
    pub(crate) fn segments(&self) -> impl DoubleEndedIterator<Item = (Segment, SegmentData<'_>)> {
        let files = self.files.iter().filter_map(|file| {
            Some((*file, SegmentData::File(segment_path(self.directory.as_ref()?, file.start))))
        });
        let tail = Segment { start: self.tail_start, bytes: self.tail.len() as u64 };
        files.chain([(tail, SegmentData::Memory(&self.tail))])
    }

    /// Returns the position of the next line.
    pub(crate) fn end(&self) -> Position {
        self.tail_start.advance(self.tail.len() as u64)
    }

    /// Returns true if the log has a directory.
    pub(crate) fn has_files(&self) -> bool {
        self.directory.is_some()
    }

    /// Removes the lines before `end` from the tail.
    pub(super) fn trim_tail(&mut self, end: Position) {
        let bytes = end.offset.saturating_sub(self.tail_start.offset);
        self.tail.drain(..bytes as usize);
        self.tail_start = self.tail_start.advance(bytes);
        if self.tail.is_empty() {
            self.tail.shrink_to(IDLE_TAIL_BYTES);
        }
    }
}

/// A log that is shared by the threads that append, the writer and searches. Its lock is never held during I/O.
#[derive(Debug)]
pub(crate) struct Journal {
    state: Mutex<JournalState>,
    changed: Condvar,
}

impl Journal {
    pub(super) fn new() -> Self {
        let tail_start = Position { run: now().as_millis() as u64, offset: 0 };
        let state = JournalState { id: random(), tail_start, ..Default::default() };
        Self { state: Mutex::new(state), changed: Condvar::new() }
    }

    pub(super) fn append(&self, line: &[u8]) {
        self.update(|state| {
            if state.tail.len() + line.len() > MAX_TAIL_BYTES {
                // Dropping a quarter at once keeps the cost per line constant.
                let lines = memchr::memrchr(b'\n', &state.tail[..MAX_TAIL_BYTES / 4]).map_or(0, |at| at + 1);
                state.trim_tail(state.tail_start.advance(lines as u64));
            }
            state.tail.extend_from_slice(line);
        });
    }

    pub(crate) fn snapshot(&self) -> JournalState {
        self.lock().clone()
    }

    /// Changes the state and wakes the threads that wait for it.
    pub(super) fn update<T>(&self, change: impl FnOnce(&mut JournalState) -> T) -> T {
        let result = change(&mut self.lock());
        self.changed.notify_all();
        result
    }

    /// Waits for unwritten lines. Returns `None` once the log is closed and nothing more can be written.
    pub(super) fn wait_for_lines(&self) -> Option<MutexGuard<'_, JournalState>> {
        let state = self.changed.wait_while(self.lock(), |state| state.tail.is_empty() && !state.is_closed);
        let state = state.expect("the lock is not poisoned");
        let is_finished = state.is_closed && (state.tail.is_empty() || state.write_error.is_some());
        (!is_finished).then_some(state)
    }

    pub(super) fn flush(&self, timeout: Duration) {
        let is_pending = |state: &mut JournalState| {
            state.has_files() && state.write_error.is_none() && !state.tail.is_empty()
        };
        drop(self.changed.wait_timeout_while(self.lock(), timeout, is_pending));
    }

    /// Lets the writer exit.
    pub(super) fn close(&self) {
        self.update(|state| state.is_closed = true);
    }

    fn lock(&self) -> MutexGuard<'_, JournalState> {
        self.state.lock().expect("the lock is not poisoned")
    }
}

//! Reads one segment of a log in large blocks and finds the lines that match.

use std::{
    fs::File,
    io::{self, Read, Seek, SeekFrom},
    ops::ControlFlow,
    time::{Duration, Instant, UNIX_EPOCH},
};

use super::filter::LineFilter;
use crate::telemetry::logs::journal::{Position, Segment, SegmentData};

/// Size of a read. It exceeds the longest line that a node writes.
const BLOCK_BYTES: usize = 128 << 10;

/// Number of bytes searched between checks of the deadline. It is small because the regex engine cannot be interrupted,
/// and the most expensive patterns take tens of microseconds per byte.
const WINDOW_BYTES: usize = 8 << 10;

/// Amount by which a file's modification time may precede its last line, as on a network file system.
const MODIFIED_SLACK: Duration = Duration::from_secs(60);

/// The reason that the scan of a segment ended.
#[derive(Debug)]
pub(super) enum ScanEnd {
    Finished,
    /// The callback declined the line at this position.
    Declined(Position),
    /// The deadline passed before this position was searched.
    TimedOut(Position),
}

pub(super) struct Scanner<'a> {
    filter: &'a LineFilter,
    deadline: Instant,
    block: Vec<u8>,
    pub(super) searched_bytes: u64,
}

impl<'a> Scanner<'a> {
    pub(super) fn new(filter: &'a LineFilter, deadline: Instant) -> Self {
        Self { filter, deadline, block: vec![0; BLOCK_BYTES], searched_bytes: 0 }
    }

    /// Calls `on_match` with each matching line and its position, skipping the segment's first `skip`
    /// bytes. An incomplete last line, as a crash can leave, is ignored.
    pub(super) fn scan(
        &mut self,
        (segment, data): (Segment, SegmentData<'_>),
        skip: u64,
        on_match: &mut impl FnMut(&[u8], Position) -> ControlFlow<()>,
    ) -> io::Result<ScanEnd> {
        let start = segment.start.advance(skip);
        match data {
            SegmentData::Memory(bytes) => self.scan_reader(&bytes[skip as usize..], start, on_match),
            SegmentData::File(path) => {
                let mut file = File::open(path)?;
                if self.is_too_old(&file) {
                    return Ok(ScanEnd::Finished);
                }
                file.seek(SeekFrom::Start(skip))?;
                // Lines written since the snapshot was taken are in its tail, or belong to the next search.
                self.scan_reader(file.take(segment.bytes - skip), start, on_match)
            }
        }
    }

    fn is_too_old(&self, file: &File) -> bool {
        let Some((since, _)) = self.filter.since else { return false };
        let modified = file.metadata().and_then(|metadata| metadata.modified());
        modified.is_ok_and(|modified| modified + MODIFIED_SLACK < UNIX_EPOCH + since)
    }

    fn scan_reader(
        &mut self,
        mut reader: impl Read,
        mut position: Position,
        on_match: &mut impl FnMut(&[u8], Position) -> ControlFlow<()>,
    ) -> io::Result<ScanEnd> {
        let mut filled = 0;
        loop {
            match reader.read(&mut self.block[filled..])? {
                0 => return Ok(ScanEnd::Finished),
                bytes => filled += bytes,
            }
            let mut consumed = 0;
            while let Some(window) = first_window(&self.block[consumed..filled]) {
                if Instant::now() >= self.deadline {
                    return Ok(ScanEnd::TimedOut(position));
                }
                self.searched_bytes += window.len() as u64;
                if let ControlFlow::Break(declined) = self.scan_window(window, position, on_match) {
                    return Ok(ScanEnd::Declined(declined));
                }
                consumed += window.len();
                position = position.advance(window.len() as u64);
            }
            if consumed == 0 && filled == BLOCK_BYTES {
                // Only a damaged file has a whole block without a line feed.
                consumed = filled;
                position = position.advance(filled as u64);
            }
            self.block.copy_within(consumed..filled, 0);
            filled -= consumed;
        }
    }

    fn scan_window(
        &self,
        window: &[u8],
        start: Position,
        on_match: &mut impl FnMut(&[u8], Position) -> ControlFlow<()>,
    ) -> ControlFlow<Position> {
        let mut from = 0;
        while let Some(range) = self.filter.pattern.find_line(window, from) {
            from = range.end + 1;
            let line = &window[range.clone()];
            let position = start.advance(range.start as u64);
            if self.filter.accepts(line) && on_match(line, position).is_break() {
                return ControlFlow::Break(position);
            }
        }
        ControlFlow::Continue(())
    }
}

/// Returns about [`WINDOW_BYTES`] of whole lines from the start of `bytes`, or `None` if there is no whole line.
fn first_window(bytes: &[u8]) -> Option<&[u8]> {
    let window = &bytes[..bytes.len().min(WINDOW_BYTES)];
    let end = memchr::memrchr(b'\n', window).or_else(|| memchr::memchr(b'\n', bytes))?;
    Some(&bytes[..=end])
}

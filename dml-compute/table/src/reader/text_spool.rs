//! The copy of a table's text that a second pass reads.
//!
//! A stored chunk already holds the values of its rows. Once local space runs short, only a [delta](super::delta) against
//! each chunk is kept, so that the table is not written to remote storage a second time.

use std::io::{self, Cursor, Read, Seek, Write};

use arrow_array::RecordBatch;
use dml_core::Digest;

use super::delta::DeltaCodec;
use crate::{
    CHUNK_BYTES,
    csv::infer::{BATCH_BYTES, ChunkOrigin},
    storage::temporary::{StoredChunk, TemporaryFile, TemporaryStorage},
};

/// The most text that waits in memory for its chunk. After a type has changed, no chunk comes.
const MAX_PENDING_BYTES: usize = CHUNK_BYTES as usize + 2 * BATCH_BYTES;

/// The local space that is left for deltas.
const RESERVED_BYTES: u64 = 64 << 20;

/// A part of the file.
enum Segment {
    Text { bytes: u64 },
    Delta { bytes: usize, chunk: StoredChunk, text_digest: Digest },
}

/// Text that is written once, and then read from its start after each [`Self::rewind`].
pub(super) struct TextSpool<'a> {
    storage: &'a dyn TemporaryStorage,
    file: Box<dyn TemporaryFile>,
    codec: DeltaCodec,
    /// The offset in the text from which deltas are worth their time. It falls if other files fill the disk.
    deltas_from: u64,
    segments: Vec<Segment>,
    /// The length of the text that the segments stand for.
    stored_bytes: u64,
    /// The text that follows the segments.
    pending: Cursor<Vec<u8>>,
    position: ReadPosition,
}

#[derive(Default)]
struct ReadPosition {
    next_segment: usize,
    /// The rest of the current segment: its length in the file if it is text, or else its decoded text.
    unread_bytes: u64,
    decoded: Cursor<Vec<u8>>,
}

impl<'a> TextSpool<'a> {
    pub(super) fn new(storage: &'a dyn TemporaryStorage, delimiter: u8) -> Self {
        Self {
            storage,
            file: storage.create(),
            codec: DeltaCodec { delimiter, sources: Vec::new() },
            deltas_from: u64::MAX,
            segments: Vec::new(),
            stored_bytes: 0,
            pending: Cursor::default(),
            position: ReadPosition::default(),
        }
    }

    /// Stores the text of a chunk as a delta, if all of it is still pending.
    pub(super) fn compact(
        &mut self,
        origin: ChunkOrigin,
        rows: &RecordBatch,
        chunk: StoredChunk,
    ) -> io::Result<()> {
        let length = origin.text.end.saturating_sub(self.stored_bytes) as usize;
        let is_aligned = origin.text.start == self.stored_bytes;
        let Some(text) = self.pending.get_ref().get(..length) else { return Ok(()) };
        // All speculative chunks have the same columns.
        self.codec.sources = origin.fields;
        let delta = if is_aligned { self.codec.encode(text, rows)? } else { None };
        let Some(delta) = delta else { return self.store_pending(length) };
        self.file.write_all(&delta)?;
        self.segments.push(Segment::Delta { bytes: delta.len(), chunk, text_digest: Digest::of(text) });
        self.stored_bytes += length as u64;
        self.pending.get_mut().drain(..length);
        Ok(())
    }

    pub(super) fn rewind(&mut self) -> io::Result<()> {
        self.position = ReadPosition::default();
        self.pending.set_position(0);
        self.file.rewind()
    }

    fn store_pending(&mut self, length: usize) -> io::Result<()> {
        self.file.write_all(&self.pending.get_ref()[..length])?;
        self.pending.get_mut().drain(..length);
        self.record_text(length as u64);
        Ok(())
    }

    fn record_text(&mut self, length: u64) {
        self.stored_bytes += length;
        match self.segments.last_mut() {
            Some(Segment::Text { bytes }) => *bytes += length,
            Some(Segment::Delta { .. }) | None => self.segments.push(Segment::Text { bytes: length }),
        }
    }
}

impl Write for TextSpool<'_> {
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        let local_bytes = self.storage.local_bytes(self.stored_bytes);
        self.deltas_from = self.deltas_from.min(local_bytes.saturating_sub(RESERVED_BYTES));
        let pending = self.pending.get_ref().len();
        if self.stored_bytes < self.deltas_from || pending + text.len() > MAX_PENDING_BYTES {
            self.store_pending(pending)?;
            self.file.write_all(text)?;
            self.record_text(text.len() as u64);
        } else {
            self.pending.get_mut().reserve_exact(text.len());
            self.pending.get_mut().extend_from_slice(text);
        }
        Ok(text.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Read for TextSpool<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let position = &mut self.position;
        loop {
            if position.unread_bytes > 0 {
                let count = (&mut self.file).take(position.unread_bytes).read(buffer)?;
                position.unread_bytes -= count as u64;
                return Ok(count);
            }
            if position.decoded.position() < position.decoded.get_ref().len() as u64 {
                return position.decoded.read(buffer);
            }
            position.decoded = Cursor::default();
            match self.segments.get(position.next_segment) {
                None => return self.pending.read(buffer),
                Some(Segment::Text { bytes }) => position.unread_bytes = *bytes,
                Some(Segment::Delta { bytes, chunk, text_digest }) => {
                    let mut delta = vec![0; *bytes];
                    self.file.read_exact(&mut delta)?;
                    let text = self.codec.decode(&delta, &chunk()?)?;
                    if Digest::of(&text) != *text_digest {
                        return Err(io::Error::other("the temporary copy of the table is corrupt"));
                    }
                    position.decoded = Cursor::new(text);
                }
            }
            position.next_segment += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ReadOptions, TableReader, storage::temporary::LocalStorage};

    #[test]
    fn text_deltas_and_pending_rows_are_read_back_in_order_and_verified() {
        let parts: Vec<String> = (0..5).map(|n| format!("{n}.50,+{n}\n").repeat(100)).collect();
        let text = parts.concat();
        let parse = |part: &str| {
            let csv = format!("a,b\n{part}");
            TableReader::new(ReadOptions::default()).read_batch(csv.as_bytes(), 1 << 20).unwrap().0
        };
        for is_corrupt in [false, true] {
            // The second part straddles this offset, and the last one gets no chunk.
            let mut spool = TextSpool { deltas_from: 1000, ..TextSpool::new(&LocalStorage, b',') };
            text.as_bytes().chunks(500).for_each(|bytes| spool.write_all(bytes).unwrap());
            for (n, part) in (0..).zip(&parts[..4]) {
                let origin = ChunkOrigin { text: 800 * n..800 * (n + 1), fields: vec![0, 1] };
                let stored = parse(if is_corrupt { &parts[0] } else { part });
                spool.compact(origin, &parse(part), Box::new(move || Ok(stored.clone()))).unwrap();
            }
            assert!((1600..1700).contains(&spool.file.stream_position().unwrap()));
            for _ in 0..2 {
                spool.rewind().unwrap();
                assert_eq!(io::read_to_string(&mut spool).ok(), (!is_corrupt).then(|| text.clone()));
            }
        }
    }
}

//! Framing of Arrow IPC messages in streams and files.

use std::{
    fs::File,
    io::{self, BufReader, Read, Seek, SeekFrom},
};

use arrow_ipc::{Footer, Message, root_as_footer, root_as_message};
use dml_memory_limit::meter::{Purpose, require};

use super::{
    body::{Body, MAX_RESIDENT_BYTES},
    corrupt,
};
use crate::error::TableError;

const FILE_MAGIC: &[u8] = b"ARROW1\0\0";
const CONTINUATION_MARKER: [u8; 4] = [0xFF; 4];

/// Maximum size of a message's metadata, and of a file's footer.
const MAX_METADATA_BYTES: usize = 64 << 20;

/// Maximum padding after a file's magic bytes.
const MAX_ALIGNMENT: u64 = 64;

const TRUNCATED: &str = "it ends too early";

/// Returns true if `first` is the start of a file or stream.
pub(super) fn has_signature(first: &[u8]) -> bool {
    first.starts_with(FILE_MAGIC) || first.starts_with(&CONTINUATION_MARKER) || is_legacy_stream(first)
}

/// Recognizes a stream from before Arrow 0.15, which has no signature. It starts with the length of the
/// schema message, padded so that the message ends on a multiple of eight, and the small offset of its root
/// table.
fn is_legacy_stream(first: &[u8]) -> bool {
    let [a, b, c, d, root @ 4..=32, 0, 0, 0, ..] = *first else { return false };
    let length = u32::from_le_bytes([a, b, c, d]) as usize;
    root % 4 == 0 && length % 8 == 4 && (64..=MAX_METADATA_BYTES).contains(&length)
}

/// The bytes that describe a table's schema.
pub(super) enum Header {
    /// The metadata of the first message.
    Message(Vec<u8>),
    Footer(Vec<u8>),
}

/// The source, or a temporary copy of its remainder.
#[derive(Debug)]
enum Input<R> {
    Direct(R),
    Spooled { file: BufReader<File>, length: u64 },
}

impl<R: Read> Read for Input<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Direct(source) => source.read(buffer),
            Self::Spooled { file, .. } => file.read(buffer),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Framing {
    Stream,
    /// A stream whose messages have no continuation marker.
    LegacyStream,
    /// A file that is read as a stream. Its footer is ignored.
    File,
    /// A file whose messages are located through its footer.
    IndexedFile,
}

/// A reader for the dictionary and record batch messages of a file or stream.
#[derive(Debug)]
pub(super) struct MessageReader<R> {
    input: Input<R>,
    framing: Framing,
    /// The offset of each message of an indexed file, with the dictionaries first.
    offsets: Vec<u64>,
    /// The number of messages read since the last rewind.
    messages: usize,
    /// The number of bytes read since the last rewind.
    bytes_read: u64,
    /// The number of bytes that were read before the input was spooled.
    unspooled_bytes: u64,
    ended: bool,
}

impl<R: Read> MessageReader<R> {
    /// Detects the framing and reads the schema's bytes.
    pub(super) fn open(source: R) -> Result<(Self, Header), TableError> {
        let mut reader = Self {
            input: Input::Direct(source),
            framing: Framing::Stream,
            offsets: Vec::new(),
            messages: 0,
            bytes_read: 0,
            unspooled_bytes: 0,
            ended: false,
        };
        let first = reader.read_exact(FILE_MAGIC.len())?;
        let word = |at: usize| [first[at], first[at + 1], first[at + 2], first[at + 3]];
        let metadata = if first == FILE_MAGIC {
            let mut marker = reader.read_word()?;
            while marker == [0; 4] && reader.bytes_read <= MAX_ALIGNMENT {
                marker = reader.read_word()?;
            }
            // Neither polars nor Arrow before 0.15 writes a marker before the schema.
            if marker != CONTINUATION_MARKER {
                let footer = reader.read_footer()?;
                return Ok((reader, Header::Footer(footer)));
            }
            reader.framing = Framing::File;
            let length = reader.read_word()?;
            reader.read_metadata(length)?
        } else if word(0) == CONTINUATION_MARKER {
            reader.read_metadata(word(4))?
        } else if is_legacy_stream(&first) {
            reader.framing = Framing::LegacyStream;
            let rest = reader.read_exact(u32::from_le_bytes(word(0)) as usize - word(4).len())?;
            Some([&word(4)[..], &rest].concat())
        } else {
            return Err(corrupt("it does not start with an Arrow signature"));
        };
        let metadata = metadata.ok_or_else(|| corrupt("it ends before its schema"))?;
        Ok((reader, Header::Message(metadata)))
    }

    /// Returns the size of the input, as far as it is known.
    pub(super) fn stored_bytes(&self) -> u64 {
        match self.input {
            Input::Direct(_) => self.bytes_read,
            Input::Spooled { length, .. } => self.unspooled_bytes + length,
        }
    }

    /// Copies the rest of the source to a temporary file, so that [`Self::rewind`] can return to this point.
    pub(super) fn spool(&mut self) -> Result<(), TableError> {
        if let Input::Direct(source) = &mut self.input {
            let mut file = tempfile::tempfile()?;
            let length = io::copy(&mut BufReader::with_capacity(1 << 16, source), &mut file)?;
            self.input = Input::Spooled { file: BufReader::new(file), length };
            self.unspooled_bytes = self.bytes_read;
        }
        self.rewind()
    }

    /// Returns to the first message after the schema. Does nothing unless the input is spooled.
    pub(super) fn rewind(&mut self) -> Result<(), TableError> {
        if let Input::Spooled { file, .. } = &mut self.input {
            file.rewind()?;
            self.bytes_read = 0;
            self.messages = 0;
            self.ended = false;
        }
        Ok(())
    }

    /// Reads the metadata of the next message, or returns `None` at the end of the table.
    pub(super) fn next_metadata(&mut self) -> Result<Option<Vec<u8>>, TableError> {
        if self.ended {
            return Ok(None);
        }
        if self.framing == Framing::IndexedFile {
            let Some(&offset) = self.offsets.get(self.messages) else { return Ok(None) };
            // A footer that lists a message many times could keep the reader busy indefinitely.
            if self.bytes_read > self.stored_bytes() {
                return Err(corrupt("its footer lists overlapping batches"));
            }
            self.seek(offset)?;
        }
        self.messages += 1;
        let word = self.read_up_to(CONTINUATION_MARKER.len())?;
        // The end-of-stream marker is optional in a stream, but a file must go on to its footer.
        if word.is_empty() && matches!(self.framing, Framing::Stream | Framing::LegacyStream) {
            return Ok(None);
        }
        let length = match word.try_into().map_err(|_| corrupt(TRUNCATED))? {
            CONTINUATION_MARKER => self.read_word()?,
            length if matches!(self.framing, Framing::LegacyStream | Framing::IndexedFile) => length,
            _ => return Err(corrupt("a message does not start with a continuation marker")),
        };
        let metadata = self.read_metadata(length)?;
        if metadata.is_none() && self.framing == Framing::IndexedFile {
            return Err(corrupt("its footer lists a batch that does not exist"));
        }
        Ok(metadata)
    }

    /// Reads the body that follows a message's metadata.
    pub(super) fn read_body(&mut self, message: Message) -> Result<Body, TableError> {
        let length =
            message.bodyLength().try_into().map_err(|_| corrupt("a message has a negative length"))?;
        if length <= MAX_RESIDENT_BYTES {
            // The buffer is copied as it grows.
            require(Purpose::Decoder, length as u64 * 3 / 2)?;
            return Ok(Body::Memory(self.read_exact(length)?.into()));
        }
        let mut file = tempfile::tempfile()?;
        let mut source = BufReader::with_capacity(1 << 16, (&mut self.input).take(length as u64));
        let copied = io::copy(&mut source, &mut file)?;
        self.bytes_read += copied;
        if copied == length as u64 { Ok(Body::Spooled { file, length }) } else { Err(corrupt(TRUNCATED)) }
    }

    /// Spools the file, and reads its footer and the offsets of its messages.
    fn read_footer(&mut self) -> Result<Vec<u8>, TableError> {
        const MAGIC: &[u8] = b"ARROW1";
        self.spool()?;
        self.framing = Framing::IndexedFile;
        let footer_end = self.stored_bytes().saturating_sub((size_of::<u32>() + MAGIC.len()) as u64);
        self.seek(footer_end)?;
        let length = u32::from_le_bytes(self.read_word()?) as usize;
        if self.read_exact(MAGIC.len())? != MAGIC {
            return Err(corrupt("it ends before its footer"));
        }
        if length > MAX_METADATA_BYTES {
            return Err(corrupt("its footer is larger than 64 MiB"));
        }
        self.seek(footer_end.saturating_sub(length as u64))?;
        let bytes = self.read_exact(length)?;
        let footer = parse_footer(&bytes)?;
        let blocks = [footer.dictionaries(), footer.recordBatches()].into_iter().flatten().flatten();
        self.offsets = blocks.map(|block| block.offset().try_into().unwrap_or_default()).collect();
        self.rewind()?;
        Ok(bytes)
    }

    /// Moves to an offset from the start of the spooled source.
    fn seek(&mut self, offset: u64) -> Result<(), TableError> {
        match (&mut self.input, offset.checked_sub(self.unspooled_bytes)) {
            (Input::Spooled { file, length }, Some(position)) if position <= *length => {
                file.seek(SeekFrom::Start(position))?;
                Ok(())
            }
            _ => Err(corrupt("its footer is missing or corrupt")),
        }
    }

    fn read_metadata(&mut self, length: [u8; 4]) -> Result<Option<Vec<u8>>, TableError> {
        match u32::from_le_bytes(length) as usize {
            0 => {
                self.ended = true;
                Ok(None)
            }
            length if length > MAX_METADATA_BYTES => {
                Err(corrupt("a message's metadata is larger than 64 MiB"))
            }
            length => self.read_exact(length).map(Some),
        }
    }

    fn read_word(&mut self) -> Result<[u8; 4], TableError> {
        self.read_up_to(4)?.try_into().map_err(|_| corrupt(TRUNCATED))
    }

    /// Reads exactly `length` bytes. Unlike [`Read::read_exact`], this tells a short input from a source that
    /// fails with `UnexpectedEof`.
    fn read_exact(&mut self, length: usize) -> Result<Vec<u8>, TableError> {
        let bytes = self.read_up_to(length)?;
        if bytes.len() == length { Ok(bytes) } else { Err(corrupt(TRUNCATED)) }
    }

    /// The length is untrusted, so only enough for a typical batch is preallocated.
    fn read_up_to(&mut self, length: usize) -> Result<Vec<u8>, TableError> {
        const MAX_PREALLOCATION: usize = 16 << 20;
        let mut bytes = Vec::with_capacity(length.min(MAX_PREALLOCATION));
        (&mut self.input).take(length as u64).read_to_end(&mut bytes)?;
        self.bytes_read += bytes.len() as u64;
        Ok(bytes)
    }
}

pub(super) fn parse_message(metadata: &[u8]) -> Result<Message<'_>, TableError> {
    root_as_message(metadata).map_err(|_| corrupt("a message's metadata is corrupt"))
}

pub(super) fn parse_footer(bytes: &[u8]) -> Result<Footer<'_>, TableError> {
    root_as_footer(bytes).map_err(|_| corrupt("its footer is corrupt"))
}

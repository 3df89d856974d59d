//! Storage and decompression of the buffers in a message's body.

use std::{
    fs::File,
    io::{self, BufRead, BufReader, BufWriter, Read, Seek, SeekFrom, Write},
    ops::Range,
};

use arrow_buffer::Buffer;
use arrow_ipc::CompressionType;
use dml_memory_limit::meter::{Purpose, require};
use lz4_flex::frame::FrameDecoder;
use ruzstd::decoding::StreamingDecoder;

use super::corrupt;
use crate::error::TableError;

/// Maximum size of a body that is kept in memory. A larger one goes to a temporary file.
pub(super) const MAX_RESIDENT_BYTES: usize = 96 << 20;

/// Alignment of decompressed buffers, which is enough for every value type.
pub(super) const ALIGNMENT: usize = 16;

/// Size of the uncompressed length that precedes a compressed buffer.
const PREFIX_BYTES: usize = 8;

const CORRUPT: &str = "a compressed column is corrupt";

/// The bytes of a message's body.
#[derive(Debug)]
pub(super) enum Body {
    Memory(Buffer),
    Spooled { file: File, length: usize },
}

impl Body {
    pub(super) fn len(&self) -> usize {
        match self {
            Self::Memory(bytes) => bytes.len(),
            Self::Spooled { length, .. } => *length,
        }
    }

    /// Returns a range of bytes, which must be within the body.
    pub(super) fn read(&self, range: Range<usize>) -> io::Result<Buffer> {
        if let Self::Memory(bytes) = self {
            return Ok(bytes.slice_with_length(range.start, range.len()));
        }
        let mut bytes = Vec::with_capacity(range.len());
        self.reader(range)?.read_to_end(&mut bytes)?;
        Ok(bytes.into())
    }

    /// Returns a reader for a range of bytes, which must be within the body.
    pub(super) fn reader(&self, range: Range<usize>) -> io::Result<Box<dyn BufRead + '_>> {
        Ok(match self {
            Self::Memory(bytes) => Box::new(&bytes[range]),
            Self::Spooled { file, .. } => {
                let mut file = file;
                file.seek(SeekFrom::Start(range.start as u64))?;
                Box::new(BufReader::new(file.take(range.len() as u64)))
            }
        })
    }

    /// Returns the size that a compressed buffer declares, or `None` if it is stored uncompressed.
    fn declared_length(&self, range: &Range<usize>) -> Result<Option<usize>, TableError> {
        if range.len() < PREFIX_BYTES {
            return Err(corrupt("a compressed column is truncated"));
        }
        let mut prefix = [0; PREFIX_BYTES];
        self.reader(range.start..range.start + PREFIX_BYTES)?.read_exact(&mut prefix)?;
        match i64::from_le_bytes(prefix) {
            -1 => Ok(None),
            length => length.try_into().map(Some).map_err(|_| corrupt(CORRUPT)),
        }
    }

    /// Returns the total size of these compressed buffers after decompression, including padding.
    pub(super) fn decompressed_bytes(&self, ranges: &[Range<usize>]) -> Result<usize, TableError> {
        let mut total = 0_usize;
        for range in ranges.iter().filter(|range| !range.is_empty()) {
            // Reading the input is work too, so count whichever size is larger.
            let length = self.declared_length(range)?.unwrap_or(0).max(range.len());
            total = total.saturating_add(length).saturating_add(ALIGNMENT);
        }
        Ok(total)
    }

    /// Decompresses the buffers into a new body, and updates their ranges. `total` must be the result of
    /// [`Self::decompressed_bytes`].
    pub(super) fn decompress(
        &self,
        ranges: &mut [Range<usize>],
        codec: CompressionType,
        total: usize,
    ) -> Result<Self, TableError> {
        let resident = if let Self::Memory(bytes) = self { bytes.len() } else { 0 };
        if total <= MAX_RESIDENT_BYTES - resident {
            require(Purpose::Decoder, (resident + total) as u64)?;
            let mut bytes = Vec::with_capacity(total);
            self.decompress_into(ranges, codec, &mut bytes)?;
            return Ok(Self::Memory(bytes.into()));
        }
        let mut file = BufWriter::with_capacity(1 << 16, tempfile::tempfile()?);
        let length = self.decompress_into(ranges, codec, &mut file)?;
        Ok(Self::Spooled { file: file.into_inner().map_err(io::IntoInnerError::into_error)?, length })
    }

    /// Returns the number of bytes written.
    fn decompress_into(
        &self,
        ranges: &mut [Range<usize>],
        codec: CompressionType,
        out: &mut impl Write,
    ) -> Result<usize, TableError> {
        let mut written = 0;
        for range in ranges {
            if Range::is_empty(range) {
                *range = 0..0;
                continue;
            }
            let declared = self.declared_length(range)?;
            let length = declared.unwrap_or(range.len() - PREFIX_BYTES);
            let stored = self.reader(range.start + PREFIX_BYTES..range.end)?;
            match codec {
                _ if declared.is_none() || length == 0 => copy_exact(stored, length, out)?,
                CompressionType::LZ4_FRAME => copy_exact(FrameDecoder::new(stored), length, out)?,
                CompressionType::ZSTD => {
                    let decoder = StreamingDecoder::new(stored).map_err(|_| corrupt(CORRUPT))?;
                    copy_exact(BufReader::with_capacity(length.min(1 << 17), decoder), length, out)?;
                }
                _ => return Err(corrupt("it uses an unknown compression codec")),
            }
            *range = written..written + length;
            written = range.end.next_multiple_of(ALIGNMENT);
            out.write_all(&[0; ALIGNMENT][..written - range.end])?;
        }
        Ok(written)
    }
}

/// Copies `length` bytes. Unlike [`io::copy`], this tells corrupt input from a failed write.
fn copy_exact(mut source: impl BufRead, mut length: usize, out: &mut impl Write) -> Result<(), TableError> {
    while length > 0 {
        let bytes =
            source.fill_buf().ok().filter(|bytes| !bytes.is_empty()).ok_or_else(|| corrupt(CORRUPT))?;
        let count = bytes.len().min(length);
        out.write_all(&bytes[..count])?;
        source.consume(count);
        length -= count;
    }
    Ok(())
}

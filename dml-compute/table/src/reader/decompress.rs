//! Streaming decompression of gzip and zstd, detected from the magic bytes.

use std::{
    cell::RefCell,
    io::{self, BufRead, Read},
    rc::Rc,
};

use flate2::bufread::MultiGzDecoder;
use ruzstd::decoding::{
    BlockDecodingStrategy, FrameDecoder,
    errors::{FrameDecoderError, ReadFrameHeaderError},
};

use super::{ReadContext, lookahead::Lookahead};
use crate::error::TableError;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Compression {
    Gzip,
    Zstd,
}

impl Compression {
    fn detect(first: &[u8]) -> Option<Self> {
        match first {
            [0x1F, 0x8B, ..] => Some(Self::Gzip),
            // A skippable frame may precede the data frames.
            [0x28, 0xB5, 0x2F, 0xFD, ..] | [0x50..=0x5F, 0x2A, 0x4D, 0x18, ..] => Some(Self::Zstd),
            _ => None,
        }
    }
}

/// Returns true if `first` is the start of gzip or zstd data. Four bytes are enough.
pub fn is_compressed(first: &[u8]) -> bool {
    Compression::detect(first).is_some()
}

/// Returns the decompressed input, or the input itself if it is not compressed.
pub(super) fn detect<'a>(context: &'a ReadContext, mut input: Lookahead<'a>) -> io::Result<Lookahead<'a>> {
    let Some(compression) = Compression::detect(input.peek(4)?) else { return Ok(input) };
    let state = Rc::new(RefCell::new(SourceState::default()));
    let source = Lookahead::new(WatchedSource { input, state: state.clone() });
    let (what, decoder): (_, Box<dyn Read>) = match compression {
        Compression::Gzip => ("the gzip data", Box::new(MultiGzDecoder::new(source))),
        Compression::Zstd => {
            ("the zstd data", Box::new(ZstdDecoder { source, decoder: FrameDecoder::new(), in_frame: false }))
        }
    };
    Ok(Lookahead::new(context.limiting_expansion(what, Decompressor { what, decoder, state, decoded: 0 })))
}

#[derive(Default)]
struct SourceState {
    /// The source's own error, which a decoder would report as corrupt data.
    error: Option<io::Error>,
    bytes: u64,
}

struct WatchedSource<'a> {
    input: Lookahead<'a>,
    state: Rc<RefCell<SourceState>>,
}

impl Read for WatchedSource<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let mut state = self.state.borrow_mut();
        let count = self.input.read(out).map_err(|error| {
            state.error = Some(error);
            io::Error::other("the compressed data cannot be read")
        })?;
        state.bytes += count as u64;
        Ok(count)
    }
}

/// A decoder whose errors tell a failure of the source from truncated or corrupt data.
struct Decompressor<'a> {
    what: &'static str,
    decoder: Box<dyn Read + 'a>,
    state: Rc<RefCell<SourceState>>,
    decoded: u64,
}

impl Read for Decompressor<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let count = self.decoder.read(out).map_err(|error| {
            let mut state = self.state.borrow_mut();
            let failure =
                if error.kind() == io::ErrorKind::UnexpectedEof { "ends too early" } else { "is corrupt" };
            let why = format!(
                "{} {failure} within the first {} compressed bytes ({} decompressed)",
                self.what, state.bytes, self.decoded
            );
            state.error.take().unwrap_or_else(|| TableError::BadCompression { why }.into_io())
        })?;
        self.decoded += count as u64;
        Ok(count)
    }
}

/// A decoder for the consecutive frames of a zstd stream.
struct ZstdDecoder<'a> {
    source: Lookahead<'a>,
    decoder: FrameDecoder,
    in_frame: bool,
}

impl ZstdDecoder<'_> {
    /// Starts the next data frame. Returns false at the end of the stream.
    fn start_frame(&mut self) -> io::Result<bool> {
        while !self.source.fill_buf()?.is_empty() {
            match self.decoder.init(&mut self.source) {
                Ok(()) => return Ok(true),
                Err(FrameDecoderError::ReadFrameHeaderError(ReadFrameHeaderError::SkipFrame {
                    length,
                    ..
                })) => {
                    let length = u64::from(length);
                    if io::copy(&mut (&mut self.source).take(length), &mut io::sink())? < length {
                        return Err(io::ErrorKind::UnexpectedEof.into());
                    }
                }
                Err(error) => return Err(self.diagnose(error)),
            }
        }
        Ok(false)
    }

    fn diagnose(&mut self, error: FrameDecoderError) -> io::Error {
        let has_ended = self.source.fill_buf().is_ok_and(<[u8]>::is_empty);
        if has_ended { io::ErrorKind::UnexpectedEof.into() } else { io::Error::other(error) }
    }
}

impl Read for ZstdDecoder<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        /// Number of bytes to decode per step.
        const STEP_BYTES: usize = 128 << 10;
        while !out.is_empty() && (self.in_frame || self.start_frame()?) {
            self.in_frame = true;
            let count = self.decoder.read(out)?;
            if count > 0 {
                return Ok(count);
            }
            if self.decoder.is_finished() {
                let stored = self.decoder.get_checksum_from_data();
                if stored.is_some() && stored != self.decoder.get_calculated_checksum() {
                    return Err(io::Error::other("checksum mismatch"));
                }
                self.in_frame = false;
            } else {
                let strategy = BlockDecodingStrategy::UptoBytes(STEP_BYTES);
                self.decoder
                    .decode_blocks(&mut self.source, strategy)
                    .map_err(|error| self.diagnose(error))?;
            }
        }
        Ok(0)
    }
}

#[cfg(test)]
mod tests {
    use ruzstd::encoding::{CompressionLevel, compress_to_vec};

    use crate::{ReadOptions, TableError, TableReader, reader::tests::gzip};

    fn zstd(bytes: &[u8]) -> Vec<u8> {
        compress_to_vec(bytes, CompressionLevel::Fastest)
    }

    fn decompress(body: &[u8], max_bytes: u64) -> Result<Vec<u8>, TableError> {
        TableReader::new(ReadOptions::default()).with_max_expanded_bytes(max_bytes).decompress(body)
    }

    fn table() -> Vec<u8> {
        (0..20_000).flat_map(|row: u64| format!("{row},{}\n", row * row % 977).into_bytes()).collect()
    }

    #[test]
    fn concatenated_and_skippable_frames_are_decoded() {
        let table = table();
        let skipped = [&[0x53, 0x2A, 0x4D, 0x18, 3, 0, 0, 0, 1, 2, 3][..], &zstd(&table)].concat();
        let (a, b) = table.split_at(5_000);
        let bodies = [
            table.clone(),
            gzip(&table),
            zstd(&table),
            skipped,
            [gzip(a), gzip(b)].concat(),
            [zstd(a), zstd(b)].concat(),
        ];
        for (case, body) in bodies.iter().enumerate() {
            assert!(decompress(body, 1 << 30).unwrap() == table, "{case}");
        }
        assert_eq!(decompress(b"", 1).unwrap(), b"");
    }

    #[test]
    fn truncated_and_corrupt_data_is_rejected() {
        let table = table();
        for body in [gzip(&table), zstd(&table)] {
            for end in [5, 9, 100, body.len() / 2, body.len() - 1] {
                let error = decompress(&body[..end], 1 << 30).unwrap_err();
                assert_eq!(error.code(), "bad-compression", "{end}: {error}");
                assert!(error.to_string().contains("ends too early"), "{end}: {error}");
            }
            let mut damaged = 0;
            for at in (20..body.len()).step_by(body.len() / 40) {
                let mut body = body.clone();
                body[at] ^= 0x10;
                let Err(error) = decompress(&body, 1 << 30) else { continue };
                assert_eq!(error.code(), "bad-compression", "{error}");
                damaged += 1;
            }
            assert!(damaged >= 38, "checksums detect corruption that decoding does not: {damaged}");
        }
        assert!(decompress(&[&gzip(&table)[..], b"more"].concat(), 1 << 30).is_err());
    }

    #[test]
    fn expansion_is_limited() {
        let bomb = gzip(&vec![b'0'; 4 << 20]).repeat(100);
        let error = decompress(&bomb, u64::MAX).unwrap_err();
        assert_eq!(error.code(), "body-too-large");
        assert!(error.to_string().contains("500 times its size"), "{error}");
        assert_eq!(decompress(&zstd(&table()), 1000).unwrap_err().code(), "body-too-large");
        assert!(decompress(&table(), 1000).is_ok(), "uncompressed data has no limit");
    }
}

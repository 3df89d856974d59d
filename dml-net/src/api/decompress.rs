//! Decompression of gzip and zstd request bodies.
//!
//! The encoding is detected from the magic bytes. Decoding streams in constant memory, and its output is
//! limited to guard against decompression bombs.

use std::io::{self, BufRead, Read};

use axum::{
    body::Bytes,
    http::{HeaderMap, StatusCode, header},
};
use flate2::bufread::MultiGzDecoder;
use ruzstd::decoding::{
    FrameDecoder,
    errors::{FrameDecoderError, ReadFrameHeaderError},
};
use tokio::sync::mpsc;

use crate::protocol::problem::Problem;

/// Maximum decompressed size of a table.
const MAX_BYTES: u64 = 256 << 30;

/// Maximum compression ratio. Numeric text compresses about 3:1, and tables with many repeated values about
/// 50:1.
const MAX_RATIO: u64 = 200;

/// Decompressed size up to which [`MAX_RATIO`] does not apply.
const RATIO_EXEMPT_BYTES: u64 = 16 << 20;

/// Compression format of a body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ContentEncoding {
    Gzip,
    Zstd,
}

/// Returns `true` if the body starts with the magic bytes of gzip or zstd.
pub(super) fn is_compressed(body: &[u8]) -> bool {
    ContentEncoding::detect(body).is_some()
}

impl ContentEncoding {
    fn detect(first: &[u8]) -> Option<Self> {
        match first {
            [0x1F, 0x8B, ..] => Some(Self::Gzip),
            [0x28, 0xB5, 0x2F, 0xFD, ..] => Some(Self::Zstd),
            // A skippable frame precedes the data frames.
            [0x50..=0x5F, 0x2A, 0x4D, 0x18, ..] => Some(Self::Zstd),
            _ => None,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Gzip => "gzip",
            Self::Zstd => "zstd",
        }
    }
}

/// Rejects an unsupported `Content-Encoding`.
pub(super) fn check_encoding(headers: &HeaderMap) -> Result<(), Problem> {
    let encodings = headers.get_all(header::CONTENT_ENCODING).iter();
    let mut names = Vec::new();
    for encodings in encodings {
        let text = encodings.to_str().unwrap_or("?").to_ascii_lowercase();
        names.extend(text.split(',').map(|encoding| encoding.trim().to_owned()));
    }
    names.retain(|encoding| encoding != "identity");
    match names.as_slice() {
        [] => Ok(()),
        [one] if matches!(one.as_str(), "gzip" | "x-gzip" | "zstd") => Ok(()),
        _ => {
            let detail = format!(
                "content-encoding {} is not supported: send the table uncompressed, or compressed once \
                 with gzip or zstd",
                names.join(", ")
            );
            Err(Problem::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, "unknown-encoding", detail))
        }
    }
}

/// A blocking reader over the raw chunks of a request body.
pub(super) struct BodyReader {
    receiver: mpsc::Receiver<Result<Bytes, Problem>>,
    chunk: Bytes,
    received: u64,
    consumed: u64,
    /// The error that ended the body prematurely, if any.
    error: Option<Problem>,
}

impl BodyReader {
    fn next(&mut self) -> io::Result<Option<Bytes>> {
        while let Some(chunk) = self.receiver.blocking_recv() {
            match chunk {
                Ok(chunk) if chunk.is_empty() => {}
                Ok(chunk) => {
                    self.received += chunk.len() as u64;
                    return Ok(Some(chunk));
                }
                Err(problem) => {
                    self.error = Some(problem);
                    return Err(io::Error::other("the body ended prematurely"));
                }
            }
        }
        Ok(None)
    }
}

impl BufRead for BodyReader {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        if self.chunk.is_empty() {
            self.chunk = self.next()?.unwrap_or_default();
        }
        Ok(&self.chunk)
    }

    fn consume(&mut self, amount: usize) {
        self.consumed += amount as u64;
        let _ = self.chunk.split_to(amount);
    }
}

impl Read for BodyReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.fill_buf()?.read(buffer)?;
        self.consume(count);
        Ok(count)
    }
}

/// A request body that is decompressed as it is read, if necessary.
pub(super) struct DecodedBody {
    source: Source,
    decoded_bytes: u64,
    max_bytes: u64,
    error: Option<Problem>,
}

enum Source {
    Plain(BodyReader),
    Gzip(Box<MultiGzDecoder<BodyReader>>),
    Zstd(Box<ZstdReader>),
}

impl DecodedBody {
    /// Detects the encoding. Blocks until the first bytes arrive; reads block too.
    pub(super) fn new(receiver: mpsc::Receiver<Result<Bytes, Problem>>) -> Result<Self, Problem> {
        Self::with_limit(receiver, MAX_BYTES)
    }

    fn with_limit(receiver: mpsc::Receiver<Result<Bytes, Problem>>, max_bytes: u64) -> Result<Self, Problem> {
        let mut reader = BodyReader { receiver, chunk: Bytes::new(), received: 0, consumed: 0, error: None };
        let mut first = Vec::new();
        while first.len() < 4 {
            match reader.next() {
                Ok(Some(chunk)) => first.extend_from_slice(&chunk),
                Ok(None) => break,
                Err(_) => {
                    return Err(reader
                        .error
                        .unwrap_or_else(|| Problem::internal("the body ended prematurely")));
                }
            }
        }
        let encoding = ContentEncoding::detect(&first);
        reader.chunk = first.into();
        let source = match encoding {
            None => Source::Plain(reader),
            Some(ContentEncoding::Gzip) => Source::Gzip(Box::new(MultiGzDecoder::new(reader))),
            Some(ContentEncoding::Zstd) => Source::Zstd(Box::new(ZstdReader::new(reader))),
        };
        Ok(Self { source, decoded_bytes: 0, max_bytes, error: None })
    }

    /// Reads decoded bytes into `buffer` and returns their number, which is 0 at the end.
    pub(super) fn next(&mut self, buffer: &mut [u8]) -> Result<usize, Problem> {
        let read = match &mut self.source {
            Source::Plain(reader) => reader.read(buffer),
            Source::Gzip(decoder) => decoder.read(buffer),
            Source::Zstd(decoder) => decoder.read(buffer),
        };
        let count = read.map_err(|error| self.diagnose(&error))?;
        self.decoded_bytes += count as u64;
        self.check_limits()?;
        Ok(count)
    }

    /// Decompresses a buffered body to at most `max_bytes`. An uncompressed body is returned unchanged.
    pub(super) fn decode_all(body: Bytes, max_bytes: usize) -> Result<Bytes, Problem> {
        if ContentEncoding::detect(&body).is_none() {
            return Ok(body);
        }
        let (sender, receiver) = mpsc::channel(1);
        sender.try_send(Ok(body)).map_err(|_| Problem::internal("the channel is full"))?;
        drop(sender);
        let mut decoded = Self::with_limit(receiver, max_bytes as u64)?;
        let mut out = Vec::new();
        let mut buffer = vec![0; 64 << 10];
        loop {
            match decoded.next(&mut buffer)? {
                0 => return Ok(out.into()),
                count => out.extend_from_slice(&buffer[..count]),
            }
        }
    }

    /// Takes the [`Problem`] behind the last error of the [`Read`] implementation.
    pub(super) fn take_error(&mut self) -> Option<Problem> {
        self.error.take()
    }

    fn reader(&mut self) -> (&mut BodyReader, Option<ContentEncoding>) {
        match &mut self.source {
            Source::Plain(reader) => (reader, None),
            Source::Gzip(decoder) => (decoder.get_mut(), Some(ContentEncoding::Gzip)),
            Source::Zstd(decoder) => (&mut decoder.reader, Some(ContentEncoding::Zstd)),
        }
    }

    /// Converts a read error into a [`Problem`]: either the upload failed or the data cannot be decoded.
    fn diagnose(&mut self, error: &io::Error) -> Problem {
        let decoded_bytes = self.decoded_bytes;
        let (reader, encoding) = self.reader();
        if let Some(problem) = reader.error.take() {
            return problem;
        }
        let name = encoding.map_or("body", ContentEncoding::name);
        let offset = reader.consumed;
        let ended = reader.chunk.is_empty() && reader.receiver.is_closed();
        let failure = match ended || error.kind() == io::ErrorKind::UnexpectedEof {
            true => "ends too early",
            false => "is corrupt",
        };
        let detail = format!(
            "the {name} data {failure} after {offset} compressed bytes ({decoded_bytes} decompressed): \
             compress the table again and resend it"
        );
        Problem::bad_request("bad-compression", detail)
    }

    /// Enforces the size and ratio limits. An uncompressed body has no limit.
    fn check_limits(&mut self) -> Result<(), Problem> {
        let decoded_bytes = self.decoded_bytes;
        let max_bytes = self.max_bytes;
        let (reader, Some(encoding)) = self.reader() else { return Ok(()) };
        let allowed = max_bytes.min(reader.received.saturating_mul(MAX_RATIO).max(RATIO_EXEMPT_BYTES));
        if decoded_bytes <= allowed {
            return Ok(());
        }
        let detail = format!(
            "the {} data decompresses to more than {allowed} bytes, but a compressed table may expand to \
             at most {MAX_RATIO} times its size and {max_bytes} bytes: send it uncompressed",
            encoding.name()
        );
        Err(Problem::new(StatusCode::PAYLOAD_TOO_LARGE, "body-too-large", detail))
    }
}

impl Read for DecodedBody {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.next(buffer).map_err(|problem| {
            self.error = Some(problem);
            io::Error::other("the body cannot be read")
        })
    }
}

/// Decodes the consecutive frames of a zstd stream.
struct ZstdReader {
    reader: BodyReader,
    decoder: FrameDecoder,
    in_frame: bool,
}

impl ZstdReader {
    fn new(reader: BodyReader) -> Self {
        Self { reader, decoder: FrameDecoder::new(), in_frame: false }
    }

    /// Starts the next data frame. Returns `false` at the end of the stream.
    fn start_frame(&mut self) -> io::Result<bool> {
        while !self.reader.fill_buf()?.is_empty() {
            match self.decoder.init(&mut self.reader) {
                Ok(()) => return Ok(true),
                Err(FrameDecoderError::ReadFrameHeaderError(ReadFrameHeaderError::SkipFrame {
                    length,
                    ..
                })) => {
                    let length = u64::from(length);
                    if io::copy(&mut (&mut self.reader).take(length), &mut io::sink())? < length {
                        return Err(io::ErrorKind::UnexpectedEof.into());
                    }
                }
                Err(error) => return Err(io::Error::other(error)),
            }
        }
        Ok(false)
    }
}

impl Read for ZstdReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        /// Number of bytes to decode per step.
        const STEP_BYTES: usize = 128 << 10;
        loop {
            if !self.in_frame {
                if !self.start_frame()? {
                    return Ok(0);
                }
                self.in_frame = true;
            }
            let count = self.decoder.read(buffer)?;
            if count > 0 {
                return Ok(count);
            }
            if self.decoder.is_finished() {
                let stored = self.decoder.get_checksum_from_data();
                let computed = self.decoder.get_calculated_checksum();
                if stored.is_some() && stored != computed {
                    return Err(io::Error::other("checksum mismatch"));
                }
                self.in_frame = false;
            } else {
                let strategy = ruzstd::decoding::BlockDecodingStrategy::UptoBytes(STEP_BYTES);
                self.decoder.decode_blocks(&mut self.reader, strategy).map_err(io::Error::other)?;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use flate2::{Compression, write::GzEncoder};
    use ruzstd::encoding::{CompressionLevel, compress_to_vec};

    use super::*;

    fn gzip(bytes: &[u8]) -> Vec<u8> {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(bytes).unwrap();
        encoder.finish().unwrap()
    }

    fn zstd(bytes: &[u8]) -> Vec<u8> {
        compress_to_vec(bytes, CompressionLevel::Fastest)
    }

    fn decompress(body: &[u8], chunk: usize, max_bytes: u64) -> Result<Vec<u8>, Problem> {
        let chunks: Vec<_> = body.chunks(chunk).map(|chunk| Ok(Bytes::copy_from_slice(chunk))).collect();
        let (sender, receiver) = mpsc::channel(chunks.len() + 1);
        chunks.into_iter().for_each(|chunk| sender.try_send(chunk).unwrap());
        drop(sender);
        let mut decoded = DecodedBody::with_limit(receiver, max_bytes)?;
        let mut out = Vec::new();
        let mut buffer = [0; 777];
        loop {
            match decoded.next(&mut buffer)? {
                0 => return Ok(out),
                count => out.extend_from_slice(&buffer[..count]),
            }
        }
    }

    fn table() -> Vec<u8> {
        (0..20_000).flat_map(|row: u64| format!("{row},{}\n", row * row % 977).into_bytes()).collect()
    }

    #[test]
    fn decodes_regardless_of_chunk_boundaries() {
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
            for chunk in [1, 1000, body.len()] {
                assert!(decompress(body, chunk, 1 << 30).unwrap() == table, "{case} in chunks of {chunk}");
            }
        }
        assert_eq!(decompress(b"", 1, 1).unwrap(), b"");
        assert_eq!(decompress(b"a,", 1, 1).unwrap(), b"a,");
    }

    #[test]
    fn truncated_and_corrupt_bodies_are_rejected() {
        let table = table();
        for body in [gzip(&table), zstd(&table)] {
            for end in [5, 9, 100, body.len() / 2, body.len() - 1] {
                let problem = decompress(&body[..end], 50, 1 << 30).unwrap_err();
                assert_eq!(
                    (problem.status, problem.code.as_str()),
                    (400, "bad-compression"),
                    "{end}: {problem}"
                );
                assert!(problem.detail.contains("ends too early"), "{end}: {problem}");
            }
            let mut damaged = 0;
            for at in (20..body.len()).step_by(body.len() / 40) {
                let mut body = body.clone();
                body[at] ^= 0x10;
                let Err(problem) = decompress(&body, 4096, 1 << 30) else { continue };
                assert_eq!((problem.status, problem.code.as_str()), (400, "bad-compression"), "{problem}");
                damaged += 1;
            }
            assert!(damaged >= 38, "checksums detect corruption that decoding does not: {damaged}");
        }
        let trailing = [&gzip(&table)[..], b"more"].concat();
        assert!(decompress(&trailing, 50, 1 << 30).is_err());
    }

    #[test]
    fn decompression_bombs_are_rejected() {
        let zeros = vec![b'0'; 64 << 20];
        for body in [gzip(&zeros), zstd(&zeros)] {
            let problem = decompress(&body, 4096, 1 << 30).unwrap_err();
            assert_eq!((problem.status, problem.code.as_str()), (413, "body-too-large"));
            assert!(problem.detail.contains("200 times its size"), "{problem}");
        }
        let problem = decompress(&gzip(&table()), 4096, 1000).unwrap_err();
        assert_eq!(problem.status, 413, "{problem}");
        assert!(decompress(&table(), 4096, 1000).is_ok(), "uncompressed bodies have no limit");
        let decode_all = |max_bytes| DecodedBody::decode_all(gzip(&table()).into(), max_bytes);
        assert!(decode_all(1 << 20).unwrap() == table());
        assert_eq!(decode_all(1000).unwrap_err().status, 413);
    }

    #[test]
    fn unsupported_encodings_are_named_in_the_error() {
        let check = |value: &'static str| {
            let mut headers = HeaderMap::new();
            headers.insert(header::CONTENT_ENCODING, axum::http::HeaderValue::from_static(value));
            check_encoding(&headers)
        };
        assert!(["identity", "gzip", "GZIP", "x-gzip", "zstd"].iter().all(|good| check(good).is_ok()));
        for bad in ["br", "deflate", "gzip, gzip", "zstd, br"] {
            let problem = check(bad).unwrap_err();
            assert_eq!((problem.status, problem.code.as_str()), (415, "unknown-encoding"));
            assert!(problem.detail.contains(bad) && problem.detail.contains("gzip or zstd"), "{problem}");
        }
    }
}

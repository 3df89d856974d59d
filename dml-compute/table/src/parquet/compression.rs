//! Decompression of Parquet pages into a buffer of known size. Some of the `parquet` crate's own codecs write
//! past the declared size, and its zstd codec needs a C library.

use std::io::{self, ErrorKind, Read};

use flate2::bufread::MultiGzDecoder;
use lz4_flex::{block, frame::FrameDecoder};
use parquet::basic::Compression;
use ruzstd::decoding::StreamingDecoder;

/// The first byte of an extension to RFC 7932 whose decoder needs up to 1 GiB.
const BROTLI_LARGE_WINDOW: u8 = 0x11;

/// Decompresses `input` into `out`, and returns the number of bytes written. Fails if they do not fit.
pub(super) fn decompress(codec: Compression, input: &[u8], out: &mut [u8]) -> io::Result<usize> {
    const BROTLI_BUFFER_BYTES: usize = 1 << 14;
    match codec {
        Compression::SNAPPY => snap::raw::Decoder::new().decompress(input, out).map_err(io::Error::other),
        Compression::GZIP(_) => fill(MultiGzDecoder::new(input), out),
        Compression::BROTLI(_) if input.first() == Some(&BROTLI_LARGE_WINDOW) => {
            Err(io::Error::other("large-window Brotli is not supported"))
        }
        Compression::BROTLI(_) => {
            fill(brotli_decompressor::Decompressor::new(input, BROTLI_BUFFER_BYTES), out)
        }
        Compression::ZSTD(_) => zstd(input, out),
        Compression::LZ4_RAW => block::decompress_into(input, out).map_err(io::Error::other),
        // Writers have used this identifier for three different framings.
        Compression::LZ4 => match hadoop_lz4(input, out) {
            Some(length) => Ok(length),
            None => {
                fill(FrameDecoder::new(input), out).or_else(|_| decompress(Compression::LZ4_RAW, input, out))
            }
        },
        Compression::UNCOMPRESSED => fill(input, out),
        Compression::LZO => Err(io::Error::other("LZO is not supported")),
    }
}

fn fill(mut decoder: impl Read, out: &mut [u8]) -> io::Result<usize> {
    // The zstd decoder buffers as much as is requested, so one large read would double the memory.
    const READ_BYTES: usize = 1 << 17;
    let mut written = 0;
    while written < out.len() {
        let end = out.len().min(written + READ_BYTES);
        match decoder.read(&mut out[written..end])? {
            0 => return Ok(written),
            count => written += count,
        }
    }
    match decoder.read(&mut [0])? {
        0 => Ok(written),
        _ => Err(io::Error::new(ErrorKind::InvalidData, "it is larger than its header declares")),
    }
}

/// Decompresses one or more zstd frames.
fn zstd(mut input: &[u8], out: &mut [u8]) -> io::Result<usize> {
    let mut written = 0;
    while !input.is_empty() && written < out.len() {
        written += fill(StreamingDecoder::new(&mut input).map_err(io::Error::other)?, &mut out[written..])?;
    }
    Ok(written)
}

/// Decompresses Hadoop's framing: each block has its uncompressed length, then one or more raw LZ4 blocks
/// that each start with their compressed length.
fn hadoop_lz4(mut input: &[u8], out: &mut [u8]) -> Option<usize> {
    let length =
        |input: &mut &[u8]| Some(u32::from_be_bytes(input.split_off(..4)?.try_into().ok()?) as usize);
    let mut written = 0_usize;
    while !input.is_empty() {
        let end = written.checked_add(length(&mut input)?)?;
        while written < end {
            let compressed_bytes = length(&mut input)?;
            let compressed = input.split_off(..compressed_bytes)?;
            written += block::decompress_into(compressed, out.get_mut(written..end)?).ok()?;
        }
    }
    (written == out.len()).then_some(written)
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn every_lz4_framing_is_read_within_the_declared_size() {
        let text = b"abcabcabcabcabcabcabcabcabcabc";
        let raw = block::compress(text);
        let hadoop =
            [&(text.len() as u32).to_be_bytes(), &(raw.len() as u32).to_be_bytes(), &raw[..]].concat();
        let mut frame = lz4_flex::frame::FrameEncoder::new(Vec::new());
        frame.write_all(text).unwrap();
        for input in [hadoop, frame.finish().unwrap(), raw] {
            let mut out = [0; 30];
            assert_eq!(decompress(Compression::LZ4, &input, &mut out).unwrap(), text.len());
            assert_eq!(out, *text);
            assert!(decompress(Compression::LZ4, &input, &mut out[..29]).is_err());
        }
    }
}

//! A gzip stream (RFC 1952) of independently compressed parts, so that any part can be produced without those before it.
//!
//! Each part starts with an empty window and ends at a byte boundary, as with `pigz --independent`. Together they are
//! one gzip member, because many HTTP clients decode only the first.

use axum::body::Bytes;
use flate2::{Compress, Compression, FlushCompress};

/// A gzip header for deflate, without a name, a time or an operating system.
const HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];

/// An empty deflate block that is marked as the last (RFC 1951, section 3.2.3).
const FINAL_BLOCK: [u8; 2] = [3, 0];

/// The CRC-32 and the length of uncompressed data.
#[derive(Clone, Copy, Default)]
pub struct Checksum {
    crc: u32,
    length: u64,
}

impl Checksum {
    /// Returns the checksum of this data followed by that of `next`.
    pub fn then(self, next: Self) -> Self {
        let hasher = |of: Self| crc32fast::Hasher::new_with_initial_len(of.crc, of.length);
        let mut both = hasher(self);
        both.combine(&hasher(next));
        Self { crc: both.finalize(), length: self.length + next.length }
    }

    /// Returns the bytes that end a stream whose parts have this checksum.
    pub fn trailer(self) -> Bytes {
        // The format stores the length modulo 2^32.
        [&FINAL_BLOCK[..], &self.crc.to_le_bytes(), &(self.length as u32).to_le_bytes()].concat().into()
    }
}

/// A part of a stream.
pub struct Part {
    pub bytes: Bytes,
    pub checksum: Checksum,
}

/// Compresses one part. The result depends only on the arguments.
pub fn compress(plain: &[u8], is_first: bool) -> Part {
    let mut compressor = Compress::new(Compression::fast(), false);
    let mut bytes = if is_first { HEADER.to_vec() } else { Vec::new() };
    loop {
        let rest = &plain[compressor.total_in() as usize..];
        // This fits incompressible input too, so the loop normally runs once.
        bytes.reserve_exact(rest.len() + rest.len() / 4 + 1024);
        compressor.compress_vec(rest, &mut bytes, FlushCompress::Sync).expect("any bytes can be compressed");
        // The flush is complete only if it leaves space in the output.
        if compressor.total_in() == plain.len() as u64 && bytes.len() < bytes.capacity() {
            break;
        }
    }
    bytes.shrink_to_fit();
    Part {
        bytes: bytes.into(),
        checksum: Checksum { crc: crc32fast::hash(plain), length: plain.len() as u64 },
    }
}

/// Compresses a whole stream that has one part.
pub fn compress_whole(plain: &[u8]) -> Bytes {
    let part = compress(plain, true);
    [part.bytes, part.checksum.trailer()].concat().into()
}

//! Size checks for Parquet pages. The `parquet` crate allocates whatever size a page declares, so pages are
//! checked before it reads them. Gzip and zstd pages are decompressed here.

use std::{
    fs::File,
    io::{self, BufRead, BufReader, Read},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use bytes::Bytes;
use flate2::read::MultiGzDecoder;
use parquet::{
    basic::{Compression, Encoding},
    column::page::{Page, PageMetadata, PageReader},
    errors::{ParquetError, Result},
    file::{
        metadata::ColumnChunkMetaData,
        properties::ReaderProperties,
        reader::{ChunkReader, Length},
        serialized_reader::SerializedPageReader,
    },
};
use ruzstd::decoding::StreamingDecoder;

use super::values::too_large_error;

/// A file reader that rejects pages whose declared uncompressed size exceeds `max_bytes`.
struct BoundedFile {
    file: Arc<File>,
    max_bytes: u64,
}

impl Length for BoundedFile {
    fn len(&self) -> u64 {
        Length::len(&*self.file)
    }
}

impl ChunkReader for BoundedFile {
    type T = BufReader<File>;

    /// Checks the page header at `start`. The `parquet` crate reads every page header through this method.
    fn get_read(&self, start: u64) -> Result<Self::T> {
        let mut reader = self.file.get_read(start)?;
        match uncompressed_size(reader.fill_buf()?) {
            Some(length) if length <= self.max_bytes => Ok(reader),
            Some(_) => Err(too_large_error()),
            None => Err(ParquetError::General("a page header is corrupt".into())),
        }
    }

    fn get_bytes(&self, start: u64, length: usize) -> Result<Bytes> {
        self.file.get_bytes(start, length)
    }
}

/// Returns a page's uncompressed size, which is the second of the three integers that start its header
/// ("Thrift compact protocol").
fn uncompressed_size(header: &[u8]) -> Option<u64> {
    let (_, header) = parse_i32_field(header)?;
    Some(parse_i32_field(header)?.0)
}

/// Parses a Thrift `i32` field, and returns its value and the remaining bytes.
fn parse_i32_field(field: &[u8]) -> Option<(u64, &[u8])> {
    const NEXT_FIELD_I32: u8 = 0x15;
    let (_, field) = field.split_first().filter(|(kind, _)| **kind == NEXT_FIELD_I32)?;
    let length = 1 + field.iter().take(5).position(|byte| byte & 0x80 == 0)?;
    let (digits, rest) = field.split_at(length);
    let value = digits.iter().rev().fold(0, |value, digit| value << 7 | u64::from(digit & 0x7f));
    // In zigzag encoding, the lowest bit is the sign.
    Some((value >> 1, rest))
}

/// A reader for the pages of one column chunk that enforces memory limits.
pub(super) struct BoundedPageReader {
    pages: SerializedPageReader<BoundedFile>,
    compression: Compression,
    max_bytes: u64,
    /// The remaining memory budget, shared by all columns of the row group. Each column holds its dictionary
    /// and one page.
    budget: Arc<AtomicU64>,
    /// The part of the budget that the current data page uses.
    page_bytes: u64,
}

/// Memory charged for each dictionary entry in addition to its bytes.
const ENTRY_OVERHEAD_BYTES: u64 = 32;

impl BoundedPageReader {
    /// Creates a reader that rejects pages larger than `max_bytes` when uncompressed.
    pub(super) fn new(
        file: Arc<File>,
        column: &ColumnChunkMetaData,
        rows: usize,
        max_bytes: u64,
        budget: Arc<AtomicU64>,
    ) -> Result<Self> {
        let compression = column.compression();
        let mut column = column.clone();
        if matches!(compression, Compression::GZIP(_) | Compression::ZSTD(_)) {
            column = column.into_builder().set_compression(Compression::UNCOMPRESSED).build()?;
        }
        // The backward-compatible LZ4 fallback decompresses without a size limit.
        let properties = ReaderProperties::builder().set_backward_compatible_lz4(false).build();
        let file = Arc::new(BoundedFile { file, max_bytes });
        let pages =
            SerializedPageReader::new_with_properties(file, &column, rows, None, Arc::new(properties))?;
        Ok(Self { pages, compression, max_bytes, budget, page_bytes: 0 })
    }

    /// Decompresses a page, except for its first `plain` bytes, which are stored uncompressed.
    fn decompress(&self, compressed: &Bytes, plain: u32) -> Result<Bytes> {
        let (plain, mut rest) = compressed
            .split_at_checked(plain as usize)
            .ok_or_else(|| ParquetError::General("a page is shorter than its header declares".into()))?;
        let mut page = plain.to_vec();
        // Read one extra byte to detect a page that exceeds the limit.
        let limit = self.max_bytes + 1;
        let decompressed = match self.compression {
            // The page has only nulls.
            _ if rest.is_empty() => Ok(0),
            Compression::GZIP(_) => MultiGzDecoder::new(rest).take(limit).read_to_end(&mut page),
            Compression::ZSTD(_) => StreamingDecoder::new(&mut rest)
                .map_err(io::Error::other)
                .and_then(|decoder| decoder.take(limit).read_to_end(&mut page)),
            Compression::UNCOMPRESSED
            | Compression::SNAPPY
            | Compression::LZO
            | Compression::BROTLI(_)
            | Compression::LZ4
            | Compression::LZ4_RAW => return Ok(compressed.clone()),
        };
        decompressed?;
        if page.len() as u64 > self.max_bytes { Err(too_large_error()) } else { Ok(page.into()) }
    }
}

impl Iterator for BoundedPageReader {
    type Item = Result<Page>;

    fn next(&mut self) -> Option<Self::Item> {
        self.get_next_page().transpose()
    }
}

impl PageReader for BoundedPageReader {
    fn get_next_page(&mut self) -> Result<Option<Page>> {
        let Some(mut page) = self.pages.get_next_page()? else { return Ok(None) };
        match &mut page {
            Page::DataPageV2 { is_compressed: false, .. } => {}
            Page::DataPageV2 { buf, def_levels_byte_len, rep_levels_byte_len, .. } => {
                *buf = self.decompress(buf, def_levels_byte_len.saturating_add(*rep_levels_byte_len))?;
            }
            Page::DataPage { buf, .. } => *buf = self.decompress(buf, 0)?,
            Page::DictionaryPage { buf, num_values, .. } => {
                *buf = self.decompress(buf, 0)?;
                if *num_values as usize > buf.len() {
                    return Err(ParquetError::General(
                        "a dictionary is shorter than its header declares".into(),
                    ));
                }
            }
        }
        if matches!(page.encoding(), Encoding::DELTA_LENGTH_BYTE_ARRAY | Encoding::DELTA_BYTE_ARRAY) {
            // These encodings store their value count where it cannot be checked before the reader allocates.
            let why = "it has strings encoded as DELTA_BYTE_ARRAY or DELTA_LENGTH_BYTE_ARRAY: use plain or \
                       dictionary encoding";
            return Err(ParquetError::NYI(why.into()));
        }
        let mut bytes = page.buffer().len() as u64;
        if let Page::DictionaryPage { num_values, .. } = &page {
            bytes += ENTRY_OVERHEAD_BYTES * u64::from(*num_values);
        } else {
            // The previous data page has been dropped, so return its share of the budget.
            self.budget.fetch_add(std::mem::replace(&mut self.page_bytes, bytes), Relaxed);
        }
        self.budget
            .fetch_update(Relaxed, Relaxed, |budget| budget.checked_sub(bytes))
            .map_err(|_| too_large_error())?;
        Ok(Some(page))
    }

    fn peek_next_page(&mut self) -> Result<Option<PageMetadata>> {
        self.pages.peek_next_page()
    }

    fn skip_next_page(&mut self) -> Result<()> {
        self.pages.skip_next_page()
    }
}

//! The pages of a column, looked at before the reader of the format takes them, for it makes room for whatever they say
//! that they have. Those that are compressed by gzip or zstd are unpacked here.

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

/// A file of which no page may say that it has more bytes than this when it is unpacked.
struct BoundedFile {
    file: Arc<File>,
    most: u64,
}

impl Length for BoundedFile {
    fn len(&self) -> u64 {
        Length::len(&*self.file)
    }
}

impl ChunkReader for BoundedFile {
    type T = BufReader<File>;

    /// So the head of each page is asked for.
    fn get_read(&self, start: u64) -> Result<Self::T> {
        let mut reader = self.file.get_read(start)?;
        match unpacked_length(reader.fill_buf()?) {
            Some(length) if length <= self.most => Ok(reader),
            Some(_) => Err(too_large_error()),
            None => Err(ParquetError::General("the head of a page is damaged".into())),
        }
    }

    fn get_bytes(&self, start: u64, length: usize) -> Result<Bytes> {
        self.file.get_bytes(start, length)
    }
}

/// How long a page is when it is unpacked. Its head begins with three numbers, of which that is the second ("Thrift compact
/// protocol").
fn unpacked_length(head: &[u8]) -> Option<u64> {
    let (_, head) = number(head)?;
    Some(number(head)?.0)
}

/// The value of a field that is a number, and what follows it.
fn number(field: &[u8]) -> Option<(u64, &[u8])> {
    const NEXT_FIELD_IS_A_NUMBER: u8 = 0x15;
    let (_, field) = field.split_first().filter(|(kind, _)| **kind == NEXT_FIELD_IS_A_NUMBER)?;
    let length = 1 + field.iter().take(5).position(|byte| byte & 0x80 == 0)?;
    let (digits, rest) = field.split_at(length);
    let value = digits.iter().rev().fold(0, |value, digit| value << 7 | u64::from(digit & 0x7f));
    // The last bit is the sign.
    Some((value >> 1, rest))
}

/// The pages of a column in a group of rows.
pub(super) struct BoundedPageReader {
    pages: SerializedPageReader<BoundedFile>,
    compression: Compression,
    most: u64,
    /// How many bytes all columns of the group together may still have in memory: each keeps its dictionary and a page.
    room: Arc<AtomicU64>,
    /// How many of them the page has that is read now.
    page: u64,
}

/// How much memory a text of a dictionary takes beside its letters.
const TEXT: u64 = 32;

impl BoundedPageReader {
    /// No page may have more than `most` bytes when it is unpacked.
    pub(super) fn new(
        file: Arc<File>,
        column: &ColumnChunkMetaData,
        rows: usize,
        most: u64,
        room: Arc<AtomicU64>,
    ) -> Result<Self> {
        let compression = column.compression();
        let mut column = column.clone();
        if matches!(compression, Compression::GZIP(_) | Compression::ZSTD(_)) {
            column = column.into_builder().set_compression(Compression::UNCOMPRESSED).build()?;
        }
        // What is tried else unpacks without a bound.
        let properties = ReaderProperties::builder().set_backward_compatible_lz4(false).build();
        let file = Arc::new(BoundedFile { file, most });
        let pages =
            SerializedPageReader::new_with_properties(file, &column, rows, None, Arc::new(properties))?;
        Ok(Self { pages, compression, most, room, page: 0 })
    }

    /// Unpacks what comes after the first `plain` bytes.
    fn unpack(&self, packed: &Bytes, plain: u32) -> Result<Bytes> {
        let (plain, mut rest) = packed
            .split_at_checked(plain as usize)
            .ok_or_else(|| ParquetError::General("a page is shorter than it says".into()))?;
        let mut page = plain.to_vec();
        let room = self.most + 1;
        let unpacked = match self.compression {
            // A page of blanks alone.
            _ if rest.is_empty() => Ok(0),
            Compression::GZIP(_) => MultiGzDecoder::new(rest).take(room).read_to_end(&mut page),
            Compression::ZSTD(_) => StreamingDecoder::new(&mut rest)
                .map_err(io::Error::other)
                .and_then(|decoder| decoder.take(room).read_to_end(&mut page)),
            Compression::UNCOMPRESSED
            | Compression::SNAPPY
            | Compression::LZO
            | Compression::BROTLI(_)
            | Compression::LZ4
            | Compression::LZ4_RAW => return Ok(packed.clone()),
        };
        unpacked?;
        if page.len() as u64 > self.most { Err(too_large_error()) } else { Ok(page.into()) }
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
                *buf = self.unpack(buf, def_levels_byte_len.saturating_add(*rep_levels_byte_len))?;
            }
            Page::DataPage { buf, .. } => *buf = self.unpack(buf, 0)?,
            Page::DictionaryPage { buf, num_values, .. } => {
                *buf = self.unpack(buf, 0)?;
                if *num_values as usize > buf.len() {
                    return Err(ParquetError::General("a dictionary is shorter than it says".into()));
                }
            }
        }
        if matches!(page.encoding(), Encoding::DELTA_LENGTH_BYTE_ARRAY | Encoding::DELTA_BYTE_ARRAY) {
            // How many there are stands where it cannot be looked at before.
            let why = "it has texts in the encoding DELTA_BYTE_ARRAY or DELTA_LENGTH_BYTE_ARRAY: write them plain, or with a \
                       dictionary";
            return Err(ParquetError::NYI(why.into()));
        }
        let mut bytes = page.buffer().len() as u64;
        if let Page::DictionaryPage { num_values, .. } = &page {
            bytes += TEXT * u64::from(*num_values);
        } else {
            // The page before it is gone.
            self.room.fetch_add(std::mem::replace(&mut self.page, bytes), Relaxed);
        }
        self.room
            .fetch_update(Relaxed, Relaxed, |room| room.checked_sub(bytes))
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

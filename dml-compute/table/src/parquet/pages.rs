//! Reading of a column's pages within a memory budget.

use std::{
    io::{self, BufReader, Read, Seek, SeekFrom},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use bytes::Bytes;
use dml_memory_limit::meter::{Meter, Purpose};
use parquet::{
    basic::{Compression, Encoding, Type as Physical},
    column::page::{Page, PageIterator, PageMetadata, PageReader},
    errors::{ParquetError, Result},
    file::{
        metadata::{ParquetMetaData, RowGroupMetaData},
        reader::{ChunkReader, Length},
        serialized_reader::SerializedPageReader,
    },
};

use super::{compression::decompress, corrupt, delta, footer::zigzag};
use crate::{error::TableError, storage::temporary::TemporaryFile};

/// Maximum uncompressed size of a page.
const MAX_PAGE_BYTES: u64 = 512 << 20;

/// The usual size of a dictionary and a page together. Most writers end each at 1 MiB.
const TYPICAL_COLUMN_BYTES: i64 = 2 << 20;

/// Memory for each string of a dictionary in addition to its bytes.
const VIEW_BYTES: u64 = 16;

/// Memory for the prefix length and suffix length of a delta-encoded string.
const DELTA_LENGTH_BYTES: u64 = 8;

/// A file and its memory budget, which the readers of all columns share.
#[derive(Debug)]
pub(super) struct SharedFile {
    file: Mutex<Box<dyn TemporaryFile>>,
    pub(super) length: u64,
    pub(super) metadata: ParquetMetaData,
    /// The budget in bytes. Each column holds its dictionary and one page.
    budget: u64,
    reserved: AtomicU64,
    /// The meter of the thread that opened the file. Pages are read on others.
    meter: Option<Arc<Meter>>,
}

impl SharedFile {
    pub(super) fn new(
        file: Box<dyn TemporaryFile>,
        length: u64,
        metadata: ParquetMetaData,
        budget: u64,
    ) -> Self {
        Self {
            file: Mutex::new(file),
            length,
            metadata,
            budget,
            reserved: AtomicU64::new(0),
            meter: Meter::current(),
        }
    }

    /// Returns the likely memory for the dictionary and a page of each of these columns.
    pub(super) fn expected_bytes(&self, leaves: &[usize]) -> u64 {
        let of_group = |group: &RowGroupMetaData| {
            let columns = leaves.iter().filter_map(|leaf| group.columns().get(*leaf));
            columns
                .map(|column| column.uncompressed_size().clamp(0, TYPICAL_COLUMN_BYTES) as u64)
                .sum::<u64>()
        };
        self.metadata.row_groups().iter().map(of_group).max().unwrap_or(0).min(self.budget)
    }

    fn seek(&self, position: u64) -> io::Result<MutexGuard<'_, Box<dyn TemporaryFile>>> {
        let mut file = lock(&self.file);
        file.seek(SeekFrom::Start(position))?;
        Ok(file)
    }
}

/// A part of the memory budget, which is released on drop.
pub(super) struct Reservation {
    file: Arc<SharedFile>,
    bytes: u64,
}

impl Reservation {
    pub(super) fn new(file: &Arc<SharedFile>) -> Self {
        Self { file: file.clone(), bytes: 0 }
    }

    pub(super) fn resize(&mut self, bytes: u64) -> Result<(), TableError> {
        let budget = self.file.budget;
        let update =
            |reserved: u64| (reserved - self.bytes).checked_add(bytes).filter(|total| *total <= budget);
        let before =
            self.file.reserved.fetch_update(Relaxed, Relaxed, update).map_err(|_| too_large(budget))?;
        let total = before - self.bytes + bytes;
        self.bytes = bytes;
        if let Some(meter) = &self.file.meter {
            meter.try_require(Purpose::Decoder, total)?;
        }
        Ok(())
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.file.reserved.fetch_sub(self.bytes, Relaxed);
    }
}

/// The state that a column's reader shares with its page readers, which the `parquet` crate owns.
#[derive(Default)]
pub(super) struct ColumnState {
    /// The size of the pages that the current batch may still fetch, or `None` for no limit.
    ///
    /// Strings are views into their pages, so a batch of long strings would keep any number of pages in
    /// memory. Once the quota is used, the page readers report the end of the column, which ends the batch
    /// early. They continue when the quota is renewed.
    quota: Option<u64>,
    /// True once the current batch has a data page, and so at least one row.
    has_data: bool,
    /// The cause of a failure. The `parquet` crate would reduce it to a string.
    pub(super) error: Option<TableError>,
}

impl ColumnState {
    pub(super) fn renew_quota(&mut self, bytes: u64) {
        self.quota = Some(bytes);
        self.has_data = false;
    }

    pub(super) fn is_paused(&self) -> bool {
        self.has_data && self.quota == Some(0)
    }
}

/// The pages of one column, in all row groups.
#[derive(Clone)]
pub(super) struct ColumnPages {
    pub(super) file: Arc<SharedFile>,
    pub(super) state: Arc<Mutex<ColumnState>>,
    /// The column's position in each row group.
    pub(super) leaf: usize,
    /// The number of rows that the `parquet` crate decodes at once.
    pub(super) batch_rows: usize,
    pub(super) next_group: usize,
}

impl ColumnPages {
    /// Stores the cause of a failure, and returns a placeholder for the `parquet` crate.
    fn fail(&self, error: impl Into<TableError>) -> ParquetError {
        lock(&self.state).error.get_or_insert(error.into());
        ParquetError::General("a page cannot be read".into())
    }

    fn open_group(&self, group: usize) -> Result<Box<dyn PageReader>> {
        /// Room for the header of a dictionary page.
        const HEADER_BYTES: i64 = 100;
        let group = self.file.metadata.row_group(group);
        let column = group.column(self.leaf);
        // Early versions of parquet-mr did not count the dictionary's header in the size of a column.
        let writer = self.file.metadata.file_metadata().created_by().unwrap_or_default();
        let is_early = writer == "parquet-mr"
            || ["1.0.", "1.1.", "1.2."]
                .iter()
                .any(|old| writer.starts_with(&format!("parquet-mr version {old}")));
        let size = column.compressed_size().saturating_add(if is_early { HEADER_BYTES } else { 0 });
        // Some writers use offset 0 for a dictionary that does not exist.
        let dictionary_offset = column.dictionary_page_offset().filter(|offset| *offset > 0);
        if size < 0 || column.data_page_offset() < 0 {
            return Err(self.fail(corrupt("a column has a negative size or offset")));
        }
        let stored = column
            .clone()
            .into_builder()
            .set_compression(Compression::UNCOMPRESSED)
            .set_dictionary_page_offset(dictionary_offset)
            .set_total_compressed_size(size)
            .build()?;
        let rows = usize::try_from(group.num_rows())?;
        let source = Arc::new(PageSource {
            column: self.clone(),
            declared_bytes: AtomicU64::new(0),
            page: Mutex::new(Reservation::new(&self.file)),
        });
        Ok(Box::new(BoundedPageReader {
            pages: SerializedPageReader::new(source.clone(), &stored, rows, None)?,
            source,
            compression: column.compression(),
            dictionary: Reservation::new(&self.file),
            rows_left: rows,
        }))
    }
}

impl Iterator for ColumnPages {
    type Item = Result<Box<dyn PageReader>>;

    fn next(&mut self) -> Option<Self::Item> {
        if lock(&self.state).is_paused() {
            return None;
        }
        let groups = self.file.metadata.row_groups();
        let group = (self.next_group..groups.len()).find(|group| groups[*group].num_rows() > 0)?;
        self.next_group = group + 1;
        Some(self.open_group(group))
    }
}

impl PageIterator for ColumnPages {}

/// The file as the `parquet` crate sees it. Memory for each page is reserved before the page is read.
struct PageSource {
    column: ColumnPages,
    /// The uncompressed size in the latest page header.
    declared_bytes: AtomicU64,
    page: Mutex<Reservation>,
}

impl Length for PageSource {
    fn len(&self) -> u64 {
        self.column.file.length
    }
}

impl ChunkReader for PageSource {
    type T = BufReader<FileCursor>;

    /// Checks the page header at `start`. The `parquet` crate reads every page header through this method.
    fn get_read(&self, start: u64) -> Result<Self::T> {
        const TYPICAL_HEADER_BYTES: usize = 512;
        let cursor = FileCursor { column: self.column.clone(), position: start.min(self.len()) };
        let mut reader = BufReader::with_capacity(TYPICAL_HEADER_BYTES, cursor);
        match uncompressed_size(io::BufRead::fill_buf(&mut reader)?) {
            Some(bytes) if bytes <= MAX_PAGE_BYTES => self.declared_bytes.store(bytes, Relaxed),
            Some(_) => return Err(self.column.fail(too_large(MAX_PAGE_BYTES))),
            None => return Err(self.column.fail(corrupt("a page header is corrupt"))),
        }
        Ok(reader)
    }

    fn get_bytes(&self, start: u64, length: usize) -> Result<Bytes> {
        if start.saturating_add(length as u64) > self.len() {
            return Err(self.column.fail(corrupt("a page extends beyond the end of the file")));
        }
        let needed = self.declared_bytes.load(Relaxed).max(length as u64);
        lock(&self.page).resize(needed).map_err(|error| self.column.fail(error))?;
        let mut bytes = Vec::with_capacity(length);
        let read = self
            .column
            .file
            .seek(start)
            .and_then(|mut file| (&mut *file).take(length as u64).read_to_end(&mut bytes));
        read.map_err(|error| self.column.fail(error))?;
        Ok(bytes.into())
    }
}

/// A reader with its own position in the shared file.
struct FileCursor {
    column: ColumnPages,
    position: u64,
}

impl Read for FileCursor {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.column.file.seek(self.position).and_then(|mut file| file.read(buffer));
        let count = count.map_err(|error| io::Error::other(self.column.fail(error)))?;
        self.position += count as u64;
        Ok(count)
    }
}

/// Returns a page's uncompressed size, which is the second of the three integers that start its header.
fn uncompressed_size(mut header: &[u8]) -> Option<u64> {
    const NEXT_FIELD_I32: u8 = 0x15;
    let mut field = || {
        header = header.strip_prefix(&[NEXT_FIELD_I32])?;
        zigzag(&mut header)
    };
    let _page_type = field()?;
    field()?.try_into().ok()
}

/// A reader for the pages of a column in one row group, which decompresses and checks them.
struct BoundedPageReader {
    pages: SerializedPageReader<PageSource>,
    source: Arc<PageSource>,
    compression: Compression,
    dictionary: Reservation,
    rows_left: usize,
}

impl BoundedPageReader {
    /// Decompresses a page, except for its first `plain` bytes, which are stored uncompressed.
    fn decompress(&self, stored: &Bytes, plain: u32) -> Result<Bytes, TableError> {
        let plain = plain as usize;
        // A page that has only nulls may have no compressed part.
        if self.compression == Compression::UNCOMPRESSED || stored.len() == plain {
            return Ok(stored.clone());
        }
        let mut page = vec![0; self.source.declared_bytes.load(Relaxed) as usize];
        if plain > stored.len().min(page.len()) {
            return Err(corrupt("a page is shorter than its header declares"));
        }
        page[..plain].copy_from_slice(&stored[..plain]);
        let written = decompress(self.compression, &stored[plain..], &mut page[plain..]);
        page.truncate(
            plain + written.map_err(|error| corrupt(format!("a page cannot be decompressed ({error})")))?,
        );
        Ok(page.into())
    }

    /// Decompresses and checks a page, and reserves the memory for decoding it.
    fn prepare(&mut self, page: &mut Page) -> Result<(), TableError> {
        match page {
            Page::DataPageV2 { is_compressed: false, .. } => {}
            Page::DataPageV2 { buf, def_levels_byte_len, rep_levels_byte_len, .. } => {
                *buf = self.decompress(buf, def_levels_byte_len.saturating_add(*rep_levels_byte_len))?;
            }
            Page::DataPage { buf, .. } | Page::DictionaryPage { buf, .. } => {
                *buf = self.decompress(buf, 0)?
            }
        }
        let column = &self.source.column;
        let descriptor = column.file.metadata.file_metadata().schema_descr().column(column.leaf);
        let count = page.num_values();
        let page_bytes = self.source.declared_bytes.load(Relaxed).max(page.buffer().len() as u64);
        let mut reservation = lock(&self.source.page);
        if page.is_dictionary_page() {
            if count as usize > page.buffer().len() {
                return Err(corrupt("a dictionary is shorter than its header declares"));
            }
            let has_views = descriptor.physical_type() == Physical::BYTE_ARRAY;
            reservation.resize(0)?;
            self.dictionary.resize(page_bytes + if has_views { VIEW_BYTES * u64::from(count) } else { 0 })?;
        } else {
            let rows_left = self.rows_left.checked_sub(count as usize);
            self.rows_left =
                rows_left.ok_or_else(|| corrupt("a column has more values than there are rows"))?;
            if matches!(page.encoding(), Encoding::DELTA_LENGTH_BYTE_ARRAY | Encoding::DELTA_BYTE_ARRAY) {
                // Reserve the lengths first, because that limits the time that checking them takes.
                let bytes = page_bytes + DELTA_LENGTH_BYTES * u64::from(count);
                reservation.resize(bytes)?;
                let longest = longest_copied_string(page, descriptor.max_def_level());
                let longest = longest.ok_or_else(|| corrupt("a page of delta-encoded strings is corrupt"))?;
                reservation.resize(bytes + longest * u64::from(count).min(column.batch_rows as u64))?;
            }
        }
        let mut state = lock(&column.state);
        state.quota = state.quota.map(|quota| quota.saturating_sub(page_bytes));
        state.has_data |= page.is_data_page() && count > 0;
        Ok(())
    }
}

/// Checks the counts in a page of delta-encoded strings. Returns the maximum length of a string that decoding
/// copies instead of viewing in place.
fn longest_copied_string(page: &Page, max_level: i16) -> Option<u64> {
    let level_bytes = match page {
        Page::DataPageV2 { def_levels_byte_len, rep_levels_byte_len, .. } => {
            *def_levels_byte_len as usize + *rep_levels_byte_len as usize
        }
        Page::DataPage { .. } if max_level == 0 => 0,
        Page::DataPage { buf, def_level_encoding: Encoding::RLE, .. } => {
            size_of::<u32>() + u32::from_le_bytes(*buf.first_chunk()?) as usize
        }
        // The only other encoding of levels is bit packing.
        Page::DataPage { num_values, .. } => {
            (*num_values as usize * (max_level.ilog2() as usize + 1)).div_ceil(8)
        }
        Page::DictionaryPage { .. } => return None,
    };
    let values = page.buffer().get(level_bytes..)?;
    if page.encoding() == Encoding::DELTA_BYTE_ARRAY {
        delta::longest_string(values, page.num_values())
    } else {
        delta::check_lengths(values, page.num_values()).map(|()| 0)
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
        while self.rows_left > 0 && !lock(&self.source.column.state).is_paused() {
            // Going on to the next row group would misalign this column with the others.
            let Some(mut page) = self.pages.get_next_page()? else {
                return Err(self
                    .source
                    .column
                    .fail(corrupt("a column has fewer values than there are rows")));
            };
            // The `parquet` crate would take an empty page for the end of the column.
            if page.is_data_page() && page.num_values() == 0 {
                continue;
            }
            self.prepare(&mut page).map_err(|error| self.source.column.fail(error))?;
            return Ok(Some(page));
        }
        Ok(None)
    }

    fn peek_next_page(&mut self) -> Result<Option<PageMetadata>> {
        Err(ParquetError::NYI("peeking is needed only for repeated columns".into()))
    }

    fn skip_next_page(&mut self) -> Result<()> {
        Err(ParquetError::NYI("rows are never skipped".into()))
    }
}

/// Locks a mutex even if the `parquet` crate panicked while another column held it.
pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn too_large(limit: u64) -> TableError {
    let why = format!(
        "the pages of the Parquet file need more than {} MiB of memory at once: write it with smaller row groups",
        limit >> 20
    );
    TableError::TooLarge { why }
}

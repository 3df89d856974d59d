//! Decoding of a Parquet file's columns into batches of flat arrays.

use std::{fmt, io::SeekFrom, sync::Arc};

use dml_memory_limit::meter::{Purpose, require};
use rayon::prelude::*;

use super::{
    catch_panic,
    column::ColumnReader,
    corrupt, footer,
    pages::SharedFile,
    schema::{self, Leaf},
};
use crate::{
    Limits,
    columnar::{BatchSource, SourceArray, SourceSchema, batch_rows, columns_per_task},
    error::TableError,
    storage::{expansion::ExpansionLimit, temporary::TemporaryFile},
};

/// Memory for the pages and dictionaries that any file may hold at once.
const PAGE_ALLOWANCE_BYTES: u64 = 512 << 20;

/// Further memory for pages per byte of the file. A table with thousands of columns needs a page of each.
const PAGE_BYTES_PER_FILE_BYTE: u64 = 32;

/// Memory for pages that is available however low the expansion limit is.
const MIN_PAGE_BUDGET_BYTES: u64 = 64 << 20;

/// Size of the strings, in all columns together, at which a batch ends early.
const BATCH_STRING_BYTES: u64 = 16 << 20;

/// A decoder for a Parquet file.
pub(super) struct ParquetDecoder {
    file: Arc<SharedFile>,
    /// The storage of each flattened column, or `None` if its type is unsupported.
    leaves: Vec<Option<Leaf>>,
    readers: Vec<ColumnReader>,
    rows: usize,
    rows_left: usize,
}

impl ParquetDecoder {
    /// Reads the footer.
    pub(super) fn open(
        mut file: impl TemporaryFile + 'static,
        limits: &Limits,
        expansion: ExpansionLimit,
    ) -> Result<(Self, SourceSchema), TableError> {
        let length = file.seek(SeekFrom::End(0))?;
        let metadata = footer::read(&mut file, length)?;
        let (schema, leaves) = catch_panic(|| schema::parse(metadata.file_metadata(), limits))?;
        let mut rows = 0_usize;
        for group in metadata.row_groups() {
            let count =
                group.num_rows().try_into().map_err(|_| corrupt("it has a negative number of rows"))?;
            rows = rows.saturating_add(count);
        }
        let budget = PAGE_ALLOWANCE_BYTES
            .saturating_add(length.saturating_mul(PAGE_BYTES_PER_FILE_BYTE))
            .min(expansion.allowed(length).max(MIN_PAGE_BUDGET_BYTES));
        let file = Arc::new(SharedFile::new(Box::new(file), length, metadata, budget));
        Ok((Self { file, leaves, readers: Vec::new(), rows, rows_left: 0 }, schema))
    }
}

impl BatchSource for ParquetDecoder {
    const NAME: &'static str = "the Parquet file";

    fn corrupt(why: String) -> TableError {
        corrupt(why)
    }

    fn enable_rewind(&mut self) -> Result<(), TableError> {
        Ok(())
    }

    fn start(&mut self, columns: &[usize]) -> Result<(), TableError> {
        // Release the memory of the previous readers first.
        self.readers.clear();
        let leaves: Vec<usize> =
            columns.iter().filter_map(|position| Some(self.leaves[*position].as_ref()?.position)).collect();
        require(Purpose::Decoder, self.file.expected_bytes(&leaves))?;
        let target_rows = batch_rows(columns.len()).min(self.rows).max(1);
        let string_quota = (BATCH_STRING_BYTES / columns.len() as u64).max(1);
        for leaf in columns.iter().filter_map(|position| self.leaves[*position].as_ref()) {
            self.readers.push(ColumnReader::new(&self.file, leaf, target_rows, string_quota)?);
        }
        self.rows_left = self.rows;
        Ok(())
    }

    fn next_batch(&mut self) -> Result<Option<Vec<SourceArray>>, TableError> {
        if self.rows_left == 0 {
            return Ok(None);
        }
        let mut rows = batch_rows(self.readers.len()).min(self.rows_left);
        let readers = self.readers.par_iter_mut().with_min_len(columns_per_task(rows));
        // Collect all results first, so that the error comes from the leftmost failing column.
        for buffered in readers.map(|reader| reader.fill(self.rows_left)).collect::<Vec<_>>() {
            rows = rows.min(buffered?);
        }
        self.rows_left -= rows;
        Ok(Some(self.readers.iter_mut().map(|reader| SourceArray::new(reader.take(rows))).collect()))
    }

    fn stored_bytes(&self) -> u64 {
        self.file.length
    }

    fn declared_rows(&self) -> u64 {
        self.rows as u64
    }
}

impl fmt::Debug for ParquetDecoder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ParquetDecoder").field("rows_left", &self.rows_left).finish_non_exhaustive()
    }
}

//! Decoding of one Parquet column by the `parquet` crate's Arrow reader.

use std::sync::{Arc, Mutex};

use arrow_array::{Array, ArrayRef, NullArray, cast::AsArray};
use arrow_schema::{DataType, Field, Fields};
use arrow_select::concat::concat;
use parquet::{
    arrow::{
        ProjectionMask,
        arrow_reader::{ParquetRecordBatchReader, RowGroups},
        parquet_to_arrow_field_levels,
    },
    basic::{ConvertedType, Encoding, LogicalType, Repetition, Type as Physical},
    column::page::PageIterator,
    errors::ParquetError,
    file::metadata::{ParquetMetaData, RowGroupMetaData},
    schema::types::{ColumnDescriptor, SchemaDescriptor, Type},
};

use super::{
    catch_panic, corrupt, int96,
    pages::{ColumnPages, ColumnState, Reservation, SharedFile, lock},
    schema::Leaf,
};
use crate::{columnar::with_views, error::TableError};

/// Number of prefix-encoded strings to decode at once. Each is copied, and its length is not known in
/// advance.
const DELTA_BATCH_ROWS: usize = 32;

/// A reader that yields the values of one column in batches of bounded size.
pub(super) struct ColumnReader {
    /// `None` for a column of the null type, which need not be read.
    batches: Option<ParquetRecordBatchReader>,
    state: Arc<Mutex<ColumnState>>,
    is_int96: bool,
    /// The number of rows to buffer.
    target_rows: usize,
    /// The size at which a batch of strings ends early, or `None` for other types.
    string_quota: Option<u64>,
    /// The rows that were decoded but not yet taken.
    buffered: ArrayRef,
    /// Memory for a batch of fixed-length strings, which is allocated even for missing values.
    _reservation: Reservation,
}

impl ColumnReader {
    pub(super) fn new(
        file: &Arc<SharedFile>,
        leaf: &Leaf,
        target_rows: usize,
        string_quota: u64,
    ) -> Result<Self, TableError> {
        let mut batch_rows = target_rows;
        let mut reservation = Reservation::new(file);
        let has_prefixes = |group: &RowGroupMetaData| {
            group.column(leaf.position).encodings().any(|encoding| encoding == Encoding::DELTA_BYTE_ARRAY)
        };
        if let DataType::FixedSizeBinary(width) = leaf.stored {
            batch_rows = (string_quota as usize / width as usize).clamp(1, target_rows);
            reservation.resize(batch_rows as u64 * width as u64)?;
        } else if file.metadata.row_groups().iter().any(has_prefixes) {
            batch_rows = DELTA_BATCH_ROWS;
        }
        let state = Arc::<Mutex<ColumnState>>::default();
        let pages = ColumnPages {
            file: file.clone(),
            state: state.clone(),
            leaf: leaf.position,
            batch_rows,
            next_group: 0,
        };
        let open = || catch_panic(|| arrow_reader(&pages, &leaf.stored).map_err(corrupt));
        let has_strings = matches!(leaf.stored, DataType::BinaryView | DataType::FixedSizeBinary(_));
        let column = file.metadata.file_metadata().schema_descr().column(leaf.position);
        Ok(Self {
            batches: (!leaf.stored.is_null()).then(open).transpose()?,
            state,
            is_int96: column.physical_type() == Physical::INT96,
            target_rows,
            string_quota: has_strings.then_some(string_quota),
            buffered: Arc::new(NullArray::new(0)),
            _reservation: reservation,
        })
    }

    /// Decodes more rows if few are buffered, and returns the number of buffered rows, which is not zero.
    /// `rows_left` is the number of rows that have not been taken.
    pub(super) fn fill(&mut self, rows_left: usize) -> Result<usize, TableError> {
        let wanted = self.target_rows.min(rows_left);
        // Topping up a short remainder keeps batches large when columns run out at different rows.
        if self.buffered.len() * 2 < wanted {
            let result = catch_panic(|| self.decode(wanted));
            result.map_err(|error| lock(&self.state).error.take().unwrap_or(error))?;
        }
        Ok(self.buffered.len())
    }

    /// Removes and returns the first `rows` buffered rows.
    pub(super) fn take(&mut self, rows: usize) -> ArrayRef {
        let taken = self.buffered.slice(0, rows);
        self.buffered = match self.buffered.len() - rows {
            // An empty slice would keep the pages in memory.
            0 => Arc::new(NullArray::new(0)),
            rest => self.buffered.slice(rows, rest),
        };
        taken
    }

    fn decode(&mut self, wanted: usize) -> Result<(), TableError> {
        let Some(batches) = &mut self.batches else {
            self.buffered = Arc::new(NullArray::new(wanted));
            return Ok(());
        };
        let quota = self.string_quota.unwrap_or(u64::MAX);
        let mut rows = self.buffered.len();
        let mut bytes = string_bytes(&self.buffered);
        if bytes >= quota {
            return Ok(());
        }
        let mut parts = Vec::new();
        if rows > 0 {
            // Copy the remaining strings, so that their pages are released.
            let strings = self.buffered.as_binary_view_opt();
            parts.push(strings.map_or_else(|| self.buffered.clone(), |strings| Arc::new(strings.gc())));
        }
        if let Some(quota) = self.string_quota {
            lock(&self.state).renew_quota(quota);
        }
        while rows < wanted && bytes < quota && !lock(&self.state).is_paused() {
            let Some(batch) = batches.next().transpose().map_err(corrupt)? else { break };
            let mut array = batch.column(0);
            while let Some(parent) = array.as_struct_opt() {
                array = parent.column(0);
            }
            let part = if self.is_int96 {
                int96::to_micros(array.as_fixed_size_binary())
            } else {
                with_views(array.clone())
            };
            rows += part.len();
            bytes += if let Some(fixed) = array.as_fixed_size_binary_opt() {
                fixed.values().len() as u64
            } else {
                string_bytes(&part)
            };
            parts.push(part);
        }
        if rows == 0 {
            return Err(corrupt("a column has fewer values than there are rows"));
        }
        let parts: Vec<&dyn Array> = parts.iter().map(AsRef::as_ref).collect();
        self.buffered = concat(&parts).map_err(corrupt)?;
        Ok(())
    }
}

fn string_bytes(array: &ArrayRef) -> u64 {
    array.as_binary_view_opt().map_or(0, |strings| strings.lengths().map(u64::from).sum())
}

/// Returns a reader that decodes the column as `stored`.
///
/// The reader gets a schema with only this column, without most annotations, and with one optional field per
/// definition level. It thus yields the stored values, and marks one as missing if any enclosing struct is.
fn arrow_reader(pages: &ColumnPages, stored: &DataType) -> Result<ParquetRecordBatchReader, ParquetError> {
    let column = pages.file.metadata.file_metadata().schema_descr().column(pages.leaf);
    let mut field = plain_field(&column, stored)?;
    let mut hint = Fields::from(vec![Field::new("", stored.clone(), true)]);
    for _ in 1..column.max_def_level() {
        let group = Type::group_type_builder("").with_repetition(Repetition::OPTIONAL);
        field = group.with_fields(vec![Arc::new(field)]).build()?;
        hint = vec![Field::new_struct("", hint, true)].into();
    }
    let root = Type::group_type_builder("").with_fields(vec![Arc::new(field)]).build()?;
    let schema = SchemaDescriptor::new(Arc::new(root));
    let levels = parquet_to_arrow_field_levels(&schema, ProjectionMask::all(), Some(&hint))?;
    ParquetRecordBatchReader::try_new_with_row_groups(&levels, pages, pages.batch_rows, None)
}

fn plain_field(column: &ColumnDescriptor, stored: &DataType) -> Result<Type, ParquetError> {
    let converted = match (column.physical_type(), stored.is_unsigned_integer()) {
        (Physical::INT32, true) => ConvertedType::UINT_32,
        (Physical::INT64, true) => ConvertedType::UINT_64,
        _ => ConvertedType::NONE,
    };
    let (physical, length) = if column.physical_type() == Physical::INT96 {
        (Physical::FIXED_LEN_BYTE_ARRAY, int96::WIDTH)
    } else {
        (column.physical_type(), column.type_length())
    };
    Type::primitive_type_builder("", physical)
        .with_repetition(if column.max_def_level() > 0 { Repetition::OPTIONAL } else { Repetition::REQUIRED })
        .with_length(length)
        .with_converted_type(converted)
        .with_logical_type((*stored == DataType::Float16).then_some(LogicalType::Float16))
        .build()
}

impl RowGroups for ColumnPages {
    fn num_rows(&self) -> usize {
        self.row_groups().map(|group| group.num_rows() as usize).fold(0, usize::saturating_add)
    }

    fn column_chunks(&self, _: usize) -> Result<Box<dyn PageIterator>, ParquetError> {
        Ok(Box::new(self.clone()))
    }

    fn row_groups(&self) -> Box<dyn Iterator<Item = &RowGroupMetaData> + '_> {
        Box::new(self.file.metadata.row_groups().iter())
    }

    fn metadata(&self) -> &ParquetMetaData {
        &self.file.metadata
    }
}

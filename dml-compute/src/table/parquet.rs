//! Parquet import and export. See "Apache Parquet Format", version 2.
//!
//! Input is transcoded batch by batch and read by [`super::arrow`], so both formats have the same types,
//! limits and chunk boundaries.
//!
//! Nested and decimal columns, Brotli compression and delta-encoded strings are not supported.

mod pages;
mod values;

use std::{
    fs::File,
    io::{self, Read},
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Arc, atomic::AtomicU64},
};

use arrow_array::{Array, RecordBatch};
use arrow_schema::{Schema, SchemaRef};
use bytes::Bytes;
use dml_core::{Column, ColumnType};
use parquet::{
    basic::{Compression, LogicalType, Repetition, TimeUnit, Type as Physical},
    column::reader::{ColumnReader, get_column_reader},
    data_type::{BoolType, ByteArray, ByteArrayType, DoubleType, Int32Type, Int64Type},
    errors::ParquetError,
    file::{
        metadata::{ParquetMetaData, ParquetMetaDataReader},
        properties::WriterProperties,
        writer::{SerializedColumnWriter, SerializedFileWriter},
    },
    schema::types::Type,
};

use self::pages::BoundedPageReader;
use super::{
    Limits,
    arrow::{ArrowTable, EXPANSION_ALLOWANCE_BYTES, MAX_BODY_BYTES, MAX_EXPANSION_RATIO},
    codec::{self, STREAM_END},
    column::{ColumnView, column_type},
    error::TableError,
};

/// Maximum number of values to read at once.
const MAX_BATCH_CELLS: usize = 1 << 18;
/// Target size of a batch in bytes.
const TARGET_BATCH_BYTES: usize = 32 << 20;
/// Number of rows in the first batch, before the row size is known.
const INITIAL_BATCH_ROWS: usize = 1 << 8;

/// Returns true if `first` is the start of a Parquet file. Four bytes are enough.
pub fn is_parquet(first: &[u8]) -> bool {
    first.starts_with(b"PAR1")
}

/// A Parquet table. Iterating yields its chunks in order and accumulates its statistics. Both are identical
/// to those of the same table in Arrow format.
#[derive(Debug)]
pub struct ParquetTable {
    table: ArrowTable<Transcoder>,
}

impl ParquetTable {
    /// Opens a table and reads its schema from the footer. The file's current position is ignored.
    pub fn new(file: File, limits: Limits) -> Result<Self, TableError> {
        Self::with_max_bytes(u64::MAX, file, limits)
    }

    /// Like [`Self::new`], but limits the decoded size to `max_bytes`.
    fn with_max_bytes(max_bytes: u64, file: File, limits: Limits) -> Result<Self, TableError> {
        let budget = file
            .metadata()?
            .len()
            .saturating_mul(MAX_EXPANSION_RATIO)
            .max(EXPANSION_ALLOWANCE_BYTES)
            .min(max_bytes);
        let metadata = catch_panic(|| ParquetMetaDataReader::new().parse_and_finish(&file));
        let metadata = metadata.map_err(|error| corrupt(&error))?;
        let schema = catch_panic(|| Ok(values::schema(metadata.file_metadata().schema_descr())));
        let schema = schema.map_err(|error| corrupt(&error))??;
        let stream = Transcoder::new(file, metadata, &schema, budget);
        Ok(Self { table: ArrowTable::new(stream, limits).map_err(to_parquet_error)? })
    }

    /// Returns the names and types of the columns.
    pub fn types(&self) -> &[(String, ColumnType)] {
        self.table.types()
    }

    /// Returns the columns with statistics over the chunks yielded so far. After the last chunk, they cover
    /// the whole table.
    pub fn columns(&self) -> Vec<Column> {
        self.table.columns()
    }
}

/// Reads a Parquet file into one batch. Fails if the decoded rows exceed `max_bytes`.
pub fn read_parquet(file: File, max_bytes: u64, limits: Limits) -> Result<RecordBatch, TableError> {
    ParquetTable::with_max_bytes(max_bytes, file, limits)?.table.read_all().map_err(to_parquet_error)
}

impl Iterator for ParquetTable {
    type Item = Result<RecordBatch, TableError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.table.next().map(|chunk| chunk.map_err(to_parquet_error))
    }
}

/// An adapter that presents a Parquet file as an Arrow IPC stream.
struct Transcoder {
    file: Arc<File>,
    metadata: ParquetMetaData,
    /// The number of row groups opened so far.
    groups: usize,
    /// The column readers of the current row group.
    columns: Vec<ColumnReader>,
    rows_left: usize,
    /// The number of rows to read in the next batch.
    batch_rows: usize,
    /// Buffered output, of which `taken` bytes have been read.
    stream: Vec<u8>,
    taken: usize,
    /// The remaining output budget in bytes. A small file can declare an arbitrarily long run of one value.
    budget: u64,
    done: bool,
}

impl Transcoder {
    fn new(file: File, metadata: ParquetMetaData, schema: &Schema, budget: u64) -> Self {
        let mut stream = Vec::new();
        codec::write_schema(schema, &mut stream);
        Self {
            file: Arc::new(file),
            metadata,
            groups: 0,
            columns: Vec::new(),
            rows_left: 0,
            batch_rows: INITIAL_BATCH_ROWS,
            stream,
            taken: 0,
            budget,
            done: false,
        }
    }

    /// Returns the size limit for one page or for one column's values.
    fn max_bytes(&self) -> u64 {
        self.budget.min(MAX_BODY_BYTES as u64)
    }

    /// Refills the buffer with the next message of the stream.
    fn advance(&mut self) -> Result<(), ParquetError> {
        self.stream.clear();
        self.taken = 0;
        while self.rows_left == 0 {
            let Some(group) = self.metadata.row_groups().get(self.groups) else {
                self.stream.extend(STREAM_END);
                self.done = true;
                return Ok(());
            };
            self.groups += 1;
            self.rows_left = usize::try_from(group.num_rows())?;
            let budget = Arc::new(AtomicU64::new(self.budget));
            let columns = group.columns().iter().map(|column| {
                let pages = BoundedPageReader::new(
                    self.file.clone(),
                    column,
                    self.rows_left,
                    self.max_bytes(),
                    budget.clone(),
                )?;
                Ok(get_column_reader(column.column_descr_ptr(), Box::new(pages)))
            });
            self.columns = columns.collect::<Result<_, ParquetError>>()?;
        }
        let max_bytes = self.max_bytes();
        let rows =
            self.rows_left.min((MAX_BATCH_CELLS / self.columns.len().max(1)).clamp(1, self.batch_rows));
        let columns = self.columns.iter_mut().map(|column| values::read_values(column, rows, max_bytes));
        codec::write_rows(rows, &columns.collect::<Result<Vec<_>, _>>()?, &mut self.stream);
        self.rows_left -= rows;
        self.batch_rows =
            (TARGET_BATCH_BYTES / (self.stream.len() / rows).max(1)).clamp(1, self.batch_rows * 4);
        self.budget =
            self.budget.checked_sub(self.stream.len() as u64).ok_or_else(values::too_large_error)?;
        Ok(())
    }
}

impl Read for Transcoder {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.taken == self.stream.len() && !self.done {
            catch_panic(|| self.advance()).map_err(io::Error::other)?;
        }
        let rest = &self.stream[self.taken..];
        let count = rest.len().min(buffer.len());
        buffer[..count].copy_from_slice(&rest[..count]);
        self.taken += count;
        Ok(count)
    }
}

impl std::fmt::Debug for Transcoder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Transcoder")
            .field("budget", &self.budget)
            .field("done", &self.done)
            .finish_non_exhaustive()
    }
}

/// Turns a panic into an error. The `parquet` crate does not validate all input, so a corrupt file can make
/// it panic.
fn catch_panic<T>(read: impl FnOnce() -> Result<T, ParquetError>) -> Result<T, ParquetError> {
    catch_unwind(AssertUnwindSafe(read))
        .unwrap_or_else(|_| Err(ParquetError::General("its pages are inconsistent".into())))
}

fn corrupt(error: &ParquetError) -> TableError {
    TableError::BadParquet { why: error.to_string() }
}

/// Reports an error in the transcoded stream as an error in the Parquet file.
fn to_parquet_error(error: TableError) -> TableError {
    if let TableError::BadArrow { why } = error {
        return TableError::BadParquet { why };
    }
    if let TableError::Io(io) = &error
        && let Some(cause) = io.get_ref().and_then(|cause| cause.downcast_ref::<ParquetError>())
    {
        return corrupt(cause);
    }
    error
}

/// An incremental Parquet writer that writes one row group per batch.
pub struct ParquetWriter {
    writer: SerializedFileWriter<Vec<u8>>,
}

impl ParquetWriter {
    /// Creates a writer for batches with this schema.
    pub fn new(schema: SchemaRef) -> Result<Self, TableError> {
        let columns = schema.fields().iter().map(|field| {
            let ty = column_type(field.data_type());
            let (physical, logical) = match ty.expect("table columns have supported types") {
                ColumnType::Integer => (Physical::INT64, None),
                ColumnType::Float => (Physical::DOUBLE, None),
                ColumnType::Boolean => (Physical::BOOLEAN, None),
                ColumnType::Text => (Physical::BYTE_ARRAY, Some(LogicalType::String)),
                ColumnType::Date => (Physical::INT32, Some(LogicalType::Date)),
                ColumnType::DateTime => {
                    (Physical::INT64, Some(LogicalType::timestamp(false, TimeUnit::MILLIS)))
                }
            };
            let column = Type::primitive_type_builder(field.name(), physical).with_logical_type(logical);
            column.with_repetition(Repetition::OPTIONAL).build().map(Arc::new)
        });
        let writer = columns.collect::<Result<_, _>>().and_then(|columns| {
            let schema = Type::group_type_builder("schema").with_fields(columns).build()?;
            let properties = WriterProperties::builder().set_compression(Compression::SNAPPY).build();
            SerializedFileWriter::new(Vec::new(), Arc::new(schema), Arc::new(properties))
        });
        Ok(Self { writer: writer.map_err(|error| corrupt(&error))? })
    }

    /// Encodes a batch and returns the next bytes of the file.
    pub fn write(&mut self, rows: &RecordBatch) -> Result<Vec<u8>, TableError> {
        self.write_group(rows).map_err(|error| corrupt(&error))?;
        Ok(std::mem::take(self.writer.inner_mut()))
    }

    fn write_group(&mut self, rows: &RecordBatch) -> Result<(), ParquetError> {
        let mut group = self.writer.next_row_group()?;
        for array in rows.columns() {
            let mut column = group.next_column()?.expect("each batch has the columns of the schema");
            write_column(&mut column, array)?;
            column.close()?;
        }
        group.close()?;
        self.writer.flush()?;
        Ok(())
    }

    /// Returns the final bytes of the file.
    pub fn finish(mut self) -> Result<Vec<u8>, TableError> {
        self.writer.finish().map_err(|error| corrupt(&error))?;
        Ok(std::mem::take(self.writer.inner_mut()))
    }
}

fn write_column(column: &mut SerializedColumnWriter<'_>, array: &dyn Array) -> Result<(), ParquetError> {
    let definition_levels: Vec<i16> = (0..array.len()).map(|row| array.is_valid(row).into()).collect();
    let definition_levels = Some(definition_levels.as_slice());
    match ColumnView::new(array).expect("table columns have supported types") {
        ColumnView::Integer(array) => {
            let values: Vec<i64> = array.iter().flatten().collect();
            column.typed::<Int64Type>().write_batch(&values, definition_levels, None)
        }
        ColumnView::Float(array) => {
            let values: Vec<f64> = array.iter().flatten().collect();
            column.typed::<DoubleType>().write_batch(&values, definition_levels, None)
        }
        ColumnView::Boolean(array) => {
            let values: Vec<bool> = array.iter().flatten().collect();
            column.typed::<BoolType>().write_batch(&values, definition_levels, None)
        }
        ColumnView::Text(array) => {
            let offsets = array.offsets();
            let all = Bytes::copy_from_slice(array.values());
            let text =
                |row: usize| ByteArray::from(all.slice(offsets[row] as usize..offsets[row + 1] as usize));
            let values: Vec<_> = (0..array.len()).filter(|row| array.is_valid(*row)).map(text).collect();
            column.typed::<ByteArrayType>().write_batch(&values, definition_levels, None)
        }
        ColumnView::Date(array) => {
            let values: Vec<i32> = array.iter().flatten().collect();
            column.typed::<Int32Type>().write_batch(&values, definition_levels, None)
        }
        ColumnView::DateTime(array) => {
            let values: Vec<i64> = array.iter().flatten().collect();
            column.typed::<Int64Type>().write_batch(&values, definition_levels, None)
        }
    }?;
    Ok(())
}

impl std::fmt::Debug for ParquetWriter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ParquetWriter").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Cursor, Seek, Write};

    use super::*;
    use crate::table::{read_table, schema_of, to_json_rows};

    /// Returns a table with every column type and missing values in each column.
    fn table(rows: usize) -> Vec<RecordBatch> {
        let mut text = String::from("i,f,b,t,d,dt\n");
        for row in 0..rows {
            let line = match row % 3 {
                0 => ",,,,,\n".into(),
                n => format!(
                    "{row},{n}.5,{},w{},2026-01-{:02},2026-01-02T03:04:05\n",
                    n == 1,
                    row % 7,
                    row % 28 + 1
                ),
            };
            text.push_str(&line);
        }
        read_table(Cursor::new(text), Limits::default()).unwrap().0
    }

    fn write_file(chunks: &[RecordBatch]) -> Vec<u8> {
        let mut writer = ParquetWriter::new(chunks[0].schema()).unwrap();
        let mut bytes: Vec<u8> = chunks.iter().flat_map(|chunk| writer.write(chunk).unwrap()).collect();
        bytes.extend(writer.finish().unwrap());
        bytes
    }

    fn open(bytes: &[u8]) -> Result<ParquetTable, TableError> {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(bytes).unwrap();
        file.rewind().unwrap();
        ParquetTable::new(file, Limits::default())
    }

    fn read(bytes: &[u8]) -> Result<Vec<RecordBatch>, TableError> {
        open(bytes)?.collect()
    }

    #[test]
    fn tables_round_trip() {
        let chunks = table(MAX_BATCH_CELLS / 6 * 5);
        assert!(chunks.len() > 1);
        let bytes = write_file(&chunks);
        assert!(is_parquet(&bytes));
        let mut found = open(&bytes).unwrap();
        let read: Vec<RecordBatch> = found.by_ref().collect::<Result<_, _>>().unwrap();
        assert_eq!(schema_of(found.types()), chunks[0].schema());
        let rows = |chunks: &[RecordBatch]| chunks.iter().flat_map(to_json_rows).collect::<Vec<_>>();
        assert_eq!(rows(&read), rows(&chunks));
        assert_eq!(found.columns()[0].nulls, (MAX_BATCH_CELLS / 6 * 5).div_ceil(3) as u64);
        assert_eq!(write_file(&chunks), bytes, "the output is reproducible");
    }

    #[test]
    fn a_corrupt_file_is_an_error() {
        let bytes = write_file(&table(1000));
        for end in (0..bytes.len()).step_by(97) {
            let error = read(&bytes[..end]).expect_err("the file is truncated");
            assert_eq!(error.code(), "bad-parquet", "{end}: {error}");
        }
        let mut errors = 0;
        for at in (0..bytes.len()).step_by(13) {
            let mut bytes = bytes.clone();
            bytes[at] ^= 0x41;
            // Corrupting a byte of a value is not detectable.
            errors += usize::from(read(&bytes).is_err());
        }
        assert!(errors > 20, "{errors}");
    }

    /// The files were written by polars with its defaults, and by pyarrow with version 2 data pages.
    #[test]
    fn reads_third_party_files_with_any_compression() {
        let mut rows: Vec<_> = Vec::new();
        for bytes in [
            &include_bytes!("parquet/files/polars.parquet")[..],
            include_bytes!("parquet/files/pyarrow-v2-zstd.parquet"),
            include_bytes!("parquet/files/pyarrow-v2-gzip.parquet"),
        ] {
            rows.push(read(bytes).unwrap().iter().flat_map(to_json_rows).collect::<Vec<_>>());
        }
        let [first, second, ..] = &rows[0][..] else { panic!("{rows:?}") };
        assert_eq!((first["n"].as_i64(), first["t"].as_str(), &rows[0].len()), (Some(1), Some("a"), &20));
        assert!(second["f"].is_null() && second["b"].is_null(), "{second:?}");
        assert!(rows.iter().all(|each| *each == rows[0]));
    }

    #[test]
    fn page_headers_are_not_trusted() {
        // The dictionary has 100 entries. Patch its page header to declare 8191.
        let column = arrow_array::Int64Array::from_iter_values((0..1000).map(|n| n % 100));
        let rows = RecordBatch::try_from_iter([("n", Arc::new(column) as arrow_array::ArrayRef)]).unwrap();
        let mut bytes = write_file(&[rows]);
        let original = [0x4c, 0x15, 0xc8, 0x01];
        let patched = [0x4c, 0x15, 0xfe, 0x7f];
        let at = bytes.windows(4).position(|window| window == original).expect("the dictionary page header");
        bytes[at..at + 4].copy_from_slice(&patched);
        let error = read(&bytes).unwrap_err();
        assert!(error.to_string().contains("dictionary is shorter"), "{error}");

        // Pages that decompress to more than the budget.
        for bytes in [
            &include_bytes!("parquet/files/pyarrow-v2-gzip.parquet")[..],
            include_bytes!("parquet/files/pyarrow-v2-zstd.parquet"),
        ] {
            let mut file = tempfile::tempfile().unwrap();
            file.write_all(bytes).unwrap();
            let error = read_parquet(file, 20, Limits::default()).unwrap_err();
            assert!(error.to_string().contains("200 times"), "{error}");
        }
    }

    #[test]
    fn excessive_expansion_is_rejected() {
        let long = "x".repeat(10_000);
        let strings = arrow_array::StringArray::from(vec![long.as_str(); 8_000]);
        let rows = RecordBatch::try_from_iter([("t", std::sync::Arc::new(strings) as arrow_array::ArrayRef)])
            .unwrap();
        let bytes = write_file(&[rows]);
        assert!(bytes.len() < 20_000, "{}", bytes.len());
        let error = read(&bytes).unwrap_err();
        assert!(error.to_string().contains("200 times"), "{error}");
    }
}

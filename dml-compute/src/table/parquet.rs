//! Parquet, in and out. What comes in is read batch by batch, and goes the way of Arrow ([`super::arrow`]): types,
//! limits and the cuts between chunks are the same. After "Apache Parquet Format", version 2.
//!
//! Leaves out nested and decimal columns, pages compressed by brotli, and texts told by their differences.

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

/// How many values are read at once, at the most.
const CELLS: usize = 1 << 18;
/// How many bytes they should have.
const BATCH: usize = 32 << 20;
/// How many rows are read first, before it is known how long they are.
const FIRST_ROWS: usize = 1 << 8;

/// Whether bytes begin a Parquet file. Four are enough to tell.
pub fn is_parquet(first: &[u8]) -> bool {
    first.starts_with(b"PAR1")
}

/// A table in Parquet: gives its chunks in order, one at a time, and then its statistics. They are those of the same
/// table in Arrow.
#[derive(Debug)]
pub struct ParquetTable {
    table: ArrowTable<Transcoder>,
}

impl ParquetTable {
    /// Reads the types of a table's columns. The file is read from its end, wherever it stands.
    pub fn new(file: File, limits: Limits) -> Result<Self, TableError> {
        Self::within(u64::MAX, file, limits)
    }

    /// The same with room for so many bytes at most, when they are decoded.
    fn within(most: u64, file: File, limits: Limits) -> Result<Self, TableError> {
        let room = file
            .metadata()?
            .len()
            .saturating_mul(MAX_EXPANSION_RATIO)
            .max(EXPANSION_ALLOWANCE_BYTES)
            .min(most);
        let metadata = guarded(|| ParquetMetaDataReader::new().parse_and_finish(&file));
        let metadata = metadata.map_err(|error| corrupt(&error))?;
        let schema = guarded(|| Ok(values::schema(metadata.file_metadata().schema_descr())));
        let schema = schema.map_err(|error| corrupt(&error))??;
        let stream = Transcoder::new(file, metadata, &schema, room);
        Ok(Self { table: ArrowTable::new(stream, limits).map_err(of_parquet)? })
    }

    /// The names and types of the columns.
    pub fn types(&self) -> &[(String, ColumnType)] {
        self.table.types()
    }

    /// The columns with the statistics of the chunks given so far: of the whole table, after the last.
    pub fn columns(&self) -> Vec<Column> {
        self.table.columns()
    }
}

/// Reads a Parquet file into one batch of rows, which take so many bytes at most.
pub fn read_parquet(file: File, most: u64, limits: Limits) -> Result<RecordBatch, TableError> {
    ParquetTable::within(most, file, limits)?.table.read_all().map_err(of_parquet)
}

impl Iterator for ParquetTable {
    type Item = Result<RecordBatch, TableError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.table.next().map(|chunk| chunk.map_err(of_parquet))
    }
}

/// The batches of a Parquet file as a stream of Arrow.
struct Transcoder {
    file: Arc<File>,
    metadata: ParquetMetaData,
    /// How many groups of rows were begun.
    groups: usize,
    /// The columns of the last of them, and how many of its rows are left.
    columns: Vec<ColumnReader>,
    rows: usize,
    /// How many rows are read at once.
    together: usize,
    /// What is to be read next, and how many bytes of it were read.
    stream: Vec<u8>,
    taken: usize,
    /// How many bytes may still come out: a short file may say that a value repeats for ever.
    room: u64,
    over: bool,
}

impl Transcoder {
    fn new(file: File, metadata: ParquetMetaData, schema: &Schema, room: u64) -> Self {
        let mut stream = Vec::new();
        codec::write_schema(schema, &mut stream);
        let (file, columns) = (Arc::new(file), Vec::new());
        let (groups, rows, together, taken) = (0, 0, FIRST_ROWS, 0);
        Self { file, metadata, groups, columns, rows, together, stream, taken, room, over: false }
    }

    /// How many bytes a page or the values of a column may have.
    fn most(&self) -> u64 {
        self.room.min(MAX_BODY_BYTES as u64)
    }

    /// Makes the next bytes of the stream.
    fn advance(&mut self) -> Result<(), ParquetError> {
        self.stream.clear();
        self.taken = 0;
        while self.rows == 0 {
            let Some(group) = self.metadata.row_groups().get(self.groups) else {
                self.stream.extend(STREAM_END);
                self.over = true;
                return Ok(());
            };
            self.groups += 1;
            self.rows = usize::try_from(group.num_rows())?;
            let room = Arc::new(AtomicU64::new(self.room));
            let columns = group.columns().iter().map(|column| {
                let pages =
                    BoundedPageReader::new(self.file.clone(), column, self.rows, self.most(), room.clone())?;
                Ok(get_column_reader(column.column_descr_ptr(), Box::new(pages)))
            });
            self.columns = columns.collect::<Result<_, ParquetError>>()?;
        }
        let most = self.most();
        let rows = self.rows.min((CELLS / self.columns.len().max(1)).clamp(1, self.together));
        let columns = self.columns.iter_mut().map(|column| values::read_values(column, rows, most));
        codec::write_rows(rows, &columns.collect::<Result<Vec<_>, _>>()?, &mut self.stream);
        self.rows -= rows;
        self.together = (BATCH / (self.stream.len() / rows).max(1)).clamp(1, self.together * 4);
        self.room = self.room.checked_sub(self.stream.len() as u64).ok_or_else(values::too_large_error)?;
        Ok(())
    }
}

impl Read for Transcoder {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.taken == self.stream.len() && !self.over {
            guarded(|| self.advance()).map_err(io::Error::other)?;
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
            .field("room", &self.room)
            .field("over", &self.over)
            .finish_non_exhaustive()
    }
}

/// The reader trusts files in places: a damaged one may make it panic.
fn guarded<T>(read: impl FnOnce() -> Result<T, ParquetError>) -> Result<T, ParquetError> {
    catch_unwind(AssertUnwindSafe(read))
        .unwrap_or_else(|_| Err(ParquetError::General("its pages contradict each other".into())))
}

fn corrupt(error: &ParquetError) -> TableError {
    TableError::BadParquet { why: error.to_string() }
}

/// An error of the stream is one of the file.
fn of_parquet(error: TableError) -> TableError {
    if let TableError::BadArrow { why } = error {
        return TableError::BadParquet { why };
    }
    if let TableError::Io(io) = &error
        && let Some(fault) = io.get_ref().and_then(|fault| fault.downcast_ref::<ParquetError>())
    {
        return corrupt(fault);
    }
    error
}

/// Writes a table, a row group a batch.
pub struct ParquetWriter {
    writer: SerializedFileWriter<Vec<u8>>,
}

impl ParquetWriter {
    /// Begins a file.
    pub fn new(schema: SchemaRef) -> Result<Self, TableError> {
        let begun = schema.fields().iter().map(|field| {
            let kind = column_type(field.data_type());
            let (physical, logical) = match kind.expect("a table's columns are of types that it holds") {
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
        let begun = begun.collect::<Result<_, _>>().and_then(|columns| {
            let schema = Type::group_type_builder("schema").with_fields(columns).build()?;
            let properties = WriterProperties::builder().set_compression(Compression::SNAPPY).build();
            SerializedFileWriter::new(Vec::new(), Arc::new(schema), Arc::new(properties))
        });
        Ok(Self { writer: begun.map_err(|error| corrupt(&error))? })
    }

    /// The next bytes of the file, with these rows in them.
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

    /// The last bytes of the file.
    pub fn finish(mut self) -> Result<Vec<u8>, TableError> {
        self.writer.finish().map_err(|error| corrupt(&error))?;
        Ok(std::mem::take(self.writer.inner_mut()))
    }
}

fn write_column(column: &mut SerializedColumnWriter<'_>, array: &dyn Array) -> Result<(), ParquetError> {
    let there: Vec<i16> = (0..array.len()).map(|row| array.is_valid(row).into()).collect();
    let there = Some(there.as_slice());
    match ColumnView::new(array).expect("a table's columns are of types that it holds") {
        ColumnView::Integer(array) => {
            let values: Vec<i64> = array.iter().flatten().collect();
            column.typed::<Int64Type>().write_batch(&values, there, None)
        }
        ColumnView::Float(array) => {
            let values: Vec<f64> = array.iter().flatten().collect();
            column.typed::<DoubleType>().write_batch(&values, there, None)
        }
        ColumnView::Boolean(array) => {
            let values: Vec<bool> = array.iter().flatten().collect();
            column.typed::<BoolType>().write_batch(&values, there, None)
        }
        ColumnView::Text(array) => {
            let (ends, all) = (array.offsets(), Bytes::copy_from_slice(array.values()));
            let text = |row: usize| ByteArray::from(all.slice(ends[row] as usize..ends[row + 1] as usize));
            let values: Vec<_> = (0..array.len()).filter(|row| array.is_valid(*row)).map(text).collect();
            column.typed::<ByteArrayType>().write_batch(&values, there, None)
        }
        ColumnView::Date(array) => {
            let values: Vec<i32> = array.iter().flatten().collect();
            column.typed::<Int32Type>().write_batch(&values, there, None)
        }
        ColumnView::DateTime(array) => {
            let values: Vec<i64> = array.iter().flatten().collect();
            column.typed::<Int64Type>().write_batch(&values, there, None)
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

    /// All types, blanks in each, and more rows than a batch has.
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

    fn written(chunks: &[RecordBatch]) -> Vec<u8> {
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
    fn what_is_written_is_read_again() {
        let chunks = table(CELLS / 6 * 5);
        assert!(chunks.len() > 1);
        let bytes = written(&chunks);
        assert!(is_parquet(&bytes));
        let mut found = open(&bytes).unwrap();
        let read: Vec<RecordBatch> = found.by_ref().collect::<Result<_, _>>().unwrap();
        assert_eq!(schema_of(found.types()), chunks[0].schema());
        let rows = |chunks: &[RecordBatch]| chunks.iter().flat_map(to_json_rows).collect::<Vec<_>>();
        assert_eq!(rows(&read), rows(&chunks));
        assert_eq!(found.columns()[0].nulls, (CELLS / 6 * 5).div_ceil(3) as u64);
        assert_eq!(written(&chunks), bytes, "the same table gives the same bytes");
    }

    #[test]
    fn a_damaged_file_is_an_error() {
        let bytes = written(&table(1000));
        for end in (0..bytes.len()).step_by(97) {
            let error = read(&bytes[..end]).expect_err("its end is missing");
            assert_eq!(error.code(), "bad-parquet", "{end}: {error}");
        }
        let mut wrong = 0;
        for at in (0..bytes.len()).step_by(13) {
            let mut bytes = bytes.clone();
            bytes[at] ^= 0x41;
            // Some bytes are values, and may be anything.
            wrong += usize::from(read(&bytes).is_err());
        }
        assert!(wrong > 20, "{wrong}");
    }

    /// Written by polars and pyarrow, the one as it does by itself, the other with newer pages.
    #[test]
    fn files_of_others_are_read_however_they_are_compressed() {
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
    fn what_a_page_says_of_itself_is_not_believed() {
        // A hundred numbers, and a head that says of their dictionary that it has 8191.
        let column = arrow_array::Int64Array::from_iter_values((0..1000).map(|n| n % 100));
        let rows = RecordBatch::try_from_iter([("n", Arc::new(column) as arrow_array::ArrayRef)]).unwrap();
        let mut bytes = written(&[rows]);
        let (said, lie) = ([0x4c, 0x15, 0xc8, 0x01], [0x4c, 0x15, 0xfe, 0x7f]);
        let at = bytes.windows(4).position(|window| window == said).expect("the head of the dictionary");
        bytes[at..at + 4].copy_from_slice(&lie);
        let error = read(&bytes).unwrap_err();
        assert!(error.to_string().contains("dictionary is shorter"), "{error}");

        // Pages that become longer than there is room.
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
    fn a_short_file_with_a_long_table_is_refused() {
        let long = "x".repeat(10_000);
        let texts = arrow_array::StringArray::from(vec![long.as_str(); 8_000]);
        let rows =
            RecordBatch::try_from_iter([("t", std::sync::Arc::new(texts) as arrow_array::ArrayRef)]).unwrap();
        let bytes = written(&[rows]);
        assert!(bytes.len() < 20_000, "{}", bytes.len());
        let error = read(&bytes).unwrap_err();
        assert!(error.to_string().contains("200 times"), "{error}");
    }
}

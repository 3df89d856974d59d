//! The chunks of a segment: Parquet files whose rows are sorted by position, and start with the system columns.

use std::sync::Arc;

use arrow_array::{
    ArrayRef, Int64Array, RecordBatch, TimestampMillisecondArray,
    cast::AsArray,
    new_null_array,
    types::{Int64Type, TimestampMillisecondType},
};
use arrow_schema::{DataType, Field, Schema};
use arrow_select::concat::concat_batches;
use axum::body::Bytes;
use dml_compute::table::{cast, column_type, data_type};
use dml_core::{ColumnType, stream::Position};
use dml_net_protocol::problem::Problem;
use parquet::{
    arrow::{
        ArrowWriter, ProjectionMask, arrow_reader::ParquetRecordBatchReaderBuilder,
        arrow_writer::ArrowWriterOptions,
    },
    basic::{Compression, Encoding, GzipLevel},
    file::properties::{EnabledStatistics, WriterProperties},
};

use super::malformed;

/// The column with each row's time.
pub const TIME_COLUMN: &str = "dml.time";

/// The column with the number of rows that the same worker dropped around the time of a row.
pub const DROPPED_COLUMN: &str = "dml.dropped";

const SEQUENCE_COLUMN: &str = "dml.sequence";

const SYSTEM_COLUMNS: [(&str, ColumnType); 4] = [
    (TIME_COLUMN, ColumnType::DateTime),
    ("dml.writer", ColumnType::Integer),
    (SEQUENCE_COLUMN, ColumnType::Integer),
    (DROPPED_COLUMN, ColumnType::Integer),
];

/// The memory that a full chunk takes when it is decoded, within a factor of two.
pub(super) const CHUNK_BYTES: usize = 1 << 20;

pub(super) type Columns = Vec<(String, ColumnType)>;

#[derive(Clone)]
pub(super) struct EncodedChunk {
    pub(super) bytes: Bytes,
    pub(super) rows: u64,
    pub(super) bounds: (Position, Position),
}

pub(super) fn system_columns() -> Columns {
    SYSTEM_COLUMNS.map(|(name, r#type)| (name.to_string(), r#type)).to_vec()
}

/// Returns `true` if all columns have the types of tables, and none has the name of a system column.
pub(super) fn is_storable(rows: &RecordBatch) -> bool {
    rows.schema_ref().fields().iter().all(|field| {
        column_type(field.data_type()).is_some()
            && SYSTEM_COLUMNS.iter().all(|(name, _)| *name != field.name().as_str())
    })
}

pub(super) fn columns_of(rows: &RecordBatch) -> Columns {
    let fields = rows.schema_ref().fields().iter();
    fields.filter_map(|field| Some((field.name().clone(), column_type(field.data_type())?))).collect()
}

/// Prepends the system columns. The last row accounts for the `dropped` ones.
pub(super) fn with_system_columns(
    rows: &RecordBatch,
    positions: &[Position],
    dropped: u64,
) -> Result<RecordBatch, Problem> {
    let part = |index: usize| Vec::from_iter(positions.iter().map(|position| position[index]));
    let dropped = (1..=positions.len()).map(|row| if row == positions.len() { dropped as i64 } else { 0 });
    let mut arrays: Vec<ArrayRef> = vec![
        Arc::new(TimestampMillisecondArray::from(part(0))),
        Arc::new(Int64Array::from(part(1))),
        Arc::new(Int64Array::from(part(2))),
        Arc::new(Int64Array::from_iter_values(dropped)),
    ];
    arrays.extend_from_slice(rows.columns());
    table(&[system_columns(), columns_of(rows)].concat(), arrays)
}

fn table(columns: &[(String, ColumnType)], arrays: Vec<ArrayRef>) -> Result<RecordBatch, Problem> {
    let fields = columns
        .iter()
        .zip(&arrays)
        .map(|((name, _), array)| Field::new(name, array.data_type().clone(), true));
    let schema = Arc::new(Schema::new(Vec::from_iter(fields)));
    RecordBatch::try_new(schema, arrays).map_err(malformed)
}

/// Returns the position of each row. Panics unless the rows were read from a stream.
pub fn positions(rows: &RecordBatch) -> Vec<Position> {
    let times = rows.column(0).as_primitive::<TimestampMillisecondType>();
    let writers = rows.column(1).as_primitive::<Int64Type>();
    let sequence = rows.column(2).as_primitive::<Int64Type>();
    (0..rows.num_rows()).map(|row| [times.value(row), writers.value(row), sequence.value(row)]).collect()
}

/// Encodes sorted rows as chunks with equal numbers of rows.
pub(super) fn encode(batches: &[RecordBatch]) -> Result<Vec<EncodedChunk>, Problem> {
    let Some(first) = batches.first() else { return Ok(Vec::new()) };
    let rows = concat_batches(first.schema_ref(), batches).map_err(malformed)?;
    let count = (rows.get_array_memory_size() / CHUNK_BYTES).max(1);
    let length = rows.num_rows().div_ceil(count).max(1);
    let mut chunks = Vec::new();
    for (index, part) in positions(&rows).chunks(length).enumerate() {
        let bytes = to_parquet(&rows.slice(index * length, part.len())).map_err(malformed)?;
        let bounds = (part[0], part[part.len() - 1]);
        chunks.push(EncodedChunk { bytes: Bytes::copy_from_slice(&bytes), rows: part.len() as u64, bounds });
    }
    Ok(chunks)
}

fn to_parquet(rows: &RecordBatch) -> parquet::errors::Result<Vec<u8>> {
    let mut properties = WriterProperties::builder()
        .set_compression(Compression::SNAPPY)
        .set_statistics_enabled(EnabledStatistics::None);
    for ascending in [TIME_COLUMN, SEQUENCE_COLUMN] {
        properties = properties
            .set_column_dictionary_enabled(ascending.into(), false)
            .set_column_encoding(ascending.into(), Encoding::DELTA_BINARY_PACKED);
    }
    // Entropy coding halves hexadecimal IDs, and would only slow numbers down.
    for field in rows.schema_ref().fields().iter().filter(|field| *field.data_type() == DataType::Utf8) {
        let gzip = Compression::GZIP(GzipLevel::try_new(2)?);
        properties = properties.set_column_compression(field.name().as_str().into(), gzip);
    }
    let options =
        ArrowWriterOptions::new().with_properties(properties.build()).with_skip_arrow_metadata(true);
    let mut writer = ArrowWriter::try_new_with_options(Vec::new(), rows.schema(), options)?;
    writer.write(rows)?;
    writer.into_inner()
}

/// Decodes a chunk of `count` rows as a table with these columns. Those that it lacks have missing values.
pub fn decode(bytes: Bytes, count: usize, columns: &[(String, ColumnType)]) -> Result<RecordBatch, Problem> {
    let builder = ParquetRecordBatchReaderBuilder::try_new(bytes).map_err(malformed)?;
    let wanted =
        columns.iter().filter_map(|(name, _)| builder.schema().fields().find(name)).map(|(at, _)| at);
    let projection = ProjectionMask::roots(builder.parquet_schema(), wanted);
    let mut reader = builder.with_projection(projection).with_batch_size(count).build().map_err(malformed)?;
    let rows = reader.next().transpose().map_err(malformed)?;
    let rows =
        rows.filter(|rows| rows.num_rows() == count).ok_or_else(|| malformed("a chunk is incomplete"))?;
    let arrays = columns.iter().map(|(name, r#type)| {
        rows.column_by_name(name).cloned().unwrap_or_else(|| new_null_array(&data_type(*r#type), count))
    });
    cast(&table(columns, arrays.collect())?, columns).map_err(malformed)
}

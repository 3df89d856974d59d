//! What a column of Parquet is in Arrow: its type, and its values as messages have them.

use arrow_buffer::{BooleanBuffer, Buffer, NullBuffer};
use arrow_schema::{DataType, Field, Schema, TimeUnit};
use parquet::{
    basic::{ConvertedType as Meaning, LogicalType, TimeUnit as Unit, Type as Physical},
    column::reader::{ColumnReader, ColumnReaderImpl},
    data_type::{ByteArray, DataType as Stored},
    errors::ParquetError,
    schema::types::{ColumnDescriptor, SchemaDescriptor},
};

use crate::table::{
    codec::ColumnData,
    error::{Location, TableError},
};

/// The names and types of the columns; an error if one of them is not read.
pub(super) fn schema(schema: &SchemaDescriptor) -> Result<Schema, TableError> {
    let fields = schema.root_schema().get_fields();
    let refused = |name: &str, found: String| TableError::UnknownType {
        place: Location { row: None, line: None, column: Some(name.to_owned()) },
        found,
    };
    if let Some(nested) = fields.iter().find(|field| !field.is_primitive()) {
        let meaning = nested.get_basic_info().converted_type();
        let found = if meaning == Meaning::NONE { "STRUCT".into() } else { meaning.to_string() };
        return Err(refused(nested.name(), found));
    }
    let columns = schema.columns().iter().map(|column| match data_type(column) {
        Some(data_type) => Ok(Field::new(column.name(), data_type, true)),
        None => Err(refused(column.name(), described(column))),
    });
    Ok(Schema::new(columns.collect::<Result<Vec<_>, _>>()?))
}

/// Newer files say what a column means in another way than older ones.
fn meaning(column: &ColumnDescriptor) -> Meaning {
    match column.logical_type_ref() {
        Some(logical) => Some(logical.clone()).into(),
        None => column.converted_type(),
    }
}

fn data_type(column: &ColumnDescriptor) -> Option<DataType> {
    if column.max_rep_level() > 0 {
        return None;
    }
    let logical = column.logical_type_ref();
    Some(match (column.physical_type(), meaning(column)) {
        (Physical::INT64, _) if let Some(LogicalType::Timestamp(instant)) = logical => {
            let unit = match instant.unit {
                Unit::MILLIS => TimeUnit::Millisecond,
                Unit::MICROS => TimeUnit::Microsecond,
                Unit::NANOS => TimeUnit::Nanosecond,
            };
            DataType::Timestamp(unit, None)
        }
        (Physical::INT64, Meaning::TIMESTAMP_MILLIS) => DataType::Timestamp(TimeUnit::Millisecond, None),
        (Physical::INT64, Meaning::TIMESTAMP_MICROS) => DataType::Timestamp(TimeUnit::Microsecond, None),
        (Physical::INT96, _) => DataType::Timestamp(TimeUnit::Millisecond, None),
        (Physical::BYTE_ARRAY, Meaning::UTF8 | Meaning::JSON) => DataType::LargeUtf8,
        (Physical::INT32, Meaning::DATE) => DataType::Date32,
        (Physical::INT32, Meaning::INT_8 | Meaning::INT_16 | Meaning::INT_32) => DataType::Int32,
        (Physical::INT32, Meaning::UINT_8 | Meaning::UINT_16 | Meaning::UINT_32) => DataType::UInt32,
        (Physical::INT64, Meaning::INT_64) => DataType::Int64,
        (Physical::INT64, Meaning::UINT_64) => DataType::UInt64,
        // What has a meaning of newer files alone is something else.
        (physical, Meaning::NONE) if logical.is_none() => match physical {
            Physical::BOOLEAN => DataType::Boolean,
            Physical::INT32 => DataType::Int32,
            Physical::INT64 => DataType::Int64,
            Physical::FLOAT => DataType::Float32,
            Physical::DOUBLE => DataType::Float64,
            Physical::INT96 | Physical::BYTE_ARRAY | Physical::FIXED_LEN_BYTE_ARRAY => return None,
        },
        _ => return None,
    })
}

fn described(column: &ColumnDescriptor) -> String {
    match (column.max_rep_level(), meaning(column), column.logical_type_ref()) {
        (1.., ..) => Meaning::LIST.to_string(),
        (_, Meaning::NONE, Some(logical)) => format!("{logical:?}").to_uppercase(),
        (_, Meaning::NONE, None) => column.physical_type().to_string(),
        (_, meaning, _) => meaning.to_string(),
    }
}

/// The next values of a column. Of texts no more bytes are taken than there is room for.
pub(super) fn read_values(
    column: &mut ColumnReader,
    rows: usize,
    room: u64,
) -> Result<ColumnData, ParquetError> {
    match column {
        ColumnReader::BoolColumnReader(column) => {
            let (nulls, values) = read(column, rows)?;
            let mut values = values.into_iter();
            let bits =
                BooleanBuffer::collect_bool(rows, |row| has(&nulls, row) && values.next() == Some(true));
            Ok(ColumnData { nulls, buffers: vec![bits.into_inner()] })
        }
        ColumnReader::Int32ColumnReader(column) => fixed(column, rows, |value| value.to_le_bytes()),
        ColumnReader::Int64ColumnReader(column) => fixed(column, rows, |value| value.to_le_bytes()),
        ColumnReader::Int96ColumnReader(column) => {
            fixed(column, rows, |value| value.to_millis().to_le_bytes())
        }
        ColumnReader::FloatColumnReader(column) => fixed(column, rows, |value| value.to_le_bytes()),
        ColumnReader::DoubleColumnReader(column) => fixed(column, rows, |value| value.to_le_bytes()),
        ColumnReader::ByteArrayColumnReader(column) => {
            let (nulls, values) = read(column, rows)?;
            let length = values.iter().map(|text: &ByteArray| text.len() as u64).sum::<u64>();
            if length > room {
                return Err(too_large_error());
            }
            let (mut texts, mut ends) = (Vec::with_capacity(length as usize), Vec::with_capacity(rows + 1));
            let mut values = values.iter();
            ends.push(0_i64);
            for row in 0..rows {
                if let Some(text) = has(&nulls, row).then(|| values.next()).flatten() {
                    texts.extend_from_slice(text.data());
                }
                ends.push(texts.len() as i64);
            }
            Ok(ColumnData { nulls, buffers: vec![Buffer::from_vec(ends), Buffer::from_vec(texts)] })
        }
        ColumnReader::FixedLenByteArrayColumnReader(_) => unreachable!("no such column is read"),
    }
}

/// What is wrong with a short file that has very many values, or very long ones.
pub(super) fn too_large_error() -> ParquetError {
    let why =
        "it has more than 200 times as many bytes of values as it is long, or 512 MiB of them in one place";
    ParquetError::General(why.into())
}

/// Which of the next rows have a value, and those values.
fn read<T: Stored>(
    column: &mut ColumnReaderImpl<T>,
    rows: usize,
) -> Result<(Option<NullBuffer>, Vec<T::T>), ParquetError> {
    let (mut levels, mut values) = (Vec::new(), Vec::new());
    let (found, ..) = column.read_records(rows, Some(&mut levels), None, &mut values)?;
    if found != rows {
        return Err(ParquetError::General("a column has fewer values than there are rows".into()));
    }
    // A column without blanks may leave them out.
    let nulls =
        (values.len() < rows).then(|| BooleanBuffer::collect_bool(rows, |row| levels[row] > 0).into());
    Ok((nulls, values))
}

fn has(nulls: &Option<NullBuffer>, row: usize) -> bool {
    nulls.as_ref().is_none_or(|nulls| nulls.is_valid(row))
}

/// The next values of a column in which each has the same length; blanks have zeros.
fn fixed<T: Stored, const BYTES: usize>(
    column: &mut ColumnReaderImpl<T>,
    rows: usize,
    bytes: impl Fn(&T::T) -> [u8; BYTES],
) -> Result<ColumnData, ParquetError> {
    let (nulls, values) = read(column, rows)?;
    let mut values = values.iter();
    let mut all = Vec::<u8>::with_capacity(rows * BYTES);
    for row in 0..rows {
        let value = has(&nulls, row).then(|| values.next()).flatten();
        all.extend(value.map_or([0; BYTES], &bytes));
    }
    Ok(ColumnData { nulls, buffers: vec![Buffer::from_vec(all)] })
}

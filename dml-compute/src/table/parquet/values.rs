//! Conversion of Parquet column types and values to Arrow types and buffers.

use arrow_buffer::{BooleanBuffer, Buffer, NullBuffer};
use arrow_schema::{DataType, Field, Schema, TimeUnit};
use parquet::{
    basic::{ConvertedType, LogicalType, TimeUnit as Unit, Type as Physical},
    column::reader::{ColumnReader, ColumnReaderImpl},
    data_type::{ByteArray, DataType as ParquetType},
    errors::ParquetError,
    schema::types::{ColumnDescriptor, SchemaDescriptor},
};

use crate::table::{
    codec::ColumnData,
    error::{Location, TableError},
};

/// Returns the Arrow schema, or an error if a column has an unsupported type.
pub(super) fn schema(schema: &SchemaDescriptor) -> Result<Schema, TableError> {
    let fields = schema.root_schema().get_fields();
    let unsupported = |name: &str, found: String| TableError::UnknownType {
        place: Location { row: None, line: None, column: Some(name.to_owned()) },
        found,
    };
    if let Some(nested) = fields.iter().find(|field| !field.is_primitive()) {
        let converted_type = nested.get_basic_info().converted_type();
        let found =
            if converted_type == ConvertedType::NONE { "STRUCT".into() } else { converted_type.to_string() };
        return Err(unsupported(nested.name(), found));
    }
    let columns = schema.columns().iter().map(|column| match data_type(column) {
        Some(data_type) => Ok(Field::new(column.name(), data_type, true)),
        None => Err(unsupported(column.name(), type_name(column))),
    });
    Ok(Schema::new(columns.collect::<Result<Vec<_>, _>>()?))
}

/// Returns a column's converted type. Newer files declare a logical type instead, which is mapped to it.
fn converted_type(column: &ColumnDescriptor) -> ConvertedType {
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
    Some(match (column.physical_type(), converted_type(column)) {
        (Physical::INT64, _) if let Some(LogicalType::Timestamp(instant)) = logical => {
            let unit = match instant.unit {
                Unit::MILLIS => TimeUnit::Millisecond,
                Unit::MICROS => TimeUnit::Microsecond,
                Unit::NANOS => TimeUnit::Nanosecond,
            };
            DataType::Timestamp(unit, None)
        }
        (Physical::INT64, ConvertedType::TIMESTAMP_MILLIS) => {
            DataType::Timestamp(TimeUnit::Millisecond, None)
        }
        (Physical::INT64, ConvertedType::TIMESTAMP_MICROS) => {
            DataType::Timestamp(TimeUnit::Microsecond, None)
        }
        (Physical::INT96, _) => DataType::Timestamp(TimeUnit::Millisecond, None),
        (Physical::BYTE_ARRAY, ConvertedType::UTF8 | ConvertedType::JSON) => DataType::LargeUtf8,
        (Physical::INT32, ConvertedType::DATE) => DataType::Date32,
        (Physical::INT32, ConvertedType::INT_8 | ConvertedType::INT_16 | ConvertedType::INT_32) => {
            DataType::Int32
        }
        (Physical::INT32, ConvertedType::UINT_8 | ConvertedType::UINT_16 | ConvertedType::UINT_32) => {
            DataType::UInt32
        }
        (Physical::INT64, ConvertedType::INT_64) => DataType::Int64,
        (Physical::INT64, ConvertedType::UINT_64) => DataType::UInt64,
        // A logical type that has no converted type is unsupported, not a plain physical type.
        (physical, ConvertedType::NONE) if logical.is_none() => match physical {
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

fn type_name(column: &ColumnDescriptor) -> String {
    match (column.max_rep_level(), converted_type(column), column.logical_type_ref()) {
        (1.., ..) => ConvertedType::LIST.to_string(),
        (_, ConvertedType::NONE, Some(logical)) => format!("{logical:?}").to_uppercase(),
        (_, ConvertedType::NONE, None) => column.physical_type().to_string(),
        (_, converted_type, _) => converted_type.to_string(),
    }
}

/// Reads the next `rows` values of a column. Fails if strings would exceed `max_bytes`.
pub(super) fn read_values(
    column: &mut ColumnReader,
    rows: usize,
    max_bytes: u64,
) -> Result<ColumnData, ParquetError> {
    match column {
        ColumnReader::BoolColumnReader(column) => {
            let (nulls, values) = read(column, rows)?;
            let mut values = values.into_iter();
            let bits =
                BooleanBuffer::collect_bool(rows, |row| is_valid(&nulls, row) && values.next() == Some(true));
            Ok(ColumnData { nulls, buffers: vec![bits.into_inner()] })
        }
        ColumnReader::Int32ColumnReader(column) => {
            read_fixed_width(column, rows, |value| value.to_le_bytes())
        }
        ColumnReader::Int64ColumnReader(column) => {
            read_fixed_width(column, rows, |value| value.to_le_bytes())
        }
        ColumnReader::Int96ColumnReader(column) => {
            read_fixed_width(column, rows, |value| value.to_millis().to_le_bytes())
        }
        ColumnReader::FloatColumnReader(column) => {
            read_fixed_width(column, rows, |value| value.to_le_bytes())
        }
        ColumnReader::DoubleColumnReader(column) => {
            read_fixed_width(column, rows, |value| value.to_le_bytes())
        }
        ColumnReader::ByteArrayColumnReader(column) => {
            let (nulls, values) = read(column, rows)?;
            let length = values.iter().map(|text: &ByteArray| text.len() as u64).sum::<u64>();
            if length > max_bytes {
                return Err(too_large_error());
            }
            let mut data = Vec::with_capacity(length as usize);
            let mut offsets = Vec::with_capacity(rows + 1);
            let mut values = values.iter();
            offsets.push(0_i64);
            for row in 0..rows {
                if let Some(text) = is_valid(&nulls, row).then(|| values.next()).flatten() {
                    data.extend_from_slice(text.data());
                }
                offsets.push(data.len() as i64);
            }
            Ok(ColumnData { nulls, buffers: vec![Buffer::from_vec(offsets), Buffer::from_vec(data)] })
        }
        ColumnReader::FixedLenByteArrayColumnReader(_) => unreachable!("the schema check rejects this type"),
    }
}

/// Returns the error for a file whose decoded values exceed the size limits.
pub(super) fn too_large_error() -> ParquetError {
    let why = "its values expand to more than 200 times the file size, or to more than 512 MiB at once";
    ParquetError::General(why.into())
}

/// Reads the next `rows` rows, and returns their validity bitmap and their non-null values.
fn read<T: ParquetType>(
    column: &mut ColumnReaderImpl<T>,
    rows: usize,
) -> Result<(Option<NullBuffer>, Vec<T::T>), ParquetError> {
    let mut levels = Vec::new();
    let mut values = Vec::new();
    let (found, ..) = column.read_records(rows, Some(&mut levels), None, &mut values)?;
    if found != rows {
        return Err(ParquetError::General("a column has fewer values than there are rows".into()));
    }
    // A required column has no definition levels, so use them only if some values are missing.
    let nulls =
        (values.len() < rows).then(|| BooleanBuffer::collect_bool(rows, |row| levels[row] > 0).into());
    Ok((nulls, values))
}

fn is_valid(nulls: &Option<NullBuffer>, row: usize) -> bool {
    nulls.as_ref().is_none_or(|nulls| nulls.is_valid(row))
}

/// Reads the next `rows` values of a fixed-width column. Missing values are filled with zeros.
fn read_fixed_width<T: ParquetType, const BYTES: usize>(
    column: &mut ColumnReaderImpl<T>,
    rows: usize,
    bytes: impl Fn(&T::T) -> [u8; BYTES],
) -> Result<ColumnData, ParquetError> {
    let (nulls, values) = read(column, rows)?;
    let mut values = values.iter();
    let mut all = Vec::<u8>::with_capacity(rows * BYTES);
    for row in 0..rows {
        let value = is_valid(&nulls, row).then(|| values.next()).flatten();
        all.extend(value.map_or([0; BYTES], &bytes));
    }
    Ok(ColumnData { nulls, buffers: vec![Buffer::from_vec(all)] })
}

//! Parsing of a Parquet schema into flat columns.

use std::collections::{BTreeMap, VecDeque};

use arrow_schema::{DataType, TimeUnit};
use base64::{Engine, engine::general_purpose::STANDARD};
use parquet::{
    basic::{ConvertedType, LogicalType, Repetition, TimeUnit as Unit, Type as Physical},
    file::metadata::FileMetaData,
    schema::types::{ColumnDescriptor, SchemaDescriptor, Type},
};

use crate::{
    Limits,
    arrow::embedded_schema,
    columnar::{SourceColumn, SourceSchema, SourceType, child_name},
    error::TableError,
};

/// Maximum number of digits of a decimal, which is what 32 bytes hold.
const MAX_DECIMAL_DIGITS: u8 = 76;

/// The storage of a column.
#[derive(Debug)]
pub(super) struct Leaf {
    /// The position in each row group.
    pub(super) position: usize,
    /// The type as which the values are decoded.
    pub(super) stored: DataType,
}

/// Returns the columns, and the storage of each one whose type is supported.
pub(super) fn parse(
    metadata: &FileMetaData,
    limits: &Limits,
) -> Result<(SourceSchema, Vec<Option<Leaf>>), TableError> {
    let schema = metadata.schema_descr();
    let fields = schema.root_schema().get_fields();
    if fields.len() > limits.max_columns {
        return Err(TableError::too_many_columns(fields.len(), limits));
    }
    let mut flattener = Flattener { schema, limits, columns: Vec::new(), leaves: Vec::new(), next_leaf: 0 };
    fields.iter().try_for_each(|field| flattener.add_field(field, None))?;
    let Flattener { mut columns, leaves, .. } = flattener;

    let pairs = metadata.key_value_metadata().map_or(&[][..], Vec::as_slice);
    let value = |key: &str| pairs.iter().find(|pair| pair.key == key)?.value.as_deref();
    let mut pandas = value("pandas").map(str::to_owned);
    let arrow =
        value("ARROW:schema").and_then(|encoded| embedded_schema(&STANDARD.decode(encoded).ok()?, limits));
    if let Some(arrow) = arrow {
        apply_arrow_types(&mut columns, &leaves, &arrow.columns);
        pandas = pandas.or(arrow.pandas);
    }
    // Other programs that use the `parquet` crate go through its Arrow writer, which adds metadata.
    let resembles_export =
        pairs.is_empty() && metadata.created_by().is_some_and(|writer| writer.starts_with("parquet-rs"));
    Ok((SourceSchema { columns, pandas, resembles_export }, leaves))
}

/// The state of a depth-first walk over a schema, whose depth was checked with the footer.
struct Flattener<'a> {
    schema: &'a SchemaDescriptor,
    limits: &'a Limits,
    columns: Vec<SourceColumn>,
    leaves: Vec<Option<Leaf>>,
    next_leaf: usize,
}

impl Flattener<'_> {
    fn add_field(&mut self, field: &Type, parent: Option<&str>) -> Result<(), TableError> {
        let name = child_name(parent, field.name(), self.columns.len(), self.limits)?;
        let position = self.next_leaf;
        let storage = match nested_type_name(field) {
            Some(unsupported) => Err(unsupported),
            None if field.is_primitive() => storage(&self.schema.column(position), self.limits),
            None => {
                return field.get_fields().iter().try_for_each(|child| self.add_field(child, Some(&name)));
            }
        };
        self.next_leaf += leaf_count(field);
        self.columns.push(SourceColumn {
            name,
            source_type: storage.as_ref().map(|(source_type, _)| *source_type).map_err(|name| *name),
            is_category: false,
            is_nested: parent.is_some(),
            zone: None,
            zone_name: None,
        });
        self.leaves.push(storage.ok().map(|(_, stored)| Leaf { position, stored }));
        Ok(())
    }
}

/// Returns the name of a field's type, unless it is a single value or a struct that can be flattened.
fn nested_type_name(field: &Type) -> Option<&'static str> {
    let info = field.get_basic_info();
    let logical = info.logical_type_ref();
    let converted = info.converted_type();
    let is_repeated = info.has_repetition() && info.repetition() == Repetition::REPEATED;
    if matches!(converted, ConvertedType::MAP | ConvertedType::MAP_KEY_VALUE)
        || logical == Some(&LogicalType::Map)
    {
        Some("map")
    } else if is_repeated || converted == ConvertedType::LIST || logical == Some(&LogicalType::List) {
        Some("list")
    } else if field.is_primitive() {
        None
    } else if matches!(logical, Some(LogicalType::Variant(_))) {
        Some("variant")
    } else {
        field.get_fields().is_empty().then_some("empty struct")
    }
}

fn leaf_count(field: &Type) -> usize {
    if field.is_primitive() { 1 } else { field.get_fields().iter().map(|child| leaf_count(child)).sum() }
}

/// Returns a column's type and the type as which it is decoded, or the name of an unsupported type.
fn storage(column: &ColumnDescriptor, limits: &Limits) -> Result<(SourceType, DataType), &'static str> {
    let width = column.type_length();
    let stored = match column.physical_type() {
        Physical::BOOLEAN => DataType::Boolean,
        Physical::INT32 => DataType::Int32,
        Physical::INT64 => DataType::Int64,
        Physical::INT96 => DataType::FixedSizeBinary(super::int96::WIDTH),
        Physical::FLOAT => DataType::Float32,
        Physical::DOUBLE => DataType::Float64,
        Physical::BYTE_ARRAY => DataType::BinaryView,
        Physical::FIXED_LEN_BYTE_ARRAY if width > 0 && width as usize <= limits.max_field_bytes => {
            DataType::FixedSizeBinary(width)
        }
        Physical::FIXED_LEN_BYTE_ARRAY => return Err("binary"),
    };
    let is_integer = stored.is_integer();
    let is_bytes = matches!(stored, DataType::BinaryView | DataType::FixedSizeBinary(_));
    let logical = column.logical_type_ref();
    // Newer files declare a logical type, and most of those have an equivalent converted type.
    let converted = match logical {
        Some(logical) => Some(logical.clone()).into(),
        None => column.converted_type(),
    };
    let source_type = match (logical, converted) {
        (Some(LogicalType::Unknown), _) => return Ok((SourceType::Null, DataType::Null)),
        _ if column.physical_type() == Physical::INT96 => SourceType::Timestamp(TimeUnit::Microsecond),
        (Some(LogicalType::Float16), _) if stored == DataType::FixedSizeBinary(2) => {
            return Ok((SourceType::Float, DataType::Float16));
        }
        (Some(LogicalType::Uuid), _) if stored == DataType::FixedSizeBinary(16) => SourceType::Uuid,
        (Some(LogicalType::Timestamp(instant)), _) if is_integer => {
            SourceType::Timestamp(time_unit(instant.unit))
        }
        (Some(LogicalType::Time(time)), _) if is_integer => SourceType::Time(time_unit(time.unit)),
        (Some(LogicalType::Geometry(_) | LogicalType::Geography(_)), _) => return Err("geometry"),
        (_, ConvertedType::BSON) => return Err("BSON"),
        (_, ConvertedType::INTERVAL) => return Err("interval"),
        (_, ConvertedType::UTF8 | ConvertedType::JSON | ConvertedType::ENUM) if is_bytes => SourceType::Text,
        (_, ConvertedType::DECIMAL) if is_integer || is_bytes => {
            let precision =
                column.type_precision().try_into().ok().filter(|digits| *digits <= MAX_DECIMAL_DIGITS);
            let (precision, scale) = precision
                .zip(column.type_scale().try_into().ok())
                .ok_or("decimal with more than 76 digits")?;
            SourceType::Decimal { precision, scale }
        }
        (_, ConvertedType::DATE) if is_integer => SourceType::Date,
        (_, ConvertedType::TIME_MILLIS) if is_integer => SourceType::Time(TimeUnit::Millisecond),
        (_, ConvertedType::TIME_MICROS) if is_integer => SourceType::Time(TimeUnit::Microsecond),
        (_, ConvertedType::TIMESTAMP_MILLIS) if is_integer => SourceType::Timestamp(TimeUnit::Millisecond),
        (_, ConvertedType::TIMESTAMP_MICROS) if is_integer => SourceType::Timestamp(TimeUnit::Microsecond),
        (_, ConvertedType::UINT_8 | ConvertedType::UINT_16 | ConvertedType::UINT_32)
            if stored == DataType::Int32 =>
        {
            return Ok((SourceType::Integer, DataType::UInt32));
        }
        (_, ConvertedType::UINT_64) if stored == DataType::Int64 => {
            return Ok((SourceType::Unsigned64, DataType::UInt64));
        }
        (_, ConvertedType::INT_8 | ConvertedType::INT_16 | ConvertedType::INT_32 | ConvertedType::INT_64)
        | (None, ConvertedType::NONE)
            if is_integer =>
        {
            SourceType::Integer
        }
        // Byte strings are read only if they are text, so an unknown annotation cannot cause a misreading.
        (_, ConvertedType::NONE) if is_bytes => SourceType::Bytes,
        (None, ConvertedType::NONE) if stored == DataType::Boolean => SourceType::Boolean,
        (None, ConvertedType::NONE) if stored.is_floating() => SourceType::Float,
        _ => return Err("(unknown annotation)"),
    };
    Ok((source_type, stored))
}

fn time_unit(unit: Unit) -> TimeUnit {
    match unit {
        Unit::MILLIS => TimeUnit::Millisecond,
        Unit::MICROS => TimeUnit::Microsecond,
        Unit::NANOS => TimeUnit::Nanosecond,
    }
}

/// Restores the types that Parquet cannot express, such as durations and categories, from the Arrow schema
/// that the writer stored.
fn apply_arrow_types(columns: &mut [SourceColumn], leaves: &[Option<Leaf>], arrow: &[SourceColumn]) {
    let mut by_name: BTreeMap<&str, VecDeque<&SourceColumn>> = BTreeMap::new();
    for column in arrow {
        by_name.entry(&column.name).or_default().push_back(column);
    }
    for (column, leaf) in columns.iter_mut().zip(leaves) {
        let original = by_name.get_mut(column.name.as_str()).and_then(VecDeque::pop_front);
        let Some((original, leaf)) = original.zip(leaf.as_ref()) else { continue };
        column.is_category = original.is_category;
        column.zone = original.zone;
        column.zone_name.clone_from(&original.zone_name);
        column.source_type = match (column.source_type, original.source_type) {
            (
                Ok(SourceType::Integer),
                Ok(
                    SourceType::Duration(_)
                    | SourceType::Timestamp(_)
                    | SourceType::Time(_)
                    | SourceType::DateMillis,
                ),
            ) => original.source_type,
            (Ok(SourceType::Bytes), Ok(SourceType::Uuid)) if leaf.stored == DataType::FixedSizeBinary(16) => {
                original.source_type
            }
            // polars stores these as byte strings, and Parquet does not define their byte order.
            (Ok(SourceType::Bytes), Ok(SourceType::Decimal { .. })) => Err("128-bit integer"),
            (declared, _) => declared,
        };
    }
}

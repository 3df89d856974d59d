//! Parsing of an Arrow schema into flat columns and the layout of their buffers.

use arrow_ipc::{
    DateUnit, Endianness, Field, Int, KeyValue, MetadataVersion, Precision, Schema, Type, UnionMode,
};
use arrow_schema::{DataType, TimeUnit};
use flatbuffers::{ForwardsUOffset, Vector};

use super::{corrupt, message::parse_message};
use crate::{
    Limits,
    columnar::{SourceColumn, SourceSchema, SourceType, child_name},
    error::TableError,
    values::value::date::Zone,
};

/// The positions of a schema's columns in its record batches.
#[derive(Debug, Default)]
pub(super) struct Layout {
    /// The number of buffers of each field, in depth-first order.
    pub(super) nodes: Vec<BufferCount>,
    /// The storage of each flattened column, or `None` if its type is unsupported.
    pub(super) columns: Vec<Option<ColumnLayout>>,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum BufferCount {
    Fixed(usize),
    /// A validity bitmap, views, and a number of data buffers that each batch declares.
    Variadic,
}

#[derive(Debug, Clone)]
pub(super) struct ColumnLayout {
    /// The position in [`Layout::nodes`].
    pub(super) node: usize,
    /// The nodes of the enclosing structs.
    pub(super) parents: Vec<usize>,
    /// The type as which the values are decoded. Dates and times are integers, and strings are binary.
    pub(super) values: DataType,
    pub(super) encoding: Encoding,
}

#[derive(Debug, Clone)]
pub(super) enum Encoding {
    Plain,
    Dictionary {
        id: i64,
        keys: DataType,
    },
    /// Run-end encoding. The two nodes after the column's own hold the ends of the runs and their values.
    Runs {
        ends: DataType,
    },
}

/// Returns the columns of a schema message that is embedded in another format, or `None` if it is invalid.
pub(crate) fn embedded_schema(bytes: &[u8], limits: &Limits) -> Option<SourceSchema> {
    let prefix_bytes = if bytes.starts_with(&[0xFF; 4]) { 8 } else { 4 };
    // Some writers omit the prefix.
    let message =
        [bytes.get(prefix_bytes..)?, bytes].into_iter().find_map(|bytes| parse_message(bytes).ok())?;
    Some(parse(message.header_as_schema()?, message.version(), limits).ok()?.0)
}

pub(super) fn parse(
    schema: Schema,
    version: MetadataVersion,
    limits: &Limits,
) -> Result<(SourceSchema, Layout), TableError> {
    let fields = schema.fields().filter(|fields| !fields.is_empty()).ok_or(TableError::EmptyFile)?;
    if fields.len() > limits.max_columns {
        return Err(TableError::too_many_columns(fields.len(), limits));
    }
    let mut flattener = Flattener { version, limits, columns: Vec::new(), layout: Layout::default() };
    for field in fields {
        flattener.add_field(field, None, &[])?;
    }
    let has_metadata = schema.custom_metadata().is_some_and(|metadata| !metadata.is_empty());
    let source = SourceSchema {
        columns: flattener.columns,
        pandas: metadata_value(schema.custom_metadata(), "pandas").map(str::to_owned),
        resembles_export: !has_metadata && fields.iter().all(has_exported_type),
    };
    Ok((source, flattener.layout))
}

pub(super) fn check_endianness(schema: Schema) -> Result<(), TableError> {
    match schema.endianness() {
        Endianness::Little => Ok(()),
        _ => Err(corrupt("it is big-endian: write it on a little-endian machine")),
    }
}

/// The state of a depth-first walk over a schema. The FlatBuffers verifier limits its depth.
struct Flattener<'a> {
    version: MetadataVersion,
    limits: &'a Limits,
    columns: Vec<SourceColumn>,
    layout: Layout,
}

impl Flattener<'_> {
    fn add_field(&mut self, field: Field, parent: Option<&str>, parents: &[usize]) -> Result<(), TableError> {
        let name = child_name(parent, field.name().unwrap_or_default(), self.columns.len(), self.limits)?;
        let node = self.layout.nodes.len();
        let is_struct = field.type_type() == Type::Struct_ && field.dictionary().is_none();
        if is_struct && children(field).next().is_some() {
            self.layout.nodes.push(BufferCount::Fixed(1));
            let parents = [parents, &[node]].concat();
            return children(field).try_for_each(|child| self.add_field(child, Some(&name), &parents));
        }
        self.add_nodes(field)?;
        let storage = storage(field);
        let zone = field.type_as_timestamp().and_then(|timestamp| match timestamp.timezone() {
            None | Some("") => Some(Zone::Absent),
            // Every export has this type, whether or not its source had a zone.
            Some("UTC") if timestamp.unit() == arrow_ipc::TimeUnit::MILLISECOND => None,
            Some("UTC" | "Etc/UTC" | "GMT" | "Z" | "+00:00") => Some(Zone::Utc),
            Some(_) => Some(Zone::Local),
        });
        let zone_name = field.type_as_timestamp().and_then(|timestamp| timestamp.timezone());
        self.columns.push(SourceColumn {
            name,
            source_type: storage.as_ref().map(|(source_type, ..)| *source_type).map_err(|name| *name),
            is_category: field.dictionary().is_some(),
            is_nested: parent.is_some(),
            zone,
            zone_name: zone_name.filter(|_| zone == Some(Zone::Local)).map(String::from),
        });
        let column =
            |(_, values, encoding)| ColumnLayout { node, parents: parents.to_vec(), values, encoding };
        self.layout.columns.push(storage.ok().map(column));
        Ok(())
    }

    /// Records the buffers of a field and its descendants, which locate those of later fields.
    fn add_nodes(&mut self, field: Field) -> Result<(), TableError> {
        // A record batch holds only the keys of a dictionary.
        if field.dictionary().is_some() {
            self.layout.nodes.push(BufferCount::Fixed(2));
            return Ok(());
        }
        self.layout.nodes.push(match field.type_type() {
            Type::Null | Type::RunEndEncoded => BufferCount::Fixed(0),
            Type::Struct_ | Type::FixedSizeList => BufferCount::Fixed(1),
            Type::Utf8 | Type::LargeUtf8 | Type::Binary | Type::LargeBinary => BufferCount::Fixed(3),
            Type::ListView | Type::LargeListView => BufferCount::Fixed(3),
            Type::Utf8View | Type::BinaryView => BufferCount::Variadic,
            Type::Union => {
                let has_offsets = field.type_as_union().is_some_and(|union| union.mode() == UnionMode::Dense);
                let has_validity = self.version < MetadataVersion::V5;
                BufferCount::Fixed(1 + usize::from(has_offsets) + usize::from(has_validity))
            }
            other if other != Type::NONE && other.variant_name().is_some() => BufferCount::Fixed(2),
            _ => return Err(corrupt("its schema has an unknown type")),
        });
        children(field).try_for_each(|child| self.add_nodes(child))
    }
}

fn children(field: Field<'_>) -> impl Iterator<Item = Field<'_>> {
    field.children().into_iter().flatten()
}

/// Returns a column's type, the type of its stored values and their encoding, or the name of an unsupported
/// type.
fn storage(field: Field) -> Result<(SourceType, DataType, Encoding), &'static str> {
    let (values, encoding) = if let Some(dictionary) = field.dictionary() {
        let keys = dictionary.indexType().map_or(Some(DataType::Int32), integer_type).ok_or("dictionary")?;
        (field, Encoding::Dictionary { id: dictionary.id(), keys })
    } else if field.type_type() == Type::RunEndEncoded {
        let is_plain = |child: Field| child.dictionary().is_none() && children(child).next().is_none();
        let [ends, values] = children(field).collect::<Vec<_>>()[..] else { return Err(type_name(field)) };
        if !is_plain(ends) || !is_plain(values) {
            return Err(type_name(field));
        }
        (values, Encoding::Runs { ends: ends.type_as_int().and_then(integer_type).ok_or(type_name(field))? })
    } else {
        (field, Encoding::Plain)
    };
    let (source_type, stored) = value_type(values).ok_or(type_name(values))?;
    Ok((source_type, stored, encoding))
}

fn value_type(field: Field) -> Option<(SourceType, DataType)> {
    Some(match field.type_type() {
        Type::Null => (SourceType::Null, DataType::Null),
        Type::Bool => (SourceType::Boolean, DataType::Boolean),
        // polars has 128-bit integers.
        Type::Int if field.type_as_int().is_some_and(|int| int.bitWidth() == 128 && int.is_signed()) => {
            (SourceType::Decimal { precision: 39, scale: 0 }, DataType::Decimal128(38, 0))
        }
        Type::Int => {
            let stored = integer_type(field.type_as_int()?)?;
            (if stored == DataType::UInt64 { SourceType::Unsigned64 } else { SourceType::Integer }, stored)
        }
        Type::FloatingPoint => match field.type_as_floating_point()?.precision() {
            Precision::HALF => (SourceType::Float, DataType::Float16),
            Precision::SINGLE => (SourceType::Float, DataType::Float32),
            Precision::DOUBLE => (SourceType::Float, DataType::Float64),
            _ => return None,
        },
        Type::Decimal => {
            let decimal = field.type_as_decimal()?;
            let stored = match decimal.bitWidth() {
                32 => DataType::Int32,
                64 => DataType::Int64,
                128 => DataType::Decimal128(38, 0),
                256 => DataType::Decimal256(76, 0),
                _ => return None,
            };
            let precision = decimal.precision().try_into().ok()?;
            (SourceType::Decimal { precision, scale: decimal.scale().try_into().ok()? }, stored)
        }
        // UTF-8 is validated during conversion, where the row is known and the work is limited.
        Type::Utf8 => (SourceType::Text, DataType::Binary),
        Type::LargeUtf8 => (SourceType::Text, DataType::LargeBinary),
        Type::Utf8View => (SourceType::Text, DataType::BinaryView),
        Type::Binary => (SourceType::Bytes, DataType::Binary),
        Type::LargeBinary => (SourceType::Bytes, DataType::LargeBinary),
        Type::BinaryView => (SourceType::Bytes, DataType::BinaryView),
        Type::FixedSizeBinary => {
            let width = Some(field.type_as_fixed_size_binary()?.byteWidth()).filter(|width| *width > 0)?;
            let extension = metadata_value(field.custom_metadata(), "ARROW:extension:name");
            let is_uuid = width == 16 && matches!(extension, Some("arrow.uuid" | "uuid"));
            (if is_uuid { SourceType::Uuid } else { SourceType::Bytes }, DataType::FixedSizeBinary(width))
        }
        Type::Date => match field.type_as_date()?.unit() {
            DateUnit::DAY => (SourceType::Date, DataType::Int32),
            DateUnit::MILLISECOND => (SourceType::DateMillis, DataType::Int64),
            _ => return None,
        },
        Type::Time => {
            let time = field.type_as_time()?;
            let stored = match time.bitWidth() {
                32 => DataType::Int32,
                64 => DataType::Int64,
                _ => return None,
            };
            (SourceType::Time(time_unit(time.unit())?), stored)
        }
        Type::Timestamp => {
            (SourceType::Timestamp(time_unit(field.type_as_timestamp()?.unit())?), DataType::Int64)
        }
        Type::Duration => {
            (SourceType::Duration(time_unit(field.type_as_duration()?.unit())?), DataType::Int64)
        }
        _ => return None,
    })
}

fn integer_type(int: Int) -> Option<DataType> {
    Some(match (int.bitWidth(), int.is_signed()) {
        (8, true) => DataType::Int8,
        (16, true) => DataType::Int16,
        (32, true) => DataType::Int32,
        (64, true) => DataType::Int64,
        (8, false) => DataType::UInt8,
        (16, false) => DataType::UInt16,
        (32, false) => DataType::UInt32,
        (64, false) => DataType::UInt64,
        _ => return None,
    })
}

fn time_unit(unit: arrow_ipc::TimeUnit) -> Option<TimeUnit> {
    Some(match unit {
        arrow_ipc::TimeUnit::SECOND => TimeUnit::Second,
        arrow_ipc::TimeUnit::MILLISECOND => TimeUnit::Millisecond,
        arrow_ipc::TimeUnit::MICROSECOND => TimeUnit::Microsecond,
        arrow_ipc::TimeUnit::NANOSECOND => TimeUnit::Nanosecond,
        _ => return None,
    })
}

/// Returns the name of an unsupported type.
fn type_name(field: Field) -> &'static str {
    match field.type_type() {
        Type::List | Type::LargeList | Type::FixedSizeList | Type::ListView | Type::LargeListView => "list",
        Type::Map => "map",
        Type::Union => "union",
        Type::Interval => "interval",
        Type::Struct_ if children(field).next().is_none() => "empty struct",
        Type::Struct_ => "dictionary of structs",
        Type::RunEndEncoded => "run-end encoding of nested values",
        other => other.variant_name().unwrap_or("(unknown)"),
    }
}

/// Returns true if DML's exports use this field's type.
fn has_exported_type(field: Field) -> bool {
    let is_exported = matches!(
        value_type(field),
        Some(
            (SourceType::Integer | SourceType::Timestamp(TimeUnit::Millisecond), DataType::Int64)
                | (SourceType::Float, DataType::Float64)
                | (SourceType::Text, DataType::Binary)
                | (SourceType::Boolean | SourceType::Date, _)
        )
    );
    is_exported && field.dictionary().is_none()
}

fn metadata_value<'a>(
    metadata: Option<Vector<'a, ForwardsUOffset<KeyValue<'a>>>>,
    key: &str,
) -> Option<&'a str> {
    metadata?.iter().find(|pair| pair.key() == Some(key))?.value()
}

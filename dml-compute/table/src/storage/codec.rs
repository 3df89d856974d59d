//! Chunk serialization. A chunk is an uncompressed Arrow IPC stream with a schema and one record batch.
//!
//! Arrow's reader trusts lengths and types, and some invalid ones crash the process. The framing, the types
//! and the bounds of every buffer are therefore validated before Arrow sees them.

use std::sync::Arc;

use arrow_array::{
    Array, ArrayRef, BooleanArray, Date32Array, Float64Array, Int64Array, RecordBatch, RecordBatchOptions,
    StringArray, TimestampMillisecondArray,
};
use arrow_buffer::{BooleanBuffer, Buffer, NullBuffer, OffsetBuffer, ScalarBuffer};
use arrow_ipc::{
    DateUnit, Endianness, Field, FieldNode, Message, MessageBuilder, MessageHeader, MetadataVersion,
    Precision, RecordBatch as IpcRecordBatch, RecordBatchBuilder, Schema, TimeUnit, Type,
    convert::{IpcSchemaEncoder, fb_to_schema},
    root_as_message,
};
use arrow_schema::{DataType, Fields};
use bytes::Bytes;
use dml_core::ColumnType;
use flatbuffers::{FlatBufferBuilder, UnionWIPOffset, WIPOffset};

use crate::{
    WorkError,
    values::column::{ColumnView, column_type},
};

/// Serializes a chunk. The same rows always produce identical bytes.
pub fn encode(batch: &RecordBatch) -> Vec<u8> {
    let mut out = Vec::with_capacity(batch.get_array_memory_size() + 1024);
    write_schema(&batch.schema(), &mut out);
    write_batch(batch, &mut out);
    out.extend(STREAM_END);
    out
}

/// The time zone of exported date-times. Stored chunks declare none.
const TIME_ZONE: &str = "UTC";

/// Returns the schema message that starts an exported stream, in which date-times are marked as UTC. It is
/// followed by `stream_part(chunk, false)` for each chunk, and by [`STREAM_END`].
#[doc(hidden)]
pub(crate) fn stream_header(schema: &arrow_schema::Schema) -> Vec<u8> {
    let mut out = Vec::new();
    write_schema(&exported_schema(schema), &mut out);
    out
}

/// Returns the record batch message for these rows, which belongs between the schema message and
/// [`STREAM_END`].
pub(crate) fn stream_batch(batch: &RecordBatch) -> Vec<u8> {
    let mut out = Vec::new();
    write_batch(batch, &mut out);
    out
}

/// Returns the schema as exports declare it.
pub(crate) fn exported_schema(schema: &arrow_schema::Schema) -> arrow_schema::Schema {
    with_time_zone(schema, Some(TIME_ZONE))
}

fn with_time_zone(schema: &arrow_schema::Schema, zone: Option<&str>) -> arrow_schema::Schema {
    let fields = schema.fields().iter().map(|field| {
        let DataType::Timestamp(unit, _) = field.data_type() else { return field.clone() };
        Arc::new(field.as_ref().clone().with_data_type(DataType::Timestamp(*unit, zone.map(Arc::from))))
    });
    arrow_schema::Schema::new_with_metadata(fields.collect::<Fields>(), schema.metadata().clone())
}

/// Writes a record batch message, and returns the number of bytes before its body.
pub(crate) fn write_batch(batch: &RecordBatch, out: &mut Vec<u8>) -> usize {
    let columns: Vec<ColumnData> = batch.columns().iter().map(|column| ColumnData::of(column)).collect();
    write_rows(batch.num_rows(), &columns, out)
}

/// The buffers of one column in a message.
struct ColumnData {
    /// The validity bitmap, or `None` if no value is missing.
    nulls: Option<NullBuffer>,
    /// The value buffer or, for strings, the offsets followed by the data.
    buffers: Vec<Buffer>,
}

impl ColumnData {
    fn of(column: &dyn Array) -> Self {
        let buffers = match ColumnView::new(column).expect("table columns have supported types") {
            ColumnView::Integer(array) => vec![array.values().inner().clone()],
            ColumnView::Float(array) => vec![array.values().inner().clone()],
            ColumnView::Boolean(array) => vec![array.values().sliced()],
            ColumnView::Date(array) => vec![array.values().inner().clone()],
            ColumnView::DateTime(array) => vec![array.values().inner().clone()],
            ColumnView::Text(array) => {
                // The offsets of a sliced array may start anywhere, but those in a message start at 0.
                let first = array.offsets()[0];
                let last = array.offsets()[array.len()];
                let offsets = match first {
                    0 => array.offsets().inner().inner().clone(),
                    _ => array.offsets().iter().map(|end| end - first).collect(),
                };
                vec![offsets, array.values().slice_with_length(first as usize, (last - first) as usize)]
            }
        };
        Self { nulls: column.nulls().filter(|nulls| nulls.null_count() > 0).cloned(), buffers }
    }
}

/// Alignment of messages and their buffers, in bytes.
const ALIGNMENT: usize = 64;

/// Writes the schema message that starts a stream.
fn write_schema(schema: &arrow_schema::Schema, out: &mut Vec<u8>) {
    let mut builder = FlatBufferBuilder::new();
    let schema = IpcSchemaEncoder::new().schema_to_fb_offset(&mut builder, schema).as_union_value();
    write_metadata(builder, MessageHeader::Schema, schema, 0, out);
}

/// Like [`write_batch`], but takes raw column buffers.
fn write_rows(rows: usize, columns: &[ColumnData], out: &mut Vec<u8>) -> usize {
    let mut nodes = Vec::new();
    let mut descriptors = Vec::new();
    let mut buffers = Vec::new();
    let mut length = 0;
    for ColumnData { nulls, buffers: values } in columns {
        nodes.push(FieldNode::new(rows as i64, nulls.as_ref().map_or(0, NullBuffer::null_count) as i64));
        let validity = nulls.as_ref().map(|nulls| nulls.inner().sliced()).unwrap_or_default();
        for buffer in std::iter::once(validity).chain(values.iter().cloned()) {
            descriptors.push(arrow_ipc::Buffer::new(length as i64, buffer.len() as i64));
            length += buffer.len().next_multiple_of(ALIGNMENT);
            buffers.push(buffer);
        }
    }
    let mut builder = FlatBufferBuilder::new();
    let descriptors = builder.create_vector(&descriptors);
    let nodes = builder.create_vector(&nodes);
    let mut batch = RecordBatchBuilder::new(&mut builder);
    batch.add_length(rows as i64);
    batch.add_nodes(nodes);
    batch.add_buffers(descriptors);
    let batch = batch.finish().as_union_value();
    let metadata = write_metadata(builder, MessageHeader::RecordBatch, batch, length, out);
    for buffer in buffers {
        let end = out.len() + buffer.len().next_multiple_of(ALIGNMENT);
        out.extend_from_slice(&buffer);
        out.resize(end, 0);
    }
    metadata
}

/// Writes a message's prefix and metadata, and returns their padded length.
fn write_metadata(
    mut builder: FlatBufferBuilder<'_>,
    header_type: MessageHeader,
    content: WIPOffset<UnionWIPOffset>,
    body: usize,
    out: &mut Vec<u8>,
) -> usize {
    let mut message = MessageBuilder::new(&mut builder);
    message.add_version(MetadataVersion::V5);
    message.add_header_type(header_type);
    message.add_bodyLength(body as i64);
    message.add_header(content);
    let message = message.finish();
    builder.finish(message, None);
    let metadata = builder.finished_data();
    let length = (PREFIX_BYTES + metadata.len()).next_multiple_of(ALIGNMENT) - PREFIX_BYTES;
    out.extend([0xFF; 4]);
    out.extend((length as u32).to_le_bytes());
    out.extend_from_slice(metadata);
    out.resize(out.len() + length - metadata.len(), 0);
    PREFIX_BYTES + length
}

/// Length of the prefix before a message's metadata: the continuation marker and the metadata length.
const PREFIX_BYTES: usize = 8;

/// Deserializes a chunk written by [`encode`], or an exported stream. Fails on corrupt input, on unsupported
/// types, and unless there is exactly one batch.
pub fn decode(bytes: &[u8]) -> Result<RecordBatch, WorkError> {
    decode_shared(Bytes::copy_from_slice(bytes))
}

/// Like [`decode`], but the batch shares `bytes` instead of copying the values.
pub fn decode_shared(bytes: Bytes) -> Result<RecordBatch, WorkError> {
    let ValidatedChunk { schema, batch, body } = validate(&bytes).map_err(corrupt)?;
    let schema = with_time_zone(&fb_to_schema(schema), None);
    // Arrow requires aligned values, so copy the body if it is misaligned.
    let values = if body.as_ptr().align_offset(size_of::<i64>()) == 0 {
        let first = bytes.len() - STREAM_END.len() - body.len();
        Buffer::from(bytes.clone()).slice_with_length(first, body.len())
    } else {
        Buffer::from(body)
    };
    let mut buffers = batch.buffers().into_iter().flatten();
    let mut next = || {
        let descriptor = buffers.next().expect("the buffer count was validated");
        values.slice_with_length(descriptor.offset() as usize, descriptor.length() as usize)
    };
    let rows = batch.length() as usize;
    let columns = schema.fields().iter().zip(batch.nodes().into_iter().flatten()).map(|(field, node)| {
        let ty = column_type(field.data_type())
            .ok_or_else(|| format!("column '{}' has unsupported type {}", field.name(), field.data_type()))?;
        build_column(ty, rows, node.null_count() > 0, &mut next)
    });
    let columns = columns.collect::<Result<Vec<ArrayRef>, String>>().map_err(corrupt)?;
    let options = RecordBatchOptions::new().with_row_count(Some(rows));
    RecordBatch::try_new_with_options(Arc::new(schema), columns, &options)
        .map_err(|error| corrupt(error.to_string()))
}

/// Builds a column from the buffers of a validated batch.
fn build_column(
    ty: ColumnType,
    rows: usize,
    has_nulls: bool,
    next: &mut impl FnMut() -> Buffer,
) -> Result<ArrayRef, String> {
    let validity = next();
    let values = next();
    let nulls = has_nulls.then(|| NullBuffer::new(BooleanBuffer::new(validity, 0, rows)));
    let nulls = nulls.filter(|nulls| nulls.null_count() > 0);
    Ok(match ty {
        ColumnType::Integer => Arc::new(Int64Array::new(ScalarBuffer::new(values, 0, rows), nulls)),
        ColumnType::Float => Arc::new(Float64Array::new(ScalarBuffer::new(values, 0, rows), nulls)),
        ColumnType::Boolean => Arc::new(BooleanArray::new(BooleanBuffer::new(values, 0, rows), nulls)),
        ColumnType::Date => Arc::new(Date32Array::new(ScalarBuffer::new(values, 0, rows), nulls)),
        ColumnType::DateTime => {
            Arc::new(TimestampMillisecondArray::new(ScalarBuffer::new(values, 0, rows), nulls))
        }
        ColumnType::Text => {
            let offsets = match values.is_empty() {
                true => OffsetBuffer::new_empty(),
                false => {
                    let offsets = ScalarBuffer::<i32>::new(values, 0, rows + 1);
                    if offsets[0] < 0 || !offsets.is_sorted() {
                        return Err("string offsets are negative or out of order".into());
                    }
                    OffsetBuffer::new(offsets)
                }
            };
            Arc::new(StringArray::try_new(offsets, next(), nulls).map_err(|error| error.to_string())?)
        }
    })
}

/// The end-of-stream marker.
#[doc(hidden)]
pub const STREAM_END: [u8; 8] = [0xFF, 0xFF, 0xFF, 0xFF, 0, 0, 0, 0];

/// Returns the part of an encoded chunk that belongs in a stream of chunks with the same columns. Only the
/// first part includes the schema. The caller appends [`STREAM_END`] after the last.
#[doc(hidden)]
pub fn stream_part(chunk: &[u8], first: bool) -> Result<&[u8], WorkError> {
    validate(chunk).map_err(corrupt)?;
    let mut rest = chunk;
    next_message(&mut rest).map_err(corrupt)?;
    let part = if first { chunk } else { rest };
    part.strip_suffix(&STREAM_END).ok_or_else(|| corrupt("the end-of-stream marker is missing"))
}

fn corrupt(why: impl Into<String>) -> WorkError {
    WorkError::Corrupt { what: "a table chunk", why: why.into() }
}

/// A chunk whose buffers have all been bounds-checked.
struct ValidatedChunk<'a> {
    schema: Schema<'a>,
    batch: IpcRecordBatch<'a>,
    body: &'a [u8],
}

fn validate(bytes: &[u8]) -> Result<ValidatedChunk<'_>, String> {
    let mut rest = bytes;
    let (schema, body) = next_message(&mut rest)?;
    let schema =
        schema.header_as_schema().filter(|_| body.is_empty()).ok_or("it does not start with a schema")?;
    let layouts = check_schema(schema)?;
    let (batch, body) = next_message(&mut rest)?;
    let batch = check_batch(batch, body.len(), &layouts)?;
    if rest == STREAM_END {
        Ok(ValidatedChunk { schema, batch, body })
    } else {
        Err("it does not end after one batch".into())
    }
}

/// Splits a message and its body off the front of `rest`.
fn next_message<'a>(rest: &mut &'a [u8]) -> Result<(Message<'a>, &'a [u8]), String> {
    const TRUNCATED: &str = "it is truncated";
    let metadata = rest.split_off(..PREFIX_BYTES).ok_or(TRUNCATED)?;
    let (marker, length) = metadata.split_at(4);
    let length = length.try_into().map(u32::from_le_bytes).map_err(|_| TRUNCATED)?;
    if marker != [0xFF; 4] {
        return Err("it is not an Arrow stream".into());
    }
    if length == 0 {
        return Err("it ends too early".into());
    }
    let message = rest.split_off(..length as usize).ok_or(TRUNCATED)?;
    let message = root_as_message(message).map_err(|error| format!("a message is corrupt: {error}"))?;
    let body = usize::try_from(message.bodyLength()).map_err(|_| TRUNCATED)?;
    let body = rest.split_off(..body).ok_or(TRUNCATED)?;
    Ok((message, body))
}

/// The number of buffers of a column, and the bits per value in its fixed-width buffer.
struct BufferLayout {
    buffers: usize,
    bits: usize,
    /// The number of entries in the fixed-width buffer beyond one per row.
    extra: usize,
}

fn check_schema(schema: Schema) -> Result<Vec<BufferLayout>, String> {
    if schema.endianness() != Endianness::Little {
        return Err("it is big-endian".into());
    }
    schema.fields().ok_or("its schema has no columns")?.iter().map(layout).collect()
}

fn layout(field: Field) -> Result<BufferLayout, String> {
    let name = field.name().ok_or("a column has no name")?;
    if field.dictionary().is_some() || field.children().is_some_and(|children| !children.is_empty()) {
        return Err(format!("column '{name}' is nested"));
    }
    let fixed = |bits| Some(BufferLayout { buffers: 2, bits, extra: 0 });
    let layout = match field.type_type() {
        Type::Int => field.type_as_int().filter(|int| int.bitWidth() == 64 && int.is_signed()).and(fixed(64)),
        Type::FloatingPoint => field
            .type_as_floating_point()
            .filter(|float| float.precision() == Precision::DOUBLE)
            .and(fixed(64)),
        Type::Bool => fixed(1),
        Type::Utf8 => Some(BufferLayout { buffers: 3, bits: 32, extra: 1 }),
        Type::Date => field.type_as_date().filter(|date| date.unit() == DateUnit::DAY).and(fixed(32)),
        Type::Timestamp => field
            .type_as_timestamp()
            .filter(|time| {
                time.unit() == TimeUnit::MILLISECOND && time.timezone().is_none_or(|zone| zone == TIME_ZONE)
            })
            .and(fixed(64)),
        _ => None,
    };
    layout.ok_or_else(|| format!("column '{name}' has an unsupported type"))
}

fn check_batch<'a>(
    message: Message<'a>,
    body: usize,
    layouts: &[BufferLayout],
) -> Result<IpcRecordBatch<'a>, String> {
    if message.header_type() != MessageHeader::RecordBatch || message.version() != MetadataVersion::V5 {
        return Err("its second message is not a record batch".into());
    }
    let batch = message.header_as_record_batch().ok_or("its second message is not a record batch")?;
    if batch.compression().is_some() || batch.variadicBufferCounts().is_some_and(|counts| !counts.is_empty())
    {
        return Err("it is compressed".into());
    }
    let rows = usize::try_from(batch.length()).map_err(|_| "it has a negative number of rows")?;
    let nodes = batch.nodes().ok_or("it has no columns")?;
    let buffers = batch.buffers().ok_or("it has no buffers")?;
    if nodes.len() != layouts.len()
        || buffers.len() != layouts.iter().map(|layout| layout.buffers).sum::<usize>()
    {
        return Err("its columns do not match its schema".into());
    }
    let mut buffers = buffers.iter().map(|buffer| length_within(buffer.offset(), buffer.length(), body));
    for (node, layout) in nodes.iter().zip(layouts) {
        let validity = buffers.next().ok_or("a buffer is missing")??;
        let values = buffers.next().ok_or("a buffer is missing")??;
        if layout.buffers == 3 {
            buffers.next().ok_or("a buffer is missing")??;
        }
        let nulls = usize::try_from(node.null_count()).map_err(|_| "a column has a negative null count")?;
        let needed = |values: usize, bits: usize| values.checked_mul(bits).map(|bits| bits.div_ceil(8));
        let fits = |bytes: usize, needed: Option<usize>| needed.is_some_and(|needed| needed <= bytes);
        let counts_match = node.length() == batch.length() && nulls <= rows;
        let validity_fits = nulls == 0 || fits(validity, needed(rows, 1));
        // Arrow omits the offsets of an empty string array.
        let empty = rows == 0 && values == 0;
        let no_partial_value = values % layout.bits.div_ceil(8) == 0;
        let values_fit = empty || fits(values, needed(rows.saturating_add(layout.extra), layout.bits));
        if !(counts_match && validity_fits && no_partial_value && values_fit) {
            return Err("a column is shorter than the batch".into());
        }
    }
    Ok(batch)
}

/// Returns a buffer's length after checking its alignment and bounds.
fn length_within(offset: i64, length: i64, body: usize) -> Result<usize, &'static str> {
    const OUT_OF_BOUNDS: &str = "a buffer is out of bounds";
    const ALIGNMENT: i64 = 8;
    if offset % ALIGNMENT != 0 {
        return Err("a buffer is not aligned");
    }
    let offset = usize::try_from(offset).map_err(|_| OUT_OF_BOUNDS)?;
    let length = usize::try_from(length).map_err(|_| OUT_OF_BOUNDS)?;
    if offset.checked_add(length).is_some_and(|end| end <= body) { Ok(length) } else { Err(OUT_OF_BOUNDS) }
}

#[cfg(test)]
mod tests {
    use arrow_array::Int32Array;
    use arrow_ipc::writer::StreamWriter;
    use proptest::prelude::*;

    use super::*;
    use crate::{Limits, read_rows};

    fn table() -> RecordBatch {
        let text = "i,f,b,t,d,m\n1,0.5,true,a,2026-01-31,2026-01-31T10:00\n,,,,,\n-7,1e9,false,été,1970-01-01,1970-01-01 00:00\n";
        read_rows(text.as_bytes(), &Limits::default()).unwrap()
    }

    #[test]
    fn chunks_concatenate_into_a_stream() {
        let table = table();
        let limits = Limits::default();
        let chunks = [encode(&table.slice(0, 1)), encode(&table.slice(1, 2))];
        let parts =
            [stream_part(&chunks[0], true).unwrap(), stream_part(&chunks[1], false).unwrap(), &STREAM_END];
        let stream = parts.concat();
        let reader = arrow_ipc::reader::StreamReader::try_new(stream.as_slice(), None).unwrap();
        assert_eq!(reader.map(|batch| batch.unwrap().num_rows()).collect::<Vec<_>>(), [1, 2]);
        assert_eq!(crate::read_arrow(&stream, &limits).unwrap(), table);
        assert!(stream_part(&chunks[0][..100], false).is_err());
    }

    #[test]
    fn an_exported_stream_has_a_time_zone_and_can_be_decoded() {
        let table = table();
        let chunk = encode(&table);
        assert_eq!(stream_batch(&table), stream_part(&chunk, false).unwrap());
        let stream = [stream_header(&table.schema()), stream_batch(&table), STREAM_END.to_vec()].concat();
        let reader = arrow_ipc::reader::StreamReader::try_new(stream.as_slice(), None).unwrap();
        let zoned = DataType::Timestamp(arrow_schema::TimeUnit::Millisecond, Some("UTC".into()));
        assert_eq!(*reader.schema().field(5).data_type(), zoned);
        assert_eq!(encode(&decode(&stream).unwrap()), chunk);
        assert_eq!(encode(&crate::read_arrow(&stream, &Limits::default()).unwrap()), chunk);
    }

    #[test]
    fn chunks_round_trip() {
        let table = table();
        let bytes = encode(&table);
        assert_eq!(decode(&bytes).unwrap(), table);
        assert_eq!(decode_shared(bytes.clone().into()).unwrap(), table);
        assert_eq!(bytes, encode(&decode(&bytes).unwrap()));
        assert_eq!(decode(&encode(&table.slice(1, 1))).unwrap(), table.slice(1, 1));
        assert_eq!(decode(&encode(&table.slice(0, 0))).unwrap().num_rows(), 0);
    }

    #[test]
    fn output_matches_the_arrow_writer() {
        let table = table();
        for (first, rows) in [(0, 3), (0, 0), (1, 1), (1, 2), (2, 1)] {
            let batch = table.slice(first, rows);
            let mut writer = StreamWriter::try_new(Vec::new(), &batch.schema()).unwrap();
            writer.write(&batch).unwrap();
            writer.finish().unwrap();
            assert!(writer.get_ref() == &encode(&batch), "rows {first} to {}", first + rows);
        }
    }

    #[test]
    fn every_truncation_is_an_error() {
        let bytes = encode(&table());
        for length in 0..bytes.len() {
            assert!(decode(&bytes[..length]).is_err(), "{length} of {}", bytes.len());
        }
    }

    #[test]
    fn bit_flips_never_panic() {
        let bytes = encode(&table());
        for at in 0..bytes.len() {
            for bit in 0..8 {
                let mut bytes = bytes.clone();
                bytes[at] ^= 1 << bit;
                if let Ok(batch) = decode(&bytes) {
                    crate::to_json_rows(&batch);
                }
            }
        }
    }

    #[test]
    fn other_streams_are_rejected() {
        let stream = |array: ArrayRef, times: usize| {
            let batch = RecordBatch::try_from_iter([("a", array)]).unwrap();
            let mut out = Vec::new();
            let mut writer = StreamWriter::try_new(&mut out, &batch.schema()).unwrap();
            (0..times).for_each(|_| writer.write(&batch).unwrap());
            writer.finish().unwrap();
            drop(writer);
            out
        };
        let text = || Arc::new(StringArray::from(vec!["a"])) as ArrayRef;
        let small = Arc::new(Int32Array::from(vec![1]));
        for (bytes, message) in [
            (stream(text(), 0), "too early"),
            (stream(text(), 2), "one batch"),
            (stream(small, 1), "'a' has an unsupported type"),
            (b"not an Arrow stream".to_vec(), "not an Arrow stream"),
        ] {
            let error = decode(&bytes).unwrap_err().to_string();
            assert!(error.contains(message), "{error}");
        }
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(
            edits in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..6),
            noise in prop::collection::vec(any::<u8>(), 0..300),
        ) {
            let mut bytes = encode(&table());
            for (at, byte) in edits {
                *at.get_mut(&mut bytes) = byte;
            }
            let _ = decode(&bytes);
            prop_assert!(decode(&noise).is_err());
            prop_assert!(decode(&[&[0xFF; 4], noise.as_slice()].concat()).is_err());
        }
    }
}

//! Arrow IPC message parsing: framing, schemas and buffer locations.

use std::{
    io::{self, Read},
    ops::Range,
};

use arrow_ipc::{
    Buffer, CompressionType, DateUnit, Endianness, Field, Int, Message, Precision, RecordBatch as Rows,
    Schema, TimeUnit, Type, root_as_message,
};
use dml_core::ColumnType;
use lz4_flex::frame::FrameDecoder;
use ruzstd::decoding::StreamingDecoder;

use super::{
    ArrowBatch, ArrowEncoding, CONTINUATION_MARKER, ColumnBuffers, EXPANSION_ALLOWANCE_BYTES, IntegerType,
    MAX_BODY_BYTES, MAX_EXPANSION_RATIO, MAX_METADATA_BYTES, StringLayout, corrupt,
};
use crate::table::{
    Limits,
    error::{Location, TableError},
    records::check_names,
    value,
};

#[derive(Debug)]
pub(super) struct MessageReader<R> {
    pub(super) inner: R,
    /// The number of bytes read.
    pub(super) bytes_read: u64,
    /// True after the end-of-stream marker. In a file, the footer follows it and is not a message.
    ended: bool,
}

impl<R: Read> MessageReader<R> {
    pub(super) fn new(inner: R) -> Self {
        Self { inner, bytes_read: 0, ended: false }
    }

    pub(super) fn fill(&mut self, buffer: &mut [u8]) -> Result<(), TableError> {
        self.bytes_read += buffer.len() as u64;
        self.inner.read_exact(buffer).map_err(|error| match error.kind() == io::ErrorKind::UnexpectedEof {
            true => corrupt("it ends too early"),
            false => TableError::Io(error),
        })
    }

    /// Reads the metadata of the next message, or returns `None` at the end of the stream.
    pub(super) fn read_metadata(&mut self) -> Result<Option<Vec<u8>>, TableError> {
        let mut marker = Vec::new();
        if !self.ended {
            (&mut self.inner).take(4).read_to_end(&mut marker)?;
        }
        if marker.is_empty() {
            return Ok(None);
        }
        if marker != CONTINUATION_MARKER {
            return Err(corrupt("a message does not start with a continuation marker"));
        }
        self.read_metadata_after_marker()
    }

    /// Skips the padding after the file's magic bytes, and the first message's continuation marker.
    pub(super) fn skip_padding(&mut self) -> Result<(), TableError> {
        /// The largest alignment that files use.
        const MAX_ALIGNMENT: usize = 64;
        let mut marker = [0; 4];
        for _ in 0..MAX_ALIGNMENT / marker.len() {
            self.fill(&mut marker)?;
            match marker {
                CONTINUATION_MARKER => return Ok(()),
                [0, 0, 0, 0] => {}
                _ => break,
            }
        }
        Err(corrupt(
            "no message follows the file signature: write it as a stream (in polars, write_ipc_stream)",
        ))
    }

    pub(super) fn read_metadata_after_marker(&mut self) -> Result<Option<Vec<u8>>, TableError> {
        let mut length = [0; 4];
        self.fill(&mut length)?;
        self.read_metadata_of_length(u32::from_le_bytes(length))
    }

    pub(super) fn read_metadata_of_length(&mut self, length: u32) -> Result<Option<Vec<u8>>, TableError> {
        match length as usize {
            0 => {
                self.ended = true;
                Ok(None)
            }
            length if length > MAX_METADATA_BYTES => {
                Err(corrupt("a message's metadata is larger than 64 MiB"))
            }
            length => self.read_body(length).map(Some),
        }
    }

    /// Reads exactly `length` bytes. The length is untrusted, so only enough for a typical batch is
    /// preallocated.
    pub(super) fn read_body(&mut self, length: usize) -> Result<Vec<u8>, TableError> {
        const MAX_PREALLOCATION: usize = 16 << 20;
        let mut body = Vec::with_capacity(length.min(MAX_PREALLOCATION));
        (&mut self.inner).take(length as u64).read_to_end(&mut body)?;
        self.bytes_read += body.len() as u64;
        if body.len() == length { Ok(body) } else { Err(corrupt("it ends too early")) }
    }
}

/// Parses a message's metadata, and returns the message and the length of its body.
pub(super) fn parse(metadata: &[u8]) -> Result<(Message<'_>, usize), TableError> {
    let message = root_as_message(metadata).map_err(|_| corrupt("a message's metadata is corrupt"))?;
    match usize::try_from(message.bodyLength()) {
        Ok(length) if length <= MAX_BODY_BYTES => Ok((message, length)),
        Ok(_) => Err(corrupt(
            "a record batch is larger than 512 MiB: write smaller batches (in pyarrow, \
             write_table(table, max_chunksize=65536))",
        )),
        Err(_) => Err(corrupt("a message has a negative length")),
    }
}

pub(super) type NamedColumns = Vec<(String, ColumnType)>;

pub(super) fn columns(
    schema: Schema,
    limits: &Limits,
) -> Result<(NamedColumns, Vec<ArrowEncoding>), TableError> {
    if schema.endianness() != Endianness::Little {
        return Err(corrupt("it is big-endian: write it on a little-endian machine"));
    }
    let fields = schema.fields().filter(|fields| !fields.is_empty()).ok_or(TableError::EmptyFile)?;
    if fields.len() > limits.max_columns {
        return Err(TableError::too_many_columns(fields.len(), limits));
    }
    let mut columns = Vec::new();
    let mut encodings = Vec::new();
    for (position, field) in (1..).zip(fields) {
        let name = value::trim(field.name().unwrap_or_default()).to_owned();
        if name.len() > limits.max_name_bytes {
            return Err(TableError::NameTooLong { position, max: limits.max_name_bytes });
        }
        let (encoding, column) = field_encoding(field).ok_or_else(|| TableError::UnknownType {
            place: Location { row: None, line: None, column: Some(name.clone()) },
            found: type_name(field),
        })?;
        columns.push((name, column));
        encodings.push(encoding);
    }
    check_names(&columns.iter().map(|(name, _)| name.clone()).collect::<Vec<_>>())?;
    Ok((columns, encodings))
}

fn type_name(field: Field) -> String {
    let name = field.type_type().variant_name().unwrap_or("(unknown)");
    match field.dictionary() {
        Some(_) => format!("dictionary of {name}"),
        None => name.to_owned(),
    }
}

fn field_encoding(field: Field) -> Option<(ArrowEncoding, ColumnType)> {
    let text = match field.type_type() {
        Type::Utf8 => Some(StringLayout::Offsets32),
        Type::LargeUtf8 => Some(StringLayout::Offsets64),
        Type::Utf8View => Some(StringLayout::Views),
        _ => None,
    };
    if field.children().is_some_and(|children| !children.is_empty()) {
        return None;
    }
    if let Some(dictionary) = field.dictionary() {
        let width =
            dictionary.indexType().map_or(Some(IntegerType { bytes: 4, signed: true }), integer_type)?;
        return Some((
            ArrowEncoding::Dictionary { id: dictionary.id(), width, layout: text? },
            ColumnType::Text,
        ));
    }
    Some(match field.type_type() {
        Type::Int => (ArrowEncoding::Integer(integer_type(field.type_as_int()?)?), ColumnType::Integer),
        Type::FloatingPoint => match field.type_as_floating_point()?.precision() {
            Precision::SINGLE => (ArrowEncoding::Float32, ColumnType::Float),
            Precision::DOUBLE => (ArrowEncoding::Float64, ColumnType::Float),
            _ => return None,
        },
        Type::Bool => (ArrowEncoding::Boolean, ColumnType::Boolean),
        Type::Utf8 | Type::LargeUtf8 | Type::Utf8View => (ArrowEncoding::Text(text?), ColumnType::Text),
        Type::Date => match field.type_as_date()?.unit() {
            DateUnit::DAY => (ArrowEncoding::Date32, ColumnType::Date),
            DateUnit::MILLISECOND => (ArrowEncoding::Date64, ColumnType::Date),
            _ => return None,
        },
        Type::Timestamp => {
            // Ignore the time zone, which only affects how instants are displayed.
            let (units_per_ms, ms_per_unit) = match field.type_as_timestamp()?.unit() {
                TimeUnit::SECOND => (1, 1000),
                TimeUnit::MILLISECOND => (1, 1),
                TimeUnit::MICROSECOND => (1000, 1),
                TimeUnit::NANOSECOND => (1_000_000, 1),
                _ => return None,
            };
            (ArrowEncoding::Timestamp { units_per_ms, ms_per_unit }, ColumnType::DateTime)
        }
        _ => return None,
    })
}

fn integer_type(int: Int) -> Option<IntegerType> {
    let bytes = usize::try_from(int.bitWidth()).ok()? / 8;
    let known = matches!(int.bitWidth(), 8 | 16 | 32 | 64);
    known.then_some(IntegerType { bytes, signed: int.is_signed() })
}

/// Parses a record batch, checking that every buffer is within the body and long enough for the row count.
pub(super) fn parse_batch(
    batch: Rows,
    encodings: &[ArrowEncoding],
    body: Vec<u8>,
) -> Result<ArrowBatch, TableError> {
    const SHORT: &str = "a column is shorter than its batch";
    let rows = usize::try_from(batch.length()).map_err(|_| corrupt("it has a negative number of rows"))?;
    let nodes = batch.nodes().ok_or_else(|| corrupt("a batch has no columns"))?;
    let found = batch.buffers().ok_or_else(|| corrupt("a batch has no values"))?;
    let mut variadic = batch.variadicBufferCounts().into_iter().flatten();
    // The number of string data buffers of each column.
    let data_buffers = encodings.iter().map(|encoding| match encoding {
        ArrowEncoding::Text(StringLayout::Views) => {
            variadic.next().and_then(|count| usize::try_from(count).ok())
        }
        ArrowEncoding::Text(StringLayout::Offsets32 | StringLayout::Offsets64) => Some(1),
        ArrowEncoding::Integer(_)
        | ArrowEncoding::Float32
        | ArrowEncoding::Float64
        | ArrowEncoding::Boolean
        | ArrowEncoding::Date32
        | ArrowEncoding::Date64
        | ArrowEncoding::Timestamp { .. }
        | ArrowEncoding::Dictionary { .. } => Some(0),
    });
    let data_buffers: Option<Vec<usize>> = data_buffers.collect();
    let data_buffers = data_buffers.filter(|data_buffers| {
        let all = data_buffers.iter().try_fold(2 * encodings.len(), |sum, count| sum.checked_add(*count));
        nodes.len() == encodings.len() && all == Some(found.len())
    });
    let data_buffers = data_buffers.ok_or_else(|| corrupt("a batch's columns do not match the schema"))?;
    let range = |buffer: &Buffer| {
        let start = usize::try_from(buffer.offset()).ok()?;
        let end = start.checked_add(usize::try_from(buffer.length()).ok()?)?;
        (end <= body.len()).then_some(start..end)
    };
    let ranges: Option<Vec<_>> = found.iter().map(range).collect();
    let ranges = ranges.ok_or_else(|| corrupt("a buffer is out of bounds"))?;
    let (body, ranges) = match batch.compression() {
        Some(compression) => decompress(&body, &ranges, compression.codec())?,
        None => (body, ranges),
    };
    let mut ranges = ranges.into_iter();
    let mut next = || ranges.next().ok_or_else(|| corrupt("a buffer is out of bounds"));
    let mut columns = Vec::with_capacity(encodings.len());
    for ((node, encoding), data_buffers) in nodes.iter().zip(encodings).zip(data_buffers) {
        let validity = next()?;
        let values = next()?;
        let data = (0..data_buffers).map(|_| next()).collect::<Result<_, _>>()?;
        let (bits, extra) = match encoding {
            ArrowEncoding::Boolean => (1, 0),
            ArrowEncoding::Integer(width) | ArrowEncoding::Dictionary { width, .. } => (8 * width.bytes, 0),
            ArrowEncoding::Float32 | ArrowEncoding::Date32 => (32, 0),
            ArrowEncoding::Float64 | ArrowEncoding::Date64 | ArrowEncoding::Timestamp { .. } => (64, 0),
            ArrowEncoding::Text(StringLayout::Offsets32) => (32, 1),
            ArrowEncoding::Text(StringLayout::Offsets64) => (64, 1),
            ArrowEncoding::Text(StringLayout::Views) => (128, 0),
        };
        // Arrow omits the offsets of an empty string array.
        let count = if rows == 0 { 0 } else { rows.saturating_add(extra) };
        let has_capacity = |range: &Range<usize>, count: usize, bits: usize| {
            count.checked_mul(bits).is_some_and(|bits| bits.div_ceil(8) <= range.len())
        };
        let all_valid = validity.is_empty() && node.null_count() == 0;
        let fits = node.length() == batch.length()
            && has_capacity(&values, count, bits)
            && (all_valid || has_capacity(&validity, rows, 1));
        if !fits {
            return Err(corrupt(SHORT));
        }
        columns.push(ColumnBuffers { validity: if all_valid { 0..0 } else { validity }, values, data });
    }
    Ok(ArrowBatch { body, columns, rows, taken: 0 })
}

/// Decompresses each buffer of a body. A buffer starts with its uncompressed length, or -1 if it is not
/// compressed.
fn decompress(
    body: &[u8],
    ranges: &[Range<usize>],
    codec: CompressionType,
) -> Result<(Vec<u8>, Vec<Range<usize>>), TableError> {
    let max_bytes = (body.len() as u64)
        .saturating_mul(MAX_EXPANSION_RATIO)
        .max(EXPANSION_ALLOWANCE_BYTES)
        .min(MAX_BODY_BYTES as u64);
    let mut out = Vec::new();
    let mut found = Vec::with_capacity(ranges.len());
    for range in ranges {
        let start = out.len();
        if !range.is_empty() {
            let (length, mut bytes) = body[range.clone()]
                .split_first_chunk()
                .map(|(length, bytes)| (i64::from_le_bytes(*length), bytes))
                .ok_or_else(|| corrupt("a compressed column is truncated"))?;
            let plain = length == -1;
            let length = if plain { bytes.len() as u64 } else { length.try_into().unwrap_or(u64::MAX) };
            if length > max_bytes - start as u64 {
                return Err(corrupt("a batch decompresses to more than 512 MiB or 200 times its size"));
            }
            let read = match codec {
                _ if plain => bytes.read_to_end(&mut out),
                CompressionType::LZ4_FRAME => FrameDecoder::new(bytes).take(length).read_to_end(&mut out),
                CompressionType::ZSTD => StreamingDecoder::new(bytes)
                    .map_err(io::Error::other)
                    .and_then(|decoder| decoder.take(length).read_to_end(&mut out)),
                _ => return Err(corrupt("it uses an unknown compression codec")),
            };
            if read.is_err() || (out.len() - start) as u64 != length {
                return Err(corrupt("a compressed column is corrupt"));
            }
        }
        found.push(start..out.len());
    }
    Ok((out, found))
}

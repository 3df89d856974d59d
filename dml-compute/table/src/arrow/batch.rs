//! Bounds checks on a record batch's buffers, and decoding of its arrays by `arrow-ipc`.

use std::{collections::HashMap, ops::Range, sync::Arc};

use arrow_array::{ArrayRef, NullArray, new_empty_array};
use arrow_buffer::{BooleanBuffer, Buffer, NullBuffer};
use arrow_ipc::{FieldNode, MetadataVersion, RecordBatch, RecordBatchArgs, reader::read_record_batch};
use arrow_schema::{DataType, Field, Schema};
use flatbuffers::FlatBufferBuilder;

use super::{
    body::{ALIGNMENT, Body},
    corrupt,
    schema::BufferCount,
};
use crate::error::TableError;

const SHORT: &str = "a column is shorter than its batch";
const OUT_OF_BOUNDS: &str = "a value is out of bounds";

/// The decompressed buffers of a record batch or dictionary.
#[derive(Debug)]
pub(super) struct Batch {
    pub(super) rows: usize,
    body: Body,
    nodes: Vec<Node>,
    /// The range of each buffer within the body. It is empty if its node is not read.
    buffers: Vec<Range<usize>>,
}

/// One array of a batch.
#[derive(Debug)]
struct Node {
    length: usize,
    has_nulls: bool,
    /// The positions in [`Batch::buffers`], starting with the validity bitmap.
    buffers: Range<usize>,
}

impl Batch {
    /// Locates the buffers of the nodes for which `is_read` is true, and decompresses them. Before that,
    /// `check_size` receives their total size.
    pub(super) fn new(
        header: RecordBatch,
        body: Body,
        layout: &[BufferCount],
        is_read: &[bool],
        check_size: impl FnOnce(usize) -> Result<(), TableError>,
    ) -> Result<Self, TableError> {
        let rows = header.length().try_into().map_err(|_| corrupt("it has a negative number of rows"))?;
        let nodes =
            nodes(header, layout).ok_or_else(|| corrupt("a batch's columns do not match the schema"))?;
        let range = |buffer: &arrow_ipc::Buffer| {
            let start = usize::try_from(buffer.offset()).ok()?;
            let end = start.checked_add(usize::try_from(buffer.length()).ok()?)?;
            (end <= body.len()).then_some(start..end)
        };
        let buffers: Option<Vec<_>> = header.buffers().into_iter().flatten().map(range).collect();
        let mut buffers = buffers.ok_or_else(|| corrupt("a buffer is out of bounds"))?;
        for (node, _) in nodes.iter().zip(is_read).filter(|(_, is_read)| !**is_read) {
            buffers[node.buffers.clone()].fill(0..0);
        }
        let body = if let Some(compression) = header.compression() {
            let total = body.decompressed_bytes(&buffers)?;
            check_size(total)?;
            body.decompress(&mut buffers, compression.codec(), total)?
        } else {
            check_size(buffers.iter().map(Range::len).fold(0, usize::saturating_add))?;
            body
        };
        Ok(Self { rows, body, nodes, buffers })
    }

    pub(super) fn is_spooled(&self) -> bool {
        matches!(self.body, Body::Spooled { .. })
    }

    pub(super) fn node_length(&self, node: usize) -> usize {
        self.nodes[node].length
    }

    /// Returns the total size of a node's buffers.
    pub(super) fn node_bytes(&self, node: usize) -> usize {
        self.node_buffers(node).iter().map(Range::len).fold(0, usize::saturating_add)
    }

    fn node_buffers(&self, node: usize) -> &[Range<usize>] {
        &self.buffers[self.nodes[node].buffers.clone()]
    }

    /// Returns the validity of some rows of a node, or `None` if the node has no missing values.
    pub(super) fn nulls(&self, node: usize, rows: &Range<usize>) -> Result<Option<NullBuffer>, TableError> {
        match self.node_buffers(node).first() {
            Some(validity) if self.nodes[node].has_nulls => Ok(Some(self.bits(validity, rows)?.into())),
            _ => Ok(None),
        }
    }

    /// Returns the size of the byte strings in some rows of a node, unless they are stored as views.
    pub(super) fn string_bytes(
        &self,
        node: usize,
        data_type: &DataType,
        rows: &Range<usize>,
    ) -> Result<usize, TableError> {
        if let DataType::FixedSizeBinary(width) = data_type {
            return Ok(rows.len().saturating_mul(*width as usize));
        }
        offset_width(data_type).map_or(Ok(0), |width| Ok(self.string_range(node, width, rows)?.len()))
    }

    /// Decodes some rows of a node, ignoring their validity. String views need all of the node's data buffers
    /// for any rows.
    pub(super) fn decode(
        &self,
        node: usize,
        data_type: &DataType,
        rows: &Range<usize>,
    ) -> Result<ArrayRef, TableError> {
        // Arrow omits the offsets of an empty string array.
        if rows.is_empty() {
            return Ok(new_empty_array(data_type));
        }
        let [_, values, data @ ..] = self.node_buffers(node) else {
            return Ok(Arc::new(NullArray::new(rows.len())));
        };
        if *data_type == DataType::Boolean {
            let bits = self.bits(values, rows)?.sliced();
            return decode_array(data_type, rows.len(), &bits, std::slice::from_ref(&(0..bits.len())));
        }
        let mut ranges = vec![match offset_width(data_type) {
            Some(width) => elements(values, width, &(rows.start..rows.end.saturating_add(1)))?,
            None => elements(values, value_width(data_type), rows)?,
        }];
        ranges.extend_from_slice(data);
        if let Body::Memory(body) = &self.body {
            return decode_array(data_type, rows.len(), body, &ranges);
        }
        // Copy only the strings of these rows from the temporary file.
        let mut rebase = None;
        if let Some(width) = offset_width(data_type) {
            let strings = self.string_range(node, width, rows)?;
            rebase = Some((width, strings.start));
            ranges[1] = elements(&ranges[1], 1, &strings)?;
        }
        let mut body = Vec::with_capacity(ranges.iter().map(|range| range.len() + ALIGNMENT).sum());
        for range in &mut ranges {
            body.resize(body.len().next_multiple_of(ALIGNMENT), 0);
            let start = body.len();
            self.body.reader(range.clone())?.read_to_end(&mut body)?;
            *range = start..body.len();
        }
        if let Some((width, first)) = rebase {
            for offset in body[ranges[0].clone()].chunks_exact_mut(width) {
                let rebased =
                    read_offset(offset)?.checked_sub(first).ok_or_else(|| corrupt(OUT_OF_BOUNDS))?;
                offset.copy_from_slice(&(rebased as u64).to_le_bytes()[..width]);
            }
        }
        decode_array(data_type, rows.len(), &body.into(), &ranges)
    }

    fn bits(&self, buffer: &Range<usize>, rows: &Range<usize>) -> Result<BooleanBuffer, TableError> {
        let bytes = self.body.read(elements(buffer, 1, &(rows.start / 8..rows.end.div_ceil(8)))?)?;
        Ok(BooleanBuffer::new(bytes, rows.start % 8, rows.len()))
    }

    /// Returns the range that some rows occupy in the data buffer of a string node.
    fn string_range(
        &self,
        node: usize,
        width: usize,
        rows: &Range<usize>,
    ) -> Result<Range<usize>, TableError> {
        let offset = |row: usize| {
            let range = elements(&self.node_buffers(node)[1], width, &(row..row.saturating_add(1)))?;
            read_offset(&self.body.read(range)?)
        };
        let range = offset(rows.start)?..offset(rows.end)?;
        if range.start <= range.end { Ok(range) } else { Err(corrupt(OUT_OF_BOUNDS)) }
    }
}

/// Assigns a batch's buffers to its nodes, or returns `None` if their numbers do not match the layout.
fn nodes(header: RecordBatch, layout: &[BufferCount]) -> Option<Vec<Node>> {
    let declared = header.nodes().filter(|nodes| nodes.len() == layout.len())?;
    let mut data_buffers = header.variadicBufferCounts().into_iter().flatten();
    let mut nodes = Vec::with_capacity(layout.len());
    let mut end = 0_usize;
    for (node, count) in declared.iter().zip(layout) {
        let start = end;
        end = start.checked_add(match count {
            BufferCount::Fixed(count) => *count,
            BufferCount::Variadic => usize::try_from(data_buffers.next()?).ok()?.checked_add(2)?,
        })?;
        let length = node.length().try_into().ok()?;
        nodes.push(Node { length, has_nulls: node.null_count() != 0, buffers: start..end });
    }
    (end == header.buffers().map_or(0, |buffers| buffers.len())).then_some(nodes)
}

/// Returns the range of some elements of a buffer, after checking that the buffer has them.
fn elements(buffer: &Range<usize>, width: usize, wanted: &Range<usize>) -> Result<Range<usize>, TableError> {
    match wanted.end.checked_mul(width) {
        Some(end) if end <= buffer.len() => Ok(buffer.start + wanted.start * width..buffer.start + end),
        _ => Err(corrupt(SHORT)),
    }
}

/// Returns the size of an offset, if the type has offsets.
fn offset_width(data_type: &DataType) -> Option<usize> {
    let widths = [(DataType::Binary, size_of::<i32>()), (DataType::LargeBinary, size_of::<i64>())];
    widths.into_iter().find_map(|(ty, width)| (ty == *data_type).then_some(width))
}

/// Returns the size of a fixed-width value or of a string view.
fn value_width(data_type: &DataType) -> usize {
    if let DataType::FixedSizeBinary(width) = data_type {
        return *width as usize;
    }
    data_type.primitive_width().unwrap_or(size_of::<u128>())
}

/// Parses an offset of four or eight bytes.
fn read_offset(bytes: &[u8]) -> Result<usize, TableError> {
    let offset = match bytes.try_into() {
        Ok(bytes) => i32::from_le_bytes(bytes).into(),
        Err(_) => i64::from_le_bytes(bytes.try_into().map_err(|_| corrupt(SHORT))?),
    };
    offset.try_into().map_err(|_| corrupt(OUT_OF_BOUNDS))
}

/// Passes one array to `arrow-ipc` as a batch of its own, without a validity bitmap.
fn decode_array(
    data_type: &DataType,
    rows: usize,
    body: &Buffer,
    buffers: &[Range<usize>],
) -> Result<ArrayRef, TableError> {
    let descriptor = |range: &Range<usize>| arrow_ipc::Buffer::new(range.start as i64, range.len() as i64);
    let validity = 0..0;
    let descriptors: Vec<_> = std::iter::once(&validity).chain(buffers).map(descriptor).collect();
    let data_buffers = [buffers.len() as i64 - 1];
    let mut builder = FlatBufferBuilder::new();
    let arguments = RecordBatchArgs {
        length: rows as i64,
        nodes: Some(builder.create_vector(&[FieldNode::new(rows as i64, 0)])),
        buffers: Some(builder.create_vector(&descriptors)),
        compression: None,
        variadicBufferCounts: (*data_type == DataType::BinaryView)
            .then(|| builder.create_vector(&data_buffers)),
    };
    let header = RecordBatch::create(&mut builder, &arguments);
    builder.finish_minimal(header);
    let header =
        flatbuffers::root::<RecordBatch>(builder.finished_data()).expect("the header was just built");
    let schema = Arc::new(Schema::new([Arc::new(Field::new("", data_type.clone(), true))]));
    let batch = read_record_batch(body, header, schema, &HashMap::new(), None, &MetadataVersion::V5);
    Ok(batch.map_err(|error| corrupt(format!("a column is corrupt ({error})")))?.column(0).clone())
}

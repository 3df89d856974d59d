//! Decoding of an Arrow table's batches into flat arrays, with dictionaries and runs resolved.

use std::{collections::BTreeMap, io::Read, ops::Range};

use arrow_array::{ArrayRef, UInt64Array, new_empty_array, new_null_array};
use arrow_buffer::{NullBuffer, ScalarBuffer};
use arrow_ipc::DictionaryBatch;
use arrow_schema::DataType;
use arrow_select::{concat::concat, take::take};
use dml_memory_limit::meter::{Purpose, require};

use super::{
    batch::Batch,
    body::Body,
    corrupt,
    message::{Header, MessageReader, parse_footer, parse_message},
    schema::{self, BufferCount, ColumnLayout, Encoding, Layout},
};
use crate::{
    Limits,
    columnar::{BatchSource, SourceArray, SourceSchema, batch_rows, check_expansion, integers, with_views},
    error::TableError,
    storage::expansion::ExpansionLimit,
};

/// Maximum size of all dictionaries together, and of the arrays of a batch that must be decoded whole.
const MAX_DECODED_BYTES: usize = 512 << 20;

/// Target size of the strings that are read from a spooled batch at once.
const TARGET_STRING_BYTES: usize = 16 << 20;

/// Size of a string view.
const VIEW_BYTES: usize = 16;

const SHORT: &str = "a column is shorter than its batch";

/// A decoder for an Arrow file or stream.
#[derive(Debug)]
pub(super) struct ArrowDecoder<R> {
    messages: MessageReader<R>,
    layout: Layout,
    expansion: ExpansionLimit,
    /// The columns being read.
    columns: Vec<ColumnLayout>,
    /// True for each node that those columns need.
    is_read: Vec<bool>,
    /// The dictionaries that those columns use.
    dictionaries: BTreeMap<i64, Dictionary>,
    current: Option<CurrentBatch>,
    declared_rows: u64,
    /// The size of all buffers that were decompressed or decoded.
    buffer_bytes: u64,
}

#[derive(Debug)]
struct Dictionary {
    data_type: DataType,
    entries: SourceArray,
    bytes: usize,
}

/// A record batch, of which `taken` rows have been returned.
#[derive(Debug)]
struct CurrentBatch {
    batch: Batch,
    columns: Vec<Decoded>,
    taken: usize,
}

/// The part of a column that is decoded once per batch.
#[derive(Debug)]
enum Decoded {
    /// Nothing. Rows are read from the temporary file as they are needed.
    Deferred,
    /// The values or dictionary keys of all rows.
    Whole(ArrayRef),
    Runs {
        ends: ScalarBuffer<i64>,
        values: SourceArray,
    },
}

impl<R: Read> ArrowDecoder<R> {
    /// Reads the schema.
    pub(super) fn open(
        source: R,
        limits: &Limits,
        expansion: ExpansionLimit,
    ) -> Result<(Self, SourceSchema), TableError> {
        let (messages, header) = MessageReader::open(source)?;
        let (declared, version) = match &header {
            Header::Message(metadata) => {
                let message = parse_message(metadata)?;
                (message.header_as_schema().filter(|_| message.bodyLength() == 0), message.version())
            }
            Header::Footer(bytes) => {
                let footer = parse_footer(bytes)?;
                (footer.schema(), footer.version())
            }
        };
        let declared = declared.ok_or_else(|| corrupt("it does not start with a schema"))?;
        schema::check_endianness(declared)?;
        let (mut schema, layout) = schema::parse(declared, version, limits)?;
        schema.resembles_export &= matches!(header, Header::Message(_));
        let decoder = Self {
            messages,
            layout,
            expansion,
            columns: Vec::new(),
            is_read: Vec::new(),
            dictionaries: BTreeMap::new(),
            current: None,
            declared_rows: 0,
            buffer_bytes: 0,
        };
        Ok((decoder, schema))
    }

    /// Returns the next record batch, storing any dictionaries that precede it.
    fn read_batch(&mut self) -> Result<Option<Batch>, TableError> {
        while let Some(metadata) = self.messages.next_metadata()? {
            let message = parse_message(&metadata)?;
            let body = self.messages.read_body(message)?;
            if let Some(header) = message.header_as_dictionary_batch() {
                self.update_dictionary(header, body)?;
                continue;
            }
            let header = message.header_as_record_batch();
            let header = header.ok_or_else(|| corrupt("it has a message that is not a record batch"))?;
            let charge = |bytes| charge(&mut self.buffer_bytes, bytes, self.expansion, &self.messages);
            return Batch::new(header, body, &self.layout.nodes, &self.is_read, charge).map(Some);
        }
        Ok(None)
    }

    /// Replaces or extends a dictionary, unless no column that is read uses it.
    fn update_dictionary(&mut self, header: DictionaryBatch, body: Body) -> Result<(), TableError> {
        let all_bytes: usize = self.dictionaries.values().map(|dictionary| dictionary.bytes).sum();
        let Some(dictionary) = self.dictionaries.get_mut(&header.id()) else { return Ok(()) };
        let kept_bytes = if header.isDelta() { dictionary.bytes } else { 0 };
        let available = MAX_DECODED_BYTES - (all_bytes - dictionary.bytes) - kept_bytes;
        let data = header.data().ok_or_else(|| corrupt("a dictionary has no data"))?;
        let entries = usize::try_from(data.length()).unwrap_or(usize::MAX);
        // The entries keep the whole body in memory.
        let body_bytes = body.len();
        let mut new_bytes = 0;
        let check_size = |bytes: usize| {
            new_bytes = bytes.max(body_bytes).saturating_add(entries.saturating_mul(VIEW_BYTES));
            if new_bytes > available {
                let why = "the Arrow file's dictionaries are larger than 512 MiB: write the columns as plain values";
                return Err(TableError::TooLarge { why: why.into() });
            }
            require(Purpose::Metadata, (all_bytes + kept_bytes + new_bytes) as u64)?;
            // A delta copies the existing entries, so many small ones are limited like one large one.
            charge(&mut self.buffer_bytes, kept_bytes + new_bytes, self.expansion, &self.messages)
        };
        let batch = Batch::new(data, body, &[buffer_count(&dictionary.data_type)], &[true], check_size)?;
        let rows = 0..batch.rows;
        let values = with_views(batch.decode(0, &dictionary.data_type, &rows)?);
        let added = SourceArray { values, nulls: batch.nulls(0, &rows)? };
        dictionary.entries = if header.isDelta() { appended(&dictionary.entries, &added)? } else { added };
        dictionary.bytes = kept_bytes + new_bytes;
        Ok(())
    }

    /// Returns some rows of a column.
    fn read_rows(
        &self,
        batch: &Batch,
        column: &ColumnLayout,
        decoded: &Decoded,
        rows: &Range<usize>,
    ) -> Result<SourceArray, TableError> {
        let mut nulls = batch.nulls(column.node, rows)?;
        for parent in &column.parents {
            nulls = NullBuffer::union(nulls.as_ref(), batch.nulls(*parent, rows)?.as_ref());
        }
        let stored = match decoded {
            Decoded::Deferred => batch.decode(column.node, stored_type(column), rows)?,
            Decoded::Whole(array) => array.slice(rows.start, rows.len()),
            Decoded::Runs { ends, values } => {
                let first = ends.partition_point(|end| *end <= rows.start as i64);
                let mut run = first;
                let positions = rows.clone().map(|row| {
                    run += usize::from(ends[run] == row as i64);
                    (run - first) as i64
                });
                let positions: Vec<i64> = positions.collect();
                let runs = values.slice(first, run + 1 - first);
                return gather(&SourceArray { values: with_views(runs.values), ..runs }, &positions, nulls);
            }
        };
        match &column.encoding {
            Encoding::Dictionary { id, .. } => {
                gather(&self.dictionaries[id].entries, &integers(&stored), nulls)
            }
            Encoding::Plain | Encoding::Runs { .. } => Ok(SourceArray { values: with_views(stored), nulls }),
        }
    }

    /// Returns the rows to read next, which are fewer than usual if their strings are long.
    fn next_rows(&self, current: &CurrentBatch) -> Result<Range<usize>, TableError> {
        let mut count = batch_rows(self.columns.len()).min(current.batch.rows - current.taken);
        loop {
            let rows = current.taken..current.taken + count;
            let mut bytes = 0_usize;
            for (column, decoded) in self.columns.iter().zip(&current.columns) {
                if matches!(decoded, Decoded::Deferred) {
                    bytes = bytes.saturating_add(current.batch.string_bytes(
                        column.node,
                        stored_type(column),
                        &rows,
                    )?);
                }
            }
            match count {
                1 if bytes > MAX_DECODED_BYTES => return Err(batch_too_large()),
                2.. if bytes > TARGET_STRING_BYTES => count /= 2,
                _ => return Ok(rows),
            }
        }
    }
}

impl<R: Read> BatchSource for ArrowDecoder<R> {
    const NAME: &'static str = "the Arrow file";

    fn corrupt(why: String) -> TableError {
        corrupt(why)
    }

    fn enable_rewind(&mut self) -> Result<(), TableError> {
        self.messages.spool()
    }

    fn start(&mut self, columns: &[usize]) -> Result<(), TableError> {
        self.messages.rewind()?;
        self.columns = columns.iter().filter_map(|position| self.layout.columns[*position].clone()).collect();
        self.is_read = vec![false; self.layout.nodes.len()];
        self.dictionaries.clear();
        self.current = None;
        self.declared_rows = 0;
        self.buffer_bytes = 0;
        for column in &self.columns {
            column.parents.iter().chain([&column.node]).for_each(|node| self.is_read[*node] = true);
            match column.encoding {
                Encoding::Plain => {}
                Encoding::Runs { .. } => self.is_read[column.node + 1..=column.node + 2].fill(true),
                Encoding::Dictionary { id, .. } => {
                    // A column that has only missing values needs no dictionary, so each starts empty.
                    let entries = SourceArray::new(with_views(new_empty_array(&column.values)));
                    let empty = Dictionary { data_type: column.values.clone(), entries, bytes: 0 };
                    if self.dictionaries.entry(id).or_insert(empty).data_type != column.values {
                        return Err(corrupt("columns of different types share a dictionary"));
                    }
                }
            }
        }
        Ok(())
    }

    fn next_batch(&mut self) -> Result<Option<Vec<SourceArray>>, TableError> {
        let mut current = loop {
            if let Some(current) = self.current.take().filter(|current| current.taken < current.batch.rows) {
                break current;
            }
            let Some(batch) = self.read_batch()? else { return Ok(None) };
            self.declared_rows = self.declared_rows.saturating_add(batch.rows as u64);
            self.current =
                Some(CurrentBatch { columns: decode_columns(&batch, &self.columns)?, batch, taken: 0 });
        };
        let rows = self.next_rows(&current)?;
        let columns = self.columns.iter().zip(&current.columns);
        let arrays = columns.map(|(column, decoded)| self.read_rows(&current.batch, column, decoded, &rows));
        let arrays = arrays.collect::<Result<_, _>>()?;
        current.taken = rows.end;
        self.current = Some(current);
        Ok(Some(arrays))
    }

    fn stored_bytes(&self) -> u64 {
        self.messages.stored_bytes()
    }

    fn declared_rows(&self) -> u64 {
        self.declared_rows
    }
}

/// Adds `bytes` to `total`, and checks it against the expansion limit.
fn charge<R: Read>(
    total: &mut u64,
    bytes: usize,
    limit: ExpansionLimit,
    messages: &MessageReader<R>,
) -> Result<(), TableError> {
    *total = total.saturating_add(bytes as u64);
    check_expansion(limit, ArrowDecoder::<R>::NAME, messages.stored_bytes(), *total)
}

fn decode_columns(batch: &Batch, columns: &[ColumnLayout]) -> Result<Vec<Decoded>, TableError> {
    // Buffers may overlap, and misaligned ones are copied, so count them even if the body is in memory.
    let mut available = MAX_DECODED_BYTES;
    let mut decode_whole = |node: usize, data_type: &DataType| {
        available = available.checked_sub(batch.node_bytes(node)).ok_or_else(batch_too_large)?;
        require(Purpose::Computation, (MAX_DECODED_BYTES - available) as u64)?;
        batch.decode(node, data_type, &(0..batch.node_length(node)))
    };
    let mut decoded = Vec::with_capacity(columns.len());
    for column in columns {
        if column.parents.iter().chain([&column.node]).any(|node| batch.node_length(*node) != batch.rows) {
            return Err(corrupt(SHORT));
        }
        decoded.push(if let Encoding::Runs { ends } = &column.encoding {
            let values_node = column.node + 2;
            let ends = integers(&decode_whole(column.node + 1, ends)?);
            let values = decode_whole(values_node, &column.values)?;
            let is_increasing = [0].iter().chain(&ends).is_sorted_by(|previous, end| previous < end);
            let covered = ends.last().map_or(0, |end| *end as usize);
            if !is_increasing || covered < batch.rows || values.len() < ends.len() {
                return Err(corrupt("the runs of a column do not match its rows"));
            }
            let nulls = batch.nulls(values_node, &(0..values.len()))?;
            Decoded::Runs { ends, values: SourceArray { values, nulls } }
        } else if batch.is_spooled() && *stored_type(column) != DataType::BinaryView {
            Decoded::Deferred
        } else {
            Decoded::Whole(decode_whole(column.node, stored_type(column))?)
        });
    }
    Ok(decoded)
}

/// Returns the type of the array that a record batch holds for a column without runs.
fn stored_type(column: &ColumnLayout) -> &DataType {
    if let Encoding::Dictionary { keys, .. } = &column.encoding { keys } else { &column.values }
}

fn buffer_count(data_type: &DataType) -> BufferCount {
    if *data_type == DataType::BinaryView {
        BufferCount::Variadic
    } else if matches!(data_type, DataType::Binary | DataType::LargeBinary) {
        BufferCount::Fixed(3)
    } else {
        BufferCount::Fixed(if data_type.is_null() { 0 } else { 2 })
    }
}

/// Returns the entry at each position. The position of a row that is missing in `nulls` is ignored.
fn gather(
    entries: &SourceArray,
    positions: &[i64],
    nulls: Option<NullBuffer>,
) -> Result<SourceArray, TableError> {
    let mut indices = vec![0; positions.len()];
    for (row, position) in positions.iter().enumerate() {
        if nulls.as_ref().is_none_or(|nulls| nulls.is_valid(row)) {
            let index = u64::try_from(*position).ok().filter(|index| *index < entries.values.len() as u64);
            indices[row] =
                index.ok_or_else(|| corrupt("a dictionary is missing, or an index is out of range"))?;
        }
    }
    if entries.values.is_empty() {
        return Ok(SourceArray {
            values: new_null_array(entries.values.data_type(), positions.len()),
            nulls,
        });
    }
    let entry_nulls: Option<NullBuffer> = entries
        .nulls
        .as_ref()
        .map(|nulls| indices.iter().map(|index| nulls.is_valid(*index as usize)).collect());
    let values = take(&entries.values, &UInt64Array::from(indices), None);
    let values = values.map_err(|error| corrupt(error.to_string()))?;
    Ok(SourceArray { values, nulls: NullBuffer::union(nulls.as_ref(), entry_nulls.as_ref()) })
}

fn appended(first: &SourceArray, second: &SourceArray) -> Result<SourceArray, TableError> {
    let values = concat(&[&first.values, &second.values]).map_err(|error| corrupt(error.to_string()))?;
    let validity =
        [first, second].into_iter().flat_map(|part| (0..part.values.len()).map(|row| part.is_valid(row)));
    let has_nulls = first.nulls.is_some() || second.nulls.is_some();
    Ok(SourceArray { values, nulls: has_nulls.then(|| validity.collect()) })
}

fn batch_too_large() -> TableError {
    let why = "a batch of the Arrow file needs more than 512 MiB of memory: write smaller batches (in pyarrow, \
               write_table(table, max_chunksize=65536))";
    TableError::TooLarge { why: why.into() }
}

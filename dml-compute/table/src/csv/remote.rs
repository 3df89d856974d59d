//! The interface through which other machines parse some of a table's blocks.
//!
//! A request is a line of JSON with the instructions, followed by the block's text. A response is a line of JSON with the
//! findings, followed by its values as a chunk. No error is sent: a block that fails is parsed again by the reader itself.

use std::ops::Range;

use arrow_array::{ArrayRef, RecordBatch};
use bytes::Bytes;
use dml_core::ColumnType;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::chunks::batch;
use crate::{decode_shared, encode, schema_of};

/// The alignment at which Arrow can use the values of a response without a copy.
const ALIGNMENT: usize = 8;

/// Consecutive blocks of records. Each must be either parsed or accepted, in order, and the table is the same either way.
pub trait BlockBatch {
    /// Returns the text of each block.
    fn texts(&self) -> Vec<&[u8]>;

    /// Returns the bytes that precede a block's text in a request for [`parse_block`](crate::parse_block).
    fn instructions(&self) -> Vec<u8>;

    /// Parses some blocks on this machine.
    fn parse(&mut self, blocks: Range<usize>);

    /// Takes the response for a block. Returns false, changing nothing, if the block must still be parsed.
    fn accept(&mut self, block: usize, response: Bytes) -> bool;
}

/// Parses all blocks of a batch on this machine.
pub fn parse_locally(batch: &mut dyn BlockBatch) {
    batch.parse(0..batch.texts().len());
}

/// The instructions of a request.
#[derive(Serialize, Deserialize)]
pub(crate) enum BlockTask<S, D> {
    /// Observe the values for type inference, and parse them in the types so far.
    Scan(S),
    /// Decode the rows by a model's signature.
    Decode(D),
}

pub(crate) fn json_line(value: &impl Serialize) -> Vec<u8> {
    let mut line = serde_json::to_vec(value).expect("instructions and findings are plain data");
    line.resize((line.len() + 1).next_multiple_of(ALIGNMENT) - 1, b' ');
    line.push(b'\n');
    line
}

/// Returns the value on the first line of a message, and the bytes after that line.
pub(crate) fn split_message<T: DeserializeOwned>(message: &[u8]) -> Option<(T, &[u8])> {
    let (line, rest) = message.split_at(memchr::memchr(b'\n', message)? + 1);
    Some((serde_json::from_slice(line).ok()?, rest))
}

pub(crate) fn encode_response(findings: &impl Serialize, columns: Vec<(ColumnType, ArrayRef)>) -> Vec<u8> {
    let rows = columns.first().map_or(0, |(_, array)| array.len());
    let (types, arrays): (Vec<_>, Vec<_>) =
        columns.into_iter().map(|(r#type, array)| ((String::new(), r#type), array)).unzip();
    [json_line(findings), encode(&batch(&schema_of(&types), arrays, rows))].concat()
}

/// Returns the findings and the values of a response, if its columns have the expected types.
pub(crate) fn decode_response<T: DeserializeOwned>(
    response: &Bytes,
    types: impl Iterator<Item = ColumnType>,
) -> Option<(T, RecordBatch)> {
    let (findings, chunk) = split_message(response)?;
    let values = decode_shared(response.slice_ref(chunk)).ok()?;
    let expected = schema_of(&Vec::from_iter(types.map(|r#type| (String::new(), r#type))));
    (values.schema() == expected).then_some((findings, values))
}

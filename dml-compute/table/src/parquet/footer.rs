//! Reading of a Parquet file's footer.
//!
//! The `parquet` crate builds the schema recursively and preallocates the declared number of children, so a
//! corrupt schema could abort the process. Its shape is checked first. See "Thrift Compact Protocol".

use std::io::{Read, Seek, SeekFrom};

use dml_memory_limit::meter::{Purpose, require};
use parquet::file::metadata::{
    ParquetMetaData, ParquetMetaDataOptions, ParquetMetaDataReader, ParquetStatisticsPolicy,
};

use super::{catch_panic, corrupt};
use crate::error::TableError;

/// Maximum size of the footer.
const MAX_FOOTER_BYTES: u64 = 1 << 30;

/// The memory of a parsed footer, as a multiple of its size.
const PARSED_FOOTER_FACTOR: u64 = 8;

/// Maximum nesting depth of the schema, and of Thrift values.
const MAX_DEPTH: usize = 64;

/// Maximum total size of the columns' paths. Each column has a copy of the names of all enclosing groups.
const MAX_PATH_BYTES: usize = 128 << 20;

// Thrift type identifiers.
const I32: u8 = 5;
const BINARY: u8 = 8;
const LIST: u8 = 9;
const STRUCT: u8 = 12;

/// Reads the metadata from a file of `length` bytes.
pub(super) fn read(mut file: impl Read + Seek, length: u64) -> Result<ParquetMetaData, TableError> {
    const NO_FOOTER: &str = "it has no footer, so it may be truncated";
    let mut tail = [0; 8];
    let footer_end = length.checked_sub(tail.len() as u64).ok_or_else(|| corrupt(NO_FOOTER))?;
    file.seek(SeekFrom::Start(footer_end))?;
    file.read_exact(&mut tail)?;
    let footer_bytes = match tail {
        [a, b, c, d, b'P', b'A', b'R', b'1'] => u64::from(u32::from_le_bytes([a, b, c, d])),
        [.., b'P', b'A', b'R', b'E'] => return Err(corrupt("it is encrypted")),
        _ => return Err(corrupt(NO_FOOTER)),
    };
    if footer_bytes > footer_end.min(MAX_FOOTER_BYTES) {
        return Err(corrupt("its footer is larger than the file or than 1 GiB"));
    }
    require(Purpose::Metadata, PARSED_FOOTER_FACTOR * footer_bytes)?;
    let mut footer = vec![0; footer_bytes as usize];
    file.seek(SeekFrom::Start(footer_end - footer_bytes))?;
    file.read_exact(&mut footer)?;
    check_schema(&footer)
        .ok_or_else(|| corrupt("its schema is corrupt or nested more than 64 levels deep"))?;
    catch_panic(|| {
        // Passing the schema ensures that no second one, which was not checked, is parsed.
        let options = ParquetMetaDataOptions::new()
            .with_schema(ParquetMetaDataReader::decode_schema(&footer).map_err(corrupt)?)
            .with_column_stats_policy(ParquetStatisticsPolicy::SkipAll)
            .with_size_stats_policy(ParquetStatisticsPolicy::SkipAll);
        ParquetMetaDataReader::decode_metadata_with_options(&footer, Some(&options)).map_err(corrupt)
    })
}

/// Checks the depth and the child counts of the schema, which is a list of elements in depth-first order.
fn check_schema(mut footer: &[u8]) -> Option<()> {
    const SCHEMA_FIELD: i64 = 2;
    let input = &mut footer;
    let mut id = 0;
    loop {
        let kind = field_header(input, &mut id)??;
        if id == SCHEMA_FIELD {
            break;
        }
        skip(input, kind, MAX_DEPTH)?;
    }
    let (elements, _) = list_header(input)?;
    // The number of children still to come, and the size of the path, for each enclosing group.
    let mut groups: Vec<(u64, usize)> = Vec::new();
    let mut path_bytes = 0;
    for following in (0..elements).rev() {
        let (name_bytes, children) = schema_element(input)?;
        let mut path = name_bytes + size_of::<String>();
        if let Some((remaining, parent_path)) = groups.last_mut() {
            *remaining -= 1;
            path += *parent_path;
        }
        path_bytes += path;
        groups.push((children, path));
        if children > following || groups.len() > MAX_DEPTH || path_bytes > MAX_PATH_BYTES {
            return None;
        }
        while groups.pop_if(|(remaining, _)| *remaining == 0).is_some() {}
    }
    Some(())
}

/// Parses a `SchemaElement`, and returns the length of its name and its number of children.
fn schema_element(input: &mut &[u8]) -> Option<(usize, u64)> {
    let mut name_bytes = 0;
    let mut children = 0;
    let mut id = 0;
    while let Some(kind) = field_header(input, &mut id)? {
        match (id, kind) {
            (4, BINARY) => name_bytes = binary(input)?.len(),
            (5, I32) => children = u64::try_from(zigzag(input)?).ok()?,
            (1..=3 | 6..=9, I32) | (10, STRUCT) | (11.., _) => skip(input, kind, MAX_DEPTH)?,
            _ => return None,
        }
    }
    Some((name_bytes, children))
}

/// Parses the start of a field, updates `id` and returns the field's type, or `Some(None)` at the end of a
/// struct.
fn field_header(input: &mut &[u8], id: &mut i64) -> Option<Option<u8>> {
    let header = *input.split_off_first()?;
    if header & 0xF == 0 {
        return Some(None);
    }
    *id = if header >> 4 == 0 { zigzag(input)? } else { *id + i64::from(header >> 4) };
    i16::try_from(*id).is_ok().then_some(Some(header & 0xF))
}

/// Parses the start of a list, and returns the number and type of its elements.
fn list_header(input: &mut &[u8]) -> Option<(u64, u8)> {
    let header = *input.split_off_first()?;
    let count = if header >> 4 == 0xF { varint(input)? } else { u64::from(header >> 4) };
    (count <= input.len() as u64).then_some((count, header & 0xF))
}

fn skip(input: &mut &[u8], kind: u8, depth: usize) -> Option<()> {
    let depth = depth.checked_sub(1)?;
    match kind {
        // A boolean field has its value in its header.
        1 | 2 => {}
        3 => _ = input.split_off_first()?,
        4..=6 => _ = varint(input)?,
        7 => _ = input.split_off(..size_of::<f64>())?,
        BINARY => _ = binary(input)?,
        LIST => {
            let (count, kind) = list_header(input)?;
            // A boolean in a list takes a byte.
            (0..count).try_for_each(|_| skip(input, kind.max(3), depth))?;
        }
        STRUCT => {
            let mut id = 0;
            while let Some(kind) = field_header(input, &mut id)? {
                skip(input, kind, depth)?;
            }
        }
        _ => return None,
    }
    Some(())
}

fn binary<'a>(input: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::try_from(varint(input)?).ok()?;
    input.split_off(..length)
}

/// Parses an unsigned LEB128 integer.
pub(super) fn varint(input: &mut &[u8]) -> Option<u64> {
    let length = 1 + input.iter().take(10).position(|byte| byte & 0x80 == 0)?;
    Some(input.split_off(..length)?.iter().rev().fold(0, |value, digit| value << 7 | u64::from(digit & 0x7F)))
}

/// Parses a LEB128 integer whose lowest bit is the sign.
pub(super) fn zigzag(input: &mut &[u8]) -> Option<i64> {
    let value = varint(input)?;
    Some((value >> 1) as i64 ^ -((value & 1) as i64))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the start of a footer whose schema elements have these numbers of children.
    fn footer(children: &[u8]) -> Vec<u8> {
        let mut bytes = vec![0x15, 2, 0x19, 0xFC, children.len() as u8];
        bytes.extend(children.iter().flat_map(|count| [0x48, 1, b'a', 0x15, count * 2, 0]));
        bytes
    }

    #[test]
    fn the_shape_of_the_schema_is_checked() {
        assert!(check_schema(&footer(&[2, 1, 0, 0])).is_some());
        assert!(check_schema(&footer(&[&[1; 63][..], &[0]].concat())).is_some());
        assert!(check_schema(&footer(&[&[1; 64][..], &[0]].concat())).is_none());
        assert!(check_schema(&footer(&[60, 0])).is_none());
    }
}

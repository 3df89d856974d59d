//! Checks on delta-encoded strings. The `parquet` crate allocates the declared number of lengths, and a short
//! page can repeat a long prefix in any number of strings.

use super::footer::{varint, zigzag};

/// Checks that `DELTA_LENGTH_BYTE_ARRAY` data declares at most `max_count` strings.
pub(super) fn check_lengths(mut data: &[u8], max_count: u32) -> Option<()> {
    Header::parse(&mut data, max_count).map(drop)
}

/// Checks that `DELTA_BYTE_ARRAY` data declares at most `max_count` strings, and returns an upper bound on
/// the length of any of them.
pub(super) fn longest_string(mut data: &[u8], max_count: u32) -> Option<u64> {
    let prefix = longest(&mut data, max_count)?;
    let suffix = longest(&mut data, max_count)?;
    // Every byte of a string comes from the suffixes, which are the rest of the data.
    Some((prefix + suffix).min(data.len() as u64))
}

/// The header of a `DELTA_BINARY_PACKED` sequence.
struct Header {
    miniblocks: usize,
    miniblock_values: usize,
    count: usize,
    first: i32,
}

impl Header {
    fn parse(data: &mut &[u8], max_count: u32) -> Option<Self> {
        let mut next = || u32::try_from(varint(data)?).ok().map(|value| value as usize);
        let block_values = next()?;
        let miniblocks = next()?;
        let count = next().filter(|count| *count <= max_count as usize)?;
        let miniblock_values = block_values.checked_div(miniblocks).filter(|values| *values > 0)?;
        Some(Self { miniblocks, miniblock_values, count, first: zigzag(data)?.try_into().ok()? })
    }
}

/// Decodes a sequence of lengths, and returns the largest. Fails if one is negative.
fn longest(data: &mut &[u8], max_count: u32) -> Option<u64> {
    let header = Header::parse(data, max_count)?;
    let mut length = header.first;
    let mut longest = u64::try_from(length).ok()?;
    let mut remaining = header.count.saturating_sub(1);
    while remaining > 0 {
        let min_delta = i32::try_from(zigzag(data)?).ok()?;
        for width in data.split_off(..header.miniblocks)?.iter().map(|width| usize::from(*width)) {
            // The last block declares a width for miniblocks that it does not store.
            if remaining == 0 {
                break;
            }
            let packed = data.split_off(..width * header.miniblock_values / 8).filter(|_| width <= 32)?;
            let count = remaining.min(header.miniblock_values);
            for at in 0..count {
                length =
                    length.wrapping_add(min_delta).wrapping_add(unpack(packed, at * width, width) as i32);
                longest = longest.max(length.try_into().ok()?);
            }
            remaining -= count;
        }
    }
    Some(longest)
}

/// Returns the `width` bits that start at bit `start`.
fn unpack(packed: &[u8], start: usize, width: usize) -> u32 {
    let bytes = packed.iter().skip(start / 8).take(5).rev();
    let word = bytes.fold(0, |word, byte| word << 8 | u64::from(*byte));
    (word >> (start % 8) & ((1 << width) - 1)) as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a sequence of `count` equal lengths.
    fn lengths(count: u8, length: u8) -> Vec<u8> {
        vec![0x80, 1, 4, count, length * 2, 0, 0, 0, 0, 0]
    }

    #[test]
    fn both_declared_counts_are_checked() {
        let data =
            |prefixes, suffixes| [lengths(prefixes, 1), lengths(suffixes, 2), b"abcdef".to_vec()].concat();
        assert_eq!(longest_string(&data(3, 3), 3), Some(3));
        assert_eq!(longest_string(&data(4, 3), 3), None);
        assert_eq!(longest_string(&data(3, 4), 3), None);
        assert_eq!(check_lengths(&lengths(3, 1), 3), Some(()));
        assert_eq!(check_lengths(&lengths(4, 1), 3), None);
    }
}

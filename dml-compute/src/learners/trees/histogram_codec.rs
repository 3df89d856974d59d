//! Histograms on their way from a shard to the fold.
//!
//! A bit says of each bin whether it has rows; then come the bins that have, side by side: their numbers in as many bits
//! as the greatest of the histogram needs, rounded up to whole bytes a bin.

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// How many bytes are read or written at once: a bin is never longer.
const WINDOW: usize = 16;

/// Bytes that are written as they are, not one by one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct PackedHistograms(pub(crate) Vec<u8>);

impl Serialize for PackedHistograms {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for PackedHistograms {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Bytes;
        impl de::Visitor<'_> for Bytes {
            type Value = PackedHistograms;

            fn expecting(&self, to: &mut std::fmt::Formatter) -> std::fmt::Result {
                to.write_str("bytes")
            }

            fn visit_bytes<E>(self, bytes: &[u8]) -> Result<PackedHistograms, E> {
                Ok(PackedHistograms(bytes.to_vec()))
            }
        }
        deserializer.deserialize_bytes(Bytes)
    }
}

/// Appends the cells of a histogram: `C` numbers a bin, of which the first alone may be negative and the last counts rows.
pub(crate) fn pack<const C: usize>(cells: &[i64], into: &mut Vec<u8>) {
    let (cells, _) = cells.as_chunks::<C>();
    let mut all = [0u64; C];
    for cell in cells {
        all.iter_mut().zip(fields(cell)).for_each(|(all, field)| *all |= field);
    }
    let bits = all.map(|all| u64::BITS - all.leading_zeros());
    into.extend(bits.map(|bits| bits as u8));
    match bits.iter().sum::<u32>() <= u64::BITS {
        true => pack_bins::<C, false>(cells, bits, into),
        false => pack_bins::<C, true>(cells, bits, into),
    }
}

/// `WIDE` says whether a bin may have more than 64 bits: where none has, it takes a third of the time.
fn pack_bins<const C: usize, const WIDE: bool>(cells: &[[i64; C]], bits: [u32; C], into: &mut Vec<u8>) {
    let bytes = bytes_of(bits);
    let mut at = into.len() + cells.len().div_ceil(64) * 8;
    let mut masks = into.len();
    into.resize(at + cells.len() * bytes + WINDOW, 0);
    let shifts = shifts(bits);
    for cells in cells.chunks(64) {
        let mut mask = 0u64;
        for (i, cell) in cells.iter().enumerate() {
            let fields = fields(cell).into_iter().zip(shifts);
            if WIDE {
                let word = fields.fold(0, |word, (field, shift)| word | u128::from(field) << shift);
                into[at..at + WINDOW].copy_from_slice(&word.to_le_bytes());
            } else {
                // Nothing is left for what begins behind the last bit.
                let word = fields.fold(0, |word, (field, shift)| word | field.wrapping_shl(shift));
                into[at..at + 8].copy_from_slice(&word.to_le_bytes());
            }
            // An empty one is written over by the next: no processor foresees which are.
            let has_rows = cell[C - 1] != 0;
            mask |= u64::from(has_rows) << i;
            at += if has_rows { bytes } else { 0 };
        }
        into[masks..masks + 8].copy_from_slice(&mask.to_le_bytes());
        masks += 8;
    }
    into[at..at + WINDOW].fill(0);
    into.truncate(at + WINDOW);
}

/// The bytes of each of so many histograms with so many cells; None if they are anything else.
pub(crate) fn split_histograms(
    packed: &PackedHistograms,
    count: usize,
    cells: usize,
    channels: usize,
) -> Option<Vec<&[u8]>> {
    let (mut rest, head) = (&packed.0[..], channels + (cells / channels).div_ceil(64) * 8);
    let next = |_| {
        let (bits, masks) = rest.get(..head)?.split_at(channels);
        let bytes = bits.iter().map(|bits| usize::from(*bits)).sum::<usize>().div_ceil(8);
        let bins = masks.iter().map(|mask| mask.count_ones() as usize).sum::<usize>();
        rest.split_off(..head + bins * bytes + WINDOW)
    };
    (0..count).map(next).collect::<Option<_>>().filter(|_| rest.is_empty())
}

/// Adds a packed histogram to these cells, and gives the bytes behind it. None if it is not one of so many cells.
pub(crate) fn unpack<'a, const C: usize>(bytes: &'a [u8], cells: &mut [i64]) -> Option<&'a [u8]> {
    let (cells, _) = cells.as_chunks_mut::<C>();
    let (bits, rest) = bytes.split_first_chunk::<C>()?;
    let bits = bits.map(u32::from);
    if bits.iter().any(|&bits| bits > 63) {
        return None;
    }
    match bits.iter().sum::<u32>() {
        sum if sum <= u64::BITS => unpack_bins::<C, false>(rest, bits, cells),
        sum if sum <= u128::BITS => unpack_bins::<C, true>(rest, bits, cells),
        _ => None,
    }
}

fn unpack_bins<'a, const C: usize, const WIDE: bool>(
    bytes: &'a [u8],
    bits: [u32; C],
    cells: &mut [[i64; C]],
) -> Option<&'a [u8]> {
    let (masks, mut rest) = bytes.split_at_checked(cells.len().div_ceil(64) * 8)?;
    let length = bytes_of(bits);
    let shifts = shifts(bits);
    let (masks, _) = masks.as_chunks::<8>();
    for (cells, mask) in cells.chunks_mut(64).zip(masks) {
        let mut mask = u64::from_le_bytes(*mask);
        while mask != 0 {
            let cell = cells.get_mut(mask.trailing_zeros() as usize)?;
            mask &= mask - 1;
            let word = u128::from_le_bytes(*rest.first_chunk::<WINDOW>()?);
            rest = &rest[length..];
            for (channel, (to, (bits, shift))) in
                cell.iter_mut().zip(bits.into_iter().zip(shifts)).enumerate()
            {
                let field = if WIDE { (word >> shift) as u64 } else { (word as u64).wrapping_shr(shift) };
                let field = field & ((1 << bits) - 1);
                let number =
                    if channel == 0 { (field >> 1) as i64 ^ -((field & 1) as i64) } else { field as i64 };
                *to = to.wrapping_add(number);
            }
        }
    }
    rest.split_at_checked(WINDOW).map(|(_, rest)| rest)
}

/// Where in a bin each of its numbers begins.
fn shifts<const C: usize>(bits: [u32; C]) -> [u32; C] {
    std::array::from_fn(|channel| bits[..channel].iter().sum())
}

/// How long a bin is.
fn bytes_of<const C: usize>(bits: [u32; C]) -> usize {
    bits.iter().sum::<u32>().div_ceil(8) as usize
}

/// The numbers of a cell without signs: that of the first is its lowest bit.
#[inline]
fn fields<const C: usize>(cell: &[i64; C]) -> [u64; C] {
    let mut fields = cell.map(|number| number as u64);
    fields[0] = (cell[0] << 1 ^ cell[0] >> 63) as u64;
    fields
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn there_and_back<const C: usize>(cells: &[i64]) {
        let mut bytes = vec![7];
        pack::<C>(cells, &mut bytes);
        let twice = PackedHistograms(bytes[1..].repeat(2));
        assert_eq!(
            [1, 2, 3].map(|count| split_histograms(&twice, count, cells.len(), C)),
            [None, Some(vec![&bytes[1..]; 2]), None]
        );
        bytes.push(9);
        let mut back = vec![1; cells.len()];
        assert_eq!(unpack::<C>(&bytes[1..], &mut back), Some(&[9][..]));
        assert!(back.iter().zip(cells).all(|(back, cell)| back - 1 == *cell));
        for length in 1..bytes.len() - 1 {
            assert_eq!(unpack::<C>(&bytes[1..length], &mut back.clone()), None);
        }
    }

    #[test]
    fn the_greatest_fit_and_empty_ones_are_short() {
        let rows = i64::from(u32::MAX);
        there_and_back::<3>(&[-rows << 15, rows << 15, rows, 0, 0, 0, 5, 1, 1]);
        there_and_back::<2>(&[rows << 25, rows, -rows << 25, 1]);
        let mut bytes = Vec::new();
        pack::<3>(&[0; 3 * 255], &mut bytes);
        assert_eq!(bytes.len(), 3 + 32 + WINDOW);
    }

    proptest! {
        #[test]
        fn whatever_is_packed_comes_back(cells in prop::collection::vec((-9999..9999i64, 0..500i64, 1..9i64, any::<bool>()), 1..200)) {
            let three = cells.iter().flat_map(|&(g, h, n, there)| if there { [g, h, n] } else { [0; 3] });
            there_and_back::<3>(&three.collect::<Vec<_>>());
            let two = cells.iter().flat_map(|&(g, _, n, there)| if there { [g, n] } else { [0; 2] });
            there_and_back::<2>(&two.collect::<Vec<_>>());
        }

        #[test]
        fn no_bytes_make_it_panic(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
            let _ = unpack::<3>(&bytes, &mut [0; 30]);
            let _ = unpack::<2>(&bytes, &mut [0; 300]);
        }
    }
}

//! The compact encoding in which a shard sends histograms to another worker.
//!
//! A histogram starts with the bit width of each channel, which is just enough for the channel's largest
//! value. A bitmap of the non-empty bins follows, and then those bins, each with its channels bit-packed and
//! rounded up to whole bytes. Zero padding at the end lets the decoder always read a full window.

/// The number of bytes that are read or written at once. No encoded bin is longer.
const WINDOW: usize = 16;

/// Appends an encoded histogram with `C` channels per bin. Only the first channel may be negative, and the
/// last is the row count.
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

/// Encodes the bitmap and the bins. `WIDE` allows bins of more than 64 bits; without it, encoding takes a
/// third of the time.
fn pack_bins<const C: usize, const WIDE: bool>(cells: &[[i64; C]], bits: [u32; C], into: &mut Vec<u8>) {
    let bytes = bin_len(bits);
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
                // The shift wraps only for a field that starts at bit 64, and such a field is zero.
                let word = fields.fold(0, |word, (field, shift)| word | field.wrapping_shl(shift));
                into[at..at + 8].copy_from_slice(&word.to_le_bytes());
            }
            // An empty bin is written too, and then overwritten by the next one. This avoids an unpredictable
            // branch.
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

/// Decodes a histogram, adds it to `cells` and returns the remaining bytes. Returns `None` if the bytes are
/// not a histogram of that size.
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
    let length = bin_len(bits);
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

/// Returns the bit offset of each channel in an encoded bin.
fn shifts<const C: usize>(bits: [u32; C]) -> [u32; C] {
    std::array::from_fn(|channel| bits[..channel].iter().sum())
}

/// Returns the length of an encoded bin in bytes.
fn bin_len<const C: usize>(bits: [u32; C]) -> usize {
    bits.iter().sum::<u32>().div_ceil(8) as usize
}

/// Converts a cell to unsigned fields. The first channel is zigzag-encoded, with the sign in its lowest bit.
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

    fn check_round_trip<const C: usize>(cells: &[i64]) {
        let mut bytes = vec![7];
        pack::<C>(cells, &mut bytes);
        bytes.push(9);
        let mut decoded = vec![1; cells.len()];
        assert_eq!(unpack::<C>(&bytes[1..], &mut decoded), Some(&[9][..]));
        assert!(decoded.iter().zip(cells).all(|(decoded, cell)| decoded - 1 == *cell));
        for length in 1..bytes.len() - 1 {
            assert_eq!(unpack::<C>(&bytes[1..length], &mut decoded.clone()), None);
        }
    }

    #[test]
    fn extreme_values_fit_and_empty_histograms_are_short() {
        let rows = i64::from(u32::MAX);
        check_round_trip::<3>(&[-rows << 15, rows << 15, rows, 0, 0, 0, 5, 1, 1]);
        check_round_trip::<2>(&[rows << 25, rows, -rows << 25, 1]);
        let mut bytes = Vec::new();
        pack::<3>(&[0; 3 * 255], &mut bytes);
        assert_eq!(bytes.len(), 3 + 32 + WINDOW);
    }

    proptest! {
        #[test]
        fn histograms_round_trip(cells in prop::collection::vec((-9999..9999i64, 0..500i64, 1..9i64, any::<bool>()), 1..200)) {
            let three = cells.iter().flat_map(|&(g, h, n, is_occupied)| if is_occupied { [g, h, n] } else { [0; 3] });
            check_round_trip::<3>(&three.collect::<Vec<_>>());
            let two = cells.iter().flat_map(|&(g, _, n, is_occupied)| if is_occupied { [g, n] } else { [0; 2] });
            check_round_trip::<2>(&two.collect::<Vec<_>>());
        }

        #[test]
        fn arbitrary_bytes_do_not_panic(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
            let _ = unpack::<3>(&bytes, &mut [0; 30]);
            let _ = unpack::<2>(&bytes, &mut [0; 300]);
        }
    }
}

//! Where the values of a CSV text begin, found 64 bytes at a time as the bits of integers: the structural index of G. Langdale
//! and D. Lemire, "Parsing Gigabytes of JSON per Second" (The VLDB Journal 28, 2019).
//!
//! Takes every quote to open or close a value. Whether that is so, [`super::block`] checks.

use multiversion::multiversion;

/// What stands out in a text.
#[derive(Debug)]
pub(super) struct StructuralIndex {
    /// Zero, and the place after each delimiter and line feed that is outside quotes.
    pub(super) starts: Vec<u32>,
    pub(super) lines: usize,
    pub(super) quotes: usize,
}

/// The marks of a text of less than 4 GiB.
#[multiversion(targets("x86_64+avx2+bmi1+popcnt"))]
pub(super) fn build_index(text: &[u8], delimiter: u8) -> StructuralIndex {
    let [lines, quotes] = [b'\n', b'"'].map(|byte| memchr::memchr_iter(byte, text).count());
    let (whole, rest) = text.as_chunks::<64>();
    let mut last = [0; 64];
    last[..rest.len()].copy_from_slice(rest);
    let mut starts = Vec::with_capacity(text.len() / 4);
    starts.push(0);
    // All ones while a quote is open.
    let mut open = 0;
    for (nth, bytes) in whole.iter().chain([&last]).enumerate() {
        let mut ends = bits(bytes, |byte| (byte == delimiter) | (byte == b'\n'));
        if quotes > 0 {
            let quoted = parity(bits(bytes, |byte| byte == b'"')) ^ open;
            open = (quoted >> 63).wrapping_neg();
            ends &= !quoted;
        }
        // Eight at a time whether there are so many or not: how many there are is hard to predict.
        let count = starts.len() + ends.count_ones() as usize;
        while ends != 0 {
            let mut eight = [0; 8];
            for start in &mut eight {
                *start = 64 * nth as u32 + ends.trailing_zeros() + 1;
                ends &= ends.wrapping_sub(1);
            }
            starts.extend_from_slice(&eight);
        }
        starts.truncate(count);
    }
    StructuralIndex { starts, lines, quotes }
}

/// A bit for each byte that is wanted, the lowest for the first.
#[inline(always)]
fn bits(bytes: &[u8; 64], is_wanted: impl Fn(u8) -> bool) -> u64 {
    let mut flags = [0; 64];
    for (flag, byte) in flags.iter_mut().zip(bytes) {
        *flag = u8::from(is_wanted(*byte));
    }
    // The product has the lowest bits of all eight bytes in its highest one.
    let packed = |flags: &[u8; 8]| u64::from_le_bytes(*flags).wrapping_mul(0x0102_0408_1020_4080) >> 56;
    flags.as_chunks().0.iter().rev().fold(0, |bits, flags| bits << 8 | packed(flags))
}

/// Each bit says whether an odd number of bits is set up to its place.
#[inline(always)]
fn parity(bits: u64) -> u64 {
    [1, 2, 4, 8, 16, 32].into_iter().fold(bits, |bits, shift| bits ^ bits << shift)
}

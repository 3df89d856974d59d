//! Plain decimal numbers, many at a time: what nearly all values of a large table are.
//!
//! Eight characters are checked and summed in the bytes of one integer, after D. Lemire, "Number Parsing at a Gigabyte per
//! Second" (Software: Practice and Experience 51, 2021). Each step is a short loop without a branch over a run of values, so
//! that several share a wide register, and none waits for the step before.
//!
//! Leaves out exponents, plus signs, codes as `007` and long numbers: [`super::value`] reads them.

use std::ops::Range;

use multiversion::multiversion;

/// How many values are read together.
pub(super) const BATCH_SIZE: usize = 64;

/// How many characters a plain number has at most after its sign. So many digits, and the power of ten below them, are
/// exact as floats: their quotient is rounded once, and correctly (W. D. Clinger, "How to Read Floating Point Numbers
/// Accurately", 1990).
const LONGEST: i64 = 15;

/// Room for up to [`BATCH_SIZE`] values that may be numbers, side by side.
pub(super) struct NumberParser {
    count: usize,
    /// The first sixteen bytes of each, with whatever follows it.
    bytes: [[u64; BATCH_SIZE]; 2],
    length: [i64; BATCH_SIZE],
    /// The sign's bit of a float.
    sign: [u64; BATCH_SIZE],
    /// The last eight characters of each, and the eight before those.
    low: Digits,
    high: Digits,
}

/// Eight characters of each value, and what they say.
struct Digits {
    /// The first in the lowest lane; a digit is its number.
    lanes: [u64; BATCH_SIZE],
    /// A one in the lane of the point.
    point: [u64; BATCH_SIZE],
    /// The number that they make without the point; NaN if they are anything but digits and one point at most.
    value: [f64; BATCH_SIZE],
    /// Ten to the power of how many stand below the point.
    scale: [f64; BATCH_SIZE],
}

impl NumberParser {
    pub(super) fn new() -> Self {
        let none = || Digits {
            lanes: [0; BATCH_SIZE],
            point: [0; BATCH_SIZE],
            value: [0.0; BATCH_SIZE],
            scale: [0.0; BATCH_SIZE],
        };
        Self {
            count: 0,
            bytes: [[0; BATCH_SIZE]; 2],
            length: [0; BATCH_SIZE],
            sign: [0; BATCH_SIZE],
            low: none(),
            high: none(),
        }
    }

    /// The numbers that stand in these spans of a text: a minus perhaps, digits, and a point perhaps unless they are to be
    /// `whole`. NaN for all else, and for what begins within the text's last sixteen bytes. NaN for all, if one is much too
    /// long: the others are likely to be so, too.
    #[inline]
    pub(super) fn parse(
        &mut self,
        text: &[u8],
        spans: impl ExactSizeIterator<Item = Range<usize>>,
        whole: bool,
    ) -> &[f64] {
        self.lay_out(text, spans);
        sum_widely(self, whole);
        &self.low.value[..self.count]
    }

    #[inline]
    fn lay_out(&mut self, text: &[u8], spans: impl ExactSizeIterator<Item = Range<usize>>) {
        self.count = spans.len().min(BATCH_SIZE);
        for (at, span) in (0..self.count).zip(spans) {
            let bytes = text.get(span.start..span.start + 16).and_then(|bytes| bytes.first_chunk());
            let bytes = u128::from_le_bytes(*bytes.unwrap_or(&[0; 16]));
            (self.bytes[0][at], self.bytes[1][at]) = (bytes as u64, (bytes >> 64) as u64);
            self.length[at] = (span.end - span.start) as i64;
        }
    }

    #[inline(always)]
    fn sum(&mut self, whole: bool) {
        let count = self.count.min(BATCH_SIZE);
        let lengths = self.take_signs(count);
        let Self { bytes: [first, second], length, sign, low, high, .. } = self;
        if lengths >= 16 {
            return low.value.fill(f64::NAN);
        }
        // The characters move up to the last lane: what follows them falls out, and zeros lead.
        for at in 0..count {
            let by = 16 - length[at];
            high.lanes[at] = up(first[at], by);
            low.lanes[at] = up(second[at], by) | down(first[at], 8 - by) | up(first[at], by - 8);
        }
        low.sum(count);
        if lengths >= 8 {
            high.sum(count);
            low.follow(high, count);
        }
        let longest_with_point = if whole { 0 } else { LONGEST };
        for at in 0..count {
            let has_point = low.point[at] != 0;
            let longest_without = if first[at] & 0xFF == 0 { 1 } else { LONGEST };
            let longest = if has_point { longest_with_point } else { longest_without };
            let is_wrong = (length[at] > longest) | (length[at] <= i64::from(has_point));
            low.value[at] =
                f64::from_bits((low.value[at] / low.scale[at]).to_bits() | sign[at] | nan_if(is_wrong));
        }
    }

    /// Takes the signs off. Gives the bits of all lengths less one: below 8, or 16, if none has more characters than that.
    #[inline(always)]
    fn take_signs(&mut self, count: usize) -> i64 {
        let ([first, second], mut lengths) = (&mut self.bytes, 0);
        for at in 0..count {
            let minus = i64::from(first[at] & 0xFF == u64::from(b'-'));
            first[at] = (down(first[at], minus) | up(second[at], 8 - minus)) ^ each(b'0');
            second[at] = down(second[at], minus) ^ each(b'0');
            self.sign[at] = (minus as u64) << 63;
            self.length[at] -= minus;
            lengths |= (self.length[at] - 1).max(0);
        }
        lengths
    }
}

#[multiversion(targets("x86_64+avx2"))]
fn sum_widely(run: &mut NumberParser, whole: bool) {
    run.sum(whole);
}

impl Digits {
    #[inline(always)]
    fn sum(&mut self, count: usize) {
        for at in 0..count {
            let lanes = self.lanes[at];
            // A one in each lane that is above 9, which ought to be the point: sums of lanes below 0x80 do not carry.
            let point = ((((lanes & each(0x7F)) + each(0x80 - 10)) | lanes) & each(0x80)) >> 7;
            let (lane, before) = ((point << 8).wrapping_sub(point), point - u64::from(point != 0));
            let strays = (lanes ^ each(b'.' ^ b'0')) & lane | point & before;
            self.lanes[at] = (lanes & before) << 8 | lanes & !(before | lane);
            self.point[at] = point;
            self.value[at] = f64::from_bits(nan_if(strays != 0));
        }
        for at in 0..count {
            self.value[at] += eight(self.lanes[at]);
        }
        for at in 0..count {
            // A factor for each bit of how many lanes follow the point.
            let factor = |lanes: u64, factor| if self.point[at] & lanes == 0 { 1.0 } else { factor };
            self.scale[at] =
                factor(0x0001_0001_0001_0001, 1e1) * factor(0x0101_0000_0101, 1e2) * factor(0x0101_0101, 1e4);
        }
    }

    /// Takes in the characters that come before these.
    #[inline(always)]
    fn follow(&mut self, high: &Self, count: usize) {
        for at in 0..count {
            let (is_here, is_there) = (self.point[at] != 0, high.point[at] != 0);
            let value = high.value[at] * if is_here { 1e7 } else { 1e8 } + self.value[at];
            self.value[at] = f64::from_bits(value.to_bits() | nan_if(is_here & is_there));
            self.scale[at] *= high.scale[at] * if is_there { 1e8 } else { 1.0 };
            self.point[at] |= high.point[at];
        }
    }
}

/// The bits that make NaN of any float, or none.
#[inline(always)]
fn nan_if(is_wrong: bool) -> u64 {
    u64::from(is_wrong).wrapping_neg()
}

/// Moved up by so many lanes; nothing is left unless those are 0 to 7.
#[inline(always)]
fn up(lanes: u64, by: i64) -> u64 {
    let bits = (8 * by) as u64;
    if bits < 64 { lanes << bits } else { 0 }
}

/// The other way.
#[inline(always)]
fn down(lanes: u64, by: i64) -> u64 {
    let bits = (8 * by) as u64;
    if bits < 64 { lanes >> bits } else { 0 }
}

/// The same byte in eight lanes.
const fn each(byte: u8) -> u64 {
    u64::from_le_bytes([byte; 8])
}

/// The number that eight digits make, the highest in the lowest lane. Neighbours are added to pairs, pairs to fours,
/// fours to eight.
#[inline(always)]
fn eight(lanes: u64) -> f64 {
    /// The last bits of this float are a whole number that is added to it: AVX2 has no other way from one to the other.
    const UNITS: f64 = (1_u64 << 52) as f64;
    let pairs = lanes.wrapping_mul(10).wrapping_add(lanes >> 8) & 0x00FF_00FF_00FF_00FF;
    let fours = pairs * 100 + (pairs >> 16);
    let all = (fours & 0xFFFF) * 10_000 + (fours >> 32 & 0xFFFF);
    f64::from_bits(UNITS.to_bits() | all) - UNITS
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::table::value::{ValueType, classify};

    /// The bits of what is read, which are the same in registers of any width.
    fn read(values: &[impl AsRef<[u8]>], whole: bool) -> Vec<Option<u64>> {
        let (mut text, mut spans) = (Vec::new(), Vec::new());
        for value in values {
            spans.push(text.len()..text.len() + value.as_ref().len());
            text.extend([value.as_ref(), b","].concat());
        }
        text.extend(b"1234567.12345678");
        let bits = |numbers: &[f64]| numbers.iter().map(|n| (!n.is_nan()).then(|| n.to_bits())).collect();
        let mut run = NumberParser::new();
        let wide: Vec<_> = bits(run.parse(&text, spans.iter().cloned(), whole));
        run.lay_out(&text, spans.into_iter());
        run.sum(whole);
        assert_eq!(wide, bits(&run.low.value[..values.len()]));
        wide
    }

    #[test]
    fn what_is_no_plain_number_is_left() {
        let short = ["", "-", ".", "-.", "+1", "1e5", "1.2.3", "--1", "1-", "x", "é", "007", "-01", " 1"];
        for text in short.into_iter().chain(["1234567890123456", "1.23456789.1", "x12345678"]) {
            assert_eq!(read(&[text], false), [None], "{text:?}");
            assert_eq!(read(&[text, "123456789"], false)[0], None, "{text:?} beside a long one");
        }
        assert!(
            NumberParser::new().parse(b"1,2\n", [0..1, 2..3].into_iter(), false).iter().all(|n| n.is_nan())
        );
    }

    proptest! {
        #[test]
        fn numbers_are_those_of_the_standard_library(
            texts in prop_oneof![
                prop::collection::vec("-?[0-9]{0,4}[.]?[0-9]{0,3}", 1..=BATCH_SIZE),
                prop::collection::vec("-?([0-9]{0,14}[.]?[0-9]?|[0-9]?[.][0-9]{0,14}|[0-9]{0,8}[.][0-9]{0,7})", 1..=BATCH_SIZE),
            ],
            whole: bool,
        ) {
            for (text, found) in texts.iter().zip(read(&texts, whole)) {
                let fits = classify(text) == ValueType::Integer || classify(text) == ValueType::Float && !whole;
                let is_plain = fits && text.trim_start_matches('-').len() <= LONGEST as usize;
                prop_assert_eq!(found, is_plain.then(|| text.parse::<f64>().unwrap().to_bits()), "{}", text);
            }
        }

        #[test]
        fn no_other_bytes_pass_for_a_number(
            values in prop::collection::vec(
                prop::collection::vec(prop_oneof![8 => b'-'..=b':', 1 => any::<u8>()], 0..17),
                1..=BATCH_SIZE,
            ),
        ) {
            for (value, found) in values.iter().zip(read(&values, false)) {
                let number = String::from_utf8_lossy(value).parse().ok().map(f64::to_bits);
                prop_assert!(found.is_none() || found == number, "{:?}", value);
            }
        }
    }
}

//! A vectorized parser for plain decimal numbers, which make up nearly all values of a large table.
//!
//! Eight characters are validated and converted within the byte lanes of one integer (SWAR), following D.
//! Lemire, "Number Parsing at a Gigabyte per Second" (Software: Practice and Experience 51, 2021). Each step
//! is a short branch-free loop over a batch of values, so it vectorizes and does not stall on the previous
//! step.
//!
//! Exponents, plus signs, codes such as `007` and long numbers are left to [`crate::values::value`].

use std::ops::Range;

use multiversion::multiversion;

use super::padding::ZeroPadding;

/// Number of values parsed together.
pub(super) const BATCH_SIZE: usize = 64;

/// Maximum length of a plain number, excluding its sign. With at most 15 digits, both the mantissa and the
/// power of ten are exact floats, so their quotient is correctly rounded (W. D. Clinger, "How to Read
/// Floating Point Numbers Accurately", 1990).
const MAX_LENGTH: i64 = 15;

/// Scratch space for parsing up to [`BATCH_SIZE`] values, laid out as a struct of arrays.
pub(crate) struct NumberParser {
    count: usize,
    /// The sixteen bytes at the start of each value, which may extend past its end.
    bytes: [[u64; BATCH_SIZE]; 2],
    length: [i64; BATCH_SIZE],
    /// The IEEE 754 sign bit of each value.
    sign: [u64; BATCH_SIZE],
    /// The last eight characters of each value. `high` has the eight before those.
    low: Digits,
    high: Digits,
    padding: ZeroPadding,
}

/// Eight characters of each value, and the result of parsing them.
struct Digits {
    /// The characters, with the first in the lowest lane. Digits are stored as their numeric value.
    lanes: [u64; BATCH_SIZE],
    /// A one in the lane of the decimal point.
    point: [u64; BATCH_SIZE],
    /// The digits as an integer, ignoring the point. NaN unless the characters are digits with at most one
    /// point.
    value: [f64; BATCH_SIZE],
    /// Ten to the power of the number of digits after the point.
    scale: [f64; BATCH_SIZE],
}

impl NumberParser {
    pub(crate) fn new() -> Self {
        let zeroed = || Digits {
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
            low: zeroed(),
            high: zeroed(),
            padding: ZeroPadding::default(),
        }
    }

    /// Returns the trailing zeros of the numbers that were parsed since the last call.
    pub(super) fn take_padding(&mut self) -> ZeroPadding {
        std::mem::take(&mut self.padding)
    }

    /// Parses the given spans of `text`. Accepts an optional minus sign, digits and, unless `integers_only`
    /// is set, an optional decimal point.
    ///
    /// Yields NaN for any other value, and for values that start within the last sixteen bytes of `text`. If
    /// one value is far too long, yields NaN for the whole batch, because the others are likely to be too
    /// long as well.
    #[inline]
    pub(crate) fn parse(
        &mut self,
        text: &[u8],
        spans: impl ExactSizeIterator<Item = Range<usize>>,
        integers_only: bool,
    ) -> &[f64] {
        self.load(text, spans);
        convert_simd(self, integers_only);
        &self.low.value[..self.count]
    }

    /// Parses integers like [`Self::parse`], but one at a time, which is faster if most have a single digit.
    #[inline]
    pub(super) fn parse_digits(
        &mut self,
        text: &[u8],
        spans: impl ExactSizeIterator<Item = Range<usize>>,
    ) -> &[f64] {
        let values = &mut self.low.value[..spans.len().min(BATCH_SIZE)];
        for (value, span) in values.iter_mut().zip(spans) {
            *value = match &text[span] {
                [digit @ b'0'..=b'9'] => f64::from(digit - b'0'),
                [b'-', digits @ ..] => -parse_unsigned(digits),
                digits => parse_unsigned(digits),
            };
        }
        values
    }

    #[inline]
    fn load(&mut self, text: &[u8], spans: impl ExactSizeIterator<Item = Range<usize>>) {
        self.count = spans.len().min(BATCH_SIZE);
        for (at, span) in (0..self.count).zip(spans) {
            let bytes = text.get(span.start..span.start + 16).and_then(|bytes| bytes.first_chunk());
            let bytes = u128::from_le_bytes(*bytes.unwrap_or(&[0; 16]));
            self.bytes[0][at] = bytes as u64;
            self.bytes[1][at] = (bytes >> 64) as u64;
            self.length[at] = (span.end - span.start) as i64;
        }
    }

    #[inline(always)]
    fn convert(&mut self, integers_only: bool) {
        let count = self.count.min(BATCH_SIZE);
        let lengths = self.strip_signs(count);
        let Self { bytes: [first, second], length, sign, low, high, .. } = self;
        if lengths >= 16 {
            return low.value.fill(f64::NAN);
        }
        // Right-align the characters. This shifts out the bytes that follow the value and pads it with
        // leading zeros.
        for at in 0..count {
            let by = 16 - length[at];
            high.lanes[at] = shift_up(first[at], by);
            low.lanes[at] =
                shift_up(second[at], by) | shift_down(first[at], 8 - by) | shift_up(first[at], by - 8);
        }
        low.convert(count);
        if lengths >= 8 {
            high.convert(count);
            low.prepend(high, count);
        }
        let max_with_point = if integers_only { 0 } else { MAX_LENGTH };
        for at in 0..count {
            let has_point = low.point[at] != 0;
            // A zero followed by anything but the point starts a code.
            let is_padded = (first[at] & 0xFF == 0) & (first[at] & 0xFF00 != u64::from(b'.' ^ b'0') << 8);
            let max_unpadded = if has_point { max_with_point } else { MAX_LENGTH };
            let max_length = if is_padded { 1 } else { max_unpadded };
            let is_invalid = (length[at] > max_length) | (length[at] <= i64::from(has_point));
            low.value[at] =
                f64::from_bits((low.value[at] / low.scale[at]).to_bits() | sign[at] | nan_if(is_invalid));
        }
        if !integers_only {
            self.padding.merge(low.padding(count));
        }
    }

    /// Strips minus signs and converts ASCII digits to their values. Returns the bitwise OR of all lengths
    /// minus one, which is below 8 (or 16) if no value has more than 8 (or 16) characters.
    #[inline(always)]
    fn strip_signs(&mut self, count: usize) -> i64 {
        let [first, second] = &mut self.bytes;
        let mut lengths = 0;
        for at in 0..count {
            let minus = i64::from(first[at] & 0xFF == u64::from(b'-'));
            first[at] = (shift_down(first[at], minus) | shift_up(second[at], 8 - minus)) ^ splat(b'0');
            second[at] = shift_down(second[at], minus) ^ splat(b'0');
            self.sign[at] = (minus as u64) << 63;
            self.length[at] -= minus;
            lengths |= (self.length[at] - 1).max(0);
        }
        lengths
    }
}

/// Returns the value of a plain integer without a sign, or NaN.
fn parse_unsigned(digits: &[u8]) -> f64 {
    let is_plain = matches!(digits, [b'0'] | [b'1'..=b'9', ..]) && digits.len() <= MAX_LENGTH as usize;
    let append = |value: f64, byte: &u8| {
        if byte.is_ascii_digit() { 10.0 * value + f64::from(byte - b'0') } else { f64::NAN }
    };
    if is_plain { digits.iter().fold(0.0, append) } else { f64::NAN }
}

#[multiversion(targets("x86_64+avx2"))]
fn convert_simd(parser: &mut NumberParser, integers_only: bool) {
    parser.convert(integers_only);
}

impl Digits {
    #[inline(always)]
    fn convert(&mut self, count: usize) {
        for at in 0..count {
            let lanes = self.lanes[at];
            // Mark each lane above 9, which must be the decimal point. Adding lanes below 0x80 cannot carry.
            let point = ((((lanes & splat(0x7F)) + splat(0x80 - 10)) | lanes) & splat(0x80)) >> 7;
            let lane = (point << 8).wrapping_sub(point);
            let before = point - u64::from(point != 0);
            let invalid = (lanes ^ splat(b'.' ^ b'0')) & lane | point & before;
            self.lanes[at] = (lanes & before) << 8 | lanes & !(before | lane);
            self.point[at] = point;
            self.value[at] = f64::from_bits(nan_if(invalid != 0));
        }
        for at in 0..count {
            self.value[at] += parse_eight_digits(self.lanes[at]);
        }
        for at in 0..count {
            // Multiply one factor for each bit of the number of lanes after the point.
            let factor = |lanes: u64, factor| if self.point[at] & lanes == 0 { 1.0 } else { factor };
            self.scale[at] =
                factor(0x0001_0001_0001_0001, 1e1) * factor(0x0101_0000_0101, 1e2) * factor(0x0101_0101, 1e4);
        }
    }

    #[inline(always)]
    fn padding(&self, count: usize) -> ZeroPadding {
        let mut padding = ZeroPadding::default();
        for at in 0..count {
            let scale = self.scale[at];
            padding
                .observe_scale(if self.value[at].is_nan() { 1.0 } else { scale }, self.lanes[at] >> 56 == 0);
        }
        padding
    }

    /// Combines these digits with the eight characters that precede them.
    #[inline(always)]
    fn prepend(&mut self, high: &Self, count: usize) {
        for at in 0..count {
            let point_in_low = self.point[at] != 0;
            let point_in_high = high.point[at] != 0;
            let value = high.value[at] * if point_in_low { 1e7 } else { 1e8 } + self.value[at];
            self.value[at] = f64::from_bits(value.to_bits() | nan_if(point_in_low & point_in_high));
            self.scale[at] *= high.scale[at] * if point_in_high { 1e8 } else { 1.0 };
            self.point[at] |= high.point[at];
        }
    }
}

/// Returns a mask that turns any float into NaN when ORed in, or zero if `is_invalid` is false.
#[inline(always)]
fn nan_if(is_invalid: bool) -> u64 {
    u64::from(is_invalid).wrapping_neg()
}

/// Shifts left by `by` lanes. Returns zero unless `by` is between 0 and 7.
#[inline(always)]
fn shift_up(lanes: u64, by: i64) -> u64 {
    let bits = (8 * by) as u64;
    if bits < 64 { lanes << bits } else { 0 }
}

/// Shifts right by `by` lanes. Returns zero unless `by` is between 0 and 7.
#[inline(always)]
fn shift_down(lanes: u64, by: i64) -> u64 {
    let bits = (8 * by) as u64;
    if bits < 64 { lanes >> bits } else { 0 }
}

/// Repeats a byte in all eight lanes.
const fn splat(byte: u8) -> u64 {
    u64::from_le_bytes([byte; 8])
}

/// Converts eight digits, with the most significant in the lowest lane, by combining them into pairs, then
/// fours, then all eight.
#[inline(always)]
fn parse_eight_digits(lanes: u64) -> f64 {
    /// 2^52. ORing an integer into its mantissa adds that integer. AVX2 has no instruction that converts
    /// 64-bit integers to floats.
    const TWO_POW_52: f64 = (1_u64 << 52) as f64;
    let pairs = lanes.wrapping_mul(10).wrapping_add(lanes >> 8) & 0x00FF_00FF_00FF_00FF;
    let fours = pairs * 100 + (pairs >> 16);
    let all = (fours & 0xFFFF) * 10_000 + (fours >> 32 & 0xFFFF);
    f64::from_bits(TWO_POW_52.to_bits() | all) - TWO_POW_52
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::values::value::{ValueType, classify};

    /// Returns the bits of each parsed value, after checking that the AVX2 and baseline paths agree.
    fn read(values: &[impl AsRef<[u8]>], integers_only: bool) -> Vec<Option<u64>> {
        let mut text = Vec::new();
        let mut spans = Vec::new();
        for value in values {
            spans.push(text.len()..text.len() + value.as_ref().len());
            text.extend([value.as_ref(), b","].concat());
        }
        text.extend(b"1234567.12345678");
        let bits = |numbers: &[f64]| numbers.iter().map(|n| (!n.is_nan()).then(|| n.to_bits())).collect();
        let mut parser = NumberParser::new();
        let wide: Vec<_> = bits(parser.parse(&text, spans.iter().cloned(), integers_only));
        parser.load(&text, spans.into_iter());
        parser.convert(integers_only);
        assert_eq!(wide, bits(&parser.low.value[..values.len()]));
        wide
    }

    #[test]
    fn both_parsers_accept_the_same_integers() {
        for text in
            ",-,0,-0,7,-7,10,007,-01,1.0,1e3,+1,--1,1-, 1,x,999999999999999,1000000000000000".split(',')
        {
            let found = NumberParser::new().parse_digits(text.as_bytes(), std::iter::once(0..text.len()))[0];
            assert_eq!(read(&[text], true), [(!found.is_nan()).then(|| found.to_bits())], "{text:?}");
        }
    }

    #[test]
    fn other_values_yield_nan() {
        let short =
            ["", "-", ".", "-.", "+1", "1e5", "1.2.3", "--1", "1-", "x", "é", "007", "-01", "07.1", " 1"];
        for text in short.into_iter().chain(["1234567890123456", "1.23456789.1", "x12345678"]) {
            assert_eq!(read(&[text], false), [None], "{text:?}");
            assert_eq!(read(&[text, "123456789"], false)[0], None, "{text:?} next to a long value");
        }
        assert!(
            NumberParser::new().parse(b"1,2\n", [0..1, 2..3].into_iter(), false).iter().all(|n| n.is_nan())
        );
    }

    proptest! {
        #[test]
        fn numbers_match_std(
            texts in prop_oneof![
                prop::collection::vec("-?[0-9]{0,4}[.]?[0-9]{0,3}", 1..=BATCH_SIZE),
                prop::collection::vec("-?([0-9]{0,14}[.]?[0-9]?|[0-9]?[.][0-9]{0,14}|[0-9]{0,8}[.][0-9]{0,7})", 1..=BATCH_SIZE),
            ],
            integers_only: bool,
        ) {
            for (text, found) in texts.iter().zip(read(&texts, integers_only)) {
                let fits = classify(text) == ValueType::Integer || classify(text) == ValueType::Float && !integers_only;
                let is_plain = fits && text.trim_start_matches('-').len() <= MAX_LENGTH as usize;
                prop_assert_eq!(found, is_plain.then(|| text.parse::<f64>().unwrap().to_bits()), "{}", text);
            }
        }

        #[test]
        fn invalid_bytes_never_parse_as_numbers(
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

//! Fast formatting of short decimals, which make up nearly all floats in a table, eight digits at a time.
//! [`crate::csv::number`] is the matching parser.

/// The fixed-point scale, which allows six digits after the decimal point.
const SCALE: u64 = 1_000_000;

/// Appends a float exactly as `{:?}` formats it. Returns false, appending nothing, if it has more than eight
/// digits before the point or six after it, or is nonzero and below 1e-4 in magnitude.
///
/// No two decimals of at most 15 digits parse to the same float, so one that round-trips is the shortest.
#[inline]
pub(crate) fn write(value: f64, out: &mut Vec<u8>) -> bool {
    let magnitude = value.abs();
    let scaled = (magnitude * SCALE as f64 + 0.5) as u64;
    let is_plain = magnitude == 0.0 || (1e-4..1e8).contains(&magnitude);
    // Convert through `i64`, because processors convert signed integers natively.
    if !is_plain || scaled as i64 as f64 / SCALE as f64 != magnitude {
        return false;
    }
    let integer = digits((scaled / SCALE) as u32);
    let fraction = digits((scaled % SCALE) as u32 * 100);
    // Keep at least one digit on each side of the point.
    let integer_digits = 8 - (integer | 1 << 56).trailing_zeros() / 8;
    let fraction_digits = 8 - (fraction | 1).leading_zeros() / 8;
    let integer = (integer | ZEROS) >> (8 * (8 - integer_digits));
    let fraction = u128::from(fraction | ZEROS) << 8 | u128::from(b'.');
    let mut text = fraction << (8 * integer_digits) | u128::from(integer);
    let mut length = integer_digits + 1 + fraction_digits;
    if value.is_sign_negative() {
        text = text << 8 | u128::from(b'-');
        length += 1;
    }
    // Copy a fixed 16 bytes, which is a single instruction, and then drop the excess.
    let start = out.len();
    out.extend_from_slice(&text.to_le_bytes());
    out.truncate(start + length as usize);
    true
}

/// The ASCII digit 0 in each of eight lanes.
const ZEROS: u64 = u64::from_le_bytes([b'0'; 8]);

/// Returns the eight digits of a number below 10^8, with the most significant in the lowest lane. It splits
/// the number into fours, pairs and digits, dividing by multiplication with reciprocals that are exact in
/// this range.
#[inline]
fn digits(number: u32) -> u64 {
    let fours = u64::from(number / 10_000) | u64::from(number % 10_000) << 32;
    let hundreds = ((fours * 10_486) >> 20) & 0x0000_007F_0000_007F;
    let pairs = hundreds | (fours - hundreds * 100) << 16;
    let tens = ((pairs * 103) >> 10) & 0x000F_000F_000F_000F;
    tens | (pairs - tens * 10) << 8
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn format_decimal(value: f64) -> Option<String> {
        let mut out = b"1,".to_vec();
        write(value, &mut out).then(|| String::from_utf8(out[2..].to_vec()).unwrap())
    }

    #[test]
    fn long_and_tiny_values_are_declined() {
        for value in [0.1 + 0.2, 1e8, 1e-5, 0.1234567, f64::NAN, f64::INFINITY, f64::MIN_POSITIVE] {
            assert_eq!(format_decimal(value), None, "{value}");
        }
        for value in [0.0, -0.0, 1.0, 1e-4, 99_999_999.999_999, -10_000_000.000_001, 0.5] {
            assert_eq!(format_decimal(value), Some(format!("{value:?}")));
        }
    }

    proptest! {
        #[test]
        fn short_decimals_match_debug_output(scaled in 0..100_000_000_000_000_u64, cut in 0..14_u32) {
            let value = (scaled / 10_u64.pow(cut)) as f64 / 1e6;
            prop_assume!(value == 0.0 || value >= 1e-4);
            prop_assert_eq!(format_decimal(value), Some(format!("{value:?}")));
            prop_assert_eq!(format_decimal(-value), Some(format!("{:?}", -value)));
        }

        #[test]
        fn any_output_matches_debug_output(value: f64, small in -1e9..1e9) {
            for value in [value, small, small as f32 as f64] {
                prop_assert!(format_decimal(value).is_none_or(|text| text == format!("{value:?}")), "{}", value);
            }
        }
    }
}

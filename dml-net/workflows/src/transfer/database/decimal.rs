//! Compares decimal numbers of any length, to detect rounding.

use std::fmt::LowerExp;

/// A number in a normal form, so that equal numbers are equal whatever their spelling.
#[derive(Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Decimal {
    is_negative: bool,
    /// The significant digits, without zeros at either end.
    digits: String,
    /// The power of ten of the last digit.
    exponent: i64,
}

impl Decimal {
    /// Parses a number such as `-1.50` or `2e-3`.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let text = text.trim();
        let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
        let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
        let exponent = i64::from(exponent.parse::<i32>().ok()?);
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let all = [whole, fraction].concat();
        if all.is_empty() || !all.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        let trimmed = all.trim_end_matches('0');
        if trimmed.is_empty() {
            return Some(Self::default());
        }
        Some(Self {
            is_negative: text.starts_with('-'),
            digits: trimmed.trim_start_matches('0').into(),
            exponent: exponent + whole.len() as i64 - trimmed.len() as i64,
        })
    }

    /// Returns `true` if the number needs at most this many decimal places. A negative scale stands for tens,
    /// hundreds and so on.
    pub(super) fn fits_scale(&self, scale: i64) -> bool {
        self.digits.is_empty() || self.exponent >= -scale
    }

    /// Returns `true` if this is the shortest decimal form of a float, as 0.1 is of the float nearest to it.
    pub(super) fn is_form_of(&self, float: impl LowerExp) -> bool {
        Self::parse(&format!("{float:e}")).as_ref() == Some(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spellings_of_a_number_are_equal() {
        for (a, b) in [("1.50", "+015e-1"), ("-0.0", "0e9"), ("1200", "1.2E3"), ("-.001", " -1e-3 ")] {
            assert_eq!(Decimal::parse(a).unwrap(), Decimal::parse(b).unwrap());
        }
        for text in ["", ".", "NaN", "1e", "1.2.3", "--1", "2026-01-31"] {
            assert_eq!(Decimal::parse(text), None, "{text}");
        }
        let hundreds = Decimal::parse("1200").unwrap();
        assert!(hundreds.fits_scale(-2) && !hundreds.fits_scale(-3));
        assert!(hundreds.is_form_of(1200_f32) && !hundreds.is_form_of(-1200_f64));
    }
}

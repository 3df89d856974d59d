//! Evidence that a trailing zero may matter in a column of numbers, as it does in the versions `1.1` and `1.10`.

use serde::{Deserialize, Serialize};

/// Maximum length of a number that may be a version or a code.
pub(crate) const MAX_CODE_BYTES: usize = 12;

/// The numbers of decimal places in a column, as bit sets. More places have a higher bit.
#[derive(Debug, Default, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct ZeroPadding {
    places: u64,
    /// The places of the numbers that end in zero.
    padded_places: u64,
}

impl ZeroPadding {
    pub(crate) fn observe(&mut self, text: &str) {
        if text.len() > MAX_CODE_BYTES {
            return;
        }
        let places = text.bytes().rev().take_while(u8::is_ascii_digit).count();
        if text[..text.len() - places].ends_with('.') {
            self.observe_scale(10_u64.pow(places as u32) as f64, text.ends_with('0'));
        }
    }

    /// Observes a number whose `scale` is ten to the power of its places. A loop over this vectorizes.
    #[inline(always)]
    pub(super) fn observe_scale(&mut self, scale: f64, ends_in_zero: bool) {
        // The binary exponent, which is stored with a bias of 1023, identifies the power of ten.
        let bit = 1 << (((scale.to_bits() >> 52) + 1) % 64);
        self.places |= bit;
        self.padded_places |= if ends_in_zero { bit } else { 0 };
    }

    #[inline(always)]
    pub(crate) fn merge(&mut self, other: Self) {
        self.places |= other.places;
        self.padded_places |= other.padded_places;
    }

    /// Returns false for numbers as programs write them: all with the same places, or all without trailing zeros.
    pub(super) fn is_irregular(self) -> bool {
        // The lowest bit stands for integers.
        let fewest = (self.places & !1).trailing_zeros();
        self.padded_places.checked_ilog2().is_some_and(|most| fewest < most)
    }
}

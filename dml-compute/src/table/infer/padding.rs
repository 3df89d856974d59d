//! Evidence that a trailing zero may matter in a column of numbers, as it does in the versions `1.1` and `1.10`.

/// The numbers of decimal places in a column.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct ZeroPadding {
    fewest_places: Option<usize>,
    /// The most places of a number that ends in zero.
    most_padded_places: usize,
}

impl ZeroPadding {
    pub(super) fn observe(&mut self, text: &str) {
        let places = text.bytes().rev().take_while(u8::is_ascii_digit).count();
        if places > 0 && text[..text.len() - places].ends_with('.') {
            let most_padded_places = if text.ends_with('0') { places } else { 0 };
            self.merge(Self { fewest_places: Some(places), most_padded_places });
        }
    }

    pub(super) fn merge(&mut self, other: Self) {
        self.fewest_places = self.fewest_places.into_iter().chain(other.fewest_places).min();
        self.most_padded_places = self.most_padded_places.max(other.most_padded_places);
    }

    /// Returns false for numbers as programs write them: all with the same places, or all without trailing zeros.
    pub(super) fn is_irregular(self) -> bool {
        self.fewest_places.is_some_and(|fewest| fewest < self.most_padded_places)
    }
}

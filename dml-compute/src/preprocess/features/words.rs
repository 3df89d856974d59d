//! Word features of free text.
//!
//! Tokenization is limited to what standard ONNX operators reproduce exactly in any locale: splitting at fixed
//! characters, and looking up fixed spellings.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use super::derived::LookupTable;
use crate::{preprocess::prepare::ColumnValues, table::is_missing};

/// The characters between words. The space is last, because the ONNX export splits at each in turn and pads the pieces.
pub(crate) const SEPARATORS: [char; 14] =
    ['\n', '\r', '\t', '.', ',', ';', ':', '!', '?', '"', '(', ')', '/', ' '];

/// Returns the words of a text. A missing-value marker has none.
pub(crate) fn words(text: &str) -> impl Iterator<Item = Cow<'_, str>> {
    let text = if is_missing(text) { "" } else { text };
    text.split(SEPARATORS).filter(|token| !token.is_empty()).map(fold_case)
}

/// Returns a row's text, which is empty if it is missing.
pub(crate) fn free_text<'a>(values: &ColumnValues<'a>, row: usize) -> Cow<'a, str> {
    values.text(row).filter(|text| !is_missing(text)).unwrap_or_default()
}

/// Converts the ASCII letters of a capitalized or uppercase token to lowercase. Mixed case, as in `iPhone`, is kept.
fn fold_case(token: &str) -> Cow<'_, str> {
    let bytes = token.as_bytes();
    let has_upper = |bytes: &[u8]| bytes.iter().any(u8::is_ascii_uppercase);
    let is_mixed = || has_upper(&bytes[1..]) && bytes.iter().any(u8::is_ascii_lowercase);
    if has_upper(bytes) && !is_mixed() { token.to_ascii_lowercase().into() } else { token.into() }
}

/// Returns all tokens that are read as `word`.
pub(crate) fn spellings(word: &str) -> Vec<String> {
    let mut capitalized = word.to_string();
    if let Some(first) = capitalized.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    let mut all = vec![word.to_string(), capitalized, word.to_ascii_uppercase()];
    all.sort();
    all.dedup();
    all.retain(|token| !token.is_empty() && fold_case(token) == word);
    all
}

/// Returns the index in the sorted `vocabulary` of each word of a row, or its length for an unknown word.
pub(super) fn word_slots(
    vocabulary: &[String],
    values: &ColumnValues,
    row: usize,
    mut each: impl FnMut(usize),
) {
    let Some(text) = values.text(row) else { return };
    for word in words(&text) {
        each(vocabulary.binary_search_by(|known| known.as_str().cmp(&word)).unwrap_or(vocabulary.len()));
    }
}

/// The columns of a free text: its length, its scores, and the counts of some words.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct WordFeatures {
    /// The vocabulary in lexicographic order.
    pub(crate) words: Vec<String>,
    /// The factor of the number of words.
    pub(crate) length_scale: f64,
    /// A row for each word, and one for unknown words. A text's score is the sum over its `n` words, divided by
    /// `sqrt(n + 1)`.
    pub(crate) scores: LookupTable,
    /// The indices of the words that have their own column, ascending.
    pub(crate) counted: Vec<u32>,
}

impl WordFeatures {
    pub(super) fn width(&self) -> usize {
        1 + self.scores.width() + self.counted.len()
    }

    pub(super) fn names(&self) -> Vec<String> {
        let counted = self.counted.iter().map(|at| format!("word={}", self.words[*at as usize]));
        ["words".into()].into_iter().chain(self.scores.names.iter().cloned()).chain(counted).collect()
    }

    pub(super) fn ranges(&self) -> Vec<(f64, f64)> {
        let mut ranges = vec![(0.0, f64::INFINITY); self.width()];
        ranges[1..=self.scores.width()].fill((f64::NEG_INFINITY, f64::INFINITY));
        ranges
    }

    pub(super) fn is_valid(&self) -> bool {
        self.words.is_sorted_by(|a, b| a < b)
            && self.length_scale.is_finite()
            && self.scores.has_rows(self.words.len() + 1)
            && self.counted.is_sorted_by(|a, b| a < b)
            && self.counted.last().is_none_or(|last| (*last as usize) < self.words.len())
    }

    pub(super) fn write(&self, values: &ColumnValues, rows: &[usize], folds: &[u8], columns: &mut [f64]) {
        columns.fill(0.0);
        let scores = self.scores.width();
        for (at, row) in rows.iter().enumerate() {
            let cell = |column: usize| column * rows.len() + at;
            let mut length = 0.0;
            word_slots(&self.words, values, *row, |slot| {
                length += 1.0;
                for (column, score) in
                    self.scores.row(self.words.len() + 1, folds.get(at), slot).iter().enumerate()
                {
                    columns[cell(1 + column)] += f64::from(*score);
                }
                if let Ok(column) = self.counted.binary_search(&(slot as u32)) {
                    columns[cell(1 + scores + column)] += 1.0;
                }
            });
            columns[cell(0)] = length * self.length_scale;
            (1..=scores).for_each(|column| columns[cell(column)] /= f64::sqrt(length + 1.0));
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn text_is_split_at_separators_and_ascii_case_is_folded() {
        let found: Vec<_> = words("Great!  GREAT\t(iPhone) don't, Été/東京 @Me").collect();
        assert_eq!(found, ["great", "great", "iPhone", "don't", "Été", "東京", "@Me"]);
        assert_eq!(words("N/A").count(), 0);
    }

    proptest! {
        #[test]
        fn spellings_are_the_inverse_of_folding(token in "[aAbBéÉ1@]{1,4}") {
            prop_assert!(spellings(&fold_case(&token)).contains(&token));
        }
    }
}

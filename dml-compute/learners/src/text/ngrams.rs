//! Turns a text into the integer keys of its words, word pairs and character n-grams.
//!
//! A text is split into *tokens* at [`SEPARATORS`], and an [`Alphabet`] maps each character to a *symbol*. Everything
//! after that is integer arithmetic, so that standard ONNX operators reproduce it exactly. Models store the keys, so none
//! of this may change.

use std::{cmp::Reverse, collections::BTreeMap};

use dml_core::{rng, sort::SharedSort};
use serde::{Deserialize, Serialize};

/// The characters between tokens.
pub const SEPARATORS: [char; 5] = ['\n', '\r', '\t', '。', ' '];
/// The number of characters of a token that are read.
pub const MAX_TOKEN_CHARS: usize = 255;
/// The lengths of the character n-grams, which include the boundaries of their token.
pub const CHAR_NGRAMS: [usize; 2] = [3, 4];

/// The number of bits of a symbol.
pub const SYMBOL_BITS: u32 = 12;
/// The symbol of a character that is not in the alphabet.
const UNKNOWN: u16 = 0;
/// The symbol before and after each token.
pub const BOUNDARY: u16 = 1;

/// The key of a character n-gram is this number, followed by the bits of its symbols. It is therefore negative.
pub const CHAR_PREFIX: i64 = -2;
/// The key of a word pair is `PAIR_BASE + (first % PAIR_MODULUS) * PAIR_FACTOR + second`, given the keys of its words.
pub const PAIR_BASE: i64 = 1 << 60;
/// See [`PAIR_BASE`].
pub const PAIR_MODULUS: i64 = (1 << 31) - 1;
/// See [`PAIR_BASE`].
pub const PAIR_FACTOR: i64 = 268_435_459;

/// Returns the factor of the symbol at this offset in a word. A word's key is the sum of the products, below 2⁵⁶.
pub fn word_factor(offset: usize) -> i64 {
    (rng::draw(0, offset as u64) >> 28) as i64
}

/// Returns `true` for a character of a script that is written without spaces: Thai, Lao, Tibetan, Burmese, Khmer,
/// Japanese or Chinese.
pub fn is_unspaced(character: char) -> bool {
    matches!(
        u32::from(character),
        0xe00..=0xfff | 0x1000..=0x109f | 0x1780..=0x17ff | 0x3040..=0x30ff | 0x3400..=0x9fff | 0xff66..=0xff9f
            | 0x2_0000..=0x3_ffff
    )
}

/// Returns `true` if a run of such characters is one word.
fn is_letter(character: char) -> bool {
    // The range adds the combining marks of the alphabetic scripts.
    (character.is_alphanumeric() || ('\u{300}'..'\u{2000}').contains(&character)) && !is_unspaced(character)
}

fn lowercase(character: char) -> char {
    character.to_lowercase().next().unwrap_or(character)
}

/// The known characters. Those that differ only in case share a symbol.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Alphabet {
    /// The characters in ascending order, each with its symbol.
    pub symbols: Vec<(char, u16)>,
    /// The least symbol of a letter or digit. Any lower symbol is a word by itself.
    pub first_letter: u16,
}

impl Alphabet {
    /// Creates the alphabet of the most frequent characters.
    pub(super) fn new(text: impl Iterator<Item = char>) -> Self {
        let mut seen: BTreeMap<char, u64> = BTreeMap::new();
        for character in text.filter(|character| !SEPARATORS.contains(character)) {
            *seen.entry(character).or_default() += 1;
        }
        let mut counts: BTreeMap<char, u64> = BTreeMap::new();
        for (character, count) in &seen {
            *counts.entry(lowercase(*character)).or_default() += count;
        }
        let mut kept = Vec::from_iter(counts.keys().copied());
        kept.shared_sort_by_key(|character| Reverse(counts[character]));
        kept.truncate((1 << SYMBOL_BITS) - 2);
        kept.shared_sort_by_key(|character| is_letter(*character));
        let first_letter = BOUNDARY + 1 + kept.partition_point(|character| !is_letter(*character)) as u16;
        let by_lowercase: BTreeMap<char, u16> = kept.iter().copied().zip(BOUNDARY + 1..).collect();
        let spellings = seen.into_keys().chain(kept.iter().flat_map(|character| character.to_uppercase()));
        let mut symbols = by_lowercase.clone();
        for character in spellings {
            symbols.extend(by_lowercase.get(&lowercase(character)).map(|symbol| (character, *symbol)));
        }
        Self { symbols: symbols.into_iter().collect(), first_letter }
    }

    pub(super) fn is_valid(&self) -> bool {
        self.symbols.is_sorted_by(|a, b| a.0 < b.0)
            && self.first_letter > BOUNDARY
            && self.symbols.iter().all(|(_, symbol)| *symbol > BOUNDARY && *symbol < 1 << SYMBOL_BITS)
    }

    fn symbol(&self, character: char) -> u16 {
        let found = self.symbols.binary_search_by_key(&character, |(known, _)| *known);
        found.map_or(UNKNOWN, |at| self.symbols[at].1)
    }

    /// Returns the distinct keys of a text in ascending order. The first word forms a pair with the key 0.
    pub(super) fn keys(&self, text: &str, has_chars: bool) -> Vec<i64> {
        let mut keys = Vec::new();
        let mut symbols = Vec::new();
        let mut previous = 0;
        for token in text.split(SEPARATORS).filter(|token| !token.is_empty()) {
            symbols.clear();
            symbols.push(BOUNDARY);
            symbols.extend(token.chars().take(MAX_TOKEN_CHARS).map(|character| self.symbol(character)));
            for word in symbols[1..].chunk_by(|a, b| *a.min(b) >= self.first_letter) {
                let key: i64 =
                    word.iter().zip(0..).map(|(symbol, at)| i64::from(*symbol) * word_factor(at)).sum();
                keys.extend([key, PAIR_BASE + (previous % PAIR_MODULUS) * PAIR_FACTOR + key]);
                previous = key;
            }
            symbols.push(BOUNDARY);
            for length in CHAR_NGRAMS.into_iter().filter(|_| has_chars) {
                let append = |key: i64, symbol: &u16| (key << SYMBOL_BITS) + i64::from(*symbol);
                keys.extend(symbols.windows(length).map(|ngram| ngram.iter().fold(CHAR_PREFIX, append)));
            }
        }
        keys.sort_unstable();
        keys.dedup();
        keys
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_end_at_punctuation_and_ignore_case() {
        let alphabet = Alphabet::new("été stop, 東京".chars());
        let keys = |text| alphabet.keys(text, false);
        assert_eq!(keys("ÉTÉ,Stop"), keys("été , stop"));
        assert_eq!(keys("東京"), keys("東 京"));
        assert_eq!(keys("stop pots").len(), 4);
        assert_ne!(keys("stop pots"), keys("pots stop"));
        assert_eq!(keys(" \n"), [0; 0]);
    }

    #[test]
    fn a_typo_shares_character_ngrams() {
        let alphabet = Alphabet::new("refund".chars());
        let [right, wrong] = ["refund", "refudn"].map(|text| alphabet.keys(text, true));
        // These are " re", "ref", "efu", " ref" and "refu".
        assert_eq!(wrong.iter().filter(|key| right.contains(key)).count(), 5);
    }
}

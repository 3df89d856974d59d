//! The known n-grams of a text column, and their weights in a fitted model.
//!
//! A text is a vector with the inverse document frequency of each n-gram that it contains, scaled to about unit length.

use std::cmp::Reverse;

use serde::{Deserialize, Serialize};

use super::ngrams::{Alphabet, PAIR_BASE};
use crate::{WorkError, interface::learner::Interrupt};

/// The term that is added to a text's squared length, so that one known n-gram does not count as a whole text.
pub const LENGTH_SMOOTHING: f64 = 25.0;

/// The factors of the inverse document frequencies of words and of word pairs. Character n-grams are more numerous.
const WORD_FACTOR: f64 = 2.0;
const PAIR_FACTOR: f64 = 1.25;

/// The number of characters from which the alphabet is chosen.
const ALPHABET_SAMPLE: usize = 1 << 21;

/// The largest stored weight. Most weights then take one byte.
const MAX_WEIGHT: f64 = 4095.0;

/// The n-grams that a model uses.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct NgramVocabulary {
    /// The known characters.
    pub alphabet: Alphabet,
    /// `true` if it has character n-grams besides words and word pairs.
    pub has_chars: bool,
    /// The keys in ascending order.
    pub keys: Vec<i64>,
    /// The value of each n-gram in the vector of a text, before scaling.
    pub values: Vec<f32>,
}

impl NgramVocabulary {
    /// Chooses at most `limit` n-grams from the first of `texts`, which have about `max_counted` n-grams together.
    pub(super) fn new(
        texts: &[&str],
        has_chars: bool,
        limit: usize,
        max_counted: usize,
        interrupt: Interrupt,
    ) -> Result<Self, WorkError> {
        let alphabet = Alphabet::new(texts.iter().flat_map(|text| text.chars()).take(ALPHABET_SAMPLE));
        let mut all = Vec::new();
        let mut documents = 0.0;
        for text in texts {
            interrupt.check()?;
            all.extend(alphabet.keys(text, has_chars));
            documents += 1.0;
            if all.len() >= max_counted {
                break;
            }
        }
        all.sort_unstable();
        let is_word = |key: i64| (0..PAIR_BASE).contains(&key);
        let counted = all.chunk_by(|a, b| a == b).map(|run| (run[0], run.len()));
        let mut kept = Vec::from_iter(counted.filter(|(key, count)| *count > 1 || is_word(*key)));
        drop(all);
        if kept.len() > limit {
            // The character n-grams of the frequent words would otherwise displace the rare words.
            kept.sort_by_key(|(key, count)| Reverse(count * if is_word(*key) { 4 } else { 1 }));
            kept.truncate(limit);
            kept.sort_unstable();
        }
        // ONNX operators need at least one key.
        if kept.is_empty() {
            kept.push((0, 1));
        }
        let value = |&(key, count): &(i64, usize)| {
            let factor = match key {
                ..0 => 1.0,
                0..PAIR_BASE => WORD_FACTOR,
                PAIR_BASE.. => PAIR_FACTOR,
            };
            (factor * (1.0 + libm::log((1.0 + documents) / (1.0 + count as f64)))) as f32
        };
        let values = kept.iter().map(value).collect();
        Ok(Self { alphabet, has_chars, keys: kept.iter().map(|(key, _)| *key).collect(), values })
    }

    /// Returns the indices of a text's known n-grams, and the divisor of their values.
    pub(super) fn find(&self, text: &str) -> (Vec<usize>, f64) {
        let keys = self.alphabet.keys(text, self.has_chars);
        let found = Vec::from_iter(keys.iter().filter_map(|key| self.keys.binary_search(key).ok()));
        let squares: f64 =
            found.iter().map(|at| f64::from(self.values[*at])).map(|value| value * value).sum();
        (found, (squares + LENGTH_SMOOTHING).sqrt())
    }
}

/// The part of a linear model that scores one text column. The default has no outputs, and stands in for it during a fit.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct NgramScores {
    /// The known n-grams.
    pub vocabulary: NgramVocabulary,
    /// The number of scores.
    pub outputs: usize,
    /// The unit of the weights.
    pub step: f64,
    /// A row of `outputs` weights for each n-gram. They include its value.
    pub weights: Vec<i16>,
}

impl NgramScores {
    /// Rounds the coefficients that `coefficient` returns for each n-gram and output.
    pub(super) fn new(
        vocabulary: NgramVocabulary,
        outputs: usize,
        coefficient: impl Fn(usize, usize) -> f64,
    ) -> Self {
        let weight =
            |at: usize| f64::from(vocabulary.values[at / outputs]) * coefficient(at / outputs, at % outputs);
        let all = || (0..vocabulary.keys.len() * outputs).map(&weight);
        let step = (all().map(f64::abs).fold(0.0, f64::max) / MAX_WEIGHT).max(f64::MIN_POSITIVE);
        let weights = all().map(|weight| (weight / step).round() as i16).collect();
        Self { vocabulary, outputs, step, weights }
    }

    /// Returns the scores of a text.
    pub fn scores(&self, text: &str) -> Vec<f64> {
        if self.outputs == 0 {
            return Vec::new();
        }
        let (found, length) = self.vocabulary.find(text);
        let mut sums = vec![0_i32; self.outputs];
        for ngram in found {
            for (sum, weight) in sums.iter_mut().zip(&self.weights[ngram * self.outputs..]) {
                *sum = sum.wrapping_add(i32::from(*weight));
            }
        }
        sums.into_iter().map(|sum| f64::from(sum) * self.step / length).collect()
    }

    /// Returns `true` if scores that were read from a file are consistent.
    pub fn is_valid(&self) -> bool {
        let NgramVocabulary { alphabet, keys, values, .. } = &self.vocabulary;
        alphabet.is_valid()
            && keys.is_sorted_by(|a, b| a < b)
            && values.len() == keys.len()
            && values.iter().all(|value| value.is_finite())
            && self.step.is_finite()
            && !self.weights.is_empty()
            && keys.len().checked_mul(self.outputs) == Some(self.weights.len())
    }

    /// Returns the approximate size in memory.
    pub fn bytes(&self) -> usize {
        12 * self.vocabulary.keys.len() + size_of_val(&self.weights[..])
    }
}

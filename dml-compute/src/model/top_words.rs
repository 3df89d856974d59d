//! Finds the words of a free text that move a prediction most.
//!
//! Each word is masked in turn, and the row is scored again (Li et al. 2016, "Understanding Neural Networks through
//! Representation Erasure"). That works for any model, but the effects do not add up to the text's contribution.

use std::{collections::BTreeMap, ops::Deref};

use arrow_array::{RecordBatch, StringArray};
use dml_core::sort::SharedSort;
use ndarray::Array2;
use rayon::prelude::*;

use super::{Loaded, Model, PredictError, Predictor};
use crate::{
    explain::{WordEffect, rescale::LinearOutput},
    learner::Scores,
    learners::text::ngrams,
    preprocess::features::words::{SEPARATORS, free_text},
};

/// The number of words that are reported for a text.
const MAX_REPORTED: usize = 5;

/// The number of distinct words of a text that are tried.
const MAX_TRIED: usize = 128;

/// The total length of a text's variants. A long text therefore has fewer.
const MAX_VARIANT_BYTES: usize = 1 << 19;

/// Takes the place of a word. To word features, it is an unknown word, so the effect of a text's length goes to no word. To
/// n-grams, it is a separator.
const ERASED: &str = "。";

/// Smaller effects are rounding errors.
const MIN_EFFECT: f64 = 1e-12;

/// Rough costs of a variant in multiplications: for each byte of its text, and for each encoded column that is copied.
const COST_PER_BYTE: u64 = 32;
const COST_PER_COLUMN: u64 = 4;

/// Scoring a row takes roughly this many times less work than explaining it.
const SCORES_PER_EXPLANATION: u64 = 32;

/// The usual length of a word with its separator.
const WORD_BYTES: u64 = 5;

impl<M: Deref<Target = Model> + Sync> Predictor<M> {
    /// Returns [`Explanation::words`](crate::explain::Explanation::words). `classes` has the explained class of each row.
    pub(super) fn top_words(
        &self,
        batch: &RecordBatch,
        classes: &[usize],
    ) -> Result<BTreeMap<String, Vec<Vec<WordEffect>>>, PredictError> {
        let mut by_feature = BTreeMap::new();
        for feature in (0..self.model.features.len()).filter(|feature| self.reads_words(*feature)) {
            let texts: Vec<String> = self.with_columns(batch, None, |columns| {
                let text =
                    |row: usize| columns[feature].as_ref().map(|values| free_text(values, row).into_owned());
                Ok((0..batch.num_rows()).map(|row| text(row).unwrap_or_default()).collect())
            })?;
            let of_row = |(row, text): (usize, &String)| {
                self.top_words_of_row(&batch.slice(row, 1), feature, text, classes[row])
            };
            let rows = texts.par_iter().enumerate().map(of_row).collect::<Result<Vec<_>, PredictError>>()?;
            by_feature.insert(self.model.features[feature].0.clone(), rows);
        }
        Ok(by_feature)
    }

    /// Estimates the multiplications of [`Self::top_words`] for a row with `text_bytes` of text, from those of its explanation.
    pub(super) fn top_words_cost(&self, explanation_cost: u64, text_bytes: u64) -> u64 {
        let texts =
            (0..self.model.features.len()).filter(|feature| self.reads_words(*feature)).count() as u64;
        if texts == 0 {
            return 0;
        }
        let (models, width) = match &self.loaded {
            Loaded::Ensemble(ensemble) => {
                let widths = ensemble.members.iter().map(|(member, _)| member.model.pipeline.width());
                (ensemble.members.len(), widths.sum())
            }
            Loaded::Single(_) | Loaded::External(_) | Loaded::Forecaster(_) => {
                (1, self.model.pipeline.width())
            }
        };
        let bytes = text_bytes / texts;
        let variants = 1 + (bytes / WORD_BYTES).min(max_tried(bytes as usize) as u64);
        let encoding = COST_PER_BYTE * bytes * models as u64 + COST_PER_COLUMN * width as u64;
        (texts * variants).saturating_mul(encoding + explanation_cost / SCORES_PER_EXPLANATION)
    }

    fn reads_words(&self, feature: usize) -> bool {
        match &self.loaded {
            Loaded::Single(_) => self.model.pipeline.reads_words(feature),
            Loaded::Ensemble(ensemble) => ensemble
                .members
                .iter()
                .any(|(member, weight)| *weight > 0.0 && member.model.pipeline.reads_words(feature)),
            Loaded::External(_) | Loaded::Forecaster(_) => false,
        }
    }

    fn top_words_of_row(
        &self,
        row: &RecordBatch,
        feature: usize,
        text: &str,
        class: usize,
    ) -> Result<Vec<WordEffect>, PredictError> {
        let (words, variants) = erase_each_word(text);
        if words.is_empty() {
            return Ok(Vec::new());
        }
        let outputs = self.variant_outputs(row, feature, &StringArray::from(variants), class)?;
        let changes = outputs[1..].iter().map(|without| outputs[0] - without);
        let mut effects = Vec::from_iter(words.into_iter().zip(changes));
        effects.retain(|(_, effect)| effect.abs() > MIN_EFFECT);
        effects.shared_sort_by(|a, b| b.1.abs().total_cmp(&a.1.abs()));
        effects.truncate(MAX_REPORTED);
        Ok(effects.into_iter().map(|(word, effect)| WordEffect::new(word.into(), effect)).collect())
    }

    /// Returns the output that is explained, on the explanation's scale, with each of `texts` as the row's feature.
    fn variant_outputs(
        &self,
        row: &RecordBatch,
        feature: usize,
        texts: &StringArray,
        class: usize,
    ) -> Result<Vec<f64>, PredictError> {
        if let Loaded::Ensemble(ensemble) = &self.loaded {
            let scores = ensemble.combine(|member| -> Result<Scores, PredictError> {
                Ok(member.score_encoded(&member.encode_variants(row, feature, texts)?)?)
            })?;
            return Ok(match scores {
                Scores::Values(values) => values.to_vec(),
                Scores::Probabilities(p) => p.column(class).to_vec(),
            });
        }
        let explainer = self.encoded_explainer()?;
        let coefficients = LinearOutput::raw(explainer, class).coefficients;
        let mut outputs = Vec::new();
        for encoded in self.encode_variants(row, feature, texts)?.rows() {
            let scores = explainer.raw_scores(&encoded.to_vec());
            outputs.push(scores.iter().zip(&coefficients).map(|(score, factor)| score * factor).sum::<f64>());
        }
        Ok(outputs)
    }

    fn encode_variants(
        &self,
        row: &RecordBatch,
        feature: usize,
        texts: &StringArray,
    ) -> Result<Array2<f64>, PredictError> {
        let encoded = self.with_columns(row, None, |columns| Ok(self.encode(columns, &[0])))?;
        Ok(self.model.pipeline.encode_variants(&encoded.row(0).to_vec(), feature, texts))
    }
}

/// Returns the first distinct words of a text. The variants are the whole text, and then the text without each word.
///
/// Every variant ends with a space, so that none is a known category. Otherwise the removal of any word from a text that
/// occurred in training would also remove the effect of its category.
fn erase_each_word(text: &str) -> (Vec<&str>, Vec<String>) {
    let limit = max_tried(text.len());
    let parts = split(text);
    let mut words = Vec::new();
    let mut indices: BTreeMap<String, usize> = BTreeMap::new();
    let mut word_of_part = Vec::new();
    for part in &parts {
        let key = part.to_lowercase();
        if !part.starts_with(is_separator) && words.len() < limit && !indices.contains_key(&key) {
            indices.insert(key.clone(), words.len());
            words.push(*part);
        }
        word_of_part.push(indices.get(&key).copied());
    }
    let mut variants = vec![format!("{text} ")];
    for erased in 0..words.len() {
        let kept = parts
            .iter()
            .zip(&word_of_part)
            .map(|(part, word)| if *word == Some(erased) { ERASED } else { part });
        variants.push(kept.chain([" "]).collect::<String>());
    }
    (words, variants)
}

fn max_tried(text_bytes: usize) -> usize {
    (MAX_VARIANT_BYTES / text_bytes.max(1)).clamp(1, MAX_TRIED)
}

fn is_separator(character: char) -> bool {
    SEPARATORS.contains(&character) || ngrams::SEPARATORS.contains(&character) || character.is_whitespace()
}

/// Divides a text into words and single separators. In a script without spaces, each character is a word.
fn split(text: &str) -> Vec<&str> {
    let stands_alone = |character: char| is_separator(character) || ngrams::is_unspaced(character);
    let mut parts = Vec::new();
    let mut rest = text;
    while let Some(first) = rest.chars().next() {
        let end = rest.find(stands_alone).unwrap_or(rest.len()).max(first.len_utf8());
        let (part, remainder) = rest.split_at(end);
        parts.push(part);
        rest = remainder;
    }
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_occurrence_of_a_word_is_erased() {
        let (words, variants) = erase_each_word("Late, so LATE 東京");
        assert_eq!(words, ["Late", "so", "東", "京"]);
        assert_eq!(
            variants,
            [
                "Late, so LATE 東京 ",
                "。, so 。 東京 ",
                "Late, 。 LATE 東京 ",
                "Late, so LATE 。京 ",
                "Late, so LATE 東。 "
            ]
        );
        assert!(erase_each_word(" ?! ").0.is_empty());
    }

    #[test]
    fn a_long_text_has_fewer_variants() {
        let tried = |count: usize| {
            let text = Vec::from_iter((0..count).map(|word| format!("{word:07} "))).concat();
            erase_each_word(&text).0.len()
        };
        assert_eq!([tried(100), tried(512), tried(8192), tried(100_000)], [100, MAX_TRIED, 8, 1]);
    }
}

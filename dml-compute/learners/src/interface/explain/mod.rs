//! Per-row explanations: additive contributions of the features to one prediction.
//!
//! An [`Explainer`] attributes a model's raw scores to its encoded features, relative to the model's *background*,
//! which is a summary of the training rows. `Predictor::explain` sums these
//! contributions per input column.

#[doc(hidden)]
pub mod background;
pub(crate) mod linear;
#[doc(hidden)]
pub mod rescale;

use std::{collections::BTreeMap, sync::Arc};

use arrow_array::{ArrayRef, Float64Array, RecordBatch, StringArray};
use arrow_schema::{Field, Schema};
use dml_core::Truncated;
use ndarray::Array2;

/// The unit of a base value and its contributions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Scale {
    /// The predicted value.
    Value,
    /// The natural logarithm of the predicted value.
    LogValue,
    /// The probability of a class.
    Probability,
    /// The log-odds of one of two classes.
    LogOdds,
    /// The score of a class before the softmax: its log-probability, up to a term that all classes share.
    Logit,
    /// The natural logarithm of 1 plus the predicted value.
    Log1pValue,
    /// The score of an imported model before a link function that no other scale describes.
    RawScore,
    /// The same for one of two classes.
    Margin,
}

impl Scale {
    /// Returns the name that appears in the output.
    pub fn name(self) -> &'static str {
        match self {
            Self::Value => "value",
            Self::LogValue => "log_value",
            Self::Log1pValue => "log1p_value",
            Self::Probability => "probability",
            Self::LogOdds => "log_odds",
            Self::Logit => "logit",
            Self::RawScore => "raw_score",
            Self::Margin => "margin",
        }
    }

    /// Returns `true` if a model with this many raw scores and classes can have this scale.
    #[doc(hidden)]
    pub fn fits(self, scores: usize, classes: usize) -> bool {
        match self {
            Self::Value | Self::LogValue | Self::Log1pValue => scores == 1 && classes == 0,
            Self::RawScore => scores == classes.max(1),
            Self::LogOdds | Self::Margin => scores == 1 && classes == 2,
            Self::Probability | Self::Logit => scores == classes && classes > 0,
        }
    }
}

/// Attributes a model's raw scores to its encoded features. See [`Predict::explainer`](crate::Predict::explainer).
///
/// There is one raw score per class for [`Scale::Probability`] and [`Scale::Logit`], and otherwise a single one. For
/// [`Scale::LogOdds`], it is that of the second class.
pub trait Explainer: Send + Sync {
    /// Returns the unit of the raw scores.
    fn scale(&self) -> Scale;

    /// Returns the number of encoded features.
    fn width(&self) -> usize;

    /// Returns the mean of each raw score over the background.
    fn base(&self) -> &[f64];

    /// Returns the raw scores of an encoded row.
    fn raw_scores(&self, row: &[f64]) -> Vec<f64>;

    /// Returns the contribution of each encoded feature to a weighted sum of the row's raw scores. The contributions
    /// add up to the sum over `k` of `coefficients[k] * (raw_scores(row)[k] - base()[k])`.
    fn contributions(&self, row: &[f64], coefficients: &[f64]) -> Vec<f64>;

    /// Returns the approximate number of multiplications to explain one raw score of one row.
    fn cost(&self) -> u64;

    /// Returns the same for a sum in which no coefficient is zero.
    fn cost_of_all_scores(&self) -> u64 {
        self.cost().saturating_mul(self.base().len() as u64)
    }
}

/// The reason why a model has no explanations.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ExplainError {
    /// The algorithm does not implement [`Predict::explainer`](crate::Predict::explainer).
    #[error(
        "this algorithm has no per-row explanations; train a tree-based or linear model, such as gradient_boosting"
    )]
    Unsupported,
    /// The model was trained with recipe 1.
    #[error(
        "it was trained with recipe 1, which does not store the statistics that explanations need; train it again"
    )]
    NoBackground,
    /// The ensemble counts its members' votes.
    #[error("votes are not a sum of contributions; explain one of its members, or use averaging or stacking")]
    Voting,
    /// The stored background does not belong to the model.
    #[error("its statistics of the training rows are corrupt; download or train it again")]
    Corrupt,
    /// SHAP values cannot be computed from an imported file.
    #[error("its file lacks the row counts of its nodes, or is too large; explain it with its own library")]
    Imported,
}

/// The effect of one word of a free text on a prediction.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct WordEffect {
    /// The word, as the text first spells it.
    pub word: String,
    /// The model's output minus its output without the word, on the explanation's scale.
    pub effect: f64,
}

impl WordEffect {
    #[doc(hidden)]
    pub fn new(word: String, effect: f64) -> Self {
        Self { word, effect }
    }
}

/// Formats effects with three significant digits, as in `'refund' +1.23, 'thanks' -0.4`.
fn list_words(effects: &[WordEffect]) -> String {
    let describe = |WordEffect { word, effect }: &WordEffect| {
        let rounded: f64 = format!("{effect:.2e}").parse().unwrap_or(*effect);
        format!("'{}' {rounded:+}", Truncated(word))
    };
    Vec::from_iter(effects.iter().map(describe)).join(", ")
}

/// The contributions of a model's input columns to its predictions for a batch of rows.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Explanation {
    /// The unit of `base` and `contributions`.
    pub scale: Scale,
    /// The class whose score is explained in each row, or `None` for regression.
    pub classes: Option<Vec<String>>,
    /// The base value of each row. With the row's contributions, it adds up to the model's output on `scale`.
    pub base: Vec<f64>,
    /// The input columns that the model uses.
    pub features: Vec<String>,
    /// One row per input row, and one column for each of `features`.
    pub contributions: Array2<f64>,
    /// For each free-text feature and each row, the few words with the largest effects, in that order. The effects are
    /// not terms of the sum.
    pub words: BTreeMap<String, Vec<Vec<WordEffect>>>,
}

impl Explanation {
    /// The output column with the explained class.
    pub const CLASS_COLUMN: &str = "explained_class";
    /// The output column with the [name of the scale](Scale::name).
    pub const SCALE_COLUMN: &str = "explanation_scale";
    /// The output column with the base value.
    pub const BASE_COLUMN: &str = "base_value";
    /// The prefix of the output columns with the contributions.
    pub const CONTRIBUTION_PREFIX: &str = "contribution_";
    /// The prefix of the output columns that list the [words](Self::words).
    pub const WORDS_PREFIX: &str = "top_words_";

    #[doc(hidden)]
    pub fn new(
        scale: Scale,
        classes: Option<Vec<String>>,
        base: Vec<f64>,
        features: Vec<String>,
        contributions: Array2<f64>,
    ) -> Self {
        Self { scale, classes, base, features, contributions, words: BTreeMap::new() }
    }

    /// Returns the columns of `predicted`, which must have the same rows, followed by those of the explanation.
    #[doc(hidden)]
    pub fn append_to(&self, predicted: &RecordBatch) -> RecordBatch {
        let mut fields = predicted.schema().fields().to_vec();
        let mut arrays = predicted.columns().to_vec();
        let mut push = |name: &str, array: ArrayRef| {
            fields.push(Arc::new(Field::new(name, array.data_type().clone(), true)));
            arrays.push(array);
        };
        if let Some(classes) = &self.classes {
            push(Self::CLASS_COLUMN, Arc::new(StringArray::from_iter_values(classes)));
        }
        let scales = std::iter::repeat_n(self.scale.name(), self.base.len());
        push(Self::SCALE_COLUMN, Arc::new(StringArray::from_iter_values(scales)));
        push(Self::BASE_COLUMN, Arc::new(Float64Array::from(self.base.clone())));
        for (feature, column) in self.features.iter().zip(self.contributions.columns()) {
            let name = format!("{}{feature}", Self::CONTRIBUTION_PREFIX);
            push(&name, Arc::new(Float64Array::from(column.to_vec())));
        }
        for (feature, rows) in &self.words {
            let lists = StringArray::from_iter_values(rows.iter().map(|effects| list_words(effects)));
            push(&format!("{}{feature}", Self::WORDS_PREFIX), Arc::new(lists));
        }
        RecordBatch::try_new(Arc::new(Schema::new(fields)), arrays)
            .expect("every column has one value per row")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_quoted_with_rounded_effects() {
        let effects = [("refund", 1234.5), ("=1+1", -0.04), ("a\u{1b}", 0.000_012_345_6)];
        let effects = effects.map(|(word, effect)| WordEffect::new(word.into(), effect));
        assert_eq!(list_words(&effects), r"'refund' +1230, '=1+1' -0.04, 'a\u{1b}' +0.0000123");
    }
}

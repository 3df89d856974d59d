//! The free texts of a text model's [`Pipeline`], whose scores come from the fit instead of the profile.

use arrow_array::RecordBatch;

use super::{Pipeline, presence};
use crate::{
    algorithm::Encoding,
    error::WorkError,
    learners::text::{MAX_TEXT_BYTES, MAX_TEXTS, NgramScores},
    preprocess::features::{Derived, words::free_text},
};

impl Pipeline {
    /// Returns a copy in which the first free texts have only their presence, and n-gram scores that are not yet fitted.
    pub(crate) fn with_unfitted_ngrams(&self) -> Self {
        let mut pipeline = self.clone();
        let has_words =
            |at: &usize| self.derived[*at].iter().any(|derived| matches!(derived, Derived::Words(_)));
        for feature in (0..self.columns.len()).filter(has_words).take(MAX_TEXTS) {
            pipeline.columns[feature].code = presence(Encoding::Dense);
            pipeline.indices[feature] = Default::default();
            pipeline.derived[feature] = vec![Derived::Ngrams(NgramScores::default())];
        }
        pipeline
    }

    fn ngram_features(&self) -> Vec<usize> {
        Vec::from_iter(
            (0..self.columns.len()).filter(|at| matches!(self.derived[*at][..], [Derived::Ngrams(_)])),
        )
    }

    /// Replaces the n-gram scores of each text.
    pub(crate) fn set_ngrams(&mut self, fitted: Vec<NgramScores>) {
        for (feature, scores) in self.ngram_features().into_iter().zip(fitted) {
            self.derived[feature] = vec![Derived::Ngrams(scores)];
        }
    }

    /// See [`Rows::text_positions`](crate::Rows::text_positions).
    pub(crate) fn text_positions(&self) -> Vec<usize> {
        let end = |feature: usize| (0..=feature).map(|at| self.feature_width(at)).sum();
        self.ngram_features().into_iter().map(end).collect()
    }

    /// See [`Rows::texts`](crate::Rows::texts).
    pub(crate) fn texts(
        &self,
        batch: &RecordBatch,
        rows: impl Iterator<Item = usize>,
    ) -> Result<Vec<Vec<String>>, WorkError> {
        let columns = self.input_columns(batch)?;
        let columns = Vec::from_iter(self.ngram_features().into_iter().filter_map(|at| columns[at].as_ref()));
        let cut = |text: &str| {
            let end = (0..=text.len().min(MAX_TEXT_BYTES)).rfind(|end| text.is_char_boundary(*end));
            text[..end.unwrap_or(0)].to_string()
        };
        Ok(rows.map(|row| columns.iter().map(|values| cut(&free_text(values, row))).collect()).collect())
    }
}

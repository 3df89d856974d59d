//! The fitted model, which adds the scores of each text to a linear function of the other features.

use dml_compute_base::kernels::softmax;
use ndarray::{Array2, ArrayView1};
use serde::{Deserialize, Serialize};

use super::vocabulary::NgramScores;
use crate::{
    Predict, Scores,
    interface::{
        explain::{ExplainError, Explainer, background},
        onnx,
    },
    linear_models::{
        descent::clamp_score,
        glm::{GlmModel, inverse_link},
        gram::LinearModel,
        softmax::Softmax,
    },
};

/// The effect of one encoded feature on consecutive outputs: all of them, or the one that a text's score belongs to.
#[derive(Serialize, Deserialize)]
pub(super) struct Term {
    pub(super) first_output: usize,
    pub(super) weights: Vec<f64>,
    /// The feature's mean in the training rows.
    pub(super) mean: f64,
    pub(super) importance: f64,
}

/// The scale of a model's outputs.
#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Link {
    Identity,
    Logit,
    Log,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct TextModel {
    pub(super) link: Link,
    /// One for regression and for two classes, and otherwise one per class.
    pub(super) intercepts: Vec<f64>,
    pub(super) terms: Vec<Term>,
    /// The scores of each text, until [`detach_ngrams`] removes them.
    pub(super) ngrams: Vec<NgramScores>,
}

/// Removes the scores of each text from the result of a fit, and returns them. They belong in the model's pipeline.
pub fn detach_ngrams(bytes: &mut Vec<u8>) -> Vec<NgramScores> {
    let Ok(mut model) = postcard::from_bytes::<TextModel>(bytes) else { return Vec::new() };
    let ngrams = std::mem::take(&mut model.ngrams);
    *bytes = postcard::to_allocvec(&model).expect("a model is plain data");
    ngrams
}

impl TextModel {
    fn outputs(&self, row: ArrayView1<f64>) -> Vec<f64> {
        let mut sums = self.intercepts.clone();
        for (term, value) in self.terms.iter().zip(row).filter(|(_, value)| **value != 0.0) {
            let sums = sums.get_mut(term.first_output..).unwrap_or_default();
            sums.iter_mut().zip(&term.weights).for_each(|(sum, weight)| *sum += weight * value);
        }
        sums.into_iter().map(clamp_score).collect()
    }

    fn classes(&self) -> usize {
        self.intercepts.len().max(2)
    }

    /// Returns the same function as an ordinary linear model, which has a weight for every feature and output.
    fn expand(&self) -> Option<Box<dyn Predict>> {
        let weight =
            |term: &Term, output: usize| term.weights.get(output.checked_sub(term.first_output)?).copied();
        let weights =
            |output| Vec::from_iter(self.terms.iter().map(|term| weight(term, output).unwrap_or(0.0)));
        let intercept = *self.intercepts.first()?;
        let linear = || LinearModel { intercept, weights: weights(0) };
        match self.link {
            Link::Identity => return Some(Box::new(linear())),
            Link::Log => return Some(Box::new(GlmModel { log: linear() })),
            Link::Logit => {}
        }
        let outputs =
            self.intercepts.iter().enumerate().map(|(at, last)| [weights(at), vec![*last]].concat());
        Some(Box::new(Softmax { classes: self.classes(), outputs: outputs.collect() }))
    }
}

impl Predict for TextModel {
    fn predict(&self, x: &Array2<f64>) -> Scores {
        let outputs = x.rows().into_iter().map(|row| self.outputs(row));
        match self.link {
            Link::Identity => return Scores::Values(outputs.flatten().collect()),
            Link::Log => return Scores::Values(outputs.flatten().map(inverse_link).collect()),
            Link::Logit => {}
        }
        let mut probabilities = Array2::zeros((x.nrows(), self.classes()));
        for (mut logits, mut row) in outputs.zip(probabilities.rows_mut()) {
            if logits.len() == 1 {
                logits.insert(0, 0.0);
            }
            softmax(&mut logits);
            row.iter_mut().zip(logits).for_each(|(cell, probability)| *cell = probability);
        }
        Scores::Probabilities(probabilities)
    }

    fn importance(&self) -> Option<Vec<f64>> {
        Some(self.terms.iter().map(|term| term.importance).collect())
    }

    fn explainer(&self, _: Option<&[u8]>) -> Result<Box<dyn Explainer>, ExplainError> {
        let means = Vec::from_iter(self.terms.iter().map(|term| term.mean));
        self.expand().ok_or(ExplainError::Corrupt)?.explainer(Some(&background::encode(&means)))
    }

    fn onnx(&self, graph: &mut onnx::Graph, x: onnx::Value) -> Option<onnx::Value> {
        self.expand()?.onnx(graph, x)
    }
}

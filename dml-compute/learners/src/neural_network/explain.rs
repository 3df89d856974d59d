//! Explanations of a network.
//!
//! The features change from their training means to the row's values one at a time, in column order and then in
//! reverse. Each gets the mean of its two effects. The contributions add up exactly, and are the Shapley values for
//! this baseline if no more than two features interact at once.

use super::model::NetworkModel;
use crate::interface::explain::{Explainer, Scale};

pub(super) struct NetworkExplainer {
    model: NetworkModel,
    means: Vec<f64>,
    base: Vec<f64>,
}

impl NetworkExplainer {
    pub(super) fn new(model: NetworkModel, means: Vec<f64>) -> Self {
        let base = on_scale(&model.raw_scores(1, |_, feature| means[feature]));
        Self { model, means, base }
    }

    /// Returns the weighted sum of the scores at each step of a path. `is_changed` gets a step and a feature.
    fn path(&self, row: &[f64], coefficients: &[f64], is_changed: fn(usize, usize) -> bool) -> Vec<f64> {
        let cell = |step: usize, feature: usize| {
            if is_changed(step, feature) { row[feature] } else { self.means[feature] }
        };
        let scores = self.model.raw_scores(self.means.len() + 1, cell);
        let combine = |outputs: &[f64]| {
            on_scale(outputs).iter().zip(coefficients).map(|(score, factor)| score * factor).sum::<f64>()
        };
        scores.chunks_exact(self.model.stored.outputs).map(combine).collect()
    }
}

/// Converts one row's outputs to the explainer's scale, without the term that all classes share.
fn on_scale(outputs: &[f64]) -> Vec<f64> {
    match *outputs {
        [value] => vec![value],
        [first, second] => vec![second - first],
        _ => {
            let shared = outputs.iter().sum::<f64>() / outputs.len() as f64;
            outputs.iter().map(|logit| logit - shared).collect()
        }
    }
}

impl Explainer for NetworkExplainer {
    fn scale(&self) -> Scale {
        match self.model.stored.outputs {
            1 => Scale::Value,
            2 => Scale::LogOdds,
            _ => Scale::Logit,
        }
    }

    fn width(&self) -> usize {
        self.means.len()
    }

    fn base(&self) -> &[f64] {
        &self.base
    }

    fn raw_scores(&self, row: &[f64]) -> Vec<f64> {
        on_scale(&self.model.raw_scores(1, |_, feature| row[feature]))
    }

    fn contributions(&self, row: &[f64], coefficients: &[f64]) -> Vec<f64> {
        let toward = self.path(row, coefficients, |step, feature| feature < step);
        let back = self.path(row, coefficients, |step, feature| feature >= step);
        let effect = |at: usize| (toward[at + 1] - toward[at]) / 2.0 + (back[at] - back[at + 1]) / 2.0;
        (0..self.means.len()).map(effect).collect()
    }

    fn cost(&self) -> u64 {
        2 * (self.means.len() as u64 + 1) * self.model.stored.parameters.len() as u64
    }

    fn cost_of_all_scores(&self) -> u64 {
        self.cost()
    }
}

//! The model shared by all linear classifiers: a linear score per class, converted to probabilities by
//! softmax.

use ndarray::Array2;
use serde::{Deserialize, Serialize};

use super::descent::{MAX_SCORE, clamp_score};
use crate::{
    Fit, Predict, Rows, Scores, WorkError,
    interface::{
        explain::{self, ExplainError, Explainer, Scale},
        onnx,
    },
};

/// A linear classifier. Binary models have one output (the second class against the first); multiclass models
/// have one per class.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "RawSoftmax")]
pub struct Softmax {
    /// Number of classes.
    pub classes: usize,
    /// The weights of each output: one per feature, then the intercept.
    pub outputs: Vec<Vec<f64>>,
}

/// The deserialized fields, before validation.
#[derive(Deserialize)]
struct RawSoftmax {
    classes: usize,
    outputs: Vec<Vec<f64>>,
}

impl TryFrom<RawSoftmax> for Softmax {
    type Error = &'static str;

    fn try_from(RawSoftmax { classes, outputs: rows }: RawSoftmax) -> Result<Self, Self::Error> {
        let width = rows.first().map_or(0, Vec::len);
        let is_valid = classes > 0
            && rows.len() == outputs(classes)
            && width > 0
            && rows.iter().all(|row| row.len() == width);
        if is_valid {
            Ok(Self { classes, outputs: rows })
        } else {
            Err("its weights do not match its number of classes")
        }
    }
}

/// Returns the number of outputs for a number of classes.
pub fn outputs(classes: usize) -> usize {
    if classes > 2 { classes } else { 1 }
}

impl Softmax {
    /// Builds a model from one weight vector per class. For two classes, only the difference is stored.
    pub fn from_classes(mut rows: Vec<Vec<f64>>) -> Self {
        let classes = rows.len();
        if classes == 2
            && let Some(second) = rows.pop()
        {
            let difference = |(first, second): (&f64, &f64)| second - first;
            rows[0] = rows[0].iter().zip(&second).map(difference).collect();
        }
        Self { classes, outputs: rows }
    }

    /// Builds a model from fitted weights.
    pub(super) fn from_fit(fit: &Fit, outputs: Vec<Vec<f64>>) -> Self {
        Self { classes: fit.classes, outputs }
    }

    /// Returns zero weights as the optimizer's initial point.
    pub(crate) fn zeros(fit: &Fit) -> Result<Vec<f64>, WorkError> {
        Ok(vec![0.0; outputs(fit.classes) * (fit.rows.width() + 1)])
    }
}

impl Predict for Softmax {
    fn predict(&self, x: &Array2<f64>) -> Scores {
        let mut out = Array2::zeros((x.nrows(), self.classes));
        let first = self.classes - self.outputs.len();
        let mut scores = vec![0.0; self.classes];
        for (x, mut out) in x.rows().into_iter().zip(out.rows_mut()) {
            scores.fill(0.0);
            for (score, weights) in scores[first..].iter_mut().zip(&self.outputs) {
                let features = weights.iter().zip(x).fold(0.0, |sum, (weight, x)| sum + weight * x);
                *score = clamp_score(features + weights.last().unwrap_or(&0.0));
            }
            softmax(&mut scores);
            out.iter_mut().zip(&scores).for_each(|(o, p)| *o = *p);
        }
        Scores::Probabilities(out)
    }

    /// Returns each feature's mean absolute weight. These are comparable because features are standardized.
    fn importance(&self) -> Option<Vec<f64>> {
        let width = self.outputs.first()?.len() - 1;
        let mean =
            |j: usize| self.outputs.iter().map(|w| w[j].abs()).sum::<f64>() / self.outputs.len() as f64;
        Some((0..width).map(mean).collect())
    }

    fn linear_scores(&self) -> Option<Vec<(&[f64], f64)>> {
        let outputs = self.outputs.iter().filter_map(|output| output.split_last());
        Some(outputs.map(|(intercept, weights)| (weights, *intercept)).collect())
    }

    fn background(&self, rows: &dyn Rows) -> Result<Option<Vec<u8>>, WorkError> {
        explain::linear::background(rows)
    }

    fn explainer(&self, background: Option<&[u8]>) -> Result<Box<dyn Explainer>, ExplainError> {
        let scale = if self.classes == 2 { Scale::LogOdds } else { Scale::Logit };
        let outputs = self.outputs.iter().filter_map(|output| output.split_last());
        explain::linear::explainer(
            scale,
            outputs.map(|(intercept, weights)| (weights, *intercept)),
            background,
        )
    }

    fn onnx(&self, graph: &mut onnx::Graph, x: onnx::Value) -> Option<onnx::Value> {
        let first = self.classes - self.outputs.len();
        let width = self.outputs.first()?.len() - 1;
        // The first class of a binary model has no weights and a score of 0.
        let rows = std::iter::repeat_n(vec![0.0; width + 1], first).chain(self.outputs.clone());
        let rows: Vec<Vec<f64>> = rows.collect();
        let weights: Vec<&[f64]> = rows.iter().map(|row| &row[..width]).collect();
        let intercepts: Vec<f64> = rows.iter().map(|row| row[width]).collect();
        let sums = graph.affine(x, &weights, &intercepts);
        let sums = graph.clamp_scores(sums, &vec![0.0; rows.len()], MAX_SCORE);
        Some(graph.softmax(sums))
    }
}

/// Converts scores to probabilities in place and returns their log-sum-exp.
pub fn softmax(scores: &mut [f64]) -> f64 {
    let top = scores.iter().copied().fold(f64::MIN, f64::max);
    scores.iter_mut().for_each(|s| *s = libm::exp(*s - top));
    let sum: f64 = scores.iter().sum();
    scores.iter_mut().for_each(|s| *s /= sum);
    top + libm::log(sum)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inconsistent_dimensions_are_rejected() {
        let read = |classes: usize, outputs: &[&[f64]]| {
            let model = Softmax { classes, outputs: outputs.iter().map(|row| row.to_vec()).collect() };
            let bytes = postcard::to_allocvec(&model).unwrap();
            postcard::from_bytes::<Softmax>(&bytes).is_ok_and(|read| read == model)
        };
        let row: &[f64] = &[1.0, 2.0];
        for (classes, outputs) in [(1, vec![row]), (2, vec![row]), (3, vec![row; 3])] {
            assert!(read(classes, &outputs));
        }
        let none: &[f64] = &[];
        let wrong = [(0, vec![]), (0, vec![row]), (2, vec![row; 2]), (3, vec![row]), (2, vec![none])];
        for (classes, outputs) in
            wrong.into_iter().chain([(3, vec![row, row, &row[..1]]), (usize::MAX, vec![row])])
        {
            assert!(!read(classes, &outputs), "{classes} {outputs:?}");
        }
    }
}

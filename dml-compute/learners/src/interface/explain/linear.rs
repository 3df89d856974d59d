//! Explanations of linear models: each weight times the feature's difference from its training mean. These are the
//! Shapley values for independent features (Lundberg and Lee 2017, "A Unified Approach to Interpreting Model
//! Predictions").

use super::{ExplainError, Explainer, Scale, background};
use crate::{WorkError, interface::learner::Rows};

/// Returns the background of a linear model: the mean of each encoded feature.
pub(crate) fn background(rows: &dyn Rows) -> Result<Option<Vec<u8>>, WorkError> {
    Ok(Some(background::encode(&rows.sample_means()?)))
}

/// Returns the explainer of a linear model. Each of `outputs` has the weights and the intercept of one raw score.
pub(crate) fn explainer<'a>(
    scale: Scale,
    outputs: impl IntoIterator<Item = (&'a [f64], f64)>,
    background: Option<&[u8]>,
) -> Result<Box<dyn Explainer>, ExplainError> {
    let outputs: Vec<_> = outputs.into_iter().collect();
    let width = outputs.first().map_or(0, |(weights, _)| weights.len());
    let means: Vec<f64> = background::decode(background, width)?;
    let at_means = |(weights, intercept): &(&[f64], f64)| {
        weights.iter().zip(&means).fold(*intercept, |sum, (weight, mean)| sum + weight * mean)
    };
    let mut base: Vec<f64> = outputs.iter().map(at_means).collect();
    let mut weights: Vec<Vec<f64>> = outputs.iter().map(|(weights, _)| weights.to_vec()).collect();
    if scale == Scale::Logit {
        // What all classes share has no effect on the probabilities, but dominates the scores of naive Bayes.
        let classes = base.len() as f64;
        let shared_base = base.iter().sum::<f64>() / classes;
        base.iter_mut().for_each(|score| *score -= shared_base);
        for feature in 0..width {
            let shared = weights.iter().map(|weights| weights[feature]).sum::<f64>() / classes;
            weights.iter_mut().for_each(|weights| weights[feature] -= shared);
        }
    }
    Ok(Box::new(LinearExplainer { scale, weights, means, base }))
}

struct LinearExplainer {
    scale: Scale,
    /// The weights of each raw score.
    weights: Vec<Vec<f64>>,
    means: Vec<f64>,
    base: Vec<f64>,
}

impl LinearExplainer {
    /// Returns each feature's contribution to the raw score that has these weights.
    fn terms(&self, weights: &[f64], row: &[f64]) -> impl Iterator<Item = f64> {
        let deviations = row.iter().zip(&self.means).map(|(value, mean)| value - mean);
        weights.iter().zip(deviations).map(|(weight, deviation)| weight * deviation)
    }
}

impl Explainer for LinearExplainer {
    fn scale(&self) -> Scale {
        self.scale
    }

    fn width(&self) -> usize {
        self.means.len()
    }

    fn base(&self) -> &[f64] {
        &self.base
    }

    fn raw_scores(&self, row: &[f64]) -> Vec<f64> {
        let outputs = self.weights.iter().zip(&self.base);
        outputs.map(|(weights, base)| base + self.terms(weights, row).sum::<f64>()).collect()
    }

    fn contributions(&self, row: &[f64], coefficients: &[f64]) -> Vec<f64> {
        let mut contributions = vec![0.0; self.width()];
        for (weights, coefficient) in self.weights.iter().zip(coefficients) {
            if *coefficient != 0.0 {
                for (sum, term) in contributions.iter_mut().zip(self.terms(weights, row)) {
                    *sum += coefficient * term;
                }
            }
        }
        contributions
    }

    fn cost(&self) -> u64 {
        self.width() as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_contribution_is_the_weight_times_the_deviation_from_the_mean() {
        let means = background::encode(&[1.0, 0.25]);
        let outputs = [(&[2.0, -4.0][..], 10.0), (&[1.0, 0.0][..], 0.0)];
        let value = explainer(Scale::Value, [outputs[0]], Some(&means)).unwrap();
        assert_eq!(value.base(), [11.0]);
        assert_eq!(value.raw_scores(&[3.0, 1.0]), [12.0]);
        assert_eq!(value.contributions(&[3.0, 1.0], &[1.0]), [4.0, -3.0]);
        // Logits are relative to their mean over the classes.
        let logits = explainer(Scale::Logit, outputs, Some(&means)).unwrap();
        assert_eq!(logits.base(), [5.0, -5.0]);
        assert_eq!(logits.contributions(&[3.0, 1.0], &[1.0, 0.0]), [1.0, -1.5]);
    }
}

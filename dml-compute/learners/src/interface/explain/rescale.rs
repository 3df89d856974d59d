//! Expresses the output that is explained as a linear function of a model's raw scores.
//!
//! The members of an ensemble are averaged after their link functions, so their contributions must be converted to
//! values or probabilities. A link function is replaced by its secant between the base scores and the row's scores,
//! as in the rescale rule of Shrikumar et al. 2017, "Learning Important Features Through Propagating Activation
//! Differences". The results add up exactly, but only approximate the Shapley values on the new scale.

use dml_compute_base::kernels::softmax;

use super::{Explainer, Scale};

/// One output of a model for one row, as `base + sum of coefficients[k] * (raw score k - base score k)`.
#[derive(Debug)]
pub struct LinearOutput {
    pub base: f64,
    pub coefficients: Vec<f64>,
}

impl LinearOutput {
    /// Returns the raw score of `class`, which is 0 for regression.
    pub fn raw(explainer: &dyn Explainer, class: usize) -> Self {
        let base = explainer.base();
        if matches!(explainer.scale(), Scale::LogOdds | Scale::Margin) {
            let sign = if class == 0 { -1.0 } else { 1.0 };
            return Self { base: sign * base[0], coefficients: vec![sign] };
        }
        let mut coefficients = vec![0.0; base.len()];
        coefficients[class] = 1.0;
        Self { base: base[class], coefficients }
    }

    /// Returns the predicted value, or the probability of `class`.
    pub fn predicted(explainer: &dyn Explainer, row: &[f64], class: usize) -> Self {
        let base = explainer.base();
        match explainer.scale() {
            // Only imported models have the last two, and they are not members of ensembles.
            Scale::Value | Scale::Probability | Scale::RawScore | Scale::Margin => {
                Self::raw(explainer, class)
            }
            scale @ (Scale::LogValue | Scale::Log1pValue) => {
                let score = explainer.raw_scores(row)[0];
                let slope = logarithmic_mean(libm::exp(score.max(base[0])), score - base[0]);
                let shift = f64::from(scale == Scale::Log1pValue);
                Self { base: libm::exp(base[0]) - shift, coefficients: vec![slope] }
            }
            Scale::LogOdds => {
                // The first class has a constant score of 0.
                let mut output = probability(&[0.0, base[0]], &[0.0, explainer.raw_scores(row)[0]], class);
                output.coefficients.remove(0);
                output
            }
            Scale::Logit => probability(base, &explainer.raw_scores(row), class),
        }
    }
}

/// Linearizes the softmax probability of `class`.
///
/// With probabilities `p` at the base and `q` in the row, `q[c] - p[c]` is the sum over the other classes `k` of
/// `q[c] * p[k] - p[c] * q[k]`. The logarithms of those two products differ by the change in `score[c] - score[k]`, so
/// each term is that change times the products' logarithmic mean.
fn probability(base: &[f64], scores: &[f64], class: usize) -> LinearOutput {
    let [p, q] = [base, scores].map(|scores| {
        let mut probabilities = scores.to_vec();
        softmax(&mut probabilities);
        probabilities
    });
    let mut coefficients = vec![0.0; base.len()];
    for other in (0..base.len()).filter(|other| *other != class) {
        let change = (scores[class] - base[class]) - (scores[other] - base[other]);
        let slope = logarithmic_mean(f64::max(q[class] * p[other], p[class] * q[other]), change);
        coefficients[class] += slope;
        coefficients[other] = -slope;
    }
    LinearOutput { base: p[class], coefficients }
}

/// Returns `(a - b) / (ln a - ln b)`, given the larger of the two and the denominator. This form is accurate when
/// they are nearly equal, and when the smaller underflows.
fn logarithmic_mean(larger: f64, log_ratio: f64) -> f64 {
    let distance = log_ratio.abs();
    if distance == 0.0 { larger } else { larger * -libm::expm1(-distance) / distance }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::interface::explain::{background, linear};

    /// Returns the output that is reconstructed for a model whose raw scores are `base` plus the row.
    fn reconstructed(scale: Scale, base: &[f64], row: &[f64], class: usize) -> f64 {
        let unit = |output: usize| (0..row.len()).map(|at| f64::from(at == output)).collect::<Vec<_>>();
        let weights: Vec<_> = (0..row.len()).map(unit).collect();
        let outputs = weights.iter().map(Vec::as_slice).zip(base.iter().copied());
        let means = background::encode(&vec![0.0; row.len()]);
        let explainer = linear::explainer(scale, outputs, Some(&means)).unwrap();
        let output = LinearOutput::predicted(&*explainer, row, class);
        output.base + explainer.contributions(row, &output.coefficients).iter().sum::<f64>()
    }

    #[test]
    fn rescaled_contributions_add_up_to_the_prediction() {
        for change in [0.0, 1e-12, -0.7, 3.0, -900.0, 600.0] {
            let value = libm::exp(0.5 + change);
            let found = reconstructed(Scale::LogValue, &[0.5], &[change], 0);
            assert!((found - value).abs() < 1e-12 * value.max(1.0), "{change}");
            let found = reconstructed(Scale::Log1pValue, &[0.5], &[change], 0);
            assert!((found + 1.0 - value).abs() < 1e-12 * value.max(1.0), "{change}");

            let p = 1.0 / (1.0 + libm::exp(-0.5 - change));
            assert!((reconstructed(Scale::LogOdds, &[0.5], &[change], 1) - p).abs() < 1e-12);
            assert!((reconstructed(Scale::LogOdds, &[0.5], &[change], 0) - (1.0 - p)).abs() < 1e-12);

            let mut probabilities = [0.5 + change, -1.0 + 2.0, 0.2 - change];
            softmax(&mut probabilities);
            for (class, p) in probabilities.iter().enumerate() {
                let found = reconstructed(Scale::Logit, &[0.5, -1.0, 0.2], &[change, 2.0, -change], class);
                assert!((found - p).abs() < 1e-12, "{change}, class {class}");
            }
        }
    }

    #[test]
    fn a_shift_of_all_scores_contributes_nothing() {
        let output = probability(&[0.1, 0.2, -0.4], &[2.0, -1.0, 0.5], 2);
        assert!(output.coefficients.iter().sum::<f64>().abs() < 1e-15);
    }
}

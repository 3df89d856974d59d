//! Explanations of Gaussian naive Bayes. Its log-likelihoods are sums of one term per feature, so each term's difference
//! from its mean is the Shapley value for independent features. The mean is taken over the model's own distributions.

use super::{ClassGaussian, MAX_SQUARED_DEVIATION};
use crate::interface::explain::{Explainer, Scale};

/// The score of a class without training rows.
const IMPOSSIBLE: f64 = -1e300;

pub(super) struct GaussianExplainer {
    classes: Vec<ClassGaussian>,
    /// The mean and the variance of each feature over all classes.
    moments: Vec<(f64, f64)>,
    base: Vec<f64>,
}

impl GaussianExplainer {
    /// Returns `None` if the classes differ in their number of features.
    pub(super) fn new(classes: &[ClassGaussian]) -> Option<Self> {
        let width = classes.first()?.mean.len();
        if classes.iter().any(|class| class.mean.len() != width || class.variance.len() != width) {
            return None;
        }
        let moments = Vec::from_iter((0..width).map(|at| {
            let mean: f64 = classes.iter().map(|class| class.prior * class.mean[at]).sum();
            let spread = |class: &ClassGaussian| {
                class.variance[at] + (class.mean[at] - mean) * (class.mean[at] - mean)
            };
            (mean, classes.iter().map(|class| class.prior * spread(class)).sum::<f64>())
        }));
        let mut explainer = Self { classes: classes.to_vec(), moments, base: Vec::new() };
        let mean_score = |class: &ClassGaussian| {
            class.constant() + (0..width).map(|at| explainer.mean_term(class, at)).sum::<f64>()
        };
        let mut base = explainer.to_scores(mean_score);
        if let [first, second] = classes {
            base[0] += IMPOSSIBLE * (f64::from(second.prior <= 0.0) - f64::from(first.prior <= 0.0));
        } else {
            base.iter_mut()
                .zip(classes)
                .for_each(|(score, class)| *score += IMPOSSIBLE * f64::from(class.prior <= 0.0));
        }
        explainer.base = base;
        Some(explainer)
    }

    fn mean_term(&self, class: &ClassGaussian, feature: usize) -> f64 {
        let (mean, variance) = self.moments[feature];
        let deviation = mean - class.mean[feature];
        -0.5 * (variance + deviation * deviation) / class.variance[feature]
    }

    /// Converts a value per class to raw scores: the difference of two, or else each minus their mean. A class without
    /// rows has 0.
    fn to_scores(&self, value: impl Fn(&ClassGaussian) -> f64) -> Vec<f64> {
        let values =
            Vec::from_iter(self.classes.iter().map(|class| (class.prior > 0.0).then(|| value(class))));
        let shared = values.iter().flatten().sum::<f64>() / values.iter().flatten().count() as f64;
        let scores = Vec::from_iter(values.iter().map(|value| value.map_or(0.0, |value| value - shared)));
        if let [first, second] = scores[..] { vec![second - first] } else { scores }
    }

    /// Returns the contributions of one feature to the raw scores.
    fn effects(&self, feature: usize, value: f64) -> Vec<f64> {
        self.to_scores(|class| {
            let deviation = value - class.mean[feature];
            let distance = (deviation * deviation / class.variance[feature]).min(MAX_SQUARED_DEVIATION);
            -0.5 * distance - self.mean_term(class, feature)
        })
    }
}

impl Explainer for GaussianExplainer {
    fn scale(&self) -> Scale {
        if self.classes.len() == 2 { Scale::LogOdds } else { Scale::Logit }
    }

    fn width(&self) -> usize {
        self.moments.len()
    }

    fn base(&self) -> &[f64] {
        &self.base
    }

    fn raw_scores(&self, row: &[f64]) -> Vec<f64> {
        let mut scores = self.base.clone();
        for (feature, value) in row.iter().enumerate() {
            scores.iter_mut().zip(self.effects(feature, *value)).for_each(|(score, effect)| *score += effect);
        }
        scores
    }

    fn contributions(&self, row: &[f64], coefficients: &[f64]) -> Vec<f64> {
        let weighted = |(feature, value): (usize, &f64)| {
            self.effects(feature, *value)
                .iter()
                .zip(coefficients)
                .map(|(effect, factor)| effect * factor)
                .sum()
        };
        row.iter().enumerate().map(weighted).collect()
    }

    fn cost(&self) -> u64 {
        (8 * self.width() * self.classes.len()) as u64
    }

    fn cost_of_all_scores(&self) -> u64 {
        2 * self.cost()
    }
}

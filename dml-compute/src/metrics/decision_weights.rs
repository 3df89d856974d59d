//! Tuning of decision weights: the factors of a multiclass model's probabilities when it chooses a label.
//!
//! A class's weight is a power of its inverse frequency (Menon et al. 2021, "Long-tail learning via logit adjustment").
//! Only the exponent is tuned, because a free weight per class would overfit the few rows of the rare classes.

use dml_core::Metric;
use ndarray::ArrayView1;

use super::{
    confusion::{ClassCounts, matthews_correlation, mean},
    decide,
};

/// The exponents are this many multiples of the step. The first, 0, predicts the most probable class.
const EXPONENTS: u32 = 17;
const EXPONENT_STEP: f64 = 0.125;

/// The results of each exponent on each part of the validation rows.
pub(crate) struct DecisionTuner {
    trials: Vec<ExponentTrial>,
}

struct ExponentTrial {
    weights: Vec<f64>,
    /// The counts by part, then by class. The last class represents all unknown ones.
    counts: Vec<Vec<ClassCounts>>,
}

impl DecisionTuner {
    /// `sizes` has the total sample weight of each class. A class without rows counts as the rarest.
    pub(crate) fn new(sizes: &[f64], parts: usize) -> Self {
        let smallest = sizes.iter().copied().filter(|size| *size > 0.0).reduce(f64::min).unwrap_or(1.0);
        let largest = sizes.iter().copied().fold(smallest, f64::max);
        let trials = (0..EXPONENTS).map(|step| {
            let exponent = f64::from(step) * EXPONENT_STEP;
            let weight = |size: &f64| libm::pow(largest / size.max(smallest), exponent).min(f64::MAX);
            ExponentTrial {
                weights: sizes.iter().map(weight).collect(),
                counts: vec![vec![ClassCounts::default(); sizes.len() + 1]; parts],
            }
        });
        Self { trials: trials.collect() }
    }

    /// Records a row with its true class and its sample weight.
    pub(crate) fn record(&mut self, part: usize, probabilities: ArrayView1<f64>, class: usize, weight: f64) {
        for trial in &mut self.trials {
            let prediction = decide(probabilities, None, &trial.weights);
            let counts = &mut trial.counts[part];
            counts[class.min(trial.weights.len())].actual += weight;
            counts[prediction].predicted += weight;
            if prediction == class {
                counts[class].hits += weight;
            }
        }
    }

    /// Returns the weights that maximize `metric` on all parts but `left_out`. The most even of equals win.
    pub(crate) fn best(&self, metric: &str, left_out: Option<usize>) -> &[f64] {
        let mut best = &self.trials[0];
        let mut best_score = f64::NEG_INFINITY;
        for trial in &self.trials {
            let score = trial.score(Metric::from_name(metric), left_out);
            if score > best_score {
                best = trial;
                best_score = score;
            }
        }
        &best.weights
    }
}

impl ExponentTrial {
    /// Computes a [decision metric](dml_core::Recipe::decision_metric).
    fn score(&self, metric: Option<Metric>, left_out: Option<usize>) -> f64 {
        let mut classes = vec![ClassCounts::default(); self.weights.len() + 1];
        for (_, part) in self.counts.iter().enumerate().filter(|(part, _)| Some(*part) != left_out) {
            for (sum, counts) in classes.iter_mut().zip(part) {
                sum.hits += counts.hits;
                sum.actual += counts.actual;
                sum.predicted += counts.predicted;
            }
        }
        let present = classes.iter().copied().filter(|class| class.actual > 0.0);
        match metric {
            Some(Metric::MacroF1) => mean(present.map(ClassCounts::f1)),
            Some(Metric::Mcc) => matthews_correlation(&classes),
            _ => mean(present.map(ClassCounts::recall)),
        }
    }
}

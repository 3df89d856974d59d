//! Temperature scaling, which makes class probabilities more or less confident and keeps their order.

use serde::{Deserialize, Serialize};

use crate::{
    learner::Scores,
    onnx::{Attribute, Graph, Value},
};

/// The candidate exponents run from 0.5 to 2 in this many steps, of which the one at `UNCHANGED` is 1.
const CANDIDATES: usize = 31;
const UNCHANGED: usize = 10;
/// The gain in log-likelihood that a temperature needs: about a likelihood-ratio test at 5 %.
const MIN_GAIN: f64 = 2.0;
/// A row whose class has a lower probability, as if a fold lacked the class, says nothing about the temperature.
const MIN_PROBABILITY: f64 = 1e-15;

/// Raises probabilities to a power, and normalizes them.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) struct Temperature {
    pub(crate) exponent: f64,
}

/// The weighted log loss of some rows with each candidate exponent.
#[derive(Default)]
pub(crate) struct TemperatureLosses {
    sums: [f64; CANDIDATES],
    weight: f64,
    squared_weight: f64,
}

fn exponent(candidate: usize) -> f64 {
    (candidate + UNCHANGED) as f64 / (2 * UNCHANGED) as f64
}

impl TemperatureLosses {
    /// `truth` has each row's class index, and `repeats`, unless it is empty, the rows that each represents. The losses of a
    /// regression are empty.
    pub(crate) fn new(scores: &Scores, truth: &[f64], weights: Option<&[f64]>, repeats: &[u32]) -> Self {
        let mut losses = Self::default();
        let Scores::Probabilities(probabilities) = scores else { return losses };
        for (at, (row, class)) in probabilities.rows().into_iter().zip(truth).enumerate() {
            let Some(own) = row.get(*class as usize).filter(|own| **own >= MIN_PROBABILITY) else { continue };
            let own_weight = weights.map_or(1.0, |weights| weights[at]);
            let weight = own_weight * repeats.get(at).map_or(1.0, |count| f64::from(*count));
            let log_odds = Vec::from_iter(row.iter().map(|other| libm::log(other / own)));
            for (candidate, sum) in losses.sums.iter_mut().enumerate() {
                let odds = log_odds.iter().map(|log| libm::exp(log * exponent(candidate)));
                *sum += weight * libm::log(odds.sum());
            }
            losses.weight += weight;
            losses.squared_weight += weight * own_weight;
        }
        losses
    }
}

impl Temperature {
    /// Returns the temperature with the lowest loss on `parts`, or `None` if its gain could be chance.
    pub(crate) fn fit<'a>(parts: impl IntoIterator<Item = &'a TemperatureLosses>) -> Option<Self> {
        let mut all = TemperatureLosses::default();
        for part in parts {
            all.sums.iter_mut().zip(part.sums).for_each(|(sum, loss)| *sum += loss);
            all.weight += part.weight;
            all.squared_weight += part.squared_weight;
        }
        let best = (0..CANDIDATES).min_by(|a, b| all.sums[*a].total_cmp(&all.sums[*b]))?;
        // Scale the weights so that they sum to the effective number of rows.
        let gain = (all.sums[UNCHANGED] - all.sums[best]) * all.weight;
        (gain > MIN_GAIN * all.squared_weight).then(|| Self { exponent: exponent(best) })
    }

    pub(crate) fn is_valid(self) -> bool {
        (exponent(0)..=exponent(CANDIDATES - 1)).contains(&self.exponent)
    }

    pub(crate) fn apply(self, scores: &mut Scores) {
        let Scores::Probabilities(probabilities) = scores else { return };
        for mut row in probabilities.rows_mut() {
            row.mapv_inplace(|probability| libm::pow(probability, self.exponent));
            let sum: f64 = row.iter().sum();
            row.mapv_inplace(|power| power / sum);
        }
    }

    /// Adds the nodes that do what [`Self::apply`] does.
    pub(crate) fn onnx(self, graph: &mut Graph, probabilities: Value) -> Value {
        let exponent = graph.doubles(&[1], &[self.exponent]);
        let powers = graph.node("Pow", &[probabilities, exponent], &[]);
        let axis = graph.integers(&[1], &[1]);
        let sums = graph.node("ReduceSum", &[powers, axis], &[("keepdims", Attribute::Int(1))]);
        graph.node("Div", &[powers, sums], &[])
    }
}

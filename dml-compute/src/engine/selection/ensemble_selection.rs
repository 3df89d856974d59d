//! Ensemble selection (Caruana et al. 2004, "Ensemble selection from libraries of models"): repeatedly adds, with
//! replacement, the candidate that gives the mean of the chosen ones the lowest loss on held-out rows.

use rayon::prelude::*;

/// Number of greedy steps, and so the resolution of the weights.
const STEPS: usize = 25;

/// Maximum number of models in an ensemble.
const MAX_MODELS: usize = crate::model::MAX_MEMBERS;

/// Maximum total size of the members. The best candidate is used even if it alone is larger.
pub(crate) const MAX_BYTES: u64 = 256 << 20;

/// The cost of including a candidate, which may be a bag of several models.
#[derive(Debug, Clone, Copy, Default, serde::Serialize, serde::Deserialize)]
pub(crate) struct Footprint {
    pub(crate) models: usize,
    pub(crate) bytes: u64,
}

/// Held-out rows with each candidate's predictions for them.
pub(crate) struct Library<L> {
    /// For each candidate and row, the predicted value or the probability of the true class.
    pub(crate) predictions: Vec<Vec<f64>>,
    pub(super) footprints: Vec<Footprint>,
    /// Returns the loss of a prediction for the row with this index, multiplied by the row's weight.
    pub(crate) loss: L,
}

impl<L: Fn(usize, f64) -> f64 + Sync> Library<L> {
    /// Returns the weight of each candidate, fitted on `rows`. The weights sum to 1.
    pub(crate) fn select(&self, rows: &[usize]) -> Vec<f64> {
        let mut counts = vec![0_u32; self.predictions.len()];
        let mut sums = vec![0.0; rows.len()];
        let mut best = (f64::INFINITY, Vec::new());
        for step in 1..=STEPS {
            let loss_with = |candidate: usize| {
                let predictions = &self.predictions[candidate];
                let mean =
                    |(row, sum): (&usize, &f64)| (self.loss)(*row, (sum + predictions[*row]) / step as f64);
                let loss: f64 = rows.iter().zip(&sums).map(mean).sum();
                (if loss.is_nan() { f64::INFINITY } else { loss }, candidate)
            };
            let eligible = (0..counts.len())
                .into_par_iter()
                .filter(|candidate| self.is_within_limits(&counts, *candidate));
            let losses: Vec<_> = eligible.map(loss_with).collect();
            let Some(&(loss, chosen)) = losses.iter().min_by(|a, b| a.0.total_cmp(&b.0)) else { break };
            counts[chosen] += 1;
            sums.iter_mut().zip(rows).for_each(|(sum, row)| *sum += self.predictions[chosen][*row]);
            // A step can make the ensemble worse, so keep the best one so far.
            if step == 1 || loss < best.0 {
                best = (loss, counts.iter().map(|count| f64::from(*count) / step as f64).collect());
            }
        }
        best.1
    }

    /// Returns `true` if the ensemble stays within its limits with `candidate`.
    fn is_within_limits(&self, counts: &[u32], candidate: usize) -> bool {
        if counts[candidate] > 0 || counts.iter().all(|count| *count == 0) {
            return true;
        }
        let members = || (0..counts.len()).filter(|at| counts[*at] > 0 || *at == candidate);
        members().map(|at| self.footprints[at].models).sum::<usize>() <= MAX_MODELS
            && members().map(|at| self.footprints[at].bytes).sum::<u64>() <= MAX_BYTES
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Selects among constant predictions for a target of 0.
    fn weights(predictions: &[f64], footprint: Footprint) -> Vec<f64> {
        let library = Library {
            predictions: predictions.iter().map(|value| vec![*value]).collect(),
            footprints: vec![footprint; predictions.len()],
            loss: |_, prediction: f64| prediction * prediction,
        };
        library.select(&[0])
    }

    #[test]
    fn errors_that_cancel_are_combined() {
        assert_eq!(weights(&[50.0, 1.0, -3.0], Footprint::default()), [0.0, 0.75, 0.25]);
    }

    #[test]
    fn a_candidate_that_does_not_help_gets_no_weight() {
        assert_eq!(weights(&[f64::NAN, 2.0, 1.0, 1.0], Footprint::default()), [0.0, 0.0, 1.0, 0.0]);
    }

    #[test]
    fn the_ensemble_stays_within_its_limits() {
        for footprint in [Footprint { models: 51, bytes: 0 }, Footprint { models: 1, bytes: 2 * MAX_BYTES }] {
            assert_eq!(weights(&[1.0, -3.0], footprint), [1.0, 0.0]);
        }
    }
}

//! The algorithms that imported trees share with those that DML trains.

mod quadrature;
pub mod quickscorer;
pub mod shap;
pub mod speed;

/// Converts log-odds to a probability.
#[inline]
pub fn logistic(score: f64) -> f64 {
    1.0 / (1.0 + libm::exp(-score))
}

/// Converts unnormalized log-probabilities to probabilities, in place.
#[inline]
pub fn softmax(scores: &mut [f64]) {
    let max = scores.iter().copied().fold(f64::NEG_INFINITY, f64::max);
    scores.iter_mut().for_each(|score| *score = libm::exp(*score - max));
    let total = scores.iter().sum::<f64>();
    scores.iter_mut().for_each(|score| *score /= total);
}

//! A vectorized logistic function and log-loss derivatives. It is approximate and used only for training,
//! where the derivatives are quantized to 15 bits anyway.
//!
//! It uses only additions, multiplications and one division, in an order that the compiler must preserve. The
//! result is bit-identical on every CPU, with or without SIMD.

use multiversion::multiversion;

use super::objective::GradientBounds;
use crate::trees::histograms::stats::{Quantizer, ROUNDING_BIAS};

/// The number of rows that are processed at once. The compiler does not vectorize much shorter loops.
const LANES: usize = 128;
/// ln 2 split into two terms. The first has few enough significant bits that its products with integers are
/// exact.
const LN_2: (f64, f64) = (0.693_147_180_369_123_8, 1.908_214_929_270_587_7e-10);

/// Converts log-odds to a probability, with an error below 1e-9.
#[inline(always)]
pub(crate) fn probability(log_odds: f64) -> f64 {
    1.0 / (1.0 + exponential(-log_odds))
}

/// Returns e^x with a relative error below 1e-9, after clamping `x` (including NaN) to -700..700. The result
/// is 2^k times the Taylor series of the remainder, whose magnitude is at most ln 2 / 2.
#[inline(always)]
fn exponential(x: f64) -> f64 {
    #[expect(clippy::manual_clamp, reason = "clamp would propagate NaN")]
    let x = x.max(-700.0).min(700.0);
    let shifted = x * std::f64::consts::LOG2_E + ROUNDING_BIAS;
    let k = shifted - ROUNDING_BIAS;
    let r = (x - k * LN_2.0) - k * LN_2.1;
    let series =
        [1.0 / 40320.0, 1.0 / 5040.0, 1.0 / 720.0, 1.0 / 120.0, 1.0 / 24.0, 1.0 / 6.0, 0.5, 1.0, 1.0];
    let power = series.into_iter().reduce(|sum, term| sum * r + term).unwrap_or(1.0);
    f64::from_bits((shifted.to_bits().wrapping_add(1023)) << 52) * power
}

/// Returns the negative gradient and the Hessian of the binary log loss for one weighted row. `p` is the
/// predicted probability of the second class, and `label` is 1 if the row is in that class and 0 otherwise.
#[inline(always)]
pub(crate) fn derivatives(weight: f64, label: f64, p: f64) -> (f64, f64) {
    (weight * (label - p), weight * (p * (1.0 - p)))
}

/// Writes the packed derivatives (see [`crate::trees::histograms::stats::SplitStats`]) of the binary log loss to `words`, given
/// the class weights and each row's class, log-odds and [multiplicity](super::boosting_stats::Targets::multiplicities).
/// Returns the largest magnitudes of the derivatives.
// Compiled twice: for the baseline CPU and for AVX2.
#[multiversion(targets("x86_64+avx2"))]
pub(crate) fn packed_derivatives(
    quantizer: Quantizer<3>,
    weights: [f64; 2],
    classes: &[f64],
    log_odds: &[f64],
    multiplicities: &[u8],
    words: &mut [i64],
) -> GradientBounds {
    let mut bounds = [[0.0; LANES]; 2];
    let (classes, last_classes) = classes.as_chunks();
    let (log_odds, last_odds) = log_odds.as_chunks();
    let (words, last_words) = words.as_chunks_mut();
    let (counts, last_counts) = multiplicities.as_chunks();
    for (batch, ((classes, log_odds), words)) in classes.iter().zip(log_odds).zip(words).enumerate() {
        let counts = counts.get(batch).unwrap_or(&[1; LANES]);
        derive_lanes(quantizer, weights, classes, log_odds, counts, words, &mut bounds);
    }
    if let Some(first_class) = last_classes.first() {
        // Pad the last batch with copies of its first row, which do not change the bounds.
        let mut classes = [*first_class; LANES];
        let mut log_odds = [last_odds[0]; LANES];
        let mut counts = [last_counts.first().copied().unwrap_or(1); LANES];
        let mut words = [0; LANES];
        counts[..last_counts.len()].copy_from_slice(last_counts);
        classes[..last_classes.len()].copy_from_slice(last_classes);
        log_odds[..last_odds.len()].copy_from_slice(last_odds);
        derive_lanes(quantizer, weights, &classes, &log_odds, &counts, &mut words, &mut bounds);
        last_words.copy_from_slice(&words[..last_words.len()]);
    }
    let [gradient, hessian] = bounds.map(|bounds| bounds.into_iter().fold(0.0, f64::max));
    GradientBounds { gradient, hessian }
}

/// Computes the packed derivatives of one batch of rows and updates the per-lane bounds.
#[inline(always)]
fn derive_lanes(
    quantizer: Quantizer<3>,
    [first_weight, second_weight]: [f64; 2],
    classes: &[f64; LANES],
    log_odds: &[f64; LANES],
    counts: &[u8; LANES],
    words: &mut [i64; LANES],
    bounds: &mut [[f64; LANES]; 2],
) {
    // In separate loops, the dependency chains are short enough for the CPU to overlap many rows.
    let mut powers = *log_odds;
    powers.iter_mut().for_each(|power| *power = exponential(-*power));
    for i in 0..LANES {
        let p = 1.0 / (1.0 + powers[i]);
        let (weight, label) = if classes[i] < 1.0 { (first_weight, 0.0) } else { (second_weight, 1.0) };
        let count = f64::from(counts[i]);
        let (gradient, hessian) = derivatives(if count > 0.0 { weight } else { 0.0 }, label, p);
        let max_gradient = bounds[0][i];
        let max_hessian = bounds[1][i];
        bounds[0][i] = if gradient.abs() > max_gradient { gradient.abs() } else { max_gradient };
        bounds[1][i] = if hessian > max_hessian { hessian } else { max_hessian };
        words[i] = quantizer.word(gradient * count, hessian * count);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn approximation_is_close_to_libm() {
        for i in -80_000..80_000 {
            let x = f64::from(i) / 100.0;
            let exact = 1.0 / (1.0 + libm::exp(-x));
            assert!((probability(x) - exact).abs() < 1e-9, "{x}");
            let relative = exponential(x) / libm::exp(x.clamp(-700.0, 700.0)) - 1.0;
            assert!(relative.abs() < 1e-9, "{x}: {relative}");
        }
        assert_eq!(probability(0.0), 0.5);
        assert!(probability(f64::INFINITY) <= 1.0 && probability(f64::NEG_INFINITY) >= 0.0);
        assert!((0.0..=1.0).contains(&probability(f64::NAN)));
    }

    #[test]
    fn batched_derivatives_match_scalar_ones() {
        let quantizer = Quantizer::<3>::new(3.0, 0.75);
        let weights = [0.5, 3.0];
        let class = |row: usize| if row.is_multiple_of(3) { 1.0 } else { 0.0 };
        for rows in (0..30).chain([LANES, 2 * LANES + 3]) {
            let (classes, log_odds): (Vec<f64>, Vec<f64>) =
                (0..rows).map(|row| (class(row), row as f64 / 7.0 - 2.0)).unzip();
            let mut words = vec![0; rows];
            let bounds = packed_derivatives(quantizer, weights, &classes, &log_odds, &[], &mut words);
            let mut expected = [0.0; 2];
            for row in 0..rows {
                let p = probability(log_odds[row]);
                let (gradient, hessian) = derivatives(weights[class(row) as usize], class(row), p);
                assert_eq!(words[row], quantizer.word(gradient, hessian));
                expected = [f64::max(expected[0], gradient.abs()), f64::max(expected[1], hessian)];
            }
            assert_eq!([bounds.gradient, bounds.hessian], expected);
        }
    }
}

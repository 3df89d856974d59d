//! Probabilities from log-odds for many rows, for training alone: their derivatives are rounded to 15 bits anyway.
//!
//! Only sums, products and one division, in an order that no compiler changes: the same bits on every CPU, and several
//! rows at a time where it has such instructions.

use multiversion::multiversion;

use super::{
    objective::GradientBounds,
    stats::{Quantizer, ROUNDING_BIAS},
};

/// How many rows are looked at side by side.
const LANES: usize = 8;
/// ln 2 in two parts, the first short enough that its products with whole numbers are exact.
const LN_2: (f64, f64) = (0.693_147_180_369_123_8, 1.908_214_929_270_587_7e-10);

/// The probability of these log-odds, within 1e-9.
#[inline(always)]
pub(crate) fn probability(log_odds: f64) -> f64 {
    1.0 / (1.0 + exponential(-log_odds))
}

/// e to the power of x, for x brought into -700..700 (also if it is not a number), with a relative error below 1e-9: 2^k times
/// the Taylor series of what is left, which is at most ln 2 / 2.
#[inline(always)]
fn exponential(x: f64) -> f64 {
    #[expect(clippy::manual_clamp, reason = "that would leave NaN as it is")]
    let x = x.max(-700.0).min(700.0);
    let shifted = x * std::f64::consts::LOG2_E + ROUNDING_BIAS;
    let k = shifted - ROUNDING_BIAS;
    let r = (x - k * LN_2.0) - k * LN_2.1;
    let series =
        [1.0 / 40320.0, 1.0 / 5040.0, 1.0 / 720.0, 1.0 / 120.0, 1.0 / 24.0, 1.0 / 6.0, 0.5, 1.0, 1.0];
    let power = series.into_iter().reduce(|sum, term| sum * r + term).unwrap_or(1.0);
    f64::from_bits((shifted.to_bits().wrapping_add(1023)) << 52) * power
}

/// The first derivative of the log-loss of two classes, negative, and the second one: of a row that weighs so much and is
/// expected to be of the second class with probability `p`. `hit` is 1 if it is, else 0.
#[inline(always)]
pub(crate) fn derivatives(weight: f64, hit: f64, p: f64) -> (f64, f64) {
    (weight * (hit - p), weight * (p * (1.0 - p)))
}

/// The words (see [`super::stats::SplitStats`]) of rows of two classes, a row of which weighs so much, from their classes and
/// log-odds; and the greatest derivatives that they have.
// Compiled twice, for any CPU and for those with AVX2.
#[multiversion(targets("x86_64+avx2"))]
pub(crate) fn packed_derivatives(
    scale: Quantizer<3>,
    weights: [f64; 2],
    classes: &[f64],
    log_odds: &[f64],
    words: &mut [i64],
) -> GradientBounds {
    let mut reach = [[0.0; LANES]; 2];
    let ((classes, last_classes), (log_odds, last_odds)) = (classes.as_chunks(), log_odds.as_chunks());
    let (words, last_words) = words.as_chunks_mut();
    for ((classes, log_odds), words) in classes.iter().zip(log_odds).zip(words) {
        derive_lanes(scale, weights, classes, log_odds, words, &mut reach);
    }
    if let Some(first) = last_classes.first() {
        // Filled up by the first of them, which adds nothing to their reach.
        let (mut classes, mut log_odds, mut words) = ([*first; LANES], [last_odds[0]; LANES], [0; LANES]);
        classes[..last_classes.len()].copy_from_slice(last_classes);
        log_odds[..last_odds.len()].copy_from_slice(last_odds);
        derive_lanes(scale, weights, &classes, &log_odds, &mut words, &mut reach);
        last_words.copy_from_slice(&words[..last_words.len()]);
    }
    let [first, second] = reach.map(|reach| reach.into_iter().fold(0.0, f64::max));
    GradientBounds { gradient: first, hessian: second }
}

/// The words of some rows, side by side.
#[inline(always)]
fn derive_lanes(
    scale: Quantizer<3>,
    weights: [f64; 2],
    classes: &[f64; LANES],
    log_odds: &[f64; LANES],
    words: &mut [i64; LANES],
    reach: &mut [[f64; LANES]; 2],
) {
    for i in 0..LANES {
        let p = probability(log_odds[i]);
        let (weight, hit) = if classes[i] < 1.0 { (weights[0], 0.0) } else { (weights[1], 1.0) };
        let (first, second) = derivatives(weight, hit, p);
        let (greatest, strongest) = (reach[0][i], reach[1][i]);
        reach[0][i] = if first.abs() > greatest { first.abs() } else { greatest };
        reach[1][i] = if second > strongest { second } else { strongest };
        words[i] = scale.word(first, second);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn is_close_to_the_real_one() {
        for i in -80_000..80_000 {
            let x = f64::from(i) / 100.0;
            let real = 1.0 / (1.0 + libm::exp(-x));
            assert!((probability(x) - real).abs() < 1e-9, "{x}");
            let relative = exponential(x) / libm::exp(x.clamp(-700.0, 700.0)) - 1.0;
            assert!(relative.abs() < 1e-9, "{x}: {relative}");
        }
        assert_eq!(probability(0.0), 0.5);
        assert!(probability(f64::INFINITY) <= 1.0 && probability(f64::NEG_INFINITY) >= 0.0);
        assert!((0.0..=1.0).contains(&probability(f64::NAN)));
    }

    #[test]
    fn rows_side_by_side_say_what_each_says_alone() {
        let (scale, weights) = (Quantizer::<3>::new(3.0, 0.75), [0.5, 3.0]);
        let class = |row: usize| if row.is_multiple_of(3) { 1.0 } else { 0.0 };
        for rows in 0..30 {
            let (classes, log_odds): (Vec<f64>, Vec<f64>) =
                (0..rows).map(|row| (class(row), row as f64 / 7.0 - 2.0)).unzip();
            let mut words = vec![0; rows];
            let reach = packed_derivatives(scale, weights, &classes, &log_odds, &mut words);
            let mut greatest = [0.0; 2];
            for row in 0..rows {
                let p = probability(log_odds[row]);
                let (first, second) = derivatives(weights[class(row) as usize], class(row), p);
                assert_eq!(words[row], scale.word(first, second));
                greatest = [f64::max(greatest[0], first.abs()), f64::max(greatest[1], second)];
            }
            assert_eq!([reach.gradient, reach.hessian], greatest);
        }
    }
}

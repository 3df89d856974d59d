//! Gauss-Legendre quadrature on the unit interval.

use std::f64::consts::PI;

/// Newton's method converges quadratically from the initial guess, so this is ample.
const NEWTON_STEPS: usize = 8;

/// A rule of `N` points, which integrates polynomials of degree up to `2 * N - 1` exactly.
pub(super) struct Quadrature<const N: usize> {
    /// The points, strictly between 0 and 1.
    pub(super) points: [f64; N],
    pub(super) weights: [f64; N],
}

impl<const N: usize> Quadrature<N> {
    /// Computes the rule from the roots of the Legendre polynomial of degree `N`.
    pub(super) fn new() -> Self {
        let mut points = [0.0; N];
        let mut weights = [0.0; N];
        for index in 0..N {
            let mut root = libm::cos(PI * (index as f64 + 0.75) / (N as f64 + 0.5));
            for _ in 0..NEWTON_STEPS {
                let (value, slope) = legendre(N, root);
                root -= value / slope;
            }
            let (_, slope) = legendre(N, root);
            points[index] = (1.0 - root) / 2.0;
            weights[index] = 1.0 / ((1.0 - root * root) * slope * slope);
        }
        Self { points, weights }
    }
}

/// Returns the value and the derivative of a Legendre polynomial.
fn legendre(degree: usize, x: f64) -> (f64, f64) {
    let mut previous = 0.0;
    let mut value = 1.0;
    for k in (1..=degree).map(|k| k as f64) {
        let next = ((2.0 * k - 1.0) * x * value - (k - 1.0) * previous) / k;
        previous = value;
        value = next;
    }
    (value, degree as f64 * (x * value - previous) / (x * x - 1.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check<const N: usize>() {
        let rule = Quadrature::<N>::new();
        for degree in 0..2 * N as i32 {
            let terms =
                rule.points.iter().zip(rule.weights).map(|(point, weight)| weight * point.powi(degree));
            let error = terms.sum::<f64>() - 1.0 / f64::from(degree + 1);
            assert!(error.abs() < 1e-14, "{N} points, degree {degree}: {error}");
        }
    }

    #[test]
    fn polynomials_are_integrated_exactly() {
        check::<4>();
        check::<8>();
        check::<16>();
        check::<64>();
    }
}

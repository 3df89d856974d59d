//! Combines the predictions of an ensemble's members. Members are always summed in the order of their
//! training, so any subset gives bit-identical results on every worker.

use std::collections::BTreeMap;

use dml_core::Method;
use ndarray::{Array1, Array2};

use crate::{learner::Scores, metrics::argmax};

/// Returns equal weights that sum to 1.
pub fn uniform_weights(members: usize) -> Vec<f64> {
    vec![1.0 / members.max(1) as f64; members]
}

/// Combines the members' scores using `weights`, which must sum to 1. Returns `None` if there are no members,
/// or if their scores differ in task or shape.
///
/// Voting returns vote shares, so a tie goes to the first class.
pub fn combine(method: Method, weights: &[f64], members: &[&Scores]) -> Option<Scores> {
    if members.len() != weights.len() {
        return None;
    }
    let mut sum = None;
    for (member, weight) in members.iter().zip(weights) {
        sum = Some(add_member(method, sum, *weight, member)?);
    }
    sum
}

/// Adds a member's weighted scores to `sum`, which is `None` for the first member. Returns `None` if they differ in
/// task or shape.
pub(crate) fn add_member(
    method: Method,
    sum: Option<Scores>,
    weight: f64,
    member: &Scores,
) -> Option<Scores> {
    let mut sum = sum.unwrap_or_else(|| match member {
        Scores::Values(values) => Scores::Values(Array1::zeros(values.len())),
        Scores::Probabilities(p) => Scores::Probabilities(Array2::zeros(p.dim())),
    });
    match (&mut sum, member) {
        (Scores::Values(sum), Scores::Values(values)) if sum.len() == values.len() => {
            sum.scaled_add(weight, values);
        }
        (Scores::Probabilities(sum), Scores::Probabilities(p)) if sum.dim() == p.dim() => {
            if method == Method::Voting {
                for (mut row, p) in sum.rows_mut().into_iter().zip(p.rows()) {
                    if let Some(votes) = row.get_mut(argmax(p)) {
                        *votes += weight;
                    }
                }
            } else {
                sum.scaled_add(weight, p);
            }
        }
        _ => return None,
    }
    Some(sum)
}

/// Returns the weighted mean of the feature importance of those members that have a weight and report one.
pub(crate) fn mean_importance(
    members: impl Iterator<Item = (Option<BTreeMap<String, f64>>, f64)>,
) -> Option<BTreeMap<String, f64>> {
    let mut sums: BTreeMap<String, f64> = BTreeMap::new();
    for (importance, weight) in members.filter(|(_, weight)| *weight > 0.0) {
        for (feature, share) in importance.into_iter().flatten() {
            *sums.entry(feature).or_default() += weight * share;
        }
    }
    let total: f64 = sums.values().sum();
    if total > 0.0 {
        sums.values_mut().for_each(|sum| *sum /= total);
    }
    (!sums.is_empty()).then_some(sums)
}

/// Fits the weights that minimize squared error on the `chosen` rows. For a classifier, that is the Brier
/// (1950) score. Rows with a NaN target are skipped.
///
/// The weights are non-negative and sum to 1, so the ensemble never extrapolates beyond its members (Breiman
/// 1996; van der Laan, Polley and Hubbard 2007, "Super learner", section 3).
pub fn stacking_weights(
    members: &[&Scores],
    truth: &Array1<f64>,
    chosen: impl Fn(usize) -> bool,
) -> Vec<f64> {
    let mut products = Array2::<f64>::zeros((members.len(), members.len()));
    let mut errors = vec![0.0; members.len()];
    let mut rows = 0u64;
    for (row, truth) in truth.iter().enumerate().filter(|(row, truth)| chosen(*row) && !truth.is_nan()) {
        for output in 0..members.first().map_or(0, |scores| outputs(scores)) {
            for (error, scores) in errors.iter_mut().zip(members) {
                *error = error_of(scores, row, output, *truth);
            }
            for (i, a) in errors.iter().enumerate() {
                for (j, b) in errors.iter().enumerate() {
                    products[(i, j)] += a * b;
                }
            }
        }
        rows += 1;
    }
    let weights = uniform_weights(members.len());
    if rows == 0 || products.iter().any(|product| !product.is_finite()) {
        return weights;
    }
    minimize_on_simplex(&products, weights)
}

fn outputs(scores: &Scores) -> usize {
    match scores {
        Scores::Values(_) => 1,
        Scores::Probabilities(p) => p.ncols(),
    }
}

fn error_of(scores: &Scores, row: usize, output: usize, truth: f64) -> f64 {
    match scores {
        Scores::Values(values) => values.get(row).map_or(f64::NAN, |value| value - truth),
        Scores::Probabilities(p) => {
            let expected = if output as f64 == truth { 1.0 } else { 0.0 };
            p.get((row, output)).map_or(f64::NAN, |p| p - expected)
        }
    }
}

/// Maximum number of passes over all pairs of weights.
const MAX_PASSES: usize = 1000;

/// Minimizes wᵀEw over the simplex by pairwise coordinate descent, starting from `weights`. E is `products`.
/// As w sums to 1, wᵀEw is the sum of squared errors of the weighted mean.
fn minimize_on_simplex(products: &Array2<f64>, mut weights: Vec<f64>) -> Vec<f64> {
    let members = weights.len();
    for _ in 0..MAX_PASSES {
        let mut max_step = 0.0_f64;
        for i in 0..members {
            for j in i + 1..members {
                let gradient = |of: usize| (0..members).map(|k| products[(of, k)] * weights[k]).sum::<f64>();
                let curvature = products[(i, i)] + products[(j, j)] - 2.0 * products[(i, j)];
                if curvature <= 0.0 {
                    continue;
                }
                let step = ((gradient(j) - gradient(i)) / curvature).clamp(-weights[i], weights[j]);
                weights[i] += step;
                weights[j] -= step;
                max_step = max_step.max(step.abs());
            }
        }
        if max_step < 1e-9 {
            break;
        }
    }
    let sum: f64 = weights.iter().sum();
    weights.iter().map(|weight| weight.max(0.0) / sum).collect()
}

#[cfg(test)]
mod tests {
    use dml_core::rng;
    use ndarray::array;
    use proptest::prelude::*;

    use super::*;

    fn values(values: Vec<f64>) -> Scores {
        Scores::Values(Array1::from_vec(values))
    }

    fn numbers(scores: Option<Scores>) -> Array1<f64> {
        let Some(Scores::Values(values)) = scores else { panic!("expected regression values") };
        values
    }

    fn shares(scores: Option<Scores>) -> Array2<f64> {
        let Some(Scores::Probabilities(p)) = scores else { panic!("expected probabilities") };
        p
    }

    #[test]
    fn members_are_averaged_or_vote() {
        let a = values(vec![1.0, 2.0]);
        let b = values(vec![3.0, 2.0]);
        let c = values(vec![8.0, 2.0]);
        for method in [Method::Averaging, Method::Bagging, Method::Voting] {
            assert_eq!(numbers(combine(method, &[0.25, 0.25, 0.5], &[&a, &b, &c])), array![5.0, 2.0]);
        }
        let sure = Scores::Probabilities(array![[0.0, 1.0], [0.5, 0.5]]);
        let leans = Scores::Probabilities(array![[0.6, 0.4], [0.1, 0.9]]);
        let mean = shares(combine(Method::Averaging, &uniform_weights(2), &[&sure, &leans]));
        assert_eq!(mean, array![[0.3, 0.7], [0.3, 0.7]]);
        let votes = shares(combine(Method::Voting, &uniform_weights(2), &[&sure, &leans]));
        assert_eq!(votes, array![[0.5, 0.5], [0.5, 0.5]]);
        assert_eq!(argmax(votes.row(0)), 0, "ties go to the first class");
    }

    #[test]
    fn mismatched_scores_are_not_combined() {
        let one = values(vec![1.0]);
        let two = values(vec![1.0, 2.0]);
        let classes = Scores::Probabilities(array![[1.0]]);
        for (weights, members) in [
            (vec![], vec![]),
            (vec![1.0], vec![&one, &one]),
            (uniform_weights(2), vec![&one, &two]),
            (uniform_weights(2), vec![&one, &classes]),
            (uniform_weights(2), vec![&classes, &one]),
        ] {
            assert_eq!(combine(Method::Averaging, &weights, &members), None);
        }
    }

    fn squared_error(scores: &Scores, truth: &Array1<f64>, rows: std::ops::Range<usize>) -> f64 {
        rows.flat_map(|row| (0..outputs(scores)).map(move |output| (row, output)))
            .map(|(row, output)| error_of(scores, row, output, truth[row]))
            .map(|error| error * error)
            .sum()
    }

    /// Two members have opposite biases, one is noise and one is mediocre. The ensemble beats each of them.
    #[test]
    fn stacking_beats_its_best_member_on_held_out_rows() {
        let noise = |seed, row: usize| rng::uniform(seed, row as u64) - 0.5;
        let truth = Array1::from_shape_fn(400, |row| 10.0 * noise(1, row));
        let member = |seed, bias: f64, scale: f64| {
            values((0..400).map(|row| truth[row] + bias + scale * noise(seed, row)).collect())
        };
        let members = [member(2, 1.0, 1.0), member(3, -1.0, 1.0), member(4, 0.0, 20.0), member(5, 0.3, 2.0)];
        let all: Vec<&Scores> = members.iter().collect();
        let weights = stacking_weights(&all, &truth, |row| row < 200);
        assert!((weights.iter().sum::<f64>() - 1.0).abs() < 1e-12 && weights.iter().all(|w| *w >= 0.0));
        assert!(weights[2] < 0.02, "noise does not count: {weights:?}");
        let stacked = combine(Method::Stacking, &weights, &all).unwrap();
        let best = members
            .iter()
            .map(|member| squared_error(member, &truth, 200..400))
            .fold(f64::INFINITY, f64::min);
        assert!(squared_error(&stacked, &truth, 200..400) < 0.8 * best, "{weights:?}");
    }

    #[test]
    fn weights_are_uniform_without_rows() {
        let a = values(vec![1.0]);
        let b = values(vec![2.0]);
        assert_eq!(stacking_weights(&[&a, &b], &array![1.0], |_| false), [0.5, 0.5]);
        assert_eq!(stacking_weights(&[&a, &b], &array![f64::NAN], |_| true), [0.5, 0.5]);
        assert_eq!(stacking_weights(&[&a, &b], &array![1.0], |_| true), [1.0, 0.0]);
    }

    proptest! {
        /// No single member beats the ensemble on its fitting rows, even with identical, always wrong or
        /// perfect members.
        #[test]
        fn no_member_is_better_on_the_fitting_rows(
            seed in any::<u64>(), members in 1usize..6, classes in 0usize..4, same in any::<bool>(),
        ) {
            let draw = |member: usize, at: usize| {
                let member = if same && member == 1 { 0 } else { member };
                rng::uniform(rng::draw(seed, member as u64), at as u64)
            };
            let rows = 30;
            let score = |member: usize| match classes {
                0 => values((0..rows).map(|row| draw(member, row)).collect()),
                classes => {
                    let mut p = Array2::from_shape_fn((rows, classes), |(r, c)| draw(member, r * classes + c) + 1e-3);
                    p.rows_mut().into_iter().for_each(|mut row| { let sum = row.sum(); row /= sum; });
                    Scores::Probabilities(p)
                }
            };
            let truth = Array1::from_shape_fn(rows, |row| {
                if classes == 0 { draw(9, row) } else { rng::below(seed, row as u64, classes as u64) as f64 }
            });
            let members: Vec<Scores> = (0..members).map(score).collect();
            let members: Vec<&Scores> = members.iter().collect();
            let weights = stacking_weights(&members, &truth, |_| true);
            let stacked = combine(Method::Stacking, &weights, &members).unwrap();
            let stacked_error = squared_error(&stacked, &truth, 0..rows);
            for member in &members {
                prop_assert!(stacked_error <= squared_error(member, &truth, 0..rows) + 1e-6, "{weights:?}");
            }
            prop_assert_eq!(weights, stacking_weights(&members, &truth, |_| true));
        }
    }
}

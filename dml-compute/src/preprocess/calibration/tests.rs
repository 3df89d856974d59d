use dml_core::{IntervalCoverage, rng};
use ndarray::Array2;

use super::*;
use crate::learner::Scores;

fn ninety() -> IntervalCoverage {
    IntervalCoverage::new(0.9).unwrap()
}

fn row(split_key: u64, prediction: f64, error: f64) -> ValidationRow {
    ValidationRow { prediction, truth: prediction + error, weight: 1.0, split_key }
}

#[test]
fn intervals_have_their_coverage_over_many_seeds() {
    // The errors are exponential, so their distribution function gives the exact coverage.
    for (count, slope) in [(30, 0.0), (300, 0.0), (60, 9.0), (1000, 9.0)] {
        let mut covered = [0.0_f64; 10];
        for seed in 0..60 {
            let rows = Vec::from_iter((0..count).map(|at| {
                let [x, u] = [0, 1].map(|stream| rng::uniform(rng::draw(seed, stream), at));
                row(at, x, -(1.0 + slope * x) * libm::log(1.0 - u))
            }));
            let intervals = Intervals::fit(&rows, &[], false).unwrap();
            for (decile, sum) in covered.iter_mut().enumerate() {
                let x = (decile as f64 + 0.5) / 10.0;
                let [lower, upper] = intervals.bounds(ninety(), &[x], &[])[0];
                let above = |bound: f64| libm::exp((x - bound) / (1.0 + slope * x));
                *sum += (above(lower) - above(upper)) / 60.0;
            }
        }
        let overall = covered.iter().sum::<f64>() / 10.0;
        assert!((0.88..=0.93).contains(&overall), "{count} rows, slope {slope}: {overall}");
        assert!(count < 1000 || covered.iter().all(|share| *share > 0.86), "{covered:?}");
    }
}

#[test]
fn bounds_are_order_statistics_of_weighted_errors() {
    let bounds = |rows: &[ValidationRow], is_symmetric| {
        Intervals::fit(rows, &[], is_symmetric).unwrap().bounds(ninety(), &[0.0], &[])[0].map(f64::round)
    };
    let mut rows = Vec::from_iter((1..200).map(|at| row(at, 0.0, at as f64)));
    assert_eq!(bounds(&rows, false), [10.0, 190.0]);
    assert!(matches!(bounds(&rows, true), [lower, upper] if lower == -upper && (upper - 180.0).abs() <= 1.0));
    rows[99..].iter_mut().for_each(|row| row.weight = 1e-9);
    assert_eq!(bounds(&rows, false)[0], 5.0);
    assert_eq!(Intervals::fit(&rows, &[], false).unwrap().rows, 99);

    assert_eq!(bounds(&Vec::from_iter((0..99).map(|at| row(at, at as f64, 0.0))), false), [0.0, 0.0]);
    assert_eq!(Intervals::fit(&[row(0, f64::NAN, 0.0)], &[], false), None);
    assert_eq!(
        [0.9, 0.99].map(|share| Intervals::min_rows(IntervalCoverage::new(share).unwrap())),
        [19, 199]
    );
}

#[test]
fn a_temperature_is_fitted_only_to_miscalibrated_probabilities() {
    // The true odds are 4 to 1.
    let truth = Vec::from_iter((0..500).map(|row| f64::from(row % 5 != 0)));
    for (odds, expected) in [(2.0_f64, Some(2.0)), (16.0, Some(0.5)), (4.4, None)] {
        let scores = Scores::Probabilities(Array2::from_shape_fn((500, 2), |(_, class)| {
            [1.0, odds][class] / (1.0 + odds)
        }));
        for weights in [None, Some(&[1000.0; 500][..])] {
            let fitted = Temperature::fit([&TemperatureLosses::new(&scores, &truth, weights, &[])]);
            assert_eq!(fitted.map(|temperature| temperature.exponent), expected);
        }
    }
}

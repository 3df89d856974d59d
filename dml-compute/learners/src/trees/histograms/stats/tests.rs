use proptest::prelude::*;

use super::{class_counts::is_one_class, *};

fn total<S: SplitStats>(stats: &S, rows: u32) -> S::Total {
    let mut total = stats.zero();
    stats.words()[..rows as usize].iter().for_each(|&word| S::add(word, 1, total.as_mut()));
    total
}

#[test]
fn extreme_targets_neither_panic_nor_vanish() {
    for size in [0.0, 1e-320, 1e-9, 1.0, 1e300, f64::MAX] {
        let stats = GradientStats::squared_error(&[size, -size, size, size], |_| 1);
        let leaf = stats.leaf_values(&total(&stats, 4))[0];
        assert!((leaf - size / 2.0).abs() <= size * 1e-6 + 1e-300, "{size}: {leaf}");
    }
}

#[test]
fn gini_of_two_classes_is_twice_squared_error() {
    let rows = [(0, 1), (1, 2), (1, 1), (0, 3)];
    let classes = PackedClassCounts::<2>::new([1.0; 2], rows.into_iter());
    let [zeros, ones] = [4.0, 3.0];
    let score = classes.score(&total(&classes, 4));
    assert!((score - (zeros * zeros + ones * ones) / 7.0).abs() < 1e-12);
    assert_eq!(classes.leaf_values(&total(&classes, 4)), [4.0 / 7.0, 3.0 / 7.0]);
    let wide = WideClassCounts::new(vec![1.0; 2], rows.into_iter());
    assert_eq!(wide.score(&total(&wide, 4)), score);
}

/// Returns the total of all rows twice: by summing words before unpacking, and by unpacking each word.
fn packed_and_unpacked_totals<S: SplitStats>(stats: &S) -> (S::Total, S::Total) {
    let rows = stats.words().len() as u32;
    assert!(rows <= WORD_CAPACITY);
    let mut packed = stats.zero();
    S::add(stats.words().iter().sum(), 1, packed.as_mut());
    (packed, total(stats, rows))
}

#[test]
fn fields_hold_the_sums_of_extremes() {
    let limit = WORD_CAPACITY as usize;
    for sign in [1.0, -1.0] {
        let (packed, unpacked) =
            packed_and_unpacked_totals(&GradientStats::squared_error(&vec![sign; limit], |_| MAX_WEIGHT));
        assert_eq!(packed, unpacked);
        let (packed, unpacked) =
            packed_and_unpacked_totals(&GradientStats::derivatives(limit, (1.0, 0.25), |_| (sign, 0.25)));
        assert_eq!(packed, unpacked);
        let just_below = |_: usize| (sign * 1.0f64.next_down(), 0.25f64.next_down());
        let (packed, unpacked) = packed_and_unpacked_totals(&GradientStats::derivatives(
            limit,
            (1.0f64.next_down(), 0.25f64.next_down()),
            just_below,
        ));
        assert_eq!(packed, unpacked);
        assert_eq!(
            packed,
            [
                (sign as i64 * i64::from(WORD_CAPACITY)) << DERIVATIVE_BITS,
                i64::from(WORD_CAPACITY) << DERIVATIVE_BITS,
                i64::from(WORD_CAPACITY)
            ]
        );
    }
    for class in 0..3 {
        let rows = || std::iter::repeat_n((class, MAX_WEIGHT), limit);
        let (packed, unpacked) = packed_and_unpacked_totals(&PackedClassCounts::<3>::new([1.0; 3], rows()));
        assert_eq!(packed, unpacked);
    }
}

#[test]
fn rows_with_equal_targets_are_pure() {
    let is_pure = |targets: &[f64]| {
        let stats = GradientStats::squared_error(targets, |i| 1 + i as u32);
        GradientStats::<2>::is_pure(&total(&stats, targets.len() as u32), stats.words().iter().copied())
    };
    assert!(is_pure(&[2.5, 2.5, 2.5]) && is_pure(&[0.0, 0.0]) && !is_pure(&[2.5, 2.5, 2.0]));
    assert!(is_one_class(&[0, 3]) && is_one_class(&[0, 0]) && !is_one_class(&[1, 3]));
}

proptest! {
    #[test]
    fn a_leaf_is_the_weighted_mean(values in prop::collection::vec((-1e6..1e6f64, 1..31u32), 1..100)) {
        let residuals = values.iter().map(|&(value, _)| value).collect::<Vec<_>>();
        let stats = GradientStats::squared_error(&residuals, |i| values[i].1);
        let weight = values.iter().map(|&(_, weight)| f64::from(weight)).sum::<f64>();
        let mean = values.iter().map(|&(value, weight)| value * f64::from(weight)).sum::<f64>() / weight;
        let leaf = stats.leaf_values(&total(&stats, values.len() as u32))[0];
        prop_assert!((leaf - mean).abs() < 1.0, "{} {}", leaf, mean);
    }
}

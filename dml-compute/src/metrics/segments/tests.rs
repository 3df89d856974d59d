use dml_core::rng::uniform;

use super::*;
use crate::{metrics::WeightScale, table::Cell};

fn error(error: f64) -> Outcome {
    Outcome::Value { error, is_covered: Some(error.abs() <= 2.0) }
}

fn tally<'a>(rows: impl IntoIterator<Item = (Cell<'a>, Outcome)>) -> SegmentTally {
    let mut tally = SegmentTally::new(500);
    rows.into_iter().for_each(|(value, outcome)| tally.record(value, outcome, Weight::unweighted(1)));
    tally
}

/// Returns the label and the number of rows of each segment.
fn sizes<'a>(values: impl IntoIterator<Item = Cell<'a>>) -> Vec<(String, u64)> {
    let segments = tally(values.into_iter().map(|value| (value, error(0.0)))).scores();
    segments.into_iter().map(|segment| (segment.label, segment.rows)).collect()
}

#[track_caller]
fn assert_metric(segment: &Segment, name: &str, expected: [f64; 3]) {
    let [low, high] = segment.intervals[name];
    let found = [segment.metrics[name], low, high];
    assert!(
        found.iter().zip(expected).all(|(found, expected)| (found - expected).abs() < 1e-3),
        "{name}: {found:?}"
    );
}

/// The errors are the differences in the sleep data of Student (1908).
#[test]
fn a_regression_has_the_intervals_of_the_t_test() {
    let errors = [1.2, 2.4, 1.3, 1.3, 0.0, 1.0, 1.8, 0.8, 4.6, 1.4];
    let rows =
        errors.iter().flat_map(|value| [(Cell::Text("a"), error(*value)), (Cell::Missing, error(-value))]);
    let segments = tally(rows.chain([(Cell::Text("b"), error(3.0))])).scores();
    assert_eq!(
        Vec::from_iter(segments.iter().map(|segment| segment.label.as_str())),
        ["a", "b", "(missing)"]
    );
    assert_metric(&segments[0], "bias", [1.58, 0.7001, 2.4599]);
    assert_metric(&segments[2], "bias", [-1.58, -2.4599, -0.7001]);
    assert_metric(&segments[2], "mae", [1.58, 0.7001, 2.4599]);
    assert_metric(&segments[0], "rmse", [1.9642, 0.0, 2.8904]);
    assert_metric(&segments[0], "coverage", [0.8, 0.4902, 0.9433]);
    assert!(segments[1].metrics["rmse"] == 3.0 && !segments[1].intervals.contains_key("rmse"));
}

/// The intervals are those of Newcombe (1998), "Two-sided confidence intervals for the single proportion", table I.
#[test]
fn error_rates_are_shares_of_their_true_class() {
    let class = |is_positive: bool, wrong: u32, rows: u32| {
        let outcome =
            move |row: u32| Outcome::Binary { is_right: row >= wrong, is_positive, probability: 0.5 };
        (0..rows).map(move |row| (Cell::Boolean(true), outcome(row)))
    };
    let segments = tally(class(false, 81, 263).chain(class(true, 15, 148))).scores();
    assert_metric(&segments[0], "false_positive_rate", [81.0 / 263.0, 0.2553, 0.3662]);
    assert_metric(&segments[0], "false_negative_rate", [15.0 / 148.0, 0.0624, 0.1605]);
    assert!((segments[0].metrics["accuracy"] - 315.0 / 411.0).abs() < 1e-12);
    assert!((segments[0].metrics["bias"] - (0.5 - 148.0 / 411.0)).abs() < 1e-12);
    assert!(!segments[0].metrics.contains_key("coverage"));
}

#[test]
fn sample_weights_apply() {
    let mut tally = SegmentTally::new(500);
    for (value, weight) in [(1.0, 3.0), (5.0, 1.0)] {
        tally.record(Cell::Integer(7), error(value), WeightScale::new(2.0).row(weight));
    }
    let segments = tally.scores();
    assert_eq!((segments[0].label.as_str(), segments[0].rows, segments[0].metrics["bias"]), ("7", 2, 2.0));
}

#[test]
fn times_become_periods_of_a_fitting_length() {
    // Monday, 1 January 2024.
    const START: i32 = 19_723;
    for (days, count, label, rows) in [
        (10, 10, "2024-01-01", 1),
        (70, 10, "week of 2024-01-01", 7),
        (366, 12, "2024-01", 31),
        (1096, 12, "2024 Q1", 91),
        (3653, 10, "2024", 366),
    ] {
        let found = sizes((START..START + days).map(Cell::Date));
        assert_eq!((found.len(), found[0].0.as_str(), found[0].1), (count, label, rows));
    }
    let minutes = (0..120).map(|minute| Cell::DateTime(i64::from(START) * 86_400_000 + minute * 60_000));
    assert_eq!(sizes(minutes)[1], ("2024-01-01 01:00".to_string(), 60));
    let texts = Vec::from_iter((0..70).map(|day| crate::table::format_date(i64::from(START) + day)));
    assert_eq!(sizes(texts.iter().map(|text| Cell::Text(text)))[1], ("week of 2024-01-08".to_string(), 7));
}

#[test]
fn numbers_become_ranges_that_hold_exactly_their_rows() {
    assert_eq!(sizes((-50..50).map(Cell::Integer))[0], ("-50 to -41".to_string(), 10));
    // These exceed the capacity.
    let found = sizes((0..20_000).map(|row| Cell::Integer(row * 7919 % 20_000)));
    assert_eq!((found.len(), found.iter().map(|(_, rows)| rows).sum::<u64>()), (10, 20_000));
    for (label, rows) in found {
        let (low, high) = label.split_once(" to ").unwrap();
        assert_eq!(high.parse::<u64>().unwrap() - low.parse::<u64>().unwrap() + 1, rows);
        assert!((1500..2500).contains(&rows), "{label}");
    }
}

#[test]
fn rare_categories_are_pooled() {
    let names = Vec::from_iter((0..1000).map(|id| format!("shop {id}")));
    let found = sizes([Cell::Text("zoo"); 5].into_iter().chain(names.iter().map(|name| Cell::Text(name))));
    assert_eq!(found[23..], [("zoo".to_string(), 5), ("(other)".to_string(), 977)]);
}

/// Returns ten columns with ten values each. The errors are skewed, and `factor` times as large if the first column is 3.
fn columns(seed: u64, factor: f64) -> Vec<(String, SegmentTally)> {
    let value = |column: u64, row: u64| (uniform(seed * 100 + column, row) * 10.0) as i64;
    let outcome = |row: u64| {
        let scale = if value(0, row) == 3 { factor } else { 1.0 };
        error(-libm::log(1.0 - uniform(seed * 100 + 99, row)) * scale)
    };
    let column = |column: u64| tally((0..1000).map(|row| (Cell::Integer(value(column, row)), outcome(row))));
    (0..10).map(|at| (format!("x{at}"), column(at))).collect()
}

#[test]
fn a_bad_segment_is_named_and_noise_is_not() {
    let (worst, examined) = weak_segments(columns(0, 3.0));
    assert_eq!((worst[0].column.as_str(), worst[0].label.as_str(), examined), ("x0", "3", 100));
    assert!((2.0..4.0).contains(&(worst[0].error / worst[0].error_elsewhere)), "{worst:?}");
    // Without the correction, most of these tables would have one.
    let alarms = (1..=50).filter(|seed| !weak_segments(columns(*seed, 1.0)).0.is_empty()).count();
    assert!(alarms <= 1, "{alarms}");
}

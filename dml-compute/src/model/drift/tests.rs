//! False alarms and detection on known distributions.

use std::ops::Range;

use super::*;

fn numbers(rows: Range<u64>, value: impl Fn(u64) -> f64) -> Values<'static> {
    Values::Numbers(rows.map(|row| Some(value(row))).collect())
}

fn strings(rows: Range<u64>, value: impl Fn(u64) -> String) -> Values<'static> {
    Values::Strings(rows.map(|row| Some(Cow::Owned(value(row)))).collect())
}

fn normal(row: u64) -> f64 {
    (0..12).map(|term| rng::uniform(7, 12 * row + term)).sum::<f64>() - 6.0
}

/// Returns the baseline of a model that predicts its only feature.
fn baseline(r#type: ColumnType, values: &Values) -> Baseline {
    Baseline {
        prediction: Distribution::of_output("prediction", values, None),
        features: vec![Distribution::of_feature("x", r#type, values, false)],
        probabilities: Vec::new(),
        is_truncated: false,
    }
}

fn sample(baseline: &Baseline, values: &Values) -> Sample {
    let counts = BinCounts::new(baseline.columns().map(|column| column.bins.count(values)).collect());
    let mut sample = Sample::new(counts.rows(), &counts, 1);
    sample.trends = vec![Trend::of(values)];
    sample
}

fn alarms(baseline: &Baseline, values: &Values) -> bool {
    let comparison = baseline.compare(&sample(baseline, values));
    comparison.outputs.iter().chain(&comparison.features).any(ColumnTest::is_alarm)
}

#[test]
fn rows_without_drift_have_the_shares_of_the_training_rows() {
    let parity = |row: u64| (row % 2) as f64;
    let training = Distribution::of_feature("x", ColumnType::Integer, &numbers(0..1000, parity), false);
    assert_eq!(training.labels(), ["< 0", "≤ 0", "0 to 1", "> 1", "(fraction)", "(missing)"]);
    assert_eq!(shares(&training.bins.count(&numbers(0..2, parity))), shares(training.counts()));
    let shifted = training.bins.count(&numbers(0..4, |row| row.min(1) as f64));
    assert_eq!(shares(&shifted).into_iter().filter(|share| *share > 0.0).collect::<Vec<_>>(), [0.25, 0.75]);
}

#[test]
fn unseen_categories_and_missing_values_have_bins_of_their_own() {
    let values = |texts: &[Option<&'static str>]| {
        Values::Strings(texts.iter().map(|text| text.map(Cow::Borrowed)).collect())
    };
    let training =
        Distribution::of_feature("x", ColumnType::Text, &values(&[Some("a"), Some("b"), Some("b")]), false);
    assert_eq!(training.labels(), ["b", "a", "(other)", "(missing)"]);
    assert_eq!(training.bins.count(&values(&[Some("a"), Some("c"), Some("NA"), None])), [0, 1, 1, 2]);
}

#[test]
fn small_samples_raise_no_false_alarms_and_a_shift_is_found() {
    let mut false_alarms = 0;
    for start in (0..200).map(|trial| trial * 2000) {
        let small = baseline(ColumnType::Float, &numbers(start..start + 50, normal));
        false_alarms += u32::from(alarms(&small, &numbers(start + 50..start + 250, normal)));
        let larger = baseline(ColumnType::Float, &numbers(start..start + 500, normal));
        assert!(alarms(&larger, &numbers(start + 500..start + 1500, |row| normal(row) + 1.0)));
    }
    assert!(false_alarms < 4, "{false_alarms}");
}

#[test]
fn a_changed_unit_is_found_in_sparse_amounts_and_in_counts() {
    let amount =
        |row: u64| if rng::uniform(1, row) < 0.08 { 10.0 + 90.0 * rng::uniform(2, row) } else { 0.0 };
    let amounts = baseline(ColumnType::Float, &numbers(0..3000, amount));
    let found =
        [1.0, 100.0, 0.01].map(|unit| alarms(&amounts, &numbers(3000..4000, |row| unit * amount(row))));
    assert_eq!(found, [false, true, true]);
    let counts = baseline(ColumnType::Float, &numbers(0..1000, |row| (row % 2) as f64));
    assert!(alarms(&counts, &numbers(0..1000, |row| (row % 2) as f64 / 2.2)));
}

#[test]
fn single_precision_is_not_drift() {
    let rate = |row: u64| [0.7, 1.1, 2.2][row as usize % 3];
    let rates = baseline(ColumnType::Float, &numbers(0..900, rate));
    assert!(!alarms(&rates, &numbers(0..900, |row| f64::from(rate(row) as f32))));
}

#[test]
fn only_an_excess_of_unseen_categories_is_drift() {
    for count in [100, 1500, 10_000, 15_000] {
        let shop = |row: u64| format!("S{}", rng::below(1, row, count));
        let shops = baseline(ColumnType::Text, &strings(0..5000, shop));
        assert!(!alarms(&shops, &strings(0..1000, shop)) && !alarms(&shops, &strings(5000..6000, shop)));
        assert!(alarms(&shops, &strings(0..600, |row| shop(row) + "-new")));
    }
}

#[test]
fn later_dates_are_not_drift_but_earlier_ones_are() {
    let year = |start: u64| numbers(0..1000, |row| (start + row % 365) as f64);
    let dates = baseline(ColumnType::Date, &year(20_000));
    assert!(!alarms(&dates, &year(21_000)) && alarms(&dates, &year(0)));
}

#[test]
fn a_sorted_table_is_not_drift_and_earlier_traffic_hides_none() {
    let training = baseline(ColumnType::Float, &numbers(0..2000, normal));
    let mut sorted: Vec<f64> = (2000..7000).map(normal).collect();
    sorted.sort_by(f64::total_cmp);
    let batch = |n: u64| sample(&training, &numbers(100 * n..100 * (n + 1), |row| sorted[row as usize]));
    let whole = training.compare_latest(&Vec::from_iter((0..50).map(batch)));
    assert_eq!((whole.queries, whole.features[0].is_alarm()), (5000, false));

    let traffic = [numbers(0..1000, |row| normal(row) + 1.0), numbers(2000..90_000, normal)];
    let latest = training.compare_latest(&traffic.map(|values| sample(&training, &values)));
    assert_eq!((latest.queries, latest.features[0].is_alarm()), (1000, true));
}

#[test]
fn alarms_wait_for_the_rest_of_a_sorted_table_but_not_forever() {
    let training = baseline(ColumnType::Float, &numbers(0..2000, normal));
    let is_alarm = |samples: &[Sample], age_ms: i64| {
        let comparison = training.compare_arriving(samples, &vec![age_ms; samples.len()]);
        comparison.outputs.iter().chain(&comparison.features).any(ColumnTest::is_alarm)
    };
    let mut sorted: Vec<f64> = (2000..7000).map(normal).collect();
    sorted.sort_by(f64::total_cmp);
    for (sign, batch) in [(1.0, 1), (-1.0, 50)] {
        let mut samples = vec![sample(&training, &numbers(7000..7500, normal))];
        for start in (0..5000).step_by(250) {
            let mut record = Sample::default();
            for first in (start..start + 250).step_by(batch as usize) {
                record.merge(sample(
                    &training,
                    &numbers(first..first + batch, |row| sign * sorted[row as usize]),
                ));
            }
            samples.insert(0, record);
            assert!(!is_alarm(&samples, 0), "{start}");
        }
        assert!(is_alarm(&samples[10..], ARRIVAL_MS));
    }
    let shifted = numbers(0..1000, |row| sorted[5 * row as usize] + 1.0);
    let truncated = numbers(0..1000, |row| normal(row).abs());
    for drifted in [shifted, truncated, numbers(0..1000, |_| 0.0)] {
        assert!(is_alarm(&[sample(&training, &drifted)], 0));
    }
}

/// Returns a target and four features. The first three are related to it, and the last two are coarse.
fn related_row(row: u64) -> [f64; 5] {
    let [target, a, b, c] = [0, 1, 2, 3].map(|term| normal(4 * row + term));
    [target, target + a, target + b, f64::from(target + c > 0.0), rng::below(3, row, 3) as f64]
}

fn related_rows(rows: Range<u64>) -> Vec<[f64; 5]> {
    rows.map(related_row).collect()
}

/// The queries to a model of [`related_row`], newest first.
struct Traffic {
    baseline: Baseline,
    samples: Vec<Sample>,
    ages_ms: Vec<i64>,
    open: Sample,
}

impl Traffic {
    fn column(rows: &[[f64; 5]], at: usize) -> Values<'static> {
        Values::Numbers(rows.iter().map(|row| Some(row[at])).collect())
    }

    fn new() -> Self {
        let rows = related_rows(0..2000);
        let fit = |at: usize| {
            Distribution::of_feature(&at.to_string(), ColumnType::Float, &Self::column(&rows, at), false)
        };
        let mut features: Vec<_> = (1..5).map(fit).collect();
        mix::mark_correlated_bins(&mut features, |feature| {
            feature.bins.assign(&Self::column(&rows, feature.name.parse().unwrap())).collect()
        });
        let baseline = Baseline { features, ..baseline(ColumnType::Float, &Self::column(&rows, 0)) };
        Self { baseline, samples: Vec::new(), ages_ms: Vec::new(), open: Sample::default() }
    }

    /// Stores a record for each batch, and returns `true` if there is an alarm after the last.
    fn send(&mut self, rows: &[[f64; 5]], batch: usize) -> bool {
        for rows in rows.chunks(batch) {
            let columns = self.baseline.columns().enumerate();
            let counts = columns.map(|(at, column)| column.bins.count(&Self::column(rows, at)));
            let mut sample = Sample::new(rows.len() as u64, &BinCounts::new(counts.collect()), 1);
            sample.trends = (1..5).map(|at| Trend::of(&Self::column(rows, at))).collect();
            self.open.merge(sample);
            let stored = serde_json::to_string(&self.open).unwrap();
            self.samples.insert(0, serde_json::from_str(&stored).unwrap());
            self.ages_ms.insert(0, 0);
            self.open = self.open.continuation();
        }
        self.wait(0)
    }

    /// Lets time pass, and returns `true` if there is an alarm then.
    fn wait(&mut self, minutes: i64) -> bool {
        self.ages_ms.iter_mut().for_each(|age| *age += 60_000 * minutes);
        let comparison = self.baseline.compare_arriving(&self.samples, &self.ages_ms);
        comparison.outputs.iter().chain(&comparison.features).any(ColumnTest::is_alarm)
    }
}

#[test]
fn no_part_of_a_table_raises_an_alarm_whatever_it_is_sorted_by() {
    for (key, batch) in [(0, 1), (0, 250), (1, 100), (3, 100), (4, 100)] {
        let mut rows = related_rows(2000..6000);
        rows.sort_by(|a, b| a[key].total_cmp(&b[key]));
        let mut traffic = Traffic::new();
        // The table takes 40 minutes, and comes again an hour after its start and on the next day.
        for pause in [20, 1440, 60].into_iter().take(if batch == 1 { 1 } else { 3 }) {
            for (at, part) in rows.chunks(500).enumerate() {
                assert!(!traffic.send(part, batch) && !traffic.wait(5), "{key} {batch} {pause} {at}");
            }
            assert!(!traffic.wait(pause), "{key} {batch} {pause}");
        }
    }
}

#[test]
fn a_changed_mix_raises_an_alarm_once_it_has_lasted() {
    let mut rows = related_rows(3000..5500);
    rows.retain(|row| row[0] > 0.0);
    let mut traffic = Traffic::new();
    traffic.send(&related_rows(2000..3000), 500);
    let alarms = [(); 6].map(|()| {
        traffic.wait(20);
        traffic.send(&rows, 500)
    });
    assert_eq!(alarms, [false, false, false, true, true, true]);
}

#[test]
fn a_changed_mix_raises_an_alarm_in_sparse_traffic() {
    let mut rows = related_rows(3000..5500);
    rows.retain(|row| row[0] > 0.0);
    for pause in [10, 90, 1440] {
        let mut traffic = Traffic::new();
        traffic.send(&related_rows(2000..3000), 500);
        let mut is_alarm = false;
        for part in rows.chunks(10) {
            traffic.wait(pause);
            is_alarm = traffic.send(part, 10);
        }
        assert!(is_alarm, "{pause}");
    }
}

#[test]
fn sparse_traffic_after_a_sorted_table_raises_no_alarm() {
    let mut rows = related_rows(2000..7000);
    rows.sort_by(|a, b| a[0].total_cmp(&b[0]));
    let mut traffic = Traffic::new();
    // Other queries come between the halves, so that the drifted windows are not adjacent.
    rows.splice(2500..2500, related_rows(8000..10_000));
    traffic.send(&rows, 250);
    for row in related_rows(7000..7010) {
        assert!(!traffic.wait(45) && !traffic.send(&[row], 1));
    }
}

#[test]
fn a_fault_in_one_feature_raises_an_alarm_within_a_window() {
    let faults: [fn(&mut [f64; 5]); 3] = [|row| row[1] += 1.4, |row| row[1] /= 2.2, |row| row[3] = 0.0];
    for (at, fault) in faults.into_iter().enumerate() {
        let mut rows = related_rows(2000..3000);
        let mut traffic = Traffic::new();
        assert!(!traffic.send(&rows, 100));
        rows.iter_mut().for_each(fault);
        assert!(traffic.send(&rows, 1), "{at}");
        rows.sort_by(|a, b| a[0].total_cmp(&b[0]));
        assert!(Traffic::new().send(&rows, 100), "{at}");
    }
}

#[test]
fn a_sample_has_no_stride() {
    let drawn = draw(4096, 1024, 0);
    assert!((200..312).contains(&drawn.iter().filter(|row| **row % 4 == 1).count()));
}

#[test]
fn stored_baselines_open() {
    // Never change a line of this file. The first has the format of release 0.2.0.
    let lines: Vec<&str> = include_str!("../../../tests/fixtures/drift-baselines.ndjson").lines().collect();
    for line in &lines {
        assert_eq!(serde_json::to_string(&serde_json::from_str::<Baseline>(line).unwrap()).unwrap(), *line);
    }
    let released: Baseline = serde_json::from_str(lines[0]).unwrap();
    for (days, is_alarm) in [(vec![0, 500, 0], false), (vec![0, 250, 250], true)] {
        let sample = Sample::new(500, &BinCounts::new(vec![vec![500, 0, 0], days]), 1);
        assert_eq!(released.compare(&sample).features[0].is_alarm(), is_alarm);
    }
}

//! Tests of the metrics of a training. Expected values are from scikit-learn.

use dml_core::{Params, Recipe, Threshold, Value, rng};
use ndarray::{Array1, Array2};

use super::*;
use crate::testing::params;

const ROWS: usize = 600;

/// Returns `((i * i * k + 7 * i + k) % 1009) / 1009`, which is simple to reproduce in NumPy.
fn scrambled(k: usize, i: usize) -> f64 {
    ((i * i * k + 7 * i + k) % 1009) as f64 / 1009.0
}

fn weight(i: usize) -> f64 {
    0.25 + (i % 7 * (i % 3)) as f64
}

fn options(positive: Option<&str>, threshold: Option<Threshold>) -> Params {
    let recipe = Recipe { positive: positive.map(Into::into), threshold, ..Recipe::default() };
    recipe.apply(&Params::default())
}

fn tuned(metric: &str) -> Params {
    options(None, Some(Threshold::Tuned(metric.into())))
}

/// Predictions with their targets.
struct Rows {
    scores: Scores,
    truth: Vec<f64>,
    weights: Option<Vec<f64>>,
}

impl Rows {
    /// `row` returns the probability of the second class, and whether that is the true class.
    fn binary(rows: usize, row: impl Fn(usize) -> (f64, bool)) -> Self {
        let p =
            Array2::from_shape_fn((rows, 2), |(i, class)| if class == 1 { row(i).0 } else { 1.0 - row(i).0 });
        let truth = (0..rows).map(|i| f64::from(row(i).1)).collect();
        Self { scores: Scores::Probabilities(p), truth, weights: None }
    }

    fn imbalanced() -> Self {
        Self::binary(ROWS, |i| {
            let p = ((scrambled(3, i) * scrambled(3, i) * 100.0).floor() + 0.5) / 101.0;
            (p, scrambled(5, i) < 0.8 * p)
        })
    }

    fn counts() -> Self {
        let values = Array1::from_shape_fn(ROWS, |i| 0.5 + 4.0 * scrambled(3, i));
        let truth = (0..ROWS).map(|i| (2.0 * values[i] * scrambled(5, i)).floor()).collect();
        Self { scores: Scores::Values(values), truth, weights: None }
    }

    fn weighted(self, weight: impl Fn(usize) -> f64) -> Self {
        Self { weights: Some((0..self.truth.len()).map(weight).collect()), ..self }
    }

    fn scoring(&self, params: &Params) -> Scoring {
        match &self.scores {
            Scores::Values(_) => Scoring::new(Task::Regression, &[], params),
            Scores::Probabilities(p) => {
                Scoring::new(Task::Classification, &["a", "b", "c"].map(String::from)[..p.ncols()], params)
            }
        }
    }

    fn weight(&self, row: usize) -> Weight {
        self.weights.as_ref().map_or(Weight::unweighted(1), |weights| WeightScale::new(3.0).row(weights[row]))
    }

    /// Evaluates the rows as a holdout of five parts.
    fn summary(&self, params: &Params) -> ValidationSummary {
        let scoring = self.scoring(params);
        let mut parts = vec![PartTally::new(&scoring); 5];
        for (row, truth) in self.truth.iter().enumerate() {
            parts[row % 5].record(&scoring, &self.scores, row, *truth, self.weight(row));
        }
        scoring.summarize(parts)
    }

    fn report(&self, params: &Params) -> Report {
        self.summary(params).report
    }

    /// Evaluates the trivial model of the first half of the rows on the second half.
    fn baseline(&self, params: &Params) -> Report {
        let scoring = self.scoring(params);
        let mut tally = BaselineTally::default();
        for (row, truth) in self.truth.iter().enumerate() {
            tally.record(&scoring, 2.0, 2 * row >= self.truth.len(), *truth, self.weight(row));
        }
        BaselineTally::report(&scoring, [&tally].into_iter()).unwrap()
    }
}

#[track_caller]
fn assert_metrics(report: &Report, names: &[&str], expected: &[f64]) {
    assert_eq!(names.len(), expected.len());
    for (name, expected) in names.iter().zip(expected) {
        assert!((report.values[*name] - expected).abs() < 1e-6, "{name} is not {expected}: {report:?}");
    }
}

#[test]
fn binary_metrics_match_scikit_learn() {
    let labels = ["accuracy", "balanced_accuracy", "macro_f1", "precision", "recall", "f1", "mcc"];
    let scores = ["log_loss", "brier", "roc_auc", "average_precision"];
    let report = Rows::imbalanced().report(&options(None, None));
    assert_metrics(
        &report,
        &labels,
        &[0.8133333, 0.7583964, 0.7594364, 0.6496815, 0.6415094, 0.6455696, 0.5188988],
    );
    assert_metrics(&report, &scores, &[0.3881742, 0.1266346, 0.8711690, 0.7070620]);

    let first_class = options(Some("a"), Some(Threshold::Fixed(0.8)));
    let weighted = Rows::imbalanced().weighted(weight).report(&first_class);
    assert_metrics(
        &weighted,
        &labels,
        &[0.6855087, 0.7681692, 0.6668960, 0.9637389, 0.6080325, 0.7456359, 0.4597946],
    );
    assert_metrics(&weighted, &scores, &[0.3845878, 0.1258334, 0.8753453, 0.9552099]);
    assert_eq!(weighted.confusion.unwrap().matrix, [[280, 161], [15, 144]], "the matrix counts rows");
}

#[test]
fn multiclass_metrics_match_scikit_learn() {
    let probabilities = |i| {
        let a = ((scrambled(3, i) * 40.0).floor() + 1.0) / 64.0;
        let b = ((scrambled(11, i) * 20.0).floor() + 1.0) / 64.0;
        [a, b, 1.0 - a - b]
    };
    let class = |i| {
        let [a, b, _] = probabilities(i);
        f64::from(scrambled(5, i) >= a) + f64::from(scrambled(5, i) >= a + b)
    };
    let scores = Scores::Probabilities(Array2::from(Vec::from_iter((0..ROWS).map(probabilities))));
    let rows = Rows { scores, truth: (0..ROWS).map(class).collect(), weights: None }.weighted(weight);
    let summary = rows.summary(&tuned("f1"));
    let labels = ["accuracy", "macro_f1", "precision", "recall", "mcc"];
    assert_metrics(&summary.report, &labels, &[0.6360483, 0.4343836, 0.4063311, 0.4670249, 0.3037581]);
    let scores = ["log_loss", "brier", "roc_auc", "average_precision"];
    assert_metrics(&summary.report, &scores, &[0.8073639, 0.4769593, 0.7342233, 0.5391544]);
    assert_eq!(
        (summary.threshold, summary.report.get("f1"), summary.precision_recall.len()),
        (None, None, 3)
    );
    let calibration = summary.calibration.unwrap();
    let accuracy: f64 = calibration.bins.iter().map(|bin| bin.share * bin.observed).sum();
    assert!(calibration.class.is_none() && (accuracy - 0.6360483).abs() < 1e-5, "{calibration:?}");
}

fn objective(name: &str) -> Params {
    let name = Value::Text(name.into());
    params(&[
        ("objective", name),
        ("alpha", Value::Float(0.8)),
        ("tweedie_variance_power", Value::Float(1.3)),
    ])
}

#[test]
fn regression_metrics_match_scikit_learn() {
    let rows = Rows::counts().weighted(weight);
    for (name, metric, expected) in [
        ("absolute_error", "mae", 1.1818151),
        ("quantile", "pinball", 0.4717576),
        ("poisson", "poisson_deviance", 1.2355332),
        ("tweedie", "tweedie_deviance", 1.2384919),
    ] {
        let params = objective(name);
        let report = rows.report(&params);
        assert_metrics(&report, &["rmse", "r2", metric], &[1.5435941, 0.2896263, expected]);
        let [low, high] = report.interval[metric];
        assert!(low < expected && expected < high && compare(metric, low, high).is_lt());
        assert_eq!(ranking_metrics(Task::Regression, 0, [&params, &params])[0], metric);
        assert_eq!(
            ranking_metrics(Task::Regression, 0, [&params, &Params::default()]),
            ["rmse", "mae", "r2", "mape", "rmsle"]
        );
        assert!(report_columns(&report).iter().any(|(column, _)| *column == metric));
    }
}

#[test]
fn equal_weights_give_the_metrics_and_intervals_of_a_plain_tally() {
    for rows in [Rows::imbalanced(), Rows::counts()] {
        let mut tally = Tally::new(rows.scoring(&Params::default()).task, 2);
        tally.record(&rows.scores, ArrayView1::from(&rows.truth));
        let old = Metrics::summarize(&[tally.metrics()], &[]);
        assert_eq!(report_columns(&old), leaderboard_columns(old.task().unwrap()));
        let new = rows.weighted(|_| 7.5).report(&Params::default());
        for (name, [low, high]) in &old.interval {
            let differences = [
                old.values[name] - new.values[name],
                low - new.interval[name][0],
                high - new.interval[name][1],
            ];
            assert!(differences.iter().all(|difference| difference.abs() < 1e-9), "{name}: {differences:?}");
        }
    }
}

/// Probabilities are uniform in [0, 1] and calibrated, and the weights vary so much that half the rows are effective.
#[test]
fn weighted_intervals_cover_the_true_values() {
    let truth = [
        ("accuracy", 0.75),
        ("macro_f1", 0.75),
        ("precision", 0.75),
        ("recall", 0.75),
        ("f1", 0.75),
        ("log_loss", 0.5),
        ("brier", 1.0 / 6.0),
        ("roc_auc", 5.0 / 6.0),
        ("average_precision", 5.0 / 6.0),
    ];
    let mut hits = truth.map(|_| 0);
    for trial in 0..300 {
        let random = |stream, i| rng::uniform(rng::draw(trial, stream), i as u64);
        let rows = Rows::binary(400, |i| (random(0, i), random(1, i) < random(0, i)));
        let report = rows.weighted(|i| -(1.0 - random(2, i)).ln()).report(&Params::default());
        for ((name, value), hits) in truth.iter().zip(&mut hits) {
            let [low, high] = report.interval[*name];
            *hits += u32::from((low..=high).contains(value));
        }
    }
    assert!(hits.iter().all(|hits| (270..=297).contains(hits)), "{hits:?}");
}

#[test]
fn tiny_probabilities_keep_their_precision_and_threshold() {
    let row = |i| {
        (1e-6 * (1.0 + (scrambled(3, i) * 50.0).floor()), scrambled(5, i) < scrambled(3, i).powi(4) * 0.3)
    };
    let rows = Rows::binary(ROWS, row);
    assert_metrics(&rows.report(&options(None, None)), &["average_precision", "recall"], &[0.3048084, 0.0]);
    let threshold = rows.summary(&tuned("f1")).threshold.map(Threshold::Fixed);
    assert_metrics(&rows.report(&options(None, threshold)), &["f1"], &[0.4285714]);
}

#[test]
fn a_tuned_threshold_is_the_best_of_all() {
    let rows = Rows::imbalanced().weighted(weight);
    for metric in THRESHOLD_METRICS {
        let at = |threshold| rows.report(&options(None, Some(Threshold::Fixed(threshold)))).values[metric];
        let best = (0..=101).map(|step| at(f64::from(step) / 101.0)).fold(0.0, f64::max);
        let summary = rows.summary(&tuned(metric));
        assert_eq!(at(summary.threshold.unwrap()), best, "{metric}");
        assert_eq!(summary.report.confusion.unwrap().matrix.concat().iter().sum::<u64>(), ROWS as u64);
    }
    let threshold = |rows: Rows| rows.summary(&tuned("f1")).threshold;
    assert_eq!(
        threshold(Rows::binary(10, |i| ((i % 2) as f64, i % 2 == 1))),
        Some(0.5),
        "midway between the scores"
    );
    assert_eq!(threshold(Rows::binary(10, |_| (0.1, false))), Some(0.5), "no positive rows");
}

#[test]
fn a_threshold_that_is_tuned_on_noise_gains_nothing() {
    let mut reported = 0.0;
    let mut in_sample = 0.0;
    for trial in 0..100 {
        let random = |stream, i| rng::uniform(rng::draw(trial, stream), i as u64);
        let rows = Rows::binary(100, |i| (random(0, i), random(1, i) < 0.5));
        let summary = rows.summary(&tuned("balanced_accuracy"));
        reported += summary.report.values["balanced_accuracy"] / 100.0;
        let fixed = options(None, summary.threshold.map(Threshold::Fixed));
        in_sample += rows.report(&fixed).values["balanced_accuracy"] / 100.0;
    }
    assert!((reported - 0.5).abs() < 0.02 && in_sample > 0.545, "{reported} {in_sample}");
}

#[test]
fn calibration_shows_overconfidence() {
    let curve = |scale: f64| {
        let random = |stream, i| rng::uniform(stream, i as u64);
        let rows = Rows::binary(20_000, |i| (0.2 * random(1, i), random(2, i) < scale * 0.2 * random(1, i)));
        rows.summary(&Params::default()).calibration.unwrap()
    };
    assert!(curve(1.0).error < 0.01);
    let halved = curve(0.5);
    assert!((halved.error - 0.05).abs() < 0.005 && halved.bins.len() == 10, "{halved:?}");
    assert!(halved.bins.iter().all(|bin| (bin.observed - bin.predicted / 2.0).abs() < 0.02), "{halved:?}");
}

#[test]
fn the_baseline_is_the_best_constant_for_the_training_rows() {
    let truth: Vec<f64> = (0..ROWS).map(|i| 1.0 / (0.05 + scrambled(3, i))).collect();
    let (training, test) = truth.split_at(ROWS / 2);
    let mut sorted = training.to_vec();
    sorted.sort_by(f64::total_cmp);
    let mean = training.iter().sum::<f64>() / 300.0;
    let constant = |value, truth: &[f64]| Rows {
        scores: Scores::Values(Array1::from_elem(truth.len(), value)),
        truth: truth.to_vec(),
        weights: None,
    };
    for (name, metric, best) in [
        ("squared_error", "rmse", mean),
        ("poisson", "poisson_deviance", mean),
        ("absolute_error", "mae", sorted[149]),
        ("quantile", "pinball", sorted[239]),
    ] {
        let expected = constant(best, test).report(&objective(name)).values[metric];
        let found = constant(0.0, &truth).baseline(&objective(name)).values[metric];
        assert!((found / expected - 1.0).abs() < 1e-4, "{metric}: {found} is not {expected}");
    }

    // A tenth of the training rows and a fifth of the test rows are positive.
    let rows = Rows::binary(200, |i| (0.5, i % if i < 100 { 10 } else { 5 } == 0));
    let log_loss = -0.2 * 0.1_f64.ln() - 0.8 * 0.9_f64.ln();
    let names = ["log_loss", "accuracy", "roc_auc", "average_precision", "f1"];
    assert_metrics(&rows.baseline(&Params::default()), &names, &[log_loss, 0.8, 0.5, 0.2, 0.0]);
    assert_metrics(&rows.baseline(&tuned("f1")), &["recall", "f1"], &[1.0, 1.0 / 3.0]);
    let balanced = rows.weighted(|i| if i < 100 && i % 10 == 0 { 27.0 } else { 3.0 });
    assert_metrics(&balanced.baseline(&Params::default()), &["log_loss"], &[2.0_f64.ln()]);
}

#[test]
fn a_model_that_does_not_beat_the_baseline_gets_a_warning() {
    let warning = |metric, rows: Rows| {
        let none = Params::default();
        baseline_warning(metric, &rows.report(&none), &rows.baseline(&none)).map(|note| note.message)
    };
    assert_eq!(warning("log_loss", Rows::imbalanced()), None);
    assert_eq!(warning("rmse", Rows::counts()), None);
    assert_eq!(warning("log_loss", Rows::binary(40, |i| ((i % 2) as f64, i % 2 == 1))), None);
    let rare = Rows::binary(100, |i| (if i % 10 == 0 { 0.4 } else { 0.05 }, i % 10 == 0));
    assert_eq!(warning("log_loss", rare), None, "too few positive rows for an interval of the log loss");
    let never_positive = Rows::binary(ROWS, |i| (if i % 10 == 0 { 0.4 } else { 0.1 }, i % 10 == 0));
    assert!(warning("accuracy", never_positive).unwrap().contains("no better than a constant"));
    let lucky = Rows::binary(100, |i| (if (i % 2 == 1) == (i < 53) { 0.6 } else { 0.4 }, i % 2 == 1));
    assert!(warning("accuracy", lucky).unwrap().contains("not significantly better"));
}

#[test]
fn leakage_needs_a_nearly_perfect_model_that_relies_on_one_feature() {
    let column = |metric: &str, score, worse: [f64; 2]| {
        let report = Report { values: [(metric.into(), score)].into(), ..Report::default() };
        let worse = ["a", "b"].map(String::from).into_iter().zip(worse).collect();
        let permutation = PermutationImportance { metric: metric.into(), rows: 100, worse };
        leakage_warning("y", &report, &permutation, 1).map(|note| note.columns.concat())
    };
    assert_eq!(column("r2", 0.999, [-0.1, 50.0]).as_deref(), Some("b"));
    assert_eq!(column("accuracy", 1.0, [0.01, 0.0]).as_deref(), Some("a"));
    assert_eq!(column("r2", 0.98, [0.0, 50.0]), None);
    assert_eq!(column("accuracy", 1.0, [0.3, 0.2]), None);
    assert_eq!(column("accuracy", 0.995, [0.0, 0.0]), None, "the model always predicts the common class");
}

#[test]
fn relative_errors_and_their_baselines_match_their_definitions() {
    let rows = |predicted: Vec<f64>, truth: &[f64]| Rows {
        scores: Scores::Values(Array1::from_vec(predicted)),
        truth: truth.to_vec(),
        weights: None,
    };
    let truth = [3.0, 5.0, 7.0, 9000.0];
    let rmsle = 2.0_f64.ln() * 1.25_f64.sqrt();
    for (name, metric, expected) in
        [("absolute_percentage_error", "mape", 0.8), ("squared_log_error", "rmsle", rmsle)]
    {
        let params = objective(name);
        assert_metrics(&rows(vec![-3.0, 11.0, 7.0, 9000.0], &truth).report(&params), &[metric], &[expected]);
        let of_constant =
            |tenths: i32| rows(vec![f64::from(tenths) / 10.0; 4], &truth).report(&params).values[metric];
        let best = (1..500).map(of_constant).fold(f64::INFINITY, f64::min);
        let baseline = rows(vec![0.0; 8], &truth.repeat(2)).baseline(&params).values[metric];
        assert!((baseline - best).abs() < 1e-4, "{metric}: {baseline} is not {best}");
        assert_eq!(rows(vec![1.0; 2], &[0.0, -0.5]).report(&params).get(metric), None);
    }
}

//! Tests of sample weights for every algorithm that supports them, except boosting, networks and text models, which have their own.

use dml_core::{Params, Plan, Task, Value};
use ndarray::Array1;

use super::TotalWeight;
use crate::{
    Fit, Reduced, Registry, Scores,
    testing::{TestTable, WeightedTable, block, params, round_trip},
};

const ROWS: u64 = 475;
/// The number of distinct feature vectors. Every row repeats one of the first rows, with another target.
const POINTS: usize = 19;

/// An algorithm and a number of classes, which is 0 for regression.
#[derive(Debug, Clone)]
struct Case {
    kind: &'static str,
    classes: usize,
    given: Params,
    units: u32,
}

impl Case {
    fn new(kind: &'static str, classes: usize) -> Self {
        let exact = ("tol", Value::Float(1e-11));
        let epochs = [("max_iter", Value::Int(200)), ("n_iter_no_change", Value::Int(200))];
        let given = match kind {
            "lasso" | "elastic_net" | "glm" => vec![exact, ("alpha", Value::Float(0.05))],
            "logistic" | "linear_svm" | "linear_svr" => vec![exact],
            "sgd_regressor" => epochs.to_vec(),
            "sgd_classifier" => {
                [epochs, [("loss", Value::Text("log_loss".into())), ("alpha", Value::Float(0.05))]].concat()
            }
            "bernoulli_nb" => vec![("binarize", Value::Float(1.0))],
            "decision_tree" => vec![("max_depth", Value::Int(2)), ("min_samples_leaf", Value::Int(1))],
            "random_forest" | "extra_trees" => vec![("n_estimators", Value::Int(200))],
            _ => vec![],
        };
        Self { kind, classes, given: params(&given), units: 1 }
    }

    fn with(mut self, name: &str, value: Value) -> Self {
        self.given.0.insert(name.into(), value);
        self
    }

    fn row(&self, i: u64) -> (Vec<f64>, f64) {
        let x =
            Vec::from_iter((0..3).map(|j| ((i * i * (j + 1) + 7 * i * (j + 2) + 3 * j) % 19) as f64 / 9.0));
        let score = x[0] - 0.5 * x[1] + (i % 5) as f64 / 5.0;
        let y = match self.classes {
            0 => 2.0 + score,
            2 => f64::from(score > 0.9),
            3 => f64::from(score > 0.5) + f64::from(score > 1.3),
            classes => ((score + 1.0) * 4.0).floor().clamp(0.0, classes as f64 - 1.0),
        };
        (x, y)
    }

    /// Trains on these rows, and returns the scores of each point: its value or its class probabilities.
    fn scores(&self, rows: &[u64], weights: Option<&[f64]>) -> Array1<f64> {
        let registry = Registry::default();
        let learner = registry.get(self.kind).unwrap();
        let table = block(rows.len(), |at| self.row(rows[at as usize]));
        let table = WeightedTable(TestTable::new(&table, 5, self.classes), weights);
        let params = &learner.kind().check(&self.given).unwrap();
        let units = if learner.kind().parallel { self.units } else { 1 };
        let plan = Plan { units, ..learner.plan(params, &table.0.shape()) };
        let task = if self.classes == 0 { Task::Regression } else { Task::Classification };
        let fit = &Fit { task, classes: self.classes, params, seed: 7, plan, rows: &table };
        let mut state = learner.state(fit, None).unwrap();
        for round in 0..plan.rounds {
            let partials =
                Vec::from_iter((0..units).map(|unit| learner.unit(fit, round, unit, &state).unwrap()));
            let partials = Vec::from_iter(partials.iter().map(Vec::as_slice));
            let model = match learner.fold(fit, round, state, &partials).unwrap() {
                Reduced::Done(model) => learner.load(&model).unwrap(),
                Reduced::Next(next) => {
                    state = next;
                    continue;
                }
            };
            return match model.predict(&block(POINTS, |i| self.row(i)).x) {
                Scores::Values(values) => values,
                Scores::Probabilities(probabilities) => probabilities.into_iter().collect(),
            };
        }
        panic!("{self:?} gave no model")
    }

    fn weighted_scores(&self, weight: impl Fn(u64) -> f64) -> Array1<f64> {
        self.scores(&Vec::from_iter(0..ROWS), Some(&Vec::from_iter((0..ROWS).map(weight))))
    }

    fn duplicated_scores(&self, copies: impl Fn(u64) -> f64) -> Array1<f64> {
        self.scores(&Vec::from_iter((0..ROWS).flat_map(|i| std::iter::repeat_n(i, copies(i) as usize))), None)
    }
}

/// Returns a weight that favors some points and, at each point, the higher targets.
fn weight(i: u64) -> f64 {
    [1.0, 1.0, 2.0, 3.0, 6.0][i as usize % 5] * if i % 19 < 6 { 2.0 } else { 1.0 }
}

fn cases() -> Vec<Case> {
    let registry = Registry::default();
    let mut cases = Vec::new();
    for algorithm in registry.algorithms() {
        let is_supported = registry.get(algorithm.name).unwrap().supports_weights();
        if is_supported && !["gradient_boosting", "neural_network", "text_linear"].contains(&algorithm.name) {
            let classes = algorithm.tasks.iter().flat_map(|task| match task {
                Task::Regression => vec![0],
                Task::Classification => vec![2, 3],
            });
            cases.extend(classes.map(|classes| Case::new(algorithm.name, classes)));
        }
    }
    // With many classes, a node is searched on only those that it contains.
    cases.push(Case::new("decision_tree", 14).with("max_depth", Value::Int(0)));
    cases.push(Case::new("logistic", 2).with("penalty", Value::Text("l1".into())));
    cases
}

fn distance(a: &Array1<f64>, b: &Array1<f64>) -> f64 {
    (a - b).mapv(f64::abs).mean().unwrap()
}

#[test]
fn only_neighbors_and_linfa_lack_support() {
    let registry = Registry::default();
    let names = registry.algorithms().into_iter().map(|algorithm| algorithm.name);
    let mut unsupported =
        Vec::from_iter(names.filter(|name| !registry.get(name).unwrap().supports_weights()));
    unsupported.sort_unstable();
    assert_eq!(unsupported, ["knn_classifier", "knn_regressor", "linfa_linear"]);
}

#[test]
fn integer_weights_equal_duplicated_rows() {
    for case in cases() {
        let duplicated = case.duplicated_scores(weight);
        let shift = distance(&case.duplicated_scores(|_| 1.0), &duplicated);
        assert!(shift > 0.02, "{case:?}: the weights matter too little: {shift}");
        let is_stochastic = case.kind == "random_forest" || case.kind.starts_with("sgd");
        let tolerance = if is_stochastic { shift / 4.0 } else { 1e-6 };
        for units in [1, 3] {
            let error = distance(&Case { units, ..case.clone() }.weighted_scores(weight), &duplicated);
            assert!(error < tolerance, "{case:?} in {units} units: {error}, unweighted {shift}");
        }
    }
}

#[test]
fn threads_do_not_affect_the_model_and_units_only_its_last_digits() {
    for case in cases() {
        let scores = |threads, units| {
            let pool = rayon::ThreadPoolBuilder::new().num_threads(threads).build().unwrap();
            pool.install(|| Case { units, ..case.clone() }.weighted_scores(|i| weight(i) / 7.0))
        };
        let expected = scores(1, 3);
        assert_eq!(scores(4, 3), expected, "{case:?}");
        let is_forest = matches!(case.kind, "random_forest" | "extra_trees");
        assert!(distance(&scores(2, 1), &expected) <= if is_forest { 0.0 } else { 1e-6 }, "{case:?}");
    }
}

#[test]
fn the_scale_of_weights_is_irrelevant_unless_the_penalty_is_absolute() {
    let relative =
        ["linear", "lasso", "glm", "gaussian_nb", "sgd_regressor", "decision_tree", "random_forest"];
    for case in cases().into_iter().filter(|case| relative.contains(&case.kind)) {
        let expected = case.weighted_scores(weight);
        for scale in [1e-30, 1e30] {
            let error = distance(&case.weighted_scores(|i| weight(i) * scale), &expected);
            assert!(error < 1e-6, "{case:?} times {scale}: {error}");
        }
    }
}

#[test]
fn a_forest_honors_weights_that_exceed_the_bootstrap_rate() {
    let case = Case::new("random_forest", 0);
    let weight = |i| if i % 25 == 4 { 50.0 } else { 1.0 };
    let error = distance(&case.weighted_scores(weight), &case.duplicated_scores(weight));
    assert!(error < 0.02, "{error}");
}

#[test]
fn sample_weights_multiply_class_weights() {
    for kind in ["ridge_classifier", "logistic", "linear_svm", "decision_tree"] {
        let case = Case::new(kind, 2);
        let class_rows = |class| (0..ROWS).filter(|&i| case.row(i).1 == class).count() as f64;
        let class_weights = [0.0, 1.0].map(|class| ROWS as f64 / 2.0 / class_rows(class));
        let product = case.weighted_scores(|i| weight(i) * class_weights[case.row(i).1 as usize]);
        let balanced = case.clone().with("class_weight", Value::Text("balanced".into()));
        assert!(distance(&balanced.weighted_scores(weight), &product) < 1e-6, "{kind}");
    }
}

#[test]
fn min_samples_leaf_counts_rows_and_not_weights() {
    let case = Case::new("decision_tree", 0).with("min_samples_leaf", Value::Int(ROWS as i64 / 2 + 1));
    let scores = case.weighted_scores(weight);
    assert!(scores.iter().all(|score| *score == scores[0]), "{scores}");
}

/// Each expected value is the root mean square of the points' predictions (for a classifier, the last class's
/// probabilities) by scikit-learn 1.9.
#[test]
fn predictions_match_scikit_learn() {
    let expected = [
        ("linear", 0, 3.3077493),
        ("ridge", 0, 3.3075045),
        ("lasso", 0, 3.2888630),
        ("elastic_net", 0, 3.2907768),
        ("glm", 0, 3.3006021),
        ("decision_tree", 0, 3.3042484),
        ("decision_tree", 3, 0.6610960),
        ("logistic", 3, 0.6520607),
        ("gaussian_nb", 3, 0.6397489),
        ("multinomial_nb", 3, 0.5668485),
        ("bernoulli_nb", 3, 0.6053659),
    ];
    for (kind, classes, expected) in expected {
        let scores = Case::new(kind, classes).weighted_scores(weight).to_vec();
        let squares: f64 = scores.chunks(classes.max(1)).map(|row| row[row.len() - 1].powi(2)).sum();
        let found = (squares / POINTS as f64).sqrt();
        assert!((found - expected).abs() < 1e-6, "{kind}: {found} instead of {expected}");
    }
}

#[test]
fn a_total_weight_is_serialized_exactly_and_like_a_row_count() {
    for weight in [0.0, 3.0, 0.1, 1e-320, 1e19, f64::INFINITY] {
        assert_eq!(round_trip(&TotalWeight(weight)), TotalWeight(weight));
    }
    assert_eq!(postcard::to_allocvec(&TotalWeight(300.0)), postcard::to_allocvec(&300u64));
}

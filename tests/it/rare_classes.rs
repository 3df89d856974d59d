//! Targets with a rare class: thresholds for requirements, samples, defaults and warnings.

use std::fmt::Write;

use dml::{
    Table, TrainedModel, Trainer,
    core::{Metric, rng::uniform},
    view::TrainingRequest,
};
use serde_json::{Value, json};

/// Rows whose log odds of being positive are `intercept` plus `slope` times a number from 0 to 1.5.
struct Events {
    rows: std::ops::Range<u64>,
    intercept: f64,
    slope: f64,
}

impl Events {
    fn new(rows: u64, intercept: f64, slope: f64) -> Self {
        Self { rows: 0..rows, intercept, slope }
    }

    /// Returns other rows of the same distribution.
    fn unseen(&self) -> Self {
        Self { rows: 1_000_000..1_030_000, ..*self }
    }

    fn is_positive(&self, row: u64) -> bool {
        let log_odds = self.intercept + self.slope * (uniform(1, row) + uniform(2, row) / 2.0);
        uniform(0, row) * (1.0 + (-log_odds).exp()) < 1.0
    }

    /// Returns a table with this many features, and with a `column` that has these values for the two classes.
    fn csv(&self, features: u64, column: &str, values: [u32; 2]) -> String {
        let mut csv = String::from_iter((1..=features).map(|feature| format!("x{feature},")));
        writeln!(csv, "{column},y").unwrap();
        for row in self.rows.clone() {
            (1..=features).for_each(|feature| write!(csv, "{:.3},", uniform(feature, row)).unwrap());
            let class = usize::from(self.is_positive(row));
            writeln!(csv, "{},{class}", values[class]).unwrap();
        }
        csv
    }

    fn plain(&self) -> String {
        self.csv(3, "constant", [1, 1])
    }

    /// Returns the false positives, the false negatives and the true positives of a model.
    fn outcomes(&self, model: &TrainedModel) -> [f64; 3] {
        let predictions = model.predict(Table::from_reader(self.plain().as_bytes())).unwrap();
        let labels = predictions.labels().unwrap();
        let count = |actual: bool, label: &str| {
            let rows = self.rows.clone().zip(&labels);
            rows.filter(|(row, predicted)| self.is_positive(*row) == actual && **predicted == label).count()
                as f64
        };
        [count(false, "1"), count(true, "0"), count(true, "1")]
    }
}

/// Trains logistic regression, unless `request` names other models.
fn try_train(csv: &str, mut request: Value) -> Result<TrainedModel, String> {
    request["dataset"] = "".into();
    request["target"] = "y".into();
    if request["models"].is_null() {
        request["models"] = json!([{"kind": "logistic", "params": {"C": 100.0}}]);
    }
    let request: TrainingRequest = serde_json::from_value(request).unwrap();
    Trainer::new(&request).train(Table::from_reader(csv.as_bytes())).map_err(|error| error.to_string())
}

fn train(csv: &str, request: Value) -> TrainedModel {
    try_train(csv, request).unwrap()
}

fn note<'a>(model: &'a TrainedModel, code: &str) -> Option<&'a str> {
    model.notes().iter().find(|note| note.code == code).map(|note| note.message.as_str())
}

fn assert_near(value: f64, expected: f64, tolerance: f64) {
    assert!((value - expected).abs() < tolerance, "{value}, not {expected}");
}

#[test]
fn a_threshold_meets_its_requirement_on_new_rows() {
    let events = Events::new(10_000, -20.0, 15.0);
    let csv = events.plain();
    let tuned = |threshold: &str| {
        let model = train(&csv, json!({"threshold": threshold}));
        assert_eq!(note(&model, "few-positives").or(note(&model, "precision-not-reached")), None);
        (events.unseen().outcomes(&model), model)
    };
    let ([wrong, _, right], model) = tuned("precision=0.7");
    assert_near(right / (wrong + right), 0.7, 0.05);
    assert_near(model.score(Metric::Precision).unwrap(), 0.7, 0.03);
    assert_eq!(model.training_id(), tuned("precision = 0.70").1.training_id());

    let ([_, missed, right], _) = tuned("recall=0.8");
    assert_near(right / (missed + right), 0.8, 0.05);

    // The best threshold for true probabilities is 100 / (100 + 900).
    let ([wrong, missed, _], model) = tuned("cost=100:900");
    assert_near(model.model().threshold().unwrap().probability, 0.1, 0.06);
    let report = model.metrics().unwrap();
    let [low, high] = report.interval["cost"];
    assert!((low..high).contains(&((100.0 * wrong + 900.0 * missed) / 30_000.0)), "{low} to {high}");
    let matrix = &report.confusion.as_ref().unwrap().matrix;
    assert_near(report.values["cost"], (100 * matrix[0][1] + 900 * matrix[1][0]) as f64 / 10_000.0, 1e-9);
}

#[test]
fn a_requirement_refers_to_the_weighted_rows() {
    let events = Events::new(10_000, -20.0, 15.0);
    let model = train(&events.csv(3, "w", [3, 1]), json!({"threshold": "precision=0.5", "weight": "w"}));
    let [wrong, _, right] = events.unseen().outcomes(&model);
    assert_near(right / (3.0 * wrong + right), 0.5, 0.08);
}

#[test]
fn a_threshold_that_validation_does_not_support_gets_a_warning() {
    let weak = train(&Events::new(4000, -5.0, 2.0).plain(), json!({"threshold": "precision=0.9"}));
    assert!(note(&weak, "precision-not-reached").unwrap().contains("a precision of 0.9"));

    let events = Events::new(1000, -22.0, 15.0);
    let positives = events.rows.clone().filter(|row| events.is_positive(*row)).count();
    let few = train(&events.plain(), json!({"threshold": "recall=0.8"}));
    assert!(note(&few, "few-positives").unwrap().contains(&format!("only {positives} validation rows")));
}

#[test]
fn invalid_thresholds_are_explained() {
    let csv = Events::new(200, -3.0, 2.0).plain();
    for (request, words) in [
        (json!({"threshold": "precision"}), "such as precision=0.9"),
        (json!({"threshold": "precision=90"}), "at most 1"),
        (json!({"threshold": "recall=NaN"}), "such as recall=0.8"),
        (json!({"threshold": "cost=5"}), "such as cost=1:20"),
        (json!({"threshold": "cost=-1:5"}), "such as cost=1:20"),
        (json!({"threshold": "f1=0.5"}), "cost=FP:FN"),
    ] {
        let error = try_train(&csv, request).unwrap_err();
        assert!(error.contains(words), "{error}");
    }
    let error = try_train(&format!("{csv}0.5,0.5,0.5,1,9\n"), json!({"threshold": "f1"})).unwrap_err();
    assert!(error.contains("'9' (1 row)") && error.contains("neither '0' nor '1'"), "{error}");
}

#[test]
fn a_large_ensemble_is_tuned_and_scored_as_on_all_rows() {
    let csv = Events::new(60_000, -25.0, 15.0).plain();
    // An ensemble of one model has that model's predictions.
    let [single, ensemble] = ["fast", "best"]
        .map(|effort| train(&csv, json!({"effort": effort, "threshold": "f1", "validation": {"folds": 2}})));
    let [all, sampled] = [&single, &ensemble].map(|model| model.metrics().unwrap());
    assert_eq!((sampled.rows, &sampled.confusion), (60_000, &all.confusion));
    assert_near(sampled.values["log_loss"] / all.values["log_loss"], 1.0, 0.01);
    assert_eq!(ensemble.model().threshold(), single.model().threshold());
}

#[test]
fn a_holdout_with_few_positives_gives_way_to_folds() {
    let csv = Events::new(6000, -22.0, 15.0).plain();
    let has_folds = |request: Value| train(&csv, request).metrics().unwrap().std.is_some();
    assert!(has_folds(json!({"effort": "default"})) && has_folds(json!({"metric": "f1"})));
    assert!(!has_folds(json!({})));
}

#[test]
fn class_weights_do_not_cost_a_model_its_place_under_a_tuned_threshold() {
    let events = Events::new(6000, -22.0, 15.0);
    let stump = json!({"kind": "decision_tree", "params": {"max_depth": 1}});
    let balanced = json!({"kind": "logistic", "params": {"class_weight": "balanced"}});
    let model = train(&events.plain(), json!({"models": [stump, balanced], "threshold": "f1"}));
    assert_eq!(model.model().kind, "logistic");
    let [wrong, missed, right] = events.unseen().outcomes(&model);
    assert_near(model.score(Metric::F1).unwrap(), 2.0 * right / (2.0 * right + wrong + missed), 0.08);
}

#[test]
fn a_good_model_of_a_rare_class_is_neither_a_leak_nor_useless() {
    let csv = Events::new(20_000, -25.0, 15.0).plain();
    let balanced = json!([{"kind": "logistic", "params": {"class_weight": "balanced"}}]);
    for (request, is_distorted) in [
        (json!({}), false),
        (json!({"models": [{"kind": "gaussian_nb"}]}), false),
        (json!({"models": balanced, "effort": "default"}), true),
    ] {
        let model = train(&csv, request);
        assert!(model.score(Metric::RocAuc).unwrap() > 0.9);
        assert_eq!(note(&model, "target-leakage").or(note(&model, "no-better-than-baseline")), None);
        assert_eq!(note(&model, "distorted-probabilities").is_some(), is_distorted);
    }
}

#[test]
fn a_leak_and_a_useless_model_of_a_rare_class_are_reported() {
    // A uniform sample for permutation importance would have none of the positive rows.
    let events = Events::new(30_000, -7.0, 0.0);
    assert!(note(&train(&events.csv(30, "refund", [0, 1]), json!({})), "target-leakage").is_some());
    assert!(note(&train(&events.plain(), json!({})), "no-better-than-baseline").is_some());
}

#[test]
fn class_weights_follow_the_labels_and_leave_the_metrics_unweighted() {
    // The feature says nothing about the classes, and a tenth of the rows are "bad".
    let rows = (0..2000).map(|row| format!("{row},{}\n", if row % 10 == 0 { "bad" } else { "good" }));
    let csv = format!("x,y\n{}", String::from_iter(rows));
    let request = |mut params: Value| {
        params["learning_rate"] = 0.0001.into();
        json!({"positive": "bad", "models": [{"kind": "gradient_boosting", "params": params}]})
    };
    for (params, label) in [
        (json!({}), "good"),
        (json!({"scale_pos_weight": 30}), "bad"),
        (json!({"class_weight.bad": 30}), "bad"),
        (json!({"class_weight.bad": 30, "class_weight.good": 30}), "good"),
    ] {
        let model = train(&csv, request(params));
        let predictions = model.predict(Table::from_reader(&b"x\n0\n"[..])).unwrap();
        assert!(predictions.labels().unwrap().iter().all(|predicted| *predicted == label));
        assert_near(model.score(Metric::Accuracy).unwrap(), if label == "bad" { 0.1 } else { 0.9 }, 0.05);
    }

    let refusal = |request: Value| try_train(&csv, request).err().unwrap();
    assert!(refusal(request(json!({"class_weight.ugly": 2}))).contains("names no class of the target"));
}

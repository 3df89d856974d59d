//! Deviances, targets that are never negative, the paired test against the baseline, and coefficients.

use std::sync::Arc;

use dml::{
    Error, TrainedModel, Trainer, TrainingRequest,
    arrow_array::{ArrayRef, Float64Array, RecordBatch, cast::AsArray, types::Float64Type},
    compute::model::{LinkFunction, OutputOptions},
    core::{IntervalCoverage, rng},
};
use serde_json::{Value, json};

use super::{submit, with_loans};
use crate::console::Browser;

/// Returns a table of a feature `x` from -1 to 1, a weight `w` and a target `y`. `row` gets `x` and two uniform numbers.
fn table(seed: u64, rows: u64, row: impl Fn(f64, f64, f64) -> (f64, f64)) -> RecordBatch {
    let draw = |at: u64, column: u64| rng::uniform(3 * seed + column, at);
    let rows = Vec::from_iter((0..rows).map(|at| {
        let x = 2.0 * draw(at, 0) - 1.0;
        let (weight, target) = row(x, draw(at, 1), draw(at, 2));
        [x, weight, target]
    }));
    let column =
        |at: usize| -> ArrayRef { Arc::new(Float64Array::from_iter_values(rows.iter().map(|row| row[at]))) };
    RecordBatch::try_from_iter([("x", column(0)), ("w", column(1)), ("y", column(2))]).unwrap()
}

/// An exponentially distributed cost, whose mean is 100 exp(2x).
fn cost(x: f64, u: f64, v: f64) -> (f64, f64) {
    (0.5 + u, -100.0 * (2.0 * x).exp() * v.ln())
}

/// The rate of claims, whose mean is 0.1 exp(2x), in an exposure of up to a year.
fn claims(x: f64, u: f64, v: f64) -> (f64, f64) {
    let years = 0.2 + 0.8 * u;
    (years, f64::from(v < 0.1 * (2.0 * x).exp() * years) / years)
}

fn train(table: &RecordBatch, mut request: Value) -> Result<TrainedModel, Error> {
    request["dataset"] = "".into();
    request["target"] = "y".into();
    request["features"] = json!(["x"]);
    Trainer::new(&serde_json::from_value::<TrainingRequest>(request).unwrap()).train(table)
}

fn column(table: &RecordBatch, name: &str) -> Vec<f64> {
    table.column_by_name(name).unwrap().as_primitive::<Float64Type>().values().to_vec()
}

fn predict(model: &TrainedModel, rows: &RecordBatch) -> RecordBatch {
    let mut options = OutputOptions::default();
    options.explain = true;
    options.interval = IntervalCoverage::new(0.9);
    let predictor = model.predictor();
    predictor.output(rows, &predictor.scores(rows).unwrap(), options).unwrap()
}

#[test]
fn a_deviance_trains_the_portfolio_to_the_true_mean() {
    for (metric, row, level) in [
        ("poisson_deviance", claims as fn(f64, f64, f64) -> (f64, f64), 0.1),
        ("tweedie_deviance=1.3", claims, 0.1),
        ("gamma_deviance", cost, 100.0),
    ] {
        let request = json!({"metric": metric, "weight": "w", "budget": 0.1, "validation": {"holdout": 0.3}});
        let model = train(&table(1, 4000, row), request).unwrap();
        let name = metric.split('=').next().unwrap();
        assert!(model.metrics().unwrap().get(name).is_some(), "{metric}");
        let new = table(2, 500, row);
        let pairs = column(&new, "x").into_iter().zip(column(&predict(&model, &new), "prediction"));
        let errors = pairs.map(|(x, prediction)| ((prediction / level).ln() - 2.0 * x).abs());
        let error = errors.sum::<f64>() / 500.0;
        assert!(error < 0.3, "{metric}: {error}");
    }
}

#[tokio::test]
async fn a_deviance_sets_the_objectives_and_replaces_the_linear_models() {
    let cluster = with_loans(0).await;
    for (metric, objective, power) in [
        ("poisson_deviance", "poisson", 1.0),
        ("tweedie_deviance=1.3", "tweedie", 1.3),
        ("gamma_deviance", "gamma", 2.0),
    ] {
        let training = submit(&cluster.api, "trainings", json!({"target": "amount", "metric": metric})).await;
        assert_eq!(training["metric"], metric.split('=').next().unwrap());
        let models = training["models"].as_array().unwrap();
        let params =
            |kind: &str| models.iter().find(|model| model["kind"] == kind).map(|model| &model["params"]);
        assert_eq!(params("ridge"), None);
        assert_eq!(params("glm").unwrap()["power"], power);
        let boosting = params("gradient_boosting").unwrap();
        assert_eq!(boosting["objective"], objective);
        assert_eq!(boosting["tweedie_variance_power"] == 1.3, objective == "tweedie");
    }
}

#[test]
fn a_deviance_rejects_what_does_not_suit_it() {
    for (shift, request, words) in [
        (0.0, json!({"metric": "gamma_deviance"}), "always positive"),
        (-1.0, json!({"metric": "poisson_deviance"}), "never negative"),
        (0.0, json!({"metric": "tweedie_deviance=2.5"}), "from 1.01 to 1.99"),
    ] {
        let rows = table(1, 100, |x, u, v| (1.0, claims(x, u, v).1 + shift));
        let message = train(&rows, request).unwrap_err().to_string();
        assert!(message.contains(words), "{message}");
    }
}

#[test]
fn amounts_are_not_negative_and_their_explanations_add_up() {
    for row in [cost, claims] {
        let new = table(2, 2000, row);
        for effort in ["default", "best"] {
            let request = json!({"models": [{"kind": "ridge"}], "effort": effort});
            let output = predict(&train(&table(1, 2000, row), request).unwrap(), &new);
            assert!(column(&output, "prediction").contains(&0.0), "the line itself falls below zero");
            let [prediction, lower, upper, base, contribution] =
                ["prediction", "lower", "upper", "base_value", "contribution_x"]
                    .map(|name| column(&output, name));
            let mut covered = 0;
            for (at, truth) in column(&new, "y").into_iter().enumerate() {
                assert!(prediction[at] >= 0.0 && lower[at] >= 0.0 && upper[at] >= lower[at]);
                assert!((base[at] + contribution[at] - prediction[at]).abs() < 1e-9);
                covered += u32::from((lower[at]..=upper[at]).contains(&truth));
            }
            assert!(covered >= 1720, "{effort}: {covered}");
        }
    }
}

#[test]
fn only_a_target_without_negative_values_has_a_floor() {
    let ridge = json!([{"kind": "ridge"}]);
    let floor = |rows: RecordBatch, metric: &str| {
        train(&rows, json!({"models": ridge, "metric": metric})).unwrap().predictor().min_prediction()
    };
    assert_eq!(floor(table(1, 200, |x, _, _| (1.0, x + 0.5)), "rmse"), None);
    assert_eq!(floor(table(1, 200, claims), "rmse"), Some(0.0));
    assert!(floor(table(1, 200, claims), "poisson_deviance") > Some(0.0));
}

#[test]
fn an_outlying_input_cannot_make_a_candidate_with_a_log_link_explode() {
    let rows = table(1, 400, cost);
    let largest = column(&rows, "y").into_iter().fold(0.0, f64::max);
    let x: ArrayRef = Arc::new(Float64Array::from(vec![30.0]));
    let outlier = RecordBatch::try_from_iter([("x", x)]).unwrap();
    let predicted = |effort: &str| {
        let request = json!({"models": [{"kind": "glm"}], "metric": "gamma_deviance", "effort": effort});
        predict(&train(&rows, request).unwrap(), &outlier)
    };
    assert!(column(&predicted("fast"), "prediction")[0] > 1e6 * largest);
    let bounded = predicted("default");
    assert_eq!(column(&bounded, "prediction"), [2.0 * largest]);
    let explained = column(&bounded, "base_value")[0] + column(&bounded, "contribution_x")[0];
    assert!((explained - (2.0 * largest).ln()).abs() < 1e-9, "{explained}");
}

#[test]
fn the_last_stage_of_a_booster_is_its_floored_prediction() {
    let params = json!({"n_estimators": 30, "learning_rate": 1.0, "early_stopping": false});
    let rows = table(1, 1000, claims);
    let model = train(&rows, json!({"models": [{"kind": "gradient_boosting", "params": params}]})).unwrap();
    let predictor = model.predictor();
    let predictions = column(&predictor.predict(&rows).unwrap(), "prediction");
    assert!(predictions.contains(&0.0));
    let last = predictor.stages(&[rows]).unwrap().last().unwrap();
    assert!(last.iter().zip(predictions).all(|(staged, prediction)| (staged - prediction).abs() < 1e-9));
}

/// Large claims that no model predicts dominate the MAE and its interval, but cancel in the difference from a constant.
#[test]
fn a_small_consistent_gain_beats_the_baseline() {
    let warns = |slope: f64| {
        let rows =
            table(1, 2000, |x, u, v| (1.0, 10.0 + slope * x + v + if u < 0.05 { 1000.0 * v } else { 0.0 }));
        let boosting = json!({"kind": "gradient_boosting", "params": {"n_estimators": 30, "max_leaves": 3}});
        let model = train(&rows, json!({"models": [boosting], "metric": "mae"})).unwrap();
        model.notes().iter().any(|note| note.code == "no-better-than-baseline")
    };
    assert!(!warns(5.0));
    assert!(warns(0.0));
}

/// The delta method gives the standard error of a weighted RMSE as sqrt(Σ w² (e² - MSE)²) / (2 RMSE Σ w).
#[test]
fn an_evaluation_gives_weighted_intervals_of_the_right_width() {
    let policy = |_, u: f64, v: f64| {
        let years = 1095.0_f64.powf(u) / 365.0;
        (years, f64::from(v < 0.3 * years) / years)
    };
    let request = json!({"models": [{"kind": "ridge"}], "weight": "w"});
    let model = train(&table(1, 500, policy), request).unwrap();
    let new = table(2, 20_000, policy);
    let report = model.predictor().evaluate([Ok(new.clone())]).unwrap();
    let rmse = report.values["rmse"];
    let [weights, truth] = ["w", "y"].map(|name| column(&new, name));
    let predictions = column(&model.predictor().predict(&new).unwrap(), "prediction");
    let squares =
        (0..20_000).map(|at| (weights[at] * ((truth[at] - predictions[at]).powi(2) - rmse * rmse)).powi(2));
    let expected = 1.96 * squares.sum::<f64>().sqrt() / (rmse * weights.iter().sum::<f64>());
    let [low, high] = report.interval["rmse"];
    assert!(
        (0.5..2.0).contains(&((high - low) / expected)),
        "{low} to {high}, against a width of {expected}"
    );
}

#[test]
fn coefficients_are_in_the_units_of_the_columns() {
    let glm = json!({"kind": "glm", "params": {"alpha": 0.0, "tol": 1e-9}});
    for (model, link) in [(json!({"kind": "linear"}), LinkFunction::Identity), (glm, LinkFunction::Log)] {
        let is_log = link == LinkFunction::Log;
        let rows = table(1, 100, |x, _, _| (1.0, if is_log { (3.0 + 2.0 * x).exp() } else { 3.0 + 2.0 * x }));
        let coefficients =
            train(&rows, json!({"models": [model]})).unwrap().predictor().coefficients().unwrap();
        assert_eq!(coefficients.link, link);
        let equation = &coefficients.equations[0];
        let term = &equation.terms[0];
        assert!(
            (equation.intercept - 3.0).abs() < 1e-4 && (term.coefficient - 2.0).abs() < 1e-4,
            "{equation:?}"
        );
        assert_eq!(term.factor.map(|factor| (100.0 * factor).round()), is_log.then_some(739.0));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_api_and_the_console_show_the_odds_ratios_of_the_positive_class() {
    let cluster = with_loans(1).await;
    let training =
        super::train(&cluster, json!({"models": [{"kind": "logistic"}], "features": ["risk"]})).await;
    let id = training.best.unwrap().to_string();
    let coefficients = cluster.client.model(&id).await.unwrap().coefficients.unwrap();
    let equation = &coefficients.equations[0];
    assert_eq!((coefficients.link, equation.class.as_deref()), (LinkFunction::Logit, Some("default")));
    assert!(equation.terms[0].factor > Some(10.0), "{equation:?}");
    let page = Browser(cluster.api.clone()).get(&format!("/models/{id}")).await;
    assert!(page.text.contains("odds ratio") && page.text.contains("(intercept)"));
}

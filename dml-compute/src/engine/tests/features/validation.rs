//! Splits, pooled metrics and diagnostics.

use super::*;
use crate::plan::{self, LocalTraining, TrainingRequest};

fn train(csv: &[u8], kind: &str, mut body: serde_json::Value) -> LocalTraining {
    body["dataset"] = "table".into();
    body["target"] = "y".into();
    body["models"] = serde_json::json!([{"kind": kind}]);
    let request: TrainingRequest = serde_json::from_value(body).unwrap();
    plan::train(&Engine::new(Registry::default()), &request, csv).unwrap()
}

fn features(row: u64) -> String {
    format!("{:.4},{:.4},{:.4}", noise(0, row), noise(1, row), noise(2, row))
}

#[test]
fn copies_do_not_make_noise_predictable() {
    let table = csv("a,b,c,y", 1600, |row| format!("{},{}", features(row % 400), noise(3, row % 400) < 0.5));
    let mut chunked = Trainer::new(Task::Classification, &table);
    assert_eq!(chunked.notes(), ["copied-rows "]);
    assert!(metric(&chunked.evaluate("random_forest"), "roc_auc") < 0.7);
    let whole = train(&table, "random_forest", serde_json::json!({"validation": {"holdout": 0.2}}));
    assert_eq!(whole.metrics.rows, 320);
    assert!(whole.metrics.values["roc_auc"] < 0.7);
}

#[test]
fn natural_repeats_are_not_copies() {
    let level = |stream, row| (noise(stream, row) * 9.0) as u64;
    let grid = csv("a,b,y", 600, |row| format!("{},{},{}", level(0, row), level(1, row), level(0, row)));
    let shops = csv("a,b,c,y", 600, |row| format!("{},{}", features(row % 100), noise(3, row)));
    assert_eq!(Trainer::new(Task::Regression, &grid).notes(), ["target-leakage a"]);
    assert_eq!(Trainer::new(Task::Regression, &shops).notes(), Vec::<String>::new());
}

#[test]
fn a_rare_class_is_validated_with_every_seed() {
    let table = csv("a,b,c,y", 150, |row| format!("{},{}", features(row), row.is_multiple_of(30)));
    for seed in 0..10 {
        let training =
            train(&table, "gaussian_nb", serde_json::json!({"seed": seed, "validation": {"holdout": 0.2}}));
        assert_eq!(training.metrics.confusion.unwrap().matrix[1].iter().sum::<u64>(), 1);
    }
}

#[test]
fn small_folds_are_pooled() {
    let y = |row| 4.0 * noise(0, row) + noise(1, row);
    let table = csv("x,y", 30, |row| format!("{},{}", noise(0, row), y(row)));
    let report = train(&table, "linear", serde_json::json!({"validation": {"folds": 15}})).metrics;
    let variance = ndarray::Array1::from_iter((0..30).map(y)).var(0.0);
    let expected = 1.0 - report.values["rmse"].powi(2) / variance;
    assert!(expected > 0.8 && (report.values["r2"] - expected).abs() < 1e-9, "{report:?}");
}

#[test]
fn importance_finds_a_feature_that_never_changes_the_label() {
    let table = csv("a,b,c,y", 3000, |row| {
        format!("{},{}", features(row), noise(3, row) < 0.3 * noise(0, row).powi(2))
    });
    let found = Trainer::new(Task::Classification, &table).evaluate("logistic").permutation.unwrap();
    assert_eq!(found.change(), "increase in log loss");
    assert!(found.worse["a"] > 0.02 + found.worse["b"].abs(), "{found:?}");
}

#[test]
fn importance_and_the_learning_curve_are_weighted() {
    let table = csv("a,b,c,w,y", 600, |row| match row % 2 {
        0 => format!("{},1000,{}", features(row), noise(0, row)),
        _ => format!("{},0.001,{}", features(row), 9.0 - noise(0, row)),
    });
    let mut weighted = Trainer::new(Task::Regression, &table);
    weighted.recipe.weight = Some("w".into());
    weighted.fixture.problem.features.retain(|name| name != "w");
    let evaluation = weighted.evaluate("gradient_boosting");
    let rmse = metric(&evaluation, "rmse");
    // Two independent uniform numbers have a mean squared difference of 1/6.
    assert!((evaluation.permutation.unwrap().worse["a"] + rmse - 0.41).abs() < 0.12);
    let curve = evaluation.curves.unwrap().learning.unwrap();
    assert!((curve.points.last().unwrap().test - rmse).abs() < 1e-3);
}

#[test]
fn early_stopping_holds_out_the_latest_training_rows() {
    // Only the latest tenth of the 400 training rows has a high target, so no tree can learn it.
    let table =
        csv("day,y", 500, |row| format!("{},{}", date(row), 100.0 * f64::from(row >= 360) + noise(0, row)));
    let mut timed = Trainer::new(Task::Regression, &table);
    timed.recipe.time = Some("day".into());
    let given = [("early_stopping", Value::Bool(true)), ("validation_fraction", Value::Float(0.1))];
    let job = timed.fit_job("gradient_boosting", &given, HOLDOUT);
    let read = |_: &dyn crate::registry::AnyLearner, fit: &Fit, _: &Preprocessing| {
        fit.rows.are_latest(&[0, 359, 360], 0.1)
    };
    let latest = timed.fixture.engine.with_fit(&job, &timed.fixture.inputs, read).unwrap();
    assert_eq!(latest, Some(vec![false, false, true]));
    let work =
        Work::Evaluate { problem: timed.fixture.problem.clone(), models: vec![(timed.run(&job), HOLDOUT)] };
    let report = timed.run(&JobSpec { work, plan: Plan { rounds: 1, units: 1, fold: true }, ..job });
    let evaluation = Evaluation::from_json(&timed.fixture.inputs.blob(report).unwrap()).unwrap();
    assert!(metric(&evaluation, "rmse") > 85.0);
}

#[test]
fn a_leak_in_two_columns_and_few_groups_are_noted() {
    let table = csv("a,b,c,site,y", 200, |row| {
        format!("{},s{},{}", features(row), row % 5, 2.0 * noise(0, row) - noise(1, row))
    });
    let notes = train(&table, "linear", serde_json::json!({"group": "site"})).notes;
    let columns = |code: &str| notes.iter().find(|note| note.code == code).unwrap().columns.join(",");
    assert_eq!(columns("target-leakage"), "a,b");
    assert_eq!(columns("few-groups"), "site");
}

#[test]
fn numeric_groups_are_counted() {
    let table =
        csv("a,b,c,site,y", 300, |row| format!("{},{},{}", features(row), row % 100 * 37, noise(3, row)));
    for (holdout, count) in [(0.2, 1), (0.4, 0)] {
        let body = serde_json::json!({"group": "site", "validation": {"holdout": holdout}});
        let notes = train(&table, "linear", body).notes;
        assert_eq!(notes.iter().filter(|note| note.code == "few-groups").count(), count);
    }
}

#[test]
fn rare_classes_are_stratified_across_chunks() {
    for copies in [1, 3] {
        // Ten classes have five distinct rows each.
        let table =
            csv("a,b,c,y", 200 * copies, |row| format!("{},c{}", features(row % 200), (row % 40).min(10)));
        let report = Trainer::new(Task::Classification, &table).evaluate("gaussian_nb").report;
        let matrix = report.confusion.unwrap().matrix;
        assert_eq!(matrix.iter().filter(|row| row.iter().sum::<u64>() == copies).count(), 10, "{matrix:?}");
    }
}

#[test]
fn an_ensemble_reports_the_metric_of_its_members() {
    let table =
        csv("a,b,c,y", 300, |row| format!("{},{}", features(row), 2.0 + noise(0, row) + noise(3, row)));
    for (requested, name) in
        [("gamma_deviance", "gamma_deviance"), ("tweedie_deviance=1.3", "tweedie_deviance"), ("mape", "mape")]
    {
        let mut trainer = Trainer::new(Task::Regression, &table);
        trainer.recipe.metric = Some(requested.into());
        let expected = metric(&trainer.evaluate("ridge"), name);
        let model = trainer.model("ridge", HOLDOUT);
        let Fixture { engine, inputs, dataset, problem } = &trainer.fixture;
        let rows = HeldOut::read(dataset.clone(), problem.clone(), &HOLDOUT, &[], 3000, inputs).unwrap();
        let scores = rows.scores(&model.predictor(engine.registry()).unwrap(), inputs).unwrap();
        let report = |method| rows.evaluate(method, &[&scores, &scores]).unwrap().report;
        assert!((report(Method::Averaging).values[name] - expected).abs() < 1e-9, "{name}");
        assert!(report(Method::Stacking).interval.contains_key(name), "{name}");
    }
}

#[test]
fn an_ensemble_is_evaluated_on_the_test_rows_of_its_members() {
    let table = csv("a,b,c,y", 300, |row| format!("{},{}", features(row), noise(3, row) < 0.5));
    let mut stratified = Trainer::new(Task::Classification, &table);
    let expected = stratified.evaluate("decision_tree").report.confusion;
    let model = stratified.model("decision_tree", HOLDOUT);
    // The splits of recipe 2 are not stratified.
    let earlier =
        Model { params: Recipe { version: 2, ..Recipe::default() }.apply(&model.params), ..model.clone() };
    let Fixture { engine, inputs, dataset, problem } = &stratified.fixture;
    let member = model.predictor(engine.registry()).unwrap();
    let rows =
        HeldOut::read(dataset.clone(), problem.clone(), &HOLDOUT, &model.classes, 300, inputs).unwrap();
    let scores = rows.scores(&member, inputs).unwrap();
    assert_eq!(rows.evaluate(Method::Bagging, &[&scores]).unwrap().report.confusion, expected);
    assert!(rows.scores(&earlier.predictor(engine.registry()).unwrap(), inputs).is_err());

    // At this limit, the samples of both recipes have the same size.
    let read =
        || HeldOut::read(dataset.clone(), problem.clone(), &HOLDOUT, &model.classes, 30, inputs).unwrap();
    let own = read();
    let scores = own.scores(&member, inputs).unwrap();
    assert_eq!(own.evaluate(Method::Bagging, &[&scores]).unwrap().report.rows, 30);
    assert_eq!(read().evaluate(Method::Bagging, &[&scores]), None);
}

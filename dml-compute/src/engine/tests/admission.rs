use dml_core::{Dimension, Space, Strategy, Summary};

use super::*;
use crate::{SizeError, table::format_date};

const HOLDOUT: Validation = Validation::Holdout(0.2);

fn fixture(csv: &[u8], task: Task) -> Fixture {
    let mut inputs = MemoryInputs::default();
    let dataset = put_csv(&mut inputs, csv, 1000);
    let problem = check_problem(&dataset, task, "y", None).unwrap();
    Fixture { engine: Engine::new(Registry::default()), inputs, dataset, problem }
}

impl Fixture {
    fn check_size(&self, kind: &str, given: &[(&str, Value)]) -> Result<(), SizeError> {
        self.engine.check_training_size(&self.dataset, &self.training(kind, given, HOLDOUT))
    }

    /// Returns the message with which a fit fails if it is run anyway.
    fn late_error(&mut self, kind: &str) -> String {
        let fit = self.fit(kind, Split::Holdout { seed: 1, fraction: 0.2 });
        self.engine.run(&fit, &self.inputs).unwrap_err().to_string()
    }

    /// Pretends that the table is `times` times as long.
    fn lengthen(&mut self, times: usize) {
        let dataset = Arc::make_mut(&mut self.dataset);
        dataset.rows *= times as u64;
        dataset.chunks = vec![dataset.chunks.clone(); times].concat();
    }
}

#[test]
fn rare_classes_and_repeated_rows_limit_the_estimate_of_a_forest() {
    // Returns the estimate for evaluating a forest whose labels are noise.
    let estimate = |values: u64, one_in: u64| {
        let cell = |row, column: u64| {
            let draw = |n| rng::below(rng::draw(1, column), row, n);
            if column < 3 { draw(values).to_string() } else { (draw(one_in) == 0).to_string() }
        };
        let mut fixture = fixture(&generate_csv(3000, 3, cell), Task::Classification);
        let training = fixture.training("extra_trees", &[], HOLDOUT);
        let estimate =
            fixture.engine.memory_estimator(&fixture.dataset, 2).evaluate(&training, &training.models[0]);
        let fit = fixture.fit("extra_trees", Split::Holdout { seed: 1, fraction: 0.2 });
        let file = fixture.engine.run(&fit, &fixture.inputs).unwrap();
        assert!(estimate > 4 * file.len() as u64, "{values}, {one_in}: {estimate} for {}", file.len());
        estimate
    };
    let balanced = estimate(1_000_000, 2);
    assert!(3 * estimate(1_000_000, 200) < balanced);
    assert!(3 * estimate(2, 2) < balanced);
}

#[test]
fn the_estimate_of_a_forecast_covers_the_zeros_of_sparse_series() {
    // Each of 2,000 series has two rows, and starts in the first tenth of 10,000 steps.
    let cell =
        |row: u64, column: u64| [row / 2, row / 4 + row % 2 * 9000, row % 3][column as usize].to_string();
    let fixture = fixture(&generate_csv(4000, 2, cell), Task::Regression);
    let mut options = crate::ForecastOptions::new(1).series(["x0"]);
    options.gaps = Some(dml_core::recipe::Gaps::Zero);
    let request = crate::TrainingRequest::for_target("y").time("x1").forecast(options);
    let training = request.plan(&fixture.engine, &fixture.dataset).unwrap();
    let estimate = fixture.engine.memory_estimator(&fixture.dataset, 2).fit(&training, &training.models[0]);
    let zeros = 2000 * 9000 * size_of::<f64>() as u64;
    assert!((zeros..2 * zeros).contains(&estimate), "{estimate}");
}

#[test]
fn the_estimate_of_a_forecast_follows_its_stated_frequency() {
    // Every series starts at one of a few or of many midnights, and the table ends after 400 days.
    for starts in [2, 200] {
        let cell = |row: u64, column: u64| match column {
            0 => (row / 2).to_string(),
            1 if row.is_multiple_of(2) => format!("{}T00:00:00Z", format_date((row / 2 % starts) as i64)),
            1 => format!("{}T00:00:00Z", format_date(400)),
            _ => (row % 3).to_string(),
        };
        let fixture = fixture(&generate_csv(4000, 2, cell), Task::Regression);
        let mut options = crate::ForecastOptions::new(1).series(["x0"]);
        options.gaps = Some(dml_core::recipe::Gaps::Zero);
        options.frequency = Some(dml_core::recipe::Frequency::Hourly);
        let request = crate::TrainingRequest::for_target("y").time("x1").forecast(options);
        let training = request.plan(&fixture.engine, &fixture.dataset).unwrap();
        let estimate =
            fixture.engine.memory_estimator(&fixture.dataset, 2).fit(&training, &training.models[0]);
        let zeros = 2000 * 400 * 24 * size_of::<f64>() as u64;
        assert!((zeros..2 * zeros).contains(&estimate), "{starts}: {estimate}");
    }
}

#[test]
fn an_undivided_forecast_needs_less_memory() {
    let cell = |row: u64, column: u64| [row, row % 7][column as usize].to_string();
    let fixture = fixture(&generate_csv(4000, 1, cell), Task::Regression);
    let request =
        crate::TrainingRequest::for_target("y").time("x0").forecast(crate::ForecastOptions::new(1000));
    let divided = request.plan(&fixture.engine, &fixture.dataset).unwrap();
    let mut undivided = divided.clone();
    undivided.models[0].plan = Plan::sequential(1);
    let estimator = fixture.engine.memory_estimator(&fixture.dataset, 2);
    let peak = |spec: &TrainingSpec| estimator.prepare(spec).max(estimator.fit(spec, &spec.models[0]));
    assert!(peak(&undivided) < peak(&divided));
}

#[test]
fn too_many_numeric_columns_are_rejected_with_advice_about_features() {
    let mut fixture = fixture(&generate_csv(20, 5000, random_cell), Task::Regression);
    for kind in ["linear", "ridge", "lasso", "elastic_net", "linfa_linear"] {
        let error = fixture.check_size(kind, &[]).unwrap_err();
        assert_eq!(error.code(), "too-many-features");
        assert_eq!(
            error.to_string(),
            format!(
                "the features encode to at least 5000 columns, but {kind} supports at most 4096: select at most 4096 \
                 features, or choose another algorithm, such as gradient_boosting"
            )
        );
    }
    assert!(fixture.late_error("ridge").contains("select at most 4096 features"));
    assert_eq!(fixture.check_size("sgd_regressor", &[]), Ok(()));
}

#[test]
fn too_many_one_hot_columns_are_rejected_with_advice_about_text() {
    let cell = |row: u64, column| {
        if column < 263 { format!("c{}", (row + column) % 16) } else { (row % 2).to_string() }
    };
    let mut fixture = fixture(&generate_csv(200, 263, cell), Task::Classification);
    let advice =
        "exclude text columns with many distinct values (one-hot encoding accounts for 4208 columns)";
    assert!(fixture.check_size("ridge_classifier", &[]).unwrap_err().to_string().contains(advice));
    assert!(fixture.late_error("ridge_classifier").contains("exclude text columns"));

    let l1 = Value::Text("l1".into());
    let error = fixture.check_size("logistic", &[("penalty", l1.clone())]).unwrap_err();
    assert!(
        error.to_string().contains("at most 2000 weights, but 4208 encoded columns and 2 classes need 4209")
    );
    assert_eq!(fixture.check_size("logistic", &[]), Ok(()));

    let mut check_study = |penalties| {
        let dimensions = [("penalty".to_string(), Dimension::Values(penalties))].into();
        let space = Space { kind: "logistic".into(), fixed: Params::default(), dimensions };
        let (study, _) = fixture.study(Strategy::Grid, 2, Plan::sequential(1), vec![space]);
        fixture.engine.check_study_size(&fixture.dataset, &study).map_err(|error| error.code())
    };
    assert_eq!(check_study(vec![l1.clone()]), Err("too-many-features"));
    assert_eq!(check_study(vec![Value::Text("l2".into()), l1]), Ok(()));
}

#[test]
fn columns_that_may_be_constant_in_training_do_not_count() {
    let cell =
        |row, column| if column < 1000 && row != column % 20 { "0".into() } else { random_cell(row, column) };
    let fixture = fixture(&generate_csv(20, 5000, cell), Task::Regression);
    assert_eq!(fixture.check_size("ridge", &[]), Ok(()));
    // The final model of a cross-validation sees every row.
    let training = fixture.training("ridge", &[], Validation::Folds(5));
    assert!(fixture.engine.check_training_size(&fixture.dataset, &training).is_err());
}

#[test]
fn too_many_rows_for_nearest_neighbors_are_rejected() {
    let mut fixture = fixture(&generate_csv(1000, 10, random_cell), Task::Regression);
    fixture.lengthen(500);
    assert_eq!(fixture.check_size("knn_regressor", &[]), Ok(()));
    fixture.lengthen(2);
    let error = fixture.check_size("knn_regressor", &[]).unwrap_err();
    assert_eq!(error.code(), "too-many-training-rows");
    assert!(error.to_string().contains("at most 419430 with these 10 encoded columns"), "{error}");
}

#[test]
fn small_tables_need_little_memory() {
    for fixture in [
        Fixture::new(PENGUINS, Task::Classification, "species"),
        Fixture::new(HOUSES, Task::Regression, "price"),
    ] {
        let estimator = fixture.engine.memory_estimator(&fixture.dataset, 4);
        for kind in fixture.engine.registry().defaults(fixture.problem.task) {
            let training = fixture.training(kind.name, &[], HOLDOUT);
            let model = &training.models[0];
            let all = [
                estimator.prepare(&training),
                estimator.fit(&training, model),
                estimator.evaluate(&training, model),
            ];
            assert!(all.iter().all(|bytes| *bytes <= 64 << 20), "{}: {all:?}", kind.name);
        }
    }
}

#[test]
fn estimates_do_not_overflow() {
    let mut fixture = Fixture::new(PENGUINS, Task::Classification, "species");
    let kinds = fixture.engine.registry().algorithms();
    let kinds = kinds.iter().filter(|kind| kind.tasks.contains(&Task::Classification));
    let trainings: Vec<_> =
        kinds.map(|kind| fixture.training(kind.name, &[], Validation::Folds(100))).collect();
    let dataset = Arc::make_mut(&mut fixture.dataset);
    dataset.rows = u64::MAX;
    dataset.chunks[0] = dml_core::Chunk { rows: u64::MAX, bytes: u64::MAX, ..dataset.chunks[0] };
    dataset.columns[1].summary = Summary::Categories { distinct: None, top: Vec::new(), strays: None };
    let estimator = fixture.engine.memory_estimator(&fixture.dataset, 1024);
    for training in &trainings {
        let model = &training.models[0];
        let all = [
            estimator.prepare(training),
            estimator.fit(training, model),
            estimator.evaluate(training, model),
        ];
        assert_eq!(all, [u64::MAX; 3], "{}", model.kind);
    }
}

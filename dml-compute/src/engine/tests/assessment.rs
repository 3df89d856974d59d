//! Tests of the evaluation of models, and of the choice among them.

use dml_core::{Effort, Method, Params, Recipe, Threshold};
use ndarray::Array1;

use super::*;
use crate::{
    engine::evaluation::{
        assess::Assessor,
        class_sample::ClassSample,
        out_of_fold::{OutOfFold, PartPredictions},
    },
    model::OTHER_CLASS,
};

const HOLDOUT: [Split; 1] = [Split::Holdout { seed: 3, fraction: 0.3 }];

fn folds() -> Vec<Split> {
    (0..4).map(|fold| Split::Fold { seed: 3, folds: 4, fold }).collect()
}

/// Returns a table whose class `yes` is rare and depends on `x0`. The column `x1` has weights, of which some are 0,
/// and `x2` has 100 groups.
fn loans() -> Fixture {
    let csv = generate_csv(1000, 3, |row, column| match column {
        0 => random_cell(row, 0),
        1 => (row % 4).to_string(),
        2 => format!("g{}", row / 10),
        _ => {
            let risk = 0.4 * rng::uniform(rng::draw(1, 0), row).powi(4);
            if rng::uniform(9, row) < risk { "yes" } else { "no" }.into()
        }
    });
    let mut fixture = Fixture::new(&csv, Task::Classification, "y");
    fixture.problem.features = vec!["x0".into()];
    fixture
}

fn recipe(change: impl FnOnce(&mut Recipe)) -> Recipe {
    let mut recipe = Recipe::default();
    change(&mut recipe);
    recipe
}

impl Fixture {
    /// Fits a model for each split, and adds the recipe's options afterwards so that they affect only the evaluation.
    fn models_with_recipe(&mut self, kind: &str, splits: &[Split], recipe: &Recipe) -> Vec<(Model, Split)> {
        let model = |split: &Split| {
            let digest = self.model(kind, *split);
            let mut model = Model::from_bytes(&self.inputs.blob(digest).unwrap()).unwrap();
            model.params.0.extend(recipe.apply(&Params::default()).0);
            (model, *split)
        };
        splits.iter().map(model).collect()
    }

    fn assess(&mut self, models: &[(Model, Split)]) -> Assessment {
        let models =
            models.iter().map(|(model, split)| (self.inputs.put(model.to_bytes()), *split)).collect();
        let work = Work::Evaluate { problem: self.problem.clone(), models };
        let job = job("evaluate", self.with_three_units(self.engine.plan_evaluate(&self.dataset)), work);
        Assessment::from_json(&self.engine.run(&job, &self.inputs).unwrap()).unwrap()
    }

    fn evaluator(&self, models: &[(Model, Split)]) -> Evaluator<'_> {
        Evaluator::from_models(
            self.engine.registry(),
            &self.dataset,
            &self.problem,
            models.to_vec(),
            &self.inputs,
        )
    }

    fn batches(&self) -> impl Iterator<Item = Result<RecordBatch, PredictError>> {
        (0..self.dataset.chunks.len()).map(|chunk| Ok(read_chunk(&self.dataset, chunk, &self.inputs)?))
    }
}

#[track_caller]
fn assert_close(a: &crate::metrics::Report, b: &crate::metrics::Report) {
    assert_eq!((a.rows, &a.confusion), (b.rows, &b.confusion));
    assert!(a.values.keys().eq(b.values.keys()), "{a:?} {b:?}");
    assert!(
        a.values.iter().all(|(name, value)| (value - b.values[name]).abs() < 1e-6 * (1.0 + value.abs())),
        "{a:?} {b:?}"
    );
}

#[test]
fn a_tuned_threshold_finds_a_rare_class() {
    let mut fixture = loans();
    let models = fixture.models_with_recipe("logistic", &folds(), &Recipe::default());
    let plain = fixture.assess(&models);
    assert!(plain.threshold.is_none() && plain.report().values["recall"] < 0.05, "{plain:?}");
    let tuning = recipe(|recipe| recipe.threshold = Some(Threshold::Tuned("f1".into())));
    let models = fixture.models_with_recipe("logistic", &folds(), &tuning);
    let tuned = fixture.assess(&models);
    assert!(tuned.threshold.unwrap() < 0.3 && tuned.report().values["recall"] > 0.4, "{tuned:?}");
    assert_eq!((tuned.positive.as_deref(), tuned.parts.len()), (Some("yes"), 4));
    assert_eq!(tuned.report().get("log_loss"), plain.report().get("log_loss"));
    assert!(tuned.report().values["f1"] > 2.0 * tuned.baseline.unwrap().values["f1"]);
}

#[test]
fn jobs_trials_and_predictions_in_memory_have_the_same_metrics() {
    let options = recipe(|recipe| {
        recipe.weight = Some("x1".into());
        recipe.threshold = Some(Threshold::Tuned("mcc".into()));
    });
    let houses = Fixture::new(HOUSES, Task::Regression, "price");
    for (mut fixture, kind, recipe) in [(loans(), "logistic", options), (houses, "ridge", Recipe::default())]
    {
        for splits in [HOLDOUT.to_vec(), folds()] {
            let models = fixture.models_with_recipe(kind, &splits, &recipe);
            let assessment = fixture.assess(&models);
            assert_eq!(assessment.parts.len(), if splits.len() == 1 { 5 } else { 4 });
            assert_eq!(assessment.baseline.as_ref().unwrap().rows, assessment.report().rows);
            assert_close(&fixture.evaluator(&models).report().unwrap(), assessment.report());

            let mut predictions = fixture.evaluator(&models).out_of_fold(1000).unwrap();
            let bytes = postcard::to_allocvec(&predictions).unwrap();
            let received: OutOfFold = postcard::from_bytes(&bytes).unwrap();
            // The blocks are sent separately.
            for part in &mut predictions.parts {
                assert_eq!(std::mem::take(&mut part.blocks).len(), part.truth.len());
            }
            assert_eq!(received, predictions);
            let in_memory = received.assess(fixture.problem.task, &models[0].0.params);
            assert_close(in_memory.report(), assessment.report());
            assert_eq!(in_memory.threshold, assessment.threshold);
            assert!(
                in_memory
                    .parts
                    .iter()
                    .map(|part| part.rows)
                    .eq(assessment.parts.iter().map(|part| part.rows))
            );
        }
    }
}

#[test]
fn candidates_share_a_bounded_sample_whose_parts_keep_groups_together() {
    let mut fixture = loans();
    fixture.problem.group = Some("x2".into());
    let mut sample = |kind, max_rows| {
        let models = fixture.models_with_recipe(kind, &HOLDOUT, &Recipe::default());
        fixture.evaluator(&models).out_of_fold(max_rows).unwrap()
    };
    let all = sample("logistic", 1000);
    assert!(all.sample_fraction.is_none() && all.parts.iter().all(|part| part.truth.len() % 10 == 0));
    let truth = |sample: OutOfFold| Vec::from_iter(sample.parts.into_iter().map(|part| part.truth));
    let linear = sample("logistic", 150);
    assert_eq!(linear.sample_fraction, Some(150.0 / truth(all).concat().len() as f64));
    let linear = truth(linear);
    assert_eq!(linear.concat().len(), 150);
    assert_eq!(linear, truth(sample("decision_tree", 150)));
}

#[test]
fn the_confusion_matrix_of_a_sample_has_the_true_share_of_a_rare_class() {
    let mut fixture = loans();
    let models = fixture.models_with_recipe("logistic", &folds(), &Recipe::new(Effort::Fast));
    let rare_share = |assessment: Assessment| {
        let report = assessment.report();
        let rare_rows: u64 = report.confusion.as_ref().unwrap().matrix[1].iter().sum();
        rare_rows as f64 / report.rows as f64
    };
    let assess = |max_rows| {
        let predictions = fixture.evaluator(&models).out_of_fold(max_rows).unwrap();
        predictions.assess(Task::Classification, &models[0].0.params)
    };
    let share = rare_share(assess(1000));
    assert!((0.05..0.12).contains(&share), "{share}");
    assert_eq!(assess(200).report().rows, 200);
    assert!((rare_share(assess(200)) - share).abs() < 0.01);

    // The sample of a model that predicts slowly is drawn differently.
    let mut evaluator = fixture.evaluator(&models);
    evaluator.sample = ClassSample::new(0.5, &[990.0, 10.0]);
    let sampled = rare_share(Assessor::new(&evaluator).unwrap().assess().unwrap());
    assert!((sampled - share).abs() < 0.03, "{sampled} {share}");
}

#[test]
fn json_extends_that_of_an_evaluation() {
    let mut fixture = loans();
    let fixed = recipe(|recipe| recipe.threshold = Some(Threshold::Fixed(0.2)));
    let models = fixture.models_with_recipe("gradient_boosting", &HOLDOUT, &fixed);
    let assessment = fixture.assess(&models);
    assert_eq!((assessment.iterations, assessment.threshold), (Some(100), Some(0.2)));
    assert!(assessment.evaluation.curves.as_ref().unwrap().learning.is_some());
    let mut json: serde_json::Map<_, _> = serde_json::from_slice(&assessment.to_json()).unwrap();
    let mut keys = Assessment::EXTRA_KEYS.iter().chain(&["baseline_margins", "thresholds"]);
    assert!(keys.all(|key| json.remove(*key).is_some()));
    let old = serde_json::to_vec(&json).unwrap();
    assert_eq!(serde_json::from_slice::<Evaluation>(&old).unwrap(), assessment.evaluation);
    assert_eq!(Evaluation::from_json(&assessment.to_json()).unwrap(), assessment.evaluation);
    let old = Assessment::from_json(&old).unwrap();
    assert_eq!(cross_fitted("f1", &[&old, &assessment]).as_ref(), Some(assessment.report()));
}

#[test]
fn a_stored_threshold_decides_labels_metrics_and_exports() {
    let mut fixture = loans();
    let digest = fixture.model("logistic", Split::All);
    let plain = Model::from_bytes(&fixture.inputs.blob(digest).unwrap()).unwrap();
    let registry = fixture.engine.registry();
    let ensemble = Model::ensemble(Method::Averaging, &[(&plain, 0.5), (&plain, 0.5)]).unwrap();
    for (model, positive, threshold) in [(&plain, "yes", 0.15), (&ensemble, "no", 0.9)] {
        assert_eq!(model.threshold(), None);
        let model = model.clone().with_threshold(threshold, Some(positive)).unwrap();
        let model = Model::from_bytes(&model.to_bytes()).unwrap();
        let mut predicted_positive = 0;
        for batch in fixture.batches() {
            let output = model.predict(registry, &batch.unwrap()).unwrap();
            let labels: &StringArray = output["prediction"].as_any().downcast_ref().unwrap();
            let p: &Float64Array =
                output[&format!("probability_{positive}")].as_any().downcast_ref().unwrap();
            assert!(
                labels
                    .iter()
                    .zip(p.values())
                    .all(|(label, p)| (label == Some(positive)) == (*p >= threshold))
            );
            predicted_positive += labels.iter().filter(|label| *label == Some(positive)).count() as u64;
        }
        let report = model.predictor(registry).unwrap().evaluate(fixture.batches()).unwrap();
        let column = model.positive_class().unwrap();
        let matrix = report.confusion.unwrap().matrix;
        assert_eq!(matrix[0][column] + matrix[1][column], predicted_positive);
        assert!((100..900).contains(&predicted_positive), "{predicted_positive}");
        let json: serde_json::Value = serde_json::from_str(&model.to_json(registry).unwrap()).unwrap();
        assert_eq!(
            (json["threshold"].as_f64(), json["positive"].as_str()),
            (Some(threshold), Some(positive))
        );
        let onnx = model.to_onnx(registry, "id").unwrap();
        assert!(
            ["GreaterOrEqual", "dml.threshold"]
                .iter()
                .all(|text| String::from_utf8_lossy(&onnx).contains(text))
        );
    }

    let error = |model: &Model, p, positive| model.decision_threshold(p, positive).unwrap_err().to_string();
    assert!(error(&plain, f64::NAN, None).contains("from 0 to 1, not NaN"));
    assert!(error(&plain, 0.5, Some("maybe")).contains("'no' or 'yes', not 'maybe'"));
    assert!(error(&Model { classes: Vec::new(), ..plain }, 0.5, None).contains("'y' is numeric"));
}

#[test]
fn a_table_with_the_weight_column_is_evaluated_with_weights() {
    let mut fixture = loans();
    let weighted = recipe(|recipe| recipe.weight = Some("x1".into()));
    let (model, _) = fixture.models_with_recipe("logistic", &[Split::All], &weighted).remove(0);
    let predictor = model.predictor(fixture.engine.registry()).unwrap();
    let evaluate = |csv: &str| {
        let (chunks, _) = table::read_table(Cursor::new(csv), table::Limits::default()).unwrap();
        predictor.evaluate(chunks.into_iter().map(Ok))
    };
    let report = evaluate("x0,x1,y\n0.1,6,no\n0.1,1,yes\n0.1,0,yes\n0.1,,yes\n0.1,1,unsure\n").unwrap();
    assert!(report.rows == 3 && (report.values["accuracy"] - 0.75).abs() < 1e-6, "{report:?}");
    assert!((report.effective_rows().unwrap() - 64.0 / 38.0).abs() < 1e-6);
    assert_eq!(evaluate("x0,y\n0.1,no\n0.1,yes\n").unwrap().effective_rows(), None);
    assert_eq!(report.confusion.unwrap().labels, ["no", "yes", OTHER_CLASS]);
    assert_eq!(evaluate("x0,y\n0.1,no\n0.1,yes\n").unwrap().get("accuracy"), Some(0.5));
    let error = evaluate("x0,x1,y\n0.1,6,no\n0.1,-1,yes\n").unwrap_err().to_string();
    assert!(error.contains("'x1' has -1 in row 2"), "{error}");
}

/// Returns the assessment of a regression on 100 rows whose errors are uniform with a mean size of `mae`.
fn noisy_model(seed: u64, mae: f64, is_cross_validation: bool) -> Assessment {
    let part = |part: u64| {
        let error = |row| mae * (4.0 * rng::uniform(rng::draw(seed, part), row as u64) - 2.0);
        let scores = Scores::Values(Array1::from_shape_fn(20, error));
        PartPredictions {
            scores,
            truth: vec![0.0; 20],
            weights: None,
            blocks: (0..20).collect(),
            repeats: Vec::new(),
        }
    };
    let parts = (0..5).map(part).collect();
    let predictions = OutOfFold { classes: Vec::new(), is_cross_validation, sample_fraction: None, parts };
    predictions.assess(Task::Regression, &Recipe::default().apply(&Params::default()))
}

#[test]
fn cross_fitting_removes_the_optimism_of_the_best_of_equal_models() {
    const TRIALS: u64 = 100;
    for (metric, truth, is_cross_validation) in [("mae", 1.0, true), ("rmse", (4.0_f64 / 3.0).sqrt(), false)]
    {
        let mut selected = 0.0;
        let mut honest = 0.0;
        for trial in 0..TRIALS {
            let models = Vec::from_iter(
                (0..20).map(|model| noisy_model(rng::draw(trial, model), 1.0, is_cross_validation)),
            );
            let models: Vec<&Assessment> = models.iter().collect();
            selected += models[winner(metric, &models).unwrap()].report().values[metric] / TRIALS as f64;
            let report = cross_fitted(metric, &models).unwrap();
            let [low, high] = report.interval[metric];
            assert!(low < report.values[metric] && report.values[metric] < high);
            honest += report.values[metric] / TRIALS as f64;
        }
        assert!(
            selected / truth < 0.93 && (honest / truth - 1.0).abs() < 0.02,
            "{metric}: {selected} {honest}"
        );
    }
}

#[test]
fn a_clear_winner_keeps_its_report() {
    let [poor, good] = [(1, 1.0), (2, 0.5)].map(|(seed, mae)| noisy_model(seed, mae, true));
    assert_eq!(winner("rmse", &[&poor, &good, &good]), Some(1));
    assert_eq!(cross_fitted("rmse", &[&poor, &good, &good]).as_ref(), Some(good.report()));
    assert_eq!((winner("rmse", &[]), cross_fitted("rmse", &[])), (None, None));
}

#[test]
fn decision_weights_are_not_scored_on_the_rows_that_tuned_them() {
    // The most probable class is always right in the first part. Only the second has a rare row that needs a weight.
    let part = |rare: [f64; 3]| {
        let mut rows = vec![[1.0, 0.0, 0.0]; 4];
        rows.extend([[0.0, 1.0, 0.0], rare]);
        let scores = Scores::Probabilities(ndarray::arr2(&rows));
        PartPredictions {
            scores,
            truth: vec![0.0, 0.0, 0.0, 0.0, 1.0, 2.0],
            weights: None,
            blocks: Vec::new(),
            repeats: Vec::new(),
        }
    };
    let predictions = OutOfFold {
        classes: vec!["a".into(), "b".into(), "c".into()],
        is_cross_validation: true,
        sample_fraction: None,
        parts: vec![part([0.0, 0.0, 1.0]), part([0.65, 0.0, 0.35])],
    };
    for metric in ["balanced_accuracy", "macro_f1", "mcc"] {
        let mut tuned = Recipe::new(Effort::Fast);
        tuned.metric = Some(metric.into());
        let assessment = predictions.assess(Task::Classification, &tuned.apply(&Params::default()));
        assert_eq!(Vec::from_iter(assessment.decision_weights.values().copied()), [1.0, 2.0, 2.0]);
        assert_eq!(assessment.report().get("accuracy"), Some(11.0 / 12.0), "{metric}");
    }
}

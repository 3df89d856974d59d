//! The estimates and plans for tables that fit no worker.

use dml_core::{Job, StudySpec, training::reconcile};
use serde_json::{Value as Json, json};

use super::*;
use crate::plan::{StudyRequest, TrainingRequest};

const BOOSTING: &str = "gradient_boosting";

/// Returns 800 rows whose target has this many classes, or is numeric for 0.
fn fixture(classes: u32) -> Fixture {
    let x = |row, column| rng::uniform(rng::draw(1, column), row);
    let y = |row| (x(row, 0) + 0.5 * x(row, 1) * x(row, 2) + 0.1 * x(row, 9)) % 1.0;
    let cell = |row, column| match (column, classes) {
        (3, 0) => format!("{:.4}", y(row)),
        (3, _) => format!("c{}", (y(row) * f64::from(classes)) as u32),
        _ => random_cell(row, column),
    };
    let task = if classes == 0 { Task::Regression } else { Task::Classification };
    Fixture::new(&generate_csv(800, 3, cell), task, "y")
}

/// Like [`fixture`], but describes this many chunks of 100,000 rows, which serve only for estimates.
fn large_fixture(classes: u32, chunks: usize) -> Fixture {
    let mut fixture = fixture(classes);
    let dataset = Arc::make_mut(&mut fixture.dataset);
    dataset.rows = 100_000 * chunks as u64;
    dataset.chunks = vec![dml_core::Chunk { rows: 100_000, bytes: 3_200_000, ..dataset.chunks[0] }; chunks];
    fixture
}

fn request<T: serde::de::DeserializeOwned>(mut options: Json) -> T {
    options["dataset"] = json!("table");
    options["target"] = json!("y");
    serde_json::from_value(options).unwrap()
}

impl Fixture {
    fn plan_study(&self, options: Json) -> StudySpec {
        request::<StudyRequest>(options).plan(&self.engine, &self.dataset).unwrap()
    }

    /// Runs jobs until `missing` returns none.
    fn run_jobs(
        &mut self,
        missing: impl Fn(&BTreeMap<Digest, Job>) -> Vec<JobSpec>,
    ) -> BTreeMap<Digest, Job> {
        let mut jobs = BTreeMap::new();
        while let Some(next) = missing(&jobs).pop() {
            let result = self.engine.run(&next, &self.inputs).unwrap();
            let mut job = Job::new(next);
            job.progress.round = job.spec.plan.rounds;
            job.progress.state = Some(self.inputs.put(result));
            jobs.insert(job.spec.id(), job);
        }
        jobs
    }

    /// Returns the result of a study's search.
    fn trials(&mut self, options: Json) -> History {
        let study = self.plan_study(options);
        let jobs = self.run_jobs(|jobs| study.reconcile(study.id(), |id| jobs.get(id)));
        let search = &jobs[&study.search_id(study.id())];
        History::from_bytes(&self.inputs.blob(search.result().unwrap()).unwrap()).unwrap()
    }
}

fn booster_space() -> Json {
    json!({"kind": BOOSTING, "params": {"n_estimators": 10}, "space": {"max_leaves": [2, 3, 4, 5], "subsample": [0.5, 0.7, 0.9, 1.0]}})
}

/// A stored sharded fit restarts with another number of rounds than its training planned.
#[test]
fn every_job_of_a_race_has_the_same_result_in_any_number_of_rounds() {
    for (classes, options) in [(0, json!({})), (2, json!({"weight": "x2"})), (20, json!({}))] {
        let mut fixture = fixture(classes);
        let mut whole = request::<TrainingRequest>(options).plan(&fixture.engine, &fixture.dataset).unwrap();
        whole.validation = Validation::Holdout(0.2);
        whole.models.retain(|model| [BOOSTING, dml_core::recipe::ENSEMBLE].contains(&model.kind.as_str()));
        assert!(whole.models.iter().any(|model| model.params.int("arithmetic_features") > 0));
        let mut recipe = whole.recipe();
        recipe.race.as_mut().unwrap().trial_permille = 500;
        let [one, several] = [1, 3].map(|rounds| {
            let mut spec = whole.clone();
            for model in &mut spec.models {
                model.params = recipe.apply(&model.params);
                if model.kind == BOOSTING {
                    model.params.0.insert("n_estimators".into(), Value::Int(3));
                    model.plan = Plan::sequential(rounds);
                }
            }
            let jobs = fixture.run_jobs(|jobs| reconcile(&spec, whole.id(), |id| jobs.get(id)));
            BTreeMap::from_iter(jobs.values().map(|job| (job.spec.role.clone(), job.result())))
        });
        assert_eq!(several, one, "{classes} classes");
    }
}

#[test]
fn the_defaults_for_a_large_table_fit_small_workers_with_a_disk() {
    for (classes, memory) in [(0, 512 << 20), (2, 512 << 20), (100, 2 << 30)] {
        let fixture = large_fixture(classes, 200);
        let in_memory = fixture.engine.memory_estimator(&fixture.dataset, 2);
        let on_disk = in_memory.spilling();
        let spec = request::<TrainingRequest>(json!({})).plan(&fixture.engine, &fixture.dataset).unwrap();
        assert!((0..spec.models.len()).any(|index| in_memory.finish(&spec, index) > memory));
        for (index, model) in spec.models.iter().enumerate() {
            let bytes = on_disk.finish(&spec, index);
            assert!(bytes <= memory, "{classes} classes, {}: {bytes} bytes", model.kind);
        }
        assert!(on_disk.select(&spec) <= memory, "{classes} classes");

        let study = fixture.plan_study(json!({}));
        assert!(on_disk.search(&study) <= memory && memory < in_memory.search(&study), "{classes} classes");
        let forests = fixture.plan_study(json!({"models": [{"kind": "random_forest"}]}));
        assert_eq!(on_disk.search(&forests), in_memory.search(&forests));
    }
}

#[test]
fn the_memory_of_a_multiclass_evaluation_is_bounded() {
    let search =
        json!({"strategy": "random", "trials": 2, "validation": {"folds": 2}, "models": [booster_space()]});
    let trials = fixture(3).trials(search.clone());
    for (classes, chunks) in [(3, 5000), (10, 200), (32, 20), (32, 5000)] {
        let fixture = large_fixture(classes, chunks);
        let options = json!({"models": [{"kind": BOOSTING, "params": {"n_estimators": 10}}], "validation": {"holdout": 0.2}});
        let requested = request::<TrainingRequest>(options).plan(&fixture.engine, &fixture.dataset).unwrap();
        let study = fixture.plan_study(search.clone());
        let best = fixture.engine.best_training(&study, &fixture.dataset, &trials).unwrap();
        let estimator = fixture.engine.memory_estimator(&fixture.dataset, 2);
        for training in [requested, best] {
            let bytes = estimator.evaluate(&training, &training.models[0]);
            assert!(bytes < 384 << 20, "{classes} classes, {chunks} chunks: {bytes} bytes");
        }
    }
}

#[test]
fn only_a_large_multiclass_training_notes_its_approximate_rankings() {
    for (classes, chunks, is_noted) in [(10, 5, false), (10, 6, true), (2, 200, false)] {
        let fixture = large_fixture(classes, chunks);
        let options = json!({"models": [{"kind": BOOSTING}], "validation": {"holdout": 0.2}});
        let spec = request::<TrainingRequest>(options).plan(&fixture.engine, &fixture.dataset).unwrap();
        let notes = crate::plan::internal::dataset_notes(&fixture.dataset, &spec, &spec.recipe());
        let has_note = notes.iter().any(|note| note.code == "approximate-ranking");
        assert_eq!(has_note, is_noted, "{classes} classes, {chunks} chunks");
    }
}

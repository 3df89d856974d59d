//! Trainings and studies whose jobs are sharded, against the same jobs as a whole.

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

    /// Returns the result of a study's search as a whole, and its job in three shards.
    fn whole_search(&mut self, options: Json) -> (History, JobSpec) {
        let study = self.plan_study(options);
        let jobs = self.run_jobs(|jobs| study.reconcile(study.id(), |id| jobs.get(id)));
        let search = &jobs[&study.search_id(study.id())];
        let history = History::from_bytes(&self.inputs.blob(search.result().unwrap()).unwrap()).unwrap();
        (history, JobSpec { plan: Plan::sharded_search(3), ..search.spec.clone() })
    }

    /// Returns the result of a sharded search and its number of sharded fits. A shard of the round `abandoned` crashes.
    fn sharded_search(&self, job: &JobSpec, abandoned: Option<u32>) -> (History, usize) {
        let mut state: Option<Vec<u8>> = None;
        let mut fits = 0;
        for round in 0..job.plan.rounds {
            let before = state.as_deref();
            let search = ShardedSearch::from_state(before).unwrap();
            fits += usize::from(search.running_fit().unwrap().is_some_and(|fit| fit.round == 0));
            let partials = [0, 1, 2].map(|index| match index == 1 && abandoned == Some(round) {
                true => Engine::abandon_unit(job, round, index, before).unwrap(),
                false => self.engine.unit(job, round, index, before, &self.inputs).unwrap(),
            });
            let outcome = self.engine.reduce(job, round, before, &partials, &self.inputs).unwrap();
            if outcome.finished {
                return (History::from_bytes(&outcome.state).unwrap(), fits);
            }
            state = Some(outcome.state);
        }
        panic!("the search did not finish")
    }
}

fn booster_space(mut params: Json) -> Json {
    params["n_estimators"] = json!(10);
    json!({"kind": BOOSTING, "params": params, "space": {"max_leaves": [2, 3, 4, 5], "subsample": [0.5, 0.7, 0.9, 1.0]}})
}

#[test]
fn a_sharded_search_has_the_trials_of_a_whole_one() {
    let stopping =
        json!({"early_stopping": true, "keep_best": true, "n_iter_no_change": 1, "learning_rate": 0.9});
    for (classes, strategy, trials, params, fits) in [
        (0, "tpe", 14, stopping, 28..=28),
        (2, "halving", 4, json!({}), 12..=14),
        (20, "random", 2, json!({}), 4..=4),
    ] {
        let mut fixture = fixture(classes);
        let (whole, job) = fixture.whole_search(json!({
            "strategy": strategy, "trials": trials, "reduction": 2, "batch": 4, "validation": {"folds": 2}, "models": [booster_space(params)],
        }));
        assert!(whole.trials.iter().all(|trial| trial.score.is_some()), "{whole:?}");
        let (sharded, sharded_fits) = fixture.sharded_search(&job, None);
        assert_eq!(sharded, whole, "{strategy}");
        assert!(fits.contains(&sharded_fits), "{strategy}: {sharded_fits} fits");
    }
}

#[test]
fn a_sharded_search_fits_other_algorithms_whole_and_survives_a_crashing_trial() {
    let mut fixture = fixture(0);
    let models = json!([
        {"kind": BOOSTING, "space": {"n_estimators": [2, 3]}},
        {"kind": "ridge", "space": {"alpha": [1.0, 2.0]}},
    ]);
    let (whole, job) =
        fixture.whole_search(json!({"strategy": "grid", "validation": {"folds": 2}, "models": models}));
    assert_eq!(fixture.sharded_search(&job, None), (whole.clone(), 4));
    let (crashed, _) = fixture.sharded_search(&job, Some(1));
    assert!(crashed.trials[0].error.as_ref().unwrap().contains("no worker lived"));
    assert_eq!(crashed.trials[1..], whole.trials[1..]);
}

#[test]
fn every_job_of_a_race_has_the_same_result_in_shards() {
    for (classes, options) in [(0, json!({})), (2, json!({"weight": "x2"})), (20, json!({}))] {
        let mut fixture = fixture(classes);
        let mut whole = request::<TrainingRequest>(options).plan(&fixture.engine, &fixture.dataset).unwrap();
        whole.validation = Validation::Holdout(0.2);
        whole.models.retain(|model| [BOOSTING, dml_core::recipe::ENSEMBLE].contains(&model.kind.as_str()));
        assert!(whole.models.iter().any(|model| model.params.int("arithmetic_features") > 0));
        let mut recipe = whole.recipe().unwrap();
        recipe.race.as_mut().unwrap().trial_permille = 500;
        let shape = shape(&fixture.dataset, &whole.problem);
        let [whole, sharded] = [1, 3].map(|shards| {
            let mut spec = whole.clone();
            for model in &mut spec.models {
                model.params = recipe.apply(&model.params);
                if model.kind == BOOSTING {
                    model.params.0.insert("n_estimators".into(), Value::Int(3));
                    let mut params = model.params.clone();
                    params.0.insert("shards".into(), Value::Int(shards));
                    model.plan = fixture.engine.plan_fit(BOOSTING, &params, &shape).unwrap();
                    assert_eq!(i64::from(model.plan.units), shards, "{params:?}");
                }
            }
            let jobs = fixture.run_jobs(|jobs| reconcile(&spec, whole.id(), |id| jobs.get(id)));
            BTreeMap::from_iter(jobs.values().map(|job| (job.spec.role.clone(), job.result())))
        });
        assert_eq!(sharded, whole, "{classes} classes");
    }
}

#[test]
fn the_defaults_for_a_large_table_fit_small_workers() {
    for (classes, memory) in [(0, 256 << 20), (2, 512 << 20), (100, 2 << 30)] {
        let fixture = large_fixture(classes, 200);
        let estimator = fixture.engine.memory_estimator(&fixture.dataset, 2);
        let whole = request::<TrainingRequest>(json!({})).plan(&fixture.engine, &fixture.dataset).unwrap();
        let sharded = estimator.shard_training(&whole, memory);
        assert_ne!(sharded, whole);
        for (index, model) in sharded.models.iter().enumerate() {
            assert!(estimator.finish(&sharded, index) <= memory, "{classes} classes: {}", model.kind);
        }
        assert!(estimator.select(&sharded) <= memory, "{classes} classes");

        let shard_search = |options| estimator.shard_search(&fixture.plan_study(options), memory);
        assert!(
            shard_search(json!({})).is_some_and(|(plan, bytes)| plan.units > 1 && bytes <= memory),
            "{classes} classes"
        );
        let stopping = booster_space(json!({"early_stopping": true}));
        assert_eq!(shard_search(json!({"strategy": "halving", "models": [stopping]})), None);
        assert_eq!(shard_search(json!({"models": [{"kind": "random_forest"}]})), None);
    }
}

#[test]
fn shards_that_need_over_half_of_the_memory_leave_room_for_the_cache() {
    let fixture = large_fixture(0, 200);
    let estimator = fixture.engine.memory_estimator(&fixture.dataset, 2);
    let study = fixture.plan_study(json!({}));
    let (_, least) = (1..32).find_map(|step| estimator.shard_search(&study, step << 24)).unwrap();
    let (_, bytes) = estimator.shard_search(&study, least / 4 * 7).unwrap();
    assert!(bytes <= least / 8 * 9, "{bytes} bytes, where {least} suffice");
}

#[test]
fn recipe_2_keeps_the_fewest_shards_if_none_fits_in_half_of_the_memory() {
    let fixture = large_fixture(0, 200);
    let estimator = fixture.engine.memory_estimator(&fixture.dataset, 2);
    let options = json!({"recipe": 2, "models": [{"kind": BOOSTING}]});
    let whole = request::<TrainingRequest>(options).plan(&fixture.engine, &fixture.dataset).unwrap();
    let plan_within = |budget| estimator.sharded_plan(&whole, &whole.models[0], budget);
    let least = (1..256).map(|step| step << 21).find(|budget| plan_within(*budget).is_some()).unwrap();
    let memory = 2 * least;
    assert_eq!(plan_within(memory / 18 * 8), None);
    assert_ne!(plan_within(memory / 18 * 10), plan_within(memory / 9 * 8));
    assert_eq!(Some(estimator.shard_training(&whole, memory).models[0].plan), plan_within(memory / 9 * 8));
}

#[test]
fn the_memory_of_a_multiclass_evaluation_is_bounded() {
    let search = json!({"strategy": "random", "trials": 2, "validation": {"folds": 2}, "models": [booster_space(json!({}))]});
    let (trials, _) = fixture(3).whole_search(search.clone());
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
        let notes = crate::plan::internal::dataset_notes(&fixture.dataset, &spec, spec.recipe().as_ref());
        let has_note = notes.iter().any(|note| note.code == "approximate-ranking");
        assert_eq!(has_note, is_noted, "{classes} classes, {chunks} chunks");
    }
}

use std::collections::BTreeMap;

use dml_core::{Dimension, Job, Space, Strategy, StudySpec, TrainingSpec, Validation, Value};
use serde_json::json;

use super::*;
use crate::{plan::StudyRequest, search::History};

fn params_of(all: &[(&str, Value)]) -> Params {
    Params(all.iter().map(|(name, value)| (name.to_string(), value.clone())).collect())
}

impl Fixture {
    /// Runs the prepare jobs, and returns a study and its search job.
    pub(super) fn study(
        &mut self,
        strategy: Strategy,
        trials: u32,
        search: Plan,
        mut spaces: Vec<Space>,
    ) -> (StudySpec, JobSpec) {
        spaces.iter_mut().for_each(|space| space.fixed = Recipe::default().apply(&space.fixed));
        let plan = self.engine.plan_evaluate(&self.dataset);
        let training = TrainingSpec {
            problem: self.problem.clone(),
            models: Vec::new(),
            validation: Validation::Folds(2),
            seed: 5,
            prepare: plan,
            evaluate: plan,
            ensemble: None,
            metric: None,
        };
        let splits = training.validation_splits();
        let prepared = splits.into_iter().map(|split| {
            let prepare = self.prepare(split);
            let profile = self.engine.run(&prepare, &self.inputs).unwrap();
            self.inputs.put(profile)
        });
        let prepared = prepared.collect();
        let metric = crate::metrics::primary(self.problem.task).into();
        let study = StudySpec { training, spaces, strategy, trials, reduction: 2, metric, keep: 2, search };
        let job = job("search", search, Work::Search { study: study.clone(), prepared });
        (study, job)
    }

    fn run_search(&mut self, job: &JobSpec) -> History {
        History::from_bytes(&self.engine.run(job, &self.inputs).unwrap()).unwrap()
    }
}

fn boosting() -> Vec<Space> {
    let fixed = params_of(&[("n_estimators", Value::Int(16)), ("min_samples_leaf", Value::Int(5))]);
    let dimensions = [
        ("learning_rate".to_string(), Dimension::Log(0.02, 0.3)),
        ("max_leaves".to_string(), Dimension::LogInt(2, 16)),
    ];
    vec![Space { kind: "gradient_boosting".into(), fixed, dimensions: dimensions.into() }]
}

#[test]
fn resumed_trial_matches_an_uninterrupted_one() {
    let mut fixture = Fixture::new(HOUSES, Task::Regression, "price");
    let rungs = Plan { rounds: 3, units: 4, fold: true };
    let (study, halving) = fixture.study(Strategy::Halving, 8, rungs, boosting());
    let halved = fixture.run_search(&halving);
    let whole = Plan { rounds: 1, units: 8, fold: true };
    let (_, random) = fixture.study(Strategy::Random, 8, whole, boosting());
    let full = fixture.run_search(&random);
    let rounds: Vec<u32> = halved.ranked(&study.metric).iter().map(|trial| trial.rounds).collect();
    assert_eq!(
        rounds,
        [8, 8, 4, 4, 2, 2, 2, 2],
        "all trials run a quarter of the rounds, half of them run half, and a quarter run all"
    );
    for finalist in halved.ranked(&study.metric).into_iter().take(2) {
        let uninterrupted = &full.trials[finalist.number as usize];
        assert_eq!((&finalist.params, finalist.score), (&uninterrupted.params, uninterrupted.score));
    }
    assert!(halved.states.is_empty(), "a finished study keeps no states");
}

#[test]
fn shards_do_not_change_a_trials_budget() {
    let mut fixture = Fixture::new(HOUSES, Task::Regression, "price");
    let rungs = Plan { rounds: 3, units: 4, fold: true };
    let mut halved = |shards| {
        let mut spaces = boosting();
        spaces[0].fixed.0.insert("shards".into(), Value::Int(shards));
        let (_, job) = fixture.study(Strategy::Halving, 8, rungs, spaces);
        let trials = fixture.run_search(&job).trials.into_iter();
        trials.map(|trial| (trial.rounds, trial.of_rounds, trial.score)).collect::<Vec<_>>()
    };
    assert_eq!(halved(1), halved(2));
}

#[test]
fn invalid_trial_fails_without_affecting_others() {
    let mut fixture = Fixture::new(PENGUINS, Task::Classification, "species");
    let knn = |values: &[i64]| Space {
        kind: "knn_classifier".into(),
        fixed: Params::default(),
        dimensions: BTreeMap::from([(
            "n_neighbors".to_string(),
            Dimension::Values(values.iter().map(|value| Value::Int(*value)).collect()),
        )]),
    };
    let plan = Plan { rounds: 2, units: 2, fold: true };
    // Validation would reject -1, but a worker of another version might have different bounds.
    let (study, job) = fixture.study(Strategy::Grid, 4, plan, vec![knn(&[3, -1, 5, 7])]);
    let history = fixture.run_search(&job);
    let failed: Vec<bool> = history.trials.iter().map(|trial| trial.score.is_none()).collect();
    assert_eq!(failed, [false, true, false, false]);
    let error = history.trials[1].error.as_deref().unwrap();
    assert!(error.contains("n_neighbors") && error.contains("-1"), "{error}");
    let best = fixture.engine.best_training(&study, &fixture.dataset, &history).unwrap();
    let kept: Vec<i64> = best.models.iter().map(|model| model.params.int("n_neighbors")).collect();
    assert_eq!(kept.len(), 2);
    assert_eq!(kept[0], history.ranked("accuracy")[0].params.int("n_neighbors"));
    let (study, job) = fixture.study(Strategy::Grid, 1, Plan::sequential(1), vec![knn(&[-1])]);
    let history = fixture.run_search(&job);
    assert_eq!(
        fixture.engine.best_training(&study, &fixture.dataset, &history),
        None,
        "failed trials are not kept"
    );
}

#[test]
fn trial_score_matches_the_final_model() {
    let mut fixture = Fixture::new(PENGUINS, Task::Classification, "species");
    let (study, job) = fixture.study(Strategy::Tpe, 4, Plan { rounds: 2, units: 2, fold: true }, boosting());
    let history = fixture.run_search(&job);
    let best = history.ranked(&study.metric)[0].clone();
    let params = fixture.engine.registry().check(&best.kind, Task::Classification, &best.params).unwrap();
    let models = study.training.validation_splits().into_iter().map(|split| {
        let prepare = fixture.prepare(split);
        let profile = fixture.engine.run(&prepare, &fixture.inputs).unwrap();
        let prepared = fixture.inputs.put(profile);
        let shape = shape(&fixture.dataset, &fixture.problem);
        let plan = fixture.engine.plan_fit(&best.kind, &params, &shape).unwrap();
        let fit = job_of(study.training.fit(split, prepared, &best.kind, &params), plan);
        let bytes = fixture.engine.run(&fit, &fixture.inputs).unwrap();
        (fixture.inputs.put(bytes), split)
    });
    let models = models.collect();
    // Like a trial, a single unit sums the losses in the order of the rows.
    let work = Work::Evaluate { problem: fixture.problem.clone(), models };
    let report =
        fixture.engine.run(&super::job("evaluate", Plan::sequential(1), work), &fixture.inputs).unwrap();
    let evaluation = Evaluation::from_json(&report).unwrap();
    assert_eq!(evaluation.report.values, best.metrics);
}

/// Plans a study of the houses' price with these options.
fn plan_study(fixture: &Fixture, mut options: serde_json::Value) -> StudySpec {
    options["dataset"] = "houses".into();
    options["target"] = "price".into();
    let request: StudyRequest = serde_json::from_value(options).unwrap();
    request.plan(&fixture.engine, &fixture.dataset).unwrap()
}

#[test]
fn tpe_has_a_window_and_batch_sets_its_size() {
    let fixture = Fixture::new(HOUSES, Task::Regression, "price");
    let window = |options| plan_study(&fixture, options).window();
    assert_eq!(window(json!({})), Some(12));
    assert_eq!(window(json!({"batch": 3})), Some(3));
    assert_eq!(window(json!({"strategy": "random"})), None);
}

#[test]
fn trials_in_a_window_are_identical_in_any_order_of_completion() {
    const WINDOW: u32 = 4;
    let mut fixture = Fixture::new(HOUSES, Task::Regression, "price");
    let models = json!([{"kind": "ridge", "space": {"alpha": {"low": 0.01, "high": 1000.0, "log": true}}}]);
    let options = json!({"trials": 16, "batch": WINDOW, "models": models, "validation": {"holdout": 0.2}});
    let mut study = plan_study(&fixture, options);
    // The trials of this space fail.
    let dimensions = [("alpha".to_string(), Dimension::Uniform(-2.0, -1.0))].into();
    study.spaces.push(Space { dimensions, ..study.spaces[0].clone() });
    let mut jobs = BTreeMap::new();
    let search = loop {
        let next = study.reconcile(study.id(), |id| jobs.get(id)).remove(0);
        if next.role == "search" {
            break next;
        }
        let result = fixture.engine.run(&next, &fixture.inputs).unwrap();
        let mut job = Job::new(next);
        job.progress.round = job.spec.plan.rounds;
        job.progress.state = Some(fixture.inputs.put(result));
        jobs.insert(job.spec.id(), job);
    };
    let Fixture { engine, inputs, .. } = &fixture;
    let expected = engine.run(&search, inputs).unwrap();
    let trials = History::from_bytes(&expected).unwrap().trials;
    assert!(
        trials.iter().any(|trial| trial.error.is_some()) && trials.iter().any(|trial| trial.score.is_some())
    );

    for seed in 0..3 {
        // Each trial is given all results so far, which is more than it may use.
        let mut finished: BTreeMap<u32, Vec<u8>> = BTreeMap::new();
        while let Some(first) = (0..16).find(|unit| !finished.contains_key(unit)) {
            let ready =
                Vec::from_iter((first..16.min(first + WINDOW)).filter(|unit| !finished.contains_key(unit)));
            let unit = ready[rng::below(seed, finished.len() as u64, ready.len() as u64) as usize];
            let state = Engine::trial_state(None, &Vec::from_iter(finished.values())).unwrap();
            finished.insert(unit, engine.unit(&search, 0, unit, Some(&state), inputs).unwrap());
        }
        let outcome = engine.reduce(&search, 0, None, &Vec::from_iter(finished.values()), inputs).unwrap();
        assert!(outcome.finished && outcome.state == expected, "{seed}");
    }

    let without_inputs = engine.unit(&search, 0, 15, None, inputs).unwrap();
    assert_eq!(History::from_bytes(&without_inputs).unwrap().trials, trials[15..]);
    let in_rounds = JobSpec { plan: Plan { rounds: 2, units: 8, fold: true }, ..search.clone() };
    assert!(engine.run(&in_rounds, inputs).unwrap() == expected);
}

fn job_of(work: Work, plan: Plan) -> JobSpec {
    job("fit", plan, work)
}

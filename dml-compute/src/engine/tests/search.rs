use std::collections::BTreeMap;

use dml_core::{Dimension, Space, Strategy, StudySpec, TrainingSpec, Validation, Value};

use super::*;
use crate::search::History;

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
        spaces: Vec<Space>,
    ) -> (StudySpec, JobSpec) {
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
    let evaluation = fixture.evaluate(models);
    assert_eq!(evaluation.report.values, best.metrics);
}

fn job_of(work: Work, plan: Plan) -> JobSpec {
    job("fit", plan, work)
}

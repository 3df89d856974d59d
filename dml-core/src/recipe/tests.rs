//! Tests of recipes and of their job graph.

use alloc::{collections::BTreeMap, vec, vec::Vec};

use proptest::prelude::*;

use super::*;
use crate::{
    Digest, Job, ModelSpec, Params, Parent, Plan, Task, Training, TrainingSpec, Validation, Value,
    job::LearningProblem,
    training::{State, reconcile, state_of},
};

const PLAN: Plan = Plan { rounds: 1, units: 1, fold: true };

type Jobs = BTreeMap<Digest, Job>;

/// Returns a training of two models and, for the best effort, their ensemble.
fn training(recipe: &Recipe, validation: Validation) -> Training {
    let problem = LearningProblem {
        task: Task::Classification,
        dataset: Digest::of(b"table"),
        target: "y".into(),
        features: vec!["x".into()],
        group: None,
    };
    let kinds = ["tree", "forest"].into_iter().chain(recipe.has_ensemble().then_some(ENSEMBLE));
    let model =
        |kind: &str| ModelSpec { kind: kind.into(), params: recipe.apply(&Params::default()), plan: PLAN };
    let models = kinds.map(model).collect();
    let spec = TrainingSpec {
        problem,
        models,
        validation,
        seed: 7,
        prepare: PLAN,
        evaluate: PLAN,
        ensemble: None,
        metric: None,
    };
    Training { spec, priority: 0, stops: 0 }
}

/// Runs the jobs that are needed, in the order given by `choices`. Those with a role in `failing` fail.
fn run(training: &Training, failing: &[&str], choices: &[usize]) -> Jobs {
    let id = training.spec.id();
    let mut jobs = Jobs::new();
    let mut choices = choices.iter().copied().chain(core::iter::repeat(0));
    loop {
        for spec in reconcile(&training.spec, id, |id| jobs.get(id)) {
            let inputs = spec.work.blobs();
            assert!(
                inputs.iter().all(|blob| jobs.values().any(|job| job.result() == Some(*blob))),
                "{}",
                spec.role
            );
            assert_eq!(jobs.insert(spec.id(), Job::new(spec)), None);
        }
        let needed = Parent::Training(training).needed_jobs(id, jobs.keys().copied(), |id| jobs.get(id));
        let mut open: Vec<_> =
            jobs.values_mut().filter(|job| job.is_open() && needed.contains(&job.spec.id())).collect();
        if open.is_empty() {
            return jobs;
        }
        let job = open.swap_remove(choices.next().expect("the iterator is infinite") % open.len());
        if failing.contains(&job.spec.role.as_str()) {
            job.failure = Some("no".into());
        } else {
            job.progress.round = 1;
            job.progress.state = Some(Digest::of_value(&job.spec));
        }
    }
}

fn states(training: &Training, jobs: &Jobs) -> Vec<State> {
    let state = |model| training.model_status(training.spec.id(), model, |id| jobs.get(id)).state;
    (0..training.spec.models.len()).map(state).collect()
}

#[test]
fn a_recipe_round_trips_through_hyperparameters() {
    let own = Params([("alpha".into(), Value::Float(1.0))].into());
    assert_eq!(Recipe::from_params(&own), Recipe { version: 1, ..Recipe::default() });
    let full = Recipe {
        version: VERSION,
        race: Some(Race::new(2, 250)),
        effort: Effort::Best,
        weight: Some("w".into()),
        time: Some("day".into()),
        gap: "56d".parse().ok(),
        timezone: Some("Europe/Oslo".into()),
        text: ["title".into(), "body".into()].into(),
        fold_column: Some("fold".into()),
        positive: Some("1".into()),
        threshold: Some(Threshold::Fixed(0.25)),
        metric: Some("mape".into()),
        is_nested: true,
        formats: Some(r#"{"decimal":"comma"}"#.into()),
        monotone: [("net.debt".into(), Monotone::Down)].into(),
        forecast: Some(crate::ForecastOptions::new(7).series(["store"])),
    };
    assert_eq!(Recipe::from_params(&full.apply(&own)), full);
    let replaced = Recipe::default().apply(&full.apply(&own));
    assert_eq!(Recipe::from_params(&replaced), Recipe::default());
    assert_eq!(replaced.hyperparameters(), own);
}

#[test]
fn the_fast_effort_adds_only_the_survey() {
    let training = training(&Recipe::default(), Validation::Holdout(0.2));
    let mut roles: Vec<_> = run(&training, &[], &[]).into_values().map(|job| job.spec.role).collect();
    roles.sort();
    assert_eq!(roles, ["evaluate/0", "evaluate/1", "fit/0/0", "fit/1/0", "prepare/0", "survey"]);
}

#[test]
fn a_failed_model_is_left_out_and_nothing_waits_for_it() {
    use State::{Failed, Succeeded};
    let training = training(&Recipe::new(Effort::Best), Validation::Folds(2));
    for (failing, expected) in [
        (&["fit/0/1"][..], [Failed, Succeeded, Succeeded]),
        (&["evaluate/1"], [Succeeded, Failed, Succeeded]),
        (&["fit/1/2"], [Succeeded, Failed, Succeeded]),
        (&["fit/2/2"], [Succeeded, Succeeded, Failed]),
        (&["fit/0/0", "evaluate/1"], [Failed; 3]),
        (&["survey"], [Failed; 3]),
        (&["prepare/1"], [Failed; 3]),
        (&["prepare/2"], [Failed; 3]),
        (&["select"], [Failed; 3]),
    ] {
        assert_eq!(states(&training, &run(&training, failing, &[])), expected, "{failing:?}");
    }
}

#[test]
fn the_ensemble_waits_for_a_model_whose_jobs_are_not_replicated_yet() {
    let training = training(&Recipe::new(Effort::Best), Validation::Folds(2));
    let id = training.spec.id();
    let mut jobs = run(&training, &[], &[]);
    for role in ["evaluate/0", "fit/0/2", "fit/2/2"] {
        jobs.remove(&id.child(role)).expect("the job exists");
    }
    let missing = reconcile(&training.spec, id, |id| jobs.get(id));
    assert_eq!(missing.into_iter().map(|spec| spec.role).collect::<Vec<_>>(), ["evaluate/0"]);
}

/// Returns a training of one model with the default effort, as a study creates.
fn single_model() -> Training {
    let mut training = training(&Recipe::new(Effort::Default), Validation::Holdout(0.2));
    training.spec.models.truncate(1);
    training
}

#[test]
fn the_only_model_is_refitted_during_its_validation_unless_that_chooses_its_iterations() {
    let first_fits = |training: &Training| {
        let mut jobs = run(training, &[], &[]);
        jobs.retain(|_, job| job.spec.role == "survey" || job.spec.role.starts_with("prepare"));
        let missing = reconcile(&training.spec, training.spec.id(), |id| jobs.get(id));
        Vec::from_iter(missing.into_iter().map(|spec| spec.role))
    };
    assert_eq!(first_fits(&single_model()), ["fit/0/0", "fit/0/refit"]);
    let mut stopping = single_model();
    stopping.spec.models[0].params.0.insert("early_stopping".into(), Value::Bool(true));
    assert_eq!(first_fits(&stopping), ["fit/0/0"]);
}

#[test]
fn an_early_refit_may_end_in_any_order_or_fail() {
    let training = single_model();
    let jobs = run(&training, &[], &[]);
    assert_eq!(states(&training, &jobs), [State::Succeeded]);
    for choices in 0..64 {
        let choices = Vec::from_iter((0..6).map(|bit| choices >> bit & 1));
        assert_eq!(run(&training, &[], &choices), jobs);
    }
    assert_eq!(states(&training, &run(&training, &["fit/0/refit"], &[])), [State::Failed]);
}

/// Returns a stored training of two models with a retired recipe, and its jobs with the `finished` roles and one open job.
fn retired(version: u32, finished: &[&str]) -> (Training, Jobs) {
    let training = training(&Recipe { version, ..Recipe::default() }, Validation::Holdout(0.2));
    let job = |role: &str| {
        let work = training.spec.fit(crate::Split::All, Digest::MIN, "tree", &Params::default());
        Job::new(crate::JobSpec { parent: Some(training.spec.id()), role: role.into(), work, plan: PLAN })
    };
    let progress = crate::Progress::finished(&PLAN, Digest::MIN, Vec::new());
    let finished = finished.iter().map(|role| Job { progress: progress.clone(), ..job(role) });
    let jobs = [job("evaluate/1")].into_iter().chain(finished).map(|job| (job.spec.id(), job)).collect();
    (training, jobs)
}

#[test]
fn an_unfinished_training_of_a_retired_recipe_fails_and_keeps_its_finished_models() {
    for version in (1..VERSION).chain([VERSION + 1]) {
        let (mut training, jobs) = retired(version, &["prepare/0", "fit/0/0", "evaluate/0", "fit/1/0"]);
        let id = training.spec.id();
        let statuses = [0, 1].map(|model| training.model_status(id, model, |id| jobs.get(id)));
        assert_eq!(statuses.each_ref().map(|status| status.state), [State::Succeeded, State::Failed]);
        assert_eq!(statuses.each_ref().map(|status| status.is_retired), [false, true]);
        assert_eq!(statuses.each_ref().map(|status| status.model), [Some(Digest::MIN); 2]);
        assert_eq!(state_of(&statuses), State::Failed);

        let parent = Parent::Training(&training);
        assert_eq!(parent.reconcile(id, |_| None), []);
        assert!(parent.needed_jobs(id, jobs.keys().copied(), |id| jobs.get(id)).is_empty());
        assert!(!parent.is_unfinished(id, |id| jobs.get(id)));

        training.stops = 1;
        assert_eq!(states(&training, &jobs), [State::Succeeded, State::Cancelled]);
    }
}

#[test]
fn a_finished_training_of_a_retired_recipe_has_succeeded() {
    for version in 1..VERSION {
        let mut roles = vec!["prepare/0", "fit/0/0", "evaluate/0", "fit/1/0", "evaluate/1"];
        roles.extend((version > 1).then_some("survey"));
        let (training, jobs) = retired(version, &roles);
        let statuses =
            [0, 1].map(|model| training.model_status(training.spec.id(), model, |id| jobs.get(id)));
        assert_eq!(state_of(&statuses), State::Succeeded);
        assert!(statuses.iter().all(|status| status.permille == 1000 && status.error.is_none()));
    }
}

#[test]
fn a_study_of_a_retired_recipe_fails_unless_its_search_has_finished() {
    let fixed = Recipe { version: VERSION - 1, ..Recipe::default() }.apply(&Params::default());
    let spec = crate::StudySpec {
        training: TrainingSpec { models: Vec::new(), ..single_model().spec },
        spaces: vec![crate::Space { kind: "tree".into(), fixed, dimensions: BTreeMap::new() }],
        strategy: crate::Strategy::Random,
        trials: 1,
        reduction: 2,
        metric: "log_loss".into(),
        keep: 1,
        search: PLAN,
    };
    let id = spec.id();
    let work = crate::Work::Search { study: spec.clone(), prepared: Vec::new() };
    assert_eq!(work.kind(), Err(UnsupportedRecipe));
    assert_eq!(spec.reconcile(id, |_| None), []);

    let mut search = Job::new(crate::JobSpec { parent: Some(id), role: "search".into(), work, plan: PLAN });
    let study = crate::Study { spec, priority: 0, stops: 0 };
    let outcome = |search: &Job| {
        let status = study.status(id, |job| (*job == search.spec.id()).then_some(search));
        (status.state, status.is_retired)
    };
    assert_eq!(outcome(&search), (State::Failed, true));
    search.progress = crate::Progress::finished(&PLAN, Digest::MIN, Vec::new());
    assert_eq!(outcome(&search), (State::Succeeded, false));
}

fn race() -> Training {
    training(&Recipe { race: Some(Race::new(1, 500)), ..Recipe::new(Effort::Default) }, Validation::Folds(2))
}

#[test]
fn a_race_ends_whichever_job_fails() {
    use State::{Failed, Succeeded};
    for (failing, expected) in [
        (&[][..], [Succeeded; 3]),
        (&["fit/0/trial-1"], [Failed, Succeeded, Succeeded]),
        (&["fit/1/0"], [Succeeded, Failed, Succeeded]),
        (&["fit/0/trial-0", "fit/1/trial-1"], [Failed; 3]),
        (&["prepare/1"], [Failed; 3]),
        (&["select/finalists"], [Failed; 3]),
    ] {
        assert_eq!(states(&race(), &run(&race(), failing, &[])), expected, "{failing:?}");
    }
}

proptest! {
    #[test]
    fn a_race_has_the_same_jobs_in_any_order_and_on_an_incomplete_replica(
        choices in prop::collection::vec(0usize..50, 0..40),
        absent in prop::collection::vec(any::<prop::sample::Index>(), 1..5),
    ) {
        let training = race();
        let all = run(&training, &[], &[]);
        let mut replica = run(&training, &[], &choices);
        prop_assert_eq!(&replica, &all);
        let ids: Vec<Digest> = all.keys().copied().collect();
        for index in absent {
            replica.remove(index.get(&ids));
        }
        for spec in reconcile(&training.spec, training.spec.id(), |id| replica.get(id)) {
            prop_assert_eq!(&spec, &all[&spec.id()].spec);
        }
    }

    #[test]
    fn any_order_of_execution_gives_the_same_jobs(
        effort in prop::sample::select(&Effort::ALL[..]),
        threshold in prop::option::of(Just(Threshold::Tuned("f1".into()))),
        validation in prop_oneof![Just(Validation::Holdout(0.2)), (2u32..4).prop_map(Validation::Folds)],
        choices in prop::collection::vec(0usize..50, 0..40),
    ) {
        let training = training(&Recipe { threshold, ..Recipe::new(effort) }, validation);
        let jobs = run(&training, &[], &choices);
        prop_assert_eq!(&jobs, &run(&training, &[], &[]));
        prop_assert!(jobs.values().all(Job::is_finished));
        prop_assert!(states(&training, &jobs).iter().all(|state| *state == State::Succeeded));
    }

    /// A replica can hold any subset of the jobs, for example while it is being copied or after a record was corrupted.
    #[test]
    fn an_incomplete_replica_creates_the_same_jobs(
        effort in prop::sample::select(&Effort::ALL[..]),
        threshold in prop::option::of(Just(Threshold::Tuned("f1".into()))),
        failing in prop::sample::subsequence(&["fit/0/1", "evaluate/1", "fit/1/2"][..], 0..=1),
        absent in prop::collection::vec(any::<prop::sample::Index>(), 1..5),
    ) {
        let training = training(&Recipe { threshold, ..Recipe::new(effort) }, Validation::Folds(2));
        let all = run(&training, &failing, &[]);
        let ids: Vec<Digest> = all.keys().copied().collect();
        let mut replica = all.clone();
        for index in absent {
            replica.remove(index.get(&ids));
        }
        for spec in reconcile(&training.spec, training.spec.id(), |id| replica.get(id)) {
            prop_assert_eq!(&spec, &all[&spec.id()].spec);
        }
    }
}

use super::*;
use alloc::{collections::BTreeMap, string::ToString, vec};
use proptest::prelude::*;

const PLAN: Plan = Plan { rounds: 1, units: 1, fold: true };

fn spec(models: usize, validation: Validation) -> TrainingSpec {
    let problem = LearningProblem {
        task: crate::job::Task::Regression,
        dataset: Digest::of(b"table"),
        target: "y".into(),
        features: vec!["x".into()],
        group: None,
    };
    let kinds = ["tree", "forest", "tree"];
    let params = crate::Recipe::default().apply(&Params::default());
    let model = |m: usize| ModelSpec { kind: kinds[m].into(), params: params.clone(), plan: PLAN };
    let models = (0..models).map(model).collect();
    TrainingSpec {
        problem,
        models,
        validation,
        seed: 7,
        prepare: PLAN,
        evaluate: PLAN,
        ensemble: None,
        metric: None,
    }
}

fn specs() -> impl Strategy<Value = TrainingSpec> {
    let validation = prop_oneof![Just(Validation::Holdout(0.2)), (2u32..4).prop_map(Validation::Folds)];
    (1usize..4, validation).prop_map(|(models, validation)| spec(models, validation))
}

fn finish(job: &mut Job) {
    job.progress.round = 1;
    job.progress.state = Some(Digest::of_value(&job.spec));
}

/// Creates and finishes jobs in the order given by `choices`, until none is missing.
fn run_to_completion(spec: &TrainingSpec, choices: &[usize]) -> BTreeMap<Digest, Job> {
    let mut jobs: BTreeMap<Digest, Job> = BTreeMap::new();
    let mut choices = choices.iter().copied().chain(core::iter::repeat(0));
    loop {
        let mut missing = reconcile(spec, spec.id(), |id| jobs.get(id));
        let mut open: Vec<&mut Job> = jobs.values_mut().filter(|job| job.is_open()).collect();
        if missing.is_empty() && open.is_empty() {
            return jobs;
        }
        let choice = choices.next().expect("the iterator is infinite") % (missing.len() + open.len());
        match choice.checked_sub(missing.len()) {
            Some(job) => finish(open[job]),
            None => {
                let spec = missing.swap_remove(choice);
                let before = jobs.insert(spec.id(), Job::new(spec));
                assert_eq!(before, None, "an existing job must not be reported as missing");
            }
        }
    }
}

#[test]
fn a_costly_evaluation_is_most_of_the_progress() {
    for (units, permille) in [(4, 900), (40, 200)] {
        let spec = TrainingSpec { evaluate: Plan { units, ..PLAN }, ..spec(1, Validation::Holdout(0.2)) };
        let mut jobs = run_to_completion(&spec, &[]);
        let id = spec.id();
        jobs.remove(&spec.evaluation_id(id, 0));
        let training = Training { spec, priority: 0, stops: 0 };
        assert_eq!(training.model_status(id, 0, |job| jobs.get(job)).permille, permille);
    }
}

fn trainings() -> impl Strategy<Value = Training> {
    let spec = spec(1, Validation::Holdout(0.2));
    (-2i32..3, 0u64..4).prop_map(move |(priority, stops)| Training { spec: spec.clone(), priority, stops })
}

proptest! {
    #[test]
    fn merge_is_a_join(a in trainings(), b in trainings(), c in trainings()) {
        let merged = |mut a: Training, b: &Training| {
            let before = a.clone();
            assert_eq!(a.merge(b.clone()), a != before, "merge must report whether it changed the value");
            a
        };
        prop_assert_eq!(merged(a.clone(), &b), merged(b.clone(), &a));
        prop_assert_eq!(merged(merged(a.clone(), &b), &c), merged(a.clone(), &merged(b, &c)));
        prop_assert_eq!(merged(a.clone(), &a), a);
    }

    #[test]
    fn child_jobs_do_not_depend_on_creation_order(
        spec in specs(),
        choices in proptest::collection::vec(any::<usize>(), 0..60),
    ) {
        let all = run_to_completion(&spec, &[]);
        let id = spec.id();
        prop_assert_eq!(&run_to_completion(&spec, &choices), &all);
        let splits = spec.splits().len();
        prop_assert_eq!(all.len(), 1 + splits + spec.models.len() * (splits + 1));
        let needed = (0..spec.models.len()).flat_map(|m| spec.jobs_of(id, m));
        prop_assert_eq!(crate::id::distinct(needed), all.keys().copied().collect::<Vec<_>>());
        prop_assert!(all.values().all(|job| job.spec.parent == Some(id)));
        // The evaluation covers every fit except the one on all rows, each with its own split.
        for m in 0..spec.models.len() {
            let Work::Evaluate { models, .. } = &all[&spec.evaluation_id(id, m)].spec.work else {
                panic!("expected an evaluate job")
            };
            let fits = spec.splits().into_iter().enumerate().filter(|(_, split)| *split != Split::All);
            let fits = fits.map(|(s, split)| (all[&id.child(&TrainingSpec::fit_role(m, s))].result(), split));
            prop_assert_eq!(models.iter().map(|(model, split)| (Some(*model), *split)).collect::<Vec<_>>(), fits.collect::<Vec<_>>());
        }
    }

    #[test]
    fn reconcile_is_idempotent(
        spec in specs(),
        exists in proptest::collection::vec(any::<bool>(), 20),
    ) {
        // This also holds if a job is missing although the jobs that depend on it exist.
        let jobs = run_to_completion(&spec, &[]).into_iter().zip(exists.into_iter().chain(core::iter::repeat(true)));
        let mut jobs: BTreeMap<_, _> = jobs.filter(|(_, exists)| *exists).map(|(job, _)| job).collect();
        let missing = reconcile(&spec, spec.id(), |id| jobs.get(id));
        prop_assert_eq!(&missing, &reconcile(&spec, spec.id(), |id| jobs.get(id)));
        for spec in missing {
            prop_assert_eq!(jobs.insert(spec.id(), Job::new(spec)), None);
        }
        prop_assert!(reconcile(&spec, spec.id(), |id| jobs.get(id)).is_empty());
    }
}

#[test]
fn a_model_goes_from_queued_to_succeeded() {
    let training = Training { spec: spec(2, Validation::Folds(2)), priority: 0, stops: 0 };
    let mut jobs = BTreeMap::new();
    let mut states = Vec::new();
    let mut last_permille = 0;
    loop {
        let statuses: Vec<_> =
            (0..2).map(|m| training.model_status(training.spec.id(), m, |id| jobs.get(id))).collect();
        assert!(statuses[0].permille >= last_permille, "progress must not decrease");
        last_permille = statuses[0].permille;
        states.push(state_of(&statuses));
        let Some(spec) = reconcile(&training.spec, training.spec.id(), |id| jobs.get(id)).into_iter().next()
        else {
            break;
        };
        let id = spec.id();
        jobs.insert(id, Job::new(spec));
        finish(jobs.get_mut(&id).expect("the job was just inserted"));
    }
    assert!(states.is_sorted());
    states.dedup();
    assert_eq!((states, last_permille), (vec![State::Queued, State::Running, State::Succeeded], 1000));
}

#[test]
fn training_state_follows_from_its_models() {
    let training = |stops| Training { spec: spec(3, Validation::Holdout(0.2)), priority: 0, stops };
    let id = training(0).spec.id();
    let mut jobs = run_to_completion(&training(0).spec, &[]);
    let state = |jobs: &BTreeMap<Digest, Job>, stops| {
        let training = training(stops);
        state_of(&[0, 1, 2].map(|m| training.model_status(training.spec.id(), m, |id| jobs.get(id))))
    };
    assert_eq!(
        [state(&jobs, 0), state(&jobs, 1)],
        [State::Succeeded; 2],
        "a finished training cannot be canceled"
    );
    jobs.remove(&training(0).spec.evaluation_id(id, 1));
    assert_eq!([state(&jobs, 0), state(&jobs, 1)], [State::Running, State::Cancelled]);
    let mut fail = |m| {
        let fit = jobs.get_mut(&training(0).spec.model_id(id, m)).expect("the fit job exists");
        *fit = Job { failure: Some("no".to_string()), ..Job::new(fit.spec.clone()) };
        state(&jobs, 0)
    };
    assert_eq!([fail(1), fail(0), fail(2)], [State::Succeeded, State::Succeeded, State::Failed]);
}

#[test]
fn models_of_the_same_algorithm_are_numbered() {
    let spec = spec(3, Validation::Holdout(0.2));
    assert_eq!(spec.model_names(), ["tree", "forest", "tree-2"]);
    assert_eq!(spec.splits().len(), 1);
}

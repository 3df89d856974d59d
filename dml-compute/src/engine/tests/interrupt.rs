use std::{
    sync::atomic::{AtomicUsize, Ordering},
    thread::{self, ThreadId},
};

use bytes::Bytes;
use dml_core::{Space, Strategy};

use super::*;

const HOLDOUT: Split = Split::Holdout { seed: 1, fraction: 0.2 };

/// Inputs that cancel one call of `check_interrupt` and allow all others, so that a swallowed error shows.
struct CancelOnce<'a> {
    inputs: &'a MemoryInputs,
    cancel_at: usize,
    calls: AtomicUsize,
    /// The thread that runs the job, and the number of calls on it.
    thread: ThreadId,
    own_calls: AtomicUsize,
}

impl<'a> CancelOnce<'a> {
    fn new(inputs: &'a MemoryInputs, cancel_at: usize) -> Self {
        Self { inputs, cancel_at, calls: 0.into(), thread: thread::current().id(), own_calls: 0.into() }
    }
}

impl Inputs for CancelOnce<'_> {
    fn dataset(&self, id: Digest) -> Result<Arc<Dataset>, WorkError> {
        self.inputs.dataset(id)
    }

    fn blob(&self, digest: Digest) -> Result<Bytes, WorkError> {
        self.inputs.blob(digest)
    }

    fn check_interrupt(&self) -> Result<(), WorkError> {
        self.own_calls.fetch_add(usize::from(thread::current().id() == self.thread), Ordering::Relaxed);
        let is_cancelled = self.calls.fetch_add(1, Ordering::Relaxed) == self.cancel_at;
        if is_cancelled { Err(WorkError::Cancelled) } else { Ok(()) }
    }
}

/// Cancels a job at calls from its first to its last, and checks that each one ends the job.
fn assert_cancellable(fixture: &Fixture, job: &JobSpec, kind: &str) {
    let what = format!("{} of {kind}", job.role);
    let expected = fixture.engine.run(job, &fixture.inputs).unwrap();
    let counter = CancelOnce::new(&fixture.inputs, usize::MAX);
    fixture.engine.run(job, &counter).unwrap();
    assert!(counter.own_calls.into_inner() > 0, "{what} cannot be suspended");
    let last = counter.calls.into_inner() - 1;
    for cancel_at in (0..=8).map(|eighth| last * eighth / 8) {
        let inputs = CancelOnce::new(&fixture.inputs, cancel_at);
        let result = fixture.engine.run(job, &inputs);
        // The number of calls varies slightly, because some are made once per time slice.
        let was_cancelled = inputs.calls.into_inner() > cancel_at;
        assert_eq!(matches!(result, Err(WorkError::Cancelled)), was_cancelled, "{what}, call {cancel_at}");
    }
    assert!(
        fixture.engine.run(job, &fixture.inputs).unwrap() == expected,
        "{what} changed after a cancellation"
    );
}

#[test]
fn every_job_of_every_algorithm_can_be_cancelled() {
    let mut regression = Fixture::new(&generate_csv(300, 3, random_cell), Task::Regression, "y");
    let mut classification = Fixture::new(PENGUINS, Task::Classification, "species");
    for algorithm in Registry::default().algorithms() {
        let kind = algorithm.name;
        let fixture =
            if algorithm.tasks[0] == Task::Regression { &mut regression } else { &mut classification };
        let is_short = |param: &&crate::Param| ["n_estimators", "max_iter"].contains(&param.name);
        let short: Vec<_> =
            algorithm.params.iter().filter(is_short).map(|param| (param.name, Value::Int(4))).collect();
        let training = fixture.training(kind, &short, Validation::Holdout(0.2));
        let ModelSpec { params, plan, .. } = &training.models[0];

        let prepare = fixture.prepare(HOLDOUT);
        let prepared = fixture.inputs.put(fixture.engine.run(&prepare, &fixture.inputs).unwrap());
        let fit = job("fit", *plan, training.fit(HOLDOUT, prepared, kind, params));
        let model = fixture.inputs.put(fixture.engine.run(&fit, &fixture.inputs).unwrap());
        let work = Work::Evaluate { problem: fixture.problem.clone(), models: vec![(model, HOLDOUT)] };
        let evaluate = job("evaluate", training.evaluate, work);
        let work = Work::Predict { model, dataset: fixture.dataset.id() };
        let predict = job("predict", fixture.engine.plan_predict(&fixture.dataset), work);
        let space = Space { kind: kind.into(), fixed: params.clone(), dimensions: BTreeMap::new() };
        let (_, search) = fixture.study(Strategy::Grid, 1, Plan::sequential(1), vec![space]);
        let prepare = JobSpec { plan: training.prepare, ..prepare };
        for job in [prepare, fit, evaluate, predict, search] {
            assert_cancellable(fixture, &job, kind);
        }
    }
}

#[test]
fn solvers_check_on_the_units_own_thread_between_reads() {
    let mut fixture = Fixture::new(&generate_csv(300, 100, random_cell), Task::Regression, "y");
    let mut own_calls = |kind, given: &[(&str, Value)]| {
        let mut fit = fixture.fit(kind, Split::All);
        if let Work::Fit { params, .. } = &mut fit.work {
            params.0.extend(crate::testing::params(given).0);
        }
        let inputs = CancelOnce::new(&fixture.inputs, usize::MAX);
        let partial = fixture.engine.unit(&fit, 0, 0, None, &inputs).unwrap();
        fixture.engine.reduce(&fit, 0, None, &[partial], &inputs).unwrap();
        inputs.own_calls.into_inner()
    };
    for kind in ["ridge", "linfa_linear", "glm", "linear_svr"] {
        assert!(own_calls(kind, &[]) > 100, "{kind} checks once per column that it factors");
    }
    let sweeps = |count| [("alpha", Value::Float(0.0)), ("max_iter", Value::Int(count))];
    assert!(own_calls("lasso", &sweeps(40)) > 40);
}

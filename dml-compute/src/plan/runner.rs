//! Runs jobs on this machine, one after another, with progress and cancellation.

use std::{
    collections::BTreeMap,
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use bytes::Bytes;
use dml_core::{Dataset, Digest, Job, JobSpec, Split, TrainingSpec, Work, training::reconcile};

use crate::{
    Engine, Inputs, MemoryInputs, WorkError,
    engine::{SparseFeatures, Watcher},
};

/// The flag of a training that cannot be cancelled.
pub(crate) static NEVER_CANCELLED: AtomicBool = AtomicBool::new(false);

/// The progress once all jobs have run. The caller reports the end.
const MAX_PROGRESS: f64 = 0.99;

/// The weight of a fit in the progress, relative to other jobs.
const FIT_WEIGHT: f64 = 8.0;

/// The engine and the observers of a training.
#[doc(hidden)]
pub struct Runner<'a> {
    pub engine: &'a Engine,
    pub cancelled: &'a AtomicBool,
    pub on_progress: &'a mut dyn FnMut(f64),
}

impl Runner<'_> {
    /// Runs each job of a training once its inputs exist, and returns the jobs by ID.
    pub(super) fn run_all(
        &mut self,
        spec: &TrainingSpec,
        inputs: &mut MemoryInputs,
    ) -> Result<BTreeMap<Digest, Job>, WorkError> {
        let id = spec.id();
        let weights = job_weights(spec, id);
        let total: f64 = weights.values().sum();
        let mut done = 0.0;
        let mut jobs: BTreeMap<Digest, Job> = BTreeMap::new();
        loop {
            let ready = reconcile(spec, id, |job| jobs.get(job));
            if ready.is_empty() {
                return Ok(jobs);
            }
            for mut job in ready.into_iter().map(Job::new) {
                let start = done / total;
                done += weights.get(&job.spec.id()).copied().unwrap_or(0.0);
                match self.run(&job.spec, inputs, start..done / total) {
                    Ok(result) => finish(&mut job, result),
                    Err(error @ (WorkError::Unavailable(_) | WorkError::Cancelled)) => return Err(error),
                    Err(error) => job.failure = Some(error.to_string()),
                }
                jobs.insert(job.spec.id(), job);
            }
        }
    }

    /// Runs only the jobs that fit the first model of a cross-validated training on all rows. Returns the survey and
    /// the model.
    pub(super) fn run_final_fit(
        &mut self,
        spec: &TrainingSpec,
        inputs: &mut MemoryInputs,
        watcher: Option<&mut dyn Watcher>,
    ) -> Result<(Digest, Digest), WorkError> {
        let id = spec.id();
        let total = 2.0 + FIT_WEIGHT;
        let mut jobs: BTreeMap<Digest, Job> = BTreeMap::new();
        // The first jobs on all rows are the survey and then the profile.
        let mut scan = |done: f64| {
            let mut missing = reconcile(spec, id, |job| jobs.get(job)).into_iter();
            let next = missing.find(|job| matches!(job.work, Work::Fit { split: Split::All, .. }));
            let mut job = Job::new(next.expect("a cross-validated training profiles all rows"));
            let result = self.run(&job.spec, inputs, done / total..(done + 1.0) / total)?;
            finish(&mut job, result);
            jobs.insert(job.spec.id(), job);
            Ok::<_, WorkError>(result)
        };
        let survey = scan(0.0)?;
        let mut prepared = scan(1.0)?;
        let model = &spec.models[0];
        if let Some(features) = inputs.sparse.clone() {
            let profile =
                features.add_to_profile(&inputs.blob(prepared)?, &spec.problem, &model.params, inputs)?;
            prepared = inputs.put(profile);
        }
        let work = spec.fit(Split::All, prepared, &model.kind, &model.params);
        let fit = JobSpec { parent: None, role: "fit".into(), work, plan: model.plan };
        let fitted = match watcher {
            Some(watcher) => {
                let interruptible = Interruptible { inputs: &*inputs, cancelled: self.cancelled };
                let model = self.engine.run_watched(&fit, &interruptible, watcher)?;
                inputs.put(model)
            }
            None => self.run(&fit, inputs, 2.0 / total..1.0)?,
        };
        Ok((survey, fitted))
    }

    /// Runs a job, and stores its result. Each unit advances the progress within `span`.
    fn run(
        &mut self,
        job: &JobSpec,
        store: &mut MemoryInputs,
        span: Range<f64>,
    ) -> Result<Digest, WorkError> {
        let inputs = Interruptible { inputs: &*store, cancelled: self.cancelled };
        let step = (span.end - span.start) / (f64::from(job.plan.rounds) * f64::from(job.plan.units));
        let mut progress = span.start;
        let result = self.engine.run_observed(job, &inputs, &mut || {
            progress = span.end.min(progress + step);
            (self.on_progress)(MAX_PROGRESS * progress);
            inputs.check_interrupt()
        })?;
        Ok(store.put(result))
    }
}

fn finish(job: &mut Job, result: Digest) {
    job.progress.round = job.spec.plan.rounds;
    job.progress.state = Some(result);
}

/// Returns the weight in the progress of each job that a training can have.
fn job_weights(spec: &TrainingSpec, id: Digest) -> BTreeMap<Digest, f64> {
    let mut weights = BTreeMap::new();
    for model in 0..spec.models.len() {
        weights.extend(spec.jobs_of(id, model).into_iter().map(|job| (job, 1.0)));
    }
    for model in 0..spec.candidate_count() {
        let fits = (0..spec.splits().len()).map(|split| TrainingSpec::fit_id(id, model, split));
        weights.extend(fits.map(|job| (job, FIT_WEIGHT)));
    }
    if let Some(refit) = spec.early_refit_id(id) {
        weights.extend([(refit, FIT_WEIGHT), (spec.model_id(id, 0), 1.0)]);
    }
    weights
}

/// Inputs that stop the engine and the learners once a flag is set.
struct Interruptible<'a> {
    inputs: &'a MemoryInputs,
    cancelled: &'a AtomicBool,
}

impl Inputs for Interruptible<'_> {
    fn dataset(&self, id: Digest) -> Result<Arc<Dataset>, WorkError> {
        self.inputs.dataset(id)
    }

    fn blob(&self, digest: Digest) -> Result<Bytes, WorkError> {
        self.inputs.blob(digest)
    }

    fn sparse_features(&self) -> Option<&SparseFeatures> {
        self.inputs.sparse_features()
    }

    fn check_interrupt(&self) -> Result<(), WorkError> {
        if self.cancelled.load(Ordering::Relaxed) { Err(WorkError::Cancelled) } else { Ok(()) }
    }
}

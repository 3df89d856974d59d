//! Trainings: requests to fit and evaluate several models on one dataset.
//!
//! A training is the parent record of its jobs, and [`reconcile`] returns those that are missing. Reconciliation is
//! idempotent, because a job's ID derives from its parent and its role.

use alloc::{format, string::String, vec::Vec};

use serde::{Deserialize, Serialize};

use crate::{
    ensemble::{Bag, EnsembleSpec, Method},
    id::Digest,
    job::{Job, JobSpec, LearningProblem, Plan, Work},
    merge::{self, Merge},
    param::Params,
    rng,
    split::Split,
};

/// The specification of one model in a training.
#[derive(Debug, Clone, PartialEq, PartialOrd, Serialize, Deserialize)]
pub struct ModelSpec {
    /// The name of the algorithm.
    pub kind: String,
    /// The hyperparameters, with defaults filled in.
    pub params: Params,
    /// The partitioning of the fit job.
    pub plan: Plan,
}

/// Maximum number of cross-validation folds.
pub const MAX_FOLDS: u32 = 100;

/// Maximum number of models per training.
pub const MAX_MODELS: usize = 1000;

/// The method by which models are evaluated.
#[derive(Debug, Clone, Copy, PartialEq, PartialOrd, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Validation {
    /// Hold out this fraction of the rows.
    Holdout(f64),
    /// Cross-validate with this many folds. The final model is trained on all rows. It is the only model if there are 0
    /// folds.
    Folds(u32),
}

/// The immutable specification of a training. Its digest is the training's ID.
#[derive(Debug, Clone, PartialEq, PartialOrd, Serialize, Deserialize)]
pub struct TrainingSpec {
    /// The learning problem.
    pub problem: LearningProblem,
    /// The models to train.
    pub models: Vec<ModelSpec>,
    /// The evaluation method.
    pub validation: Validation,
    /// Seed for all randomness in the training.
    pub seed: u64,
    /// The partitioning of each prepare job.
    pub prepare: Plan,
    /// The partitioning of each evaluate job.
    pub evaluate: Plan,
    /// The ensemble settings, if the models predict together.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ensemble: Option<EnsembleSpec>,
    /// The metric that ranks the models, or `None` for the task's default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metric: Option<String>,
}

// Indices from which the training's seed derives an independent seed for each purpose.
const SPLIT: u64 = 0;
const SAMPLE: u64 = 1;
const FIT: u64 = 2;
const BAG: u64 = 3;

impl TrainingSpec {
    /// Returns the training's ID.
    pub fn id(&self) -> Digest {
        Digest::of_value(self)
    }

    /// Estimates the total size in bytes of the job records for `models` models. Each record repeats the feature names.
    pub fn bytes(&self, models: usize) -> u64 {
        let features = self.problem.features.iter().map(|name| name.len() as u64 + 1).sum::<u64>();
        let jobs = (models as u64 + 1).saturating_mul(self.splits().len() as u64 + 1);
        features.saturating_mul(jobs).saturating_mul(if self.is_race() { 2 } else { 1 })
    }

    /// Returns `true` if a db node can create and schedule the jobs, whose number grows with models times folds.
    pub(crate) fn is_within_limits(&self) -> bool {
        let folds = if let Validation::Folds(folds) = self.validation { folds } else { 1 };
        let mut plans = self.models.iter().map(|model| model.plan).chain([self.prepare, self.evaluate]);
        folds <= MAX_FOLDS && self.models.len() <= MAX_MODELS && plans.all(Plan::is_within_limits)
    }

    /// Returns the splits that models are fitted on. The models of the last split are kept.
    pub fn splits(&self) -> Vec<Split> {
        let seed = rng::draw(self.seed, SPLIT);
        match self.validation {
            Validation::Holdout(fraction) => {
                let refit = self.has_final_stage().then_some(Split::All);
                [Split::Holdout { seed, fraction }].into_iter().chain(refit).collect()
            }
            Validation::Folds(folds) => {
                let folds = (0..folds).map(|fold| Split::Fold { seed, folds, fold });
                folds.chain([Split::All]).collect()
            }
        }
    }

    /// Returns the splits that have a test set.
    pub fn validation_splits(&self) -> Vec<Split> {
        let mut splits = self.splits();
        splits.retain(|split| *split != Split::All);
        splits
    }

    /// Returns `false` if the training only fits its model on all rows, and evaluates nothing.
    pub fn is_validated(&self) -> bool {
        self.validation != Validation::Folds(0)
    }

    /// Returns `true` if the final models get prediction intervals.
    pub fn has_intervals(&self) -> bool {
        self.problem.task == crate::Task::Regression && self.provenance().calibrates && self.is_validated()
    }

    /// Returns `true` if the only model is a forecaster.
    pub fn is_forecast(&self) -> bool {
        self.models.first().is_some_and(|model| model.params.is_forecast())
    }

    /// Returns `true` if the final models depend on the results of validation.
    pub fn has_final_stage(&self) -> bool {
        // A model that is fitted on a holdout calibrates its own intervals, but a refit needs the folds' models.
        let needs_fold_models = self.has_intervals() && matches!(self.validation, Validation::Folds(_));
        self.recipe().has_final_stage() || needs_fold_models
    }

    /// Returns the seed for sampling rows.
    pub(crate) fn sample_seed(&self) -> u64 {
        rng::draw(self.seed, SAMPLE)
    }

    /// Returns the work that fits algorithm `kind` on a split. `prepared` is the result of that split's prepare job.
    pub fn fit(&self, split: Split, prepared: Digest, kind: &str, params: &Params) -> Work {
        Work::Fit {
            problem: self.problem.clone(),
            split,
            prepared,
            kind: kind.into(),
            params: params.clone(),
            seed: rng::draw(self.seed, FIT),
            bag: None,
        }
    }

    /// Returns the fit work for one of the models. Each member of a bagged ensemble gets its own subsample.
    fn fit_of(&self, model: usize, split: Split, prepared: Digest) -> Work {
        let ModelSpec { kind, params, .. } = &self.models[model];
        let mut work = self.fit(split, prepared, kind, params);
        let bagged = self.ensemble.is_some_and(|ensemble| ensemble.method == Method::Bagging);
        if let (true, Work::Fit { bag, .. }) = (bagged, &mut work) {
            *bag = Some(Bag(rng::draw(rng::draw(self.seed, BAG), model as u64)));
        }
        work
    }

    pub(crate) fn prepare_role(split: usize) -> String {
        format!("prepare/{split}")
    }

    pub(crate) fn fit_role(model: usize, split: usize) -> String {
        format!("fit/{model}/{split}")
    }

    pub(crate) fn evaluate_role(model: usize) -> String {
        format!("evaluate/{model}")
    }

    /// Returns the ID of a final model, which is the ID of the job that fits it.
    pub fn model_id(&self, training: Digest, model: usize) -> Digest {
        training.child(&Self::fit_role(model, self.splits().len() - 1))
    }

    /// Returns the ID of the job that fits a model on the split with this index.
    #[doc(hidden)]
    pub fn fit_id(training: Digest, model: usize, split: usize) -> Digest {
        training.child(&Self::fit_role(model, split))
    }

    /// Returns the IDs of all jobs that one model needs: the prepare jobs, then the fit jobs, then the evaluate jobs.
    pub fn jobs_of(&self, training: Digest, model: usize) -> Vec<Digest> {
        self.jobs_by_phase(training, model).concat()
    }

    /// Returns the IDs of the jobs that prepare, fit and evaluate a model.
    fn jobs_by_phase(&self, training: Digest, model: usize) -> [Vec<Digest>; 3] {
        let splits = 0..self.splits().len();
        let prepare = splits.clone().map(|split| training.child(&Self::prepare_role(split)));
        let survey = self.provenance().has_recipe.then(|| self.survey_id(training));
        let prepare = survey.into_iter().chain(prepare).chain(self.sample_ids(training)).collect();
        let selection = self.shortlist_id(training).into_iter().chain(self.selection_id(training));
        if self.ensemble_index() == Some(model) {
            return [prepare, alloc::vec![self.model_id(training, model)], selection.collect()];
        }
        let fit = splits.map(|split| training.child(&Self::fit_role(model, split)));
        let fit = self.trial_ids(training, model).into_iter().chain(self.early_refit_id(training)).chain(fit);
        let evaluation = self.is_validated().then(|| self.evaluation_id(training, model));
        let evaluate = evaluation.into_iter().chain(selection);
        [prepare, fit.collect(), evaluate.collect()]
    }

    /// Returns each model's name within the training: its algorithm, with a numeric suffix from the second use of that
    /// algorithm on.
    pub fn model_names(&self) -> Vec<String> {
        let kind = |m: usize| self.models[m].kind.as_str();
        let nth = |m: usize| (0..=m).filter(|earlier| kind(*earlier) == kind(m)).count();
        (0..self.models.len())
            .map(|m| if nth(m) == 1 { kind(m).into() } else { format!("{}-{}", kind(m), nth(m)) })
            .collect()
    }

    /// Returns the ID of the job that evaluates a model.
    pub fn evaluation_id(&self, training: Digest, model: usize) -> Digest {
        let selection = self.selection_id(training).filter(|_| self.ensemble_index() == Some(model));
        selection.unwrap_or_else(|| training.child(&Self::evaluate_role(model)))
    }
}

/// The body of a training record.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Training {
    /// The immutable specification.
    pub spec: TrainingSpec,
    /// The scheduling priority. Higher values are scheduled first.
    pub priority: i32,
    /// Number of cancellations and resumptions. Odd while the training is canceled.
    pub stops: u64,
}

impl Training {
    /// Returns `true` if the training is canceled.
    pub fn is_cancelled(&self) -> bool {
        !self.stops.is_multiple_of(2)
    }
}

impl Merge for Training {
    fn merge(&mut self, other: Self) -> bool {
        let changed = merge::greatest(&mut self.priority, other.priority);
        merge::greatest(&mut self.stops, other.stops) || changed
    }
}

/// A collector for the jobs that a training or study needs but does not have yet.
pub(crate) struct MissingJobs<F> {
    parent: Digest,
    job: F,
    pub(crate) jobs: Vec<JobSpec>,
}

impl<'a, F: Fn(&Digest) -> Option<&'a Job>> MissingJobs<F> {
    /// Creates an empty collector. `job` looks up existing jobs.
    pub(crate) fn new(parent: Digest, job: F) -> Self {
        Self { parent, job, jobs: Vec::new() }
    }

    pub(crate) fn result(&self, role: &str) -> Option<Digest> {
        (self.job)(&self.parent.child(role)).and_then(Job::result)
    }

    pub(crate) fn has_failed(&self, role: &str) -> bool {
        (self.job)(&self.parent.child(role)).is_some_and(|job| job.error().is_some())
    }

    /// Adds the job with `role` unless it exists. `work` is built lazily because it copies all feature names.
    pub(crate) fn require(&mut self, role: String, plan: Plan, work: impl FnOnce() -> Work) {
        if (self.job)(&self.parent.child(&role)).is_none() {
            self.jobs.push(JobSpec { parent: Some(self.parent), role, work: work(), plan });
        }
    }
}

/// Returns the training's jobs whose inputs are ready but that do not exist yet. `job` looks up existing jobs.
///
/// A training whose recipe is retired gets no jobs.
pub fn reconcile<'a>(
    spec: &TrainingSpec,
    id: Digest,
    job: impl Fn(&Digest) -> Option<&'a Job>,
) -> Vec<JobSpec> {
    if spec.provenance().is_retired() {
        return Vec::new();
    }
    let mut missing = MissingJobs::new(id, job);
    let recipe = &spec.recipe();
    let has_final_stage = spec.has_final_stage();
    let candidates = &spec.models[..spec.candidate_count()];
    missing.survey(spec, recipe);
    if recipe.race.is_some() {
        missing.race(spec, recipe);
        return missing.jobs;
    }
    for (s, &split) in spec.splits().iter().enumerate() {
        let Some(prepared) = missing.prepare(spec, recipe, s, split) else { continue };
        if split == Split::All && has_final_stage {
            continue;
        }
        for (m, model) in candidates.iter().enumerate() {
            missing.require(TrainingSpec::fit_role(m, s), model.plan, || spec.fit_of(m, split, prepared));
        }
    }
    let validation_splits = spec.validation_splits();
    for m in (0..candidates.len()).filter(|_| spec.is_validated()) {
        let models = validation_splits
            .iter()
            .enumerate()
            .map(|(s, &split)| Some((missing.result(&TrainingSpec::fit_role(m, s))?, split)));
        if let Some(models) = models.collect::<Option<Vec<_>>>() {
            let work = || Work::Evaluate { problem: spec.problem.clone(), models };
            missing.require(TrainingSpec::evaluate_role(m), spec.evaluate, work);
        }
    }
    if has_final_stage {
        missing.final_stage(spec, recipe);
    }
    missing.jobs
}

/// The lifecycle state of a training, a model or another long-running resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum State {
    /// Work has not started.
    Queued,
    /// Work is in progress.
    Running,
    /// Finished successfully.
    Succeeded,
    /// Stopped by an error.
    Failed,
    /// Canceled by a user.
    Cancelled,
}

impl State {
    /// Returns `true` if the state will not change without user action.
    pub fn is_final(self) -> bool {
        matches!(self, Self::Succeeded | Self::Failed | Self::Cancelled)
    }
}

/// The status of one model in a training, derived from its jobs.
#[derive(Debug, Clone, PartialEq)]
pub struct ModelStatus {
    /// The lifecycle state.
    pub state: State,
    /// The completed fraction, in thousandths.
    pub permille: u32,
    /// Digest of the serialized model, once it is fitted.
    pub model: Option<Digest>,
    /// Digest of the evaluation report, once it is available.
    pub report: Option<Digest>,
    /// The reason why the model has failed.
    pub error: Option<String>,
    /// `true` if the model has failed because it was unfinished when its recipe was retired.
    pub is_retired: bool,
}

impl TrainingSpec {
    /// Returns the weights of the prepare, fit and evaluate stages in a model's progress, in tenths.
    fn progress_weights(&self, model: usize) -> [u32; 3] {
        if !self.is_validated() {
            return [1, 9, 0];
        }
        // Work units take about equally long. An ordinary evaluation has up to four for each unit of the prepare job,
        // and far more only for a model that does its work when it predicts, such as k-nearest neighbors.
        let steps = |plan: Plan| u64::from(plan.rounds) * u64::from(plan.units);
        let others = steps(self.prepare).max(steps(self.models[model].plan));
        if steps(self.evaluate) > 4 * others { [1, 1, 8] } else { [1, 8, 1] }
    }
}

impl Training {
    /// Returns the status of the model at index `model`. `id` is the training's ID, and `job` looks up its jobs.
    pub fn model_status<'a>(
        &self,
        id: Digest,
        model: usize,
        job: impl Fn(&Digest) -> Option<&'a Job>,
    ) -> ModelStatus {
        let phases = self.spec.jobs_by_phase(id, model);
        let permille = |ids: &[Digest]| {
            let done =
                ids.iter().filter_map(&job).map(|job| job.progress.permille(&job.spec.plan)).sum::<u32>();
            done / ids.len().max(1) as u32
        };
        let weighted = phases.iter().zip(self.spec.progress_weights(model));
        let done = weighted.map(|(ids, weight)| permille(ids) * weight).sum::<u32>() / 10;
        let error_of = |ids: &[Digest]| ids.iter().filter_map(&job).find_map(Job::error);
        let mut error = phases.iter().find_map(|ids| error_of(ids)).map(String::from);
        if self.spec.ensemble_index() == Some(model) && error.is_none() {
            let has_failed = |candidate| error_of(&self.spec.jobs_of(id, candidate)).is_some();
            error = (0..model).all(has_failed).then(|| "every model that it could combine has failed".into());
        }
        let report = job(&self.spec.evaluation_id(id, model)).and_then(Job::result);
        let final_model = job(&self.spec.model_id(id, model)).and_then(Job::result);
        let awaits_report = self.spec.is_validated() && report.is_none();
        let state = match (&error, final_model) {
            (Some(_), _) => State::Failed,
            (None, Some(_)) if !awaits_report => State::Succeeded,
            _ if self.is_cancelled() => State::Cancelled,
            _ if done > 0 => State::Running,
            _ => State::Queued,
        };
        let status =
            ModelStatus { state, permille: done, model: final_model, report, error, is_retired: false };
        let provenance = self.spec.provenance();
        if state.is_final() || !provenance.is_retired() {
            return status;
        }
        ModelStatus {
            state: State::Failed,
            error: Some(provenance.retirement_error()),
            is_retired: true,
            ..status
        }
    }
}

/// Derives a training's state from the status of its models.
pub fn state_of(models: &[ModelStatus]) -> State {
    let any = |state| models.iter().any(|model| model.state == state);
    let all_final = models.iter().all(|model| model.state.is_final());
    match () {
        () if any(State::Cancelled) => State::Cancelled,
        // The models that are missing might have been the best ones.
        () if models.iter().any(|model| model.is_retired) => State::Failed,
        () if all_final && any(State::Succeeded) => State::Succeeded,
        () if all_final => State::Failed,
        () if any(State::Running) || any(State::Succeeded) || any(State::Failed) => State::Running,
        () => State::Queued,
    }
}

#[cfg(test)]
mod tests;

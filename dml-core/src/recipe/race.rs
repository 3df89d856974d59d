//! The jobs that validate the models of a race.
//!
//! ```text
//! prepare/SPLIT ─> sample/SPLIT ─> fit/MODEL/trial-SPLIT ─> select/finalists ─> fit/MODEL/SPLIT ─> evaluate/MODEL
//! ```
//!
//! Only a large table has the sample. A db node cannot read the shortlist, so every model gets all jobs. The fits of an eliminated model return its trials.

use alloc::{format, string::String, vec::Vec};

use super::{Recipe, Stage};
use crate::{
    id::Digest,
    job::{Job, Plan},
    split::Split,
    training::{MissingJobs, TrainingSpec},
};

/// Like the role of a trial, this extends the role whose memory estimate applies to it.
pub(super) const SHORTLIST: &str = "select/finalists";

/// The most ranges of chunks into which the prediction of one model's validation rows is divided.
const MAX_RANGES: u32 = 16;

/// The largest share of the rows that trials copy, in thousandths.
const MAX_SAMPLED_PERMILLE: u32 = 250;

/// The settings of a race, in which cheap trials decide which models are trained at full strength.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Race {
    /// The number of models that may be fitted again after their trials.
    pub finalists: u32,
    /// The share of the training rows that a trial uses, in thousandths.
    pub trial_permille: u32,
}

impl Race {
    /// Creates the settings, and clamps each to its valid range.
    pub fn new(finalists: u32, trial_permille: u32) -> Self {
        Self { finalists: finalists.max(1), trial_permille: trial_permille.clamp(1, 1000) }
    }

    /// Returns the share of the training rows that a trial uses, or `None` if it uses all.
    pub fn trial_share(self) -> Option<f64> {
        (self.trial_permille < 1000).then(|| f64::from(self.trial_permille) / 1000.0)
    }
}

impl TrainingSpec {
    /// Returns the ID of the job that chooses the finalists, if the training is a race.
    pub fn shortlist_id(&self, training: Digest) -> Option<Digest> {
        self.is_race().then(|| training.child(SHORTLIST))
    }

    pub(crate) fn is_race(&self) -> bool {
        self.models.first().is_some_and(|model| model.params.race().is_some())
    }

    pub(super) fn trial_role(model: usize, split: usize) -> String {
        format!("fit/{model}/trial-{split}")
    }

    /// Returns the role of the job that copies the trials' rows of a split, if there is one.
    fn sample_role(&self, split: usize) -> Option<String> {
        let race = self.models.first()?.params.race().filter(|_| self.provenance().divides_races)?;
        (self.prepare.units > 1 && race.trial_permille <= MAX_SAMPLED_PERMILLE)
            .then(|| format!("sample/{split}"))
    }

    /// Returns the IDs of the jobs that copy the trials' rows.
    pub(crate) fn sample_ids(&self, training: Digest) -> impl Iterator<Item = Digest> {
        let roles = (0..self.validation_splits().len()).filter_map(|split| self.sample_role(split));
        roles.map(move |role| training.child(&role))
    }

    /// Returns the plan of a job that predicts the validation rows with each of `models`. Unit `n` has model `n % models`, and
    /// range `n / models` of the chunks.
    pub(super) fn prediction_plan(&self, models: usize) -> Plan {
        let ranges = self.prepare.units.clamp(1, MAX_RANGES);
        Plan { rounds: 1, units: models as u32 * ranges, fold: true }
    }

    /// Returns the IDs of a model's trials. There are none unless the training is a race.
    pub(crate) fn trial_ids(&self, training: Digest, model: usize) -> Vec<Digest> {
        let splits = if self.is_race() { self.validation_splits().len() } else { 0 };
        (0..splits).map(|split| training.child(&Self::trial_role(model, split))).collect()
    }
}

impl<'a, F: Fn(&Digest) -> Option<&'a Job>> MissingJobs<F> {
    /// Requires the jobs of a race whose inputs are ready, apart from the survey.
    pub(crate) fn race(&mut self, spec: &TrainingSpec, recipe: &Recipe) {
        let splits = spec.validation_splits();
        let candidates = &spec.models[..spec.candidate_count()];
        let shortlist = self.result(SHORTLIST);
        for (s, &split) in splits.iter().enumerate() {
            let Some(prepared) = self.prepare(spec, recipe, s, split) else { continue };
            let Some(trial_stage) = self.trial_stage(spec, recipe, (s, split), prepared) else { continue };
            for (m, model) in candidates.iter().enumerate() {
                let work = |stage: Stage| {
                    spec.fit(split, prepared, &model.kind, &stage.to_params(recipe, &model.params))
                };
                let role = TrainingSpec::trial_role(m, s);
                if let Some((trial, shortlist)) = self.result(&role).zip(shortlist) {
                    let stage = Stage::Advance { index: m as u32, trial, shortlist };
                    self.require(TrainingSpec::fit_role(m, s), model.plan, || work(stage));
                }
                self.require(role, model.plan, || work(trial_stage.clone()));
            }
        }
        self.prepare(spec, recipe, splits.len(), Split::All);
        let Some(shortlist) = shortlist else { return self.shortlist(spec, recipe, splits) };
        for m in 0..candidates.len() {
            let fits =
                (0..splits.len()).map(|s| Some((self.result(&TrainingSpec::fit_role(m, s))?, splits[s])));
            if let Some(models) = fits.collect::<Option<Vec<_>>>() {
                let work = || spec.stage_work(recipe, &Stage::Evaluate { models, shortlist }, Split::All);
                self.require(TrainingSpec::evaluate_role(m), spec.evaluate, work);
            }
        }
        self.final_stage(spec, recipe);
    }

    /// Returns the stage of a split's trials. Requires their sample instead, if they wait for one.
    fn trial_stage(
        &mut self,
        spec: &TrainingSpec,
        recipe: &Recipe,
        (index, split): (usize, Split),
        profile: Digest,
    ) -> Option<Stage> {
        let Some(role) = spec.sample_role(index) else { return Some(Stage::Trial) };
        let sample = self.result(&role);
        self.require(role, spec.prepare, || spec.stage_work(recipe, &Stage::Sample { profile }, split));
        Some(Stage::SampledTrial { sample: sample? })
    }

    /// Requires the shortlist once each model has finished its trials or failed one.
    fn shortlist(&mut self, spec: &TrainingSpec, recipe: &Recipe, splits: Vec<Split>) {
        let mut trials = Vec::new();
        for model in 0..spec.candidate_count() {
            let roles = Vec::from_iter((0..splits.len()).map(|split| TrainingSpec::trial_role(model, split)));
            match roles.iter().map(|role| self.result(role)).collect::<Option<Vec<_>>>() {
                Some(models) => trials.push((model as u32, models)),
                None if roles.iter().any(|role| self.has_failed(role)) => {}
                None => return,
            }
        }
        if !trials.is_empty() {
            let plan = spec.prediction_plan(trials.len());
            let stage = Stage::Shortlist { metric: spec.metric.clone(), splits, trials };
            self.require(SHORTLIST.into(), plan, || spec.stage_work(recipe, &stage, Split::All));
        }
    }
}

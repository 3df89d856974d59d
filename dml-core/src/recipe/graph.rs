//! The dependencies between the jobs of a training.
//!
//! ```text
//! survey ─> prepare/SPLIT ─> fit/MODEL/SPLIT ─> evaluate/MODEL ─> select ─> fit/MODEL/LAST ─> fit/ENSEMBLE/LAST
//! ```
//!
//! A db node cannot read results, so it creates the last fit of every model. The job itself reads the selection, and
//! finishes at once unless its model is to be refitted.
//!
//! A model without rivals need not wait for that. The job `fit/0/refit` then runs beside its validation, and the last fit
//! only adds the threshold and the calibration.

use alloc::vec::Vec;

use super::{Candidate, ENSEMBLE, Effort, Provenance, Recipe, Stage, race::SHORTLIST};
use crate::{
    id::Digest,
    job::{Job, Plan, Work},
    param::Params,
    split::Split,
    training::{MissingJobs, TrainingSpec},
};

const SURVEY: &str = "survey";
const SELECT: &str = "select";
const EARLY_REFIT: &str = "fit/0/refit";

impl crate::JobSpec {
    /// Returns `true` for the job that first reads the table of a training or study.
    pub(crate) fn is_first_scan(&self) -> bool {
        self.role == SURVEY
    }
}

impl TrainingSpec {
    /// Returns the training's recipe. See [`Recipe::from_params`].
    pub fn recipe(&self) -> Recipe {
        Recipe::from_params(self.recipe_params())
    }

    /// Returns [`Recipe::provenance`] without decoding the recipe.
    pub fn provenance(&self) -> Provenance {
        self.recipe_params().provenance()
    }

    /// Returns the hyperparameters that hold the recipe. The template of a study has no models, and thus no recipe.
    fn recipe_params(&self) -> &Params {
        self.models.first().map_or(Params::EMPTY, |model| &model.params)
    }

    /// Returns the index of the weighted ensemble among the models, if there is one.
    pub fn ensemble_index(&self) -> Option<usize> {
        let is_ensemble = self.models.last()?.kind == ENSEMBLE && self.recipe().has_ensemble();
        is_ensemble.then(|| self.models.len() - 1)
    }

    /// Returns the ID of the job that decides which columns are used.
    pub fn survey_id(&self, training: Digest) -> Digest {
        survey_id(training)
    }

    /// Returns the ID of the job that selects the winner or the ensemble's weights, if there is one.
    pub fn selection_id(&self, training: Digest) -> Option<Digest> {
        (self.recipe().effort != Effort::Fast).then(|| training.child(SELECT))
    }

    /// Returns the number of models that are validated on their own, which is all but the ensemble.
    pub fn candidate_count(&self) -> usize {
        self.ensemble_index().unwrap_or(self.models.len())
    }

    /// Returns the ID of the job that refits the only model during its validation, if there is one.
    #[doc(hidden)]
    pub fn early_refit_id(&self, training: Digest) -> Option<Digest> {
        self.refits_early().then(|| training.child(EARLY_REFIT))
    }

    /// Returns `true` if validation decides neither whether the model is refitted, nor with how many iterations.
    fn refits_early(&self) -> bool {
        let [model] = &self.models[..] else { return false };
        self.provenance().refits_early
            && self.is_validated()
            && !self.is_forecast()
            && !model.params.bool("early_stopping")
            && matches!(self.recipe(), Recipe { effort: Effort::Default, race: None, .. })
    }

    /// Returns the work of a stage that fits no model.
    pub(super) fn stage_work(&self, recipe: &Recipe, stage: &Stage, split: Split) -> Work {
        Work::stage(&self.problem, recipe, stage, split, self.sample_seed())
    }
}

impl<'a, F: Fn(&Digest) -> Option<&'a Job>> MissingJobs<F> {
    /// Requires the job that profiles the training rows of split number `index`, and returns its result.
    pub(crate) fn prepare(
        &mut self,
        spec: &TrainingSpec,
        recipe: &Recipe,
        index: usize,
        split: Split,
    ) -> Option<Digest> {
        let role = TrainingSpec::prepare_role(index);
        let prepared = self.result(&role);
        let stage = Stage::Profile { survey: self.result(SURVEY)? };
        self.require(role, spec.prepare, || spec.stage_work(recipe, &stage, split));
        prepared
    }

    /// Requires the survey.
    pub(crate) fn survey(&mut self, spec: &TrainingSpec, recipe: &Recipe) {
        self.require(SURVEY.into(), spec.prepare, || spec.stage_work(recipe, &Stage::Survey, Split::All));
    }

    /// Requires the refit and the jobs after validation whose inputs are ready.
    pub(crate) fn final_stage(&mut self, spec: &TrainingSpec, recipe: &Recipe) {
        let last = spec.splits().len() - 1;
        let Some(prepared) = self.result(&TrainingSpec::prepare_role(last)) else { return };
        let refits_early = spec.refits_early();
        if refits_early {
            let model = &spec.models[0];
            self.require(EARLY_REFIT.into(), model.plan, || {
                let params = Recipe { threshold: None, ..recipe.clone() }.apply(&model.params);
                spec.fit(Split::All, prepared, &model.kind, &params)
            });
        }

        let mut candidates = Vec::new();
        let mut is_validated = true;
        for model in 0..spec.candidate_count() {
            match self.candidate(model, last) {
                Some(candidate) => candidates.push(candidate),
                None => is_validated &= self.has_failed_validation(model, last),
            }
        }
        let selection = self.result(SELECT);
        if recipe.effort != Effort::Fast {
            if is_validated && !candidates.is_empty() {
                self.select(spec, recipe, &candidates);
            }
            if selection.is_none() {
                return;
            }
        }

        let refit = self.result(EARLY_REFIT);
        if refits_early && refit.is_none() {
            return;
        }
        for mut candidate in candidates {
            candidate.refit = refit;
            let index = candidate.index as usize;
            let model = &spec.models[index];
            self.require(TrainingSpec::fit_role(index, last), model.plan, || {
                if spec.has_intervals() {
                    candidate.splits = spec.validation_splits();
                }
                let params = Stage::Finish { candidate, selection }.to_params(recipe, &model.params);
                spec.fit(Split::All, prepared, &model.kind, &params)
            });
        }
        if let (Some(selection), Some(ensemble)) = (selection, spec.ensemble_index())
            && let Some(models) = self.final_models(ensemble, last)
        {
            let work = || spec.stage_work(recipe, &Stage::Assemble { selection, models }, Split::All);
            self.require(TrainingSpec::fit_role(ensemble, last), Plan::sequential(1), work);
        }
    }

    /// Returns the final models of the first `count` models, once each has one or has failed.
    ///
    /// A replica may hold the selection without the jobs that it came from, so an absent job never counts as failed.
    fn final_models(&self, count: usize, last: usize) -> Option<Vec<(u32, Digest)>> {
        let mut models = Vec::new();
        for model in 0..count {
            let role = TrainingSpec::fit_role(model, last);
            match self.result(&role) {
                Some(digest) => models.push((model as u32, digest)),
                None if self.has_failed(&role) || self.has_failed_validation(model, last) => {}
                None => return None,
            }
        }
        Some(models)
    }

    /// Returns `true` if a job that validates a model on `splits` splits has failed.
    fn has_failed_validation(&self, model: usize, splits: usize) -> bool {
        let of_split = |split| {
            [
                TrainingSpec::prepare_role(split),
                TrainingSpec::trial_role(model, split),
                TrainingSpec::fit_role(model, split),
            ]
        };
        let mut roles = (0..splits).flat_map(of_split).chain([TrainingSpec::evaluate_role(model)]);
        roles.any(|role| self.has_failed(&role))
    }

    /// Returns the results of validating a model on `splits` splits, if all exist.
    fn candidate(&self, model: usize, splits: usize) -> Option<Candidate> {
        let report = self.result(&TrainingSpec::evaluate_role(model))?;
        let models = (0..splits).map(|split| self.result(&TrainingSpec::fit_role(model, split)));
        Some(Candidate {
            index: model as u32,
            models: models.collect::<Option<_>>()?,
            report,
            shortlist: self.result(SHORTLIST),
            splits: Vec::new(),
            refit: None,
        })
    }

    fn select(&mut self, spec: &TrainingSpec, recipe: &Recipe, candidates: &[Candidate]) {
        let plan =
            if recipe.has_ensemble() { spec.prediction_plan(candidates.len()) } else { Plan::sequential(1) };
        self.require(SELECT.into(), plan, || {
            let metric = spec.metric.clone();
            let stage =
                Stage::Select { metric, splits: spec.validation_splits(), candidates: candidates.into() };
            spec.stage_work(recipe, &stage, Split::All)
        });
    }
}

/// Returns the ID of the survey of a training or study.
pub(crate) fn survey_id(parent: Digest) -> Digest {
    parent.child(SURVEY)
}

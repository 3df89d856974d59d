//! Revisions of the jobs that depend on which models failed.
//!
//! A model can fail on one side of a partition and finish on the other. The sides then create a selection, final fits and
//! an ensemble with the same IDs and different inputs. The generation of such a job's record counts the models that went
//! into it, so all jobs of the better informed side win the merge together. If neither side had all models, the owner
//! replaces the jobs with a later revision. The training thus ends as it would have without the partition.
//!
//! In a race, all jobs after the trials also depend on the shortlist, so its number of models is the most significant part
//! of their generations.

use alloc::{collections::BTreeSet, vec::Vec};

use super::Stage;
use crate::{
    id::Digest,
    job::{Job, JobSpec},
    training::TrainingSpec,
};

impl JobSpec {
    /// Returns a digest that tells the revisions and the plans of this job apart, or `None` if it can have only one.
    pub fn variant(&self) -> Option<Digest> {
        let stage = self.revised_stage();
        match self.work.may_be_sharded() {
            true => Some(Digest::of_value(&(stage, self.plan))),
            false => stage.map(|stage| Digest::of_value(&stage)),
        }
    }

    /// Returns the job's stage if it can have several revisions.
    pub(crate) fn revised_stage(&self) -> Option<Stage> {
        match Stage::of(&self.work)? {
            Stage::Survey
            | Stage::Profile { .. }
            | Stage::Sample { .. }
            | Stage::Trial
            | Stage::SampledTrial { .. }
            | Stage::Finish { selection: None, .. } => None,
            stage @ (Stage::Select { .. }
            | Stage::Finish { .. }
            | Stage::Assemble { .. }
            | Stage::Shortlist { .. }
            | Stage::Advance { .. }
            | Stage::Evaluate { .. }) => Some(stage),
        }
    }
}

/// Returns the number of candidates of a selection.
fn candidate_count(selection: &JobSpec) -> usize {
    if let Some(Stage::Select { candidates, .. }) = Stage::of(&selection.work) { candidates.len() } else { 0 }
}

/// Returns the number of models among which a shortlist chooses.
fn entrant_count(shortlist: &JobSpec) -> usize {
    if let Some(Stage::Shortlist { trials, .. }) = Stage::of(&shortlist.work) { trials.len() } else { 0 }
}

/// Returns the shortlist from which a validation job or a selection follows.
fn shortlist_of(job: &Job) -> Option<Digest> {
    match Stage::of(&job.spec.work)? {
        Stage::Advance { shortlist, .. } | Stage::Evaluate { shortlist, .. } => Some(shortlist),
        Stage::Select { candidates, .. } => candidates.first()?.shortlist,
        Stage::Survey
        | Stage::Profile { .. }
        | Stage::Sample { .. }
        | Stage::Trial
        | Stage::SampledTrial { .. }
        | Stage::Shortlist { .. }
        | Stage::Finish { .. }
        | Stage::Assemble { .. } => None,
    }
}

impl TrainingSpec {
    /// Returns the generation for the record of a new job of the training `id`. `job` looks up its existing jobs.
    pub(crate) fn generation_of<'a>(
        &self,
        id: Digest,
        new: &JobSpec,
        job: impl Fn(&Digest) -> Option<&'a Job>,
    ) -> u64 {
        let selected =
            || self.selection_id(id).and_then(|id| job(&id)).map_or(0, |job| candidate_count(&job.spec));
        let entrants =
            || self.shortlist_id(id).and_then(|id| job(&id)).map_or(0, |job| entrant_count(&job.spec));
        let after_shortlist = |candidates: usize| entrants() * self.models.len() + candidates;
        let revision = match Stage::of(&new.work) {
            Some(Stage::Shortlist { trials, .. }) => trials.len(),
            Some(Stage::Advance { .. } | Stage::Evaluate { .. }) => entrants(),
            Some(Stage::Select { candidates, .. }) => after_shortlist(candidates.len()),
            Some(Stage::Finish { .. }) => after_shortlist(selected()),
            Some(Stage::Assemble { models, .. }) => {
                after_shortlist(selected()) * self.models.len() + models.len()
            }
            Some(
                Stage::Survey
                | Stage::Profile { .. }
                | Stage::Sample { .. }
                | Stage::Trial
                | Stage::SampledTrial { .. },
            )
            | None => 0,
        };
        // Even generations are tombstones.
        2 * revision as u64 + 1
    }

    /// Returns the jobs of the training `id` that left out a model which has finished since, or that follow a selection
    /// which has been replaced.
    pub(crate) fn outdated_jobs<'a>(
        &self,
        id: Digest,
        job: impl Fn(&Digest) -> Option<&'a Job>,
    ) -> BTreeSet<Digest> {
        let race = self.outdated_race_jobs(id, &job);
        let mut outdated = self.outdated_final_jobs(id, |id| job(id).filter(|_| !race.contains(id)));
        outdated.extend(race);
        outdated
    }

    /// Returns the shortlist if it left out a model, or else the jobs that follow from another shortlist.
    fn outdated_race_jobs<'a>(
        &self,
        id: Digest,
        job: impl Fn(&Digest) -> Option<&'a Job>,
    ) -> BTreeSet<Digest> {
        let Some(shortlist) = self.shortlist_id(id).and_then(|id| job(&id)) else { return BTreeSet::new() };
        let candidates = 0..self.candidate_count();
        let has_trials =
            |model: &usize| self.trial_ids(id, *model).iter().all(|id| job(id).is_some_and(Job::is_finished));
        if entrant_count(&shortlist.spec) < candidates.clone().filter(has_trials).count() {
            return [shortlist.spec.id()].into();
        }
        let Some(current) = shortlist.result() else { return BTreeSet::new() };
        let splits = self.validation_splits().len();
        let roles = candidates.flat_map(|model| {
            (0..splits).map(move |split| Self::fit_role(model, split)).chain([Self::evaluate_role(model)])
        });
        let later = roles.map(|role| id.child(&role)).chain(self.selection_id(id));
        later.filter(|id| job(id).and_then(shortlist_of).is_some_and(|used| used != current)).collect()
    }

    fn outdated_final_jobs<'a>(
        &self,
        id: Digest,
        job: impl Fn(&Digest) -> Option<&'a Job>,
    ) -> BTreeSet<Digest> {
        let Some(select) = self.selection_id(id).and_then(|id| job(&id)) else { return BTreeSet::new() };
        let is_finished = |id: Digest| job(&id).is_some_and(Job::is_finished);
        let candidates = 0..self.candidate_count();
        let validated =
            candidates.clone().filter(|model| is_finished(id.child(&Self::evaluate_role(*model))));
        if candidate_count(&select.spec) < validated.count() {
            return [select.spec.id()].into();
        }
        let Some(current) = select.result() else { return BTreeSet::new() };
        let final_jobs: Vec<Digest> = (0..self.models.len()).map(|model| self.model_id(id, model)).collect();
        let fitted = candidates.filter(|model| is_finished(final_jobs[*model])).count();
        let is_outdated = |id: &Digest| match job(id).and_then(|job| Stage::of(&job.spec.work)) {
            Some(Stage::Finish { selection, .. }) => selection != Some(current),
            Some(Stage::Assemble { selection, models }) => selection != current || models.len() < fitted,
            Some(_) | None => false,
        };
        final_jobs.into_iter().filter(is_outdated).collect()
    }
}

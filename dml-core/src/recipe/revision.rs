//! Revisions of the jobs that depend on which models failed.
//!
//! A model can fail on one side of a partition and finish on the other. The sides then create a selection, final fits and
//! an ensemble with the same IDs and different inputs. The generation of such a job's record counts the models that went
//! into it, so all jobs of the better informed side win the merge together. If neither side had all models, the owner
//! replaces the jobs with a later revision. The training thus ends as it would have without the partition.

use alloc::{collections::BTreeSet, vec::Vec};

use super::Stage;
use crate::{
    id::Digest,
    job::{Job, JobSpec},
    training::TrainingSpec,
};

impl JobSpec {
    /// Returns a digest that tells the revisions of this job apart, or `None` if it can have only one.
    pub fn variant(&self) -> Option<Digest> {
        match Stage::of(&self.work)? {
            Stage::Survey | Stage::Profile { .. } | Stage::Finish { selection: None, .. } => None,
            stage @ (Stage::Select { .. } | Stage::Finish { .. } | Stage::Assemble { .. }) => {
                Some(Digest::of_value(&stage))
            }
        }
    }
}

/// Returns the number of candidates of a selection.
fn candidate_count(selection: &JobSpec) -> usize {
    if let Some(Stage::Select { candidates, .. }) = Stage::of(&selection.work) { candidates.len() } else { 0 }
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
        let revision = match Stage::of(&new.work) {
            Some(Stage::Select { candidates, .. }) => candidates.len(),
            Some(Stage::Finish { .. }) => selected(),
            Some(Stage::Assemble { models, .. }) => selected() * self.models.len() + models.len(),
            Some(Stage::Survey | Stage::Profile { .. }) | None => 0,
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
            Some(Stage::Survey | Stage::Profile { .. } | Stage::Select { .. }) | None => false,
        };
        final_jobs.into_iter().filter(is_outdated).collect()
    }
}

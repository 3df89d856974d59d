//! A common interface to the records that have child jobs: trainings and studies.
//!
//! A db node treats all parents alike. It creates their missing jobs, schedules those by the parent's priority and age,
//! and stops them when the parent is canceled. To add a new type of work, add a variant to [`Parent`].
//!
//! A parent can also create other parents, as a study creates the training of its best trials. The result of one of its
//! jobs describes them, and [`Parent::spawn`] gives them the parent's settings.

use alloc::{collections::BTreeSet, vec::Vec};

use crate::{
    id::Digest,
    job::{Job, JobSpec},
    recipe::Provenance,
    record::Body,
    study::Study,
    training::{self, Training, state_of},
};

/// A record body whose jobs are stored as child records.
#[derive(Debug, Clone, Copy)]
pub enum Parent<'a> {
    /// A training.
    Training(&'a Training),
    /// A study.
    Study(&'a Study),
}

impl<'a> Parent<'a> {
    /// Returns the body as a parent, or `None` if it cannot have child jobs.
    pub fn of(body: &'a Body) -> Option<Self> {
        match body {
            Body::Training(training) => Some(Self::Training(training)),
            Body::Study(study) => Some(Self::Study(study)),
            Body::Dataset(_) | Body::Job(_) | Body::Token(_) | Body::Revocation(_) => None,
        }
    }

    /// Returns the scheduling priority. Higher values are scheduled first.
    pub fn priority(self) -> i32 {
        match self {
            Self::Training(training) => training.priority,
            Self::Study(study) => study.priority,
        }
    }

    /// Returns `true` if the parent is canceled.
    pub fn is_cancelled(self) -> bool {
        match self {
            Self::Training(training) => training.is_cancelled(),
            Self::Study(study) => study.is_cancelled(),
        }
    }

    /// Returns the provenance of the parent's recipe.
    pub fn provenance(self) -> Provenance {
        match self {
            Self::Training(training) => training.spec.provenance(),
            Self::Study(study) => study.spec.provenance(),
        }
    }

    /// Returns the ID of the training dataset.
    pub fn dataset(self) -> Digest {
        match self {
            Self::Training(training) => training.spec.problem.dataset,
            Self::Study(study) => study.spec.training.problem.dataset,
        }
    }

    /// Returns the IDs of the resources that must exist until the parent has finished.
    pub fn dependencies(self) -> Vec<Digest> {
        match self {
            Self::Training(_) | Self::Study(_) => alloc::vec![self.dataset()],
        }
    }

    /// Returns `child` as this parent creates it, or `None` if the parent is canceled.
    ///
    /// The child inherits the priority, and is otherwise a resource of its own that outlives the parent.
    pub fn spawn(self, mut child: Body) -> Option<Body> {
        match &mut child {
            Body::Training(training) => training.priority = self.priority(),
            Body::Study(study) => study.priority = self.priority(),
            Body::Dataset(_) | Body::Job(_) | Body::Token(_) | Body::Revocation(_) => {}
        }
        (!self.is_cancelled()).then_some(child)
    }

    /// Returns the jobs whose inputs are ready but that do not exist yet. `job` looks up existing jobs.
    pub fn reconcile<'j>(self, id: Digest, job: impl Fn(&Digest) -> Option<&'j Job>) -> Vec<JobSpec> {
        match self {
            Self::Training(training) => training::reconcile(&training.spec, id, job),
            Self::Study(study) => study.spec.reconcile(id, job),
        }
    }

    /// Returns the jobs that are worth running: those that contribute to a result that has not failed. Returns an empty
    /// set if the parent is canceled.
    pub fn needed_jobs<'j>(
        self,
        id: Digest,
        jobs: impl Iterator<Item = Digest>,
        job: impl Fn(&Digest) -> Option<&'j Job>,
    ) -> BTreeSet<Digest> {
        if self.is_cancelled() || self.provenance().is_retired() {
            return BTreeSet::new();
        }
        let failed = |id: &Digest| job(id).is_some_and(|job| job.error().is_some());
        match self {
            Self::Training(training) => {
                let models = (0..training.spec.models.len()).map(|m| training.spec.jobs_of(id, m));
                models.filter(|jobs| !jobs.iter().any(failed)).flatten().collect()
            }
            Self::Study(_) => {
                let jobs: BTreeSet<Digest> = jobs.collect();
                if jobs.iter().any(failed) { BTreeSet::new() } else { jobs }
            }
        }
    }

    /// Returns `true` if the parent has not reached a final state.
    pub fn is_unfinished<'j>(self, id: Digest, job: impl Fn(&Digest) -> Option<&'j Job>) -> bool {
        match self {
            Self::Training(training) => {
                let models = 0..training.spec.models.len();
                let models: Vec<_> = models.map(|m| training.model_status(id, m, &job)).collect();
                !state_of(&models).is_final()
            }
            Self::Study(study) => !study.status(id, job).state.is_final(),
        }
    }
}

/// Cancels or resumes a training or study by incrementing its `stops` counter.
pub(crate) fn toggle_cancelled(body: &mut Body) {
    match body {
        Body::Training(training) => training.stops += 1,
        Body::Study(study) => study.stops += 1,
        Body::Dataset(_) | Body::Job(_) | Body::Token(_) | Body::Revocation(_) => {}
    }
}

//! Gives a boosted fit its worker's disk and other workers, and runs a fit as an assistant.

use dml_compute_learners::{
    interface::host::{Connection, Hosting},
    trees::{assist, can_shard},
};
use dml_core::{JobKind, JobSpec, Work, resources::NEGLIGIBLE_MEMORY};

use super::{Engine, Inputs, kind_of, portfolio::BOOSTING, rows::TrainingRows, stage::FitAction};
use crate::error::WorkError;

impl Engine {
    /// Returns the host of a fit that can use one, after reserving as much memory as helps.
    pub(super) fn hosting<'a>(&self, job: &JobSpec, rows: &TrainingRows<'a>) -> Option<Hosting<'a>> {
        let host = rows.inputs.host()?;
        let Work::Fit { problem, kind, params, .. } = &job.work else { return None };
        if kind != BOOSTING || !can_shard(params) {
            return None;
        }
        let estimator = self.memory_estimator(&rows.dataset, rayon::current_num_threads());
        let whole = estimator.fit_of(problem, kind, params, job.plan);
        let reserved = if whole > NEGLIGIBLE_MEMORY { host.reserve(whole) } else { whole };
        let without_rows = || estimator.spilling().fit_of(problem, kind, params, job.plan);
        let spills = reserved < whole && host.can_spill(whole - reserved);
        let row_memory = spills.then(|| reserved.saturating_sub(without_rows()));
        let has_room = row_memory.map_or(reserved >= whole, |memory| memory > 0);
        Some(Hosting { host, row_memory, has_room, rows_key: rows.key })
    }

    /// Takes part in another worker's fit, until that worker closes the connection or something fails. Returns that error.
    #[doc(hidden)]
    pub fn assist(&self, job: &JobSpec, inputs: &dyn Inputs, coordinator: Box<dyn Connection>) -> WorkError {
        let run = || {
            let action = if let JobKind::Stage { stage, recipe, .. } = kind_of(job)? {
                FitAction::of(job, &stage, &recipe, inputs)?
            } else {
                FitAction::Fit(Box::new(job.clone()))
            };
            let FitAction::Fit(job) = action else { return Err(WorkError::Cancelled) };
            self.with_fit(&job, inputs, |_, fit, _| assist(fit, coordinator))
        };
        let Err(error) = run();
        error
    }
}

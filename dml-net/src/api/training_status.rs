//! Derives the user-facing status and metrics of a training from its records.

use std::{collections::BTreeMap, time::Duration};

use dml_compute::metrics::{self, Curves, PermutationImportance};
use dml_core::{
    Digest, Job, Training,
    record::RecordKind,
    training::{ModelStatus, State, state_of},
};
use serde::de::DeserializeOwned;
use serde_json::Value as Json;

use super::{
    long_running::{LongRunning, RecordSnapshot},
    state::ApiState,
};
use crate::protocol::{
    problem::Problem,
    view::{NewEnsemble, TrainedView, TrainingView},
};

/// A training and its jobs, as last reported by a db node.
pub(super) struct TrainingSnapshot {
    pub(super) id: Digest,
    pub(super) version: u64,
    pub(super) name: Option<String>,
    pub(super) created_ms: u64,
    pub(super) training: Training,
    /// Each job with its number of leased work units.
    jobs: BTreeMap<Digest, (Job, u32)>,
}

impl TrainingSnapshot {
    fn job(&self, id: &Digest) -> Option<&Job> {
        self.jobs.get(id).map(|(job, _)| job)
    }

    /// Returns the status of each model.
    pub(super) fn statuses(&self) -> Vec<ModelStatus> {
        let models = 0..self.training.spec.models.len();
        models.map(|index| self.training.model_status(self.id, index, |id| self.job(id))).collect()
    }

    /// Returns the number of fitted models.
    pub(super) fn fitted_count(&self) -> usize {
        self.statuses().iter().filter(|status| status.model.is_some()).count()
    }

    /// Returns the index of the model with this ID.
    pub(super) fn model_index(&self, model: Digest) -> Option<usize> {
        (0..self.training.spec.models.len())
            .find(|index| self.training.spec.model_id(self.id, *index) == model)
    }

    /// Returns the digests of a model's blob and of its evaluation report, if they exist yet.
    pub(super) fn result_digests(&self, index: usize) -> (Option<Digest>, Option<Digest>) {
        let status = self.training.model_status(self.id, index, |id| self.job(id));
        (status.model, status.report)
    }

    /// Returns the digest of a model's file, given the digest of its blob. They differ if it is stored in parts.
    pub(super) async fn file_digest(
        &self,
        api: &ApiState,
        model: Digest,
        blob: Digest,
    ) -> Result<Digest, Problem> {
        match self.job(&model).is_some_and(|fit| !fit.progress.units.is_empty()) {
            true => Ok(api.worker.link.content_digest(blob).await?),
            false => Ok(blob),
        }
    }

    fn model_view(
        &self,
        index: usize,
        name: &str,
        status: &ModelStatus,
        report: Option<StoredReport>,
    ) -> TrainedView {
        let spec = &self.training.spec;
        let id = spec.model_id(self.id, index);
        let plan = spec.models[index].plan;
        let fit = self.job(&id);
        let is_fitted = fit.is_some_and(Job::is_finished);
        let leased =
            spec.jobs_of(self.id, index).iter().any(|job| self.jobs.get(job).is_some_and(|(_, n)| *n > 0));
        TrainedView {
            id,
            name: name.into(),
            place: index,
            kind: spec.models[index].kind.clone(),
            params: spec.models[index].params.clone(),
            state: if status.state == State::Queued && leased { State::Running } else { status.state },
            progress: f64::from(if status.state == State::Succeeded { 1000 } else { status.permille })
                / 1000.0,
            round: fit.map_or(0, |fit| fit.progress.round),
            rounds: plan.rounds,
            units_done: if is_fitted {
                plan.units
            } else {
                fit.map_or(0, |fit| fit.progress.units.len() as u32)
            },
            units: plan.units,
            metrics: report.map(|report| report.metrics),
            digest: status.model,
            error: status.error.clone(),
        }
    }
}

impl LongRunning for TrainingSnapshot {
    const KIND: RecordKind = RecordKind::Training;
    const PAUSE: Duration = Duration::from_millis(50);
    type View = TrainingView;

    fn of(snapshot: RecordSnapshot) -> Option<Self> {
        let RecordSnapshot { id, version, name, created_ms, body, jobs, .. } = snapshot;
        let training = body.into_training()?;
        Some(Self { id, version, name, created_ms, training, jobs })
    }

    fn version(&self) -> u64 {
        self.version
    }

    fn state(&self) -> State {
        state_of(&self.statuses())
    }

    async fn view(&self, api: &ApiState) -> Result<TrainingView, Problem> {
        let spec = &self.training.spec;
        let statuses = self.statuses();
        let names = spec.model_names();
        let mut models = Vec::new();
        for (index, status) in statuses.iter().enumerate() {
            let report = match status.report {
                Some(report) => Some(StoredReport::fetch(api, report).await?),
                None => None,
            };
            let mut model = self.model_view(index, &names[index], status, report);
            if let Some(blob) = status.model {
                model.digest = Some(self.file_digest(api, model.id, blob).await?);
            }
            models.push(model);
        }
        let metric = spec.metric.as_deref().unwrap_or(metrics::primary(spec.problem.task));
        let value = |model: &TrainedView, name: &str| model.metrics.as_ref()?.get(name)?.as_f64();
        // Best first. The sort is stable, so ties keep the order of the request.
        models.sort_by(|a, b| metrics::rank(metric, |name| value(a, name), |name| value(b, name)));
        let has_succeeded = |model: &&TrainedView| model.state == State::Succeeded;
        let permille: u32 = statuses
            .iter()
            .map(|status| match status.state {
                State::Succeeded | State::Failed => 1000,
                State::Queued | State::Running | State::Cancelled => status.permille,
            })
            .sum::<u32>()
            / statuses.len().max(1) as u32;
        let leased = self.jobs.values().any(|(_, leased)| *leased > 0);
        let state = state_of(&statuses);
        let state = if state == State::Queued && leased { State::Running } else { state };
        Ok(TrainingView {
            id: self.id,
            name: self.name.clone(),
            state,
            progress: f64::from(permille) / 1000.0,
            task: spec.problem.task,
            dataset: spec.problem.dataset,
            target: spec.problem.target.clone(),
            features: spec.problem.features.clone(),
            group: spec.problem.group.clone(),
            validation: spec.validation.into(),
            seed: spec.seed,
            priority: self.training.priority,
            created_ms: self.created_ms,
            best: models.iter().find(has_succeeded).map(|model| model.id),
            models,
            ensemble: spec.ensemble.map(|ensemble| NewEnsemble {
                method: ensemble.method,
                min_members: Some(ensemble.min_members),
            }),
            metric: spec.metric.clone(),
        })
    }
}

/// An evaluation report, split into its metrics and the remaining details.
pub(super) struct StoredReport {
    pub(super) metrics: Json,
    pub(super) details: ReportDetails,
}

/// The parts of an evaluation report other than the metrics.
#[derive(Default)]
pub(super) struct ReportDetails {
    pub(super) importance: Option<BTreeMap<String, f64>>,
    pub(super) permutation: Option<PermutationImportance>,
    pub(super) curves: Option<Curves>,
}

impl StoredReport {
    pub(super) async fn fetch(api: &ApiState, digest: Digest) -> Result<Self, Problem> {
        let bytes = api.worker.blob(digest).await?;
        let mut metrics: Json =
            serde_json::from_slice(&bytes).map_err(|error| Problem::internal(error.to_string()))?;
        let details = ReportDetails {
            importance: take_field(&mut metrics, "importance"),
            permutation: take_field(&mut metrics, "permutation"),
            curves: take_field(&mut metrics, "curves"),
        };
        Ok(Self { metrics, details })
    }
}

/// Removes a field from a report and deserializes it. Returns `None` if it is absent or malformed.
fn take_field<T: DeserializeOwned>(report: &mut Json, field: &str) -> Option<T> {
    serde_json::from_value(report.as_object_mut()?.remove(field)?).ok()
}

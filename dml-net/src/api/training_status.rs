//! From records to what users see: the state of trainings, the metrics of models.

use std::{collections::BTreeMap, time::Duration};

use dml_compute::metrics::{self, Curves, Permutation};
use dml_core::{
    Body, Digest, Job, Training,
    record::Kind,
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

/// A training with its jobs.
pub(super) struct TrainingSnapshot {
    pub(super) id: Digest,
    pub(super) version: u64,
    pub(super) name: Option<String>,
    pub(super) created_ms: u64,
    pub(super) training: Training,
    jobs: BTreeMap<Digest, (Job, u32)>,
}

impl TrainingSnapshot {
    fn job(&self, id: &Digest) -> Option<&Job> {
        self.jobs.get(id).map(|(job, _)| job)
    }

    /// How each model stands.
    pub(super) fn statuses(&self) -> Vec<ModelStatus> {
        let models = 0..self.training.spec.models.len();
        models.map(|m| self.training.model_status(self.id, m, |id| self.job(id))).collect()
    }

    /// How many of its models are fitted.
    pub(super) fn finished(&self) -> usize {
        self.statuses().iter().filter(|status| status.model.is_some()).count()
    }

    /// Which model of the training has this id.
    pub(super) fn place(&self, model: Digest) -> Option<usize> {
        (0..self.training.spec.models.len()).find(|m| self.training.spec.model_id(self.id, *m) == model)
    }

    /// The bytes of a model, and the report about it.
    pub(super) fn results(&self, place: usize) -> (Option<Digest>, Option<Digest>) {
        let status = self.training.model_status(self.id, place, |id| self.job(id));
        (status.model, status.report)
    }

    fn trained(
        &self,
        m: usize,
        name: &str,
        status: &ModelStatus,
        report: Option<StoredReport>,
    ) -> TrainedView {
        let spec = &self.training.spec;
        let id = spec.model_id(self.id, m);
        let plan = spec.models[m].plan;
        let fit = self.job(&id);
        let finished = fit.is_some_and(Job::is_finished);
        let leased =
            spec.jobs_of(self.id, m).iter().any(|job| self.jobs.get(job).is_some_and(|(_, n)| *n > 0));
        TrainedView {
            id,
            name: name.into(),
            place: m,
            kind: spec.models[m].kind.clone(),
            params: spec.models[m].params.clone(),
            state: if status.state == State::Queued && leased { State::Running } else { status.state },
            progress: f64::from(if status.state == State::Succeeded { 1000 } else { status.permille })
                / 1000.0,
            round: fit.map_or(0, |fit| fit.progress.round),
            rounds: plan.rounds,
            units_done: if finished {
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
    const KIND: Kind = Kind::Training;
    const PAUSE: Duration = Duration::from_millis(50);
    type View = TrainingView;

    fn of(told: RecordSnapshot) -> Option<Self> {
        let RecordSnapshot { id, version, name, created_ms, body, jobs, .. } = told;
        let Body::Training(training) = body else { return None };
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
        for (m, status) in statuses.iter().enumerate() {
            let report = match status.report {
                Some(report) => Some(StoredReport::fetch(api, report).await?),
                None => None,
            };
            models.push(self.trained(m, &names[m], status, report));
        }
        let metric = spec.metric.as_deref().unwrap_or(metrics::primary(spec.problem.task));
        let value = |model: &TrainedView, name: &str| model.metrics.as_ref()?.get(name)?.as_f64();
        // Best first; of equals the one asked for first.
        models.sort_by(|a, b| metrics::rank(metric, |name| value(a, name), |name| value(b, name)));
        let done = |model: &&TrainedView| model.state == State::Succeeded;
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
            best: models.iter().find(done).map(|model| model.id),
            models,
            ensemble: spec.ensemble.map(|ensemble| NewEnsemble {
                method: ensemble.method,
                min_members: Some(ensemble.min_members),
            }),
            metric: spec.metric.clone(),
        })
    }
}

/// What an evaluation found.
pub(super) struct StoredReport {
    pub(super) metrics: Json,
    pub(super) rest: ReportDetails,
}

/// What is told of a model beside its metrics.
#[derive(Default)]
pub(super) struct ReportDetails {
    pub(super) importance: Option<BTreeMap<String, f64>>,
    pub(super) permutation: Option<Permutation>,
    pub(super) curves: Option<Curves>,
}

impl StoredReport {
    pub(super) async fn fetch(api: &ApiState, digest: Digest) -> Result<Self, Problem> {
        let bytes = api.worker.blob(digest).await?;
        let mut metrics: Json =
            serde_json::from_slice(&bytes).map_err(|error| Problem::internal(error.to_string()))?;
        let rest = ReportDetails {
            importance: taken(&mut metrics, "importance"),
            permutation: taken(&mut metrics, "permutation"),
            curves: taken(&mut metrics, "curves"),
        };
        Ok(Self { metrics, rest })
    }
}

/// Takes a field out of a report, if it is there and can be read.
fn taken<T: DeserializeOwned>(report: &mut Json, field: &str) -> Option<T> {
    serde_json::from_value(report.as_object_mut()?.remove(field)?).ok()
}

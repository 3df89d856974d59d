//! Converts the saved views of trainings and studies to records, with a finished job for each result that they show.

use std::collections::BTreeMap;

use axum::body::Bytes;
use dml_compute::{
    plan::{NewSpace, Range, SearchDomain},
    search::{History, Trial},
};
use dml_core::{
    Body, Digest, Dimension, Job, JobSpec, ModelSpec, Params, Plan, Record, Space, Strategy, Study,
    StudySpec, Training, TrainingSpec, Validation, Value, Work, ensemble::EnsembleSpec, job::LearningProblem,
    training::State,
};
use serde::Deserialize;
use serde_json::{Map, json};

/// The most work units of an evaluation for which the saved ID is found again. Each has about a million cells.
const MAX_UNITS: u32 = 64;

/// The blob that a fit refers to in place of the statistics of its training rows, which the snapshot lacks.
const NO_PROFILE: &[u8] = b"not in the snapshot";

/// The fields that the views of trainings and studies share.
#[derive(Deserialize)]
pub(super) struct Common {
    pub(super) id: Digest,
    pub(super) name: Option<String>,
    pub(super) created_ms: u64,
    state: State,
    #[serde(flatten)]
    pub(super) problem: LearningProblem,
    validation: Validation,
    seed: u64,
    priority: i32,
}

#[derive(Deserialize)]
pub(super) struct SavedTraining {
    #[serde(flatten)]
    pub(super) common: Common,
    /// Best first.
    models: Vec<SavedModel>,
    ensemble: Option<EnsembleSpec>,
    metric: Option<String>,
}

#[derive(Deserialize)]
struct SavedModel {
    id: Digest,
    name: String,
    #[serde(default)]
    place: usize,
    kind: String,
    params: Params,
    state: State,
    rounds: u32,
    units: u32,
    metrics: Option<Map<String, serde_json::Value>>,
    digest: Option<Digest>,
    error: Option<String>,
}

#[derive(Deserialize)]
pub(super) struct SavedStudy {
    #[serde(flatten)]
    pub(super) common: Common,
    models: Vec<NewSpace>,
    strategy: Strategy,
    metric: String,
    trials: u32,
    batch: Option<u32>,
    reduction: Option<u32>,
    keep: u32,
    leaders: Vec<Trial>,
    error: Option<String>,
}

/// The records of a resource.
pub(super) struct Converted {
    pub(super) id: Digest,
    pub(super) body: Body,
    pub(super) jobs: Vec<Record>,
    /// The blobs that the jobs refer to, other than the model files.
    pub(super) blobs: BTreeMap<Digest, Bytes>,
    /// The new ID of each saved model.
    pub(super) model_ids: Vec<(Digest, Digest)>,
}

impl Converted {
    fn new(body: Body, owner: Option<&str>) -> Self {
        Self { id: body.id_for(owner), body, jobs: Vec::new(), blobs: BTreeMap::new(), model_ids: Vec::new() }
    }

    fn add_blob(&mut self, bytes: impl Into<Bytes>) -> Digest {
        let bytes = bytes.into();
        let digest = Digest::of(&bytes);
        self.blobs.insert(digest, bytes);
        digest
    }

    /// Adds a job that has ended with a result or an error.
    fn add_job(&mut self, role: String, work: Work, plan: Plan, outcome: Result<Digest, String>) {
        let mut job = Job::new(JobSpec { parent: Some(self.id), role, work, plan });
        match outcome {
            Ok(result) => {
                job.progress.round = plan.rounds;
                job.progress.state = Some(result);
            }
            Err(error) => job.failure = Some(error),
        }
        self.jobs.push(Record::new(Body::Job(job)));
    }
}

impl Common {
    fn stops(&self) -> u64 {
        (self.state == State::Cancelled).into()
    }

    /// Returns a training without models.
    fn template(&self) -> TrainingSpec {
        TrainingSpec {
            problem: self.problem.clone(),
            models: Vec::new(),
            validation: self.validation,
            seed: self.seed,
            prepare: Plan::sequential(1),
            evaluate: Plan::sequential(1),
            ensemble: None,
            metric: None,
        }
    }
}

/// Returns the specifications that have the same view as `spec`. A view omits two plans and a default metric, which are
/// part of the ID.
fn variants(spec: &TrainingSpec, metric: &str) -> impl Iterator<Item = TrainingSpec> {
    let plan = |units| Plan { rounds: 1, units, fold: true };
    let units = (1..=MAX_UNITS).flat_map(|evaluate| (1..=evaluate).map(move |prepare| (prepare, evaluate)));
    units.flat_map(move |(prepare, evaluate)| {
        [None, Some(metric.to_owned())].map(|metric| TrainingSpec {
            prepare: plan(prepare),
            evaluate: plan(evaluate),
            metric,
            ..spec.clone()
        })
    })
}

impl SavedTraining {
    /// Returns the names and digests of the finished models, best first.
    pub(super) fn finished_models(&self) -> impl Iterator<Item = (&str, Digest)> {
        let finished = self.models.iter().filter(|model| model.state == State::Succeeded);
        finished.filter_map(|model| Some((model.name.as_str(), model.digest?)))
    }

    /// Returns the records of the training on the restored `dataset`, which are private if there is an `owner`.
    pub(super) fn convert(&self, dataset: Digest, owner: Option<&str>) -> Converted {
        let mut ranked = Vec::from_iter(self.models.iter().enumerate());
        ranked.sort_by_key(|(_, model)| model.place);
        let models = ranked.iter().map(|(_, model)| ModelSpec {
            kind: model.kind.clone(),
            params: model.params.clone(),
            plan: Plan { rounds: model.rounds, units: model.units, fold: true },
        });
        let shown = TrainingSpec {
            models: models.collect(),
            ensemble: self.ensemble,
            metric: self.metric.clone(),
            ..self.common.template()
        };
        let metric = self.metric.as_deref().unwrap_or(dml_compute::metrics::primary(shown.problem.task));
        let original = variants(&shown, metric).find(|spec| spec.id() == self.common.id);
        let mut spec = original.unwrap_or(shown);
        spec.problem.dataset = dataset;

        let training =
            Training { spec: spec.clone(), priority: self.common.priority, stops: self.common.stops() };
        let mut converted = Converted::new(Body::Training(training), owner);
        let splits = spec.splits();
        let last = splits.len() - 1;
        for (index, (rank, model)) in ranked.into_iter().enumerate() {
            converted.model_ids.push((model.id, spec.model_id(converted.id, index)));
            let is_ensemble = spec.ensemble_index() == Some(index);
            let outcome = match (model.digest.filter(|_| model.state == State::Succeeded), &model.error) {
                (Some(digest), _) => Ok(digest),
                (None, Some(error)) => Err(error.clone()),
                (None, None) => continue,
            };
            if outcome.is_ok() {
                // The winner's metrics are corrected for its selection, so the ranking does not follow from them.
                let mut report = model.metrics.clone().unwrap_or_default();
                report.insert("rank".into(), json!(rank));
                if is_ensemble {
                    report.extend([("weights".into(), json!([])), ("bagged".into(), json!(true))]);
                }
                let report = converted.add_blob(json!(report).to_string());
                let role = if is_ensemble { "select".into() } else { format!("evaluate/{index}") };
                let work = Work::Evaluate { problem: spec.problem.clone(), models: Vec::new() };
                converted.add_job(role, work, spec.evaluate, Ok(report));
            }
            let work = spec.fit(splits[last], converted.add_blob(NO_PROFILE), &model.kind, &model.params);
            converted.add_job(format!("fit/{index}/{last}"), work, spec.models[index].plan, outcome);
        }
        converted
    }
}

impl SavedStudy {
    /// Returns the records of the study on the restored `dataset`, which are private if there is an `owner`.
    pub(super) fn convert(&self, dataset: Digest, owner: Option<&str>) -> Converted {
        let template = self.common.template();
        let plans = self.search_plans();
        let shown = StudySpec {
            training: TrainingSpec { metric: Some(self.metric.clone()), ..template.clone() },
            spaces: (0..).zip(&self.models).map(|(index, space)| self.space(index, space)).collect(),
            strategy: self.strategy,
            trials: self.trials,
            reduction: self.reduction.unwrap_or(4),
            metric: self.metric.clone(),
            keep: self.keep,
            search: plans[0],
        };
        let original = variants(&template, &self.metric).find_map(|training| {
            let spec =
                |search: &Plan| StudySpec { training: training.clone(), search: *search, ..shown.clone() };
            plans.iter().map(spec).find(|spec| spec.id() == self.common.id)
        });
        let mut spec = original.unwrap_or(shown);
        spec.training.problem.dataset = dataset;

        let study = Study { spec: spec.clone(), priority: self.common.priority, stops: self.common.stops() };
        let mut converted = Converted::new(Body::Study(study), owner);
        let outcome = match (self.common.state == State::Succeeded, &self.error) {
            (true, _) => Ok(converted.add_blob(self.history().to_bytes())),
            (false, Some(error)) => Err(error.clone()),
            (false, None) => return converted,
        };
        let plan = spec.search;
        converted.add_job("search".into(), Work::Search { study: spec, prepared: Vec::new() }, plan, outcome);
        converted
    }

    /// Returns the plans that releases 0.1.0 and 0.2.0 may have given the search.
    fn search_plans(&self) -> Vec<Plan> {
        let trials = self.trials.max(1);
        let plan = |rounds, units| Plan { rounds, units, fold: true };
        match self.strategy {
            Strategy::Tpe => {
                let batch = self.batch.unwrap_or(1).max(1);
                vec![plan(trials.div_ceil(batch), batch)]
            }
            Strategy::Halving => {
                (1..=trials.ilog2() + 1).map(|rungs| plan(rungs, trials.min(1000))).collect()
            }
            Strategy::Grid | Strategy::Random | Strategy::LatinHypercube => {
                let per_unit = |most: u32| trials.div_ceil(128).min(most).max(trials.div_ceil(1000));
                [1, 8].map(|most| plan(1, trials.div_ceil(per_unit(most)))).into()
            }
        }
    }

    /// Returns a search space. Only the trials tell whether a range is of integers.
    fn space(&self, index: u32, saved: &NewSpace) -> Space {
        let trial = self.leaders.iter().find(|trial| trial.space == index);
        let dimension = |name: &String, domain: &SearchDomain| {
            let is_integer = matches!(trial.and_then(|trial| trial.params.0.get(name)), Some(Value::Int(_)));
            match *domain {
                SearchDomain::Values(ref values) => Dimension::Values(values.clone()),
                SearchDomain::Range(Range { low, high, log }) => match (is_integer, log) {
                    (false, false) => Dimension::Uniform(low, high),
                    (false, true) => Dimension::Log(low, high),
                    (true, false) => Dimension::Int(low as i64, high as i64),
                    (true, true) => Dimension::LogInt(low as i64, high as i64),
                },
            }
        };
        let dimensions = saved.space.iter().map(|(name, domain)| (name.clone(), dimension(name, domain)));
        Space { kind: saved.kind.clone(), fixed: saved.params.clone(), dimensions: dimensions.collect() }
    }

    /// Returns the saved trials as they were stored, with the recipe among their hyperparameters.
    fn history(&self) -> History {
        let mut trials = self.leaders.clone();
        for trial in &mut trials {
            if let Some(space) = self.models.get(trial.space as usize) {
                trial.params.0.extend(space.params.0.clone());
            }
        }
        trials.sort_by_key(|trial| trial.number);
        History { trials, states: BTreeMap::new() }
    }
}

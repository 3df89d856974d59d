//! Runs all jobs of a training on this machine.

use std::{collections::BTreeMap, io::Read, sync::Arc};

use dml_core::{Digest, ErrorCode, Job, Training, TrainingSpec, training::reconcile};

use super::{
    PlanError, TrainingRequest,
    leaderboard::{Leaderboard, StoredReport},
    notes::{dataset_notes, group_note, race_note, result_notes, warnings_first},
};
use crate::{
    Engine, Inputs, MemoryInputs, Model, WorkError,
    engine::Survey,
    metrics::Report,
    table::{Note, ReadOptions, TableReader},
};

/// Reads a table in any supported format into memory, trains the requested models, and returns the best one.
///
/// `table` takes the place of the request's `dataset`. The name, the priority and the requirements have no effect.
pub fn train(
    engine: &Engine,
    request: &TrainingRequest,
    table: impl Read,
) -> Result<LocalTraining, PlanError> {
    let mut options = ReadOptions::default();
    options.set("target", &request.target)?;
    let mut chunks = Vec::new();
    let summary = TableReader::new(options).read(table, &mut chunks)?;
    let mut inputs = MemoryInputs::default();
    let dataset = inputs.put_table(&chunks, summary.columns);
    drop(chunks);
    let mut request = request.clone();
    request.options.default_formats = summary.formats;
    let mut training = LocalTraining::run(engine, request.plan(engine, &dataset)?, &mut inputs)?;
    training.notes = warnings_first(summary.notes.into_iter().chain(training.notes));
    Ok(training)
}

/// A training that has finished on this machine.
#[derive(Debug)]
#[non_exhaustive]
pub struct LocalTraining {
    /// The training's ID. A cluster gives it the same one, unless it has to shard a model for lack of memory.
    pub id: Digest,
    /// The best model. For a request with `ensemble`, it is the best member.
    pub model: Model,
    /// The model's metrics on held-out rows.
    pub metrics: Report,
    /// Notes on the table and on the results, with warnings first: for example, that a feature leaks the target.
    pub notes: Vec<Note>,
}

impl LocalTraining {
    /// Runs a [planned](TrainingRequest::plan) training. `inputs` must hold its dataset, and receives the job results.
    ///
    /// As on a cluster, a model that cannot be fitted drops out. The training fails only if all of them do.
    pub fn run(engine: &Engine, spec: TrainingSpec, inputs: &mut MemoryInputs) -> Result<Self, PlanError> {
        let id = spec.id();
        let jobs = run_jobs(engine, &spec, inputs)?;
        let training = Training { spec, priority: 0, stops: 0 };
        let mut statuses = Vec::new();
        let mut reports = Vec::new();
        for index in 0..training.spec.models.len() {
            let status = training.model_status(id, index, |job| jobs.get(job));
            let report = status.report.map(|digest| StoredReport::parse(&inputs.blob(digest)?));
            reports.push(report.transpose()?.map(Arc::new));
            statuses.push(status);
        }
        let leaderboard = Leaderboard::new(&training.spec, statuses, reports);
        let best = leaderboard.best().and_then(|index| Some((index, leaderboard.statuses[index].model?)));
        let Some((index, digest)) = best else {
            let error = leaderboard.statuses.iter().find_map(|status| status.error.as_deref());
            let message = format!("every model failed: {}", error.unwrap_or_default());
            return Err(PlanError::new(ErrorCode::NoModelYet, message));
        };
        let metrics = leaderboard.report(index).cloned().unwrap_or_default();
        let survey = training.spec.survey_id(id).and_then(|survey| jobs.get(&survey)?.result());
        let mut notes = collect_notes(&training.spec, &leaderboard, survey, inputs)?;
        if let Some(shortlist) = training.spec.shortlist_id(id).and_then(|job| jobs.get(&job)?.result()) {
            notes.extend(race_note(&training.spec, &inputs.blob(shortlist)?)?);
        }
        Ok(Self { id, model: Model::from_bytes(&inputs.blob(digest)?)?, metrics, notes })
    }
}

/// Returns the notes that a cluster shows, and a warning for each model that failed.
fn collect_notes(
    spec: &TrainingSpec,
    leaderboard: &Leaderboard,
    survey: Option<Digest>,
    inputs: &MemoryInputs,
) -> Result<Vec<Note>, PlanError> {
    let mut notes = result_notes(spec, leaderboard);
    if let Some(survey) = survey {
        let survey = Survey::from_bytes(&inputs.blob(survey)?).map_err(PlanError::internal)?;
        notes.extend(survey.notes());
        notes.extend(group_note(spec, survey.groups()));
    }
    notes.extend(dataset_notes(&*inputs.dataset(spec.problem.dataset)?, spec, spec.recipe().as_ref()));
    for (model, status) in spec.models.iter().zip(&leaderboard.statuses) {
        if let Some(error) = &status.error {
            notes.push(Note::warning("model-failed", format!("{} failed: {error}", model.kind)));
        }
    }
    Ok(warnings_first(notes))
}

/// Runs each job once its inputs exist, and returns the jobs by ID.
fn run_jobs(
    engine: &Engine,
    spec: &TrainingSpec,
    inputs: &mut MemoryInputs,
) -> Result<BTreeMap<Digest, Job>, WorkError> {
    let id = spec.id();
    let mut jobs = BTreeMap::new();
    loop {
        let ready = reconcile(spec, id, |job| jobs.get(job));
        if ready.is_empty() {
            return Ok(jobs);
        }
        for mut job in ready.into_iter().map(Job::new) {
            match engine.run(&job.spec, inputs) {
                Ok(result) => {
                    job.progress.round = job.spec.plan.rounds;
                    job.progress.state = Some(inputs.put(result));
                }
                Err(error @ (WorkError::Unavailable(_) | WorkError::Cancelled)) => return Err(error),
                Err(error) => job.failure = Some(error.to_string()),
            }
            jobs.insert(job.spec.id(), job);
        }
    }
}

//! The search job of a study whose table fits no worker.
//!
//! Its work units are row shards, and its trials run one after another. Most rounds are those of an ordinary sharded fit.
//! In a round between two fits the units are idle, and the reduce step scores a trial and starts the next fit. The trials
//! are suggested from the same scores as in the study's own plan, so the result is bit-identical to that of an unsharded search.

use dml_core::{JobSpec, Params, Plan, Strategy, StudySpec, Value};
use serde::{Deserialize, Serialize};

use super::{ABANDONED, FitOutcome, StudyRunner, assigned_trials, isolate_failure};
use crate::{
    engine::{Engine, Inputs, RoundOutcome, decode_history, portfolio::BOOSTING, shape},
    error::WorkError,
    learner::Shape,
    search::{History, Suggestion},
};

/// The state of an unfinished [sharded search](JobSpec::is_sharded_search).
#[derive(Debug, Default, Serialize, Deserialize)]
#[doc(hidden)]
pub struct ShardedSearch {
    /// The round and the unit of the study's own plan that contain the current trial, and its position in that unit.
    round: u32,
    unit: u32,
    position: usize,
    /// The serialized [`History`] of the earlier rounds.
    history: Option<Vec<u8>>,
    /// A serialized [`History`] for each finished trial of this round.
    batch: Vec<Vec<u8>>,
    /// The finished fits of the current trial, by split.
    fitted: Vec<FitOutcome>,
    running: Option<RunningFit>,
}

#[derive(Debug, Serialize, Deserialize)]
struct RunningFit {
    /// The [`JobSpec`] as JSON, because hyperparameters need a self-describing format.
    job: String,
    round: u32,
    state: Option<Vec<u8>>,
}

/// The fit that a sharded search is running.
#[derive(Debug)]
#[doc(hidden)]
#[non_exhaustive]
pub struct TrialFit<'a> {
    /// The fit as a job of its own, which has no record.
    pub job: JobSpec,
    /// The current round of that job.
    pub round: u32,
    /// The state at the start of that round.
    pub state: Option<&'a [u8]>,
}

/// A shard's partial result for the running fit, or the error that fails the trial.
type SearchPartial<'a> = Result<&'a [u8], &'a str>;

impl ShardedSearch {
    /// Decodes the output of the previous round, which is `None` in the first.
    pub fn from_state(state: Option<&[u8]>) -> Result<Self, WorkError> {
        state.map_or_else(|| Ok(Self::default()), |bytes| postcard::from_bytes(bytes).map_err(corrupt))
    }

    /// Returns the finished trials.
    pub fn trials(&self) -> Result<History, WorkError> {
        let mut trials = decode_history(self.history.as_deref())?;
        for trial in &self.batch {
            trials.add(History::from_bytes(trial)?);
        }
        Ok(trials)
    }

    /// Returns the completed fraction of the search, in thousandths.
    pub fn permille(&self, study: &StudySpec) -> u32 {
        let rounds = f64::from(self.round) + f64::from(self.unit) / f64::from(study.search.units);
        (1000.0 * rounds / f64::from(study.search.rounds)) as u32
    }

    /// Returns the running fit, or `None` between two fits.
    pub fn running_fit(&self) -> Result<Option<TrialFit<'_>>, WorkError> {
        let Some(RunningFit { job, round, state }) = &self.running else { return Ok(None) };
        let job = serde_json::from_str(job).map_err(corrupt)?;
        Ok(Some(TrialFit { job, round: *round, state: state.as_deref() }))
    }

    /// Converts a partial result of the running fit to one of the search.
    pub fn partial(of_fit: &[u8]) -> Vec<u8> {
        encode(&SearchPartial::Ok(of_fit))
    }

    /// Returns the state of the search once `round` of the running fit has this outcome.
    pub fn state_after(mut self, round: u32, outcome: RoundOutcome) -> Vec<u8> {
        if outcome.finished {
            return self.end_fit(Ok(outcome.state));
        }
        if let Some(running) = &mut self.running {
            running.round = round + 1;
            running.state = Some(outcome.state);
        }
        encode(&self)
    }

    fn end_fit(mut self, outcome: FitOutcome) -> Vec<u8> {
        self.running = None;
        self.fitted.push(outcome);
        encode(&self)
    }

    /// Returns the substitute result of a shard that crashes every worker, which fails the current trial.
    pub(in crate::engine) fn abandon_unit() -> Vec<u8> {
        encode(&SearchPartial::Err(ABANDONED))
    }

    pub(in crate::engine) fn unit(
        &self,
        engine: &Engine,
        index: u32,
        inputs: &dyn Inputs,
    ) -> Result<Vec<u8>, WorkError> {
        let Some(fit) = self.running_fit()? else { return Ok(Self::partial(&[])) };
        Ok(match isolate_failure(|| engine.unit(&fit.job, fit.round, index, fit.state, inputs))? {
            Ok(partial) => Self::partial(&partial),
            Err(why) => encode(&SearchPartial::Err(&why)),
        })
    }

    pub(in crate::engine) fn reduce(
        self,
        runner: &StudyRunner,
        partials: &[&[u8]],
    ) -> Result<RoundOutcome, WorkError> {
        let Some(TrialFit { job, round, state }) = self.running_fit()? else {
            return self.advance(runner, partials.len() as u32);
        };
        let partials = partials.iter().map(|bytes| postcard::from_bytes(bytes).map_err(corrupt));
        let partials: Vec<SearchPartial> = partials.collect::<Result<_, _>>()?;
        let outcome = match partials.into_iter().collect::<Result<Vec<_>, _>>() {
            Ok(partials) => {
                isolate_failure(|| runner.engine.reduce(&job, round, state, &partials, runner.inputs))?
            }
            Err(why) => Err(why.into()),
        };
        let state = match outcome {
            Ok(outcome) => self.state_after(round, outcome),
            Err(why) => self.end_fit(Err(why)),
        };
        Ok(RoundOutcome { state, finished: false })
    }

    /// Finishes at most one trial, and starts the next fit if it is sharded. Any other trial is fitted here as a whole.
    fn advance(mut self, runner: &StudyRunner, shards: u32) -> Result<RoundOutcome, WorkError> {
        let study = runner.study;
        let shape = shape(runner.dataset, &study.training.problem);
        let mut history = decode_history(self.history.as_deref())?;
        let mut has_finished_trial = false;
        loop {
            if self.unit >= study.search.units {
                let batch = Vec::from_iter(self.batch.iter().map(Vec::as_slice));
                let outcome = super::reduce(study, &study.search, self.round, history, &batch)?;
                if outcome.finished {
                    return Ok(outcome);
                }
                history = History::from_bytes(&outcome.state)?;
                self = Self { round: self.round + 1, history: Some(outcome.state), ..Self::default() };
            }
            let assigned = assigned_trials(study, &study.search, self.round, self.unit, &history);
            let Some((suggestion, previous)) = assigned.into_iter().nth(self.position) else {
                self.unit += 1;
                self.position = 0;
                continue;
            };
            let is_resumable = previous.is_none() || history.states.contains_key(&suggestion.number);
            if is_resumable && let Some(job) = self.next_fit(runner, &shape, &suggestion, shards) {
                let job = serde_json::to_string(&job).expect("specs have string keys");
                self.running = Some(RunningFit { job, round: 0, state: None });
                break;
            }
            if has_finished_trial {
                break;
            }
            let fitted = std::mem::take(&mut self.fitted);
            self.batch
                .push(runner.trial(self.round, &shape, suggestion, previous, &history, &fitted)?.to_bytes());
            self.position += 1;
            has_finished_trial = true;
        }
        Ok(RoundOutcome { state: encode(&self), finished: false })
    }

    /// Returns the current trial's fit on its next split, or `None` if the trial has all its models, has failed or cannot
    /// be sharded.
    fn next_fit(
        &self,
        runner: &StudyRunner,
        shape: &Shape,
        trial: &Suggestion,
        shards: u32,
    ) -> Option<JobSpec> {
        if self.fitted.iter().any(Result::is_err) {
            return None;
        }
        let study = runner.study;
        let split = *study.training.validation_splits().get(self.fitted.len())?;
        let prepared = *runner.prepared.get(self.fitted.len())?;
        let kind = &study.spaces[trial.space as usize].kind;
        let (mut params, whole, until) = runner.schedule(self.round, shape, kind, &trial.params).ok()?;
        let plan = runner.engine.plan_sharded_trial(study, kind, &params, shape, shards)?;
        // A rung of successive halving fits again from the start, up to the iteration at which its last round ends.
        let iterations = params.int("n_estimators") * i64::from(until) / i64::from(whole.rounds);
        params.0.insert("n_estimators".into(), Value::Int(iterations));
        let work = study.training.fit(split, prepared, kind, &params);
        Some(JobSpec { parent: None, role: "trial".into(), work, plan })
    }
}

impl Engine {
    /// Returns the plan of a trial's fits in a search with this many shards, or `None` if the trial cannot be sharded.
    pub(in crate::engine) fn plan_sharded_trial(
        &self,
        study: &StudySpec,
        kind: &str,
        params: &Params,
        shape: &Shape,
        shards: u32,
    ) -> Option<Plan> {
        // Halving ranks a trial by whether it has stopped early, which the model of a shortened fit does not tell.
        if kind != BOOSTING || study.strategy == Strategy::Halving && params.bool("early_stopping") {
            return None;
        }
        let mut params = params.clone();
        params.0.insert("shards".into(), Value::Int(shards.into()));
        self.plan_fit(kind, &params, shape).ok().filter(|plan| plan.units == shards)
    }
}

fn encode(value: &impl Serialize) -> Vec<u8> {
    postcard::to_allocvec(value).expect("serializing to a Vec cannot fail")
}

fn corrupt(error: impl std::fmt::Display) -> WorkError {
    WorkError::Corrupt { what: "a round of a sharded study", why: error.to_string() }
}

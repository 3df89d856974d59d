//! Execution of a study. A work unit fits and evaluates whole trials, the reduce step merges their results,
//! and the finished study yields a training of the best trials.
//!
//! Trial error messages are stored in the study's [`History`], so changing one changes the job's result.

use std::panic::{AssertUnwindSafe, catch_unwind};

use dml_core::{
    Dataset, Digest, JobSpec, ModelSpec, Params, Plan, Split, Strategy, StudySpec, TrainingSpec, Validation,
    recipe::RESERVED_FRACTION,
};

use super::{
    Engine, Inputs, RoundOutcome, decode_history, evaluation::evaluate::Evaluator, fit::finish_model, shape,
};
use crate::{
    error::WorkError,
    learner::{Reduced, Shape},
    model::Model,
    registry::AlgorithmError,
    search::{self, History, Suggestion, Trial},
};

/// The error of a trial that crashes every worker.
const ABANDONED: &str = "no worker lived to finish it: it may need more memory than a worker has";

/// Runs the work units of a study.
pub(super) struct StudyRunner<'a> {
    pub(super) engine: &'a Engine,
    pub(super) study: &'a StudySpec,
    /// Digests of the profiles, one per validation split.
    pub(super) prepared: &'a [Digest],
    pub(super) dataset: &'a Dataset,
    pub(super) inputs: &'a dyn Inputs,
}

/// A complete or partial fit.
struct FitProgress {
    model: Model,
    /// The state to resume from, or `None` if the fit has finished.
    state: Option<Vec<u8>>,
}

impl StudyRunner<'_> {
    /// Runs the trials of one unit and returns them as a [`History`].
    pub(super) fn unit(
        &self,
        plan: &Plan,
        round: u32,
        index: u32,
        mut history: History,
    ) -> Result<History, WorkError> {
        let shape = shape(self.dataset, &self.study.training.problem);
        // A scheduler that does not know of the window passes only the earlier rounds. That costs time, but changes no result.
        let inputs = self.study.window().map_or(0, |window| (index + 1).saturating_sub(window));
        for earlier in 0..inputs {
            let number = round.saturating_mul(plan.units).saturating_add(earlier);
            if history.trials.binary_search_by_key(&number, |trial| trial.number).is_err()
                && let Some(suggestion) = search::suggest(self.study, &history.trials, number, 1).pop()
            {
                history.add(self.trial(round, &shape, suggestion, None, &history)?);
            }
        }

        let mut done = History::default();
        for (suggestion, previous) in assigned_trials(self.study, plan, round, index, &history) {
            done.add(self.trial(round, &shape, suggestion, previous, &history)?);
        }
        Ok(done)
    }

    /// Runs one trial, and returns it with the states to resume it from. A failure is recorded in the trial.
    fn trial(
        &self,
        round: u32,
        shape: &Shape,
        suggestion: Suggestion,
        previous: Option<&Trial>,
        history: &History,
    ) -> Result<History, WorkError> {
        let mut trial = Trial::pending(self.study, suggestion);
        let states = history.states.get(&trial.number);
        let mut done = History::default();
        if let Some(previous) = previous.filter(|_| states.is_none()) {
            // The trial's fits finished early, so its earlier result is final.
            done.trials.push(Trial { rounds: previous.of_rounds, ..previous.clone() });
            return Ok(done);
        }
        let from = previous.map_or(0, |previous| previous.rounds);
        match isolate_failure(|| self.fit_and_evaluate(round, shape, &mut trial, from, states))? {
            Ok(states) => done.states.extend((!states.is_empty()).then_some((trial.number, states))),
            Err(why) => {
                trial.error = Some(why);
                trial.score = None;
                trial.metrics = Default::default();
            }
        }
        done.trials.push(trial);
        Ok(done)
    }

    /// Returns a trial's complete hyperparameters, the plan of its fits, and the number of their rounds that have run by
    /// the end of the search's `round`.
    fn schedule(
        &self,
        round: u32,
        shape: &Shape,
        kind: &str,
        given: &Params,
    ) -> Result<(Params, Plan, u32), AlgorithmError> {
        let engine = self.engine;
        let params = engine.registry.complete(kind, self.study.training.problem.task, given, shape)?;
        let plan = engine.plan_fit(kind, &params, shape)?;
        let until = match self.study.strategy {
            Strategy::Halving => search::fit_budget(self.study, round, plan.rounds),
            Strategy::Grid | Strategy::Random | Strategy::LatinHypercube | Strategy::Tpe => plan.rounds,
        };
        Ok((params, plan, until))
    }

    fn fit_and_evaluate(
        &self,
        round: u32,
        shape: &Shape,
        trial: &mut Trial,
        from: u32,
        states: Option<&Vec<Vec<u8>>>,
    ) -> Result<Vec<Vec<u8>>, WorkError> {
        let engine = self.engine;
        let training = &self.study.training;
        let schedule = self.schedule(round, shape, &trial.kind, &trial.params);
        let (params, plan, until) = schedule.map_err(|error| WorkError::Input(error.to_string()))?;
        trial.rounds = until;
        trial.of_rounds = plan.rounds;
        let mut models = Vec::new();
        let mut resume_states = Vec::new();
        for (split_index, split) in training.validation_splits().into_iter().enumerate() {
            let state = states.and_then(|states| states.get(split_index));
            let fitted =
                self.fit((split_index, split), &trial.kind, &params, plan, from..until, state.cloned())?;
            models.push((fitted.model, split));
            resume_states.extend(fitted.state);
        }
        if resume_states.len() < models.len() {
            // A trial can be resumed only if the fits of all its splits can.
            resume_states.clear();
            trial.rounds = plan.rounds;
        }
        let report =
            Evaluator::from_models(&engine.registry, self.dataset, &training.problem, models, self.inputs)
                .report()?;
        trial.score = report.get(&self.study.metric);
        trial.metrics = report.values;
        match trial.score {
            Some(_) => Ok(resume_states),
            None => {
                let why = format!("{} is not defined for the rows that are held back", self.study.metric);
                Err(WorkError::Input(why))
            }
        }
    }

    /// Starts or resumes a fit and runs the given rounds.
    fn fit(
        &self,
        (split_index, split): (usize, Split),
        kind: &str,
        params: &Params,
        plan: Plan,
        rounds: std::ops::Range<u32>,
        state: Option<Vec<u8>>,
    ) -> Result<FitProgress, WorkError> {
        let missing = || WorkError::Corrupt { what: "a study", why: "a preparation is missing".into() };
        let prepared = *self.prepared.get(split_index).ok_or_else(missing)?;
        let work = self.study.training.fit(split, prepared, kind, params);
        let job = JobSpec { parent: None, role: "trial".into(), work, plan };
        self.engine.with_fit(&job, self.inputs, |learner, fit, prepared| {
            let mut state = learner.state(fit, state.as_deref())?;
            for round in rounds {
                fit.check_interrupt()?;
                let units = (0..plan.units)
                    .map(|index| learner.unit(fit, round, index, &state).map(Vec::into_boxed_slice));
                let units = units.collect::<Result<Vec<_>, _>>()?;
                let units: Vec<&[u8]> = units.iter().map(|unit| &unit[..]).collect();
                match learner.fold(fit, round, state, &units)? {
                    Reduced::Next(next) => state = next,
                    Reduced::Done(model_bytes) => {
                        return Ok(FitProgress {
                            model: finish_model(fit, learner, prepared, model_bytes),
                            state: None,
                        });
                    }
                }
            }
            let bytes = learner.state_bytes(&state)?;
            let no_model = || WorkError::Input(format!("{kind} has no model before its last round"));
            let partial_model = learner.so_far(fit, state)?.ok_or_else(no_model)?;
            Ok(FitProgress { model: finish_model(fit, learner, prepared, partial_model), state: Some(bytes) })
        })
    }
}

/// Runs a step of a trial, and turns a failure or a panic into the trial's error message. Only `Unavailable` and
/// `Cancelled` remain errors, because they do not depend on the trial.
fn isolate_failure<T>(step: impl FnOnce() -> Result<T, WorkError>) -> Result<Result<T, String>, WorkError> {
    match catch_unwind(AssertUnwindSafe(step)) {
        Ok(Err(error @ (WorkError::Unavailable(_) | WorkError::Cancelled))) => Err(error),
        Ok(result) => Ok(result.map_err(|error| error.to_string())),
        Err(_) => Ok(Err("the learner panicked".into())),
    }
}

/// Returns the trials assigned to a unit, each with its earlier result if it is being resumed.
fn assigned_trials<'h>(
    study: &StudySpec,
    plan: &Plan,
    round: u32,
    index: u32,
    history: &'h History,
) -> Vec<(Suggestion, Option<&'h Trial>)> {
    let first = round.saturating_mul(plan.units);
    match study.strategy {
        Strategy::Tpe => {
            let suggestions = search::suggest(study, &history.trials, first.saturating_add(index), 1);
            return suggestions.into_iter().map(|suggestion| (suggestion, None)).collect();
        }
        // Trials are independent, so they are divided evenly among all units.
        Strategy::Grid | Strategy::Random | Strategy::LatinHypercube => {
            let all = Plan { units: plan.rounds.saturating_mul(plan.units), ..*plan };
            let share = all.unit_range(first.saturating_add(index), study.trials as usize);
            let count = share.len() as u32;
            let suggestions = search::suggest(study, &[], share.start as u32, count);
            return suggestions.into_iter().map(|suggestion| (suggestion, None)).collect();
        }
        Strategy::Halving => {}
    }
    let numbers = search::rung_trials(study, round, history, |count| plan.unit_range(index, count));
    if round == 0 {
        let first = numbers.first().copied().unwrap_or(0);
        let new = search::suggest(study, &[], first, numbers.len() as u32);
        return new.into_iter().map(|suggestion| (suggestion, None)).collect();
    }
    let resume = |number| {
        let position = history.trials.binary_search_by_key(&number, |trial| trial.number).ok()?;
        let trial = &history.trials[position];
        let params = trial.params.clone();
        Some((Suggestion { number, space: trial.space, params }, Some(trial)))
    };
    numbers.into_iter().filter_map(resume).collect()
}

/// Returns the substitute result of a unit that crashes every worker: all its trials, marked as failed.
pub(super) fn abandon_unit(
    study: &StudySpec,
    plan: &Plan,
    round: u32,
    index: u32,
    history: &History,
) -> History {
    let trials = assigned_trials(study, plan, round, index, history).into_iter();
    let failed =
        |(suggestion, _)| Trial { error: Some(ABANDONED.into()), ..Trial::pending(study, suggestion) };
    History { trials: trials.map(failed).collect(), ..History::default() }
}

/// Merges a round's trials into the history, and keeps the states of those promoted to the next rung.
pub(super) fn reduce(
    study: &StudySpec,
    plan: &Plan,
    round: u32,
    mut history: History,
    partials: &[&[u8]],
) -> Result<RoundOutcome, WorkError> {
    let finished = round + 1 >= plan.rounds;
    history.states.clear();
    for partial in partials {
        history.add(History::from_bytes(partial)?);
    }
    let promoted = if study.strategy == Strategy::Halving && !finished {
        search::rung_trials(study, round + 1, &history, |count| 0..count)
    } else {
        Vec::new()
    };
    history.states.retain(|number, _| promoted.binary_search(number).is_ok());
    Ok(RoundOutcome { state: history.to_bytes(), finished })
}

impl Engine {
    /// Returns the state from which a trial starts: that of its round, with the `partials` of the trials that it depends on.
    #[doc(hidden)]
    pub fn trial_state(state: Option<&[u8]>, partials: &[impl AsRef<[u8]>]) -> Result<Vec<u8>, WorkError> {
        let mut history = decode_history(state)?;
        for partial in partials {
            history.add(History::from_bytes(partial.as_ref())?);
        }
        Ok(history.to_bytes())
    }

    /// Returns the training of a finished study's best trials, or `None` if all trials failed.
    pub fn best_training(
        &self,
        study: &StudySpec,
        dataset: &Dataset,
        trials: &History,
    ) -> Option<TrainingSpec> {
        let shape = shape(dataset, &study.training.problem);
        let task = study.training.problem.task;
        let ranked = trials.ranked(&study.metric).into_iter().filter(|trial| trial.score.is_some());
        let mut models = ranked.filter_map(|trial| {
            let params = self.registry.complete(&trial.kind, task, &trial.params, &shape).ok()?;
            let plan = self.plan_fit(&trial.kind, &params, &shape).ok()?;
            Some(ModelSpec { kind: trial.kind.clone(), params, plan })
        });
        // Two search spaces may produce the same hyperparameters, so skip duplicates.
        let mut best_models: Vec<ModelSpec> = Vec::new();
        while best_models.len() < study.keep as usize
            && let Some(model) = models.next()
        {
            if !best_models.contains(&model) {
                best_models.push(model);
            }
        }
        let mut training = TrainingSpec { models: best_models, ..study.training.clone() };
        let mut recipe = study.recipe();
        if recipe.is_nested {
            // This holdout consists of the rows that the trials have left out.
            training.validation = Validation::Holdout(RESERVED_FRACTION);
            recipe.is_nested = false;
            training.models.iter_mut().for_each(|model| model.params = recipe.apply(&model.params));
        }
        if training.models.is_empty() {
            return None;
        }
        training.evaluate = self.plan_evaluate_models(dataset, &training);
        Some(training)
    }
}

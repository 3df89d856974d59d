//! The transitions of a run: attempts begin and end, and steps become ready, are skipped or fan out.

use alloc::{
    collections::BTreeMap,
    format,
    string::{String, ToString},
    vec,
    vec::Vec,
};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{
    MAX_NESTING,
    definition::{Definition, FanOut, StepDefinition},
    expression::Type,
    fields_bytes,
    message::AttemptId,
    nesting,
    run::{Attempt, AttemptLog, ItemRun, Run, RunState, StepRun, StepState},
    value_bytes,
};
use crate::note::Note;

/// The maximum number of items that a step fans out over.
pub const MAX_ITEMS: usize = 1000;

/// The maximum size of an attempt's outputs as JSON.
pub const MAX_OUTPUT_BYTES: usize = 32 << 10;

/// The maximum size of an attempt's error.
pub const MAX_ERROR_BYTES: usize = 2048;

/// The estimated memory from which a run accepts no further items, outputs or inline logs.
const MAX_RUN_BYTES: u64 = 8 << 20;

/// The number of attempts that an item remembers.
const KEPT_ATTEMPTS: usize = 10;

/// The number of lost workers after which an item fails, because it may be what kills them.
const MAX_LOSSES: u32 = 5;

const MAX_RETRY_DELAY_MS: u64 = 3_600_000;

/// The way in which an attempt ended.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum AttemptEnd {
    /// It produced these outputs.
    Succeeded(BTreeMap<String, Value>),
    /// It failed, and a retry may succeed.
    Failed(String),
    /// It failed, and a retry would fail too.
    FailedPermanently(String),
    /// Its worker stopped responding.
    Lost,
    /// Its worker was shut down.
    Released,
}

impl AttemptEnd {
    pub(crate) fn is_within_limits(&self) -> bool {
        match self {
            Self::Succeeded(outputs) => {
                outputs.values().all(|value| nesting(value) <= MAX_NESTING)
                    && serde_json::to_vec(outputs).is_ok_and(|json| json.len() <= MAX_OUTPUT_BYTES)
            }
            Self::Failed(error) | Self::FailedPermanently(error) => error.len() <= MAX_ERROR_BYTES,
            Self::Lost | Self::Released => true,
        }
    }
}

fn too_large() -> String {
    format!("the run's items and outputs exceed {} MiB: pass large results as datasets", MAX_RUN_BYTES >> 20)
}

impl Run {
    /// Returns the item of an attempt, unless a retry of the run has discarded it.
    pub(super) fn item(&self, id: &AttemptId) -> Option<&ItemRun> {
        let step = self.steps.get(id.step as usize).filter(|step| step.generation == id.generation)?;
        step.items.get(id.item as usize)
    }

    fn item_mut(&mut self, id: &AttemptId) -> Option<&mut ItemRun> {
        let step = self.steps.get_mut(id.step as usize).filter(|step| step.generation == id.generation)?;
        step.items.get_mut(id.item as usize)
    }

    /// Returns `true` if this is the next attempt at an item that needs one.
    pub(super) fn awaits(&self, id: &AttemptId) -> bool {
        let is_next = |item: &ItemRun| item.needs_attempt() && item.attempt_count() + 1 == id.attempt;
        self.state == RunState::Running && self.item(id).is_some_and(is_next)
    }

    /// Takes the run out of the queue.
    pub(crate) fn start(&mut self, definition: &Definition, now_ms: u64) {
        self.state = RunState::Running;
        self.started_ms.get_or_insert(now_ms);
        self.advance(definition, now_ms);
    }

    /// Records the start of an attempt. Returns `false` if it must not run, as when another worker was first.
    pub(crate) fn begin(
        &mut self,
        definition: &Definition,
        id: &AttemptId,
        worker: &str,
        now_ms: u64,
    ) -> bool {
        if !self.awaits(id) {
            return false;
        }
        let items = &self.steps[id.step as usize].items;
        let running = items.iter().filter(|item| item.state == StepState::Running).count() as u32;
        let has_room = definition.steps[id.step as usize].max_parallel.is_none_or(|limit| running < limit);
        let Some(item) = self.item_mut(id).filter(|_| has_room) else { return false };
        item.state = StepState::Running;
        item.notes = Vec::new();
        item.attempts.drain(..item.attempts.len().saturating_sub(KEPT_ATTEMPTS - 1));
        item.attempts.reserve_exact(1);
        let worker = worker.into();
        item.attempts.push(Attempt {
            number: id.attempt,
            worker,
            started_ms: now_ms,
            finished_ms: None,
            error: None,
            log: None,
        });
        true
    }

    /// Records the end of an attempt. The first end counts, and a later one can only supply the log.
    pub(crate) fn end(
        &mut self,
        definition: &Definition,
        id: &AttemptId,
        end: &AttemptEnd,
        log: Option<&AttemptLog>,
        notes: &[Note],
        now_ms: u64,
    ) {
        let room = MAX_RUN_BYTES.saturating_sub(self.bytes());
        let Some(item) = self.item_mut(id) else { return };
        let Some(attempt) = item.attempts.iter_mut().find(|attempt| attempt.number == id.attempt) else {
            return;
        };
        if attempt.log.is_none() && room > 0 {
            attempt.log = log.cloned();
        }
        if attempt.finished_ms.is_some() {
            return;
        }
        attempt.finished_ms = Some(now_ms);
        // Notes must not take the space that the outputs of a large fan-out need. The log has them too.
        if room > MAX_RUN_BYTES / 2 {
            item.notes = notes.into();
        }
        let step = &definition.steps[id.step as usize];
        let (state, error) = match end {
            AttemptEnd::Succeeded(outputs) if fields_bytes(outputs) > room => {
                (StepState::Failed, Some(too_large()))
            }
            AttemptEnd::Succeeded(outputs) => {
                item.outputs.clone_from(outputs);
                (StepState::Succeeded, None)
            }
            AttemptEnd::Failed(error) if item.failures < step.retries => {
                let delay_ms = step.retry_delay_ms.saturating_mul(1 << item.failures.min(32));
                item.not_before_ms = now_ms.saturating_add(delay_ms.min(MAX_RETRY_DELAY_MS));
                item.failures += 1;
                (StepState::Retrying, Some(error.clone()))
            }
            AttemptEnd::Failed(error) | AttemptEnd::FailedPermanently(error) => {
                (StepState::Failed, Some(error.clone()))
            }
            AttemptEnd::Lost | AttemptEnd::Released => {
                let is_lost = *end == AttemptEnd::Lost;
                item.losses += u32::from(is_lost);
                let event =
                    format!("{} {}", attempt.worker, if is_lost { "was lost" } else { "was shut down" });
                if step.at_most_once {
                    (
                        StepState::Failed,
                        Some(event + ", and the step may have taken effect, so it is not repeated"),
                    )
                } else if item.losses >= MAX_LOSSES {
                    (
                        StepState::Failed,
                        Some(format!("{event}, as were {} workers before it", MAX_LOSSES - 1)),
                    )
                } else {
                    (StepState::Queued, Some(event))
                }
            }
        };
        attempt.error = error;
        item.state = state;
        self.advance(definition, now_ms);
    }

    /// Ends the run without performing the actions on success or on failure.
    pub(crate) fn cancel(&mut self, now_ms: u64) {
        if self.state.is_final() {
            return;
        }
        for step in self.steps.iter_mut().filter(|step| !step.state.is_final()) {
            step.state = StepState::Cancelled;
            for item in step.items.iter_mut().filter(|item| !item.state.is_final()) {
                item.state = StepState::Cancelled;
                if let Some(attempt) = item.attempts.last_mut().filter(|last| last.finished_ms.is_none()) {
                    attempt.finished_ms = Some(now_ms);
                    attempt.error = Some("the run was cancelled".into());
                }
            }
        }
        self.finish(RunState::Cancelled, now_ms);
    }

    /// Queues the run again. Items that did not succeed get new attempts, and every step after them is decided anew.
    pub(crate) fn reopen(&mut self, definition: &Definition) {
        let mut is_reopened = vec![false; self.steps.len()];
        for (index, (step, state)) in definition.steps.iter().zip(&mut self.steps).enumerate() {
            let is_stale = step.needs.iter().any(|need| is_reopened[*need as usize]);
            let is_unfinished = !(matches!(state.state, StepState::Succeeded | StepState::Skipped)
                || step.allow_failure && state.state == StepState::Failed);
            is_reopened[index] = is_stale || is_unfinished;
            if is_stale || is_unfinished && state.items.is_empty() {
                // Its inputs may change, so it gets new idempotency keys.
                *state = StepRun { generation: state.generation + 1, ..StepRun::default() };
            } else if is_unfinished {
                state.state = StepState::Running;
                for item in state.items.iter_mut().filter(|item| item.state != StepState::Succeeded) {
                    item.state = StepState::Queued;
                    item.not_before_ms = 0;
                    item.failures = 0;
                    item.losses = 0;
                }
            }
        }
        self.state = RunState::Queued;
        self.finished_ms = None;
    }

    pub(crate) fn finish(&mut self, state: RunState, now_ms: u64) {
        self.state = state;
        self.finished_ms = Some(now_ms);
    }

    /// Decides every step that can be decided. One pass is enough, because steps are in topological order.
    fn advance(&mut self, definition: &Definition, now_ms: u64) {
        for (index, step) in definition.steps.iter().enumerate() {
            let is_ready = self.steps[index].state == StepState::Pending
                && step.needs.iter().all(|need| self.steps[*need as usize].state.is_final());
            if is_ready {
                let decision = self.decide(definition, step);
                let state = &mut self.steps[index];
                match decision {
                    Ok(values) => {
                        let item = |value| ItemRun { value, state: StepState::Queued, ..ItemRun::default() };
                        state.items = values.into_iter().map(item).collect();
                        state.state = StepState::Running;
                    }
                    Err((outcome, reason)) => {
                        state.state = outcome;
                        state.reason = Some(reason[..reason.floor_char_boundary(MAX_ERROR_BYTES)].into());
                    }
                }
            }
            let state = &mut self.steps[index];
            if state.state == StepState::Running && state.items.iter().all(|item| item.state.is_final()) {
                let has_succeeded = state.items.iter().all(|item| item.state == StepState::Succeeded);
                state.state = if has_succeeded { StepState::Succeeded } else { StepState::Failed };
            }
        }
        if self.steps.iter().all(|step| step.state.is_final()) {
            self.finish(self.outcome(definition.steps.iter().enumerate()), now_ms);
        }
    }

    fn outcome<'a>(&self, mut steps: impl Iterator<Item = (usize, &'a StepDefinition)>) -> RunState {
        let has_failed =
            steps.any(|(index, step)| !step.allow_failure && self.steps[index].state == StepState::Failed);
        if has_failed { RunState::Failed } else { RunState::Succeeded }
    }

    /// Returns the items of a step that has become ready, or else its final state with the reason.
    fn decide(
        &self,
        definition: &Definition,
        step: &StepDefinition,
    ) -> Result<Vec<Value>, (StepState, String)> {
        if let Some(wanted) = step.on_outcome {
            let outcome = self
                .outcome(definition.steps.iter().enumerate().filter(|(_, step)| step.on_outcome.is_none()));
            if outcome != wanted {
                return Err((StepState::Skipped, format!("the run {}", outcome.name())));
            }
        }
        for need in step.needs.difference(&step.tolerates) {
            let state = self.steps[*need as usize].state;
            if state != StepState::Succeeded {
                let verb = if state == StepState::Failed { "failed" } else { "was skipped" };
                return Err((
                    StepState::Skipped,
                    format!("{} {verb}", definition.steps[*need as usize].name),
                ));
            }
        }
        let failed = |field: &str, error: String| (StepState::Failed, format!("{field}: {error}"));
        if let Some(when) = &step.when
            && !when
                .holds(&self.scope(definition, step))
                .map_err(|error| failed("when", error.to_string()))?
        {
            return Err((StepState::Skipped, "its condition is false".into()));
        }
        let list = match &step.for_each {
            None => return Ok(vec![Value::Null]),
            Some(FanOut::List(items)) => Value::from(items.clone()),
            Some(FanOut::Expression(list)) => list
                .evaluate(&self.scope(definition, step))
                .map_err(|error| failed("for_each", error.to_string()))?,
        };
        if self.bytes() + value_bytes(&list) > MAX_RUN_BYTES || nesting(&list) > MAX_NESTING {
            return Err(failed("for_each", too_large()));
        }
        let Value::Array(items) = list else {
            return Err(failed("for_each", format!("expected a list, found {}", Type::of(&list))));
        };
        if items.len() > MAX_ITEMS {
            return Err(failed(
                "for_each",
                format!("the list has {} items, and the limit is {MAX_ITEMS}", items.len()),
            ));
        }
        Ok(items)
    }
}

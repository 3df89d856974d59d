//! The states of the triggers on conditions. They follow from the deployment's log and the kept runs, and are not stored.
//!
//! The first run for a serving version, or after the condition was clear, does not wait for a trial. Later ones do, and
//! then back off exponentially. Unless the previous run failed, they also need newer rows, or for `trial` a quarter more
//! outcomes.

use std::collections::BTreeMap;

use dml_core::{
    Note, Scope,
    ledger::{Key, Namespace},
    workflow::{Cause, RunState},
};
use dml_net_protocol::{
    compile_once,
    format::utc_time,
    problem::Problem,
    view::{Alert, RunView, TriggerPhase, TriggerState},
    workflows::WorkflowQuery,
};
use dml_net_worker::streams::now_ms;

use super::{
    Workflows,
    conditions::{self, Condition, Evidence},
    query,
};
use crate::{
    Requester, Services,
    deployments::{
        health::Observation,
        status::{if_found, own_key},
    },
    pagination::parse_cursor,
};

const HOUR_MS: u64 = 3_600_000;
const DAY_MS: u64 = 24 * HOUR_MS;

/// The back-off after one failed run, its factor for each further one, and its limit. The same after other runs.
const AFTER_FAILURE: (u64, u64, u64) = (15_000, 4, 6 * HOUR_MS);
const AFTER_SUCCESS: (u64, u64, u64) = (HOUR_MS, 2, DAY_MS);

/// The number of a workflow's latest runs that its triggers consider.
const MAX_RUNS: usize = 100;

/// The number of workflows that are read at a time in the search for blocked triggers.
const PAGE_SIZE: usize = 1000;

/// The deployments that have been read, by name. One that does not exist is `None`.
type Observations = BTreeMap<String, Option<Observation>>;

#[compile_once]
impl Workflows<'_> {
    /// Evaluates a workflow's triggers on conditions.
    pub async fn trigger_states(&self, user: &Requester, name: &str) -> Result<Vec<TriggerState>, Problem> {
        let key = own_key(&self.0.ledger(user, Scope::Read)?, Namespace::Workflow, name)?;
        states(self.0, user, &key, false, false).await
    }

    /// Returns an alert for each trigger that cannot fire, among the workflows that the user may see.
    pub(crate) async fn blocked_triggers(&self, user: &Requester) -> Result<Vec<Alert>, Problem> {
        let ledger = self.0.ledger(user, Scope::Read)?;
        let owner: Option<String> = (!ledger.is_admin()).then(|| ledger.own().into());
        let mut alerts = Vec::new();
        let mut seen = Observations::new();
        let mut after = None;
        loop {
            let list = WorkflowQuery::Workflows {
                owner: owner.clone(),
                prefix: String::new(),
                after,
                limit: PAGE_SIZE,
            };
            let page = query::read(&ledger, list, true).await?;
            for (key, triggers) in &page.conditions {
                for (cause, deployment) in triggers.conditions() {
                    let deployment = key.sibling(Namespace::Deployment, deployment).relative_to(ledger.own());
                    let obstacle = match observe(self.0, user, &deployment, &mut seen).await? {
                        Some(found) => conditions::obstacle(self.0, user, found, cause, triggers).await?,
                        None => Some(no_deployment(&deployment)),
                    };
                    let name = key.relative_to(ledger.own());
                    alerts.extend(obstacle.map(|reason| {
                        let message = format!(
                            "the {} trigger of the workflow '{name}' cannot fire: {reason}",
                            cause.name()
                        );
                        Alert::warning("DmlTriggerBlocked", Some(&name), message)
                    }));
                }
            }
            after = parse_cursor(page.next_cursor.as_deref())?;
            if after.is_none() {
                return Ok(alerts);
            }
        }
    }
}

fn no_deployment(name: &str) -> String {
    format!("there is no deployment '{name}'")
}

async fn observe<'a>(
    services: &Services,
    user: &Requester,
    name: &str,
    seen: &'a mut Observations,
) -> Result<Option<&'a Observation>, Problem> {
    if !seen.contains_key(name) {
        seen.insert(name.into(), if_found(services.deployments().observe(user, name).await)?);
    }
    Ok(seen[name].as_ref())
}

/// Returns the state of each trigger on a condition, in the order in which they fire.
pub(super) async fn states(
    services: &Services,
    user: &Requester,
    key: &Key,
    stale: bool,
    is_brief: bool,
) -> Result<Vec<TriggerState>, Problem> {
    let ledger = services.ledger(user, Scope::Read)?;
    let inputs = WorkflowQuery::Inputs { workflow: key.clone(), version: None };
    let (workflow, response) = query::read_workflow(&ledger, key, inputs, stale).await?;
    let is_active = workflow.version.is_some() && !workflow.paused;
    let triggers = response.inputs.filter(|_| is_active).map(|inputs| inputs.triggers).unwrap_or_default();
    if triggers.conditions().next().is_none() {
        return Ok(Vec::new());
    }
    // The runs come first. A run that has ended has thus changed the deployment before that is read.
    let list =
        WorkflowQuery::Runs { workflow: Some(key.clone()), state: None, before: u64::MAX, limit: MAX_RUNS };
    let runs = query::read(&ledger, list, stale).await?.runs;
    let mut seen = Observations::new();
    let mut states = Vec::new();
    for (cause, deployment) in triggers.conditions() {
        let deployment = key.sibling(Namespace::Deployment, deployment).relative_to(ledger.own());
        let (phase, message, event) = match observe(services, user, &deployment, &mut seen).await? {
            None => (TriggerPhase::Blocked, no_deployment(&deployment), None),
            Some(found) => match conditions::obstacle(services, user, found, cause, &triggers).await? {
                Some(reason) => (TriggerPhase::Blocked, reason, None),
                None => {
                    match conditions::evaluate(services, user, found, (cause, &triggers), is_brief).await? {
                        Condition::Clear(message) => (TriggerPhase::Clear, message, None),
                        Condition::Uncertain(message) => (TriggerPhase::Watching, message, None),
                        Condition::Holds(message, evidence) => {
                            let situation = Situation::new(found, &runs);
                            let (phase, reason) = situation.phase(cause, &evidence);
                            (phase, format!("{message}; {reason}"), Some(evidence.event))
                        }
                    }
                }
            },
        };
        let last_run = runs.first().map(|run| run.summary.id.clone());
        states.push(TriggerState {
            trigger: cause.name().into(),
            deployment,
            phase,
            message,
            event,
            last_run,
        });
    }
    Ok(states)
}

/// Returns a warning if nothing is being done about a condition.
pub(super) fn warning(state: &TriggerState) -> Option<Note> {
    let TriggerState { trigger, message, .. } = state;
    if state.phase == TriggerPhase::Blocked {
        return Some(Note::warning("idle-trigger", format!("the {trigger} trigger cannot fire: {message}")));
    }
    let is_resting = state.phase == TriggerPhase::Resting && trigger != Cause::Trial.name();
    is_resting.then(|| {
        Note::warning(
            "resting-trigger",
            format!("the {trigger} trigger has fired, and still holds: {message}"),
        )
    })
}

/// The facts that decide when a condition that holds gets its next run.
struct Situation<'a> {
    /// The workflow's runs, newest first.
    runs: &'a [RunView],
    challenger: Option<String>,
    /// The time of the deployment's latest change.
    changed_ms: u64,
    now_ms: u64,
}

impl<'a> Situation<'a> {
    fn new(seen: &Observation, runs: &'a [RunView]) -> Self {
        let loading = seen.deployment.rollout.as_ref().map(|rollout| rollout.model.to_string());
        let challenger = seen.trial().map(|trial| trial.challenger).or(loading);
        Self { runs, challenger, changed_ms: seen.deployment.updated_ms, now_ms: now_ms() as u64 }
    }

    fn phase(&self, cause: Cause, evidence: &Evidence) -> (TriggerPhase, String) {
        let due = (TriggerPhase::Due, "a run is about to start".to_string());
        if let Some(open) = self.runs.iter().find(|run| !run.summary.state.is_final()) {
            return (
                TriggerPhase::Waiting,
                format!("the run {} is {}", open.summary.id, open.summary.state.name()),
            );
        }
        let is_own = |run: &&RunView| {
            run.summary.trigger == cause.name()
                && run.summary.state != RunState::Skipped
                && run.summary.created_ms >= evidence.since_ms
                && run.event["model"] == evidence.event["model"]
        };
        let own = Vec::from_iter(self.runs.iter().filter(is_own));
        let Some(last) = own.first() else { return due };
        let has_failed = last.summary.state == RunState::Failed;
        // A trial that is older than a failed run is not its result, and may be what it should replace.
        let is_retry = has_failed && self.changed_ms < last.summary.created_ms;
        if let Some(challenger) = self.challenger.as_ref().filter(|_| cause != Cause::Trial && !is_retry) {
            return (
                TriggerPhase::Waiting,
                format!("the next run waits for the trial of {challenger} to end"),
            );
        }
        let finished_ms = last.summary.finished_ms.unwrap_or(last.summary.created_ms);
        let back_off = |(first, factor, limit): (u64, u64, u64)| {
            let alike =
                own.iter().take_while(|run| (run.summary.state == RunState::Failed) == has_failed).count();
            first.saturating_mul(factor.saturating_pow(alike as u32 - 1)).min(limit)
        };
        let pause_ms = if has_failed {
            back_off(AFTER_FAILURE)
        } else if cause == Cause::Trial {
            // Each look is another chance of a false verdict, so they follow the growth of the evidence.
            let outcomes = |event: &serde_json::Value| event["outcomes"].as_u64().unwrap_or(0);
            if 4 * outcomes(&evidence.event) > 5 * outcomes(&last.event) { 0 } else { DAY_MS }
        } else if evidence.latest_rows_ms <= Some(last.summary.created_ms) {
            return (TriggerPhase::Resting, "the next run needs new rows".into());
        } else if self.changed_ms > finished_ms && own.len() == 1 {
            // One rejected challenger gets a successor at once. More would loop while prompt outcomes reject them.
            0
        } else {
            back_off(AFTER_SUCCESS)
        };
        if finished_ms + pause_ms <= self.now_ms {
            return due;
        }
        let failure =
            if has_failed { format!("the run {} failed, and ", last.summary.id) } else { String::new() };
        (
            TriggerPhase::Resting,
            format!("{failure}the next run starts by {}", utc_time(finished_ms + pause_ms)),
        )
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{TriggerPhase::*, *};

    /// Returns runs that have all ended at time 1,000.
    fn runs(cause: Cause, states: &[&str]) -> Vec<RunView> {
        let run = |state: &&str| {
            json!({
                "id": "r", "workflow": "w", "version": 1, "state": state, "trigger": cause.name(), "created_ms": 900,
                "finished_ms": 1000, "author": "", "params": {}, "event": {"model": "m@1", "outcomes": 100},
                "interval_start": "", "interval_end": "", "steps": {}
            })
        };
        serde_json::from_value(states.iter().map(run).collect()).unwrap()
    }

    #[test]
    fn a_condition_fires_again_after_a_back_off_if_there_are_new_rows_or_its_run_failed() {
        for (states, model, has_trial, changed_ms, rows_ms, waited_ms, expected) in [
            (&[][..], "m@1", true, 0, 0, 0, Due),
            (&["running"], "m@2", false, 0, 0, DAY_MS, Waiting),
            (&["succeeded"], "m@2", false, 0, 0, 0, Due),
            (&["succeeded"], "m@1", true, 0, 950, DAY_MS, Waiting),
            (&["succeeded"], "m@1", false, 2000, 800, DAY_MS, Resting),
            (&["succeeded"], "m@1", false, 2000, 950, 1000, Due),
            (&["succeeded"; 2], "m@1", false, 2000, 950, 1000, Resting),
            (&["failed"], "m@1", true, 0, 0, 15_000, Due),
            (&["failed"], "m@1", true, 950, 0, 15_000, Waiting),
            (&["succeeded"; 2], "m@1", false, 0, 950, HOUR_MS, Resting),
            (&["succeeded"; 2], "m@1", false, 0, 950, 2 * HOUR_MS, Due),
            (&["succeeded"; 99], "m@1", false, 0, 950, DAY_MS, Due),
            (&["failed", "succeeded"], "m@1", false, 0, 0, 15_000, Due),
            (&["failed"; 2], "m@1", false, 0, 0, 15_000, Resting),
            (&["failed"; 99], "m@1", false, 0, 0, 6 * HOUR_MS, Due),
        ] {
            let runs = runs(Cause::Decay, states);
            let challenger = has_trial.then(|| "m@3".into());
            let situation = Situation { runs: &runs, challenger, changed_ms, now_ms: 1000 + waited_ms };
            let evidence =
                Evidence { event: json!({"model": model}), latest_rows_ms: Some(rows_ms), since_ms: 0 };
            assert_eq!(
                situation.phase(Cause::Decay, &evidence).0,
                expected,
                "{states:?} after {waited_ms} ms"
            );
        }
    }

    #[test]
    fn a_trial_is_reviewed_when_its_outcomes_have_grown_by_a_quarter_and_daily() {
        let runs = runs(Cause::Trial, &["succeeded"]);
        for (outcomes, since_ms, waited_ms, expected) in
            [(125, 0, HOUR_MS, Resting), (126, 0, 0, Due), (100, 0, DAY_MS, Due), (5, 950, 0, Due)]
        {
            let situation = Situation {
                runs: &runs,
                challenger: Some("m@2".into()),
                changed_ms: 0,
                now_ms: 1000 + waited_ms,
            };
            let evidence = Evidence {
                event: json!({"model": "m@1", "outcomes": outcomes}),
                latest_rows_ms: None,
                since_ms,
            };
            assert_eq!(situation.phase(Cause::Trial, &evidence).0, expected, "{outcomes}");
        }
    }
}

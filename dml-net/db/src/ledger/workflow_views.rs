//! The views of workflows and runs, from the ledger and the scheduler's live state.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use dml_core::{
    Digest, Note,
    ledger::{Key, Ledger, Namespace, Workflow},
    workflow::{self, Cause, Obstacle, Run, Scheduler, StepDefinition, StepState},
};
use dml_net_protocol::{
    calendar::{CronCalendar, format_time},
    clock::cluster_time,
    view::{
        AttemptLog, ItemView, RunSummary, RunView, StepStatus, StepView, WorkflowVersionView, WorkflowView,
    },
    workflows::{
        RunInputs, WorkflowQuery, WorkflowResponse, definition_view, definition_warnings, describe_triggers,
        needs,
    },
};

const NEXT_TIMES: usize = 5;
const RECENT_RUNS: usize = 10;

/// The number of notes that a step with `for_each` shows. Each item shows all its own.
const MAX_STEP_NOTES: usize = 40;

/// The states of unfinished items. The first that any item has is the state of the step.
const PRECEDENCE: [StepState; 4] =
    [StepState::Running, StepState::Waiting, StepState::Queued, StepState::Retrying];

pub(super) struct Reader<'a> {
    pub(super) ledger: &'a Ledger,
    pub(super) scheduler: &'a Scheduler,
    /// The scheduler's time.
    pub(super) now: Duration,
    /// The owner for whom names are formatted.
    pub(super) own: &'a str,
}

/// Returns up to `limit` items, and the cursor of the next page if there are more.
fn page<T>(
    mut items: impl Iterator<Item = T>,
    limit: usize,
    cursor: impl Fn(&T) -> String,
) -> (Vec<T>, Option<String>) {
    let taken: Vec<T> = items.by_ref().take(limit).collect();
    let next = items.next().and(taken.last()).map(cursor);
    (taken, next)
}

/// Returns the distinct notes of a step's items, with warnings first.
fn distinct_notes(items: &[ItemView]) -> Vec<Note> {
    let mut all: Vec<&Note> = items.iter().flat_map(|item| &item.status.notes).collect();
    all.sort_by_key(|note| !note.warning);
    let mut seen = BTreeSet::new();
    all.retain(|&note| seen.insert((&note.columns, &note.message)));
    all.into_iter().take(MAX_STEP_NOTES).cloned().collect()
}

fn warnings(workflow: &Workflow) -> Vec<Note> {
    let mut notes = definition_warnings(&workflow.current().definition);
    let displaced = workflow.displaced_runs();
    if displaced > 0 {
        let message = format!(
            "the ledger was full, so new runs replaced the records of the oldest ({displaced} within keep_runs): \
             see `dml usage`, and lower keep_runs or raise --ledger-quota"
        );
        notes.push(Note::warning("short-history", message));
    }
    notes
}

impl Reader<'_> {
    pub(super) fn read(&self, query: &WorkflowQuery) -> WorkflowResponse {
        let ledger = self.ledger;
        let mut response = WorkflowResponse::default();
        match query {
            WorkflowQuery::Workflow(key) => {
                response
                    .workflows
                    .extend(ledger.workflow(key).map(|workflow| self.workflow(key, workflow, NEXT_TIMES)));
            }
            WorkflowQuery::Workflows { owner, prefix, after, limit } => {
                let listed = ledger.workflows().filter(|(key, _)| {
                    owner.as_deref().is_none_or(|owner| owner == key.owner())
                        && key.name().starts_with(prefix)
                        && after.as_ref().is_none_or(|after| after < *key)
                });
                let (listed, next) = page(listed, *limit, |(key, _)| key.to_string());
                let applied = listed
                    .iter()
                    .filter_map(|(key, workflow)| Some((*key, &workflow.triggered()?.1.triggers)));
                let polled = applied.filter(|(_, triggers)| triggers.conditions().next().is_some());
                response.conditions = polled.map(|(key, triggers)| (key.clone(), triggers.clone())).collect();
                response.workflows =
                    listed.into_iter().map(|(key, workflow)| self.workflow(key, workflow, 1)).collect();
                response.next_cursor = next;
            }
            WorkflowQuery::Versions { workflow: key, before, limit } => {
                let Some(workflow) = ledger.workflow(key) else { return response };
                let versions = workflow.versions.iter().rev().filter(|version| version.number < *before);
                let (versions, next) = page(versions, *limit, |version| version.number.to_string());
                response.workflows.push(self.workflow(key, workflow, 0));
                response.versions.extend(versions.into_iter().map(|version| WorkflowVersionView {
                    version: version.number,
                    source: version.definition.source.clone(),
                    author: version.author.clone(),
                    created_ms: version.created_ms,
                    definition: definition_view(key.name(), &version.definition),
                }));
                response.next_cursor = next;
            }
            WorkflowQuery::Inputs { workflow: key, version } => {
                let Some(workflow) = ledger.workflow(key) else { return response };
                let version = version.map_or(Some(workflow.current()), |number| workflow.version(number));
                response.workflows.push(self.workflow(key, workflow, 0));
                response.inputs = version.map(|version| RunInputs {
                    coverage: ledger.coverage(key).cloned(),
                    ..RunInputs::new(version.number, &version.definition)
                });
            }
            WorkflowQuery::Run(prefix) => {
                response.runs.extend(ledger.runs_with_prefix(prefix).take(2).map(|run| self.run(run, true)));
            }
            WorkflowQuery::Runs { workflow, state, before, limit } => {
                let runs: Box<dyn Iterator<Item = &Run>> = match workflow {
                    Some(workflow) => Box::new(ledger.runs_of(workflow, *before)),
                    None => Box::new(ledger.runs(*before).filter(|run| run.key.owner() == self.own)),
                };
                let runs = runs.filter(|run| state.is_none_or(|state| state == run.state));
                let (runs, next) = page(runs, *limit, |run| run.number.to_string());
                response.runs = runs.into_iter().map(|run| self.run(run, false)).collect();
                response.next_cursor = next;
            }
            WorkflowQuery::Logs { run, step, item } => {
                for run in ledger.runs_with_prefix(run).take(2) {
                    response.runs.push(self.run(run, false));
                    response.logs = self.logs(run, step.as_deref(), *item);
                }
            }
            WorkflowQuery::Existing(keys) => {
                response.existing = keys.iter().filter(|key| ledger.run(key).is_some()).cloned().collect();
            }
        }
        response
    }

    fn workflow(&self, key: &Key, workflow: &Workflow, next_times: usize) -> WorkflowView {
        let definition = &workflow.current().definition;
        let schedule = workflow.triggered().and_then(|(_, definition)| definition.triggers.schedule.as_ref());
        let next_times = schedule.into_iter().flat_map(|schedule| {
            let times =
                schedule.after(&CronCalendar, workflow.handled_ms.max(cluster_time().as_millis() as u64));
            times.take(next_times).map(|time| format_time(schedule.zone(), time))
        });
        let (running, queued) = self.ledger.active_runs(key);
        WorkflowView {
            trigger_states: Vec::new(),
            name: key.relative_to(self.own),
            owner: key.owner().into(),
            version: workflow.applied,
            latest_version: workflow.versions.last().map_or(0, |version| version.number),
            description: definition.description.clone(),
            annotations: workflow.annotations.clone(),
            notes: warnings(workflow),
            paused: workflow.is_paused,
            triggers: workflow.applied.map(|_| describe_triggers(&definition.triggers)).unwrap_or_default(),
            next_times: next_times.collect(),
            running: running as u64,
            queued: queued as u64,
            recent_runs: self
                .ledger
                .runs_of(key, u64::MAX)
                .take(RECENT_RUNS)
                .map(|run| self.summary(run))
                .collect(),
        }
    }

    fn summary(&self, run: &Run) -> RunSummary {
        let is_scheduled = matches!(run.request.cause, Cause::Schedule | Cause::Backfill);
        RunSummary {
            id: run.key.relative_to(self.own),
            workflow: run.key.sibling(Namespace::Workflow, &run.workflow).relative_to(self.own),
            version: run.request.version,
            state: run.state,
            trigger: run.request.cause.name().into(),
            scheduled_ms: is_scheduled.then_some(run.request.interval.end_ms),
            created_ms: run.created_ms,
            started_ms: run.started_ms,
            finished_ms: run.finished_ms,
            error: run.error(self.ledger.definition_of(run)),
        }
    }

    fn run(&self, run: &Run, has_details: bool) -> RunView {
        let definition = self.ledger.definition_of(run);
        let steps = definition.steps.iter().enumerate().map(|(index, step)| {
            let (status, items) = self.step(run, index, step, has_details);
            let view = StepView {
                position: index,
                kind: step.kind.clone(),
                needs: needs(definition, index),
                status,
                items,
            };
            (step.name.clone(), view)
        });
        let [interval_start, interval_end] = run.request.interval.to_rfc3339();
        RunView {
            summary: self.summary(run),
            author: run.author.clone(),
            params: run.request.params.clone(),
            event: run.request.event.clone(),
            interval_start,
            interval_end,
            steps: steps.collect(),
        }
    }

    fn step(
        &self,
        run: &Run,
        index: usize,
        step: &StepDefinition,
        has_details: bool,
    ) -> (StepStatus, Vec<ItemView>) {
        let stored = &run.steps[index];
        let obstacle = (stored.state == StepState::Running)
            .then(|| self.scheduler.obstacle(self.now, Some(run.key.owner()), step))
            .flatten();
        let mut items: Vec<ItemView> =
            (0..stored.items.len()).map(|item| self.item(run, index, item, obstacle, has_details)).collect();
        if step.for_each.is_none()
            && let Some(only) = items.pop()
        {
            return (only.status, Vec::new());
        }
        let statuses = || items.iter().map(|item| &item.status);
        let live = PRECEDENCE.into_iter().find(|state| statuses().any(|status| status.state == *state));
        let done = statuses().filter(|status| status.state.is_final()).count();
        let progress = live.map(|_| {
            obstacle.map_or_else(|| format!("{done} of {} items", items.len()), |found| found.to_string())
        });
        let names: BTreeSet<&String> = statuses().flat_map(|status| status.outputs.keys()).collect();
        let status = StepStatus {
            state: live.unwrap_or(stored.state),
            attempts: statuses().map(|status| status.attempts).max().unwrap_or(0),
            outputs: names
                .into_iter()
                .filter_map(|name| Some((name.clone(), stored.output(step, name)?)))
                .collect(),
            error: stored.error().map(Into::into),
            note: progress.or_else(|| stored.reason.clone().filter(|_| stored.state == StepState::Skipped)),
            obstacle: live.and(obstacle).map(|found| found.code().into()),
            notes: distinct_notes(&items),
            worker: None,
            started_ms: statuses().filter_map(|status| status.started_ms).min(),
            finished_ms: statuses().filter_map(|status| status.finished_ms).max().filter(|_| live.is_none()),
        };
        (status, if has_details { items } else { Vec::new() })
    }

    fn item(
        &self,
        run: &Run,
        step: usize,
        index: usize,
        obstacle: Option<Obstacle>,
        has_details: bool,
    ) -> ItemView {
        let item = &run.steps[step].items[index];
        let report =
            (item.state == StepState::Running).then(|| self.scheduler.report(run, step, index)).flatten();
        let last = item.attempts.last();
        let delay_s = item.not_before_ms.saturating_sub(cluster_time().as_millis() as u64).div_ceil(1000);
        let is_delayed = item.state == StepState::Retrying && delay_s > 0;
        let obstacle = obstacle.filter(|_| report.is_none() && !is_delayed && item.needs_attempt());
        let note = match report {
            Some(report) => report.progress.clone(),
            None if is_delayed => Some(format!("next attempt in {delay_s} s")),
            None => obstacle.map(|found| found.to_string()),
        };
        let status = StepStatus {
            state: if report.is_some_and(|report| report.is_waiting) {
                StepState::Waiting
            } else {
                item.state
            },
            attempts: item.attempt_count(),
            outputs: if has_details { item.outputs.clone() } else { BTreeMap::new() },
            error: last.and_then(|attempt| attempt.error.clone()),
            note,
            obstacle: obstacle.map(|found| found.code().into()),
            notes: if has_details { item.notes.clone() } else { Vec::new() },
            worker: last.map(|attempt| attempt.worker.clone()),
            started_ms: item.attempts.first().map(|attempt| attempt.started_ms),
            finished_ms: last.and_then(|attempt| attempt.finished_ms).filter(|_| item.state.is_final()),
        };
        ItemView { item: item.value.clone(), status }
    }

    fn logs(
        &self,
        run: &Run,
        only_step: Option<&str>,
        only_item: Option<u32>,
    ) -> Vec<(AttemptLog, Option<Digest>)> {
        let mut logs = Vec::new();
        let steps = self.ledger.definition_of(run).steps.iter().enumerate();
        for (index, step) in steps.filter(|(_, step)| only_step.is_none_or(|name| name == step.name)) {
            let items = (0..).zip(&run.steps[index].items);
            for (position, item) in
                items.filter(|(position, _)| only_item.is_none_or(|only| only == *position))
            {
                for attempt in &item.attempts {
                    let live = self
                        .scheduler
                        .report(run, index, position as usize)
                        .filter(|_| attempt.finished_ms.is_none());
                    let (text, content) = match &attempt.log {
                        Some(workflow::AttemptLog::Text(text)) => (text.clone(), None),
                        Some(workflow::AttemptLog::Content(content)) => (String::new(), Some(content.id)),
                        _ => (live.map(|report| report.log.clone()).unwrap_or_default(), None),
                    };
                    let log = AttemptLog {
                        step: step.name.clone(),
                        item: step.for_each.as_ref().map(|_| position),
                        attempt: attempt.number,
                        worker: attempt.worker.clone(),
                        started_ms: attempt.started_ms,
                        finished_ms: attempt.finished_ms,
                        error: attempt.error.clone(),
                        text,
                    };
                    logs.push((log, content));
                }
            }
        }
        logs
    }
}

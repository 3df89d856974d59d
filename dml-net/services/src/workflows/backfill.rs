//! Backfills and reruns of past scheduled times.

use dml_core::{
    Digest, Note, Scope,
    ledger::{Key, MAX_QUEUED_RUNS, Namespace, Operation, Workflow, WorkflowChange},
    workflow::{Interval, RunState, Schedule},
};
use dml_net_protocol::{
    calendar::{CronCalendar, format_time, parse_time},
    clock::cluster_time,
    compile_once,
    format::counted,
    problem::Problem,
    view::{BackfillRun, BackfillView, NewBackfill, StepNode},
    workflows::WorkflowQuery,
};

use super::{
    Workflows, query,
    start::{self, bad_field, resolve},
};
use crate::{Requester, deployments::status::own_key, idempotency::IdempotencyKey};

#[compile_once]
impl Workflows<'_> {
    /// Queues runs for past scheduled times.
    pub async fn backfill(
        &self,
        user: &Requester,
        name: &str,
        idempotency: &IdempotencyKey,
        new: NewBackfill,
    ) -> Result<BackfillView, Problem> {
        let ledger = self.0.ledger(user, Scope::Write)?;
        let key = own_key(&ledger, Namespace::Workflow, name)?;
        let inputs = start::inputs(&ledger, &key, None).await?;
        let schedule = inputs.triggers.schedule.as_ref();
        let schedule = schedule.ok_or_else(|| {
            bad_field(format!("'{name}' has no schedule: add cron or every to its [trigger]"))
        })?;
        let intervals = intervals(schedule, &new)?;
        let params = resolve(&inputs.params, &new.params)?;
        let keys: Vec<Key> =
            intervals.iter().map(|interval| Workflow::run_key(&key, &interval.end_ms)).collect();
        // In this order, a run that ends and expires in between is in at least one of the two.
        let existing = query::read(&ledger, WorkflowQuery::Existing(keys.clone()), false).await?.existing;
        let coverage = start::inputs(&ledger, &key, None).await?.coverage.unwrap_or_default();
        let mut runs = Vec::new();
        let mut expired = Vec::new();
        for (key, interval) in keys.iter().zip(&intervals) {
            let is_kept = !new.rerun && existing.contains(key);
            let is_expired = !new.rerun && !is_kept && coverage.overlaps(*interval);
            let run = BackfillRun {
                id: key.relative_to(ledger.own()),
                time: format_time(schedule.zone(), interval.end_ms),
                existed: is_kept || is_expired,
                expired_state: coverage.state(*interval).filter(|_| is_expired),
            };
            if is_expired {
                expired.push(run.clone());
            }
            runs.push(run);
        }
        let mut notes = skip_warnings(&expired);
        if new.rerun && intervals.iter().any(|interval| coverage.overlaps(*interval)) {
            let definition = self.version(user, name, inputs.version, false).await?.definition;
            notes.extend(definition.steps.iter().filter_map(append_warning));
        }
        if !new.dry_run {
            let change = if new.rerun {
                WorkflowChange::rerun(inputs.version, params, intervals)
            } else {
                WorkflowChange::Backfill { version: inputs.version, params, intervals }
            };
            ledger.write_for(idempotency, Digest::of_value(&new), &key, Operation::Workflow(change)).await?;
        }
        Ok(BackfillView { runs, notes })
    }
}

/// Returns the intervals that end in the requested range, oldest first.
fn intervals(schedule: &Schedule, new: &NewBackfill) -> Result<Vec<Interval>, Problem> {
    let time = |text: &str, is_end| {
        parse_time(text, schedule.zone(), is_end).ok_or_else(|| {
            bad_field(format!("{text:?} is not a date or a time such as 2027-01-31 or 2027-01-31T03:00"))
        })
    };
    let from = time(&new.from, false)?;
    let to = new
        .to
        .as_deref()
        .map_or(Ok(u64::MAX), |text| time(text, true))?
        .min(cluster_time().as_millis() as u64);
    if from > to {
        return Err(bad_field("from must be in the past, and not after to"));
    }
    let times = schedule.after(&CronCalendar, from.saturating_sub(1)).take_while(|time| *time <= to);
    let times: Vec<u64> = times.take(MAX_QUEUED_RUNS + 1).collect();
    if times.len() > MAX_QUEUED_RUNS {
        let detail =
            format!("this range has more than {MAX_QUEUED_RUNS} scheduled times: backfill it in parts");
        return Err(bad_field(detail));
    }
    Ok(times.into_iter().map(|time| schedule.interval(&CronCalendar, time)).collect())
}

/// Returns warnings for the times that are left out although they are not known to have succeeded.
fn skip_warnings(expired: &[BackfillRun]) -> Vec<Note> {
    let reasons = [
        (Some(RunState::Failed), "failed earlier"),
        (Some(RunState::Cancelled), "had a run that was cancelled"),
        (None, "may have run before, in whole or in part"),
    ];
    let warnings = reasons.into_iter().filter_map(|(state, reason)| {
        let runs: Vec<&BackfillRun> = expired.iter().filter(|run| run.expired_state == state).collect();
        let message = format!(
            "left out {} that {reason}, starting with {}: request a rerun to include such times",
            counted(runs.len() as u64, "scheduled time"),
            runs.first()?.time
        );
        Some(Note::warning("intervals-skipped", message))
    });
    warnings.collect()
}

/// Returns a warning if a step appends to a table. The step warns too, but only this reaches a dry run.
fn append_warning(step: &StepNode) -> Option<Note> {
    let appends =
        step.kind == "export" && step.arguments["mode"].as_str().is_none_or(|mode| mode == "append");
    let table = step.arguments["table"].as_str().filter(|_| appends)?;
    let message = format!(
        "the step '{}' appends to the table '{table}', so a rerun adds again what an earlier run has written: \
         use mode = \"upsert\", or mode = \"replace\" with a partition",
        step.name
    );
    Some(Note::warning("rerun-appends", message))
}

//! Keeps the model of an earlier interval from replacing a newer one.
//!
//! A version's time is the end of its interval, from its lineage. One that no run has registered counts as newer than the
//! scheduled times before its registration. A run that a backfill's run has triggered takes that run's scheduled time.

use std::time::Duration;

use dml_core::{
    Note,
    ledger::{Reference, Selector},
    workflow::Cause,
};
use dml_net_protocol::{
    calendar::{format_time, parse_time},
    routes::FILE_PREFIX,
    view::{LineageQuery, LineageView, ModelVersionView, RunView},
};

use super::if_found;
use crate::{StepContext, StepError};

/// A version that is newer than the model that would replace it.
pub(super) struct NewerVersion {
    pub(super) version: ModelVersionView,
    /// A clause that names the version and the times of both models.
    pub(super) comparison: String,
}

impl NewerVersion {
    /// Returns the version that `current` names, if it is newer than `candidate`. A candidate that no other run has
    /// registered belongs to this run.
    pub(super) async fn find(
        context: &StepContext,
        candidate: &str,
        current: &str,
    ) -> Result<Option<Self>, StepError> {
        let Some(current) = lineage(context, current).await? else { return Ok(None) };
        let run = context.client().run(context.run_id(), Duration::ZERO).await?;
        let created_ms = run.summary.created_ms;
        let scheduled_ms = scheduled_time(context, run).await?;
        let run_ms = scheduled_ms.unwrap_or(created_ms);
        // A version that a user has registered, such as a hotfix, is newer than the scheduled times before it.
        let registered_ms = scheduled_ms.and(Some(current.model.created_ms));
        let Some(current_ms) = interval_end(&current).or(registered_ms) else { return Ok(None) };
        let selector = Reference::parse(candidate).ok().and_then(|reference| reference.selector);
        // A recent run that names an old version means it, as in a rollback. `latest` can be old because of a backfill.
        if run_ms >= current_ms && !matches!(selector, Some(Selector::Latest)) {
            return Ok(None);
        }
        let is_version = selector.is_some() && !candidate.starts_with(FILE_PREFIX);
        let candidate = if is_version { lineage(context, candidate).await? } else { None };
        let version = current.model;
        let is_same =
            |other: &LineageView| other.model.name == version.name && other.model.version == version.version;
        let is_of_other_run =
            |lineage: &&LineageView| lineage.runs.last().is_some_and(|record| record.run != context.run_id());
        let candidate_ms =
            candidate.as_ref().filter(is_of_other_run).and_then(interval_end).unwrap_or(run_ms);
        if candidate_ms >= current_ms || candidate.as_ref().is_some_and(is_same) {
            return Ok(None);
        }
        let [newer, older] = [current_ms, candidate_ms].map(|time_ms| format_time("UTC", time_ms));
        let comparison = format!(
            "{}@{} is from {newer}, and this step's model is from {older}",
            version.name, version.version
        );
        Ok(Some(Self { version, comparison }))
    }

    /// Warns that the step leaves `target` as it is, and returns the version that stays.
    pub(super) fn keep(self, context: &StepContext, target: &str) -> ModelVersionView {
        let message = format!(
            "{target} keeps its newer model: {}; set allow_older = true to replace it anyway",
            self.comparison
        );
        context.add_notes(&[Note::warning("newer-model-kept", message)]);
        self.version
    }
}

/// Returns the scheduled time of a run, or else that of the backfill run whose end led to it.
async fn scheduled_time(context: &StepContext, mut run: RunView) -> Result<Option<u64>, StepError> {
    if run.summary.scheduled_ms.is_some() {
        return Ok(run.summary.scheduled_ms);
    }
    while run.summary.trigger == Cause::Run.name() {
        let Some(id) = run.event["run"].as_str() else { break };
        let Some(earlier) = if_found(context.client().run(id, Duration::ZERO).await)? else { break };
        run = earlier;
    }
    Ok(run.summary.scheduled_ms.filter(|_| run.summary.trigger == Cause::Backfill.name()))
}

async fn lineage(context: &StepContext, model: &str) -> Result<Option<LineageView>, StepError> {
    Ok(if_found(context.client().lineage(&LineageQuery::model(model)).await)?)
}

/// Returns the end of the interval of the run that registered a version, or the original of a copy.
fn interval_end(lineage: &LineageView) -> Option<u64> {
    parse_time(&lineage.runs.last()?.interval_end, "UTC", false)
}

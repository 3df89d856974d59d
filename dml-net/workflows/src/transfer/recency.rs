//! Detects that the rows of an earlier interval replace a newer table.

use std::time::Duration;

use dml_core::{Note, workflow::Cause};
use dml_net_protocol::{
    calendar::parse_time,
    view::{RunQuery, RunView, StepState},
};

use crate::{StepContext, StepError};

const REMEDY: &str = "give the step a partition, use mode = \"upsert\", or set allow_older = true";

/// Fails if this step has succeeded for a later interval. Warns if it may have, in a run that is no longer kept.
pub(super) async fn check_replacement(table: &str, context: &StepContext) -> Result<(), StepError> {
    let run = context.client().run(context.run_id(), Duration::ZERO).await?;
    let Some(scheduled_ms) = run.summary.scheduled_ms else { return Ok(()) };
    let is_newer = |other: &&RunView| {
        other.summary.scheduled_ms > Some(scheduled_ms)
            && other.steps.get(context.step()).is_some_and(|step| step.status.state == StepState::Succeeded)
    };
    let mut query = RunQuery { workflow: Some(context.workflow().into()), ..Default::default() };
    loop {
        let page = context.client().runs(&query).await?;
        if let Some(newer) = page.items.iter().find(is_newer) {
            return Err(StepError::permanent(format!(
                "nothing was written, because the table '{table}' was written by the run {} of a later interval, and \
                 this step would replace it with older rows: {REMEDY}",
                newer.summary.id
            )));
        }
        query.cursor = page.next_cursor;
        if query.cursor.is_none() {
            break;
        }
    }
    let start_ms = parse_time(&run.interval_start, "UTC", false).unwrap_or(scheduled_ms);
    let next_ms = scheduled_ms + scheduled_ms.saturating_sub(start_ms);
    if run.summary.trigger == Cause::Backfill.name() && next_ms <= run.summary.created_ms {
        let message =
            format!("a past interval replaces all rows of the table '{table}', which may be newer: {REMEDY}");
        context.add_notes(&[Note::warning("backfill-replaces", message)]);
    }
    Ok(())
}

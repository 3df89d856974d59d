//! Completes the ledger's items that releases 0.3.0 and 0.4.0 have saved from a cluster of release 0.4.0 or 0.5.0.
//!
//! - A definition may lack the triggers `decay` and `trial`, but it has its source.
//! - The runs with those causes were saved as runs of the trigger `quality`, whose event names the real one.

use dml_core::{
    ledger::SavedState,
    workflow::{Cause, RunRequest},
};
use dml_net_workflows::recover_triggers;

/// The field of a saved event that names the real cause. No event of the trigger `quality` has it.
const TRIGGER: &str = "trigger";

/// Gives an item its stored form again.
pub(super) fn complete(state: &mut SavedState) {
    if let SavedState::Workflow(workflow) = state {
        workflow.versions.iter_mut().for_each(|version| recover_triggers(&mut version.definition));
    } else if let SavedState::Run(run) = state {
        take_cause_from_event(&mut run.request);
    }
}

fn take_cause_from_event(request: &mut RunRequest) {
    let is_named = |cause: &Cause| request.event[TRIGGER] == cause.name();
    // The event of a webhook may have any field.
    if request.cause == Cause::Quality
        && let Some(cause) = [Cause::Decay, Cause::Trial].into_iter().find(is_named)
        && let Some(event) = request.event.as_object_mut()
    {
        event.remove(TRIGGER);
        request.cause = cause;
    }
}

//! Lets clients of earlier releases save the ledger whole, or refuses them before they have saved anything.
//!
//! A client decodes each item into its own types, so it drops unknown fields and fails on unknown variants. Release 0.3.0
//! lacks two things of level 4:
//!
//! - The triggers `decay` and `trial`. It keeps a definition's source, from which a restore takes them again.
//! - The runs with those causes. They are exported as runs of the trigger `quality`, whose event names the real one.
//!
//! Release 0.4.0 sends the same request, so it gets the same form. Later clients state their level, and get the items as
//! they are stored. A new level needs no change here: its items are refused to every client below it.

use dml_core::{
    ErrorCode, Feature, FeatureLevel,
    ledger::SavedState,
    workflow::{Cause, RunRequest},
};
use dml_net_protocol::{backup::LedgerExport, ledger::level_too_low, problem::Problem};
use dml_net_workflows::recover_triggers;

/// The highest level whose items a client can save whole without stating its level.
const UNSTATED_READER: FeatureLevel = Feature::Retraining.level();

/// The causes that release 0.3.0 cannot decode.
const LATER_CAUSES: [Cause; 2] = [Cause::Decay, Cause::Trial];

/// The field of an exported event that names one of [`LATER_CAUSES`]. No event of the trigger `quality` has it.
const TRIGGER: &str = "trigger";

/// Returns the export in a form that a client of this stated level saves whole.
pub(super) fn export_for(
    reader: Option<FeatureLevel>,
    mut export: LedgerExport,
) -> Result<LedgerExport, Problem> {
    let needed = export.level;
    // The items have passed through this worker's types too. Another worker may know them.
    if needed > FeatureLevel::CURRENT {
        let detail = format!(
            "the ledger has items of feature level {needed}, which this worker would drop: upgrade it"
        );
        return Err(level_too_low(detail));
    }
    if needed > reader.unwrap_or(UNSTATED_READER) {
        let detail = format!(
            "the cluster has items of feature level {needed}, which this client would drop from a snapshot: upgrade dml"
        );
        return Err(Problem::of(ErrorCode::ClientTooOld, detail));
    }
    if reader.is_none() {
        for item in &mut export.items {
            if let SavedState::Run(run) = &mut item.state {
                move_cause_to_event(&mut run.request);
            }
        }
        export.level = Feature::Restore.level();
    }
    Ok(export)
}

/// Gives an item its stored form again, if a client of an earlier release has saved it.
pub fn complete_saved_state(state: &mut SavedState) {
    if let SavedState::Workflow(workflow) = state {
        workflow.versions.iter_mut().for_each(|version| recover_triggers(&mut version.definition));
    } else if let SavedState::Run(run) = state {
        take_cause_from_event(&mut run.request);
    }
}

fn move_cause_to_event(request: &mut RunRequest) {
    if LATER_CAUSES.contains(&request.cause)
        && let Some(event) = request.event.as_object_mut()
    {
        event.insert(TRIGGER.into(), request.cause.name().into());
        request.cause = Cause::Quality;
    }
}

fn take_cause_from_event(request: &mut RunRequest) {
    // The event of a webhook may have any field.
    if request.cause == Cause::Quality
        && let Some(cause) = LATER_CAUSES.into_iter().find(|cause| request.event[TRIGGER] == cause.name())
        && let Some(event) = request.event.as_object_mut()
    {
        event.remove(TRIGGER);
        request.cause = cause;
    }
}

#[cfg(test)]
mod tests {
    use dml_core::ledger::Actor;

    use super::*;

    #[test]
    fn a_worker_refuses_to_pass_on_items_above_its_level() {
        let level = FeatureLevel::new(FeatureLevel::CURRENT.number() + 1);
        for reader in [None, Some(level)] {
            let actor = Actor::new("team", "ada", false);
            let export = LedgerExport { level, cluster_level: Some(level), actor, items: Vec::new() };
            let code = export_for(reader, export).err().map(|problem| problem.code);
            assert_eq!(code.as_deref(), Some("upgrade-incomplete"));
        }
    }
}

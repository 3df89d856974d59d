//! Runs the current fit of a sharded search through the all-gather.

use std::panic::{AssertUnwindSafe, catch_unwind};

use axum::body::Bytes;
use dml_compute::engine::{RoundOutcome, ShardedSearch};
use dml_core::{Digest, lease::Slot};

use crate::rounds::{GatherParticipant, UnitOutput};

impl GatherParticipant<'_> {
    /// Like [`Self::run_rounds`], for a sharded search. Returns `None` between two fits.
    pub(super) fn run_trial_rounds(self, state: Option<&[u8]>) -> Option<UnitOutput> {
        let search = ShardedSearch::from_state(state).ok()?;
        let fit = search.running_fit().ok()??;
        let search_slot = self.slot;
        let first_round = search_slot.round.checked_sub(fit.round)?;
        // Every fit counts its rounds from 0, so each needs an all-gather of its own.
        let session = Digest::of_value(&(search_slot.job, first_round, &fit.job));
        let slot = Slot { job: session, round: fit.round, ..search_slot };
        let member = GatherParticipant { spec: &fit.job, slot, ..self };
        let state = fit.state.map(Bytes::copy_from_slice);
        // A panic recurs when the unit runs individually, and then fails only its trial.
        let (slot, bytes, finished) =
            catch_unwind(AssertUnwindSafe(move || member.run_rounds(state.as_ref()))).ok()??;
        let reported = Slot { job: search_slot.job, round: first_round + slot.round, ..slot };
        Some(match finished {
            None => (reported, ShardedSearch::partial(&bytes), None),
            Some(finished) => (
                reported,
                search.state_after(slot.round, RoundOutcome { state: bytes, finished }),
                Some(false),
            ),
        })
    }
}

//! Reads of the ledger for retention.

use dml_core::{
    Digest,
    ledger::{ContentRef, Ledger},
    retention::LedgerState,
};
use dml_net_protocol::problem::Problem;

use super::LedgerService;

impl LedgerService {
    /// Returns a value that changes when a run with `cleanup` expires, or `None` if none has. Waits for a ledger.
    pub(crate) async fn expiries(&self) -> Option<Digest> {
        let replica = self.context.local.running().await;
        let state = replica.machine.read();
        let expiries = state.ledger.expiries();
        (!expiries.is_empty()).then(|| Digest::of_value(expiries))
    }

    pub(crate) async fn task_inputs(&self) -> Result<Vec<ContentRef>, Problem> {
        self.read_current(Ledger::task_inputs).await
    }

    pub(crate) async fn retention_state(&self) -> Result<LedgerState, Problem> {
        self.read_current(Ledger::retention_state).await
    }

    async fn read_current<T: Default>(&self, read: fn(&Ledger) -> T) -> Result<T, Problem> {
        let Some(replica) = self.context.current_replica().await? else { return Ok(T::default()) };
        let state = replica.machine.read();
        Ok(read(&state.ledger))
    }
}

//! The ledger's part of a health report. It reads the local replica, so alerts do not lapse while there is no leader.

use std::time::Duration;

use dml_core::ledger::Actor;
use dml_net_protocol::{
    calendar::CronCalendar,
    clock::now,
    health::{HealthReport, OwnerUse, select_owners, select_workflows},
    view::LedgerState,
};
use tokio::time::timeout;

use super::LedgerService;

/// The time for which a report waits for the replica to have all acknowledged writes.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

impl LedgerService {
    /// Reports on the workflows and shares that a user may see. The time of the last snapshot is left out.
    pub(crate) async fn health(&self, user: &Actor) -> HealthReport {
        let context = &self.context;
        let replica = context.local.replica().await;
        let catch_up = async {
            replica.is_some()
                && matches!(timeout(CATCH_UP_TIMEOUT, context.current_replica()).await, Ok(Ok(_)))
        };
        let (view, has_caught_up) = tokio::join!(context.view(), catch_up);
        let mut workflows = Vec::new();
        let mut shares = Vec::new();
        if let Some(replica) = replica {
            let state = replica.machine.read();
            workflows = state.ledger.workflow_health(now().as_millis() as u64, &CronCalendar);
            for (owner, bytes) in state.ledger.owners() {
                shares.push(OwnerUse {
                    owner: owner.into(),
                    bytes,
                    limit: state.ledger.share(owner, view.quota),
                });
            }
        }
        // An owner that may use the whole ledger needs no alert besides the ledger's.
        shares.retain(|share| share.limit < view.quota);
        let (workflows, other_workflows) = select_workflows(workflows, user);
        HealthReport {
            is_current: has_caught_up || view.state == LedgerState::Unused,
            ledger: view,
            last_snapshot_ms: None,
            workflows,
            other_workflows,
            shares: select_owners(shares, user),
        }
    }
}

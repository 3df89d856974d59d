//! The ledger's part of a health report. It reads the local replica, so alerts do not lapse while there is no leader.

use dml_core::ledger::Actor;
use dml_net_protocol::{
    calendar::CronCalendar,
    clock::cluster_time,
    health::{HealthReport, OwnerUse, select_owners, select_workflows},
    view::LedgerState,
};

use super::LedgerService;

impl LedgerService {
    /// Reports on the workflows and shares that a user may see. Snapshots and storage are left out.
    pub(crate) async fn health(&self, user: &Actor) -> HealthReport {
        let context = &self.context;
        let replica = context.local.replica().await;
        let catch_up = async { replica.is_some() && self.catch_up().await };
        let (view, has_caught_up) = tokio::join!(context.view(), catch_up);
        let mut workflows = Vec::new();
        let mut shares = Vec::new();
        if let Some(replica) = replica {
            let state = replica.machine.read();
            workflows = state.ledger.workflow_health(cluster_time().as_millis() as u64, &CronCalendar);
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
            storage: Vec::new(),
            mismatches: Vec::new(),
        }
    }

    /// Returns each owner that has a storage quota, with that quota.
    pub(crate) async fn storage_quotas(&self) -> Vec<(String, u64)> {
        let Some(replica) = self.context.local.replica().await else { return Vec::new() };
        let state = replica.machine.read();
        let owners = state.ledger.owners_with_quota();
        owners.filter_map(|owner| Some((owner.to_string(), state.ledger.quota(owner).storage?))).collect()
    }
}

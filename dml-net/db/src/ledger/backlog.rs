//! The backlog of tasks and steps, which the ledger's leader schedules.

use std::collections::BTreeSet;

use dml_core::Requirements;
use dml_net_protocol::{
    backlog::{NodeBacklog, WorkerCapacity},
    clock::cluster_time,
    view::{SchedulingClass, WorkKind},
};

use super::LedgerService;

impl LedgerService {
    /// Returns the tasks, the steps and the online load if this node is the leader, and nothing otherwise.
    pub(crate) async fn backlog(&self) -> NodeBacklog {
        let mut backlog = NodeBacklog::default();
        let Some(replica) = self.context.local.replica().await else { return backlog };
        let as_leader = self.context.with_scheduler(&replica, |scheduler, _, ledger| {
            for ((requires, capabilities), counts) in
                scheduler.backlog(cluster_time().as_millis() as u64, ledger)
            {
                backlog.add(SchedulingClass { kind: WorkKind::Step, requires, capabilities }, counts);
            }
            for (resources, capabilities) in scheduler.workers() {
                let worker =
                    WorkerCapacity { resources: resources.clone(), capabilities: capabilities.clone() };
                backlog.step_workers.push(worker);
            }
        });
        if as_leader.is_err() {
            return backlog;
        }
        let tasks = self.context.with_coordinator(&replica, |coordinator, now, ledger| {
            // Without heartbeats, nothing else would end the leases of the last worker.
            coordinator.advance(now, ledger);
            backlog.online_slots = coordinator.online_slots();
            coordinator.backlog(ledger)
        });
        if tasks.waiting + tasks.running > 0 {
            let requires = Requirements::default();
            backlog.add(
                SchedulingClass { kind: WorkKind::Task, requires, capabilities: BTreeSet::new() },
                tasks,
            );
        }
        backlog
    }
}

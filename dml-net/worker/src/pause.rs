//! Lets a worker take no new work for a while. It stays in its cluster, and goes on serving requests and deployments.

use dml_core::WorkerResources;

use crate::WorkerState;

/// The label that a worker has while it is paused.
pub const PAUSED_LABEL: &str = "on-battery";

impl WorkerState {
    /// Stops or resumes claiming work units and steps. Running ones finish.
    pub fn set_paused(&self, is_paused: bool) {
        self.paused.send_if_modified(|current| std::mem::replace(current, is_paused) != is_paused);
    }

    pub(crate) fn takes_work(&self) -> bool {
        !*self.draining.borrow() && !*self.paused.borrow()
    }
}

pub(super) fn is_paused(worker: &WorkerResources) -> bool {
    worker.labels.contains(PAUSED_LABEL)
}

//! Finds the largest worker for a resource, and adapts the jobs that exceed its memory.

use dml_core::{Body, JobRequirements, Requirements, node::Request};
use dml_net_client::link::LinkError;
use dml_net_protocol::{compile_once, view::NodeView};

use crate::{WorkerState, pause::is_paused};

/// The most that any suitable worker offers to a work unit.
#[derive(Debug)]
#[doc(hidden)]
#[non_exhaustive]
pub struct Capacity {
    /// The name of the worker with the most memory.
    pub worker: String,
    /// Its memory for work units, in bytes.
    pub memory: u64,
    /// The highest thread count of any of the workers.
    pub threads: u32,
    /// The capacity of its disk cache, in bytes.
    pub disk: u64,
}

impl Capacity {
    /// Returns the capacity of the workers that have the declared labels and slots, or `None` if there are none.
    pub fn of(workers: &[NodeView], declared: &Requirements) -> Option<Self> {
        let reported = workers.iter().filter_map(|worker| Some((&worker.id, worker.resources.as_ref()?)));
        let suitable = reported.filter(|(_, worker)| {
            declared.labels.is_subset(&worker.labels) && declared.slots <= worker.slots
        });
        // A job must not be planned for a paused worker if another can run it.
        let has_working = suitable.clone().any(|(_, worker)| !is_paused(worker));
        let suitable = suitable.filter(|(_, worker)| !has_working || !is_paused(worker));
        let threads = suitable.clone().map(|(_, worker)| worker.threads).max()?;
        let (name, largest) = suitable.max_by_key(|(_, worker)| (worker.memory, worker.disk))?;
        Some(Self { worker: name.clone(), memory: largest.memory, threads, disk: largest.disk.unwrap_or(0) })
    }
}

#[compile_once]
impl WorkerState {
    /// Returns the cluster's active workers.
    pub async fn active_workers(&self) -> Result<Vec<NodeView>, LinkError> {
        let response = self.link.ask(&Request::Workers).await?;
        let workers =
            NodeView::workers(response).ok_or(LinkError::Garbled("a response that lists no workers"))?;
        Ok(workers.into_iter().filter(|worker| worker.active).collect())
    }

    /// Returns the requirements of a resource's jobs, and the disk cache in which boosting could keep the rows that exceed
    /// the memory of `capacity`. It keeps them there if `capacity` has that much. Other jobs may still exceed the memory.
    pub async fn estimate_within(
        &self,
        body: &Body,
        declared: Requirements,
        capacity: &Capacity,
    ) -> Result<(JobRequirements, u64), LinkError> {
        let requirements = self.estimate(body, declared.clone(), capacity.threads).await?;
        if declared.memory > 0 || requirements.peak_memory() <= capacity.memory {
            return Ok((requirements, 0));
        }
        let spilling = self.estimate_with(body, declared, capacity.threads, true).await?;
        let mut adapted = requirements.clone();
        let disk = adapted.spill_beyond(capacity.memory, &spilling);
        Ok((if disk <= capacity.disk { adapted } else { requirements }, disk))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::pause::PAUSED_LABEL;

    #[test]
    fn a_paused_worker_counts_only_if_all_are() {
        let worker = |memory: u64, label: &str| {
            let mut resources = dml_core::WorkerResources::default();
            (resources.memory, resources.slots, resources.labels) = (memory, 1, [label.into()].into());
            let node = json!({"id": label, "role": "worker", "active": true, "state": "", "slots": 1, "busy": 0, "data": 0, "age_ms": 0, "resources": resources});
            serde_json::from_value::<NodeView>(node).unwrap()
        };
        let workers = [worker(32, PAUSED_LABEL), worker(8, "desktop")];
        let memory = |workers| Capacity::of(workers, &Requirements::default()).unwrap().memory;
        assert_eq!([memory(&workers), memory(&workers[..1])], [8, 32]);
    }
}

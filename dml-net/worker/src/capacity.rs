//! Finds the largest worker for a resource, and shards the jobs that it cannot hold.

use dml_core::{Body, Feature, JobRequirements, Requirements, Training, node::Request};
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

    /// Makes a sharded job reserve over half of the memory, so that a worker runs one of its units at a time. Two would
    /// evict the cached shards, which every round would then read and bin again.
    fn reserve_for_shards(&self, requirements: &mut JobRequirements, role: &str) {
        requirements.set_estimate(role, requirements.of_job(role).memory.max(self.memory / 2 + 1));
    }
}

#[compile_once]
impl WorkerState {
    /// Returns the cluster's active workers.
    pub async fn active_workers(&self) -> Result<Vec<NodeView>, LinkError> {
        let response = self.link.ask_extended(&Request::Workers.into()).await?;
        let workers =
            NodeView::workers(response).ok_or(LinkError::Garbled("a response that lists no workers"))?;
        Ok(workers.into_iter().filter(|worker| worker.active).collect())
    }

    /// Returns the requirements of a resource's jobs. The fits and searches that exceed `capacity` keep their rows
    /// on disk from recipe 5 on, or else are sharded from recipe 3 on, where that is possible. Other jobs may still exceed it.
    pub async fn estimate_within(
        &self,
        body: &Body,
        declared: Requirements,
        capacity: &Capacity,
    ) -> Result<JobRequirements, LinkError> {
        let mut requirements = self.estimate(body, declared.clone(), capacity.threads).await?;
        if declared.memory > 0 || requirements.peak_memory() <= capacity.memory {
            return Ok(requirements);
        }
        if body.feature_level() >= Feature::Assistance.level() {
            let spilling = self.estimate_with(body, declared.clone(), capacity.threads, true).await?;
            let mut adapted = requirements.clone();
            if (1..=capacity.disk).contains(&adapted.spill_beyond(capacity.memory, &spilling)) {
                return Ok(adapted);
            }
        }
        let threads = capacity.threads as usize;
        if let Body::Training(Training { spec, .. }) = body
            && spec.rules().adapts_to_memory
        {
            let dataset = self.dataset(spec.problem.dataset).await?;
            let sharded =
                self.engine.memory_estimator(&dataset, threads).shard_training(spec, capacity.memory);
            let plans = Vec::from_iter(sharded.models.iter().map(|model| model.plan));
            let sharded = Body::Training(Training { spec: sharded, priority: 0, stops: 0 });
            requirements = self.estimate(&sharded, declared, capacity.threads).await?;
            for (index, plan) in plans.into_iter().enumerate() {
                if plan != spec.models[index].plan {
                    let role = format!("fit/{index}");
                    requirements.set_sharded_plan(&role, plan);
                    capacity.reserve_for_shards(&mut requirements, &role);
                    // The last fit can have an estimate of its own.
                    capacity.reserve_for_shards(
                        &mut requirements,
                        &format!("{role}/{}", spec.splits().len() - 1),
                    );
                }
            }
        } else if let Body::Study(study) = body
            && study.spec.recipe().is_some_and(|recipe| recipe.rules().adapts_to_memory)
        {
            let dataset = self.dataset(study.spec.training.problem.dataset).await?;
            let estimator = self.engine.memory_estimator(&dataset, threads);
            if let Some((plan, bytes)) = estimator.shard_search(&study.spec, capacity.memory) {
                requirements.set_sharded_plan("search", plan);
                requirements.set_estimate("search", bytes);
                capacity.reserve_for_shards(&mut requirements, "search");
            }
        }
        Ok(requirements)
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

//! The labels and the memory that a worker offers to work units.
//!
//! A worker divides its memory limit among the program itself, headroom for the allocator, the blob cache, and a share per
//! slot for small work units. The rest is its memory budget, from which everything large must reserve.

use std::{collections::BTreeSet, path::PathBuf, time::Duration};

use dml_core::{WorkerResources, resources::NEGLIGIBLE_MEMORY};
use dml_net_transport::{identity::Identity, oidc::IdentityProvider, storage::Storage};
use dml_net_workflows::WorkflowOptions;

use crate::serving::onnx::OnnxOptions;

/// Memory that a worker needs for its code, threads and connections.
const BASE_MEMORY: u64 = 48 << 20;

/// The limit divided by this is left for small requests and for the allocator's fragmentation.
const HEADROOM_DIVISOR: u64 = 8;

/// The blob cache may use at most the limit divided by this.
const BLOB_CACHE_DIVISOR: u64 = 16;

/// Small work units may use at most the limit divided by this.
const SMALL_UNITS_DIVISOR: u64 = 4;

/// The smallest memory budget. With less, a worker could not even read a table.
const MIN_BUDGET: u64 = 48 << 20;

/// Returns the capacity of the memory budget of a worker with these resources. Small work units are not in the budget,
/// and need only half of their share on average.
pub(super) fn budget_capacity(idle: &WorkerResources) -> u64 {
    (idle.memory + u64::from(idle.slots) * NEGLIGIBLE_MEMORY / 2).max(MIN_BUDGET)
}

/// The resources that a worker advertises, in addition to its [slots](crate::Options::slots).
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Resources {
    /// Labels that jobs can require, such as `gpu` or `zone=eu-1`.
    pub labels: BTreeSet<String>,
    /// The memory that the worker may use in all, in bytes. The limit of the process applies if it is lower, or
    /// if this is `None`; see [`dml_compute::memory::process_limit`].
    pub memory: Option<u64>,
    /// The most that the worker may keep among the temporary files, in bytes: the chunks of large datasets, and the rows of
    /// fits that exceed its memory. The default is a quarter of the free space.
    pub disk_cache: Option<u64>,
    /// The settings for imported ONNX models.
    pub onnx: OnnxOptions,
    /// The settings for the steps of workflows.
    pub workflows: WorkflowOptions,
    /// The bucket for datasets, batch predictions and files. Without one, they are kept on the db nodes.
    pub storage: Option<Storage>,
    /// The time for which this worker's audit events are kept. The default is 400 days.
    pub audit_retention: Option<Duration>,
    /// The provider for single sign-on. It implies [`guarded`](crate::Options::guarded).
    pub identity_provider: Option<IdentityProvider>,
    /// The certificate with which the worker is served, so that its expiry is monitored.
    pub identity: Option<Identity>,
    /// The directory in which a stopping worker leaves the logged rows that it cannot store, for the next one. Its parent
    /// must exist, and no other user may write to it.
    #[doc(hidden)]
    pub spool: Option<PathBuf>,
}

impl Resources {
    /// Returns the worker's memory limit in bytes, or `u64::MAX` if none is known.
    #[doc(hidden)]
    pub fn memory_limit(&self) -> u64 {
        self.memory.into_iter().chain(dml_compute::memory::process_limit()).min().unwrap_or(u64::MAX)
    }

    /// Divides the memory. Returns the size of the blob cache, which is at most `cache_bytes`, and the resources
    /// of the idle worker.
    pub(super) fn divide(self, slots: usize, cache_bytes: usize) -> (usize, WorkerResources) {
        let limit = self.memory_limit();
        let cache_bytes = (cache_bytes as u64).min(limit / BLOB_CACHE_DIVISOR);
        // Small work units reserve no memory, so their number must be limited instead.
        let slots = (slots as u64).min((limit / SMALL_UNITS_DIVISOR / NEGLIGIBLE_MEMORY).max(1));
        let small_units = slots * NEGLIGIBLE_MEMORY;
        let mut idle = WorkerResources::default();
        idle.labels = self.labels;
        idle.slots = u32::try_from(slots).unwrap_or(u32::MAX);
        idle.memory =
            limit.saturating_sub(BASE_MEMORY + limit / HEADROOM_DIVISOR + cache_bytes + small_units);
        idle.free_memory = idle.memory;
        idle.threads = rayon::current_num_threads() as u32;
        (cache_bytes as usize, idle)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn slots_and_caches_shrink_with_the_memory() {
        let (cache_bytes, idle) =
            Resources { memory: Some(384 * MIB), ..Resources::default() }.divide(64, 64 << 20);
        assert_eq!((cache_bytes as u64, idle.slots, idle.memory), (24 * MIB, 6, 168 * MIB));
    }
}

//! A summary of the work that a node schedules, from which any node can tell which busy workers have a reason to poll.
//!
//! A bulletin is only a hint. Claims and renewals still make every decision, so a stale one costs a request or a delay.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};

use serde::{Deserialize, Serialize};

use super::{Claim, JobClass, Node, matching::ClaimFilter};
use crate::id::Digest;

/// The maximum number of resources that are listed for one class. The others appear as these run out of work.
const MAX_ROOTS: usize = 256;

/// The running and the available work of one node. It stays the same while a large job works through its units.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Bulletin {
    /// The open jobs that have a lease.
    running: BTreeSet<Digest>,
    available: Vec<AvailableWork>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct AvailableWork {
    class: JobClass,
    /// The number of free work units of each resource, rounded up to a power of two.
    units: BTreeMap<Digest, u64>,
}

impl Node {
    /// Summarizes the jobs that this node schedules, in time proportional to their number.
    #[doc(hidden)]
    pub fn bulletin(&self) -> Bulletin {
        let mut running = BTreeSet::new();
        let mut classes: BTreeMap<_, BTreeMap<Digest, u64>> = BTreeMap::new();
        for id in self.scheduler.jobs() {
            let leased = self.leases.count(id);
            if leased > 0 {
                running.insert(id);
            }
            if self.scheduler.is_ready(&id)
                && let Some(class) = self.scheduler.owner_of(&id).zip(self.scheduler.class_of(&id))
                && let units = classes.entry(class).or_default()
                && units.len() < MAX_ROOTS
                && let Some(job) = self.catalog.job(&id)
            {
                let taken = job.progress.units.len() as u64 + u64::from(leased);
                // A job without free units may have its reduce step left. If not, the next claim parks it.
                let free = u64::from(job.window_end()).saturating_sub(taken).max(1);
                *units.entry(self.catalog.root(id)).or_default() += free;
            }
        }
        let mut available = Vec::new();
        for ((owner, (requirements, priority)), mut units) in classes {
            units.values_mut().for_each(|count| *count = count.next_power_of_two());
            let class = JobClass { requirements: requirements.clone(), priority, owner: owner.into() };
            available.push(AvailableWork { class, units });
        }
        Bulletin { running, available }
    }
}

impl Bulletin {
    /// Adds the bulletin of another node.
    pub fn extend(&mut self, other: &Self) {
        self.running.extend(&other.running);
        self.available.extend_from_slice(&other.available);
    }

    /// Returns `true` if the job is open and has a lease.
    pub fn is_running(&self, job: &Digest) -> bool {
        self.running.contains(job)
    }

    /// Removes one work unit that the claim would accept. Returns `false` if there is none.
    pub fn take_unit(&mut self, claim: &Claim) -> bool {
        let filter = ClaimFilter::new(claim);
        let accepts = |class: &JobClass| filter.accepts(&class.owner, &class.requirements, class.priority);
        let accepted = self.available.iter_mut().filter(|work| accepts(&work.class));
        for (root, count) in accepted.flat_map(|work| &mut work.units) {
            if *count > 0 && !filter.excluded_roots().contains(root) {
                *count -= 1;
                return true;
            }
        }
        false
    }

    /// Returns `true` if some work needs more than the claim's free resources, so that the claim may reserve its worker.
    pub fn may_reserve(&self, claim: &Claim) -> bool {
        let filter = ClaimFilter::new(claim);
        self.available.iter().any(|AvailableWork { class, .. }| {
            filter.is_eligible(&class.owner, &class.requirements, class.priority)
                && !filter.has_space_for(&class.requirements)
        })
    }
}

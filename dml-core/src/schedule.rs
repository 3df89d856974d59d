//! Fair scheduling of jobs on one node.
//!
//! Jobs are ordered by priority, then by fewest grants, then by whether the worker has cached their dataset,
//! then by age. Jobs with no available work unit are parked, so that choosing a job does not scan all open
//! jobs. Each scheduling class has its own queue, so that a worker never scans jobs that it cannot run.
//!
//! Each owner has its own queues too. The caller decides whose turn it is.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    string::String,
};
use core::cmp::Reverse;

use crate::{id::Digest, resources::Requirements};

/// The sort key of a job. The job with the smallest key is scheduled first.
pub type SchedulingKey = (Reverse<i32>, u64, Reverse<bool>, u64, Digest);

/// The properties that determine a job's scheduling order, apart from its number of grants.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SchedulingParams {
    /// The priority. Higher values are scheduled first.
    pub priority: i32,
    /// The creation time. Older jobs are scheduled first.
    pub created_ms: u64,
    /// The dataset that the job reads.
    pub dataset: Digest,
}

/// The owner, which is empty for a common resource, and the scheduling class of the jobs in a queue.
pub(crate) type QueueId = (String, Requirements);

/// An open job.
struct OpenJob {
    params: SchedulingParams,
    /// The training, study or prediction that the job belongs to.
    root: Digest,
    queue: QueueId,
    /// The number of work units granted, counted from the minimum among its owner's open jobs when this one opened.
    grants: u64,
    /// Set if the job may have an available work unit.
    ready: bool,
}

impl OpenJob {
    fn queue_key(&self, job: Digest) -> QueueKey {
        (Reverse(self.params.priority), self.grants, self.params.created_ms, job)
    }
}

/// A [`SchedulingKey`] without the data locality, which depends on the worker.
type QueueKey = (Reverse<i32>, u64, u64, Digest);

/// A fair queue of open jobs, which tracks their grants and whether they may have work available.
#[derive(Default)]
pub struct Scheduler {
    open: BTreeMap<Digest, OpenJob>,
    /// The number of open jobs with each owner and grant count.
    grant_counts: BTreeMap<(String, u64), usize>,
    /// The queues that have a ready job.
    ready: BTreeMap<QueueId, ClassQueue>,
    /// Set if a job has been opened or woken since [`Self::take_new_work`].
    has_new_work: bool,
}

/// An owner's ready jobs of one scheduling class.
#[derive(Default)]
struct ClassQueue {
    jobs: BTreeSet<QueueKey>,
    by_dataset: BTreeSet<(Digest, QueueKey)>,
}

impl ClassQueue {
    /// Returns the key of the first eligible job for a worker that has cached the datasets in `have`.
    fn next(&self, have: &[Digest], is_eligible: impl Fn(&QueueKey) -> bool) -> Option<SchedulingKey> {
        let any = scheduling_key(self.jobs.iter().find(|key| is_eligible(key))?, false);
        let local = have.iter().filter_map(|dataset| {
            let from = (*dataset, (Reverse(i32::MAX), 0, 0, Digest::MIN));
            let of_dataset = self.by_dataset.range(from..).take_while(|(indexed, _)| indexed == dataset);
            let key = of_dataset.map(|(_, key)| key).find(|key| is_eligible(key))?;
            Some(scheduling_key(key, true))
        });
        local.chain([any]).min()
    }
}

/// A summary of an owner's ready jobs of one scheduling class.
pub(crate) struct ReadyClass<'a> {
    pub(crate) owner: &'a str,
    pub(crate) class: &'a Requirements,
    pub(crate) jobs: u32,
    /// The job that is next in turn, and its priority.
    pub(crate) first: Digest,
    pub(crate) priority: i32,
}

impl Scheduler {
    /// Opens a job in the default class, or updates its parameters.
    ///
    /// A new job starts with the lowest grant count among the open jobs, so it neither starves nor starves
    /// the others.
    pub fn open(&mut self, job: Digest, params: SchedulingParams) {
        self.open_in_class(job, job, params, Requirements::default());
    }

    /// Like [`Self::open`], for a job that belongs to the resource `root` and has requirements.
    pub fn open_in_class(
        &mut self,
        job: Digest,
        root: Digest,
        params: SchedulingParams,
        class: Requirements,
    ) {
        self.open_in_queue(job, root, params, (String::new(), class));
    }

    pub(crate) fn open_in_queue(
        &mut self,
        job: Digest,
        root: Digest,
        params: SchedulingParams,
        queue: QueueId,
    ) {
        let (owner, _) = &queue;
        let mut counts = self.grant_counts.range((owner.clone(), 0)..=(owner.clone(), u64::MAX));
        let least = counts.next().map_or(0, |((_, grants), _)| *grants);
        let grants = self.remove(&job).map_or(least, |open| open.grants);
        self.insert(job, OpenJob { params, root, queue, grants, ready: true });
        self.has_new_work = true;
    }

    /// Removes a job.
    pub fn close(&mut self, job: &Digest) {
        self.remove(job);
    }

    /// Records that one of the job's work units was leased.
    pub fn record_grant(&mut self, job: &Digest) {
        self.update(job, |open| open.grants += 1);
    }

    /// Marks a job as possibly having work available.
    pub fn wake(&mut self, job: &Digest) {
        if self.is_open(job) && !self.is_ready(job) {
            self.update(job, |open| open.ready = true);
            self.has_new_work = true;
        }
    }

    /// Returns `true` if a job has been opened or woken since the previous call.
    pub(crate) fn take_new_work(&mut self) -> bool {
        core::mem::take(&mut self.has_new_work)
    }

    /// Marks a job as having no work available until [`Self::wake`] is called.
    pub fn park(&mut self, job: &Digest) {
        self.update(job, |open| open.ready = false);
    }

    /// Returns the next job for a worker that has cached the datasets in `have`.
    pub fn next(&self, have: &[Digest]) -> Option<Digest> {
        self.next_matching(have, &[], |_, _| true)
    }

    /// Like [`Self::next`], among the jobs whose resource is not in `except` and whose class and priority the
    /// worker `accepts`. A worker that accepts a class at some priority must also accept it at higher ones.
    pub fn next_matching(
        &self,
        have: &[Digest],
        except: &[Digest],
        accepts: impl Fn(&Requirements, i32) -> bool,
    ) -> Option<Digest> {
        self.next_accepted(have, except, &|_, class, priority| accepts(class, priority))
    }

    /// Like [`Self::next_matching`], and also passes the owner to `accepts`.
    pub(crate) fn next_accepted(
        &self,
        have: &[Digest],
        except: &[Digest],
        accepts: &dyn Fn(&str, &Requirements, i32) -> bool,
    ) -> Option<Digest> {
        let is_eligible = |(.., job): &QueueKey| except.is_empty() || !except.contains(&self.open[job].root);
        let candidates = self.ready.iter().filter_map(|((owner, class), queue)| {
            queue.next(have, is_eligible).filter(|(Reverse(priority), ..)| accepts(owner, class, *priority))
        });
        candidates.min().map(|(.., job)| job)
    }

    /// Returns the class and the priority of an open job.
    pub(crate) fn class_of(&self, job: &Digest) -> Option<(&Requirements, i32)> {
        self.open.get(job).map(|open| (&open.queue.1, open.params.priority))
    }

    /// Returns the owner of an open job.
    pub(crate) fn owner_of(&self, job: &Digest) -> Option<&str> {
        self.open.get(job).map(|open| open.queue.0.as_str())
    }

    /// Returns the classes that may have work available.
    pub(crate) fn ready_classes(&self) -> impl Iterator<Item = ReadyClass<'_>> {
        self.ready.iter().filter_map(|((owner, class), queue)| {
            let &(Reverse(priority), .., first) = queue.jobs.first()?;
            Some(ReadyClass { owner, class, jobs: queue.jobs.len() as u32, first, priority })
        })
    }

    /// Returns `true` if the job is open.
    pub fn is_open(&self, job: &Digest) -> bool {
        self.open.contains_key(job)
    }

    /// Returns `true` if the job may have work available.
    pub(crate) fn is_ready(&self, job: &Digest) -> bool {
        self.open.get(job).is_some_and(|open| open.ready)
    }

    /// Returns the number of open jobs.
    pub(crate) fn len(&self) -> usize {
        self.open.len()
    }

    /// Returns the number of jobs that may have work available, and their highest priority.
    pub fn ready(&self) -> (u32, i32) {
        let jobs = self.ready_classes().map(|ready| ready.jobs).sum();
        (jobs, self.ready_classes().map(|ready| ready.priority).max().unwrap_or(0))
    }

    /// Returns the open jobs.
    pub(crate) fn jobs(&self) -> impl Iterator<Item = Digest> {
        self.open.keys().copied()
    }

    fn update(&mut self, job: &Digest, change: impl FnOnce(&mut OpenJob)) {
        if let Some(mut open) = self.remove(job) {
            change(&mut open);
            self.insert(*job, open);
        }
    }

    fn insert(&mut self, job: Digest, open: OpenJob) {
        if open.ready {
            let queue = self.ready.entry(open.queue.clone()).or_default();
            queue.jobs.insert(open.queue_key(job));
            queue.by_dataset.insert((open.params.dataset, open.queue_key(job)));
        }
        *self.grant_counts.entry((open.queue.0.clone(), open.grants)).or_default() += 1;
        self.open.insert(job, open);
    }

    fn remove(&mut self, job: &Digest) -> Option<OpenJob> {
        let open = self.open.remove(job)?;
        if let Some(queue) = self.ready.get_mut(&open.queue) {
            queue.jobs.remove(&open.queue_key(*job));
            queue.by_dataset.remove(&(open.params.dataset, open.queue_key(*job)));
            if queue.jobs.is_empty() {
                self.ready.remove(&open.queue);
            }
        }
        let count = (open.queue.0.clone(), open.grants);
        let level = self.grant_counts.get_mut(&count).expect("every open job was counted");
        *level -= 1;
        if *level == 0 {
            self.grant_counts.remove(&count);
        }
        Some(open)
    }
}

fn scheduling_key(&(priority, grants, created, job): &QueueKey, local: bool) -> SchedulingKey {
    (priority, grants, Reverse(local), created, job)
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::{vec, vec::Vec};
    use proptest::prelude::*;

    fn id(n: u8) -> Digest {
        Digest::of(&[n])
    }

    fn params(priority: i32, created_ms: u64, dataset: u8) -> SchedulingParams {
        SchedulingParams { priority, created_ms, dataset: id(dataset) }
    }

    #[test]
    fn jobs_get_equal_shares_including_new_ones() {
        let mut scheduler = Scheduler::default();
        let mut order = Vec::new();
        [0, 1].into_iter().for_each(|job| scheduler.open(id(job), params(0, 0, 9)));
        for step in 0..100 {
            if step == 40 {
                scheduler.open(id(2), params(0, 0, 9));
            }
            let next = scheduler.next(&[]).expect("jobs are open");
            scheduler.record_grant(&next);
            order.push(next);
        }
        let count = |part: &[Digest], job| part.iter().filter(|grants| **grants == id(job)).count();
        assert_eq!([count(&order[..40], 0), count(&order[..40], 1)], [20, 20]);
        assert_eq!([0, 1, 2].map(|job| count(&order[40..], job)), [20, 20, 20]);
    }

    #[test]
    fn new_job_starts_at_the_lowest_grant_count() {
        let mut scheduler = Scheduler::default();
        [0, 1].into_iter().for_each(|job| scheduler.open(id(job), params(0, 0, 9)));
        (0..9).for_each(|_| scheduler.record_grant(&id(0)));
        scheduler.record_grant(&id(1));
        scheduler.open(id(2), params(0, 1, 9));
        let order = [(); 4].map(|()| {
            let next = scheduler.next(&[]).expect("jobs are open");
            scheduler.record_grant(&next);
            next
        });
        assert_eq!(order, [1, 2, 1, 2].map(id));
    }

    #[test]
    fn order_is_priority_then_grants_then_locality_then_age() {
        let mut scheduler = Scheduler::default();
        scheduler.open(id(0), params(0, 1, 8));
        scheduler.open(id(1), params(0, 2, 9));
        assert_eq!(scheduler.next(&[]), Some(id(0)), "the older");
        assert_eq!(scheduler.next(&[id(9)]), Some(id(1)), "the one with cached data");
        scheduler.record_grant(&id(1));
        assert_eq!(scheduler.next(&[id(9)]), Some(id(0)), "the one with fewer grants");
        scheduler.open(id(1), params(1, 2, 9));
        assert_eq!(scheduler.next(&[]), Some(id(1)), "the higher priority");
        scheduler.park(&id(1));
        assert_eq!(scheduler.next(&[id(9)]), Some(id(0)), "the one that is not parked");
        scheduler.park(&id(0));
        assert_eq!(scheduler.next(&[id(9)]), None);
        scheduler.wake(&id(0));
        scheduler.close(&id(0));
        assert_eq!(scheduler.next(&[id(8), id(9)]), None);
    }

    proptest! {
        /// The index chooses what a scan of all jobs would choose.
        #[test]
        fn index_matches_a_full_scan(moves in proptest::collection::vec((0u8..6, 0u8..6, -1i32..2, 0u64..3, 0u8..3), 1..60)) {
            let mut scheduler = Scheduler::default();
            for (operation, job, priority, created, dataset) in moves {
                match operation {
                    0 | 1 => scheduler.open(id(job), params(priority, created, dataset)),
                    2 => scheduler.record_grant(&id(job)),
                    3 => scheduler.wake(&id(job)),
                    4 => scheduler.park(&id(job)),
                    _ => scheduler.close(&id(job)),
                }
                for have in [vec![], vec![id(0)], vec![id(1), id(2)]] {
                    let ready = scheduler.open.iter().filter(|(_, open)| open.ready);
                    let keys = ready.map(|(job, open)| scheduling_key(&open.queue_key(*job), have.contains(&open.params.dataset)));
                    prop_assert_eq!(scheduler.next(&have), keys.min().map(|(.., job)| job));
                }
            }
            let jobs: Vec<Digest> = scheduler.open.keys().copied().collect();
            jobs.iter().for_each(|job| scheduler.close(job));
            prop_assert!(scheduler.grant_counts.is_empty() && scheduler.ready.is_empty());
        }
    }
}

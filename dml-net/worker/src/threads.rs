//! The threads of work units. They are separate from rayon's global pool, which serves requests, and have a lower priority.
//!
//! Each running unit has a pool to itself. In a shared one, its parallel loops would wait behind the long tasks of other units,
//! and it could not be suspended inside a loop.

use std::sync::{Mutex, MutexGuard, PoisonError};

use dml_net_transport::process::is_background;
use rayon::{ThreadPool, ThreadPoolBuildError, ThreadPoolBuilder};

/// The amount by which the nice value of a work unit exceeds that of a request, which then gets three times its CPU share.
const NICENESS: i32 = 5;

/// The same where somebody works at the machine. Their programs then get nine times a work unit's share.
const BACKGROUND_NICENESS: i32 = 10;

/// The number of pools that are kept for later units.
const MAX_IDLE_POOLS: usize = 8;

/// The thread pools that no work unit is using.
#[derive(Default)]
pub(super) struct UnitPools(Mutex<Vec<ThreadPool>>);

impl UnitPools {
    /// Runs `work` and its parallel loops on `threads` threads that run nothing else. Blocks until it ends.
    pub(super) fn run<T: Send>(
        &self,
        threads: usize,
        work: impl FnOnce() -> T + Send,
    ) -> Result<T, ThreadPoolBuildError> {
        let niceness = if is_background() { BACKGROUND_NICENESS } else { NICENESS };
        let pool = self.take(threads).map_or_else(|| background_pool("dml-unit", threads, niceness), Ok)?;
        let output = pool.install(work);
        let mut idle = self.lock();
        idle.insert(0, pool);
        idle.truncate(MAX_IDLE_POOLS);
        Ok(output)
    }

    fn take(&self, threads: usize) -> Option<ThreadPool> {
        let mut idle = self.lock();
        let index = idle.iter().position(|pool| pool.current_num_threads() == threads)?;
        Some(idle.remove(index))
    }

    fn lock(&self) -> MutexGuard<'_, Vec<ThreadPool>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Starts a pool whose threads add `niceness` to their nice value.
pub(super) fn background_pool(
    name: &'static str,
    threads: usize,
    niceness: i32,
) -> Result<ThreadPool, ThreadPoolBuildError> {
    let builder = ThreadPoolBuilder::new().num_threads(threads).thread_name(move |_| name.into());
    builder.start_handler(move |_| lower_priority(niceness)).build()
}

#[cfg(target_os = "linux")]
fn lower_priority(niceness: i32) {
    let _ = rustix::process::nice(niceness);
}

/// Only Linux has a nice value per thread. A low priority elsewhere yields entirely, so it is kept for the background.
#[cfg(not(target_os = "linux"))]
fn lower_priority(_niceness: i32) {
    #[cfg(any(windows, target_os = "macos"))]
    if is_background() {
        let _ = thread_priority::set_current_thread_priority(thread_priority::ThreadPriority::Min);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;

    #[test]
    fn a_unit_that_occupies_its_threads_holds_up_no_request_and_no_other_unit() {
        let pools = UnitPools::default();
        let threads = rayon::current_num_threads();
        let [occupied, released] = [(); 2].map(|()| Barrier::new(threads + 1));
        let occupy = || rayon::broadcast(|_| [occupied.wait(), released.wait()]);
        std::thread::scope(|scope| {
            scope.spawn(|| pools.run(threads, occupy).unwrap());
            occupied.wait();
            assert_eq!(rayon::join(|| 1, || 2), (1, 2));
            assert_eq!(pools.run(threads, || rayon::join(|| 1, || 2)).unwrap(), (1, 2));
            released.wait();
        });
        assert_eq!(pools.lock().len(), 2);
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn a_unit_has_a_lower_priority_also_in_a_reused_pool() {
        let nice_value = || rustix::process::nice(0).unwrap();
        let own = nice_value();
        let pools = UnitPools::default();
        for _ in 0..2 {
            assert_eq!(pools.run(1, nice_value).unwrap(), (own + NICENESS).min(19));
        }
        assert_eq!((nice_value(), pools.lock().len()), (own, 1));
    }
}

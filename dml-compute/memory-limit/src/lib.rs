//! The memory that the process may use, and its measurement. Db nodes need this without the rest of `dml-compute`.

mod cgroup;
pub mod child;
pub mod meter;

use std::{
    path::Path,
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

use sysinfo::{MemoryRefreshKind, System};

/// Returns the lowest limit on the memory of this process, in bytes.
pub fn process_limit() -> Option<u64> {
    [machine_total(), cgroup::limit(Path::new("/")), rlimit::limit()].into_iter().flatten().min()
}

/// Returns the memory that the machine and the limits of this process leave unused, as measured recently.
pub fn unused_bytes() -> u64 {
    const MAX_AGE: Duration = Duration::from_millis(100);
    static LATEST: Mutex<Option<(Instant, u64)>> = Mutex::new(None);
    let mut latest = LATEST.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some((_, bytes)) = latest.filter(|(at, _)| at.elapsed() < MAX_AGE) {
        return bytes;
    }
    let in_machine = machine().map_or(0, |system| system.available_memory());
    let in_cgroup = cgroup::limit(Path::new("/")).map(|limit| limit.saturating_sub(child::cgroup_bytes()));
    let in_rlimit =
        rlimit::limit().map(|limit| limit.saturating_sub(child::resident_bytes(std::process::id())));
    let bytes = in_cgroup.into_iter().chain(in_rlimit).fold(in_machine, u64::min);
    *latest = Some((Instant::now(), bytes));
    bytes
}

fn machine_total() -> Option<u64> {
    Some(machine()?.total_memory()).filter(|bytes| *bytes > 0)
}

fn machine() -> Option<System> {
    let mut system = System::new().ok()?;
    system.refresh_memory_specifics(MemoryRefreshKind::nothing().with_ram());
    Some(system)
}

#[cfg(not(all(unix, not(target_os = "openbsd"))))]
mod rlimit {
    pub(super) fn limit() -> Option<u64> {
        None
    }
}

/// Resource limits. They count address space, including what is reserved and never used.
#[cfg(all(unix, not(target_os = "openbsd")))]
mod rlimit {
    use rustix::process::{Resource, getrlimit};

    /// Address space of the program's code and libraries. `RLIMIT_DATA` does not count it.
    const CODE_BYTES: u64 = 64 << 20;

    /// Rust's default stack size.
    const STACK_BYTES: u64 = 2 << 20;

    /// A worker has a thread per CPU in each of the rayon pool, the async runtime and its slots, and some more
    /// for blocking I/O.
    const THREADS_PER_CPU: u64 = 3;
    const OTHER_THREADS: u64 = 10;

    /// Allocators reserve arenas in large steps and fragment them. One part in this many is left for that.
    const ALLOCATOR_DIVISOR: u64 = 4;

    pub(super) fn limit() -> Option<u64> {
        let cpus = std::thread::available_parallelism().map_or(1, |cpus| cpus.get() as u64);
        let limits = [(Resource::As, CODE_BYTES), (Resource::Data, 0)].into_iter();
        limits.filter_map(|(resource, code)| Some(usable(getrlimit(resource).current?, code, cpus))).min()
    }

    /// Returns the part of an address space limit that allocations can fill.
    fn usable(limit: u64, code_bytes: u64, cpus: u64) -> u64 {
        let stacks = (THREADS_PER_CPU * cpus + OTHER_THREADS) * STACK_BYTES;
        let heap = limit.saturating_sub(code_bytes + stacks);
        heap - heap / ALLOCATOR_DIVISOR
    }

    #[cfg(test)]
    mod tests {
        use super::*;

        #[test]
        fn reserved_address_space_is_not_usable() {
            assert_eq!(usable(400 << 20, CODE_BYTES, 2), 228 << 20);
            assert!(usable(400 << 20, CODE_BYTES, 16) < usable(400 << 20, 0, 16));
            assert_eq!(usable(1 << 20, CODE_BYTES, 2), 0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_is_at_most_the_machines_memory() {
        let total = machine_total().unwrap();
        assert!((1 << 20..=total).contains(&process_limit().unwrap()));
        assert!((1..process_limit().unwrap()).contains(&unused_bytes()));
    }
}

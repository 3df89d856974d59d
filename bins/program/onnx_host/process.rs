//! The limits that a host puts on its own process, and its exit.

use std::{thread, time::Duration};

use sysinfo::{ProcessRefreshKind, ProcessesToUpdate, System};

const MEMORY_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Limits the memory that this process can allocate, and makes it the first victim if the machine runs out.
///
/// Every step is best effort, because a sandbox may forbid it and other systems than Linux have no `/proc`.
pub(super) fn confine(memory: Option<u64>) {
    let _ = std::fs::write("/proc/self/oom_score_adj", "1000");
    // Started as /proc/self/exe, the process would be listed as "exe".
    let _ = std::fs::write("/proc/self/comm", "dml-onnx");
    #[cfg(unix)]
    {
        use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
        // Unlike the limit on address space, this one ignores mapped libraries and unused reservations.
        let limit = memory.into_iter().chain(getrlimit(Resource::Data).current).min();
        let _ = setrlimit(Resource::Data, Rlimit { current: limit, maximum: limit });
        // A model that crashes on every request must not fill the disk.
        let _ = setrlimit(Resource::Core, Rlimit { current: Some(0), maximum: Some(0) });
    }
    // Only Linux counts mapped memory toward RLIMIT_DATA.
    if let Some(limit) = memory.filter(|_| !cfg!(target_os = "linux")) {
        thread::spawn(move || wait_until_larger_than(limit).inspect(|_| exit()));
    }
}

/// Returns this process's resident memory once it exceeds `limit`, or `None` if the system does not report it.
fn wait_until_larger_than(limit: u64) -> Option<u64> {
    let pid = sysinfo::get_current_pid().ok()?;
    let mut system = System::new().ok()?;
    loop {
        let memory = ProcessRefreshKind::nothing().with_memory();
        let _ = system.refresh_processes_specifics(ProcessesToUpdate::Some(&[pid]), false, memory);
        let resident = system.process(pid)?.memory();
        if resident > limit {
            return Some(resident);
        }
        thread::sleep(MEMORY_POLL_INTERVAL);
    }
}

/// Ends the process at once. A normal exit would run ONNX Runtime's destructors, which can wait for a running model.
pub(super) fn exit() -> ! {
    #[cfg(unix)]
    let _ = rustix::process::kill_process(rustix::process::getpid(), rustix::process::Signal::KILL);
    std::process::abort()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growth_beyond_the_limit_is_detected() {
        let limit = wait_until_larger_than(0).unwrap() + (32 << 20);
        let watcher = thread::spawn(move || wait_until_larger_than(limit));
        let _allocation = std::hint::black_box(vec![1_u8; usize::try_from(limit).unwrap()]);
        assert!(watcher.join().unwrap() > Some(limit));
    }
}

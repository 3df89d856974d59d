//! The limits that a host puts on its own process, and its exit.

/// Limits the memory that this process can allocate, and makes it the first victim if the machine runs out.
///
/// Every step is best effort, because a sandbox may forbid it. On other systems than Linux, the worker enforces the limit.
#[cfg_attr(not(unix), expect(unused_variables, reason = "the worker's job object has the limit"))]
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
}

/// Ends the process at once. A normal exit would run ONNX Runtime's destructors, which can wait for a running model.
pub(super) fn exit() -> ! {
    #[cfg(unix)]
    let _ = rustix::process::kill_process(rustix::process::getpid(), rustix::process::Signal::KILL);
    std::process::abort()
}

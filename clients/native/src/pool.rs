//! Runs work without the GIL, in thread pools that a forked process replaces.
//!
//! Rayon's global pool must never start: a forked child would wait forever for its threads. Each call has a pool to
//! itself, so one row does not queue behind another thread's batch.

use std::{
    mem, process,
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
        mpsc::{self, RecvTimeoutError},
    },
    time::Duration,
};

use pyo3::{exceptions::PyRuntimeError, prelude::*};
use rayon::{ThreadPool, ThreadPoolBuilder};

/// Time between two checks for Ctrl-C.
const SIGNAL_INTERVAL: Duration = Duration::from_millis(100);

const MAX_IDLE_POOLS: usize = 16;

struct IdlePools {
    /// The process that has their threads.
    process: u32,
    /// Each pool with its requested size, least recently used first.
    pools: Vec<(usize, ThreadPool)>,
}

/// Locks the idle pools. Python forks only with the GIL, so a lock that is held only with it is free in the child.
fn idle_pools(_gil: Python<'_>) -> MutexGuard<'static, IdlePools> {
    static IDLE: Mutex<IdlePools> = Mutex::new(IdlePools { process: 0, pools: Vec::new() });
    let mut idle = IDLE.lock().unwrap_or_else(PoisonError::into_inner);
    let current = process::id();
    if idle.process != current {
        idle.process = current;
        // Dropping a pool takes locks that the parent's threads may have held.
        mem::forget(mem::take(&mut idle.pools));
    }
    idle
}

fn acquire(py: Python<'_>, threads: usize) -> PyResult<ThreadPool> {
    let mut idle = idle_pools(py);
    if let Some(at) = idle.pools.iter().rposition(|(size, _)| *size == threads) {
        return Ok(idle.pools.remove(at).1);
    }
    let pool = ThreadPoolBuilder::new().num_threads(threads).thread_name(|_| "dml-predict".into()).build();
    pool.map_err(|error| PyRuntimeError::new_err(format!("cannot start threads: {error}")))
}

/// Returns the limit that joblib sets for its child processes, or 0 for one thread per core.
fn default_threads() -> usize {
    let Ok(limit) = std::env::var("OMP_NUM_THREADS") else { return 0 };
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    limit.split(',').next().and_then(|outer| outer.trim().parse().ok()).unwrap_or(0).min(cores)
}

/// Runs `work` on `threads` threads, or on the default number for 0. Its argument becomes true if a signal handler raises
/// an exception, which is then returned.
pub(crate) fn run<T: Send>(
    py: Python<'_>,
    threads: usize,
    work: impl FnOnce(&AtomicBool) -> T + Send,
) -> PyResult<T> {
    let threads = if threads == 0 { default_threads() } else { threads };
    let pool = acquire(py, threads)?;
    let interrupted = &AtomicBool::new(false);
    let result = py.detach(|| {
        pool.in_place_scope(|scope| {
            let (sender, receiver) = mpsc::sync_channel(1);
            scope.spawn(move |_| {
                // After an interrupt, nothing receives the result.
                let _ = sender.send(work(interrupted));
            });
            let result = wait(&receiver);
            interrupted.store(result.is_err(), Ordering::Relaxed);
            result
        })
    });
    let mut idle = idle_pools(py);
    if idle.pools.len() == MAX_IDLE_POOLS {
        idle.pools.remove(0);
    }
    idle.pools.push((threads, pool));
    result
}

fn wait<T>(receiver: &mpsc::Receiver<T>) -> PyResult<T> {
    loop {
        match receiver.recv_timeout(SIGNAL_INTERVAL) {
            Ok(result) => return Ok(result),
            Err(RecvTimeoutError::Timeout) => {
                Python::try_attach(|py| py.check_signals()).unwrap_or(Ok(()))?
            }
            Err(RecvTimeoutError::Disconnected) => {
                return Err(PyRuntimeError::new_err("the extension module panicked"));
            }
        }
    }
}

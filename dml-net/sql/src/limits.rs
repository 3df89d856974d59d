//! The limits of a query, and the watchdog that enforces those on time and disk space.
//!
//! Time is checked between SQLite's instructions, so planning or one long function call can exceed it. On Linux, the disk
//! limit covers all temporary files together. Elsewhere, it covers the tables and the result separately, but not sorts.

use std::{
    fs,
    sync::LazyLock,
    thread::{self, ThreadId},
    time::{Duration, Instant},
};

use dml_net_protocol::{format::size, problem::Problem};

use crate::over_limit;

/// The memory of all queries in a process together. SQLite has no limit per connection.
pub(super) static MAX_HEAP_BYTES: LazyLock<u64> = LazyLock::new(|| {
    let limit = dml_memory_limit::process_limit().unwrap_or(u64::MAX);
    limit.saturating_sub(256 << 20).max(limit / 3).min(512 << 20)
});

/// The page cache of one database, which is also the size at which a sort spills to disk.
pub(super) const CACHE_BYTES: u64 = 16 << 20;

/// The maximum size of a string, and of a row.
pub(super) const MAX_VALUE_BYTES: u64 = 4 << 20;

/// The time between two measurements of the temporary files.
const DISK_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The stack of a thread that runs a query. SQLite compiles expressions recursively, and merging subqueries can make
/// one as deep as the query is long. Only the pages in use take memory.
const STACK_BYTES: usize = 256 << 20;

/// Runs `work` on a thread whose stack suffices for any query, and waits for it. A user's query must be prepared only
/// within this.
#[doc(hidden)]
pub fn on_query_thread<T: Send>(work: impl FnOnce() -> Result<T, Problem> + Send) -> Result<T, Problem> {
    thread::scope(|scope| {
        let spawned =
            thread::Builder::new().name("sql".into()).stack_size(STACK_BYTES).spawn_scoped(scope, work);
        let running = spawned
            .map_err(|error| Problem::unavailable(format!("cannot start a thread for the query: {error}")))?;
        running.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// The limits that a definition can change.
#[derive(Debug, Clone, Copy)]
#[doc(hidden)]
pub struct QueryLimits {
    /// The time for loading the tables and running the query.
    pub time: Duration,
    /// The size of the temporary files in bytes.
    pub disk: u64,
    /// The number of rows in the result.
    pub rows: u64,
}

impl Default for QueryLimits {
    fn default() -> Self {
        Self { time: Duration::from_secs(600), disk: 10 << 30, rows: 100_000_000 }
    }
}

impl QueryLimits {
    pub(super) fn disk_error(&self) -> Problem {
        over_limit(format!(
            "the query needs more than {} of temporary files, or the disk is full: select fewer rows or columns, or \
             raise limits.disk",
            size(self.disk)
        ))
    }
}

/// Decides whether a query must stop.
pub(super) struct Watchdog {
    limits: QueryLimits,
    is_cancelled: Box<dyn Fn() -> bool + Send>,
    started: Instant,
    disk_checked: Instant,
    /// The thread that runs the query, and the bytes that it had written before.
    thread: ThreadId,
    written_before: Option<u64>,
}

impl Watchdog {
    pub(super) fn new(limits: QueryLimits, is_cancelled: Box<dyn Fn() -> bool + Send>) -> Self {
        let started = Instant::now();
        Self {
            limits,
            is_cancelled,
            started,
            disk_checked: started,
            thread: thread::current().id(),
            written_before: bytes_written_by_thread(),
        }
    }

    pub(super) fn check(&mut self) -> Result<(), Problem> {
        if (self.is_cancelled)() {
            return Err(Problem::unavailable("the query was cancelled"));
        }
        let now = Instant::now();
        if now - self.started > self.limits.time {
            return Err(over_limit(format!(
                "the query ran for more than {:?}: check its joins and recursion, or raise limits.time in a sql step",
                self.limits.time
            )));
        }
        if now - self.disk_checked >= DISK_CHECK_INTERVAL {
            self.disk_checked = now;
            if self.exceeds_disk() {
                return Err(self.limits.disk_error());
            }
        }
        Ok(())
    }

    /// SQLite does not report the size of its files for sorts and subqueries, so this uses two upper bounds: all that
    /// this thread has written, and the current size of all temporary files of the process.
    fn exceeds_disk(&self) -> bool {
        if thread::current().id() != self.thread {
            // Only reading a finished result happens elsewhere, and that writes nothing.
            return false;
        }
        let written = bytes_written_by_thread()
            .zip(self.written_before)
            .map(|(now, before)| now.saturating_sub(before));
        written.is_none_or(|written| written > self.limits.disk) && temporary_file_bytes() > self.limits.disk
    }
}

fn bytes_written_by_thread() -> Option<u64> {
    let counters = fs::read_to_string("/proc/thread-self/io").ok()?;
    counters.lines().find_map(|line| line.strip_prefix("wchar: "))?.parse().ok()
}

/// Returns the size of the process's open files that have no name, as all of SQLite's temporary files are.
fn temporary_file_bytes() -> u64 {
    let descriptors = fs::read_dir("/proc/self/fd").into_iter().flatten().flatten().map(|entry| entry.path());
    let temporary = descriptors.filter(|path| {
        fs::read_link(path).is_ok_and(|target| target.to_string_lossy().ends_with(" (deleted)"))
    });
    temporary.filter_map(|path| fs::metadata(path).ok()).map(|metadata| metadata.len()).sum()
}

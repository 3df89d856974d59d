//! The limits of a DuckDB query, and their enforcement from outside its process.

use std::{fs, path::Path, time::Duration};

use dml_net_protocol::format::{count, size};
use dml_net_sql::QueryLimits;
use dml_net_transport::memory::child::resident_bytes;
use tokio::time::{Instant, sleep};

use crate::StepError;

/// The memory that DuckDB needs for each thread.
pub(in crate::sql) const THREAD_MEMORY: u64 = 128 << 20;

const CHECK_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Clone, Copy)]
pub(super) struct Limits {
    pub(super) query: QueryLimits,
    /// The memory of the whole process in bytes.
    pub(super) memory: u64,
    pub(super) threads: usize,
}

impl Limits {
    /// Returns the memory at which DuckDB spills to disk. It does not count all its allocations toward this.
    pub(super) fn buffer_bytes(&self) -> u64 {
        self.memory / 5 * 3
    }

    /// Returns once the process has exceeded its time, its disk space or its memory.
    pub(super) async fn exceeded(&self, process: Option<u32>, directory: &Path) -> StepError {
        let started = Instant::now();
        while started.elapsed() <= self.query.time {
            if process.map(resident_bytes).is_some_and(|bytes| bytes > self.memory) {
                return self.memory_error();
            }
            if let Err(error) = self.check_disk(directory).await {
                return error;
            }
            sleep(CHECK_INTERVAL).await;
        }
        StepError::permanent(format!(
            "the query ran for more than {:?}: check its joins and recursion, or raise limits.time in a sql step",
            self.query.time
        ))
    }

    pub(super) async fn check_disk(&self, directory: &Path) -> Result<(), StepError> {
        let directory = directory.to_owned();
        let bytes =
            tokio::task::spawn_blocking(move || directory_bytes(&directory)).await.map_err(StepError::new)?;
        if bytes > self.query.disk { Err(self.disk_error()) } else { Ok(()) }
    }

    pub(super) fn disk_error(&self) -> StepError {
        StepError::permanent(format!(
            "the query needs more than {} of temporary files: select fewer rows or columns, or raise limits.disk",
            size(self.query.disk)
        ))
    }

    pub(super) fn memory_error(&self) -> StepError {
        StepError::permanent(format!(
            "the query needs more than {} of memory for data that cannot spill to disk: lower limits.threads, or \
             raise limits.memory, requires.memory or the worker's memory",
            size(self.memory)
        ))
    }

    pub(super) fn rows_error(&self) -> StepError {
        StepError::permanent(format!(
            "the result has more than {} rows: add a condition or a LIMIT, or raise limits.rows if the result is a dataset",
            count(self.query.rows)
        ))
    }
}

fn directory_bytes(directory: &Path) -> u64 {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let sizes = entries.filter_map(|entry| {
        let metadata = entry.metadata().ok()?;
        Some(if metadata.is_dir() { directory_bytes(&entry.path()) } else { metadata.len() })
    });
    sizes.sum()
}

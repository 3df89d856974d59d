//! The logs of a process: a buffer of recent lines for `GET /v1/logs`, and rotating files for log search.
//!
//! The program's log subscriber fills a [`LogBuffer`]. Its contents are lost when the process exits, unless
//! [`LogBuffer::write_to`] has given it a directory.

mod directory;
mod fields;
pub(super) mod journal;
pub(super) mod line;
mod writer;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    io,
    sync::{Arc, Mutex},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

use self::journal::Journal;

pub use self::{directory::LogDirectory, fields::LogFields};

/// Severity of a log line, from highest to lowest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Level {
    /// A failure that needs attention.
    Error,
    /// A condition that may need attention.
    Warn,
    /// Normal operation.
    Info,
    /// Every request, and other details.
    Debug,
}

impl Level {
    /// All levels, most severe first.
    pub const ALL: [Self; 4] = [Self::Error, Self::Warn, Self::Info, Self::Debug];

    /// Returns the lowercase name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Error => "error",
            Self::Warn => "warn",
            Self::Info => "info",
            Self::Debug => "debug",
        }
    }
}

/// A log line.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Line")]
pub struct LogLine {
    /// Time in milliseconds since the Unix epoch.
    pub time_ms: u64,
    /// Severity.
    pub level: Level,
    /// Module that logged the line.
    pub target: String,
    /// Message and fields.
    pub text: String,
}

/// Recent log lines. Each level has its own ring buffer, so that routine lines do not evict errors.
#[derive(Debug)]
pub struct LogBuffer {
    recent: [Mutex<VecDeque<LogLine>>; 4],
    pub(super) journal: Arc<Journal>,
    /// Names of the nodes in this process, which share the log.
    nodes: Mutex<BTreeSet<String>>,
    pub(super) search_permits: Arc<Semaphore>,
}

impl Default for LogBuffer {
    fn default() -> Self {
        Self {
            recent: Default::default(),
            journal: Arc::new(Journal::new()),
            nodes: Mutex::default(),
            search_permits: Arc::new(Semaphore::new(MAX_CONCURRENT_SEARCHES)),
        }
    }
}

impl Drop for LogBuffer {
    fn drop(&mut self) {
        self.journal.close();
    }
}

/// Default limit on the total size of a process's log files, in bytes.
pub const DEFAULT_LOG_BYTES: u64 = 128 << 20;

/// Smallest limit on the total size of a process's log files, in bytes.
pub const MIN_LOG_BYTES: u64 = 64 << 10;

/// Maximum number of searches that run in a process at once. Further ones wait.
const MAX_CONCURRENT_SEARCHES: usize = 2;

/// Maximum number of lines per level.
const MAX_LINES: usize = 500;

/// Length in bytes at which a line is truncated.
const MAX_LINE_BYTES: usize = 2000;

impl LogBuffer {
    /// Appends a line, and evicts the oldest of its level if that level's buffer is full.
    pub fn keep(&self, level: Level, target: &str, text: String) {
        self.journal.append(&line::encode(level, target, &text, &BTreeMap::new()));
        self.keep_recent(level, target, text);
    }

    /// Like [`Self::keep`], for a `tracing` event. The log files also get the fields of the enclosing `span`.
    pub fn keep_event(&self, event: &tracing::Event<'_>, span: Option<&LogFields>) {
        let metadata = event.metadata();
        let level = match *metadata.level() {
            tracing::Level::ERROR => Level::Error,
            tracing::Level::WARN => Level::Warn,
            tracing::Level::INFO => Level::Info,
            tracing::Level::DEBUG | tracing::Level::TRACE => Level::Debug,
        };
        let mut fields = LogFields::default();
        event.record(&mut fields);
        let values = span.into_iter().chain([&fields]).flat_map(LogFields::values).collect();
        self.journal.append(&line::encode(level, metadata.target(), fields.message(), &values));
        self.keep_recent(level, metadata.target(), fields.to_text());
    }

    /// Starts a thread that writes all past and future lines to rotating files in `directory`. The oldest files are
    /// deleted to keep their total within `max_bytes`, which is raised to [`MIN_LOG_BYTES`] if it is smaller.
    ///
    /// Logging never waits for the disk. While writes fail, the most recent lines stay in memory and can be searched.
    /// Returns an error if the buffer already has a directory.
    pub fn write_to(&self, directory: LogDirectory, max_bytes: u64) -> io::Result<()> {
        writer::spawn(self.journal.clone(), directory, max_bytes.max(MIN_LOG_BYTES))
    }

    /// Waits at most `timeout` until all lines are in the log files. Call it before the process exits.
    pub fn flush(&self, timeout: Duration) {
        self.journal.flush(timeout);
    }

    /// Records that the node `name` runs in this process, so that a search reports the shared log only once.
    #[doc(hidden)]
    pub fn add_node(&self, name: &str) {
        self.nodes.lock().expect("the lock is not poisoned").insert(name.into());
    }

    /// Returns the names of the nodes that share this log.
    #[doc(hidden)]
    pub fn nodes(&self) -> BTreeSet<String> {
        self.nodes.lock().expect("the lock is not poisoned").clone()
    }

    fn keep_recent(&self, level: Level, target: &str, mut text: String) {
        let time_ms = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |now| now.as_millis() as u64);
        if text.len() > MAX_LINE_BYTES {
            text.truncate(text.floor_char_boundary(MAX_LINE_BYTES));
            text.push('…');
        }
        let mut lines = self.recent[level as usize].lock().expect("the lock is not poisoned");
        if lines.len() == MAX_LINES {
            lines.pop_front();
        }
        lines.push_back(LogLine { time_ms, level, target: target.into(), text });
    }

    /// Returns the last `count` lines that are at least as severe as `level`, newest first.
    pub fn last(&self, level: Level, count: usize) -> Vec<LogLine> {
        let mut found = Vec::new();
        for lines in &self.recent[..=level as usize] {
            let lines = lines.lock().expect("the lock is not poisoned");
            found.extend(lines.iter().rev().take(count).cloned());
        }
        found.sort_by_key(|line| std::cmp::Reverse(line.time_ms));
        found.truncate(count);
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn routine_lines_do_not_evict_errors() {
        let logs = LogBuffer::default();
        logs.keep(Level::Error, "dml_net", "the disk is full".into());
        for n in 0..3 * MAX_LINES {
            logs.keep(Level::Info, "dml_net", format!("{n}"));
        }
        assert_eq!(logs.last(Level::Info, 10_000).len(), MAX_LINES + 1);
        assert_eq!(logs.last(Level::Warn, 10).len(), 1);
        assert_eq!(logs.last(Level::Info, 2).len(), 2);
        logs.keep(Level::Warn, "dml_net", "é".repeat(MAX_LINE_BYTES));
        assert!(logs.last(Level::Warn, 1)[0].text.len() <= MAX_LINE_BYTES + 3);
    }
}

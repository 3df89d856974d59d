//! An in-memory buffer of recent log lines, which a worker serves through its API and console.
//!
//! The program's log subscriber fills the buffer. Its contents are lost when the process exits.

use std::{
    collections::VecDeque,
    sync::Mutex,
    time::{SystemTime, UNIX_EPOCH},
};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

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
#[derive(Debug, Default)]
pub struct LogBuffer([Mutex<VecDeque<LogLine>>; 4]);

/// Maximum number of lines per level.
const MAX_LINES: usize = 500;

/// Length in bytes at which a line is truncated.
const MAX_LINE_BYTES: usize = 2000;

impl LogBuffer {
    /// Appends a line, and evicts the oldest of its level if that level's buffer is full.
    pub fn keep(&self, level: Level, target: &str, mut text: String) {
        let time_ms = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |now| now.as_millis() as u64);
        if text.len() > MAX_LINE_BYTES {
            text.truncate(text.floor_char_boundary(MAX_LINE_BYTES));
            text.push('…');
        }
        let mut lines = self.0[level as usize].lock().expect("the lock is not poisoned");
        if lines.len() == MAX_LINES {
            lines.pop_front();
        }
        lines.push_back(LogLine { time_ms, level, target: target.into(), text });
    }

    /// Returns the last `count` lines that are at least as severe as `level`, newest first.
    pub fn last(&self, level: Level, count: usize) -> Vec<LogLine> {
        let mut found = Vec::new();
        for lines in &self.0[..=level as usize] {
            let lines = lines.lock().expect("the lock is not poisoned");
            found.extend(lines.iter().rev().take(count).cloned());
        }
        found.sort_by_key(|line| std::cmp::Reverse(line.time_ms));
        found.truncate(count);
        found
    }
}

#[doc(hidden)]
#[deprecated(note = "renamed to `LogLine`")]
pub type Line = LogLine;

#[doc(hidden)]
#[deprecated(note = "renamed to `LogBuffer`")]
pub use LogBuffer as Logs;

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

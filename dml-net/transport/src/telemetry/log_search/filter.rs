//! Validates a log query and compiles it into a filter for lines.

use std::time::Duration;

use chrono::DateTime;
use dml_core::ErrorCode;
use dml_net_protocol::{clock::now, format::parse_duration, problem::Problem};

use super::{cursor::LogCursor, pattern::LinePattern, view::LogQuery};
use crate::telemetry::logs::{
    Level,
    line::{LineHeader, format_time},
};

/// Maximum value of [`LogQuery::limit`].
const MAX_LINES: usize = 10_000;

/// Maximum number of elements in [`LogQuery::nodes`].
const MAX_NODE_SELECTORS: usize = 100;

/// A compiled query.
#[derive(Debug)]
pub(super) struct LineFilter {
    pub(super) pattern: LinePattern,
    pub(super) cursor: Option<LogCursor>,
    /// The earliest time, since the Unix epoch and formatted as in a line.
    pub(super) since: Option<(Duration, String)>,
    level: Level,
    trace: Option<String>,
}

impl LineFilter {
    /// Compiles a query. An age is resolved against this node's clock, which also dates its lines.
    pub(super) fn compile(query: &LogQuery) -> Result<Self, Problem> {
        if let Some(limit) = query.limit.filter(|limit| !(1..=MAX_LINES).contains(limit)) {
            return Err(Problem::of(
                ErrorCode::BadLimit,
                format!("limit must be from 1 to {MAX_LINES}, not {limit}"),
            ));
        }
        if query.nodes.len() > MAX_NODE_SELECTORS {
            return Err(bad_filter(format!(
                "name at most {MAX_NODE_SELECTORS} nodes, or none to search all"
            )));
        }
        let since = query.since.as_deref().map(parse_since).transpose()?;
        Ok(Self {
            trace: query.trace.as_deref().map(parse_trace).transpose()?,
            cursor: query.cursor.as_deref().map(LogCursor::parse).transpose()?,
            since: since.map(|time| (time, format_time(time))),
            level: query.level.unwrap_or(Level::Debug),
            pattern: LinePattern::compile(&query.pattern)?,
        })
    }

    /// Returns true if a line is intact and passes all conditions other than the pattern.
    pub(super) fn accepts(&self, line: &[u8]) -> bool {
        let Some(header) = LineHeader::parse(line) else { return false };
        let has_trace =
            |trace: &String| header.from_trace.is_some_and(|rest| rest.starts_with(trace.as_bytes()));
        header.level <= self.level
            && self.since.as_ref().is_none_or(|(_, since)| header.time >= since.as_bytes())
            && self.trace.as_ref().is_none_or(has_trace)
    }
}

fn parse_since(text: &str) -> Result<Duration, Problem> {
    if let Some(age) = parse_duration(text) {
        return Ok(now().saturating_sub(age));
    }
    let detail = "since must be an age such as 60s, 15m, 12h or 7d, or a time such as 2026-01-02T03:04:05Z";
    let time = DateTime::parse_from_rfc3339(text).map_err(|_| bad_filter(detail.into()))?;
    Ok(Duration::from_millis(time.timestamp_millis().max(0) as u64))
}

fn parse_trace(text: &str) -> Result<String, Problem> {
    if (8..=32).contains(&text.len()) && text.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return Ok(text.to_ascii_lowercase());
    }
    Err(bad_filter("trace must be 8 to 32 hexadecimal digits, as in the x-request-id response header".into()))
}

fn bad_filter(detail: String) -> Problem {
    Problem::of(ErrorCode::BadLogFilter, detail)
}

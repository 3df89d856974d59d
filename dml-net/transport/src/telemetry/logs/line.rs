//! The format of a line in a log file.
//!
//! ```text
//! {"time":"2026-01-02T03:04:05.678Z","level":"info","trace":"4bf9…","target":"dml_net","message":"…","fields":{"id":"…"}}
//! ```
//!
//! The first three keys have a fixed order and the time has a fixed width, so a search can filter without parsing JSON.

use std::{borrow::Cow, collections::BTreeMap, time::Duration};

use chrono::{DateTime, SecondsFormat};
use dml_net_protocol::clock::now;
use serde::Serialize;

use super::Level;
use crate::telemetry::trace::Trace;

/// Length in bytes at which a message is truncated. The values of a line's fields share the same amount.
const MAX_TEXT_BYTES: usize = 4000;

/// Length in bytes at which a target is truncated.
const MAX_TARGET_BYTES: usize = 200;

/// Length of a formatted time.
const TIME_BYTES: usize = "2026-01-02T03:04:05.678Z".len();

#[derive(Serialize)]
struct StoredLine<'a> {
    time: String,
    level: Level,
    #[serde(skip_serializing_if = "Option::is_none")]
    trace: Option<String>,
    target: Cow<'a, str>,
    message: Cow<'a, str>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    fields: BTreeMap<&'a str, Cow<'a, str>>,
}

/// Encodes a line with the current time and trace ID, including its line feed.
pub(super) fn encode(level: Level, target: &str, message: &str, fields: &BTreeMap<&str, &str>) -> Vec<u8> {
    let total_bytes: usize = fields.values().map(|value| value.len()).sum();
    let max_value_bytes =
        if total_bytes > MAX_TEXT_BYTES { MAX_TEXT_BYTES / fields.len() } else { total_bytes };
    let line = StoredLine {
        time: format_time(now()),
        level,
        trace: Trace::current().map(|trace| trace.to_string()),
        target: truncate(target, MAX_TARGET_BYTES),
        message: truncate(message, MAX_TEXT_BYTES),
        fields: fields.iter().map(|(name, value)| (*name, truncate(value, max_value_bytes))).collect(),
    };
    let mut bytes = serde_json::to_vec(&line).expect("a line has string keys");
    bytes.push(b'\n');
    bytes
}

fn truncate(text: &str, max_bytes: usize) -> Cow<'_, str> {
    if text.len() <= max_bytes {
        return text.into();
    }
    format!("{}…", &text[..text.floor_char_boundary(max_bytes)]).into()
}

/// Formats a time since the Unix epoch (RFC 3339). The results sort in chronological order.
pub(crate) fn format_time(time: Duration) -> String {
    let time = DateTime::from_timestamp_millis(time.as_millis() as i64).unwrap_or_default();
    time.to_rfc3339_opts(SecondsFormat::Millis, true)
}

/// The leading keys of a line.
pub(crate) struct LineHeader<'a> {
    pub(crate) time: &'a [u8],
    pub(crate) level: Level,
    /// The rest of the line from the first digit of the trace ID, if there is one.
    pub(crate) from_trace: Option<&'a [u8]>,
}

impl<'a> LineHeader<'a> {
    /// Returns `None` if the line is damaged.
    pub(crate) fn parse(line: &'a [u8]) -> Option<Self> {
        let (time, rest) = line.strip_prefix(br#"{"time":""#)?.split_at_checked(TIME_BYTES)?;
        let rest = rest.strip_prefix(br#"","level":""#)?;
        let level = Level::ALL.into_iter().find(|level| rest.first() == level.name().as_bytes().first())?;
        let from_trace = rest.get(level.name().len()..)?.strip_prefix(br#"","trace":""#);
        Some(Self { time, level, from_trace })
    }
}

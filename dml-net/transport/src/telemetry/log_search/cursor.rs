//! The cursor of a log search: a position in each log.

use std::{collections::BTreeMap, fmt};

use dml_core::ErrorCode;
use dml_net_protocol::problem::Problem;

use crate::telemetry::logs::journal::{LogId, Position};

/// Maximum number of logs in a cursor.
pub(super) const MAX_LOGS: usize = 8192;

/// The position up to which each log has been read. Its text is a comma-separated list of `LOG-RUN-OFFSET`.
#[derive(Debug, Default)]
pub(super) struct LogCursor(pub(super) BTreeMap<LogId, Position>);

impl LogCursor {
    pub(super) fn parse(text: &str) -> Result<Self, Problem> {
        let entry = |entry: &str| {
            let (log, position) = entry.split_once('-')?;
            Some((LogId::from_str_radix(log, 16).ok()?, Position::parse(position)?))
        };
        let positions: Option<BTreeMap<_, _>> = text.split_terminator(',').map(entry).collect();
        let positions = positions.filter(|positions| positions.len() <= MAX_LOGS);
        let detail =
            "this is not a cursor of a log search: pass the `cursor` of an earlier response unchanged";
        positions.map(Self).ok_or_else(|| Problem::of(ErrorCode::BadCursor, detail))
    }
}

impl fmt::Display for LogCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, (log, Position { run, offset })) in self.0.iter().enumerate() {
            let separator = if index == 0 { "" } else { "," };
            write!(f, "{separator}{log:x}-{run}-{offset}")?;
        }
        Ok(())
    }
}

//! Schedules, and the choice of the scheduled times that get a run. Times are in milliseconds since the Unix epoch.

use alloc::{
    string::{String, ToString},
    vec::Vec,
};

use chrono::{DateTime, SecondsFormat};
use serde::{Deserialize, Serialize};

/// The delay beyond which a scheduled time counts as missed. An election or a restart takes less.
pub(crate) const GRACE_MS: u64 = 5 * 60_000;

/// The distance beyond which a recorded time in the future came from a wrong clock.
pub(crate) const MAX_SKEW_MS: u64 = 30_000;

/// The times at which a workflow runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Schedule {
    /// The times that match a cron expression.
    Cron {
        /// The expression.
        expression: String,
        /// The IANA name of the time zone.
        zone: String,
    },
    /// The multiples of this many milliseconds since the Unix epoch.
    Every(u64),
}

/// The evaluation of cron expressions, which needs a time zone database.
pub trait Calendar {
    /// Returns the first match after `time_ms`.
    fn next(&self, expression: &str, zone: &str, time_ms: u64) -> Option<u64>;

    /// Returns the last match before `time_ms`.
    fn previous(&self, expression: &str, zone: &str, time_ms: u64) -> Option<u64>;

    /// Returns the zone's offset from UTC at a time, in seconds.
    fn offset(&self, zone: &str, time_ms: u64) -> i32;
}

/// The treatment of scheduled times that were missed by more than five minutes, because the cluster was down.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum CatchUp {
    /// None gets a run.
    None,
    /// The latest gets a run.
    #[default]
    Latest,
    /// Each gets a run.
    All,
}

/// The period that a run covers. For a scheduled run, it goes from the previous scheduled time to its own.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Interval {
    /// The start, which is included.
    pub start_ms: u64,
    /// The end, which is excluded.
    pub end_ms: u64,
    /// The offset of the schedule's zone from UTC at the end, in seconds.
    pub offset_s: i32,
    /// The offset at the start, if it differs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) start_offset_s: Option<i32>,
}

impl Interval {
    /// Creates an interval of no length.
    pub fn at(time_ms: u64) -> Self {
        Self { start_ms: time_ms, end_ms: time_ms, offset_s: 0, start_offset_s: None }
    }

    /// Returns the start and the end as RFC 3339 times in UTC.
    pub fn to_rfc3339(self) -> [String; 2] {
        [self.start_ms, self.end_ms].map(|ms| {
            DateTime::from_timestamp_millis(ms as i64)
                .unwrap_or_default()
                .to_rfc3339_opts(SecondsFormat::Secs, true)
        })
    }

    /// Returns the local date of the end as `YYYY-MM-DD`.
    pub fn date(self) -> String {
        local_date(self.end_ms, self.offset_s)
    }

    /// Returns the local date of the start as `YYYY-MM-DD`.
    pub fn start_date(self) -> String {
        local_date(self.start_ms, self.start_offset_s.unwrap_or(self.offset_s))
    }
}

fn local_date(time_ms: u64, offset_s: i32) -> String {
    let local_ms = (time_ms as i64).saturating_add(i64::from(offset_s) * 1000);
    DateTime::from_timestamp_millis(local_ms).unwrap_or_default().date_naive().to_string()
}

impl Schedule {
    /// Returns the name of the time zone.
    pub fn zone(&self) -> &str {
        match self {
            Self::Cron { zone, .. } => zone,
            Self::Every(_) => "UTC",
        }
    }

    /// Returns the scheduled times after `time_ms`, in order.
    pub fn after<'a>(&'a self, calendar: &'a dyn Calendar, time_ms: u64) -> impl Iterator<Item = u64> + 'a {
        let mut last = time_ms;
        core::iter::from_fn(move || {
            last = match self {
                Self::Cron { expression, zone } => calendar.next(expression, zone, last),
                Self::Every(period) => (last.checked_div(*period)? + 1).checked_mul(*period),
            }?;
            Some(last)
        })
    }

    /// Returns the last scheduled time before `time_ms`.
    pub fn before(&self, calendar: &dyn Calendar, time_ms: u64) -> Option<u64> {
        match self {
            Self::Cron { expression, zone } => calendar.previous(expression, zone, time_ms),
            Self::Every(period) => Some(time_ms.checked_sub(1)?.checked_div(*period)? * period),
        }
    }

    /// Returns the interval of the run for a scheduled time.
    pub fn interval(&self, calendar: &dyn Calendar, end_ms: u64) -> Interval {
        let start_ms = self.before(calendar, end_ms).unwrap_or(end_ms);
        let offset_s = calendar.offset(self.zone(), end_ms);
        let start_offset_s = Some(calendar.offset(self.zone(), start_ms)).filter(|start| *start != offset_s);
        Interval { start_ms, end_ms, offset_s, start_offset_s }
    }

    /// Returns up to `limit` times after `handled_ms` that should get a run at `now_ms`.
    pub(super) fn due(
        &self,
        calendar: &dyn Calendar,
        catch_up: CatchUp,
        handled_ms: u64,
        now_ms: u64,
        limit: usize,
    ) -> Vec<u64> {
        let missed_before = now_ms.saturating_sub(GRACE_MS);
        let has_missed = self.after(calendar, handled_ms).next().is_some_and(|first| first < missed_before);
        let from = match catch_up {
            CatchUp::None if has_missed => missed_before,
            CatchUp::Latest if has_missed => {
                self.before(calendar, now_ms + 1).map_or(now_ms, |latest| latest.saturating_sub(1))
            }
            CatchUp::None | CatchUp::Latest | CatchUp::All => handled_ms,
        };
        self.after(calendar, from).take_while(|time| *time <= now_ms).take(limit).collect()
    }
}

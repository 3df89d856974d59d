//! Evidence for columns of months or of times of day.
//!
//! Codes and ratios can have the same spelling, so these forms count only in a column that has nothing else.

use chrono::Datelike;

use crate::table::value::date::{parse_month, parse_time_of_day};

/// Evidence about the values of a column that have no other type.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct PartialDateEvidence {
    /// True if some month cannot be a season such as `2010-11`.
    month: bool,
    /// True if some time cannot be a ratio or a duration such as `1:20`.
    clock_time: bool,
    /// True if some value can be a time of day.
    pub(super) time: bool,
    non_month: bool,
    non_time: bool,
}

impl PartialDateEvidence {
    pub(super) fn observe(&mut self, text: &str) {
        let month = parse_month(text);
        let is_time = parse_time_of_day(text).is_some();
        self.month |= month.is_some_and(|date| (date.year() + 1) % 100 != date.month() as i32);
        self.clock_time |= is_time && text.len() > "1:20".len();
        self.time |= is_time;
        self.non_month |= month.is_none();
        self.non_time |= !is_time;
    }

    pub(super) fn merge(&mut self, later: Self) {
        self.month |= later.month;
        self.clock_time |= later.clock_time;
        self.time |= later.time;
        self.non_month |= later.non_month;
        self.non_time |= later.non_time;
    }

    pub(super) fn is_excluded(self) -> bool {
        self.non_month && self.non_time
    }

    pub(super) fn are_months(self) -> bool {
        self.month && !self.non_month
    }

    pub(super) fn are_times(self) -> bool {
        self.clock_time && !self.non_time
    }
}

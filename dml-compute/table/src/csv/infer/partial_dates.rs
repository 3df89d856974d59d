//! Evidence for columns of months or of times of day.
//!
//! Codes and ratios can have the same spelling, so these forms count only in a column that has nothing else.

use chrono::Datelike;
use serde::{Deserialize, Serialize};

use crate::{
    TimeSpelling,
    values::value::{
        date::{parse_month, parse_time_of_day, split_short_month},
        midnight,
    },
};

/// Evidence about the values of a column that have no other type.
#[derive(Debug, Default, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct PartialDateEvidence {
    /// True if some month cannot be a season such as `2010-11`.
    month: bool,
    /// True if some time cannot be a ratio or a duration such as `1:20`.
    clock_time: bool,
    /// True if some value can be a time of day.
    pub(super) time: bool,
    non_month: bool,
    non_time: bool,
    /// A bit for each [`TimeSpelling`] that some value does not have.
    excluded_spellings: u64,
    /// For values such as `Feb-19`, a bit for each month, and one for each number up to 31. Bit 0 stands for all others.
    short_months: u32,
    short_numbers: u32,
}

impl PartialDateEvidence {
    pub(crate) fn observe(&mut self, text: &str) {
        let month = parse_month(text);
        let time = parse_time_of_day(text);
        let is_time = time.is_some();
        if let Some(ms) = time.or(month.map(|date| midnight(date.to_epoch_days()))) {
            let is_other = |(spelling, _): &(TimeSpelling, u64)| spelling.format(ms).as_deref() != Some(text);
            self.excluded_spellings |= self.spellings().filter(is_other).map(|(_, bit)| bit).sum::<u64>();
        }
        if let Some((month, number)) = split_short_month(text) {
            self.short_months |= 1 << month;
            self.short_numbers |= 1_u32.checked_shl(number).unwrap_or(1);
        } else {
            self.month |= month.is_some_and(|date| (date.year() + 1) % 100 != date.month() as i32);
        }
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
        self.excluded_spellings |= later.excluded_spellings;
        self.short_months |= later.short_months;
        self.short_numbers |= later.short_numbers;
    }

    /// Returns the spellings that fit all values, each with its bit.
    fn spellings(self) -> impl Iterator<Item = (TimeSpelling, u64)> {
        let all = TimeSpelling::all().enumerate().map(|(at, spelling)| (spelling, 1 << at));
        all.filter(move |(_, bit)| self.excluded_spellings & bit == 0)
    }

    pub(crate) fn spelling(self) -> Option<TimeSpelling> {
        self.spellings().next().map(|(spelling, _)| spelling)
    }

    pub(crate) fn is_excluded(self) -> bool {
        self.non_month && self.non_time
    }

    pub(super) fn are_months(self) -> bool {
        (self.month || self.has_short_years()) && !self.non_month
    }

    /// Returns true if the numbers in values such as `Feb-19` are years. Days would be more varied than their months.
    fn has_short_years(self) -> bool {
        let months = self.short_months.count_ones();
        let numbers = self.short_numbers.count_ones();
        let has_no_day = self.short_numbers & 1 == 1;
        let are_consecutive =
            self.short_numbers.leading_zeros() + numbers + self.short_numbers.trailing_zeros() == 32;
        months > 1 && (has_no_day || are_consecutive && (numbers < months || months == 12 && numbers < 28))
    }

    pub(super) fn are_times(self) -> bool {
        self.clock_time && !self.non_time
    }
}

//! The regular times of a table, numbered as consecutive steps.
//!
//! One calendar is inferred from the times of all series, and continued into the future. Its steps have equal lengths,
//! or fall on some days of the week, on one day of every few months, or on two days of each month.

use std::collections::{BTreeMap, BTreeSet};

use chrono::{Datelike, NaiveDate};
use dml_core::recipe::Frequency;
use serde::{Deserialize, Serialize};

use super::clock::{DAY, HOUR, date_of};

const ALL_DAYS: u8 = 0b111_1111;
const WORKING_DAYS: u8 = 0b001_1111;
const DAY_NAMES: [&str; 7] = ["Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday", "Sunday"];

/// The number of days from the Monday before to 1970-01-01.
const EPOCH_WEEKDAY: i64 = 3;

/// A rule that numbers local times. `time` is a time of day, from which daylight saving may shift a row by an hour.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) enum Calendar {
    /// Steps of equal length.
    Fixed { length: i64, phase: i64 },
    /// The days of the week whose bit is set, from Monday.
    Weekdays { days: u8, time: i64 },
    /// One day of every few months. A `day` beyond a month's end is its last, and `None` is any.
    Months { every: i64, phase: i64, day: Option<u32>, time: i64 },
    /// Two days of every month, in ascending order. The 31st is a month's last day.
    HalfMonths { days: [u32; 2], time: i64 },
}

impl Calendar {
    /// Returns the calendar that most of these ascending, distinct times follow. There must be at least one.
    pub(super) fn infer(times: &[i64], has_dates: bool, frequency: Option<Frequency>) -> Self {
        let last = times[times.len() - 1];
        let time = last.rem_euclid(DAY);
        let fixed = |length| Self::Fixed { length, phase: last.rem_euclid(length) };
        let weekly = Self::Weekdays { days: 1 << weekday(last.div_euclid(DAY)), time };
        match frequency {
            Some(Frequency::Hourly) => return fixed(HOUR),
            Some(Frequency::Daily) => return Self::Weekdays { days: ALL_DAYS, time },
            Some(Frequency::Weekdays) => return Self::Weekdays { days: WORKING_DAYS, time },
            Some(Frequency::Weekly) => return weekly,
            Some(Frequency::Monthly) => return Self::periods(times, 1),
            Some(Frequency::Quarterly) => return Self::periods(times, 3),
            Some(Frequency::Yearly) => return Self::periods(times, 12),
            Some(_) | None => {}
        }
        let usual = mode(times.windows(2).map(|pair| pair[1] - pair[0]));
        if !has_dates {
            // Integers have no frequency that could be stated instead.
            return fixed(
                times.iter().fold(usual, |length, time| greatest_common_divisor(length, last - time)),
            );
        }
        // A day has only 23 hours when daylight saving starts, so such a step still counts as daily.
        if usual < DAY - HOUR {
            return fixed(usual);
        }
        let days = (usual + DAY / 2) / DAY;
        // List the calendars in order of preference. The mean month has 487 / 16 days.
        let candidates = match days {
            1 => vec![Self::occurring_days(times, time)],
            2..7 => vec![fixed(days * DAY), Self::occurring_days(times, time)],
            7 => vec![weekly],
            8..28 => vec![fixed(days * DAY)],
            _ => vec![Self::months(times, (days + 15) * 16 / 487), fixed(days * DAY)],
        };
        candidates.iter().copied().find(|calendar| calendar.fits(times)).unwrap_or(candidates[0])
    }

    pub(super) fn fits(&self, times: &[i64]) -> bool {
        times.iter().all(|time| self.step(*time).is_some())
    }

    /// Returns the calendar of times that fall on two days of the month, such as the 1st and the 15th.
    pub(super) fn half_months(times: &[i64]) -> Option<Self> {
        let day = |time: &i64| {
            let date = date_of(time.div_euclid(DAY));
            if date.day() == u32::from(date.num_days_in_month()) { 31 } else { date.day() }
        };
        let days = Vec::from_iter(BTreeSet::from_iter(times.iter().map(day)));
        let calendar = Self::HalfMonths { days: days.try_into().ok()?, time: times[0].rem_euclid(DAY) };
        // Monthly rows with one mistyped day also have two days.
        let steps = calendar.step(times[times.len() - 1])? - calendar.step(times[0])?;
        (calendar.fits(times) && times.len() >= 4 && 4 * times.len() as i64 > 3 * steps).then_some(calendar)
    }

    /// Returns the calendar whose steps are the starts of whole hours, days, weeks from Monday, or months.
    pub(super) fn of_periods(frequency: Frequency) -> Self {
        let months = |every| Self::Months { every, phase: 0, day: None, time: 0 };
        match frequency {
            Frequency::Hourly => Self::Fixed { length: HOUR, phase: 0 },
            Frequency::Weekdays => Self::Weekdays { days: WORKING_DAYS, time: 0 },
            Frequency::Weekly => Self::Weekdays { days: 1, time: 0 },
            Frequency::Monthly => months(1),
            Frequency::Quarterly => months(3),
            Frequency::Yearly => months(12),
            Frequency::Daily | _ => Self::Weekdays { days: ALL_DAYS, time: 0 },
        }
    }

    /// Returns the number of the period that contains a local time.
    pub(super) fn period(&self, local: i64) -> Option<i64> {
        let day = local.div_euclid(DAY);
        match *self {
            Self::Fixed { length, phase } => Some((local - phase).div_euclid(length)),
            Self::Weekdays { time, .. } | Self::HalfMonths { time, .. } => {
                (0..31).find_map(|back| self.step((day - back) * DAY + time))
            }
            Self::Months { every, phase, .. } => Some((month_number(date_of(day)) - phase).div_euclid(every)),
        }
    }

    /// Returns the step of a local time or, if rows are aggregated, that of its period.
    pub(super) fn locate(&self, local: i64, is_aggregated: bool) -> Option<i64> {
        // For periods that start at midnight, 23:00 is not the next day an hour early.
        let starts_at_midnight = matches!(self, Self::Weekdays { time: 0, .. });
        match is_aggregated {
            true if starts_at_midnight => self.period(local),
            true => self.step(local).or_else(|| self.period(local)),
            false => self.step(local),
        }
    }

    /// Returns the number of steps in a week, if it has several.
    pub(super) fn week(&self) -> Option<usize> {
        match *self {
            Self::Fixed { .. } => self.seasons().get(1).copied(),
            Self::Weekdays { days, .. } => Some(days.count_ones() as usize).filter(|days| *days > 1),
            Self::Months { .. } | Self::HalfMonths { .. } => None,
        }
    }

    /// Returns a daily calendar without the days of the week that were absent at least twice, and never present.
    fn occurring_days(times: &[i64], time: i64) -> Self {
        let all = Vec::from_iter(times.iter().filter_map(|local| nearest_day(*local, time)));
        let mut days = all.iter().fold(0_u8, |days, day| days | 1 << weekday(*day));
        let span = all[0]..=all[all.len() - 1];
        for day_of_week in 0..7 {
            if span.clone().take(14).filter(|day| weekday(*day) == day_of_week).count() < 2 {
                days |= 1 << day_of_week;
            }
        }
        // Sparse rows miss some days of the week by chance.
        let steps = span.filter(|day| days & 1 << weekday(*day) != 0).count();
        Self::Weekdays { days: if 3 * all.len() >= 2 * steps { days } else { ALL_DAYS }, time }
    }

    /// Returns the calendar with the month and the day of the last time.
    fn months(times: &[i64], every: i64) -> Self {
        let last = times[times.len() - 1];
        let date = date_of(last.div_euclid(DAY));
        let phase = month_number(date).rem_euclid(every);
        let on = |day| Self::Months { every, phase, day: Some(day), time: last.rem_euclid(DAY) };
        (date.day()..=31).rev().map(on).find(|calendar| calendar.fits(times)).unwrap_or(on(date.day()))
    }

    /// Like [`Self::months`], but accepts any day of a period if the days differ, as the last trading days do.
    fn periods(times: &[i64], every: i64) -> Self {
        let exact = Self::months(times, every);
        if exact.fits(times) { exact } else { Self::Months { every, phase: 0, day: None, time: 0 } }
    }

    /// Returns the number of a local time, if it is on the calendar.
    pub(super) fn step(&self, local: i64) -> Option<i64> {
        match *self {
            Self::Fixed { length, phase } => {
                (local.rem_euclid(length) == phase).then(|| local.div_euclid(length))
            }
            Self::Weekdays { days, time } => {
                let day = nearest_day(local, time)?;
                let bit = 1_u8 << weekday(day);
                // Count only the calendar's days, in earlier weeks and then in this one, so that steps have no gaps.
                let week = (day + EPOCH_WEEKDAY).div_euclid(7);
                let earlier = (days & (bit - 1)).count_ones();
                (days & bit != 0).then(|| week * i64::from(days.count_ones()) + i64::from(earlier))
            }
            Self::Months { every, day: None, .. } => {
                Some(month_number(date_of(local.div_euclid(DAY))).div_euclid(every))
            }
            Self::Months { every, phase, day: Some(day), time } => {
                let date = date_of(nearest_day(local, time)?);
                let month = month_number(date);
                let is_due = month.rem_euclid(every) == phase
                    && date.day() == day.min(date.num_days_in_month().into());
                is_due.then(|| month.div_euclid(every))
            }
            Self::HalfMonths { days, time } => {
                let date = date_of(nearest_day(local, time)?);
                let half =
                    days.iter().position(|day| date.day() == (*day).min(date.num_days_in_month().into()))?;
                Some(2 * month_number(date) + half as i64)
            }
        }
    }

    /// Returns the local time of a step.
    pub(super) fn time(&self, step: i64) -> i64 {
        match *self {
            Self::Fixed { length, phase } => step.saturating_mul(length).saturating_add(phase),
            Self::Weekdays { days, time } => {
                let count = i64::from(days.count_ones());
                let day_of_week =
                    (0..7_i64).filter(|day| days & 1 << day != 0).nth(step.rem_euclid(count) as usize);
                (step.div_euclid(count) * 7 + day_of_week.unwrap_or(0) - EPOCH_WEEKDAY) * DAY + time
            }
            Self::Months { every, phase, day, time } => {
                let month = step * every + phase;
                let first =
                    NaiveDate::from_ymd_opt(month.div_euclid(12) as i32, month.rem_euclid(12) as u32 + 1, 1);
                let first = first.unwrap_or(NaiveDate::MAX);
                let day = day.unwrap_or(1).min(first.num_days_in_month().into());
                (i64::from(first.to_epoch_days()) + i64::from(day) - 1) * DAY + time
            }
            Self::HalfMonths { days, time } => {
                let day = Some(days[step.rem_euclid(2) as usize]);
                Self::Months { every: 1, phase: 0, day, time }.time(step.div_euclid(2))
            }
        }
    }

    pub(super) fn is_valid(&self) -> bool {
        match *self {
            Self::Fixed { length, .. } => length > 0,
            Self::Weekdays { days, .. } => (1..=ALL_DAYS).contains(&days),
            Self::Months { every, .. } => every > 0,
            Self::HalfMonths { days: [first, second], .. } => 0 < first && first < second,
        }
    }

    /// Returns `true` if a day has several steps.
    pub(super) fn is_intraday(&self) -> bool {
        matches!(self, Self::Fixed { length, .. } if *length < DAY)
    }

    /// Returns the lengths of the seasonal cycles of dates, in steps. The first is the main one, and is 1 if there is none.
    pub(super) fn seasons(&self) -> Vec<usize> {
        match *self {
            Self::Fixed { length, .. } if length < DAY && DAY % length == 0 && DAY / length <= 1440 => {
                vec![(DAY / length) as usize, (7 * DAY / length) as usize]
            }
            Self::Fixed { length, .. } if 364 * DAY % length == 0 && length >= DAY => {
                vec![(364 * DAY / length) as usize]
            }
            Self::Weekdays { days, .. } if days.count_ones() == 1 => vec![52],
            Self::Weekdays { days, .. } => vec![days.count_ones() as usize, 52 * days.count_ones() as usize],
            Self::Months { every, .. } if 12 % every == 0 => vec![(12 / every) as usize],
            Self::HalfMonths { .. } => vec![24],
            Self::Fixed { .. } | Self::Months { .. } => vec![1],
        }
    }

    /// Returns the word for one step, if there is one.
    pub(super) fn period_name(&self) -> Option<&'static str> {
        match *self {
            Self::Fixed { length: HOUR, .. } => Some("hour"),
            Self::Weekdays { days, .. } => Some(if days.count_ones() == 1 { "week" } else { "day" }),
            Self::Months { every: 1, .. } => Some("month"),
            Self::Months { every: 3, .. } => Some("quarter"),
            Self::Months { every: 12, .. } => Some("year"),
            Self::HalfMonths { .. } => Some("half-month"),
            Self::Fixed { .. } | Self::Months { .. } => None,
        }
    }

    /// Returns the words for the latest cycle of a season, if it is the calendar's main one.
    pub(super) fn cycle_name(&self, season: usize) -> Option<&'static str> {
        let has_cycle = season > 1 || self.period_name() == Some("year");
        let name = match self.week() {
            _ if self.is_intraday() => "the last day",
            Some(_) => "last week",
            None => "last year",
        };
        (has_cycle && season == self.seasons()[0]).then_some(name)
    }

    /// Returns a description such as `weekly, on Monday`.
    pub(super) fn describe(&self, has_dates: bool) -> String {
        match *self {
            Self::Fixed { length, .. } if !has_dates => format!("in steps of {length}"),
            Self::Fixed { length: HOUR, .. } => "hourly".into(),
            Self::Fixed { length, .. } => {
                let units = [(DAY, "day"), (HOUR, "hour"), (60_000, "minute"), (1000, "second")];
                let (unit, name) =
                    units.into_iter().find(|(unit, _)| length % unit == 0).unwrap_or((1, "millisecond"));
                format!("every {}", crate::table::counted((length / unit) as u64, name))
            }
            Self::Weekdays { days: ALL_DAYS, .. } => "daily".into(),
            Self::Weekdays { days: WORKING_DAYS, .. } => "daily, on business days".into(),
            Self::Weekdays { days, .. } => {
                let names =
                    Vec::from_iter((0..7).filter(|day| days & 1 << day != 0).map(|day| DAY_NAMES[day]));
                format!("{}, on {}", if names.len() == 1 { "weekly" } else { "daily" }, names.join(", "))
            }
            Self::HalfMonths { days: [first, 31], .. } => {
                format!("twice a month, on day {first} and at its end")
            }
            Self::HalfMonths { days: [first, second], .. } => {
                format!("twice a month, on days {first} and {second}")
            }
            Self::Months { every, day, .. } => {
                let period = match every {
                    1 => "monthly".into(),
                    3 => "quarterly".into(),
                    12 => "yearly".into(),
                    _ => format!("every {every} months"),
                };
                if day == Some(31) { period + ", at the month's end" } else { period }
            }
        }
    }
}

/// Returns the day of the week of a day since 1970, from 0 for Monday.
pub(super) fn weekday(day: i64) -> i64 {
    (day + EPOCH_WEEKDAY).rem_euclid(7)
}

fn month_number(date: NaiveDate) -> i64 {
    12 * i64::from(date.year()) + i64::from(date.month0())
}

/// Returns the day whose `time` of day is `local`, or an hour before or after it.
fn nearest_day(local: i64, time: i64) -> Option<i64> {
    let day = (local - time + DAY / 2).div_euclid(DAY);
    [0, HOUR].contains(&(local - time - day * DAY).abs()).then_some(day)
}

/// Returns the smallest of the most frequent values, or 1 if there are none.
fn mode(values: impl Iterator<Item = i64>) -> i64 {
    let mut counts = BTreeMap::new();
    values.for_each(|value| *counts.entry(value).or_insert(0_usize) += 1);
    counts.into_iter().rev().max_by_key(|(_, count)| *count).map_or(1, |(value, _)| value)
}

fn greatest_common_divisor(a: i64, b: i64) -> i64 {
    if b == 0 { a } else { greatest_common_divisor(b, a % b) }
}

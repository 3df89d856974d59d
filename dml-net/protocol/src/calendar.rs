//! Cron expressions and time zones. Times are in milliseconds since the Unix epoch.

use croner::{
    Cron,
    errors::CronError,
    parser::{CronParser, FixedTimeRule, Year},
};
use dml_core::workflow::Calendar;
use jiff::{Timestamp, ZonedDateTime, civil, tz::TimeZone};

/// The calendar of the time zone database that is built into the program.
pub struct CronCalendar;

/// Parses five fields, or six with leading seconds.
pub fn parse_cron(expression: &str) -> Result<Cron, CronError> {
    // A fixed local time that daylight saving skips fires after the gap, and one that it repeats fires once.
    let parser = CronParser::builder().year(Year::Disallowed).fixed_time_rule(FixedTimeRule::NoWildcard);
    parser.build().parse(expression)
}

pub fn is_zone(name: &str) -> bool {
    TimeZone::get(name).is_ok()
}

fn zoned(zone: &str, time_ms: u64) -> Option<ZonedDateTime> {
    Timestamp::from_millisecond(time_ms.try_into().ok()?).ok()?.in_tz(zone).ok()
}

fn to_ms(time: &ZonedDateTime) -> Option<u64> {
    time.timestamp().as_millisecond().try_into().ok()
}

impl Calendar for CronCalendar {
    fn next(&self, expression: &str, zone: &str, time_ms: u64) -> Option<u64> {
        let after = zoned(zone, time_ms / 1000 * 1000)?;
        to_ms(&parse_cron(expression).ok()?.find_next_occurrence(&after, false).ok()?)
    }

    fn previous(&self, expression: &str, zone: &str, time_ms: u64) -> Option<u64> {
        let before = zoned(zone, time_ms.next_multiple_of(1000))?;
        to_ms(&parse_cron(expression).ok()?.find_previous_occurrence(&before, false).ok()?)
    }

    fn offset(&self, zone: &str, time_ms: u64) -> i32 {
        zoned(zone, time_ms).map_or(0, |time| time.offset().seconds())
    }
}

/// Formats a time in RFC 3339 with the zone's offset.
pub fn format_time(zone: &str, time_ms: u64) -> String {
    zoned(zone, time_ms).map(|time| time.strftime("%Y-%m-%dT%H:%M:%S%:z").to_string()).unwrap_or_default()
}

/// Parses an RFC 3339 time, or a local time or a date in `zone`. A date stands for its first moment, or for its last
/// if `is_end` is set.
pub fn parse_time(text: &str, zone: &str, is_end: bool) -> Option<u64> {
    if let Ok(time) = text.parse::<Timestamp>() {
        return time.as_millisecond().try_into().ok();
    }
    let local: civil::DateTime = text.parse().ok()?;
    let is_date = !text.contains(['T', 't', ' ']);
    to_ms(&if is_date && is_end { local.end_of_day() } else { local }.in_tz(zone).ok()?)
}

#[cfg(test)]
mod tests {
    use dml_core::workflow::Schedule;

    use super::*;

    #[test]
    fn daylight_saving_neither_skips_nor_repeats_a_daily_run() {
        let zones = ["Europe/Lisbon", "America/New_York", "Australia/Lord_Howe", "America/Santiago"];
        let expressions = ["0 0 * * *", "0 1 * * *", "30 1 * * *", "15 2 * * *", "0 3 * * *", "@daily"];
        for (zone, expression) in zones.into_iter().flat_map(|zone| expressions.map(|cron| (zone, cron))) {
            let schedule = Schedule::Cron { expression: expression.into(), zone: zone.into() };
            let start = parse_time("2026-12-31", zone, true).unwrap();
            let times: Vec<u64> = schedule.after(&CronCalendar, start).take(365).collect();
            let days = civil::date(2027, 1, 1).series(jiff::Span::new().days(1));
            for (time, day) in times.iter().zip(days) {
                assert_eq!(zoned(zone, *time).unwrap().date(), day, "{expression} in {zone}");
            }
            // The intervals tile the year, and a search from any moment finds the same times.
            for pair in times.windows(2) {
                assert_eq!(
                    schedule.interval(&CronCalendar, pair[1]).start_ms,
                    pair[0],
                    "{expression} in {zone}"
                );
                for moment in [1, 1_200_000, 3_000_000, 3_600_000].map(|offset| pair[0] + offset) {
                    assert_eq!(
                        schedule.after(&CronCalendar, moment).next(),
                        Some(pair[1]),
                        "{expression} in {zone}"
                    );
                    assert_eq!(
                        schedule.before(&CronCalendar, moment),
                        Some(pair[0]),
                        "{expression} in {zone}"
                    );
                }
            }
        }
    }

    #[test]
    fn times_are_local_unless_they_have_an_offset() {
        let show =
            |text, is_end| format_time("Europe/Lisbon", parse_time(text, "Europe/Lisbon", is_end).unwrap());
        assert_eq!(show("2027-07-01", false), "2027-07-01T00:00:00+01:00");
        assert_eq!(show("2027-07-01", true), "2027-07-01T23:59:59+01:00");
        assert_eq!(show("2027-07-01 03:00", true), "2027-07-01T03:00:00+01:00");
        assert_eq!(show("2027-07-01T03:00:00Z", false), "2027-07-01T04:00:00+01:00");
        assert_eq!(parse_time("yesterday", "UTC", false), None);
    }
}

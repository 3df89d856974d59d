//! Cron expressions and time zones. Times are in milliseconds since the Unix epoch.

use croner::{
    Cron,
    errors::CronError,
    parser::{CronParser, FixedTimeRule, Year},
};
use dml_core::{Note, workflow::Calendar};
use jiff::{Timestamp, ZonedDateTime, civil, tz::TimeZone};

/// The calendar of the time zone database that is built into the program.
pub struct CronCalendar;

/// Parses five fields, or six with leading seconds.
pub fn parse_cron(expression: &str) -> Result<Cron, CronError> {
    // A fixed local time that daylight saving skips fires after the gap, and one that it repeats fires once.
    let parser = CronParser::builder().year(Year::Disallowed).fixed_time_rule(FixedTimeRule::NoWildcard);
    parser.build().parse(expression)
}

/// Returns warnings if a valid expression fires on other days than its author may expect.
pub fn cron_warnings(expression: &str) -> Vec<Note> {
    let fields: Vec<&str> = expression.split_whitespace().collect();
    let &[.., day, month, weekday] = fields.as_slice() else { return Vec::new() };
    let is_any = |field: &str| matches!(field, "*" | "?");
    let mut reasons = Vec::new();
    if !is_any(day) && !is_any(weekday) && !weekday.starts_with('+') {
        reasons.push(format!(
            "fires when either the day of the month ({day}) or the weekday ({weekday}) matches: to require both, \
             write +{weekday}"
        ));
    }
    // The numbers after `#` and `/` are counts. Quartz has no weekday 0.
    let weekdays: String = weekday.split(',').filter_map(|item| item.split(['#', '/']).next()).collect();
    let resembles_quartz = (fields.len() == 6 || day == "?") && !weekdays.contains('0');
    if resembles_quartz && weekdays.contains(|c: char| c.is_ascii_digit()) {
        reasons.push(
            "counts Monday as 1, whereas Quartz counts Sunday as 1: write weekdays as names, such as MON"
                .into(),
        );
    }
    if let Some(step) = day.strip_prefix("*/").filter(|step| *step != "1") {
        reasons.push(format!(
            "starts again on the 1st of each month: for equal intervals, use every = \"{step}d\", or else write 1-31/{step}"
        ));
    }
    if matches!(day, "29" | "30" | "31") && is_any(month) && is_any(weekday) {
        reasons.push(format!("skips months that have no day {day}: for the last day of each month, write L"));
    }
    reasons
        .iter()
        .map(|reason| Note::warning("cron-days", format!("the schedule {expression:?} {reason}")))
        .collect()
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
    fn surprising_days_get_a_warning_and_its_remedy_gets_none() {
        // 2027-02-01 is a Monday.
        let start = parse_time("2027-01-31", "UTC", true).unwrap();
        for (expression, days, warning) in [
            ("0 0 */2 * MON", "02-01 02-03 02-05", Some("write +MON")),
            ("0 0 1-7 * MON", "02-01 02-02 02-03", Some("write +MON")),
            ("0 0 1-7 * +MON", "02-01 03-01 04-05", None),
            ("0 0 12 ? * 2", "02-02 02-09 02-16", Some("Quartz")),
            ("0 0 12 ? * MON#2", "02-08 03-08 04-12", None),
            ("0 12 * * 2", "02-02 02-09 02-16", None),
            ("0 0 */20 * *", "02-01 02-21 03-01", Some("1-31/20")),
            ("0 0 1-31/20 * *", "02-01 02-21 03-01", None),
            ("0 0 31 * *", "03-31 05-31 07-31", Some("write L")),
            ("0 0 L * *", "02-28 03-31 04-30", None),
            ("@daily", "02-01 02-02 02-03", None),
        ] {
            let schedule = Schedule::Cron { expression: expression.into(), zone: "UTC".into() };
            let times = schedule.after(&CronCalendar, start).take(3);
            let found: Vec<_> = times.map(|time| format_time("UTC", time)[5..10].to_string()).collect();
            assert_eq!(found.join(" "), days, "{expression}");
            let notes = cron_warnings(expression);
            assert_eq!(notes.is_empty(), warning.is_none(), "{expression}");
            assert!(warning.is_none_or(|text| notes[0].message.contains(text)), "{notes:?}");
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

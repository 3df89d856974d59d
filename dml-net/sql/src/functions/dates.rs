//! Functions that take dates apart, truncate, subtract and construct them. All times are in UTC.

use jiff::{
    civil::{Date, DateTime, Time},
    fmt::strtime::BrokenDownTime,
};
use rusqlite::{Connection, functions::Context, types::Value};

use super::{
    Outcome, Scalar,
    arguments::{float, instant, integer, text, unexpected},
    register_scalar,
};
use crate::time::{DAY_MS, format_date_time};

const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);
const WEEK_MS: i64 = 7 * DAY_MS;

/// The first Monday after the epoch.
const MONDAY_MS: i64 = 4 * DAY_MS;

pub(super) const FUNCTIONS: &[Scalar] = &[
    ("date_part", &[2], date_part),
    ("datepart", &[2], date_part),
    ("date_trunc", &[2], date_trunc),
    ("datetrunc", &[2], date_trunc),
    ("date_diff", &[3], date_diff),
    ("datediff", &[3], date_diff),
    ("date_sub", &[3], date_sub),
    ("datesub", &[3], date_sub),
    ("epoch_ms", &[1], |call| Ok(epoch_ms(instant(call, 0)?).into())),
    ("dayname", &[1], |call| Ok(instant(call, 0)?.strftime("%A").to_string().into())),
    ("monthname", &[1], |call| Ok(instant(call, 0)?.strftime("%B").to_string().into())),
    ("last_day", &[1], |call| Ok(instant(call, 0)?.date().last_of_month().to_string().into())),
    ("make_date", &[3], make_date),
    ("to_timestamp", &[1], to_timestamp),
    ("try_strptime", &[2], |call| Ok(strptime(call)?.into())),
    ("strptime", &[2], |call| {
        strptime(call)?
            .map(Value::Text)
            .ok_or_else(|| unexpected(call, 0, "in the given format (see try_strptime)"))
    }),
];

type Part = fn(DateTime) -> Value;

/// The parts of `date_part`, each of which is also a function.
const PARTS: [(&str, Part); 19] = [
    ("decade", |at| (at.year() / 10).into()),
    ("year", |at| at.year().into()),
    ("quarter", |at| ((at.month() - 1) / 3 + 1).into()),
    ("month", |at| at.month().into()),
    ("day", |at| at.day().into()),
    ("dayofmonth", |at| at.day().into()),
    ("dayofyear", |at| at.day_of_year().into()),
    ("dayofweek", |at| at.weekday().to_sunday_zero_offset().into()),
    ("weekday", |at| at.weekday().to_sunday_zero_offset().into()),
    ("isodow", |at| at.weekday().to_monday_one_offset().into()),
    ("week", |at| at.iso_week_date().week().into()),
    ("weekofyear", |at| at.iso_week_date().week().into()),
    ("isoyear", |at| at.iso_week_date().year().into()),
    ("yearweek", |at| {
        Value::Integer(i64::from(at.iso_week_date().year()) * 100 + i64::from(at.iso_week_date().week()))
    }),
    ("hour", |at| at.hour().into()),
    ("minute", |at| at.minute().into()),
    ("second", |at| at.second().into()),
    ("millisecond", |at| epoch_ms(at).rem_euclid(60_000).into()),
    ("epoch", |at| Value::Real(epoch_ms(at) as f64 / 1000.0)),
];

#[derive(Clone, Copy)]
enum Unit {
    Months(i64),
    Milliseconds(i64),
}

const UNITS: [(&str, Unit); 10] = [
    ("decade", Unit::Months(120)),
    ("year", Unit::Months(12)),
    ("quarter", Unit::Months(3)),
    ("month", Unit::Months(1)),
    ("week", Unit::Milliseconds(WEEK_MS)),
    ("day", Unit::Milliseconds(DAY_MS)),
    ("hour", Unit::Milliseconds(3_600_000)),
    ("minute", Unit::Milliseconds(60_000)),
    ("second", Unit::Milliseconds(1_000)),
    ("millisecond", Unit::Milliseconds(1)),
];

pub(super) fn register_parts(connection: &Connection) -> rusqlite::Result<()> {
    for (name, part) in PARTS {
        register_scalar(connection, name, 1, move |call| instant(call, 0).map(part))?;
    }
    Ok(())
}

pub(super) fn epoch_ms(at: DateTime) -> i64 {
    at.duration_since(EPOCH).as_millis() as i64
}

/// Returns the number of months since the start of the year 0.
fn month_number(at: DateTime) -> i64 {
    i64::from(at.year()) * 12 + i64::from(at.month()) - 1
}

fn start_of_day(year: i64, month: i64, day: i64) -> Outcome<DateTime> {
    let date = || Date::new(year.try_into().ok()?, month.try_into().ok()?, day.try_into().ok()?).ok();
    let start = date().filter(|_| year >= 0).map(|date| date.to_datetime(Time::MIN));
    start.ok_or_else(|| format!("{year}-{month:02}-{day:02} is not a date of the years 0 to 9999"))
}

/// Returns the part or unit that the first argument names.
fn named<T: Copy>(call: &Context<'_>, table: &[(&str, T)]) -> Outcome<T> {
    let written = text(call, 0).to_ascii_lowercase();
    let wanted = match written.as_str() {
        "dow" => "dayofweek",
        "doy" => "dayofyear",
        other => other.strip_suffix('s').unwrap_or(other),
    };
    table.iter().find(|(name, _)| *name == wanted).map(|(_, entry)| *entry).ok_or_else(|| {
        let names: Vec<&str> = table.iter().map(|(name, _)| *name).collect();
        unexpected(call, 0, &format!("one of {}", names.join(", ")))
    })
}

fn date_part(call: &Context<'_>) -> Outcome {
    let part = named(call, &PARTS)?;
    instant(call, 1).map(part)
}

fn date_trunc(call: &Context<'_>) -> Outcome {
    let unit = named(call, &UNITS)?;
    let at = instant(call, 1)?;
    let start = match unit {
        Unit::Months(length) => {
            let month = month_number(at).div_euclid(length) * length;
            epoch_ms(start_of_day(month / 12, month % 12 + 1, 1)?)
        }
        Unit::Milliseconds(length) => epoch_ms(at) - (epoch_ms(at) - MONDAY_MS).rem_euclid(length),
    };
    Ok(format_date_time(start).into())
}

/// Counts the boundaries of units between two times.
fn date_diff(call: &Context<'_>) -> Outcome {
    let unit = named(call, &UNITS)?;
    let start = instant(call, 1)?;
    let end = instant(call, 2)?;
    let boundaries = |length: i64| epoch_ms(end).div_euclid(length) - epoch_ms(start).div_euclid(length);
    Ok(Value::Integer(match unit {
        Unit::Months(length) => month_number(end) / length - month_number(start) / length,
        // DuckDB counts periods of seven days, and not Mondays.
        Unit::Milliseconds(WEEK_MS) => boundaries(DAY_MS) / 7,
        Unit::Milliseconds(length) => boundaries(length),
    }))
}

/// Counts the complete units between two times.
fn date_sub(call: &Context<'_>) -> Outcome {
    let unit = named(call, &UNITS)?;
    let start = instant(call, 1)?;
    let end = instant(call, 2)?;
    Ok(Value::Integer(match unit {
        Unit::Months(length) if start > end => -complete_months(end, start) / length,
        Unit::Months(length) => complete_months(start, end) / length,
        Unit::Milliseconds(length) => (epoch_ms(end) - epoch_ms(start)) / length,
    }))
}

fn complete_months(start: DateTime, end: DateTime) -> i64 {
    // A month that starts on January 31 is complete on the last day of February.
    let anniversary = (start.day().min(end.days_in_month()), start.time());
    month_number(end) - month_number(start) - i64::from((end.day(), end.time()) < anniversary)
}

fn make_date(call: &Context<'_>) -> Outcome {
    Ok(start_of_day(integer(call, 0)?, integer(call, 1)?, integer(call, 2)?)?.date().to_string().into())
}

fn to_timestamp(call: &Context<'_>) -> Outcome {
    let ms = libm::round(float(call, 0)? * 1000.0) as i64;
    if !(epoch_ms(DateTime::ZERO)..=epoch_ms(DateTime::MAX)).contains(&ms) {
        return Err(unexpected(call, 0, "seconds since 1970, within the years 0 to 9999"));
    }
    Ok(format_date_time(ms).into())
}

/// Returns `None` if the string does not have the format.
fn strptime(call: &Context<'_>) -> Outcome<Option<String>> {
    let format = text(call, 1);
    // For the other specifiers, jiff and DuckDB differ.
    let is_supported = |rest: &str| rest.starts_with(|letter: char| "YymbBdHIpMS".contains(letter));
    if !format.split('%').skip(1).all(is_supported) {
        return Err(unexpected(call, 1, "a format with only %Y, %y, %m, %b, %B, %d, %H, %I, %p, %M and %S"));
    }
    let parse = || -> Option<String> {
        let fields = BrokenDownTime::parse(format.trim(), text(call, 0).trim()).ok()?;
        let date =
            Date::new(fields.year().unwrap_or(1900), fields.month().unwrap_or(1), fields.day().unwrap_or(1));
        let time = Time::new(
            fields.hour().unwrap_or(0),
            fields.minute().unwrap_or(0),
            fields.second().unwrap_or(0),
            0,
        );
        Some(format_date_time(epoch_ms(date.ok()?.to_datetime(time.ok()?))))
    };
    Ok(parse())
}

//! Dates and date-times in SQL: their text form, their order, and date functions that cannot read the clock.

use std::{
    borrow::Cow,
    cell::OnceCell,
    cmp::Ordering,
    ops::Range,
    sync::{Arc, Mutex},
};

use dml_compute::table::{TimeSpelling, format_date};
use dml_core::ColumnType;
use jiff::{
    SignedDuration,
    civil::{DateTime, Time},
    fmt::temporal::Pieces,
};
use rusqlite::{
    Connection,
    functions::Context,
    params_from_iter,
    types::{Value, ValueRef},
};

use crate::functions::{Dialect, PURE};

/// The collation of date and date-time columns.
pub(super) const COLLATION: &str = "chronological";

/// The function that takes a time and the pattern of a [`TimeSpelling`]. It is null for other text.
pub(super) const SPELL_FUNCTION: &str = "dml_spell";

/// The first complaint about a format or a modifier that SQLite does not know.
pub(super) type UnknownArgument = Arc<Mutex<Option<String>>>;

/// The longest form of a date-time. It supplies the digits that a shorter form lacks.
const TEMPLATE: &[u8] = b"0000-00-00 00:00:00.000";

const DATE_LENGTH: usize = 10;
pub(super) const DAY_MS: i64 = 86_400_000;

/// SQLite's date functions, each with the positions of the arguments that are times. Modifiers follow them.
pub(super) const FUNCTIONS: [(&str, Range<usize>); 7] = [
    ("date", 0..1),
    ("time", 0..1),
    ("datetime", 0..1),
    ("julianday", 0..1),
    ("unixepoch", 0..1),
    ("strftime", 1..2),
    ("timediff", 0..2),
];

pub(super) const CLOCK_ERROR: &str = "a query cannot use the clock or the local time zone, because it must give the \
    same result on every worker: in a workflow, use :interval_start or :interval_end";

/// Registers the collation, and replaces the date functions with ones that check their arguments.
///
/// The authorizer sees only a function's name, and `'now'` may also come from a table or a parameter.
pub(super) fn register(connection: &Connection, dialect: Dialect) -> rusqlite::Result<()> {
    match dialect {
        Dialect::Original => connection.create_collation(COLLATION, compare_spelling)?,
        Dialect::Current => connection.create_collation(COLLATION, compare)?,
    }
    register_date_functions(connection, dialect, None)
}

/// Adds what only a step has: [`SPELL_FUNCTION`], and date functions that record an unknown argument instead of failing.
pub(super) fn register_for_step(connection: &Connection, unknown: &UnknownArgument) -> rusqlite::Result<()> {
    connection.create_scalar_function(SPELL_FUNCTION, 2, PURE, |call| {
        let [text, pattern] = [0, 1].map(|index| call.get_raw(index).as_str().ok());
        Ok(text
            .zip(pattern.and_then(TimeSpelling::from_pattern))
            .and_then(|(text, spelling)| spell(text, spelling)))
    })?;
    register_date_functions(connection, Dialect::Current, Some(unknown))
}

/// Returns a time in this spelling, or as it is if that would lose a part of it.
pub(super) fn spell(text: &str, spelling: TimeSpelling) -> Option<String> {
    let instant = parse_instant(&completed(text))?;
    let ms = instant.duration_since(jiff::civil::date(1970, 1, 1).at(0, 0, 0, 0)).as_millis();
    Some(spelling.write(ms as i64).unwrap_or_else(|| text.into()))
}

fn register_date_functions(
    connection: &Connection,
    dialect: Dialect,
    unknown: Option<&UnknownArgument>,
) -> rusqlite::Result<()> {
    for (name, times) in FUNCTIONS {
        let unknown = unknown.cloned();
        // The original function is reachable only through another connection.
        let original = OnceCell::new();
        connection.create_scalar_function(name, -1, PURE, move |call| {
            if uses_clock(call, &times) {
                return Err(rusqlite::Error::UserFunctionError(CLOCK_ERROR.into()));
            }
            let original: &Connection = match original.get() {
                Some(original) => original,
                None => {
                    let opened = Connection::open_in_memory()?;
                    original.get_or_init(|| opened)
                }
            };
            let select = format!("select {name}({})", vec!["?"; call.len()].join(","));
            let arguments = params_from_iter((0..call.len()).map(|index| call.get_raw(index)));
            let result: Value = original.query_row(&select, arguments, |row| row.get(0))?;
            if result == Value::Null
                && dialect == Dialect::Current
                && let Some(message) = check_arguments(original, name, call, &times)?
            {
                let Some(unknown) = &unknown else {
                    return Err(rusqlite::Error::UserFunctionError(message.into()));
                };
                unknown.lock().expect("lock poisoned").get_or_insert(message);
            }
            Ok(result)
        })?;
    }
    Ok(())
}

/// Describes a format or a modifier that SQLite does not know, and answers with null.
fn check_arguments(
    original: &Connection,
    name: &str,
    call: &Context<'_>,
    times: &Range<usize>,
) -> rusqlite::Result<Option<String>> {
    for index in (0..call.len()).filter(|index| !times.contains(index)) {
        let (probe, expected) = if index < times.start {
            ("select substr(?1, 1, 40), strftime(?1 || ' ', 2451545) is null", "a format such as '%Y-%m-%d'")
        } else {
            (
                "select substr(?1, 1, 40), julianday(2451545, ?1) is null",
                "a modifier such as '-7 days' or 'start of month'",
            )
        };
        let (argument, is_unknown): (Option<String>, bool) =
            original.query_row(probe, (call.get_raw(index),), |row| Ok((row.get(0)?, row.get(1)?)))?;
        if let Some(argument) = argument.filter(|_| is_unknown) {
            return Ok(Some(format!("{name}() does not understand '{argument}': write {expected}")));
        }
    }
    Ok(None)
}

fn uses_clock(call: &Context<'_>, times: &Range<usize>) -> bool {
    let is_any = |index: usize, words: &[&str]| {
        let (ValueRef::Text(text) | ValueRef::Blob(text)) = call.get_raw(index) else { return false };
        // SQLite reads the argument as a C string.
        let text = text.split(|byte| *byte == 0).next().unwrap_or_default();
        words.iter().any(|word| text.eq_ignore_ascii_case(word.as_bytes()))
    };
    call.len() < times.end
        || times.clone().any(|index| is_any(index, &["now", "subsec", "subsecond"]))
        || (times.end..call.len()).any(|index| is_any(index, &["localtime", "utc"]))
}

/// Parses an ISO 8601 date or date-time, and converts it to UTC if it has an offset.
pub(super) fn parse_instant(text: &str) -> Option<DateTime> {
    let pieces = Pieces::parse(text).ok()?;
    let offset = match pieces.to_numeric_offset() {
        Some(offset) => offset.seconds(),
        // The name of a time zone is not resolved.
        None if text.ends_with(']') => return None,
        None => 0,
    };
    let local = pieces.date().to_datetime(pieces.time().unwrap_or(Time::MIN));
    local.checked_sub(SignedDuration::from_secs(offset.into())).ok()
}

/// Compares ISO 8601 times as instants, so that `2026-01-31` equals `2026-01-31T02:00:00.000000+02:00`.
///
/// Each side is converted on its own, which keeps the order total when some strings are not times.
fn compare(left: &str, right: &str) -> Ordering {
    compare_spelling(&in_utc(left), &in_utc(right))
}

fn in_utc(text: &str) -> Cow<'_, str> {
    if has_stored_form(text.as_bytes()) {
        return text.into();
    }
    // A `DateTime` is displayed without trailing zeros in its fraction.
    parse_instant(text).map_or(Cow::Borrowed(text), |instant| Cow::Owned(instant.to_string()))
}

/// Compares times that have no offset, and no trailing zeros beyond the milliseconds.
fn compare_spelling(left: &str, right: &str) -> Ordering {
    normalized(left).cmp(normalized(right))
}

/// Like [`compare`], but reads `2019-02` and `08:30` as an upload does.
pub(super) fn compare_partial(left: &str, right: &str) -> Ordering {
    compare(&completed(left), &completed(right))
}

pub(super) fn completed(text: &str) -> Cow<'_, str> {
    let partial = if has_stored_form(text.as_bytes()) { None } else { TimeSpelling::parse(text) };
    partial.map_or(text.into(), |ms| format_date_time(ms).into())
}

fn normalized(text: &str) -> impl Iterator<Item = u8> {
    let bytes = text.strip_suffix('Z').unwrap_or(text).bytes();
    let padding = TEMPLATE.iter().copied().skip(bytes.len());
    bytes.map(|byte| if byte == b'T' { b' ' } else { byte }).chain(padding)
}

/// Formats milliseconds since 1970 as SQLite's `datetime` does, with a fraction only if there is one.
pub(super) fn format_date_time(ms: i64) -> String {
    let date = format_date(ms.div_euclid(DAY_MS));
    let seconds = ms.rem_euclid(DAY_MS) / 1000;
    let whole = format!("{date} {:02}:{:02}:{:02}", seconds / 3600, seconds / 60 % 60, seconds % 60);
    match ms.rem_euclid(1000) {
        0 => whole,
        fraction => format!("{whole}.{fraction:03}"),
    }
}

/// Converts an RFC 3339 timestamp to the form that date-times have in a query.
#[doc(hidden)]
pub fn to_sql_instant(text: &str) -> Option<String> {
    Some(format_date_time(text.parse::<jiff::Timestamp>().ok()?.as_millisecond()))
}

/// Returns `Date` or `DateTime` if `text` is a valid one in the form that SQLite's date functions return.
pub(super) fn temporal_type(text: &[u8]) -> Option<ColumnType> {
    if !has_stored_form(text) {
        return None;
    }
    std::str::from_utf8(text).ok()?.parse::<DateTime>().ok()?;
    Some(if text.len() == DATE_LENGTH { ColumnType::Date } else { ColumnType::DateTime })
}

fn has_stored_form(text: &[u8]) -> bool {
    let fits = |(byte, model): (&u8, &u8)| if *model == b'0' { byte.is_ascii_digit() } else { byte == model };
    [DATE_LENGTH, TEMPLATE.len() - 4, TEMPLATE.len()].contains(&text.len())
        && text.iter().zip(TEMPLATE).all(fits)
}

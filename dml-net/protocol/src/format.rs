//! Human-readable formatting of numbers, times and metrics for the CLI and the web console.

#[cfg(feature = "compute")]
mod report;
#[cfg(feature = "compute")]
#[doc(hidden)]
pub mod segments;

use dml_core::{Digest, Monotone, Threshold};
use serde_json::Value;

#[cfg(feature = "compute")]
pub use self::report::{evaluated_rows, interval, metric, metric_mean, metric_value};

/// Maximum length of a resource name, in bytes.
pub const MAX_NAME_LEN: usize = 200;

/// Returns whether a character is allowed in a resource name.
pub fn is_name_char(c: char) -> bool {
    c.is_alphanumeric() || " -_.,+()=#@".contains(c)
}

/// Formats a number with about five significant digits.
pub fn number(value: f64) -> String {
    if value == 0.0 {
        return "0".into();
    }
    let magnitude = value.abs();
    if !(1e-4..1e15).contains(&magnitude) {
        return format!("{value:.3e}");
    }
    let text = format!("{value:.*}", decimals(value));
    match text.contains('.') {
        true => text.trim_end_matches('0').trim_end_matches('.').into(),
        false => text,
    }
}

/// Returns the number of decimal places for about five significant digits. Very small values get more places.
pub fn decimals(value: f64) -> usize {
    let magnitude = value.abs();
    if magnitude > 0.0 && magnitude < 1e-3 {
        return (3 - magnitude.log10().floor() as i32).clamp(4, 20) as usize;
    }
    let decimals =
        [(1e5, 0), (1e3, 1), (1e2, 2), (1e1, 3)].iter().find(|(threshold, _)| magnitude >= *threshold);
    decimals.map_or(4, |(_, decimals)| *decimals)
}

/// Formats an integer with thousands separators.
pub fn count(value: u64) -> String {
    let digits = value.to_string();
    let mut grouped = String::new();
    for (index, digit) in digits.char_indices() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            grouped.push(',');
        }
        grouped.push(digit);
    }
    grouped
}

/// Formats a rate or a latency with about three significant digits, or all of its integer digits.
pub fn rate(value: f64) -> String {
    match value {
        ..=0.0 => "0".into(),
        ..1.0 => format!("{value:.2}"),
        ..99.95 => format!("{value:.1}"),
        _ => count(value.round() as u64),
    }
}

/// Returns the conventional reading of a population stability index: `low`, `moderate` or `significant`.
pub fn drift_level(psi: f64) -> &'static str {
    match psi {
        ..0.1 => "low",
        ..0.25 => "moderate",
        _ => "significant",
    }
}

/// Formats a count with a singular or plural noun, such as `1 row` or `2 rows`.
pub fn counted(value: u64, noun: &str) -> String {
    let inflected = match (value, noun.strip_suffix('y').filter(|stem| !stem.ends_with(['a', 'e', 'o', 'u'])))
    {
        (1, _) => noun.into(),
        (_, Some(stem)) => format!("{stem}ies"),
        (_, None) => format!("{noun}s"),
    };
    format!("{} {inflected}", count(value))
}

/// Formats a size in binary units, such as `1.5 MiB`.
pub fn size(bytes: u64) -> String {
    let units = ["bytes", "KiB", "MiB", "GiB", "TiB"];
    let mut number = bytes as f64;
    let mut unit = 0;
    while number >= 1024.0 && unit + 1 < units.len() {
        number /= 1024.0;
        unit += 1;
    }
    if unit == 0 { counted(bytes, "byte") } else { format!("{number:.1} {}", units[unit]) }
}

/// Formats the time since a Unix timestamp in milliseconds, such as `2 h ago`.
pub fn ago(created_ms: u64) -> String {
    let now = std::time::UNIX_EPOCH.elapsed().map_or(0, |now| now.as_secs());
    span_ago(now.saturating_sub(created_ms / 1000))
}

/// Formats the time until an expiry given as a Unix timestamp in milliseconds, such as `in 2 h`.
pub fn until(end_ms: u64) -> String {
    let now = std::time::UNIX_EPOCH.elapsed().map_or(0, |now| now.as_secs());
    match (end_ms / 1000).saturating_sub(now) {
        0 => "expired".into(),
        remaining => format!("in {}", span(remaining)),
    }
}

fn span_ago(seconds: u64) -> String {
    if seconds < 5 { "just now".into() } else { format!("{} ago", span(seconds)) }
}

/// Formats a duration in its largest whole unit.
pub fn span(seconds: u64) -> String {
    match seconds {
        0..60 => format!("{seconds} s"),
        60..3600 => format!("{} min", seconds / 60),
        3600..86400 => format!("{} h", seconds / 3600),
        _ => counted(seconds / 86400, "day"),
    }
}

/// Formats a duration in milliseconds with the precision that suits it, such as `40 ms`, `1.5 s` or `2 min 5 s`.
pub fn elapsed(milliseconds: u64) -> String {
    let seconds = milliseconds / 1000;
    match seconds {
        0 => format!("{milliseconds} ms"),
        1..60 => format!("{seconds}.{} s", milliseconds % 1000 / 100),
        60..3600 => format!("{} min {} s", seconds / 60, seconds % 60),
        _ => format!("{} h {} min", seconds / 3600, seconds % 3600 / 60),
    }
}

/// Formats a Unix timestamp in milliseconds, such as `2026-03-29 02:00:00 UTC`.
pub fn utc_time(milliseconds: u64) -> String {
    let time = i64::try_from(milliseconds).ok().and_then(|time| jiff::Timestamp::from_millisecond(time).ok());
    time.unwrap_or(jiff::Timestamp::MAX).strftime("%Y-%m-%d %H:%M:%S UTC").to_string()
}

/// Formats a Unix timestamp in milliseconds so that it parses as the same time, such as `2026-03-29T02:00:00.250Z`.
#[doc(hidden)]
pub fn exact_time(milliseconds: u64) -> String {
    let time = i64::try_from(milliseconds).ok().and_then(|time| jiff::Timestamp::from_millisecond(time).ok());
    format!("{:.3}", time.unwrap_or(jiff::Timestamp::MAX))
}

/// Formats a JSON value, without quotes if it is a string. Null is empty.
pub fn plain_value(value: &Value) -> String {
    match value.as_str() {
        Some(text) => text.into(),
        None if value.is_null() => String::new(),
        None => value.to_string(),
    }
}

/// Formats a JSON value for an overview, with short IDs and rounded numbers. Nulls and empty collections are left out.
pub fn brief_value(value: &Value) -> String {
    let join =
        |parts: Vec<String>| parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(", ");
    let field = |(name, value): (&String, &Value)| match brief_value(value) {
        text if text.is_empty() => text,
        text => format!("{name} {text}"),
    };
    match value {
        Value::String(text) => {
            text.parse::<Digest>().map_or_else(|_| text.trim().replace('\n', " "), |id| id.short())
        }
        Value::Number(float) if float.is_f64() => number(float.as_f64().unwrap_or_default()),
        Value::Array(items) => join(items.iter().map(brief_value).collect()),
        Value::Object(fields) => match join(fields.iter().map(field).collect()) {
            text if text.is_empty() => text,
            text => format!("{{{text}}}"),
        },
        Value::Null | Value::Bool(_) | Value::Number(_) => plain_value(value),
    }
}

/// Shortens a text to at most `max_chars` characters, the last of which is then an ellipsis.
pub fn abbreviate(text: &str, max_chars: usize) -> String {
    match text.chars().nth(max_chars) {
        Some(_) => text.chars().take(max_chars.saturating_sub(1)).chain(['…']).collect(),
        None => text.into(),
    }
}

/// Parses a positive duration such as `30d`, `12h`, `90m` or `60s`.
pub fn parse_duration(text: &str) -> Option<std::time::Duration> {
    let units = [('s', 1), ('m', 60), ('h', 3600), ('d', 24 * 3600)];
    let (_, seconds) = units.iter().find(|(unit, _)| text.ends_with(*unit))?;
    let count = text[..text.len() - 1].parse::<u32>().ok().filter(|count| *count > 0)?;
    Some(std::time::Duration::from_secs(u64::from(count) * seconds))
}

/// Parses a decision threshold: a probability, or a metric or requirement to tune it for. The API validates both.
pub fn parse_threshold(text: &str) -> Result<Threshold, String> {
    match text.parse::<f64>() {
        Ok(probability) if probability.is_finite() => Ok(Threshold::Fixed(probability)),
        Ok(_) => Err("expected a probability, such as 0.3, or a metric, such as f1".into()),
        Err(_) => Ok(Threshold::Tuned(text.into())),
    }
}

/// Parses a monotone constraint, `COLUMN=up` or `COLUMN=down`.
#[doc(hidden)]
pub fn parse_constraint(text: &str) -> Result<(String, Monotone), String> {
    let constraint = text
        .rsplit_once('=')
        .and_then(|(column, name)| Some((column.into(), Monotone::from_name(name.trim())?)));
    constraint.ok_or_else(|| "expected COLUMN=up or COLUMN=down".into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_short() {
        let values =
            [0.0, 0.98512345, 1.0, -12.3456, 1234.56789, 15012.345, 1234567.8, 0.5, 1e-9, 1e20, 100.0];
        let texts = values.map(number);
        let expected = [
            "0", "0.9851", "1", "-12.346", "1234.6", "15012.3", "1234568", "0.5", "1.000e-9", "1.000e20",
            "100",
        ];
        assert_eq!(texts, expected);
    }

    #[test]
    fn formats_counts_and_durations() {
        assert_eq!([0, 999, 1000, 1234567].map(count), ["0", "999", "1,000", "1,234,567"]);
        assert_eq!((counted(1, "row"), counted(344, "row")), ("1 row".to_string(), "344 rows".into()));
        assert_eq!((counted(2, "study"), counted(2, "day")), ("2 studies".to_string(), "2 days".into()));
        let spans = [0, 59, 60, 7200, 86400, 200_000].map(span_ago);
        assert_eq!(spans, ["just now", "59 s ago", "1 min ago", "2 h ago", "1 day ago", "2 days ago"]);
    }

    #[test]
    fn formats_rates() {
        assert_eq!([0.0, 0.126, 12.34, 99.99, 12345.6].map(rate), ["0", "0.13", "12.3", "100", "12,346"]);
    }

    #[test]
    fn formats_sizes() {
        assert_eq!([1, 1023, 1536, 3 << 30].map(size), ["1 byte", "1,023 bytes", "1.5 KiB", "3.0 GiB"]);
    }
}

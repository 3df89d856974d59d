//! Warnings for the UTC offsets that DuckDB drops when it converts a string to a `TIMESTAMP` or a `DATE`.

use dml_core::Note;
use serde_json::Value;

use super::text::QueryText;

/// Returns a warning for the first literal or placeholder whose offset is at risk.
pub(super) fn warning<'a>(
    text: &QueryText<'_>,
    value_of: impl Fn(&str) -> Option<&'a Value>,
) -> Option<Note> {
    let mut found = text.strings();
    found.retain(|(string, _)| has_offset(string));
    found.extend(
        text.placeholders().into_iter().filter(|(name, _)| value_of(name).is_some_and(contains_offset)),
    );
    let (_, bytes) = found.into_iter().find(|(_, bytes)| !text.keeps_offset(bytes))?;
    let source = text.source(bytes);
    let message = format!(
        "{source} has a UTC offset, which DuckDB may ignore when it reads a string as a time: cast it to TIMESTAMPTZ, \
         or to VARCHAR if it is text"
    );
    Some(Note::warning("sql-dates", message))
}

fn contains_offset(value: &Value) -> bool {
    value.as_str().is_some_and(has_offset)
        || value.as_array().is_some_and(|items| items.iter().any(contains_offset))
}

/// Returns `true` for a time that ends in an offset other than zero.
fn has_offset(text: &str) -> bool {
    let Some((time, offset)) = text.trim().rsplit_once(['+', '-']) else { return false };
    time.contains(':')
        && time.contains(['-', '/'])
        && time.chars().all(|c| c.is_ascii_digit() || "-/T :.".contains(c))
        && offset.replace(':', "").parse::<u32>().is_ok_and(|digits| digits > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offset_needs_a_type_that_keeps_it() {
        let value = Value::from("2026-10-25T08:00:00-05:00");
        for (operand, warns) in [
            (":x", true),
            (":x::timestamp", true),
            ("'2026-10-25 08:00:00+02'", true),
            ("timestamp '2026-10-25 08:00:00+0530'", true),
            (":x::timestamptz", false),
            ("cast(:x as timestamp with time zone)", false),
            ("timestamptz '2026-10-25 08:00:00+02'", false),
            ("'2026-10-25 08:00:00+00:00'", false),
            ("'2026-10-25 08:00:00'", false),
            ("'2026-10-25'", false),
        ] {
            let query = format!("select ts >= {operand} from t");
            let text = QueryText::check(&query).unwrap();
            assert_eq!(warning(&text, |_| Some(&value)).is_some(), warns, "{query}");
        }
    }
}

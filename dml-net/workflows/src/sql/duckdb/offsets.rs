//! Warnings for the UTC offsets that DuckDB drops when it converts a string to a `TIMESTAMP` or a `DATE`.

use dml_core::{ColumnType, Note};
use dml_net_protocol::view::DatasetView;
use serde_json::Value;

use super::{
    process::Process,
    quote::{identifier, string, subquery},
    text::QueryText,
};
use crate::StepError;

/// Matches a time that ends in an offset other than zero.
const OFFSET_PATTERN: &str = r"\d[T ]\d\d?:\d\d[\d:.]* ?[+-][0:]*[1-9][\d:]*\s*$";

/// Returns the text columns that the query may name.
pub(super) fn text_columns<'a>(text: &QueryText<'_>, dataset: &'a DatasetView) -> Vec<&'a str> {
    let words = text.words();
    let columns = dataset.columns.iter().filter(|column| column.r#type == ColumnType::Text);
    let names = columns.map(|column| column.name.as_str());
    names.filter(|name| words.contains(&name.to_ascii_lowercase())).collect()
}

/// Returns `true` if the query may cast a string other than a constant to a type without a zone.
pub(super) async fn casts_text(process: &mut Process<'_>, query: &str) -> Result<bool, StepError> {
    has_cast(process, query, "VARCHAR", "DATE|TIME|TIMESTAMP(_[A-Z]*S|_SEC)?").await
}

/// Returns `true` if the query's plan is unknown, or has a cast between types that match these patterns. Unlike the
/// text, the plan has the implicit casts. Its form depends on DuckDB's version.
pub(super) async fn has_cast(
    process: &mut Process<'_>,
    query: &str,
    from: &str,
    to: &str,
) -> Result<bool, StepError> {
    let select = format!(
        "select count(*) as n from json_tree(json_serialize_plan({}, skip_empty := true, skip_null := true))
         where case when type = 'OBJECT' then (value ->> 'error') = 'true'
             or (value ->> 'type') in ('CAST', 'OPERATOR_CAST')
             and regexp_full_match(value ->> '$.return_type.id', '{to}')
             and regexp_full_match(coalesce(value ->> '$.child.return_type.id', value ->> '$.children[0].return_type.id'), '{from}') end",
        string(query)
    );
    let row: Value = process.row(&select).await?;
    Ok(row["n"] != 0)
}

/// Returns a warning if a column of a loaded table has an offset.
pub(super) async fn column_warning(
    process: &mut Process<'_>,
    table: &str,
    column: &str,
) -> Result<Option<Note>, StepError> {
    let select = format!(
        "select 1 as found from {} where regexp_matches({}, '{OFFSET_PATTERN}') limit 1",
        identifier(table),
        identifier(column)
    );
    let row: Value = process.row(&format!("select count(*) as n from {}", subquery(&select))).await?;
    let message = "has UTC offsets, which DuckDB may ignore where the query casts text to a date or a time: cast it to \
                   TIMESTAMPTZ first";
    Ok((row["n"] == 1).then(|| Note::warning("sql-dates", message).in_column(column)))
}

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

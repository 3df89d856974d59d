//! Quoting of users' text for DuckDB's command-line program.
//!
//! The program runs a line that starts with a dot as a command. Strings and queries therefore travel as hexadecimal
//! digits, whose meaning does not depend on how it splits its input.

use std::fmt::Write;

use serde_json::Value;

/// Returns a constant expression for a string.
pub(super) fn string(text: &str) -> String {
    let mut digits = String::with_capacity(2 * text.len());
    for byte in text.bytes() {
        write!(digits, "{byte:02x}").expect("writing to a string");
    }
    format!("decode(unhex('{digits}'))")
}

/// Returns a table expression for a query. DuckDB refuses it unless the query is a single `SELECT`.
pub(super) fn subquery(select: &str) -> String {
    format!("query({})", string(select))
}

/// Quotes a name. Outside a [`subquery`], it must not have control characters.
pub(super) fn identifier(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// Returns a constant expression for a JSON value.
pub(super) fn constant(value: &Value) -> String {
    match value {
        Value::Number(number) if number.is_f64() => format!("'{number}'::double"),
        Value::Null | Value::Bool(_) | Value::Number(_) => value.to_string(),
        Value::String(text) => string(text),
        Value::Array(items) => format!("[{}]", list(items.iter().map(constant))),
        Value::Object(_) => format!("{}::json", string(&value.to_string())),
    }
}

/// Joins expressions with commas.
pub(super) fn list(items: impl IntoIterator<Item = String>) -> String {
    Vec::from_iter(items).join(", ")
}

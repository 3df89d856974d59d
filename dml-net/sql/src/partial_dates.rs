//! Warnings for queries that treat months or times of day as the strings that their file had.
//!
//! An upload reads `2019-02` as `2019-02-01` and `08:30` as `1970-01-01 08:30:00`, which string functions then see.

use std::collections::BTreeMap;

use arrow_array::{
    Array, ArrayRef, RecordBatch,
    cast::AsArray,
    types::{Date32Type, TimestampMillisecondType},
};
use dml_compute::table::{Note, format_date};
use serde_json::Value as Json;

use crate::{
    time::{DAY_MS, FUNCTIONS},
    tokens::{Token, TokenKind, tokenize},
};

/// The operators and functions whose result depends on the spelling of their operand.
const TEXT_OPERATIONS: [&str; 8] = ["|", "like", "glob", "substr", "substring", "replace", "instr", "cast"];

/// The columns of a query's tables that hold only months or only times of day.
#[doc(hidden)]
#[derive(Debug, Default)]
pub struct PartialDates {
    /// For each table and column with values, whether all are months or times of day.
    columns: BTreeMap<(String, String), bool>,
    /// The text columns that start with such a value, in lowercase.
    text_columns: Vec<String>,
}

impl PartialDates {
    /// Inspects the next rows of a table.
    pub fn observe(&mut self, table: &str, rows: &RecordBatch) {
        for (field, values) in rows.schema_ref().fields().iter().zip(rows.columns()) {
            let key = (table.to_owned(), field.name().clone());
            if values.null_count() == values.len() || self.columns.get(&key) == Some(&false) {
                continue;
            }
            self.columns.insert(key, has_only_partial_dates(values));
            let first = values.as_string_opt::<i32>().and_then(|strings| strings.iter().flatten().next());
            if first.is_some_and(is_partial_date) {
                self.text_columns.push(field.name().to_ascii_lowercase());
            }
        }
    }

    /// Returns a warning for each such column that the query may use as text.
    pub fn warnings(&self, query: &str, bindings: &BTreeMap<String, Json>) -> Vec<Note> {
        let tokens = tokenize(query);
        let has_strings = tokens.iter().any(|token| match token.kind {
            TokenKind::String => is_partial_date(token.text.trim_matches('\'')),
            TokenKind::Placeholder => bindings.get(&token.text[1..]).is_some_and(holds_partial_date),
            TokenKind::Word | TokenKind::QuotedName | TokenKind::Symbol => {
                token.name().is_some_and(|name| self.text_columns.contains(&name))
            }
        });
        let message = "holds months or times of day, which a query sees as '2019-02-01' or '1970-01-01 08:30:00', \
                       not as '2019-02' or '08:30'; format it with strftime, or import it with the type text";
        let mut notes = Vec::new();
        for ((_, column), _) in self.columns.iter().filter(|(_, is_partial)| **is_partial) {
            let name = Some(column.to_ascii_lowercase());
            if (0..tokens.len())
                .any(|at| tokens[at].name() == name && is_used_as_text(&tokens, at, has_strings))
            {
                notes.push(Note::warning("date-as-text", message).in_column(column));
            }
        }
        notes
    }
}

/// Returns `true` if all values are first days of months, or all are times on 1970-01-01.
pub(super) fn has_only_partial_dates(values: &ArrayRef) -> bool {
    if let Some(dates) = values.as_primitive_opt::<Date32Type>() {
        return dates.iter().flatten().all(|days| format_date(i64::from(days)).ends_with("-01"));
    }
    let times = values.as_primitive_opt::<TimestampMillisecondType>();
    times.is_some_and(|times| times.iter().flatten().all(|ms| (0..DAY_MS).contains(&ms)))
}

/// Judges the column at `at`. `has_strings` is set if the query has months or times as strings.
fn is_used_as_text(tokens: &[Token<'_>], at: usize, has_strings: bool) -> bool {
    let before = match &tokens[..at] {
        [rest @ .., _, dot] if dot.is(".") => rest,
        all => all,
    };
    let outer = match before {
        [.., function, open] | [.., function, open, _, _] if open.is("(") => Some(function),
        _ => before.last(),
    };
    let next = tokens[at + 1..].iter().find(|token| !token.is("not"));
    let is_date_argument = outer.is_some_and(|outer| FUNCTIONS.iter().any(|(name, _)| outer.is(name)));
    let is_text_operand = outer.into_iter().chain(next).any(|token| token.is_any(&TEXT_OPERATIONS));
    // Such a function yields a string that no literal shows.
    let is_compared_with_text = next.is_some_and(|next| next.is_any(&["=", "<", ">", "!", "between"]))
        && tokens[at + 1..].iter().take(3).any(|token| token.is_any(&["substr", "substring", "time"]));
    let is_label = before.last().is_some_and(|last| last.is_any(&["as", "by"]));
    is_text_operand || is_compared_with_text || has_strings && !is_date_argument && !is_label
}

fn holds_partial_date(value: &Json) -> bool {
    value.as_str().is_some_and(is_partial_date)
        || value.as_array().is_some_and(|items| items.iter().any(holds_partial_date))
}

/// Returns `true` for text that is spelled like a month or a time of day, and for the `strftime` patterns of those.
fn is_partial_date(text: &str) -> bool {
    const MONTHS: &str = "jan feb mar apr may jun jul aug sep oct nov dec";
    const SHAPES: [&str; 7] = ["0000-00", "0000/00", "0000m00", "00/0000", "00-0000", "%y-%m", "%m/%y"];
    let shape = text.to_ascii_lowercase().replace(|c: char| c.is_ascii_digit(), "0");
    let is_named = shape.split_once([' ', '-', '/']).is_some_and(|(first, second)| {
        let name = if first == "0000" { second } else { first };
        [first, second].contains(&"0000") && MONTHS.split(' ').any(|month| name.starts_with(month))
    });
    is_named
        || SHAPES.contains(&shape.as_str())
        || ["0:00", "00:00", "%h:%m"].into_iter().any(|time| shape.starts_with(time))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow_array::{Date32Array, StringArray, TimestampMillisecondArray};

    use super::*;

    #[test]
    fn months_and_times_that_are_used_as_text_get_a_warning() {
        let columns: [(&str, ArrayRef); 4] = [
            ("month", Arc::new(Date32Array::from(vec![0, 31]))),
            ("day", Arc::new(Date32Array::from(vec![0, 1]))),
            ("clock", Arc::new(TimestampMillisecondArray::from(vec![0_i64, 60_000]))),
            ("period", Arc::new(StringArray::from(vec!["2019-02", "2019-03"]))),
        ];
        let mut dates = PartialDates::default();
        dates.observe("t", &RecordBatch::try_from_iter(columns).unwrap());
        let bindings = BTreeMap::from([("item".to_owned(), Json::from("Feb 2019"))]);
        for (condition, warnings) in [
            ("month = '2019-02'", 1),
            ("t.month in (:item)", 1),
            ("period = month", 1),
            ("month = strftime('%Y-%m', day)", 1),
            ("month = substr(day, 1, 7)", 1),
            ("date(month || '-01') = day", 1),
            ("clock >= '08:30'", 1),
            ("substr(t.clock, 1, 2) = '08'", 1),
            ("month = '2019-02-01'", 0),
            ("strftime('%Y-%m', t.month) = '2019-02' order by month", 0),
            ("time(clock) >= '08:30'", 0),
            ("day >= '2019-02'", 0),
        ] {
            let query = format!("select * from t where {condition}");
            assert_eq!(dates.warnings(&query, &bindings).len(), warnings, "{condition}");
        }
    }
}

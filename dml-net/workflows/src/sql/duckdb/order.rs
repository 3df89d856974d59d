//! Gives the rows of a result an order that does not depend on the timing of threads.

use dml_core::Note;

use super::{process::Process, quote::subquery, text::QueryText};
use crate::{StepContext, StepError};

/// The operators that emit rows in the order of their input.
const ORDER_PRESERVING: [&str; 14] = [
    "COLUMN_DATA_SCAN",
    "DUMMY_SCAN",
    "EMPTY_RESULT",
    "EXPRESSION_SCAN",
    "FILTER",
    "GENERATE_SERIES",
    "LIMIT",
    "PROJECTION",
    "RANGE",
    "READ_PARQUET",
    "STREAMING_LIMIT",
    "STREAMING_WINDOW",
    "UNION",
    "UNNEST",
];

/// Returns the query with a stable order. Its tables must be loaded.
pub(super) async fn stabilize(
    process: &mut Process<'_>,
    query: &str,
    columns: usize,
    context: &StepContext,
) -> Result<String, StepError> {
    let text = QueryText::new(query).map_err(StepError::permanent)?;
    if let Some(sorted) = text.break_ties(columns) {
        return Ok(sorted);
    }
    let explain = format!("explain (format json) from {}", subquery(query));
    if is_ordered(&process.execute(&explain).await?) {
        return Ok(query.into());
    }
    let Some(sorted) = text.sort_before_limit(columns) else {
        return Ok(format!("from ({query}) order by all"));
    };
    if text.words().contains("order") {
        let message = "the ORDER BY of a window or a subquery does not decide which rows LIMIT keeps, so those that sort \
                       first by all columns were kept: add an ORDER BY before the LIMIT";
        context.add_notes(&[Note::warning("sql-arbitrary-row", message)]);
    }
    Ok(sorted)
}

/// Returns `true` if a plan keeps the order of its tables or of a sorted subquery. It lists operators from the root.
fn is_ordered(plan: &str) -> bool {
    let operators =
        plan.lines().filter_map(|line| line.trim().strip_prefix("\"name\": \"")?.split('"').next());
    let operators: Vec<&str> = operators.map(str::trim).collect();
    match operators.iter().position(|operator| !ORDER_PRESERVING.contains(operator)) {
        Some(index) => {
            matches!(operators[index], "ORDER_BY" | "TOP_N") && !operators[..index].contains(&"UNION")
        }
        None => !operators.is_empty(),
    }
}

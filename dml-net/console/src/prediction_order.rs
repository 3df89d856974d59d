//! Sorts the rows of a batch prediction by one of its outputs, over the whole result.

use std::cmp::Ordering;

use dml_core::training::State;
use dml_net_client::{Client, ClientError};
use dml_net_protocol::{format::plain_value, problem::Problem, view::PredictionView};
use maud::{Markup, html};
use serde_json::{Map, Value as Json};

use crate::{contributions::PROBABILITY_PREFIX, format, list::ListQuery};

/// Maximum numbers of rows and of values in a result that is sorted. Each page reads all of them.
const MAX_ROWS: u64 = 100_000;
const MAX_VALUES: u64 = 2_000_000;

/// Number of rows that are read at once.
const BATCH_ROWS: u64 = 10_000;

/// Maximum number of classes by whose probability the form offers to sort.
const MAX_LISTED_CLASSES: usize = 200;

/// The order that the parameters `sort` and `order` select.
pub(super) struct Order<'a> {
    /// The name and the label of each output.
    outputs: Vec<(&'a str, String)>,
    column: Option<&'a str>,
    is_descending: bool,
    /// The reason why the result cannot be sorted.
    obstacle: Option<String>,
    total: u64,
}

impl<'a> Order<'a> {
    /// `first` is the first of the `total` results.
    pub(super) fn new(
        prediction: &PredictionView,
        first: &'a Map<String, Json>,
        total: u64,
        query: &ListQuery,
    ) -> Self {
        let label = |name: &'a String| match name.strip_prefix(PROBABILITY_PREFIX) {
            Some(class) => Some((name.as_str(), format!("P({class})"))),
            None => (name == "prediction").then(|| (name.as_str(), "Prediction".into())),
        };
        let outputs: Vec<_> = first.keys().filter_map(label).collect();
        let limit = max_rows(first.len());
        let obstacle = if total > limit {
            Some(format!(
                "Up to {} can be sorted here. Download this result to sort it.",
                format::counted(limit, "row")
            ))
        } else {
            (prediction.state != State::Succeeded)
                .then(|| "The rows can be sorted once all are predicted.".into())
        };
        let column = outputs.iter().map(|(name, _)| *name).find(|name| query.get("sort") == Some(name));
        Self {
            column: column.filter(|_| obstacle.is_none()),
            is_descending: query.get("order") != Some("asc"),
            outputs,
            obstacle,
            total,
        }
    }

    /// Returns the output that the rows are sorted by.
    pub(super) fn column(&self) -> Option<&'a str> {
        self.column
    }

    /// Renders the form that chooses the order, or the reason why there is none.
    pub(super) fn form(&self, path: &str, query: &ListQuery) -> Markup {
        if let Some(obstacle) = &self.obstacle {
            return html! { p.muted { (obstacle) } };
        }
        html! {
            form #sort.inline action=(path) {
                @if let Some(column) = query.get("keep") { input type="hidden" name="keep" value=(column); }
                label { "Sort by " select name="sort" {
                    option value="" { "Nothing (dataset order)" }
                    @for (name, label) in self.outputs.iter().take(MAX_LISTED_CLASSES + 1) {
                        option value=(name) selected[self.column == Some(name)] { (label) }
                    }
                } }
                select name="order" aria-label="Order" {
                    option value="desc" { "Highest first" }
                    option value="asc" selected[!self.is_descending] { "Lowest first" }
                }
                button.secondary { "Sort" }
                @if self.column.is_some() {
                    span.muted { "All " (format::counted(self.total, "row")) " are sorted. Downloads keep the dataset's order." }
                }
            }
        }
    }

    /// Returns the positions of all rows in this order, or `None` for the order of the dataset.
    pub(super) async fn positions(&self, client: &Client, id: &str) -> Result<Option<Vec<u64>>, ClientError> {
        let Some(column) = self.column else { return Ok(None) };
        let mut keys = Vec::new();
        // The API returns fewer rows than requested if they are wide.
        while (keys.len() as u64) < self.total {
            let rows = client.prediction_rows(id, keys.len() as u64, BATCH_ROWS).await?.rows;
            if rows.is_empty() {
                return Err(Problem::internal("some results could not be read: reload the page").into());
            }
            keys.extend(rows.into_iter().map(|mut row| row.remove(column).unwrap_or_default()));
        }
        Ok(Some(sorted_positions(&keys, self.is_descending)))
    }
}

fn max_rows(columns: usize) -> u64 {
    MAX_ROWS.min(MAX_VALUES / columns.max(1) as u64)
}

/// Equal keys keep their order, and the rows that failed come last.
fn sorted_positions(keys: &[Json], is_descending: bool) -> Vec<u64> {
    let mut positions: Vec<usize> = (0..keys.len()).collect();
    positions.sort_by(|a, b| {
        let [a, b] = [&keys[*a], &keys[*b]];
        let order = if is_descending { compare(b, a) } else { compare(a, b) };
        a.is_null().cmp(&b.is_null()).then(order)
    });
    positions.into_iter().map(|position| position as u64).collect()
}

/// Compares numbers by value, also if they are labels. They precede any other text.
fn compare(a: &Json, b: &Json) -> Ordering {
    let number = |value: &Json| value.as_f64().or_else(|| value.as_str()?.parse().ok());
    match (number(a), number(b)) {
        (Some(a), Some(b)) => a.total_cmp(&b),
        (Some(_), None) => Ordering::Less,
        (None, Some(_)) => Ordering::Greater,
        (None, None) => plain_value(a).cmp(&plain_value(b)),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn failed_rows_come_last_and_ties_keep_their_order() {
        let numbers = [json!(2.5), Json::Null, json!(10), json!(2.5), json!(-1)];
        assert_eq!(sorted_positions(&numbers, true), [2, 0, 3, 4, 1]);
        assert_eq!(sorted_positions(&numbers, false), [4, 0, 3, 2, 1]);
        let labels = ["b", "10", "a", "9"].map(Json::from);
        assert_eq!(sorted_positions(&labels, false), [3, 1, 2, 0]);
    }

    #[test]
    fn many_classes_lower_the_limit() {
        assert_eq!([3, 20, 100].map(max_rows), [100_000, 100_000, 20_000]);
    }
}

//! Predictions as tables: the pages of a batch prediction, next to the columns that identify each row, and the start of
//! a task's output.

use axum::body::Body;
use dml_compute::table::{ReadOptions, TableReader, to_json_rows};
use dml_core::{Column, ColumnType, Summary};
use dml_net_client::{Client, ClientError};
use dml_net_protocol::{
    format::plain_value,
    view::{DatasetView, PredictionView},
};
use http_body_util::BodyExt;
use maud::{Markup, html};
use serde_json::{Map, Value as Json};

use crate::{
    contributions::PROBABILITY_PREFIX, dataset_detail::cell, format, list::ListQuery, pager::Pager,
    prediction_order::Order,
};

/// Number of rows per page.
const PAGE_SIZE: usize = 50;

/// Maximum number of classes whose probabilities get a column.
const MAX_CLASSES: usize = 10;

/// Maximum number of input columns to choose from in a drop-down list.
const MAX_LISTED_COLUMNS: usize = 200;

/// Maximum number of rows, and of bytes, that are read for the preview of a file.
const PREVIEW_ROWS: usize = 20;
const PREVIEW_BYTES: usize = 64 << 10;

/// The input columns to show in front of the predictions.
pub(super) struct InputColumns<'a> {
    dataset: &'a DatasetView,
    positions: Vec<usize>,
    /// The column that the user chose, or else the one that identifies the rows.
    pub(super) key: Option<&'a str>,
    /// The parameters that choosing another column keeps.
    order: Vec<(&'static str, String)>,
}

impl<'a> InputColumns<'a> {
    /// Selects the column that the parameter `keep` names, and by default those that look like IDs or names, or else the
    /// first one.
    pub(super) fn new(dataset: &'a DatasetView, query: &ListQuery) -> Self {
        let columns = &dataset.columns;
        let chosen = columns.iter().position(|column| Some(column.name.as_str()) == query.get("keep"));
        let named = |words: &[&str]| columns.iter().position(|column| ends_with_word(&column.name, words));
        let unique = || columns.iter().position(|column| is_unique_text(column, dataset.rows));
        let key =
            chosen.or_else(|| named(&["id", "uuid", "key"])).or_else(unique).or_else(|| named(&["name"]));
        let mut positions: Vec<usize> = key.into_iter().chain(named(&["name"])).collect();
        positions.dedup();
        if positions.is_empty() {
            positions.push(0);
        }
        let order = ["sort", "order"].into_iter().filter_map(|name| Some((name, query.get(name)?.into())));
        let key = key.map(|position| columns[position].name.as_str());
        Self { dataset, positions, key, order: order.collect() }
    }

    fn names(&self) -> impl Iterator<Item = &'a str> {
        self.positions.iter().map(|position| self.dataset.columns[*position].name.as_str())
    }

    /// Renders the form that chooses another column.
    pub(super) fn form(&self, path: &str) -> Markup {
        let columns = &self.dataset.columns;
        html! {
            form.inline action=(path) {
                @for (name, value) in &self.order { input type="hidden" name=(name) value=(value); }
                label { "Identify rows by "
                    @if columns.len() > MAX_LISTED_COLUMNS {
                        input type="text" name="keep" value=[self.key] placeholder="Column name";
                    } @else {
                        select name="keep" {
                            option value="" { "Automatic" }
                            @for Column { name, .. } in columns { option value=(name) selected[self.key == Some(name)] { (name) } }
                        }
                    }
                }
                button.secondary { "Show" }
            }
        }
    }
}

/// Returns `true` if the last word of a column's name is one of `words`, as in `customer_id` or `PassengerId`.
fn ends_with_word(name: &str, words: &[&str]) -> bool {
    words.iter().any(|word| {
        let Some((before, last)) = name.split_at_checked(name.len().saturating_sub(word.len())) else {
            return false;
        };
        let starts_word = !before.ends_with(char::is_alphabetic)
            || (before.ends_with(char::is_lowercase) && last.starts_with(char::is_uppercase));
        last.eq_ignore_ascii_case(word) && starts_word
    })
}

fn is_unique_text(column: &Column, rows: u64) -> bool {
    let Summary::Categories { top, .. } = &column.summary else { return false };
    column.r#type == ColumnType::Text
        && rows > 1
        && column.nulls == 0
        && top.iter().all(|count| count.rows == 1)
}

/// Renders a page of the results so far. Without `inputs`, the rows are only numbered.
pub(super) async fn table(
    client: &Client,
    prediction: &PredictionView,
    inputs: Option<&InputColumns<'_>>,
    query: &ListQuery,
) -> Result<Markup, ClientError> {
    let id = prediction.id.to_string();
    let path = format!("predictions/{id}");
    let start = client.prediction_rows(&id, 0, 1).await?;
    let Some(first) = start.rows.first() else { return Ok(html! { p.muted { "No results yet." } }) };
    let pager = Pager::new(query, PAGE_SIZE, start.total as usize);
    let order = Order::new(prediction, first, start.total, query);
    let positions: Vec<u64> = match order.positions(client, &id).await? {
        Some(all) => all[pager.range()].to_vec(),
        None => pager.range().map(|position| position as u64).collect(),
    };
    let mut results = Vec::new();
    let mut input_rows = Vec::new();
    for run in positions.chunk_by(|a, b| a + 1 == *b) {
        let count = run.len() as u64;
        results.extend(client.prediction_rows(&id, run[0], count).await?.rows);
        if let Some(inputs) = inputs {
            let dataset = inputs.dataset.id.to_string();
            input_rows.extend(
                client.rows_of_columns(&dataset, run[0], count, inputs.positions.clone()).await?.rows,
            );
        }
    }
    let names: Vec<&str> = inputs.into_iter().flat_map(InputColumns::names).collect();
    let mut classes: Vec<&str> =
        first.keys().filter_map(|name| name.strip_prefix(PROBABILITY_PREFIX)).collect();
    let has_bounds = results.iter().any(|row| row.contains_key("lower"));
    let has_many_classes = classes.len() > MAX_CLASSES;
    if has_many_classes {
        classes = Vec::from_iter(order.column().and_then(|name| name.strip_prefix(PROBABILITY_PREFIX)));
    }
    let value = |row: Option<&Map<String, Json>>, name: &str| {
        cell(row.and_then(|row| row.get(name)).unwrap_or(&Json::Null))
    };
    let probability = |row: &Map<String, Json>, class: &str| {
        let probability = row.get(&format!("{PROBABILITY_PREFIX}{class}")).and_then(Json::as_f64);
        html! { td.number { @if let Some(probability) = probability { (format!("{probability:.4}")) } } }
    };
    Ok(html! {
        (order.form(&path, query))
        div.wide tabindex="0" { table #results {
            thead { tr {
                th.number { "Row" }
                @for name in &names { th { (name) } }
                th { "Prediction" }
                @if has_bounds { th.number { "Lower" } th.number { "Upper" } }
                @if has_many_classes { th.number { "Probability" } }
                @for class in &classes { th.number { "P(" (class) ")" } }
            } }
            tbody {
                @for (index, row) in results.iter().enumerate() {
                    tr {
                        td.number.muted { (format::count(positions[index] + 1)) }
                        @for name in &names { (value(input_rows.get(index), name)) }
                        (value(Some(row), "prediction"))
                        @if has_bounds { (value(Some(row), "lower")) (value(Some(row), "upper")) }
                        @if has_many_classes {
                            (probability(row, &row.get("prediction").map(plain_value).unwrap_or_default()))
                        }
                        @for class in &classes { (probability(row, class)) }
                    }
                }
            }
        } }
        (pager.render(&path, "Rows"))
    })
}

/// Renders the first rows of a file with one row per line.
pub(super) async fn file_preview(mut file: Body) -> Markup {
    let mut bytes = Vec::new();
    while bytes.len() < PREVIEW_BYTES
        && let Some(Ok(frame)) = file.frame().await
    {
        bytes.extend(frame.into_data().unwrap_or_default());
    }
    bytes.truncate(PREVIEW_BYTES);
    let text = String::from_utf8_lossy(&bytes);
    let lines: String =
        text.split_inclusive('\n').filter(|line| line.ends_with('\n')).take(PREVIEW_ROWS + 1).collect();
    let options = ReadOptions::from_pairs([("header", "true")]).unwrap_or_default();
    // The lines may end within a quoted value.
    let Ok((batch, _)) = TableReader::new(options).read_batch(lines.as_bytes(), 64 * PREVIEW_BYTES) else {
        return html! { pre tabindex="0" { (text.lines().take(PREVIEW_ROWS + 1).collect::<Vec<_>>().join("\n")) } };
    };
    let schema = batch.schema();
    html! {
        div.wide tabindex="0" { table #results {
            thead { tr { @for field in schema.fields() { th { (field.name()) } } } }
            tbody {
                @for row in to_json_rows(&batch) { tr { @for field in schema.fields() { (cell(&row[field.name()])) } } }
            }
        } }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_columns_are_recognized_by_their_last_word() {
        let is_id = |name| ends_with_word(name, &["id"]);
        assert_eq!(["id", "ID", "customer_id", "Order ID", "PassengerId"].map(is_id), [true; 5]);
        assert_eq!(["paid", "VALID", "d", "ids", "é", "€"].map(is_id), [false; 6]);
    }
}

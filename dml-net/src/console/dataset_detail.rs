//! A dataset's page: its columns, a preview and its replicas.

use axum::extract::{Path, State as Extract};
use dml_compute::table::format_date;
use dml_core::{Column, ColumnType, dataset::Summary};
use maud::{Markup, html};
use serde_json::{Map, Value as Json};

use super::{
    format,
    layout::{self, Layout, PageResult},
    upload,
};
use crate::{
    client::Client,
    protocol::{
        routes::escape,
        view::{DatasetView, Role, RoutingView, WithNotes},
    },
};

/// Number of leading rows from which histograms are computed.
const SAMPLE_ROWS: u64 = 1000;
/// Number of rows in the preview.
const PREVIEW_ROWS: usize = 10;
/// Maximum number of columns in the preview.
const PREVIEW_COLUMNS: usize = 30;
/// Number of bins in a histogram.
const BINS: usize = 24;

pub(super) async fn page(
    Extract(client): Extract<Client>,
    layout: Layout,
    Path(id): Path<String>,
) -> PageResult {
    let dataset = client.dataset_with_notes(&id).await.map_err(layout.error_page())?;
    let rows = client.rows(&id, 0, SAMPLE_ROWS).await.map_err(layout.error_page())?;
    let routing = client.routing(&dataset.id.to_string()).await.ok();
    let under_replicated = match &routing {
        Some(routing) if routing.copies < routing.factor => {
            let nodes = client.nodes().await.unwrap_or_default();
            let dbs = nodes.iter().filter(|node| node.role == Role::Db && node.active).count();
            (routing.copies as usize) < dbs
        }
        Some(_) | None => false,
    };
    let name = format::name(dataset.name.as_deref(), &dataset.id);
    Ok(layout.page(&name, render(&dataset, &rows.rows, routing.as_ref(), under_replicated)))
}

/// Renders a dataset. It is `under_replicated` if it needs another replica and an active db node could hold one.
fn render(
    dataset: &WithNotes<DatasetView>,
    rows: &[Map<String, Json>],
    routing: Option<&RoutingView>,
    under_replicated: bool,
) -> Markup {
    let id = dataset.id.to_string();
    html! {
        h1 { (format::name(dataset.name.as_deref(), &dataset.id)) }
        p { (format::counted(dataset.rows, "row")) ", " (format::counted(dataset.columns.len() as u64, "column")) ", "
            (format::size(dataset.bytes)) ", created " (format::ago(dataset.created_ms)) ", ID " (format::id(&dataset.id))
            @if let Some(routing) = routing {
                ", " (routing.copies) " of " (routing.factor) " replicas"
                @if under_replicated { " " (format::badge("under-replicated", "busy")) }
            }
        }
        div.actions {
            (format::csv_links(&format!("v1/datasets/{id}/content"), &format::name(dataset.name.as_deref(), &dataset.id)))
            (layout::confirm_button(&format!("datasets/{id}/delete"), "Delete", "Delete this dataset and all its names from every node? Models trained on it are kept."))
        }
        (upload::notes("How the file was read", &dataset.notes))
        h2 { "Columns" }
        p.muted { "Select a target column to train models. Histograms of numeric columns are based on the first " (format::counted(rows.len() as u64, "row")) "." }
        table {
            thead { tr { th { "Column" } th { "Type" } th.number { "Missing" } th { "Distribution" } th { "Summary" } th { span.hidden { "Train" } } } }
            tbody {
                @for column in &dataset.columns {
                    tr {
                        td { (column.name) }
                        td { (column.r#type.name()) }
                        td.number { @if column.nulls > 0 { (format::percent(column.nulls as f64 / dataset.rows.max(1) as f64)) } }
                        td { (distribution(column, rows)) }
                        td { (statistics(column)) }
                        td { a.button.secondary href={ "train?dataset=" (id) "&target=" (escape(&column.name)) } { "Use as target" } }
                    }
                }
            }
        }
        h2 { "Preview" }
        (preview(dataset, rows))
        @if let Some(routing) = routing { (holders(routing)) }
    }
}

/// Renders the db nodes that hold a replica.
fn holders(routing: &RoutingView) -> Markup {
    html! {
        h2 { "Replicas" }
        table {
            thead { tr { th { "Node" } th { "Address" } th { "Status" } th { "Role" } } }
            tbody {
                @for holder in routing.holders.iter().filter(|holder| !holder.deleted) {
                    tr {
                        td { code { (holder.node) } }
                        td { (holder.address.as_deref().unwrap_or("in-process")) }
                        td { @if holder.active { (format::badge("active", "good")) } @else { (format::badge("unreachable", "bad")) } }
                        td { @if routing.owner.as_ref() == Some(&holder.node) { "owner (manages replication and scheduling)" } }
                    }
                }
            }
        }
    }
}

fn statistics(column: &Column) -> Markup {
    match &column.summary {
        Summary::Blank => html! { span.muted { "all values missing" } },
        Summary::Numeric { min, max, .. } if column.r#type == ColumnType::Date => {
            html! { (format_date(*min as i64)) " to " (format_date(*max as i64)) }
        }
        Summary::Numeric { min, max, .. } if column.r#type == ColumnType::DateTime => {
            let day = |ms: f64| format_date((ms / 86_400_000.0).floor() as i64);
            html! { (day(*min)) " to " (day(*max)) }
        }
        Summary::Numeric { min, max, mean, std, .. } => html! {
            (format::number(*min)) " to " (format::number(*max)) ", mean " (format::number(*mean)) " ± " (format::number(*std))
        },
        Summary::Categories { distinct, top, strays } => html! {
            @match distinct { Some(distinct) => (format::counted(*distinct, "distinct value")), None => "high cardinality" }
            @for count in top.iter().take(3) { ", " q { (count.value.chars().take(40).collect::<String>()) } " " (format::count(count.rows)) }
            @if let Some(strays) = strays { br; "parsed as text: numeric except for " (strays) }
        },
    }
}

fn distribution(column: &Column, rows: &[Map<String, Json>]) -> Markup {
    let label = format!("Distribution of {}", column.name);
    match &column.summary {
        Summary::Blank => html! {},
        Summary::Categories { top, .. } => {
            let heights: Vec<f64> = top.iter().take(BINS).map(|count| count.rows as f64).collect();
            format::bars(&heights, &label)
        }
        Summary::Numeric { counts, .. } if !counts.is_empty() => {
            format::bars(&counts.iter().map(|count| count.rows as f64).collect::<Vec<_>>(), &label)
        }
        Summary::Numeric { .. } => {
            let values: Vec<f64> = rows.iter().filter_map(|row| row.get(&column.name)?.as_f64()).collect();
            format::bars(&histogram(&values), &label)
        }
    }
}

/// Counts the values in each of [`BINS`] equal-width bins.
fn histogram(values: &[f64]) -> Vec<f64> {
    let min = values.iter().copied().fold(f64::INFINITY, f64::min);
    let max = values.iter().copied().fold(f64::NEG_INFINITY, f64::max);
    let mut counts = vec![0.0; BINS];
    for value in values {
        let fraction = if max > min { (value - min) / (max - min) } else { 0.0 };
        counts[((fraction * BINS as f64) as usize).min(BINS - 1)] += 1.0;
    }
    counts
}

fn preview(dataset: &DatasetView, rows: &[Map<String, Json>]) -> Markup {
    let columns = || dataset.columns.iter().take(PREVIEW_COLUMNS);
    html! {
        div.wide { table {
            thead { tr { @for column in columns() { th { (column.name) } } } }
            tbody {
                @for row in rows.iter().take(PREVIEW_ROWS) {
                    tr { @for column in columns() { (cell(row.get(&column.name).unwrap_or(&Json::Null))) } }
                }
            }
        } }
        @if dataset.columns.len() > PREVIEW_COLUMNS { p.muted { "and " (dataset.columns.len() - PREVIEW_COLUMNS) " more columns" } }
    }
}

/// Renders a value as a table cell.
pub(super) fn cell(value: &Json) -> Markup {
    match value {
        Json::Null => html! { td.muted { "–" } },
        Json::Number(number) => {
            let text = match number.as_f64() {
                Some(float) if !(number.is_i64() || number.is_u64()) => format::number(float),
                _ => number.to_string(),
            };
            html! { td.number { (text) } }
        }
        Json::String(text) => html! { td { (text.chars().take(80).collect::<String>()) } },
        Json::Bool(_) | Json::Array(_) | Json::Object(_) => html! { td { (value) } },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn histograms_count_every_value_once() {
        let bars = histogram(&(0..100).map(f64::from).collect::<Vec<_>>());
        assert_eq!((bars.len(), bars.iter().sum::<f64>()), (BINS, 100.0));
        assert_eq!(histogram(&[2.0, 2.0])[0], 2.0);
        assert_eq!(histogram(&[]).iter().sum::<f64>(), 0.0);
    }
}

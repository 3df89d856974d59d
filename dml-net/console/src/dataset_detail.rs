//! A dataset's page: the choice of a target, one page of its columns with a preview, and its replicas.

use axum::extract::{Extension, Path};
use dml_compute::table::format_date;
use dml_core::{Column, ColumnType, dataset::Summary};
use dml_net_client::Client;
use dml_net_protocol::{
    routes::escape,
    view::{Collection, DatasetView, Role, RoutingView},
};
use maud::{Markup, html};
use serde_json::{Map, Value as Json};

use crate::{
    annotations,
    column_roles::can_forecast,
    format,
    layout::{self, Layout, PageResult},
    list::ListQuery,
    pager::Pager,
    retype, tabs, verdict,
};

/// Number of leading rows from which histograms are computed.
const SAMPLE_ROWS: u64 = 1000;
/// Number of rows in the preview.
const PREVIEW_ROWS: usize = 10;
/// Number of columns per page.
const PAGE_SIZE: usize = 50;
/// Maximum number of columns that are all offered as the target. A wider table offers those on the page.
const MAX_TARGETS: usize = 200;
/// Number of bins in a histogram.
const BINS: usize = 24;

pub(super) async fn page(
    Extension(client): Extension<Client>,
    layout: Layout,
    Path(id): Path<String>,
    query: ListQuery,
) -> PageResult {
    let dataset = client.dataset(&id).await.map_err(layout.error_page())?;
    let id = dataset.id.to_string();
    let path = format!("datasets/{id}");
    let search = query.get("search").unwrap_or_default().to_lowercase();
    let is_found = |(_, column): &(usize, &Column)| column.name.to_lowercase().contains(&search);
    let found: Vec<(usize, &Column)> = dataset.columns.iter().enumerate().filter(is_found).collect();
    let pager = Pager::new(&query, PAGE_SIZE, found.len());
    let (positions, columns): (Vec<usize>, Vec<&Column>) = found[pager.range()].iter().copied().unzip();
    let rows = match columns.is_empty() {
        true => Vec::new(),
        false => {
            client.rows_of_columns(&id, 0, SAMPLE_ROWS, positions).await.map_err(layout.error_page())?.rows
        }
    };
    let routing = client.routing(&id).await.ok();
    let name = format::name(dataset.name.as_deref(), &dataset.id);
    let columns_tab = html! {
        h2 { "Columns" }
        @if dataset.columns.len() > PAGE_SIZE || !search.is_empty() {
            form.search action=(path) role="search" {
                input type="search" name="search" value=[query.get("search")] placeholder="Search columns" aria-label="Search columns";
                button.secondary { "Search" }
            }
        }
        @if columns.is_empty() { p.muted { "No columns match. " a href=(path) { "Show all" } } } @else {
            p.muted { "Select a target column to train models. Histograms of numeric columns are based on the first " (format::counted(rows.len() as u64, "row")) "." }
            (column_table(&dataset, &columns, &rows))
            (pager.render(&path, "Columns"))
            (retype::form(&dataset, &columns))
        }
    };
    let preview_tab = html! { @if !columns.is_empty() { h2 { "Preview" } (preview(&columns, &rows)) } };
    let targets =
        if dataset.columns.len() > MAX_TARGETS { columns } else { dataset.columns.iter().collect() };
    let main = html! {
        h1 { (name) }
        p.muted { (format::size(dataset.bytes)) ", created " (format::ago(dataset.created_ms)) ", ID " (format::id(&dataset.id))
            @if let Some(routing) = &routing {
                ", " (routing.copies) " of " (routing.factor) " replicas"
                @if is_under_replicated(&client, routing).await { " " (format::badge("under-replicated", "busy")) }
            }
        }
        (annotations::panel(&client, Collection::Datasets, &id).await)
        (verdict::render(&describe(&dataset)))
        div.actions {
            @if !targets.is_empty() { (target_form(&id, &targets)) }
            @if can_forecast(&dataset) { a.button href={ "forecast?dataset=" (id) } { "Forecast…" } }
            @if format::fits_workbook(&dataset) { (format::workbook_link(&format!("v1/{path}/content"), &name)) }
            (format::csv_links(&format!("v1/{path}/content"), &name))
            (layout::confirm_button(&format!("{path}/delete"), "Delete", "Delete this dataset and all its names from every node? Models trained on it are kept."))
        }
        (verdict::warnings(&dataset.notes))
        (tabs::render([
            ("columns", "Columns", columns_tab),
            ("preview", "Preview", preview_tab),
            ("notes", "How the file was read", verdict::other_notes("How the file was read", &dataset.notes)),
            ("replicas", "Replicas", routing.as_ref().map(holders).unwrap_or_default()),
        ]))
    };
    Ok(layout.page(&name, main))
}

/// States the size of a table and how complete it is.
fn describe(dataset: &DatasetView) -> String {
    let missing = match dataset.columns.iter().filter(|column| column.nulls > 0).count() {
        0 => "no missing values".into(),
        incomplete => format!("missing values in {}", format::counted(incomplete as u64, "column")),
    };
    let rows = format::counted(dataset.rows, "row");
    let columns = format::counted(dataset.columns.len() as u64, "column");
    format!("This table has {rows} and {columns}, with {missing}.")
}

/// Renders the form that leads to the training form for one of `targets`.
fn target_form(dataset: &str, targets: &[&Column]) -> Markup {
    html! {
        form #train.inline action="train" {
            input type="hidden" name="dataset" value=(dataset);
            select name="target" aria-label="Column to predict" required {
                option value="" { "Column to predict" }
                @for column in targets { option value=(column.name) { (column.name) } }
            }
            button { "Train…" }
        }
    }
}

/// Returns `true` if a resource needs another replica, and an active db node could hold one.
async fn is_under_replicated(client: &Client, routing: &RoutingView) -> bool {
    if routing.copies >= routing.factor {
        return false;
    }
    let nodes = client.nodes().await.unwrap_or_default();
    (routing.copies as usize) < nodes.iter().filter(|node| node.role == Role::Db && node.active).count()
}

fn column_table(dataset: &DatasetView, columns: &[&Column], rows: &[Map<String, Json>]) -> Markup {
    html! {
        div.wide tabindex="0" { table.columns {
            thead { tr { th { "Column" } th { span.hidden { "Train" } } th { "Type" } th.number { "Missing" } th { "Distribution" } th { "Summary" } } }
            tbody {
                @for column in columns {
                    tr {
                        td { (column.name) }
                        td { a.button.secondary href={ "train?dataset=" (dataset.id) "&target=" (escape(&column.name)) } { "Use as target" } }
                        td { (column.r#type.name()) }
                        td.number { @if column.nulls > 0 { (format::percent(column.nulls as f64 / dataset.rows.max(1) as f64)) } }
                        td { (distribution(column, rows)) }
                        td { (statistics(column)) }
                    }
                }
            }
        } }
    }
}

/// Renders the db nodes that hold a replica.
fn holders(routing: &RoutingView) -> Markup {
    html! {
        h2 { "Replicas" }
        div.wide tabindex="0" { table {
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
        } }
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

fn preview(columns: &[&Column], rows: &[Map<String, Json>]) -> Markup {
    html! {
        div.wide tabindex="0" { table {
            thead { tr { @for column in columns { th { (column.name) } } } }
            tbody {
                @for row in rows.iter().take(PREVIEW_ROWS) {
                    tr { @for column in columns { (cell(row.get(&column.name).unwrap_or(&Json::Null))) } }
                }
            }
        } }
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

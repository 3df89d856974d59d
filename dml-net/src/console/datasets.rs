//! Datasets: the list, one with its columns, and uploads without a script.

use axum::{
    body::Body,
    extract::{Path, State as Extract},
    http::{Request, header},
};
use dml_compute::table::date_text;
use dml_core::{Column, ColumnType, Kind, dataset::Summary};
use maud::{Markup, html};
use serde_json::{Map, Value as Json};

use super::{
    extract::LenientQuery,
    format,
    layout::{self, Layout, PageResult, redirect},
};
use crate::{
    client::Client,
    protocol::{
        routes::escape,
        view::{DatasetView, Paging, Role, RoutingView},
    },
};

/// From how many of the first rows the pictures of numbers are drawn.
const LOOKED_AT: u64 = 1000;
/// How many rows are shown.
const SHOWN: usize = 10;
/// How many columns are shown of rows.
const ACROSS: usize = 30;
/// How many bars a picture of numbers has.
const BARS: usize = 24;

pub(super) async fn list(
    Extract(client): Extract<Client>,
    frame: Layout,
    LenientQuery(asked): LenientQuery<Paging>,
) -> PageResult {
    let page = client.datasets(&asked).await.map_err(frame.error_page())?;
    let main = html! {
        h1 { "Datasets" }
        (layout::search_form("datasets", &asked))
        (uploader())
        @if page.items.is_empty() { p.quiet { (layout::empty_list(&asked)) } } @else { (table(&page.items)) }
        (layout::next_page_link("datasets", asked, page.next_cursor))
    };
    Ok(frame.page("Datasets", main))
}

pub(super) fn table(datasets: &[DatasetView]) -> Markup {
    html! {
        table {
            thead { tr { th { "name" } th.number { "rows" } th.number { "columns" } th.number { "size" } th { "uploaded" } } }
            tbody {
                @for dataset in datasets {
                    tr {
                        td { a href={ "datasets/" (dataset.id) } { (format::name(dataset.name.as_deref(), &dataset.id)) } }
                        td.number { (format::count(dataset.rows)) }
                        td.number { (dataset.columns.len()) }
                        td.number { (format::size(dataset.bytes)) }
                        td { (format::ago(dataset.created_ms)) }
                    }
                }
            }
        }
    }
}

/// Where a table is dropped or chosen.
pub(super) fn uploader() -> Markup {
    html! {
        form #upload.drop method="post" action="datasets" enctype="multipart/form-data" data-upload {
            label for="file" { strong { "Upload a table" } " CSV, Arrow or Parquet, also compressed with gzip or zstd; drop it here, or choose one" }
            input #file type="file" name="file" required;
            button { "Upload" }
            progress hidden max="1" value="0" aria-label="How much is uploaded" {}
            p.quiet role="status" {}
        }
    }
}

/// An upload by a browser without the script: the form goes on to the API as it is.
pub(super) async fn upload(
    Extract(client): Extract<Client>,
    frame: Layout,
    request: Request<Body>,
) -> PageResult {
    let kind = request.headers().get(header::CONTENT_TYPE).and_then(|kind| kind.to_str().ok());
    let kind = kind.unwrap_or("application/octet-stream").to_string();
    let dataset = client.upload_form(&kind, request.into_body()).await.map_err(frame.error_page())?;
    Ok(redirect(&frame, &format!("datasets/{}", dataset.id)))
}

pub(super) async fn page(
    Extract(client): Extract<Client>,
    frame: Layout,
    Path(id): Path<String>,
) -> PageResult {
    let dataset = client.dataset(&id).await.map_err(frame.error_page())?;
    let rows = client.rows(&id, 0, LOOKED_AT).await.map_err(frame.error_page())?;
    let routing = client.routing(&dataset.id.to_string()).await.ok();
    let lacks_copies = match &routing {
        Some(routing) if routing.copies < routing.factor => {
            let nodes = client.nodes().await.unwrap_or_default();
            let dbs = nodes.iter().filter(|node| node.role == Role::Db && node.active).count();
            (routing.copies as usize) < dbs
        }
        Some(_) | None => false,
    };
    let name = format::name(dataset.name.as_deref(), &dataset.id);
    Ok(frame.page(&name, show(&dataset, &rows.rows, routing.as_ref(), lacks_copies)))
}

/// It `lacks_copies` if there are db nodes that could have one more.
fn show(
    dataset: &DatasetView,
    rows: &[Map<String, Json>],
    routing: Option<&RoutingView>,
    lacks_copies: bool,
) -> Markup {
    let id = dataset.id.to_string();
    html! {
        h1 { (format::name(dataset.name.as_deref(), &dataset.id)) }
        p { (format::counted(dataset.rows, "row")) ", " (format::counted(dataset.columns.len() as u64, "column")) ", "
            (format::size(dataset.bytes)) ", uploaded " (format::ago(dataset.created_ms)) ", id " (format::id(&dataset.id))
            @if let Some(routing) = routing {
                ", kept on " (routing.copies) " of " (routing.factor) " nodes"
                @if lacks_copies { " " (format::badge("copies are missing", "busy")) }
            }
        }
        div.actions {
            a.button.plain href={ "v1/datasets/" (id) "/content" } download={ (format::name(dataset.name.as_deref(), &dataset.id)) ".csv" } { "Download as CSV" }
            (layout::confirm_button(&format!("datasets/{id}/delete"), "Delete", "The dataset is deleted on all nodes, under all names. Models that learned from it stay."))
        }
        h2 { "Columns" }
        p.quiet { "Choose what to predict. Pictures of numbers are drawn from the first " (format::counted(rows.len() as u64, "row")) "." }
        table {
            thead { tr { th { "column" } th { "type" } th.number { "blank" } th { "values" } th { } th { span.hidden { "Train" } } } }
            tbody {
                @for column in &dataset.columns {
                    tr {
                        td { (column.name) }
                        td { (column.r#type.name()) }
                        td.number { @if column.nulls > 0 { (format::percent(column.nulls as f64 / dataset.rows.max(1) as f64)) } }
                        td { (picture(column, rows)) }
                        td { (statistics(column)) }
                        td { a.button.plain href={ "train?dataset=" (id) "&target=" (escape(&column.name)) } { "Predict this" } }
                    }
                }
            }
        }
        h2 { "First rows" }
        (preview(dataset, rows))
        @if let Some(routing) = routing { (holders(routing)) }
    }
}

/// Which nodes have a copy.
fn holders(routing: &RoutingView) -> Markup {
    html! {
        h2 { "Copies" }
        table {
            thead { tr { th { "db node" } th { "address" } th { "state" } th { } } }
            tbody {
                @for holder in routing.holders.iter().filter(|holder| !holder.deleted) {
                    tr {
                        td { code { (holder.node) } }
                        td { (holder.address.as_deref().unwrap_or("in this process")) }
                        td { @if holder.active { (format::badge("active", "good")) } @else { (format::badge("no answer", "bad")) } }
                        td { @if routing.owner.as_ref() == Some(&holder.node) { "owns it: sees to its copies and work" } }
                    }
                }
            }
        }
    }
}

fn statistics(column: &Column) -> Markup {
    match &column.summary {
        Summary::Blank => html! { span.quiet { "blank in every row" } },
        Summary::Numeric { min, max, .. } if column.r#type == ColumnType::Date => {
            html! { (date_text(*min as i64)) " to " (date_text(*max as i64)) }
        }
        Summary::Numeric { min, max, .. } if column.r#type == ColumnType::DateTime => {
            let day = |ms: f64| date_text((ms / 86_400_000.0).floor() as i64);
            html! { (day(*min)) " to " (day(*max)) }
        }
        Summary::Numeric { min, max, mean, std, .. } => html! {
            (format::number(*min)) " to " (format::number(*max)) ", mean " (format::number(*mean)) " ± " (format::number(*std))
        },
        Summary::Categories { distinct, top, strays } => html! {
            @match distinct { Some(distinct) => (format::counted(*distinct, "value")), None => "very many values" }
            @for count in top.iter().take(3) { ", " q { (count.value.chars().take(40).collect::<String>()) } " " (format::count(count.rows)) }
            @if let Some(strays) = strays { br; "taken for text: numbers but for " (strays) }
        },
    }
}

fn picture(column: &Column, rows: &[Map<String, Json>]) -> Markup {
    let label = format!("how values of {} are spread", column.name);
    match &column.summary {
        Summary::Blank => html! {},
        Summary::Categories { top, .. } => {
            let heights: Vec<f64> = top.iter().take(BARS).map(|count| count.rows as f64).collect();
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

/// How many values lie in each of so many equal parts of their range.
fn histogram(values: &[f64]) -> Vec<f64> {
    let least = values.iter().copied().fold(f64::INFINITY, f64::min);
    let greatest = values.iter().copied().fold(f64::NEG_INFINITY, f64::max);
    let mut bars = vec![0.0; BARS];
    for value in values {
        let part = if greatest > least { (value - least) / (greatest - least) } else { 0.0 };
        bars[((part * BARS as f64) as usize).min(BARS - 1)] += 1.0;
    }
    bars
}

fn preview(dataset: &DatasetView, rows: &[Map<String, Json>]) -> Markup {
    let columns = || dataset.columns.iter().take(ACROSS);
    html! {
        div.wide { table {
            thead { tr { @for column in columns() { th { (column.name) } } } }
            tbody {
                @for row in rows.iter().take(SHOWN) {
                    tr { @for column in columns() { (cell(row.get(&column.name).unwrap_or(&Json::Null))) } }
                }
            }
        } }
        @if dataset.columns.len() > ACROSS { p.quiet { "and " (dataset.columns.len() - ACROSS) " columns more" } }
    }
}

/// A value of a table in a cell.
pub(super) fn cell(value: &Json) -> Markup {
    match value {
        Json::Null => html! { td.quiet { "–" } },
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

pub(super) async fn delete(
    Extract(client): Extract<Client>,
    frame: Layout,
    Path(id): Path<String>,
) -> PageResult {
    client.delete(Kind::Dataset, &id).await.map_err(frame.error_page())?;
    Ok(redirect(&frame, "datasets"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn histograms_count_every_value_once() {
        let bars = histogram(&(0..100).map(f64::from).collect::<Vec<_>>());
        assert_eq!((bars.len(), bars.iter().sum::<f64>()), (BARS, 100.0));
        assert_eq!(histogram(&[2.0, 2.0])[0], 2.0);
        assert_eq!(histogram(&[]).iter().sum::<f64>(), 0.0);
    }
}

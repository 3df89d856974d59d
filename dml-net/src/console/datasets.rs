//! The list of datasets, with the upload form.

use axum::extract::{Path, State as Extract};
use dml_core::RecordKind;
use maud::{Markup, html};

use super::{
    extract::LenientQuery,
    format,
    layout::{self, Layout, PageResult, redirect},
    upload,
};
use crate::{
    client::Client,
    protocol::view::{DatasetView, Paging},
};

pub(super) async fn list(
    Extract(client): Extract<Client>,
    layout: Layout,
    LenientQuery(paging): LenientQuery<Paging>,
) -> PageResult {
    let page = client.datasets(&paging).await.map_err(layout.error_page())?;
    let main = html! {
        h1 { "Datasets" }
        (layout::search_form("datasets", &paging))
        (upload::form())
        @if page.items.is_empty() { p.muted { (layout::empty_list("datasets", &paging)) } } @else { (table(&page.items)) }
        (layout::next_page_link("datasets", paging, page.next_cursor))
    };
    Ok(layout.page("Datasets", main))
}

pub(super) fn table(datasets: &[DatasetView]) -> Markup {
    html! {
        table {
            thead { tr { th { "Name" } th.number { "Rows" } th.number { "Columns" } th.number { "Size" } th { "Created" } } }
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

pub(super) async fn delete(
    Extract(client): Extract<Client>,
    layout: Layout,
    Path(id): Path<String>,
) -> PageResult {
    client.delete(RecordKind::Dataset, &id).await.map_err(layout.error_page())?;
    Ok(redirect(&layout, "datasets"))
}

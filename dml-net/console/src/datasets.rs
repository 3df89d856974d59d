//! The list of datasets, with the upload form.

use axum::extract::{Extension, Path};
use dml_core::RecordKind;
use dml_net_client::Client;
use dml_net_protocol::view::{Collection, DatasetView};
use maud::html;

use crate::{
    format,
    layout::{Layout, PageResult, redirect},
    list::{List, ListQuery, Row},
    upload,
};

pub(super) async fn list(
    Extension(client): Extension<Client>,
    layout: Layout,
    query: ListQuery,
) -> PageResult {
    let list =
        List::records(&client, &query, Collection::Datasets, row).await.map_err(layout.error_page())?;
    let main = html! {
        h1 { "Datasets" }
        (upload::form())
        (list.render(html! {}))
    };
    Ok(layout.page("Datasets", main))
}

pub(super) fn row(dataset: &DatasetView) -> Row {
    let name = format::name(dataset.name.as_deref(), &dataset.id);
    Row::new(dataset.id.to_string(), name, format!("datasets/{}", dataset.id))
        .count("Rows", dataset.rows)
        .count("Columns", dataset.columns.len() as u64)
        .bytes("Size", dataset.bytes)
        .time("Created", dataset.created_ms)
        .optional(|row| row.id(&dataset.id))
}

pub(super) async fn delete(
    Extension(client): Extension<Client>,
    layout: Layout,
    Path(id): Path<String>,
) -> PageResult {
    client.delete(RecordKind::Dataset, &id).await.map_err(layout.error_page())?;
    Ok(redirect(&layout, "datasets"))
}

//! The welcome of an empty installation, and the handler that adds its example table.

use axum::{body::Bytes, extract::Extension};
use dml_net_client::Client;
use futures_util::stream;
use maud::{Markup, html};

use crate::{
    layout::{Layout, PageResult, redirect},
    names,
};

/// A symbolic link to the repository's table, because a packaged crate has only the files in its own directory.
const TABLE: &[u8] = include_bytes!("../data/penguins.csv");
const NAME: &str = "penguins";
const TARGET: &str = "species";

pub(super) fn section() -> Markup {
    html! {
        section.welcome {
            h2 { "Welcome to DML" }
            p { "DML trains models on a table and compares them. You can then predict new rows with the best one, or deploy it." }
            p { "No datasets yet. Start with an example, or upload your own table below." }
            form.inline method="post" action="example" {
                button { "Start with an example" }
                span.muted { "Predict the species of 344 penguins from their measurements (Gorman, Williams and Fraser 2014)." }
            }
        }
    }
}

/// Adds the example table, and leads to the form that trains on it.
pub(super) async fn add_example(Extension(client): Extension<Client>, layout: Layout) -> PageResult {
    // The page may be outdated, and an upload would take the name from another table.
    let name = if names::is_not_found(&client.dataset(NAME).await) { NAME } else { "" };
    let chunks = stream::iter([Ok(Bytes::from_static(TABLE))]);
    let dataset = client.upload(name, "text/csv", chunks).await.map_err(layout.error_page())?;
    Ok(redirect(&layout, &format!("train?dataset={}&target={TARGET}", dataset.id)))
}

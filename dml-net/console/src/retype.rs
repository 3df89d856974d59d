//! The form that copies a dataset with another type for one column.

use axum::{
    Form,
    extract::{Extension, Path},
};
use dml_core::Column;
use dml_net_client::Client;
use dml_net_protocol::{
    remedies::form_label,
    view::{DatasetView, RetypeRequest},
};
use maud::{Markup, html};
use serde::Deserialize;

use crate::{
    format,
    layout::{Layout, PageResult, redirect},
};

pub(super) const TYPES: [&str; 7] = ["category", "integer", "float", "boolean", "date", "datetime", "text"];

/// The end of the suggested name of a copy.
const SUFFIX: &str = ".retyped";

/// Renders the form for these columns of a dataset.
pub(super) fn form(dataset: &DatasetView, columns: &[&Column]) -> Markup {
    // The name of a shared dataset starts with its owner.
    let name = format::name(dataset.name.as_deref(), &dataset.id).replace(':', "-");
    html! {
        details {
            summary { "Change a column type" }
            form #retype method="post" action={ "datasets/" (dataset.id) "/retype" } {
                p.muted { "Converts the stored values into a new dataset. This one and its models stay as they are." }
                div.fields {
                    label { "Column" select name="column" { @for column in columns { option value=(column.name) { (column.name) } } } }
                    label { "New type" select name="type" { @for choice in TYPES { option { (choice) } } } }
                    label { "Name of the new dataset" input type="text" name="name" value={ (name.trim_end_matches(SUFFIX)) (SUFFIX) }; }
                    label { (form_label("date_format")) input type="text" name="date_format" placeholder="dmy, mdy or %Y%m%d"; }
                    label { (form_label("missing")) ", one per line, for all columns" textarea name="missing" rows="2" {} }
                }
                button { "Change type" }
            }
        }
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct RetypeForm {
    column: String,
    r#type: String,
    name: String,
    date_format: String,
    missing: String,
}

pub(super) async fn submit(
    Extension(client): Extension<Client>,
    layout: Layout,
    Path(id): Path<String>,
    Form(form): Form<RetypeForm>,
) -> PageResult {
    let mut request = RetypeRequest::new(form.column, form.r#type);
    request.name = non_empty(&form.name);
    request.date_format = non_empty(&form.date_format);
    request.missing = form.missing.lines().filter_map(non_empty).collect();
    let copy = client.retype_column(&id, &request).await.map_err(layout.error_page())?;
    Ok(redirect(&layout, &format!("datasets/{}", copy.id)))
}

fn non_empty(text: &str) -> Option<String> {
    (!text.trim().is_empty()).then(|| text.trim().into())
}

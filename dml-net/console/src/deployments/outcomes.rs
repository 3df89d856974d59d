//! The form that adds the true values of a deployment's logged predictions, and its streamed submission.

use std::time::Duration;

use axum::{
    body::Body,
    extract::{Extension, Multipart, Path, multipart::MultipartRejection},
};
use dml_net_client::{Client, ClientError};
use dml_net_protocol::view::{DeploymentView, OutcomesQuery, OutcomesView, ReadOptions};
use maud::{Markup, html};

use super::{actuals, quality};
use crate::{
    file_upload::{bad_form, forward, read_text},
    format,
    layout::{Layout, PageResult},
    names::deployment_path,
    upload,
};

/// Renders the form, if the deployment has a log or `forecasts`. The columns precede the file, because the file is streamed.
pub(super) fn form(deployment: &DeploymentView, forecasts: bool) -> Markup {
    let action = format!("{}/outcomes", deployment_path(&deployment.name));
    if forecasts {
        return html! {
            h3 { "Add actual values" }
            p.muted { "Upload the newest export, with the columns of the history. It replaces the values of the periods that it covers completely." }
            form #outcomes.inline method="post" action=(action) enctype="multipart/form-data" {
                input type="file" name="file" aria-label="Table of actual values" required;
                button { "Add actual values" }
            }
        };
    }
    let Some(log) = &deployment.log else { return html! {} };
    html! {
        h3 { "Add outcomes" }
        p.muted { "Upload a table with the column " code { (log.id_column.as_deref().unwrap_or("prediction_id")) }
            " and the true values. If an ID was queried more than once, also name the column with the time of each query." }
        form #outcomes.inline method="post" action=(action) enctype="multipart/form-data" {
            label { "True values " input type="text" name="column" placeholder="the model's target"; }
            label { "Time column " input type="text" name="time" placeholder="none"; }
            input type="file" name="file" aria-label="Table of outcomes" required;
            button { "Add outcomes" }
        }
    }
}

/// Adds the outcomes, and shows the warnings about them with the resulting quality.
pub(super) async fn submit(
    Extension(client): Extension<Client>,
    layout: Layout,
    Path(name): Path<String>,
    form: Result<Multipart, MultipartRejection>,
) -> PageResult {
    let form = form.map_err(bad_form).map_err(layout.error_page())?;
    let added = add(&client, &name, form).await.map_err(layout.error_page())?;
    // The outcomes are stored, so a failed read must not look like a failed upload.
    let deployment = client.deployment(&name, Duration::ZERO).await.ok();
    let main = html! {
        h1 { "Added " (format::counted(added.outcomes, "outcome")) " to " a href=(deployment_path(&name)) { (name) } }
        (upload::notes("Warnings", &added.notes))
        @if let Some(deployment) = &deployment {
            h2 #quality { "Quality" }
            @let (headline, details) = quality::section(&client, deployment, actuals::serves_forecaster(&client, deployment).await, None).await;
            (headline)
            (details)
        }
    };
    Ok(layout.page(&format!("Outcomes of {name}"), main))
}

async fn add(client: &Client, name: &str, mut form: Multipart) -> Result<OutcomesView, ClientError> {
    let mut query = OutcomesQuery::default();
    let read = ReadOptions::default();
    while let Some(field) = form.next_field().await.map_err(bad_form)? {
        let column = match field.name() {
            Some("column") => &mut query.column,
            Some("time") => &mut query.time,
            Some("file") => {
                let send = |chunks| client.upload_outcomes(name, &query, &read, Body::from_stream(chunks));
                return forward(field, send).await;
            }
            _ => return Err(bad_form("its fields must be 'column', 'time' and then 'file'")),
        };
        *column = Some(read_text(field).await?).filter(|text| !text.is_empty());
    }
    Err(bad_form("it has no field 'file'"))
}

//! The owner and the readers of a private resource, and the form that changes them.

use axum::{
    Form,
    extract::{Extension, Path},
};
use dml_net_client::Client;
use dml_net_protocol::{
    format::counted,
    view::{Collection, SharingView},
};
use maud::{Markup, html};

use crate::{
    layout::{Layout, PageResult, redirect},
    names::{self, ShareForm, resource_path},
};

/// Renders nothing for a resource without an owner.
pub(super) fn panel(collection: Collection, id: &str, access: &SharingView) -> Markup {
    let Some(owner) = &access.owner else { return html! {} };
    html! {
        // A model is shared with its training.
        @if access.is_writable && collection != Collection::Models {
            details {
                summary { "Owned by " (owner) ", with " (counted(access.readers.len() as u64, "reader")) }
                (names::sharing(&format!("sharing/{}", resource_path(collection, id)), &access.readers))
            }
        } @else { p.muted { "Owned by " (owner) } }
    }
}

pub(super) async fn submit(
    Extension(client): Extension<Client>,
    layout: Layout,
    Path((collection, id)): Path<(Collection, String)>,
    Form(form): Form<ShareForm>,
) -> PageResult {
    apply(&client, &layout, &collection.to_string(), &id, &form, &resource_path(collection, &id)).await
}

/// Changes the readers, and returns to the page `back` unless there is a warning to show.
pub(super) async fn apply(
    client: &Client,
    layout: &Layout,
    collection: &str,
    name: &str,
    form: &ShareForm,
    back: &str,
) -> PageResult {
    let notes = client
        .set_reader(collection, name, form.reader.trim(), form.is_granted)
        .await
        .map_err(layout.error_page())?;
    if notes.is_empty() {
        return Ok(redirect(layout, back));
    }
    let main = html! {
        h1 { "Shared, with a warning" }
        @for note in &notes { p.alert role="alert" { (note.message) } }
        p { a.button href=(back) { "Continue" } }
    };
    Ok(layout.page("Sharing", main))
}

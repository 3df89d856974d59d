//! The form that stores a version of a file, and its streamed submission.

use std::io;

use axum::extract::{
    Extension, Multipart,
    multipart::{Field, MultipartRejection},
};
use dml_core::ErrorCode;
use dml_net_client::{Client, ClientError, client::UploadChunk};
use dml_net_protocol::{problem::Problem, view::StoredFile};
use futures_util::{
    StreamExt,
    stream::{self, BoxStream},
};
use maud::{Markup, html};
use tokio::sync::mpsc;

use crate::{
    layout::{Layout, PageResult, redirect},
    names::file_path,
};

/// Maximum size of a field with a name. It exceeds the longest valid name with its owner.
const MAX_NAME_BYTES: usize = 2 << 10;

/// Renders the form for a file of any name. `folder` is the initial value of the name.
pub(super) fn form(folder: Option<&str>) -> Markup {
    upload_form(html! {
        label { strong { "Upload a file" } " as " input type="text" name="name" value=[folder] placeholder="its own name, or folder/"; }
    })
}

/// Renders the form for the next version of `name`.
pub(super) fn version_form(name: &str) -> Markup {
    upload_form(html! {
        strong { "Upload a new version." }
        input type="hidden" name="name" value=(name);
    })
}

/// The name precedes the file, because the file is streamed.
fn upload_form(name_field: Markup) -> Markup {
    html! {
        form.drop method="post" action="files" enctype="multipart/form-data" data-file-upload {
            (name_field)
            input type="file" name="file" aria-label="File" required;
            button { "Upload" }
            progress hidden max="1" value="0" aria-label="Upload progress" {}
            p.muted role="status" {}
        }
    }
}

pub(super) async fn submit(
    Extension(client): Extension<Client>,
    layout: Layout,
    form: Result<Multipart, MultipartRejection>,
) -> PageResult {
    let form = form.map_err(bad_form).map_err(layout.error_page())?;
    let stored = store(&client, form).await.map_err(layout.error_page())?;
    Ok(redirect(&layout, &file_path(&stored.name)))
}

async fn store(client: &Client, mut form: Multipart) -> Result<StoredFile, ClientError> {
    let mut name = String::new();
    while let Some(field) = form.next_field().await.map_err(bad_form)? {
        match field.name() {
            Some("name") => name = read_text(field).await?,
            Some("file") => {
                if name.is_empty() || name.ends_with('/') {
                    name.push_str(field.file_name().unwrap_or_default());
                }
                if name.is_empty() {
                    return Err(bad_form("it has no file, or the file has no name"));
                }
                return forward(field, |chunks| client.upload_file(&name, chunks, None)).await;
            }
            _ => return Err(bad_form("its fields must be 'name' and then 'file'")),
        }
    }
    Err(bad_form("it has no field 'file'"))
}

/// Reads a field that holds a name.
pub(super) async fn read_text(mut field: Field<'_>) -> Result<String, ClientError> {
    let mut name = Vec::new();
    while let Some(chunk) = field.chunk().await.map_err(bad_form)? {
        if name.len() + chunk.len() > MAX_NAME_BYTES {
            return Err(bad_form(format_args!("the name is longer than {} KiB", MAX_NAME_BYTES >> 10)));
        }
        name.extend_from_slice(&chunk);
    }
    Ok(std::str::from_utf8(&name).map_err(|_| bad_form("the name is not UTF-8"))?.trim().into())
}

/// Streams a field to the API. The field borrows the form, so it cannot be the request's body itself.
pub(super) async fn forward<F: Future>(
    mut file: Field<'_>,
    send: impl FnOnce(BoxStream<'static, UploadChunk>) -> F,
) -> F::Output {
    let (sender, mut receiver) = mpsc::channel::<UploadChunk>(1);
    let forward = async move {
        // An error is forwarded too, or the API would store a truncated file.
        while let Some(chunk) = file.chunk().await.map_err(io::Error::other).transpose() {
            let has_failed = chunk.is_err();
            if sender.send(chunk).await.is_err() || has_failed {
                break;
            }
        }
    };
    let chunks = stream::poll_fn(move |context| receiver.poll_recv(context));
    let mut stored = std::pin::pin!(send(chunks.boxed()));
    tokio::select! {
        result = &mut stored => result,
        () = forward => stored.await,
    }
}

pub(super) fn bad_form(why: impl std::fmt::Display) -> ClientError {
    Problem::of(ErrorCode::BadForm, format!("the form is not valid, and nothing was stored: {why}")).into()
}

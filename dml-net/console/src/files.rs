//! File pages: the list, and a file's versions, replicas and readers.

use axum::{
    Form, Router,
    extract::{DefaultBodyLimit, Extension, Path},
};
use dml_net_client::Client;
use dml_net_protocol::{
    handlers::{get, post},
    routes::escape,
    view::{Collection, FileQuery, FileReplicas, FileView, NameQuery, UploadOptions},
};
use maud::{Markup, html};
use serde::Deserialize;

use crate::{
    annotations,
    extract::LenientQuery,
    file_upload, format,
    layout::{self, Layout, PageResult, redirect},
    list::{List, ListQuery, Row},
    names::{self, ShareForm, file_path},
};

/// Returns the routes. A name is one path segment, so its slashes are percent-encoded.
pub(super) fn router() -> Router {
    Router::new()
        .route("/files", get(list).merge(post(file_upload::submit).layer(DefaultBodyLimit::disable())))
        .route("/files/{name}", get(page))
        .route("/files/{name}/purge", post(purge))
        .route("/files/{name}/readers", post(share))
        .route("/files/{name}/versions/{version}/delete", post(delete))
        .route("/files/{name}/versions/{version}/purge", post(purge_version))
        .route("/files/{name}/versions/{version}/dataset", post(create_dataset))
}

async fn list(Extension(client): Extension<Client>, layout: Layout, query: ListQuery) -> PageResult {
    let list = List::records(&client, &query, Collection::Files, row).await.map_err(layout.error_page())?;
    let folder = query.get("prefix").filter(|prefix| prefix.ends_with('/'));
    let (toggled, label) = match query.get("deleted") {
        Some(_) => (query.without(&["deleted"]), "Hide deleted files"),
        None => (query.with("deleted", "true"), "Include deleted files"),
    };
    let main = html! {
        div.page-head { h1 { "Files" } a href=(toggled.href("files")) { (label) } }
        (file_upload::form(folder))
        (list.render(html! {}))
    };
    Ok(layout.page("Files", main))
}

fn row(file: &FileView) -> Row {
    Row::new(&file.name, &file.name, file_path(&file.name))
        .decorate_name(|link| names::mark_if_shared(link, &file.readers))
        .count("Version", file.version)
        .number("Size", file.bytes as f64, size(file))
        .text("Author", &file.author)
        .time("Changed", file.created_ms)
}

fn size(file: &FileView) -> Markup {
    html! { @if file.deleted { (format::badge("deleted", "bad")) } @else { (format::size(file.bytes)) } }
}

#[derive(Default, Deserialize)]
struct PageQuery {
    cursor: Option<String>,
    /// The version whose replicas are shown. Defaults to the first one on the page that has content.
    version: Option<u64>,
}

async fn page(
    Extension(client): Extension<Client>,
    layout: Layout,
    Path(name): Path<String>,
    LenientQuery(PageQuery { cursor, version }): LenientQuery<PageQuery>,
) -> PageResult {
    let read = |stale| {
        let query = NameQuery { stale, cursor: cursor.clone(), ..NameQuery::default() };
        let client = &client;
        let name = &name;
        async move { client.file_versions(name, &query).await }
    };
    let (page, stale) = names::read_or_stale(read).await.map_err(layout.error_page())?;
    let version = version.or_else(|| page.items.iter().find(|file| !file.deleted).map(|file| file.version));
    let replicas = match version {
        Some(_) => Some(client.file_replicas(&name, &FileQuery { version, stale }).await),
        None => None,
    };
    let name = page.items.first().map_or(&name, |file| &file.name);
    let path = file_path(name);
    let newest = page.items.first().filter(|_| cursor.is_none());
    let main = html! {
        h1 { (name) }
        (names::stale_notice(stale))
        @if let Some(newest) = newest {
            (summary(newest))
            @if names::is_own(name) { (annotations::editable(Collection::Files, name, &newest.annotations)) } @else {
                (annotations::section(&newest.annotations.description, &newest.annotations.tags, None))
            }
        }
        h2 { "Versions" }
        (versions(&page.items, cursor.as_deref(), stale))
        (names::next_page_link(&path, NameQuery::default(), page.next_cursor.clone()))
        @match &replicas {
            Some(Ok(replicas)) => (holders(replicas)),
            Some(Err(error)) => { h2 #replicas { "Replicas" } p.bad { (error) } }
            None => {}
        }
        @if let Some(newest) = newest.filter(|_| names::is_own(name)) {
            (names::sharing(&path, &newest.readers))
            (file_upload::version_form(name))
            div.actions {
                @if !newest.deleted {
                    (layout::confirm_button(&format!("{path}/versions/{}/delete", newest.version), "Delete", "Mark this file as deleted? Its versions are kept."))
                }
                (layout::confirm_button(&format!("{path}/purge"), "Purge all versions", "Permanently remove this file and all its versions from every node?"))
            }
        }
    };
    Ok(layout.page(name, main))
}

fn summary(newest: &FileView) -> Markup {
    html! {
        p {
            @if newest.deleted { (format::badge("deleted", "bad")) " Deleted " } @else { (format::size(newest.bytes)) ", changed " }
            (format::ago(newest.created_ms)) " by " (newest.author) ", owner " strong { (newest.owner) }
        }
    }
}

/// Renders the page of versions at `cursor`. If the page is `stale`, so are its downloads.
fn versions(files: &[FileView], cursor: Option<&str>, stale: bool) -> Markup {
    let cursor = cursor.map(|cursor| format!("&cursor={}", escape(cursor))).unwrap_or_default();
    html! {
        div.wide { table.full {
            thead { tr { th.number { "Version" } th.number { "Size" } th { "Digest" } th { "Author" } th { "Created" } th { span.hidden { "Actions" } } } }
            tbody {
                @for file in files {
                    @let path = file_path(&file.name);
                    @let version = file.version;
                    tr {
                        td.number { (version) }
                        td.number { (size(file)) }
                        td { @if let Some(digest) = &file.digest { (format::id(digest)) } }
                        td { (file.author) }
                        td { (format::ago(file.created_ms)) }
                        td { div.inline {
                            @if !file.deleted {
                                a.button.secondary href={ "v1/" (path) (FileQuery { version: Some(version), stale }) } download { "Download" }
                                form method="post" action={ (path) "/versions/" (version) "/dataset" } { button.secondary { "Create dataset" } }
                                a.button.secondary href={ (path) "?version=" (version) (cursor) "#replicas" } { "Replicas" }
                            }
                            @if names::is_own(&file.name) {
                                (layout::confirm_button(&format!("{path}/versions/{version}/purge"), "Purge", &format!("Permanently remove version {version}?")))
                            }
                        } }
                    }
                }
            }
        } }
    }
}

/// Renders the db nodes that hold a version.
fn holders(replicas: &FileReplicas) -> Markup {
    let holders = || replicas.holders.iter().filter(|holder| !holder.deleted);
    let active = holders().filter(|holder| holder.active).count() as u64;
    html! {
        h2 #replicas { "Replicas of version " (replicas.version) }
        p.muted { "Stored on " (format::counted(active, "active db node")) ". The cluster keeps " (replicas.factor) " replicas if it has enough db nodes." }
        table {
            thead { tr { th { "Node" } th { "Address" } th { "Status" } } }
            tbody {
                @for holder in holders() {
                    tr {
                        td { code { (holder.node) } }
                        td { (holder.address.as_deref().unwrap_or("in-process")) }
                        td { @if holder.active { (format::badge("active", "good")) } @else { (format::badge("unreachable", "bad")) } }
                    }
                }
            }
        }
    }
}

/// Deletes a file, unless it has changed since the page showed `newest`.
async fn delete(
    Extension(client): Extension<Client>,
    layout: Layout,
    Path((name, newest)): Path<(String, u64)>,
) -> PageResult {
    client.delete_file(&name, Some(newest)).await.map_err(layout.error_page())?;
    Ok(redirect(&layout, &file_path(&name)))
}

async fn purge(Extension(client): Extension<Client>, layout: Layout, Path(name): Path<String>) -> PageResult {
    client.purge_file(&name, None).await.map_err(layout.error_page())?;
    Ok(redirect(&layout, "files"))
}

async fn purge_version(
    Extension(client): Extension<Client>,
    layout: Layout,
    Path((name, version)): Path<(String, u64)>,
) -> PageResult {
    client.purge_file(&name, Some(version)).await.map_err(layout.error_page())?;
    // A name disappears with its last version.
    let is_gone = names::is_not_found(&client.file_versions(&name, &NameQuery::default()).await);
    Ok(redirect(&layout, &if is_gone { "files".into() } else { file_path(&name) }))
}

async fn share(
    Extension(client): Extension<Client>,
    layout: Layout,
    Path(name): Path<String>,
    Form(form): Form<ShareForm>,
) -> PageResult {
    crate::sharing::apply(&client, &layout, "files", &name, &form, &file_path(&name)).await
}

async fn create_dataset(
    Extension(client): Extension<Client>,
    layout: Layout,
    Path((name, version)): Path<(String, u64)>,
) -> PageResult {
    let file = format!("{name}@{version}");
    let dataset = client.import_file(&file, &UploadOptions::default()).await.map_err(layout.error_page())?;
    Ok(redirect(&layout, &format!("datasets/{}", dataset.id)))
}

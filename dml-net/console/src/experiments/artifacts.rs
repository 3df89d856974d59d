//! The artifacts of a run or a logged model, one directory at a time. Their content is only ever downloaded.

use axum::extract::Extension;
use dml_net_client::Client;
use dml_net_protocol::{
    routes::{escape, query},
    tracking::{ARTIFACT_SCHEME, ARTIFACTS_PATH, Artifacts},
};
use maud::{Markup, html};
use serde::Deserialize;

use crate::{
    extract::LenientQuery,
    format,
    layout::{Layout, PageResult},
};

/// Maximum number of entries of a directory that are shown.
const MAX_FILES: usize = 1000;

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct DirectoryQuery {
    id: String,
    path: String,
}

pub(super) async fn page(
    Extension(client): Extension<Client>,
    layout: Layout,
    LenientQuery(DirectoryQuery { id, path }): LenientQuery<DirectoryQuery>,
) -> PageResult {
    let artifacts = client.artifacts(&id, &path).await.map_err(layout.error_page())?;
    let parent = path.rsplit_once('/').map_or("", |(parent, _)| parent);
    let main = html! {
        h1 { "Artifacts" }
        p { code { (id) "/" (path) } @if !path.is_empty() { " " a href=(href(&id, parent)) { "Up" } } }
        (table(&id, &artifacts))
    };
    Ok(layout.page("Artifacts", main))
}

pub(super) fn href(id: &str, directory: &str) -> String {
    format!("experiments/artifacts{}", query([("id", id), ("path", directory)].into_iter()))
}

pub(super) fn table(id: &str, artifacts: &Artifacts) -> Markup {
    let Some(root) = artifacts.root_uri.strip_prefix(ARTIFACT_SCHEME) else {
        return html! { p { "The artifacts are outside the cluster, in " code { (artifacts.root_uri) } "." } };
    };
    let download = |path: &str| {
        let parts = root.split('/').chain(path.split('/')).filter(|part| !["", ".", ".."].contains(part));
        format!("{}/{}", &ARTIFACTS_PATH[1..], Vec::from_iter(parts.map(escape)).join("/"))
    };
    html! {
        @if artifacts.files.is_empty() { p.muted { "No artifacts." } } @else {
            div.wide tabindex="0" { table {
                thead { tr { th scope="col" { "Path" } th.number scope="col" { "Size" } } }
                tbody { @for file in artifacts.files.iter().take(MAX_FILES) { tr {
                    @match file.file_size {
                        Some(bytes) => { td { a href=(download(&file.path)) download { (file.path) } } td.number { (format::size(bytes)) } }
                        None => { td { a href=(href(id, &file.path)) { (file.path) "/" } } td {} }
                    }
                } } }
            } }
            @if artifacts.files.len() > MAX_FILES { p.notice { "Only the first " (format::count(MAX_FILES as u64)) " are shown." } }
        }
    }
}

//! The parts that the pages of files, registered models and deployments share: paths, stale reads and sharing.

use dml_core::{ErrorCode, ledger::EVERYONE};
use dml_net_client::ClientError;
use dml_net_protocol::{
    routes::escape,
    view::{Collection, NameQuery},
};
use maud::{Markup, html};
use serde::Deserialize;

use crate::format;

/// Returns the path of the page of the resource with this ID or name.
pub(super) fn resource_path(collection: Collection, id: &str) -> String {
    format!("{collection}/{}", escape(id))
}

pub(super) fn file_path(name: &str) -> String {
    format!("files/{}", escape(name))
}

pub(super) fn model_path(name: &str) -> String {
    format!("registry/{}", escape(name))
}

pub(super) fn version_path(name: &str, version: u64) -> String {
    format!("{}/versions/{version}", model_path(name))
}

pub(super) fn deployment_path(name: &str) -> String {
    format!("deployments/{}", escape(name))
}

/// Renders a link to the registered version `NAME@NUMBER`.
pub(super) fn model_link(reference: &str) -> Markup {
    let path =
        reference.rsplit_once('@').and_then(|(name, number)| Some(version_path(name, number.parse().ok()?)));
    html! { a href=[path] { (reference) } }
}

/// Returns `true` unless the API has qualified the name with another owner.
pub(super) fn is_own(name: &str) -> bool {
    !name.contains(':')
}

pub(super) fn is_not_found<T>(result: &Result<T, ClientError>) -> bool {
    matches!(result, Err(ClientError::Problem(problem)) if problem.status == 404)
}

/// Calls `read` with `false`, and again with `true` if the ledger has no quorum. Returns the result and that flag,
/// which stands for a stale read.
pub(super) async fn read_or_stale<T, F: Future<Output = Result<T, ClientError>>>(
    read: impl Fn(bool) -> F,
) -> Result<(T, bool), ClientError> {
    match read(false).await {
        Err(ClientError::Problem(problem)) if problem.is(ErrorCode::NoQuorum) => {
            Ok((read(true).await?, true))
        }
        result => Ok((result?, false)),
    }
}

/// Renders the notice for a page that was read without a quorum.
pub(super) fn stale_notice(is_stale: bool) -> Markup {
    html! {
        @if is_stale {
            div.alert role="alert" {
                strong { "This page may be out of date" }
                p { "The ledger has no quorum, so this is what one db node last saw. Changes fail until a majority of the db nodes is back. See the "
                    a href="cluster" { "cluster" } "." }
            }
        }
    }
}

/// Renders a link to the next page of a list, if there is one.
pub(super) fn next_page_link(path: &str, query: NameQuery, cursor: Option<String>) -> Markup {
    html! {
        @if cursor.is_some() {
            p { a.button.secondary href={ (path) (NameQuery { cursor, ..query }) } { "Next page" } }
        }
    }
}

/// Adds a badge to the link to a name that has readers.
pub(super) fn mark_if_shared(link: &Markup, readers: &[String]) -> Markup {
    html! { (link) @if !readers.is_empty() { " " (format::badge("shared", "idle")) } }
}

/// A change to the readers of a name.
#[derive(Deserialize)]
pub(super) struct ShareForm {
    pub(super) reader: String,
    pub(super) is_granted: bool,
}

/// Renders the readers of the name at `path`, with the forms that change them.
pub(super) fn sharing(path: &str, readers: &[String]) -> Markup {
    let action = format!("{path}/readers");
    html! {
        h2 { "Sharing" }
        @if readers.is_empty() { p.muted { "Not shared with other owners." } } @else {
            div.wide { table { tbody {
                @for reader in readers {
                    tr {
                        th scope="row" { @if reader == EVERYONE { "All owners" } @else { (reader) } }
                        td { form method="post" action=(action) {
                            input type="hidden" name="reader" value=(reader);
                            button.secondary name="is_granted" value="false" { "Revoke" }
                        } }
                    }
                }
            } } }
        }
        form.inline method="post" action=(action) {
            label { "Give read access to " input type="text" name="reader" placeholder="owner, or * for all" required; }
            button.secondary name="is_granted" value="true" { "Share" }
        }
    }
}

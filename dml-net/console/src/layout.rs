//! The page layout: document head, navigation, security headers and shared components.

use std::{convert::Infallible, sync::Arc};

use axum::{
    body::Body,
    extract::{FromRequestParts, OriginalUri},
    http::{HeaderName, StatusCode, header, request::Parts},
    response::{Html, IntoResponse, Redirect, Response},
};
use dml_net_client::ClientError;
use dml_net_protocol::{problem::Problem, remedies::Interface, view::UserView};
use futures_util::{Stream, StreamExt, stream};
use maud::{DOCTYPE, Markup, html};

use crate::navigation;

/// The Content Security Policy (W3C). Styles, scripts, images, forms and requests are restricted to this worker,
/// and no other page may embed the console in a frame.
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self'; connect-src 'self'; \
                      form-action 'self'; base-uri 'self'; frame-ancestors 'none'";

pub(super) const SECURITY_HEADERS: [(HeaderName, &str); 4] = [
    (header::CONTENT_SECURITY_POLICY, CONTENT_SECURITY_POLICY),
    // With "no-referrer", browsers would also hide the origin of a form submission, which would then be rejected as
    // cross-origin.
    (header::REFERRER_POLICY, "same-origin"),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::CACHE_CONTROL, "no-store"),
];

/// The location of the current page. Links are relative to `base`, so the router can be nested in another.
#[derive(Debug, Clone)]
pub(super) struct Layout {
    /// The path of the overview page, with a trailing slash.
    pub(super) base: String,
    /// The path and query of the current page.
    current_uri: String,
    section: String,
    /// Set on the pages below a section's own.
    is_nested: bool,
    /// Set with single sign-on.
    user: Option<Arc<UserView>>,
}

impl<S: Send + Sync> FromRequestParts<S> for Layout {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        let path = parts.uri.path();
        let uri = parts.extensions.get::<OriginalUri>().map_or(&parts.uri, |OriginalUri(uri)| uri);
        let full_path = uri.path();
        let current_uri = uri.path_and_query().map_or("", |uri| uri.as_str()).into();
        let base = format!("{}/", full_path.strip_suffix(path).unwrap_or_default());
        let section = navigation::section_of(path);
        Ok(Self {
            base,
            current_uri,
            section: section.into(),
            user: parts.extensions.get::<Arc<UserView>>().cloned(),
            is_nested: path.strip_prefix('/') != Some(section),
        })
    }
}

impl Layout {
    /// Wraps `main` in the layout and adds the security headers.
    pub(super) fn page(&self, title: &str, main: Markup) -> Response {
        (SECURITY_HEADERS, Html(self.document(title, main))).into_response()
    }

    /// Like [`Self::page`], but appends each item of `rest` to `main` as it arrives.
    pub(super) fn streamed_page(
        &self,
        title: &str,
        main: Markup,
        rest: impl Stream<Item = Markup> + Send + 'static,
    ) -> Response {
        let mut start = self.document(title, main);
        let end = start.split_off(start.rfind("</main>").unwrap_or(start.len()));
        let parts = stream::iter([start]).chain(rest.map(Markup::into_string)).chain(stream::iter([end]));
        let body = Body::from_stream(parts.map(Ok::<_, Infallible>));
        // A response with this header is not compressed, so no part waits in the encoder.
        (SECURITY_HEADERS, [(header::ACCEPT_RANGES, "none")], Html(body)).into_response()
    }

    fn document(&self, title: &str, main: Markup) -> String {
        let page = html! {
            (DOCTYPE)
            html lang="en" {
                head {
                    meta charset="utf-8";
                    meta name="viewport" content="width=device-width, initial-scale=1";
                    meta name="color-scheme" content="light dark";
                    title { (title) " · DML" }
                    base href=(self.base);
                    link rel="icon" href="console.svg";
                    link rel="stylesheet" href="console.css";
                    link rel="stylesheet" href="pages.css";
                    script src="console.js" defer {}
                }
                body {
                    a.skip href={ (self.current_uri) "#main" } { "Skip to content" }
                    (navigation::header(&self.base, &self.section, self.user.as_deref()))
                    p #offline.alert role="status" hidden { "Connection to the worker lost. This page may be out of date." }
                    main #main tabindex="-1" {
                        @if self.is_nested { (navigation::breadcrumb(&self.section)) }
                        (main)
                    }
                }
            }
        };
        page.into_string()
    }

    /// Returns a function that converts an API error to an error page.
    pub(super) fn error_page(&self) -> impl Fn(ClientError) -> ErrorPage + '_ {
        |error| ErrorPage { layout: self.clone(), problem: problem_of(error) }
    }
}

pub(super) fn problem_of(error: ClientError) -> Problem {
    match error {
        ClientError::Problem(problem) => problem,
        ClientError::NoAnswer(_) | ClientError::Garbled(_) | _ => Problem::internal(error.to_string()),
    }
}

/// Renders a problem as an alert.
pub(super) fn alert(problem: &Problem) -> Markup {
    html! {
        div.alert role="alert" {
            strong { (problem.title) }
            p { (Interface::console().error(&problem.detail)) }
            p.muted { "Error code " code { (problem.code) }
                @if let Some(row) = problem.row { ", row " (row) }
                @if let Some(column) = &problem.column { ", column " code { (column) } }
            }
        }
    }
}

/// Renders a button for an irreversible action, with a confirmation step.
pub(super) fn confirm_button(action: &str, label: &str, prompt: &str) -> Markup {
    html! {
        details.confirm {
            summary.button.secondary { (label) "…" }
            form method="post" action=(action) {
                p { (prompt) }
                button.danger { (label) }
            }
        }
    }
}

/// A page that shows a problem returned by the API.
pub(super) struct ErrorPage {
    layout: Layout,
    problem: Problem,
}

impl IntoResponse for ErrorPage {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.problem.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let page = self.layout.page(&self.problem.title, alert(&self.problem));
        (status, page).into_response()
    }
}

pub(super) type PageResult = Result<Response, ErrorPage>;

/// Redirects to `path`, relative to the console's base.
pub(super) fn redirect(layout: &Layout, path: &str) -> Response {
    Redirect::to(&format!("{}{path}", layout.base)).into_response()
}

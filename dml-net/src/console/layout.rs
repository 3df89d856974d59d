//! What all pages have in common: head, navigation, and what the browser may do with them.

use std::convert::Infallible;

use axum::{
    extract::{FromRequestParts, OriginalUri},
    http::{HeaderName, StatusCode, header, request::Parts},
    response::{Html, IntoResponse, Redirect, Response},
};
use maud::{DOCTYPE, Markup, html};

use crate::{
    client::ClientError,
    protocol::{problem::Problem, view::Paging},
};

/// Style, script and pictures are files of this worker, forms and requests go to it alone, and no other page may show
/// this one inside itself (Content Security Policy, W3C).
const POLICY: &str = "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self'; connect-src 'self'; \
                      form-action 'self'; base-uri 'self'; frame-ancestors 'none'";

const HEADERS: [(HeaderName, &str); 4] = [
    (header::CONTENT_SECURITY_POLICY, POLICY),
    // Not "no-referrer": browsers would not say either that a form comes from this page, and it would be taken for a foreign one.
    (header::REFERRER_POLICY, "same-origin"),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::CACHE_CONTROL, "no-store"),
];

/// The sections, as the navigation names them.
const SECTIONS: [(&str, &str); 10] = [
    ("", "Overview"),
    ("datasets", "Datasets"),
    ("trainings", "Trainings"),
    ("studies", "Studies"),
    ("models", "Models"),
    ("predictions", "Predictions"),
    ("jobs", "Jobs"),
    ("cluster", "Cluster"),
    ("logs", "Log"),
    ("docs", "API"),
];

/// Where pages are. Links are relative to `base`, so that the router may be nested in another.
#[derive(Debug, Clone)]
pub(super) struct Layout {
    /// Where the overview is; ends with a slash.
    pub(super) base: String,
    /// This page, with its query.
    here: String,
    section: String,
}

impl<S: Send + Sync> FromRequestParts<S> for Layout {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        let path = parts.uri.path();
        let uri = parts.extensions.get::<OriginalUri>().map_or(&parts.uri, |OriginalUri(uri)| uri);
        let (whole, here) = (uri.path(), uri.path_and_query().map_or("", |here| here.as_str()).into());
        let base = format!("{}/", whole.strip_suffix(path).unwrap_or_default());
        let section = path.split('/').nth(1).unwrap_or_default();
        let section = if ["train", "compare"].contains(&section) { "trainings" } else { section };
        Ok(Self { base, here, section: section.into() })
    }
}

impl Layout {
    /// A page.
    pub(super) fn page(&self, title: &str, main: Markup) -> Response {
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
                    script src="console.js" defer {}
                }
                body {
                    a.skip href={ (self.here) "#main" } { "To the content" }
                    header {
                        a.brand href=(self.base) { "DML" }
                        nav aria-label="Sections" {
                            @for (path, name) in SECTIONS {
                                @let here = path == self.section;
                                a href={ (self.base) (path) } aria-current=[here.then_some("page")] { (name) }
                            }
                        }
                        a.button href={ (self.base) "#upload" } { "Upload a table" }
                    }
                    p #silent.alert role="status" hidden { "This worker does not answer: what you see is of before." }
                    main #main tabindex="-1" { (main) }
                }
            }
        };
        (HEADERS, Html(page.into_string())).into_response()
    }

    /// What to answer when the API refuses.
    pub(super) fn error_page(&self) -> impl Fn(ClientError) -> ErrorPage + '_ {
        |error| {
            let problem = match error {
                ClientError::Problem(problem) => problem,
                ClientError::NoAnswer(_) | ClientError::Garbled(_) => Problem::internal(error.to_string()),
            };
            ErrorPage { frame: self.clone(), problem }
        }
    }
}

/// A problem in words.
pub(super) fn alert(problem: &Problem) -> Markup {
    html! {
        div.alert role="alert" {
            strong { (problem.title) }
            p { (problem.detail) }
            p.quiet { "code " code { (problem.code) }
                @if let Some(row) = problem.row { ", row " (row) }
                @if let Some(column) = &problem.column { ", column " code { (column) } }
            }
        }
    }
}

/// Where a list is searched by name.
pub(super) fn search_form(path: &str, asked: &Paging) -> Markup {
    html! {
        form.search action=(path) role="search" {
            input type="search" name="search" value=[asked.search()] placeholder="part of a name" aria-label="Part of a name";
            button.plain { "Search" }
        }
    }
}

/// Why a list is empty.
pub(super) fn empty_list(asked: &Paging) -> Markup {
    html! {
        @if let Some(text) = asked.search() { "There is none with “" (text) "” in its name." } @else { "There are none." }
    }
}

/// A link to the page of a list that follows.
pub(super) fn next_page_link(path: &str, asked: Paging, cursor: Option<String>) -> Markup {
    html! {
        @if cursor.is_some() {
            p { a.button.plain href={ (path) (Paging { cursor, ..asked }) } { "Older" } }
        }
    }
}

/// A form with one button, for what cannot be undone: it asks first.
pub(super) fn confirm_button(action: &str, verb: &str, question: &str) -> Markup {
    html! {
        details.sure {
            summary.button.plain { (verb) "…" }
            form method="post" action=(action) {
                p { (question) }
                button.danger { (verb) }
            }
        }
    }
}

/// What went wrong, as a page: the problem that the API told.
pub(super) struct ErrorPage {
    frame: Layout,
    problem: Problem,
}

impl IntoResponse for ErrorPage {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.problem.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let page = self.frame.page(&self.problem.title, alert(&self.problem));
        (status, page).into_response()
    }
}

pub(super) type PageResult = Result<Response, ErrorPage>;

/// To another page after something was done.
pub(super) fn redirect(frame: &Layout, path: &str) -> Response {
    Redirect::to(&format!("{}{path}", frame.base)).into_response()
}

//! Responses that many operations share.

use axum::{
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Response},
};
use dml_net_protocol::{
    json::Json,
    problem::Problem,
    view::{NameQuery, Note, Page, Paging},
};
use dml_net_services::Listing;
use serde::Serialize;

pub(crate) type JsonResult<T> = Result<Json<T>, Problem>;

/// A new resource as JSON, with the status 201.
pub(crate) struct Created<T>(pub(crate) T);

impl<T: Serialize> IntoResponse for Created<T> {
    fn into_response(self) -> Response {
        (StatusCode::CREATED, Json(self.0)).into_response()
    }
}

pub(crate) fn no_content((): ()) -> StatusCode {
    StatusCode::NO_CONTENT
}

/// One page of a list. The next page is given in the body and in a `Link` header (RFC 8288). The link has
/// only a query string, so it is valid wherever the API is mounted.
pub(crate) struct PageResponse<T> {
    page: Page<T>,
    next_query: Option<String>,
    notes: Vec<Note>,
}

impl<T> PageResponse<T> {
    pub(crate) fn new(page: Page<T>, paging: Paging) -> Self {
        Self::linked(page, |cursor| Paging { cursor: Some(cursor), ..paging })
    }

    /// Creates a page of records.
    pub(crate) fn of_records(listing: Listing<T>, paging: Paging) -> Self {
        Self { notes: listing.notes, ..Self::new(listing.page, paging) }
    }

    /// Creates a page of names or versions.
    pub(crate) fn of_names(page: Page<T>, query: NameQuery) -> Self {
        Self::linked(page, |cursor| NameQuery { cursor: Some(cursor), ..query })
    }

    /// Creates a page whose successor has the query that `next` returns for its cursor.
    pub(crate) fn linked<Q: ToString>(page: Page<T>, next: impl FnOnce(String) -> Q) -> Self {
        let next_query = page.next_cursor.clone().map(|cursor| next(cursor).to_string());
        Self { page, next_query, notes: Vec::new() }
    }
}

impl<T: Serialize> IntoResponse for PageResponse<T> {
    fn into_response(self) -> Response {
        #[derive(Serialize)]
        struct Body<T> {
            #[serde(flatten)]
            page: Page<T>,
            #[serde(skip_serializing_if = "Vec::is_empty")]
            notes: Vec<Note>,
        }
        let link = self.next_query.map(|next| [(header::LINK, format!("<{next}>; rel=\"next\""))]);
        // The Rust type of a page cannot get another field, so its client reads the header.
        let mut headers = HeaderMap::new();
        if !self.notes.is_empty() {
            super::note_headers::insert(&mut headers, &self.notes);
        }
        (link, headers, Json(Body { page: self.page, notes: self.notes })).into_response()
    }
}

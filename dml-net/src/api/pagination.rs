//! Cursor-based pagination of list endpoints.

use axum::{
    http::header,
    response::{IntoResponse, Response as HttpResponse},
};
use dml_core::{
    node::{Cursor, RecordEntry, Request, Response},
    record::RecordKind,
};
use serde::Serialize;

use super::{
    lookup::{db_request, unexpected_response},
    state::ApiState,
};
use crate::protocol::{
    json::Json,
    problem::Problem,
    view::{Page, Paging},
};

/// Fetches one page of the records of a kind, and the cursor for the next page.
pub(super) async fn fetch_page(
    api: &ApiState,
    kind: RecordKind,
    paging: &Paging,
) -> Result<(Vec<RecordEntry>, Option<Cursor>), Problem> {
    let limit = paging.limit;
    if !(1..=1000).contains(&limit) {
        return Err(Problem::bad_request("bad-limit", format!("limit must be from 1 to 1000, not {limit}")));
    }
    let list = Request::List { kind, after: paging.after()?, limit, search: paging.search().map(Into::into) };
    let Response::Page { entries, next } = db_request(api, list).await? else {
        return Err(unexpected_response());
    };
    Ok((entries, next))
}

impl Paging {
    fn after(&self) -> Result<Option<Cursor>, Problem> {
        let Some(text) = &self.cursor else { return Ok(None) };
        let cursor = text.split_once('-').and_then(|(created, id)| {
            Some(Cursor { created_ms: created.parse().ok()?, id: id.parse().ok()? })
        });
        let invalid =
            || Problem::bad_request("bad-cursor", "invalid cursor: use next_cursor from the previous page");
        cursor.map(Some).ok_or_else(invalid)
    }
}

/// One page of a list. The next page is given in the body and in a `Link` header (RFC 8288). The link has
/// only a query string, so it is valid wherever the API is mounted.
pub(super) struct PageResponse<T> {
    page: Page<T>,
    paging: Paging,
}

impl<T> PageResponse<T> {
    pub(super) fn new(items: Vec<T>, next: Option<Cursor>, paging: Paging) -> Self {
        let next_cursor = next.map(|cursor| format!("{}-{}", cursor.created_ms, cursor.id));
        Self { page: Page { items, next_cursor }, paging }
    }
}

impl<T: Serialize> IntoResponse for PageResponse<T> {
    fn into_response(self) -> HttpResponse {
        let link = self.page.next_cursor.clone().map(|cursor| {
            let next = Paging { cursor: Some(cursor), ..self.paging };
            [(header::LINK, format!("<{next}>; rel=\"next\""))]
        });
        let body = Json(self.page);
        match link {
            Some(link) => (link, body).into_response(),
            None => body.into_response(),
        }
    }
}

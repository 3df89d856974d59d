//! Cursor-based pagination of list endpoints.

use axum::{
    http::header,
    response::{IntoResponse, Response as HttpResponse},
};
use dml_core::{
    node::{Cursor, RecordEntry, Request, Response},
    record::Kind,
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

/// A page of what there is of a kind, and where the next one begins.
pub(super) async fn fetch_page(
    api: &ApiState,
    kind: Kind,
    asked: &Paging,
) -> Result<(Vec<RecordEntry>, Option<Cursor>), Problem> {
    let limit = asked.limit;
    if !(1..=1000).contains(&limit) {
        return Err(Problem::bad_request("bad-limit", format!("limit is from 1 to 1000, not {limit}")));
    }
    let list = Request::List { kind, after: asked.after()?, limit, search: asked.search().map(Into::into) };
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
        let wrong =
            || Problem::bad_request("bad-cursor", "this is no cursor: use next_cursor of the page before");
        cursor.map(Some).ok_or_else(wrong)
    }
}

/// A page of a list. The next one is told in the body and as a link (RFC 8288). The link is a query alone, so it is good
/// wherever the API is nested.
pub(super) struct PageResponse<T> {
    page: Page<T>,
    asked: Paging,
}

impl<T> PageResponse<T> {
    pub(super) fn new(items: Vec<T>, next: Option<Cursor>, asked: Paging) -> Self {
        let next_cursor = next.map(|cursor| format!("{}-{}", cursor.created_ms, cursor.id));
        Self { page: Page { items, next_cursor }, asked }
    }
}

impl<T: Serialize> IntoResponse for PageResponse<T> {
    fn into_response(self) -> HttpResponse {
        let link = self.page.next_cursor.clone().map(|cursor| {
            let next = Paging { cursor: Some(cursor), ..self.asked };
            [(header::LINK, format!("<{next}>; rel=\"next\""))]
        });
        let body = Json(self.page);
        match link {
            Some(link) => (link, body).into_response(),
            None => body.into_response(),
        }
    }
}

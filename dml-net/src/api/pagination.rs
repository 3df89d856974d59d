//! Cursor-based pagination of list endpoints.

use axum::{
    http::header,
    response::{IntoResponse, Response as HttpResponse},
};
use dml_core::{
    ErrorCode,
    node::{Cursor, RecordEntry, Request, Response},
    record::RecordKind,
};
use dml_net_protocol::{
    json::Json,
    literal,
    problem::Problem,
    view::{NameQuery, Page, Paging},
};
use serde::Serialize;

use super::{
    lookup::{db_request, unexpected_response},
    state::ApiState,
};

/// Fetches one page of the records of a kind, and the cursor for the next page.
pub(super) async fn fetch_page(
    api: &ApiState,
    kind: RecordKind,
    paging: &Paging,
) -> Result<(Vec<RecordEntry>, Option<Cursor>), Problem> {
    let limit = check_limit(paging.limit)?;
    let list =
        Request::List { kind, after: parse_cursor(paging)?, limit, search: paging.search().map(Into::into) };
    let Response::Page { entries, next } = db_request(api, list).await? else {
        return Err(unexpected_response());
    };
    Ok((entries, next))
}

pub(super) fn check_limit(limit: usize) -> Result<usize, Problem> {
    if !(1..=1000).contains(&limit) {
        return Err(Problem::of(ErrorCode::BadLimit, format!("limit must be from 1 to 1000, not {limit}")));
    }
    Ok(limit)
}

pub(super) fn bad_cursor() -> Problem {
    Problem::of(ErrorCode::BadCursor, "invalid cursor: use next_cursor from the previous page")
}

fn parse_cursor(paging: &Paging) -> Result<Option<Cursor>, Problem> {
    let Some(text) = &paging.cursor else { return Ok(None) };
    let cursor = text
        .split_once('-')
        .and_then(|(created, id)| Some(Cursor { created_ms: created.parse().ok()?, id: id.parse().ok()? }));
    cursor.map(Some).ok_or_else(bad_cursor)
}

/// One page of a list. The next page is given in the body and in a `Link` header (RFC 8288). The link has
/// only a query string, so it is valid wherever the API is mounted.
pub(super) struct PageResponse<T> {
    page: Page<T>,
    next_query: Option<String>,
}

impl<T> PageResponse<T> {
    pub(super) fn new(items: Vec<T>, next: Option<Cursor>, paging: Paging) -> Self {
        let next_cursor = next.map(|cursor| format!("{}-{}", cursor.created_ms, cursor.id));
        let next_query =
            next_cursor.clone().map(|cursor| Paging { cursor: Some(cursor), ..paging }.to_string());
        Self { page: Page { items, next_cursor }, next_query }
    }

    /// Creates a page of names or versions.
    pub(super) fn of_names(page: Page<T>, query: NameQuery) -> Self {
        Self::linked(page, |cursor| literal!(NameQuery { cursor: Some(cursor), ..query }))
    }

    /// Creates a page whose successor has the query that `next` returns for its cursor.
    pub(super) fn linked<Q: ToString>(page: Page<T>, next: impl FnOnce(String) -> Q) -> Self {
        let next_query = page.next_cursor.clone().map(|cursor| next(cursor).to_string());
        Self { page, next_query }
    }
}

impl<T: Serialize> IntoResponse for PageResponse<T> {
    fn into_response(self) -> HttpResponse {
        let link = self.next_query.map(|next| [(header::LINK, format!("<{next}>; rel=\"next\""))]);
        (link, Json(self.page)).into_response()
    }
}

//! Cursor-based pagination of lists.

use dml_core::{
    ErrorCode,
    node::{Cursor, RecordEntry, Request, Response},
    record::RecordKind,
};
use dml_net_protocol::{problem::Problem, view::Paging};

use crate::{
    Context,
    lookup::{db_request, unexpected_response},
};

/// Fetches one page of the records of a kind, and the cursor for the next page.
pub(super) async fn fetch_page(
    cx: &Context,
    kind: RecordKind,
    paging: &Paging,
) -> Result<(Vec<RecordEntry>, Option<String>), Problem> {
    let limit = check_limit(paging.limit)?;
    let list =
        Request::List { kind, after: record_cursor(paging)?, limit, search: paging.search().map(Into::into) };
    let Response::Page { entries, next } = db_request(cx, list).await? else {
        return Err(unexpected_response());
    };
    Ok((entries, next.map(|cursor| format!("{}-{}", cursor.created_ms, cursor.id))))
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

pub(super) fn parse_cursor<T: std::str::FromStr>(cursor: Option<&str>) -> Result<Option<T>, Problem> {
    cursor.map(str::parse).transpose().map_err(|_| bad_cursor())
}

fn record_cursor(paging: &Paging) -> Result<Option<Cursor>, Problem> {
    let Some(text) = &paging.cursor else { return Ok(None) };
    let cursor = text
        .split_once('-')
        .and_then(|(created, id)| Some(Cursor { created_ms: created.parse().ok()?, id: id.parse().ok()? }));
    cursor.map(Some).ok_or_else(bad_cursor)
}

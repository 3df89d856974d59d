//! Cursor-based pagination of lists.

use dml_core::{
    ErrorCode, Note,
    node::{Cursor, RecordEntry, Request, Response},
    record::RecordKind,
};
use dml_net_protocol::{
    problem::Problem,
    view::{Page, Paging},
};

use crate::{
    Context,
    lookup::{db_request, unexpected_response},
};

/// A page of records, with a warning if the list may be incomplete.
pub struct Listing<T> {
    /// The items, and the cursor of the next page.
    pub page: Page<T>,
    /// The warning, if there is one.
    pub notes: Vec<Note>,
}

/// The cursor and the notes of a [`Listing`].
pub(super) struct PageEnd {
    pub(super) next_cursor: Option<String>,
    notes: Vec<Note>,
}

impl PageEnd {
    pub(super) fn listing<T>(self, items: Vec<T>) -> Listing<T> {
        Listing { page: Page { items, next_cursor: self.next_cursor }, notes: self.notes }
    }
}

/// Fetches one page of the records of a kind.
pub(super) async fn fetch_page(
    cx: &Context,
    kind: RecordKind,
    paging: &Paging,
) -> Result<(Vec<RecordEntry>, PageEnd), Problem> {
    let limit = check_limit(paging.limit)?;
    let list =
        Request::List { kind, after: record_cursor(paging)?, limit, search: paging.search().map(Into::into) };
    let Response::Page { entries, next, is_incomplete } = db_request(cx, list).await? else {
        return Err(unexpected_response());
    };
    let warning = is_incomplete.then(|| {
        let message = format!("this list may lack {} that are only on unreachable db nodes", kind.plural());
        Note::warning("incomplete-list", message)
    });
    let next_cursor = next.map(|cursor| format!("{}-{}", cursor.created_ms, cursor.id));
    Ok((entries, PageEnd { next_cursor, notes: Vec::from_iter(warning) }))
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

//! Deleting. What is the same is one thing, whoever made it: who deletes it by a name takes that name alone if it has others.

use axum::{
    extract::{Path, State},
    http::StatusCode,
    response::{IntoResponse, Response as HttpResponse},
};
use dml_core::{
    node::{Request, Response},
    record::Kind,
};
use serde::Deserialize;

use super::{
    extract::QueryParams,
    lookup::{db_request, resolve_id, unexpected_response},
    state::ApiState,
};
use crate::protocol::{json::Json, problem::Problem, view::RetainedResource};

/// By which name it is deleted, if its id is in the path.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct DeleteQuery {
    name: Option<String>,
}

/// Deletes a thing of this kind.
pub(super) async fn remove(
    State(api): State<ApiState>,
    kind: Kind,
    Path(text): Path<String>,
    QueryParams(DeleteQuery { name }): QueryParams<DeleteQuery>,
) -> Result<HttpResponse, Problem> {
    let id = resolve_id(&api, kind, &text).await?;
    let name = name.or_else(|| (!id.to_string().starts_with(&text)).then_some(text));
    let Response::Found(id) = db_request(&api, Request::Delete { id, name }).await? else {
        return Ok(StatusCode::NO_CONTENT.into_response());
    };
    let watch = Request::Watch { id, seen: 0, wait_ms: 0 };
    let Response::Family { entries, .. } = db_request(&api, watch).await? else {
        return Err(unexpected_response());
    };
    let name = entries.first().and_then(|entry| entry.record.names.latest()).map(Into::into);
    Ok(Json(RetainedResource { id, name }).into_response())
}

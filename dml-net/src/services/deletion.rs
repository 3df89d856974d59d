//! Deletion of resources.
//!
//! Identical content is one resource, regardless of who created it. Deleting by name therefore removes only
//! that name if the resource has others.

use axum::{
    extract::Path,
    http::StatusCode,
    response::{IntoResponse, Response as HttpResponse},
};
use dml_core::{
    node::{Request, Response},
    record::RecordKind,
};
use dml_net_protocol::{json::Json, problem::Problem, view::RetainedResource};
use serde::Deserialize;

use super::{
    Context,
    lookup::{db_request, resolve_id, unexpected_response},
};
use crate::api::extract::QueryParams;

/// The name to delete, for requests whose path has the ID.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct DeleteQuery {
    name: Option<String>,
}

/// Deletes a resource (204), or removes one of its names and returns what remains (200).
pub(crate) async fn remove(
    cx: Context,
    kind: RecordKind,
    Path(id_or_name): Path<String>,
    QueryParams(DeleteQuery { name }): QueryParams<DeleteQuery>,
) -> Result<HttpResponse, Problem> {
    let id = resolve_id(&cx, kind, &id_or_name).await?;
    let name = name.or_else(|| (!id.to_string().starts_with(&id_or_name)).then_some(id_or_name));
    let Response::Found(id) = db_request(&cx, Request::Delete { id, name }).await? else {
        return Ok(StatusCode::NO_CONTENT.into_response());
    };
    let watch = Request::Watch { id, seen: 0, wait_ms: 0 };
    let Response::Family { entries, .. } = db_request(&cx, watch).await? else {
        return Err(unexpected_response());
    };
    let name = entries.first().and_then(|entry| entry.record.names.latest()).map(Into::into);
    Ok(Json(RetainedResource { id, name }).into_response())
}

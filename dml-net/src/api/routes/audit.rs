//! The operation that searches the audit trail.

use dml_net_protocol::{
    permission::Permission::Admin,
    problem::Problem,
    view::{AuditEvent, AuditOutcome, AuditQuery},
};
use serde_json::json;

use crate::api::{
    call::Call,
    extract::QueryParams,
    operations::{Operations, content::text},
    responses::PageResponse,
};

pub(super) fn declare(api: &mut Operations) {
    let outcomes = Vec::from_iter(AuditOutcome::ALL.iter().map(|outcome| outcome.name()));
    api.get("/v1/audit", Admin, search, "Lists changes and refused requests, newest first")
        .query("since", text(), "The earliest time: an age such as `7d`, a date in UTC, or an RFC 3339 time.")
        .query("until", text(), "The latest time, in the same forms.")
        .query("owner", text(), "The user's owner.")
        .query("user", text(), "The user's name, credential or address.")
        .query("action", text(), "Words that the method and route contain, ignoring case.")
        .query("resource", text(), "A part of the name or ID of the resource, or of a detail.")
        .query("outcome", json!({ "type": "string", "enum": outcomes }), "How the request ended.")
        .page::<AuditEvent>();
}

async fn search(
    Call(services, user): Call,
    QueryParams(query): QueryParams<AuditQuery>,
) -> Result<PageResponse<AuditEvent>, Problem> {
    let page = services.audit(&user, &query).await?;
    Ok(PageResponse::linked(page, |cursor| AuditQuery { cursor: Some(cursor), ..query }))
}

//! `/v1/revocations`: certificates that are no longer trusted.
//!
//! Revocation is permanent. A principal that was revoked by mistake needs a new certificate under a new name.

use axum::http::{HeaderMap, StatusCode};
use dml_core::{
    Body, ErrorCode, RecordKind, Revocation,
    node::{RecordEntry, Request},
};
use dml_net_protocol::{
    json::{Json, JsonBody},
    problem::Problem,
    view::{NewRevocation, Page, Paging, RevocationView, Role},
};
use dml_net_transport::identity::{Principal, admin_proof};

use super::tokens::require_authentication;
use crate::{
    api::{extract::QueryParams, responses::PageResponse},
    services::{Context, lookup::db_request_as, pagination::fetch_page},
};

pub(crate) async fn create(
    cx: Context,
    headers: HeaderMap,
    JsonBody(new): JsonBody<NewRevocation>,
) -> Result<(StatusCode, Json<NewRevocation>), Problem> {
    require_authentication(&cx)?;
    let principal = Principal::from_name(&new.node).map_err(|_| {
        let detail = format!(
            "'{}' is not a certificate name: expected db-, worker- or admin- followed by twelve \
             hexadecimal digits, as shown by `dml cluster`",
            new.node
        );
        Problem::of(ErrorCode::BadName, detail)
    })?;
    if let Principal::Db(_) = principal {
        let nodes = cx.worker.link.cluster().await?;
        let mut others = nodes.iter().filter(|node| node.role == Role::Db && node.id != principal.name());
        if !others.any(|node| node.active) {
            let detail = "no other db node responds, so revoking this one would take down the cluster: \
                          start another db node first";
            return Err(Problem::of(ErrorCode::LastDbNode, detail));
        }
    }
    let name = Some(principal.name());
    let revocation = Revocation { holder: principal.name() };
    let create = Request::Create { body: Body::Revocation(revocation), name };
    db_request_as(&cx, create, admin_proof::credential(&headers)).await?;
    Ok((StatusCode::CREATED, Json(new)))
}

pub(crate) async fn list(
    cx: Context,
    QueryParams(paging): QueryParams<Paging>,
) -> Result<PageResponse<RevocationView>, Problem> {
    require_authentication(&cx)?;
    let (entries, next) = fetch_page(&cx, RecordKind::Revocation, &paging).await?;
    let items = entries.into_iter().filter_map(view).collect();
    Ok(PageResponse::new(Page { items, next_cursor: next }, paging))
}

fn view(entry: RecordEntry) -> Option<RevocationView> {
    let revocation = entry.record.body?.into_revocation()?;
    Some(RevocationView { node: revocation.holder, created_ms: entry.created_ms })
}

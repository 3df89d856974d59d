//! `/v1/revocations`: whose certificates are not trusted any more. That is for good: who was revoked by mistake gets
//! another certificate, under another name.

use axum::{
    extract::State,
    http::{HeaderMap, StatusCode},
};
use dml_core::{
    Body, Kind, Revocation,
    node::{RecordEntry, Request},
};

use super::{
    extract::{JsonBody, QueryParams},
    lookup::db_request_as,
    pagination::{PageResponse, fetch_page},
    state::ApiState,
    tokens::require_authentication,
};
use crate::{
    protocol::{
        json::Json,
        problem::Problem,
        view::{NewRevocation, Paging, RevocationView, Role},
    },
    transport::identity::{Principal, admin_proof},
};

pub(super) async fn create(
    State(api): State<ApiState>,
    headers: HeaderMap,
    JsonBody(new): JsonBody<NewRevocation>,
) -> Result<(StatusCode, Json<NewRevocation>), Problem> {
    require_authentication(&api)?;
    let party = Principal::from_name(&new.node).map_err(|_| {
        let detail = format!(
            "'{}' is no name in a certificate: db-, worker- or admin- and twelve hexadecimal digits, as `dml cluster` \
             shows them",
            new.node
        );
        Problem::bad_request("bad-name", detail)
    })?;
    if let Principal::Db(_) = party {
        let nodes = api.worker.link.cluster().await?;
        let mut others = nodes.iter().filter(|node| node.role == Role::Db && node.id != party.name());
        if !others.any(|node| node.active) {
            let detail =
                "no other db node answers: with this one the cluster would be lost. Start another first";
            return Err(Problem::conflict("last-db-node", detail));
        }
    }
    let name = Some(party.name());
    let revocation = Revocation { holder: party.name() };
    let create = Request::Create { body: Body::Revocation(revocation), name };
    db_request_as(&api, create, admin_proof::credential(&headers)).await?;
    Ok((StatusCode::CREATED, Json(new)))
}

pub(super) async fn list(
    State(api): State<ApiState>,
    QueryParams(paging): QueryParams<Paging>,
) -> Result<PageResponse<RevocationView>, Problem> {
    require_authentication(&api)?;
    let (entries, next) = fetch_page(&api, Kind::Revocation, &paging).await?;
    let items = entries.into_iter().filter_map(view).collect();
    Ok(PageResponse::new(items, next, paging))
}

fn view(entry: RecordEntry) -> Option<RevocationView> {
    let Some(Body::Revocation(revocation)) = entry.record.body else { return None };
    Some(RevocationView { node: revocation.holder, created_ms: entry.created_ms })
}

//! Reads for snapshots. A user gets only what the other routes would show too.

use std::collections::BTreeMap;

use axum::{body::Bytes, extract::Path};
use dml_core::{
    Body, Digest, Job, Parent, Record, RecordKind, Scope, Work,
    ledger::Stamp,
    node::{Request, Response},
};
use dml_net_client::link::{LinkError, pointer_target};
use dml_net_protocol::{
    backup::{ExportRequest, LedgerExport, ListedResource, RecordQuery, SavedResource},
    json::Json,
    problem::Problem,
    routes::parse_digest,
    view::{Page, Paging},
};
use serde::Deserialize;

use crate::{
    api::{extract::QueryParams, responses::PageResponse},
    services::{
        Context, Requester,
        lookup::{db_request, unexpected_response},
        pagination::fetch_page,
    },
};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct LedgerQuery {
    #[serde(default)]
    stale: bool,
}

pub(crate) async fn ledger(
    cx: Context,
    user: Requester,
    QueryParams(query): QueryParams<LedgerQuery>,
) -> Result<Json<LedgerExport>, Problem> {
    cx.worker.link.export_ledger(&ExportRequest { actor: user.actor, is_stale: query.stale }).await.map(Json)
}

pub(crate) async fn list(
    cx: Context,
    user: Requester,
    Path(kind): Path<String>,
    QueryParams(paging): QueryParams<Paging>,
) -> Result<PageResponse<ListedResource>, Problem> {
    let kind = serde_json::from_value(kind.into())
        .map_err(|_| Problem::not_found("there is no such type of resource"))?;
    authorize_kind(&user, kind)?;
    let (entries, next) = fetch_page(&cx, kind, &paging).await?;
    let items = entries.into_iter().map(|entry| ListedResource { id: entry.id, names: entry.record.names });
    Ok(PageResponse::new(Page { items: items.collect(), next_cursor: next }, paging))
}

pub(crate) async fn records(
    cx: Context,
    user: Requester,
    Path(id): Path<String>,
    QueryParams(query): QueryParams<RecordQuery>,
) -> Result<Json<SavedResource>, Problem> {
    let id = parse_digest(&id)?;
    let (mut root, mut jobs) = fetch(&cx, &user, id, &query).await?;
    if let (Some(Body::Job(prediction)), Some(_)) = (&mut root.body, root.names.metadata().prefixes().next())
    {
        for result in prediction.progress.units.values_mut() {
            *result = pointer_target(&cx.worker.link.blob(*result).await?).unwrap_or(*result);
        }
    }
    root.names.clear_prefixes();
    let parent = root.body.as_ref().and_then(Parent::of);
    // The intermediate results of a running job would be gone before they are downloaded.
    if parent.is_some_and(|parent| parent.is_unfinished(id, |job| jobs.get(job)?.job())) {
        for record in jobs.values_mut() {
            if let Some(open) = record.job().filter(|job| job.is_open()) {
                record.body = Some(Body::Job(Job::new(open.spec.clone())));
            }
        }
    }
    Ok(Json(SavedResource { root, jobs: jobs.into_values().collect() }))
}

pub(crate) async fn blob(
    cx: Context,
    user: Requester,
    Path((id, digest)): Path<(String, String)>,
    QueryParams(query): QueryParams<RecordQuery>,
) -> Result<Bytes, Problem> {
    let id = parse_digest(&id)?;
    let digest = parse_digest(&digest)?;
    let not_found = || {
        Problem::not_found(format!("the record {} has no blob {digest} on any reachable node", id.short()))
    };
    if !user.actor.is_admin {
        // Knowing a digest grants nothing. What is under a record's own prefix belongs to it.
        let (record, _) = fetch(&cx, &user, id, &query).await?;
        let is_in_prefix = query.chunk && record.names.metadata().prefixes().next().is_some();
        // Everyone sees a batch prediction, but its model may be private.
        let is_model = record
            .job()
            .is_some_and(|job| matches!(job.spec.work, Work::Predict { model, .. } if model == digest));
        if is_model || !(is_in_prefix || record.blobs().contains(&digest)) {
            return Err(not_found());
        }
    }
    let link = &cx.worker.link;
    match if query.chunk { link.chunk(id, digest).await } else { link.blob(digest).await } {
        Err(LinkError::NoBlob(_)) => Err(not_found()),
        bytes => Ok(bytes?),
    }
}

fn authorize_kind(user: &Requester, kind: RecordKind) -> Result<(), Problem> {
    let is_credential = matches!(kind, RecordKind::Token | RecordKind::Revocation);
    user.require(if is_credential { Scope::Admin } else { Scope::Read })
}

/// Returns a record and its jobs, if the user may read them.
async fn fetch(
    cx: &Context,
    user: &Requester,
    id: Digest,
    query: &RecordQuery,
) -> Result<(Record, BTreeMap<Digest, Record>), Problem> {
    let Response::Family { entries, .. } = db_request(cx, Request::Watch { id, seen: 0, wait_ms: 0 }).await?
    else {
        return Err(unexpected_response());
    };
    let mut records: BTreeMap<_, _> = entries.into_iter().map(|entry| (entry.id, entry.record)).collect();
    let record = records.remove(&id).ok_or_else(unexpected_response)?;
    record.body.iter().try_for_each(|body| authorize_kind(user, body.kind()))?;
    if !user.actor.is_admin && record.dataset().and_then(Stamp::of).is_some() {
        let is_own = match query.key.as_ref().filter(|key| user.actor.may_write(key)) {
            Some(key) => cx.worker.link.ledger_refers(key, id).await?,
            None => false,
        };
        if !is_own {
            return Err(Problem::not_found(format!("there is no record '{id}'")));
        }
    }
    Ok((record, records))
}

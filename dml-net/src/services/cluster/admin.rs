//! `/v1/ledger`: the ledger's state, its recovery, and the export and restoration of its entries.

use axum::{extract::Request, http::StatusCode};
use dml_core::{
    ErrorCode,
    ledger::{ContentRef, Key, ListFilter, Namespace, Operation},
};
use dml_net_protocol::{
    json::{Json, JsonBody},
    problem::Problem,
    view::{BackupItem, LedgerView, NameQuery, NamedVersion, NewRecovery, Page},
};
use serde::Deserialize;

use crate::{
    api::{
        extract::{Idempotent, QueryParams},
        responses::PageResponse,
    },
    services::{
        Context,
        content::ContentWriter,
        ledger::{UserLedger, parse_position},
        registry::versions::version_view,
    },
};

pub(crate) async fn status(cx: Context) -> Result<Json<LedgerView>, Problem> {
    cx.worker.link.ledger_status().await.map(Json)
}

pub(crate) async fn recover(
    cx: Context,
    JsonBody(recovery): JsonBody<NewRecovery>,
) -> Result<Json<LedgerView>, Problem> {
    cx.worker.link.recover_ledger(&recovery).await.map(Json)
}

/// Lists every version of the user's own names, or of all names for an administrator.
pub(crate) async fn export(
    ledger: UserLedger,
    QueryParams(query): QueryParams<NameQuery>,
) -> Result<PageResponse<BackupItem>, Problem> {
    let ledger = ledger.stale_if(query.stale);
    let after = query.cursor.as_deref().map(parse_position).transpose()?;
    let mut page = Page { items: Vec::new(), next_cursor: None };
    // Keys sort by namespace first, so one cursor serves all namespaces.
    for namespace in Namespace::VERSIONED
        .iter()
        .filter(|namespace| after.as_ref().is_none_or(|(key, _)| key.namespace() <= **namespace))
    {
        let mut filter = ListFilter::new(*namespace);
        filter.all_versions = true;
        filter.deletions = true;
        filter.history = true;
        filter.unshared = true;
        page = ledger.list(filter, &query).await?;
        if let Some(last) = page.items.last() {
            let is_final = page.next_cursor.is_none() && Some(namespace) == Namespace::VERSIONED.last();
            page.next_cursor = (!is_final).then(|| format!("{}@{}", last.key, last.version.number));
            break;
        }
    }
    page.items.retain(|item| ledger.may_write(&item.key));
    Ok(PageResponse::of_names(page, query))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ContentQuery {
    key: Key,
}

/// Stores the content of a version that is about to be restored.
pub(crate) async fn store(
    ledger: UserLedger,
    QueryParams(ContentQuery { key }): QueryParams<ContentQuery>,
    request: Request,
) -> Result<(StatusCode, Json<ContentRef>), Problem> {
    let writer = ContentWriter::open(&ledger, &key, None).await?;
    let (content, _) =
        writer.replicate(writer.receive(crate::api::upload::content_upload(request)).await?).await?;
    Ok((StatusCode::CREATED, Json(content)))
}

/// Restores a version whose content [`store`] has returned.
pub(crate) async fn restore(
    ledger: UserLedger,
    Idempotent(idempotency): Idempotent,
    JsonBody(item): JsonBody<BackupItem>,
) -> Result<Json<NamedVersion>, Problem> {
    if item.key.namespace() == Namespace::Model && version_view(&item, ledger.own()).is_err() {
        return Err(Problem::of(
            ErrorCode::BadField,
            "a version of a model needs content, and its lineage as details",
        ));
    }
    ledger
        .write(&idempotency, &item.key, Operation::Restore { version: item.version, header: item.header })
        .await
        .map(Json)
}

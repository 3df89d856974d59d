//! The operations on the ledger: its state, recovery and backups.

use axum::extract::Request;
use dml_core::ledger::{ContentRef, Key};
use dml_net_protocol::{
    json::Json,
    permission::Permission::{Admin, Read},
    problem::Problem,
    view::{BackupItem, LedgerView, NameQuery, NamedVersion, NewRecovery, Page},
};
use serde::Deserialize;

use crate::api::{
    call::Call,
    extract::{Idempotent, JsonObject, QueryParams, SavedJson},
    operations::{
        Operations,
        content::{FILE, binary, text},
    },
    responses::{Created, JsonResult, PageResponse},
    upload::content_upload,
};

pub(super) fn declare(api: &mut Operations) {
    api.get("/v1/ledger", Read, status, "Shows the state of the ledger")
        .description("The ledger orders the changes to files and registered models. This needs no majority.")
        .json::<LedgerView>("200", "The state, leader and replicas.");
    api.post("/v1/ledger/recover", Admin, recover, "Restarts the ledger on the active db nodes")
        .description(
            "Use this after a majority was lost for good, or to keep one of several ledgers. Requires an \
             administrator if the cluster uses authentication.",
        )
        .json_request::<NewRecovery>()
        .json::<LedgerView>("200", "The state after the recovery.");
    let summary = "Lists all versions of files and registered models for a backup";
    api.get("/v1/ledger/entries", Read, entries, summary)
        .description("An administrator gets the names of all owners, and other users only their own.")
        .query("prefix", text(), "The start of the names. `OWNER:PREFIX` selects one owner's names.")
        .stale_option()
        .paging()
        .json::<Page<BackupItem>>("200", "One page of results. It may be empty and still have a next one.");
    api.post("/v1/ledger/content", Admin, store_content, "Stores the content of a version to restore")
        .description("The body is streamed. Requires an administrator if the cluster uses authentication.")
        .required_query("key", "The entry's `key`, as `NAMESPACE:OWNER:NAME`.")
        .request_body([(FILE, binary())])
        .optional_body()
        .json::<ContentRef>("201", "The value for the entry's `version.content`.");
    let summary = "Restores a version with its number, author and time";
    api.post("/v1/ledger/entries", Admin, restore_entry, summary)
        .description(
            "Store its content with `/v1/ledger/content` first. Requires an administrator if the cluster \
             uses authentication.",
        )
        .idempotency_key()
        .json_request::<BackupItem>()
        .json::<NamedVersion>("200", "The version.");
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ContentQuery {
    key: Key,
}

async fn status(Call(services, user): Call) -> JsonResult<LedgerView> {
    services.cluster().ledger_status(&user).await.map(Json)
}

async fn recover(
    Call(services, user): Call,
    JsonObject(recovery): JsonObject<NewRecovery>,
) -> JsonResult<LedgerView> {
    services.cluster().recover_ledger(&user, recovery).await.map(Json)
}

async fn entries(
    Call(services, user): Call,
    QueryParams(query): QueryParams<NameQuery>,
) -> Result<PageResponse<BackupItem>, Problem> {
    Ok(PageResponse::of_names(services.backup().entries(&user, &query).await?, query))
}

async fn store_content(
    Call(services, user): Call,
    QueryParams(ContentQuery { key }): QueryParams<ContentQuery>,
    request: Request,
) -> Result<Created<ContentRef>, Problem> {
    services.backup().store_content(&user, key, content_upload(request)).await.map(Created)
}

async fn restore_entry(
    Call(services, user): Call,
    Idempotent(key): Idempotent,
    SavedJson(item): SavedJson<BackupItem>,
) -> JsonResult<NamedVersion> {
    services.backup().restore_entry(&user, &key, item).await.map(Json)
}

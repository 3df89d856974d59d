//! The operations behind snapshots.

use axum::{
    body::{Body, Bytes},
    extract::Path,
    http::{HeaderMap, StatusCode},
};
use dml_core::{Digest, ledger::SavedItem};
use dml_net_protocol::{
    backup::{
        BLOB, LEDGER, LIST, LedgerExport, ListedResource, MAX_ITEM_BYTES, RECORD, RECORDS, RecordQuery,
        RestoredRecord, SEGMENTS, SavedResource, SegmentQuery,
    },
    health::SNAPSHOT_COMPLETED,
    json::Json,
    permission::Permission::{Admin, Read},
    problem::Problem,
    view::Paging,
};
use dml_net_transport::identity::admin_proof::credential;
use serde_json::json;

use crate::api::{
    call::Call,
    extract::{Idempotent, QueryParams, SavedJson, StaleQuery},
    operations::{
        Operations,
        content::{FILE, binary, text},
    },
    responses::{JsonResult, PageResponse, no_content},
    upload::byte_stream,
};

const READS: &str = "For `dml snapshot`. The response has DML's stored formats. Tokens, revocations and \
                     the names of other owners require an administrator.";
const WRITES: &str = "For `dml restore`. Requires an administrator if the cluster uses authentication.";
const KEY: &str = "For the content of the ledger: the item that refers to it, as `NAMESPACE:OWNER:NAME`.";

pub(super) fn declare(api: &mut Operations) {
    let stored = || [("application/json", json!({ "type": "object" }))];
    let kinds = ["dataset", "training", "study", "prediction", "token", "revocation"];
    let kinds = json!({ "type": "string", "enum": kinds });
    api.path_parameter("kind", kinds, "The type of resource.");
    api.get(LIST, Read, list, "Lists resources with all their names").description(READS).paging().response(
        "200",
        "One page of results.",
        stored(),
    );
    api.get(SEGMENTS, Read, segments, "Lists the segments of the audit trail and other streams")
        .description(
            "For `dml snapshot`. Only an administrator gets the audit trail and the streams of other owners.",
        )
        .query(
            "min_age_ms",
            json!({ "type": "integer", "minimum": 0, "maximum": u32::MAX }),
            "Leave out the segments whose rows are all younger than this.",
        )
        .json::<Vec<Digest>>("200", "The IDs of their records.");
    api.path_parameter("record", text(), "The full ID.");
    api.get(RECORD, Read, records, "Exports the records of a resource")
        .description(READS)
        .query("key", text(), KEY)
        .response("200", "The root record and its jobs.", stored());
    api.path_parameter("digest", text(), "The blob's digest.");
    api.get(BLOB, Read, blob, "Exports a blob that a record refers to")
        .description(READS)
        .query("key", text(), KEY)
        .query(
            "chunk",
            json!({ "type": "boolean" }),
            "Set for rows or a part of a file, which may be in a bucket.",
        )
        .response("200", "The blob.", [(FILE, binary())]);
    api.post(RECORDS, Admin, restore_records, "Restores the records of a resource, with their blobs")
        .description(WRITES)
        .query("key", text(), KEY)
        .request_body([(FILE, binary())])
        .response("200", "The ID of the root record.", stored());
    api.get(LEDGER, Read, ledger, "Exports the ledger").description(READS).stale_option().response(
        "200",
        "The files, registered models, deployments, tasks, workflows and runs.",
        stored(),
    );
    api.post(LEDGER, Admin, restore_item, "Restores an item of the ledger")
        .body_limit(MAX_ITEM_BYTES)
        .description(WRITES)
        .idempotency_key()
        .request_body(stored())
        .no_content("The ledger has the item.");
    api.post(SNAPSHOT_COMPLETED, Admin, record_snapshot, "Records that a complete snapshot has just ended")
        .description("For `dml snapshot`. Requires an administrator if the cluster uses authentication.")
        .no_content("The time is recorded.");
}

async fn record_snapshot(Call(services, user): Call) -> Result<StatusCode, Problem> {
    services.cluster().record_snapshot(&user).await.map(no_content)
}

async fn ledger(
    Call(services, user): Call,
    QueryParams(query): QueryParams<StaleQuery>,
) -> JsonResult<LedgerExport> {
    services.backup().ledger(&user, query.stale).await.map(Json)
}

async fn list(
    Call(services, user): Call,
    Path(kind): Path<String>,
    QueryParams(query): QueryParams<Paging>,
) -> Result<PageResponse<ListedResource>, Problem> {
    Ok(PageResponse::new(services.backup().list(&user, &kind, &query).await?, query))
}

async fn segments(
    Call(services, user): Call,
    QueryParams(query): QueryParams<SegmentQuery>,
) -> JsonResult<Vec<Digest>> {
    services.backup().segments(&user, query).await.map(Json)
}

async fn records(
    Call(services, user): Call,
    Path(id): Path<String>,
    QueryParams(query): QueryParams<RecordQuery>,
) -> JsonResult<SavedResource> {
    services.backup().records(&user, &id, query).await.map(Json)
}

async fn blob(
    Call(services, user): Call,
    Path((id, digest)): Path<(String, String)>,
    QueryParams(query): QueryParams<RecordQuery>,
) -> Result<Bytes, Problem> {
    services.backup().blob(&user, &id, &digest, query).await
}

async fn restore_item(
    Call(services, user): Call,
    Idempotent(key): Idempotent,
    SavedJson(item): SavedJson<SavedItem>,
) -> Result<StatusCode, Problem> {
    services.backup().restore_item(&user, &key, item).await.map(no_content)
}

async fn restore_records(
    Call(services, user): Call,
    QueryParams(query): QueryParams<RecordQuery>,
    headers: HeaderMap,
    body: Body,
) -> JsonResult<RestoredRecord> {
    services.backup().restore_records(&user, query, credential(&headers), byte_stream(body)).await.map(Json)
}

//! The operations behind snapshots.

use dml_net_protocol::backup::{BLOB, LEDGER, LIST, RECORD, RECORDS};
use serde_json::json;

use crate::api::operations::{
    Operations,
    content::{FILE, binary, text},
};

const READS: &str = "For `dml snapshot`. The response has DML's stored formats. Tokens, revocations and the names of other \
                     owners require an administrator.";
const WRITES: &str = "For `dml restore`. Requires an administrator if the cluster uses authentication.";
const KEY: &str = "For the content of the ledger: the item that refers to it, as `NAMESPACE:OWNER:NAME`.";

pub(super) fn declare(api: &mut Operations) {
    let stored = || [("application/json", json!({ "type": "object" }))];
    let kinds = json!({ "type": "string", "enum": ["dataset", "training", "study", "prediction", "token", "revocation"] });
    api.operation("get", LIST, "Lists resources with all their names")
        .description(READS)
        .path("kind", kinds, "The type of resource.")
        .paging()
        .response("200", "One page of results.", stored());
    api.operation("get", RECORD, "Exports the records of a resource")
        .description(READS)
        .path("record", text(), "The full ID.")
        .query("key", text(), KEY)
        .response("200", "The root record and its jobs.", stored());
    api.operation("get", BLOB, "Exports a blob that a record refers to")
        .description(READS)
        .path("record", text(), "The full ID.")
        .path("digest", text(), "The blob's digest.")
        .query("key", text(), KEY)
        .query(
            "chunk",
            json!({ "type": "boolean" }),
            "Set for rows or a part of a file, which may be in a bucket.",
        )
        .response("200", "The blob.", [(FILE, binary())]);
    api.operation("post", RECORDS, "Restores the records of a resource, with their blobs")
        .description(WRITES)
        .query("key", text(), KEY)
        .request_body([(FILE, binary())])
        .response("200", "The ID of the root record.", stored());
    api.operation("get", LEDGER, "Exports the ledger").description(READS).stale_option().response(
        "200",
        "The files, registered models, deployments, tasks, workflows and runs.",
        stored(),
    );
    api.operation("post", LEDGER, "Restores an item of the ledger")
        .description(WRITES)
        .idempotency_key()
        .request_body(stored())
        .response("204", "The ledger has the item.", []);
}

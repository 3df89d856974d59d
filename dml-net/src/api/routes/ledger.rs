//! The operations on the ledger: its state, recovery and backups.

use dml_core::ledger::ContentRef;
use dml_net_protocol::view::{BackupItem, LedgerView, NamedVersion, NewRecovery, Page};

use crate::api::operations::{
    Operations,
    content::{FILE, binary, text},
};

pub(super) fn declare(api: &mut Operations) {
    let view = api.json_body::<LedgerView>();
    api.operation("get", "/v1/ledger", "Shows the state of the ledger")
        .description("The ledger orders the changes to files and registered models. This needs no majority.")
        .response("200", "The state, leader and replicas.", [view.clone()]);
    let recovery = api.json_body::<NewRecovery>();
    api.operation("post", "/v1/ledger/recover", "Restarts the ledger on the active db nodes")
        .description(
            "Use this after a majority was lost for good, or to keep one of several ledgers. Requires an \
             administrator if the cluster uses authentication.",
        )
        .request_body([recovery])
        .response("200", "The state after the recovery.", [view]);
    let page = api.json_body::<Page<BackupItem>>();
    api.operation(
        "get",
        "/v1/ledger/entries",
        "Lists all versions of files and registered models for a backup",
    )
    .description("An administrator gets the names of all owners, and other users only their own.")
    .query("prefix", text(), "The start of the names. `OWNER:PREFIX` selects one owner's names.")
    .stale_option()
    .paging()
    .response("200", "One page of results. It may be empty and still have a next one.", [page]);
    let content = api.json_body::<ContentRef>();
    api.operation("post", "/v1/ledger/content", "Stores the content of a version to restore")
        .description("The body is streamed. Requires an administrator if the cluster uses authentication.")
        .required_query("key", "The entry's `key`, as `NAMESPACE:OWNER:NAME`.")
        .request_body([(FILE, binary())])
        .optional_body()
        .response("201", "The value for the entry's `version.content`.", [content]);
    let item = api.json_body::<BackupItem>();
    let restored = api.json_body::<NamedVersion>();
    api.operation("post", "/v1/ledger/entries", "Restores a version with its number, author and time")
        .description(
            "Store its content with `/v1/ledger/content` first. Requires an administrator if the cluster uses \
             authentication.",
        )
        .idempotency_key()
        .request_body([item])
        .response("200", "The version.", [restored]);
}

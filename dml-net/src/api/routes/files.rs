//! The operations on versioned files.

use dml_net_protocol::view::{FileReplicas, FileView, NamedVersion, Page, StoredFile};
use serde_json::json;

use crate::api::operations::{
    Operations,
    content::{FILE, binary, expected_version, text, version_number},
};

const NAME: &str = "The file's name, which may contain slashes. `OWNER:NAME` selects another owner's file.";
const NAME_AND_VERSION: &str = "The file's name, which may contain slashes, as `[OWNER:]NAME[@VERSION]`.";
const VERSION: &str = "The version number; the newest by default.";

pub(super) fn declare(api: &mut Operations) {
    let page = api.json_body::<Page<FileView>>();
    api.operation("get", "/v1/files", "Lists files in name order, each with its newest version")
        .name_filter()
        .query("deleted", json!({ "type": "boolean" }), "Include deleted files.")
        .query(
            "node",
            text(),
            "A db node, to list every version that it stores. A page may then be empty and still have a next one.",
        )
        .stale_option()
        .paging()
        .response("200", "One page of results.", [page.clone()]);
    let stored = api.json_body::<StoredFile>();
    api.operation("put", "/v1/files/{name}", "Stores the next version of a file")
        .description(
            "The body is streamed and stored exactly as it is sent, whatever its media type. It may be up to 1 TiB. \
             Without a majority of the db nodes, this and every other change to a file fails with 503 `no-quorum`.",
        )
        .path("name", text(), NAME)
        .query(
            "expect",
            expected_version(),
            "Fail with 409 unless this is the newest version. 0 requires that the file does not exist.",
        )
        .idempotency_key()
        .request_body([(FILE, binary())])
        .optional_body()
        .response("201", "The new version.", [stored]);
    api.operation("get", "/v1/files/{name}", "Downloads a version of a file")
        .path("name", text(), NAME_AND_VERSION)
        .query("version", version_number(), VERSION)
        .stale_option()
        .supports_ranges()
        .response_header("DML-Version", "The version number.")
        .response_header("ETag", "The BLAKE3 digest of the content, in quotes.")
        .response("200", "The content.", [(FILE, binary())]);
    let deletion = api.json_body::<NamedVersion>();
    api.operation("delete", "/v1/files/{name}", "Deletes a file, and keeps its earlier versions")
        .path("name", text(), NAME)
        .query("expect", expected_version(), "Fail with 409 unless this is the newest version.")
        .idempotency_key()
        .response("200", "The new version, which marks the deletion.", [deletion]);
    api.operation("get", "/v1/file-versions/{name}", "Lists the versions of a file, newest first")
        .path("name", text(), NAME)
        .stale_option()
        .paging()
        .response("200", "One page of results.", [page]);
    api.operation("delete", "/v1/file-versions/{name}", "Permanently removes versions of a file")
        .path("name", text(), NAME)
        .query("version", version_number(), "The version to remove; all by default.")
        .idempotency_key()
        .response("204", "The versions were removed.", []);
    let replicas = api.json_body::<FileReplicas>();
    api.operation("get", "/v1/file-replicas/{name}", "Lists the db nodes that store a version of a file")
        .path("name", text(), NAME_AND_VERSION)
        .query("version", version_number(), VERSION)
        .stale_option()
        .response("200", "The replicas.", [replicas]);
    for (method, summary) in
        [("put", "Lets another owner read a file"), ("delete", "Revokes another owner's access to a file")]
    {
        api.operation(method, "/v1/file-readers/{name}", summary)
            .path("name", text(), NAME)
            .required_query("reader", "An owner, or `*` for all.")
            .idempotency_key()
            .response("204", "The change was made.", []);
    }
}

//! The operations on versioned files. A name may contain slashes, so it always comes last in a path.

use axum::{
    body::Body,
    extract::Request,
    http::{HeaderMap, HeaderName, Method, StatusCode, header},
    response::Response,
};
use dml_net_protocol::{
    json::Json,
    permission::Permission::{Read, Write},
    problem::Problem,
    routes::{VERSION_HEADER, escape},
    view::{FileQuery, FileReplicas, FileView, NameQuery, NamedVersion, StoredFile},
};
use dml_net_services::files::FileDownload;
use serde::Deserialize;
use serde_json::json;

use crate::api::{
    call::Call,
    extract::{Idempotent, PathParams, QueryParams},
    operations::{
        Operations,
        content::{FILE, binary, expected_version, text, version_number},
    },
    range::{Download, wait_for_first_bytes},
    responses::{Created, JsonResult, PageResponse, no_content},
    upload::content_upload,
};

const NAME: &str = "The file's name, which may contain slashes. `OWNER:NAME` selects another owner's file.";
const NAME_AND_VERSION: &str = "The file's name, which may contain slashes, as `[OWNER:]NAME[@VERSION]`.";
const VERSION: &str = "The version number; the newest by default.";

pub(super) fn declare(api: &mut Operations) {
    api.get("/v1/files", Read, list, "Lists files in name order, each with its newest version")
        .name_filter()
        .query("deleted", json!({ "type": "boolean" }), "Include deleted files.")
        .query(
            "node",
            text(),
            "A db node, to list every version that it stores. A page may then be empty and still have a \
             next one.",
        )
        .stale_option()
        .page::<FileView>();
    api.path_parameter("name", text(), NAME);
    api.put("/v1/files/{*name}", Write, put, "Stores the next version of a file")
        .description(
            "The body is streamed and stored exactly as it is sent, whatever its media type. It may be up \
             to 1 TiB. Without a majority of the db nodes, this and every other change to a file fails \
             with 503 `no-quorum`.",
        )
        .query(
            "expect",
            expected_version(),
            "Fail with 409 unless this is the newest version. 0 requires that the file does not exist.",
        )
        .idempotency_key()
        .request_body([(FILE, binary())])
        .optional_body()
        .json::<StoredFile>("201", "The new version.");
    api.path_parameter("name", text(), NAME_AND_VERSION);
    api.get("/v1/files/{*name}", Read, download, "Downloads a version of a file")
        .query("version", version_number(), VERSION)
        .stale_option()
        .supports_ranges()
        .response_header("DML-Version", "The version number.")
        .response_header("ETag", "The BLAKE3 digest of the content, in quotes.")
        .response("200", "The content.", [(FILE, binary())]);
    api.path_parameter("name", text(), NAME);
    api.delete("/v1/files/{*name}", Write, delete, "Deletes a file, and keeps its earlier versions")
        .query("expect", expected_version(), "Fail with 409 unless this is the newest version.")
        .idempotency_key()
        .json::<NamedVersion>("200", "The new version, which marks the deletion.");
    api.get("/v1/file-versions/{*name}", Read, versions, "Lists the versions of a file, newest first")
        .stale_option()
        .page::<FileView>();
    api.delete("/v1/file-versions/{*name}", Write, purge, "Permanently removes versions of a file")
        .query("version", version_number(), "The version to remove; all by default.")
        .idempotency_key()
        .no_content("The versions were removed.");
    api.path_parameter("name", text(), NAME_AND_VERSION);
    api.get("/v1/file-replicas/{*name}", Read, replicas, "Lists the db nodes that store a version of a file")
        .query("version", version_number(), VERSION)
        .stale_option()
        .json::<FileReplicas>("200", "The replicas.");
    api.path_parameter("name", text(), NAME);
    api.put("/v1/file-readers/{*name}", Write, share, "Lets another owner read a file")
        .required_query("reader", "An owner, or `*` for all.")
        .idempotency_key()
        .no_content("The change was made.");
    api.delete("/v1/file-readers/{*name}", Write, share, "Revokes another owner's access to a file")
        .required_query("reader", "An owner, or `*` for all.")
        .idempotency_key()
        .no_content("The change was made.");
}

/// The condition of a write.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Condition {
    expect: Option<u64>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ReaderQuery {
    reader: String,
}

async fn list(
    Call(services, user): Call,
    QueryParams(query): QueryParams<NameQuery>,
) -> Result<PageResponse<FileView>, Problem> {
    Ok(PageResponse::of_names(services.files().list(&user, &query).await?, query))
}

async fn put(
    Call(services, user): Call,
    PathParams(name): PathParams<String>,
    QueryParams(Condition { expect }): QueryParams<Condition>,
    Idempotent(key): Idempotent,
    request: Request,
) -> Result<Created<StoredFile>, Problem> {
    services.files().put(&user, &name, expect, &key, content_upload(request)).await.map(Created)
}

async fn delete(
    Call(services, user): Call,
    PathParams(name): PathParams<String>,
    QueryParams(Condition { expect }): QueryParams<Condition>,
    Idempotent(key): Idempotent,
) -> JsonResult<NamedVersion> {
    services.files().delete(&user, &name, expect, &key).await.map(Json)
}

async fn versions(
    Call(services, user): Call,
    PathParams(name): PathParams<String>,
    QueryParams(query): QueryParams<NameQuery>,
) -> Result<PageResponse<FileView>, Problem> {
    Ok(PageResponse::of_names(services.files().versions(&user, &name, &query).await?, query))
}

async fn purge(
    Call(services, user): Call,
    PathParams(name): PathParams<String>,
    QueryParams(query): QueryParams<FileQuery>,
    Idempotent(key): Idempotent,
) -> Result<StatusCode, Problem> {
    services.files().purge(&user, &name, query.version, &key).await.map(no_content)
}

async fn replicas(
    Call(services, user): Call,
    PathParams(name): PathParams<String>,
    QueryParams(query): QueryParams<FileQuery>,
) -> JsonResult<FileReplicas> {
    services.files().replicas(&user, &name, query).await.map(Json)
}

/// Grants read access for PUT, and revokes it for DELETE.
async fn share(
    Call(services, user): Call,
    method: Method,
    PathParams(name): PathParams<String>,
    QueryParams(ReaderQuery { reader }): QueryParams<ReaderQuery>,
    Idempotent(key): Idempotent,
) -> Result<(StatusCode, HeaderMap), Problem> {
    services.files().share(&user, &name, reader.clone(), method == Method::PUT, &key).await?;
    Ok(super::isolation::shared(&services, &user, method, &reader).await)
}

async fn download(
    Call(services, user): Call,
    PathParams(name): PathParams<String>,
    QueryParams(query): QueryParams<FileQuery>,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let FileDownload { name, version, reader } = services.files().download(&user, &name, query).await?;
    // A browser must never render a user's file as a page of this origin.
    let response_headers = [
        (header::CONTENT_TYPE, "application/octet-stream".into()),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff".into()),
        (header::CONTENT_DISPOSITION, format!("attachment; filename*=UTF-8''{}", escape(&name))),
        (HeaderName::from_static(VERSION_HEADER), version.to_string()),
    ];
    let download = Download::new(&reader.content.digest.to_string(), response_headers);
    let total = reader.content.bytes;
    let read = |range| Body::from_stream(reader.read(range));
    wait_for_first_bytes(download.stream(&headers, total, read)).await
}

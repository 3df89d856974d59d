//! `/v1/files` and `/v1/file-*`: versioned files. A name may contain slashes, so it always comes last in a path.

use axum::{
    extract::Request,
    http::{HeaderMap, HeaderName, Method, StatusCode, header},
    response::Response,
};
use dml_core::{
    Digest, ErrorCode, NodeId,
    ledger::{Annotations, Item, ListFilter, Namespace::File, Operation, Selector},
    node::{self, Route},
    routing::ReplicaState,
};
use dml_net_protocol::{
    json::Json,
    literal,
    problem::Problem,
    routes::{VERSION_HEADER, escape},
    view::{FileQuery, FileReplicas, FileView, HolderView, NameQuery, NamedVersion, Page, StoredFile},
};
use futures_util::{StreamExt, TryStreamExt, stream};
use serde::Deserialize;

use super::{
    Context,
    content::{ContentReader, ContentWriter},
    ledger::UserLedger,
    lookup::{FETCH_CONCURRENCY, db_request, unexpected_response},
};
use crate::api::{
    extract::{Idempotent, PathParams, QueryParams},
    range::{Download, wait_for_first_bytes},
    responses::PageResponse,
};

/// The condition of a write.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Condition {
    expect: Option<u64>,
}

pub(crate) async fn put(
    ledger: UserLedger,
    PathParams(name): PathParams<String>,
    QueryParams(Condition { expect }): QueryParams<Condition>,
    Idempotent(idempotency): Idempotent,
    request: Request,
) -> Result<(StatusCode, Json<StoredFile>), Problem> {
    let key = ledger.key(File, &name)?;
    // The repetition of a request that succeeded finds its own version, so only the ledger can check its condition.
    let writer = ContentWriter::open(&ledger, &key, expect.filter(|_| idempotency.name().is_none())).await?;
    let (content, replicas) =
        writer.replicate(writer.receive(crate::api::upload::content_upload(request)).await?).await?;
    let append =
        Operation::Append { content, details: String::new(), annotations: Annotations::default(), expect };
    let NamedVersion { name, version, .. } = ledger.write(&idempotency, &key, append).await?;
    Ok((
        StatusCode::CREATED,
        Json(literal!(StoredFile { name, version, bytes: content.bytes, digest: content.digest, replicas })),
    ))
}

/// Returns the version that a path and a query select.
async fn select(ledger: &UserLedger, name: &str, query: &FileQuery) -> Result<Item, Problem> {
    match query.version {
        Some(number) => ledger.get(ledger.key(File, name)?, Selector::Number(number)).await,
        None => ledger.resolve(File, name).await,
    }
}

pub(crate) async fn get(
    ledger: UserLedger,
    PathParams(name): PathParams<String>,
    QueryParams(query): QueryParams<FileQuery>,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let ledger = ledger.stale_if(query.stale);
    let item = select(&ledger, &name, &query).await?;
    let reader = ContentReader::open(&ledger.cx, &item).await?;
    let file_name = item.key.name().rsplit('/').next().unwrap_or_default();
    // A browser must never render a user's file as a page of this origin.
    let response_headers = [
        (header::CONTENT_TYPE, "application/octet-stream".into()),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff".into()),
        (header::CONTENT_DISPOSITION, format!("attachment; filename*=UTF-8''{}", escape(file_name))),
        (HeaderName::from_static(VERSION_HEADER), item.version.number.to_string()),
    ];
    let download = Download::new(&reader.content.digest.to_string(), response_headers);
    wait_for_first_bytes(
        download.stream(&headers, reader.content.bytes, |range| {
            axum::body::Body::from_stream(reader.read(range))
        }),
    )
    .await
}

pub(crate) async fn delete(
    ledger: UserLedger,
    PathParams(name): PathParams<String>,
    QueryParams(Condition { expect }): QueryParams<Condition>,
    Idempotent(idempotency): Idempotent,
) -> Result<Json<NamedVersion>, Problem> {
    ledger.write(&idempotency, &ledger.key(File, &name)?, Operation::Delete { expect }).await.map(Json)
}

pub(crate) async fn list(
    ledger: UserLedger,
    QueryParams(query): QueryParams<NameQuery>,
) -> Result<PageResponse<FileView>, Problem> {
    let ledger = ledger.stale_if(query.stale);
    let page = match &query.node {
        Some(node) => stored_on(&ledger, node, query.clone()).await?,
        None => ledger.list(ListFilter::new(File), &query).await?,
    };
    Ok(respond(&ledger, page, query))
}

/// Returns a page of the versions that a db node stores. It may be short or empty, and still have a next one.
async fn stored_on(ledger: &UserLedger, node: &str, query: NameQuery) -> Result<Page<Item>, Problem> {
    let node: NodeId = node
        .parse()
        .map_err(|error| Problem::of(ErrorCode::BadQuery, format!("{error}: `dml cluster` lists them")))?;
    let mut filter = ListFilter::new(File);
    filter.all_versions = true;
    let Page { items, next_cursor } = ledger.list(filter, &query).await?;
    let keep_if_held = |item: Item| async move {
        let Some(content) = item.version.content else { return Ok(None) };
        let holders = route(&ledger.cx, content.id).await?.map(|route| route.holders).unwrap_or_default();
        let is_held = holders.iter().any(|holder| holder.node == node && holder.held == ReplicaState::Alive);
        Ok::<_, Problem>(is_held.then_some(item))
    };
    let held: Vec<_> =
        stream::iter(items).map(keep_if_held).buffered(FETCH_CONCURRENCY).try_collect().await?;
    Ok(Page { items: held.into_iter().flatten().collect(), next_cursor })
}

/// Returns the holders of a content record, or `None` if no db node is known to have it.
async fn route(cx: &Context, id: Digest) -> Result<Option<Route>, Problem> {
    match db_request(cx, node::Request::Route { id }).await {
        Ok(node::Response::Route(route)) => Ok(Some(route)),
        Ok(_) => Err(unexpected_response()),
        Err(problem) if problem.status == 404 => Ok(None),
        Err(problem) => Err(problem),
    }
}

fn respond(ledger: &UserLedger, page: Page<Item>, query: NameQuery) -> PageResponse<FileView> {
    let items = page.items.into_iter().map(|item| FileView::new(item, ledger.own())).collect();
    PageResponse::of_names(Page { items, next_cursor: page.next_cursor }, query)
}

pub(crate) async fn versions(
    ledger: UserLedger,
    PathParams(name): PathParams<String>,
    QueryParams(query): QueryParams<NameQuery>,
) -> Result<PageResponse<FileView>, Problem> {
    let ledger = ledger.stale_if(query.stale);
    let page = ledger.versions(&ledger.key(File, &name)?, &query).await?;
    Ok(respond(&ledger, page, query))
}

pub(crate) async fn purge(
    ledger: UserLedger,
    PathParams(name): PathParams<String>,
    QueryParams(query): QueryParams<FileQuery>,
    Idempotent(idempotency): Idempotent,
) -> Result<StatusCode, Problem> {
    ledger
        .write(&idempotency, &ledger.key(File, &name)?, Operation::Purge { version: query.version })
        .await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(crate) async fn replicas(
    ledger: UserLedger,
    PathParams(name): PathParams<String>,
    QueryParams(query): QueryParams<FileQuery>,
) -> Result<Json<FileReplicas>, Problem> {
    let ledger = ledger.stale_if(query.stale);
    let item = select(&ledger, &name, &query).await?;
    let route = route(&ledger.cx, item.version.content.ok_or_else(unexpected_response)?.id).await?;
    let (factor, holders) =
        route.map_or((dml_core::ledger::REPLICAS, Vec::new()), |route| (route.factor, route.holders));
    let NamedVersion { name, version, .. } = ledger.named(&item.key, item.version.number);
    Ok(Json(literal!(FileReplicas {
        name,
        version,
        factor,
        holders: holders.into_iter().map(HolderView::new).collect(),
    })))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ReaderQuery {
    reader: String,
}

/// Grants read access for PUT, and revokes it for DELETE.
pub(crate) async fn share(
    ledger: UserLedger,
    method: Method,
    PathParams(name): PathParams<String>,
    QueryParams(ReaderQuery { reader }): QueryParams<ReaderQuery>,
    Idempotent(idempotency): Idempotent,
) -> Result<StatusCode, Problem> {
    let share = Operation::Share { reader, is_granted: method == Method::PUT };
    ledger.write(&idempotency, &ledger.key(File, &name)?, share).await?;
    Ok(StatusCode::NO_CONTENT)
}

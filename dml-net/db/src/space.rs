//! Measures the space in use. Each db node measures the resources that it schedules, and the node that a worker asks adds up
//! these parts and its replica of the ledger. Nothing is stored, so no counter can drift.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, MutexGuard},
};

use axum::{Router, extract::State};
use dml_core::{
    Digest, Note, Record, RecordKind,
    ledger::{DEFAULT_OWNER, Stamp},
    node::Node,
    retention::Marks,
    stream::Segment,
    swim::Health,
};
use dml_net_protocol::{
    handlers::post,
    json::Json,
    problem::Problem,
    space::{CLUSTER_SPACE, MEASURE_TIMEOUT, NODE_SPACE, STORAGE_QUOTA, add_item, add_part, keep_largest},
    view::{SpaceItem, SpaceQuery, SpaceView},
};
use dml_net_transport::rpc::{JSON, RpcRequest, call};
use dml_store::StoreError;
use futures_util::{StreamExt, TryStreamExt, future::join_all, stream};

use crate::{Db, dispatch::store_problem, membership::Neighbor, unwrap_join};

/// The number of resources that are measured at a time.
const CONCURRENCY: usize = 16;

/// The sizes of resources whose records do not state one. A measurement that times out continues from them.
#[derive(Default)]
pub(super) struct SizeCache(Mutex<BTreeMap<Digest, MeasuredSize>>);

struct MeasuredSize {
    owner: String,
    version: u64,
    bytes: u64,
}

impl SizeCache {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<Digest, MeasuredSize>> {
        self.0.lock().expect("lock poisoned")
    }
}

struct Resource {
    id: Digest,
    /// The version to measure, or `None` if `item` has its size.
    unmeasured: Option<u64>,
    /// The prefixes of its results in the bucket.
    prefixes: Vec<String>,
    marks: Marks,
    item: SpaceItem,
}

pub(super) fn router() -> Router<Db> {
    Router::new()
        .route(STORAGE_QUOTA, post(storage_quota))
        .route(CLUSTER_SPACE, post(cluster_space))
        .route(NODE_SPACE, post(node_space))
}

async fn storage_quota(
    State(db): State<Db>,
    Json((owner, command)): Json<(String, Option<Digest>)>,
) -> Json<Option<u64>> {
    Json(db.state.ledger.storage_quota(&owner, command).await)
}

pub(super) async fn cluster_space(
    State(db): State<Db>,
    Json(query): Json<SpaceQuery>,
) -> Result<Json<SpaceView>, Problem> {
    db.state.startup.wait().await;
    let neighbors = db.neighbors();
    let peers = neighbors.iter().filter(|peer| matches!(peer.health, Health::Active | Health::Suspected));
    let remote = join_all(peers.map(|peer| remote_part(&db, peer, &query)));
    let (local, parts, is_current) =
        tokio::join!(local_part(&db, &query), remote, db.state.ledger.catch_up());
    let mut view = local?;
    for part in parts {
        add_part(&mut view, part?);
    }
    db.state.ledger.add_space(&mut view, query.owner.as_deref()).await;
    keep_largest(&mut view, query.limit);
    if !is_current {
        let message =
            "a majority of the db nodes did not respond in time, so these figures may be incomplete";
        view.notes.push(Note::warning("usage-incomplete", message));
    }
    Ok(Json(view))
}

async fn node_space(State(db): State<Db>, Json(query): Json<SpaceQuery>) -> Result<Json<SpaceView>, Problem> {
    db.state.startup.wait().await;
    // A change of a quota ends with this request, after which every node must apply it.
    let (part, _) = tokio::join!(local_part(&db, &query), db.state.ledger.catch_up());
    part.map(Json)
}

async fn remote_part(db: &Db, node: &Neighbor, query: &SpaceQuery) -> Result<SpaceView, Problem> {
    let id = node.member.id;
    let silent = || Problem::unavailable(format!("{id} did not report its use of space in time: try again"));
    let peer = db.state.message_sender.as_ref().and_then(|sender| sender.peer(id)).ok_or_else(silent)?;
    let body = serde_json::to_vec(query).expect("a query has string keys");
    let request = RpcRequest::post(NODE_SPACE, JSON, body.into());
    let (_, bytes) = call(&peer, &request, MEASURE_TIMEOUT).await.map_err(|_| silent())?;
    serde_json::from_slice(&bytes).map_err(|_| serde_json::from_slice(&bytes).unwrap_or_else(|_| silent()))
}

async fn local_part(db: &Db, query: &SpaceQuery) -> Result<SpaceView, Problem> {
    let owner = query.owner.clone();
    let resources =
        db.state.inbox.inspect(move |node| list(node, owner.as_deref())).await.ok_or_else(stopped)?;
    let ids: BTreeSet<Digest> = resources.iter().map(|resource| resource.id).collect();
    db.state.sizes.lock().retain(|id, size| {
        ids.contains(id) || query.owner.as_ref().is_some_and(|owner| *owner != size.owner)
    });
    let mut measured =
        stream::iter(resources).map(|resource| with_size(db, resource)).buffer_unordered(CONCURRENCY).boxed();
    let mut view = SpaceView::default();
    while let Some(resource) = measured.try_next().await? {
        // A common resource must not reveal another owner's workflow.
        let source = resource
            .marks
            .source()
            .filter(|key| query.owner.as_deref().is_none_or(|owner| owner == key.owner()));
        add_item(&mut view, resource.item, source.map(|key| format!("{}:{}", key.owner(), key.name())));
    }
    keep_largest(&mut view, query.limit);
    Ok(view)
}

/// Lists this node's part of the resources of one owner, or of all.
fn list(node: &Node, owner: Option<&str>) -> Vec<Resource> {
    let is_selected = |other: &str| owner.is_none_or(|owner| owner == other);
    let is_wanted = |record: &Record| record.owner().is_none_or(is_selected);
    let mut resources = Vec::new();
    for (id, record, version) in node.primary_resources(&is_wanted) {
        let Some(item) = item(id, record).filter(|item| is_selected(&item.owner)) else { continue };
        let unmeasured = record.dataset().is_none().then_some(version);
        let prefixes = record.names.metadata().prefixes().map(String::from).collect();
        resources.push(Resource { id, unmeasured, prefixes, marks: Marks::of(&record.names), item });
    }
    resources
}

/// Describes a root record, unless it has no data, or is content for which the ledger accounts.
fn item(id: Digest, record: &Record) -> Option<SpaceItem> {
    let kind = record.body.as_ref()?.kind();
    let mut item = SpaceItem::default();
    if let Some(content) = record.dataset().filter(|dataset| Stamp::of(dataset).is_some()) {
        let segment = Segment::of(content)?;
        let (owner, name) = segment.stream.split_once(':')?;
        item.kind = "stream".into();
        item.owner = owner.into();
        item.name = name.into();
    } else {
        item.kind = kind.name().into();
        item.owner = record.owner().unwrap_or(DEFAULT_OWNER).into();
        item.name = record.names.latest().map_or_else(|| id.short(), String::from);
    }
    item.id = Some(id);
    item.bytes = record.dataset().map_or(0, |dataset| dataset.bytes());
    (!matches!(kind, RecordKind::Token | RecordKind::Revocation)).then_some(item)
}

async fn with_size(db: &Db, mut resource: Resource) -> Result<Resource, Problem> {
    let Some(version) = resource.unmeasured else { return Ok(resource) };
    let cached =
        db.state.sizes.lock().get(&resource.id).filter(|size| size.version == version).map(|size| size.bytes);
    let bytes = match cached {
        Some(bytes) => bytes,
        None => blob_bytes(db, resource.id).await? + db.bucket_bytes(&resource.prefixes).await?,
    };
    db.state
        .sizes
        .lock()
        .insert(resource.id, MeasuredSize { owner: resource.item.owner.clone(), version, bytes });
    resource.item.bytes = bytes;
    Ok(resource)
}

async fn blob_bytes(db: &Db, root: Digest) -> Result<u64, Problem> {
    let blobs = db.state.inbox.inspect(move |node| node.produced_blobs(&root)).await.ok_or_else(stopped)?;
    let store = db.store();
    let sum = move || -> Result<u64, StoreError> {
        blobs.into_iter().map(|blob| store.blob_size(blob).map(Option::unwrap_or_default)).sum()
    };
    unwrap_join(tokio::task::spawn_blocking(sum).await).await.map_err(store_problem)
}

fn stopped() -> Problem {
    Problem::unavailable("this db node has stopped")
}

//! The ledger's routes on a db node: those for workers, and the one for the other db nodes.

use std::sync::Arc;

use axum::{
    Extension, Router,
    body::Bytes,
    extract::{DefaultBodyLimit, State},
    response::{IntoResponse, Response},
};
use dml_core::{
    Digest, ErrorCode,
    ledger::{Command, Key, Outcome},
    serving::{Directive, Heartbeat, RouteTable},
    workflow::{Assignment, Claim},
};
use dml_net_protocol::{
    backup::{EXPORT, ExportRequest, LedgerExport, MAX_ITEM_BYTES, REFERS},
    handlers::{get, post},
    json::Json,
    ledger::{LedgerStage, PEER, READ, RECOVER, ReadRequest, ReadResponse, STAGE, STATUS, WRITE, slow_nodes},
    problem::Problem,
    routes::MAX_BLOB_BYTES,
    serving::{self, RoutesRequest, StatusRequest, StatusResponse},
    view::{LedgerView, NewRecovery},
    workflows::{self, WorkflowRequest, WorkflowResponse},
};
use dml_net_transport::identity::Caller;
use tokio::sync::watch;

use super::{
    backup::read_index,
    context::Context,
    message::{PeerRequest, ReplicaRequest},
    replica::{Replica, replica_failed},
    requests::read_replica,
};

/// The size of a message above which it is decoded on a blocking thread.
const LARGE_MESSAGE_BYTES: usize = 1 << 20;

/// The maximum size of a message, which fits the snapshot of a ledger with the largest quota.
const MAX_MESSAGE_BYTES: usize = 2 * MAX_BLOB_BYTES;

/// The maximum size of a heartbeat or a claim, which has a few kilobytes for each busy deployment or running step.
const MAX_HEARTBEAT_BYTES: usize = 32 << 20;

pub(super) fn router(context: Arc<Context>, leaving: watch::Receiver<bool>) -> Router {
    let for_claims = leaving.clone();
    let claim = move |context, caller, request| claim(context, caller, request, for_claims);
    let for_stages = leaving.clone();
    let stage = move |context, known| stage(context, known, for_stages);
    Router::new()
        .route(WRITE, post(write).layer(DefaultBodyLimit::max(2 * MAX_ITEM_BYTES)))
        .route(EXPORT, post(export))
        .route(REFERS, post(refers))
        .route(READ, post(read))
        .route(STATUS, get(async |State(context): State<Arc<Context>>| Json(context.view().await)))
        .route(STAGE, post(stage))
        .route(RECOVER, post(recover))
        .route(serving::HEARTBEAT, post(heartbeat).layer(DefaultBodyLimit::max(MAX_HEARTBEAT_BYTES)))
        .route(serving::ROUTES, post(move |context, request| routes(context, request, leaving)))
        .route(serving::STATUS, post(serving_status))
        .route(workflows::CLAIM, post(claim).layer(DefaultBodyLimit::max(MAX_HEARTBEAT_BYTES)))
        .route(workflows::QUERY, post(query_workflows))
        .route(PEER, post(receive).layer(DefaultBodyLimit::max(MAX_MESSAGE_BYTES)))
        .with_state(context)
}

async fn write(
    State(context): State<Arc<Context>>,
    Json(command): Json<Command>,
) -> Result<Json<Outcome>, Problem> {
    context.write(command).await.map(Json)
}

async fn read(
    State(context): State<Arc<Context>>,
    Json(request): Json<ReadRequest>,
) -> Result<Json<ReadResponse>, Problem> {
    context.read(request).await.map(Json)
}

async fn export(
    State(context): State<Arc<Context>>,
    Json(request): Json<ExportRequest>,
) -> Result<Json<LedgerExport>, Problem> {
    context.export(request).await.map(Json)
}

async fn refers(
    State(context): State<Arc<Context>>,
    Json((key, content)): Json<(Key, Digest)>,
) -> Result<Json<bool>, Problem> {
    context.refers(&key, content).await.map(Json)
}

async fn heartbeat(
    State(context): State<Arc<Context>>,
    caller: Option<Extension<Caller>>,
    Json(heartbeat): Json<Heartbeat>,
) -> Result<Json<Directive>, Problem> {
    if let Some(Extension(caller)) = caller {
        caller.check_worker_name(&heartbeat.worker)?;
    }
    context.heartbeat(heartbeat).await.map(Json)
}

async fn stage(
    State(context): State<Arc<Context>>,
    Json(known): Json<LedgerStage>,
    leaving: watch::Receiver<bool>,
) -> Result<Json<LedgerStage>, Problem> {
    long_poll(context.next_stage(known), leaving).await.map(Json)
}

async fn routes(
    State(context): State<Arc<Context>>,
    Json(request): Json<RoutesRequest>,
    leaving: watch::Receiver<bool>,
) -> Result<Json<Option<RouteTable>>, Problem> {
    long_poll(context.routes(request), leaving).await.map(Json)
}

async fn claim(
    State(context): State<Arc<Context>>,
    caller: Option<Extension<Caller>>,
    Json(claim): Json<Claim>,
    leaving: watch::Receiver<bool>,
) -> Result<Json<Assignment>, Problem> {
    if let Some(Extension(caller)) = caller {
        caller.check_worker_name(&claim.worker)?;
    }
    long_poll(context.claim(claim), leaving).await?.map(Json)
}

async fn query_workflows(
    State(context): State<Arc<Context>>,
    Json(request): Json<WorkflowRequest>,
) -> Result<Json<WorkflowResponse>, Problem> {
    context.query_workflows(request).await.map(Json)
}

/// Waits for a response, unless this node starts to leave the cluster.
async fn long_poll<T>(
    response: impl Future<Output = T>,
    mut leaving: watch::Receiver<bool>,
) -> Result<T, Problem> {
    tokio::select! {
        response = response => Ok(response),
        _ = leaving.wait_for(|is_leaving| *is_leaving) => Err(Problem::unavailable("this db node is shutting down")),
    }
}

async fn serving_status(
    State(context): State<Arc<Context>>,
    Json(request): Json<StatusRequest>,
) -> Result<Json<StatusResponse>, Problem> {
    context.serving_status(request).await.map(Json)
}

async fn recover(
    State(context): State<Arc<Context>>,
    Json(recovery): Json<NewRecovery>,
) -> Result<Json<LedgerView>, Problem> {
    let keep = recovery.keep.map(|id| id.parse()).transpose();
    let keep = keep.map_err(|error| Problem::of(ErrorCode::BadField, format!("keep is invalid: {error}")))?;
    // A recovery should not stop half way if the client disconnects.
    tokio::spawn(async move { context.recover(keep).await }).await.map_err(replica_failed)?.map(Json)
}

async fn receive(State(context): State<Arc<Context>>, body: Bytes) -> Result<Response, Problem> {
    let is_large = body.len() > LARGE_MESSAGE_BYTES;
    let decode = move || serde_json::from_slice(&body);
    let request =
        if is_large { tokio::task::spawn_blocking(decode).await.map_err(replica_failed)? } else { decode() };
    let request = request.map_err(|error| Problem::of(ErrorCode::BadJson, error.to_string()))?;
    Ok(match request {
        PeerRequest::Status => Json(context.status().await).into_response(),
        PeerRequest::Enlist => Json(context.local.enlist().await?).into_response(),
        PeerRequest::Pledge(pledge) => Json(context.local.pledge(pledge).await?).into_response(),
        PeerRequest::Adopt { snapshot, force } => {
            Json(context.local.adopt(*snapshot, force).await?).into_response()
        }
        PeerRequest::Impose { ledger, recover } => {
            Json(context.impose(ledger, recover).await?).into_response()
        }
        PeerRequest::Replica { ledger, replica, request } => {
            // This is what keeps a node that has lost its disk from voting as its former self.
            let own =
                context.local.replica().await.filter(|own| own.lineage.id == ledger && own.id == replica);
            let own =
                own.ok_or_else(|| Problem::unavailable("this db node is not that replica of that ledger"))?;
            serve_replica(&context, &own, request).await?
        }
    })
}

async fn serve_replica(
    context: &Context,
    replica: &Replica,
    request: ReplicaRequest,
) -> Result<Response, Problem> {
    Ok(match request {
        ReplicaRequest::Append { vote, previous, entries, committed } => {
            Json(replica.on_append(vote, previous, entries, committed).await?).into_response()
        }
        ReplicaRequest::Vote { vote, last } => Json(replica.on_vote(vote, last).await?).into_response(),
        ReplicaRequest::Snapshot { vote, snapshot } => {
            Json(replica.on_snapshot(vote, *snapshot).await?).into_response()
        }
        ReplicaRequest::Write(commands) => Json(context.proposed.submit(commands).await?).into_response(),
        // Confirming a read renews the leader's lease, which would keep the others from electing a new one.
        ReplicaRequest::Read(_)
        | ReplicaRequest::ReadIndex
        | ReplicaRequest::Status(_)
        | ReplicaRequest::Workflows(_)
            if replica.leader() == Some(replica.id) && context.yields_leadership(replica) =>
        {
            return Err(slow_nodes([context.peers.me.id]));
        }
        ReplicaRequest::ReadIndex => Json(read_index(replica).await?).into_response(),
        ReplicaRequest::Read(request) => Json(read_replica(replica, &request).await?).into_response(),
        ReplicaRequest::Heartbeat(heartbeat) => {
            Json(context.coordinate(replica, *heartbeat).await?).into_response()
        }
        ReplicaRequest::Status(query) => Json(context.leader_status(replica, &query).await?).into_response(),
        ReplicaRequest::Claim(claim) => Json(context.assign(replica, &claim).await?).into_response(),
        ReplicaRequest::Workflows(request) => {
            Json(context.read_workflows(replica, &request).await?).into_response()
        }
    })
}

//! Requests to the other db nodes, including openraft's network.

use std::{collections::BTreeSet, time::Duration};

use axum::{body::Bytes, http::StatusCode};
use dml_core::{Member, NodeId, ledger::LedgerId};
use dml_net_protocol::{ledger::PEER, problem::Problem};
use dml_net_transport::rpc::{JSON, RpcError, RpcRequest, call};
use openraft::{
    LogId, RaftNetwork, RaftNetworkFactory, Snapshot, Vote,
    error::{Fatal, RPCError, RaftError, ReplicationClosed, StreamingError, Unreachable},
    network::{Backoff, RPCOption},
    raft::{AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse},
};
use serde::de::DeserializeOwned;
use tokio::task::JoinHandle;

use super::{
    format::{Ballot, RaftTypes, ReplicaHost, ReplicaId},
    message::{AppendResult, PeerRequest, ReplicaRequest, VoteResult},
};
use crate::{membership::Membership, messaging::MessageSender};

/// The idle timeout of a request that carries a snapshot, which the receiver must decode and store.
pub(super) const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(30);

/// The idle timeout of Raft's other requests. A new TLS connection takes three round trips.
const RAFT_TIMEOUT: Duration = Duration::from_secs(1);

/// The delay before a leader tries an unreachable replica again.
const UNREACHABLE_BACKOFF: Duration = Duration::from_millis(100);

/// This node's view of the other db nodes, and its connections to them.
#[derive(Clone)]
pub(crate) struct Peers {
    pub(super) me: Member,
    /// `None` for a standalone node.
    network: Option<(Membership, MessageSender)>,
}

impl Peers {
    pub(crate) fn new(me: Member, network: Option<(Membership, MessageSender)>) -> Self {
        Self { me, network }
    }

    pub(super) fn is_standalone(&self) -> bool {
        self.network.is_none()
    }

    /// Returns this node and all active ones.
    pub(super) fn active(&self) -> BTreeSet<NodeId> {
        let others = self.network.iter().flat_map(|(_, sender)| sender.active());
        others.chain([self.me.id]).collect()
    }

    /// Returns this node and all that it has ever seen, in address order.
    pub(super) fn known(&self) -> Vec<Member> {
        let others = self.network.iter().flat_map(|(membership, _)| membership.nodes());
        let mut known: Vec<Member> = others.map(|node| node.member).chain([self.me]).collect();
        known.sort_by_key(Member::owner_rank);
        known
    }

    /// Returns `true` if a node has been removed from the cluster.
    pub(super) fn is_removed(&self, node: NodeId) -> bool {
        self.network.as_ref().is_some_and(|(membership, _)| membership.is_removed(node))
    }

    /// Sends a request to an active node, and decodes its response.
    pub(super) async fn ask<T: DeserializeOwned>(
        &self,
        node: NodeId,
        request: PeerRequest,
        idle_timeout: Duration,
    ) -> Result<T, Problem> {
        let unreachable =
            |why: &dyn std::fmt::Display| Problem::unavailable(format!("cannot reach {node}: {why}"));
        let connection =
            self.network.as_ref().and_then(|(membership, sender)| Some((membership, sender.peer(node)?)));
        let (membership, peer) = connection.ok_or_else(|| unreachable(&"it is not active"))?;
        let is_large = request.is_large();
        let encode =
            move || Bytes::from(serde_json::to_vec(&request).expect("messages have string and integer keys"));
        let body = match is_large {
            true => tokio::task::spawn_blocking(encode).await.map_err(|error| unreachable(&error))?,
            false => encode(),
        };
        let response = call(&peer, &RpcRequest::post(PEER, JSON, body), idle_timeout).await;
        if let Err(RpcError::Peer(_)) = response {
            // Writes wait for every active node, so have a crash confirmed now.
            membership.suspect(node);
        }
        let (status, bytes) = response.map_err(|error| unreachable(&error))?;
        match status {
            StatusCode::OK => serde_json::from_slice(&bytes).map_err(|error| unreachable(&error)),
            _ => Err(serde_json::from_slice(&bytes).unwrap_or_else(|_| unreachable(&status))),
        }
    }
}

/// A source of connections to the replicas of one ledger.
#[derive(Clone)]
pub(super) struct ReplicaNetwork {
    pub(super) peers: Peers,
    pub(super) ledger: LedgerId,
}

impl ReplicaNetwork {
    pub(super) fn connect(&self, replica: ReplicaId, host: NodeId) -> ReplicaConnection {
        ReplicaConnection { network: self.clone(), replica, host }
    }
}

impl RaftNetworkFactory<RaftTypes> for ReplicaNetwork {
    type Network = RaftConnection;

    async fn new_client(&mut self, replica: ReplicaId, host: &ReplicaHost) -> RaftConnection {
        RaftConnection { connection: self.connect(replica, host.0), append: None }
    }
}

/// The connection to one replica. It follows the replica's node to a new address.
#[derive(Clone)]
pub(super) struct ReplicaConnection {
    network: ReplicaNetwork,
    replica: ReplicaId,
    host: NodeId,
}

impl ReplicaConnection {
    pub(super) async fn ask<T: DeserializeOwned>(
        &self,
        request: ReplicaRequest,
        idle_timeout: Duration,
    ) -> Result<T, Problem> {
        let request = PeerRequest::Replica { ledger: self.network.ledger, replica: self.replica, request };
        self.network.peers.ask(self.host, request, idle_timeout).await
    }

    /// Sends a request that goes on if openraft gives up, which it does after one heartbeat interval. Dropping the request
    /// would close its connection, and on a slow link no new one would be ready in time either.
    fn ask_detached<T: DeserializeOwned + Send + 'static>(&self, request: ReplicaRequest) -> Detached<T> {
        let connection = self.clone();
        tokio::spawn(async move { connection.ask(request, RAFT_TIMEOUT).await })
    }
}

type Detached<T> = JoinHandle<Result<T, Problem>>;

async fn response_to<T>(request: &mut Detached<T>) -> Result<T, Unreachable> {
    request.await.map_err(|why| Unreachable::new(&why))?.map_err(|why| Unreachable::new(&why))
}

/// The connection that openraft uses.
pub(super) struct RaftConnection {
    connection: ReplicaConnection,
    /// The append that openraft has stopped waiting for. Its retry resumes the wait, or else entries that take longer than a
    /// heartbeat interval to arrive would never be acknowledged.
    append: Option<PendingAppend>,
}

struct PendingAppend {
    vote: Vote<ReplicaId>,
    previous: Option<LogId<ReplicaId>>,
    last: Option<LogId<ReplicaId>>,
    request: Detached<AppendResult>,
}

type RaftRpcError = RPCError<ReplicaId, ReplicaHost, RaftError<ReplicaId>>;

impl RaftNetwork<RaftTypes> for RaftConnection {
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<RaftTypes>,
        _: RPCOption,
    ) -> Result<AppendEntriesResponse<ReplicaId>, RaftRpcError> {
        let (vote, previous) = (rpc.vote, rpc.prev_log_id);
        let last = rpc.entries.last().map(|entry| entry.log_id);
        // A heartbeat confirms leadership as of now, so it never resumes an earlier one.
        self.append.take_if(|sent| {
            (sent.vote, sent.previous) != (vote, previous) || sent.last.is_none() || sent.last > last
        });
        let append = self.append.get_or_insert_with(|| {
            let request = self.connection.ask_detached(ReplicaRequest::Append {
                vote: vote.into(),
                previous: previous.map(Into::into),
                entries: rpc.entries.into_iter().map(Into::into).collect(),
                committed: rpc.leader_commit.map(Into::into),
            });
            PendingAppend { vote, previous, last, request }
        });
        let (result, sent) = (response_to(&mut append.request).await, append.last);
        self.append = None;
        Ok(match result? {
            AppendResult::Appended if sent == last => AppendEntriesResponse::Success,
            AppendResult::Appended => AppendEntriesResponse::PartialSuccess(sent),
            AppendResult::Partial(last) => AppendEntriesResponse::PartialSuccess(last.map(Into::into)),
            AppendResult::Conflict => AppendEntriesResponse::Conflict,
            AppendResult::HigherVote(vote) => AppendEntriesResponse::HigherVote(vote.into()),
        })
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<ReplicaId>,
        _: RPCOption,
    ) -> Result<VoteResponse<ReplicaId>, RaftRpcError> {
        let request = ReplicaRequest::Vote { vote: rpc.vote.into(), last: rpc.last_log_id.map(Into::into) };
        let result: VoteResult = response_to(&mut self.connection.ask_detached(request)).await?;
        Ok(VoteResponse {
            vote: result.vote.into(),
            vote_granted: result.is_granted,
            last_log_id: result.last.map(Into::into),
        })
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote<ReplicaId>,
        snapshot: Snapshot<RaftTypes>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<ReplicaId>, StreamingError<RaftTypes, Fatal<ReplicaId>>> {
        let request = ReplicaRequest::Snapshot { vote: vote.into(), snapshot: snapshot.snapshot };
        tokio::select! {
            closed = cancel => Err(closed.into()),
            vote = self.connection.ask::<Ballot>(request, SNAPSHOT_TIMEOUT) => {
                Ok(SnapshotResponse::new(vote.map_err(|why| Unreachable::new(&why))?.into()))
            }
        }
    }

    fn backoff(&self) -> Backoff {
        // Each attempt to send a snapshot copies the state, so a replica that stays away is tried less often.
        let first = std::iter::repeat_n(UNREACHABLE_BACKOFF, 50);
        Backoff::new(first.chain(std::iter::repeat(5 * UNREACHABLE_BACKOFF)))
    }
}

//! Requests to the other db nodes, including openraft's network.

use std::{collections::BTreeSet, net::SocketAddr, time::Duration};

use axum::{body::Bytes, http::StatusCode};
use dml_core::{Member, NodeId, ledger::LedgerId};
use openraft::{
    RaftNetwork, RaftNetworkFactory, Snapshot, Vote,
    error::{Fatal, RPCError, RaftError, ReplicationClosed, StreamingError, Unreachable},
    network::{Backoff, RPCOption},
    raft::{AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse},
};
use serde::de::DeserializeOwned;

use super::{
    format::{Ballot, RaftTypes, ReplicaHost, ReplicaId},
    message::{AppendResult, PeerRequest, ReplicaRequest, VoteResult},
};
use crate::{
    db::{membership::Membership, messaging::MessageSender},
    protocol::{
        ledger::{PEER, upgrade_incomplete},
        problem::Problem,
    },
    transport::rpc::{JSON, RpcError, RpcRequest, call},
};

/// The idle timeout of a request that carries a snapshot, which the receiver must decode and store.
pub(super) const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(30);

/// The delay before a leader tries an unreachable replica again.
const UNREACHABLE_BACKOFF: Duration = Duration::from_millis(100);

/// This node's view of the other db nodes, and its connections to them.
#[derive(Clone)]
pub(in crate::db) struct Peers {
    pub(super) me: Member,
    /// `None` for a standalone node.
    network: Option<(Membership, MessageSender)>,
}

impl Peers {
    pub(in crate::db) fn new(me: Member, network: Option<(Membership, MessageSender)>) -> Self {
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

    pub(super) fn address(&self, node: NodeId) -> Option<SocketAddr> {
        self.known().into_iter().find(|member| member.id == node).map(|member| member.address)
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
            StatusCode::NOT_FOUND => Err(upgrade_incomplete(node)),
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
    type Network = ReplicaConnection;

    async fn new_client(&mut self, replica: ReplicaId, host: &ReplicaHost) -> ReplicaConnection {
        self.connect(replica, host.0)
    }
}

/// The connection to one replica. It follows the replica's node to a new address.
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
}

type RaftRpcError = RPCError<ReplicaId, ReplicaHost, RaftError<ReplicaId>>;

impl RaftNetwork<RaftTypes> for ReplicaConnection {
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<RaftTypes>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<ReplicaId>, RaftRpcError> {
        let request = ReplicaRequest::Append {
            vote: rpc.vote.into(),
            previous: rpc.prev_log_id.map(Into::into),
            entries: rpc.entries.into_iter().map(Into::into).collect(),
            committed: rpc.leader_commit.map(Into::into),
        };
        Ok(match self.ask(request, option.hard_ttl()).await.map_err(|why| Unreachable::new(&why))? {
            AppendResult::Appended => AppendEntriesResponse::Success,
            AppendResult::Partial(last) => AppendEntriesResponse::PartialSuccess(last.map(Into::into)),
            AppendResult::Conflict => AppendEntriesResponse::Conflict,
            AppendResult::HigherVote(vote) => AppendEntriesResponse::HigherVote(vote.into()),
        })
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<ReplicaId>,
        option: RPCOption,
    ) -> Result<VoteResponse<ReplicaId>, RaftRpcError> {
        let request = ReplicaRequest::Vote { vote: rpc.vote.into(), last: rpc.last_log_id.map(Into::into) };
        let result: VoteResult =
            self.ask(request, option.hard_ttl()).await.map_err(|why| Unreachable::new(&why))?;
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
            vote = self.ask::<Ballot>(request, SNAPSHOT_TIMEOUT) => {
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

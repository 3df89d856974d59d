//! A running Raft replica (Ongaro, Ousterhout 2014, "In Search of an Understandable Consensus Algorithm").

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use dml_core::NodeId;
use dml_net_protocol::problem::Problem;
use openraft::{
    Config, Raft, SnapshotPolicy,
    raft::{AppendEntriesRequest, AppendEntriesResponse, VoteRequest},
};
use tokio::{
    sync::Semaphore,
    time::{Instant, timeout_at},
};

use super::{
    disk::{LedgerDisk, StoredReplica},
    format::{Ballot, LedgerSnapshot, Lineage, LogEntry, LogPosition, Members, RaftTypes, ReplicaId},
    message::{AppendResult, ReplicaStatus, VoteResult},
    peers::{Peers, ReplicaNetwork},
    read_index::ReadIndex,
    requests::no_leader,
    storage::{Log, LogContents, StateMachine},
};

/// The interval between heartbeats in milliseconds, which openraft also uses as the timeout of a replication message.
const HEARTBEAT_MS: u64 = 250;

/// The range of the election timeout in milliseconds. A follower first waits for the leader's lease, which lasts for
/// the upper bound, so it campaigns 1.4 to 2.2 s after the last heartbeat.
const ELECTION_MS: std::ops::Range<u64> = 500..900;

/// The number of entries that stay in memory after a snapshot, for followers that are slightly behind.
const ENTRIES_KEPT: u64 = 128;

/// The number of replication messages that may wait for openraft.
const MAX_PENDING_APPENDS: usize = 64;

/// The time after a start for which a replica may wait to learn how much of its stored log is committed.
const REPLAY_TIMEOUT: Duration = Duration::from_secs(5);

/// This node's replica of one ledger.
pub(super) struct Replica {
    pub(super) id: ReplicaId,
    pub(super) lineage: Lineage,
    pub(super) raft: Raft<RaftTypes>,
    pub(super) log: Log,
    pub(super) machine: StateMachine,
    pub(super) disk: LedgerDisk,
    pub(super) network: ReplicaNetwork,
    append_permits: Arc<Semaphore>,
    last_append: Mutex<Instant>,
    read_index: ReadIndex,
    /// The index of the last entry that was stored at the start, and the deadline for applying it.
    replay: (u64, Instant),
}

/// Converts an error of this node's replica or storage, after which another node may still serve the request.
pub(super) fn replica_failed(error: impl std::fmt::Display) -> Problem {
    Problem::unavailable(format!("the ledger's replica on this db node is not working: {error}"))
}

impl Replica {
    /// Starts the stored replica. Returns `None` if the node has not joined a ledger.
    pub(super) async fn start(
        stored: StoredReplica,
        disk: LedgerDisk,
        peers: Peers,
    ) -> Result<Option<Self>, Problem> {
        let StoredReplica { identity: Some(identity), snapshot: Some(snapshot), vote, applied, entries } =
            stored
        else {
            return Ok(None);
        };
        let id = identity.replica;
        let start = snapshot.position;
        let vote = vote.unwrap_or(Ballot { term: start.term, candidate: start.leader, is_elected: false });
        // openraft would let a restarted leader resume its term. It has forgotten how far the log is committed, so
        // it could serve a stale read. In a new term, it commits an entry first.
        let vote = Ballot { is_elected: vote.is_elected && vote.candidate != id, ..vote };
        let committed = applied.filter(|applied| entries.contains_key(&applied.index)).unwrap_or(start);
        let log = Log::new(disk.clone(), LogContents { vote, purged: start, committed, entries });
        let lineage = snapshot.lineage.clone();
        let machine = StateMachine::new(disk.clone(), snapshot);
        let network = ReplicaNetwork { peers, ledger: lineage.id };
        let config = Config {
            cluster_name: lineage.id.to_string(),
            heartbeat_interval: HEARTBEAT_MS,
            election_timeout_min: ELECTION_MS.start,
            election_timeout_max: ELECTION_MS.end,
            // Snapshots are triggered by the size of the log, which openraft does not know.
            snapshot_policy: SnapshotPolicy::Never,
            max_in_snapshot_log_to_keep: ENTRIES_KEPT,
            enable_elect: false,
            ..Config::default()
        };
        let raft = Raft::new(id, Arc::new(config), network.clone(), log.clone(), machine.clone());
        let raft = raft.await.map_err(replica_failed)?;
        // The metrics, from which the members are read, are published once the core is running.
        raft.with_raft_state(|_| ()).await.map_err(replica_failed)?;
        let append_permits = Arc::new(Semaphore::new(MAX_PENDING_APPENDS));
        let replay = (log.last_position().index, Instant::now() + REPLAY_TIMEOUT);
        let last_append = Mutex::new(Instant::now());
        let replica = Self {
            id,
            lineage,
            raft,
            log,
            machine,
            disk,
            network,
            append_permits,
            last_append,
            read_index: ReadIndex::default(),
            replay,
        };
        if replica.members().has_majority(|voter, _| voter == id) {
            replica.campaign().await;
        }
        Ok(Some(replica))
    }

    /// Confirms with a majority that this replica leads, and waits until its state has all acknowledged writes.
    pub(super) async fn confirm_leadership(&self) -> Result<(), Problem> {
        let raft = self.raft.clone();
        let round = Box::pin(async move { raft.ensure_linearizable().await.is_ok() });
        self.read_index.share(round).await.then_some(()).ok_or_else(no_leader)
    }

    /// Starts an election without waiting for a timeout.
    pub(super) async fn campaign(&self) {
        // This fails only if the replica has stopped.
        let _ = self.raft.trigger().elect().await;
    }

    /// Returns the latest members in the log, which may not be committed yet.
    pub(super) fn members(&self) -> Members {
        Members::from(self.raft.metrics().borrow().membership_config.membership())
    }

    pub(super) fn leader(&self) -> Option<ReplicaId> {
        self.raft.metrics().borrow().current_leader
    }

    /// Returns the leader, if this replica follows it and has missed two of its heartbeats.
    pub(super) fn silent_leader(&self) -> Option<ReplicaId> {
        let silence = self.last_append.lock().unwrap_or_else(PoisonError::into_inner).elapsed();
        self.leader().filter(|leader| *leader != self.id && silence > Duration::from_millis(3 * HEARTBEAT_MS))
    }

    /// Returns the index up to which each node has this leader's log.
    pub(super) fn matched_by_host(&self) -> BTreeMap<NodeId, u64> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow();
        let mut hosts = BTreeMap::new();
        for (id, matched) in metrics.replication.iter().flatten() {
            if let Some((host, matched)) = metrics.membership_config.membership().get_node(id).zip(*matched) {
                // A node that has lost its disk has two replicas for a while.
                hosts.insert(host.0, matched.index.max(hosts.get(&host.0).copied().unwrap_or(0)));
            }
        }
        hosts
    }

    /// Completes when `leader` is no longer the leader, as far as this replica knows.
    pub(super) async fn leader_changed(&self, leader: ReplicaId) {
        let _ = self.raft.server_metrics().wait_for(|metrics| metrics.current_leader != Some(leader)).await;
    }

    /// Returns `true` if an entry of the current term has been applied, and with it all that earlier leaders committed.
    pub(super) fn is_caught_up(&self) -> bool {
        let term = self.raft.metrics().borrow().current_term;
        self.machine.read().position.term == term
    }

    /// Completes when the state is at least as recent as it was before this node restarted. The applied position is
    /// stored lazily, so that needs a leader. Without one, it completes after [`REPLAY_TIMEOUT`].
    pub(super) async fn replayed(&self) {
        let (last, deadline) = self.replay;
        let mut applied = self.raft.data_metrics();
        let _ = timeout_at(deadline, applied.wait_for(|_| self.machine.read().position.index >= last)).await;
    }

    /// Returns `true` if a majority of the voters runs on these nodes.
    pub(super) fn has_majority_on(&self, nodes: &BTreeSet<NodeId>) -> bool {
        self.members().has_majority(|_, host| nodes.contains(&host))
    }

    pub(super) fn status(&self, quota: u64) -> ReplicaStatus {
        let term = self.raft.metrics().borrow().current_term;
        let last = self.log.last_position();
        let state = self.machine.read();
        ReplicaStatus {
            lineage: self.lineage.clone(),
            level: state.ledger.level(),
            term,
            leader: self.leader(),
            members: self.members(),
            last,
            applied: state.position.index,
            names: state.ledger.names(),
            bytes: state.ledger.bytes(),
            quota,
        }
    }

    pub(super) async fn on_append(
        &self,
        vote: Ballot,
        previous: Option<LogPosition>,
        entries: Vec<LogEntry>,
        committed: Option<LogPosition>,
    ) -> Result<AppendResult, Problem> {
        *self.last_append.lock().unwrap_or_else(PoisonError::into_inner) = Instant::now();
        let rpc = AppendEntriesRequest {
            vote: vote.into(),
            prev_log_id: previous.map(Into::into),
            entries: entries.into_iter().map(Into::into).collect(),
            leader_commit: committed.map(Into::into),
        };
        // While the disk is full or hung, openraft's unbounded queue would keep every retry of the leader. The task
        // holds the permit until the message has left that queue, even if the leader has given up on it.
        let permit = self.append_permits.clone().acquire_owned().await.map_err(replica_failed)?;
        let raft = self.raft.clone();
        let append = tokio::spawn(async move {
            let _permit = permit;
            raft.append_entries(rpc).await
        });
        Ok(match append.await.map_err(replica_failed)?.map_err(replica_failed)? {
            AppendEntriesResponse::Success => AppendResult::Appended,
            AppendEntriesResponse::PartialSuccess(last) => AppendResult::Partial(last.map(Into::into)),
            AppendEntriesResponse::Conflict => AppendResult::Conflict,
            AppendEntriesResponse::HigherVote(vote) => AppendResult::HigherVote(vote.into()),
        })
    }

    pub(super) async fn on_vote(
        &self,
        vote: Ballot,
        last: Option<LogPosition>,
    ) -> Result<VoteResult, Problem> {
        let response = self.raft.vote(VoteRequest::new(vote.into(), last.map(Into::into))).await;
        let response = response.map_err(replica_failed)?;
        Ok(VoteResult {
            vote: response.vote.into(),
            is_granted: response.vote_granted,
            last: response.last_log_id.map(Into::into),
        })
    }

    pub(super) async fn on_snapshot(
        &self,
        vote: Ballot,
        snapshot: LedgerSnapshot,
    ) -> Result<Ballot, Problem> {
        let response = self.raft.install_full_snapshot(vote.into(), snapshot.into()).await;
        Ok(response.map_err(replica_failed)?.vote.into())
    }
}

//! Reads and writes. Any node accepts them and forwards them to the leader.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use dml_core::{
    ErrorCode,
    ledger::{Batch, Command, FORMAT, Ledger, LedgerId, Outcome, Query, REPLICAS},
};
use dml_net_protocol::{
    clock::cluster_time,
    ledger::{Consistency, REQUEST_TIMEOUT, ReadRequest, ReadResponse, no_quorum, slow_nodes},
    problem::Problem,
};
use serde::de::DeserializeOwned;
use tokio::time::{Instant, timeout, timeout_at};

use super::{
    batcher::BatchResult,
    context::Context,
    format::ReplicaId,
    message::{PeerRequest, ReplicaRequest},
    replica::Replica,
};

/// The delay between attempts at a request, and between checks of the active nodes.
const RETRY_DELAY: Duration = Duration::from_millis(25);

/// The time for which a [`Consistency::Available`] read tries to be linearizable.
pub(super) const AVAILABLE_READ_TIMEOUT: Duration = Duration::from_millis(500);

/// The time for which a committed write waits for further replicas. The error that names them must arrive within
/// [`REQUEST_TIMEOUT`].
const REPLICA_TIMEOUT: Duration = Duration::from_secs(2);

fn timed_out() -> Problem {
    no_quorum("they did not confirm the request in time, and a write may still take effect")
}

pub(super) fn no_leader() -> Problem {
    no_quorum("they have not elected a leader yet")
}

impl Context {
    /// Applies a command exactly once, and returns its outcome when it is durable.
    pub(super) async fn write(&self, command: Command) -> Result<Outcome, Problem> {
        let attempt = || async {
            // Only a command that adds a version can succeed on an empty ledger, so no other creates one.
            let Some(replica) = self.find_or_create(command.operation.is_addition()).await? else {
                return Ok(empty_ledger().apply(&Batch::new(0, u64::MAX, vec![command.clone()])));
            };
            let batcher =
                if self.leader_of(&replica)? == replica.id { &self.proposed } else { &self.forwarded };
            batcher.submit(vec![command.clone()]).await
        };
        let outcomes = self.retry(REQUEST_TIMEOUT, attempt).await?;
        outcomes.first().copied().ok_or_else(|| Problem::internal("the leader returned no outcome"))
    }

    pub(super) async fn read(&self, request: ReadRequest) -> Result<ReadResponse, Problem> {
        let attempt = || async {
            let Some(replica) =
                self.find_or_create(matches!(request.query, Query::CheckAppend { .. })).await?
            else {
                return Ok(read_empty(&request));
            };
            match self.leader_of(&replica)? {
                leader if leader == replica.id => read_replica(&replica, &request).await,
                leader => ask_leader(&replica, leader, ReplicaRequest::Read(Box::new(request.clone()))).await,
            }
        };
        match request.consistency {
            Consistency::Linearizable => return self.retry(REQUEST_TIMEOUT, attempt).await,
            Consistency::Available if self.local.replica().await.is_some() => {
                if let Ok(response) = self.retry(AVAILABLE_READ_TIMEOUT, attempt).await {
                    return Ok(response);
                }
            }
            Consistency::Available | Consistency::Stale => {}
        }
        self.read_stale(ReadRequest { consistency: Consistency::Stale, ..request }).await
    }

    /// Reads this node's replica. A node that has none yet asks another, or else every name would seem to be missing.
    async fn read_stale(&self, request: ReadRequest) -> Result<ReadResponse, Problem> {
        if let Some(replica) = self.local.replica().await {
            return read_replica(&replica, &request).await;
        }
        let survey = self.survey().await;
        let replicas = survey
            .statuses()
            .filter_map(|(node, status)| Some((node, status.identity.replica, status.replica.as_ref()?)));
        let Some((node, replica, status)) = replicas.max_by_key(|(.., status)| status.applied) else {
            return Ok(read_empty(&request));
        };
        let request = ReplicaRequest::Read(Box::new(request));
        self.peers
            .ask(node, PeerRequest::Replica { ledger: status.lineage.id, replica, request }, REQUEST_TIMEOUT)
            .await
    }

    /// Repeats an attempt while it fails with 503, for up to `limit`. A node that has been in a minority for that long
    /// fails at once.
    pub(super) async fn retry<T, F: Future<Output = Result<T, Problem>>>(
        &self,
        limit: Duration,
        attempt: impl Fn() -> F,
    ) -> Result<T, Problem> {
        let deadline = Instant::now() + limit;
        loop {
            let problem = match timeout_at(deadline, attempt()).await.map_err(|_| timed_out())? {
                Err(problem) if problem.status == 503 => problem,
                result => return result,
            };
            let is_hopeless = self.findings().minority_since.is_some_and(|since| since.elapsed() > limit);
            if is_hopeless || problem.is(ErrorCode::SlowNode) || Instant::now() + 4 * RETRY_DELAY > deadline {
                return Err(problem);
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Returns the leader, unless it is pointless to ask it.
    pub(super) fn leader_of(&self, replica: &Replica) -> Result<ReplicaId, Problem> {
        let active = self.peers.active();
        let members = replica.members();
        if !members.has_majority(|_, host| active.contains(&host)) {
            let voters: Vec<_> =
                members.hosts.iter().filter(|(replica, _)| members.is_voter(**replica)).collect();
            let present = voters.iter().filter(|(_, host)| active.contains(host)).count();
            return Err(no_quorum(format_args!("only {present} of {} voters are active", voters.len())));
        }
        match replica.leader() {
            Some(leader) if leader == replica.id && self.yields_leadership(replica) => {
                Err(slow_nodes([self.peers.me.id]))
            }
            leader => leader.ok_or_else(no_leader),
        }
    }

    /// Returns `true` if this node's disk is slow, and the others can elect a leader without it.
    pub(super) fn yields_leadership(&self, replica: &Replica) -> bool {
        let is_slow = self.findings().is_slow;
        is_slow && replica.has_majority_on(&(&self.peers.active() - &BTreeSet::from([self.peers.me.id])))
    }

    pub(super) async fn running_replica(&self) -> Result<Arc<Replica>, Problem> {
        self.local.replica().await.ok_or_else(no_leader)
    }

    /// Sends a batch of commands to the leader.
    pub(super) async fn forward(&self, commands: Vec<Command>) -> BatchResult {
        let replica = self.running_replica().await?;
        match self.leader_of(&replica)? {
            leader if leader == replica.id => self.proposed.submit(commands).await,
            leader => ask_leader(&replica, leader, ReplicaRequest::Write(commands)).await,
        }
    }

    /// Returns a batch that this node can propose as the leader.
    pub(super) fn batch(&self, commands: Vec<Command>) -> Batch {
        let mut batch = Batch::new(cluster_time().as_millis() as u64, self.options.quota, commands);
        batch.barrier = Some(FORMAT);
        batch
    }

    /// Commits a batch of commands as the leader.
    pub(super) async fn commit(&self, commands: Vec<Command>) -> BatchResult {
        let replica = self.running_replica().await?;
        if let Some((node, other)) = self.findings().conflict {
            return Err(conflict(replica.lineage.id, format_args!("{node} has the ledger {other}")));
        }
        // A leader in a minority would keep the entry in its log, and might commit it long after the client gave up.
        self.leader_of(&replica)?;
        let batch = self.batch(commands);
        let commit = async {
            let committed = replica.raft.client_write(batch).await.map_err(|_| no_leader())?;
            self.wait_for_replicas(&replica, committed.log_id.index).await?;
            Ok(committed.data)
        };
        tokio::select! {
            biased;
            () = replica.leader_changed(replica.id) => Err(timed_out()),
            outcomes = timeout(REQUEST_TIMEOUT, commit) => outcomes.map_err(|_| timed_out())?,
        }
    }

    /// Waits until the entry at `index` is durable on [`REPLICAS`] nodes, or on all active ones that are not excused. A majority
    /// alone would not survive the loss of three disks out of five.
    async fn wait_for_replicas(&self, replica: &Replica, index: u64) -> Result<(), Problem> {
        let deadline = Instant::now() + REPLICA_TIMEOUT;
        let mut metrics = replica.raft.metrics();
        loop {
            metrics.mark_unchanged();
            let matched = replica.matched_by_host();
            let active = self.peers.active();
            let awaited = self.findings().awaited(active, &matched, index);
            let behind: Vec<_> = awaited.iter().filter(|node| matched.get(node) < Some(&index)).collect();
            if awaited.len() - behind.len() >= awaited.len().min(REPLICAS as usize) {
                return Ok(());
            }
            if Instant::now() >= deadline {
                behind.iter().for_each(|node| self.findings().record_miss(**node));
                return Err(slow_nodes(behind));
            }
            // The set of active nodes changes without notice, hence the timeout.
            if let Ok(Err(_)) = timeout(RETRY_DELAY, metrics.changed()).await {
                // The replica has stopped, and the caller's timeout ends the wait.
                std::future::pending::<()>().await;
            }
        }
    }
}

/// Returns the state of a cluster that has no ledger.
fn empty_ledger() -> Ledger {
    Ledger::new(LedgerId::new(0))
}

fn read_empty(request: &ReadRequest) -> ReadResponse {
    ReadResponse { listing: empty_ledger().read(&request.actor, &request.query), min_replicas: 1 }
}

/// Returns the error for a cluster with two ledgers.
pub(super) fn conflict(own: LedgerId, other: impl std::fmt::Display) -> Problem {
    let detail = format!(
        "this db node has the ledger {own}, but {other}, and two ledgers cannot be merged: compare them with `dml \
         cluster`, then discard one with `dml cluster recover --keep LEDGER`"
    );
    Problem::of(ErrorCode::LedgerConflict, detail)
}

/// Reads a replica's state. Unless the read may be stale, a majority first confirms that this replica is still the
/// leader (Raft's ReadIndex).
pub(super) async fn read_replica(replica: &Replica, request: &ReadRequest) -> Result<ReadResponse, Problem> {
    if request.consistency != Consistency::Stale {
        replica.confirm_leadership().await?;
    }
    let voters = replica.members().voters.iter().map(|voters| voters.len()).min().unwrap_or(0);
    let listing = replica.machine.read().ledger.read(&request.actor, &request.query);
    Ok(ReadResponse { listing, min_replicas: REPLICAS.min(voters as u32 / 2 + 1) })
}

/// Sends a request to the leader, and gives up as soon as another is elected.
pub(super) async fn ask_leader<T: DeserializeOwned>(
    replica: &Replica,
    leader: ReplicaId,
    request: ReplicaRequest,
) -> Result<T, Problem> {
    let host = replica.members().hosts.get(&leader).copied().ok_or_else(no_leader)?;
    let connection = replica.network.connect(leader, host);
    tokio::select! {
        response = connection.ask(request, REQUEST_TIMEOUT) => {
            let is_vague = |problem: &Problem| problem.status == 503 && !problem.is(ErrorCode::SlowNode);
            response.map_err(|problem| if is_vague(&problem) { timed_out() } else { problem })
        }
        () = replica.leader_changed(leader) => Err(timed_out()),
    }
}

//! The ledger's log, votes and snapshots as they are stored and sent, and their conversion to openraft's types.
//!
//! These types are DML's own, so that upgrading openraft cannot change a format.

use std::collections::{BTreeMap, BTreeSet};

use dml_core::{
    NodeId,
    ledger::{Batch, Ledger, LedgerId, MAX_VOTERS, Outcome},
};
use openraft::{
    CommittedLeaderId, Entry, EntryPayload, LogId, Membership, Snapshot, SnapshotMeta, StoredMembership,
    TokioRuntime, Vote,
};
use serde::{Deserialize, Serialize};

openraft::declare_raft_types!(
    /// The types with which openraft is instantiated.
    pub(super) RaftTypes:
        D = Batch,
        R = Vec<Outcome>,
        NodeId = ReplicaId,
        Node = ReplicaHost,
        Entry = Entry<RaftTypes>,
        SnapshotData = LedgerSnapshot,
        AsyncRuntime = TokioRuntime,
);

/// A replica's identity in Raft. It is random and stored with the votes, so a node that has lost its disk cannot vote
/// as its former self, even if its certificate gives it the same [`NodeId`].
pub(super) type ReplicaId = u64;

/// The db node on which a replica runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ReplicaHost(pub(super) NodeId);

impl Default for ReplicaHost {
    fn default() -> Self {
        Self(NodeId::new(0))
    }
}

/// The ID of a log entry. A greater position belongs to a more recent log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct LogPosition {
    pub(super) term: u64,
    pub(super) leader: ReplicaId,
    pub(super) index: u64,
}

impl From<LogId<ReplicaId>> for LogPosition {
    fn from(id: LogId<ReplicaId>) -> Self {
        Self { term: id.leader_id.term, leader: id.leader_id.node_id, index: id.index }
    }
}

impl From<LogPosition> for LogId<ReplicaId> {
    fn from(position: LogPosition) -> Self {
        Self::new(CommittedLeaderId::new(position.term, position.leader), position.index)
    }
}

/// A replica's vote.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Ballot {
    pub(super) term: u64,
    pub(super) candidate: ReplicaId,
    /// Set if the candidate is known to have won.
    pub(super) is_elected: bool,
}

impl From<Vote<ReplicaId>> for Ballot {
    fn from(vote: Vote<ReplicaId>) -> Self {
        Self { term: vote.leader_id.term, candidate: vote.leader_id.node_id, is_elected: vote.committed }
    }
}

impl From<Ballot> for Vote<ReplicaId> {
    fn from(ballot: Ballot) -> Self {
        Self { committed: ballot.is_elected, ..Self::new(ballot.term, ballot.candidate) }
    }
}

/// The replicas of a ledger.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Members {
    /// The voters. During a change (joint consensus), the old set precedes the new one.
    pub(super) voters: Vec<BTreeSet<ReplicaId>>,
    /// All voters and learners.
    pub(super) hosts: BTreeMap<ReplicaId, NodeId>,
}

impl Members {
    /// Makes the first [`MAX_VOTERS`] replicas voters, and the others learners.
    pub(super) fn new(replicas: &[(ReplicaId, NodeId)]) -> Self {
        let voters = replicas.iter().map(|(replica, _)| *replica).take(MAX_VOTERS).collect();
        Self { voters: vec![voters], hosts: replicas.iter().copied().collect() }
    }

    pub(super) fn is_voter(&self, replica: ReplicaId) -> bool {
        self.voters.iter().any(|voters| voters.contains(&replica))
    }

    /// Returns `true` if the replicas that `is_present` selects are a majority of each set of voters.
    pub(super) fn has_majority(&self, is_present: impl Fn(ReplicaId, NodeId) -> bool) -> bool {
        let is_present =
            |replica: &&ReplicaId| self.hosts.get(replica).is_some_and(|host| is_present(**replica, *host));
        self.voters.iter().all(|voters| 2 * voters.iter().filter(is_present).count() > voters.len())
    }
}

impl From<&Membership<ReplicaId, ReplicaHost>> for Members {
    fn from(membership: &Membership<ReplicaId, ReplicaHost>) -> Self {
        let hosts = membership.nodes().map(|(replica, host)| (*replica, host.0)).collect();
        Self { voters: membership.get_joint_config().clone(), hosts }
    }
}

impl From<Members> for Membership<ReplicaId, ReplicaHost> {
    fn from(members: Members) -> Self {
        let hosts: BTreeMap<_, _> =
            members.hosts.into_iter().map(|(replica, host)| (replica, ReplicaHost(host))).collect();
        Self::new(members.voters, hosts)
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct LogEntry {
    pub(super) position: LogPosition,
    pub(super) payload: Payload,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Payload {
    /// The entry with which a leader starts its term.
    Blank,
    Batch(Batch),
    Members(Members),
}

impl LogEntry {
    /// Returns the estimated size in bytes.
    pub(super) fn bytes(&self) -> u64 {
        const OVERHEAD: u64 = 128;
        let Payload::Batch(batch) = &self.payload else { return OVERHEAD };
        OVERHEAD + batch.commands.iter().map(|command| command.bytes()).sum::<u64>()
    }
}

impl From<Entry<RaftTypes>> for LogEntry {
    fn from(entry: Entry<RaftTypes>) -> Self {
        let payload = match entry.payload {
            EntryPayload::Blank => Payload::Blank,
            EntryPayload::Normal(batch) => Payload::Batch(batch),
            EntryPayload::Membership(membership) => Payload::Members(Members::from(&membership)),
        };
        Self { position: entry.log_id.into(), payload }
    }
}

impl From<LogEntry> for Entry<RaftTypes> {
    fn from(entry: LogEntry) -> Self {
        let payload = match entry.payload {
            Payload::Blank => EntryPayload::Blank,
            Payload::Batch(batch) => EntryPayload::Normal(batch),
            Payload::Members(members) => EntryPayload::Membership(members.into()),
        };
        Self { log_id: entry.position.into(), payload }
    }
}

/// A ledger's ID and its descent. Each recovery creates a ledger with a new ID.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Lineage {
    pub(super) id: LedgerId,
    /// The ledgers that this one was recovered from, each with the end of the log that it took over.
    pub(super) predecessors: Vec<(LedgerId, LogPosition)>,
}

impl Lineage {
    /// Returns `true` if this ledger has every committed entry of a log of the ledger `other` that ends at `last`.
    pub(super) fn supersedes(&self, other: LedgerId, last: LogPosition) -> bool {
        self.predecessors.iter().any(|(id, recovered)| *id == other && last <= *recovered)
    }
}

/// The state after the log entry at `position`. Every replica starts from one, so no log is ever empty.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct LedgerSnapshot {
    pub(super) lineage: Lineage,
    pub(super) position: LogPosition,
    pub(super) members: Members,
    /// The position of the entry that set `members`.
    pub(super) members_position: LogPosition,
    pub(super) ledger: Ledger,
}

impl LedgerSnapshot {
    /// Returns the first state of a new ledger.
    pub(super) fn initial(pledge: Pledge) -> Self {
        let position = LogPosition { term: 1, leader: 0, index: 0 };
        let lineage = Lineage { id: pledge.ledger, predecessors: Vec::new() };
        Self {
            lineage,
            position,
            members: pledge.members,
            members_position: position,
            ledger: Ledger::new(pledge.ledger),
        }
    }

    /// Turns this state into the first state of a recovered ledger.
    pub(super) fn into_successor(mut self, id: LedgerId, members: Members) -> Self {
        self.lineage.predecessors.push((self.lineage.id, self.position));
        self.lineage.id = id;
        let position =
            LogPosition { term: self.position.term + 1, leader: 0, index: self.position.index + 1 };
        Self { position, members, members_position: position, ..self }
    }

    pub(super) fn apply(&mut self, entry: &LogEntry) -> Vec<Outcome> {
        self.position = entry.position;
        match &entry.payload {
            Payload::Blank => Vec::new(),
            Payload::Batch(batch) => self.ledger.apply(batch),
            Payload::Members(members) => {
                self.members = members.clone();
                self.members_position = entry.position;
                Vec::new()
            }
        }
    }

    pub(super) fn stored_membership(&self) -> StoredMembership<ReplicaId, ReplicaHost> {
        StoredMembership::new(Some(self.members_position.into()), self.members.clone().into())
    }
}

impl From<LedgerSnapshot> for Snapshot<RaftTypes> {
    fn from(snapshot: LedgerSnapshot) -> Self {
        let meta = SnapshotMeta {
            last_log_id: Some(snapshot.position.into()),
            last_membership: snapshot.stored_membership(),
            snapshot_id: snapshot.position.index.to_string(),
        };
        Self { meta, snapshot: Box::new(snapshot) }
    }
}

/// A node's durable promise to help create this ledger and no other.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Pledge {
    pub(super) ledger: LedgerId,
    pub(super) members: Members,
}

/// The part of a node's state that exists before it has a ledger.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ReplicaIdentity {
    pub(super) replica: ReplicaId,
    pub(super) pledge: Option<Pledge>,
}

//! The events, effects, responses and settings of the db node state machine.

use alloc::{string::String, vec::Vec};
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Assignment, Authority, Denial, Envelope, NameDigests, Request};
use crate::{
    id::Digest,
    lease::{Lease, Slot},
    member::{KnownMember, Member, NodeId},
    record::Record,
    resources::WorkerResources,
    routing::ReplicaState,
    swim::Health,
};

/// The ID that matches a response to its request.
pub type Ticket = u64;

/// An input to the state machine.
#[expect(clippy::large_enum_variant, reason = "few are alive at a time, and each is moved once")]
#[derive(Debug, Clone, PartialEq)]
pub enum Event {
    /// A request from a client or worker.
    Request {
        /// The ID to use in the response.
        ticket: Ticket,
        /// The request.
        request: Request,
        /// Whose rights apply.
        authority: Authority,
        /// The wall-clock time in milliseconds since the Unix epoch, used for user-visible timestamps.
        time_ms: u64,
    },
    /// The requester has disconnected, so no response is needed.
    Gone(Ticket),
    /// The [`Effect::Persist`] with this number, and all earlier ones, are durable.
    Persisted(u64),
    /// A message from another db node. The blobs that it references ([`Envelope::blobs`]) are already stored
    /// locally.
    Letter(Envelope),
    /// A db node became active: it joined, became reachable again or restarted.
    Active(Member),
    /// A db node failed or left the cluster.
    Inactive(NodeId),
    /// The local disk became full (`true`) or has free space again (`false`).
    Full(bool),
    /// The time returned by [`Node::deadline`](super::Node::deadline) has been reached.
    Tick,
}

/// An action for the runtime to perform.
#[derive(Debug, Clone, PartialEq)]
pub enum Effect {
    /// Write these records atomically and durably, then deliver [`Event::Persisted`].
    Persist {
        /// The write's sequence number.
        write: u64,
        /// The records by key. `None` removes the record.
        records: Vec<(Digest, Option<Record>)>,
    },
    /// Send the response to a request.
    Reply(Ticket, Response),
    /// Delete these blobs, which no record references any more.
    Discard(Vec<Digest>),
    /// Persist this knowledge of the cluster, for the next start.
    Remember(Remembered),
    /// Send a message to another db node. Delivery is not guaranteed.
    Send {
        /// The recipient.
        to: NodeId,
        /// The message.
        letter: Envelope,
    },
}

/// The cluster state that a node needs after a restart.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Remembered {
    /// For [`Node::restore_removed`](super::Node::restore_removed). Persist it before the members.
    pub removed: Vec<NodeId>,
    /// For [`Node::restore_members`](super::Node::restore_members).
    pub members: Vec<KnownMember>,
    /// For [`Node::restore_names`](super::Node::restore_names).
    pub names: Vec<NameDigests>,
}

/// The position in a list after which the next page starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cursor {
    /// The creation time of the last entry on the page.
    pub created_ms: u64,
    /// The ID of that entry.
    pub id: Digest,
}

/// A db node's view of a worker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkerInfo {
    /// The worker's name.
    pub worker: String,
    /// The number of work units that it can run concurrently.
    pub capacity: u32,
    /// The number of leases that it holds.
    pub leases: u32,
    /// The time since it was last seen.
    pub age_ms: u64,
    /// The address of its API, if it has reported one.
    pub address: Option<core::net::SocketAddr>,
    /// Its status: active, left or failed.
    pub health: Health,
    /// The resources that it last reported, with their age in milliseconds.
    pub resources: Option<(WorkerResources, u64)>,
}

/// A record in a list or watch response.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RecordEntry {
    /// The record's ID.
    pub id: Digest,
    /// The creation time in milliseconds since the Unix epoch. A model has the creation time of its training.
    pub created_ms: u64,
    /// The stored record.
    pub record: Record,
    /// The number of its work units that are currently leased.
    pub leased: u32,
}

/// The response to a [`Request`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Response {
    /// The resource now exists.
    Created {
        /// The resource's ID.
        id: Digest,
        /// Set if the resource did not exist before.
        new: bool,
        /// The number of nodes on which it is durable.
        replicas: u32,
    },
    /// The ID that a lookup resolved to.
    Found(Digest),
    /// The trainings that received a name, latest first. Empty if there is at most one.
    Bearers(Vec<Digest>),
    /// A page of a list.
    Page {
        /// The entries on this page.
        entries: Vec<RecordEntry>,
        /// The cursor for the next page, if there is one.
        next: Option<Cursor>,
        /// Set if unreachable nodes may have resources that belong in the list.
        #[serde(default, skip_serializing_if = "core::ops::Not::not")]
        is_incomplete: bool,
    },
    /// A record and its children.
    Family {
        /// The version to pass as `seen` in the next watch.
        version: u64,
        /// The requested record, followed by its children.
        entries: Vec<RecordEntry>,
    },
    /// The assigned work units. Empty if the claim timed out.
    Work(Vec<Assignment>),
    /// The leases in a renewal that are no longer held.
    Lost(Vec<Lease>),
    /// The known workers.
    Workers(Vec<WorkerInfo>),
    /// One node's matches for a lookup.
    Matches {
        /// The IDs, each with the rank that it has by the time at which it was given the name, or with `None` if it
        /// matched by ID prefix.
        found: Vec<(Digest, Option<u64>)>,
        /// The rank and ID of the name's latest bearer that the node knows of and that the lookup may have missed.
        missable: Option<(u64, Digest)>,
        /// The rank and ID of the best match that was left out because the user may not read it.
        hidden: Option<(Option<u64>, Digest)>,
    },
    /// The holders and the owner of a resource.
    Route(Route),
    /// A description of a dependent resource, if there is one.
    Users(Option<String>),
    /// The leases on a resource.
    Leases(Vec<LeaseInfo>),
    /// The request succeeded and has no result.
    Done,
    /// The request failed.
    Refused(Refusal),
}

/// One node's view of where a resource is stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Route {
    /// The ID of the resource's root record.
    pub root: Digest,
    /// The active holder with the lowest address.
    pub owner: Option<NodeId>,
    /// The nodes that hold a replica.
    pub holders: Vec<Holder>,
    /// The replication factor.
    pub factor: u32,
}

/// A node that holds a replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holder {
    /// The node's ID.
    pub node: NodeId,
    /// The node's address, if known.
    pub address: Option<core::net::SocketAddr>,
    /// Set if the node is active.
    pub active: bool,
    /// The state of its replica.
    pub held: ReplicaState,
}

/// A lease as tracked by the job's owner.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseInfo {
    /// The leased work unit.
    pub slot: Slot,
    /// The worker that holds the lease.
    pub worker: String,
    /// The time until the lease expires unless it is renewed.
    pub left_ms: u64,
}

/// The reason why a request failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum Refusal {
    /// The resource does not exist.
    #[error("there is no {what} '{text}'")]
    NotFound {
        /// The type of resource that was requested.
        what: String,
        /// The name or ID that was requested.
        text: String,
    },
    /// The user lacks the right to an existing resource. The message is that of [`Self::NotFound`], so it reveals nothing.
    #[error("there is no {what} '{text}'")]
    Denied {
        /// The right that is lacking.
        denial: Denial,
        /// The type of resource that was requested.
        what: String,
        /// The name or ID that was requested.
        text: String,
    },
    /// An ID prefix matches several resources.
    #[error("the prefix '{text}' matches {count} IDs: use a longer prefix")]
    Ambiguous {
        /// The prefix.
        text: String,
        /// The number of matches.
        count: usize,
    },
    /// An unfinished resource depends on this one.
    #[error("the resource is in use by {by}: wait for that to finish, or cancel or delete it first")]
    InUse {
        /// A description of the dependent resource.
        by: String,
    },
    /// The resource has already finished, or is not a training.
    #[error("only an unfinished training can be cancelled")]
    NotCancellable,
    /// The result was not needed, because its round has ended or another worker holds the lease.
    #[error("this lease is no longer held")]
    StaleLease {
        /// The work unit of the lease.
        slot: Slot,
    },
    /// All nodes that hold the resource are inactive.
    #[error("{id} is stored on unreachable nodes: {nodes}; it will be available when one of them returns")]
    Unreachable {
        /// The resource's ID.
        id: Digest,
        /// The IDs of its holders, separated by commas.
        nodes: String,
    },
    /// A node that was needed for the request did not respond.
    #[error("no db node that can handle this request responded in time: try again")]
    NoAnswer,
    /// The write did not reach its quorum in time. It is not rolled back.
    #[error(
        "the write reached only {copies} of {wanted} required replicas: check the other db nodes' logs, then try again"
    )]
    TooFewCopies {
        /// The number of durable replicas.
        copies: u32,
        /// The number of replicas required.
        wanted: u32,
        /// The nodes that did not acknowledge it.
        lagging: Vec<NodeId>,
    },
    /// The request is too large to schedule. See [`Body::is_within_limits`](crate::Body::is_within_limits).
    #[error(
        "the request has more folds, models or work units than a db node can schedule: split it into smaller requests"
    )]
    TooManyUnits,
    /// One entry of metadata is too large, or the resource has too many readers.
    #[error("the resource has too many names or too much metadata: send less")]
    TooManyNames,
}

/// The settings of the db node state machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// The time until a lease expires unless it is renewed.
    pub lease: Duration,
    /// The maximum duration of a long poll.
    pub max_wait: Duration,
    /// The time for which a silent worker stays listed.
    pub forget_worker: Duration,
    /// The time for which an unreferenced blob is kept, for ongoing reads and for writes that are about to
    /// reference it.
    pub blob_grace: Duration,
    /// The replication factor.
    pub replication: u32,
    /// The write quorum: the number of nodes on which a write must be durable before it is acknowledged.
    /// Defaults to the replication factor.
    pub write_copies: Option<u32>,
    /// The timeout for a response from another db node, in addition to the request's own wait time.
    pub patience: Duration,
    /// The timeout for replicating a resource to one node, after which another node is tried.
    pub copy_patience: Duration,
    /// The anti-entropy interval. Each pass compares routing rows and digests with some of the peers, in
    /// rotation.
    pub sweep: Duration,
    /// The minimum time for which a tombstone is kept.
    pub bury_after: Duration,
    /// Set if this node is part of a larger cluster. Tombstones are then kept while fewer nodes than the
    /// replication factor are active, because unknown nodes may hold stale replicas.
    pub expects_others: bool,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            lease: Duration::from_secs(20),
            max_wait: Duration::from_secs(30),
            forget_worker: Duration::from_secs(3600),
            blob_grace: Duration::from_secs(60),
            replication: 3,
            write_copies: None,
            patience: Duration::from_secs(2),
            copy_patience: Duration::from_secs(10),
            sweep: Duration::from_secs(1),
            bury_after: Duration::from_secs(24 * 3600),
            expects_others: false,
        }
    }
}

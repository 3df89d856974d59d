//! The messages between db nodes. Messages may be lost, delayed or duplicated, so a node that needs a
//! response retries.

use alloc::{boxed::Box, string::String, vec::Vec};

use serde::{Deserialize, Serialize};

use super::{Authority, JobClass, LeaseInfo, NameDigests, Request, Response, Ticket};
use crate::{
    digest_summary::DigestSummary,
    id::{self, Digest},
    lease::Lease,
    member::{Member, NodeId},
    record::Record,
    routing::{RowChange, RowVersion},
};

/// The version of the message format that this code writes.
pub(super) const VERSION: u8 = 1;

/// A message with the incarnation numbers of its sender and receiver. Messages from or for another
/// incarnation are dropped.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Envelope {
    /// The version of this format.
    pub v: u8,
    /// The sender.
    pub from: NodeId,
    /// The sender's incarnation number.
    pub generation: u32,
    /// The intended receiver. Another node may have taken over its address.
    pub to: NodeId,
    /// The receiver's incarnation number, as known to the sender.
    pub life: u32,
    /// The sender's low-water mark for replication batches. All batches with lower numbers were acknowledged
    /// or abandoned, so the receiver drops them if they still arrive.
    pub floor: u64,
    /// The sender's low-water mark for requests. The receiver drops requests with lower tickets, and their
    /// cached responses.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub settled: Ticket,
    /// The trace context of the user request that caused this message. It is set by the runtime and does not
    /// affect the state machine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trace: Option<String>,
    /// Set if the sender is behind with its workers' requests. Only the runtime sets and reads it.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub is_congested: bool,
    /// The payload.
    pub message: Message,
}

fn is_zero(ticket: &Ticket) -> bool {
    *ticket == 0
}

impl Envelope {
    /// Returns the blobs that the receiver must fetch from the sender before it passes this message to its
    /// [`Node`](super::Node).
    pub fn blobs(&self) -> Vec<Digest> {
        match &self.message {
            Message::Ask { request, .. } => request.blobs(),
            Message::Copy { families, .. } => id::distinct(families.iter().flat_map(ResourceRecords::blobs)),
            Message::Answer { .. } | Message::Withdraw { .. } | Message::Offer { .. } => Vec::new(),
            Message::Row { .. } | Message::RowWanted { .. } | Message::Copied { .. } => Vec::new(),
            Message::Handover { .. } | Message::Missing { .. } | Message::Noted { .. } => Vec::new(),
            Message::Compare { .. } | Message::Differ { .. } | Message::Want { .. } => Vec::new(),
            Message::MayBury { .. } | Message::Buriable { .. } | Message::Bury { .. } => Vec::new(),
        }
    }
}

/// The payload of an [`Envelope`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Message {
    /// A request for the receiver to handle.
    Ask {
        /// The ID to use in the response.
        ticket: Ticket,
        /// The request.
        request: Box<Request>,
        /// Whose rights apply.
        authority: Authority,
        /// The wall-clock time of the original request, used for user-visible timestamps.
        time_ms: u64,
    },
    /// The response to a [`Message::Ask`].
    Answer {
        /// The request's ticket.
        ticket: Ticket,
        /// The response.
        response: Response,
    },
    /// The sender no longer waits for the response to a request.
    Withdraw {
        /// The request's ticket.
        ticket: Ticket,
    },
    /// The work that the sender has available.
    Offer {
        /// The work in each scheduling class.
        classes: Vec<ClassOffer>,
        /// The lowest speed of a worker for which the sender has a backup.
        backup_speed: Option<u32>,
    },
    /// Changes to the sender's row of the routing table.
    Row {
        /// The version of the row after these changes.
        version: RowVersion,
        /// The version that the receiver must already have, or `None` if the row starts over.
        since: Option<RowVersion>,
        /// The changes.
        changes: Vec<RowChange>,
        /// The names of the changed resources.
        names: Vec<NameDigests>,
        /// The members that the sender presumes lost, and would remove.
        removable: Vec<NodeId>,
        /// The sender's status.
        status: NodeStatus,
    },
    /// A request for changes to the receiver's routing row.
    RowWanted {
        /// The version of that row that the sender has.
        since: Option<RowVersion>,
    },
    /// A replication batch: records for the receiver to merge and persist.
    Copy {
        /// The batch number, which [`Message::Copied`] repeats.
        batch: u64,
        /// The records, grouped by resource.
        families: Vec<ResourceRecords>,
    },
    /// The acknowledgement that a [`Message::Copy`] is durable on the sender.
    Copied {
        /// The batch number.
        batch: u64,
        /// The resources that were rejected, because the sender has a newer generation, lacks the root
        /// record, or cannot accept the records.
        refused: Vec<Digest>,
    },
    /// An ownership handover, which transfers the leases on a resource from its previous owner.
    Handover {
        /// The resource's ID.
        root: Digest,
        /// The active leases.
        leases: Vec<(Lease, LeaseInfo)>,
        /// The number of times that this message was forwarded because ownership had moved again.
        hops: u8,
    },
    /// Known members that are inactive. They may hold replicas of resources that have been deleted since.
    Missing {
        /// The inactive members.
        members: Vec<Member>,
        /// All nodes that have been removed from the cluster, unless the message is not about them.
        removed: Vec<NodeId>,
    },
    /// The acknowledgement of a [`Message::Missing`].
    Noted {
        /// The members that the receiver need not announce again.
        members: Vec<NodeId>,
        /// All nodes that have been removed from the cluster.
        removed: Vec<NodeId>,
    },
    /// An anti-entropy request: the owner's summary of the resources that it believes both nodes hold.
    Compare {
        /// The comparison's ID, which the response repeats.
        number: u64,
        /// The digests, bucketed by the first byte of the resource ID.
        summary: DigestSummary,
    },
    /// An anti-entropy response: a replica's contents in the buckets where its summary differs from the
    /// owner's.
    Differ {
        /// The comparison's ID.
        number: u64,
        /// The buckets that differ.
        parts: Vec<u8>,
        /// The ID and digest of each resource in those buckets.
        held: Vec<(Digest, Digest)>,
    },
    /// A request for full replicas.
    Want {
        /// The IDs of the resources.
        roots: Vec<Digest>,
    },
    /// A proposal to garbage-collect tombstones.
    MayBury {
        /// The resource ID and generation of each tombstone.
        dead: Vec<(Digest, u64)>,
    },
    /// A vote on a [`Message::MayBury`]: the proposed tombstones that the sender agrees to collect. It holds
    /// either the same tombstone or no record for each.
    Buriable {
        /// The resource ID and generation of each tombstone.
        dead: Vec<(Digest, u64)>,
    },
    /// The decision to remove tombstones, after every node has agreed.
    Bury {
        /// The resource ID and generation of each tombstone.
        dead: Vec<(Digest, u64)>,
    },
}

/// Records of one resource, such as a dataset, a training with its jobs, or a prediction.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ResourceRecords {
    /// The ID of the resource's root record.
    pub root: Digest,
    /// The root record's generation on the sender. A receiver with a later generation rejects the records.
    pub life: u64,
    /// Full records or deltas, by ID.
    pub records: Vec<(Digest, Record)>,
}

impl ResourceRecords {
    /// Returns the blobs that the records reference.
    pub(super) fn blobs(&self) -> impl Iterator<Item = Digest> {
        self.records.iter().flat_map(|(_, record)| record.blobs())
    }
}

/// The work that a node has available in one scheduling class.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClassOffer {
    /// The class, with the highest priority among its jobs.
    pub class: JobClass,
    /// The number of jobs with available work units.
    pub jobs: u32,
    /// Set if the class is not minimal and its next job has no worker at all.
    pub unserved: bool,
}

/// The conditions under which a node wants no new replicas and no ownership.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeStatus {
    /// Set while its disk is full or hung.
    pub is_full: bool,
    /// Set while writes to its disk take too long.
    pub is_slow: bool,
    /// Set while it gives up its replicas, in order to leave.
    pub is_draining: bool,
}

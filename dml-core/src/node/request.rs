//! The requests to a db node, and the authority under which each is made.

use alloc::{string::String, vec::Vec};

use serde::{Deserialize, Serialize};

use super::{Claim, Cursor, PrefixRef, Report, WorkOutcome};
use crate::{
    id::Digest,
    lease::Lease,
    ledger::Actor,
    record::{Annotation, Body, Record, RecordKind},
    replication::write_transfer_time,
    resources::WorkerResources,
    retention::{Marks, RecordChange},
};

/// Whose rights apply to a request. It has no default, so that none are granted by omission.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Authority {
    /// All rights: a node acts for itself, or has already checked its user.
    Cluster,
    /// The rights of this user.
    User(Actor),
}

impl Authority {
    /// Returns the user to whose rights the request is limited.
    pub fn user(&self) -> Option<&Actor> {
        match self {
            Self::Cluster => None,
            Self::User(user) => Some(user),
        }
    }
}

/// A request with its authority.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Call {
    /// Whose rights apply.
    pub authority: Authority,
    /// The request.
    pub request: Request,
}

impl Call {
    /// Gives a request all rights.
    pub fn of_cluster(request: Request) -> Self {
        Self { authority: Authority::Cluster, request }
    }
}

/// A request from a worker or client to a db node.
#[expect(clippy::large_enum_variant, reason = "few are alive at a time, and each is moved once")]
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Request {
    /// Create a resource. If it already exists, add the name and resume it if it was cancelled.
    Create(Create),
    /// Resolve a name, an ID or an ID prefix.
    Find {
        /// The type of resource to search.
        kind: RecordKind,
        /// The text that the user entered.
        text: String,
    },
    /// List the last few trainings that received a name, if it has been reused.
    Bearers {
        /// The name.
        name: String,
    },
    /// List resources, newest first.
    List {
        /// The type of resource to list.
        kind: RecordKind,
        /// The `next` cursor of the previous page.
        after: Option<Cursor>,
        /// The maximum number of entries.
        limit: usize,
        /// A case-insensitive substring that one of the resource's names must contain.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        search: Option<String>,
    },
    /// List the [segments](crate::stream) of streams, newest first. Users see none.
    ListSegments {
        /// The stream, or `None` for all.
        stream: Option<String>,
        /// The `next` cursor of the previous page.
        after: Option<Cursor>,
        /// The maximum number of entries.
        limit: usize,
    },
    /// Get a record and its child jobs as soon as their version differs from `seen` (a long poll).
    Watch {
        /// The record's ID.
        id: Digest,
        /// The version that the requester has, or 0 for none.
        seen: u64,
        /// The maximum time to wait for a newer version.
        wait_ms: u64,
    },
    /// Cancel a training.
    Cancel {
        /// The training's ID.
        id: Digest,
    },
    /// Delete a resource and its children. Deletion is idempotent. A training's jobs can only be deleted with
    /// the training.
    Delete {
        /// The ID of the dataset, training or prediction.
        id: Digest,
        /// The name that was used to select the resource. If the resource has other names, which other users
        /// may rely on, only this name is removed and the response is [`Response::Found`](super::Response::Found).
        #[serde(default, skip_serializing_if = "Option::is_none")]
        name: Option<String>,
    },
    /// Mark a resource, or remove it on a condition. The response is [`Response::Done`](super::Response::Done), or
    /// [`Refusal::InUse`](super::Refusal::InUse) if the condition does not hold.
    Retain {
        /// The ID of one of the resource's records.
        id: Digest,
        /// The change.
        change: RecordChange,
    },
    /// Redeem a single-use token. The token's owner node deletes it, so later attempts get
    /// [`Refusal::NotFound`](super::Refusal::NotFound).
    Redeem {
        /// The token's ID.
        id: Digest,
    },
    /// Request work, and wait if none is available.
    Claim(Claim),
    /// Renew leases.
    Renew {
        /// The worker that holds them.
        worker: String,
        /// The leases to renew.
        leases: Vec<Lease>,
        /// The worker's resources, unless a claim states them.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        resources: Option<WorkerResources>,
    },
    /// Report a result, or release a lease.
    Report(Report),
    /// Release all leases of a worker that has left.
    Leave {
        /// The worker's name.
        worker: String,
        /// Set if the worker was found dead instead of leaving gracefully.
        dead: bool,
    },
    /// Find the resource that a record belongs to.
    Locate {
        /// The record's ID.
        id: Digest,
    },
    /// Get the holders and the owner of a record's resource.
    Route {
        /// The record's ID.
        id: Digest,
    },
    /// Find an unfinished resource that depends on any of the given datasets or blobs.
    Users {
        /// The IDs of the datasets and blobs.
        of: Vec<Digest>,
        /// A dependent resource to ignore.
        except: Digest,
    },
    /// List the leases on a resource.
    Leases {
        /// The ID of the resource's root record.
        id: Digest,
    },
    /// List the known workers.
    Workers,
}

impl Request {
    /// Returns the request for a [plain creation](Create::new).
    pub fn create(body: Body, name: Option<String>) -> Self {
        Self::Create(Create::new(body, name))
    }

    /// Returns the request for [`Create::annotated`].
    pub fn annotate(body: Body, annotation: Annotation) -> Self {
        Self::Create(Create::annotated(body, annotation))
    }

    /// Returns the request that reports only an outcome.
    pub fn report(lease: Lease, outcome: WorkOutcome) -> Self {
        Self::Report(Report::new(lease, outcome))
    }

    /// Returns `true` if a delayed duplicate of this request could undo later changes, so that it must run at
    /// most once.
    pub(super) fn is_write(&self) -> bool {
        match self {
            Self::Create(_) | Self::Cancel { .. } | Self::Delete { .. } | Self::Redeem { .. } => true,
            Self::Watch { .. } | Self::Find { .. } | Self::List { .. } | Self::Route { .. } => false,
            Self::Leases { .. } | Self::Workers | Self::Locate { .. } | Self::Users { .. } => false,
            Self::Claim(_) | Self::Renew { .. } | Self::Report(_) | Self::Leave { .. } => false,
            Self::Bearers { .. } | Self::ListSegments { .. } => false,
            // A mark only rises, and a removal states what it has observed.
            Self::Retain { .. } => false,
        }
    }

    /// Returns the blobs that a node must have before it handles this request.
    pub fn blobs(&self) -> Vec<Digest> {
        if let Self::Create(create) = self {
            create.blobs()
        } else if let Self::Report(report) = self {
            report.blobs()
        } else {
            Vec::new()
        }
    }

    /// Returns how long the node may deliberately delay its response, for a long poll or to replicate a large
    /// dataset.
    pub fn wait_ms(&self) -> u64 {
        if let Self::Watch { wait_ms, .. } = self {
            *wait_ms
        } else if let Self::Claim(claim) = self {
            claim.wait_ms
        } else if let Self::Create(Create { body, .. }) = self {
            write_transfer_time(body.bytes()).as_millis() as u64
        } else {
            0
        }
    }
}

/// A request to create a resource, or to amend the metadata of one.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Create {
    /// The resource's content.
    pub body: Body,
    /// A name to assign to it.
    pub name: Option<String>,
    /// A change to its metadata.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub annotation: Option<Annotation>,
    /// Its owner, if it is private.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// The location of its data in the object store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prefix: Option<PrefixRef>,
    /// The marks by which retention knows its creator.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub marks: Option<Marks>,
    /// Its records from a snapshot, root first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub restored: Vec<Record>,
}

impl Create {
    /// Creates a request for a resource that is common to all owners, and has its data on the db nodes.
    pub fn new(body: Body, name: Option<String>) -> Self {
        Self { body, name, annotation: None, owner: None, prefix: None, marks: None, restored: Vec::new() }
    }

    /// Like [`Self::new`], with an annotation in place of a name.
    pub fn annotated(body: Body, annotation: Annotation) -> Self {
        Self { annotation: Some(annotation), ..Self::new(body, None) }
    }

    /// Returns the ID of the record that the request refers to.
    pub(super) fn id(&self) -> Digest {
        self.body.id_for(self.owner.as_deref())
    }

    /// Returns `true` if the request only changes the metadata of an existing record.
    pub(super) fn is_amendment(&self) -> bool {
        self.annotation.as_ref().is_some_and(Annotation::is_amendment)
    }

    fn blobs(&self) -> Vec<Digest> {
        // An amendment needs the body only to identify the record.
        let is_in_bucket = self.prefix.is_some() && self.body.as_dataset().is_some();
        let mut blobs = if self.is_amendment() || is_in_bucket { Vec::new() } else { self.body.blobs() };
        blobs.extend(self.restored.iter().skip(1).flat_map(Record::blobs));
        blobs
    }
}

//! Access to private resources, and a node's knowledge of whether its cluster is isolated.
//!
//! A request states its [authority](super::Authority), which may be a user's. The node that has a record checks that
//! user against it, so the check needs no other node, and does not depend on knowing that the cluster is isolated.

use alloc::{string::ToString, vec::Vec};

use serde::{Deserialize, Serialize};

use super::{Call, Node, Refusal, Request, Response, Ticket, rpc::resource_type};
use crate::{
    id::Digest,
    ledger::{Actor, DEFAULT_OWNER},
    member::NodeId,
    record::Annotation,
    revocation::Revocation,
};

/// The reason why a request for an existing resource was [denied](Refusal::Denied).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Denial {
    /// The user may not read the resource, and must not learn that it exists.
    Hidden,
    /// The user may only read it.
    ReadOnly,
}

/// One of the two meanings of a name in a lookup: a private name or a common one.
pub(super) struct ScopedName<'a> {
    pub(super) owner: Option<&'a str>,
    pub(super) name: &'a str,
}

impl<'a> ScopedName<'a> {
    pub(super) fn meanings(text: &'a str, user: Option<&'a Actor>) -> [Self; 2] {
        let (owner, name) = text.split_once(':').unwrap_or((owner_of(user), text));
        [Self { owner: Some(owner), name }, Self { owner: None, name: text }]
    }

    /// Returns the rank of a resource that received the name at this time. Any private one outranks all common ones.
    pub(super) fn rank(&self, time_ms: u64) -> u64 {
        time_ms | u64::from(self.owner.is_some()) << 63
    }

    /// Returns `true` for the [rank](Self::rank) of a private resource.
    pub(super) fn is_private(rank: u64) -> bool {
        rank >> 63 == 1
    }
}

pub(super) fn owner_of(user: Option<&Actor>) -> &str {
    user.map_or(DEFAULT_OWNER, |user| &user.owner)
}

impl Node {
    /// Returns `true` if this node knows that its cluster is isolated.
    pub fn is_isolated(&self) -> bool {
        let id = Revocation::isolation().id();
        self.catalog.body(&id).is_some() || !self.routing.holders(&id).is_empty()
    }

    /// Returns `true` if this node has no resources and no routing row of a peer, and so cannot know of an isolation.
    ///
    /// Any other node does: an isolation is complete only when every member has it, and a later member gets it first.
    #[doc(hidden)]
    pub fn is_uninformed(&self) -> bool {
        !self.catalog.has_listed() && self.peers.keys().all(|peer| self.routing.version(*peer).is_none())
    }

    /// Returns the members that have not stored the isolation, each with `true` if it is active.
    #[doc(hidden)]
    pub fn unisolated_members(&self) -> Vec<(NodeId, bool)> {
        let id = Revocation::isolation().id();
        let members = self.peers.keys().copied().chain([self.me.id]);
        members.filter(|node| !self.routes_to(*node, &id)).map(|node| (node, self.is_active(node))).collect()
    }

    /// Returns `true` if a peer must store the isolation before it gets a replica of `root`.
    pub(super) fn awaits_isolation(&self, peer: NodeId, root: &Digest) -> bool {
        let id = Revocation::isolation().id();
        *root != id && self.catalog.body(&id).is_some() && !self.routes_to(peer, &id)
    }

    /// Returns the refusal of a request for one resource, if its user lacks the right.
    pub(super) fn check_access(&self, call: &Call) -> Option<Refusal> {
        let user = call.authority.user()?;
        let request = &call.request;
        let id = match request {
            Request::Create(create) => create.id(),
            Request::Watch { id, .. } | Request::Leases { id } | Request::Retain { id, .. } => *id,
            Request::Cancel { id } | Request::Delete { id, .. } | Request::Redeem { id } => *id,
            // Each node filters its part of these.
            Request::Find { .. } | Request::List { .. } | Request::Users { .. } => return None,
            Request::Bearers { .. } | Request::ListSegments { .. } => return None,
            // These read no record for a user.
            Request::Route { .. } | Request::Locate { .. } | Request::Workers => return None,
            Request::Claim(_) | Request::Renew { .. } | Request::Report(_) | Request::Leave { .. } => {
                return None;
            }
        };
        let root = self.catalog.get(&self.catalog.root(id));
        let owner = if let Request::Create(create) = request { create.owner.as_ref() } else { None };
        let is_for_another = owner.is_some_and(|owner| !user.is_admin && *owner != user.owner);
        let is_change = request.is_write() || matches!(request, Request::Retain { .. });
        let is_deleted = root.is_none_or(|root| root.body.is_none());
        let denial = if root.is_some_and(|root| !root.is_readable_by(user)) {
            Some(Denial::Hidden)
        } else if is_for_another || is_change && root.is_some_and(|root| !root.is_writable_by(user)) {
            Some(Denial::ReadOnly)
        } else if is_deleted
            && matches!(request, Request::Leases { .. })
            && !user.is_admin
            && self.is_isolated()
        {
            // Workers take a response as permission to show cached rows and timelines, and a tombstone has no owner.
            None
        } else {
            return None;
        };
        let what = resource_type(request).into();
        let text = id.to_string();
        Some(match denial {
            Some(denial) => Refusal::Denied { denial, what, text },
            None => Refusal::NotFound { what, text },
        })
    }

    /// Adds or removes a reader of an existing resource.
    pub(super) fn share(&mut self, ticket: Ticket, id: Digest, change: &Annotation, time_ms: u64) {
        let Some(record) = self.catalog.get(&id) else {
            // The request was routed with a stale table, and is retried on another holder.
            return self.respond(ticket, Response::Refused(Refusal::NoAnswer));
        };
        if record.owner().is_none() {
            let refusal = Refusal::NotFound { what: "private resource".into(), text: id.to_string() };
            return self.respond(ticket, Response::Refused(refusal));
        }
        let mut is_within_limits = false;
        self.catalog.update(id, |record| is_within_limits = record.names.annotate(change, time_ms));
        if !is_within_limits {
            return self.respond(ticket, Response::Refused(Refusal::TooManyNames));
        }
        self.mark_edit(id, time_ms);
        self.on_record_changed(id);
        self.respond_when_replicated(ticket, Response::Done, id);
    }
}

//! Resources whose data is in an object store, under the prefixes that their [metadata](Metadata::prefixes) lists.
//!
//! A worker writes the objects under a new random prefix, and then sends a request with a [`PrefixRef`]. A prefix
//! therefore belongs to one generation of one resource, and is garbage once no replica lists it.

use alloc::{
    string::{String, ToString},
    vec::Vec,
};

use serde::{Deserialize, Serialize};

use super::{Envelope, Extended, Message, Node, Refusal, Request, Ticket};
use crate::{
    id::Digest,
    record::{Metadata, Names},
};

/// The prefix in the object store that holds the data of a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum PrefixRef {
    /// With a creation: a prefix that no record lists yet. The resource gets it unless it already has one.
    New(String),
    /// With a creation or a report: a prefix that was read from the record. The request is refused if the resource has
    /// been deleted since, because the objects may be gone.
    Existing(String),
}

impl Extended<Request> {
    /// Returns the blobs that a node must have before it handles this request.
    pub fn required_blobs(&self) -> Vec<Digest> {
        let mut blobs = request_blobs(&self.value, self.extension.prefix.as_ref());
        blobs.extend(self.extension.blobs());
        blobs
    }
}

impl Extended<Envelope> {
    /// Returns the blobs that a node must have before it handles this message.
    pub fn required_blobs(&self) -> Vec<Digest> {
        let mut blobs = if let Message::Ask { request, .. } = &self.value.message {
            request_blobs(request, self.extension.prefix.as_ref())
        } else {
            self.value.blobs()
        };
        blobs.extend(self.extension.blobs());
        blobs
    }
}

fn request_blobs(request: &Request, prefix: Option<&PrefixRef>) -> Vec<Digest> {
    let Request::Create { body, name } = request else { return request.blobs() };
    // An edit cannot create a record, so it adds no references.
    let is_edit = name.as_deref().is_some_and(Metadata::is_amendment);
    if is_edit || prefix.is_some() && body.as_dataset().is_some() { Vec::new() } else { body.blobs() }
}

impl Node {
    /// Returns the prefixes that local records list. A prefix may be missing because of a deletion that is not durable
    /// yet; see [`Node::latest_write`].
    pub fn prefixes(&self) -> impl Iterator<Item = &str> {
        self.catalog
            .roots()
            .filter_map(|id| self.catalog.get(&id))
            .flat_map(|record| record.names.metadata().prefixes())
    }

    /// Returns the number of the write that includes all changes so far.
    pub fn latest_write(&self) -> u64 {
        self.write_seq + u64::from(!self.journal.is_empty())
    }

    /// Returns `true` if the write with this number and all earlier ones are durable.
    pub fn is_write_durable(&self, write: u64) -> bool {
        write <= self.write_seq && self.in_flight_writes.range(..=write).next().is_none()
    }

    /// Returns an error if a request relies on a prefix that its resource does not list.
    pub(super) fn check_prefix(&self, ticket: Ticket, request: &Request) -> Option<Refusal> {
        let PrefixRef::Existing(prefix) = self.request_extension(ticket).prefix? else { return None };
        let is_listed = |id: Digest| {
            self.catalog
                .get(&id)
                .is_some_and(|record| record.names.metadata().prefixes().any(|listed| listed == prefix))
        };
        if let Request::Create { body, .. } = request {
            let id = self.created_id(ticket, body);
            (!is_listed(id))
                .then(|| Refusal::NotFound { what: body.kind().name().into(), text: id.to_string() })
        } else if let Request::Report { lease, .. } = request {
            (!is_listed(lease.root)).then_some(Refusal::StaleLease { slot: lease.slot })
        } else {
            None
        }
    }

    /// Adds a creation's new prefix to the names of its resource, unless they already list one.
    pub(super) fn adopt_prefix(&self, ticket: Ticket, names: &mut Names, time_ms: u64) {
        if let Some(PrefixRef::New(prefix)) = self.request_extension(ticket).prefix
            && names.metadata().prefixes().next().is_none()
        {
            names.assign(Metadata::prefix_name(&prefix), time_ms);
        }
    }
}

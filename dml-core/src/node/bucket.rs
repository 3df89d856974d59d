//! Resources whose data is in an object store, under the [prefixes](crate::record::Metadata::prefixes) that they list.
//!
//! A worker writes the objects under a new random prefix, and then sends a request with a [`PrefixRef`]. A prefix
//! therefore belongs to one generation of one resource, and is garbage once no replica lists it.

use alloc::string::{String, ToString};

use serde::{Deserialize, Serialize};

use super::{Create, Node, Refusal, Request};
use crate::{id::Digest, record::Names};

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
    pub(super) fn check_prefix(&self, request: &Request) -> Option<Refusal> {
        if let Request::Create(create) = request {
            return self.check_created_prefix(create);
        }
        let Request::Report(report) = request else { return None };
        let is_stale = self.lacks_prefix(report.lease.root, report.prefix.as_ref());
        is_stale.then_some(Refusal::StaleLease { slot: report.lease.slot })
    }

    pub(super) fn check_created_prefix(&self, create: &Create) -> Option<Refusal> {
        let prefix = create.prefix.as_ref()?;
        let id = create.id();
        self.lacks_prefix(id, Some(prefix))
            .then(|| Refusal::NotFound { what: create.body.kind().name().into(), text: id.to_string() })
    }

    fn lacks_prefix(&self, id: Digest, prefix: Option<&PrefixRef>) -> bool {
        let Some(PrefixRef::Existing(prefix)) = prefix else { return false };
        self.catalog
            .get(&id)
            .is_none_or(|record| record.names.metadata().prefixes().all(|listed| listed != prefix))
    }
}

/// Adds a creation's new prefix to the names of its resource, unless they already list one.
pub(super) fn adopt_prefix(prefix: Option<PrefixRef>, names: &mut Names) {
    if let Some(PrefixRef::New(prefix)) = prefix
        && names.metadata().prefixes().next().is_none()
    {
        names.metadata.prefixes.insert(prefix);
    }
}

//! Uploads of equal content under distinct names, and deletions by those names.
//!
//! The oracle is the client's own history of requests and acknowledgements. It knows nothing of generations or membership.

use alloc::{collections::BTreeMap, format, string::String, vec::Vec};

use super::{Invariant, world::World};
use crate::{
    id::Digest,
    node::{Create, Request, Response},
    record::Body,
};

/// The history of the client that uploads one table again and again.
pub(super) struct Copies {
    pub(super) table: Body,
    uploads: u32,
    /// The names that it has not asked to delete, each with `true` once its upload is acknowledged.
    kept: BTreeMap<String, bool>,
    /// Those of them that it may still delete, oldest first.
    deletable: Vec<String>,
}

impl Copies {
    pub(super) fn new(table: Body) -> Self {
        Self { table, uploads: 0, kept: BTreeMap::new(), deletable: Vec::new() }
    }

    /// Returns the deletion of one of the names, or else an upload under a new one. `side` is that of the request's host.
    ///
    /// In a partition, one side deletes all that it knows of, and the other uploads names that are never deleted. A later
    /// deletion would hide their loss.
    pub(super) fn next_request(&mut self, choice: usize, side: Option<u8>) -> Request {
        let index = if side.is_some() { 0 } else { choice };
        let is_permanent = side == Some(1);
        if !is_permanent && index < self.deletable.len() {
            let name = self.deletable.remove(index);
            self.kept.remove(&name);
            return Request::Delete { id: self.table.id(), name: Some(name) };
        }
        self.uploads += 1;
        let name = format!("copy-{}", self.uploads);
        self.kept.insert(name.clone(), false);
        if !is_permanent {
            self.deletable.push(name.clone());
        }
        Request::create(self.table.clone(), Some(name))
    }

    pub(super) fn on_response(&mut self, request: &Request, response: &Response) {
        if let (Request::Create(Create { name: Some(name), .. }), Response::Created { .. }) =
            (request, response)
        {
            self.kept.entry(name.clone()).and_modify(|is_acknowledged| *is_acknowledged = true);
        }
    }
}

impl World<'_> {
    fn has_name(&self, host: usize, id: &Digest, name: &str) -> bool {
        self.hosts[host].disk.durable().get(id).is_some_and(|record| record.names.assigned_at(name).is_some())
    }

    /// Returns `true` if a host has the only replica of a name, as after a write on the small side of a partition.
    pub(super) fn has_only_copy(&self, host: usize) -> bool {
        let Some(copies) = &self.copies else { return false };
        let id = copies.table.id();
        let holders = |name| (0..self.hosts.len()).filter(move |other| self.has_name(*other, &id, name));
        copies.kept.keys().any(|name| holders(name).eq([host]))
    }

    /// Checks that the converged cluster has every acknowledged upload that the client has not asked to delete.
    pub(super) fn check_copies(&mut self) {
        let Some(copies) = &self.copies else { return };
        let id = copies.table.id();
        let is_gone = |name| !(0..self.hosts.len()).any(|host| self.has_name(host, &id, name));
        let lost = copies.kept.iter().find(|(name, is_acknowledged)| **is_acknowledged && is_gone(name));
        if let Some(name) = lost.map(|(name, _)| name.clone()) {
            self.violate(Invariant::AcknowledgedIsDurable, || {
                format!("'{name}', which no one deleted, is gone")
            });
        }
    }
}

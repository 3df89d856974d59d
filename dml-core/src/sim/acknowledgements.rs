//! The check that the very change which a node acknowledges, such as a name, an edit or a cancellation, is durable.

use alloc::{format, string::String};
use core::time::Duration;

use super::{
    Invariant, disk::SimulatedDisk, invariants::MAX_RESPONSE_DELAY, reads::REUSED_NAME, world::World,
};
use crate::{
    id::Digest,
    member::NodeId,
    node::{Create, Event, Message, Request, Response, Ticket},
    record::{Annotation, Body, Names, Record},
};

/// A request at one process: its host and incarnation, the forwarding node and its incarnation if any, and the ticket.
pub(super) type RequestKey = (usize, u64, Option<(NodeId, u32)>, Ticket);

/// The state that a write has left at the node that received it. Any replica with the write has at least this state.
#[derive(Debug, Clone)]
pub(super) struct ExpectedChange {
    pub(super) root: Digest,
    /// The changed record.
    pub(super) id: Digest,
    /// The generation of the root record.
    pub(super) life: u64,
    names: Names,
    stops: u64,
    /// The name or the edit that the request assigns.
    pub(super) name: Option<String>,
    pub(super) received_at: Duration,
}

fn stops(record: &Record) -> u64 {
    let study = record.body.as_ref().and_then(Body::as_study);
    record.training().map(|training| training.stops).or(study.map(|study| study.stops)).unwrap_or(0)
}

impl ExpectedChange {
    /// Returns `true` if a replica of the changed record has the change.
    pub(super) fn is_in(&self, record: &Record) -> bool {
        let mut assigned = record.names.known().chain(record.names.metadata().edits());
        super::invariants::has_entries(&record.names, &self.names)
            && self.name.as_deref().is_none_or(|name| assigned.any(|other| other == name))
            && stops(record) >= self.stops
    }

    /// Returns `true` if a disk has the change, or a later generation.
    pub(super) fn is_on(&self, disk: &SimulatedDisk) -> bool {
        let life = disk.durable().get(&self.root).map_or(0, |root| root.life);
        life > self.life
            || life == self.life && disk.durable().get(&self.id).is_some_and(|record| self.is_in(record))
    }
}

impl World<'_> {
    /// Returns the write that an event brings to a node for the first time, with its record and name.
    pub(super) fn write_in(
        &self,
        host: usize,
        event: &Event,
    ) -> Option<(RequestKey, Digest, Option<String>)> {
        let node = self.hosts[host].node.as_ref()?;
        let (from, ticket, request) = if let Event::Request { ticket, request, .. } = event {
            (None, *ticket, request)
        } else if let Event::Letter(envelope) = event
            && let Message::Ask { ticket, request, .. } = &envelope.message
            && !node.is_duplicate_request(envelope.from, *ticket)
        {
            (Some((envelope.from, envelope.generation)), *ticket, &**request)
        } else {
            return None;
        };
        let key = (host, self.hosts[host].incarnation, from, ticket);
        if let Request::Create(Create { body, annotation: Some(Annotation::Edit(edit)), .. }) = request {
            Some((key, body.id(), Some(edit.clone())))
        } else if let Request::Create(Create { body, name, .. }) = request {
            Some((key, body.id(), name.clone()))
        } else if let Request::Cancel { id } | Request::Delete { id, .. } = request {
            Some((key, *id, None))
        } else {
            None
        }
    }

    /// Notes what a write that a node has just ingested must make durable.
    pub(super) fn expect_change(&mut self, key: RequestKey, id: Digest, name: Option<String>) {
        self.history.expected.remove(&key);
        let Some(node) = &self.hosts[key.0].node else { return };
        let Some(record) = node.record(&id).filter(|record| record.body.is_some()) else { return };
        let root = record.body.as_ref().and_then(Body::parent_id).unwrap_or(id);
        let life = node.record(&root).map_or(0, |root| root.life);
        let names = record.names.clone();
        let change =
            ExpectedChange { root, id, life, names, stops: stops(record), name, received_at: self.now };
        self.history.expected.insert(key, change);
    }

    /// Checks a response that a node gives as its own, if it acknowledges a change, and reads that through every node.
    pub(super) fn check_change(&mut self, key: RequestKey, response: &Response) {
        let Some(change) = self.history.expected.remove(&key) else { return };
        let host = key.0;
        let root = self.hosts[host].node.as_ref().and_then(|node| node.record(&change.root));
        if matches!(response, Response::Refused(_)) || root.is_none_or(|root| root.life != change.life) {
            return;
        }
        if change.name.as_deref() == Some(REUSED_NAME) {
            self.history.named.insert(change.root);
        }
        let stated = if let Response::Created { replicas, .. } = response {
            // A rebalance may have trimmed surplus replicas since they acknowledged the write.
            (*replicas).min(self.settings.replication) as usize
        } else {
            self.required_replicas()
        };
        let lost = self.history.lost_disks.iter().filter(|(at, _)| *at + MAX_RESPONSE_DELAY > self.now);
        let disks = self.hosts.iter().map(|host| &host.disk).chain(lost.map(|(_, disk)| disk));
        let durable = disks.filter(|disk| change.is_on(disk)).count();
        if durable < stated {
            return self.violate(Invariant::AcknowledgedIsDurable, || {
                format!(
                    "host {host} acknowledged a change on {stated} disks, but it is on {durable}: {change:?}"
                )
            });
        }
        self.read_everywhere(host, change);
    }
}

//! The checks that an acknowledged change can be read through any node, and that a name does not go back in time.
//!
//! A read may fail as unavailable. It may not succeed with an earlier state, or claim that the resource does not exist.

use alloc::{boxed::Box, format, string::String, vec::Vec};
use core::time::Duration;

use super::{
    Invariant,
    acknowledgements::ExpectedChange,
    host::Host,
    invariants::MAX_RESPONSE_DELAY,
    world::{SimEvent, World},
};
use crate::{
    id::Digest,
    node::{Authority, Event, Refusal, Request, Response, Ticket},
    record::RecordKind,
};

/// The name that every new upload takes over.
pub(super) const REUSED_NAME: &str = "latest";

/// The expected result of a read.
pub(super) enum ExpectedRead {
    /// A change that was acknowledged at this time, when these hosts lacked its resource and were no longer waited for.
    Change(Box<ExpectedChange>, Duration, Vec<usize>),
    /// The uploads that the node's routing table listed when a lookup of [`REUSED_NAME`] arrived.
    Bearers(Vec<Digest>),
}

/// Asks the node as well as its failure detector, whose notifications wait while the process is paused.
fn takes_for_active(host: &Host, other: &Host) -> bool {
    let mut members = host.node.iter().flat_map(|node| node.members());
    host.view.contains_key(&other.me.id)
        && members.any(|(member, is_active)| is_active && member.id == other.me.id)
}

/// Returns `true` if a host has an upload without [`REUSED_NAME`]. A crash can lose an unacknowledged upload, which the
/// client then repeats without a name.
fn holds_unnamed(host: &Host, id: &Digest) -> bool {
    let record = host.node.as_ref().and_then(|node| node.record(id));
    record.is_some_and(|record| record.names.assigned_at(REUSED_NAME).is_none())
}

impl World<'_> {
    /// Reads a change that `writer` is acknowledging through each node that takes the writer for active.
    pub(super) fn read_everywhere(&mut self, writer: usize, change: ExpectedChange) {
        if self.hosts.iter().any(|host| self.may_be_stale(&self.hosts[writer], host, &change)) {
            return;
        }
        let cut_off: Vec<usize> = (0..self.hosts.len())
            .filter(|host| {
                (!takes_for_active(&self.hosts[writer], &self.hosts[*host]) || self.is_overdue(&change))
                    && !self.has_resource(*host, &change.root)
            })
            .collect();
        let writer = self.hosts[writer].me;
        for host in 0..self.hosts.len() {
            if self.hosts[host].me != writer && self.hosts[host].view.get(&writer.id) != Some(&writer) {
                continue;
            }
            let ticket = self.schedule_read(host, Request::Watch { id: change.id, seen: 0, wait_ms: 0 });
            self.history
                .reads
                .insert(ticket, ExpectedRead::Change(change.clone().into(), self.now, cut_off.clone()));
            if change.name.as_deref() == Some(REUSED_NAME) {
                self.schedule_read(
                    host,
                    Request::Find { kind: RecordKind::Dataset, text: REUSED_NAME.into() },
                );
            }
        }
    }

    fn has_resource(&self, host: usize, root: &Digest) -> bool {
        self.hosts[host].node.as_ref().is_some_and(|node| node.record(root).is_some())
    }

    fn schedule_read(&mut self, host: usize, request: Request) -> Ticket {
        let ticket = self.next_id();
        let time_ms = self.hosts[host].clock.wall(self.now);
        let event = Box::new(Event::Request { ticket, request, authority: Authority::Cluster, time_ms });
        self.schedule_in(
            Duration::ZERO,
            SimEvent::Read { host, incarnation: self.hosts[host].incarnation, event },
        );
        ticket
    }

    /// Returns `true` if a host has another state of the resource, and the writer had a documented reason not to wait for it.
    fn may_be_stale(&self, writer: &Host, host: &Host, change: &ExpectedChange) -> bool {
        let in_memory = host.node.as_ref().and_then(|node| node.record(&change.root));
        let Some(root) = in_memory.or(host.disk.latest(&change.root)) else { return false };
        let is_known = takes_for_active(writer, host)
            && writer.node.as_ref().is_some_and(|node| node.routes_to(host.me.id, &change.root));
        let is_excused =
            self.operator.is_enabled || host.full_at.is_some_and(|at| at + MAX_RESPONSE_DELAY * 2 > self.now);
        root.life > change.life
            || !change.is_on(&host.disk) && (!is_known || is_excused || self.is_overdue(change))
    }

    /// Returns `true` if a write has waited as long as it may for the holders beyond its quorum.
    fn is_overdue(&self, change: &ExpectedChange) -> bool {
        change.received_at + self.settings.patience * 9 / 10 < self.now
    }

    /// Notes what a node knows as it receives a lookup of [`REUSED_NAME`].
    pub(super) fn observe_lookup(&mut self, host: usize, event: &Event) {
        let Event::Request { ticket, request: Request::Find { text, .. }, .. } = event else { return };
        let Some(node) = self.hosts[host].node.as_ref().filter(|_| text == REUSED_NAME) else { return };
        let uploads =
            self.resources.iter().filter(|resource| resource.name == REUSED_NAME).map(|resource| resource.id);
        let known = uploads.filter(|id| {
            let is_excused = |holder| holds_unnamed(holder, id) && !self.history.named.contains(id);
            self.hosts.iter().any(|holder| node.routes_to(holder.me.id, id) && !is_excused(holder))
        });
        self.history.reads.insert(*ticket, ExpectedRead::Bearers(known.collect()));
    }

    /// Checks a response, if it answers an observed read.
    pub(super) fn check_read(&mut self, host: usize, ticket: Ticket, response: &Response) {
        let error = match self.history.reads.remove(&ticket) {
            Some(ExpectedRead::Change(change, since, cut_off)) => {
                self.missing_change(&change, since, &cut_off, response)
            }
            Some(ExpectedRead::Bearers(known)) => self.missed_bearer(&known, response),
            None => None,
        };
        if let Some(error) = error {
            self.violate(Invariant::AcknowledgedIsDurable, || format!("a read through host {host} {error}"));
        }
    }

    fn missing_change(
        &self,
        change: &ExpectedChange,
        since: Duration,
        cut_off: &[usize],
        response: &Response,
    ) -> Option<String> {
        let is_missing = if let Response::Family { entries, .. } = response {
            // A paused node is on the other side of a partition, where an earlier copy may await it.
            let was_partitioned = cut_off.iter().any(|host| self.has_resource(*host, &change.root));
            !change.is_in(&entries[0].record) && !was_partitioned
        } else {
            matches!(response, Response::Refused(Refusal::NotFound { .. }))
        };
        let is_deleted = self
            .history
            .deletions
            .get(&change.root)
            .is_some_and(|at| *at + self.settings.patience * 2 >= since);
        let has_other_members = self.history.views.back().is_some_and(|(at, _)| *at >= since);
        (is_missing && !is_deleted && !has_other_members)
            .then(|| format!("lacks the acknowledged {change:?}: {response:?}"))
    }

    fn missed_bearer(&self, known: &[Digest], response: &Response) -> Option<String> {
        let Response::Found(found) = response else { return None };
        let (_, latest) = self.history.assignments.get(found)?;
        let is_later = |id: &&Digest| {
            !self.history.deletions.contains_key(id)
                && self.history.assignments.get(id).is_some_and(|(first, _)| first > latest)
        };
        known
            .iter()
            .find(is_later)
            .map(|later| format!("resolves '{REUSED_NAME}' to {found:?}, although it knows of {later:?}"))
    }

    /// Notes the time at which a node has assigned [`REUSED_NAME`] to a resource, if it has.
    pub(super) fn observe_assignment(&mut self, host: usize, id: Digest) {
        let record = self.hosts[host].node.as_ref().and_then(|node| node.record(&id));
        if let Some(at) = record.and_then(|record| record.names.assigned_at(REUSED_NAME)) {
            let (first, latest) = self.history.assignments.entry(id).or_insert((at, at));
            *first = at.min(*first);
            *latest = at.max(*latest);
        }
    }
}

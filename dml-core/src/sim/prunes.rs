//! Tables that are pruned at one node and used at another.
//!
//! Each table is uploaded once and pruned at most once. The oracle compares the uses on the disks with the replica from
//! which the prune was planned, and knows nothing of counters.

use alloc::{boxed::Box, collections::BTreeSet, format, string::String, vec::Vec};
use core::time::Duration;

use super::{
    Invariant,
    disk::SimulatedDisk,
    world::{SimEvent, World},
};
use crate::{
    dataset::Dataset,
    id::Digest,
    merge::Merge,
    node::{Authority, Event, Request, Response, Ticket},
    record::{Annotation, Body, Names, Record},
    retention::{Mark, Marks, RecordChange},
};

/// The number of recent tables that are used and pruned.
const OPEN_TABLES: usize = 6;

/// The history of one table.
pub(super) struct PrunableTable {
    id: Digest,
    body: Body,
    name: String,
    /// The edits that have been requested.
    edits: Vec<Ticket>,
    acknowledged: BTreeSet<Ticket>,
    /// All entries that any node has written before the prune. A repeated request can be a use at each of two nodes.
    written: Names,
    /// Set if a mark has been requested, as a training does. That happens only after the plan.
    is_marked: bool,
    /// The names of the replica from which the prune was planned.
    planned: Option<Names>,
    /// Set once a disk has had a use that the plan lacks.
    is_needed: bool,
    /// Set once a disk has had the tombstone.
    is_pruned: bool,
}

fn has_edit(names: &Names, ticket: Ticket) -> bool {
    names.metadata.edits.contains(&format!("{ticket}"))
}

impl PrunableTable {
    fn new(number: usize) -> Self {
        let body = Body::Dataset(Dataset { rows: number as u64, columns: Vec::new(), chunks: Vec::new() });
        Self {
            id: body.id(),
            body,
            name: format!("old-{number}"),
            edits: Vec::new(),
            acknowledged: BTreeSet::new(),
            written: Names::default(),
            is_marked: false,
            planned: None,
            is_needed: false,
            is_pruned: false,
        }
    }

    fn unplanned_edits(&self) -> impl Iterator<Item = &Ticket> {
        self.edits.iter().filter(|edit| self.planned.as_ref().is_some_and(|names| !has_edit(names, **edit)))
    }

    fn observe(&mut self, disk: &SimulatedDisk) {
        let Some(record) = disk.durable().get(&self.id) else { return };
        self.is_pruned |= record.body.is_none();
        self.is_needed = self.is_needed
            || self
                .unplanned_edits()
                .any(|edit| self.acknowledged.contains(edit) && has_edit(&record.names, *edit))
            || self.is_marked && Marks::of(&record.names).time(&Mark::Used).is_some();
    }

    pub(super) fn on_write(&mut self, id: Digest, record: &Record) {
        if id == self.id && record.life == 1 {
            self.written.merge(record.names.clone());
        }
    }

    pub(super) fn on_response(&mut self, ticket: Ticket, response: &Response) {
        if *response == Response::Done && self.edits.contains(&ticket) {
            self.acknowledged.insert(ticket);
        }
    }

    /// Returns `true` if the plan has observed every use.
    fn is_unused(&self) -> bool {
        let has_all_writes = self.planned.clone().is_some_and(|mut names| !names.merge(self.written.clone()));
        has_all_writes && !self.is_marked && self.unplanned_edits().next().is_none()
    }

    /// Forgets the evidence that a lost disk may have been the only one to have.
    pub(super) fn on_disk_lost(&mut self, disk: &SimulatedDisk) {
        if let Some(record) = disk.durable().get(&self.id) {
            self.is_needed &= record.body.is_none();
            self.is_pruned &= record.body.is_some();
        }
    }
}

impl World<'_> {
    /// Uploads, uses or prunes a table at a random node.
    pub(super) fn step_prunes(&mut self) {
        for table in &mut self.machines.tables {
            self.hosts.iter().for_each(|host| table.observe(&host.disk));
        }
        let count = self.machines.tables.len();
        let host = self.rng.below(self.hosts.len());
        let choice = self.rng.below(8);
        if count < OPEN_TABLES || choice == 0 {
            let table = PrunableTable::new(count);
            let upload = Request::create(table.body.clone(), Some(table.name.clone()));
            self.machines.tables.push(table);
            let ticket = self.next_id();
            return self.submit(host, ticket, upload);
        }
        let index = count - 1 - self.rng.below(OPEN_TABLES);
        if choice < 3 {
            self.prune_table(host, index);
        } else if self.machines.tables[index].planned.is_none() {
            self.use_table(host, index);
        }
    }

    fn prune_table(&mut self, host: usize, index: usize) {
        let table = &mut self.machines.tables[index];
        let Some(node) = self.hosts[host].node.as_ref().filter(|_| table.planned.is_none()) else { return };
        let Some(summary) = node.summarize(table.id) else { return };
        table.planned = node.record(&table.id).map(|record| record.names.clone());
        let ticket = self.next_id();
        self.submit(host, ticket, Request::Retain { id: summary.id, change: summary.removal() });
        if self.rng.one_in(2) {
            let other = self.rng.below(self.hosts.len());
            self.use_table(other, index);
        }
    }

    fn use_table(&mut self, host: usize, index: usize) {
        let ticket = self.next_id();
        let table = &mut self.machines.tables[index];
        let request = if table.planned.is_some() && self.rng.one_in(2) {
            table.is_marked = true;
            Request::Retain { id: table.id, change: RecordChange::Mark(Mark::Used.into()) }
        } else {
            table.edits.push(ticket);
            Request::annotate(table.body.clone(), Annotation::Edit(format!("{ticket}")))
        };
        self.submit(host, ticket, request);
    }

    /// Passes a request to a node, as the worker on its machine does.
    fn submit(&mut self, host: usize, ticket: Ticket, request: Request) {
        if !self.hosts[host].is_up() || self.is_shut_out(host) {
            return;
        }
        let time_ms = self.hosts[host].clock.wall(self.now);
        let event = Event::Request { ticket, request, authority: Authority::Cluster, time_ms };
        let event = Box::new(event);
        let incarnation = self.hosts[host].incarnation;
        self.schedule_in(Duration::ZERO, SimEvent::Read { host, incarnation, event });
    }

    /// Checks that the converged cluster has the tables that were used, under their names, and none that was only pruned.
    pub(super) fn check_prunes(&mut self) {
        for table in core::mem::take(&mut self.machines.tables) {
            let mut replicas = self.hosts.iter().filter_map(|host| host.disk.durable().get(&table.id));
            let live = replicas.find(|record| record.body.is_some());
            let PrunableTable { name, id, .. } = &table;
            if table.is_needed && live.is_none_or(|record| record.names.assigned_at(name).is_none()) {
                self.violate(Invariant::AcknowledgedIsDurable, || {
                    format!("'{name}' ({id:?}) is gone, although the prune did not observe its use")
                });
            } else if table.is_pruned && table.is_unused() && live.is_some() {
                self.violate(Invariant::DeletedStaysDeleted, || {
                    format!("the pruned '{name}' ({id:?}) is back")
                });
            }
            self.machines.counts.undone_prunes += u64::from(table.is_pruned && table.is_needed);
        }
    }
}

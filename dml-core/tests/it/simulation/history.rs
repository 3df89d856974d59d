//! Invariants checked at every event: each work unit has one lease holder, finished work is not repeated, acknowledged
//! writes are durable, records grow monotonically, and blob references are exact.

#![allow(clippy::wildcard_enum_match_arm)]

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use dml_core::{
    Body, Digest, Merge, Node, Record,
    lease::{Lease, Slot, WorkUnit},
    node::{Assignment, Effect, Event, Refusal, Report, Request, Response, Ticket, WorkOutcome},
};

/// A lease whose grant was observed.
struct ObservedLease {
    worker: String,
    epoch: u64,
    until: Duration,
}

/// The history of a node as observed from outside.
pub(crate) struct NodeHistory {
    lease: Duration,
    held: BTreeMap<Slot, ObservedLease>,
    /// The time of each grant since the last restart, by epoch.
    granted_at: BTreeMap<u64, Duration>,
    /// Number of times each work unit was granted again after its lease expired.
    lost: BTreeMap<Slot, u32>,
    claims: BTreeMap<Ticket, String>,
    /// Unacknowledged reports, each with its lease and the generation of its root record.
    reports: BTreeMap<Ticket, (Lease, u64)>,
    /// The latest version of each record that the node has submitted for writing.
    written: BTreeMap<Digest, Record>,
    /// Total number of work units granted.
    pub(crate) granted: u64,
}

impl NodeHistory {
    pub(crate) fn new(lease: Duration) -> Self {
        Self {
            lease,
            held: BTreeMap::new(),
            granted_at: BTreeMap::new(),
            lost: BTreeMap::new(),
            claims: BTreeMap::new(),
            reports: BTreeMap::new(),
            written: BTreeMap::new(),
            granted: 0,
        }
    }

    /// Returns `true` if a work unit has lost so many leases that the node may soon abandon it.
    pub(crate) fn is_near_lost_lease_limit(&self) -> bool {
        self.lost.values().any(|times| *times >= 3)
    }

    pub(crate) fn on_worker_left(&mut self, worker: u64) {
        self.held.retain(|_, held| held.worker != worker.to_string());
    }

    /// Resets the history after the node has restarted from `disk`.
    pub(crate) fn on_restart(&mut self, disk: &BTreeMap<Digest, Record>) {
        self.held.clear();
        self.granted_at.clear();
        self.lost.clear();
        self.claims.clear();
        self.reports.clear();
        self.written.clone_from(disk);
    }

    /// Updates the history with an event that the node is about to handle.
    pub(crate) fn observe_event(&mut self, node: &Node, now: Duration, event: &Event) {
        let Event::Request { ticket, request, .. } = event else { return };
        match request {
            Request::Claim(claim) => {
                self.claims.insert(*ticket, claim.worker.clone());
            }
            Request::Report(Report { lease, outcome: WorkOutcome::Released { .. }, .. }) => {
                self.held.retain(|slot, held| (*slot, held.epoch) != (lease.slot, lease.epoch));
            }
            Request::Report(Report { lease, .. }) => {
                if self.held.get(&lease.slot).is_some_and(|held| held.until > now)
                    || is_current(node, &lease.slot)
                {
                    self.held.remove(&lease.slot);
                }
                // After a restart or a re-creation, the job may be in an earlier round than this result.
                let job = node.record(&lease.slot.job).and_then(Record::job);
                let generation = node.record(&lease.root).map(|root| root.life);
                let generation =
                    generation.filter(|_| job.is_some_and(|job| job.progress.round >= lease.slot.round));
                self.reports.extend(generation.map(|generation| (*ticket, (*lease, generation))));
            }
            // Canceling or deleting a resource ends its leases.
            Request::Cancel { id } | Request::Delete { id, .. } => self.held.retain(|slot, _| {
                let job = node.record(&slot.job).and_then(Record::job);
                slot.job != *id && job.is_none_or(|job| job.spec.parent != Some(*id))
            }),
            _ => {}
        }
    }

    /// Checks an effect that `event` produced.
    pub(crate) fn check_effect(&mut self, node: &Node, now: Duration, event: &Event, effect: &Effect) {
        match (event, effect) {
            (_, Effect::Reply(ticket, Response::Work(work))) => {
                let worker =
                    self.claims.remove(ticket).expect("work is only assigned in response to a claim");
                work.iter().for_each(|assignment| self.check_grant(node, now, &worker, assignment));
            }
            (
                Event::Request { request: Request::Renew { worker, leases, .. }, .. },
                Effect::Reply(_, Response::Lost(lost)),
            ) => {
                for lease in leases {
                    let held = self.held.get_mut(&lease.slot).filter(|held| held.epoch == lease.epoch);
                    match held {
                        Some(held) if !lost.contains(lease) => held.until = now + self.lease,
                        Some(held) => assert!(
                            held.until <= now || !is_current(node, &lease.slot),
                            "a lease was lost before it expired"
                        ),
                        None if lost.contains(lease) => {}
                        // The lease had ended, but the worker still has the unit and takes the lease back.
                        None => {
                            let other = self.held.get(&lease.slot).filter(|held| held.until > now);
                            // A lease from before the restart replaces a recent grant, whose worker then loses it.
                            let is_inherited = !self.granted_at.contains_key(&lease.epoch);
                            let granted_at = other.and_then(|other| self.granted_at.get(&other.epoch));
                            let replaces =
                                is_inherited && granted_at.is_some_and(|at| now < *at + self.lease / 2);
                            assert!(
                                other.is_none() || replaces,
                                "a lease was renewed while another worker holds it"
                            );
                            assert!(is_current(node, &lease.slot), "a lease on finished work was renewed");
                            let worker = worker.clone();
                            let until = now + self.lease;
                            self.held.insert(lease.slot, ObservedLease { worker, epoch: lease.epoch, until });
                        }
                    }
                }
            }
            _ => {}
        }
    }

    fn check_grant(&mut self, node: &Node, now: Duration, worker: &str, assignment: &Assignment) {
        let slot = assignment.lease.slot;
        let job = node.record(&slot.job).and_then(Record::job).expect("the assigned job exists");
        let parent = job.spec.parent.and_then(|parent| node.record(&parent)?.body.as_ref());
        let cancelled = parent.and_then(Body::as_training).is_some_and(|training| training.is_cancelled());
        assert!(
            !cancelled && job.is_open() && job.progress.round == slot.round,
            "assigned work must still be needed"
        );
        assert!(job.spec.parent.is_none() || parent.is_some(), "the parent of assigned work must exist");
        assert_eq!((&assignment.spec, assignment.progress.state), (&job.spec, job.progress.state));
        match slot.piece {
            WorkUnit::Unit(unit) => {
                assert!(!job.progress.units.contains_key(&unit), "a finished unit must not be assigned again")
            }
            WorkUnit::Fold => {
                assert_eq!(assignment.progress, job.progress, "a reduce step needs all partial results")
            }
        }
        if let Some(before) = self.held.get(&slot) {
            assert!(before.until <= now, "two workers hold a lease on the same work unit");
            *self.lost.entry(slot).or_default() += 1;
        }
        let held =
            ObservedLease { worker: worker.into(), epoch: assignment.lease.epoch, until: now + self.lease };
        self.held.insert(slot, held);
        self.granted_at.insert(assignment.lease.epoch, now);
        self.granted += 1;
    }

    /// Checks that whatever a response acknowledges is durable.
    pub(crate) fn check_response(
        &mut self,
        ticket: Ticket,
        response: &Response,
        disk: &BTreeMap<Digest, Record>,
    ) {
        match response {
            Response::Created { id, .. } => assert!(disk.contains_key(id), "created, but not durable"),
            Response::Done | Response::Refused(Refusal::StaleLease { .. }) => {
                let Some((Lease { slot, root, .. }, generation)) = self.reports.remove(&ticket) else {
                    return;
                };
                let is_same_generation = disk.get(&root).is_some_and(|root| root.life == generation);
                let Some(job) = disk.get(&slot.job).filter(|_| is_same_generation).and_then(Record::job)
                else {
                    return;
                };
                let done = match slot.piece {
                    WorkUnit::Unit(unit) => job.progress.units.contains_key(&unit),
                    WorkUnit::Fold => false,
                };
                assert!(
                    done || job.progress.round > slot.round,
                    "a result was acknowledged, but is not durable"
                );
            }
            _ => {}
        }
    }

    /// Checks that a record about to be written has lost no state. `None` removes a record of a deleted resource.
    pub(crate) fn check_monotonic(&mut self, id: Digest, record: Option<&Record>) {
        let Some(record) = record else {
            self.written.remove(&id);
            return;
        };
        if let Some(before) = self.written.insert(id, record.clone()) {
            let mut merged = before;
            merged.merge(record.clone());
            assert_eq!(&merged, record, "a record lost state");
        }
    }

    /// Checks that the node tracks exactly the blobs that its records reference.
    pub(crate) fn check_references(&self, node: &Node, blobs: impl Iterator<Item = Digest>) {
        let records = self.written.keys().filter_map(|id| node.record(id)?.body.as_ref());
        let referenced: BTreeSet<Digest> = records.flat_map(Body::blobs).collect();
        for blob in blobs {
            assert_eq!(node.refers_to(&blob), referenced.contains(&blob), "references are exact");
        }
    }
}

/// Returns `true` if the node would accept a result for this slot now.
fn is_current(node: &Node, slot: &Slot) -> bool {
    node.record(&slot.job)
        .and_then(Record::job)
        .is_some_and(|job| job.is_open() && job.progress.round == slot.round)
}

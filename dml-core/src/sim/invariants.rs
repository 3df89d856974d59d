//! Invariants checked at every event: records grow monotonically and match the reference run, acknowledged writes are
//! durable on as many disks as the response states, no record references a missing blob, and no work unit has two lease
//! holders while the cluster is stable.

use alloc::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    format,
    string::String,
    vec::Vec,
};
use core::time::Duration;

use super::{
    Invariant,
    acknowledgements::{ExpectedChange, RequestKey},
    coverage::CoveragePoint,
    disk::{SimulatedDisk, id_of},
    reads::ExpectedRead,
    world::World,
};
use crate::{
    id::Digest,
    lease::Slot,
    member::NodeId,
    node::{Create, Event, Message, Report, Request, Response, Ticket, WorkOutcome},
    record::{Annotation, Body, Names, Record},
};

/// A violated invariant and the evidence for it.
pub(super) struct BrokenInvariant {
    pub(super) invariant: Invariant,
    pub(super) detail: String,
}

/// The latest acknowledged write of a resource.
pub(super) struct AckedWrite {
    /// `true` for a creation, `false` for a deletion.
    pub(super) alive: bool,
    pub(super) generation: u64,
    /// The nodes on whose disks the write is durable.
    pub(super) holders: BTreeSet<NodeId>,
}

/// A lease whose grant was observed.
pub(super) struct ObservedLease {
    pub(super) epoch: u64,
    pub(super) worker: String,
    pub(super) expires_at: Duration,
}

/// The furthest progress of a job on any node, with the time at which each step was reached.
#[derive(Default)]
pub(super) struct ObservedProgress {
    pub(super) round: u32,
    pub(super) at: Duration,
    pub(super) units: BTreeMap<u32, Duration>,
}

/// The history of the cluster as observed from outside the nodes.
#[derive(Default)]
pub(super) struct ClusterHistory {
    /// The time of the last event that could make db nodes disagree.
    pub(super) stable_since: Duration,
    blobs: BTreeSet<Digest>,
    pub(super) acked: BTreeMap<Digest, AckedWrite>,
    /// Creation acknowledgments sent between nodes: the sender and its incarnation, the receiver and its incarnation,
    /// and the ticket.
    pub(super) peer_acks: BTreeSet<(NodeId, u32, NodeId, u32, Ticket)>,
    /// The writes that nodes have received and not answered.
    pub(super) expected: BTreeMap<RequestKey, ExpectedChange>,
    /// The unanswered reads whose responses are checked.
    pub(super) reads: BTreeMap<Ticket, ExpectedRead>,
    /// The last time at which any node received or persisted a deletion of each resource.
    pub(super) deletions: BTreeMap<Digest, Duration>,
    /// The earliest and the latest time that any node has recorded for giving the reused name to each upload.
    pub(super) assignments: BTreeMap<Digest, (u64, u64)>,
    /// The uploads for which any node has acknowledged that name.
    pub(super) named: BTreeSet<Digest>,
    /// Lost disks, each with the time of its loss.
    pub(super) lost_disks: Vec<(Duration, SimulatedDisk)>,
    /// Leases granted while the cluster was stable.
    pub(super) stable_leases: BTreeMap<Slot, ObservedLease>,
    /// The leases that were granted as backups.
    pub(super) backups: alloc::collections::BTreeSet<crate::lease::Lease>,
    /// All leases, with their resource and expiry time.
    pub(super) all_leases: BTreeMap<Slot, (Digest, Duration)>,
    /// Progress by job and by the generation of its root record.
    pub(super) progress: BTreeMap<(Digest, u64), ObservedProgress>,
    /// Recent membership changes: the time, and the size of the node's view before the change.
    pub(super) views: VecDeque<(Duration, usize)>,
    /// `true` if the current event reports a result.
    reporting: bool,
    /// The sides that finished a unit, by job, round and partition.
    sides: BTreeMap<(Digest, u32, u32), BTreeSet<u8>>,
    pub(super) collected_tombstones: BTreeSet<(NodeId, Digest)>,
    /// Tombstones that a host will collect with its next write, as host, ID and generation.
    pub(super) pending_tombstone_gc: BTreeSet<(usize, Digest, u64)>,
    /// Total number of work units granted.
    pub(super) granted: u64,
}

/// Maximum time that a response can be in flight.
pub(super) const MAX_RESPONSE_DELAY: Duration = Duration::from_secs(60);

impl ClusterHistory {
    /// Records an event after which db nodes may disagree for a while.
    pub(super) fn mark_unstable(&mut self, now: Duration) {
        self.stable_since = now;
        self.stable_leases.clear();
    }

    /// Records that a blob was stored on some node.
    pub(super) fn record_blob(&mut self, blob: Digest) {
        self.blobs.insert(blob);
    }

    /// Returns all blobs that were ever stored.
    pub(super) fn blobs(&self) -> impl Iterator<Item = Digest> + use<'_> {
        self.blobs.iter().copied()
    }

    /// Records the loss of a disk and its contents.
    pub(super) fn record_lost_disk(&mut self, now: Duration, disk: SimulatedDisk) {
        self.lost_disks.push((now, disk));
    }

    /// Records a change to a node's membership view, which had `before` peers.
    pub(super) fn record_view_change(&mut self, now: Duration, before: usize) {
        self.views.push_back((now, before));
        while self.views.front().is_some_and(|(at, _)| *at + MAX_RESPONSE_DELAY < now) {
            self.views.pop_front();
        }
    }
}

impl World<'_> {
    /// Updates the history with an event that a node is about to ingest.
    pub(super) fn observe_event(&mut self, host: usize, event: &Event) {
        let request = match event {
            Event::Request { request, .. } => request,
            Event::Letter(envelope) => {
                let Message::Ask { request, ticket, .. } = &envelope.message else {
                    self.history.reporting = false;
                    return self.observe_merge(host, envelope);
                };
                // A duplicate request has no effect.
                if self.hosts[host]
                    .node
                    .as_ref()
                    .is_some_and(|node| node.is_duplicate_request(envelope.from, *ticket))
                {
                    self.history.reporting = false;
                    return;
                }
                &**request
            }
            Event::Gone(_) | Event::Persisted(_) | Event::Active(_) | Event::Inactive(_) => {
                self.history.reporting = false;
                return;
            }
            Event::Full(_) | Event::Tick => {
                self.history.reporting = false;
                return;
            }
        };
        self.history.reporting = matches!(request, Request::Report(_));
        let history = &mut self.history;
        match request {
            Request::Create(Create { annotation: Some(Annotation::Edit(_)), .. }) => {}
            Request::Create(Create { body, .. }) => {
                let id = body.id();
                if history.acked.get(&id).is_some_and(|acked| !acked.alive) {
                    history.acked.remove(&id);
                }
                history.stable_leases.clear();
            }
            Request::Delete { id, .. } => {
                history.deletions.insert(*id, self.now);
                if history.acked.get(id).is_some_and(|acked| acked.alive) {
                    history.acked.remove(id);
                }
                history.stable_leases.clear();
                history.all_leases.retain(|_, (root, _)| root != id);
            }
            Request::Cancel { .. } => history.stable_leases.clear(),
            Request::Report(Report { lease, outcome, .. }) => {
                let released = matches!(outcome, WorkOutcome::Released { .. });
                if !released
                    || history
                        .stable_leases
                        .get(&lease.slot)
                        .is_some_and(|observed| observed.epoch == lease.epoch)
                {
                    history.stable_leases.remove(&lease.slot);
                }
                history.all_leases.remove(&lease.slot);
            }
            Request::Leave { worker, .. } => {
                history.stable_leases.retain(|_, observed| observed.worker != *worker)
            }
            Request::Find { .. } | Request::List { .. } | Request::Watch { .. } | Request::Claim(_) => {}
            Request::Renew { .. }
            | Request::Redeem { .. }
            | Request::Locate { .. }
            | Request::Route { .. }
            | Request::Users { .. } => {}
            Request::Leases { .. } | Request::Workers => {}
            Request::Bearers { .. } | Request::ListSegments { .. } | Request::Retain { .. } => {}
        }
    }

    /// Records that a node has sent or received an instruction to collect these tombstones.
    pub(super) fn observe_tombstone_gc(&mut self, host: usize, dead: &[(Digest, u64)]) {
        self.history
            .pending_tombstone_gc
            .extend(dead.iter().map(|(id, generation)| (host, *id, *generation)));
    }

    /// Checks a write that a node is about to persist.
    pub(super) fn check_persist(&mut self, host: usize, records: &[(Digest, Option<Record>)]) {
        let recreated = records.iter().filter(|(id, record)| self.is_recreated(host, id, record));
        let recreated: BTreeSet<Digest> = recreated.map(|(id, _)| *id).collect();
        recreated.iter().for_each(|id| self.check_removal(host, *id));
        let handed_off = self.check_handoffs(host, records);
        for (id, record) in records.iter().filter(|(id, _)| !handed_off.contains(id)) {
            match record {
                Some(record) => self.check_update(host, *id, record, recreated.contains(id)),
                None => self.check_removal(host, *id),
            }
        }
        self.history.pending_tombstone_gc.retain(|(at, ..)| *at != host);
    }

    /// Returns `true` if one write both collects a tombstone and re-creates the resource in generation 1.
    fn is_recreated(&self, host: usize, id: &Digest, record: &Option<Record>) -> bool {
        let Some(before) = self.hosts[host].disk.latest(id).filter(|before| before.body.is_none()) else {
            return false;
        };
        let is_first_generation =
            record.as_ref().is_some_and(|record| record.body.is_some() && record.life == 1);
        is_first_generation && self.history.pending_tombstone_gc.contains(&(host, *id, before.life))
    }

    fn check_update(&mut self, host: usize, key: Digest, record: &Record, recreated: bool) {
        let id = id_of(key, record);
        self.observe_assignment(host, id);
        self.machines.tables.iter_mut().for_each(|table| table.on_write(id, record));
        if record.body.is_none() {
            self.history.deletions.insert(id, self.now);
        }
        let disk = &self.hosts[host].disk;
        let before = disk.latest(&id).filter(|_| !recreated).cloned();
        let body = record.body.iter();
        let missing = body.flat_map(Body::blobs).find(|blob| !disk.has(blob) && !disk.lost.contains(blob));
        if let Some(blob) = missing {
            self.violate(Invariant::BlobsAreThere, || {
                format!("host {host} writes {id:?}, which references the missing blob {blob:?}")
            });
        }
        let root = record.job().and_then(|job| job.spec.parent).unwrap_or(id);
        let (root_before, root_generation) = self.generations(host, &root);
        if let Some(before) = &before {
            // The jobs of a deleted and re-created training start over.
            let is_new_generation = root != id && root_generation > root_before;
            if id == key && !has_grown(before, record) && !is_new_generation {
                self.violate(Invariant::RecordsGrow, || {
                    format!("host {host} loses state of {id:?}: {before:?} became {record:?}")
                });
            }
            if before.body.is_none() && record.body.is_some() {
                self.cover(CoveragePoint::MadeAgain);
            }
        }
        match &record.body {
            Some(Body::Job(job)) => {
                let known = self
                    .reference_run(&id)
                    .is_some_and(|reference_run| reference_run.passes_through(&job.progress));
                if !known {
                    self.violate(Invariant::SameBytes, || {
                        format!("host {host} deviates from the reference run: {id:?} {:?}", job.progress)
                    });
                }
                self.record_progress(host, id, root_generation, before.as_ref(), &job.progress);
            }
            Some(Body::Training(training)) if training.stops > 0 && !training.is_cancelled() => {
                self.cover(CoveragePoint::TakenUpAgain);
            }
            Some(
                Body::Training(_) | Body::Study(_) | Body::Dataset(_) | Body::Token(_) | Body::Revocation(_),
            )
            | None => {}
        }
    }

    /// Returns a record's generation on disk and in the node's memory, with 0 where it is absent.
    fn generations(&self, host: usize, id: &Digest) -> (u64, u64) {
        let disk = &self.hosts[host].disk;
        let node = self.hosts[host].node.as_ref();
        let generation = |record: Option<&Record>| record.map_or(0, |record| record.life);
        (generation(disk.latest(id)), generation(node.and_then(|node| node.record(id))))
    }

    fn record_progress(
        &mut self,
        host: usize,
        id: Digest,
        generation: u64,
        before: Option<&Record>,
        progress: &crate::Progress,
    ) {
        let now = self.now;
        let reached = self.history.progress.entry((id, generation)).or_default();
        if progress.round > reached.round {
            *reached = ObservedProgress { round: progress.round, at: now, units: BTreeMap::new() };
        }
        if progress.round == reached.round {
            for unit in progress.units.keys() {
                reached.units.entry(*unit).or_insert(now);
            }
        }
        let earlier = before.and_then(Record::job).map_or(0, |job| job.progress.units.len());
        let Some((partition, side)) = self.network.partition(super::network::Endpoint::Host(host)) else {
            return;
        };
        if self.history.reporting && progress.units.len() > earlier {
            let sides = self.history.sides.entry((id, progress.round, partition)).or_default();
            sides.insert(side);
            if sides.len() > 1 {
                self.cover(CoveragePoint::BothSidesFinished);
            }
        }
    }

    /// Checks the removal of a record, which must be a collected tombstone or the child of a deleted resource.
    fn check_removal(&mut self, host: usize, id: Digest) {
        let disk = &self.hosts[host].disk;
        let Some(before) = disk.latest(&id) else { return };
        match before.job().and_then(|job| job.spec.parent) {
            _ if before.body.is_none() => {
                let generation = before.life;
                self.history.collected_tombstones.insert((self.hosts[host].me.id, id));
                // The resource was deleted, even if the client never received the acknowledgment.
                let is_superseded = |acked: &AckedWrite| acked.alive && acked.generation < generation;
                if self.history.acked.get(&id).is_some_and(is_superseded) {
                    self.history.acked.remove(&id);
                }
                self.cover(CoveragePoint::Buried);
                // Generations restart at 1 after a tombstone is collected.
                let jobs: Vec<Digest> = self.jobs_of(&id);
                self.history.progress.retain(|(job, _), _| !jobs.contains(job));
            }
            Some(parent) => {
                let (disk_generation, generation) = self.generations(host, &parent);
                if generation % 2 == 1 && generation == disk_generation {
                    self.violate(Invariant::RecordsGrow, || {
                        format!("host {host} removes {id:?}, whose parent still exists")
                    });
                }
            }
            None => self.violate(Invariant::RecordsGrow, || {
                format!("host {host} removes {id:?}, which was never deleted")
            }),
        }
    }

    /// Checks that no record references the blobs that a node discards.
    pub(super) fn check_discard(&mut self, host: usize, blobs: &[Digest]) {
        let host_state = &self.hosts[host];
        let bodies = host_state.disk.durable().values().filter_map(|record| record.body.as_ref());
        let referenced: BTreeSet<Digest> = bodies.flat_map(Body::blobs).collect();
        let wrong = blobs.iter().find(|blob| {
            referenced.contains(blob) || host_state.node.as_ref().is_some_and(|node| node.refers_to(blob))
        });
        if let Some(blob) = wrong.copied() {
            self.violate(Invariant::BlobsAreThere, || {
                format!("host {host} discards {blob:?}, which a record references")
            });
        }
    }

    /// Checks a node's response against the state of the cluster.
    pub(super) fn check_response(&mut self, host: usize, ticket: Ticket, response: &Response) {
        self.machines.tables.iter_mut().for_each(|table| table.on_response(ticket, response));
        self.check_read(host, ticket, response);
        if !self.hosts[host].is_relaying {
            self.check_change((host, self.hosts[host].incarnation, None, ticket), response);
        }
        match response {
            // A relayed acknowledgment was checked when the other node sent it.
            Response::Created { .. } if self.hosts[host].is_relaying => {}
            Response::Created { id, replicas, .. } => self.check_write_ack(host, *id, true, Some(*replicas)),
            Response::Done => {
                if let Some(id) = self.requests.get(&ticket).and_then(|request| request.deletes) {
                    self.check_write_ack(host, id, false, None);
                }
            }
            Response::Work(work) => {
                let worker =
                    self.requests.get(&ticket).and_then(|request| request.claims.clone()).unwrap_or_default();
                for assignment in work {
                    self.check_grant(host, &worker, assignment);
                }
            }
            Response::Lost(lost) => self.check_renewal(host, ticket, lost),
            Response::Found(_)
                if self.requests.get(&ticket).is_some_and(|request| request.deletes.is_some()) =>
            {
                self.cover(CoveragePoint::NameTaken);
            }
            Response::Found(_)
            | Response::Bearers(_)
            | Response::Matches { .. }
            | Response::Page { .. }
            | Response::Family { .. }
            | Response::Workers(_) => {}
            Response::Route(_) | Response::Users(_) | Response::Leases(_) | Response::Refused(_) => {}
        }
    }
}

/// Returns `true` if `now` has all that the simulated requests have stored in `before`, other than the creation time.
pub(super) fn has_entries(now: &Names, before: &Names) -> bool {
    let deletions = &now.deletions;
    now.assignments.includes(&before.assignments)
        && now.metadata.edits.is_superset(&before.metadata.edits)
        && now.creations.includes(&before.creations)
        && now.uses.includes(&before.uses)
        && deletions.creations.includes(&before.deletions.creations)
        && deletions.uses.includes(&before.deletions.uses)
        && deletions.blind_life >= before.deletions.blind_life
        && deletions.removed_life >= before.deletions.removed_life
        && now.deleted_names.is_superset(&before.deleted_names)
        && now.revived_life >= before.revived_life
        && now.marks.includes(&before.marks)
        && now.removed_marks.includes(&before.removed_marks)
}

/// Returns `true` if `now` contains all the state of `before`. Avoids `merge`, which may itself be buggy.
pub(super) fn has_grown(before: &Record, now: &Record) -> bool {
    if before.life != now.life {
        return before.life < now.life;
    }
    let names = has_entries(&now.names, &before.names)
        && before.names.created_ms.is_none_or(|at| now.names.created_ms.is_some_and(|now| now <= at));
    let content = match (&before.body, &now.body) {
        (None, None) => true,
        (Some(Body::Dataset(before)), Some(Body::Dataset(now))) => before == now,
        (Some(Body::Training(before)), Some(Body::Training(now))) => {
            before.spec == now.spec && before.stops <= now.stops && before.priority <= now.priority
        }
        (Some(Body::Study(before)), Some(Body::Study(now))) => {
            before.spec == now.spec && before.stops <= now.stops && before.priority <= now.priority
        }
        (Some(Body::Job(before)), Some(Body::Job(now))) => {
            let old = &before.progress;
            let new = &now.progress;
            let same_round = new.round == old.round && new.state == old.state;
            let units = old.units.iter().all(|(unit, partial)| new.units.get(unit) == Some(partial));
            before.spec == now.spec && (new.round > old.round || same_round && units)
        }
        _ => false,
    };
    names && content
}

//! Replication: sending changes to other holders, and merging theirs.
//!
//! A change is sent to all holders of its resource as a delta, which is a small record that produces the
//! change when merged (Almeida, Shoker, Baquero 2018, "Delta state replicated data types"). Merging is
//! commutative, associative and idempotent, so deltas may be combined, reordered or duplicated. An
//! unacknowledged delta is resent as the current record, which subsumes it, less the units that other deltas carry.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use core::time::Duration;

use super::{Message, Node, ResourceRecords, catalog::Catalog, outbox::ReplicationBatch};
use crate::{
    id::Digest,
    injected_bugs::{self, Bug},
    job::{Job, Progress},
    member::NodeId,
    merge::Merge,
    record::{self, Body, Record},
    replication::transfer_time,
};

/// Changes by record ID: a delta to merge, or `None` to send the full record.
pub(super) type Deltas = BTreeMap<Digest, Option<Record>>;

/// The effect of merging a record into the catalog.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MergeOutcome {
    /// The record contained nothing new.
    Unchanged,
    /// Only units of the job's current round were added, and the job is still open.
    UnitsAdded,
    /// Any other change.
    Changed,
}

/// The number of blobs above which no further full replica is added to a batch.
const MAX_BATCH_BLOBS: usize = 256;
/// The size limit for the blobs of a batch. A larger resource is sent in a batch of its own.
const MAX_BATCH_BYTES: u64 = 1 << 20;

/// The delay before a batch is first resent. It doubles with each retry.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// The maximum delay before a large batch is first resent.
const MAX_LARGE_RETRY_DELAY: Duration = Duration::from_secs(10);

/// The minimum interval between batches that only add finished units to large jobs. Each batch costs its receiver a
/// durable write, whereas a crash of the owner costs only the recomputation of these units.
const PACING_INTERVAL: Duration = Duration::from_millis(100);

/// The number of units per round from which a job's deltas are paced.
const MIN_UNITS_FOR_PACING: u32 = 16;

impl Node {
    /// Queues a local change for persistence and replication. If `delta` is `None`, the full record is sent.
    pub(super) fn record_change(&mut self, id: Digest, delta: Option<Record>) {
        self.journal.mark_dirty(id);
        self.add_pending_delta(id, delta);
    }

    /// Queues a change that only adds finished units to a job, which can be persisted as a patch.
    pub(super) fn record_units(&mut self, id: Digest, units: Record) {
        if units.job().is_some_and(|job| job.spec.window().is_some()) {
            // The window may have moved on to further trials.
            self.scheduler.wake(&id);
        }
        self.journal.mark_units_dirty(id, &units);
        self.add_pending_delta(id, Some(units));
    }

    pub(super) fn add_pending_delta(&mut self, id: Digest, delta: Option<Record>) {
        self.handoffs.restart(&self.catalog.root(id));
        add_delta(&mut self.pending_deltas, id, delta);
    }

    /// Moves the pending deltas to the outboxes of all active holders other than `except`.
    pub(super) fn queue_deltas(&mut self, except: Option<NodeId>) {
        for (id, delta) in core::mem::take(&mut self.pending_deltas) {
            let root = self.catalog.root(id);
            for (peer_id, peer) in &mut self.peers {
                let is_planned =
                    self.planned_replicas.get(&root).is_some_and(|planned| planned.contains_key(peer_id));
                let holds = self.routing.replica_state(*peer_id, &root).is_some();
                // A full replica that is still queued will include this change, so no delta is needed. One
                // that has already been sent will not, so its receiver needs the delta even though its
                // routing row does not list the resource yet.
                let needs_delta = holds || is_planned && !peer.outbox.has_full_replica_queued(&root);
                if !peer.active || !needs_delta || Some(*peer_id) == except {
                    continue;
                }
                add_delta(peer.outbox.deltas.entry(root).or_default(), id, delta.clone());
            }
        }
    }

    /// Handles a change to a peer's routing row for `root`, which ends any planned transfer to that peer.
    pub(super) fn on_replica_stored(&mut self, at: NodeId, root: &Digest) {
        if let Some(planned) = self.planned_replicas.get_mut(root) {
            planned.remove(&at);
            if planned.is_empty() {
                self.planned_replicas.remove(root);
            }
        }
        // If another node placed this replica, the acknowledgement went to that node.
        self.repeat_pending_writes(at, Some(root));
    }

    /// Cancels the replicas planned for a lost peer. Its acknowledgements no longer count, because it may
    /// return without its disk.
    pub(super) fn cancel_replication_to(&mut self, id: NodeId) {
        for pending in &mut self.pending_writes {
            pending.durable_on.remove(&id);
        }
        self.planned_replicas.retain(|_, planned| {
            planned.remove(&id);
            !planned.is_empty()
        });
    }

    pub(super) fn queue_full_replicas(&mut self, to: NodeId, roots: impl IntoIterator<Item = Digest>) {
        for root in roots {
            if let Some(peer) = self.peers.get_mut(&to).filter(|peer| peer.active) {
                peer.outbox.queue_full_replica(root, self.catalog.bytes(&root) > MAX_BATCH_BYTES);
            }
        }
    }

    /// Sends batches from each outbox, up to the limits on batches in flight.
    pub(super) fn send_batches(&mut self) {
        let awaited: BTreeSet<Digest> = self.pending_writes.iter().map(|pending| pending.root).collect();
        for to in self.active_peers() {
            while let Some((batch, families)) = self.next_batch(to, &awaited) {
                self.send(to, Message::Copy { batch, families });
            }
        }
    }

    /// Builds the next batch for a peer and registers it as in flight. Returns its number and records.
    fn next_batch(&mut self, to: NodeId, awaited: &BTreeSet<Digest>) -> Option<(u64, Vec<ResourceRecords>)> {
        let outbox = &mut self.peers.get_mut(&to)?.outbox;
        let mut families = Vec::new();
        let mut roots = BTreeMap::new();
        let mut partial = BTreeMap::new();
        let mut bytes = 0;
        let mut blobs = 0;
        let is_paced =
            |root: &Digest, deltas: &Deltas| self.owned.contains(root) && can_pace(&self.catalog, deltas);
        while families.is_empty() {
            let (full_roots, delta_roots) = outbox.next_roots(awaited, is_paced);
            if full_roots.is_empty() && delta_roots.is_empty() {
                return None;
            }
            for root in full_roots {
                let size = self.catalog.bytes(&root);
                let exceeds_limit = size.saturating_add(bytes) > MAX_BATCH_BYTES || blobs > MAX_BATCH_BLOBS;
                if !families.is_empty() && exceeds_limit {
                    continue;
                }
                outbox.dequeue(&root);
                let ids = self.catalog.resource_records(root);
                if let Some(resource) =
                    records_to_send(&self.catalog, root, ids.into_iter().map(|id| (id, None)))
                {
                    bytes += size;
                    blobs += resource.blobs().count();
                    families.push(resource);
                    roots.insert(root, None);
                }
            }
            for root in delta_roots {
                let changes = outbox.deltas.remove(&root).unwrap_or_default();
                let ids = changes.keys().copied().collect();
                if is_paced(&root, &changes) {
                    outbox.paced_until.get_or_insert(self.now + PACING_INTERVAL);
                }
                partial.extend(
                    changes
                        .iter()
                        .filter_map(|(id, delta)| Some((*id, delta.as_ref()?.job()?.progress.clone()))),
                );
                if let Some(resource) = records_to_send(&self.catalog, root, changes) {
                    families.push(resource);
                    roots.insert(root, Some(ids));
                }
            }
        }
        outbox.last_batch += 1;
        let now = self.now;
        let change = self.change_seq;
        let is_large = bytes > MAX_BATCH_BYTES;
        let mut deadline = now + self.settings.copy_patience + transfer_time(bytes);
        let mut retry_at = now + RETRY_DELAY;
        let mut backoff = 2 * RETRY_DELAY;
        if is_large {
            // The receiver must first fetch this batch's blobs and those of earlier batches, so allow more
            // time.
            let copying = outbox.in_flight.values().flat_map(|batch| full_replica_roots(&batch.roots));
            let before = copying.map(|root| self.catalog.bytes(&root));
            deadline += transfer_time(before.fold(0, u64::saturating_add));
            backoff = ((deadline - now) / 8).min(MAX_LARGE_RETRY_DELAY);
            retry_at = now + backoff;
        }
        outbox.in_flight.insert(
            outbox.last_batch,
            ReplicationBatch { roots, partial, change_seq: change, retry_at, backoff, deadline, is_large },
        );
        Some((outbox.last_batch, families))
    }

    /// Merges a replication batch, and acknowledges it once it is durable.
    pub(super) fn on_batch(&mut self, from: NodeId, batch: u64, families: Vec<ResourceRecords>) {
        let mut refused = Vec::new();
        for resource in families {
            let root = resource.root;
            // A replica that is about to be dropped still merges the records, in case its handoff is abandoned.
            let is_dropping = self.handoffs.is_dropping(&root);
            if self.rejects_replica(&root) || !self.merge_resource(from, resource) || is_dropping {
                refused.push(root);
            }
        }
        // Even a batch with nothing new must wait for the latest write. Its records may be in memory from an
        // earlier message, but not yet on disk.
        let last = if self.journal.is_empty() {
            self.in_flight_writes.keys().next_back().copied()
        } else {
            Some(self.write_seq + 1)
        };
        match last {
            Some(write) => {
                self.in_flight_writes.entry(write).or_default().batch_acks.push((from, batch, refused))
            }
            None => self.send(from, Message::Copied { batch, refused }),
        }
    }

    /// Merges the records of one resource. Returns `false` if they are invalid, belong to an earlier
    /// generation, or lack a root record that this node needs.
    fn merge_resource(&mut self, from: NodeId, resource: ResourceRecords) -> bool {
        let ResourceRecords { root, life, mut records } = resource;
        // Reject records that could not be read after a restart or could not be scheduled.
        let is_valid = |record: &Record| {
            record.v == record::VERSION && record.body.as_ref().is_none_or(Body::is_within_limits)
        };
        if !records.iter().all(|(_, record)| is_valid(record)) {
            return false;
        }
        // Merge the root first, because `belongs` accepts a job only if its parent is known.
        records.sort_by_key(|(id, _)| *id != root);
        // Flush earlier local changes to all holders now. The deltas queued below skip the sender, which
        // already has them.
        self.queue_deltas(None);
        // Generations order creations and deletions. Child records have no tombstones, so this comparison is
        // what keeps a stale replica from restoring them.
        let local = self.catalog.get(&root).map_or(0, |record| record.life);
        if life < local && !injected_bugs::is_injected(Bug::TombstoneGivesWay) {
            // The sender is behind, so send it the current generation.
            self.queue_full_replicas(from, [root]);
            return false;
        }
        let mut replaced = None;
        if life > local {
            // A later generation replaces the local one, which requires its root record.
            let later = records.iter().find(|(id, record)| *id == root && record.life == life);
            let Some((_, later)) = later else {
                self.send(from, Message::Want { roots: alloc::vec![root] });
                return false;
            };
            if !self.outlive_deletion(from, root, later) {
                replaced = self.catalog.get(&root).map(|record| record.names.clone());
                self.drop_children(root);
            }
        }
        let mut merged = Vec::new();
        for (id, record) in records {
            if !self.belongs(root, life, id, &record) {
                continue;
            }
            let delta = record.clone();
            match self.merge_record(id, record) {
                MergeOutcome::Unchanged => {}
                outcome @ (MergeOutcome::UnitsAdded | MergeOutcome::Changed) => {
                    merged.push((id, delta, outcome))
                }
            }
        }
        let mut has_changed = false;
        let has_root_changed =
            merged.iter().any(|(id, _, outcome)| *id == root && *outcome == MergeOutcome::Changed);
        for (id, delta, outcome) in merged {
            has_changed |= outcome == MergeOutcome::Changed;
            // A drain does not start over for the progress of running jobs, or it would never end. Their owner
            // sends that to the keepers too.
            if id == root || !self.is_draining() {
                self.handoffs.restart(&root);
            }
            if self.owned.contains(&root) {
                self.drop_finished_leases(id, &delta);
            }
            // Only the owner forwards what it merges. Other holders just persist it, because the sender or
            // the owner sends it to everyone else.
            match (self.owned.contains(&root), outcome) {
                (true, MergeOutcome::UnitsAdded) => self.record_units(id, delta),
                (true, _) => self.record_change(id, Some(delta)),
                (false, MergeOutcome::UnitsAdded) => self.journal.mark_units_dirty(id, &delta),
                (false, _) => self.journal.mark_dirty(id),
            }
        }
        if !self.pending_deltas.is_empty() {
            self.queue_deltas(Some(from));
        }
        if has_root_changed {
            self.apply_deletions(root, replaced.as_ref());
        }
        if has_changed {
            // A resource that appeared finished may be unfinished again.
            self.catalog.reindex_dependencies(root);
        }
        if !self.owned.contains(&root) {
            self.apply_owner(root, self.owner(&root), Some(from));
        } else if has_changed {
            self.refresh_jobs(root);
        }
        true
    }

    /// Returns `true` if a record is this generation's root or a child of the root, and its ID matches its
    /// content.
    pub(super) fn belongs(&self, root: Digest, life: u64, id: Digest, record: &Record) -> bool {
        let names_itself = record.id().is_none_or(|own| own == id);
        if id == root {
            return names_itself && record.life == life;
        }
        let is_child = record.body.as_ref().and_then(Body::parent_id) == Some(root);
        names_itself && is_child && self.catalog.parent(&root).is_some()
    }

    /// Merges a record into the catalog.
    pub(super) fn merge_record(&mut self, id: Digest, record: Record) -> MergeOutcome {
        let Some(local) = self.catalog.get(&id) else {
            self.catalog.put(id, record);
            return MergeOutcome::Changed;
        };
        if let (Some(local), Some(remote)) = (local.job(), record.job())
            && remote.diverges(local)
        {
            self.counters.divergences += 1;
        }
        if let Some(outcome) = self.catalog.add_units(id, &record) {
            return outcome;
        }
        let mut changed = false;
        self.catalog.update(id, |local| changed = local.merge(record));
        if changed { MergeOutcome::Changed } else { MergeOutcome::Unchanged }
    }

    /// Removes the child jobs of a generation that has ended. They need no tombstones, because they can only
    /// return with their root.
    pub(super) fn drop_children(&mut self, root: Digest) {
        for id in self.catalog.resource_records(root).into_iter().filter(|id| *id != root) {
            self.close_job(id);
            self.catalog.remove(id);
            self.journal.mark_dirty(id);
        }
    }

    /// Handles a peer's acknowledgement that a batch is durable.
    pub(super) fn on_batch_ack(&mut self, at: NodeId, number: u64, refused: &[Digest]) {
        let Some(peer) = self.peers.get_mut(&at) else { return };
        let Some(batch) = peer.outbox.in_flight.remove(&number) else { return };
        self.handoffs.on_batch_ack(at, number, &batch, refused);
        // The replica stays planned until the peer's routing row lists it, so check it again later.
        self.under_replicated
            .extend(full_replica_roots(&batch.roots).filter(|root| self.planned_replicas.contains_key(root)));
        for pending in &mut self.pending_writes {
            if pending.is_in(&batch) && !refused.contains(&pending.root) {
                pending.durable_on.insert(at);
            }
        }
    }

    /// Resends unacknowledged batches, and replaces those whose deadline has passed.
    pub(super) fn expire_batches(&mut self) {
        self.resend_batches();
        let now = self.now;
        let timeout = self.settings.copy_patience;
        for (id, peer) in self.peers.iter_mut().filter(|(_, peer)| peer.active) {
            peer.outbox.paced_until.take_if(|until| *until <= now);
            let late: Vec<u64> = peer
                .outbox
                .in_flight
                .iter()
                .filter(|(_, batch)| batch.deadline <= now)
                .map(|(n, _)| *n)
                .collect();
            for batch in late {
                peer.outbox.avoided_until = now + timeout;
                let roots = peer.outbox.in_flight.remove(&batch).map(|batch| batch.roots);
                for (root, ids) in roots.into_iter().flatten() {
                    // A peer that missed a delta may lack the resource, so it gets a full replica, as does a
                    // known holder. A new replica that timed out is placed again, preferably elsewhere.
                    if ids.is_some() || self.routing.replica_state(*id, &root).is_some() {
                        peer.outbox.queue_full_replica(root, self.catalog.bytes(&root) > MAX_BATCH_BYTES);
                    } else {
                        self.planned_replicas.entry(root).or_default().remove(id);
                        self.placement_queue.insert(root);
                    }
                }
            }
        }
    }

    /// Resends the batches that are due for a retry, with the current version of each record. A peer that has
    /// just started drops messages from senders that it does not know yet.
    fn resend_batches(&mut self) {
        let now = self.now;
        let mut messages = Vec::new();
        for (id, peer) in self.peers.iter_mut().filter(|(_, peer)| peer.active) {
            let due = peer
                .outbox
                .in_flight
                .iter_mut()
                .filter(|(_, batch)| batch.retry_at <= now && batch.deadline > now);
            for (number, batch) in due {
                batch.retry_at = now + batch.backoff;
                batch.backoff *= 2;
                let families = batch.roots.iter().filter_map(|(root, ids)| {
                    let ids = ids
                        .clone()
                        .unwrap_or_else(|| self.catalog.resource_records(*root).into_iter().collect());
                    let delta = |id| with_units_of(self.catalog.get(&id)?, batch.partial.get(&id)?);
                    records_to_send(&self.catalog, *root, ids.into_iter().map(|id| (id, delta(id))))
                });
                messages.push((*id, Message::Copy { batch: *number, families: families.collect() }));
            }
        }
        messages.into_iter().for_each(|(id, message)| self.send(id, message));
    }

    pub(super) fn replication_deadline(&self) -> Option<Duration> {
        let outboxes = self.peers.values().filter(|peer| peer.active);
        let sent = outboxes.filter_map(|peer| peer.outbox.deadline());
        sent.chain(self.writes_deadline()).min()
    }
}

/// Merges a delta into the pending changes. A full record (`None`) subsumes any delta.
fn add_delta(changes: &mut Deltas, id: Digest, delta: Option<Record>) {
    match (changes.get_mut(&id), delta) {
        (Some(Some(before)), Some(delta)) => {
            before.merge(delta);
        }
        (Some(before), None) => *before = None,
        (Some(None), Some(_)) => {}
        (None, delta) => {
            changes.insert(id, delta);
        }
    }
}

/// Returns `true` if all deltas carry finished units of large jobs whose rounds are still incomplete.
fn can_pace(catalog: &Catalog, deltas: &Deltas) -> bool {
    deltas.iter().all(|(id, delta)| {
        let Some((job, delta)) = catalog.job(id).zip(delta.as_ref().and_then(Record::job)) else {
            return false;
        };
        let plan = &job.spec.plan;
        plan.units >= MIN_UNITS_FOR_PACING
            && !delta.progress.units.is_empty()
            && job.is_open()
            && !job.progress.is_ready_to_reduce(plan)
    })
}

/// Copies a job's record with only those finished units that `delta` lists. Returns `None` if that round has ended.
fn with_units_of(record: &Record, delta: &Progress) -> Option<Record> {
    let job = record.job().filter(|job| job.is_open() && job.progress.round == delta.round)?;
    let units = delta.units.keys().filter_map(|unit| Some((*unit, *job.progress.units.get(unit)?)));
    let progress = Progress { units: units.collect(), ..job.progress };
    let body = Body::Job(Job { progress, ..Job::new(job.spec.clone()) });
    Some(Record { names: record.names.clone(), body: Some(body), ..*record })
}

/// Returns the resources that a batch contains in full.
fn full_replica_roots(roots: &BTreeMap<Digest, Option<BTreeSet<Digest>>>) -> impl Iterator<Item = Digest> {
    roots.iter().filter(|(_, ids)| ids.is_none()).map(|(root, _)| *root)
}

/// Collects records of a resource for sending. Returns `None` if the resource has been removed.
fn records_to_send(
    catalog: &Catalog,
    root: Digest,
    ids: impl IntoIterator<Item = (Digest, Option<Record>)>,
) -> Option<ResourceRecords> {
    let life = catalog.get(&root)?.life;
    let records = ids.into_iter().filter_map(|(id, delta)| {
        // A child's delta is dropped if the child has since been removed with its generation.
        let current = catalog.get(&id)?;
        let delta = match delta {
            // The root may start a generation on the receiver, so it lacks nothing but earlier units.
            Some(delta) if id == root => delta.job().and_then(|job| with_units_of(current, &job.progress)),
            delta => delta,
        };
        Some((id, delta.unwrap_or_else(|| current.clone())))
    });
    Some(ResourceRecords { root, life, records: records.collect() })
}

//! Copies: what each other node has yet to be sent, where copies that are missing go, and when a write counts as
//! acknowledged. A change is sent to all who hold the thing as a small record that merges (a delta: Almeida, Shoker,
//! Baquero 2018, "Delta state replicated data types"); what got lost is sent again, whole.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    string::ToString,
    vec::Vec,
};
use core::time::Duration;

use super::{Message, Node, Refusal, ResourceRecords, Response, Ticket, outbox::ReplicationBatch};
use crate::{
    id::Digest,
    injected_bugs::{self, Bug},
    member::NodeId,
    merge::Merge,
    record::{self, Body, Record},
    replication::{self, Candidate, REPLICATION_ATTEMPTS, transfer_time},
};

/// What has changed in records: a record that brings it about when it is merged, or none where all of it is to be sent.
pub(super) type Deltas = BTreeMap<Digest, Option<Record>>;

/// A write that is acknowledged as soon as there are enough copies of it.
pub(super) struct PendingWrite {
    pub(super) ticket: Ticket,
    response: Response,
    root: Digest,
    /// In which of its lives.
    life: u64,
    /// The change that must be in a copy.
    change: u64,
    /// The write that makes it durable here.
    pub(super) write_seq: u64,
    copies: BTreeSet<NodeId>,
    until: Duration,
}

/// What a merge brought.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MergeOutcome {
    /// Nothing.
    Unchanged,
    /// Units of the round that the job is in; the job is still open.
    UnitsAdded,
    /// Anything else.
    Changed,
}

/// With so many blobs no further thing goes into a letter, nor if its blobs had more bytes than these.
const MAX_BLOBS: usize = 256;
const MAX_BYTES: u64 = 1 << 20;

/// How long after it was sent a letter is sent again; then each time after twice that.
const AGAIN: Duration = Duration::from_millis(500);

/// How long after it was sent a letter with large blobs is sent again at the latest.
const MAX_PAUSE: Duration = Duration::from_secs(10);

/// How many things are looked at in one go.
const CHECKS: usize = 2000;

impl Node {
    /// Something has changed here: it is to be written down and told to the other holders. `delta` is a record that
    /// brings about the change when it is merged; the whole record if none.
    pub(super) fn record_change(&mut self, id: Digest, delta: Option<Record>) {
        self.journal.mark_dirty(id);
        self.tell_holders(id, delta);
    }

    /// The same when nothing has changed in a job but that these units are done.
    pub(super) fn record_units(&mut self, id: Digest, units: Record) {
        self.journal.mark_units_dirty(id, &units);
        self.tell_holders(id, Some(units));
    }

    fn tell_holders(&mut self, id: Digest, delta: Option<Record>) {
        add(&mut self.pending_deltas, id, delta);
    }

    /// The answer to a write waits until there are enough copies. Where nothing has changed, the holders are sent the
    /// root all the same, for only they know whether it is on their disks.
    pub(super) fn respond_when_replicated(&mut self, ticket: Ticket, response: Response, root: Digest) {
        let until = self.now + self.replication_timeout(self.catalog.bytes(&root));
        let (life, copies) = (0, BTreeSet::new());
        let waiting = PendingWrite { ticket, response, root, life, change: 0, write_seq: 0, copies, until };
        let waiting = self.ask_for_copies(waiting);
        self.pending_writes.push(waiting);
        self.placement_queue.insert(root);
    }

    /// How long a write of something with so many bytes of blobs may wait for its copies.
    pub(super) fn replication_timeout(&self, bytes: u64) -> Duration {
        (self.settings.copy_patience + transfer_time(bytes)) * REPLICATION_ATTEMPTS
    }

    fn ask_for_copies(&mut self, waiting: PendingWrite) -> PendingWrite {
        let last = self.in_flight_writes.keys().next_back().copied().unwrap_or(0);
        let (change, write) = match self.journal.is_empty() {
            true => (self.change_seq, last),
            false => (self.change_seq + 1, self.write_seq + 1),
        };
        let life = self.catalog.get(&waiting.root).map_or(0, |record| record.life);
        self.tell_holders(waiting.root, None);
        PendingWrite { life, change, write_seq: write, copies: BTreeSet::new(), ..waiting }
    }

    /// Puts what has changed into the outboxes of the other holders.
    pub(super) fn queue_deltas(&mut self, except: Option<NodeId>) {
        for (id, delta) in core::mem::take(&mut self.pending_deltas) {
            let root = self.catalog.root(id);
            for (peer_id, peer) in &mut self.peers {
                let is_planned =
                    self.planned_replicas.get(&root).is_some_and(|planned| planned.contains_key(peer_id));
                let holds = self.routing.replica_state(*peer_id, &root).is_some();
                // What is yet to go there goes as it is then.
                let is_told = holds || is_planned && !peer.outbox.has_full_replica_queued(&root);
                if !peer.active || !is_told || Some(*peer_id) == except {
                    continue;
                }
                add(peer.outbox.deltas.entry(root).or_default(), id, delta.clone());
            }
        }
    }

    /// Looks at things of which the holders have changed: who owns them, and whether there are enough copies.
    pub(super) fn check_placement(&mut self) {
        for _ in 0..CHECKS {
            let Some(root) = self.placement_queue.pop_first() else { return };
            if self.catalog.get(&root).is_some() {
                self.update_ownership(root);
                self.plan(root);
            }
        }
    }

    /// Orders the copies of a thing that are missing, if it is this node's.
    fn plan(&mut self, root: Digest) {
        if self.owner(&root) != Some(self.me.id) {
            return;
        }
        let now = self.now;
        if let Some(planned) = self.planned_replicas.get_mut(&root) {
            planned.retain(|id, until| {
                *until > now
                    || self.peers.get(id).is_some_and(|peer| peer.outbox.is_sending_full_replica(&root))
            });
        }
        let holders = self.active_holders(&root);
        let planned = self.planned_replicas.get(&root);
        let planned: Vec<NodeId> = planned.into_iter().flat_map(BTreeMap::keys).copied().collect();
        let coming = planned.iter().filter(|id| !holders.contains(id)).count();
        let dead = self.routing.holders(&root).len().saturating_sub(holders.len());
        let counted = if injected_bugs::is_injected(Bug::CountsDeadHolders) { dead } else { 0 };
        // Who has no room keeps what it has and takes no change: a write that somebody waits for needs another copy.
        let full = holders.iter().filter(|id| self.peers.get(id).is_some_and(|peer| peer.disk_full)).count();
        let is_awaited = || self.pending_writes.iter().any(|waiting| waiting.root == root);
        let stuck = if full > 0 && is_awaited() { full } else { 0 };
        let present = holders.len() + coming + counted - stuck;
        let factor = self.replication_factor(&root);
        // What is on its way may get lost: it is looked at once more, unless the outbox knows.
        let is_sure =
            |id: &NodeId| self.peers.get(id).is_some_and(|peer| peer.outbox.is_sending_full_replica(&root));
        let lacks = present < factor as usize && holders.len() <= self.active_peers().len();
        if lacks || !planned.iter().all(is_sure) {
            self.under_replicated.insert(root)
        } else {
            self.under_replicated.remove(&root)
        };
        if present >= factor as usize {
            return;
        }
        let lack = self.peers.iter().filter(|(id, peer)| {
            peer.active && !peer.disk_full && !holders.contains(id) && !planned.contains(id)
        });
        let candidates: Vec<Candidate> = lack
            .map(|(id, peer)| Candidate {
                id: *id,
                place: peer.member.owner_rank(),
                load: self.routing.load(*id) + peer.outbox.load(),
                avoided: peer.outbox.avoided_until > now,
            })
            .collect();
        let chosen = replication::place_replicas(root, present, factor, &candidates);
        let until = self.now + self.settings.copy_patience;
        for id in chosen {
            self.planned_replicas.entry(root).or_default().insert(id, until);
            self.queue_full_replicas(id, [root]);
        }
    }

    /// A node holds it now: it is no longer on its way there.
    pub(super) fn on_replica_stored(&mut self, at: NodeId, root: &Digest) {
        if let Some(planned) = self.planned_replicas.get_mut(root) {
            planned.remove(&at);
            if planned.is_empty() {
                self.planned_replicas.remove(root);
            }
        }
        // A copy that another node ordered is not acknowledged here. A write that waits for copies says what it changed,
        // and counts the answer.
        let waits =
            self.pending_writes.iter().any(|waiting| waiting.root == *root && !waiting.copies.contains(&at));
        if let Some(peer) = self.peers.get_mut(&at).filter(|peer| waits && peer.active)
            && !peer.outbox.is_queued_or_in_flight(root)
        {
            peer.outbox.deltas.entry(*root).or_default().insert(*root, None);
        }
    }

    /// A node is not there any more: nothing goes there, and what it has acknowledged does not count, for it may come
    /// back without its disk.
    pub(super) fn cancel_replication_to(&mut self, id: NodeId) {
        for waiting in &mut self.pending_writes {
            waiting.copies.remove(&id);
        }
        self.planned_replicas.retain(|_, planned| {
            planned.remove(&id);
            !planned.is_empty()
        });
    }

    pub(super) fn queue_full_replicas(&mut self, to: NodeId, roots: impl IntoIterator<Item = Digest>) {
        if let Some(peer) = self.peers.get_mut(&to).filter(|peer| peer.active) {
            for root in roots {
                peer.outbox.queue_full_replica(root, self.catalog.bytes(&root) > MAX_BYTES);
            }
        }
    }

    /// Sends what the outboxes hold, as far as there is room on the way.
    pub(super) fn send_batches(&mut self) {
        let awaited: BTreeSet<Digest> = self.pending_writes.iter().map(|waiting| waiting.root).collect();
        for to in self.active_peers() {
            while let Some((batch, families)) = self.next_batch(to, &awaited) {
                self.send(to, Message::Copy { batch, families });
            }
        }
    }

    fn next_batch(&mut self, to: NodeId, awaited: &BTreeSet<Digest>) -> Option<(u64, Vec<ResourceRecords>)> {
        let outbox = &mut self.peers.get_mut(&to)?.outbox;
        let (mut families, mut roots, mut bytes, mut blobs) = (Vec::new(), BTreeMap::new(), 0, 0);
        while families.is_empty() {
            let (whole, parts) = outbox.next_roots(awaited);
            if whole.is_empty() && parts.is_empty() {
                return None;
            }
            for root in whole {
                let more = self.catalog.bytes(&root);
                let is_much = more.saturating_add(bytes) > MAX_BYTES || blobs > MAX_BLOBS;
                if !families.is_empty() && is_much {
                    continue;
                }
                outbox.dequeue(&root);
                let ids = self.catalog.resource_records(root);
                if let Some(family) = family_of(&self.catalog, root, ids.into_iter().map(|id| (id, None))) {
                    bytes += more;
                    blobs += family.blobs().count();
                    families.push(family);
                    roots.insert(root, None);
                }
            }
            for root in parts {
                let changes = outbox.deltas.remove(&root).unwrap_or_default();
                let ids = changes.keys().copied().collect();
                if let Some(family) = family_of(&self.catalog, root, changes) {
                    families.push(family);
                    roots.insert(root, Some(ids));
                }
            }
        }
        outbox.last_batch += 1;
        let (now, change, is_large) = (self.now, self.change_seq, bytes > MAX_BYTES);
        let mut until = now + self.settings.copy_patience + transfer_time(bytes);
        let (mut again, mut pause) = (now + AGAIN, 2 * AGAIN);
        if is_large {
            // An answer is not expected soon, as many bytes have to follow, beside those that are on their way.
            let copying = outbox.in_flight.values().flat_map(|batch| whole(&batch.roots));
            let before = copying.map(|root| self.catalog.bytes(&root));
            until += transfer_time(before.fold(0, u64::saturating_add));
            pause = ((until - now) / 8).min(MAX_PAUSE);
            again = now + pause;
        }
        outbox.in_flight.insert(
            outbox.last_batch,
            ReplicationBatch {
                roots,
                change_seq: change,
                retry_at: again,
                backoff: pause,
                deadline: until,
                is_large,
            },
        );
        Some((outbox.last_batch, families))
    }

    /// Copies have arrived; they are acknowledged when they are durable.
    pub(super) fn on_batch(&mut self, from: NodeId, batch: u64, families: Vec<ResourceRecords>) {
        let mut refused = Vec::new();
        for family in families {
            let root = family.root;
            if !self.take_copy(from, family) {
                refused.push(root);
            }
        }
        // What was known already may still be on its way to the disk.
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

    /// Merges a copy; false if there is something newer, or it means nothing without what is missing here.
    fn take_copy(&mut self, from: NodeId, family: ResourceRecords) -> bool {
        let ResourceRecords { root, life, mut records } = family;
        // What could not be read again after a restart, or not be done, is not taken from anybody.
        let is_sound = |record: &Record| {
            record.v == record::VERSION && record.body.as_ref().is_none_or(Body::is_within_limits)
        };
        if !records.iter().all(|(_, record)| is_sound(record)) {
            return false;
        }
        // Jobs are of nothing as long as that is not known.
        records.sort_by_key(|(id, _)| *id != root);
        // What happened here before goes to the sender too; what it says now does not.
        self.queue_deltas(None);
        let mine = self.catalog.get(&root).map_or(0, |record| record.life);
        if life < mine && !injected_bugs::is_injected(Bug::TombstoneGivesWay) {
            self.queue_full_replicas(from, [root]);
            return false;
        }
        if life > mine {
            if !records.iter().any(|(id, record)| *id == root && record.life == life) {
                self.send(from, Message::Want { roots: alloc::vec![root] });
                return false;
            }
            self.drop_children(root);
        }
        let mut learned = Vec::new();
        for (id, record) in records {
            if !self.belongs(root, life, id, &record) {
                continue;
            }
            let delta = record.clone();
            match self.merge_record(id, record) {
                MergeOutcome::Unchanged => {}
                news @ (MergeOutcome::UnitsAdded | MergeOutcome::Changed) => learned.push((id, delta, news)),
            }
        }
        let mut more = false;
        for (id, delta, news) in learned {
            more |= news == MergeOutcome::Changed;
            // The owner passes on what it learns; what another learns, it was told by who tells all.
            match (self.owned.contains(&root), news) {
                (true, MergeOutcome::UnitsAdded) => self.record_units(id, delta),
                (true, _) => self.record_change(id, Some(delta)),
                (false, MergeOutcome::UnitsAdded) => self.journal.mark_units_dirty(id, &delta),
                (false, _) => self.journal.mark_dirty(id),
            }
            if self.owned.contains(&root) {
                self.drop_finished_leases(id);
            }
        }
        if !self.pending_deltas.is_empty() {
            self.queue_deltas(Some(from));
        }
        if more {
            // It may go on though it seemed to be over.
            self.catalog.reindex_dependencies(root);
        }
        if !self.owned.contains(&root) {
            self.apply_owner(root, self.owner(&root), Some(from));
        } else if more {
            self.refresh_jobs(root);
        }
        true
    }

    /// Whether a record is of this thing in this life.
    fn belongs(&self, root: Digest, life: u64, id: Digest, record: &Record) -> bool {
        let names_itself = record.body.as_ref().is_none_or(|body| body.id() == id);
        if id == root {
            return names_itself && record.life == life;
        }
        let is_child = record.body.as_ref().and_then(Body::parent_id) == Some(root);
        names_itself && is_child && self.catalog.parent(&root).is_some()
    }

    /// Merges a record with what is here.
    pub(super) fn merge_record(&mut self, id: Digest, record: Record) -> MergeOutcome {
        let Some(mine) = self.catalog.get(&id) else {
            self.catalog.put(id, record);
            return MergeOutcome::Changed;
        };
        if let (Some(mine), Some(theirs)) = (mine.job(), record.job())
            && theirs.diverges(mine)
        {
            self.counters.divergences += 1;
        }
        if let Some(learned) = self.catalog.add_units(id, &record) {
            return learned;
        }
        let mut learned = false;
        self.catalog.update(id, |mine| learned = mine.merge(record));
        if learned { MergeOutcome::Changed } else { MergeOutcome::Unchanged }
    }

    /// The jobs of a thing whose life is over go without a trace: they cannot come back but with their root.
    pub(super) fn drop_children(&mut self, root: Digest) {
        for id in self.catalog.resource_records(root).into_iter().filter(|id| *id != root) {
            self.close_job(id);
            self.catalog.remove(id);
            self.journal.mark_dirty(id);
        }
    }

    /// Copies are durable at a node.
    pub(super) fn on_batch_ack(&mut self, at: NodeId, batch: u64, refused: &[Digest]) {
        let Some(peer) = self.peers.get_mut(&at) else { return };
        let Some(batch) = peer.outbox.in_flight.remove(&batch) else { return };
        // Its row is yet to say so.
        self.under_replicated
            .extend(whole(&batch.roots).filter(|root| self.planned_replicas.contains_key(root)));
        for awaiting in &mut self.pending_writes {
            let is_in = batch.roots.contains_key(&awaiting.root) && !refused.contains(&awaiting.root);
            if awaiting.change <= batch.change_seq && is_in {
                awaiting.copies.insert(at);
            }
        }
    }

    /// Sends again what was not acknowledged in time, or tries another node.
    pub(super) fn expire_batches(&mut self) {
        self.repeat_copies();
        let (now, patience) = (self.now, self.settings.copy_patience);
        for (id, peer) in self.peers.iter_mut().filter(|(_, peer)| peer.active) {
            let late: Vec<u64> = peer
                .outbox
                .in_flight
                .iter()
                .filter(|(_, batch)| batch.deadline <= now)
                .map(|(n, _)| *n)
                .collect();
            for batch in late {
                peer.outbox.avoided_until = now + patience;
                let roots = peer.outbox.in_flight.remove(&batch).map(|batch| batch.roots);
                for (root, ids) in roots.into_iter().flatten() {
                    // Who did not take a part may lack the thing.
                    if ids.is_some() || self.routing.replica_state(*id, &root).is_some() {
                        peer.outbox.queue_full_replica(root, self.catalog.bytes(&root) > MAX_BYTES);
                    } else {
                        self.planned_replicas.entry(root).or_default().remove(id);
                        self.placement_queue.insert(root);
                    }
                }
            }
        }
    }

    /// Sends again, as it is now, what was not acknowledged for a while: a node that has just started may not have known
    /// who wrote to it.
    fn repeat_copies(&mut self) {
        let now = self.now;
        let mut letters = Vec::new();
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
                    family_of(&self.catalog, *root, ids.into_iter().map(|id| (id, None)))
                });
                letters.push((*id, Message::Copy { batch: *number, families: families.collect() }));
            }
        }
        letters.into_iter().for_each(|(id, message)| self.send(id, message));
    }

    /// Answers the writes of which there are enough copies, and those that have waited long enough.
    pub(super) fn acknowledge_writes(&mut self) {
        let active = 1 + self.peers.values().filter(|peer| peer.active && !peer.disk_full).count();
        let factor = self.settings.write_copies.unwrap_or(self.settings.replication);
        let factor = if injected_bugs::is_injected(Bug::AcknowledgesOneCopy) { 1 } else { factor };
        let wanted = replication::write_quorum(factor, active);
        let awaiting = core::mem::take(&mut self.pending_writes);
        for waiting in awaiting {
            let is_created = matches!(waiting.response, Response::Created { .. });
            let record = self.catalog.get(&waiting.root);
            if is_created && record.is_none_or(|record| record.life != waiting.life) {
                self.acknowledge_anew(waiting);
                continue;
            }
            let here = injected_bugs::is_injected(Bug::AcknowledgesEarly)
                || !self.in_flight_writes.contains_key(&waiting.write_seq);
            let copies = usize::from(here) + waiting.copies.len();
            if here && copies >= wanted {
                let mut response = waiting.response;
                if let Response::Created { replicas, .. } = &mut response {
                    *replicas = copies as u32;
                }
                self.respond(waiting.ticket, response);
            } else if here && waiting.until <= self.now {
                let refusal = Refusal::TooFewCopies { copies: copies as u32, wanted: wanted as u32 };
                self.respond(waiting.ticket, Response::Refused(refusal));
            } else {
                self.pending_writes.push(waiting);
            }
        }
    }

    /// What was created has been deleted meanwhile, and perhaps created again: other copies count now.
    fn acknowledge_anew(&mut self, waiting: PendingWrite) {
        if self.catalog.body(&waiting.root).is_some() {
            let waiting = self.ask_for_copies(waiting);
            self.queue_deltas(None);
            self.pending_writes.push(waiting);
        } else {
            let refusal = Refusal::NotFound { what: "record".into(), text: waiting.root.to_string() };
            self.respond(waiting.ticket, Response::Refused(refusal));
        }
    }

    pub(super) fn replication_deadline(&self) -> Option<Duration> {
        let outboxes = self.peers.values().filter(|peer| peer.active);
        let sent = outboxes.filter_map(|peer| peer.outbox.deadline());
        let here = |waiting: &&PendingWrite| !self.in_flight_writes.contains_key(&waiting.write_seq);
        sent.chain(self.pending_writes.iter().filter(here).map(|waiting| waiting.until)).min()
    }
}

/// Adds a change of a record to what has changed already.
fn add(changes: &mut Deltas, id: Digest, delta: Option<Record>) {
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

fn whole(roots: &BTreeMap<Digest, Option<BTreeSet<Digest>>>) -> impl Iterator<Item = Digest> {
    roots.iter().filter(|(_, ids)| ids.is_none()).map(|(root, _)| *root)
}

/// Records of a thing, to be sent; none if it is not there any more.
fn family_of(
    catalog: &super::catalog::Catalog,
    root: Digest,
    ids: impl IntoIterator<Item = (Digest, Option<Record>)>,
) -> Option<ResourceRecords> {
    let life = catalog.get(&root)?.life;
    let records = ids.into_iter().filter_map(|(id, delta)| {
        Some((
            id,
            match delta {
                // A change of an earlier life is over.
                Some(delta) if id != root && catalog.get(&id).is_some() => delta,
                Some(_) | None => catalog.get(&id)?.clone(),
            },
        ))
    });
    Some(ResourceRecords { root, life, records: records.collect() })
}

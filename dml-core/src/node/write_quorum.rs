//! The acknowledgement of writes, once the changed record is durable on enough nodes.

use alloc::{collections::BTreeSet, string::ToString};
use core::time::Duration;

use super::{Node, Refusal, Response, Ticket, outbox::ReplicationBatch};
use crate::{
    id::Digest,
    injected_bugs::{self, AckBug, Bug},
    ledger,
    member::NodeId,
    replication::{self, REPLICATION_ATTEMPTS, transfer_time},
};

/// A client write that is acknowledged once enough replicas are durable.
pub(super) struct PendingWrite {
    pub(super) ticket: Ticket,
    pub(super) response: Response,
    pub(super) root: Digest,
    /// The records that the write has changed.
    records: BTreeSet<Digest>,
    /// The generation of the root record that the acknowledgements apply to.
    life: u64,
    /// The `change_seq` that a batch must have reached for its acknowledgement to count.
    change_seq: u64,
    /// The local write that makes the change durable.
    pub(super) write_seq: u64,
    /// The peers that have acknowledged the change.
    pub(super) durable_on: BTreeSet<NodeId>,
    /// The time until which it also waits for the holders beyond its quorum, any of which may serve the next read.
    all_holders_until: Duration,
    /// The peers that were becoming holders, through a replica that was sent before the change.
    new_holders: BTreeSet<NodeId>,
    deadline: Duration,
    /// Set if the local replica is enough.
    is_local: bool,
}

impl PendingWrite {
    /// Returns `true` if a batch carries this very change. Batches can be lost or overtaken, so a later one with other
    /// records of the resource proves nothing.
    pub(super) fn is_in(&self, batch: &ReplicationBatch) -> bool {
        let has_records = self.records.iter().all(|id| batch.contains(&self.root, id))
            || AckBug::CountsAnyBatch.is_injected() && batch.roots.contains_key(&self.root);
        self.change_seq <= batch.change_seq && has_records
    }
}

impl Node {
    /// Responds to a write of the record `id` once it has reached its quorum.
    ///
    /// The record is sent to the holders even if nothing changed, because only they know whether it is on their disks.
    pub(super) fn respond_when_replicated(&mut self, ticket: Ticket, response: Response, id: Digest) {
        self.respond_when_all_replicated(ticket, response, self.catalog.root(id), [id].into());
    }

    /// Responds once a write is on this node's disk. A quorum may have to wait for the repair of a large resource.
    pub(super) fn respond_when_stored(&mut self, ticket: Ticket, response: Response, id: Digest) {
        self.respond_when_replicated(ticket, response, id);
        self.pending_writes.last_mut().expect("the write has just been added").is_local = true;
    }

    /// Like [`Self::respond_when_replicated`], for several records of one resource.
    pub(super) fn respond_when_all_replicated(
        &mut self,
        ticket: Ticket,
        response: Response,
        root: Digest,
        records: BTreeSet<Digest>,
    ) {
        let prefers_latency = self.write_copies() < self.settings.replication;
        let pending = PendingWrite {
            ticket,
            response,
            root,
            records,
            life: 0,
            change_seq: 0,
            write_seq: 0,
            durable_on: BTreeSet::new(),
            all_holders_until: if prefers_latency { self.now } else { self.now + self.settings.patience },
            new_holders: self.receivers_of_replica(&root),
            deadline: self.now + self.replication_timeout(self.catalog.bytes(&root)),
            is_local: false,
        };
        let pending = self.request_acks(pending);
        self.pending_writes.push(pending);
        self.placement_queue.insert(root);
    }

    /// Returns the peers to which a full replica has been sent, and whose routing rows may not list it yet.
    fn receivers_of_replica(&self, root: &Digest) -> BTreeSet<NodeId> {
        let is_planned = |id| self.planned_replicas.get(root).is_some_and(|planned| planned.contains_key(id));
        let receivers = self.peers.iter().filter(|(id, peer)| {
            (is_planned(*id) || peer.outbox.is_sending_full_replica(root))
                && !peer.outbox.has_full_replica_queued(root)
        });
        receivers.map(|(id, _)| *id).collect()
    }

    /// Returns the number of replicas that a write has while enough nodes are active.
    pub(super) fn write_copies(&self) -> u32 {
        if injected_bugs::is_injected(Bug::AcknowledgesOneCopy) {
            return 1;
        }
        self.settings.write_copies.unwrap_or(self.settings.replication)
    }

    /// Returns how long a write with `bytes` of blobs may wait for its quorum.
    pub(super) fn replication_timeout(&self, bytes: u64) -> Duration {
        (self.settings.copy_patience + transfer_time(bytes)) * REPLICATION_ATTEMPTS
    }

    /// Sends the write's records to their holders and restarts its count of acknowledgements.
    fn request_acks(&mut self, pending: PendingWrite) -> PendingWrite {
        let last = self.in_flight_writes.keys().next_back().copied().unwrap_or(0);
        // Changes that are still in the journal get the next sequence numbers from `persist`. Otherwise the
        // write depends only on what has already been issued.
        let (change, write) = match self.journal.is_empty() {
            true => (self.change_seq, last),
            false => (self.change_seq + 1, self.write_seq + 1),
        };
        let life = self.catalog.get(&pending.root).map_or(0, |record| record.life);
        pending.records.iter().for_each(|id| self.add_pending_delta(*id, None));
        PendingWrite { life, change_seq: change, write_seq: write, durable_on: BTreeSet::new(), ..pending }
    }

    /// Sends a holder the pending writes, to `root` or to any resource, that are not on their way to it.
    pub(super) fn repeat_pending_writes(&mut self, to: NodeId, root: Option<&Digest>) {
        let Some(peer) = self.peers.get_mut(&to).filter(|peer| peer.active) else { return };
        for pending in
            self.pending_writes.iter().filter(|pending| root.is_none_or(|root| *root == pending.root))
        {
            let is_sent = pending.durable_on.contains(&to)
                || peer.outbox.has_full_replica_queued(&pending.root)
                || peer.outbox.in_flight.values().any(|batch| pending.is_in(batch));
            if !is_sent && self.routing.replica_state(to, &pending.root).is_some() {
                let deltas = peer.outbox.deltas.entry(pending.root).or_default();
                deltas.extend(pending.records.iter().map(|id| (*id, None)));
            }
        }
    }

    /// Returns the peers that a write can wait for. Counting only them keeps writes available during failures.
    fn writable_peers(&self) -> impl Iterator<Item = NodeId> {
        let peers = self.peers.values().filter(|peer| peer.active && !peer.disk.is_excused);
        peers.map(|peer| peer.member.id)
    }

    /// Responds to the pending writes that have reached their quorum or timed out.
    pub(super) fn acknowledge_writes(&mut self) {
        for pending in core::mem::take(&mut self.pending_writes) {
            let root = pending.root;
            let is_created = matches!(pending.response, Response::Created { .. });
            // Acknowledgements for an earlier generation say nothing about the current one, which has other children too.
            let needs_generation = is_created || !pending.records.contains(&root);
            if needs_generation && self.catalog.get(&root).is_none_or(|record| record.life != pending.life) {
                self.restart_pending_write(pending);
                continue;
            }
            // Batches are sent while the local write is in flight, so peers may acknowledge first. The local
            // replica is required in any case.
            if self.in_flight_writes.contains_key(&pending.write_seq)
                && !injected_bugs::is_injected(Bug::AcknowledgesEarly)
            {
                self.pending_writes.push(pending);
                continue;
            }
            let least = if self.catalog.is_content(&root) { ledger::REPLICAS } else { 1 };
            let wanted =
                replication::write_quorum(self.write_copies().max(least), 1 + self.writable_peers().count());
            let copies = 1 + pending.durable_on.len();
            let unconfirmed = || self.writable_peers().filter(|id| !pending.durable_on.contains(id));
            let is_holder = |id| self.routes_to(id, &root) || pending.new_holders.contains(&id);
            let awaits_holder = || pending.all_holders_until > self.now && unconfirmed().any(is_holder);
            if pending.is_local || copies >= wanted && !awaits_holder() {
                let mut response = pending.response;
                if let Response::Created { replicas, .. } = &mut response {
                    *replicas = copies as u32;
                }
                self.respond(pending.ticket, response);
            } else if pending.deadline <= self.now {
                let lagging =
                    unconfirmed().filter(|id| self.peers[id].outbox.is_queued_or_in_flight(&root)).collect();
                let refusal = Refusal::TooFewCopies { copies: copies as u32, wanted: wanted as u32, lagging };
                self.respond(pending.ticket, Response::Refused(refusal));
            } else {
                self.pending_writes.push(pending);
            }
        }
    }

    /// Handles a pending write whose resource has been deleted since. If it only created the resource, and that exists
    /// again, it waits for replicas of the new generation. Otherwise it fails.
    fn restart_pending_write(&mut self, pending: PendingWrite) {
        if self.catalog.body(&pending.root).is_some() && pending.records.iter().eq([&pending.root]) {
            let pending = self.request_acks(pending);
            self.queue_deltas(None);
            self.pending_writes.push(pending);
        } else {
            let refusal = Refusal::NotFound { what: "record".into(), text: pending.root.to_string() };
            self.respond(pending.ticket, Response::Refused(refusal));
        }
    }

    pub(super) fn writes_deadline(&self) -> Option<Duration> {
        let durable = self
            .pending_writes
            .iter()
            .filter(|pending| !self.in_flight_writes.contains_key(&pending.write_seq));
        let next = |pending: &PendingWrite| match pending.all_holders_until > self.now {
            true => pending.all_holders_until.min(pending.deadline),
            false => pending.deadline,
        };
        durable.map(next).min()
    }
}

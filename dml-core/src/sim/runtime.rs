//! The simulated runtime of a db node, which fetches the blobs that an event references, delivers the event and
//! performs the resulting effects.

use alloc::{boxed::Box, vec::Vec};
use core::time::Duration;

use super::{
    Invariant,
    coverage::CoveragePoint,
    fault::Fault,
    fault_injection::Recovery,
    host::DeferredEvent,
    network::Endpoint,
    requests::RequestResult,
    world::{SimEvent, World},
};
use crate::{
    id::Digest,
    injected_bugs::{self, Bug},
    member::NodeId,
    node::{Authority, Effect, Envelope, Event, Message, Remembered, Response},
};

/// Number of consecutive ticks, each requesting another immediately, beyond which a node counts as livelocked.
const MAX_IDLE_TICKS: u32 = 1_000;

impl World<'_> {
    /// Starts a node from the contents of its disk.
    pub(super) fn start(&mut self, host: usize) {
        if self.hosts[host].node.is_some() {
            return;
        }
        let now = self.now;
        self.hosts[host].start(now, &self.settings);
        self.configure_machine(host);
        self.trace(|| alloc::format!("host {host} starts"));
        self.history.mark_unstable(now);
        self.observe_stale_replicas(host);
        self.schedule_tick(host);
        self.start_swim(host);
        self.schedule_probes(host);
        self.scrub(host);
    }

    /// Crashes a node and schedules its restart. Only the first `kept` pending writes become durable.
    pub(super) fn crash(&mut self, host: usize, kept: usize, downtime: Duration) {
        if self.hosts[host].node.is_some() {
            if self.hosts[host].disk.has_pending_writes() {
                self.cover(CoveragePoint::DiedWhileWriting);
            }
            self.observe_owner_crash(host);
            self.hosts[host].stop(kept);
            self.trace(|| alloc::format!("host {host} stops"));
            self.break_connections(host);
            self.schedule_probes(host);
        }
        self.schedule_in(downtime, SimEvent::Recover(Recovery::Start(host)));
    }

    /// Resumes a paused node and delivers its queued events.
    pub(super) fn resume(&mut self, host: usize) {
        let Some(since) = self.hosts[host].paused_since.take() else { return };
        self.note_delayed_responses(since);
        let incarnation = self.hosts[host].incarnation;
        let inbox = core::mem::take(&mut self.hosts[host].inbox);
        if inbox.iter().any(|deferred| matches!(*deferred.event, Event::Letter(_))) {
            self.cover(CoveragePoint::LettersAfterSleep);
        }
        for DeferredEvent { event, from, fetched } in inbox {
            self.deliver(host, incarnation, event, from, fetched);
        }
        self.tick(host, incarnation);
        self.act(host);
        self.resume_swim(host);
        self.schedule_probes(host);
    }

    /// Delivers an event to a node. Missing blobs are fetched first, unless `fetched` shows that this was already
    /// attempted.
    pub(super) fn deliver(
        &mut self,
        host: usize,
        incarnation: u64,
        event: Box<Event>,
        from: Option<usize>,
        fetched: bool,
    ) {
        let host_state = &mut self.hosts[host];
        if host_state.node.is_none() || host_state.incarnation != incarnation {
            return;
        }
        if host_state.paused_since.is_some() {
            host_state.inbox.push(DeferredEvent { event, from, fetched });
            return;
        }
        let now = host_state.now(self.now);
        let mut blobs = match &*event {
            Event::Request { request, .. } => request.blobs(),
            Event::Letter(envelope) => envelope.blobs(),
            Event::Gone(_) | Event::Persisted(_) | Event::Active(_) | Event::Inactive(_) => Vec::new(),
            Event::Full(_) | Event::Tick => Vec::new(),
        };
        blobs.retain(|blob| !host_state.disk.touch(now, blob));
        let unguarded =
            injected_bugs::is_injected(Bug::CopyWithoutBlobs) && matches!(*event, Event::Letter(_));
        if blobs.is_empty() || unguarded {
            return self.ingest_event(host, *event);
        }
        if fetched {
            return self.blobs_missing(host, *event);
        }
        if matches!(*event, Event::Letter(_)) {
            self.cover(CoveragePoint::LetterWaitedForBlobs);
        }
        let time = self.rng.millis_between(3, 30) * blobs.len() as u32;
        self.schedule_in(time, SimEvent::Fetched { host, incarnation, blobs, from, event });
    }

    fn blobs_missing(&mut self, host: usize, event: Event) {
        match event {
            Event::Request { ticket, .. } => self.reply(host, ticket, RequestResult::BlobsMissing),
            Event::Letter(_) => self.cover(CoveragePoint::BlobsDidNotCome),
            Event::Gone(_) | Event::Persisted(_) | Event::Active(_) | Event::Inactive(_) => {}
            Event::Full(_) | Event::Tick => {}
        }
    }

    /// Completes a blob fetch, which succeeds for blobs with a reachable holder, and delivers the waiting event.
    pub(super) fn on_blobs_fetched(
        &mut self,
        host: usize,
        incarnation: u64,
        blobs: &[Digest],
        from: Option<usize>,
        event: Box<Event>,
    ) {
        if self.hosts[host].node.is_none() || self.hosts[host].incarnation != incarnation {
            return;
        }
        let sender = match &*event {
            Event::Letter(envelope) => Some(envelope.from),
            Event::Request { .. } | Event::Gone(_) | Event::Persisted(_) => None,
            Event::Active(_) | Event::Inactive(_) | Event::Full(_) | Event::Tick => None,
        };
        for blob in blobs {
            self.fetch(host, *blob, from.zip(sender));
        }
        self.deliver(host, incarnation, event, from, true);
    }

    /// Fetches a blob from the given node, or from any holder if `from` is `None`. Returns `true` if it was received.
    fn fetch(&mut self, host: usize, blob: Digest, from: Option<(usize, NodeId)>) -> bool {
        if self.faults_active && self.rng.one_in(self.fetch_failure_rate) {
            self.record_fault(Fault::FetchFails);
            return false;
        }
        let others: Vec<usize> = match from {
            Some((from, id)) if self.hosts[from].me.id == id => alloc::vec![from],
            Some(_) => Vec::new(),
            None => (0..self.hosts.len()).filter(|other| *other != host).collect(),
        };
        let found = others.into_iter().any(|other| self.can_read(Endpoint::Host(host), other, &blob));
        if found && !self.hosts[host].disk.full {
            let now = self.hosts[host].now(self.now);
            self.hosts[host].disk.put(now, blob);
        }
        found
    }

    /// Reads a blob from `host` on behalf of `reader`, and returns `true` on success. Schedules a repair if the blob is
    /// corrupt.
    pub(super) fn can_read(&mut self, reader: Endpoint, host: usize, blob: &Digest) -> bool {
        if !self.hosts[host].is_up() || !self.network.is_connected(reader, Endpoint::Host(host)) {
            return false;
        }
        let found = self.hosts[host].disk.read(blob);
        if !found && self.hosts[host].disk.lost.contains(blob) {
            self.schedule_in(
                Duration::from_millis(100),
                SimEvent::Refetch { host, incarnation: self.hosts[host].incarnation },
            );
        }
        found
    }

    /// Reads all blobs on a disk to detect corruption, and schedules their repair.
    pub(super) fn scrub(&mut self, host: usize) {
        let blobs: Vec<Digest> = self.history.blobs().collect();
        blobs.iter().for_each(|blob| {
            self.hosts[host].disk.read(blob);
        });
        self.schedule_in(
            Duration::ZERO,
            SimEvent::Refetch { host, incarnation: self.hosts[host].incarnation },
        );
    }

    /// Fetches blobs that were lost to corruption, and retries until each is restored or no longer referenced.
    pub(super) fn refetch(&mut self, host: usize, incarnation: u64) {
        if self.hosts[host].incarnation != incarnation
            || !self.hosts[host].is_up()
            || self.hosts[host].disk.lost.is_empty()
        {
            return;
        }
        for blob in self.hosts[host].disk.lost.clone() {
            let is_referenced = self.hosts[host].node.as_ref().is_some_and(|node| node.refers_to(&blob));
            if !is_referenced {
                self.hosts[host].disk.lost.remove(&blob);
            } else if self.fetch(host, blob, None) {
                self.cover(CoveragePoint::BlobMended);
            }
        }
        self.schedule_in(Duration::from_secs(3), SimEvent::Refetch { host, incarnation });
    }

    /// Delivers a tick if the node's deadline has been reached.
    pub(super) fn tick(&mut self, host: usize, incarnation: u64) {
        let host_state = &mut self.hosts[host];
        if host_state.incarnation != incarnation
            || !host_state.is_up()
            || host_state.tick_at.is_none_or(|at| at > self.now)
        {
            return;
        }
        host_state.tick_at = None;
        self.ingest_event(host, Event::Tick);
    }

    pub(super) fn schedule_tick(&mut self, host: usize) {
        let host_state = &mut self.hosts[host];
        let Some(node) = &host_state.node else { return };
        let Some(local) = node.deadline(host_state.clock.read(self.now)) else { return };
        let at = host_state.clock.to_global(local).max(self.now);
        if host_state.tick_at.is_some_and(|planned| planned <= at) {
            return;
        }
        host_state.tick_at = Some(at);
        let incarnation = host_state.incarnation;
        self.schedule_at(at, SimEvent::Tick { host, incarnation });
    }

    fn check_livelock(&mut self, host: usize, event: &Event) {
        let host_state = &mut self.hosts[host];
        let idle = matches!(event, Event::Tick) && host_state.tick_at.is_some_and(|at| at <= self.now);
        host_state.idle_ticks = if idle { host_state.idle_ticks + 1 } else { 0 };
        if host_state.idle_ticks > MAX_IDLE_TICKS {
            self.violate(Invariant::Watchdog, || {
                alloc::format!("host {host} keeps requesting an immediate tick")
            });
        }
    }

    /// Passes an event to a node, which acts on it immediately or after batching further events.
    fn ingest_event(&mut self, host: usize, event: Event) {
        self.events += 1;
        self.trace(|| alloc::format!("host {host} receives {event:?}"));
        self.observe_event(host, &event);
        self.observe_lookup(host, &event);
        let write = self.write_in(host, &event);
        if let Event::Letter(envelope) = &event
            && let Message::Bury { dead } = &envelope.message
        {
            self.observe_tombstone_gc(host, dead);
        }
        let host_state = &mut self.hosts[host];
        let Some(node) = &mut host_state.node else { return };
        let is_tick = matches!(event, Event::Tick);
        host_state.ingested += 1;
        host_state.is_relaying |=
            matches!(&event, Event::Letter(envelope) if matches!(envelope.message, Message::Answer { .. }));
        node.ingest(host_state.clock.read(self.now), event);
        let incarnation = host_state.incarnation;
        if let Some((key, id, name)) = write {
            self.observe_assignment(host, id);
            self.expect_change(key, id, name);
        }
        if self.event_batching_rate > 0 && self.rng.one_in(self.event_batching_rate) {
            let wait = self.rng.millis_between(0, 4);
            return self.schedule_in(wait, SimEvent::Act { host, incarnation });
        }
        self.act(host);
        self.check_livelock(host, if is_tick { &Event::Tick } else { &Event::Gone(0) });
    }

    /// Makes a node act on its ingested events, and performs the effects.
    pub(super) fn act(&mut self, host: usize) {
        let host_state = &mut self.hosts[host];
        let Some(node) = host_state.node.as_mut().filter(|_| host_state.paused_since.is_none()) else {
            return;
        };
        let effects = node.act();
        let incarnation = host_state.incarnation;
        let ingested = core::mem::take(&mut host_state.ingested);
        if ingested > 1 {
            self.cover(CoveragePoint::ActedOnMany);
        }
        for effect in effects {
            self.trace(|| alloc::format!("host {host} performs {effect:?}"));
            // An earlier effect may have crashed the node, which discards the remaining ones.
            if self.hosts[host].incarnation != incarnation {
                break;
            }
            self.perform(host, effect);
        }
        self.hosts[host].is_relaying = false;
        self.schedule_tick(host);
    }

    pub(super) fn perform(&mut self, host: usize, effect: Effect) {
        match effect {
            Effect::Persist { write, records } => {
                self.check_persist(host, &records);
                let torn = self.hosts[host].crash_on_write;
                self.hosts[host].disk.write(write, records);
                if let Some(torn) = torn {
                    let pending = self.hosts[host].disk.pending_writes();
                    let kept = if torn { pending - 1 } else { self.rng.below(pending + 1) };
                    let downtime = self.rng.millis_between(200, 40_000);
                    return self.crash(host, kept, downtime);
                }
                let disk = &self.hosts[host].disk;
                if disk.full {
                    self.cover(CoveragePoint::FullWhileWriting);
                }
                let time = if self.hosts[host].disk.slow {
                    self.rng.millis_between(100, 4_000)
                } else {
                    self.rng.millis_between(1, 10)
                };
                let incarnation = self.hosts[host].incarnation;
                self.schedule_in(time, SimEvent::Durable { host, incarnation, write });
            }
            Effect::Reply(ticket, response) => {
                if let Response::Work(work) = &response {
                    let backups = work.iter().filter(|assignment| assignment.backup_speed.is_some());
                    self.history.backups.extend(backups.map(|assignment| assignment.lease));
                }
                self.reply(host, ticket, RequestResult::Response(response));
            }
            Effect::Discard(blobs) => {
                self.check_discard(host, &blobs);
                let now = self.hosts[host].now(self.now);
                self.hosts[host].disk.discard(now, &blobs);
            }
            Effect::Send { to, letter: envelope } => {
                if let Message::Bury { dead } = &envelope.message {
                    self.observe_tombstone_gc(host, dead);
                }
                if let Message::Answer { ticket, response: Response::Created { id, replicas, .. } } =
                    envelope.message
                {
                    // Check only the first transmission. By the time a lost response is resent, the resource may have
                    // been deleted and re-created.
                    let ack = (envelope.from, envelope.generation, envelope.to, envelope.life, ticket);
                    if self.history.peer_acks.insert(ack) {
                        self.check_write_ack(host, id, true, Some(replicas));
                    }
                }
                if let Message::Answer { ticket, response } = &envelope.message {
                    self.check_change(
                        (host, self.hosts[host].incarnation, Some((to, envelope.life)), *ticket),
                        response,
                    );
                }
                self.send(host, to, envelope);
            }
            Effect::Remember(Remembered { removed, members, names }) => {
                self.hosts[host].known_members = members;
                self.hosts[host].removed = removed;
                self.hosts[host].names = names;
            }
        }
    }

    /// Makes a write durable, or retries later if the disk is full.
    pub(super) fn on_write_durable(&mut self, host: usize, incarnation: u64, write: u64) {
        let host_state = &mut self.hosts[host];
        if host_state.incarnation != incarnation || host_state.node.is_none() {
            return;
        }
        if host_state.disk.full {
            self.schedule_in(Duration::from_millis(400), SimEvent::Durable { host, incarnation, write });
            return self.set_disk_full(host, true);
        }
        if host_state.disk.sync(write) {
            self.notify(host, incarnation, Event::Persisted(write));
        }
    }

    /// Reports to a node that its disk is full or has free space again.
    pub(super) fn set_disk_full(&mut self, host: usize, full: bool) {
        self.history.mark_unstable(self.now);
        let host_state = &mut self.hosts[host];
        host_state.full_at = Some(self.now);
        let incarnation = host_state.incarnation;
        self.notify(host, incarnation, Event::Full(full));
    }

    /// Reports to a node whether its disk is slow.
    pub(super) fn measure_disk(&mut self, host: usize) {
        if self.hosts[host].paused_since.is_some() {
            return self.schedule_in(Duration::from_secs(1), SimEvent::MeasureDisk(host));
        }
        self.history.mark_unstable(self.now);
        self.hosts[host].full_at = Some(self.now);
        let is_slow = self.hosts[host].disk.slow;
        self.command(host, |node| node.set_disk_slow(is_slow));
    }

    /// Delivers an event of the node's own runtime.
    pub(super) fn notify(&mut self, host: usize, incarnation: u64, event: Event) {
        self.deliver(host, incarnation, Box::new(event), None, true);
    }

    pub(super) fn send(&mut self, host: usize, to: NodeId, envelope: Envelope) {
        let Some(at) = self.ids.get(&to).copied() else {
            return self.violate(Invariant::Watchdog, || {
                alloc::format!("host {host} sends to the unknown node {to}")
            });
        };
        self.observe_send(host, at, &envelope);
        let delivery = self.network.send(&mut self.rng, Endpoint::Host(host), Endpoint::Host(at));
        if let Some(fault) = delivery.fault {
            self.record_fault(fault);
        }
        let envelope = Box::new(envelope);
        // A request uses a single connection, so a duplicate cannot arrive long after it has closed.
        let is_request = matches!(envelope.message, Message::Ask { .. });
        if let Some(after) =
            delivery.duplicate_delay.filter(|after| !is_request || *after < Duration::from_secs(2))
        {
            self.schedule_in(
                after,
                SimEvent::Envelope { from: host, to, envelope: envelope.clone(), is_duplicate: true },
            );
        }
        if let Some(after) = delivery.delay {
            self.schedule_in(after, SimEvent::Envelope { from: host, to, envelope, is_duplicate: false });
        }
    }

    /// Delivers a message, unless its receiver is down or has been replaced by a node with a new ID.
    pub(super) fn on_envelope(
        &mut self,
        from: usize,
        to: NodeId,
        envelope: Box<Envelope>,
        is_duplicate: bool,
    ) {
        let Some(host) = self.ids.get(&to).copied().filter(|host| self.hosts[*host].me.id == to) else {
            return;
        };
        if self.hosts[host].node.is_none() || self.hosts[host].loses_messages_until > self.now {
            return;
        }
        self.observe_receive(host, &envelope, is_duplicate);
        let incarnation = self.hosts[host].incarnation;
        let event = Event::Letter(*envelope);
        self.deliver(host, incarnation, Box::new(event), Some(from), false);
    }

    /// Releases the work in a response that has no receiver. The runtime detects this only half of the time.
    pub(super) fn on_orphaned_response(&mut self, host: usize, response: Response) {
        let Response::Work(work) = response else { return };
        if self.rng.one_in(2) {
            return;
        }
        let incarnation = self.hosts[host].incarnation;
        for assignment in work {
            let ticket = self.next_id();
            let time_ms = self.hosts[host].clock.wall(self.now);
            let outcome = crate::node::WorkOutcome::Released { pause_ms: 0 };
            let request = crate::node::Request::report(assignment.lease, outcome);
            self.notify(
                host,
                incarnation,
                Event::Request { ticket, request, authority: Authority::Cluster, time_ms },
            );
        }
    }
}

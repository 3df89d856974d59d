//! What the program around a db node does: it hands events over, with the blobs that they name, and does what comes out.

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
    node::{Effect, Envelope, Event, Message, Response},
};

/// So many ticks at one time, each of which asks for another, are a loop.
const MAX_IDLE_TICKS: u32 = 1_000;

impl World<'_> {
    /// A node starts from what its disk has.
    pub(super) fn start(&mut self, host: usize) {
        if self.hosts[host].node.is_some() {
            return;
        }
        let now = self.now;
        self.hosts[host].start(now, &self.settings);
        self.trace(|| alloc::format!("host {host} starts"));
        self.history.mark_unstable(now);
        self.observe_stale_replicas(host);
        self.schedule_tick(host);
        self.start_swim(host);
        self.schedule_probes(host);
        self.scrub(host);
    }

    /// A node dies, and starts again after a while.
    pub(super) fn crash(&mut self, host: usize, kept: usize, away: Duration) {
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
        self.schedule_in(away, SimEvent::Recover(Recovery::Start(host)));
    }

    /// A frozen node goes on.
    pub(super) fn resume(&mut self, host: usize) {
        if self.hosts[host].paused_since.take().is_none() {
            return;
        }
        let incarnation = self.hosts[host].incarnation;
        let inbox = core::mem::take(&mut self.hosts[host].inbox);
        if inbox.iter().any(|frozen| matches!(*frozen.event, Event::Letter(_))) {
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

    /// An event is there for a node. The blobs that it names are fetched first, unless they were.
    pub(super) fn deliver(
        &mut self,
        host: usize,
        incarnation: u64,
        event: Box<Event>,
        from: Option<usize>,
        fetched: bool,
    ) {
        let machine = &mut self.hosts[host];
        if machine.node.is_none() || machine.incarnation != incarnation {
            return;
        }
        if machine.paused_since.is_some() {
            machine.inbox.push(DeferredEvent { event, from, fetched });
            return;
        }
        let now = machine.now(self.now);
        let mut blobs = match &*event {
            Event::Request { request, .. } => request.blobs(),
            Event::Letter(letter) => letter.blobs(),
            Event::Gone(_) | Event::Persisted(_) | Event::Active(_) | Event::Inactive(_) => Vec::new(),
            Event::Full(_) | Event::Tick => Vec::new(),
        };
        blobs.retain(|blob| !machine.disk.touch(now, blob));
        let unguarded =
            injected_bugs::is_injected(Bug::CopyWithoutBlobs) && matches!(*event, Event::Letter(_));
        if blobs.is_empty() || unguarded {
            return self.hand(host, *event);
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

    /// The fetch of blobs is over: they are here now if whoever had them could be reached.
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
            Event::Letter(letter) => Some(letter.from),
            Event::Request { .. } | Event::Gone(_) | Event::Persisted(_) => None,
            Event::Active(_) | Event::Inactive(_) | Event::Full(_) | Event::Tick => None,
        };
        for blob in blobs {
            self.fetch(host, *blob, from.zip(sender));
        }
        self.deliver(host, incarnation, event, from, true);
    }

    /// Fetches a blob from a certain node, or from any that has it. Says whether it came.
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

    /// Whether somebody can read a blob at a node now.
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

    /// Reads all blobs of a disk.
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

    /// Fetches what was lost to corruption, until it is there or nobody needs it.
    pub(super) fn refetch(&mut self, host: usize, incarnation: u64) {
        if self.hosts[host].incarnation != incarnation
            || !self.hosts[host].is_up()
            || self.hosts[host].disk.lost.is_empty()
        {
            return;
        }
        for blob in self.hosts[host].disk.lost.clone() {
            let wanted = self.hosts[host].node.as_ref().is_some_and(|node| node.refers_to(&blob));
            if !wanted {
                self.hosts[host].disk.lost.remove(&blob);
            } else if self.fetch(host, blob, None) {
                self.cover(CoveragePoint::BlobMended);
            }
        }
        self.schedule_in(Duration::from_secs(3), SimEvent::Refetch { host, incarnation });
    }

    /// The time that a node asked for has come.
    pub(super) fn tick(&mut self, host: usize, incarnation: u64) {
        let machine = &mut self.hosts[host];
        if machine.incarnation != incarnation
            || !machine.is_up()
            || machine.tick_at.is_none_or(|at| at > self.now)
        {
            return;
        }
        machine.tick_at = None;
        self.hand(host, Event::Tick);
    }

    pub(super) fn schedule_tick(&mut self, host: usize) {
        let machine = &mut self.hosts[host];
        let Some(node) = &machine.node else { return };
        let Some(local) = node.deadline(machine.clock.read(self.now)) else { return };
        let at = machine.clock.to_global(local).max(self.now);
        if machine.tick_at.is_some_and(|planned| planned <= at) {
            return;
        }
        machine.tick_at = Some(at);
        let incarnation = machine.incarnation;
        self.schedule_at(at, SimEvent::Tick { host, incarnation });
    }

    fn watch_for_loops(&mut self, host: usize, event: &Event) {
        let machine = &mut self.hosts[host];
        let idle = matches!(event, Event::Tick) && machine.tick_at.is_some_and(|at| at <= self.now);
        machine.idle_ticks = if idle { machine.idle_ticks + 1 } else { 0 };
        if machine.idle_ticks > MAX_IDLE_TICKS {
            self.violate(Invariant::Watchdog, || alloc::format!("host {host} asks for a tick now, for ever"));
        }
    }

    /// A node takes an event in, and acts on it, unless it waits for more.
    fn hand(&mut self, host: usize, event: Event) {
        self.events += 1;
        self.trace(|| alloc::format!("host {host} hears {event:?}"));
        self.observe_event(host, &event);
        if let Event::Letter(letter) = &event
            && let Message::Bury { dead } = &letter.message
        {
            self.observe_tombstone_gc(host, dead);
        }
        let machine = &mut self.hosts[host];
        let Some(node) = &mut machine.node else { return };
        let is_tick = matches!(event, Event::Tick);
        machine.ingested += 1;
        machine.is_relaying |=
            matches!(&event, Event::Letter(letter) if matches!(letter.message, Message::Answer { .. }));
        node.ingest(machine.clock.read(self.now), event);
        let incarnation = machine.incarnation;
        if self.event_batching_rate > 0 && self.rng.one_in(self.event_batching_rate) {
            let wait = self.rng.millis_between(0, 4);
            return self.schedule_in(wait, SimEvent::Act { host, incarnation });
        }
        self.act(host);
        self.watch_for_loops(host, if is_tick { &Event::Tick } else { &Event::Gone(0) });
    }

    /// A node acts on what it took in; what comes out is done.
    pub(super) fn act(&mut self, host: usize) {
        let machine = &mut self.hosts[host];
        let Some(node) = machine.node.as_mut().filter(|_| machine.paused_since.is_none()) else { return };
        let effects = node.act();
        let (incarnation, taken) = (machine.incarnation, core::mem::take(&mut machine.ingested));
        if taken > 1 {
            self.cover(CoveragePoint::ActedOnMany);
        }
        for effect in effects {
            self.trace(|| alloc::format!("host {host} does {effect:?}"));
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
                    let waiting = self.hosts[host].disk.pending_writes();
                    let kept = if torn { waiting - 1 } else { self.rng.below(waiting + 1) };
                    let away = self.rng.millis_between(200, 40_000);
                    return self.crash(host, kept, away);
                }
                let disk = &self.hosts[host].disk;
                if disk.full {
                    self.cover(CoveragePoint::FullWhileWriting);
                }
                let time = if self.hosts[host].disk.slow {
                    self.rng.millis_between(100, 2_500)
                } else {
                    self.rng.millis_between(1, 10)
                };
                let incarnation = self.hosts[host].incarnation;
                self.schedule_in(time, SimEvent::Durable { host, incarnation, write });
            }
            Effect::Reply(ticket, response) => self.reply(host, ticket, RequestResult::Response(response)),
            Effect::Discard(blobs) => {
                self.check_discard(host, &blobs);
                let now = self.hosts[host].now(self.now);
                self.hosts[host].disk.discard(now, &blobs);
            }
            Effect::Send { to, letter } => {
                if let Message::Bury { dead } = &letter.message {
                    self.observe_tombstone_gc(host, dead);
                }
                if let Message::Answer { ticket, response: Response::Created { id, replicas, .. } } =
                    letter.message
                {
                    // An answer that got lost is repeated: by then the thing may have been deleted, and made by somebody else.
                    let told = (letter.from, letter.generation, letter.to, letter.life, ticket);
                    if self.history.peer_acks.insert(told) {
                        self.check_write_ack(host, id, true, Some(replicas));
                    }
                }
                self.send(host, to, letter);
            }
            Effect::Remember(members) => self.hosts[host].known_members = members,
        }
    }

    /// A write reaches the disk, unless that is full.
    pub(super) fn on_write_durable(&mut self, host: usize, incarnation: u64, write: u64) {
        let machine = &mut self.hosts[host];
        if machine.incarnation != incarnation || machine.node.is_none() {
            return;
        }
        if machine.disk.full {
            self.schedule_in(Duration::from_millis(400), SimEvent::Durable { host, incarnation, write });
            return self.set_disk_full(host, true);
        }
        if machine.disk.sync(write) {
            self.deliver(host, incarnation, Event::Persisted(write).into(), None, true);
        }
    }

    /// The program notices that its disk is full, or has room again.
    pub(super) fn set_disk_full(&mut self, host: usize, full: bool) {
        self.history.mark_unstable(self.now);
        let machine = &mut self.hosts[host];
        machine.full_at = Some(self.now);
        let incarnation = machine.incarnation;
        self.deliver(host, incarnation, Box::new(Event::Full(full)), None, true);
    }

    fn send(&mut self, host: usize, to: NodeId, letter: Envelope) {
        let Some(at) = self.ids.get(&to).copied() else {
            return self.violate(Invariant::Watchdog, || {
                alloc::format!("host {host} writes to {to}, who never was")
            });
        };
        self.observe_send(host, at, &letter);
        let fate = self.network.send(&mut self.rng, Endpoint::Host(host), Endpoint::Host(at));
        if let Some(fault) = fate.fault {
            self.record_fault(fault);
        }
        let letter = Box::new(letter);
        // A question is one connection: it does not come again when that has ended.
        let is_question = matches!(letter.message, Message::Ask { .. });
        if let Some(after) =
            fate.duplicate_delay.filter(|after| !is_question || *after < Duration::from_secs(2))
        {
            self.schedule_in(
                after,
                SimEvent::Envelope { from: host, to, letter: letter.clone(), again: true },
            );
        }
        if let Some(after) = fate.delay {
            self.schedule_in(after, SimEvent::Envelope { from: host, to, letter, again: false });
        }
    }

    /// A letter arrives at the machine that it was sent to, if the node that it is for still lives there.
    pub(super) fn on_envelope(&mut self, from: usize, to: NodeId, letter: Box<Envelope>, again: bool) {
        let Some(host) = self.ids.get(&to).copied().filter(|host| self.hosts[*host].me.id == to) else {
            return;
        };
        if self.hosts[host].node.is_none() {
            return;
        }
        self.observe_receive(host, &letter, again);
        let incarnation = self.hosts[host].incarnation;
        self.deliver(host, incarnation, Box::new(Event::Letter(*letter)), Some(from), false);
    }

    /// Work that nobody takes is given back, if the program notices.
    pub(super) fn on_orphaned_response(&mut self, host: usize, response: Response) {
        let Response::Work(work) = response else { return };
        if self.rng.one_in(2) {
            return;
        }
        let incarnation = self.hosts[host].incarnation;
        for assignment in work {
            let (ticket, time_ms) = (self.next_id(), self.hosts[host].clock.wall(self.now));
            let outcome = crate::node::WorkOutcome::Released { pause_ms: 0 };
            let request = crate::node::Request::Report { lease: assignment.lease, outcome };
            self.deliver(
                host,
                incarnation,
                Box::new(Event::Request { ticket, request, time_ms }),
                None,
                true,
            );
        }
    }
}

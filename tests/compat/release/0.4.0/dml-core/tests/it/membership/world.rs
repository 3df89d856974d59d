//! A seeded network of [`Swim`] nodes with delayed, lost and duplicated datagrams, cut links, crashes and stalls. Every
//! membership change that a node reports is checked and recorded.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    time::Duration,
};

use dml_core::{
    Member, NodeId, rng,
    swim::{Effect, Event, Settings, Swim},
};

pub(crate) const fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

pub(crate) const fn secs(secs: u64) -> Duration {
    Duration::from_secs(secs)
}

/// The message kind (second byte) of a death notice.
const TURN_UNDEAD: u8 = 9;

/// The behavior of the network. Probabilities are in thousandths.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NetworkConditions {
    pub(crate) loss: u64,
    pub(crate) duplication: u64,
    /// `true` if the host of a crashed node stays up and refuses connections.
    pub(crate) refuses: bool,
    /// Maximum length of the pause that each node has about once a minute.
    pub(crate) pause: Duration,
}

impl NetworkConditions {
    pub(crate) const RELIABLE: Self = Self { loss: 0, duplication: 0, refuses: false, pause: Duration::ZERO };

    pub(crate) fn lossy(loss: u64) -> Self {
        Self { loss, duplication: loss, ..Self::RELIABLE }
    }
}

/// The duty cycle of a node that is starved of CPU. Each phase lasts a random time up to its maximum.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Starvation {
    pub(crate) max_run: Duration,
    pub(crate) max_stall: Duration,
    /// `true` if only the listener stalls: timers fire on time, but nothing is received except handshake responses.
    pub(crate) only_listener: bool,
}

/// A membership change that one node reported about another.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Observation {
    pub(crate) at: Duration,
    pub(crate) observer: usize,
    pub(crate) subject: NodeId,
    /// `Ok(generation)` if the subject became active, or `Err(left)` if it became inactive.
    pub(crate) change: Result<u32, bool>,
}

enum SimEvent {
    Event(Event),
    Deadline,
    /// A handshake arrives from this address.
    Handshake(SocketAddr),
    /// The node is paused.
    Pause,
    /// A starved node stalls.
    Stall,
    /// The runtime checks on the listener, as it does once per probe period during a stall.
    ListenerCheck,
}

pub(crate) struct Host {
    pub(crate) me: Member,
    pub(crate) swim: Option<Swim>,
    started_at: Duration,
    deadline: Option<Duration>,
    paused: Duration,
    listener_paused: Duration,
    pub(crate) starvation: Option<Starvation>,
    /// The generation of each peer that the node has reported as active.
    active: BTreeMap<NodeId, u32>,
}

pub(crate) struct World {
    pub(crate) now: Duration,
    pub(crate) hosts: Vec<Host>,
    pub(crate) observations: Vec<Observation>,
    pub(crate) messages: u64,
    pub(crate) bytes: u64,
    /// Number of death notices sent.
    pub(crate) death_notices: u64,
    /// Number of handshakes sent.
    pub(crate) handshakes: u64,
    pub(crate) net: NetworkConditions,
    /// Cut links, as (from, to). The value is `true` if the sender gets a refused connection instead of silence.
    pub(crate) cuts: BTreeMap<(usize, usize), bool>,
    /// Each node's side of the partition.
    pub(crate) side: Vec<u8>,
    settings: Settings,
    seed: u64,
    draws: u64,
    queue: BTreeMap<(Duration, u64), (usize, Member, SimEvent)>,
    queued: u64,
}

pub(crate) fn address(n: usize) -> SocketAddr {
    ([10, 0, (n / 250) as u8, (n % 250) as u8], 7301).into()
}

impl World {
    pub(crate) fn new(seed: u64, settings: Settings, net: NetworkConditions) -> Self {
        Self {
            now: Duration::ZERO,
            hosts: Vec::new(),
            observations: Vec::new(),
            messages: 0,
            bytes: 0,
            death_notices: 0,
            handshakes: 0,
            net,
            cuts: BTreeMap::new(),
            side: Vec::new(),
            settings,
            seed,
            draws: 0,
            queue: BTreeMap::new(),
            queued: 0,
        }
    }

    /// Starts `n` nodes within one second. Each discovers the addresses of the first `seeds` nodes.
    pub(crate) fn booted(
        seed: u64,
        settings: Settings,
        net: NetworkConditions,
        n: usize,
        seeds: usize,
    ) -> Self {
        let mut world = Self::new(seed, settings, net);
        for host in 0..n {
            world.now = ms(1000 * host as u64 / n as u64);
            world.start(host, (0..seeds.min(n)).map(address).collect());
        }
        world
    }

    /// Starts `n` nodes and runs until they have converged.
    pub(crate) fn joined(seed: u64, settings: Settings, net: NetworkConditions, n: usize) -> Self {
        let mut world = Self::booted(seed, settings, net, n, 4);
        world.run_until(secs(60), World::has_converged).expect("the cluster converges within a minute");
        // Add a random delay, so that tests do not always start at the same point in the probe period.
        let more = world.below(1_000_000);
        world.run(secs(5) + Duration::from_micros(more));
        world
    }

    fn below(&mut self, n: u64) -> u64 {
        self.draws += 1;
        rng::below(self.seed, self.draws, n)
    }

    /// Starts node `n`, or restarts it with the next generation.
    pub(crate) fn start(&mut self, n: usize, discovered: Vec<SocketAddr>) {
        let me = Member { id: NodeId::new(1000 + n as u64), address: address(n), generation: 1 };
        let me =
            self.hosts.get(n).map_or(me, |host| Member { generation: host.me.generation + 1, ..host.me });
        self.start_as(n, me, discovered, Vec::new());
    }

    pub(crate) fn start_as(&mut self, n: usize, me: Member, discovered: Vec<SocketAddr>, known: Vec<Member>) {
        let seed = rng::draw(self.seed, me.id.number() << 8 | u64::from(me.generation));
        let swim = Some(Swim::new(me, self.settings, seed, known));
        let host = Host {
            me,
            swim,
            started_at: self.now,
            deadline: None,
            paused: self.now,
            listener_paused: self.now,
            starvation: None,
            active: BTreeMap::new(),
        };
        if n < self.hosts.len() {
            self.hosts[n] = host;
        } else {
            self.hosts.push(host);
            self.side.push(0);
        }
        self.deliver(n, Event::Discovered(discovered));
        if self.net.pause > Duration::ZERO {
            self.schedule_pause(n);
        }
    }

    pub(crate) fn crash(&mut self, n: usize) {
        self.hosts[n].swim = None;
    }

    /// Pauses node `n` for `time`.
    pub(crate) fn pause(&mut self, n: usize, time: Duration) {
        self.hosts[n].paused = self.now + time;
    }

    /// Starves node `n` of CPU until its `starvation` is cleared.
    pub(crate) fn starve(&mut self, n: usize, starvation: Starvation) {
        self.hosts[n].starvation = Some(starvation);
        let at = self.now + self.up_to(starvation.max_run);
        self.queue_at(at, n, self.hosts[n].me, SimEvent::Stall);
    }

    fn stall(&mut self, n: usize) {
        let Some(starvation) = self.hosts[n].starvation else { return };
        let end = self.now + self.up_to(starvation.max_stall);
        self.hosts[n].listener_paused = end;
        if starvation.only_listener {
            self.schedule_listener_check(n);
        } else {
            self.hosts[n].paused = end;
        }
        let next = end + self.up_to(starvation.max_run);
        self.queue_at(next, n, self.hosts[n].me, SimEvent::Stall);
    }

    fn schedule_listener_check(&mut self, n: usize) {
        self.queue_at(self.now + self.settings.period, n, self.hosts[n].me, SimEvent::ListenerCheck);
    }

    fn check_listener(&mut self, n: usize) {
        let host = &mut self.hosts[n];
        let is_stalled = host.listener_paused > self.now;
        let Some(swim) = host.swim.as_mut().filter(|_| is_stalled) else { return };
        swim.record_listener_delay(self.now - host.started_at, self.settings.period);
        self.schedule_listener_check(n);
    }

    fn up_to(&mut self, longest: Duration) -> Duration {
        Duration::from_micros(1 + self.below(longest.as_micros() as u64))
    }

    /// Delivers an event to node `n` immediately.
    pub(crate) fn deliver(&mut self, n: usize, event: Event) {
        let host = &mut self.hosts[n];
        let Some(swim) = &mut host.swim else { return };
        let local_time = self.now - host.started_at;
        let effects = swim.handle(local_time, event);
        let deadline = swim.deadline(local_time).map(|at| host.started_at + at);
        if deadline != host.deadline {
            host.deadline = deadline;
            let me = host.me;
            deadline.into_iter().for_each(|at| self.queue_at(at, n, me, SimEvent::Deadline));
        }
        effects.into_iter().for_each(|effect| self.perform(n, effect));
    }

    fn perform(&mut self, n: usize, effect: Effect) {
        match effect {
            Effect::Send { to, datagram } => self.send(n, to, datagram),
            Effect::Greet(to) => {
                self.handshakes += 1;
                self.transmit(n, to, SimEvent::Handshake(self.hosts[n].me.address));
            }
            Effect::Active(member) => {
                let host = &mut self.hosts[n];
                let subject = member.id;
                assert_ne!(subject, host.me.id, "a node must not report on itself");
                assert!(
                    host.active
                        .insert(subject, member.generation)
                        .is_none_or(|previous| previous < member.generation),
                    "{subject} was reported active twice in one generation"
                );
                self.record_observation(n, subject, Ok(member.generation));
            }
            Effect::Inactive { id, left } => {
                assert!(self.hosts[n].active.remove(&id).is_some(), "{id} was not active");
                self.record_observation(n, id, Err(left));
            }
        }
    }

    fn record_observation(&mut self, observer: usize, subject: NodeId, change: Result<u32, bool>) {
        self.observations.push(Observation { at: self.now, observer, subject, change });
    }

    fn send(&mut self, n: usize, to: Member, datagram: Vec<u8>) {
        assert!(datagram.len() <= 16 * 1024, "datagrams are bounded");
        assert_ne!(to.id, self.hosts[n].me.id, "a node must not send to itself");
        self.messages += 1;
        self.bytes += datagram.len() as u64;
        self.death_notices += u64::from(datagram[1] == TURN_UNDEAD);
        let receiver = self.host_at(to.address);
        let cut = receiver.and_then(|receiver| self.cuts.get(&(n, receiver)).copied());
        let dead = receiver.is_some_and(|receiver| self.hosts[receiver].swim.is_none());
        if cut.unwrap_or(self.net.refuses && dead) {
            let refused_at = self.now + self.delay();
            return self.queue_at(refused_at, n, self.hosts[n].me, SimEvent::Event(Event::Refused(to.id)));
        }
        if self.below(1000) < self.net.duplication {
            self.transmit(n, to.address, SimEvent::Event(Event::Datagram(datagram.clone())));
        }
        self.transmit(n, to.address, SimEvent::Event(Event::Datagram(datagram)));
    }

    fn host_at(&self, address: SocketAddr) -> Option<usize> {
        // The address encodes the index, so the lookup takes constant time even with a thousand nodes.
        let SocketAddr::V4(v4) = address else { return None };
        let [_, _, high, low] = v4.ip().octets();
        Some(usize::from(high) * 250 + usize::from(low)).filter(|&n| n < self.hosts.len())
    }

    fn transmit(&mut self, from: usize, to: SocketAddr, event: SimEvent) {
        let Some(to) = self.host_at(to) else { return };
        let lost = self.below(1000) < self.net.loss;
        if lost || self.side[from] != self.side[to] || self.cuts.contains_key(&(from, to)) {
            return;
        }
        let at = self.now + self.delay();
        self.queue_at(at, to, self.hosts[to].me, event);
    }

    fn delay(&mut self) -> Duration {
        Duration::from_micros(200 + self.below(4800))
    }

    fn queue_at(&mut self, at: Duration, n: usize, member: Member, event: SimEvent) {
        self.queued += 1;
        self.queue.insert((at, self.queued), (n, member, event));
    }

    fn schedule_pause(&mut self, n: usize) {
        let at = self.now + Duration::from_micros(self.below(120_000_000));
        self.queue_at(at, n, self.hosts[n].me, SimEvent::Pause);
    }

    fn step(&mut self) {
        let Some(((at, _), (n, member, event))) = self.queue.pop_first() else { return };
        self.now = at;
        let host = &self.hosts[n];
        let datagram = matches!(event, SimEvent::Event(Event::Datagram(_)) | SimEvent::Handshake(_));
        if host.swim.is_none() || (host.me != member && !datagram) {
            return;
        }
        let resumes_at = if datagram { host.paused.max(host.listener_paused) } else { host.paused };
        if at < resumes_at {
            return self.queue_at(resumes_at, n, member, event);
        }
        match event {
            SimEvent::Event(event) => self.deliver(n, event),
            SimEvent::Handshake(sender) => {
                let response = Event::Greeted(self.hosts[n].me);
                self.transmit(n, sender, SimEvent::Event(response));
            }
            SimEvent::Deadline if self.hosts[n].deadline.is_some_and(|deadline| deadline <= at) => {
                self.hosts[n].deadline = None;
                self.deliver(n, Event::Tick);
            }
            SimEvent::Deadline => {}
            SimEvent::Stall => self.stall(n),
            SimEvent::ListenerCheck => self.check_listener(n),
            SimEvent::Pause => {
                let longest = self.net.pause.as_micros() as u64;
                self.hosts[n].paused = at + Duration::from_micros(longest / 2 + self.below(longest / 2));
                self.schedule_pause(n);
            }
        }
    }

    pub(crate) fn run(&mut self, time: Duration) {
        let end = self.now + time;
        while self.queue.first_key_value().is_some_and(|(&(at, _), _)| at <= end) {
            self.step();
        }
        self.now = end;
    }

    /// Runs until `condition` holds and returns the elapsed time, rounded up to 50 ms. Returns `None` after `limit`.
    pub(crate) fn run_until(
        &mut self,
        limit: Duration,
        condition: impl Fn(&Self) -> bool,
    ) -> Option<Duration> {
        let start = self.now;
        while !condition(self) {
            if self.now >= start + limit {
                return None;
            }
            self.run(ms(50));
        }
        Some(self.now - start)
    }

    pub(crate) fn alive(&self) -> impl Iterator<Item = &Host> {
        self.hosts.iter().filter(|host| host.swim.is_some())
    }

    /// Returns `true` if every live node's view is exactly the other live nodes, in their current generations.
    pub(crate) fn has_converged(&self) -> bool {
        let alive: BTreeMap<_, _> = self.alive().map(|host| (host.me.id, host.me.generation)).collect();
        self.alive().all(|host| {
            let others = host.active.len() + 1 == alive.len();
            others && host.active.iter().all(|(id, generation)| alive.get(id) == Some(generation))
        })
    }

    /// Returns `true` if every live node's view is exactly the other live nodes on its side of the partition.
    pub(crate) fn sides_have_converged(&self) -> bool {
        let pairs: Vec<_> =
            self.hosts.iter().zip(&self.side).filter(|(host, _)| host.swim.is_some()).collect();
        pairs.iter().all(|(host, side)| {
            let others: BTreeSet<_> =
                pairs.iter().filter(|(_, other)| other == side).map(|(host, _)| host.me.id).collect();
            host.active.len() + 1 == others.len() && host.active.keys().all(|id| others.contains(id))
        })
    }

    /// Returns the number of live nodes that any peer has reported as inactive since `since`.
    pub(crate) fn false_deaths(&self, since: Duration) -> usize {
        let alive: BTreeSet<_> = self.alive().map(|host| host.me.id).collect();
        let reports = self
            .observations
            .iter()
            .filter(|observation| observation.at >= since && observation.change.is_err());
        reports
            .filter(|observation| alive.contains(&observation.subject))
            .map(|observation| observation.subject)
            .collect::<BTreeSet<_>>()
            .len()
    }

    /// Crashes the given nodes and returns the sorted delays after which the other nodes reported them. Returns `None`
    /// if a report is still missing after `limit`.
    pub(crate) fn crash_and_wait(&mut self, crashed: &[usize], limit: Duration) -> Option<Vec<Duration>> {
        let start = self.now;
        crashed.iter().for_each(|&n| self.crash(n));
        let crashed: BTreeSet<_> = crashed.iter().map(|&n| self.hosts[n].me.id).collect();
        self.run_until(limit, |world| {
            world.alive().all(|host| crashed.iter().all(|id| !host.active.contains_key(id)))
        })?;
        let reports = self.observations.iter().filter(|observation| {
            observation.at >= start && observation.change.is_err() && crashed.contains(&observation.subject)
        });
        let mut times: Vec<_> = reports.map(|observation| observation.at - start).collect();
        times.sort_unstable();
        Some(times)
    }
}

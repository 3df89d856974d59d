//! [`crate::swim`] on each machine, in those seeds that have it.

use alloc::{boxed::Box, vec::Vec};
use core::{net::SocketAddr, time::Duration};

use super::{
    network::Endpoint,
    world::{SimEvent, World},
};
use crate::{
    member::Member,
    swim::{self, Swim},
};

/// What name resolution finds.
#[derive(Clone, Copy, Default, PartialEq)]
pub(super) enum DnsBehavior {
    #[default]
    Correct,
    Empty,
    /// Some addresses only, and one of earlier times.
    Stale,
    /// An address at which there is somebody else.
    Wrong,
}

/// SWIM on one machine.
pub(super) struct SwimNode {
    swim: Swim,
    incarnation: u64,
    tick_at: Option<Duration>,
}

/// How often names are resolved.
const RESOLVE: Duration = Duration::from_secs(15);

/// SWIM at a pace that a simulation can afford.
pub(super) fn swim_settings() -> swim::Settings {
    swim::Settings {
        period: Duration::from_millis(2_000),
        rtt: Duration::from_millis(700),
        suspicion: Duration::from_millis(4_000),
        refusal: Duration::from_millis(1_000),
        gossip: Duration::from_millis(800),
        feed: Duration::from_secs(20),
        ..swim::Settings::default()
    }
}

impl World<'_> {
    /// A node started: so does its SWIM, if it has one.
    pub(super) fn start_swim(&mut self, host: usize) {
        let Some(settings) = self.detector.settings else { return };
        let (me, incarnation) = (self.hosts[host].me, self.hosts[host].incarnation);
        let known = self.hosts[host].known_members.iter().map(|known| known.member);
        let known: Vec<Member> = known.filter(|member| member.id != me.id).collect();
        let swim = Swim::new(me, settings, self.rng.next_u64(), known);
        self.detector.swim_nodes.insert(host, SwimNode { swim, incarnation, tick_at: None });
        self.resolve(host, incarnation);
    }

    /// A node resolves the name of its cluster, again and again.
    pub(super) fn resolve(&mut self, host: usize, incarnation: u64) {
        if self.hosts[host].incarnation != incarnation {
            return;
        }
        let addresses: Vec<SocketAddr> = self.hosts.iter().map(|host| host.me.address).collect();
        let strange = SocketAddr::from(([10, 9, 9, 9], 80));
        let found = match self.detector.dns.get(&host).copied().unwrap_or_default() {
            DnsBehavior::Correct => addresses,
            DnsBehavior::Empty => Vec::new(),
            DnsBehavior::Stale => addresses.into_iter().take(1).chain([strange]).collect(),
            DnsBehavior::Wrong => alloc::vec![strange],
        };
        self.on_swim_event(host, incarnation, swim::Event::Discovered(found));
        self.schedule_in(RESOLVE, SimEvent::Resolve { host, incarnation });
    }

    /// SWIM takes something in. What arrives while the process is frozen is lost.
    pub(super) fn on_swim_event(&mut self, host: usize, incarnation: u64, event: swim::Event) {
        let machine = &self.hosts[host];
        let (now, is_tick) = (machine.now(self.now), matches!(event, swim::Event::Tick));
        let Some(prober) = self.detector.swim_nodes.get_mut(&host) else { return };
        if machine.incarnation != incarnation || prober.incarnation != incarnation {
            return;
        }
        if is_tick {
            if prober.tick_at.is_none_or(|at| at > self.now) {
                return;
            }
            prober.tick_at = None;
        }
        if !machine.is_up() {
            return;
        }
        self.events += 1;
        for effect in prober.swim.handle(now, event) {
            self.perform_swim(host, incarnation, effect);
        }
        self.plan_probe(host);
    }

    /// A frozen node goes on: so does its SWIM.
    pub(super) fn resume_swim(&mut self, host: usize) {
        if let Some(prober) = self.detector.swim_nodes.get_mut(&host) {
            prober.tick_at = None;
            self.plan_probe(host);
        }
    }

    /// When SWIM wants to be called again.
    fn plan_probe(&mut self, host: usize) {
        let machine = &self.hosts[host];
        let Some(prober) = self.detector.swim_nodes.get_mut(&host) else { return };
        let Some(local) = prober.swim.deadline(machine.now(self.now)) else { return };
        let at = machine.clock.to_global(local).max(self.now);
        if prober.tick_at.is_some_and(|planned| planned <= at) {
            return;
        }
        prober.tick_at = Some(at);
        let (incarnation, event) = (prober.incarnation, Box::new(swim::Event::Tick));
        self.schedule_at(at, SimEvent::Swim { host, incarnation, event });
    }

    fn perform_swim(&mut self, host: usize, incarnation: u64, effect: swim::Effect) {
        match effect {
            swim::Effect::Send { to, datagram } => self.send_datagram(host, to, datagram),
            swim::Effect::Greet(address) => {
                let other = self.hosts.iter().position(|host| host.me.address == address);
                let Some(other) = other.filter(|other| self.hosts[*other].is_up()) else { return };
                if self.network.is_connected(Endpoint::Host(host), Endpoint::Host(other)) {
                    let event = Box::new(swim::Event::Greeted(self.hosts[other].me));
                    let after = self.rng.millis_between(2, 30);
                    self.schedule_in(after, SimEvent::Swim { host, incarnation, event });
                }
            }
            swim::Effect::Active(member) => self.set_peer_active(host, member, true),
            swim::Effect::Inactive { id, .. } => {
                if let Some(member) = self.hosts[host].view.get(&id).copied() {
                    self.set_peer_active(host, member, false);
                }
            }
        }
    }

    fn send_datagram(&mut self, host: usize, to: Member, datagram: Vec<u8>) {
        let Some(other) = self.hosts.iter().position(|host| host.me.address == to.address) else { return };
        let fate = self.network.send(&mut self.rng, Endpoint::Host(host), Endpoint::Host(other));
        if let Some(fault) = fate.fault {
            self.record_fault(fault);
        }
        let (from, there) = (self.hosts[host].incarnation, self.hosts[other].incarnation);
        for after in [fate.delay, fate.duplicate_delay].into_iter().flatten() {
            let (to, incarnation, event) = match self.hosts[other].node {
                Some(_) => (other, there, swim::Event::Datagram(datagram.clone())),
                None => (host, from, swim::Event::Refused(to.id)),
            };
            self.schedule_in(after, SimEvent::Swim { host: to, incarnation, event: Box::new(event) });
        }
    }
}

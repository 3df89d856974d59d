//! Runs [`crate::swim`] on each host, in the seeds that use it.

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

/// The result of a DNS lookup.
#[derive(Clone, Copy, Default, PartialEq)]
pub(super) enum DnsBehavior {
    #[default]
    Correct,
    Empty,
    /// An incomplete list that includes an outdated address.
    Stale,
    /// The address of an unrelated host.
    Wrong,
}

/// The SWIM state of one host.
pub(super) struct SwimNode {
    swim: Swim,
    incarnation: u64,
    tick_at: Option<Duration>,
}

/// Interval between DNS lookups.
const RESOLVE_INTERVAL: Duration = Duration::from_secs(15);

/// Returns SWIM settings with long intervals, which keep the number of events low.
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
    /// Starts SWIM on a host, if this run uses it.
    pub(super) fn start_swim(&mut self, host: usize) {
        let Some(settings) = self.detector.settings else { return };
        let me = self.hosts[host].me;
        let incarnation = self.hosts[host].incarnation;
        let known = self.hosts[host].known_members.iter().map(|known| known.member);
        let swim = Swim::new(me, settings, self.rng.next_u64(), known);
        self.detector.swim_nodes.insert(host, SwimNode { swim, incarnation, tick_at: None });
        self.resolve(host, incarnation);
    }

    /// Resolves the cluster's DNS name and schedules the next lookup.
    pub(super) fn resolve(&mut self, host: usize, incarnation: u64) {
        if self.hosts[host].incarnation != incarnation {
            return;
        }
        let addresses: Vec<SocketAddr> = self.hosts.iter().map(|host| host.me.address).collect();
        let unrelated = SocketAddr::from(([10, 9, 9, 9], 80));
        let found = match self.detector.dns.get(&host).copied().unwrap_or_default() {
            DnsBehavior::Correct => addresses,
            DnsBehavior::Empty => Vec::new(),
            DnsBehavior::Stale => addresses.into_iter().take(1).chain([unrelated]).collect(),
            DnsBehavior::Wrong => alloc::vec![unrelated],
        };
        self.on_swim_event(host, incarnation, swim::Event::Discovered(found));
        self.schedule_in(RESOLVE_INTERVAL, SimEvent::Resolve { host, incarnation });
    }

    /// Passes an event to SWIM. Events that arrive while the process is paused are lost.
    pub(super) fn on_swim_event(&mut self, host: usize, incarnation: u64, event: swim::Event) {
        let host_state = &self.hosts[host];
        let now = host_state.now(self.now);
        let is_tick = matches!(event, swim::Event::Tick);
        let Some(swim_node) = self.detector.swim_nodes.get_mut(&host) else { return };
        if host_state.incarnation != incarnation || swim_node.incarnation != incarnation {
            return;
        }
        if is_tick {
            if swim_node.tick_at.is_none_or(|at| at > self.now) {
                return;
            }
            swim_node.tick_at = None;
        }
        if !host_state.is_up() {
            return;
        }
        self.events += 1;
        for effect in swim_node.swim.handle(now, event) {
            self.perform_swim(host, incarnation, effect);
        }
        self.schedule_swim_tick(host);
    }

    /// Returns `true` if a host still counts a dead node as active, and has lengthened its timeouts after a pause of its own.
    pub(super) fn is_detecting_slowly(&self) -> bool {
        self.detector.swim_nodes.iter().any(|(host, node)| {
            let host = &self.hosts[*host];
            host.view.len() >= self.hosts.len() && node.swim.local_health_multiplier(host.now(self.now)) > 1
        })
    }

    /// Restarts the SWIM timer of a resumed node.
    pub(super) fn resume_swim(&mut self, host: usize) {
        if let Some(swim_node) = self.detector.swim_nodes.get_mut(&host) {
            swim_node.tick_at = None;
            self.schedule_swim_tick(host);
        }
    }

    /// Schedules the next SWIM tick.
    fn schedule_swim_tick(&mut self, host: usize) {
        let host_state = &self.hosts[host];
        let Some(swim_node) = self.detector.swim_nodes.get_mut(&host) else { return };
        let Some(local) = swim_node.swim.deadline(host_state.now(self.now)) else { return };
        let at = host_state.clock.to_global(local).max(self.now);
        if swim_node.tick_at.is_some_and(|planned| planned <= at) {
            return;
        }
        swim_node.tick_at = Some(at);
        let incarnation = swim_node.incarnation;
        let event = Box::new(swim::Event::Tick);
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
        let delivery = self.network.send(&mut self.rng, Endpoint::Host(host), Endpoint::Host(other));
        if let Some(fault) = delivery.fault {
            self.record_fault(fault);
        }
        let sender_incarnation = self.hosts[host].incarnation;
        let receiver_incarnation = self.hosts[other].incarnation;
        for after in [delivery.delay, delivery.duplicate_delay].into_iter().flatten() {
            let (to, incarnation, event) = match self.hosts[other].node {
                Some(_) => (other, receiver_incarnation, swim::Event::Datagram(datagram.clone())),
                None => (host, sender_incarnation, swim::Event::Refused(to.id)),
            };
            self.schedule_in(after, SimEvent::Swim { host: to, incarnation, event: Box::new(event) });
        }
    }
}

//! Failure detection in the simulation.
//!
//! Most seeds use a model, which needs few events: each node is notified of a peer's state after a random delay,
//! sometimes wrongly. Some seeds run [`crate::swim`] itself, over the simulated network and with DNS faults.

use alloc::{collections::BTreeMap, vec::Vec};
use core::time::Duration;

use super::{
    Setup,
    fault::Fault,
    network::Endpoint,
    swim_driver::{self, DnsBehavior, SwimNode},
    world::{SimEvent, World},
};
use crate::{member::Member, node::Event, seeded_rng::SeededRng, swim};

/// The failure detector of a run.
#[derive(Default)]
pub(super) struct Detector {
    /// The SWIM settings, or `None` if the model is used.
    pub(super) settings: Option<swim::Settings>,
    pub(super) swim_nodes: BTreeMap<usize, SwimNode>,
    pub(super) dns: BTreeMap<usize, DnsBehavior>,
}

impl Detector {
    /// Chooses SWIM for a fraction of the seeds, and the model otherwise.
    pub(super) fn random(rng: &mut SeededRng, setup: &Setup) -> Self {
        let settings = rng.one_in(setup.swim_once_in).then(swim_driver::swim_settings);
        Self { settings, ..Self::default() }
    }

    /// Injects a DNS fault at a random host. Returns `true` if this run uses DNS.
    pub(super) fn inject_dns_fault(&mut self, rng: &mut SeededRng, hosts: usize, fault: Fault) -> bool {
        let behaviors = [
            (Fault::DnsEmpty, DnsBehavior::Empty),
            (Fault::DnsStale, DnsBehavior::Stale),
            (Fault::DnsWrong, DnsBehavior::Wrong),
        ];
        let Some((_, behavior)) = behaviors.into_iter().find(|(cause, _)| *cause == fault) else {
            return false;
        };
        self.dns.insert(rng.below(hosts), behavior);
        self.settings.is_some()
    }
}

impl World<'_> {
    /// Schedules probes in both directions between `host` and every other host.
    pub(super) fn schedule_probes(&mut self, host: usize) {
        for other in 0..self.hosts.len() {
            if other != host {
                self.schedule_probe(host, other);
                self.schedule_probe(other, host);
            }
        }
    }

    /// Schedules probes in both directions over a link, if both ends are hosts.
    pub(super) fn schedule_link_probes(&mut self, a: Endpoint, b: Endpoint) {
        if let (Endpoint::Host(a), Endpoint::Host(b)) = (a, b) {
            self.schedule_probe(a, b);
            self.schedule_probe(b, a);
        }
    }

    fn schedule_probe(&mut self, host: usize, at: usize) {
        if self.detector.settings.is_none() {
            let after = self.rng.millis_between(300, 3_000);
            let incarnation = self.hosts[host].incarnation;
            self.schedule_in(after, SimEvent::Probe { host, incarnation, at });
        }
    }

    /// Updates a host's view of host `at`, which counts as reachable directly or through one intermediary.
    pub(super) fn probe(&mut self, host: usize, incarnation: u64, at: usize) {
        if self.hosts[host].incarnation != incarnation || self.hosts[host].node.is_none() {
            return;
        }
        let direct = self.network.is_connected(Endpoint::Host(host), Endpoint::Host(at));
        let can_relay = |third: usize| {
            let connected = |a, b| self.network.is_connected(Endpoint::Host(a), Endpoint::Host(b));
            self.hosts[third].is_up() && connected(host, third) && connected(third, at)
        };
        let reachable =
            direct || (0..self.hosts.len()).any(|third| third != host && third != at && can_relay(third));
        let is_paused =
            self.hosts[at].paused_since.is_some_and(|since| since + Duration::from_millis(1_200) < self.now);
        let is_active = reachable && !is_paused && self.hosts[at].node.is_some();
        let other = self.hosts[at].me;
        let known = self.hosts[host].view.values().filter(|member| self.ids[&member.id] == at);
        for member in Vec::from_iter(known.copied()) {
            if !is_active || member.id != other.id {
                self.set_peer_active(host, member, false);
            }
        }
        if is_active && self.hosts[host].view.get(&other.id) != Some(&other) {
            self.set_peer_active(host, other, true);
        }
        // A recently paused host may stay paused for long, so probe it again.
        if self.hosts[at].paused_since.is_some() && is_active {
            self.schedule_probe(host, at);
        }
    }

    pub(super) fn set_peer_active(&mut self, host: usize, member: Member, is_active: bool) {
        // The node may have crashed while handling the previous notification, which clears its view.
        if self.hosts[host].node.is_none() {
            return;
        }
        let before = self.hosts[host].view.len();
        self.history.record_view_change(self.now, before);
        let event = if is_active {
            self.hosts[host].view.insert(member.id, member);
            Event::Active(member)
        } else {
            self.hosts[host].view.remove(&member.id);
            Event::Inactive(member.id)
        };
        self.history.mark_unstable(self.now);
        let incarnation = self.hosts[host].incarnation;
        self.notify(host, incarnation, event);
    }

    /// Falsely reports a live node as dead: to one peer for a long time, or to several peers briefly.
    pub(super) fn inject_false_death(&mut self, fault: Fault) -> bool {
        let n = self.hosts.len();
        let at = self.rng.below(n);
        if n < 2 || self.detector.settings.is_some() || !self.hosts[at].is_up() {
            return false;
        }
        let others: Vec<usize> = (0..n).filter(|host| *host != at && self.hosts[*host].is_up()).collect();
        let chosen = self.rng.choose(&others);
        for host in others {
            let delay = self.rng.millis_between(1, 500);
            let incarnation = self.hosts[host].incarnation;
            let is_long = fault == Fault::Disagreement;
            if is_long && Some(host) != chosen || !is_long && self.rng.one_in(2) {
                continue;
            }
            let time = if is_long {
                self.rng.millis_between(8_000, 40_000)
            } else {
                self.rng.millis_between(600, 6_000)
            };
            self.schedule_in(delay, SimEvent::FalseDeath { host, incarnation, at });
            self.schedule_in(time, SimEvent::Probe { host, incarnation, at });
        }
        true
    }

    /// Reports host `at` to `host` as inactive.
    pub(super) fn declare_dead(&mut self, host: usize, incarnation: u64, at: usize) {
        let id = self.hosts[at].me.id;
        if self.hosts[host].incarnation == incarnation
            && self.hosts[host].node.is_some()
            && let Some(member) = self.hosts[host].view.get(&id).copied()
        {
            self.set_peer_active(host, member, false);
        }
    }

    /// Ends all DNS faults.
    pub(super) fn restore_dns(&mut self) {
        self.detector.dns.clear();
    }
}

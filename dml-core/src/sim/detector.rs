//! How db nodes learn of each other. In most seeds that is modelled, since it costs few events: each node is told that
//! another is there or not, after a while of its own, sometimes wrongly. In some seeds it is [`crate::swim`] itself, with
//! its datagrams on the same network and a name resolution that fails.

use alloc::{boxed::Box, collections::BTreeMap, vec::Vec};
use core::time::Duration;

use super::{
    Setup,
    fault::Fault,
    network::Endpoint,
    swim_driver::{self, DnsBehavior, SwimNode},
    world::{SimEvent, World},
};
use crate::{member::Member, node::Event, seeded_rng::SeededRng, swim};

/// How nodes learn of each other in this seed.
#[derive(Default)]
pub(super) struct Detector {
    /// The settings of SWIM, if it is used.
    pub(super) settings: Option<swim::Settings>,
    pub(super) swim_nodes: BTreeMap<usize, SwimNode>,
    pub(super) dns: BTreeMap<usize, DnsBehavior>,
}

impl Detector {
    /// The model, or SWIM in few seeds.
    pub(super) fn random(rng: &mut SeededRng, setup: &Setup) -> Self {
        let settings = rng.one_in(setup.swim_once_in).then(swim_driver::swim_settings);
        Self { settings, ..Self::default() }
    }

    /// Name resolution fails at some node; says whether anybody uses it.
    pub(super) fn inject_dns_fault(&mut self, rng: &mut SeededRng, hosts: usize, fault: Fault) -> bool {
        let names = [
            (Fault::DnsEmpty, DnsBehavior::Empty),
            (Fault::DnsStale, DnsBehavior::Stale),
            (Fault::DnsWrong, DnsBehavior::Wrong),
        ];
        let Some((_, names)) = names.into_iter().find(|(of, _)| *of == fault) else { return false };
        self.dns.insert(rng.below(hosts), names);
        self.settings.is_some()
    }
}

impl World<'_> {
    /// Everybody looks whether this node is there, and it looks around.
    pub(super) fn schedule_probes(&mut self, host: usize) {
        for other in 0..self.hosts.len() {
            if other != host {
                self.look_later(host, other);
                self.look_later(other, host);
            }
        }
    }

    /// The ends of a line look at each other.
    pub(super) fn schedule_link_probes(&mut self, a: Endpoint, b: Endpoint) {
        if let (Endpoint::Host(a), Endpoint::Host(b)) = (a, b) {
            self.look_later(a, b);
            self.look_later(b, a);
        }
    }

    fn look_later(&mut self, host: usize, at: usize) {
        if self.detector.settings.is_none() {
            let (after, incarnation) = (self.rng.millis_between(300, 3_000), self.hosts[host].incarnation);
            self.schedule_in(after, SimEvent::Probe { host, incarnation, at });
        }
    }

    /// A node finds out whether another is there, directly or through a third one.
    pub(super) fn probe(&mut self, host: usize, incarnation: u64, at: usize) {
        if self.hosts[host].incarnation != incarnation || self.hosts[host].node.is_none() {
            return;
        }
        let direct = self.network.is_connected(Endpoint::Host(host), Endpoint::Host(at));
        let through = |third: usize| {
            let talks = |a, b| self.network.is_connected(Endpoint::Host(a), Endpoint::Host(b));
            self.hosts[third].is_up() && talks(host, third) && talks(third, at)
        };
        let reachable =
            direct || (0..self.hosts.len()).any(|third| third != host && third != at && through(third));
        let frozen =
            self.hosts[at].paused_since.is_some_and(|since| since + Duration::from_millis(1_200) < self.now);
        let there = reachable && !frozen && self.hosts[at].node.is_some();
        let other = self.hosts[at].me;
        let known: Vec<Member> = self.hosts[host].view.values().copied().collect();
        for member in known.into_iter().filter(|member| member.address == other.address) {
            if !there || member.id != other.id {
                self.set_peer_active(host, member, false);
            }
        }
        if there && self.hosts[host].view.get(&other.id) != Some(&other) {
            self.set_peer_active(host, other, true);
        }
        // Who was frozen just now may be so for long, and who starts again may have been missed.
        if self.hosts[at].paused_since.is_some() && there {
            self.look_later(host, at);
        }
    }

    pub(super) fn set_peer_active(&mut self, host: usize, member: Member, there: bool) {
        // What it was told a moment ago may have made it stop: it knows nobody then.
        if self.hosts[host].node.is_none() {
            return;
        }
        let before = self.hosts[host].view.len();
        self.history.record_view_change(self.now, before);
        let event = if there {
            self.hosts[host].view.insert(member.id, member);
            Event::Active(member)
        } else {
            self.hosts[host].view.remove(&member.id);
            Event::Inactive(member.id)
        };
        self.history.mark_unstable(self.now);
        let incarnation = self.hosts[host].incarnation;
        self.deliver(host, incarnation, Box::new(event), None, true);
    }

    /// Nodes are told wrongly that another is dead: one for long, or some for a moment.
    pub(super) fn inject_false_death(&mut self, fault: Fault) -> bool {
        let n = self.hosts.len();
        let at = self.rng.below(n);
        if n < 2 || self.detector.settings.is_some() || !self.hosts[at].is_up() {
            return false;
        }
        let others: Vec<usize> = (0..n).filter(|host| *host != at && self.hosts[*host].is_up()).collect();
        let one = self.rng.choose(&others);
        for host in others {
            let (told, incarnation) = (self.rng.millis_between(1, 500), self.hosts[host].incarnation);
            let is_long = fault == Fault::Disagreement;
            if is_long && Some(host) != one || !is_long && self.rng.one_in(2) {
                continue;
            }
            let time = if is_long {
                self.rng.millis_between(8_000, 40_000)
            } else {
                self.rng.millis_between(600, 6_000)
            };
            self.schedule_in(told, SimEvent::FalseDeath { host, incarnation, at });
            self.schedule_in(time, SimEvent::Probe { host, incarnation, at });
        }
        true
    }

    /// A node is told that another is not there.
    pub(super) fn declare_dead(&mut self, host: usize, incarnation: u64, at: usize) {
        let id = self.hosts[at].me.id;
        if self.hosts[host].incarnation == incarnation
            && self.hosts[host].node.is_some()
            && let Some(member) = self.hosts[host].view.get(&id).copied()
        {
            self.set_peer_active(host, member, false);
        }
    }

    /// Name resolution works again.
    pub(super) fn restore_dns(&mut self) {
        self.detector.dns.clear();
    }
}

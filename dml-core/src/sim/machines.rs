//! The faults of laptops: changed, swapped and reused addresses, long sleeps and cloned directories.

use alloc::{collections::BTreeSet, format, vec::Vec};
use core::{net::SocketAddr, time::Duration};

use super::{
    Invariant,
    fault::Fault,
    host::Host,
    invariants::MAX_RESPONSE_DELAY,
    network::Endpoint,
    prunes::PrunableTable,
    world::{PORT, SimEvent, World},
};
use crate::{
    injected_bugs::MachineBug,
    member::{Member, NodeId},
    node::{Effect, Event, Node},
};

const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// A downtime that lasts until the node is started explicitly.
const INDEFINITE: Duration = Duration::from_secs(1 << 30);

/// What happened in a run [with the faults of machines](super::run_with_machines).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct MachineCounts {
    /// Restarts of one node at a new address.
    pub moves: u64,
    /// Restarts of all nodes at new addresses.
    pub renumberings: u64,
    /// Restarts of two nodes at each other's addresses.
    pub swaps: u64,
    /// New nodes at the address of an absent member.
    pub reuses: u64,
    /// Sleeps for longer than a tombstone's lifetime.
    pub sleeps: u64,
    /// Nodes that started from an outdated copy of a member's directory.
    pub clones: u64,
    /// Members that returned after the others had removed them.
    pub late_returns: u64,
    /// Prunes that yielded to a use which they had not observed.
    pub undone_prunes: u64,
}

#[derive(Default)]
pub(super) struct Machines {
    is_enabled: bool,
    /// Set if only a removal says that a node is gone.
    is_shared: bool,
    last_address: u16,
    /// The host that stays off until the others have removed it.
    away: Option<usize>,
    clone: Option<ClonedDirectory>,
    pub(super) tables: Vec<PrunableTable>,
    pub(super) counts: MachineCounts,
}

/// A node on a copy of a member's directory, before it starts.
struct ClonedDirectory {
    original: usize,
    me: Member,
    node: Node,
    /// The nodes that have met a later incarnation of the original. No other can tell the copy from it.
    witnesses: BTreeSet<NodeId>,
}

pub(super) enum MachineEvent {
    Fault,
    Poll,
    Wake { host: usize, incarnation: u64 },
}

impl World<'_> {
    pub(super) fn start_machine_faults(&mut self) {
        self.machines.is_enabled = true;
        self.machines.is_shared = !self.rng.one_in(3);
        if !self.machines.is_shared {
            // The member that is away counts as a lost disk, and the checks allow only one at a time.
            self.enabled_faults.retain(|fault| *fault != Fault::DiskLoss);
        }
        self.schedule_in(Duration::from_secs(30), SimEvent::Machine(MachineEvent::Fault));
        self.schedule_in(POLL_INTERVAL, SimEvent::Machine(MachineEvent::Poll));
    }

    /// Configures a node that has just started.
    pub(super) fn configure_machine(&mut self, host: usize) {
        self.network.asleep.remove(&Endpoint::Host(host));
        if self.machines.is_shared && !MachineBug::TrustsAddresses.is_injected() {
            self.hosts[host].node.iter_mut().for_each(Node::ignore_address_reuse);
        }
    }

    pub(super) fn on_machine_event(&mut self, event: MachineEvent) {
        match event {
            MachineEvent::Fault if self.faults_active => {
                self.inject_machine_fault();
                let next = self.rng.millis_between(5_000, 80_000);
                self.schedule_in(next, SimEvent::Machine(MachineEvent::Fault));
            }
            MachineEvent::Wake { host, incarnation } if self.hosts[host].incarnation == incarnation => {
                self.wake(host)
            }
            MachineEvent::Fault | MachineEvent::Wake { .. } => {}
            MachineEvent::Poll => {
                self.poll_removals();
                if self.faults_active {
                    self.poll_clone();
                    self.step_prunes();
                }
                self.schedule_in(POLL_INTERVAL, SimEvent::Machine(MachineEvent::Poll));
            }
        }
    }

    fn inject_machine_fault(&mut self) {
        let Some(host) = self.random_running_host() else { return };
        let choice = self.rng.below(8);
        self.trace(|| format!("machine fault {choice} at host {host}"));
        self.history.mark_unstable(self.now);
        match choice {
            0 => {
                self.move_host(host);
                self.machines.counts.moves += 1;
            }
            1 => {
                (0..self.hosts.len()).for_each(|host| self.move_host(host));
                self.machines.counts.renumberings += 1;
            }
            2 => self.swap_addresses(host),
            3 => self.sleep(host),
            4 => self.clone_directory(host),
            _ => self.reuse_address(host),
        }
    }

    /// Returns an unused address, at a random place in the order of ownership.
    fn new_address(&mut self) -> SocketAddr {
        self.machines.last_address += 1;
        let [high, low] = self.machines.last_address.to_be_bytes();
        SocketAddr::from(([9 + self.rng.below(3) as u8, 1, high, low], PORT))
    }

    fn move_host(&mut self, host: usize) {
        let address = self.new_address();
        self.restart_at(host, address);
    }

    fn restart_at(&mut self, host: usize, address: SocketAddr) {
        if self.hosts[host].node.is_some() {
            let downtime = self.rng.millis_between(20, 5_000);
            self.crash(host, 0, downtime);
        }
        self.hosts[host].me.address = address;
    }

    fn swap_addresses(&mut self, host: usize) {
        let Some(other) = self.random_running_host().filter(|other| *other != host) else { return };
        let address = self.hosts[host].me.address;
        self.restart_at(host, self.hosts[other].me.address);
        self.restart_at(other, address);
        self.machines.counts.swaps += 1;
    }

    /// Switches a member off for minutes, and adds a new one at its address.
    fn reuse_address(&mut self, host: usize) {
        let may_be_lost = !self.machines.is_shared;
        if self.machines.counts.reuses > 0 || self.hosts.len() < 3 || !self.can_lose_disk(host) {
            return;
        }
        let downtime = if may_be_lost { INDEFINITE } else { self.rng.millis_between(100_000, 250_000) };
        self.machines.away = may_be_lost.then_some(host);
        self.crash(host, 0, downtime);
        let newcomer = Host::new(&mut self.rng, self.hosts[host].me.address);
        self.move_host(host);
        self.ids.insert(newcomer.me.id, self.hosts.len());
        self.hosts.push(newcomer);
        self.start(self.hosts.len() - 1);
        self.machines.counts.reuses += 1;
    }

    /// Pauses a node and takes it off the network.
    fn sleep(&mut self, host: usize) {
        self.hosts[host].paused_since = Some(self.now);
        self.network.asleep.insert(Endpoint::Host(host));
        self.schedule_probes(host);
        let time = self.rng.millis_between(70_000, 200_000);
        let incarnation = self.hosts[host].incarnation;
        self.schedule_in(time, SimEvent::Machine(MachineEvent::Wake { host, incarnation }));
        self.machines.counts.sleeps += 1;
    }

    fn wake(&mut self, host: usize) {
        if !self.network.asleep.remove(&Endpoint::Host(host)) {
            return;
        }
        self.history.mark_unstable(self.now);
        // Whether a monotonic clock counts a sleep depends on the system.
        if let Some(since) = self.hosts[host].paused_since.filter(|_| self.rng.one_in(2)) {
            self.hosts[host].clock.skip(self.now - since);
        }
        self.resume(host);
        self.schedule_probes(host);
        if self.rng.one_in(3) {
            self.move_host(host);
        }
    }

    /// Keeps counting the disks that were lost while a node slept. It may be about to act on their acknowledgements.
    pub(super) fn note_delayed_responses(&mut self, asleep_since: Duration) {
        for (lost_at, _) in &mut self.history.lost_disks {
            if self.machines.is_enabled && *lost_at + MAX_RESPONSE_DELAY > asleep_since {
                *lost_at = self.now;
            }
        }
    }

    fn clone_directory(&mut self, original: usize) {
        let address = self.new_address();
        let host = &self.hosts[original];
        let me = Member { address, generation: host.me.generation + 1, ..host.me };
        let node = host.load(me, &self.settings);
        self.machines.clone.get_or_insert(ClonedDirectory { original, me, node, witnesses: BTreeSet::new() });
    }

    /// Sometimes starts the clone. It announces itself and sends its replicas before a handshake stops it.
    fn poll_clone(&mut self) {
        let Some(clone) = &mut self.machines.clone else { return };
        let me = clone.me;
        for host in self.hosts.iter().filter(|host| host.ingested == 0) {
            let mut members = host.node.iter().flat_map(Node::members);
            if members.any(|(member, _)| member.id == me.id && member.generation > me.generation) {
                clone.witnesses.insert(host.me.id);
            }
        }
        let is_due = !clone.witnesses.is_empty() && self.rng.one_in(20);
        let Some(mut clone) = self.machines.clone.take_if(|_| is_due) else { return };
        for host in 0..self.hosts.len() {
            if clone.witnesses.contains(&self.hosts[host].me.id) {
                clone.node.ingest(Duration::ZERO, Event::Active(self.hosts[host].me));
                self.notify(host, self.hosts[host].incarnation, Event::Active(me));
            }
        }
        for effect in clone.node.act() {
            if let Effect::Send { to, letter } = effect {
                self.send(clone.original, to, letter);
            }
        }
        self.machines.counts.clones += 1;
    }

    /// Returns `true` if another node has removed a host's node. Clients avoid it, because their writes would stay on its disk.
    pub(super) fn is_shut_out(&self, host: usize) -> bool {
        let id = self.hosts[host].me.id;
        self.machines.is_enabled && self.hosts.iter().any(|other| other.removed.contains(&id))
    }

    /// Removes the nodes that have lost their disks, as an operator does, and handles the return of a removed member.
    fn poll_removals(&mut self) {
        let is_lost = |(id, host): (&NodeId, &usize)| (self.hosts[*host].me.id != *id).then_some(*id);
        let lost: Vec<NodeId> = self.ids.iter().filter_map(is_lost).collect();
        let is_pending = lost.iter().any(|id| !self.hosts[0].removed.contains(id));
        if is_pending && (!self.faults_active || self.rng.one_in(30)) {
            self.history.mark_unstable(self.now);
            self.command(0, |node| node.forget(lost));
        }
        let Some(host) = (0..self.hosts.len()).find(|host| self.is_shut_out(*host)) else { return };
        if self.machines.away != Some(host) {
            self.violate(Invariant::AcknowledgedIsDurable, || {
                format!("host {host} was removed, although it has its disk")
            });
        } else if self.hosts[host].node.as_ref().is_some_and(Node::is_removed) {
            self.machines.counts.late_returns += 1;
            self.machines.away = None;
            self.replace_node(host);
            self.start(host);
        } else if self.rng.one_in(20) {
            self.start(host);
        }
    }
}

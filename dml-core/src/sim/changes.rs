//! A simulated operator who drains, removes, replaces and rebalances nodes, and the invariants of those changes.
//!
//! The operator is careless on purpose: plans come from partial views, arrive late and contradict each other.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    format,
    vec::Vec,
};
use core::time::Duration;

use super::{
    Invariant,
    disk::SimulatedDisk,
    invariants::{MAX_RESPONSE_DELAY, has_grown},
    world::{SimEvent, World},
};
use crate::{
    id::Digest,
    member::NodeId,
    node::{Event, Node, ReplicaMove, plan_rebalance},
    record::{Body, Record},
};

/// The interval at which the runtime checks on a drain.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The changes that were completed in a run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ChangeCounts {
    /// Replicas that a rebalance moved or trimmed.
    pub rebalanced: u64,
    /// Replicas that a draining node handed off.
    pub drained: u64,
    /// Live nodes that left the cluster.
    pub left: u64,
    /// Dead nodes that were forgotten during the faults.
    pub forgotten: u64,
}

#[derive(Default)]
pub(super) struct Operator {
    pub(super) is_enabled: bool,
    /// The nodes that are gone for good, and whose successors have other addresses.
    retired: BTreeSet<NodeId>,
    pub(super) counts: ChangeCounts,
}

pub(super) enum ChangeEvent {
    /// The operator issues a random command.
    Command,
    /// The runtimes check on their drains.
    Poll,
    /// A node receives its part of a plan.
    Moves(usize, Vec<ReplicaMove>),
}

impl World<'_> {
    pub(super) fn start_operator(&mut self) {
        self.operator.is_enabled = true;
        self.schedule_in(Duration::from_secs(15), SimEvent::Change(ChangeEvent::Command));
        self.schedule_in(POLL_INTERVAL, SimEvent::Change(ChangeEvent::Poll));
    }

    pub(super) fn on_change_event(&mut self, event: ChangeEvent) {
        match event {
            ChangeEvent::Command | ChangeEvent::Poll | ChangeEvent::Moves(..) if !self.faults_active => {}
            ChangeEvent::Command => {
                self.issue_command();
                let next = self.rng.millis_between(200, 12_000);
                self.schedule_in(next, SimEvent::Change(ChangeEvent::Command));
            }
            ChangeEvent::Poll => {
                (0..self.hosts.len()).for_each(|host| self.poll_drain(host));
                self.schedule_in(POLL_INTERVAL, SimEvent::Change(ChangeEvent::Poll));
            }
            ChangeEvent::Moves(host, moves) => {
                self.history.mark_unstable(self.now);
                self.command(host, |node| node.start_moves(moves));
            }
        }
    }

    /// Calls a method of a node if it is running, and performs the effects.
    pub(super) fn command<T>(&mut self, host: usize, call: impl FnOnce(&mut Node) -> T) -> Option<T> {
        if !self.hosts[host].is_up() {
            return None;
        }
        let now = self.hosts[host].now(self.now);
        let node = self.hosts[host].node.as_mut()?;
        node.ingest(now, Event::Tick);
        let result = call(node);
        self.act(host);
        Some(result)
    }

    fn issue_command(&mut self) {
        let host = self.rng.below(self.hosts.len());
        let choice = self.rng.below(16);
        self.trace(|| format!("the operator issues command {choice} at host {host}"));
        self.history.mark_unstable(self.now);
        match choice {
            0 | 1 => {
                self.hosts[host].full_at = Some(self.now);
                self.command(host, Node::start_drain);
            }
            2 => {
                self.command(host, Node::cancel_drain);
            }
            3 if self.can_lose_disk(host) => self.retire(host),
            3..=5 => self.forget_retired(host),
            6..=10 => self.rebalance_from(host),
            _ => self.trim_everywhere(),
        }
    }

    /// Plans a rebalance among the nodes that one node can see.
    fn rebalance_from(&mut self, coordinator: usize) {
        let view = &self.hosts[coordinator].view;
        let me = self.hosts[coordinator].me.id;
        let visible = self.hosts.iter().filter(|host| host.me.id == me || view.contains_key(&host.me.id));
        let inventories = visible.filter_map(|host| Some((host.me.id, host.node.as_ref()?.inventory())));
        for (node, moves) in plan_rebalance(inventories.collect()) {
            let delay = self.rng.millis_between(1, 5_000);
            self.schedule_in(delay, SimEvent::Change(ChangeEvent::Moves(self.ids[&node], moves)));
        }
    }

    /// Tells all holders of every resource at once to hand it off to random nodes, which is the worst that concurrent
    /// plans can do. Some are given too few keepers.
    fn trim_everywhere(&mut self) {
        let roots: Vec<Digest> = self.resources.iter().map(|resource| resource.id).collect();
        for host in 0..self.hosts.len() {
            let me = self.hosts[host].me.id;
            let mut keepers: Vec<NodeId> =
                self.hosts.iter().map(|it| it.me.id).filter(|id| *id != me).collect();
            let count = self.settings.replication as usize - usize::from(self.rng.one_in(8));
            self.rng.retain_sample(count, &mut keepers);
            let to_move =
                |root: &Digest| ReplicaMove { root: *root, keepers: keepers.iter().copied().collect() };
            let moves = roots.iter().map(to_move).collect();
            let delay = self.rng.millis_between(1, 20);
            self.schedule_in(delay, SimEvent::Change(ChangeEvent::Moves(host, moves)));
        }
    }

    /// Does what the runtime does for a draining node: makes it leave once it is empty, and stops it once it is removed.
    fn poll_drain(&mut self, host: usize) {
        let Some(node) = &self.hosts[host].node else { return };
        if !node.is_draining() {
            return;
        }
        let is_removed = node.is_removed();
        // To the write quorum, a draining node is one with a full disk.
        self.hosts[host].full_at = Some(self.now);
        self.history.mark_unstable(self.now);
        if is_removed {
            self.finish_leaving(host);
        } else {
            self.command(host, Node::leave);
        }
    }

    fn finish_leaving(&mut self, host: usize) {
        if let Some(id) = self.hosts[host].disk.durable().keys().next().copied() {
            self.violate(Invariant::AcknowledgedIsDurable, || {
                format!("host {host} has left with {id:?} on its disk")
            });
        }
        self.operator.counts.left += 1;
        self.retire(host);
    }

    /// Replaces a node by one on another port, so that the others cannot infer that it is gone for good.
    fn retire(&mut self, host: usize) {
        self.operator.retired.insert(self.hosts[host].me.id);
        self.replace_node(host);
        let address = &mut self.hosts[host].me.address;
        address.set_port(address.port() + 1);
    }

    /// Has a node forget the retired nodes that it is willing to.
    fn forget_retired(&mut self, host: usize) {
        let retired = self.operator.retired.clone();
        let forgotten = self.command(host, |node| {
            let inactive = node.members().filter(|(_, is_active)| !is_active).map(|(member, _)| member.id);
            let safe = inactive.filter(|id| retired.contains(id) && node.check_forget(*id).is_ok());
            let safe: Vec<NodeId> = safe.collect();
            node.forget(safe.iter().copied());
            safe.len() as u64
        });
        self.operator.counts.forgotten += forgotten.unwrap_or(0);
    }

    /// Stops all changes, and tells a single node to forget the retired ones. Unless that reaches every node, tombstones
    /// are left at the end of the run.
    pub(super) fn end_changes(&mut self) {
        if !self.operator.is_enabled {
            return;
        }
        for host in 0..self.hosts.len() {
            if self.hosts[host].removed.contains(&self.hosts[host].me.id) {
                self.finish_leaving(host);
                self.start(host);
            }
            self.command(host, Node::cancel_drain);
            self.command(host, Node::cancel_moves);
        }
        // A node whose disk was lost counts as replaced only while its address is in use.
        let current: BTreeSet<NodeId> = self.hosts.iter().map(|host| host.me.id).collect();
        let gone: Vec<NodeId> = self.ids.keys().copied().filter(|id| !current.contains(id)).collect();
        self.command(0, |node| node.forget(gone));
    }

    /// Checks that each resource that a write drops is on enough other disks. Returns the records of those resources.
    pub(super) fn check_handoffs(
        &mut self,
        host: usize,
        writes: &[(Digest, Option<Record>)],
    ) -> BTreeSet<Digest> {
        if !self.operator.is_enabled {
            return BTreeSet::new();
        }
        let mut dropped: BTreeMap<Digest, BTreeMap<Digest, Record>> = BTreeMap::new();
        for (id, _) in writes.iter().filter(|(_, record)| record.is_none()) {
            let Some(before) = self.hosts[host].disk.latest(id) else { continue };
            let root = before.body.as_ref().and_then(Body::parent_id).unwrap_or(*id);
            if !self.history.pending_tombstone_gc.contains(&(host, *id, before.life)) {
                dropped.entry(root).or_default().insert(*id, before.clone());
            }
        }
        dropped.retain(|root, records| records.contains_key(root));
        for (root, records) in &dropped {
            self.check_keepers(host, *root, records);
        }
        dropped.into_values().flat_map(BTreeMap::into_keys).collect()
    }

    fn check_keepers(&mut self, host: usize, root: Digest, records: &BTreeMap<Digest, Record>) {
        let is_draining = self.hosts[host].node.as_ref().is_some_and(Node::is_draining);
        let counts = &mut self.operator.counts;
        *(if is_draining { &mut counts.drained } else { &mut counts.rebalanced }) += 1;
        let is_kept_on = |disk: &SimulatedDisk| {
            // A disk whose own drop is still being written does not count.
            let Some(theirs) = disk.durable().get(&root).filter(|_| disk.latest(&root).is_some()) else {
                return false;
            };
            // A draining node may drop the latest progress of jobs, which it has not acknowledged.
            let mut required = records.iter().filter(|(id, _)| **id == root || !is_draining);
            theirs.life > records[&root].life
                || required
                    .all(|(id, mine)| disk.durable().get(id).is_some_and(|theirs| has_grown(mine, theirs)))
        };
        let others =
            self.hosts.iter().enumerate().filter(|(other, _)| *other != host).map(|(_, other)| &other.disk);
        // A disk that was lost while its confirmation was in flight still counts.
        let lost = self.history.lost_disks.iter().filter(|(at, _)| *at + MAX_RESPONSE_DELAY > self.now);
        let keepers = others.chain(lost.map(|(_, disk)| disk)).filter(|disk| is_kept_on(disk)).count();
        // The keepers of a tombstone may have collected it since they confirmed it.
        let is_collected = records[&root].body.is_none()
            && self.history.collected_tombstones.iter().any(|(_, id)| *id == root);
        if keepers < self.settings.replication as usize && !is_collected {
            self.violate(Invariant::AcknowledgedIsDurable, || {
                format!("host {host} drops {root:?}, which is on only {keepers} other disks")
            });
        }
    }
}

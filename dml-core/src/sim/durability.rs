//! Acknowledged writes: each is on as many disks as the answer says, and stays readable while disks are lost.

use alloc::{collections::BTreeSet, format, vec::Vec};

use super::{
    Invariant,
    coverage::CoveragePoint,
    disk::SimulatedDisk,
    host::Host,
    invariants::{AckedWrite, MAX_RESPONSE_DELAY},
    world::World,
};
use crate::{id::Digest, member::NodeId, record::Record, replication};

/// Whether a record on a disk shows that the thing was made in this life.
fn shows(record: Option<&Record>, acked_alive: bool, life: u64) -> bool {
    record.is_some_and(|record| {
        record.life > life || record.life == life && record.body.is_some() == acked_alive
    })
}

impl World<'_> {
    /// A write is acknowledged: it is durable on as many disks as the answer says.
    pub(super) fn check_write_ack(&mut self, host: usize, id: Digest, alive: bool, replicas: Option<u32>) {
        let lives = self.hosts.iter().filter_map(|host| host.disk.durable().get(&id));
        let greatest = lives.clone().map(|record| record.life).max().unwrap_or(0);
        let least = lives.filter(|record| record.body.is_some() == alive).map(|record| record.life).min();
        let life = self.life_at(host, &id, alive).or(least).unwrap_or(0);
        let there = |disk: &SimulatedDisk| shows(disk.durable().get(&id), alive, life.max(1));
        let holders: BTreeSet<NodeId> =
            self.hosts.iter().filter(|host| there(&host.disk)).map(|host| host.me.id).collect();
        let now = self.now;
        let lost = self
            .history
            .lost_disks
            .iter()
            .filter(|(at, disk)| *at + MAX_RESPONSE_DELAY > now && there(disk))
            .count();
        let copies = holders.len() + lost;
        let few = self.wanted_copies();
        if replicas.is_some_and(|replicas| (replicas as usize) < self.wanted_copies_of(|_| true)) {
            self.cover(CoveragePoint::WrittenBesideFullDisk);
        }
        if let Some(replicas) = replicas {
            if copies < replicas as usize || (replicas as usize) < few {
                self.violate(Invariant::AcknowledgedIsDurable, || {
                    format!("host {host} says {id:?} is on {replicas} disks: it is on {copies}, and should be on {few}")
                });
            }
            let full = replicas >= self.settings.replication;
            let case = if full { CoveragePoint::FullyCopied } else { CoveragePoint::FewerCopies };
            if self.faults_active {
                self.cover(case);
            }
        }
        if greatest == life && !holders.is_empty() {
            self.history.acked.insert(id, AckedWrite { alive, generation: life, holders });
        }
    }

    /// The life of a thing at the node that answers: on the other side of a partition it may have been deleted and made
    /// again meanwhile.
    fn life_at(&self, host: usize, id: &Digest, alive: bool) -> Option<u64> {
        let record = self.hosts[host].node.as_ref()?.record(id)?;
        Some(record.life).filter(|_| record.body.is_some() == alive)
    }

    /// How many copies a write must have: as many as are wanted, or as the loneliest node saw others of late that had room.
    fn wanted_copies(&self) -> usize {
        let now = self.now;
        self.wanted_copies_of(|host| host.full_at.is_none_or(|at| at + MAX_RESPONSE_DELAY * 2 < now))
    }

    fn wanted_copies_of(&self, counts: impl Fn(&Host) -> bool) -> usize {
        let full = self.hosts.iter().filter(|host| !counts(host)).count();
        let write = self.settings.write_copies.unwrap_or(self.settings.replication);
        let up = self.hosts.iter().filter(|host| host.node.is_some());
        let seen = up.map(|host| host.view.len());
        let views = self
            .history
            .views
            .iter()
            .filter(|(at, _)| *at + MAX_RESPONSE_DELAY > self.now)
            .map(|(_, seen)| *seen);
        replication::write_quorum(write, 1 + seen.chain(views).min().unwrap_or(0).saturating_sub(full))
    }

    /// Whether a disk may be lost: every acknowledged write is on another one, all blobs are whole, and the nodes that lost
    /// theirs before have heard of the others.
    pub(super) fn can_lose_disk(&mut self, host: usize) -> bool {
        if self.hosts.iter().any(|host| host.disk.has_corruption()) || self.has_strangers_without(host) {
            return false;
        }
        let wanted = (self.settings.replication as usize).min(self.hosts.len());
        let lost = self.hosts[host].me.id;
        for (id, acked) in &mut self.history.acked {
            let there = |disk: &SimulatedDisk| shows(disk.durable().get(id), acked.alive, acked.generation);
            let now: BTreeSet<NodeId> =
                self.hosts.iter().filter(|host| there(&host.disk)).map(|host| host.me.id).collect();
            if now.len() >= wanted {
                acked.holders = now;
            }
        }
        let others = |acked: &AckedWrite| acked.holders.iter().any(|holder| *holder != lost);
        self.hosts.len() > 1 && self.history.acked.values().all(others)
    }

    /// Whether without this disk as many nodes as there are copies would not know of one that has data. They would be a
    /// cluster of their own, and forget deletions that it has not heard of.
    fn has_strangers_without(&self, lost: usize) -> bool {
        let others = || self.hosts.iter().enumerate().filter(|(host, _)| *host != lost);
        others().filter(|(_, host)| !host.disk.keys().is_empty()).any(|(with_data, one)| {
            let knows = |host: &Host| host.known_members.iter().any(|known| known.member.id == one.me.id);
            let strangers = others().filter(|(host, other)| *host != with_data && !knows(other)).count() + 1;
            strangers >= self.settings.replication as usize
        })
    }

    /// After the loss of a disk, every acknowledged write is still on some disk.
    pub(super) fn check_readable(&mut self) {
        let lost = self.history.acked.iter().find(|(id, acked)| {
            acked.alive
                && !self.hosts.iter().any(|host| shows(host.disk.durable().get(id), true, acked.generation))
        });
        if let Some(id) = lost.map(|(id, _)| *id) {
            self.violate(Invariant::AcknowledgedIsDurable, || {
                format!("{id:?} was acknowledged and is on no disk")
            });
        }
        let ids: Vec<NodeId> = self.hosts.iter().map(|host| host.me.id).collect();
        self.history.acked.values_mut().for_each(|acked| acked.holders.retain(|holder| ids.contains(holder)));
    }
}

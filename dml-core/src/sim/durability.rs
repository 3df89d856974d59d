//! Durability checks: every acknowledged write is on as many disks as its response states, and survives disk loss.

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

/// Returns `true` if a stored record reflects the write acknowledged in `generation`, or a later one.
fn reflects_write(record: Option<&Record>, acked_alive: bool, generation: u64) -> bool {
    record.is_some_and(|record| {
        record.life > generation || record.life == generation && record.body.is_some() == acked_alive
    })
}

impl World<'_> {
    /// Checks that an acknowledged write is durable on as many disks as the response states.
    pub(super) fn check_write_ack(&mut self, host: usize, id: Digest, alive: bool, replicas: Option<u32>) {
        let records = self.hosts.iter().filter_map(|host| host.disk.durable().get(&id));
        let greatest = records.clone().map(|record| record.life).max().unwrap_or(0);
        let least = records.filter(|record| record.body.is_some() == alive).map(|record| record.life).min();
        let generation = self.generation_at(host, &id, alive).or(least).unwrap_or(0);
        let has_write =
            |disk: &SimulatedDisk| reflects_write(disk.durable().get(&id), alive, generation.max(1));
        let holders: BTreeSet<NodeId> =
            self.hosts.iter().filter(|host| has_write(&host.disk)).map(|host| host.me.id).collect();
        let now = self.now;
        // A disk that was lost while the response was in flight still counts.
        let lost = self
            .history
            .lost_disks
            .iter()
            .filter(|(at, disk)| *at + MAX_RESPONSE_DELAY > now && has_write(disk))
            .count();
        let durable_count = holders.len() + lost;
        let required = self.required_replicas();
        if replicas.is_some_and(|replicas| (replicas as usize) < self.required_replicas_among(|_| true)) {
            self.cover(CoveragePoint::WrittenBesideFullDisk);
        }
        if let Some(mut replicas) = replicas {
            // A rebalance may have trimmed surplus replicas since they acknowledged the write.
            if self.operator.is_enabled {
                replicas = replicas.min(self.settings.replication);
            }
            if durable_count < replicas as usize || (replicas as usize) < required {
                self.violate(Invariant::AcknowledgedIsDurable, || {
                    format!("host {host} acknowledged {id:?} on {replicas} disks, but it is on {durable_count} and {required} are required")
                });
            }
            let full = replicas >= self.settings.replication;
            let point = if full { CoveragePoint::FullyCopied } else { CoveragePoint::FewerCopies };
            if self.faults_active {
                self.cover(point);
            }
        }
        if greatest == generation && !holders.is_empty() {
            self.history.acked.insert(id, AckedWrite { alive, generation, holders });
        }
    }

    /// Returns a resource's generation at the responding node. Other nodes may have a later one, if the resource was
    /// deleted and re-created on the other side of a partition.
    fn generation_at(&self, host: usize, id: &Digest, alive: bool) -> Option<u64> {
        let record = self.hosts[host].node.as_ref()?.record(id)?;
        Some(record.life).filter(|_| record.body.is_some() == alive)
    }

    /// Returns the minimum number of replicas for a write: the write quorum of the smallest recent membership view, not
    /// counting hosts whose disk was recently full.
    pub(super) fn required_replicas(&self) -> usize {
        let now = self.now;
        self.required_replicas_among(|host| host.full_at.is_none_or(|at| at + MAX_RESPONSE_DELAY * 2 < now))
    }

    fn required_replicas_among(&self, is_eligible: impl Fn(&Host) -> bool) -> usize {
        let full = self.hosts.iter().filter(|host| !is_eligible(host)).count();
        let write = self.settings.write_copies.unwrap_or(self.settings.replication);
        let up = self.hosts.iter().filter(|host| host.node.is_some());
        let view_sizes = up.map(|host| host.view.len());
        let views = self
            .history
            .views
            .iter()
            .filter(|(at, _)| *at + MAX_RESPONSE_DELAY > self.now)
            .map(|(_, size)| *size);
        replication::write_quorum(write, 1 + view_sizes.chain(views).min().unwrap_or(0).saturating_sub(full))
    }

    /// Returns `true` if a host's disk can be lost without breaking a guarantee: every acknowledged write is also on
    /// another disk, no blob is corrupt, and the nodes that lost their disks earlier know the other members again.
    pub(super) fn can_lose_disk(&mut self, host: usize) -> bool {
        let has_corruption = self.hosts.iter().any(|host| host.disk.has_corruption());
        if has_corruption || self.could_split_without(host) || self.has_only_copy(host) {
            return false;
        }
        let wanted = (self.settings.replication as usize).min(self.hosts.len());
        let lost = self.hosts[host].me.id;
        for (id, acked) in &mut self.history.acked {
            let has_write =
                |disk: &SimulatedDisk| reflects_write(disk.durable().get(id), acked.alive, acked.generation);
            let holders: BTreeSet<NodeId> =
                self.hosts.iter().filter(|host| has_write(&host.disk)).map(|host| host.me.id).collect();
            if holders.len() >= wanted {
                acked.holders = holders;
            }
        }
        let others = |acked: &AckedWrite| acked.holders.iter().any(|holder| *holder != lost);
        self.hosts.len() > 1 && self.history.acked.values().all(others)
    }

    /// Returns `true` if, after losing this disk, as many nodes as the replication factor would be unaware of some node
    /// that has data. They could form their own cluster and collect tombstones that the other node has not received.
    fn could_split_without(&self, lost: usize) -> bool {
        let others = || self.hosts.iter().enumerate().filter(|(host, _)| *host != lost);
        others().filter(|(_, host)| !host.disk.keys().is_empty()).any(|(with_data, holder)| {
            let knows = |host: &Host| host.known_members.iter().any(|known| known.member.id == holder.me.id);
            let unaware = others().filter(|(host, other)| *host != with_data && !knows(other)).count() + 1;
            unaware >= self.settings.replication as usize
        })
    }

    /// Checks that every acknowledged creation is still on some disk after a disk loss.
    pub(super) fn check_readable(&mut self) {
        let lost = self.history.acked.iter().find(|(id, acked)| {
            acked.alive
                && !self
                    .hosts
                    .iter()
                    .any(|host| reflects_write(host.disk.durable().get(id), true, acked.generation))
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

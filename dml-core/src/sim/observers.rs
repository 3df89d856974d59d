//! Observers that detect when a [`super::CoveragePoint`] is reached.

use super::{coverage::CoveragePoint, network::Endpoint, reference::ReferenceRun, world::World};
use alloc::vec::Vec;

use crate::{
    id::Digest,
    merge::Merge,
    node::{Envelope, Message},
    record::Record,
};

impl World<'_> {
    /// Returns the reference run of a job.
    pub(super) fn reference_run(&self, job: &Digest) -> Option<&ReferenceRun> {
        let mut jobs = self.resources.iter().flat_map(|resource| &resource.jobs);
        jobs.find(|(id, _)| id == job).map(|(_, reference_run)| reference_run)
    }

    /// Returns the IDs of a resource's jobs.
    pub(super) fn jobs_of(&self, id: &Digest) -> Vec<Digest> {
        let resource = self.resources.iter().filter(|resource| resource.id == *id);
        resource.flat_map(|resource| resource.jobs.iter().map(|(job, _)| *job)).collect()
    }

    /// Observes a message that a node is about to merge.
    pub(super) fn observe_merge(&mut self, host: usize, envelope: &Envelope) {
        let Message::Copy { families, .. } = &envelope.message else { return };
        for (id, theirs) in families.iter().flat_map(|resource| &resource.records) {
            let Some(mine) = self.hosts[host].node.as_ref().and_then(|node| node.record(id)) else {
                continue;
            };
            let tombstone_met_replica = mine.body.is_some() != theirs.body.is_some();
            let both_ways = merges_both_ways(mine, theirs);
            if tombstone_met_replica {
                self.cover(CoveragePoint::TombstoneMetLiveCopy);
            }
            if both_ways {
                self.cover(CoveragePoint::MergedBothWays);
            }
        }
    }

    /// Observes a message that a node sends.
    pub(super) fn observe_send(&mut self, host: usize, at: usize, envelope: &Envelope) {
        let from = self.hosts[host].me.id;
        if let Message::Copy { batch, families, .. } = &envelope.message {
            let to = self.hosts[at].me.id;
            let now = self.now;
            self.last_batch_times.rotate_left(1);
            *self.last_batch_times.last_mut().expect("the array is not empty") = now;
            for resource in families {
                let unacked = self.unacked_batches.iter().filter(|((sender, _), _)| *sender == from);
                let is_inactive = |other| !self.hosts[host].view.contains_key(other);
                let replanned = unacked.into_iter().any(|(_, (other, roots))| {
                    *other != to && is_inactive(other) && roots.contains(&resource.root)
                });
                if replanned && !now.is_zero() {
                    *self.coverage.entry(CoveragePoint::CopyReplanned).or_default() += 1;
                }
            }
            if self.unacked_batches.len() > 300 {
                self.unacked_batches.clear();
            }
            self.unacked_batches
                .insert((from, *batch), (to, families.iter().map(|resource| resource.root).collect()));
        }
        if let Message::Copied { batch, .. } = &envelope.message {
            let to = self.hosts[at].me.id;
            self.unacked_batches.remove(&(to, *batch));
        }
    }

    /// Observes the arrival of a message.
    pub(super) fn observe_receive(&mut self, host: usize, envelope: &Envelope, is_duplicate: bool) {
        let me = self.hosts[host].me;
        let sender = self.ids.get(&envelope.from).map(|from| self.hosts[*from].me);
        let earlier = sender
            .is_some_and(|sender| sender.id != envelope.from || sender.generation != envelope.generation);
        if earlier || envelope.life != me.generation {
            self.cover(CoveragePoint::LetterOfEarlierLife);
        }
        if matches!(envelope.message, Message::Answer { .. }) {
            self.cover(CoveragePoint::RoutedOn);
        }
        if is_duplicate && let Message::Copy { families, .. } = &envelope.message {
            let collected = families
                .iter()
                .any(|resource| self.history.collected_tombstones.contains(&(me.id, resource.root)));
            if collected {
                self.cover(CoveragePoint::LateDuplicateAfterBurial);
            }
        }
    }

    /// Checks whether a crashing node owns a resource with outstanding leases.
    pub(super) fn observe_owner_crash(&mut self, host: usize) {
        let holds = |host: usize, root: &Digest| {
            self.hosts[host].is_up() && self.hosts[host].disk.durable().contains_key(root)
        };
        let owner = |root: &Digest| {
            (0..self.hosts.len())
                .filter(|host| holds(*host, root))
                .min_by_key(|host| self.hosts[*host].me.address)
        };
        let mut outstanding = self.history.all_leases.values().filter(|(_, until)| *until > self.now);
        if self.hosts.len() > 1 && outstanding.any(|(root, _)| owner(root) == Some(host)) {
            self.cover(CoveragePoint::OwnerDiedWithLeases);
        }
    }

    /// Checks whether a starting node has a record that is stale compared with another node's.
    pub(super) fn observe_stale_replicas(&mut self, host: usize) {
        if self.coverage.contains_key(&CoveragePoint::OldReplicaReturned) {
            return;
        }
        let others = (0..self.hosts.len()).filter(|other| *other != host);
        let is_stale = others.into_iter().any(|other| {
            let theirs = self.hosts[other].disk.durable();
            let mut mine = self.hosts[host].disk.durable().iter();
            mine.any(|(id, mine)| {
                theirs.get(id).is_some_and(|theirs| theirs != mine && merge_changes(mine, theirs))
            })
        });
        if is_stale {
            self.cover(CoveragePoint::OldReplicaReturned);
        }
    }

    /// Returns `true` if a worker or client can reach the node on `host`.
    pub(super) fn can_reach(&self, from: Endpoint, host: usize) -> bool {
        self.hosts[host].is_up() && self.network.is_connected(from, Endpoint::Host(host))
    }
}

fn merge_changes(mine: &Record, theirs: &Record) -> bool {
    mine.clone().merge(theirs.clone())
}

/// Returns `true` if each record has finished units of the same round that the other lacks.
fn merges_both_ways(mine: &Record, theirs: &Record) -> bool {
    let Some(a) = mine.job() else { return false };
    let Some(b) = theirs.job() else { return false };
    let a = &a.progress;
    let b = &b.progress;
    let more =
        |a: &crate::Progress, b: &crate::Progress| a.units.keys().any(|unit| !b.units.contains_key(unit));
    mine.life == theirs.life && a.round == b.round && more(a, b) && more(b, a)
}

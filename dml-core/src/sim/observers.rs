//! Noticing the hard cases of [`super::CoveragePoint`].

use super::{coverage::CoveragePoint, network::Endpoint, reference::ReferenceRun, world::World};
use alloc::vec::Vec;

use crate::{
    id::Digest,
    merge::Merge,
    node::{Envelope, Message},
    record::Record,
};

impl World<'_> {
    /// How a job must go.
    pub(super) fn reference_run(&self, job: &Digest) -> Option<&ReferenceRun> {
        let mut jobs = self.resources.iter().flat_map(|thing| &thing.jobs);
        jobs.find(|(id, _)| id == job).map(|(_, course)| course)
    }

    /// The jobs of a thing.
    pub(super) fn jobs_of(&self, id: &Digest) -> Vec<Digest> {
        let thing = self.resources.iter().filter(|thing| thing.id == *id);
        thing.flat_map(|thing| thing.jobs.iter().map(|(job, _)| *job)).collect()
    }

    /// A node is about to merge what another one sent.
    pub(super) fn observe_merge(&mut self, host: usize, letter: &Envelope) {
        let Message::Copy { families, .. } = &letter.message else { return };
        for (id, theirs) in families.iter().flat_map(|family| &family.records) {
            let Some(mine) = self.hosts[host].node.as_ref().and_then(|node| node.record(id)) else {
                continue;
            };
            let (met, both) = (mine.body.is_some() != theirs.body.is_some(), learns_both_ways(mine, theirs));
            if met {
                self.cover(CoveragePoint::TombstoneMetLiveCopy);
            }
            if both {
                self.cover(CoveragePoint::MergedBothWays);
            }
        }
    }

    /// A node sends a letter.
    pub(super) fn observe_send(&mut self, host: usize, at: usize, letter: &Envelope) {
        let from = self.hosts[host].me.id;
        if let Message::Copy { batch, families, .. } = &letter.message {
            let (to, now) = (self.hosts[at].me.id, self.now);
            self.last_batch_times.rotate_left(1);
            *self.last_batch_times.last_mut().expect("it is not empty") = now;
            for family in families {
                let open = self.unacked_batches.iter().filter(|((sender, _), _)| *sender == from);
                let gone = |other| !self.hosts[host].view.contains_key(other);
                let again = open
                    .into_iter()
                    .any(|(_, (other, roots))| *other != to && gone(other) && roots.contains(&family.root));
                if again && !now.is_zero() {
                    *self.coverage.entry(CoveragePoint::CopyReplanned).or_default() += 1;
                }
            }
            if self.unacked_batches.len() > 300 {
                self.unacked_batches.clear();
            }
            self.unacked_batches
                .insert((from, *batch), (to, families.iter().map(|family| family.root).collect()));
        }
        if let Message::Copied { batch, .. } = &letter.message {
            let to = self.hosts[at].me.id;
            self.unacked_batches.remove(&(to, *batch));
        }
    }

    /// A letter is there.
    pub(super) fn observe_receive(&mut self, host: usize, letter: &Envelope, again: bool) {
        let me = self.hosts[host].me;
        let sender = self.ids.get(&letter.from).map(|from| self.hosts[*from].me);
        let earlier =
            sender.is_some_and(|sender| sender.id != letter.from || sender.generation != letter.generation);
        if earlier || letter.life != me.generation {
            self.cover(CoveragePoint::LetterOfEarlierLife);
        }
        if matches!(letter.message, Message::Answer { .. }) {
            self.cover(CoveragePoint::RoutedOn);
        }
        if again && let Message::Copy { families, .. } = &letter.message {
            let buried = families
                .iter()
                .any(|family| self.history.collected_tombstones.contains(&(me.id, family.root)));
            if buried {
                self.cover(CoveragePoint::LateDuplicateAfterBurial);
            }
        }
    }

    /// A node dies: did workers hold leases that it granted?
    pub(super) fn observe_owner_crash(&mut self, host: usize) {
        let holds = |host: usize, root: &Digest| {
            self.hosts[host].is_up() && self.hosts[host].disk.durable().contains_key(root)
        };
        // Machines are in the order of their addresses.
        let owner = |root: &Digest| (0..self.hosts.len()).find(|host| holds(*host, root));
        let mut out = self.history.all_leases.values().filter(|(_, until)| *until > self.now);
        if self.hosts.len() > 1 && out.any(|(root, _)| owner(root) == Some(host)) {
            self.cover(CoveragePoint::OwnerDiedWithLeases);
        }
    }

    /// A node starts: have the others got further with what it has?
    pub(super) fn observe_stale_replicas(&mut self, host: usize) {
        if self.coverage.contains_key(&CoveragePoint::OldReplicaReturned) {
            return;
        }
        let others = (0..self.hosts.len()).filter(|other| *other != host);
        let old = others.into_iter().any(|other| {
            let theirs = self.hosts[other].disk.durable();
            let mut mine = self.hosts[host].disk.durable().iter();
            mine.any(|(id, mine)| theirs.get(id).is_some_and(|theirs| theirs != mine && learns(mine, theirs)))
        });
        if old {
            self.cover(CoveragePoint::OldReplicaReturned);
        }
    }

    /// Whether a worker or client can reach this node.
    pub(super) fn can_reach(&self, from: Endpoint, host: usize) -> bool {
        self.hosts[host].is_up() && self.network.is_connected(from, Endpoint::Host(host))
    }
}

fn learns(mine: &Record, theirs: &Record) -> bool {
    mine.clone().merge(theirs.clone())
}

/// Whether both records know units of the same round that the other does not.
fn learns_both_ways(mine: &Record, theirs: &Record) -> bool {
    let (Some(a), Some(b)) = (mine.job(), theirs.job()) else { return false };
    let (a, b) = (&a.progress, &b.progress);
    let more =
        |a: &crate::Progress, b: &crate::Progress| a.units.keys().any(|unit| !b.units.contains_key(unit));
    mine.life == theirs.life && a.round == b.round && more(a, b) && more(b, a)
}

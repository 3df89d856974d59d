//! Offers, through which db nodes tell each other how much work they have available in each scheduling class.

use alloc::{collections::BTreeMap, vec::Vec};
use core::cmp::Reverse;

use super::{ClassOffer, JobClass, Message, Node};
use crate::{
    member::NodeId,
    resources::{Requirements, UnitCounts},
};

/// The maximum number of classes in an offer. Each owner's lowest priorities are left out first.
const MAX_OFFERED_CLASSES: usize = 256;

impl Node {
    /// Counts the unfinished work units that can run now, in the jobs that this node schedules.
    pub fn backlog(&self) -> BTreeMap<Requirements, UnitCounts> {
        let mut classes: BTreeMap<Requirements, UnitCounts> = BTreeMap::new();
        for id in self.scheduler.jobs() {
            let Some((job, (class, _))) = self.catalog.job(&id).zip(self.scheduler.class_of(&id)) else {
                continue;
            };
            // An open job without unfinished units has its reduce step left.
            let available = (job.window_end() as usize).saturating_sub(job.progress.units.len()).max(1);
            classes.entry(class.clone()).or_default().add(available, self.leases.for_job(id).count());
        }
        classes
    }

    /// Returns the work that this node has available.
    pub(super) fn local_offers(&self) -> Vec<ClassOffer> {
        let offers = self.scheduler.ready_classes().map(|ready| ClassOffer {
            class: JobClass {
                requirements: ready.class.clone(),
                priority: ready.priority,
                owner: ready.owner.into(),
            },
            jobs: ready.jobs,
            unserved: !ready.class.is_minimal() && self.leases.for_job(ready.first).next().is_none(),
        });
        let mut offers: Vec<ClassOffer> = offers.collect();
        offers.sort_by_key(|offer| Reverse(offer.class.priority));
        let mut counts = BTreeMap::new();
        let mut ranked = Vec::new();
        for offer in offers {
            let rank: &mut usize = counts.entry(offer.class.owner.clone()).or_default();
            *rank += 1;
            ranked.push((*rank, offer));
        }
        ranked.sort_by_key(|(rank, _)| *rank);
        ranked.into_iter().take(MAX_OFFERED_CLASSES).map(|(_, offer)| offer).collect()
    }

    /// Sends an offer to each peer whose knowledge of this node's work is outdated.
    pub(super) fn offer_work(&mut self) {
        let offers = self.local_offers();
        let backup_speed = self.backups.min_speed();
        let mut recipients = Vec::new();
        for (id, peer) in &mut self.peers {
            if peer.active
                && (is_outdated(&peer.offers_sent, &offers) || peer.backup_speed_sent != backup_speed)
            {
                peer.backup_speed_sent = backup_speed;
                peer.offers_sent.clone_from(&offers);
                recipients.push(*id);
            }
        }
        for id in recipients {
            self.send(id, Message::Offer { classes: offers.clone(), backup_speed });
        }
    }

    /// Records a peer's offer of work.
    pub(super) fn on_offer(&mut self, from: NodeId, mut offers: Vec<ClassOffer>, backup_speed: Option<u32>) {
        offers.truncate(MAX_OFFERED_CLASSES);
        if let Some(peer) = self.peers.get_mut(&from) {
            peer.offers = offers;
            peer.backup_speed = backup_speed;
            peer.offers_received += 1;
            self.claims.start_pass();
        }
    }
}

/// Returns `true` if a class is new, has another priority, or has doubled or halved its number of jobs.
///
/// A peer learns that a class has run out of work from the response to its next claim. It must be told only if
/// it may be reserving a worker for that class.
fn is_outdated(known: &[ClassOffer], current: &[ClassOffer]) -> bool {
    let is_known = |offer: &ClassOffer| {
        known.iter().any(|old| {
            let is_similar = offer.jobs < old.jobs.saturating_mul(2) && offer.jobs > old.jobs / 2;
            old.class == offer.class && old.unserved == offer.unserved && is_similar
        })
    };
    let has_ended = |old: &ClassOffer| old.unserved && current.iter().all(|offer| offer.class != old.class);
    !current.iter().all(is_known) || known.iter().any(has_ended)
}

//! Work dispatch: claims, leases and lease expiry.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    format,
    string::String,
    vec::Vec,
};
use core::{cmp::Reverse, time::Duration};

use super::{Assignment, Claim, ClassOffer, JobClass, Node, Response, Ticket, matching::ClaimFilter};
use crate::{
    id::Digest,
    job::Progress,
    lease::{Lease, MAX_LOST_LEASES, Slot, WorkUnit},
    member::NodeId,
    record::Record,
    resources::JobRequirements,
    rng,
};

/// A claim that waits for work.
pub(super) struct PendingClaim {
    pub(super) claim: Claim,
    pub(super) deadline: Duration,
    /// Set while the claim is forwarded to another node.
    pub(super) forwarded: bool,
    /// The owner for which it was last forwarded, if only one.
    forwarded_for: Option<String>,
    /// The peers that had no work for a preempting claim, of one owner or of any. Offers do not say which resources
    /// their jobs belong to, so these peers would otherwise be asked again and again.
    declined_by: Vec<(NodeId, Option<String>)>,
    /// The peers that were asked for a backup, each with the number of its offers by then.
    pub(super) asked_for_backup: BTreeMap<NodeId, u64>,
}

impl PendingClaim {
    pub(super) fn new(claim: Claim, deadline: Duration) -> Self {
        Self {
            claim,
            deadline,
            forwarded: false,
            forwarded_for: None,
            declined_by: Vec::new(),
            asked_for_backup: Default::default(),
        }
    }

    fn was_declined(&self, peer: NodeId, offer: &ClassOffer) -> bool {
        self.declined_by
            .iter()
            .any(|(id, owner)| *id == peer && owner.as_ref().is_none_or(|owner| *owner == offer.class.owner))
    }
}

/// The state of a claim that waits for a peer's response.
pub(super) struct ForwardedClaim {
    pub(super) ticket: Ticket,
    /// The number of offers that had been received from the peer when the claim was sent.
    pub(super) offers_received: u64,
    /// The number of the peer's jobs that the claim accepts.
    pub(super) jobs: u32,
    pub(super) is_preempting: bool,
}

/// A node that has work for a claim.
struct WorkSource {
    node: NodeId,
    /// The number of its jobs that the claim accepts.
    jobs: u32,
}

/// The increase in a source's pass value per work unit. It is divided by the source's number of jobs, so that
/// every job gets an equal share (stride scheduling: Waldspurger, Weihl 1995).
const STRIDE: u64 = 1 << 20;

impl Node {
    /// Serves the waiting claims in arrival order, and responds to those that have timed out.
    pub(super) fn dispatch_work(&mut self) {
        if self.scheduler.take_new_work() {
            self.claims.start_pass();
        }
        while self.may_have_work()
            && let Some(ticket) = self.claims.next_in_pass()
        {
            self.serve_claim(ticket);
        }
        self.claims.unparked_or_due(self.now).into_iter().for_each(|ticket| self.serve_claim(ticket));
    }

    fn may_have_work(&self) -> bool {
        self.scheduler.ready().0 > 0
            || self.peers.values().any(|peer| !peer.offers.is_empty())
            || self.may_have_backups()
    }

    fn serve_claim(&mut self, ticket: Ticket) {
        while let Some(waiting) = self.claims.get(&ticket).filter(|waiting| !waiting.forwarded) {
            let is_due = waiting.deadline <= self.now;
            if !self.may_have_work() || waiting.claim.slots == 0 {
                self.claims.set_parked(ticket, true);
                return self.end_claim_if(is_due, ticket);
            }
            let mut claim = waiting.claim.clone();
            // The node that receives the claim from the worker decides these, because it sees the offers of all nodes.
            if self.requesting_peer(ticket).is_none() {
                claim.next_owner = None;
                claim.reserved_for = self.reservation_for(&claim);
                claim.next_owner = self.next_owner(ticket, &claim);
            }
            let Some(source) = self.next_source(ticket, &claim) else {
                if self.serve_backup(ticket, &claim) {
                    return;
                }
                // A reservation can end without any new work, so a reserved worker's claim is not parked.
                self.claims.set_parked(ticket, claim.reserved_for.is_none());
                return self.end_claim_if(is_due, ticket);
            };
            if source.node != self.me.id {
                if let Some(waiting) = self.claims.start_forwarding(ticket) {
                    waiting.forwarded_for.clone_from(&claim.next_owner);
                }
                self.forward_claim(source.node, claim, ticket, source.jobs);
                continue;
            }
            // If this assigns nothing, it has parked every job that the claim accepts, so the loop ends.
            let work = match self.assign(&claim) {
                Ok(work) => work,
                Err(until) => return self.claims.defer(ticket, until),
            };
            if !work.is_empty() {
                if claim.next_owner.is_none() {
                    self.stride_pass += stride(&work, source.jobs);
                }
                self.grant(ticket, work);
            }
        }
    }

    /// Responds to a claim without work, if its wait `is_due` to end.
    fn end_claim_if(&mut self, is_due: bool, ticket: Ticket) {
        if !is_due {
            return;
        }
        let is_preempting = self.claims[&ticket].claim.preemption.is_some();
        self.claims.remove(&ticket);
        // The peer clears this node's offer when an ordinary claim gets no work, so the next offer must be sent
        // even if it is unchanged.
        let requester = self.requesting_peer(ticket).filter(|_| !is_preempting);
        if let Some(peer) = requester.and_then(|id| self.peers.get_mut(&id)) {
            peer.offers_sent.clear();
        }
        self.respond(ticket, Response::Work(Vec::new()));
    }

    /// Responds to a claim with work.
    pub(super) fn grant(&mut self, ticket: Ticket, work: Vec<Assignment>) {
        work.iter().for_each(|assignment| self.reservations.on_assigned(&assignment.class.requirements));
        self.claims.remove(&ticket);
        self.respond(ticket, Response::Work(work));
    }

    /// Returns the class for which a claim's worker is reserved.
    fn reservation_for(&mut self, claim: &Claim) -> Option<JobClass> {
        let local = self.local_offers();
        let remote = self.peers.values().filter(|peer| peer.active).flat_map(|peer| &peer.offers);
        let offers: Vec<&ClassOffer> = local.iter().chain(remote).collect();
        self.reservations.update(
            self.now,
            self.settings.lease,
            &claim.worker,
            &ClaimFilter::new(claim),
            &offers,
        )
    }

    /// Chooses the owner with the least load on the worker, if several have work for it. Equal shares of each worker add up
    /// to equal shares of the cluster, so db nodes exchange no accounts.
    fn next_owner(&mut self, ticket: Ticket, claim: &Claim) -> Option<String> {
        let filter = ClaimFilter::new(claim);
        let mut owners: BTreeSet<&str> = self.scheduler.ready_classes().map(|ready| ready.owner).collect();
        owners.retain(|wanted| {
            let accepts =
                |owner: &str, class: &_, priority| owner == *wanted && filter.accepts(owner, class, priority);
            self.scheduler.next_accepted(&[], filter.excluded_roots(), &accepts).is_some()
        });
        let waiting = &self.claims[&ticket];
        for (id, peer) in self.peers.iter().filter(|(_, peer)| peer.active) {
            let accepted = peer
                .offers
                .iter()
                .filter(|offer| filter.accepts_offer(offer) && !waiting.was_declined(*id, offer));
            owners.extend(accepted.map(|offer| offer.class.owner.as_str()));
        }
        if owners.len() < 2 {
            return None;
        }
        // Owners with equal loads are served round robin.
        let next = owners
            .into_iter()
            .min_by_key(|owner| (filter.load(owner), *owner <= self.last_served.as_str()))?;
        self.last_served = next.into();
        Some(self.last_served.clone())
    }

    /// Chooses the source with the highest priority, then the lowest pass value. A claim that a peer forwarded is
    /// only served locally.
    fn next_source(&mut self, ticket: Ticket, claim: &Claim) -> Option<WorkSource> {
        let filter = ClaimFilter::new(claim);
        let accepts = |owner: &str, class: &_, priority| filter.accepts(owner, class, priority);
        let mut sources = Vec::new();
        let next_job = self.scheduler.next_accepted(&[], filter.excluded_roots(), &accepts);
        if let Some((_, priority)) = next_job.and_then(|job| self.scheduler.class_of(&job)) {
            let accepted = self
                .scheduler
                .ready_classes()
                .filter(|ready| accepts(ready.owner, ready.class, ready.priority));
            let source = WorkSource { node: self.me.id, jobs: accepted.map(|ready| ready.jobs).sum() };
            sources.push(((Reverse(priority), self.stride_pass, self.me.owner_rank()), source));
        }
        if self.requesting_peer(ticket).is_some() {
            return sources.pop().map(|(_, source)| source);
        }
        let waiting = &self.claims[&ticket];
        for (id, peer) in self.peers.iter().filter(|(_, peer)| peer.active) {
            let accepted = peer
                .offers
                .iter()
                .filter(|offer| filter.accepts_offer(offer) && !waiting.was_declined(*id, offer));
            if let Some(priority) = accepted.clone().map(|offer| offer.class.priority).max() {
                let jobs = accepted.fold(0, |jobs: u32, offer| jobs.saturating_add(offer.jobs));
                let key = (Reverse(priority), peer.stride_pass, peer.member.owner_rank());
                sources.push((key, WorkSource { node: *id, jobs }));
            }
        }
        // Pass values do not distinguish owners, so one owner's sources draw lots, with better odds for more jobs.
        if claim.next_owner.is_some() {
            let lot = |source: &WorkSource| {
                rng::mix(rng::mix(ticket) ^ source.node.number()) / u64::from(source.jobs.max(1))
            };
            let winner = sources.into_iter().min_by_key(|((priority, ..), source)| (*priority, lot(source)));
            return winner.map(|(_, source)| source);
        }
        // A source without suitable work keeps up with the others, so that it cannot build up credit.
        let least_pass = sources.iter().map(|((_, pass, _), _)| *pass).min()?;
        if claim.preemption.is_none() {
            self.stride_pass = self.stride_pass.max(least_pass);
            self.peers.values_mut().for_each(|peer| peer.stride_pass = peer.stride_pass.max(least_pass));
        }
        sources.into_iter().min_by_key(|(key, _)| *key).map(|(_, source)| source)
    }

    /// Handles the response to a forwarded claim. Returns the assignments to release because the worker no longer
    /// waits for them.
    pub(super) fn on_claim_response(
        &mut self,
        from: NodeId,
        forwarded: ForwardedClaim,
        work: Vec<Assignment>,
    ) -> Vec<Assignment> {
        let ForwardedClaim { ticket, offers_received, jobs, is_preempting } = forwarded;
        let owner = self.claims.get_mut(&ticket).and_then(|waiting| waiting.forwarded_for.take());
        if let Some(peer) = self.peers.get_mut(&from) {
            if owner.is_none() {
                peer.stride_pass += stride(&work, jobs);
            }
            // Keep an offer that arrived in the meantime, because it may be newer than this response.
            if work.is_empty() && !is_preempting && peer.offers_received == offers_received {
                peer.offers.retain(|offer| owner.as_ref().is_some_and(|owner| *owner != offer.class.owner));
            }
        }
        let Some(waiting) = self.claims.end_forwarding(ticket) else { return work };
        if work.is_empty() && is_preempting {
            waiting.declined_by.push((from, owner));
        }
        // With no slots, the worker has left in the meantime.
        if work.is_empty() || waiting.claim.slots == 0 {
            return work;
        }
        self.grant(ticket, work);
        Vec::new()
    }

    /// Leases the next work units that a worker can accept, in scheduling order. Fails with the time until which the first is
    /// reserved for another worker.
    fn assign(&mut self, claim: &Claim) -> Result<Vec<Assignment>, Duration> {
        let mut filter = ClaimFilter::new(claim);
        let mut work = Vec::new();
        while let Some(id) =
            self.scheduler.next_accepted(&claim.have, filter.excluded_roots(), &|owner, class, priority| {
                filter.accepts(owner, class, priority)
            })
        {
            self.prefer_cached_chunks(id);
            let job = self.catalog.job(&id);
            let free = job.and_then(|job| {
                self.leases.free_slot(
                    self.now,
                    id,
                    &job.spec.plan,
                    &job.progress,
                    job.window_end(),
                    &claim.worker,
                )
            });
            let Some((job, (slot, has_other_worker))) = job.zip(free) else {
                self.scheduler.park(&id);
                continue;
            };
            // Take a unit that another worker is likely to return for only if this worker would otherwise be
            // idle.
            if has_other_worker && !work.is_empty() {
                break;
            }
            let root = self.catalog.root(id);
            if claim.resources.speed.is_some()
                && let Some(until) =
                    self.leases.reserved_until(self.now, root, slot, &claim.worker, has_other_worker)
            {
                return if work.is_empty() { Err(until) } else { Ok(work) };
            }
            if job.spec.plan.has_shards() {
                self.leases.record_affinity(slot, &claim.worker);
            }
            let lease = self.leases.grant(self.now, slot, root, &claim.worker);
            self.record_reader(&lease, &claim.worker);
            self.watch_pace(&slot, claim.resources.speed, self.now);
            self.scheduler.record_grant(&id);
            filter.take(self.scheduler.class_of(&id).expect("the job is open").0);
            work.extend(self.assignment(lease));
            // The next slot may be another owner's. The worker claims again at once.
            if claim.next_owner.is_some() {
                break;
            }
        }
        Ok(work)
    }

    /// Records that a worker will have the chunks of a lease, if that belongs to the first scan of a table.
    pub(super) fn record_reader(&mut self, lease: &Lease, worker: &str) {
        if let Some(job) = self.catalog.job(&lease.slot.job).filter(|job| job.spec.is_first_scan()) {
            self.leases.record_first_scan(lease.root, job.spec.plan.units, lease.slot, worker);
        }
    }

    /// Makes the units of a job prefer the workers that have read the same chunks for its resource.
    fn prefer_cached_chunks(&mut self, id: Digest) {
        if let Some(spec) = self.catalog.job(&id).map(|job| &job.spec)
            && !spec.is_first_scan()
            && !matches!(spec.work, crate::Work::Search { .. })
        {
            self.leases.inherit_affinity(self.now, self.catalog.root(id), id, spec.plan.units);
        }
    }

    /// Builds the assignment for a lease.
    pub(super) fn assignment(&self, lease: Lease) -> Option<Assignment> {
        let job = self.catalog.job(&lease.slot.job)?;
        let units = match lease.slot.piece {
            WorkUnit::Unit(unit) => job.spec.unit_inputs(unit, &job.progress.units),
            WorkUnit::Fold => job.progress.units.clone(),
        };
        let spec = job.spec.clone();
        let progress = Progress { units, ..job.progress };
        let lease_ms = self.settings.lease.as_millis() as u64;
        let lost = self.leases.lost_count(&lease.slot);
        let class = self.class_of(&lease.slot.job).unwrap_or_default();
        Some(Assignment { lease, lease_ms, lost, spec, progress, class, backup_speed: None })
    }

    fn class_of(&self, job: &Digest) -> Option<JobClass> {
        let (requirements, priority) = self.scheduler.class_of(job)?;
        Some(JobClass {
            requirements: requirements.clone(),
            priority,
            owner: self.scheduler.owner_of(job)?.into(),
        })
    }

    /// Returns `true` if this node has granted or adopted a lease that is still active.
    #[doc(hidden)]
    pub fn has_leases(&self) -> bool {
        self.leases.len() > 0
    }

    /// Tells the node that it could process no events for `delay` before `now`. Call it before the next event.
    ///
    /// Renewals may have been waiting during that time, so it does not count against any lease.
    #[doc(hidden)]
    pub fn on_stall(&mut self, now: Duration, delay: Duration) {
        self.leases.extend_all(now, delay);
    }

    /// Like [`Self::on_stall`], for a time in which workers' requests were late, here or at a peer that relays them.
    #[doc(hidden)]
    pub fn on_congestion(&mut self, now: Duration, delay: Duration) {
        self.leases.extend_for_congestion(now, delay);
    }

    /// Expires leases, and fails jobs whose work units crash their workers.
    pub(super) fn expire_leases(&mut self) {
        self.release_orphaned_leases();
        for slot in self.leases.expire(self.now) {
            self.on_slot_freed(slot);
        }
    }

    /// Makes a freed work unit available again, or fails its job if the unit appears to crash its workers.
    pub(super) fn on_slot_freed(&mut self, slot: Slot) {
        let lost = self.leases.lost_count(&slot);
        let can_abandon = self.catalog.job(&slot.job).is_some_and(|job| job.spec.work.can_abandon_units());
        // If the job allows it, a worker is first asked to abandon the unit. The job fails only if those
        // leases are lost too.
        let limit = if can_abandon { 2 * MAX_LOST_LEASES } else { MAX_LOST_LEASES };
        if lost >= limit {
            let reason = format!(
                "a piece of this job was started {lost} times and no worker lived to finish it: \
                 it may need more memory than a worker has"
            );
            self.fail_job(slot.job, reason);
        } else {
            self.scheduler.wake(&slot.job);
        }
    }

    /// Renews leases that this node or a previous owner granted. Returns those that are lost.
    pub(super) fn renew_locally(&mut self, worker: &str, leases: Vec<Lease>) -> Vec<Lease> {
        let now = self.now;
        let duration = self.settings.lease;
        leases.iter().for_each(|lease| self.touch_worker(lease));
        self.on_leases_accounted(worker);
        let lost = |lease: &Lease| {
            // The second renewal confirms the adopted lease.
            let is_held = self.leases.renew(now, lease)
                || self.adopt_lease(lease, worker, duration) && self.leases.renew(now, lease);
            // The worker stops computing when it learns of a loss, so report none while ownership is moving.
            let may_be_elsewhere = match self.catalog.get(&lease.root) {
                Some(record) => record.body.is_some() && !self.owned.contains(&lease.root),
                None => !self.is_alone(),
            };
            !is_held && !may_be_elsewhere
        };
        leases.into_iter().filter(lost).collect()
    }

    /// Adds a job to the scheduler, or updates its parameters.
    pub(super) fn open_job(&mut self, id: Digest, requirements: &JobRequirements) {
        if let Some(job) = self.catalog.job(&id) {
            let params = self.catalog.scheduling_params(id, job);
            let root = self.catalog.root(id);
            let owner = self.catalog.get(&root).and_then(Record::owner).unwrap_or_default();
            self.scheduler.open_in_queue(
                id,
                root,
                params,
                (owner.into(), requirements.of_job(&job.spec.role)),
            );
        }
    }

    /// Stops scheduling a job. Workers that hold leases on it find out at their next renewal.
    pub(super) fn close_job(&mut self, id: Digest) {
        self.scheduler.close(&id);
        self.leases.close(id);
    }
}

/// Returns the increase in the pass value of a source that has assigned `work` from among `jobs` jobs.
fn stride(work: &[Assignment], jobs: u32) -> u64 {
    work.len() as u64 * STRIDE / u64::from(jobs.max(1))
}

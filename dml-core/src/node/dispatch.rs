//! Work dispatch: claims, results and lease expiry.

use alloc::{
    collections::BTreeMap,
    format,
    string::{String, ToString},
    vec,
    vec::Vec,
};
use core::{cmp::Reverse, time::Duration};

use super::{
    Assignment, Claim, Message, Node, Offer, PendingClaim, Refusal, Response, Ticket, WorkOutcome,
    replication::MergeOutcome,
};
use crate::{
    id::Digest,
    job::{Job, Progress},
    lease::{Lease, MAX_LOST_LEASES, Slot, WorkUnit},
    member::NodeId,
    record::{Body, Record},
    swim::Health,
};

/// The node from which a claim takes its work.
enum WorkSource {
    Here,
    Node(NodeId),
}

/// The increase in a source's pass value per work unit. It is divided by the source's number of jobs, so that
/// every job gets an equal share (stride scheduling: Waldspurger, Weihl 1995).
const STRIDE: u64 = 1 << 20;

impl Node {
    /// Serves the waiting claims in arrival order, and responds to those that have timed out.
    pub(super) fn dispatch_work(&mut self) {
        let tickets: Vec<Ticket> = self.claims.keys().copied().collect();
        tickets.into_iter().for_each(|ticket| self.serve_claim(ticket));
    }

    fn serve_claim(&mut self, ticket: Ticket) {
        while let Some(waiting) = self.claims.get_mut(&ticket).filter(|waiting| !waiting.forwarded) {
            let claim = waiting.claim.clone();
            let until = waiting.deadline;
            let source = if claim.slots == 0 { None } else { self.next_source(self.requesting_peer(ticket)) };
            match source {
                Some(WorkSource::Here) => {
                    let (jobs, _) = self.scheduler.ready();
                    let work = self.assign(&claim);
                    if !work.is_empty() {
                        self.stride_pass += work.len() as u64 * STRIDE / u64::from(jobs.max(1));
                        self.claims.remove(&ticket);
                        self.respond(ticket, Response::Work(work));
                    }
                }
                Some(WorkSource::Node(id)) => {
                    pending_claim(&mut self.claims, ticket).forwarded = true;
                    self.forward_claim(id, claim, ticket);
                }
                None if until <= self.now => {
                    self.claims.remove(&ticket);
                    // The peer clears this node's offer when it gets no work, so the next offer must be sent
                    // even if it is unchanged.
                    if let Some(peer) = self.requesting_peer(ticket).and_then(|id| self.peers.get_mut(&id)) {
                        peer.offer_sent = Offer::default();
                    }
                    self.respond(ticket, Response::Work(Vec::new()));
                }
                None => return,
            }
        }
    }

    /// Chooses the source with the highest priority, then the lowest pass value. A claim that a peer
    /// forwarded (`forwarded_by`) is only served locally.
    fn next_source(&self, forwarded_by: Option<NodeId>) -> Option<WorkSource> {
        let (jobs, priority) = self.scheduler.ready();
        let here = (jobs > 0)
            .then_some(((Reverse(priority), self.stride_pass, self.me.owner_rank()), WorkSource::Here));
        let others = self
            .peers
            .iter()
            .filter(|(_, peer)| forwarded_by.is_none() && peer.active && peer.offer.jobs > 0);
        let others = others.map(|(id, peer)| {
            (
                (Reverse(peer.offer.priority), peer.stride_pass, peer.member.owner_rank()),
                WorkSource::Node(*id),
            )
        });
        here.into_iter().chain(others).min_by_key(|(key, _)| *key).map(|(_, source)| source)
    }

    /// Records a peer's offer of work.
    pub(super) fn on_offer(&mut self, from: NodeId, offer: Offer) {
        let least = self.min_pass();
        if let Some(peer) = self.peers.get_mut(&from) {
            if peer.offer.jobs == 0 {
                peer.stride_pass = peer.stride_pass.max(least);
            }
            peer.offer = offer;
            peer.offers_received += 1;
        }
    }

    /// Returns the lowest pass value among the sources with work. A source that was idle resumes from it, so
    /// that it cannot build up credit.
    fn min_pass(&self) -> u64 {
        let here = (self.scheduler.ready().0 > 0).then_some(self.stride_pass);
        let others = self.peers.values().filter(|peer| peer.offer.jobs > 0).map(|peer| peer.stride_pass);
        here.into_iter().chain(others).min().unwrap_or(0)
    }

    /// Sends an offer to each peer for which the priority has changed, or the number of jobs has doubled or
    /// halved, since its last offer.
    pub(super) fn offer_work(&mut self) {
        let (jobs, priority) = self.scheduler.ready();
        if jobs == 0 {
            return;
        }
        let offer = Offer { jobs, priority };
        let has_changed = |known: Offer| {
            known.priority != priority || jobs >= known.jobs.saturating_mul(2) || jobs <= known.jobs / 2
        };
        let recipients =
            self.peers.iter_mut().filter(|(_, peer)| peer.active && has_changed(peer.offer_sent));
        let recipients: Vec<NodeId> = recipients
            .map(|(id, peer)| {
                peer.offer_sent = offer;
                *id
            })
            .collect();
        recipients.into_iter().for_each(|id| self.send(id, Message::Offer(offer)));
    }

    /// Handles the response to a forwarded claim. Returns the assignments to release if the worker no longer
    /// waits for them.
    pub(super) fn on_claim_response(
        &mut self,
        from: NodeId,
        offers: u64,
        ticket: Ticket,
        work: Vec<Assignment>,
    ) -> Option<Vec<Assignment>> {
        if let Some(peer) = self.peers.get_mut(&from) {
            peer.stride_pass += work.len() as u64 * STRIDE / u64::from(peer.offer.jobs.max(1));
            // Keep an offer that arrived in the meantime, because it may be newer than this response.
            if work.is_empty() && peer.offers_received == offers {
                peer.offer = Offer::default();
            }
        }
        let Some(waiting) = self.claims.get_mut(&ticket) else { return (!work.is_empty()).then_some(work) };
        waiting.forwarded = false;
        if work.is_empty() {
            return None;
        }
        // The worker has left in the meantime.
        if waiting.claim.slots == 0 {
            return Some(work);
        }
        self.claims.remove(&ticket);
        self.respond(ticket, Response::Work(work));
        None
    }

    /// Leases the next work units to a worker, in scheduling order.
    pub(super) fn assign(&mut self, claim: &Claim) -> Vec<Assignment> {
        let mut work = Vec::new();
        while (work.len() as u32) < claim.slots
            && let Some(id) = self.scheduler.next(&claim.have)
        {
            let job = self.catalog.job(&id);
            let Some((job, (slot, has_other_worker))) =
                job.and_then(|job| Some((job, self.free_slot(id, job, &claim.worker)?)))
            else {
                self.scheduler.park(&id);
                continue;
            };
            // Take a unit that another worker is likely to return for only if this worker would otherwise be
            // idle.
            if has_other_worker && !work.is_empty() {
                break;
            }
            let root = self.catalog.root(id);
            if job.spec.plan.has_shards() {
                self.leases.record_affinity(slot, &claim.worker);
            }
            let lease = self.leases.grant(self.now, slot, root, &claim.worker);
            self.scheduler.record_grant(&id);
            work.extend(self.assignment(lease));
        }
        work
    }

    /// Builds the assignment for a lease.
    fn assignment(&self, lease: Lease) -> Option<Assignment> {
        let job = self.catalog.job(&lease.slot.job)?;
        // Only the reduce step needs the partial results.
        let units = match lease.slot.piece {
            WorkUnit::Unit(_) => BTreeMap::new(),
            WorkUnit::Fold => job.progress.units.clone(),
        };
        let spec = job.spec.clone();
        let progress = Progress { units, ..job.progress };
        let lease_ms = self.settings.lease.as_millis() as u64;
        Some(Assignment { lease, lease_ms, lost: self.leases.lost_count(&lease.slot), spec, progress })
    }

    /// Returns a free work unit of a job, and whether another worker ran it last.
    ///
    /// In a sharded job, a worker gets its own previous units first, then unassigned ones, then those of
    /// other workers.
    fn free_slot(&self, id: Digest, job: &Job, worker: &str) -> Option<(Slot, bool)> {
        let plan = &job.spec.plan;
        let progress = &job.progress;
        let slot = |piece| Slot { job: id, round: progress.round, piece };
        let free = |slot: &Slot| self.leases.is_free(self.now, slot);
        if plan.fold && (plan.units == 1 || progress.is_ready_to_reduce(plan)) {
            return Some((slot(WorkUnit::Fold), false)).filter(|(slot, _)| free(slot));
        }
        let open = (0..plan.units).filter(|unit| !progress.units.contains_key(unit));
        let mut open = open.filter(|unit| free(&slot(WorkUnit::Unit(*unit))));
        if !plan.has_shards() {
            return open.next().map(|unit| (slot(WorkUnit::Unit(unit)), false));
        }
        let affinity_rank = |unit: &u32| match self.leases.last_worker(id, *unit) {
            Some(last) if last == worker => 0,
            None => 1,
            Some(_) => 2,
        };
        let unit = open.min_by_key(affinity_rank)?;
        Some((slot(WorkUnit::Unit(unit)), affinity_rank(&unit) == 2))
    }

    /// Handles a worker's report. Results are deterministic, so one is accepted with or without the lease
    /// unless it is obsolete.
    pub(super) fn on_report(&mut self, lease: Lease, outcome: WorkOutcome) -> Response {
        let unit = self.leases.held_unit(&lease).map(|(unit, _)| unit);
        if let WorkOutcome::Released { pause_ms } = outcome {
            // Cap the pause at the delay that a crashed worker would cause.
            let pause = Duration::from_millis(pause_ms).min(self.settings.lease);
            let slot = unit.unwrap_or(lease.slot);
            self.leases.release(self.now, &Lease { slot, ..lease }, pause);
            self.scheduler.wake(&slot.job);
            return Response::Done;
        }
        let slot = lease.slot;
        // Workers that ran several rounds together each report the resulting state under their unit lease.
        let is_shared = slot.piece == WorkUnit::Fold && unit.is_some();
        // Check this first, because merging the result marks all jobs of the training as ready.
        let may_continue = is_shared && self.may_continue(slot.job);
        let response = self.apply_result(slot, outcome, is_shared);
        if may_continue && response == Response::Done {
            return self.continue_lease(&lease).unwrap_or(response);
        }
        // Look up the lease again, because it may have moved to a later round.
        if let Some((unit, _)) = self.leases.held_unit(&lease) {
            self.leases.complete(&unit);
            self.scheduler.wake(&slot.job);
        }
        response
    }

    /// Returns `true` if no other job is waiting for workers.
    fn may_continue(&self, job: Digest) -> bool {
        let elsewhere = self.peers.values().any(|peer| peer.active && peer.offer.jobs > 0);
        !elsewhere && self.scheduler.ready().0 <= u32::from(self.scheduler.is_ready(&job))
    }

    /// Assigns a worker its previous unit for the next round, without a new claim.
    fn continue_lease(&mut self, lease: &Lease) -> Option<Response> {
        let (slot, worker) = self.leases.held_unit(lease)?;
        let worker = String::from(worker);
        self.scheduler.record_grant(&slot.job);
        // Use a new epoch, so that a duplicate of the report does not count twice.
        let next = self.leases.grant(self.now, slot, lease.root, &worker);
        self.assignment(next).map(|next| Response::Work(vec![next]))
    }

    /// Validates a reported outcome against the job's progress, and applies it.
    fn apply_result(&mut self, slot: Slot, outcome: WorkOutcome, is_shared: bool) -> Response {
        let Some(job) = self.catalog.job(&slot.job) else {
            return Response::Refused(Refusal::NotFound { what: "job".into(), text: slot.job.to_string() });
        };
        let plan = job.spec.plan;
        let done = matches!(slot.piece, WorkUnit::Unit(unit) if job.progress.units.contains_key(&unit));
        let stale = Response::Refused(Refusal::StaleLease { slot });
        let is_state = matches!(outcome, WorkOutcome::State { .. });
        let is_next = job.progress.round == slot.round || is_state && job.progress.round < slot.round;
        if !is_next || !job.is_open() {
            if is_shared
                && matches!(outcome, WorkOutcome::State { state, .. } if job.progress.state == Some(state))
            {
                return Response::Done;
            }
            self.counters.repeated += u64::from(!matches!(outcome, WorkOutcome::Failed(_)));
            return stale;
        }
        let state = job.progress.state;
        let progress = match (outcome, slot.piece) {
            (WorkOutcome::Partial(partial), WorkUnit::Unit(unit)) if unit < plan.units => {
                Progress { round: slot.round, state, units: [(unit, partial)].into() }
            }
            (WorkOutcome::State { state, finished }, WorkUnit::Fold)
                if plan.fold && slot.round < plan.rounds =>
            {
                let round = if finished { plan.rounds } else { slot.round + 1 };
                Progress { round, state: Some(state), units: BTreeMap::new() }
            }
            // A unit that one worker has finished cannot have invalid input, so a failure reported for it is
            // stale.
            (WorkOutcome::Failed(reason), piece) if !done && plan.contains(piece) => {
                self.fail_job(slot.job, reason);
                return Response::Done;
            }
            (
                WorkOutcome::Partial(_)
                | WorkOutcome::State { .. }
                | WorkOutcome::Failed(_)
                | WorkOutcome::Released { .. },
                _,
            ) => {
                return stale;
            }
        };
        self.leases.complete(&slot);
        if is_shared {
            self.leases.advance_round(slot.job, progress.round);
        }
        if progress.round > slot.round {
            self.leases.forget(slot.job, ..progress.round);
        }
        self.merge_progress(slot.job, progress);
        Response::Done
    }

    /// Merges new progress into a job, and queues it for persistence and replication.
    fn merge_progress(&mut self, id: Digest, progress: Progress) {
        let Some(job) = self.catalog.job(&id) else { return };
        let Some(record) = self.catalog.get(&id) else { return };
        let body = Body::Job(Job { progress, ..Job::new(job.spec.clone()) });
        let delta = Record { life: record.life, ..Record::new(body) };
        let outcome = self.merge_record(id, delta.clone());
        self.counters.pieces += u64::from(outcome != MergeOutcome::Unchanged);
        self.counters.repeated += u64::from(outcome == MergeOutcome::Unchanged);
        match outcome {
            MergeOutcome::Unchanged => {}
            MergeOutcome::UnitsAdded => {
                // Only this job's own work units are affected, so the resource needs no reconciliation.
                self.record_units(id, delta);
                self.scheduler.wake(&id);
            }
            MergeOutcome::Changed => {
                self.counters.jobs_finished += u64::from(self.catalog.job(&id).is_some_and(Job::is_finished));
                self.record_change(id, Some(delta));
                self.refresh_jobs(id);
            }
        }
    }

    fn fail_job(&mut self, id: Digest, reason: String) {
        self.counters.jobs_failed += 1;
        self.catalog.update(id, |record| {
            if let Some(job) = record.job_mut()
                && job.is_open()
            {
                job.failure = Some(reason);
            }
        });
        self.on_record_changed(id);
    }

    /// Expires leases, fails jobs whose work units crash their workers, and forgets workers that have been
    /// silent for too long.
    pub(super) fn expire_leases(&mut self) {
        let now = self.now;
        for slot in self.leases.expire(now) {
            self.on_slot_freed(slot);
        }
        let forget = self.settings.forget_worker;
        self.workers.retain(|_, seen| now.saturating_sub(seen.last_seen) < forget);
    }

    /// Makes a freed work unit available again, or fails its job if the unit appears to crash its workers.
    fn on_slot_freed(&mut self, slot: Slot) {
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
        let lost =
            |lease: &Lease| !self.leases.renew(now, lease) && !self.adopt_lease(lease, worker, duration);
        leases.into_iter().filter(lost).collect()
    }

    /// Records that the holder of `lease` is alive.
    pub(super) fn touch_worker(&mut self, lease: &Lease) {
        if let Some(worker) = self.leases.holder(lease)
            && let Some(seen) = self.workers.get_mut(worker)
        {
            seen.last_seen = self.now;
            seen.health = Health::Active;
        }
    }

    /// Releases the leases of a worker that has left, and ends its waiting claims.
    pub(super) fn on_worker_left(&mut self, worker: &str, dead: bool) {
        for slot in self.leases.release_all(worker, dead) {
            self.on_slot_freed(slot);
        }
        for waiting in self.claims.values_mut().filter(|waiting| waiting.claim.worker == worker) {
            waiting.claim.slots = 0;
            waiting.deadline = self.now;
        }
        if let Some(seen) = self.workers.get_mut(worker) {
            seen.last_seen = self.now;
            seen.health = if dead { Health::Failed } else { Health::Left };
        }
    }

    /// Adds a job to the scheduler, or updates its parameters.
    pub(super) fn open_job(&mut self, id: Digest) {
        if let Some(job) = self.catalog.job(&id) {
            self.scheduler.open(id, self.catalog.scheduling_params(id, job));
        }
    }

    /// Stops scheduling a job. Workers that hold leases on it find out at their next renewal.
    pub(super) fn close_job(&mut self, id: Digest) {
        self.scheduler.close(&id);
        self.leases.close(id);
    }
}

fn pending_claim(claims: &mut BTreeMap<Ticket, PendingClaim>, ticket: Ticket) -> &mut PendingClaim {
    claims.get_mut(&ticket).expect("the caller has just found the claim")
}

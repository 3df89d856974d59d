//! The requests about work: claims, results, leases that run out.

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

/// Where work comes from.
enum WorkSource {
    Here,
    Node(NodeId),
}

/// What one piece costs a source with one job; with more jobs it costs less, so that each job gets the same share
/// (stride scheduling: Waldspurger, Weihl 1995).
const STRIDE: u64 = 1 << 20;

impl Node {
    /// Answers the claims for which there is work, in the order in which they came, and those that waited long enough.
    pub(super) fn dispatch_work(&mut self) {
        let tickets: Vec<Ticket> = self.claims.keys().copied().collect();
        tickets.into_iter().for_each(|ticket| self.serve_claim(ticket));
    }

    fn serve_claim(&mut self, ticket: Ticket) {
        while let Some(waiting) = self.claims.get_mut(&ticket).filter(|waiting| !waiting.forwarded) {
            let (claim, until) = (waiting.claim.clone(), waiting.deadline);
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
                    waiting_of(&mut self.claims, ticket).forwarded = true;
                    self.forward_claim(id, claim, ticket);
                }
                None if until <= self.now => {
                    self.claims.remove(&ticket);
                    if let Some(peer) = self.requesting_peer(ticket).and_then(|id| self.peers.get_mut(&id)) {
                        peer.offer_sent = Offer::default();
                    }
                    self.respond(ticket, Response::Work(Vec::new()));
                }
                None => return,
            }
        }
    }

    /// Whose turn it is to give work: the greatest priority first, then who gave least for what it has.
    fn next_source(&self, foreign: Option<NodeId>) -> Option<WorkSource> {
        let (jobs, priority) = self.scheduler.ready();
        let here = (jobs > 0)
            .then_some(((Reverse(priority), self.stride_pass, self.me.owner_rank()), WorkSource::Here));
        let others =
            self.peers.iter().filter(|(_, peer)| foreign.is_none() && peer.active && peer.offer.jobs > 0);
        let others = others.map(|(id, peer)| {
            (
                (Reverse(peer.offer.priority), peer.stride_pass, peer.member.owner_rank()),
                WorkSource::Node(*id),
            )
        });
        here.into_iter().chain(others).min_by_key(|(turn, _)| *turn).map(|(_, source)| source)
    }

    /// Another node says what it has to hand out.
    pub(super) fn on_offer(&mut self, from: NodeId, offer: Offer) {
        let least = self.least_turn();
        if let Some(peer) = self.peers.get_mut(&from) {
            if peer.offer.jobs == 0 {
                peer.stride_pass = peer.stride_pass.max(least);
            }
            peer.offer = offer;
            peer.offers_received += 1;
        }
    }

    /// The turn of who is next: where one begins that had nothing to give for a while.
    fn least_turn(&self) -> u64 {
        let here = (self.scheduler.ready().0 > 0).then_some(self.stride_pass);
        let others = self.peers.values().filter(|peer| peer.offer.jobs > 0).map(|peer| peer.stride_pass);
        here.into_iter().chain(others).min().unwrap_or(0)
    }

    /// Tells the others that there is work here, when that is news to them.
    pub(super) fn offer_work(&mut self) {
        let (jobs, priority) = self.scheduler.ready();
        if jobs == 0 {
            return;
        }
        let offer = Offer { jobs, priority };
        let is_news = |known: Offer| {
            known.priority != priority || jobs >= known.jobs.saturating_mul(2) || jobs <= known.jobs / 2
        };
        let told = self.peers.iter_mut().filter(|(_, peer)| peer.active && is_news(peer.offer_sent));
        let told: Vec<NodeId> = told
            .map(|(id, peer)| {
                peer.offer_sent = offer;
                *id
            })
            .collect();
        told.into_iter().for_each(|id| self.send(id, Message::Offer(offer)));
    }

    /// A node was asked for work on behalf of a claim. Gives back the work that nobody waits for any more.
    pub(super) fn on_claim_response(
        &mut self,
        from: NodeId,
        offers: u64,
        ticket: Ticket,
        work: Vec<Assignment>,
    ) -> Option<Vec<Assignment>> {
        if let Some(peer) = self.peers.get_mut(&from) {
            peer.stride_pass += work.len() as u64 * STRIDE / u64::from(peer.offer.jobs.max(1));
            // An offer that came meanwhile may be newer than this answer.
            if work.is_empty() && peer.offers_received == offers {
                peer.offer = Offer::default();
            }
        }
        let Some(waiting) = self.claims.get_mut(&ticket) else { return (!work.is_empty()).then_some(work) };
        waiting.forwarded = false;
        if work.is_empty() {
            return None;
        }
        // A worker that has left meanwhile does not want it.
        if waiting.claim.slots == 0 {
            return Some(work);
        }
        self.claims.remove(&ticket);
        self.respond(ticket, Response::Work(work));
        None
    }

    /// The next pieces for a worker, fairly chosen.
    pub(super) fn assign(&mut self, claim: &Claim) -> Vec<Assignment> {
        let mut work = Vec::new();
        while (work.len() as u32) < claim.slots
            && let Some(id) = self.scheduler.next(&claim.have)
        {
            let job = self.catalog.job(&id);
            let Some((job, (slot, others))) =
                job.and_then(|job| Some((job, self.free_slot(id, job, &claim.worker)?)))
            else {
                self.scheduler.park(&id);
                continue;
            };
            // What another worker is likely to come back for is taken only by one that would go without work.
            if others && !work.is_empty() {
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

    /// All that is needed to do what is leased.
    fn assignment(&self, lease: Lease) -> Option<Assignment> {
        let job = self.catalog.job(&lease.slot.job)?;
        // Only a fold needs the partials.
        let units = match lease.slot.piece {
            WorkUnit::Unit(_) => BTreeMap::new(),
            WorkUnit::Fold => job.progress.units.clone(),
        };
        let (spec, progress) = (job.spec.clone(), Progress { units, ..job.progress });
        let lease_ms = self.settings.lease.as_millis() as u64;
        Some(Assignment { lease, lease_ms, lost: self.leases.lost_count(&lease.slot), spec, progress })
    }

    /// The first piece of a job that nobody works on, and whether another worker had it in the round before. A worker
    /// gets what it had itself before what nobody had, and that before what others had.
    fn free_slot(&self, id: Digest, job: &Job, worker: &str) -> Option<(Slot, bool)> {
        let (plan, progress) = (&job.spec.plan, &job.progress);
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
        let nearness = |unit: &u32| match self.leases.last_worker(id, *unit) {
            Some(hands) if hands == worker => 0,
            None => 1,
            Some(_) => 2,
        };
        let unit = open.min_by_key(nearness)?;
        Some((slot(WorkUnit::Unit(unit)), nearness(&unit) == 2))
    }

    /// Takes a result in, whoever brings it: it is the same bytes. Only what is over is refused.
    pub(super) fn on_report(&mut self, lease: Lease, outcome: WorkOutcome) -> Response {
        let unit = self.leases.held_unit(&lease).map(|(unit, _)| unit);
        if let WorkOutcome::Released { pause_ms } = outcome {
            // No piece is kept back for longer than by a worker that died with it.
            let pause = Duration::from_millis(pause_ms).min(self.settings.lease);
            let slot = unit.unwrap_or(lease.slot);
            self.leases.release(self.now, &Lease { slot, ..lease }, pause);
            self.scheduler.wake(&slot.job);
            return Response::Done;
        }
        let slot = lease.slot;
        // Workers that went through rounds together all bring the state that they have come to.
        let is_shared = slot.piece == WorkUnit::Fold && unit.is_some();
        // Asked before the news make all jobs of the same training look ready.
        let may_go_on = is_shared && self.may_go_on(slot.job);
        let response = self.take_result(slot, outcome, is_shared);
        if may_go_on && response == Response::Done {
            return self.go_on(&lease).unwrap_or(response);
        }
        // It may have moved on meanwhile.
        if let Some((unit, _)) = self.leases.held_unit(&lease) {
            self.leases.complete(&unit);
            self.scheduler.wake(&slot.job);
        }
        response
    }

    /// Whether no other job waits for workers.
    fn may_go_on(&self, job: Digest) -> bool {
        let elsewhere = self.peers.values().any(|peer| peer.active && peer.offer.jobs > 0);
        !elsewhere && self.scheduler.ready().0 <= u32::from(self.scheduler.is_ready(&job))
    }

    /// The unit that a worker had in the rounds before, which it need not ask for.
    fn go_on(&mut self, lease: &Lease) -> Option<Response> {
        let (slot, worker) = self.leases.held_unit(lease)?;
        let worker = String::from(worker);
        self.scheduler.record_grant(&slot.job);
        // Under a new epoch, so that the same report does not count twice.
        let next = self.leases.grant(self.now, slot, lease.root, &worker);
        self.assignment(next).map(|next| Response::Work(vec![next]))
    }

    fn take_result(&mut self, slot: Slot, outcome: WorkOutcome, is_shared: bool) -> Response {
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
        let news = match (outcome, slot.piece) {
            (WorkOutcome::Partial(partial), WorkUnit::Unit(unit)) if unit < plan.units => {
                Progress { round: slot.round, state, units: [(unit, partial)].into() }
            }
            (WorkOutcome::State { state, finished }, WorkUnit::Fold)
                if plan.fold && slot.round < plan.rounds =>
            {
                let round = if finished { plan.rounds } else { slot.round + 1 };
                Progress { round, state: Some(state), units: BTreeMap::new() }
            }
            // What one worker has done, no input forbids.
            (WorkOutcome::Failed(why), piece) if !done && plan.contains(piece) => {
                self.fail(slot.job, why);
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
            self.leases.advance_round(slot.job, news.round);
        }
        if news.round > slot.round {
            self.leases.forget(slot.job, ..news.round);
        }
        self.advance(slot.job, news);
        Response::Done
    }

    fn advance(&mut self, id: Digest, news: Progress) {
        let (Some(job), Some(record)) = (self.catalog.job(&id), self.catalog.get(&id)) else { return };
        let body = Body::Job(Job { progress: news, ..Job::new(job.spec.clone()) });
        let delta = Record { life: record.life, ..Record::new(body) };
        let learned = self.merge_record(id, delta.clone());
        self.counters.pieces += u64::from(learned != MergeOutcome::Unchanged);
        self.counters.repeated += u64::from(learned == MergeOutcome::Unchanged);
        match learned {
            MergeOutcome::Unchanged => {}
            MergeOutcome::UnitsAdded => {
                // Nothing but this job's own next pieces follows from it.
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

    fn fail(&mut self, id: Digest, why: String) {
        self.counters.jobs_failed += 1;
        self.catalog.update(id, |record| {
            if let Some(job) = record.job_mut()
                && job.is_open()
            {
                job.failure = Some(why);
            }
        });
        self.on_record_changed(id);
    }

    /// Frees what was not renewed, forgets workers that are gone, and gives up pieces that kill their workers.
    pub(super) fn expire_leases(&mut self) {
        let now = self.now;
        for slot in self.leases.expire(now) {
            self.freed(slot);
        }
        let forget = self.settings.forget_worker;
        self.workers.retain(|_, seen| now.saturating_sub(seen.last_seen) < forget);
    }

    /// A piece is free again, unless it seems to be what kills its workers.
    fn freed(&mut self, slot: Slot) {
        let lost = self.leases.lost_count(&slot);
        let can_give_up = self.catalog.job(&slot.job).is_some_and(|job| job.spec.work.can_abandon_units());
        // A worker is told to give up what it can; if that kills it too, it is the job that does.
        let most = if can_give_up { 2 * MAX_LOST_LEASES } else { MAX_LOST_LEASES };
        if lost >= most {
            let why = format!(
                "a piece of this job was started {lost} times and no worker lived to finish it: \
                 it may need more memory than a worker has"
            );
            self.fail(slot.job, why);
        } else {
            self.scheduler.wake(&slot.job);
        }
    }

    /// Renews leases that this node has granted, or that its predecessor has. Gives those that are lost.
    pub(super) fn renew_locally(&mut self, worker: &str, leases: Vec<Lease>) -> Vec<Lease> {
        let (now, life) = (self.now, self.settings.lease);
        leases.iter().for_each(|lease| self.touch_worker(lease));
        let lost = |lease: &Lease| !self.leases.renew(now, lease) && !self.adopt_lease(lease, worker, life);
        leases.into_iter().filter(lost).collect()
    }

    /// A worker was heard of: it holds this lease.
    pub(super) fn touch_worker(&mut self, lease: &Lease) {
        if let Some(worker) = self.leases.holder(lease)
            && let Some(seen) = self.workers.get_mut(worker)
        {
            (seen.last_seen, seen.health) = (self.now, Health::Active);
        }
    }

    /// A worker leaves: what it holds is free, and what it asked for is not wanted any more.
    pub(super) fn on_worker_left(&mut self, worker: &str, dead: bool) {
        for slot in self.leases.release_all(worker, dead) {
            self.freed(slot);
        }
        for waiting in self.claims.values_mut().filter(|waiting| waiting.claim.worker == worker) {
            waiting.claim.slots = 0;
            waiting.deadline = self.now;
        }
        if let Some(seen) = self.workers.get_mut(worker) {
            (seen.last_seen, seen.health) = (self.now, if dead { Health::Failed } else { Health::Left });
        }
    }

    /// A job opens, or is looked at again.
    pub(super) fn open_job(&mut self, id: Digest) {
        if let Some(job) = self.catalog.job(&id) {
            self.scheduler.open(id, self.catalog.scheduling_params(id, job));
        }
    }

    /// A job is not worked on any more: who holds a lease on it is told so at the next renewal.
    pub(super) fn close_job(&mut self, id: Digest) {
        self.scheduler.close(&id);
        self.leases.close(id);
    }
}

fn waiting_of(claims: &mut BTreeMap<Ticket, PendingClaim>, ticket: Ticket) -> &mut PendingClaim {
    claims.get_mut(&ticket).expect("it was just there")
}

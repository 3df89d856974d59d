//! Handling of the results that workers report.

use alloc::{
    collections::BTreeMap,
    string::{String, ToString},
    vec,
    vec::Vec,
};
use core::time::Duration;

use super::{Assignment, Node, Refusal, Report, Response, WorkOutcome, replication::MergeOutcome};
use crate::{
    id::Digest,
    job::{Job, Progress},
    lease::{Lease, Slot, WorkUnit},
    record::{Body, Record},
};

impl Node {
    /// Handles a worker's report. Results are deterministic, so one is accepted with or without the lease
    /// unless it is obsolete.
    pub(super) fn on_report(&mut self, report: Report) -> Response {
        let Report { lease, outcome, parts, variant, continuation, .. } = report;
        let backup_worker = self.leases.end_backup(&lease);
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
        let holder = self.sequential_holder(&lease);
        if matches!(outcome, WorkOutcome::Partial(_) | WorkOutcome::State { .. }) {
            // The reduce step of several units says nothing about the time that a unit should take.
            let timed = holder.as_ref().map(|(slot, _)| *slot).or(unit);
            timed.iter().for_each(|slot| self.leases.record_duration(self.now, slot));
        }
        if matches!(outcome, WorkOutcome::Partial(_)) && self.is_in_first_scan(&slot) {
            self.leases.record_scan_time(self.now, &lease);
            backup_worker.iter().for_each(|worker| self.record_reader(&lease, worker));
        }
        let since =
            holder.as_ref().and_then(|(slot, _)| self.leases.pace(slot)).map_or(self.now, |pace| pace.since);
        let is_replaced = |job: &Job| variant.is_some() && job.spec.variant() != variant;
        let response = match self.catalog.job(&slot.job).is_some_and(is_replaced) {
            true => Response::Refused(Refusal::StaleLease { slot }),
            false => self.apply_result(slot, outcome, parts, is_shared),
        };
        if backup_worker.is_some()
            && slot.piece == WorkUnit::Fold
            && response != Response::Done
            && self.scheduler.is_open(&slot.job)
        {
            self.leases.record_lost_round(slot.job);
        }
        if let Some(continuation) = continuation.filter(|_| response == Response::Done)
            && let Some(worker) = holder.map(|(_, worker)| worker).or(backup_worker)
            && let Some(next) = self.grant_next_round(&lease, &worker)
        {
            self.watch_pace(&next.lease.slot, continuation.speed, since);
            return Response::Work(vec![next]);
        }
        if may_continue && response == Response::Done {
            return self.continue_lease(&lease).unwrap_or(response);
        }
        // Look up the lease again, because it may have moved to a later round.
        if let Some((unit, _)) = self.leases.held_unit(&lease) {
            self.leases.complete(&unit);
            self.leases.vacate(&unit);
            self.scheduler.wake(&slot.job);
        }
        response
    }

    /// Returns the slot and the worker of a lease, if its job has one unit per round.
    fn sequential_holder(&self, lease: &Lease) -> Option<(Slot, String)> {
        self.catalog.job(&lease.slot.job).filter(|job| job.spec.plan.units == 1)?;
        self.leases.held_round(lease).map(|(slot, worker)| (slot, worker.into()))
    }

    /// Leases the current round of a sequential job to the worker that has just finished the previous one.
    ///
    /// The worker itself gives the round back if other work waits for its slot. Only a job that waits for several slots or
    /// for memory is unknown to it.
    fn grant_next_round(&mut self, finished: &Lease, worker: &str) -> Option<Assignment> {
        let id = finished.slot.job;
        let job =
            self.catalog.job(&id).filter(|job| job.spec.plan.units == 1 && self.scheduler.is_open(&id))?;
        let slot = Slot { round: job.progress.round, ..finished.slot };
        if !self.leases.is_free(self.now, &slot) || self.reservations.has_reserved(self.now, worker) {
            return None;
        }
        self.scheduler.record_grant(&id);
        self.scheduler.park(&id);
        let lease = self.leases.grant(self.now, slot, finished.root, worker);
        self.assignment(lease)
    }

    /// Returns `true` if no other job is waiting for workers.
    fn may_continue(&self, job: Digest) -> bool {
        let elsewhere = self.peers.values().any(|peer| peer.active && !peer.offers.is_empty());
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

    /// Validates a reported outcome against the job's progress, and applies it. `parts` are the further blobs of a large
    /// final result.
    fn apply_result(
        &mut self,
        slot: Slot,
        outcome: WorkOutcome,
        parts: Vec<Digest>,
        is_shared: bool,
    ) -> Response {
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
                match finished {
                    true => Progress::finished(&plan, state, parts),
                    false => Progress { round: slot.round + 1, state: Some(state), units: BTreeMap::new() },
                }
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
        let delta = Record { life: record.life, ..Record::owned_by(body, record.owner()) };
        let outcome = self.merge_record(id, delta.clone());
        self.counters.pieces += u64::from(outcome != MergeOutcome::Unchanged);
        self.counters.repeated += u64::from(outcome == MergeOutcome::Unchanged);
        match outcome {
            MergeOutcome::Unchanged => {}
            MergeOutcome::UnitsAdded => {
                // No other job becomes ready, so the resource needs no reconciliation.
                self.record_units(id, delta);
            }
            MergeOutcome::Changed => {
                self.counters.jobs_finished += u64::from(self.catalog.job(&id).is_some_and(Job::is_finished));
                self.record_change(id, Some(delta));
                self.refresh_jobs(id);
            }
        }
    }

    pub(super) fn fail_job(&mut self, id: Digest, reason: String) {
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
}

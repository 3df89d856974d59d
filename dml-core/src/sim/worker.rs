//! Simulated workers. Each uses one db node at a time, computes its assignments and has no durable state.

use alloc::{format, string::String, vec::Vec};
use core::time::Duration;

use super::{
    convergence::Phase,
    coverage::CoveragePoint,
    fault_injection::Recovery,
    network::Endpoint,
    reference,
    requests::{RequestResult, Requester},
    world::{SimEvent, World},
};
use crate::{
    id::Digest,
    lease::{Lease, WorkUnit::Fold},
    node::{Assignment, Claim, Continuation, Refusal, Request, Response, WorkOutcome},
};

/// A worker's next action. The number is the ID of an [`AssignedUnit`].
#[derive(Debug, Clone, Copy)]
pub(super) enum WorkerStep {
    Claim,
    Renew,
    Fetch(u64),
    Put(u64),
}

/// A work unit that a worker holds.
struct AssignedUnit {
    id: u64,
    assignment: Assignment,
    computed: bool,
    attempts: u32,
}

/// A simulated worker.
pub(super) struct SimWorker {
    name: String,
    /// An ID that distinguishes the successive processes at this index.
    incarnation: u64,
    running: bool,
    /// The host that the worker sends its requests to.
    host: usize,
    slots: u32,
    claiming: bool,
    units: Vec<AssignedUnit>,
    /// The time until which the worker is stalled.
    pub(super) stalled_until: Duration,
    /// `true` if the next upload will not match its digest.
    pub(super) corrupt_next_upload: bool,
}

impl SimWorker {
    /// Returns `true` if the worker's process is running.
    pub(super) fn is_running(&self) -> bool {
        self.running
    }
}

/// Maximum number of attempts before a worker drops a work unit.
const MAX_ATTEMPTS: u32 = 60;

/// Response timeout, in addition to the time for which the request itself may wait.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(6);

/// Lets two thirds of the workers state a speed, take backups and keep sequential jobs.
pub(super) fn state_pace(incarnation: u64, request: &mut Request) {
    let speed = [None, Some(100), Some(300)][(incarnation % 3) as usize];
    if speed.is_none() {
        return;
    }
    if let Request::Claim(claim) = request {
        claim.resources.speed = speed;
        claim.takes_backups = claim.slots == claim.resources.slots;
    } else if let Request::Report(report) = request {
        report.continuation = Some(Continuation { speed });
    }
}

impl World<'_> {
    /// Starts a worker, unless the configured number is already running.
    pub(super) fn start_worker(&mut self) {
        let number = self.next_id();
        let host = self.rng.below(self.hosts.len());
        let slots = 1 + self.rng.below(3) as u32;
        let mut worker = SimWorker {
            name: format!("worker-{number:x}"),
            incarnation: number,
            running: true,
            host,
            slots,
            claiming: false,
            units: Vec::new(),
            stalled_until: Duration::ZERO,
            corrupt_next_upload: false,
        };
        let free = self.workers.iter().position(|worker| !worker.running);
        match free {
            Some(index) => core::mem::swap(&mut self.workers[index], &mut worker),
            None if self.workers.len() < self.setup.workers as usize => self.workers.push(worker),
            None => return,
        }
        let index = free.unwrap_or(self.workers.len() - 1);
        let first = self.rng.millis_between(10, 1_000);
        self.schedule_in(first, SimEvent::Worker(index, number, WorkerStep::Claim));
        let renewal_interval = self.renewal_interval();
        self.schedule_in(renewal_interval, SimEvent::Worker(index, number, WorkerStep::Renew));
    }

    /// Returns the interval between lease renewals.
    fn renewal_interval(&self) -> Duration {
        self.settings.lease / 2
    }

    /// Applies `action` to a random running worker. Returns `false` if there is none.
    pub(super) fn with_random_worker(&mut self, action: impl FnOnce(&mut SimWorker)) -> bool {
        let running: Vec<usize> = (0..self.workers.len()).filter(|w| self.workers[*w].running).collect();
        let worker = self.rng.choose(&running);
        if let Some(worker) = worker {
            action(&mut self.workers[worker]);
        }
        worker.is_some()
    }

    /// Kills a random worker or makes it leave gracefully, and schedules a replacement.
    pub(super) fn stop_worker(&mut self, graceful: bool) -> bool {
        let running: Vec<usize> = (0..self.workers.len()).filter(|w| self.workers[*w].running).collect();
        let Some(w) = self.rng.choose(&running) else { return false };
        let worker = &mut self.workers[w];
        worker.running = false;
        worker.units.clear();
        let host = worker.host;
        let name = worker.name.clone();
        if graceful {
            let request = Request::Leave { worker: name, dead: false };
            self.send_request(Requester::Ignored, Endpoint::Worker(w), host, request, RESPONSE_TIMEOUT);
        }
        let downtime = self.rng.millis_between(500, 20_000);
        self.schedule_in(downtime, SimEvent::Recover(Recovery::StartWorker));
        true
    }

    /// Runs a worker's next step. The step is dropped if the worker has stopped, and deferred if it is stalled.
    pub(super) fn step_worker(&mut self, w: usize, incarnation: u64, step: WorkerStep) {
        let worker = &mut self.workers[w];
        if !worker.running || worker.incarnation != incarnation {
            return;
        }
        let stalled = worker.stalled_until;
        if stalled > self.now {
            return self.schedule_at(stalled, SimEvent::Worker(w, incarnation, step));
        }
        match step {
            WorkerStep::Claim => self.claim(w),
            WorkerStep::Renew => self.renew(w),
            WorkerStep::Fetch(unit) => self.fetch_inputs(w, unit),
            WorkerStep::Put(unit) => self.put_result(w, unit),
        }
    }

    fn fail_over(&mut self, w: usize, failed: usize) {
        if self.workers[w].host == failed {
            self.workers[w].host = (failed + 1) % self.hosts.len();
        }
    }

    fn claim(&mut self, w: usize) {
        if self.phase == Phase::Converging {
            let incarnation = self.workers[w].incarnation;
            return self
                .schedule_in(Duration::from_secs(1), SimEvent::Worker(w, incarnation, WorkerStep::Claim));
        }
        let wait_ms = 8_000 + self.rng.below(16_000) as u64;
        let worker = &mut self.workers[w];
        let free = worker.slots - worker.units.len() as u32;
        if worker.claiming || free == 0 {
            return;
        }
        worker.claiming = true;
        let incarnation = worker.incarnation;
        let host = worker.host;
        let name = worker.name.clone();
        let claim = Claim { slots: free, wait_ms, ..Claim::new(name, worker.slots) };
        let timeout = Duration::from_millis(wait_ms) + RESPONSE_TIMEOUT;
        self.send_request(
            Requester::Claim(w, incarnation),
            Endpoint::Worker(w),
            host,
            Request::Claim(claim),
            timeout,
        );
    }

    /// Handles the response to a claim.
    pub(super) fn on_claim_response(
        &mut self,
        w: usize,
        incarnation: u64,
        host: usize,
        result: RequestResult,
    ) {
        let worker = &mut self.workers[w];
        if !worker.running || worker.incarnation != incarnation {
            if let RequestResult::Response(response) = result {
                self.on_orphaned_response(host, response);
            }
            return;
        }
        worker.claiming = false;
        let delay = match result {
            RequestResult::Response(Response::Work(work)) => {
                for assignment in work {
                    self.accept_assignment(w, incarnation, assignment);
                }
                self.rng.millis_between(50, 800)
            }
            RequestResult::Response(_) | RequestResult::BlobsMissing | RequestResult::NoResponse => {
                self.fail_over(w, host);
                self.rng.millis_between(200, 2_000)
            }
        };
        self.schedule_in(delay, SimEvent::Worker(w, incarnation, WorkerStep::Claim));
    }

    fn accept_assignment(&mut self, w: usize, incarnation: u64, assignment: Assignment) {
        let id = self.next_id();
        self.workers[w].units.push(AssignedUnit { id, assignment, computed: false, attempts: 0 });
        let fetch = self.rng.millis_between(5, 60);
        self.schedule_in(fetch, SimEvent::Worker(w, incarnation, WorkerStep::Fetch(id)));
    }

    fn fetch_inputs(&mut self, w: usize, id: u64) {
        let incarnation = self.workers[w].incarnation;
        let Some(unit) = self.workers[w].units.iter_mut().find(|unit| unit.id == id) else { return };
        unit.attempts += 1;
        let attempts = unit.attempts;
        let lease = unit.assignment.lease;
        let Assignment { spec, progress, .. } = unit.assignment.clone();
        let mut blobs = spec.work.blobs();
        blobs.extend(progress.state.iter().chain(progress.units.values()));
        blobs.extend(self.chunks(&spec.work.dataset()));
        let missing = blobs
            .iter()
            .any(|blob| !(0..self.hosts.len()).any(|host| self.can_read(Endpoint::Worker(w), host, blob)));
        if !missing {
            let compute = self.rng.millis_between(200, 3_000);
            return self.schedule_in(compute, SimEvent::Worker(w, incarnation, WorkerStep::Put(id)));
        }
        if attempts < 6 {
            let delay = self.rng.millis_between(500, 2_500);
            return self.schedule_in(delay, SimEvent::Worker(w, incarnation, WorkerStep::Fetch(id)));
        }
        self.send_report(w, id, Request::report(lease, WorkOutcome::Released { pause_ms: 1_000 }));
    }

    fn put_result(&mut self, w: usize, id: u64) {
        let incarnation = self.workers[w].incarnation;
        let host = self.workers[w].host;
        let Some(unit) = self.workers[w].units.iter_mut().find(|unit| unit.id == id) else { return };
        unit.attempts += 1;
        unit.computed = true;
        let lease = unit.assignment.lease;
        let plan = unit.assignment.spec.plan;
        let epoch = lease.epoch;
        let can_run_ahead = if plan.has_shards() { lease.slot.piece != Fold } else { plan.units == 1 };
        let runs_ahead = can_run_ahead && plan.fold && epoch.is_multiple_of(3);
        let (slot, outcome) = if runs_ahead {
            reference::run_ahead(&unit.assignment, (epoch / 3 % 3) as u32)
        } else {
            (lease.slot, reference::compute(&unit.assignment))
        };
        if unit.attempts > MAX_ATTEMPTS {
            return self.drop_unit(w, id);
        }
        let blob = match outcome {
            WorkOutcome::Partial(blob) | WorkOutcome::State { state: blob, .. } => blob,
            WorkOutcome::Failed(_) | WorkOutcome::Released { .. } => return self.drop_unit(w, id),
        };
        // The store verifies the digest and rejects mismatched bytes.
        let refused = core::mem::take(&mut self.workers[w].corrupt_next_upload);
        if refused {
            self.cover(CoveragePoint::WrongBytesRefused);
        }
        if refused || !self.put_blob(Endpoint::Worker(w), host, blob) {
            self.fail_over(w, host);
            let delay = self.rng.millis_between(200, 1_500);
            return self.schedule_in(delay, SimEvent::Worker(w, incarnation, WorkerStep::Put(id)));
        }
        if slot.round > lease.slot.round {
            self.cover(CoveragePoint::RoundsAtOnce);
        }
        self.send_report(w, id, Request::report(Lease { slot, ..lease }, outcome));
    }

    /// Uploads a blob to a db node. Returns `true` on success.
    pub(super) fn put_blob(&mut self, from: Endpoint, host: usize, blob: Digest) -> bool {
        if !self.can_reach(from, host) || self.hosts[host].disk.full {
            return false;
        }
        let now = self.hosts[host].now(self.now);
        self.hosts[host].disk.put(now, blob);
        self.history.record_blob(blob);
        true
    }

    fn send_report(&mut self, w: usize, id: u64, request: Request) {
        let incarnation = self.workers[w].incarnation;
        let host = self.workers[w].host;
        let ticket = self.send_request(
            Requester::Report(w, incarnation, id),
            Endpoint::Worker(w),
            host,
            request,
            RESPONSE_TIMEOUT,
        );
        // The response may assign the next work unit.
        if let Some(pending) = self.requests.get_mut(&ticket) {
            pending.claims = Some(self.workers[w].name.clone());
        }
    }

    /// Handles the response to a report. If the worker has dropped the unit in the meantime, it ignores any follow-up
    /// work.
    pub(super) fn on_report_response(
        &mut self,
        w: usize,
        incarnation: u64,
        host: usize,
        id: u64,
        result: RequestResult,
    ) {
        let worker = &self.workers[w];
        if !worker.running
            || worker.incarnation != incarnation
            || worker.units.iter().all(|unit| unit.id != id)
        {
            if let RequestResult::Response(response) = result {
                self.on_orphaned_response(host, response);
            }
            return;
        }
        match result {
            RequestResult::Response(Response::Done) => self.drop_unit(w, id),
            RequestResult::Response(Response::Work(work)) => {
                self.cover(CoveragePoint::WentOn);
                self.drop_unit(w, id);
                work.into_iter().for_each(|next| self.accept_assignment(w, incarnation, next));
            }
            RequestResult::Response(Response::Refused(
                Refusal::StaleLease { .. } | Refusal::NotFound { .. },
            )) => {
                self.cover(CoveragePoint::ResultNotNeeded);
                self.drop_unit(w, id);
            }
            RequestResult::Response(_) | RequestResult::BlobsMissing | RequestResult::NoResponse => {
                self.fail_over(w, host);
                let computed = self.workers[w].units.iter().any(|unit| unit.id == id && unit.computed);
                let step = if computed { WorkerStep::Put(id) } else { WorkerStep::Fetch(id) };
                let delay = self.rng.millis_between(300, 2_000);
                self.schedule_in(delay, SimEvent::Worker(w, incarnation, step));
            }
        }
    }

    fn drop_unit(&mut self, w: usize, id: u64) {
        let worker = &mut self.workers[w];
        worker.units.retain(|unit| unit.id != id);
        let incarnation = worker.incarnation;
        let delay = self.rng.millis_between(20, 500);
        self.schedule_in(delay, SimEvent::Worker(w, incarnation, WorkerStep::Claim));
    }

    fn renew(&mut self, w: usize) {
        let worker = &self.workers[w];
        let incarnation = worker.incarnation;
        let host = worker.host;
        let leases: Vec<_> = worker.units.iter().map(|unit| unit.assignment.lease).collect();
        if !leases.is_empty() {
            let request = Request::Renew { worker: worker.name.clone(), leases, resources: None };
            self.send_request(
                Requester::Renew(w, incarnation),
                Endpoint::Worker(w),
                host,
                request,
                RESPONSE_TIMEOUT,
            );
        }
        let renewal_interval = self.renewal_interval();
        self.schedule_in(renewal_interval, SimEvent::Worker(w, incarnation, WorkerStep::Renew));
    }

    /// Handles the response to a renewal. A unit whose lease was lost is dropped half of the time, and finished anyway
    /// otherwise.
    pub(super) fn on_renewal_response(
        &mut self,
        w: usize,
        incarnation: u64,
        host: usize,
        result: RequestResult,
    ) {
        if !self.workers[w].running || self.workers[w].incarnation != incarnation {
            return;
        }
        let RequestResult::Response(Response::Lost(lost)) = result else { return self.fail_over(w, host) };
        for lease in lost {
            self.cover(CoveragePoint::LeaseLost);
            let unit = self.workers[w].units.iter().find(|unit| unit.assignment.lease == lease);
            if let Some(id) = unit.map(|unit| unit.id)
                && self.rng.one_in(2)
            {
                self.drop_unit(w, id);
            }
        }
    }
}

//! Workers: each asks one db node at a time, computes what it is given, and keeps nothing that matters.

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
    node::{Assignment, Claim, Refusal, Request, Response, WorkOutcome},
};

/// What a worker does next; the number names the piece.
#[derive(Debug, Clone, Copy)]
pub(super) enum WorkerStep {
    Claim,
    Renew,
    Fetch(u64),
    Put(u64),
}

/// A piece of work in a worker's hands.
struct AssignedUnit {
    id: u64,
    assignment: Assignment,
    computed: bool,
    tries: u32,
}

/// A worker.
pub(super) struct SimWorker {
    name: String,
    /// Counts the processes that ran in this place.
    incarnation: u64,
    there: bool,
    /// The node that it asks.
    host: usize,
    slots: u32,
    claiming: bool,
    pieces: Vec<AssignedUnit>,
    /// Until when it does nothing.
    pub(super) stalled_until: Duration,
    /// The next bytes that it sends are wrong.
    pub(super) corrupt_next_upload: bool,
}

impl SimWorker {
    /// Whether a process is there.
    pub(super) fn is_running(&self) -> bool {
        self.there
    }
}

/// So often a piece is tried before the worker drops it.
const MAX_TRIES: u32 = 60;

/// How long an answer may take beyond what was asked to wait.
const PATIENCE: Duration = Duration::from_secs(6);

impl World<'_> {
    /// A worker starts.
    pub(super) fn start_worker(&mut self) {
        let number = self.next_id();
        let (host, slots) = (self.rng.below(self.hosts.len()), 1 + self.rng.below(3) as u32);
        let mut worker = SimWorker {
            name: format!("worker-{number:x}"),
            incarnation: number,
            there: true,
            host,
            slots,
            claiming: false,
            pieces: Vec::new(),
            stalled_until: Duration::ZERO,
            corrupt_next_upload: false,
        };
        let free = self.workers.iter().position(|worker| !worker.there);
        match free {
            Some(place) => core::mem::swap(&mut self.workers[place], &mut worker),
            None if self.workers.len() < self.setup.workers as usize => self.workers.push(worker),
            None => return,
        }
        let place = free.unwrap_or(self.workers.len() - 1);
        let first = self.rng.millis_between(10, 1_000);
        self.schedule_in(first, SimEvent::Worker(place, number, WorkerStep::Claim));
        let renewal = self.renewal();
        self.schedule_in(renewal, SimEvent::Worker(place, number, WorkerStep::Renew));
    }

    /// How often leases are renewed.
    fn renewal(&self) -> Duration {
        self.settings.lease / 2
    }

    /// Does something to some worker.
    pub(super) fn with_random_worker(&mut self, what: impl FnOnce(&mut SimWorker)) -> bool {
        let there: Vec<usize> = (0..self.workers.len()).filter(|w| self.workers[*w].there).collect();
        let worker = self.rng.choose(&there);
        if let Some(worker) = worker {
            what(&mut self.workers[worker]);
        }
        worker.is_some()
    }

    /// A worker dies, or says goodbye; another one comes after a while.
    pub(super) fn stop_worker(&mut self, says_so: bool) -> bool {
        let there: Vec<usize> = (0..self.workers.len()).filter(|w| self.workers[*w].there).collect();
        let Some(w) = self.rng.choose(&there) else { return false };
        let worker = &mut self.workers[w];
        worker.there = false;
        worker.pieces.clear();
        let (host, name) = (worker.host, worker.name.clone());
        if says_so {
            let request = Request::Leave { worker: name, dead: false };
            self.send_request(Requester::Nobody, Endpoint::Worker(w), host, request, PATIENCE);
        }
        let away = self.rng.millis_between(500, 20_000);
        self.schedule_in(away, SimEvent::Recover(Recovery::StartWorker));
        true
    }

    /// A worker does its next step, unless it is dead; later, if it is stalled.
    pub(super) fn step_worker(&mut self, w: usize, incarnation: u64, step: WorkerStep) {
        let worker = &mut self.workers[w];
        if !worker.there || worker.incarnation != incarnation {
            return;
        }
        let stalled = worker.stalled_until;
        if stalled > self.now {
            return self.schedule_at(stalled, SimEvent::Worker(w, incarnation, step));
        }
        match step {
            WorkerStep::Claim => self.claim(w),
            WorkerStep::Renew => self.renew(w),
            WorkerStep::Fetch(piece) => self.fetch_inputs(w, piece),
            WorkerStep::Put(piece) => self.put_result(w, piece),
        }
    }

    fn next_host(&mut self, w: usize, failed: usize) {
        if self.workers[w].host == failed {
            self.workers[w].host = (failed + 1) % self.hosts.len();
        }
    }

    fn claim(&mut self, w: usize) {
        if self.stage == Phase::Converging {
            let incarnation = self.workers[w].incarnation;
            return self
                .schedule_in(Duration::from_secs(1), SimEvent::Worker(w, incarnation, WorkerStep::Claim));
        }
        let wait_ms = 8_000 + self.rng.below(16_000) as u64;
        let worker = &mut self.workers[w];
        let free = worker.slots - worker.pieces.len() as u32;
        if worker.claiming || free == 0 {
            return;
        }
        worker.claiming = true;
        let (incarnation, host) = (worker.incarnation, worker.host);
        let name = worker.name.clone();
        let claim = Claim {
            worker: name,
            slots: free,
            capacity: worker.slots,
            have: Vec::new(),
            wait_ms,
            address: None,
        };
        let patience = Duration::from_millis(wait_ms) + PATIENCE;
        self.send_request(
            Requester::Claim(w, incarnation),
            Endpoint::Worker(w),
            host,
            Request::Claim(claim),
            patience,
        );
    }

    /// A claim is answered.
    pub(super) fn on_claim_response(
        &mut self,
        w: usize,
        incarnation: u64,
        host: usize,
        heard: RequestResult,
    ) {
        let worker = &mut self.workers[w];
        if !worker.there || worker.incarnation != incarnation {
            if let RequestResult::Response(response) = heard {
                self.on_orphaned_response(host, response);
            }
            return;
        }
        worker.claiming = false;
        let again = match heard {
            RequestResult::Response(Response::Work(work)) => {
                for assignment in work {
                    self.take_up(w, incarnation, assignment);
                }
                self.rng.millis_between(50, 800)
            }
            RequestResult::Response(_) | RequestResult::BlobsMissing | RequestResult::NoResponse => {
                self.next_host(w, host);
                self.rng.millis_between(200, 2_000)
            }
        };
        self.schedule_in(again, SimEvent::Worker(w, incarnation, WorkerStep::Claim));
    }

    fn take_up(&mut self, w: usize, incarnation: u64, assignment: Assignment) {
        let id = self.next_id();
        self.workers[w].pieces.push(AssignedUnit { id, assignment, computed: false, tries: 0 });
        let fetch = self.rng.millis_between(5, 60);
        self.schedule_in(fetch, SimEvent::Worker(w, incarnation, WorkerStep::Fetch(id)));
    }

    fn fetch_inputs(&mut self, w: usize, id: u64) {
        let incarnation = self.workers[w].incarnation;
        let Some(piece) = self.workers[w].pieces.iter_mut().find(|piece| piece.id == id) else { return };
        piece.tries += 1;
        let (tries, lease) = (piece.tries, piece.assignment.lease);
        let Assignment { spec, progress, .. } = piece.assignment.clone();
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
        if tries < 6 {
            let again = self.rng.millis_between(500, 2_500);
            return self.schedule_in(again, SimEvent::Worker(w, incarnation, WorkerStep::Fetch(id)));
        }
        self.bring(w, id, Request::Report { lease, outcome: WorkOutcome::Released { pause_ms: 1_000 } });
    }

    fn put_result(&mut self, w: usize, id: u64) {
        let (incarnation, host) = (self.workers[w].incarnation, self.workers[w].host);
        let Some(piece) = self.workers[w].pieces.iter_mut().find(|piece| piece.id == id) else { return };
        piece.tries += 1;
        piece.computed = true;
        let lease = piece.assignment.lease;
        let (plan, epoch) = (piece.assignment.spec.plan, lease.epoch);
        let runs_ahead =
            plan.has_shards() && plan.fold && epoch.is_multiple_of(3) && lease.slot.piece != Fold;
        let (slot, outcome) = if runs_ahead {
            reference::run_ahead(&piece.assignment, (epoch / 3 % 3) as u32)
        } else {
            (lease.slot, reference::compute(&piece.assignment))
        };
        if piece.tries > MAX_TRIES {
            return self.drop_piece(w, id);
        }
        let blob = match outcome {
            WorkOutcome::Partial(blob) | WorkOutcome::State { state: blob, .. } => blob,
            WorkOutcome::Failed(_) | WorkOutcome::Released { .. } => return self.drop_piece(w, id),
        };
        // The store compares the bytes with the digest, and does not keep wrong ones.
        let refused = core::mem::take(&mut self.workers[w].corrupt_next_upload);
        if refused {
            self.cover(CoveragePoint::WrongBytesRefused);
        }
        if refused || !self.put_blob(Endpoint::Worker(w), host, blob) {
            self.next_host(w, host);
            let again = self.rng.millis_between(200, 1_500);
            return self.schedule_in(again, SimEvent::Worker(w, incarnation, WorkerStep::Put(id)));
        }
        if slot.round > lease.slot.round {
            self.cover(CoveragePoint::RoundsAtOnce);
        }
        self.bring(w, id, Request::Report { lease: Lease { slot, ..lease }, outcome });
    }

    /// Puts a blob at a db node. Says whether it is there.
    pub(super) fn put_blob(&mut self, from: Endpoint, host: usize, blob: Digest) -> bool {
        if !self.can_reach(from, host) || self.hosts[host].disk.full {
            return false;
        }
        let now = self.hosts[host].now(self.now);
        self.hosts[host].disk.put(now, blob);
        self.history.record_blob(blob);
        true
    }

    fn bring(&mut self, w: usize, id: u64, request: Request) {
        let (incarnation, host) = (self.workers[w].incarnation, self.workers[w].host);
        let ticket = self.send_request(
            Requester::Report(w, incarnation, id),
            Endpoint::Worker(w),
            host,
            request,
            PATIENCE,
        );
        // The answer may be the next piece.
        if let Some(ask) = self.requests.get_mut(&ticket) {
            ask.claims = Some(self.workers[w].name.clone());
        }
    }

    /// A report is answered. If the worker has dropped the piece meanwhile, it does not go on either.
    pub(super) fn on_report_response(
        &mut self,
        w: usize,
        incarnation: u64,
        host: usize,
        id: u64,
        heard: RequestResult,
    ) {
        let worker = &self.workers[w];
        if !worker.there
            || worker.incarnation != incarnation
            || worker.pieces.iter().all(|piece| piece.id != id)
        {
            if let RequestResult::Response(response) = heard {
                self.on_orphaned_response(host, response);
            }
            return;
        }
        match heard {
            RequestResult::Response(Response::Done) => self.drop_piece(w, id),
            RequestResult::Response(Response::Work(work)) => {
                self.cover(CoveragePoint::WentOn);
                self.drop_piece(w, id);
                work.into_iter().for_each(|next| self.take_up(w, incarnation, next));
            }
            RequestResult::Response(Response::Refused(
                Refusal::StaleLease { .. } | Refusal::NotFound { .. },
            )) => {
                self.cover(CoveragePoint::ResultNotNeeded);
                self.drop_piece(w, id);
            }
            RequestResult::Response(_) | RequestResult::BlobsMissing | RequestResult::NoResponse => {
                self.next_host(w, host);
                let computed = self.workers[w].pieces.iter().any(|piece| piece.id == id && piece.computed);
                let step = if computed { WorkerStep::Put(id) } else { WorkerStep::Fetch(id) };
                let again = self.rng.millis_between(300, 2_000);
                self.schedule_in(again, SimEvent::Worker(w, incarnation, step));
            }
        }
    }

    fn drop_piece(&mut self, w: usize, id: u64) {
        let worker = &mut self.workers[w];
        worker.pieces.retain(|piece| piece.id != id);
        let incarnation = worker.incarnation;
        let again = self.rng.millis_between(20, 500);
        self.schedule_in(again, SimEvent::Worker(w, incarnation, WorkerStep::Claim));
    }

    fn renew(&mut self, w: usize) {
        let worker = &self.workers[w];
        let (incarnation, host) = (worker.incarnation, worker.host);
        let leases: Vec<_> = worker.pieces.iter().map(|piece| piece.assignment.lease).collect();
        if !leases.is_empty() {
            let request = Request::Renew { worker: worker.name.clone(), leases };
            self.send_request(Requester::Renew(w, incarnation), Endpoint::Worker(w), host, request, PATIENCE);
        }
        let renewal = self.renewal();
        self.schedule_in(renewal, SimEvent::Worker(w, incarnation, WorkerStep::Renew));
    }

    /// A renewal is answered: what was lost is dropped, unless the worker is one that finishes what it began.
    pub(super) fn on_renewal_response(
        &mut self,
        w: usize,
        incarnation: u64,
        host: usize,
        heard: RequestResult,
    ) {
        if !self.workers[w].there || self.workers[w].incarnation != incarnation {
            return;
        }
        let RequestResult::Response(Response::Lost(lost)) = heard else { return self.next_host(w, host) };
        for lease in lost {
            self.cover(CoveragePoint::LeaseLost);
            let piece = self.workers[w].pieces.iter().find(|piece| piece.assignment.lease == lease);
            if let Some(id) = piece.map(|piece| piece.id)
                && self.rng.one_in(2)
            {
                self.drop_piece(w, id);
            }
        }
    }
}

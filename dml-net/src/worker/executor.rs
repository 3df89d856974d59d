//! The worker's main loop: claims work units, computes them, renews their leases and reports the results.

use std::{
    collections::BTreeMap,
    panic::AssertUnwindSafe,
    sync::{Arc, Mutex},
    time::Duration,
};

use axum::body::Bytes;
use dml_compute::{Engine, WorkError, engine::RoundOutcome, search::History};
use dml_core::{
    Body, Digest, Parent, StudySpec, Training, Work,
    lease::{Lease, MAX_LOST_LEASES, Slot, WorkUnit},
    node::{Assignment, Claim, Request, Response, WorkOutcome},
    routing,
};
use tokio::{runtime::Handle, task::JoinSet, time::Instant};

use super::{
    WorkerState,
    inputs::BlockingInputs,
    rounds::{GatherParticipant, UnitOutput},
};
use crate::{
    link::LinkError,
    telemetry::trace::{Trace, propagate},
};

/// Long-poll timeout of a claim while the worker is idle.
const CLAIM_WAIT: Duration = Duration::from_secs(20);

/// Backoff after a failed request to the db nodes. It doubles up to the maximum.
const INITIAL_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_secs(2);

/// Delay before a work unit is reassigned after its inputs were unavailable.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The outcome that releases a work unit for immediate reassignment.
const RELEASED: WorkOutcome = WorkOutcome::Released { pause_ms: 0 };

/// Maximum number of times to upload a result again if the db nodes lose it before it is reported.
const MAX_REUPLOADS: u32 = 3;

/// The leases that this worker holds and must renew, with their TTLs.
type HeldLeases = Arc<Mutex<BTreeMap<Slot, (Lease, Duration)>>>;

pub(super) async fn run(shared: Arc<WorkerState>) {
    let mut stop = shared.stop.subscribe();
    let held = HeldLeases::default();
    // A `JoinSet` aborts the renewal task when this future ends or is dropped. Otherwise the leases of
    // abandoned work would be renewed forever.
    let mut renewals = JoinSet::new();
    renewals.spawn(renew_leases(shared.clone(), held.clone()));
    let mut work: JoinSet<()> = JoinSet::new();
    let mut backoff = INITIAL_BACKOFF;
    loop {
        let free = shared.options.slots.saturating_sub(work.len());
        if free == 0 {
            tokio::select! {
                Some(_) = work.join_next() => {}
                _ = stop.wait_for(|stop| *stop) => break,
            }
            continue;
        }
        // A pending claim is canceled only on shutdown, because any work just granted to it would be stuck
        // until its lease expires. Slots that become free in the meantime are offered by the next claim.
        let wait = if work.is_empty() { CLAIM_WAIT } else { BUSY_CLAIM_WAIT };
        let request = Request::Claim(claim(&shared, free, wait));
        let response = tokio::select! {
            response = shared.link.ask(&request) => response,
            _ = stop.wait_for(|stop| *stop) => break,
        };
        match response {
            Ok(Response::Work(assignments)) => {
                backoff = INITIAL_BACKOFF;
                if assignments.is_empty() && work.is_empty() {
                    shared.engine.trim_cache();
                }
                for assignment in assignments {
                    work.spawn(run_assignments(shared.clone(), held.clone(), assignment));
                }
            }
            Ok(_) | Err(_) => {
                if let Err(error) = response {
                    tracing::debug!(%error, "failed to claim work");
                }
                tokio::time::sleep(backoff).await;
                backoff = (backoff * 2).min(MAX_BACKOFF);
            }
        }
        while work.try_join_next().is_some() {}
    }
    while work.join_next().await.is_some() {}
}

/// Long-poll timeout of a claim while work is running. It is short, so that freed slots are offered soon.
const BUSY_CLAIM_WAIT: Duration = Duration::from_millis(200);

fn claim(shared: &WorkerState, slots: usize, wait: Duration) -> Claim {
    Claim {
        worker: shared.options.name.clone(),
        slots: slots as u32,
        capacity: shared.options.slots as u32,
        have: shared.cache.datasets(),
        address: shared.options.address,
        wait_ms: wait.as_millis() as u64,
    }
}

/// Runs an assignment, then each follow-up assignment that arrives with the response to a report.
async fn run_assignments(shared: Arc<WorkerState>, held: HeldLeases, assignment: Assignment) {
    let mut next = Some(assignment);
    while let Some(assignment) = next {
        let lease = assignment.lease;
        if *shared.stop.borrow() {
            // A stopping worker starts no new work.
            submit(&shared, &held, lease, UnitReport::without_result(lease.slot, RELEASED)).await;
            return;
        }
        let Slot { job, round, .. } = lease.slot;
        let trace = Trace::new();
        let span = move || tracing::info_span!("piece", %trace, %job, round);
        next = trace.scope(span, run_unit(shared.clone(), held.clone(), assignment)).await;
    }
}

/// Renews all held leases in one request, every half TTL.
async fn renew_leases(shared: Arc<WorkerState>, held: HeldLeases) {
    loop {
        let leases: Vec<(Lease, Duration)> = held.lock().expect("lock poisoned").values().copied().collect();
        let ttl = leases.iter().map(|(_, ttl)| *ttl).min().unwrap_or(Duration::from_secs(20));
        tokio::time::sleep(ttl / 2).await;
        let leases: Vec<Lease> =
            held.lock().expect("lock poisoned").values().map(|(lease, _)| *lease).collect();
        if leases.is_empty() {
            continue;
        }
        match shared.link.ask(&Request::Renew { worker: shared.options.name.clone(), leases }).await {
            Ok(Response::Lost(lost)) if !lost.is_empty() => {
                tracing::info!(
                    count = lost.len(),
                    "leases were lost; their results are still accepted if they arrive first"
                );
            }
            Ok(_) => {}
            Err(error) => tracing::warn!(%error, "failed to renew leases"),
        }
    }
}

/// Computes one work unit and reports the outcome. Returns the next assignment, if any.
async fn run_unit(shared: Arc<WorkerState>, held: HeldLeases, assignment: Assignment) -> Option<Assignment> {
    let lease = assignment.lease;
    let ttl = Duration::from_millis(assignment.lease_ms.max(2));
    let before = held.lock().expect("lock poisoned").insert(lease.slot, (lease, ttl));
    if before.is_some() {
        // This worker is already computing the unit under a lease that the db node has forgotten. That
        // computation continues under the new lease.
        return None;
    }
    let metrics = &shared.metrics;
    let start = Instant::now();
    metrics.started.inc();
    let dataset = assignment.spec.work.dataset();
    let (done, counter) = match compute(&shared, assignment).await {
        Ok(done) => (done, &metrics.done),
        Err(UnitError::Transient(_)) if is_deleted(&shared, dataset).await => {
            // A dataset cannot be deleted while it is in use, but a partitioned db node may not know that it
            // is.
            let why =
                format!("dataset {} was deleted while in use: upload it again and restart", dataset.short());
            (UnitReport::without_result(lease.slot, WorkOutcome::Failed(why)), &metrics.failed)
        }
        Err(UnitError::Input(why)) => {
            (UnitReport::without_result(lease.slot, WorkOutcome::Failed(why)), &metrics.failed)
        }
        Err(UnitError::Transient(why)) => {
            tracing::warn!(%why, "work unit failed temporarily; releasing it");
            let outcome = WorkOutcome::Released { pause_ms: RETRY_DELAY.as_millis() as u64 };
            (UnitReport::without_result(lease.slot, outcome), &metrics.returned)
        }
    };
    let next = submit(&shared, &held, lease, done).await;
    metrics.took.observe(start.elapsed());
    counter.inc();
    let last = held.lock().expect("lock poisoned").remove(&lease.slot);
    if let Some((lease, _)) = last.filter(|(last, _)| last.epoch != next.reported.epoch) {
        // The unit was granted again before the report was acknowledged, and no task is working on it.
        // Release the new lease.
        let _ = shared.link.ask(&Request::Report { lease, outcome: RELEASED }).await;
    }
    next.assignment
}

/// Returns true if every active holder of the resource has it marked as deleted.
async fn is_deleted(shared: &WorkerState, id: Digest) -> bool {
    let Ok(Response::Route(route)) = shared.link.ask(&Request::Route { id }).await else { return false };
    let mut holders = route.holders.iter().filter(|holder| holder.active).peekable();
    holders.peek().is_some() && holders.all(|holder| holder.held == routing::ReplicaState::Dead)
}

/// Returns true if all db nodes are reachable and none knows the resource, as happens when they lose their
/// disks.
async fn is_unknown(shared: &WorkerState, id: Digest) -> bool {
    let is_refused = matches!(shared.link.ask(&Request::Route { id }).await, Ok(Response::Refused(_)));
    is_refused && shared.link.nodes().iter().all(|(_, _, is_active, _)| *is_active)
}

/// The outcome of a work unit, ready to be reported.
struct UnitReport {
    /// Slot that the result belongs to. It is later than the leased slot if several rounds were run.
    slot: Slot,
    outcome: WorkOutcome,
    /// Bytes of the result. They are kept until the report succeeds, because the db node that stored them may
    /// fail.
    bytes: Option<Bytes>,
}

impl UnitReport {
    fn without_result(slot: Slot, outcome: WorkOutcome) -> Self {
        Self { slot, outcome, bytes: None }
    }
}

/// The result of submitting a report.
struct SubmitOutcome {
    assignment: Option<Assignment>,
    /// Lease under which the outcome was reported.
    reported: Lease,
}

/// Reports the outcome of a work unit. If the db nodes reject it, releases the unit immediately.
async fn submit(shared: &WorkerState, held: &HeldLeases, lease: Lease, done: UnitReport) -> SubmitOutcome {
    let latest = || {
        let held = held.lock().expect("lock poisoned");
        held.get(&lease.slot).map_or(lease, |(latest, _)| *latest)
    };
    let mut assignment = None;
    let mut reported = latest();
    if let Err(refused) = report(shared, reported, done, &mut assignment).await {
        tracing::warn!(%refused, "result was rejected; releasing the work unit");
        reported = latest();
        if let Err(error) =
            report(shared, reported, UnitReport::without_result(lease.slot, RELEASED), &mut assignment).await
        {
            tracing::warn!(%error, "failed to release a work unit; its lease will expire");
        }
    }
    SubmitOutcome { assignment, reported }
}

/// Retries a report until a db node receives it or the worker stops, and claims the next work unit in the
/// same request. Returns an error if the report is rejected.
async fn report(
    shared: &WorkerState,
    lease: Lease,
    done: UnitReport,
    next: &mut Option<Assignment>,
) -> Result<(), LinkError> {
    let UnitReport { slot, outcome, bytes } = done;
    let request = Request::Report { lease: Lease { slot, ..lease }, outcome };
    let mut backoff = INITIAL_BACKOFF;
    let mut reuploads = 0;
    // After several rounds no claim is needed: the response tells the worker to continue, unless another job
    // is waiting.
    let mut may_claim = slot == lease.slot;
    while !*shared.stop.borrow() || backoff < MAX_BACKOFF {
        let should_claim = may_claim && next.is_none() && !*shared.stop.borrow();
        let more = should_claim.then(|| claim(shared, 1, Duration::ZERO));
        let (response, work) = shared.link.report(&request, more).await;
        *next = next.take().or(work.into_iter().next());
        match response {
            Ok(Response::Refused(refusal)) => {
                tracing::debug!(%refusal, "result was not needed");
                return Ok(());
            }
            Ok(Response::Work(work)) => {
                *next = next.take().or(work.into_iter().next());
                return Ok(());
            }
            Ok(_) => return Ok(()),
            Err(LinkError::Problem(problem)) if problem.status < 500 => match &bytes {
                Some(bytes) if problem.code == "blob-missing" && reuploads < MAX_REUPLOADS => {
                    tracing::info!(%problem, "uploading a result again");
                    reuploads += 1;
                    upload_result(shared, bytes.clone()).await?;
                }
                Some(_) | None => return Err(problem.into()),
            },
            Err(LinkError::Problem(_)) if is_unknown(shared, lease.root).await => {
                tracing::info!(root = %lease.root, "dropping a result for a resource that no db node knows");
                return Ok(());
            }
            Err(error) => {
                tracing::warn!(%error, "failed to report a result");
                // Release any work that arrived with the failure and claim no more, since it would wait for
                // as long as this report is retried.
                may_claim = false;
                if let Some(Assignment { lease, .. }) = next.take() {
                    let _ = shared.link.ask(&Request::Report { lease, outcome: RELEASED }).await;
                }
                tokio::time::sleep(backoff).await;
                backoff = (backoff * 2).min(MAX_BACKOFF);
            }
        }
    }
    Ok(())
}

/// The reason that a work unit produced no result.
enum UnitError {
    /// The input is invalid, so a retry would fail too.
    Input(String),
    /// An input or a db node is temporarily unavailable.
    Transient(String),
}

impl From<LinkError> for UnitError {
    fn from(error: LinkError) -> Self {
        if let LinkError::Problem(problem) = &error
            && problem.status == 413
        {
            return Self::Input(problem.detail.clone());
        }
        Self::Transient(error.to_string())
    }
}

impl From<WorkError> for UnitError {
    fn from(error: WorkError) -> Self {
        match error {
            WorkError::Unavailable(why) => Self::Transient(why),
            WorkError::Input(_) | WorkError::Corrupt { .. } | _ => Self::Input(error.to_string()),
        }
    }
}

/// Computes a work unit and uploads its result to a db node.
async fn compute(shared: &Arc<WorkerState>, assignment: Assignment) -> Result<UnitReport, UnitError> {
    let Assignment { lease, spec, progress, lost, .. } = assignment;
    let slot = lease.slot;
    let round = slot.round;
    let has_more = spec.plan.rounds > 1;
    let state = match progress.state {
        Some(state) => Some(shared.blob(state).await?),
        None => None,
    };
    let mut partials = Vec::new();
    if lease.slot.piece == WorkUnit::Fold {
        for partial in progress.units.values() {
            partials.push(shared.blob(*partial).await?);
        }
    }
    let inputs = BlockingInputs::for_units(shared.clone(), spec.plan.units);
    let search = match (&spec.work, lease.slot.piece) {
        (Work::Search { study, .. }, WorkUnit::Fold) => spec.parent.map(|parent| (parent, study.clone())),
        _ => None,
    };
    let worker = shared.clone();
    let runtime = Handle::current();
    let compute = move || -> Result<UnitOutput, WorkError> {
        let engine = &worker.engine;
        if let WorkUnit::Unit(unit) = slot.piece
            && GatherParticipant::can_share(&spec)
        {
            let member =
                GatherParticipant { shared: &worker, runtime, inputs: &inputs, spec: &spec, slot, unit };
            if let Some(output) = member.run_rounds(state.as_ref()) {
                return Ok(output);
            }
        }
        let state = state.as_deref();
        let unit = |index| {
            if lost >= MAX_LOST_LEASES && spec.work.can_abandon_units() {
                return Engine::abandon_unit(&spec, round, index, state);
            }
            engine.unit(&spec, round, index, state, &inputs)
        };
        match slot.piece {
            WorkUnit::Unit(index) => Ok((slot, unit(index)?, None)),
            WorkUnit::Fold => {
                let RoundOutcome { state, finished } = match partials.is_empty() && spec.plan.units == 1 {
                    true => engine.reduce(&spec, round, state, &[unit(0)?], &inputs)?,
                    false => engine.reduce(&spec, round, state, &partials, &inputs)?,
                };
                Ok((slot, state, Some(finished)))
            }
        }
    };
    // A panic is a bug in the learner and would recur on any worker, so it fails the job.
    let catch_panic = move || std::panic::catch_unwind(AssertUnwindSafe(compute));
    let done = tokio::task::spawn_blocking(propagate(catch_panic))
        .await
        .map_err(|error| UnitError::Transient(error.to_string()))?;
    let (slot, bytes, finished) = done.unwrap_or_else(|panic| {
        let message =
            panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
        Err(WorkError::Input(format!("the learner panicked: {}", message.unwrap_or("no message"))))
    })?;
    if let Some((id, study)) = search.filter(|_| finished == Some(true)) {
        train_best(shared, id, &study, &bytes).await?;
    }
    let bytes = Bytes::from(bytes);
    let digest = upload_result(shared, bytes.clone()).await?;
    if has_more {
        // The next round starts from this state, possibly on this worker.
        shared.cache.insert_blob(digest, &bytes);
    }
    let outcome = match finished {
        None => WorkOutcome::Partial(digest),
        Some(finished) => WorkOutcome::State { state: digest, finished },
    };
    Ok(UnitReport { slot, outcome, bytes: Some(bytes) })
}

/// Creates the training for a study's best trials.
///
/// This runs before the study is reported as finished, so a finished study always has its training. If this
/// worker fails in between, the next one creates an identical training.
async fn train_best(
    shared: &WorkerState,
    id: Digest,
    study: &StudySpec,
    trials: &[u8],
) -> Result<(), UnitError> {
    let dataset = shared.dataset(study.training.problem.dataset).await?;
    let trials = History::from_bytes(trials)?;
    let Some(spec) = shared.engine.best_training(study, &dataset, &trials) else { return Ok(()) };
    let watch = Request::Watch { id, seen: 0, wait_ms: 0 };
    let Response::Family { entries, .. } = shared.link.ask(&watch).await? else {
        return Err(UnitError::Transient("failed to fetch the study".into()));
    };
    let root = entries.into_iter().next().map(|entry| entry.record);
    let name = root.as_ref().and_then(|root| root.names.latest().map(String::from));
    let parent = root.as_ref().and_then(|root| Parent::of(root.body.as_ref()?));
    if parent.is_some_and(Parent::is_cancelled) {
        return Err(UnitError::Transient("the study was cancelled".into()));
    }
    let priority = parent.map(Parent::priority);
    let training = Training { spec, priority: priority.unwrap_or(0), stops: 0 };
    let created = shared.link.ask(&Request::Create { body: Body::Training(training), name }).await?;
    if let Response::Refused(refusal) = created {
        Err(UnitError::Transient(refusal.to_string()))
    } else {
        Ok(())
    }
}

/// Uploads a result to a db node. Retries while all nodes are unreachable, busy or full, so that a db node
/// restart does not waste the computation.
async fn upload_result(shared: &WorkerState, bytes: Bytes) -> Result<Digest, LinkError> {
    let is_transient = |error: &LinkError| match error {
        LinkError::NoneAnswers(_) => true,
        LinkError::Problem(problem) => matches!(problem.status, 503 | 507),
        LinkError::NoBlob(_) | LinkError::Garbled(_) => false,
    };
    let mut backoff = INITIAL_BACKOFF;
    loop {
        match shared.link.put_blob(bytes.clone()).await {
            Err(error) if is_transient(&error) && !*shared.stop.borrow() => {
                tracing::warn!(%error, "failed to upload a result; retrying");
                tokio::time::sleep(backoff).await;
                backoff = (backoff * 2).min(MAX_BACKOFF);
            }
            done => return done,
        }
    }
}

#[cfg(test)]
mod tests {
    use axum::{
        Json, Router,
        extract::Path,
        http::StatusCode,
        routing::{post, put},
    };

    use dml_core::node::Refusal;

    use super::*;
    use crate::{
        link::Link,
        protocol::problem::Problem,
        transport::peer::Peer,
        worker::{Options, Worker},
    };

    /// A stub db node that loses the first `loses` blobs and records every report.
    #[derive(Default)]
    struct Stub {
        /// Number of initial uploads that fail with a full disk.
        full: u32,
        loses: u32,
        puts: u32,
        stored: Vec<String>,
        reports: Vec<WorkOutcome>,
        refuses: bool,
        /// If true, the node has lost its disk and knows no jobs.
        is_new: bool,
    }

    type Node = Arc<Mutex<Stub>>;

    fn put_blob(node: &Node, digest: String) -> Result<StatusCode, Problem> {
        let mut node = node.lock().unwrap();
        if node.full > 0 {
            node.full -= 1;
            return Err(Problem::new(StatusCode::INSUFFICIENT_STORAGE, "disk-full", "no space"));
        }
        node.puts += 1;
        if node.puts > node.loses {
            node.stored.push(digest);
        }
        Ok(StatusCode::NO_CONTENT)
    }

    fn handle_request(node: &Node, request: &Request) -> Result<Json<Response>, Problem> {
        let mut node = node.lock().unwrap();
        let Request::Report { outcome, .. } = request else {
            assert!(matches!(request, Request::Route { .. }) && node.is_new, "{request:?}");
            let refusal = Refusal::NotFound { what: "record".into(), text: String::new() };
            return Ok(Json(Response::Refused(refusal)));
        };
        node.reports.push(outcome.clone());
        if node.is_new {
            return Err(Problem::unavailable("no node has the job"));
        }
        let blobs = request.blobs();
        if node.refuses && !blobs.is_empty() {
            return Err(Problem::bad_request("bad-request", "this node rejects results"));
        }
        match blobs.iter().find(|blob| !node.stored.contains(&blob.to_string())) {
            Some(blob) => Err(Problem::conflict("blob-missing", format!("blob {blob} is not here"))),
            None => Ok(Json(Response::Done)),
        }
    }

    async fn submit_with(full: u32, loses: u32, refuses: bool) -> (u32, Vec<WorkOutcome>) {
        submit_to(Stub { full, loses, refuses, ..Stub::default() }).await
    }

    /// Submits a result to the stub, and returns the number of uploads and the reports that it received. The
    /// first upload is the one that follows the computation.
    async fn submit_to(stub: Stub) -> (u32, Vec<WorkOutcome>) {
        let node = Node::new(Mutex::new(stub));
        let for_requests = node.clone();
        let for_blobs = node.clone();
        let router = Router::new()
            .route(
                "/v1/ask",
                post(async move |Json(request): Json<Request>| handle_request(&for_requests, &request)),
            )
            .route(
                "/v1/blobs/{digest}",
                put(async move |Path(digest): Path<String>| put_blob(&for_blobs, digest)),
            );
        let link = Link::new([Peer::router(router)]);
        let worker =
            Worker::new(link, dml_compute::Engine::new(dml_compute::Registry::default()), Options::default());
        let bytes = Bytes::from_static(b"partial");
        let digest = upload_result(&worker.shared, bytes.clone()).await.unwrap();
        let slot = Slot { job: Digest::of(b"job"), round: 0, piece: WorkUnit::Unit(0) };
        let lease = Lease { slot, root: slot.job, epoch: 1 };
        let done = UnitReport { slot, outcome: WorkOutcome::Partial(digest), bytes: Some(bytes) };
        submit(&worker.shared, &HeldLeases::default(), lease, done).await;
        let seen = node.lock().unwrap();
        (seen.puts, seen.reports.clone())
    }

    fn partial() -> WorkOutcome {
        WorkOutcome::Partial(Digest::of(b"partial"))
    }

    #[tokio::test]
    async fn a_lost_result_is_uploaded_again() {
        assert_eq!(submit_with(0, 0, false).await, (1, vec![partial()]));
        assert_eq!(submit_with(0, 1, false).await, (2, vec![partial(); 2]));
        assert_eq!(submit_with(0, 3, false).await, (4, vec![partial(); 4]));
    }

    #[tokio::test(start_paused = true)]
    async fn a_result_for_an_unknown_resource_does_not_block_the_worker() {
        let submitted = submit_to(Stub { is_new: true, ..Stub::default() });
        let (_, reports) = tokio::time::timeout(Duration::from_secs(60), submitted).await.unwrap();
        assert!(reports.iter().all(|report| *report == partial()), "{reports:?}");
    }

    #[tokio::test]
    async fn a_result_waits_while_disks_are_full() {
        assert_eq!(submit_with(2, 0, false).await, (1, vec![partial()]));
    }

    #[tokio::test]
    async fn a_unit_whose_result_is_rejected_is_released() {
        let lost = vec![partial(), partial(), partial(), partial(), RELEASED];
        assert_eq!(submit_with(0, u32::MAX, false).await, (4, lost));
        assert_eq!(submit_with(0, 0, true).await, (1, vec![partial(), RELEASED]));
    }
}

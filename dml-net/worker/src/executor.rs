//! The worker's main loop: claims work units and runs them.

use std::{sync::Arc, time::Duration};

use dml_core::{
    Digest,
    lease::Slot,
    node::{Assignment, Request, Response, WorkOutcome},
    routing,
};
use dml_net_protocol::{random::jitter, view::UnitOutcome};
use dml_net_transport::telemetry::trace::Trace;
use tokio::{sync::Notify, task::JoinSet, time::Instant};

use crate::{
    WorkerState,
    activity::ActivityReporter,
    assistance::Host,
    claim::{admit, announce, free_claim, stay_known},
    compute::{UnitError, compute},
    full_disk,
    heartbeat::{self, CHECK_INTERVAL},
    report::{INITIAL_BACKOFF, MAX_BACKOFF, RELEASED, UnitReport, release, submit},
    slots::{NotAdmitted, UnitPermit},
};

/// Long-poll timeout of a claim while the worker is idle.
const CLAIM_WAIT: Duration = Duration::from_secs(20);

/// Long-poll timeout of a claim while work is running. It is short, so that freed resources are offered soon.
const BUSY_CLAIM_WAIT: Duration = Duration::from_millis(200);

/// Delay before a work unit is reassigned after its inputs were unavailable.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The interval at which the datasets in the disk cache are checked for a deletion.
const DELETION_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The duration of a work unit after which the worker may measure its speed.
const MEASURED_UNIT: Duration = Duration::from_millis(500);

pub(super) async fn run(shared: Arc<WorkerState>) {
    // `Worker::stop` waits for this receiver, and thus for the last report.
    let _stop = shared.stop.subscribe();
    let reporter =
        ActivityReporter { worker: &shared.options.name, link: &shared.work_link, metrics: &shared.metrics };
    let should_claim = Notify::new();
    // The timers end with this future. Otherwise the leases of abandoned work would be renewed forever.
    tokio::select! {
        () = claim_work(&shared, &should_claim) => {}
        () = heartbeat::run(&shared, &should_claim) => {}
        () = shared.slots.rotate() => {}
        () = reporter.run() => {}
        () = stay_known(&shared) => {}
        () = drop_deleted_datasets(&shared) => {}
    }
    reporter.flush().await;
}

/// Claims and runs work until the worker stops and its last work unit has ended.
async fn claim_work(shared: &Arc<WorkerState>, should_claim: &Notify) {
    let mut stop = shared.stop.subscribe();
    let mut work: JoinSet<()> = JoinSet::new();
    let mut backoff = INITIAL_BACKOFF;
    tokio::select! {
        _ = async { tokio::join!(announce(shared), shared.measure_speed()) } => {}
        _ = stop.wait_for(|stop| *stop) => return,
    }
    loop {
        while work.try_join_next().is_some() {}
        let wait = if work.is_empty() { CLAIM_WAIT } else { BUSY_CLAIM_WAIT };
        let request = free_claim(shared, None, wait).map(Request::Claim);
        let sent_at = Instant::now();
        // A pending claim is canceled only on shutdown, because any work just granted to it would be stuck
        // until its lease expires. Slots that become free in the meantime are offered by the next claim.
        let response = match &request {
            Some(request) => tokio::select! {
                response = shared.work_link.ask(request) => Some(response),
                _ = stop.wait_for(|stop| *stop) => break,
            },
            None => None,
        };
        let grants = match response {
            None => Vec::new(),
            Some(Ok(Response::Work(grants))) => grants,
            Some(response) => {
                tracing::debug!(error = response.err().map(tracing::field::display), "failed to claim work");
                tokio::time::sleep(jitter(backoff)).await;
                backoff = (backoff * 2).min(MAX_BACKOFF);
                continue;
            }
        };
        backoff = INITIAL_BACKOFF;
        if grants.is_empty() && work.is_empty() {
            shared.engine.trim_cache();
        }
        let waited = Duration::from_millis(request.map_or(0, |request| request.wait_ms()));
        let is_idle = work.is_empty();
        if grants.is_empty() && (waited.is_zero() || !is_idle) {
            // A slow response indicates overload, which further polls for urgent work would add to.
            let pause = (2 * sent_at.elapsed().saturating_sub(waited + CHECK_INTERVAL)).min(MAX_BACKOFF);
            let news = async {
                if !pause.is_zero() {
                    tokio::time::sleep(jitter(pause)).await;
                }
                should_claim.notified().await;
            };
            tokio::select! {
                Some(_) = work.join_next() => {}
                () = news => {}
                () = tokio::time::sleep(CHECK_INTERVAL), if is_idle => {}
                _ = stop.wait_for(|stop| *stop) => break,
            }
        }
        for grant in grants {
            // Admit the unit before the next claim, which must not offer its resources again.
            let permit = admit(&shared.slots, &grant);
            work.spawn(run_grants(shared.clone(), grant, permit));
        }
    }
    while work.join_next().await.is_some() {}
}

/// Runs a granted work unit, then each follow-up that arrives with the response to a report.
async fn run_grants(
    shared: Arc<WorkerState>,
    mut grant: Assignment,
    mut permit: Result<UnitPermit, NotAdmitted>,
) {
    let mut host = None;
    loop {
        let lease = grant.lease;
        let admitted = match permit {
            Err(NotAdmitted::AlreadyRunning) => return,
            // A stopping or paused worker starts no new work.
            Ok(admitted) if shared.takes_work() && is_worthwhile(&shared, &grant).await => admitted,
            Ok(_) | Err(NotAdmitted::Busy) => return release(&shared, lease).await,
        };
        let Slot { job, round, .. } = lease.slot;
        let trace = Trace::new();
        let span = move || tracing::info_span!("piece", %trace, %job, round);
        let spec = grant.spec.clone();
        let Some(next) = trace.scope(span, run_unit(&shared, grant, admitted, &mut host)).await else {
            return;
        };
        // The rows, the memory and the assistants of a fit stay only for its next round.
        host = host.filter(|_| next.spec == spec);
        permit = admit(&shared.slots, &next);
        grant = next;
    }
}

/// Returns false for a backup that was granted on the basis of a claim that no longer holds.
async fn is_worthwhile(shared: &Arc<WorkerState>, grant: &Assignment) -> bool {
    let Some(needed) = grant.backup_speed else { return true };
    !shared.assistance.is_assisting() && shared.measure_speed().await >= needed
}

/// Computes one work unit and reports the outcome. Returns the next grant, if any.
async fn run_unit(
    shared: &Arc<WorkerState>,
    grant: Assignment,
    permit: UnitPermit,
    host: &mut Option<Arc<Host>>,
) -> Option<Assignment> {
    let slot = grant.lease.slot;
    let metrics = &shared.metrics;
    let start = Instant::now();
    let dataset = grant.spec.work.dataset();
    let span = metrics.spans.start(grant.lease, grant.spec.role.clone());
    metrics.backups.inc_by(grant.backup_speed.is_some().into());
    let mut computed = compute(shared, grant, &permit, host).await;
    if let Err(UnitError::Transient(why)) = &computed
        && host.as_deref().is_some_and(Host::has_failed_to_spill)
    {
        let class = permit.class().requirements;
        let failure = full_disk::give_up(shared, slot.job, &class, why).await;
        computed = failure.map_or(computed, |why| Err(UnitError::Input(why)));
    }
    let (done, counter) = match computed {
        Ok(done) => (done, &metrics.done),
        Err(UnitError::Cancelled) => {
            tracing::info!("stopped a work unit that is no longer needed here");
            (UnitReport::without_result(slot, RELEASED), &metrics.cancelled)
        }
        Err(UnitError::Transient(_)) if is_deleted(shared, dataset).await => {
            // A dataset cannot be deleted while it is in use, but a partitioned db node may not know that it
            // is.
            let why =
                format!("dataset {} was deleted while in use: upload it again and restart", dataset.short());
            (UnitReport::without_result(slot, WorkOutcome::Failed(why)), &metrics.failed)
        }
        Err(UnitError::Input(why)) => {
            (UnitReport::without_result(slot, WorkOutcome::Failed(why)), &metrics.failed)
        }
        Err(UnitError::Transient(why)) => {
            tracing::warn!(%why, "work unit failed temporarily; releasing it");
            let outcome = WorkOutcome::Released { pause_ms: RETRY_DELAY.as_millis() as u64 };
            (UnitReport::without_result(slot, outcome), &metrics.returned)
        }
    };
    let outcome = match done.outcome {
        WorkOutcome::Partial(_) | WorkOutcome::State { .. } => UnitOutcome::Succeeded,
        WorkOutcome::Failed(_) => UnitOutcome::Failed,
        WorkOutcome::Released { .. } => UnitOutcome::Interrupted,
    };
    metrics.spans.set_bottleneck(span, host.as_deref().and_then(Host::bottleneck));
    metrics.spans.finish(span, outcome);
    if done.continuation.is_none() {
        *host = None;
    }
    // The next claim states the speed. A short unit may be one that somebody is waiting for.
    if start.elapsed() >= MEASURED_UNIT {
        shared.measure_speed().await;
    }
    let (reported, next) = submit(shared, &permit, done).await;
    metrics.took.observe(start.elapsed());
    counter.inc();
    let latest = permit.finish();
    if latest.epoch != reported.epoch {
        // The unit was granted again before the report was acknowledged, and no task is working on it.
        release(shared, latest).await;
    }
    next
}

/// Removes datasets from the disk cache once they are deleted. Never completes.
async fn drop_deleted_datasets(shared: &WorkerState) {
    loop {
        tokio::time::sleep(DELETION_CHECK_INTERVAL).await;
        for id in shared.disk.live_datasets() {
            // A tombstone may have been collected already.
            let is_unknown = || async { matches!(shared.link.record(id).await, Ok(None)) };
            if is_deleted(shared, id).await || is_unknown().await {
                shared.disk.remove(id);
            }
        }
    }
}

/// Returns true if every active holder of the resource has it marked as deleted.
async fn is_deleted(shared: &WorkerState, id: Digest) -> bool {
    let Ok(Response::Route(route)) = shared.link.ask(&Request::Route { id }).await else { return false };
    let mut holders = route.holders.iter().filter(|holder| holder.active).peekable();
    holders.peek().is_some() && holders.all(|holder| holder.held == routing::ReplicaState::Dead)
}

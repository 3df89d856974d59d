//! Uploading and reporting the outcome of a work unit.

use std::time::Duration;

use axum::body::Bytes;
use dml_core::{
    Digest, ErrorCode,
    lease::{Lease, Slot},
    node::{Assignment, Claim, Continuation, PrefixRef, Report, Request, Response, WorkOutcome},
};
use dml_net_client::link::{LinkError, StoredResult};
use dml_net_protocol::random::jitter;

use crate::{
    WorkerState,
    claim::{free_claim, granted, yielding_claim},
    slots::UnitPermit,
};

/// Backoff after a failed request to the db nodes. It doubles up to the maximum.
pub(super) const INITIAL_BACKOFF: Duration = Duration::from_millis(50);
pub(super) const MAX_BACKOFF: Duration = Duration::from_secs(2);

/// The outcome that releases a work unit for immediate reassignment.
pub(super) const RELEASED: WorkOutcome = WorkOutcome::Released { pause_ms: 0 };

/// Maximum number of times to upload a result again if the db nodes lose it before it is reported.
const MAX_REUPLOADS: u32 = 3;

/// The outcome of a work unit, ready to be reported.
pub(super) struct UnitReport {
    /// Slot that the result belongs to. It is later than the leased slot if several rounds were run.
    pub(super) slot: Slot,
    pub(super) outcome: WorkOutcome,
    /// The further blobs of a large model.
    pub(super) parts: Vec<Digest>,
    /// The prefix in the bucket that holds the rows that the result stands for.
    pub(super) prefix: Option<PrefixRef>,
    /// The revision of the job that was computed, if it can have several.
    pub(super) variant: Option<Digest>,
    /// Set if the unit was a round of a sequential job, whose next round this worker should get.
    pub(super) continuation: Option<Continuation>,
    /// Set if that job gives way only to a higher priority of its owner.
    pub(super) keeps_turn: bool,
    /// The result. It is kept until the report succeeds, because the db node that stored it may fail.
    pub(super) result: Option<UnitResult>,
}

impl UnitReport {
    pub(super) fn without_result(slot: Slot, outcome: WorkOutcome) -> Self {
        Self {
            slot,
            outcome,
            parts: Vec::new(),
            prefix: None,
            variant: None,
            continuation: None,
            keeps_turn: false,
            result: None,
        }
    }
}

/// The bytes that a work unit produced.
pub(super) struct UnitResult {
    pub(super) bytes: Bytes,
    /// Set for a fitted model, which may be larger than a blob.
    pub(super) is_model: bool,
}

/// Gives a work unit back. If the request fails, the lease expires instead.
pub(super) async fn release(shared: &WorkerState, lease: Lease) {
    if let Err(error) = shared.work_link.ask(&Request::report(lease, RELEASED)).await {
        tracing::warn!(%error, "failed to release a work unit; its lease will expire");
    }
}

/// Reports the outcome of a work unit. If the db nodes reject it, releases the unit immediately. Returns the lease
/// under which it was reported, and the next grant.
pub(super) async fn submit(
    shared: &WorkerState,
    permit: &UnitPermit,
    done: UnitReport,
) -> (Lease, Option<Assignment>) {
    let mut next = None;
    let mut lease = permit.lease();
    // No claim is needed after an all-gather: the response tells the worker to continue, unless another job is
    // waiting. Several slots are best offered together, by the main loop.
    let may_claim = done.slot.piece == lease.slot.piece && permit.slots() == 1;
    let continued = done.continuation.map(|_| permit.class());
    let keeps_turn = done.keeps_turn;
    let claim = || match &continued {
        Some(class) => yielding_claim(shared, lease, class, keeps_turn),
        None => may_claim.then(|| free_claim(shared, Some(lease.slot), Duration::ZERO)).flatten(),
    };
    if let Err(refused) = report(shared, lease, done, claim, &mut next).await {
        tracing::warn!(%refused, "result was rejected; releasing the work unit");
        lease = permit.lease();
        release(shared, lease).await;
    }
    (lease, next)
}

/// Retries a report until a db node receives it or the worker stops, and claims the next work unit in the
/// same request. Returns an error if the report is rejected.
async fn report(
    shared: &WorkerState,
    lease: Lease,
    done: UnitReport,
    claim: impl Fn() -> Option<Claim>,
    next: &mut Option<Assignment>,
) -> Result<(), LinkError> {
    let UnitReport { slot, outcome, parts, prefix, variant, continuation, result, .. } = done;
    let request = Request::Report(Report {
        lease: Lease { slot, ..lease },
        outcome,
        parts,
        prefix,
        variant,
        continuation,
    });
    let mut backoff = INITIAL_BACKOFF;
    let mut reuploads = 0;
    let mut may_claim = true;
    while !shared.is_stopping() || backoff < MAX_BACKOFF {
        let should_claim = may_claim && next.is_none() && !shared.is_stopping();
        let claim = should_claim.then(&claim).flatten().map(Request::Claim);
        let (response, work) = shared.work_link.report(&request, claim).await;
        *next = next.take().or_else(|| granted(work?));
        match response {
            Ok(Response::Refused(refusal)) => {
                tracing::debug!(%refusal, "result was not needed");
                return Ok(());
            }
            Ok(response) => {
                match (granted(response), &next) {
                    (Some(continued), Some(_)) => release(shared, continued.lease).await,
                    (continued, None) => *next = continued,
                    (None, Some(_)) => {}
                }
                return Ok(());
            }
            Err(LinkError::Problem(problem)) if problem.status < 500 => match &result {
                Some(result) if problem.is(ErrorCode::BlobMissing) && reuploads < MAX_REUPLOADS => {
                    tracing::info!(%problem, "uploading a result again");
                    reuploads += 1;
                    upload_result(shared, result).await?;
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
                if let Some(grant) = next.take() {
                    release(shared, grant.lease).await;
                }
                tokio::time::sleep(jitter(backoff)).await;
                backoff = (backoff * 2).min(MAX_BACKOFF);
            }
        }
    }
    Ok(())
}

/// Returns true if all db nodes are reachable and none knows the resource, as happens when they lose their
/// disks.
async fn is_unknown(shared: &WorkerState, id: Digest) -> bool {
    let is_refused = matches!(shared.link.ask(&Request::Route { id }).await, Ok(Response::Refused(_)));
    is_refused && shared.link.nodes().iter().all(|(_, _, is_active, _)| *is_active)
}

/// Uploads a result to a db node. Retries while all nodes are unreachable, busy or full, so that a db node
/// restart does not waste the computation.
pub(super) async fn upload_result(
    shared: &WorkerState,
    result: &UnitResult,
) -> Result<StoredResult, LinkError> {
    let is_transient = |error: &LinkError| match error {
        LinkError::NoneAnswers(_) => true,
        LinkError::Problem(problem) => matches!(problem.status, 503 | 507),
        LinkError::NoBlob(_) | LinkError::Garbled(_) | _ => false,
    };
    let mut backoff = INITIAL_BACKOFF;
    loop {
        let bytes = result.bytes.clone();
        let stored = match result.is_model {
            true => shared.work_link.put_model(bytes).await,
            false => shared
                .work_link
                .put_blob(bytes)
                .await
                .map(|digest| StoredResult { digest, parts: Vec::new() }),
        };
        match stored {
            Err(error) if is_transient(&error) && !shared.is_stopping() => {
                tracing::warn!(%error, "failed to upload a result; retrying");
                tokio::time::sleep(jitter(backoff)).await;
                backoff = (backoff * 2).min(MAX_BACKOFF);
            }
            done => return done,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use axum::{
        Json, Router,
        extract::Path,
        http::StatusCode,
        routing::{post, put},
    };
    use dml_core::{
        ErrorCode,
        lease::WorkUnit,
        node::{Call, JobClass, Refusal},
    };
    use dml_net_client::link::Link;
    use dml_net_protocol::problem::Problem;
    use dml_net_transport::peer::Peer;

    use super::*;
    use crate::{Options, Resources};

    /// A stub db node, which loses the first `loses` blobs and records every report.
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
            return Err(Problem::of(ErrorCode::DiskFull, "no space"));
        }
        node.puts += 1;
        if node.puts > node.loses {
            node.stored.push(digest);
        }
        Ok(StatusCode::NO_CONTENT)
    }

    fn handle_request(node: &Node, request: &Request) -> Result<Json<Response>, Problem> {
        let mut node = node.lock().unwrap();
        let Request::Report(Report { outcome, .. }) = request else {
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
            Some(blob) => Err(Problem::of(ErrorCode::BlobMissing, format!("blob {blob} is not here"))),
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
                post(async move |Json(call): Json<Call>| handle_request(&for_requests, &call.request)),
            )
            .route(
                "/v1/blobs/{digest}",
                put(async move |Path(digest): Path<String>| put_blob(&for_blobs, digest)),
            );
        let link = Link::new([Peer::router(router)]);
        let engine = dml_compute::Engine::new(dml_compute::Registry::default());
        let worker = WorkerState::new(link, engine.into(), Options::default(), Resources::default());
        let result = UnitResult { bytes: Bytes::from_static(b"partial"), is_model: false };
        let digest = upload_result(&worker, &result).await.unwrap().digest;
        let slot = Slot { job: Digest::of(b"job"), round: 0, piece: WorkUnit::Unit(0) };
        let lease = Lease { slot, root: slot.job, epoch: 1 };
        let done = UnitReport {
            slot,
            outcome: WorkOutcome::Partial(digest),
            continuation: None,
            keeps_turn: false,
            parts: Vec::new(),
            prefix: None,
            variant: None,
            result: Some(result),
        };
        let permit = worker.slots.admit(lease, Duration::MAX, JobClass::default()).unwrap();
        submit(&worker, &permit, done).await;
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

//! Passes a request from an HTTP handler to the state machine, and converts its failures to problems.

use std::pin::pin;

use dml_core::{
    ErrorCode,
    node::{Call, Create, Refusal, Report, Request, Response},
};
use dml_net_protocol::problem::Problem;
use dml_store::StoreError;

use crate::{Db, DbError};

/// Dispatches a request of this node's own.
pub(super) async fn dispatch(db: &Db, request: Request) -> Result<Response, Problem> {
    dispatch_call(db, Call::of_cluster(request)).await
}

pub(super) async fn dispatch_call(db: &Db, call: Call) -> Result<Response, Problem> {
    db.state.startup.wait().await;
    let request = &call.request;
    if let Request::Create(Create { prefix: Some(prefix), .. })
    | Request::Report(Report { prefix: Some(prefix), .. }) = request
    {
        db.check_new_prefix(prefix).await?;
    }
    let blobs = request.blobs();
    if !blobs.is_empty() {
        refuse_if_slow(db)?;
    }
    let blobs = db.state.blobs.ensure(blobs, 0, None).await.map_err(store_problem)?;
    if let Some(blob) = blobs {
        let detail = format!("blob {blob} is missing: upload it before the request that references it");
        return Err(Problem::of(ErrorCode::BlobMissing, detail));
    }
    let mut left = db.state.leaving.subscribe();
    // The replicas on a node that has left do not count, so abort replicated writes and let the caller retry
    // elsewhere. These requests are idempotent, unlike redeeming a token.
    let is_replicated =
        matches!(request, Request::Create(_) | Request::Cancel { .. } | Request::Delete { .. });
    let waits = is_replicated || request.wait_ms() > 0;
    let response = tokio::select! {
        response = ask(db, call) => {
            response.ok_or_else(|| Problem::unavailable(DbError::Stopped.to_string()))?
        }
        _ = left.wait_for(|left| *left), if waits => return Err(leaving()),
    };
    if let Response::Refused(
        refusal @ (Refusal::NoAnswer | Refusal::Unreachable { .. } | Refusal::TooFewCopies { .. }),
    ) = &response
    {
        let lagging =
            if let Refusal::TooFewCopies { lagging, .. } = refusal { lagging.as_slice() } else { &[] };
        let lagging = lagging.iter().map(|node| format!("{node} did not acknowledge it"));
        let detail: Vec<String> = std::iter::once(refusal.to_string()).chain(lagging).collect();
        // Another node may be able to serve the request, or this one shortly.
        return Err(Problem::unavailable(detail.join("; ")));
    }
    Ok(response)
}

/// Sends a request to the state machine, under admission control.
async fn ask(db: &Db, mut call: Call) -> Option<Response> {
    if let Request::Claim(claim) = &mut call.request {
        db.state.admission.admit(claim).await;
    }
    let is_monitored = matches!(call.request, Request::Report(_) | Request::Renew { .. });
    let response = pin!(db.state.inbox.call(call));
    if is_monitored { db.state.admission.monitor(response).await } else { response.await }
}

/// Sends a worker on to the next db node, instead of making it wait for a slow disk.
pub(super) fn refuse_if_slow(db: &Db) -> Result<(), Problem> {
    if db.state.disk_health.is_bypassed() {
        return Err(Problem::unavailable(format!("the disk of {} is slow: use another db node", db.id())));
    }
    Ok(())
}

pub(super) fn leaving() -> Problem {
    Problem::unavailable("this db node is shutting down")
}

pub(super) fn store_problem(error: StoreError) -> Problem {
    let detail = error.to_string();
    if let StoreError::Full { .. } = error {
        Problem::of(ErrorCode::DiskFull, detail)
    } else if let StoreError::Mismatch { .. } = error {
        Problem::of(ErrorCode::DigestMismatch, detail)
    } else {
        Problem::internal(detail)
    }
}

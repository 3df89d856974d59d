//! Batching of reports and claims.
//!
//! Requests that arrive while others are in flight are queued and sent in one HTTP request. A worker with
//! many small work units thus amortizes the HTTP overhead, and a single report is sent without delay.

use std::sync::{Mutex, MutexGuard};

use axum::body::Bytes;
use dml_core::{
    ErrorCode,
    node::{Call, Request, Response},
};
use dml_net_protocol::{
    problem::Problem,
    routes::{BATCH, BatchResponses, MAX_BATCH},
};
use dml_net_transport::rpc::{JSON, RpcRequest};
use tokio::sync::oneshot;

use super::{Link, RETRY_TIMEOUT};

/// Maximum number of batches in flight. It is more than one so that a slow response does not block all
/// reports.
const MAX_IN_FLIGHT: usize = 2;

type BatchedResponse = Result<Response, Problem>;

/// Requests waiting for the next batch.
#[derive(Default)]
pub(super) struct BatchQueue {
    waiting: Vec<(Call, oneshot::Sender<BatchedResponse>)>,
    in_flight: usize,
}

impl Link {
    /// Sends a report and an optional non-blocking claim as part of a batch.
    ///
    /// A response of `None` means that the report must be resent individually, because no node responded or
    /// the node could not process it.
    pub(super) async fn report_batched(
        &self,
        report: &Request,
        claim: Option<Request>,
    ) -> (Option<BatchedResponse>, Option<Response>) {
        let (reply, report_response) = oneshot::channel();
        let (claim_reply, claim_response) = oneshot::channel();
        let starts_sender = {
            let mut queue = lock(&self.shared.queue);
            queue.waiting.push((Call::of_cluster(report.clone()), reply));
            queue.waiting.extend(claim.map(|claim| (Call::of_cluster(claim), claim_reply)));
            let starts_sender = queue.in_flight < MAX_IN_FLIGHT;
            queue.in_flight += usize::from(starts_sender);
            starts_sender
        };
        if starts_sender {
            // Send from a separate task, because this call may be canceled while other callers depend on the
            // batch.
            tokio::spawn(send_batches(self.clone()));
        }
        let (response, work) = tokio::join!(report_response, claim_response);
        let work = work.ok().and_then(Result::ok);
        let is_final = |problem: &Problem| problem.status < 500 && !problem.is(ErrorCode::BlobMissing);
        let is_usable = |response: &Result<_, Problem>| response.as_ref().err().is_none_or(is_final);
        (response.ok().filter(is_usable), work)
    }
}

/// Sends batches until the queue is empty.
async fn send_batches(link: Link) {
    loop {
        let batch: Vec<_> = {
            let mut queue = lock(&link.shared.queue);
            let count = queue.waiting.len().min(MAX_BATCH);
            if count == 0 {
                queue.in_flight -= 1;
                return;
            }
            queue.waiting.drain(..count).collect()
        };
        let (requests, replies): (Vec<_>, Vec<_>) = batch.into_iter().unzip();
        let body = Bytes::from(serde_json::to_vec(&requests).expect("requests have string keys"));
        let rpc = RpcRequest::post(BATCH, JSON, body);
        let responses = link.call(&rpc, RETRY_TIMEOUT).await.ok();
        let responses: BatchResponses =
            responses.and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default();
        // Callers that get no response retry individually. A send fails only if the caller is no longer
        // waiting.
        for (reply, response) in replies.into_iter().zip(responses) {
            let _ = reply.send(response);
        }
    }
}

fn lock(queue: &Mutex<BatchQueue>) -> MutexGuard<'_, BatchQueue> {
    queue.lock().expect("lock poisoned")
}

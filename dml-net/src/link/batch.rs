//! Small requests that go together: while some are on their way to a db node, those asked meanwhile gather and go in one
//! request. So a worker with many tiny pieces of work pays for HTTP once for many of them, and a lone report waits for
//! nobody.

use std::sync::{Mutex, MutexGuard};

use axum::body::Bytes;
use dml_core::node::{Assignment, Request, Response};
use tokio::sync::oneshot;

use super::{Link, RETRY_TIMEOUT};
use crate::{
    protocol::{
        problem::Problem,
        routes::{BATCH, BatchResponses, MAX_BATCH},
    },
    transport::rpc::{JSON, RpcRequest},
};

/// How many such requests may be on their way, so that one slow answer does not hold up all.
const LINES: usize = 2;

/// What has gathered.
#[derive(Default)]
pub(super) struct BatchQueue {
    waiting: Vec<(Request, oneshot::Sender<Result<Response, Problem>>)>,
    lines: usize,
}

impl Link {
    /// Reports together with others, and claims what there is to do without waiting for any. No answer means that the
    /// report is to be made again by itself: no node has answered, or the one that did could not do it.
    pub(super) async fn report_batched(
        &self,
        report: &Request,
        claim: Option<Request>,
    ) -> (Option<Result<Response, Problem>>, Vec<Assignment>) {
        let (tell, told) = oneshot::channel();
        let (give, given) = oneshot::channel();
        let is_line = {
            let mut queue = lock(&self.shared.queue);
            queue.waiting.push((report.clone(), tell));
            queue.waiting.extend(claim.map(|claim| (claim, give)));
            let is_line = queue.lines < LINES;
            queue.lines += usize::from(is_line);
            is_line
        };
        if is_line {
            // Not as a part of this call, which may be given up while others count on it.
            tokio::spawn(carry(self.clone()));
        }
        let (answer, work) = tokio::join!(told, given);
        let work = if let Ok(Ok(Response::Work(work))) = work { work } else { Vec::new() };
        let is_settled = |problem: &Problem| problem.status < 500 && problem.code != "blob-missing";
        let is_answer = |answer: &Result<_, Problem>| answer.as_ref().err().is_none_or(is_settled);
        (answer.ok().filter(is_answer), work)
    }
}

/// Carries what has gathered until nothing is left.
async fn carry(link: Link) {
    loop {
        let group: Vec<_> = {
            let mut queue = lock(&link.shared.queue);
            let most = queue.waiting.len().min(MAX_BATCH);
            if most == 0 {
                queue.lines -= 1;
                return;
            }
            queue.waiting.drain(..most).collect()
        };
        let (requests, tellers): (Vec<_>, Vec<_>) = group.into_iter().unzip();
        let body = Bytes::from(serde_json::to_vec(&requests).expect("requests have string keys"));
        let question = RpcRequest::post(BATCH, JSON, body);
        let answers = link.call(&question, RETRY_TIMEOUT).await.ok();
        let answers: BatchResponses =
            answers.and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default();
        // Without an answer each asks again by itself. Who does not wait any more needs none.
        for (tell, answer) in tellers.into_iter().zip(answers) {
            let _ = tell.send(answer);
        }
    }
}

fn lock(queue: &Mutex<BatchQueue>) -> MutexGuard<'_, BatchQueue> {
    queue.lock().expect("nobody panics while holding it")
}

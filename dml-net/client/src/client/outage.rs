//! Requests that outlast an outage of the cluster, for the steps of workflows.

use std::{
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use axum::body::Body;
use dml_core::ErrorCode;
use http_body_util::BodyExt;
use hyper::{Response, StatusCode};
use tokio::time::{Instant, sleep};

use super::request::error_for_status;
use crate::{Client, ClientError};

/// The shortest delay before a request is repeated.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// How long a request is repeated if its error, `unavailable`, can also have a permanent cause, such as a lack of memory.
const UNAVAILABLE_TIMEOUT: Duration = Duration::from_secs(300);

/// The outages that the requests of one attempt have met.
#[derive(Default)]
pub struct Outages {
    /// The error of a request that is waiting. The request owns it, so it is gone once that ends or is dropped.
    current: Mutex<Weak<String>>,
    interruption: Mutex<Option<Interruption>>,
}

/// The failure of a request that the client cannot repeat, such as one whose data is streamed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Interruption {
    /// The cluster has reported an outage.
    Outage,
    /// A response broke off or timed out, which can have other causes.
    Unexplained,
}

impl ClientError {
    /// Returns `true` if the request failed because nodes or the cluster's bucket are down, cut off, slow or busy.
    pub fn is_outage(&self) -> bool {
        match self {
            Self::Problem(problem) if problem.retry_after().is_some() => true,
            Self::Problem(problem) => [
                ErrorCode::Unavailable,
                ErrorCode::NoQuorum,
                ErrorCode::SlowNode,
                ErrorCode::StorageUnavailable,
            ]
            .into_iter()
            .any(|code| problem.is(code)),
            Self::NoAnswer(_) => true,
            Self::Garbled(_) => false,
        }
    }
}

impl Client {
    /// Returns a client whose requests wait for the end of an outage.
    pub fn outlasting(self, outages: Arc<Outages>) -> Self {
        Self { outages: Some(outages), ..self }
    }
}

impl Outages {
    /// Returns the reason why a request is waiting, if one is.
    pub fn current(&self) -> Option<Arc<String>> {
        self.current.lock().expect("lock poisoned").upgrade()
    }

    /// Sleeps until `limit` has passed, not counting the time in which a request waits.
    pub async fn sleep_while_available(&self, mut limit: Duration) {
        while !limit.is_zero() {
            let start = Instant::now();
            sleep(limit.min(RETRY_DELAY)).await;
            if self.current().is_none() {
                limit = limit.saturating_sub(start.elapsed());
            }
        }
    }

    /// Returns the latest interruption since the last call.
    pub fn take_interruption(&self) -> Option<Interruption> {
        self.interruption.lock().expect("lock poisoned").take()
    }

    pub(super) fn interrupt(&self, interruption: Interruption) {
        *self.interruption.lock().expect("lock poisoned") = Some(interruption);
    }

    /// Repeats an idempotent request for as long as it meets an outage. Unless it `is_lookup`, a timeout may be the request's
    /// own fault, and counts as an interruption instead.
    pub(super) async fn outlast<F: Future<Output = Result<Response<Body>, ClientError>>>(
        self: Arc<Self>,
        is_lookup: bool,
        send: impl Fn() -> F,
    ) -> Result<Response<Body>, ClientError> {
        let start = Instant::now();
        let mut waiting = None;
        loop {
            let result = match send().await {
                Ok(response) if response.status() == StatusCode::SERVICE_UNAVAILABLE => {
                    error_for_status(response).await
                }
                Err(error @ ClientError::NoAnswer(_)) if !is_lookup => {
                    self.interrupt(Interruption::Unexplained);
                    return Err(error);
                }
                result => result,
            };
            let may_be_permanent =
                matches!(&result, Err(ClientError::Problem(problem)) if problem.is(ErrorCode::Unavailable));
            // A step may itself hold the memory that its request is waiting for.
            let is_busy = result.as_ref().is_err_and(|error| error.retry_after().is_some());
            if (may_be_permanent || is_busy) && start.elapsed() > UNAVAILABLE_TIMEOUT {
                self.interrupt(Interruption::Unexplained);
                return result;
            }
            let retry_after = result.as_ref().err().and_then(ClientError::retry_after).unwrap_or_default();
            let outage = match result {
                Err(error) if error.is_outage() => waiting.insert(Arc::new(error.to_string())),
                result => {
                    let on_error = move |error| {
                        self.interrupt(Interruption::Unexplained);
                        error
                    };
                    return Ok(result?.map(|body| Body::new(body.map_err(on_error))));
                }
            };
            *self.current.lock().expect("lock poisoned") = Arc::downgrade(outage);
            sleep((start.elapsed() / 10).clamp(RETRY_DELAY, 10 * RETRY_DELAY).max(retry_after)).await;
        }
    }
}

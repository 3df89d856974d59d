//! Hedged requests (Dean and Barroso 2013, "The Tail at Scale"). If a node is slow, the request is also
//! sent to the next node after a short delay, and the first response wins.

use std::{collections::BTreeSet, time::Duration};

use axum::body::Bytes;
use dml_core::Digest;
use dml_net_protocol::compile_once;
use dml_net_transport::rpc::{RpcRequest, call};
use futures_util::{FutureExt, StreamExt, future::select_ok, stream::FuturesUnordered};
use hyper::StatusCode;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use super::{IDLE_TIMEOUT, Link, LinkError, table::DbEndpoint};

/// Delay before the request is also sent to another node. It is several times the usual latency of a blob
/// fetch.
const HEDGE_DELAY: Duration = Duration::from_millis(100);

/// The longest search for a node that responds.
pub(super) const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

#[compile_once]
impl Link {
    /// Returns the first untried node that responds to a health check, or `None` if there is no choice or none responds.
    pub(super) async fn first_responder(&self, tried: &BTreeSet<u64>) -> Option<DbEndpoint> {
        let mut untried = self.candidates();
        untried.retain(|node| !tried.contains(&node.key));
        if untried.len() < 2 {
            return None;
        }
        let probes = (0..).zip(untried).map(|(position, node)| {
            async move {
                sleep(HEDGE_DELAY * position).await;
                call(&node.peer, &RpcRequest::get("/healthz"), PROBE_TIMEOUT).await.map(|_| node)
            }
            .boxed()
        });
        let (node, _) = timeout(PROBE_TIMEOUT, select_ok(probes)).await.ok()?.ok()?;
        Some(node)
    }

    /// Fetches a blob from the first node that returns it within `timeout`, and verifies its digest.
    #[doc(hidden)]
    pub async fn blob_hedged(&self, digest: Digest, timeout: Duration) -> Result<Bytes, LinkError> {
        let deadline = Instant::now() + timeout;
        let timed_out =
            || LinkError::NoneAnswers(format!("{digest} was not received within {} ms", timeout.as_millis()));
        timeout_at(deadline, self.fetch_hedged(digest)).await.unwrap_or_else(|_| Err(timed_out()))
    }

    async fn fetch_hedged(&self, digest: Digest) -> Result<Bytes, LinkError> {
        let rpc = RpcRequest::blob(digest);
        let mut tried = BTreeSet::new();
        let mut in_flight = FuturesUnordered::new();
        let mut last_error = None;
        loop {
            let candidate = self.next(&tried);
            let all_tried = candidate.is_none();
            if let Some(node) = candidate {
                tried.insert(node.key);
                let rpc = &rpc;
                in_flight.push(async move { (node.key, self.attempt(&node, rpc, IDLE_TIMEOUT).await) });
            } else if in_flight.is_empty() {
                return Err(last_error.map_or(LinkError::NoBlob(digest), LinkError::NoneAnswers));
            }
            let hedge_at = Instant::now() + HEDGE_DELAY;
            loop {
                let (key, outcome) = tokio::select! {
                    response = in_flight.next() => match response {
                        Some(response) => response,
                        None => break,
                    },
                    () = sleep_until(hedge_at), if !all_tried => break,
                };
                match outcome {
                    Ok((StatusCode::OK, bytes)) => {
                        self.lock().mark_preferred(key);
                        return Ok(bytes);
                    }
                    Ok((StatusCode::NOT_FOUND, _)) => {}
                    Ok((status, _)) => last_error = Some(format!("a db node responded with {status}")),
                    Err(why) => last_error = Some(why.to_string()),
                }
                // This node failed, so try the next one without waiting for the hedge delay.
                if !all_tried {
                    break;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use axum::{Router, http::StatusCode as Status, routing::get};
    use dml_net_protocol::problem::Problem;
    use dml_net_transport::peer::Peer;

    use super::*;

    const BYTES: &[u8] = b"a member";

    /// Returns a stub db node that gives a fixed response to any blob request after a delay.
    fn node(after: Duration, result: Result<&'static [u8], Status>) -> Peer {
        let response = async move || {
            tokio::time::sleep(after).await;
            result.map_err(|status| Problem::new(status, "not-found", "it is not here"))
        };
        Peer::router(Router::new().route("/v1/blobs/{digest}", get(response)))
    }

    async fn fetched(nodes: Vec<Peer>) -> (Result<Bytes, LinkError>, Duration) {
        let link = Link::new(nodes);
        let start = Instant::now();
        let fetched = link.blob_hedged(Digest::of(BYTES), Duration::from_secs(2)).await;
        (fetched, start.elapsed())
    }

    const IMMEDIATELY: Duration = Duration::ZERO;
    const NEVER: Duration = Duration::from_secs(1000);

    #[tokio::test(start_paused = true)]
    async fn a_slow_node_triggers_a_hedged_request() {
        let slow = || node(NEVER, Ok(BYTES));
        let (bytes, elapsed) = fetched(vec![slow(), slow(), node(IMMEDIATELY, Ok(BYTES)), slow()]).await;
        assert_eq!(bytes.unwrap(), BYTES);
        assert!((2 * HEDGE_DELAY..3 * HEDGE_DELAY).contains(&elapsed), "{elapsed:?}");
        // The first node tried can still be the first to respond.
        let (bytes, elapsed) = fetched(vec![node(3 * HEDGE_DELAY / 2, Ok(BYTES)), slow()]).await;
        assert_eq!(bytes.unwrap(), BYTES);
        assert!((HEDGE_DELAY..2 * HEDGE_DELAY).contains(&elapsed), "{elapsed:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_missing_or_wrong_blob_adds_no_delay() {
        let nodes = vec![
            node(IMMEDIATELY, Err(Status::NOT_FOUND)),
            node(IMMEDIATELY, Ok(b"another")),
            node(IMMEDIATELY, Ok(BYTES)),
        ];
        let (bytes, elapsed) = fetched(nodes).await;
        assert_eq!(bytes.unwrap(), BYTES);
        assert!(elapsed < HEDGE_DELAY, "{elapsed:?}");
        let (nowhere, elapsed) = fetched(vec![node(IMMEDIATELY, Err(Status::NOT_FOUND)); 3]).await;
        assert!(
            matches!(nowhere, Err(LinkError::NoBlob(_))) && elapsed < HEDGE_DELAY,
            "{nowhere:?} {elapsed:?}"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_hedged_request_times_out() {
        let (timed_out, elapsed) = fetched(vec![node(NEVER, Ok(BYTES)); 2]).await;
        assert!(matches!(timed_out, Err(LinkError::NoneAnswers(_))), "{timed_out:?}");
        assert_eq!(elapsed, Duration::from_secs(2));
    }
}

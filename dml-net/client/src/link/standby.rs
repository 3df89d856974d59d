//! The long polls that spare a worker its periodic requests while nothing concerns it.

use std::time::Duration;

use dml_net_protocol::{
    compile_once,
    ledger::{LedgerStage, STAGE, STAGE_WAIT},
    random::jitter,
    standby::{STANDBY, StandbyRequest, StandbyResponse},
};
use dml_net_transport::rpc::RpcRequest;
use hyper::StatusCode;
use serde::de::DeserializeOwned;
use tokio::{
    sync::{Mutex, watch},
    time::{Instant, timeout},
};

use super::{IDLE_TIMEOUT, INITIAL_BACKOFF, Link, MAX_BACKOFF, ledger::post};

/// The reason why a long poll has no response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum PollError {
    /// The db node predates the route.
    Unsupported,
    /// Another attempt may succeed.
    Unavailable,
}

/// The highest stage of the ledger that a db node has reported.
#[derive(Default)]
pub(super) struct KnownStage {
    stage: watch::Sender<LedgerStage>,
    /// Held by the task that polls on behalf of all.
    polling: Mutex<()>,
}

impl KnownStage {
    /// Records that the ledger has reached at least this stage.
    pub(super) fn raise(&self, reached: LedgerStage) {
        self.stage.send_modify(|stage| *stage = reached.max(*stage));
    }
}

#[compile_once]
impl Link {
    /// Renews leases and waits for news. It is not retried, because the leases would be outdated by then.
    #[doc(hidden)]
    pub async fn stand_by(&self, request: &StandbyRequest) -> Result<StandbyResponse, PollError> {
        let wait = Duration::from_millis(request.claim.value.wait_ms);
        let response: StandbyResponse = self.poll(&RpcRequest { wait, ..post(STANDBY, request) }).await?;
        self.lock().confirm(response.db_nodes, Instant::now());
        Ok(response)
    }

    /// Waits until the ledger has reached a stage, or a db node cannot tell. All callers share one connection.
    #[doc(hidden)]
    pub async fn wait_for_ledger(&self, wanted: LedgerStage) {
        let mut stage = self.shared.ledger.stage.subscribe();
        tokio::select! {
            biased;
            _ = stage.wait_for(|stage| *stage >= wanted) => {}
            () = self.follow_ledger(wanted) => {}
        }
    }
}

impl Link {
    async fn follow_ledger(&self, wanted: LedgerStage) {
        let KnownStage { stage, polling } = &self.shared.ledger;
        let _guard = polling.lock().await;
        let mut known = *stage.borrow();
        let mut backoff = INITIAL_BACKOFF;
        while known < wanted {
            match self.poll(&RpcRequest { wait: STAGE_WAIT, ..post(STAGE, &known) }).await {
                Ok(reported) => known = known.max(reported),
                Err(PollError::Unsupported) => known = LedgerStage::HasWorkflows,
                Err(PollError::Unavailable) => {
                    let _ = timeout(jitter(backoff), self.shared.arrival.notified()).await;
                    backoff = (backoff * 2).min(MAX_BACKOFF);
                    continue;
                }
            }
            backoff = INITIAL_BACKOFF;
            self.shared.ledger.raise(known);
        }
    }

    /// Makes one attempt at the worker's home node.
    async fn poll<T: DeserializeOwned>(&self, rpc: &RpcRequest) -> Result<T, PollError> {
        let node = self.balanced().candidates().into_iter().next().ok_or(PollError::Unavailable)?;
        match self.attempt(&node, rpc, IDLE_TIMEOUT).await {
            Ok((StatusCode::OK, bytes)) => serde_json::from_slice(&bytes).map_err(|_| PollError::Unsupported),
            Ok((status, _)) if status.is_client_error() => Err(PollError::Unsupported),
            Ok(_) => {
                self.lock().avoid(node.key, Instant::now());
                Err(PollError::Unavailable)
            }
            Err(_) => Err(PollError::Unavailable),
        }
    }
}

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
    /// Renews leases and waits for news. Returns `None` after a failure, because the leases would be outdated by the time of
    /// a retry.
    #[doc(hidden)]
    pub async fn stand_by(&self, request: &StandbyRequest) -> Option<StandbyResponse> {
        let wait = Duration::from_millis(request.claim.wait_ms);
        let response: StandbyResponse = self.poll(&RpcRequest { wait, ..post(STANDBY, request) }).await?;
        self.lock().confirm(response.db_nodes, Instant::now());
        Some(response)
    }

    /// Waits until the ledger has reached a stage. All callers share one connection.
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
            let Some(reported) = self.poll(&RpcRequest { wait: STAGE_WAIT, ..post(STAGE, &known) }).await
            else {
                let _ = timeout(jitter(backoff), self.shared.arrival.notified()).await;
                backoff = (backoff * 2).min(MAX_BACKOFF);
                continue;
            };
            known = known.max(reported);
            backoff = INITIAL_BACKOFF;
            self.shared.ledger.raise(known);
        }
    }

    /// Makes one attempt at the worker's home node.
    async fn poll<T: DeserializeOwned>(&self, rpc: &RpcRequest) -> Option<T> {
        let node = self.balanced().candidates().into_iter().next()?;
        let (status, bytes) = self.attempt(&node, rpc, IDLE_TIMEOUT).await.ok()?;
        if status != StatusCode::OK {
            self.lock().avoid(node.key, Instant::now());
            return None;
        }
        serde_json::from_slice(&bytes).ok()
    }
}

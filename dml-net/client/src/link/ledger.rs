//! A worker's requests to the ledger.

use std::time::Duration;

use axum::body::Bytes;
use dml_core::{
    Digest, ErrorCode,
    ledger::{Command, Key, Outcome},
    serving::{Directive, Heartbeat, RouteTable},
    workflow::{Assignment, Claim},
};
use dml_net_protocol::{
    backup::{self, ExportRequest, LedgerExport},
    compile_once,
    ledger::{self, RECOVERY_TIMEOUT, ReadRequest, ReadResponse},
    problem::Problem,
    random::jitter,
    serving::{self, RoutesRequest, StatusRequest, StatusResponse},
    view::{LedgerView, NewRecovery},
    workflows::{self, IDLE_WAIT, WorkflowRequest, WorkflowResponse},
};
use dml_net_transport::rpc::{JSON, RpcRequest};
use hyper::StatusCode;
use serde::{Serialize, de::DeserializeOwned};
use tokio::time::{Instant, sleep};

use super::{IDLE_TIMEOUT, INITIAL_BACKOFF, Link, LinkError, RETRY_TIMEOUT};

/// The time after which a request that has found no majority is not sent to another db node. It allows two attempts,
/// so a request outlasts the loss of the leader and the detection of that loss.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(3);

#[compile_once]
impl Link {
    /// Applies a command. It is safe to retry, because the ledger recognizes its ID.
    #[doc(hidden)]
    pub async fn write_ledger(&self, command: &Command) -> Result<Outcome, Problem> {
        self.ask_ledger(&post(ledger::WRITE, command)).await
    }

    #[doc(hidden)]
    pub async fn read_ledger(&self, request: &ReadRequest) -> Result<ReadResponse, Problem> {
        self.ask_ledger(&post(ledger::READ, request)).await
    }

    #[doc(hidden)]
    pub async fn export_ledger(&self, request: &ExportRequest) -> Result<LedgerExport, Problem> {
        self.ask_ledger(&RpcRequest { wait: RETRY_TIMEOUT, ..post(backup::EXPORT, request) }).await
    }

    /// Returns `true` if the ledger's item under a key refers to a content record.
    #[doc(hidden)]
    pub async fn ledger_refers(&self, key: &Key, content: Digest) -> Result<bool, Problem> {
        self.ask_ledger(&post(backup::REFERS, &(key, content))).await
    }

    #[doc(hidden)]
    pub async fn ledger_status(&self) -> Result<LedgerView, Problem> {
        self.ask_ledger(&RpcRequest::get(ledger::STATUS)).await
    }

    #[doc(hidden)]
    pub async fn recover_ledger(&self, recovery: &NewRecovery) -> Result<LedgerView, Problem> {
        self.ask_ledger(&RpcRequest { wait: RECOVERY_TIMEOUT, ..post(ledger::RECOVER, recovery) }).await
    }

    #[doc(hidden)]
    pub async fn heartbeat(&self, heartbeat: &Heartbeat) -> Result<Directive, Problem> {
        self.balanced().ask_ledger(&post(serving::HEARTBEAT, heartbeat)).await
    }

    #[doc(hidden)]
    pub async fn routes(&self, request: &RoutesRequest) -> Result<Option<RouteTable>, Problem> {
        // Only a request that does not wait is made for a user, who may just have changed a deployment.
        let link = if request.wait.is_zero() { self.clone() } else { self.balanced() };
        let rpc = RpcRequest { wait: request.wait, ..post(serving::ROUTES, request) };
        let table: Option<RouteTable> = link.ask_ledger(&rpc).await?;
        if table.is_some() {
            // Heartbeats must keep this table current, even if the home node has no replica of the ledger.
            self.shared.ledger.raise(ledger::LedgerStage::Created);
        }
        Ok(table)
    }

    #[doc(hidden)]
    pub async fn serving_status(&self, request: &StatusRequest) -> Result<StatusResponse, Problem> {
        self.ask_ledger(&post(serving::STATUS, request)).await
    }

    #[doc(hidden)]
    pub async fn claim_steps(&self, claim: &Claim) -> Result<Assignment, Problem> {
        // A worker with leases must notice a hung db node before they expire.
        let wait = if claim.attempts.is_empty() { IDLE_WAIT } else { Duration::from_secs(1) };
        self.balanced().ask_ledger(&RpcRequest { wait, ..post(workflows::CLAIM, claim) }).await
    }

    #[doc(hidden)]
    pub async fn query_workflows(&self, request: &WorkflowRequest) -> Result<WorkflowResponse, Problem> {
        self.ask_ledger(&post(workflows::QUERY, request)).await
    }

    /// Tries the db nodes until one serves the request. Unlike [`Link::call`], it gives up within a few seconds if the
    /// nodes that respond have no majority.
    pub(super) async fn ask_ledger<T: DeserializeOwned>(&self, rpc: &RpcRequest) -> Result<T, Problem> {
        let start = Instant::now();
        let mut reported: Option<Problem> = None;
        let mut quorum_start = start;
        let mut has_missed_quorum = false;
        let mut silence = "none has been discovered yet".to_string();
        loop {
            let nodes = self.candidates();
            for (position, node) in nodes.iter().enumerate() {
                let is_minority = reported.as_ref().is_some_and(|problem| problem.is(ErrorCode::NoQuorum));
                if start.elapsed() > RETRY_TIMEOUT || is_minority && quorum_start.elapsed() > QUORUM_TIMEOUT {
                    return Err(reported.unwrap_or_else(|| LinkError::NoneAnswers(silence).into()));
                }
                match self.attempt(node, rpc, IDLE_TIMEOUT).await {
                    Ok((StatusCode::OK, bytes)) => {
                        self.served(node.key, nodes[..position].iter().map(|tried| tried.key));
                        return serde_json::from_slice(&bytes)
                            .map_err(|_| LinkError::Garbled("a malformed message").into());
                    }
                    Ok((_, bytes)) => match serde_json::from_slice::<Problem>(&bytes) {
                        Ok(problem) if problem.is(ErrorCode::OtherCluster) => silence = problem.detail,
                        Ok(problem) if problem.status != 503 => return Err(problem),
                        Ok(problem) => {
                            has_missed_quorum |= problem.is(ErrorCode::NoQuorum);
                            // Waiting for new db nodes to start must not use up the time for their first election.
                            if !has_missed_quorum {
                                quorum_start = Instant::now();
                            }
                            reported = Some(problem);
                        }
                        Err(_) => return Err(LinkError::Garbled("an error without details").into()),
                    },
                    Err(error) => silence = error.to_string(),
                }
            }
            if nodes.is_empty() && start.elapsed() > RETRY_TIMEOUT {
                return Err(LinkError::NoneAnswers(silence).into());
            }
            sleep(jitter(2 * INITIAL_BACKOFF)).await;
        }
    }
}

pub(super) fn post(path: &str, body: &impl Serialize) -> RpcRequest {
    RpcRequest::post(path, JSON, Bytes::from(serde_json::to_vec(body).expect("requests have string keys")))
}

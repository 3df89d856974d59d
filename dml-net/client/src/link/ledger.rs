//! A worker's requests to the ledger.

use std::time::Duration;

use axum::body::Bytes;
use dml_core::{
    Digest, ErrorCode, FeatureLevel,
    ledger::{Command, Key, Outcome},
    serving::{Directive, Heartbeat, RouteTable},
    workflow::{Assignment, Claim},
};
use dml_net_protocol::{
    backup::{self, ExportRequest, LedgerExport},
    compile_once,
    json::decode_read_response,
    ledger::{self, Consistency, RECOVERY_TIMEOUT, ReadRequest, ReadResponse, upgrade_incomplete},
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
        let level = command.operation.level();
        match self.ask_ledger(&post(&ledger::write_route(level), command)).await {
            Err(problem) if problem.is(ErrorCode::UpgradeIncomplete) && level.stated().is_some() => {
                Err(ledger::level_too_low(format!(
                    "this change needs feature level {level}, but a db node runs an earlier version: upgrade every node first"
                )))
            }
            result => result,
        }
    }

    #[doc(hidden)]
    pub async fn read_ledger(&self, request: &ReadRequest) -> Result<ReadResponse, Problem> {
        let rpc = post(ledger::READ, request);
        let is_current = |response: &ReadResponse| response.level >= Some(FeatureLevel::CURRENT);
        let mut response: ReadResponse = self.ask_ledger(&rpc).await?;
        if request.consistency == Consistency::Linearizable || is_current(&response) {
            return Ok(response);
        }
        // A db node below the ledger's level gets no more entries, so its replica would be stale for good.
        let others = self.lock().by_preference().into_iter().skip(1);
        for node in others.filter(|node| node.active) {
            if let Ok((StatusCode::OK, bytes)) = self.attempt(&node, &rpc, IDLE_TIMEOUT).await
                && let Some(other) = decode_read_response(&bytes)
                && other.level > response.level
            {
                self.lock().mark_preferred(node.key);
                response = other;
            }
            if is_current(&response) {
                break;
            }
        }
        Ok(response)
    }

    #[doc(hidden)]
    pub async fn export_ledger(&self, request: &ExportRequest) -> Result<LedgerExport, Problem> {
        let rpc = RpcRequest { wait: RETRY_TIMEOUT, ..post(backup::EXPORT, request) };
        let export: LedgerExport = self.ask_ledger(&rpc).await?;
        // Content and streams can have the level of the active nodes, even if an absent member holds the ledger back.
        let cluster_level = export.cluster_level.max(Some(self.lowest_level().await));
        Ok(LedgerExport { cluster_level, ..export })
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
            let mut outdated = 0;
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
                    Ok((status, bytes)) => match serde_json::from_slice::<Problem>(&bytes) {
                        Ok(problem) if problem.is(ErrorCode::OtherCluster) => silence = problem.detail,
                        Ok(problem) if problem.status != 503 || problem.is(ErrorCode::UpgradeIncomplete) => {
                            return Err(problem);
                        }
                        Ok(problem) => {
                            has_missed_quorum |= problem.is(ErrorCode::NoQuorum);
                            // Waiting for new db nodes to start must not use up the time for their first election.
                            if !has_missed_quorum {
                                quorum_start = Instant::now();
                            }
                            reported = Some(problem);
                        }
                        Err(_) if status == StatusCode::NOT_FOUND => outdated += 1,
                        Err(_) => return Err(LinkError::Garbled("an error without details").into()),
                    },
                    Err(error) => silence = error.to_string(),
                }
            }
            if outdated > 0 && reported.is_none() {
                return Err(upgrade_incomplete("a db node"));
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

#[cfg(test)]
mod tests {
    use axum::{Json, Router, routing};
    use dml_core::ledger::{Actor, Operation, Query, Quota, Rejection};
    use dml_net_transport::peer::Peer;

    use super::*;

    /// Returns a db node that accepts the commands of one level, and responds with its number.
    fn node_at(level: FeatureLevel) -> Peer {
        let respond = async move || Json(Outcome::Ok(level.number().into()));
        Peer::router(Router::new().route(&ledger::write_route(level), routing::post(respond)))
    }

    #[tokio::test]
    async fn a_command_reaches_no_db_node_below_its_level() -> Result<(), Box<dyn std::error::Error>> {
        let actor = Actor::new("hr", "admin", true);
        let operation = Operation::SetQuota(Quota::default());
        let level = operation.level();
        let command = Command::new(Digest::of(b"quota"), actor, Quota::key("hr")?, operation)?;

        let refused = Link::new([node_at(FeatureLevel::UNSTATED)]).write_ledger(&command).await;
        assert!(refused.is_err_and(|problem| problem.detail.contains("feature level 3")));

        let mixed = Link::new([node_at(FeatureLevel::UNSTATED), node_at(level)]);
        assert_eq!(mixed.write_ledger(&command).await.ok(), Some(Ok(3)));
        Ok(())
    }

    #[tokio::test]
    async fn a_stale_read_uses_the_newest_db_node() -> Result<(), Box<dyn std::error::Error>> {
        let node = |level: Option<u32>| {
            let level = level.map(FeatureLevel::new);
            let respond =
                async move || Json(ReadResponse { listing: Err(Rejection::NoName), min_replicas: 1, level });
            Peer::router(Router::new().route(ledger::READ, routing::post(respond)))
        };
        let request = ReadRequest {
            actor: Actor::new("hr", "admin", true),
            query: Query::Describe { key: "file:hr:pay".parse()? },
            consistency: Consistency::Stale,
        };
        for (levels, newest) in
            [([Some(3), None, Some(4)], 4), ([None, Some(3), Some(4)], 4), ([None, Some(3), None], 3)]
        {
            let link = Link::new(levels.map(node));
            let known = link.lock().by_preference();
            for node in known {
                link.lock().answered(node.key, Instant::now());
            }
            let response = link.read_ledger(&request).await;
            assert_eq!(response.ok().and_then(|response| response.level), Some(FeatureLevel::new(newest)));
        }
        Ok(())
    }
}

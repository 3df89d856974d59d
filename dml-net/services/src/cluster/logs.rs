//! This worker's recent log entries, and the search of all nodes' logs.

use dml_core::{ErrorCode, Scope};
use dml_net_protocol::{
    compile_once,
    problem::Problem,
    view::{Page, Role},
};
use dml_net_transport::{
    identity::admin_proof::Credential,
    telemetry::{
        log_search::{
            LogQuery, LogResults, local,
            wire::{ClusterSearch, MAX_NODE_BYTES, NodeResult, NodeSearch, SearchTarget},
        },
        logs::{Level, LogLine},
    },
};

use super::Cluster;
use crate::Requester;

#[compile_once]
impl Cluster<'_> {
    /// Returns this worker's recent log entries, newest first.
    pub fn logs(
        &self,
        user: &Requester,
        level: Option<Level>,
        limit: Option<usize>,
    ) -> Result<Page<LogLine>, Problem> {
        let cx = self.0.authorize(user, Scope::Admin)?;
        let limit = limit.unwrap_or(200);
        if !(1..=2000).contains(&limit) {
            let detail = format!("limit must be from 1 to 2000, not {limit}");
            return Err(Problem::of(ErrorCode::BadLimit, detail));
        }
        let logs = cx.worker.options.logs.as_ref();
        let items = logs.map(|logs| logs.last(level.unwrap_or(Level::Info), limit)).unwrap_or_default();
        Ok(Page { items, next_cursor: None })
    }

    /// Searches the logs of all nodes. The db node verifies the user's `credential` itself.
    pub async fn search_logs(
        &self,
        user: &Requester,
        credential: Option<Credential>,
        query: LogQuery,
    ) -> Result<LogResults, Problem> {
        let cx = self.0.authorize(user, Scope::Admin)?;
        local::validate(&query).await?;
        let options = &cx.worker.options;
        let origin =
            SearchTarget { name: options.name.clone(), role: Role::Worker, address: options.address };
        let mut origin_result = None;
        if origin.address.is_none() && origin.is_selected_by(&query) {
            let request = NodeSearch { query: query.clone(), max_bytes: MAX_NODE_BYTES };
            origin_result = Some(local::search(options.logs.as_ref(), &options.name, request).await?);
        }
        let search = ClusterSearch { query, origin, origin_result };
        Ok(cx.worker.link.search_logs(&search, credential).await?)
    }

    /// Searches this worker's logs, as part of a search that a db node coordinates.
    pub async fn search_own_logs(
        &self,
        user: &Requester,
        request: NodeSearch,
    ) -> Result<NodeResult, Problem> {
        let cx = self.0.authorize(user, Scope::Admin)?;
        let options = &cx.worker.options;
        local::search(options.logs.as_ref(), &options.name, request).await
    }
}

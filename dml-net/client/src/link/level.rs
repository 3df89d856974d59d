//! The feature levels of the nodes, as a worker finds them without the ledger.

use std::time::Duration;

use dml_core::{Feature, FeatureLevel, node::Request};
use dml_net_protocol::{
    compile_once,
    ledger::level_too_low,
    literal,
    problem::Problem,
    routes::{LEVEL, RECIPE},
    view::{LevelView, NodeDetails, NodeLevel},
};
use dml_net_transport::{
    peer::Peer,
    rpc::{RpcRequest, call},
};
use futures_util::future::join_all;
use hyper::StatusCode;

use super::Link;

/// Timeout for a db node to state its level.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

#[compile_once]
impl Link {
    /// Fails if an active node is known to lack a feature.
    #[doc(hidden)]
    pub async fn require(&self, feature: Feature) -> Result<(), Problem> {
        let Some(node) = self.node_without(feature).await else { return Ok(()) };
        Err(level_too_low(format!(
            "{feature} need feature level {}, but {node} runs an earlier version: upgrade every node first",
            feature.level()
        )))
    }

    /// Returns an active node that is known to lack a feature.
    ///
    /// Silence proves nothing. Otherwise a failure would change the recipe, and thus the ID, of a repeated request.
    #[doc(hidden)]
    pub async fn node_without(&self, feature: Feature) -> Option<String> {
        let [db_nodes, workers] = self.node_levels().await;
        let workers = workers.into_iter().map(|(id, level)| (format!("the worker {id}"), level));
        db_nodes.into_iter().chain(workers).find(|(_, level)| *level < feature.level()).map(|(node, _)| node)
    }

    #[doc(hidden)]
    pub async fn level(&self) -> LevelView {
        let (nodes, ledger) = tokio::join!(self.node_levels(), self.ledger_status());
        let nodes = nodes.concat();
        let (ledger, members) = match ledger {
            Ok(view) if view.id.is_some() => {
                (Some(view.level.unwrap_or(FeatureLevel::UNSTATED)), view.members)
            }
            Ok(_) | Err(_) => (None, Vec::new()),
        };
        let levels = || nodes.iter().map(|(_, level)| *level).chain(ledger);
        let level = levels().fold(FeatureLevel::CURRENT, Ord::min);
        let latest = levels().fold(FeatureLevel::CURRENT, Ord::max);
        let earlier = nodes.into_iter().filter(|(_, level)| *level < latest);
        let earlier = earlier.map(|(node, level)| literal!(NodeLevel { node, level: Some(level) }));
        let absent = members.into_iter().filter(|member| member.index.is_none() && ledger < Some(latest));
        let absent = absent.map(|member| literal!(NodeLevel { node: member.node, level: None }));
        literal!(LevelView { level, latest, ledger, held_back_by: earlier.chain(absent).collect() })
    }

    /// Returns the level whose features [`Self::require`] allows.
    pub(super) async fn lowest_level(&self) -> FeatureLevel {
        self.node_levels()
            .await
            .iter()
            .flatten()
            .map(|(_, level)| *level)
            .fold(FeatureLevel::CURRENT, Ord::min)
    }

    /// Records the levels of the db nodes, for the choice of the home node.
    pub(super) async fn refresh_levels(&self) {
        let nodes = self.lock().possibly_outdated();
        let probes = nodes.iter().map(async |node| Some((node.key, db_level(&node.peer).await?)));
        for (key, level) in join_all(probes).await.into_iter().flatten() {
            self.lock().set_level(key, level);
        }
    }

    /// Returns the db nodes that respond and the active workers, with their levels.
    async fn node_levels(&self) -> [Vec<(String, FeatureLevel)>; 2] {
        let nodes = self.lock().possibly_active();
        let probes =
            nodes.iter().map(async |node| Some((self.name_of(&node.peer), db_level(&node.peer).await?)));
        let request = Request::Workers.into();
        let (db_nodes, workers) = tokio::join!(join_all(probes), self.ask_extended(&request));
        let workers = workers.ok().and_then(NodeDetails::workers).unwrap_or_default();
        let workers = workers.iter().filter_map(|worker| Some((worker.id.clone(), worker_level(worker)?)));
        [db_nodes.into_iter().flatten().collect(), workers.collect()]
    }

    fn name_of(&self, peer: &Peer) -> String {
        let Some(address) = peer.address() else { return "a db node".into() };
        let known = self
            .nodes()
            .into_iter()
            .find(|(_, other, is_active, _)| *is_active && other.as_deref() == Some(address));
        known.and_then(|(id, ..)| id).unwrap_or_else(|| format!("the db node at {address}"))
    }
}

async fn db_level(peer: &Peer) -> Option<FeatureLevel> {
    let (status, bytes) = call(peer, &RpcRequest::get(LEVEL), PROBE_TIMEOUT).await.ok()?;
    if status != StatusCode::NOT_FOUND {
        return serde_json::from_slice(&bytes).ok();
    }
    let (status, _) = call(peer, &RpcRequest::get(RECIPE), PROBE_TIMEOUT).await.ok()?;
    Some(if status == StatusCode::NOT_FOUND { FeatureLevel::FIRST } else { FeatureLevel::UNSTATED })
}

fn worker_level(worker: &NodeDetails) -> Option<FeatureLevel> {
    match &worker.resources {
        Some(resources) if resources.recipe < 2 => Some(FeatureLevel::FIRST),
        Some(resources) => Some(resources.level.unwrap_or(FeatureLevel::UNSTATED)),
        // Release 0.1.0 claims work without stating resources. A worker that is known only by its leases, because it claimed
        // through a db node that has failed since, has no slots.
        None => (worker.active && worker.slots > 0).then_some(FeatureLevel::FIRST),
    }
}

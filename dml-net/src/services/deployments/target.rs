//! The choice of a loaded version for an online request, and the accounting for that request.

use std::{sync::Arc, time::Instant};

use arrow_array::RecordBatch;
use axum::response::Response;
use dml_compute::{Scores, model::CategoryReport};
use dml_core::ledger::Namespace;
use dml_net_protocol::{
    ledger::Consistency,
    problem::Problem,
    random::random,
    routes::{MODEL_HEADER, model_header},
};
use dml_net_sql::FeatureTransform;
use dml_net_worker::serving::{LoadedVersion, OnlineRoute, ServedModel, ServedVersion};

use super::status::{not_found, own_key, undeployed, version_name};
use crate::services::{Context, ledger::UserLedger};

/// The version that answers one request. A rollout does not affect a request that has one.
#[derive(Clone)]
pub(crate) struct Target {
    route: Arc<OnlineRoute>,
    version: Arc<ServedVersion>,
    loaded: Arc<LoadedVersion>,
    label: Arc<str>,
    started: Instant,
}

impl Target {
    /// Picks the serving version or the canary, or the one of them that has the number `version`.
    pub(crate) async fn choose(cx: &Context, name: &str, version: Option<u64>) -> Result<Self, Problem> {
        let started = Instant::now();
        let ledger = UserLedger::new(cx, Consistency::Stale)?;
        let own = ledger.own();
        let key = own_key(&ledger, Namespace::Deployment, name)?;
        let route = cx.worker.serving.routes().find(&key).await?.ok_or_else(|| not_found(&key, own))?;
        let serving = route.serving.as_ref().ok_or_else(|| undeployed(&key, own))?;
        let chosen = match (version, &route.canary) {
            (None, Some((canary, percent))) if random() % 100 < u64::from(*percent) => {
                // A worker that cannot load the canary can still answer.
                if canary.slot.load().await.is_ok() { canary } else { serving }
            }
            (None, _) => serving,
            (Some(number), _) => {
                let found = answering(&route).find(|version| version.slot.file.version.number == number);
                found.ok_or_else(|| {
                    Problem::not_found(format!("version {number} is not serving in '{name}'"))
                })?
            }
        };
        let version = chosen.clone();
        let loaded = version
            .slot
            .load()
            .await
            .inspect_err(|_| version.meter.record_request(started.elapsed(), true))?;
        let label = version_name(&key, &version.slot.file.version, own).into();
        Ok(Self { route, version, loaded, label, started })
    }

    pub(crate) fn model(&self) -> &ServedModel {
        &self.loaded.model
    }

    /// Returns the feature set that the model applies to its queries, if it has one.
    pub(crate) fn feature_set(&self) -> Option<&FeatureTransform> {
        self.loaded.feature_set.as_deref()
    }

    /// Returns the version as `NAME@NUMBER`.
    pub(crate) fn label(&self) -> String {
        self.label.to_string()
    }

    pub(crate) fn number(&self) -> u64 {
        self.version.slot.file.version.number
    }

    /// Returns the number of the serving version, followed by that of the canary.
    pub(crate) fn versions(&self) -> Vec<u64> {
        answering(&self.route).map(|version| version.slot.file.version.number).collect()
    }

    /// Returns `true` if a small request is cheaper to handle on the async thread than on a blocking one.
    pub(crate) fn is_fast(&self) -> bool {
        self.loaded.is_fast()
    }

    /// Scores rows with a native model on the calling thread, and records the queries and their drift.
    pub(crate) fn score(
        &self,
        rows: &RecordBatch,
        report: Option<&mut CategoryReport>,
    ) -> Result<Scores, Problem> {
        let scores = self.loaded.score(rows, report, Some(&self.version.meter))?;
        self.count(rows.num_rows());
        Ok(scores)
    }

    /// Records the queries that an imported model has answered.
    pub(crate) fn count(&self, queries: usize) {
        self.version.meter.record_online_queries(queries as u64);
    }

    /// Records the request's latency and outcome, and names the version in the response.
    pub(crate) fn finish(&self, result: Result<Response, Problem>) -> Result<Response, Problem> {
        self.version.meter.record_request(self.started.elapsed(), result.is_err());
        let mut response = result?;
        response.headers_mut().insert(MODEL_HEADER, model_header(&self.label));
        Ok(response)
    }
}

fn answering(route: &OnlineRoute) -> impl Iterator<Item = &Arc<ServedVersion>> {
    route.serving.iter().chain(route.canary.iter().map(|(canary, _)| canary))
}

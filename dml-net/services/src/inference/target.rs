//! The model that answers a synchronous request, and the accounting for that request.

use std::{sync::Arc, time::Instant};

use dml_compute::model::{CategoryReport, OutputOptions};
use dml_core::ledger::Namespace;
use dml_net_protocol::{ledger::Consistency, problem::Problem, random::random, view::Note};
use dml_net_transport::memory::{Purpose, require};
use dml_net_worker::serving::{
    InferencePipeline, Invocation, Mode, ModelSignature, OnlineRoute, Predictions, Queries, ServedVersion,
};

use super::{Offload, logging::Logging};
use crate::{
    Context,
    deployments::status::{not_found, own_key, undeployed, version_name},
    ledger::UserLedger,
};

/// The memory for writing the output of an imported model as text, as a multiple of its size.
const ENCODED_OUTPUT_FACTOR: u64 = 8;

/// A model that a user may query.
#[derive(Clone)]
pub struct Target {
    pub(super) pipeline: Arc<InferencePipeline>,
    /// Set in a deployment.
    pub(super) served: Option<Arc<ServedVersion>>,
    pub(super) logging: Logging,
    pub(super) label: Option<Arc<str>>,
    /// Set if a small request is cheaper to handle on the async thread than on a blocking one.
    pub(super) is_fast: bool,
}

/// What a request wants beside the default predictions.
#[derive(Clone, Copy, Default)]
pub struct PredictOptions {
    /// The threshold and explanations.
    pub output: OutputOptions,
    /// `true` to look for categories that the model has not seen.
    pub checks_categories: bool,
}

impl Target {
    /// Returns what the model takes and returns.
    pub fn signature(&self) -> ModelSignature<'_> {
        let signature = self.pipeline.signature();
        let id_column = self.logging.id_column.as_deref().filter(|_| signature.table.is_some());
        ModelSignature { id_column, is_logged: self.logging.log.is_some(), ..signature }
    }

    /// Returns `NAME@NUMBER` for a registered version.
    pub fn label(&self) -> Option<&str> {
        self.label.as_deref()
    }

    /// Counts the warnings of a response in a deployment's metrics.
    pub fn record_warnings(&self, notes: &[Note]) {
        if let Some(version) = &self.served {
            version.meter.record_warnings(notes);
        }
    }

    /// Answers a request of any protocol. `decode` returns the queries, and the state that `encode` needs.
    /// With a model that computes in this process, all three steps run on one thread.
    pub async fn predict<S: Send + 'static, T: Send + 'static>(
        &self,
        offload: Offload,
        options: PredictOptions,
        decode: impl FnOnce(&Self) -> Result<(Queries, S), Problem> + Send + 'static,
        encode: impl FnOnce(&Self, S, Predictions, CategoryReport) -> Result<T, Problem> + Send + 'static,
    ) -> Result<T, Problem> {
        let target = self.clone();
        let mut categories = CategoryReport::default();
        if self.pipeline.is_blocking() {
            let answer = move || {
                let (mut queries, state) = decode(&target)?;
                let pending = target.begin_log(&mut queries);
                if let Queries::Rows(rows) = &queries {
                    require(
                        Purpose::Computation,
                        target.signature().prediction_bytes(rows.num_rows() as u64),
                    )?;
                }
                let predictions =
                    target.pipeline.predict_blocking(queries, target.invocation(options, &mut categories))?;
                let response = encode(&target, state, predictions.clone(), categories)?;
                target.log(pending, &predictions);
                Ok(response)
            };
            return offload.and(self.is_fast).run(answer).await;
        }
        let ((mut queries, state), target) = offload.run(move || Ok((decode(&target)?, target))).await?;
        let pending = target.begin_log(&mut queries);
        let predictions = self.pipeline.predict(queries, self.invocation(options, &mut categories)).await?;
        let bytes = predictions.bytes();
        let respond = move || {
            require(Purpose::Computation, ENCODED_OUTPUT_FACTOR * bytes as u64)?;
            let response = encode(&target, state, predictions.clone(), categories)?;
            target.log(pending, &predictions);
            Ok(response)
        };
        offload.for_output(bytes).run(respond).await
    }

    fn invocation<'a>(
        &'a self,
        options: PredictOptions,
        categories: &'a mut CategoryReport,
    ) -> Invocation<'a> {
        Invocation {
            output: options.output,
            categories: options.checks_categories.then_some(categories),
            meter: self.served.as_ref().map(|version| (&*version.meter, Mode::Online)),
        }
    }
}

/// The version of a deployment that answers one request. A rollout does not affect a request that has one.
pub struct DeployedTarget {
    /// The version's model.
    pub target: Target,
    /// The version's number.
    pub number: u64,
    route: Arc<OnlineRoute>,
    started: Instant,
}

impl DeployedTarget {
    pub(super) async fn choose(cx: &Context, name: &str, version: Option<u64>) -> Result<Self, Problem> {
        let started = Instant::now();
        let ledger = UserLedger::new(cx, Consistency::Stale);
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
        let pipeline = version
            .slot
            .load()
            .await
            .inspect_err(|_| version.meter.record_request(started.elapsed(), true))?;
        let label = Some(version_name(&key, &version.slot.file.version, own).into());
        let number = version.slot.file.version.number;
        let target = Target {
            is_fast: pipeline.is_fast(),
            pipeline,
            served: Some(version),
            logging: Logging::of(&route),
            label,
        };
        Ok(Self { target, number, route, started })
    }

    /// Returns the number of the serving version, followed by that of the canary.
    pub fn versions(&self) -> Vec<u64> {
        answering(&self.route).map(|version| version.slot.file.version.number).collect()
    }

    /// Records the latency and the outcome of a request for predictions.
    pub fn finish(&self, has_failed: bool) {
        if let Some(version) = &self.target.served {
            version.meter.record_request(self.started.elapsed(), has_failed);
        }
    }
}

fn answering(route: &OnlineRoute) -> impl Iterator<Item = &Arc<ServedVersion>> {
    route.serving.iter().chain(route.canary.iter().map(|(canary, _)| canary))
}

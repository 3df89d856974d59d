//! The model that answers a synchronous request, and the accounting for that request.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Instant,
};

use dml_compute::model::{CategoryReport, OutputOptions};
use dml_core::ledger::Namespace;
use dml_net_protocol::{ledger::Consistency, problem::Problem, random::random, view::Note};
use dml_net_transport::memory::{Purpose, require};
use dml_net_worker::serving::{
    InferencePipeline, Invocation, Mode, ModelSignature, OnlineRoute, Predictions, Queries, RouteColumns,
    ServedVersion,
};

use super::{
    Offload,
    logging::Logging,
    mirror::{AnsweredRequest, Mirrors},
    sticky::StickyCanary,
};
use crate::{
    Context,
    deployments::status::{not_found, own_key, undeployed, version_name},
    ledger::UserLedger,
};

/// The memory for writing the output of an imported model as text, as a multiple of its size.
const ENCODED_OUTPUT_FACTOR: u64 = 8;

/// Decodes a request for a version. Returns the queries, and the state that the encoder needs.
pub(super) type Decoder<S> = Arc<dyn Fn(&Target) -> Result<(Queries, S), Problem> + Send + Sync>;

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
    pub(super) mirrors: Option<Mirrors>,
    pub(super) sticky_column: Option<Arc<str>>,
    pub(super) columns: RouteColumns,
    /// Set if the sticky column sends some queries to a canary instead.
    pub(super) canary: Option<Arc<StickyCanary>>,
    pub(super) routing_notes: Vec<Note>,
}

/// The outputs that a request wants beside the default predictions.
#[derive(Clone, Copy, Default)]
pub struct InferenceOptions {
    /// The threshold and explanations.
    pub output: OutputOptions,
    /// `true` to look for categories that the model has not seen.
    pub checks_categories: bool,
}

impl Target {
    /// Creates a target outside any deployment.
    pub(super) fn new(pipeline: Arc<InferencePipeline>, label: Option<Arc<str>>, is_fast: bool) -> Self {
        Self {
            pipeline,
            served: None,
            logging: Logging::default(),
            label,
            is_fast,
            mirrors: None,
            sticky_column: None,
            columns: RouteColumns::default(),
            canary: None,
            routing_notes: Vec::new(),
        }
    }

    /// Returns what the model takes and returns.
    pub fn signature(&self) -> ModelSignature<'_> {
        let signature = self.pipeline.signature();
        let id_column = self.logging.id_column.as_deref().filter(|_| signature.table.is_some());
        let ignored_column = self.sticky_column.as_deref().filter(|column| Some(*column) != id_column);
        let trial_columns = self.served.as_ref().and_then(|version| self.columns.of(version));
        let is_logged = self.logging.log.is_some();
        ModelSignature { id_column, ignored_column, trial_columns, is_logged, ..signature }
    }

    pub(super) fn classes(&self) -> Option<&[String]> {
        let signature = self.pipeline.signature();
        signature.trained.or(signature.described).map(|model| model.classes.as_slice())
    }

    /// Returns the versions that answer the request: this one, its sticky canary, or both.
    fn responders(&self) -> impl Iterator<Item = &Self> {
        let [uses_own, uses_canary] = self.canary.as_ref().map_or([true, false], |canary| canary.used());
        let canary = self.canary.as_ref().filter(|_| uses_canary).map(|canary| &canary.target);
        uses_own.then_some(self).into_iter().chain(canary)
    }

    /// Returns `NAME@NUMBER` if one registered version answers the whole request.
    pub fn label(&self) -> Option<&str> {
        let mut responders = self.responders();
        let first = responders.next()?;
        first.label.as_deref().filter(|_| responders.next().is_none())
    }

    /// Returns the numbers of the deployed versions that answer the request, separated by a comma.
    pub fn numbers(&self) -> String {
        let versions = self.responders().filter_map(|target| target.served.as_ref());
        Vec::from_iter(versions.map(|version| version.slot.file.version.number.to_string())).join(",")
    }

    /// Returns the notes on the choice of the version, or of an imported file's columns and classes, for the response.
    pub fn routing_notes(&self) -> &[Note] {
        &self.routing_notes
    }

    /// Counts the warnings of a response in a deployment's metrics.
    pub fn record_warnings(&self, notes: &[Note]) {
        if let Some(version) = &self.served {
            version.meter.record_warnings(notes);
        }
    }

    /// Answers a request of any protocol. `decode` returns the queries, and the state that `encode` needs.
    /// It runs for each version that gets the request, and must return the same queries in the same order.
    pub async fn predict<S: Send + 'static, T: Send + 'static>(
        &self,
        offload: Offload,
        options: InferenceOptions,
        decode: impl Fn(&Self) -> Result<(Queries, S), Problem> + Send + Sync + 'static,
        encode: impl FnOnce(&Self, S, Predictions, CategoryReport) -> Result<T, Problem> + Send + 'static,
    ) -> Result<T, Problem> {
        let decode: Decoder<S> = Arc::new(decode);
        let request = AnsweredRequest::new(decode.clone(), offload.body_bytes(), options.output);
        // An encoder rejects what the client asks for, such as an unknown output. That must not count against a canary.
        let has_predicted = Arc::new(AtomicBool::new(false));
        let flag = has_predicted.clone();
        let encode = move |target: &Self, state: S, predictions: Predictions, categories: CategoryReport| {
            flag.store(true, Ordering::Relaxed);
            encode(target, state, predictions, categories)
        };
        let result = match self.canary.clone() {
            Some(canary) => Box::pin(canary.predict(self.clone(), offload, options, decode, encode)).await,
            None => self.predict_all(offload, options, decode, encode).await,
        };
        if let Err(problem) = &result
            && !has_predicted.load(Ordering::Relaxed)
            && let Some(canary) = self.responders().find(|target| target.is_paired())
        {
            canary.mirror_failure(request, problem);
        }
        result
    }

    /// Answers all queries with this version. With a model that computes in this process, all steps run on one thread.
    pub(super) async fn predict_all<S: Send + 'static, T: Send + 'static>(
        &self,
        offload: Offload,
        options: InferenceOptions,
        decode: Decoder<S>,
        encode: impl FnOnce(&Self, S, Predictions, CategoryReport) -> Result<T, Problem> + Send + 'static,
    ) -> Result<T, Problem> {
        let target = self.clone();
        let mut categories = CategoryReport::default();
        let request = AnsweredRequest::new(decode.clone(), offload.body_bytes(), options.output);
        let (response, logged) = if self.pipeline.is_blocking() {
            let answer = move || {
                let (mut queries, state) = decode(&target)?;
                let pending = target.begin_log(&mut queries);
                target.require_memory(&queries)?;
                let predictions =
                    target.pipeline.predict_blocking(queries, target.invocation(options, &mut categories))?;
                let response = encode(&target, state, predictions.clone(), categories)?;
                Ok((response, target.log(pending, &predictions)))
            };
            offload.and(self.is_fast).run(answer).await?
        } else {
            let ((mut queries, state), target) = offload.run(move || Ok((decode(&target)?, target))).await?;
            let pending = target.begin_log(&mut queries);
            let predictions =
                self.pipeline.predict(queries, self.invocation(options, &mut categories)).await?;
            let bytes = predictions.bytes();
            let respond = move || {
                Self::require_encoding_memory(&predictions)?;
                let response = encode(&target, state, predictions.clone(), categories)?;
                Ok((response, target.log(pending, &predictions)))
            };
            offload.for_output(bytes).run(respond).await?
        };
        self.mirror(AnsweredRequest { logged, ..request });
        Ok(response)
    }

    /// Announces the memory for predicting rows in this process.
    pub(super) fn require_memory(&self, queries: &Queries) -> Result<(), Problem> {
        let Queries::Rows(rows) = queries else { return Ok(()) };
        require(Purpose::Computation, self.signature().prediction_bytes(rows.num_rows() as u64))
    }

    pub(super) fn require_encoding_memory(predictions: &Predictions) -> Result<(), Problem> {
        require(Purpose::Computation, ENCODED_OUTPUT_FACTOR * predictions.bytes() as u64)
    }

    pub(super) fn invocation<'a>(
        &'a self,
        options: InferenceOptions,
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
            (None, Some((canary, percent)))
                if route.sticky.is_none() && random() % 100 < u64::from(*percent) =>
            {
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
        let pipeline =
            chosen.slot.load().await.inspect_err(|_| chosen.meter.record_request(started.elapsed(), true))?;
        let logging = Logging::of(&route);
        let columns = route.columns().await;
        let target_of = |version: &Arc<ServedVersion>, pipeline: Arc<InferencePipeline>| {
            let label = version_name(&key, &version.slot.file.version, own).into();
            let is_fast = pipeline.is_fast();
            Target {
                served: Some(version.clone()),
                logging: logging.clone(),
                mirrors: Mirrors::of(cx.worker.serving.mirrors(), &route, version),
                sticky_column: route.sticky.as_deref().map(Into::into),
                columns: columns.clone(),
                ..Target::new(pipeline, Some(label), is_fast)
            }
        };
        let mut target = target_of(chosen, pipeline);
        if let (None, Some(_), Some((canary, percent))) = (version, &route.sticky, &route.canary) {
            match canary.slot.load().await {
                Ok(pipeline) => {
                    let salt = canary.slot.file.version.to_string();
                    target.canary =
                        Some(Arc::new(StickyCanary::new(target_of(canary, pipeline), *percent, salt)));
                }
                Err(_) => {
                    let message =
                        "this worker cannot load the canary, so the serving version answered all queries";
                    target.routing_notes.push(Note::warning("canary-unavailable", message));
                }
            }
        }
        let number = chosen.slot.file.version.number;
        Ok(Self { target, number, route, started })
    }

    /// Returns the number of the serving version, followed by that of the canary.
    pub fn versions(&self) -> Vec<u64> {
        answering(&self.route).map(|version| version.slot.file.version.number).collect()
    }

    /// Records the latency and the outcome of a request for predictions.
    pub fn finish(&self, has_failed: bool) {
        for version in self.target.responders().filter_map(|target| target.served.as_ref()) {
            version.meter.record_request(self.started.elapsed(), has_failed);
        }
    }
}

fn answering(route: &OnlineRoute) -> impl Iterator<Item = &Arc<ServedVersion>> {
    route.serving.iter().chain(route.canary.iter().map(|(canary, _)| canary))
}

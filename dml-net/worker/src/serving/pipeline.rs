//! The path of the queries of every request and task: feature set, model, drift, metering, threshold and explanations.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use arrow_array::RecordBatch;
use dml_compute::{
    Scores,
    model::{CategoryReport, OutputOptions, drift::Baseline},
    table::InputSignature,
};
use dml_core::IntervalCoverage;
use dml_net_protocol::problem::Problem;
use dml_net_sql::FeatureTransform;
use futures_util::FutureExt;
use serde::{Deserialize, Serialize};

use super::{
    explanation_limit,
    meter::{Meter, Mode},
    onnx::apply_threshold,
    runtime::{LoadedModel, ModelRuntime, ModelSignature, Predictions, Queries, RuntimeOutput, no_scores},
};

/// The time per row up to which a small request is cheaper to predict than to move to a blocking thread.
const FAST_ROW: Duration = Duration::from_micros(100);

/// The field that the details of a registered version have beside its lineage.
#[derive(Debug, Default, Serialize, Deserialize)]
#[doc(hidden)]
pub struct VersionDetails {
    /// The distributions of the training data, if it was available at registration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub baseline: Option<Baseline>,
}

impl VersionDetails {
    /// Decodes the details that the ledger stores with a version.
    #[doc(hidden)]
    pub fn parse(json: &str) -> Self {
        #[derive(Deserialize)]
        struct Trained {
            params: dml_core::Params,
        }
        let mut details: Self = serde_json::from_str(json).unwrap_or_default();
        if let Some(baseline) = &mut details.baseline
            && let Ok(trained) = serde_json::from_str::<Trained>(json)
            && let Some(time) = trained.params.time_column()
        {
            baseline.set_time_column(time);
        }
        details
    }
}

/// The options of one call of a model.
#[derive(Default)]
#[doc(hidden)]
pub struct Invocation<'a> {
    pub output: OutputOptions,
    /// Receives the categories that the model has not seen.
    pub categories: Option<&'a mut CategoryReport>,
    /// The counters of the deployed version, which also receive the sample for drift.
    pub meter: Option<(&'a Meter, Mode)>,
}

/// A model that is ready for queries, with the steps before and after it.
#[doc(hidden)]
pub struct InferencePipeline {
    pub(super) runtime: Arc<dyn ModelRuntime>,
    feature_set: Option<Arc<FeatureTransform>>,
    /// The signature of the raw rows.
    table: Option<Arc<InputSignature>>,
    details: Option<Arc<VersionDetails>>,
    /// The recent time per query in nanoseconds, or 0 before the first.
    cost: AtomicU64,
}

impl InferencePipeline {
    pub(super) fn new(
        runtime: Arc<dyn ModelRuntime>,
        feature_set: Option<Arc<FeatureTransform>>,
        details: Option<Arc<VersionDetails>>,
    ) -> Self {
        let table = feature_set.as_ref().map(|set| &set.signature).or(runtime.signature().table).cloned();
        Self { runtime, feature_set, table, details, cost: AtomicU64::new(0) }
    }

    /// Creates the pipeline of a model that is used outside a deployment.
    pub fn undeployed(model: Arc<LoadedModel>, feature_set: Option<Arc<FeatureTransform>>) -> Self {
        Self::new(model, feature_set, None)
    }

    pub fn signature(&self) -> ModelSignature<'_> {
        ModelSignature {
            feature_set: self.feature_set.as_deref(),
            table: self.table.as_ref(),
            ..self.runtime.signature()
        }
    }

    /// Returns `true` if the model computes on the calling thread.
    pub fn is_blocking(&self) -> bool {
        self.runtime.is_blocking()
    }

    pub(super) fn baseline(&self) -> Option<&Baseline> {
        self.details.as_ref()?.baseline.as_ref()
    }

    /// Returns the recent time per query.
    pub fn cost(&self) -> Option<Duration> {
        Some(Duration::from_nanos(self.cost.load(Ordering::Relaxed))).filter(|cost| !cost.is_zero())
    }

    pub fn is_fast(&self) -> bool {
        // The time that a query takes depends on the values.
        self.feature_set.is_none() && self.cost().is_some_and(|cost| cost <= FAST_ROW)
    }

    /// Updates the cost. It at most doubles, so that one descheduled thread hardly affects it.
    fn observe(&self, queries: usize, started: Instant) {
        if let Some(nanos) = (started.elapsed().as_nanos() as u64).checked_div(queries as u64) {
            let limit = self.cost().map_or(u64::MAX, |cost| 2 * cost.as_nanos() as u64);
            self.cost.store(nanos.clamp(1, limit), Ordering::Relaxed);
        }
    }

    /// Returns the number of queries that one call should have in order to take about `time`.
    pub fn queries_within(&self, time: Duration) -> usize {
        let limit = self.runtime.max_rows();
        self.cost().map_or(1, |cost| (time.div_duration_f64(cost) as usize).clamp(1, limit))
    }

    /// Applies the feature set, unless the rows have been through it.
    pub fn derive_features(&self, rows: RecordBatch) -> Result<RecordBatch, Problem> {
        match &self.feature_set {
            Some(feature_set) => feature_set.apply(&rows, 0),
            None => Ok(rows),
        }
    }

    async fn run(&self, queries: Queries, call: Invocation<'_>) -> Result<RuntimeOutput, Problem> {
        let started = Instant::now();
        let count = queries.count();
        let queries = match queries {
            Queries::Rows(rows) => Queries::Rows(self.derive_features(rows)?),
            Queries::Images(_) | Queries::Tensors(_) => queries,
        };
        if call.output.explain {
            explanation_limit::check(&*self.runtime, count)?;
        }
        let graph_inputs = (!self.is_blocking() && self.baseline().is_some()).then(|| queries.clone());
        let output = self.runtime.run(queries, call.categories).await?;
        let is_online = matches!(call.meter, Some((_, Mode::Online)));
        // Online requests queue for a model in another process, so their time is not the model's cost.
        if self.is_blocking() || !is_online {
            self.observe(count, started);
        }
        let Some((meter, _)) = call.meter else { return Ok(output) };
        if let RuntimeOutput::Scored(rows, scores) = &output
            && let Some(baseline) = self.baseline()
        {
            let tally = |limit| self.runtime.sample(baseline, rows, scores, limit);
            meter.drift.observe(baseline, rows.num_rows() as u64, tally)?;
        }
        if let (Some(queries), RuntimeOutput::Final(predictions)) = (graph_inputs, &output)
            && let Some(baseline) = self.baseline()
            && let Some((rows, scores)) = self.rows_and_scores(queries, predictions)
        {
            let tally = |limit| self.runtime.sample(baseline, &rows, &scores, limit);
            // Tensors can hold values that no table can, which must not fail their request.
            if let Err(error) = meter.drift.observe(baseline, count as u64, tally) {
                tracing::debug!(%error, "a request was not sampled for drift");
            }
        }
        // A task counts its queries with their slot time, once it has isolated those that fail.
        if is_online {
            meter.record_online_queries(count as u64);
        }
        Ok(output)
    }

    /// Returns the rows and the scores of a call of a tabular ONNX model.
    fn rows_and_scores(&self, queries: Queries, predictions: &Predictions) -> Option<(RecordBatch, Scores)> {
        let count = queries.count();
        let (rows, predicted) = match (queries, predictions) {
            (Queries::Rows(rows), Predictions::Table(table)) => (rows, table.clone()),
            (Queries::Tensors(inputs), Predictions::Tensors(outputs)) => {
                (self.runtime.input_table(&inputs, count)?, self.runtime.output_table(outputs, count)?)
            }
            _ => return None,
        };
        Some((rows, self.runtime.signature().described?.scores_of(&predicted).ok()?))
    }

    /// Predicts queries. See [`Self::is_blocking`] before calling this on an async thread.
    pub async fn predict(&self, queries: Queries, call: Invocation<'_>) -> Result<Predictions, Problem> {
        let options = call.output;
        match self.run(queries, call).await? {
            RuntimeOutput::Scored(rows, scores) => {
                self.runtime.tabulate(&rows, &scores, options).map(Predictions::Table)
            }
            RuntimeOutput::Final(predictions) => {
                match options.threshold.zip(self.runtime.signature().described) {
                    Some((threshold, model)) => {
                        apply_threshold(model, predictions.into_table()?, threshold).map(Predictions::Table)
                    }
                    None => Ok(predictions),
                }
            }
        }
    }

    /// Like [`Self::predict`], for a model that [`Self::is_blocking`].
    pub fn predict_blocking(&self, queries: Queries, call: Invocation<'_>) -> Result<Predictions, Problem> {
        self.predict(queries, call)
            .now_or_never()
            .ok_or_else(|| Problem::internal("the model is asynchronous"))?
    }

    /// Returns the scores of an ensemble's member. Blocks.
    pub fn scores(&self, rows: RecordBatch) -> Result<Scores, Problem> {
        match self.run(Queries::Rows(rows), Invocation::default()).now_or_never().transpose()? {
            Some(RuntimeOutput::Scored(_, scores)) => Ok(scores),
            Some(RuntimeOutput::Final(_)) | None => Err(no_scores()),
        }
    }

    /// Predicts a task's rows or images without blocking the async threads, and reports their doubtful values.
    pub async fn predict_batch(
        self: &Arc<Self>,
        queries: Queries,
        interval: Option<IntervalCoverage>,
        meter: Option<Arc<Meter>>,
    ) -> Result<(RecordBatch, CategoryReport), Problem> {
        fn call<'a>(
            output: OutputOptions,
            meter: Option<&'a Meter>,
            report: &'a mut CategoryReport,
        ) -> Invocation<'a> {
            let meter = meter.map(|meter| (meter, Mode::Task));
            Invocation { output, meter, categories: Some(report) }
        }
        let mut output = OutputOptions::default();
        output.interval = interval;
        let mut report = CategoryReport::default();
        if !self.is_blocking() {
            let predictions = self.predict(queries, call(output, meter.as_deref(), &mut report)).await?;
            return Ok((predictions.into_table()?, report));
        }
        let pipeline = self.clone();
        let predict = move || {
            let predictions =
                pipeline.predict_blocking(queries, call(output, meter.as_deref(), &mut report))?;
            Ok((predictions.into_table()?, report))
        };
        tokio::task::spawn_blocking(predict).await.map_err(|error| Problem::internal(error.to_string()))?
    }
}

//! A loaded model of either format, and its measured cost.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use arrow_array::RecordBatch;
use dml_compute::{
    Model, Scores,
    model::{CategoryReport, Predictor, drift::Baseline},
};
use dml_core::serving::BinCounts;
use dml_net_protocol::problem::Problem;
use dml_net_sql::FeatureTransform;
use serde::{Deserialize, Serialize};

use super::{meter::Meter, onnx::OnnxModel};

/// The most rows of one batch that are sampled for drift, so that the sample spans several batches.
const MAX_SAMPLED_ROWS: usize = 128;

/// The most rows in one call of a native model. It would predict more in parallel, on threads outside the slot.
const MAX_NATIVE_ROWS: usize = 2048;

/// The most rows in one call of an imported model.
const MAX_ONNX_ROWS: usize = 16 << 10;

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

#[doc(hidden)]
pub enum ServedModel {
    Native(Arc<Predictor<Box<Model>>>),
    Onnx(OnnxModel),
}

/// A version that is ready for queries.
#[doc(hidden)]
pub struct LoadedVersion {
    pub model: ServedModel,
    /// The feature set that the model was trained with. Its queries are then raw rows.
    pub feature_set: Option<Arc<FeatureTransform>>,
    details: Arc<VersionDetails>,
    /// The recent time per query in nanoseconds, or 0 before the first.
    cost: AtomicU64,
}

impl LoadedVersion {
    pub(super) fn new(
        model: ServedModel,
        feature_set: Option<Arc<FeatureTransform>>,
        details: Arc<VersionDetails>,
    ) -> Self {
        Self { model, feature_set, details, cost: AtomicU64::new(0) }
    }

    /// Returns the recent time per query.
    pub fn cost(&self) -> Option<Duration> {
        Some(Duration::from_nanos(self.cost.load(Ordering::Relaxed))).filter(|cost| !cost.is_zero())
    }

    pub fn is_fast(&self) -> bool {
        // The time that a query takes depends on the values.
        matches!(self.model, ServedModel::Native(_))
            && self.feature_set.is_none()
            && self.cost().is_some_and(|cost| cost <= FAST_ROW)
    }

    /// Updates the cost. It at most doubles, so that one descheduled thread hardly affects it.
    pub(super) fn observe(&self, queries: usize, started: Instant) {
        if let Some(nanos) = (started.elapsed().as_nanos() as u64).checked_div(queries as u64) {
            let limit = self.cost().map_or(u64::MAX, |cost| 2 * cost.as_nanos() as u64);
            self.cost.store(nanos.clamp(1, limit), Ordering::Relaxed);
        }
    }

    /// Returns the number of queries that one call should have in order to take about `time`.
    pub fn queries_within(&self, time: Duration) -> usize {
        let limit =
            if matches!(self.model, ServedModel::Native(_)) { MAX_NATIVE_ROWS } else { MAX_ONNX_ROWS };
        self.cost().map_or(1, |cost| (time.div_duration_f64(cost) as usize).clamp(1, limit))
    }

    /// Scores rows with a native model on the calling thread. With a `meter`, samples them for drift.
    pub fn score(
        &self,
        rows: &RecordBatch,
        report: Option<&mut CategoryReport>,
        meter: Option<&Meter>,
    ) -> Result<Scores, Problem> {
        let ServedModel::Native(predictor) = &self.model else {
            return Err(Problem::internal("an imported model has no scores"));
        };
        let started = Instant::now();
        let derived = self.feature_set.as_ref().map(|feature_set| feature_set.apply(rows, 0)).transpose()?;
        let rows = derived.as_ref().unwrap_or(rows);
        let scores = predictor.scores_with_report(rows, report)?;
        self.observe(rows.num_rows(), started);
        if let Some((baseline, meter)) = self.details.baseline.as_ref().zip(meter)
            && let limit @ 1.. = meter.sample_budget().min(MAX_SAMPLED_ROWS)
        {
            meter.record_sample(BinCounts::new(baseline.count(predictor, rows, &scores, limit)?));
        }
        Ok(scores)
    }

    /// Predicts rows off the async threads. With a `meter`, samples them for drift.
    pub async fn predict_rows(
        self: &Arc<Self>,
        rows: RecordBatch,
        meter: Option<Arc<Meter>>,
    ) -> Result<RecordBatch, Problem> {
        match &self.model {
            ServedModel::Native(predictor) => {
                let version = self.clone();
                let predictor = predictor.clone();
                let predict =
                    move || Ok(predictor.model().output(&version.score(&rows, None, meter.as_deref())?));
                tokio::task::spawn_blocking(predict)
                    .await
                    .map_err(|error| Problem::internal(error.to_string()))?
            }
            ServedModel::Onnx(model) => {
                let started = Instant::now();
                let predicted = model.predict_rows(&rows).await?;
                self.observe(rows.num_rows(), started);
                Ok(predicted)
            }
        }
    }

    /// Returns the model if its queries are images.
    pub fn image_model(&self) -> Option<&OnnxModel> {
        match &self.model {
            ServedModel::Onnx(model) => Some(model).filter(|model| model.takes_images()),
            ServedModel::Native(_) => None,
        }
    }
}

//! Fetches, parses and caches the results of jobs that views show: evaluation reports and surveys.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};

use dml_compute::{
    engine::{Assessment, Selection, Survey},
    metrics::{Curves, PermutationImportance},
};
use dml_core::Digest;
use dml_net_protocol::{problem::Problem, view::Note};
use dml_net_worker::WorkerState;
use serde::de::DeserializeOwned;
use serde_json::Value as Json;

/// Maximum total size of the blobs whose parsed form one cache holds, in bytes.
const MAX_CACHED_BYTES: usize = 2 << 20;

/// A worker's parsed reports and surveys. Without it, every event of a training would parse all of them again.
#[derive(Default)]
pub(crate) struct ReportCache {
    reports: ParsedBlobs<StoredReport>,
    surveys: ParsedBlobs<Vec<Note>>,
}

impl ReportCache {
    pub(crate) async fn report(
        &self,
        worker: &WorkerState,
        digest: Digest,
    ) -> Result<Arc<StoredReport>, Problem> {
        self.reports.fetch(worker, digest, StoredReport::parse).await
    }

    /// Returns the notes in the result of a survey.
    pub(crate) async fn survey_notes(
        &self,
        worker: &WorkerState,
        digest: Digest,
    ) -> Result<Arc<Vec<Note>>, Problem> {
        let parse = |bytes: &[u8]| {
            Ok(Survey::from_bytes(bytes).map_err(|error| Problem::internal(error.to_string()))?.notes())
        };
        self.surveys.fetch(worker, digest, parse).await
    }
}

/// Parsed blobs by digest, and the total size of those blobs.
struct ParsedBlobs<T>(Mutex<(BTreeMap<Digest, Arc<T>>, usize)>);

impl<T> Default for ParsedBlobs<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T> ParsedBlobs<T> {
    async fn fetch(
        &self,
        worker: &WorkerState,
        digest: Digest,
        parse: fn(&[u8]) -> Result<T, Problem>,
    ) -> Result<Arc<T>, Problem> {
        let lock = || self.0.lock().expect("mutex is not poisoned");
        if let Some(parsed) = lock().0.get(&digest) {
            return Ok(parsed.clone());
        }
        let bytes = worker.blob(digest).await?;
        let parsed = Arc::new(parse(&bytes)?);
        let (entries, size) = &mut *lock();
        if *size + bytes.len() > MAX_CACHED_BYTES {
            entries.clear();
            *size = 0;
        }
        entries.insert(digest, parsed.clone());
        *size += bytes.len();
        Ok(parsed)
    }
}

/// An evaluation report, split into its metrics and the remaining details.
pub(crate) struct StoredReport {
    pub(crate) metrics: Json,
    pub(crate) importance: Option<BTreeMap<String, f64>>,
    pub(crate) permutation: Option<PermutationImportance>,
    pub(crate) curves: Option<Curves>,
    /// The metrics and what recipe 2 adds to them, without the three fields above.
    pub(crate) assessment: Option<Assessment>,
}

impl StoredReport {
    fn parse(bytes: &[u8]) -> Result<Self, Problem> {
        let mut fields: JsonObject =
            serde_json::from_slice(bytes).map_err(|error| Problem::internal(error.to_string()))?;
        let importance = take_field(&mut fields, "importance");
        let permutation = take_field(&mut fields, "permutation");
        let curves = take_field(&mut fields, "curves");
        fields.retain(|key, _| !Selection::KEYS.contains(&key.as_str()));
        let assessment = serde_json::from_value(fields.clone().into()).ok();
        fields.retain(|key, _| !Assessment::EXTRA_KEYS.contains(&key.as_str()));
        Ok(Self { metrics: fields.into(), importance, permutation, curves, assessment })
    }

    /// Returns the value of a metric.
    pub(crate) fn value(&self, metric: &str) -> Option<f64> {
        self.metrics.get(metric)?.as_f64()
    }
}

type JsonObject = serde_json::Map<String, Json>;

/// Removes a field from a report and deserializes it. Returns `None` if it is absent or malformed.
fn take_field<T: DeserializeOwned>(report: &mut JsonObject, field: &str) -> Option<T> {
    serde_json::from_value(report.remove(field)?).ok()
}

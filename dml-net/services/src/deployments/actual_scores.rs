//! The stored errors of a deployment's forecasters on actual values, and their part of the quality report.
//!
//! A stream has one row for each version and added table, with the steps that the table has changed. The latest row with a step
//! counts, so adding a table twice changes nothing.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use arrow_array::{ArrayRef, RecordBatch, StringArray};
use dml_compute::model::actuals::{ErrorSums, StepErrors};
use dml_core::{Digest, ledger::Key};
use dml_net_protocol::{
    problem::Problem,
    view::{QualityView, StepQuality, VersionQuality},
};
use dml_net_worker::{
    serving::actuals_stream_name,
    streams::{Selection, Stream, now_ms},
};
use serde::{Deserialize, Serialize};

use super::{
    DAY_MS,
    forecast_comparison::StoredComparison,
    log_outputs::{strings, text},
    status,
};
use crate::{Context, ledger::UserLedger, lookup::internal_error};

const RETENTION: Duration = Duration::from_millis(5 * 365 * DAY_MS as u64);

/// The column of the stream. Its name has the format's version.
const COLUMN: &str = "errors_1";

/// The number of the latest versions that a report shows.
const MAX_REPORTED_VERSIONS: usize = 100;

/// The errors of one version.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct VersionErrors {
    /// The version, as `NAME@NUMBER`.
    pub(super) model: String,
    /// The digest of its file, because the numbers of a purged name can be reused.
    pub(super) digest: Digest,
    /// The number of series times the horizon.
    pub(super) forecasts: u64,
    /// The metrics of its backtest.
    pub(super) expected: BTreeMap<String, f64>,
    pub(super) steps: Vec<StepErrors>,
    /// Present if the version was on trial when a table was added.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) comparison: Option<StoredComparison>,
}

/// The errors of all versions of a deployment.
#[derive(Default)]
pub(super) struct ActualScores {
    /// The versions, in the order in which they were first scored.
    pub(super) versions: Vec<VersionErrors>,
    latest_ms: Option<i64>,
}

fn stream(deployment: &Key) -> Stream {
    Stream::new(Some(deployment.owner()), &actuals_stream_name(deployment), RETENTION)
}

impl ActualScores {
    pub(super) async fn load(cx: &Context, deployment: &Key) -> Result<Self, Problem> {
        let mut reader = cx.worker.streams.read(&stream(deployment), Selection::default()).await?;
        let mut scores = Self { versions: Vec::new(), latest_ms: reader.bounds().map(|(_, last)| last[0]) };
        while let Some(rows) = reader.next_batch().await? {
            for json in (0..rows.num_rows()).filter_map(|row| text(strings(&rows, COLUMN), row)) {
                scores.merge(serde_json::from_str(json).map_err(internal_error)?);
            }
        }
        Ok(scores)
    }

    fn merge(&mut self, mut later: VersionErrors) {
        let Some(earlier) = self.versions.iter_mut().rfind(|version| version.model == later.model) else {
            return self.versions.push(later);
        };
        if earlier.digest == later.digest {
            // The sort is stable, so the later errors of a step come first, and stay.
            later.steps.append(&mut earlier.steps);
            later.steps.sort_by_key(|step| step.step);
            later.steps.dedup_by_key(|step| step.step);
            later.comparison = later.comparison.or(earlier.comparison.take());
        }
        *earlier = later;
    }

    /// Returns the stored errors of the same version at the same step.
    pub(super) fn earlier(&self, version: &VersionErrors, step: u32) -> Option<&StepErrors> {
        let is_same =
            |stored: &&VersionErrors| stored.model == version.model && stored.digest == version.digest;
        let steps = &self.versions.iter().rfind(is_same)?.steps;
        steps.get(steps.binary_search_by_key(&step, |stored| stored.step).ok()?)
    }

    /// Stores the steps of `versions` that differ from these scores, all at once.
    pub(super) async fn store(
        &self,
        cx: &Context,
        deployment: &Key,
        versions: Vec<VersionErrors>,
    ) -> Result<(), Problem> {
        let mut rows = Vec::new();
        for mut version in versions {
            let mut steps = std::mem::take(&mut version.steps);
            steps.retain(|step| self.earlier(&version, step.step) != Some(step));
            let stored = self.versions.iter().rfind(|stored| stored.model == version.model);
            let is_compared_anew = version.comparison.is_some()
                && stored.is_none_or(|stored| stored.comparison != version.comparison);
            if !steps.is_empty() || is_compared_anew {
                rows.push(
                    serde_json::to_string(&VersionErrors { steps, ..version }).map_err(internal_error)?,
                );
            }
        }
        let json: ArrayRef = Arc::new(StringArray::from(rows));
        let rows = RecordBatch::try_from_iter([(COLUMN, json)]).map_err(internal_error)?;
        // A correction must follow what it corrects, even if this worker's clock is behind.
        let time_ms = now_ms().max(self.latest_ms.map_or(0, |latest_ms| latest_ms + 1));
        cx.worker.streams.write(&stream(deployment), time_ms, rows).await
    }

    /// Adds the versions to a report on the log, where they replace their own entries. `range` selects steps by their times.
    pub(super) fn add_to(self, report: &mut QualityView, serving: String, range: Selection) {
        report.last_outcome_ms = report.last_outcome_ms.max(self.latest_ms.map(|time_ms| time_ms as u64));
        let skipped = self.versions.len().saturating_sub(MAX_REPORTED_VERSIONS);
        let mut scored =
            Vec::from_iter(self.versions.into_iter().skip(skipped).map(|version| view(version, range)));
        let has_outcomes = |version: &VersionQuality| version.model == serving && version.outcomes > 0;
        let is_logged = |version: &&VersionQuality| version.model == serving && !version.shadow;
        if !scored.iter().any(|version| version.model == serving) && !report.versions.iter().any(has_outcomes)
        {
            let mut waiting = report.versions.iter().find(is_logged).cloned().unwrap_or_default();
            waiting.model = serving;
            waiting.steps = Some(Vec::new());
            scored.push(waiting);
        }
        report
            .versions
            .retain(|logged| logged.shadow || scored.iter().all(|version| version.model != logged.model));
        let shadows =
            report.versions.iter().position(|version| version.shadow).unwrap_or(report.versions.len());
        report.versions.splice(shadows..shadows, scored);
    }
}

fn view(mut version: VersionErrors, range: Selection) -> VersionQuality {
    let times = range.since_ms.unwrap_or(i64::MIN)..=range.until_ms.unwrap_or(i64::MAX);
    version.steps.retain(|step| step.local_ms.is_none_or(|time_ms| times.contains(&time_ms)));
    let mut total = ErrorSums::default();
    version.steps.iter().for_each(|step| total.merge(&step.sums));
    let step = |StepErrors { step, time, sums, .. }| StepQuality {
        step,
        time,
        outcomes: sums.count,
        metrics: sums.metrics(),
    };
    VersionQuality {
        model: version.model,
        predictions: version.forecasts,
        outcomes: total.count,
        metrics: total.metrics(),
        expected: version.expected,
        steps: Some(version.steps.into_iter().map(step).collect()),
        ..VersionQuality::default()
    }
}

/// Deletes the scores under a name, unless a deployment has that name.
pub(super) async fn discard(ledger: &UserLedger, deployment: &Key) {
    let worker = &ledger.cx.worker;
    let is_removed = async { status::find_deployment(ledger, deployment).await.map(|found| found.is_none()) };
    if let Err(error) = worker.streams.clear_if(&stream(deployment), Box::pin(is_removed)).await {
        tracing::warn!(%error, %deployment, "failed to delete the scores on actual values; they will expire");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Rows as release 0.5.0 stores them. The second corrects February.
    const STORED: &str = include_str!("actual-errors-1.ndjson");

    #[test]
    fn stored_rows_are_read_and_the_latest_errors_of_a_step_count() {
        let mut scores = ActualScores::default();
        for line in STORED.lines() {
            let version: VersionErrors = serde_json::from_str(line).unwrap();
            assert_eq!(serde_json::to_string(&version).unwrap(), line);
            scores.merge(version);
        }
        let mut report = QualityView::default();
        scores.add_to(&mut report, "sales@2".into(), Selection::default());
        let [scored, waiting] = &report.versions[..] else { panic!("{report:?}") };
        assert_eq!((scored.outcomes, scored.metrics["bias"], scored.metrics["mase"]), (4, 1.0, 0.75));
        assert_eq!((waiting.model.as_str(), waiting.outcomes), ("sales@2", 0));
    }
}

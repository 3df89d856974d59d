//! A deployment's metrics on its outcomes. The latest report is stored, and is reused while the log is unchanged.

use std::sync::Arc;

use arrow_array::{ArrayRef, RecordBatch, StringArray};
use dml_core::{Digest, Note, Scope, ledger::Namespace};
use dml_net_protocol::{
    compile_once,
    format::{counted, span},
    problem::Problem,
    view::{QualityQuery, QualityView},
};
use dml_net_worker::{
    serving::LogPart,
    streams::{Selection, now_ms},
};
use serde::{Deserialize, Serialize};

use super::{
    DAY_MS, Deployments, HOUR_MS,
    actual_scores::ActualScores,
    deployment_log::DeploymentLog,
    join::{Join, JoinOptions, update},
    log_outputs::{Side, strings, text},
    positive_class,
    quality_tally::{QualityTally, VersionTally},
    retraining::serving_kind,
    status::{self, own_key},
};
use crate::{Requester, audit::time_range, lookup::internal_error};

/// The most periods that a report's time is divided into.
const MAX_PERIODS: i64 = 72;

/// The number of rows up to which even a page waits for a current report.
pub(crate) const SMALL_LOG_ROWS: u64 = 20_000;

/// The pause between updates in the background, as a multiple of the time that one takes.
const PAUSE_FACTOR: i64 = 20;

/// The column of the stored report. Its name has the format's version, and a report that cannot be read is computed again.
const REPORT: &str = "report_2";

#[derive(Serialize, Deserialize)]
struct StoredReport {
    /// The [`Extent::digest`] of the log.
    source: Digest,
    /// The time from which a stale read starts an update.
    due_ms: i64,
    report: QualityView,
}

/// The size of a range of a log, which is known without reading it.
#[derive(Clone, Copy)]
struct Extent {
    range: Selection,
    rows: u64,
    period_ms: i64,
    has_shadow: bool,
    /// Changes whenever rows are added or expire.
    digest: Digest,
}

#[compile_once]
impl Deployments<'_> {
    /// Returns each version's metrics on the logged predictions that have an outcome, or a forecaster's on actual values.
    pub async fn quality(
        &self,
        user: &Requester,
        name: &str,
        query: &QualityQuery,
    ) -> Result<QualityView, Problem> {
        let ledger = self.0.ledger(user, Scope::Read)?;
        let key = own_key(&ledger, Namespace::Deployment, name)?;
        let deployment = status::deployment(&ledger, &key, false).await?.deployment;
        let forecasts = serving_kind(&ledger, &key, &deployment).await?.capabilities().forecasts;
        let Some(serving) = deployment.serving.as_ref().filter(|_| forecasts) else {
            return self.logged_quality(user, name, query).await;
        };
        let mut report = match deployment.log {
            Some(_) => self.logged_quality(user, name, query).await?,
            None => QualityView { computed_ms: now_ms() as u64, ..QualityView::default() },
        };
        let range = time_range(query.since.as_deref(), query.until.as_deref())?;
        let owner = if key.owner() == ledger.own() { String::new() } else { format!("{}:", key.owner()) };
        let mut scores = ActualScores::load(&ledger.cx, &key).await?;
        scores.versions.iter_mut().for_each(|version| version.model.insert_str(0, &owner));
        scores.add_to(&mut report, format!("{owner}{serving}"), range);
        Ok(report)
    }

    /// Like [`Self::quality`], without actual values. Alerts and triggers follow this report.
    pub(crate) async fn logged_quality(
        &self,
        user: &Requester,
        name: &str,
        query: &QualityQuery,
    ) -> Result<QualityView, Problem> {
        let log = DeploymentLog::open(&self.0.ledger(user, Scope::Read)?, name).await?;
        let extent = measure(&log, time_range(query.since.as_deref(), query.until.as_deref())?).await?;
        let mut report = if query.since.is_some() || query.until.is_some() {
            compute(&log, extent).await?
        } else if extent.rows <= SMALL_LOG_ROWS {
            current(&log, extent).await?
        } else if query.stale {
            stale(&log, extent).await?
        } else {
            let permit = log.cx.quality_permit.clone().lock_owned().await;
            let log = log.clone();
            // The report is still stored if the client gives up.
            let finish = async move {
                let _permit = permit;
                current(&log, extent).await
            };
            tokio::spawn(finish).await.map_err(internal_error)??
        };
        let predictions = log.stream(LogPart::Predictions);
        report.dropped += log.cx.worker.streams.dropped_without_rows(&predictions, extent.range).await?;
        add_warnings(&log, &mut report);
        if log.key.owner() != log.cx.own() {
            report
                .versions
                .iter_mut()
                .for_each(|version| version.model = format!("{}:{}", log.key.owner(), version.model));
        }
        Ok(report)
    }
}

fn add_warnings(log: &DeploymentLog, report: &mut QualityView) {
    if report.dropped > 0 {
        let message = format!(
            "{} could not be logged: check the db nodes and the storage quota, or log a sample",
            counted(report.dropped, "prediction")
        );
        report.notes.push(Note::warning("dropped-predictions", message));
    }
    let retention = span(log.settings.retention_seconds);
    if report.unmatched_outcomes > 0 && report.versions.iter().all(|version| version.outcomes == 0) {
        let mut message = String::from(
            "no outcome has the ID of one of these predictions: compare them with `dml deployment log`",
        );
        if !log.horizon().is_complete {
            message += &format!("; outcomes that take more than {retention} need a longer --log-retention");
        }
        report.notes.push(Note::warning("unmatched-outcomes", message));
    }
    if let Some(delay_ms) =
        report.outcome_delay_ms.filter(|delay_ms| 2 * *delay_ms as i64 > log.retention_ms())
    {
        let message = format!(
            "outcomes take {}, and predictions are kept for only {retention}, so few rows have one: deploy with --log-retention {}d",
            span(delay_ms / 1000),
            (4 * delay_ms).div_ceil(DAY_MS as u64).min(3650)
        );
        report.notes.push(Note::warning("short-retention", message));
    }
}

async fn measure(log: &DeploymentLog, range: Selection) -> Result<Extent, Problem> {
    let (predictions, shadow, outcomes) = tokio::try_join!(
        log.read(LogPart::Predictions, range),
        log.read(LogPart::Shadow, range),
        log.read(LogPart::Outcomes, Selection::default())
    )?;
    let parts = [&predictions, &shadow, &outcomes].map(|reader| (reader.max_rows(), reader.bounds()));
    let span_ms = predictions.bounds().map_or(0, |(first, last)| last[0] - first[0]);
    Ok(Extent {
        range,
        rows: parts.iter().map(|(rows, _)| *rows).sum(),
        period_ms: if span_ms < MAX_PERIODS * HOUR_MS {
            HOUR_MS
        } else {
            (1 + span_ms / (MAX_PERIODS * DAY_MS)) * DAY_MS
        },
        has_shadow: shadow.max_rows() > 0,
        digest: Digest::of_value(&parts),
    })
}

async fn load(log: &DeploymentLog) -> Result<Option<StoredReport>, Problem> {
    let mut reader =
        log.read(LogPart::Quality, Selection { newest_first: true, ..Selection::default() }).await?;
    let rows = reader.next_batch().await?;
    Ok(rows.and_then(|rows| serde_json::from_str(text(strings(&rows, REPORT), 0)?).ok()))
}

/// Returns the stored report, and starts an update if one is due.
async fn stale(log: &DeploymentLog, extent: Extent) -> Result<QualityView, Problem> {
    let stored = load(log).await?;
    // A report from the future was computed by a wrong clock.
    let is_paused =
        |stored: &StoredReport| (stored.report.computed_ms as i64..stored.due_ms).contains(&now_ms());
    let is_due = stored.as_ref().is_none_or(|stored| stored.source != extent.digest && !is_paused(stored));
    if is_due && let Ok(permit) = log.cx.quality_permit.clone().try_lock_owned() {
        let log = log.clone();
        tokio::spawn(async move {
            let _permit = permit;
            if let Err(error) = current(&log, extent).await {
                tracing::warn!(%error, deployment = %log.key, "failed to update the quality report");
            }
        });
    }
    let is_outdated = stored.as_ref().is_none_or(|stored| stored.source != extent.digest);
    let mut report = stored.map(|stored| stored.report).unwrap_or_default();
    if is_outdated {
        report
            .notes
            .push(Note::info("stale-report", "the latest predictions and outcomes are not included yet"));
    }
    Ok(report)
}

/// Returns the report on the whole log, and stores it if it is new.
async fn current(log: &DeploymentLog, extent: Extent) -> Result<QualityView, Problem> {
    if let Some(stored) = load(log).await?.filter(|stored| stored.source == extent.digest) {
        return Ok(stored.report);
    }
    let report = compute(log, extent).await?;
    let due_ms = now_ms() + PAUSE_FACTOR * (now_ms() - report.computed_ms as i64);
    let stored = StoredReport { source: extent.digest, due_ms, report };
    let json: ArrayRef =
        Arc::new(StringArray::from(vec![serde_json::to_string(&stored).map_err(internal_error)?]));
    let row = RecordBatch::try_from_iter([(REPORT, json)]).map_err(internal_error)?;
    if let Err(error) = log.cx.worker.streams.replace(&log.stream(LogPart::Quality), Some(row)).await {
        tracing::warn!(%error, deployment = %log.key, "failed to store the quality report");
    }
    Ok(stored.report)
}

async fn compute(log: &DeploymentLog, extent: Extent) -> Result<QualityView, Problem> {
    let mut report = QualityView {
        computed_ms: now_ms() as u64,
        period_ms: extent.period_ms as u64,
        ..Default::default()
    };
    add_part(log, LogPart::Predictions, extent, &mut report).await?;
    if extent.has_shadow {
        add_part(log, LogPart::Shadow, extent, &mut report).await?;
    }
    let versions: Vec<String> = report.versions.iter().map(|version| version.model.clone()).collect();
    let warning =
        positive_class::warning(log, &versions, "refer to each version's own, also in triggers").await?;
    report.notes.extend(warning);
    Ok(report)
}

/// Adds the versions of one stream.
async fn add_part(
    log: &DeploymentLog,
    part: LogPart,
    extent: Extent,
    report: &mut QualityView,
) -> Result<(), Problem> {
    let mut join = Join::new(log, part, extent.range, JoinOptions::default()).await?;
    let mut tally = QualityTally::default();
    while let Some(batch) = join.next_batch().await? {
        let outputs = batch.side(Side::Own);
        for row in 0..batch.rows.num_rows() {
            let model = outputs.model(row);
            if !tally.versions.contains_key(model) {
                let mut version = VersionTally::new(log.contract(model).await?, log.lineage(model).await?);
                version.objective = log.meaning(model).await?.objective;
                tally.versions.insert(model.into(), version);
            }
        }
        update(&mut tally, move |tally| tally.record(&batch, extent.period_ms)).await?;
    }
    update(report, move |report| tally.finish(part == LogPart::Shadow, report)).await?;
    if part == LogPart::Shadow {
        return Ok(());
    }
    let counts = join.counts();
    if counts.shared > 0 {
        let message = format!(
            "{} repeated an ID and got the same outcome, which makes the intervals too narrow: give each query its own ID",
            counted(counts.shared, "prediction")
        );
        report.notes.push(Note::warning("repeated-ids", message));
    }
    report.notes.extend(counts.warnings());
    report.unmatched_outcomes = counts.unmatched;
    report.last_outcome_ms = join.last_outcome_ms().map(|time_ms| time_ms as u64);
    Ok(())
}

//! The queries of a deployment, compared with the training data.

use std::collections::BTreeMap;

use dml_compute::model::drift::{ARRIVAL_MS, Baseline, ColumnTest, Comparison, Sample, WINDOW_QUERIES};
use dml_core::{
    ErrorCode, Scope,
    ledger::{Deployment, Key, Namespace, Selector},
    serving::ModelFile,
};
use dml_net_protocol::{
    compile_once,
    problem::Problem,
    serving::StatusQuery,
    view::{ColumnDrift, DriftBin, DriftPoint, DriftView, Page},
};
use dml_net_worker::{
    serving::{
        VersionDetails,
        drift::{self, DriftRecord, HOUR_MS, RETENTION_DAYS},
    },
    streams::now_ms,
};

use super::{
    Deployments, bin_labels,
    status::{self, not_found, own_key, version_name},
};
use crate::{Requester, ledger::UserLedger};

/// The least number of queries for which drift is reported.
const MIN_QUERIES: u64 = 200;

#[compile_once]
impl Deployments<'_> {
    /// Returns the drift of the serving version, and of the canary.
    pub async fn drift(&self, user: &Requester, name: &str) -> Result<Page<DriftView>, Problem> {
        let ledger = self.0.ledger(user, Scope::Read)?;
        let key = own_key(&ledger, Namespace::Deployment, name)?;
        let query = StatusQuery::Deployment { key: key.clone(), files: true };
        let response = status::read(&ledger.cx, query, false).await?;
        response.deployments.first().ok_or_else(|| not_found(&key, ledger.own()))?;
        let mut items = Vec::new();
        for (key, file) in &response.files {
            items.push(measure(&ledger, key, file).await?);
        }
        Ok(Page { items, next_cursor: None })
    }

    /// Returns the hourly drift of each version that has served within some days, unless it has been purged.
    pub async fn drift_history(
        &self,
        user: &Requester,
        name: &str,
        days: u32,
    ) -> Result<Page<DriftPoint>, Problem> {
        let ledger = self.0.ledger(user, Scope::Read)?;
        if !(1..=RETENTION_DAYS).contains(&days) {
            let detail = format!("days must be from 1 to {RETENTION_DAYS}, not {days}");
            return Err(Problem::of(ErrorCode::BadField, detail));
        }
        let key = own_key(&ledger, Namespace::Deployment, name)?;
        let query = StatusQuery::Deployment { key: key.clone(), files: false };
        let response = status::read(&ledger.cx, query, false).await?;
        response.deployments.first().ok_or_else(|| not_found(&key, ledger.own()))?;

        let mut versions: BTreeMap<String, Vec<DriftRecord>> = BTreeMap::new();
        for hour in drift::hourly(&ledger.cx.worker, &key, now_ms() - i64::from(days) * 24 * HOUR_MS).await? {
            let Some((name, number)) = hour.model.rsplit_once('@') else { continue };
            let model = format!("{}@{number}", key.sibling(Namespace::Model, name).relative_to(ledger.own()));
            versions.entry(model).or_default().push(hour);
        }
        let mut items = Vec::new();
        for (model, hours) in versions {
            let item = match ledger.resolve(Namespace::Model, &model).await {
                Err(problem) if matches!(problem.status, 404 | 410) => continue,
                item => item?,
            };
            let details = VersionDetails::parse(&item.version.details);
            if let Some(baseline) = &details.baseline {
                items.extend(points(&model, baseline, hours));
            }
        }
        items.sort_by_key(|point| point.since_ms);
        Ok(Page { items, next_cursor: None })
    }
}

/// Returns `true` if the drift of a deployment's serving version can be measured.
pub(crate) async fn has_baseline(
    ledger: &UserLedger,
    key: &Key,
    deployment: &Deployment,
) -> Result<bool, Problem> {
    let Some(serving) = &deployment.serving else { return Ok(false) };
    let item = ledger.get(serving.key(key), Selector::Number(serving.number)).await?;
    Ok(VersionDetails::parse(&item.version.details).baseline.is_some())
}

/// Compares each hour with the baseline. An hour with too few queries joins the next.
fn points(model: &str, baseline: &Baseline, hours: Vec<DriftRecord>) -> Vec<DriftPoint> {
    let fingerprint = baseline.fingerprint();
    let mut points = Vec::new();
    let mut sample = Sample::default();
    let mut since_ms = 0;
    for hour in hours.into_iter().filter(|hour| hour.baseline == fingerprint) {
        if sample.queries == 0 {
            since_ms = hour.time_ms - hour.time_ms % HOUR_MS;
        }
        sample.merge(hour.sample);
        if sample.queries < MIN_QUERIES {
            continue;
        }
        let comparison = baseline.compare(&std::mem::take(&mut sample));
        let alarms = comparison.features.iter().chain(&comparison.outputs).filter(|test| test.is_alarm());
        let drifted: Vec<String> = alarms.map(|test| test.column.name().into()).collect();
        let alarm = !drifted.is_empty();
        points.push(DriftPoint {
            model: model.into(),
            since_ms: since_ms as u64,
            until_ms: hour.time_ms as u64,
            queries: comparison.queries,
            alarm,
            prediction_psi: comparison.outputs.iter().map(|test| test.psi).fold(0.0, f64::max),
            features: comparison.features.iter().map(|test| (test.column.name().into(), test.psi)).collect(),
            drifted,
        });
    }
    points
}

/// Compares one version's latest queries with its baseline.
pub(crate) async fn measure(ledger: &UserLedger, key: &Key, file: &ModelFile) -> Result<DriftView, Problem> {
    let worker = &ledger.cx.worker;
    let version = worker.serving.routes().version(key, file);
    let mut view = DriftView {
        model: version_name(key, &file.version, ledger.own()),
        queries: 0,
        note: None,
        prediction: None,
        features: Vec::new(),
        probabilities: Vec::new(),
        alarm: false,
        provisional: false,
        until_ms: None,
    };
    let Some(baseline) = &version.slot.details().await?.baseline else {
        let note = "the training data is unknown: drift needs a version that was registered with a reference \
                    dataset, or from a training while its dataset existed and was readable";
        view.note = Some(note.into());
        return Ok(view);
    };
    let (records, truncated_at_ms) = drift::recent(worker, &version, baseline.fingerprint()).await?;
    view.until_ms = records.first().map(|record| record.time_ms as u64);
    let comparison = compare_recent(baseline, records, truncated_at_ms);
    view.queries = comparison.queries;
    if view.queries < MIN_QUERIES {
        view.note = Some(format!("drift needs at least {MIN_QUERIES} queries"));
        return Ok(view);
    }
    view.alarm = comparison.outputs.iter().chain(&comparison.features).any(ColumnTest::is_alarm);
    view.provisional =
        !view.alarm && comparison.outputs.iter().chain(&comparison.features).any(ColumnTest::is_provisional);
    let mut outputs = comparison.outputs.iter().map(describe);
    view.prediction = outputs.next();
    view.probabilities = outputs.collect();
    view.features = comparison.features.iter().map(describe).collect();
    // The sort is stable, so each level stays in the order of importance.
    view.features.sort_by_key(|feature| (!feature.alarm, feature.level() == "low"));
    Ok(view)
}

/// Tests the latest window of the result of [`drift::recent`].
fn compare_recent(
    baseline: &Baseline,
    records: Vec<DriftRecord>,
    truncated_at_ms: Option<i64>,
) -> Comparison<'_> {
    let tasks = records.iter().take_while(|record| record.is_task());
    let task_queries: u64 = tasks.map(|record| record.sample.queries).sum();
    let is_complete = task_queries >= WINDOW_QUERIES || records.iter().all(DriftRecord::is_task);
    let now_ms = now_ms();
    let mut ages_ms: Vec<i64> = records.iter().map(|record| now_ms - record.time_ms).collect();
    // The records that were read then stand for both periods, or else no change would ever count as lasting.
    if let Some(oldest) = truncated_at_ms {
        ages_ms.iter_mut().for_each(|age| *age = age.saturating_mul(2 * ARRIVAL_MS) / oldest.max(1));
    }
    let samples: Vec<Sample> = records.into_iter().map(|record| record.sample).collect();
    if is_complete {
        baseline.compare_latest(&samples)
    } else {
        baseline.compare_arriving(&samples, &ages_ms)
    }
}

fn describe(test: &ColumnTest) -> ColumnDrift {
    let bins =
        bin_labels::shorten(test.column.labels()).into_iter().zip(test.expected.iter().zip(&test.observed));
    let bins = bins.map(|(label, (&training, &recent))| DriftBin { label, training, recent });
    ColumnDrift {
        name: test.column.name().into(),
        psi: test.psi,
        bins: bins.filter(|bin| bin.training > 0.0 || bin.recent > 0.0).collect(),
        noise: test.noise,
        importance: test.column.importance(),
        note: test.exemption.map(Into::into),
        alarm: test.is_alarm(),
    }
}

//! The stored histograms of a deployment's queries.
//!
//! Every worker appends its samples to one stream. Any worker adds up past hours into a second one, so that reading days
//! of history is cheap. An hour that several workers have added up counts once.

mod lookback;
mod sampler;
mod scan;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use arrow_array::{ArrayRef, RecordBatch, StringArray, cast::AsArray};
use dml_compute::model::drift::Sample;
use dml_core::ledger::Key;
use dml_net_protocol::{problem::Problem, random::random};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

pub(super) use self::sampler::Sampler;
use self::{lookback::Lookback, scan::Scan};
use super::routes::ServedVersion;
use crate::{
    WorkerState,
    streams::{Selection, Stream, now_ms},
};

/// The number of days for which drift is kept.
pub const RETENTION_DAYS: u32 = 30;

/// The resolution of the history.
pub const HOUR_MS: i64 = 3_600_000;

const RETENTION_MS: i64 = RETENTION_DAYS as i64 * 24 * HOUR_MS;

/// The names of the two streams.
const SAMPLES: &str = "drift";
const HOURS: &str = "drift-hours";

/// The streams' only column, which holds JSON. Another format gets another name.
const COLUMN: &str = "record_1";

const FLUSH_INTERVAL: Duration = Duration::from_secs(1);

/// The time after the end of an hour for which its records may still arrive.
const GRACE_MS: i64 = HOUR_MS / 4;

/// A sample of one version's queries.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DriftRecord {
    /// The version, as `NAME@NUMBER`.
    pub model: String,
    /// The fingerprint of its baseline.
    pub baseline: u64,
    /// The time of the last query.
    pub time_ms: i64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    task: Option<TaskPosition>,
    /// The histograms.
    pub sample: Sample,
}

impl DriftRecord {
    /// Returns `true` if the queries are those of a task.
    pub fn is_task(&self) -> bool {
        self.task.is_some()
    }
}

/// One of a task's `parts`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct TaskPosition {
    pub(super) id: String,
    pub(super) part: u32,
    pub(super) parts: usize,
}

fn stream(deployment: &Key, name: &str) -> Stream {
    let name = format!("deployments/{}/{name}", deployment.name());
    Stream::new(Some(deployment.owner()), &name, Duration::from_millis(RETENTION_MS as u64))
}

fn encode(records: &[DriftRecord]) -> RecordBatch {
    let json: Vec<String> =
        records.iter().map(|record| serde_json::to_string(record).expect("plain data")).collect();
    let column: ArrayRef = Arc::new(StringArray::from(json));
    RecordBatch::try_from_iter_with_nullable([(COLUMN, column, true)]).expect("one column is a table")
}

fn flush_version(worker: &WorkerState, version: &ServedVersion, is_forced: bool) {
    for mut record in version.meter.drift.take(is_forced) {
        record.model = version.slot.file.version.to_string();
        let time_ms = record.time_ms;
        worker.streams.append(&stream(&version.deployment, SAMPLES), time_ms, encode(&[record]));
    }
}

/// Appends the records that are due to their streams, or with `is_forced` all of them.
pub(crate) fn flush(worker: &WorkerState, is_forced: bool) {
    for version in worker.serving.routes.versions() {
        flush_version(worker, &version, is_forced);
    }
}

/// Stores samples and adds up hours. Never completes.
pub(crate) async fn maintain(worker: &WorkerState) {
    tokio::join!(keep_flushing(worker), keep_rolling_up(worker));
}

async fn keep_flushing(worker: &WorkerState) {
    loop {
        sleep(FLUSH_INTERVAL).await;
        flush(worker, false);
    }
}

async fn keep_rolling_up(worker: &WorkerState) {
    loop {
        sleep(Duration::from_millis(GRACE_MS as u64 + random() % HOUR_MS as u64)).await;
        for (deployment, _) in worker.serving.routes.all() {
            if let Err(error) = roll_up(worker, &deployment, now_ms()).await {
                tracing::debug!(%error, deployment = deployment.name(), "failed to add up the hours of drift");
            }
        }
    }
}

async fn roll_up(worker: &WorkerState, deployment: &Key, now_ms: i64) -> Result<(), Problem> {
    let [_, mut fresh] = read_hours(worker, deployment, now_ms - RETENTION_MS).await?;
    fresh.retain(|hour| hour.time_ms / HOUR_MS < (now_ms - GRACE_MS) / HOUR_MS);
    let Some(last) = fresh.last() else { return Ok(()) };
    worker.streams.write(&stream(deployment, HOURS), last.time_ms, encode(&fresh)).await
}

/// Returns the records of a stream, newest first, for as long as `is_requested` holds.
async fn read(
    worker: &WorkerState,
    deployment: &Key,
    name: &str,
    is_requested: &mut (dyn FnMut(&DriftRecord) -> bool + Send),
) -> Result<Vec<DriftRecord>, Problem> {
    for version in worker.serving.routes.versions() {
        if version.deployment == *deployment {
            flush_version(worker, &version, true);
        }
    }
    let selection = Selection { newest_first: true, ..Selection::default() };
    let mut reader = worker.streams.read(&stream(deployment, name), selection).await?;
    let mut scan = Scan::default();
    while let Some(rows) = reader.next_batch().await? {
        let Some(column) = rows.column_by_name(COLUMN).and_then(|column| column.as_string_opt::<i32>())
        else {
            continue;
        };
        for json in column.iter().flatten() {
            let record: DriftRecord = serde_json::from_str(json).map_err(|error| {
                Problem::internal(format!("a stored sample for drift is malformed: {error}"))
            })?;
            let is_wanted = is_requested(&record);
            if !scan.add(record, is_wanted) {
                return Ok(scan.finish());
            }
        }
    }
    Ok(scan.finish())
}

/// Returns the latest records of a version whose baseline has this fingerprint, newest first. If there were too many to
/// cover two periods of `ARRIVAL_MS`, also returns the time span that they cover.
pub async fn recent(
    worker: &WorkerState,
    version: &ServedVersion,
    baseline: u64,
) -> Result<(Vec<DriftRecord>, Option<i64>), Problem> {
    let model = version.slot.file.version.to_string();
    let is_own = |record: &DriftRecord| record.baseline == baseline && record.model == model;
    let mut lookback = Lookback::default();
    let now_ms = now_ms();
    let mut is_requested = |record: &DriftRecord| {
        // A task may turn out to be incomplete.
        let queries = if is_own(record) && !record.is_task() { record.sample.queries } else { 0 };
        lookback.includes(now_ms - record.time_ms, queries)
    };
    let mut records = read(worker, &version.deployment, SAMPLES, &mut is_requested).await?;
    records.retain(is_own);
    Ok((records, lookback.truncated_at_ms))
}

/// Returns one record for each hour and version, oldest first.
pub async fn hourly(
    worker: &WorkerState,
    deployment: &Key,
    since_ms: i64,
) -> Result<Vec<DriftRecord>, Problem> {
    Ok(read_hours(worker, deployment, since_ms).await?.concat())
}

/// Returns the hours that are stored, and the later ones.
async fn read_hours(
    worker: &WorkerState,
    deployment: &Key,
    since_ms: i64,
) -> Result<[Vec<DriftRecord>; 2], Problem> {
    let from = |hour: i64| move |record: &DriftRecord| record.time_ms / HOUR_MS >= hour;
    let first = since_ms / HOUR_MS;
    let stored = read(worker, deployment, HOURS, &mut from(first)).await?;
    let stored = by_hour(stored, |_, _duplicate| ());
    let next = stored.last().map_or(first, |last| last.time_ms / HOUR_MS + 1);
    let fresh = read(worker, deployment, SAMPLES, &mut from(next)).await?;
    Ok([stored, by_hour(fresh, Sample::merge)])
}

/// Keeps the first record of each hour and version, and combines the others' samples with its own.
fn by_hour(records: Vec<DriftRecord>, combine: fn(&mut Sample, Sample)) -> Vec<DriftRecord> {
    let mut hours: BTreeMap<(i64, String, u64), DriftRecord> = BTreeMap::new();
    for record in records {
        let key = (record.time_ms / HOUR_MS, record.model.clone(), record.baseline);
        match hours.get_mut(&key) {
            Some(hour) => combine(&mut hour.sample, record.sample),
            None => drop(hours.insert(key, DriftRecord { task: None, ..record })),
        }
    }
    hours.into_values().collect()
}

#[cfg(test)]
mod tests {
    use dml_compute::{Engine, Registry};
    use dml_core::{ledger::Namespace, serving::BinCounts};
    use dml_net_client::link::Link;
    use dml_net_db::Db;
    use dml_net_transport::peer::Peer;
    use serde_json::json;

    use super::*;
    use crate::serving::VersionDetails;

    #[test]
    fn a_later_numeric_time_is_not_drift_from_a_released_baseline() {
        let column =
            json!({"name": "week", "type": "integer", "bins": {"ranges": [9.0]}, "counts": [500, 500, 0]});
        let sample = Sample::new(500, &BinCounts::new(vec![vec![0, 500, 0]; 2]), 1);
        for (params, is_alarm) in [(json!({}), true), (json!({"dml.time": "week"}), false)] {
            let stored = json!({"params": params, "baseline": {"prediction": column, "features": [column]}});
            let baseline = VersionDetails::parse(&stored.to_string()).baseline.unwrap();
            assert_eq!(baseline.compare(&sample).features[0].is_alarm(), is_alarm);
        }
    }

    #[tokio::test]
    async fn an_hour_counts_once_however_often_it_is_added_up() {
        let db = Db::in_memory().unwrap();
        let engine = Arc::new(Engine::new(Registry::default()));
        let link = Link::new([Peer::router(db.router())]);
        let worker = WorkerState::new(link, engine, Default::default(), Default::default());
        let key = Key::parse(Namespace::Deployment, "d", "team").unwrap();
        let now = now_ms();
        for age in [50, 50, 3, 0] {
            let time_ms = now - age * HOUR_MS;
            let sample = Sample::new(10, &BinCounts::new(vec![vec![10]]), 1);
            let record = DriftRecord { time_ms, sample, ..DriftRecord::default() };
            worker.streams.append(&stream(&key, SAMPLES), time_ms, encode(&[record]));
        }
        roll_up(&worker, &key, now).await.unwrap();
        let [stored, fresh] = read_hours(&worker, &key, 0).await.unwrap();
        assert_eq!((stored.len(), fresh.len()), (2, 1));
        worker.streams.write(&stream(&key, HOURS), stored[1].time_ms, encode(&stored)).await.unwrap();
        for (since_ms, expected) in [(0, vec![20, 10, 10]), (now - 24 * HOUR_MS, vec![10, 10])] {
            let hours = hourly(&worker, &key, since_ms).await.unwrap();
            assert_eq!(Vec::from_iter(hours.iter().map(|hour| hour.sample.queries)), expected);
        }
    }
}

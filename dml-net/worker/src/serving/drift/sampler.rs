//! Draws an unbiased sample of one version's queries, and divides it into records.

use std::{
    collections::VecDeque,
    sync::{Mutex, MutexGuard},
};

use dml_compute::model::drift::{Baseline, Sample};
use dml_net_protocol::{problem::Problem, random::random};

use super::{DriftRecord, TaskPosition};
use crate::streams::now_ms;

/// The number of online queries in a record after which the sampling rate falls to a half, then a third, and so on.
const ONLINE_ROWS: u64 = 2048;

/// The number of rows that are drawn from a task, at most.
const TASK_ROWS: u64 = 20_000;

/// The number of queries from which a record is closed before the next flush.
const RECORD_QUERIES: u64 = 100;

/// A token bucket limits the rate of records: one per interval, after a burst.
const RECORD_INTERVAL_MS: i64 = 30_000;
const BURST_RECORDS: i64 = 256;

/// The most records that wait for a flush.
const MAX_CLOSED_RECORDS: usize = 4096;

#[derive(Debug, Default)]
pub(crate) struct Sampler(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The weight of every drawn row, in the sampler of a task's part.
    task_weight: Option<u64>,
    open: DriftRecord,
    closed: VecDeque<DriftRecord>,
    /// The time at which the token bucket is full again.
    refilled_ms: i64,
}

impl State {
    fn close(&mut self, now_ms: i64, is_forced: bool) {
        let has_token = self.refilled_ms < now_ms + BURST_RECORDS * RECORD_INTERVAL_MS;
        if self.open.sample.queries == 0 || !(has_token || is_forced) {
            return;
        }
        if has_token {
            self.refilled_ms = self.refilled_ms.max(now_ms) + RECORD_INTERVAL_MS;
        }
        let record = std::mem::take(&mut self.open);
        self.open.sample = record.sample.continuation();
        self.push(record);
    }

    fn push(&mut self, record: DriftRecord) {
        if self.closed.len() == MAX_CLOSED_RECORDS {
            self.closed.pop_front();
        }
        self.closed.push_back(record);
    }
}

impl Sampler {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("lock poisoned")
    }

    /// Makes this the sampler of one part of a task that has this many queries in all.
    pub(crate) fn begin_part(&self, task_queries: u64) {
        self.lock().task_weight = Some(task_queries.div_ceil(TASK_ROWS).max(1));
    }

    /// Adds a batch of queries. `count` returns the histograms of a given number of random rows of it.
    pub(crate) fn observe(
        &self,
        baseline: &Baseline,
        queries: u64,
        count: impl FnOnce(usize) -> Result<Sample, Problem>,
    ) -> Result<(), Problem> {
        let state = self.lock();
        let weight = state.task_weight.unwrap_or(1 + (state.open.sample.queries + queries) / ONLINE_ROWS);
        drop(state);
        // Random rounding gives each row a chance of exactly one in `weight`, whatever the size of its batch.
        let drawn = match (queries + random() % weight) / weight {
            0 => Sample::default(),
            rows => count(rows as usize)?,
        };
        let sample = drawn.weighted(queries, weight);
        let now_ms = now_ms();
        let mut state = self.lock();
        if state.open.sample.queries == 0 {
            state.open.baseline = baseline.fingerprint();
        }
        state.open.time_ms = now_ms;
        state.open.sample.merge(sample);
        if state.task_weight.is_none() && state.open.sample.queries >= RECORD_QUERIES {
            state.close(now_ms, false);
        }
        Ok(())
    }

    /// Adds the sample of a task's part. Even an empty one counts toward the task's completion.
    pub(crate) fn add_part(&self, baseline: &Baseline, part: &Self, task: TaskPosition) {
        let mut record = std::mem::take(&mut part.lock().open);
        record.baseline = baseline.fingerprint();
        record.time_ms = now_ms();
        record.task = Some(task);
        self.lock().push(record);
    }

    /// Returns the records that are due, or with `is_forced` all of them.
    pub(super) fn take(&self, is_forced: bool) -> VecDeque<DriftRecord> {
        let mut state = self.lock();
        state.close(now_ms(), is_forced);
        std::mem::take(&mut state.closed)
    }
}

#[cfg(test)]
mod tests {
    use dml_core::serving::BinCounts;
    use serde_json::json;

    use super::*;

    #[test]
    fn heavy_traffic_is_sampled_without_bias_into_few_records() {
        let column = json!({"name": "prediction", "type": "float", "bins": {"ranges": []}, "counts": [1, 0]});
        let baseline: Baseline =
            serde_json::from_value(json!({"prediction": column, "features": []})).unwrap();
        let sampler = Sampler::default();
        let mut drawn = 0;
        for (bin, batch) in [(0, 100), (1, 5), (2, 100_000)] {
            for _ in 0..100_000 / batch {
                let count = |rows: usize| {
                    drawn += rows;
                    let mut counts = vec![0; 3];
                    counts[bin] = rows as u64;
                    Ok(Sample::new(rows as u64, &BinCounts::new(vec![counts]), 1))
                };
                sampler.observe(&baseline, batch, count).unwrap();
            }
        }
        let records = sampler.take(true);
        assert!(records.len() < 270 && drawn < 60_000, "{} records, {drawn} rows", records.len());
        let mut sum = Sample::default();
        records.into_iter().for_each(|record| sum.merge(record.sample));
        assert_eq!(sum.queries, 300_000);
        assert!(sum.counts.columns()[0].iter().all(|count| count.abs_diff(100_000) < 15_000), "{sum:?}");
    }
}

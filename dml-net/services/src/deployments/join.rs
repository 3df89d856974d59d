//! Joins logged predictions with their outcomes, in bounded memory.
//!
//! As in the simple hash join of DeWitt et al. (1984, "Implementation techniques for main memory database systems"), each
//! pass over the streams handles one partition of the IDs. It reads their outcomes, then all their queries, on which the
//! [matching](super::matching) depends, and then the rows to return.

use dml_core::ColumnType;
use dml_net_protocol::problem::Problem;
use dml_net_transport::memory::{MemoryUse, Reservation};
use dml_net_worker::{
    serving::{
        LogPart,
        log_columns::{ID, INPUT},
    },
    streams::{Selection, StreamReader},
};

use super::{
    class_delays::ClassDelays,
    deployment_log::DeploymentLog,
    outcome_index::{JoinCounts, JoinedBatch, LABEL, OUTCOME_BYTES, OutcomeIndex, QUERY_BYTES},
};
use crate::{datasets::training_rows::TrainingRows, lookup::internal_error};

/// The bounds of the memory for one partition.
const MIN_PARTITION_BYTES: u64 = 2 << 20;
const MAX_PARTITION_BYTES: u64 = 160 << 20;

/// The memory for the chunks that are being read and for the caller's statistics, per row and at most.
const WORKING_BYTES_PER_ROW: u64 = 512;
const MAX_WORKING_BYTES: u64 = 96 << 20;

#[derive(Default)]
pub(super) struct JoinOptions {
    /// Set to return the inputs of the rows.
    pub(super) with_inputs: bool,
    /// The classes whose spelling the labels get.
    pub(super) classes: Vec<String>,
    /// Set to ignore the outcomes that are none of those classes.
    pub(super) drops_strays: bool,
    /// The tables in which to look for each query's inputs.
    pub(super) training_rows: Vec<TrainingRows>,
}

/// A sequence of joined rows. They are in the order of their times within each pass.
pub(super) struct Join {
    /// The streams at their starts, so that all passes read the same rows.
    predictions: StreamReader,
    queries: StreamReader,
    outcomes: StreamReader,
    /// The predictions that remain in this pass.
    current: Option<StreamReader>,
    index: OutcomeIndex,
    _memory: Reservation,
}

impl Join {
    /// Starts joining a range of one stream of predictions with all outcomes.
    pub(super) async fn new(
        log: &DeploymentLog,
        part: LogPart,
        range: Selection,
        options: JoinOptions,
    ) -> Result<Self, Problem> {
        let mut predictions = log.read(part, range).await?;
        if !options.with_inputs {
            predictions.retain_columns(|name| !name.starts_with(INPUT));
        }
        // This order makes the queries include all predictions, and all that the outcomes answer.
        let outcomes = log.read(LogPart::Outcomes, Selection::default()).await?;
        let mut queries = log.read(LogPart::Predictions, Selection::default()).await?;
        queries.retain_columns(|name| name == ID || name.starts_with(INPUT));
        let budget = &log.cx.worker.memory;
        let rows = [outcomes.max_rows(), if outcomes.max_rows() > 0 { queries.max_rows() } else { 0 }];
        let (passes, [outcome_capacity, query_capacity]) = plan(rows, budget.capacity() / 3);
        let working = WORKING_BYTES_PER_ROW * (predictions.max_rows().max(rows[1]) + rows[0]);
        let bytes = partition_bytes([outcome_capacity, query_capacity]) + working.min(MAX_WORKING_BYTES);
        let memory = budget.reserve_toward(MemoryUse::Request, bytes).await?;
        let mut index = OutcomeIndex::default();
        index.reserve(outcome_capacity, query_capacity);
        index.passes = passes;
        index.horizon = log.horizon();
        index.has_labels = outcomes.columns().iter().any(|(name, _)| name == LABEL);
        index.classes = options.classes;
        index.drops_strays = options.drops_strays;
        index.training_rows = options.training_rows;
        Ok(Self { predictions, queries, outcomes, current: None, index, _memory: memory })
    }

    pub(super) fn columns(&self) -> &[(String, ColumnType)] {
        self.predictions.columns()
    }

    /// Returns `true` if some rows were logged with inputs, but without this one.
    pub(super) fn omits_input(&self, name: &str) -> bool {
        let column = format!("{INPUT}{name}");
        let mut layouts = self.predictions.layouts().iter();
        layouts.any(|names| !names.contains(&column) && names.iter().any(|name| name.starts_with(INPUT)))
    }

    pub(super) fn counts(&self) -> JoinCounts {
        self.index.counts
    }

    /// Returns the time at which the latest outcome arrived.
    pub(super) fn last_outcome_ms(&self) -> Option<i64> {
        self.outcomes.bounds().map(|(_, last)| last[0])
    }

    /// Returns the type of [`JoinedBatch::stored`], or `None` if there are no outcomes.
    pub(super) fn outcome_type(&self) -> Option<ColumnType> {
        let r#type = if self.index.has_labels { ColumnType::Text } else { ColumnType::Float };
        (self.outcomes.max_rows() > 0).then_some(r#type)
    }

    /// For a finished join, returns the time after which its outcomes favor the classes that are known sooner.
    pub(super) fn fair_until_ms(&self) -> Option<i64> {
        self.index.delays.fair_until_ms()
    }

    /// Ignores the outcomes of later queries.
    pub(super) fn end_at(&mut self, until_ms: i64) {
        self.index.until_ms = Some(until_ms);
    }

    /// Starts a finished join again, on the same rows.
    pub(super) fn rewind(&mut self) {
        self.index.pass = 0;
        self.index.counts = JoinCounts::default();
        self.index.delays = ClassDelays::default();
    }

    pub(super) async fn next_batch(&mut self) -> Result<Option<JoinedBatch>, Problem> {
        while self.index.pass < self.index.passes {
            let Some(reader) = &mut self.current else {
                self.load_partition().await?;
                self.current = Some(self.predictions.clone());
                continue;
            };
            if let Some(rows) = reader.next_batch().await? {
                return update(&mut self.index, move |index| index.probe(&rows)).await?.map(Some);
            }
            update(&mut self.index, OutcomeIndex::finish_pass).await?;
            self.current = None;
        }
        Ok(None)
    }

    async fn load_partition(&mut self) -> Result<(), Problem> {
        let mut outcomes = self.outcomes.clone();
        while let Some(rows) = outcomes.next_batch().await? {
            update(&mut self.index, move |index| index.add_outcomes(&rows)).await?;
        }
        if !update(&mut self.index, OutcomeIndex::finish_outcomes).await? {
            return Ok(());
        }
        // Decoding the inputs is most of the work, and unique IDs do without them.
        if !self.index.training_rows.is_empty() || self.load_queries(false).await? {
            self.load_queries(true).await?;
        }
        update(&mut self.index, OutcomeIndex::answer).await
    }

    /// Returns `true` if an ID has several queries.
    async fn load_queries(&mut self, with_inputs: bool) -> Result<bool, Problem> {
        let mut queries = self.queries.clone();
        if !with_inputs {
            queries.retain_columns(|name| name == ID);
        }
        self.index.clear_queries();
        while let Some(rows) = queries.next_batch().await? {
            update(&mut self.index, move |index| index.add_queries(&rows)).await??;
        }
        update(&mut self.index, OutcomeIndex::finish_queries).await
    }
}

fn partition_bytes([outcomes, queries]: [u64; 2]) -> u64 {
    outcomes * OUTCOME_BYTES + queries * QUERY_BYTES
}

/// Returns the number of passes, and the numbers of outcomes and queries to expect in each.
fn plan(rows: [u64; 2], max_bytes: u64) -> (u64, [u64; 2]) {
    // The margin covers partitions that are larger by chance.
    let padded = rows.map(|rows| rows + rows / 32);
    let passes = partition_bytes(padded).div_ceil(max_bytes.clamp(MIN_PARTITION_BYTES, MAX_PARTITION_BYTES));
    (passes.max(1), padded.map(|rows| rows / passes.max(1)))
}

/// Changes `state` on a blocking thread.
pub(super) async fn update<S: Default + Send + 'static, T: Send + 'static>(
    state: &mut S,
    change: impl FnOnce(&mut S) -> T + Send + 'static,
) -> Result<T, Problem> {
    let mut owned = std::mem::take(state);
    let (result, owned) =
        tokio::task::spawn_blocking(move || (change(&mut owned), owned)).await.map_err(internal_error)?;
    *state = owned;
    Ok(result)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_fits_its_memory_for_any_number_of_rows() {
        for rows in [[0, 0], [1, 10_000_000], [10_000_000, 10_000_000], [1_000_000_000, 5]] {
            for max_bytes in [20 << 20, 140 << 20] {
                let (passes, capacity) = plan(rows, max_bytes);
                assert!((0..2).all(|at| passes * (capacity[at] + 1) > rows[at]));
                assert!(partition_bytes(capacity) <= max_bytes);
            }
        }
    }
}

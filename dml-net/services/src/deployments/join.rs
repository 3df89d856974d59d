//! Joins logged predictions with the latest outcome of each ID, in bounded memory.
//!
//! This is the simple hash join of DeWitt et al. (1984, "Implementation techniques for main memory database systems"):
//! each pass over both streams handles one partition of the IDs.

use std::{collections::HashMap, sync::Arc};

use arrow_array::{
    Array, ArrayRef, BooleanArray, Float64Array, RecordBatch, StringArray, cast::AsArray, types::Float64Type,
};
use arrow_select::filter::filter_record_batch;
use dml_core::{
    ColumnType, Note,
    ledger::{Deployment, Item, Key, LogSettings, Namespace, Selector},
};
use dml_net_protocol::{format::counted, ledger::Consistency, problem::Problem, view::Lineage};
use dml_net_transport::memory::{MemoryUse, Reservation};
use dml_net_worker::{
    serving::{
        LogPart,
        log_columns::{ID, INPUT},
        request_ids::{self, GENERATED_ID_COLUMN, canonical},
    },
    streams::{Selection, Stream, StreamReader, now_ms},
};

pub(super) use super::log_outputs::{Outputs, Side};
use super::{
    log_outputs::{strings, text},
    log_settings::TURN_ON,
    status::{self, own_key},
};
use crate::{
    Context,
    ledger::UserLedger,
    lookup::internal_error,
    registry::{contract::Contract, versions::version_view},
};

/// The stored columns of an outcome beside its ID. Each row has one of them.
pub(super) const VALUE: &str = "value";
pub(super) const LABEL: &str = "label";

/// The most slots of the hash table, and the size of each.
const MAX_SLOTS: u64 = 1 << 22;
const SLOT_BYTES: u64 = size_of::<([u64; 2], Outcome)>() as u64 + 1;

/// The most replaced values that are remembered per ID, so that a few IDs cannot overfill their partition.
const MAX_HISTORY: u8 = 32;

/// The memory for the chunks that are being read and for the caller's statistics, per row and at most.
const WORKING_BYTES_PER_ROW: u64 = 512;
const MAX_WORKING_BYTES: u64 = 96 << 20;

/// The log of a deployment that the user may access.
#[derive(Clone)]
pub(super) struct DeploymentLog {
    pub(super) cx: Context,
    pub(super) key: Key,
    pub(super) deployment: Deployment,
    settings: LogSettings,
}

impl DeploymentLog {
    pub(super) async fn open(ledger: &UserLedger, name: &str) -> Result<Self, Problem> {
        let key = own_key(ledger, Namespace::Deployment, name)?;
        let deployment = status::deployment(ledger, &key, false).await?.deployment;
        let no_log =
            || Problem::not_found(format!("the deployment '{name}' has no prediction log: {TURN_ON}"));
        let settings = deployment.log.as_deref().cloned().ok_or_else(no_log)?;
        Ok(Self { cx: ledger.cx.clone(), key, deployment, settings })
    }

    pub(super) fn stream(&self, part: LogPart) -> Stream {
        part.stream(&self.key, &self.settings)
    }

    /// Returns the name of the IDs in users' tables.
    pub(super) fn id_column(&self) -> &str {
        self.settings.id_column.as_deref().unwrap_or(GENERATED_ID_COLUMN)
    }

    /// Opens a stream. Segments expire whole, so it skips their rows that are past the retention.
    pub(super) async fn read(&self, part: LogPart, mut range: Selection) -> Result<StreamReader, Problem> {
        let retention_ms = (self.settings.retention_seconds as i64).saturating_mul(1000);
        range.since_ms = range.since_ms.max(Some(now_ms().saturating_sub(retention_ms)));
        self.cx.worker.streams.read(&self.stream(part), range).await
    }

    /// Starts joining a range of predictions with all outcomes.
    pub(super) async fn join(
        &self,
        part: LogPart,
        range: Selection,
        with_inputs: bool,
    ) -> Result<Join, Problem> {
        let mut predictions = self.read(part, range).await?;
        if !with_inputs {
            predictions.retain_columns(|name| !name.starts_with(INPUT));
        }
        let outcomes = self.read(LogPart::Outcomes, Selection::default()).await?;
        let budget = &self.cx.worker.memory;
        let (passes, capacity) = plan(outcomes.max_rows(), budget.capacity() / 3);
        let working =
            (WORKING_BYTES_PER_ROW * (predictions.max_rows() + outcomes.max_rows())).min(MAX_WORKING_BYTES);
        let table_bytes = (capacity * 8 / 7).next_power_of_two() * SLOT_BYTES;
        let memory = budget.reserve_toward(MemoryUse::Request, table_bytes + working).await?;
        let index = OutcomeIndex {
            outcomes: HashMap::with_capacity(capacity as usize),
            has_labels: outcomes.columns().iter().any(|(name, _)| name == LABEL),
            passes,
            ..OutcomeIndex::default()
        };
        Ok(Join { predictions, outcomes, current: None, index, unmatched: 0, _memory: memory })
    }

    /// Returns a logged version, unless it has been purged.
    async fn version(&self, model: &str) -> Result<Option<Item>, Problem> {
        let Some((name, number)) = model.rsplit_once('@') else { return Ok(None) };
        let ledger = UserLedger::new(&self.cx, Consistency::Linearizable);
        let key = ledger.key(Namespace::Model, &format!("{}:{name}", self.key.owner()))?;
        match ledger.get(key, Selector::Number(number.parse().map_err(internal_error)?)).await {
            Err(problem) if problem.status == 404 => Ok(None),
            found => found.map(Some),
        }
    }

    pub(super) async fn lineage(&self, model: &str) -> Result<Option<Lineage>, Problem> {
        let Some(item) = self.version(model).await? else { return Ok(None) };
        Ok(Some(version_view(&item, "")?.lineage))
    }

    pub(super) async fn contract(&self, model: &str) -> Result<Option<Contract>, Problem> {
        let Some(item) = self.version(model).await? else { return Ok(None) };
        Box::pin(Contract::of_version(&self.cx, &item)).await.map(Some)
    }

    /// Returns the contract of the serving version. If that has no target, it is `outcome`.
    pub(super) async fn serving_contract(&self) -> Result<Contract, Problem> {
        let serving =
            self.deployment.serving.as_ref().ok_or_else(|| status::undeployed(&self.key, self.cx.own()))?;
        let mut contract = self.contract(&serving.to_string()).await?.unwrap_or_default();
        if contract.target.is_empty() {
            contract.target = "outcome".into();
        }
        Ok(contract)
    }
}

/// Returns the number of passes, and the number of outcomes to expect in each.
fn plan(outcomes: u64, max_bytes: u64) -> (u64, u64) {
    let slots = 1_u64 << (max_bytes / SLOT_BYTES).clamp(1 << 16, MAX_SLOTS).ilog2();
    // A table doubles when it is 7/8 full. The margin covers partitions that are larger by chance.
    let passes = outcomes.div_ceil(slots * 5 / 6).max(1);
    (passes, outcomes.div_ceil(passes) * 103 / 100)
}

/// A sequence of joined rows. They are in the order of their times within each pass.
pub(super) struct Join {
    /// Both streams at their starts, so that all passes read the same rows.
    predictions: StreamReader,
    outcomes: StreamReader,
    /// The predictions that remain in this pass.
    current: Option<StreamReader>,
    index: OutcomeIndex,
    /// The number of IDs whose outcome had no prediction, in the finished passes.
    pub(super) unmatched: u64,
    _memory: Reservation,
}

impl Join {
    pub(super) fn columns(&self) -> &[(String, ColumnType)] {
        self.predictions.columns()
    }

    /// Returns `true` if some rows were logged with inputs, but without this one.
    pub(super) fn omits_input(&self, name: &str) -> bool {
        let column = format!("{INPUT}{name}");
        let mut layouts = self.predictions.layouts().iter();
        layouts.any(|names| !names.contains(&column) && names.iter().any(|name| name.starts_with(INPUT)))
    }

    /// Returns the number of predictions so far whose outcome an earlier one has too.
    pub(super) fn repeats(&self) -> u64 {
        self.index.repeats
    }

    /// Returns a warning if a correction was undone for any of the predictions so far.
    pub(super) fn reversion_warning(&self) -> Option<Note> {
        let message = format!(
            "the latest outcome of {} is a value that had been corrected: if an older table was sent again, as by a rerun or a backfill, send the corrections again",
            counted(self.index.reverted, "ID")
        );
        (self.index.reverted > 0).then(|| Note::warning("reverted-outcomes", message))
    }

    /// Returns the type of [`JoinedBatch::stored`], or `None` if there are no outcomes.
    pub(super) fn outcome_type(&self) -> Option<ColumnType> {
        let r#type = if self.index.has_labels { ColumnType::Text } else { ColumnType::Float };
        (self.outcomes.max_rows() > 0).then_some(r#type)
    }

    /// Starts a finished join again, on the same rows.
    pub(super) fn rewind(&mut self) {
        self.index.pass = 0;
        self.index.repeats = 0;
        self.index.reverted = 0;
        self.unmatched = 0;
    }

    pub(super) async fn next_batch(&mut self) -> Result<Option<JoinedBatch>, Problem> {
        while self.index.pass < self.index.passes {
            let Some(reader) = &mut self.current else {
                let mut outcomes = self.outcomes.clone();
                while let Some(rows) = outcomes.next_batch().await? {
                    update(&mut self.index, move |index| index.insert(&rows)).await?;
                }
                self.current = Some(self.predictions.clone());
                continue;
            };
            if let Some(rows) = reader.next_batch().await? {
                return update(&mut self.index, move |index| index.probe(&rows)).await?.map(Some);
            }
            self.unmatched += update(&mut self.index, OutcomeIndex::finish_pass).await?;
            self.current = None;
        }
        Ok(None)
    }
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

/// Logged rows with their outcomes, which are null where there are none.
pub(super) struct JoinedBatch {
    pub(super) rows: RecordBatch,
    pub(super) outcomes: StringArray,
    /// The same outcomes, as numbers unless the log has labels.
    pub(super) stored: ArrayRef,
}

impl JoinedBatch {
    pub(super) fn side(&self, side: Side) -> Outputs<'_> {
        Outputs::new(&self.rows, side)
    }

    pub(super) fn outcome(&self, row: usize) -> Option<&str> {
        text(Some(&self.outcomes), row).map(canonical)
    }
}

#[derive(Clone, Copy)]
struct Outcome {
    value: f64,
    /// An index into [`OutcomeIndex::labels`], or [`u32::MAX`] for a number.
    label: u32,
    is_matched: bool,
    /// The position of this value among the ID's distinct values, in the order of their first arrival.
    revision: u8,
    /// The ID's highest revision. A lower `revision` means that a correction was undone.
    last_revision: u8,
}

impl Outcome {
    /// Returns the key under which this value of an ID is remembered. It never equals the ID's key.
    fn history_key(self, id: [u64; 2]) -> [u64; 2] {
        [id[0] ^ self.value.to_bits(), id[1] ^ (u64::from(self.label) + 1)]
    }
}

/// The outcomes of one partition of the IDs.
#[derive(Default)]
struct OutcomeIndex {
    /// Each ID's latest outcome, and the values that it replaced. A row adds at most one entry, as [`plan`] assumes.
    outcomes: HashMap<[u64; 2], Outcome>,
    labels: Vec<String>,
    label_indices: HashMap<String, u32>,
    has_labels: bool,
    repeats: u64,
    /// The number of matched IDs whose correction was undone.
    reverted: u64,
    pass: u64,
    passes: u64,
}

impl OutcomeIndex {
    /// Sampling uses the other half of the key. Rows without an ID belong to the first pass.
    fn is_in_pass(&self, key: Option<[u64; 2]>) -> bool {
        key.map_or(0, |key| key[1] % self.passes) == self.pass
    }

    /// Adds outcomes, which replace earlier ones.
    fn insert(&mut self, rows: &RecordBatch) {
        let ids = strings(rows, ID);
        let labels = strings(rows, LABEL);
        let values = rows.column_by_name(VALUE).and_then(|values| values.as_primitive_opt::<Float64Type>());
        for row in 0..rows.num_rows() {
            let Some(key) = text(ids, row).map(request_ids::key).filter(|key| self.is_in_pass(Some(*key)))
            else {
                continue;
            };
            let label = text(labels, row).map_or(u32::MAX, |label| self.intern(label));
            let value =
                values.filter(|values| values.is_valid(row)).map_or(f64::NAN, |values| values.value(row));
            self.set(key, Outcome { value, label, is_matched: false, revision: 0, last_revision: 0 });
        }
    }

    /// Sets the latest outcome of an ID, and gives it its revision.
    fn set(&mut self, key: [u64; 2], new: Outcome) {
        let old = *self.outcomes.entry(key).or_insert(new);
        if old.history_key(key) == new.history_key(key) {
            return;
        }
        if old.revision < MAX_HISTORY {
            // A replaced value must not count as an outcome without a prediction.
            self.outcomes.insert(old.history_key(key), Outcome { is_matched: true, ..old });
        }
        let earlier = self.outcomes.get(&new.history_key(key));
        let revision = earlier.map_or(old.last_revision.saturating_add(1), |earlier| earlier.revision);
        let last_revision = old.last_revision.max(revision);
        self.outcomes.insert(key, Outcome { revision, last_revision, ..new });
    }

    fn intern(&mut self, label: &str) -> u32 {
        if let Some(index) = self.label_indices.get(label) {
            return *index;
        }
        let index = self.labels.len() as u32;
        self.labels.push(label.into());
        self.label_indices.insert(label.into(), index);
        index
    }

    /// Returns the rows of this pass with their outcomes.
    fn probe(&mut self, rows: &RecordBatch) -> Result<JoinedBatch, Problem> {
        let ids = strings(rows, ID);
        let mut is_selected = Vec::with_capacity(rows.num_rows());
        let mut found: Vec<Option<Outcome>> = Vec::new();
        for row in 0..rows.num_rows() {
            let key = text(ids, row).map(request_ids::key);
            let is_in_pass = self.is_in_pass(key);
            is_selected.push(is_in_pass);
            if is_in_pass {
                found.push(key.and_then(|key| self.find(key)));
            }
        }
        let as_text = |outcome: Outcome| {
            self.labels.get(outcome.label as usize).cloned().unwrap_or_else(|| outcome.value.to_string())
        };
        let outcomes: StringArray = found.iter().map(|outcome| outcome.map(as_text)).collect();
        let stored: ArrayRef = if self.has_labels {
            Arc::new(outcomes.clone())
        } else {
            Arc::new(
                found.iter().map(|outcome| outcome.map(|outcome| outcome.value)).collect::<Float64Array>(),
            )
        };
        let rows = filter_record_batch(rows, &BooleanArray::from(is_selected)).map_err(internal_error)?;
        Ok(JoinedBatch { rows, outcomes, stored })
    }

    fn find(&mut self, key: [u64; 2]) -> Option<Outcome> {
        let outcome = self.outcomes.get_mut(&key)?;
        self.repeats += u64::from(outcome.is_matched);
        self.reverted += u64::from(!outcome.is_matched && outcome.revision < outcome.last_revision);
        outcome.is_matched = true;
        Some(*outcome)
    }

    /// Moves to the next partition. Returns the number of outcomes that no prediction matched.
    fn finish_pass(&mut self) -> u64 {
        self.pass += 1;
        self.outcomes.drain().filter(|(_, outcome)| !outcome.is_matched).count() as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(ids: impl Iterator<Item = Option<String>>, value: f64) -> RecordBatch {
        let ids: ArrayRef = Arc::new(StringArray::from(Vec::from_iter(ids)));
        let values: ArrayRef = Arc::new(Float64Array::from(vec![value; ids.len()]));
        RecordBatch::try_from_iter([(ID, ids), (VALUE, values)]).unwrap()
    }

    #[test]
    fn any_number_of_passes_gives_each_row_once_with_its_latest_outcome() {
        let predictions = table((0..100).map(|n| Some(n.to_string())).chain([None]), 0.0);
        for passes in [1, 4] {
            let mut index = OutcomeIndex { passes, ..OutcomeIndex::default() };
            let mut joined = Vec::new();
            let mut unmatched = 0;
            for _ in 0..passes {
                index.insert(&table((50..110).map(|n| Some(n.to_string())), 1.5));
                index.insert(&table((90..100).map(|n| Some(format!("{n}.0"))), 2.5));
                assert!(index.outcomes.len() as u64 <= 120 / passes);
                let batch = index.probe(&predictions).unwrap();
                for (row, id) in strings(&batch.rows, ID).unwrap().iter().enumerate() {
                    joined.push((
                        id.map_or(-1, |id| id.parse::<i32>().unwrap()),
                        batch.outcome(row).map(String::from),
                    ));
                }
                unmatched += index.finish_pass();
            }
            joined.sort();
            let latest = |n: i32| (n >= 50).then(|| String::from(if n < 90 { "1.5" } else { "2.5" }));
            assert_eq!(joined, Vec::from_iter((-1..100).map(|n| (n, latest(n)))));
            assert_eq!(unmatched, 10);
        }
    }

    #[test]
    fn an_id_is_reverted_until_its_last_correction_is_sent_again() {
        let ids = |count: usize| std::iter::repeat_n(Some(String::from("a")), count);
        let histories = [
            ("00", 0),
            ("011", 0),
            ("010", 1),
            ("0100", 1),
            ("0101", 0),
            ("0120", 1),
            ("01201", 1),
            ("0102", 0),
        ];
        for (history, reverted) in histories {
            let mut numbers = OutcomeIndex { passes: 1, ..OutcomeIndex::default() };
            let mut labels = OutcomeIndex { passes: 1, has_labels: true, ..OutcomeIndex::default() };
            for digit in history.chars().map(String::from) {
                let rows = table(ids(1), digit.parse().unwrap());
                numbers.insert(&rows);
                let label: ArrayRef = Arc::new(StringArray::from(vec![digit]));
                labels.insert(
                    &RecordBatch::try_from_iter([(ID, rows.column(0).clone()), (LABEL, label)]).unwrap(),
                );
            }
            for mut index in [numbers, labels] {
                assert!(index.outcomes.len() <= history.len());
                let batch = index.probe(&table(ids(2), 0.0)).unwrap();
                assert!(history.ends_with(batch.outcome(0).unwrap()));
                assert_eq!(index.reverted, reverted, "{history}");
                assert_eq!(index.finish_pass(), 0);
            }
        }
    }

    #[test]
    fn the_table_fits_its_memory_for_any_number_of_outcomes() {
        for outcomes in [0, 3_495_253, 10_000_000, 1_000_000_000] {
            for max_bytes in [20 << 20, 140 << 20] {
                let (passes, capacity) = plan(outcomes, max_bytes);
                assert!(passes * capacity >= outcomes);
                assert!((capacity * 8 / 7).next_power_of_two() * SLOT_BYTES <= max_bytes);
            }
        }
    }
}

//! Adding the true values of logged predictions. A table is checked as a whole before any of it is stored.

use std::{collections::BTreeMap, sync::Arc};

use arrow_array::{
    Array, ArrayRef, BooleanArray, RecordBatch, StringArray, cast::AsArray, types::Float64Type,
};
use arrow_select::filter::filter_record_batch;
use dml_compute::table::{
    self, ChunkSpool, InputSignature, OutputFormat, ReadOptions, RowDecoder, TableError,
};
use dml_core::{ColumnType, ErrorCode, Note, Scope, ledger::Namespace};
use dml_net_protocol::{
    format::{abbreviate, counted},
    literal,
    problem::Problem,
    routes::FILE_PREFIX,
    view::{DownloadOptions, OutcomesQuery, OutcomesView},
};
use dml_net_worker::{
    audit,
    serving::{LogPart, log_columns::ID, request_ids::canonical},
    streams::{Selection, now_ms},
};
use futures_util::{StreamExt, TryStreamExt};
use tokio::runtime::Handle;

use super::{
    Deployments,
    join::{DeploymentLog, LABEL, VALUE},
};
use crate::{
    Requester,
    byte_stream::ByteStream,
    content::ContentReader,
    datasets::{import::resolve_dataset, upload::TableUpload},
    download::StoredTable,
    ledger::UserLedger,
    lookup::internal_error,
    quotas::admission::StorageQuota,
    registry::contract::Contract,
};

/// The size from which a table waits in a temporary file until it has been checked.
const SPOOL_BYTES: usize = 4 << 20;

/// The memory for the spool, and for storing one of its chunks.
const WORKING_BYTES: u64 = 2 * table::CHUNK_BYTES;

/// The limits on the distinct labels of one table, and on the length of each.
const MAX_LABELS: usize = 10_000;
const MAX_LABEL_BYTES: usize = 1024;

/// The spellings that mean a missing value, unless they are classes.
const MISSING: [&str; 6] = ["", "na", "n/a", "nan", "null", "none"];

/// The spellings that training reads as each boolean.
const BOOLEANS: [[&str; 5]; 2] = [["false", "no", "f", "n", "0"], ["true", "yes", "t", "y", "1"]];

impl Deployments<'_> {
    /// Adds a table of outcomes. Once the upload is admitted, `unpack` finds the table in `bytes`.
    pub async fn add_outcomes<F: Future<Output = Result<TableUpload, Problem>>>(
        &self,
        user: &Requester,
        name: &str,
        query: OutcomesQuery,
        mut options: ReadOptions,
        bytes: ByteStream,
        unpack: impl FnOnce(ByteStream) -> F,
    ) -> Result<OutcomesView, Problem> {
        let ledger = self.0.ledger(user, Scope::Write)?;
        let log = DeploymentLog::open(&ledger, name).await?;
        let table = OutcomeTable::new(log.id_column(), query.column, log.serving_contract().await?)?;
        let permit = log.cx.upload_permits.acquire().await?;
        let upload = match &query.dataset {
            Some(dataset) => TableUpload::new(stored_table(&ledger, dataset).await?, false),
            None => unpack(permit.preemptible(bytes)).await?,
        };
        upload.options.iter().try_for_each(|(name, value)| options.set(name, value))?;
        let add = move || permit.read_table(WORKING_BYTES, || table.add(&log, options, upload));
        let view = tokio::task::spawn_blocking(add).await.map_err(internal_error)??;
        audit::note("outcomes", view.outcomes);
        Ok(view)
    }
}

/// Streams a dataset, or a versioned file that is given as `file:NAME`.
async fn stored_table(ledger: &UserLedger, name: &str) -> Result<ByteStream, Problem> {
    let cx = &ledger.cx;
    if let Some(file) = name.strip_prefix(FILE_PREFIX) {
        let item = ledger.resolve(Namespace::File, file).await?;
        return Ok(ContentReader::open(cx, &item).await?.read(0..u64::MAX));
    }
    let dataset = resolve_dataset(cx, name, None).await?;
    let mut table =
        StoredTable::of_dataset(cx, dataset.id, OutputFormat::Arrow, DownloadOptions::default()).await?;
    table.text_columns = dataset.time_spellings;
    Ok(table
        .read(cx.worker.clone())
        .map_err(|error| error.downcast::<Problem>().unwrap_or_else(internal_error))
        .boxed())
}

/// Converts a user's table to stored outcomes.
struct OutcomeTable {
    /// The ID and the outcome.
    columns: [(String, ColumnType); 2],
    contract: Contract,
    /// The stored form of each label in the table, or `None` if it means a missing value.
    labels: BTreeMap<String, Option<String>>,
}

impl OutcomeTable {
    fn new(id_column: &str, column: Option<String>, contract: Contract) -> Result<Self, Problem> {
        let column = column.unwrap_or_else(|| contract.target.clone());
        if column == id_column {
            return Err(Problem::of(
                ErrorCode::BadQuery,
                format!("{column:?} is the ID column: name the column with the true values"),
            ));
        }
        let r#type = if contract.is_classifier { ColumnType::Text } else { ColumnType::Float };
        Ok(Self {
            columns: [(id_column.into(), ColumnType::Text), (column, r#type)],
            contract,
            labels: BTreeMap::new(),
        })
    }

    /// Reads, checks and stores a table. Blocks.
    fn add(
        mut self,
        log: &DeploymentLog,
        options: ReadOptions,
        upload: TableUpload,
    ) -> Result<OutcomesView, Problem> {
        let mut signature = InputSignature::declared(self.columns.clone());
        signature.missing.clone_from(&self.contract.missing);
        let reader =
            RowDecoder::new(signature, options).reader().skipping_unused_columns().allowing_no_rows();
        let mut spool = ChunkSpool::within(SPOOL_BYTES);
        let mut notes = match reader.assuming_json(upload.is_json).read(upload.body, &mut spool) {
            Ok(summary) => summary.notes,
            Err(TableError::HeaderOnly { .. }) if spool.rows() == 0 => Vec::new(),
            Err(TableError::EmptyFile) if spool.rows() == 0 => {
                // Empty JSON has no header, but any other table without one may come from a failed export.
                let message =
                    "the table has neither rows nor columns: if you expected outcomes, check its source";
                Vec::from_iter((!upload.is_json).then(|| Note::warning("empty-outcomes", message)))
            }
            Err(error) => return Err(error.into()),
        };
        notes.retain(|note| note.warning);
        let mut outcomes = 0;
        for chunk in spool.chunks() {
            outcomes += self.convert(&chunk?)?.num_rows() as u64;
        }
        if outcomes < spool.rows() {
            let message =
                format!("skipped {} without an ID or a value", counted(spool.rows() - outcomes, "row"));
            notes.push(Note::warning("incomplete-outcomes", message));
        }
        notes.extend(self.unknown_classes());
        if outcomes > 0 {
            self.store(log, &mut spool, outcomes)?;
        }
        Ok(literal!(OutcomesView { outcomes, notes }))
    }

    fn store(&mut self, log: &DeploymentLog, spool: &mut ChunkSpool, outcomes: u64) -> Result<(), Problem> {
        /// The usual size of a compressed outcome.
        const STORED_BYTES: u64 = 16;
        let runtime = Handle::current();
        let quota = runtime.block_on(StorageQuota::of(&log.cx, log.key.owner()))?;
        let _space = quota
            .map(|quota| runtime.block_on(quota.reserve(&log.cx, outcomes * STORED_BYTES)))
            .transpose()?;
        // A correction must follow what it corrects, even if this worker's clock is behind.
        let earlier = runtime.block_on(log.read(LogPart::Outcomes, Selection::default()))?.bounds();
        let time_ms = now_ms().max(earlier.map_or(0, |(_, last)| last[0] + 1));
        for chunk in spool.chunks() {
            let rows = self.convert(&chunk?)?;
            runtime.block_on(log.cx.worker.streams.write(&log.stream(LogPart::Outcomes), time_ms, rows))?;
        }
        Ok(())
    }

    /// Returns the rows that have both an ID and a value.
    fn convert(&mut self, chunk: &RecordBatch) -> Result<RecordBatch, Problem> {
        let names: Vec<&str> =
            chunk.schema_ref().fields().iter().map(|field| field.name().as_str()).collect();
        let found = table::find_columns(&self.columns.clone().map(|(name, _)| name), &names)?;
        let wanted =
            found.into_iter().zip(&self.columns).map(|(at, (_, r#type))| (names[at].to_string(), *r#type));
        let rows = table::cast(chunk, &Vec::from_iter(wanted))?;
        let (name, values) = match rows.column(1).as_string_opt::<i32>() {
            Some(labels) => (LABEL, self.convert_labels(labels)?),
            None => (VALUE, rows.column(1).clone()),
        };
        let numbers = values.as_primitive_opt::<Float64Type>();
        let has_value =
            |row: usize| values.is_valid(row) && numbers.is_none_or(|numbers| numbers.value(row).is_finite());
        let ids = rows.column(0).as_string::<i32>().iter().enumerate();
        let is_complete: Vec<bool> =
            ids.map(|(row, id)| id.is_some_and(|id| !id.trim().is_empty()) && has_value(row)).collect();
        let rows = RecordBatch::try_from_iter([(ID, rows.column(0).clone()), (name, values)])
            .map_err(internal_error)?;
        filter_record_batch(&rows, &BooleanArray::from(is_complete)).map_err(internal_error)
    }

    fn convert_labels(&mut self, labels: &StringArray) -> Result<ArrayRef, Problem> {
        for label in labels.iter().flatten() {
            if self.labels.contains_key(label) {
                continue;
            }
            if self.labels.len() == MAX_LABELS || label.len() > MAX_LABEL_BYTES {
                let detail = format!(
                    "the outcomes of a classifier may have {MAX_LABELS} labels of {MAX_LABEL_BYTES} bytes each: check that {:?} is the right column",
                    self.columns[1].0
                );
                return Err(Problem::of(ErrorCode::WrongType, detail));
            }
            self.labels.insert(label.into(), spelling(label, &self.contract.classes).map(Into::into));
        }
        Ok(Arc::new(labels.iter().map(|label| self.labels.get(label?)?.as_deref()).collect::<StringArray>()))
    }

    fn unknown_classes(&self) -> Option<Note> {
        let classes = &self.contract.classes;
        let unknown =
            self.labels.values().flatten().find(|label| !classes.is_empty() && !classes.contains(*label))?;
        let message = format!(
            "the serving version has no class {:?}, so its predictions for such outcomes count as wrong; its classes are {}",
            abbreviate(unknown, 40),
            abbreviate(&classes.join(", "), 200)
        );
        Some(Note::warning("unknown-class", message).in_column(&self.columns[1].0))
    }
}

/// Returns a label as the model spells it, or `None` if it means a missing value.
fn spelling<'a>(label: &'a str, classes: &'a [String]) -> Option<&'a str> {
    let is_among =
        |text: &str, words: &[&str]| words.iter().any(|word| word.eq_ignore_ascii_case(canonical(text)));
    let is_synonym = |class: &&String| {
        canonical(class).eq_ignore_ascii_case(canonical(label))
            || class.parse::<f64>().is_ok_and(|number| label.trim().parse::<f64>() == Ok(number))
            || (classes.len() == 2
                && BOOLEANS.iter().any(|words| is_among(class, words) && is_among(label, words)))
    };
    let class = classes.iter().find(|class| *class == label).or_else(|| classes.iter().find(is_synonym));
    class.map(String::as_str).or_else(|| (!is_among(label, &MISSING)).then(|| label.trim()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_get_the_spelling_of_their_classes() {
        let booleans = ["false", "true"].map(String::from);
        let found = ["Yes", "0.0", "NA", "maybe"].map(|label| spelling(label, &booleans));
        assert_eq!(found, [Some("true"), Some("false"), None, Some("maybe")]);
        let grades = ["1.1", "1.10", "None"].map(String::from);
        assert_eq!(["1.10", "None"].map(|label| spelling(label, &grades)), [Some("1.10"), Some("None")]);
    }
}

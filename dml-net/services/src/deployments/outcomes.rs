//! Adding the true values of logged predictions. A table is checked as a whole before any of it is stored.

use std::{
    collections::BTreeMap,
    io::{self, Read, Seek},
    sync::Arc,
};

use arrow_array::{
    Array, ArrayRef, BooleanArray, RecordBatch, StringArray,
    cast::AsArray,
    types::{Float64Type, Int64Type, TimestampMillisecondType},
};
use arrow_select::filter::filter_record_batch;
use dml_compute::{
    metrics::matching_class,
    table::{
        self, ChunkSpool, InputSignature, OutputFormat, ReadOptions, RowDecoder, TableError, TableReader,
    },
};
use dml_core::{ColumnType, ErrorCode, Note, Scope, ledger::Namespace};
use dml_net_protocol::{
    format::{abbreviate, counted, span},
    problem::Problem,
    routes::FILE_PREFIX,
    view::{DownloadOptions, OutcomesQuery, OutcomesView},
};
use dml_net_worker::{
    audit,
    serving::{LogPart, log_columns::ID},
    streams::{Selection, now_ms},
};
use futures_util::{StreamExt, TryStreamExt};
use tokio::runtime::Handle;

use super::{
    DAY_MS, Deployments,
    actuals::ActualsTable,
    deployment_log::DeploymentLog,
    outcome_index::{LABEL, QUERY_TIME, VALUE},
    retraining::serving_kind,
    status::{self, own_key},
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
pub(super) const SPOOL_BYTES: usize = 4 << 20;

/// The memory for the spool, and for storing one of its chunks.
const WORKING_BYTES: u64 = 2 * table::CHUNK_BYTES;

/// The limits on the distinct labels of one table, and on the length of each.
const MAX_LABELS: usize = 10_000;
const MAX_LABEL_BYTES: usize = 1024;

/// The spellings that mean a missing value, unless they are classes.
const MISSING: [&str; 6] = ["", "na", "n/a", "nan", "null", "none"];

impl Deployments<'_> {
    /// Adds a table of outcomes or, for a forecaster and a table without IDs, of actual values. Once the upload is admitted, `unpack` finds the table in `bytes`.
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
        let key = own_key(&ledger, Namespace::Deployment, name)?;
        let deployment = status::deployment(&ledger, &key, false).await?.deployment;
        let forecasts = serving_kind(&ledger, &key, &deployment).await?.capabilities().forecasts;
        if query.require_history && !forecasts {
            let detail =
                format!("'{name}' serves no forecaster, and so has no history: remove require_history");
            return Err(Problem::of(ErrorCode::BadQuery, detail));
        }
        let mut by_id = None;
        if (deployment.log.is_some() && !query.require_history) || !forecasts {
            let log = DeploymentLog::of(&ledger, key.clone(), deployment.clone())?;
            by_id = Some((OutcomeTable::new(log.id_column(), &query, log.serving_contract().await?)?, log));
        }
        let actuals = match forecasts {
            true => Some(Box::pin(ActualsTable::new(&ledger, key, deployment, query.clone())).await?),
            false => None,
        };
        let permit = ledger.cx.upload_permits.acquire().await?;
        let upload = match &query.dataset {
            Some(dataset) => TableUpload::new(stored_table(&ledger, dataset).await?, false),
            None => unpack(permit.preemptible(bytes)).await?,
        };
        upload.options.iter().try_for_each(|(name, value)| options.set(name, value))?;
        let working_bytes = WORKING_BYTES + actuals.as_ref().map_or(0, |actuals| actuals.working_bytes);
        let add =
            move || permit.read_table(working_bytes, || add_table(&ledger, by_id, actuals, options, upload));
        let view = tokio::task::spawn_blocking(add).await.map_err(internal_error)??;
        audit::note("outcomes", view.outcomes);
        Ok(view)
    }
}

/// Adds a table in the way that the deployment offers. If it offers both, the ID column decides. Blocks.
fn add_table(
    ledger: &UserLedger,
    by_id: Option<(OutcomeTable, DeploymentLog)>,
    actuals: Option<ActualsTable>,
    options: ReadOptions,
    upload: TableUpload,
) -> Result<OutcomesView, Problem> {
    let TableUpload { mut body, is_json, .. } = upload;
    match (by_id, actuals) {
        (Some((table, log)), None) => table.add(&log, options, body, is_json),
        (None, Some(actuals)) => actuals.add(ledger, options, body, is_json),
        (Some((table, log)), Some(actuals)) => {
            let mut file = tempfile::tempfile().map_err(internal_error)?;
            io::copy(&mut body, &mut file).map_err(TableError::from)?;
            file.rewind().map_err(internal_error)?;
            match table.add(&log, options.clone(), &file, is_json) {
                Err(problem)
                    if problem.is(ErrorCode::MissingColumn)
                        && problem.column.as_deref() == Some(log.id_column()) =>
                {
                    file.rewind().map_err(internal_error)?;
                    actuals.add(ledger, options, file, is_json)
                }
                added => added,
            }
        }
        (None, None) => Err(Problem::internal("the deployment takes neither outcomes nor actual values")),
    }
}

/// Reads a table that may be empty into `spool`, and returns the warnings. Blocks.
pub(super) fn read_rows(
    reader: TableReader,
    body: impl Read,
    is_json: bool,
    spool: &mut ChunkSpool,
) -> Result<Vec<Note>, Problem> {
    let mut notes = match reader.allowing_no_rows().assuming_json(is_json).read(body, spool) {
        Ok(summary) => summary.notes,
        Err(TableError::HeaderOnly { .. }) if spool.rows() == 0 => Vec::new(),
        Err(TableError::EmptyFile) if spool.rows() == 0 => {
            // Empty JSON has no header, but any other table without one may come from a failed export.
            let message =
                "the table has neither rows nor columns: if you expected outcomes, check its source";
            Vec::from_iter((!is_json).then(|| Note::warning("empty-outcomes", message)))
        }
        Err(error) => return Err(error.into()),
    };
    notes.retain(|note| note.warning);
    Ok(notes)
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
    /// The ID, the outcome and, if there is one, the time of the query.
    columns: Vec<(String, ColumnType)>,
    contract: Contract,
    /// The stored form of each label in the table, or `None` if it means a missing value.
    labels: BTreeMap<String, Option<String>>,
}

impl OutcomeTable {
    fn new(id_column: &str, query: &OutcomesQuery, contract: Contract) -> Result<Self, Problem> {
        let column = query.column.clone().unwrap_or_else(|| contract.target.clone());
        if column == id_column {
            return Err(Problem::of(
                ErrorCode::BadQuery,
                format!("{column:?} is the ID column: name the column with the true values"),
            ));
        }
        if let Some(time) = query.time.as_ref().filter(|time| **time == column || *time == id_column) {
            let detail = format!(
                "{time:?} has the IDs or the true values: name the column with the times of the queries"
            );
            return Err(Problem::of(ErrorCode::BadQuery, detail));
        }
        let r#type = if contract.is_classifier { ColumnType::Text } else { ColumnType::Float };
        let mut columns = vec![(id_column.into(), ColumnType::Text), (column, r#type)];
        columns.extend(query.time.clone().map(|time| (time, ColumnType::DateTime)));
        Ok(Self { columns, contract, labels: BTreeMap::new() })
    }

    /// Reads, checks and stores a table. Blocks.
    fn add(
        mut self,
        log: &DeploymentLog,
        options: ReadOptions,
        body: impl Read,
        is_json: bool,
    ) -> Result<OutcomesView, Problem> {
        let mut signature = InputSignature::declared(self.columns.clone());
        signature.missing.clone_from(&self.contract.missing);
        let reader = RowDecoder::new(signature, options).reader().skipping_unused_columns();
        let mut spool = ChunkSpool::within(SPOOL_BYTES);
        let mut notes = read_rows(reader, body, is_json, &mut spool)?;
        let mut outcomes = 0;
        let mut times = QueryTimes::default();
        for chunk in spool.chunks() {
            let rows = self.convert(&chunk?)?;
            outcomes += rows.num_rows() as u64;
            times.add(&rows, log);
        }
        if outcomes < spool.rows() {
            let parts = if self.columns.len() > 2 { "an ID, a value or a time" } else { "an ID or a value" };
            let message = format!("skipped {} without {parts}", counted(spool.rows() - outcomes, "row"));
            notes.push(Note::warning("incomplete-outcomes", message));
        }
        notes.extend(times.warnings(log));
        notes.extend(self.unknown_classes());
        if outcomes > 0 {
            self.store(log, &mut spool, outcomes)?;
        }
        Ok(OutcomesView { outcomes, notes })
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

    /// Returns the rows that have a value in each column.
    fn convert(&mut self, chunk: &RecordBatch) -> Result<RecordBatch, Problem> {
        let names: Vec<&str> =
            chunk.schema_ref().fields().iter().map(|field| field.name().as_str()).collect();
        let found =
            table::find_columns(&Vec::from_iter(self.columns.iter().map(|(name, _)| name.clone())), &names)?;
        let wanted =
            found.into_iter().zip(&self.columns).map(|(at, (_, r#type))| (names[at].to_string(), *r#type));
        let rows = table::cast(chunk, &Vec::from_iter(wanted))?;
        let (name, values) = match rows.column(1).as_string_opt::<i32>() {
            Some(labels) => (LABEL, self.convert_labels(labels)?),
            None => (VALUE, rows.column(1).clone()),
        };
        let times = rows.columns().get(2).map(|times| times.as_primitive::<TimestampMillisecondType>());
        let numbers = values.as_primitive_opt::<Float64Type>();
        let has_value =
            |row: usize| values.is_valid(row) && numbers.is_none_or(|numbers| numbers.value(row).is_finite());
        let has_time = |row: usize| times.is_none_or(|times| times.is_valid(row));
        let ids = rows.column(0).as_string::<i32>().iter().enumerate();
        let is_complete: Vec<bool> = ids
            .map(|(row, id)| id.is_some_and(|id| !id.trim().is_empty()) && has_value(row) && has_time(row))
            .collect();
        let mut columns = vec![(ID, rows.column(0).clone()), (name, values)];
        columns.extend(
            times.map(|times| (QUERY_TIME, Arc::new(times.reinterpret_cast::<Int64Type>()) as ArrayRef)),
        );
        let rows = RecordBatch::try_from_iter(columns).map_err(internal_error)?;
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
        let effect = if classes.len() == 2 { "are left out of its metrics" } else { "count as wrong" };
        let message = format!(
            "the serving version has no class {:?}, so its predictions for such outcomes {effect}; its classes are {}",
            abbreviate(unknown, 40),
            abbreviate(&classes.join(", "), 200)
        );
        Some(Note::warning("unknown-class", message).in_column(&self.columns[1].0))
    }
}

/// The counts of the outcomes that name a time at which the log has no queries.
#[derive(Default)]
struct QueryTimes {
    expired: u64,
    future: u64,
}

impl QueryTimes {
    fn add(&mut self, rows: &RecordBatch, log: &DeploymentLog) {
        let Some(times) = rows.column_by_name(QUERY_TIME) else { return };
        let times = times.as_primitive::<Int64Type>().values();
        // The margins cover dates and time zones.
        let earliest_ms = log.horizon().since_ms - DAY_MS;
        let latest_ms = now_ms() + DAY_MS;
        self.expired += times.iter().filter(|time_ms| **time_ms < earliest_ms).count() as u64;
        self.future += times.iter().filter(|time_ms| **time_ms > latest_ms).count() as u64;
    }

    fn warnings(&self, log: &DeploymentLog) -> impl Iterator<Item = Note> {
        let expired = format!(
            "the queries of {} have expired, because the log keeps them for {}: deploy with a longer --log-retention",
            counted(self.expired, "outcome"),
            span(log.settings.retention_seconds)
        );
        let future = format!(
            "the time of {} is in the future: give the time of each query",
            counted(self.future, "outcome")
        );
        let all = [(self.expired, "short-retention", expired), (self.future, "misdated-outcomes", future)];
        all.into_iter()
            .filter(|(count, ..)| *count > 0)
            .map(|(_, code, message)| Note::warning(code, message))
    }
}

/// Returns a label as the model spells it, or `None` if it means a missing value.
fn spelling<'a>(label: &'a str, classes: &'a [String]) -> Option<&'a str> {
    let class = matching_class(label, classes).map(|class| classes[class].as_str());
    class.or_else(|| {
        Some(label.trim()).filter(|label| !MISSING.iter().any(|word| word.eq_ignore_ascii_case(label)))
    })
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

//! Runs a query in the embedded SQLite.

use std::{collections::BTreeMap, sync::Arc};

use dml_net_protocol::{
    format::{count, counted},
    problem::Problem,
    view::DatasetView,
};
use dml_net_sql::{Database, QueryLimits, QueryResult, on_query_thread, to_sql_instant};
use serde_json::Value;
use tokio::{runtime::Handle, sync::Semaphore};

use super::{
    arguments::{SqlArguments, SqlOutput},
    blocking,
    output::{ResultRows, ResultSummary},
};
use crate::{StepContext, StepError};

/// The number of queries that run at once in a process. They share SQLite's memory limit.
static QUERY_PERMITS: Semaphore = Semaphore::const_new(4);

/// The memory of a query for its page cache, a sort and the rows being loaded. Aggregates announce their own.
const QUERY_BYTES: u64 = 64 << 20;

pub(super) async fn run(
    arguments: Arc<SqlArguments>,
    tables: Vec<(String, DatasetView)>,
    context: StepContext,
) -> Result<(ResultSummary, ResultRows), StepError> {
    let limits = arguments.query_limits().map_err(StepError::permanent)?;
    context.progress("waiting for other queries");
    let permit = QUERY_PERMITS.acquire().await;
    context.reserve_memory(QUERY_BYTES).await;
    blocking(move || {
        let _permit = permit;
        let runtime = Handle::current();
        let result = on_query_thread(|| execute(&arguments, &tables, limits, &context, &runtime))?;
        context.add_notes(&result.warnings);
        let (formats, notes) = if arguments.output == SqlOutput::Dataset {
            context.add_notes(&result.storage_warnings);
            result.formats(&tables)?
        } else {
            Default::default()
        };
        context.add_notes(&notes);
        let summary = ResultSummary {
            columns: result.columns.clone(),
            rows: result.rows,
            formats,
            time_spellings: result.time_spellings.clone(),
        };
        Ok((summary, ResultRows::Sqlite(Box::new(result))))
    })
    .await
}

/// Loads the tables and runs the query. This blocks.
fn execute(
    arguments: &SqlArguments,
    tables: &[(String, DatasetView)],
    limits: QueryLimits,
    context: &StepContext,
    runtime: &Handle,
) -> Result<QueryResult, Problem> {
    let attempt = context.clone();
    let mut database = Database::new(limits, move || attempt.is_stopped())?;
    for (table, dataset) in tables {
        let columns: Vec<_> =
            dataset.columns.iter().map(|column| (column.name.clone(), column.r#type)).collect();
        database.create_table(table, &columns)?;
        database.set_spellings(table, &dataset.time_spellings);
        let mut loaded = 0;
        context.client().read_batches(runtime, dataset, |rows| {
            context.progress(format!("loading {table}: {} of {} rows", count(loaded), count(dataset.rows)));
            loaded += rows.num_rows() as u64;
            database.insert(table, &rows).map(|()| true)
        })?;
    }
    context.progress("running the query");
    let on_progress = |rows| context.progress(format!("running the query: {}", counted(rows, "row")));
    let run = || database.run(&arguments.query, &bindings(arguments, context), &arguments.types, on_progress);
    let memory = context.memory();
    memory.metered(QUERY_BYTES.min(memory.bytes()), Some(runtime.clone()), run)
}

/// Returns the values of the placeholders.
fn bindings(arguments: &SqlArguments, context: &StepContext) -> BTreeMap<String, Value> {
    let mut bindings = context.bindings();
    // As text, RFC 3339 does not sort like the results of SQLite's date functions.
    for name in ["interval_start", "interval_end"] {
        let converted = bindings.get(name).and_then(Value::as_str).and_then(to_sql_instant);
        bindings.extend(converted.map(|instant| (name.into(), instant.into())));
    }
    bindings.extend(arguments.bind.clone());
    bindings
}

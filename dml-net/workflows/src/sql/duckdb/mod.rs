//! Runs a query in DuckDB's command-line program, with which it exchanges Parquet files in a scratch directory.

mod columns;
mod formats;
mod limits;
mod offsets;
mod order;
mod outline;
mod process;
mod program;
mod quote;
mod result;
mod tables;
mod text;
mod times;

use std::{collections::BTreeSet, path::PathBuf};

use dml_core::{Note, WorkerResources};
use dml_net_protocol::{
    format::{counted, size},
    view::DatasetView,
};
use dml_net_transport::{memory::child::sacrifice_first, process::ScratchDirectory};
use serde_json::Value;

pub use self::text::duckdb_tables;
use self::{limits::Limits, outline::Outline, process::Process};
pub(super) use self::{limits::THREAD_MEMORY, result::ResultFile, text::QueryText};
use super::{
    arguments::{SqlArguments, SqlOutput},
    output::{ResultRows, ResultSummary},
};
use crate::{StepContext, StepError};

/// A query that declares no memory gets half of the worker's, but this much if the worker has it.
const PREFERRED_MEMORY: u64 = 1 << 30;

/// A worker's DuckDB program, and the resources for its queries.
pub(crate) struct DuckDb {
    program: PathBuf,
    memory: u64,
    threads: usize,
}

impl DuckDb {
    /// The capability that a worker with DuckDB advertises, and that its steps require.
    pub(crate) const CAPABILITY: &'static str = "engine=duckdb";

    pub(crate) fn find(worker: &WorkerResources) -> Option<Self> {
        let threads = worker.threads as usize;
        Some(Self { program: program::find()?, memory: worker.memory, threads })
    }

    /// Returns the memory that a query should get.
    fn wanted_memory(&self, arguments: &SqlArguments, declared: Option<u64>) -> Result<u64, String> {
        let wanted = arguments.memory_limit()?.or(declared).unwrap_or(PREFERRED_MEMORY.max(self.memory / 2));
        Ok(wanted.min(declared.unwrap_or(self.memory)).max(THREAD_MEMORY))
    }

    fn limits(&self, arguments: &SqlArguments, memory: u64) -> Result<Limits, String> {
        let threads = arguments.limits.threads.map_or(self.threads, |limit| self.threads.min(limit.get()));
        let threads = (memory / THREAD_MEMORY).min(threads as u64).max(1) as usize;
        Ok(Limits { query: arguments.query_limits()?, memory, threads })
    }
}

/// Runs a query. Dropping the future kills the process and removes its files.
pub(super) async fn run(
    arguments: &SqlArguments,
    tables: &[(String, DatasetView)],
    context: &StepContext,
) -> Result<(ResultSummary, ResultRows), StepError> {
    let Some(duckdb) = &context.options().duckdb else {
        return Err(StepError::new("this worker lacks DuckDB: run `pip install duckdb-cli`, and restart it"));
    };
    let wanted = duckdb.wanted_memory(arguments, context.declared_memory()).map_err(StepError::permanent)?;
    context.reserve_memory(wanted).await;
    let memory = context.memory().bytes().clamp(THREAD_MEMORY, wanted);
    let limits = duckdb.limits(arguments, memory).map_err(StepError::permanent)?;
    let directory = scratch_directory()?;
    let mut process = Process::start(&duckdb.program, directory.path(), limits)?;
    let id = process.id().inspect(|id| sacrifice_first(*id));
    let (summary, is_final) = tokio::select! {
        executed = execute(&mut process, arguments, tables, context) => executed?,
        error = limits.exceeded(id, directory.path()) => return Err(error),
    };
    drop(process);
    limits.check_disk(directory.path()).await?;
    Ok((summary, ResultRows::DuckDb(ResultFile { directory, is_final })))
}

fn scratch_directory() -> Result<ScratchDirectory, StepError> {
    ScratchDirectory::new("duckdb").map_err(|error| {
        StepError::new(format!("cannot create a directory for the query: {error}; check the worker's TMPDIR"))
    })
}

/// Writes the result's file. Returns its summary, and whether it [is final](ResultFile::is_final).
async fn execute(
    process: &mut Process<'_>,
    arguments: &SqlArguments,
    tables: &[(String, DatasetView)],
    context: &StepContext,
) -> Result<(ResultSummary, bool), StepError> {
    let limits = process.limits;
    let version = process.restrict().await?;
    let threads = counted(limits.threads as u64, "thread");
    context.log(format!("DuckDB {version} with {threads} and {}", size(limits.memory)));

    let text = QueryText::check(&arguments.query).map_err(StepError::permanent)?;
    let query = bind(process, &text, arguments, context).await?;
    let outline = Outline::parse(process, &query).await?;
    context.add_notes(&outline.warnings(&text));
    let (query, warning) = times::convert_zones(&query, &outline, tables)?;
    context.add_notes(warning.as_slice());
    for (table, dataset) in tables {
        tables::declare(process, table, dataset).await?;
    }
    let columns = columns::describe(process, &query, &arguments.types).await?;

    context.add_notes(&times::spelling_warnings(process, &query, &text, tables).await?);
    let reads_text = tables.iter().any(|(_, dataset)| !offsets::text_columns(&text, dataset).is_empty());
    let casts_text = reads_text && offsets::casts_text(process, &query).await?;
    let names = (!outline.needs_all_columns()).then(|| text.words());
    for (table, dataset) in tables {
        if dataset.rows > 0 && outline.reads(table) {
            tables::load(process, table, dataset, names.as_ref(), context).await?;
            if casts_text {
                for column in offsets::text_columns(&text, dataset) {
                    context.add_notes(offsets::column_warning(process, table, column).await?.as_slice());
                }
            }
        }
    }
    context.progress("running the query");
    let query = order::stabilize(process, &query, columns.len(), context).await?;
    let is_dataset = arguments.output == SqlOutput::Dataset;
    let is_final = is_dataset && columns.iter().all(|column| column.file_type == column.r#type);
    result::write(process, &query, &columns, is_final).await?;

    let (conditions, warnings): (Vec<String>, Vec<Note>) =
        columns.iter().filter_map(|column| column.loss.clone()).unzip();
    let counts = result::scan(process, &columns, &conditions).await?;
    if counts.rows > limits.query.rows {
        return Err(limits.rows_error());
    }
    for (warning, _) in warnings.into_iter().zip(counts.matches).filter(|(_, matches)| *matches > 0) {
        context.add_notes(&[warning]);
    }
    let formats = if is_dataset {
        formats::inherit(process, &outline, &columns, tables, context).await?
    } else {
        Default::default()
    };
    let time_spellings = times::inherit_spellings(&outline, &columns, tables);
    context.add_notes(&times::lost_spellings(&text, &outline, &columns, &time_spellings, tables));
    let columns = columns.into_iter().map(|column| (column.name, column.r#type)).collect();
    Ok((ResultSummary { columns, rows: counts.rows, formats, time_spellings }, is_final))
}

/// Stores the values of the placeholders in variables, and returns the query that reads those.
async fn bind(
    process: &mut Process<'_>,
    text: &QueryText<'_>,
    arguments: &SqlArguments,
    context: &StepContext,
) -> Result<String, StepError> {
    let bindings = context.bindings();
    let warning = offsets::warning(text, |name| arguments.bind.get(name).or(bindings.get(name)));
    context.add_notes(warning.as_slice());
    let params = context.params();
    let placeholders = text.placeholders();
    let mut defined = BTreeSet::new();
    let mut expressions = Vec::new();
    for &(name, _) in &placeholders {
        let value = arguments.bind.get(name).or(bindings.get(name));
        let value =
            value.ok_or_else(|| StepError::permanent(format!("the placeholder :{name} has no value")))?;
        // A variable would give these a type, and they must fit any.
        if value.is_null() || value.as_array().is_some_and(|items| items.iter().all(Value::is_null)) {
            expressions.push(quote::constant(value));
            continue;
        }
        let cast = match name {
            _ if arguments.bind.contains_key(name) || params.contains_key(name) => "",
            "interval_start" | "interval_end" => "::timestamp",
            "start_date" | "end_date" => "::date",
            _ => "",
        };
        // Variables are numbered, because their names ignore case.
        let number = placeholders.iter().take_while(|(other, _)| *other != name).count();
        if defined.insert(number) {
            let statement = format!("set variable p{number} = {}{cast}", quote::constant(value));
            let set = process.execute(&statement).await;
            set.map_err(|error| StepError::permanent(format!("cannot bind :{name}: {error}")))?;
        }
        expressions.push(format!("getvariable('p{number}')"));
    }
    Ok(text.substitute(&expressions))
}

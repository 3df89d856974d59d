//! The `sql` step, and feature sets in other steps.

mod arguments;

use std::{collections::BTreeMap, sync::Arc};

use async_trait::async_trait;
use dml_compute::table::{ERROR_COLUMN, OutputFormat, to_json_rows};
use dml_net_client::{ClientError, client::upload_batches};
use dml_net_protocol::{
    format::{count, counted},
    problem::Problem,
    view::{DatasetDetails, failed_rows},
};
use dml_net_sql::{
    Database, PartialDates, QueryLimits, QueryResult, on_query_thread, over_limit, to_sql_instant,
};
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::{Map, Value};
use tokio::{runtime::Handle, sync::Semaphore};

use self::arguments::{SqlArguments, SqlOutput};
use crate::{
    context::StepContext,
    step::{Step, StepCheck, StepError},
};

/// The number of queries that run at once in a process. They share SQLite's memory limit.
static QUERY_PERMITS: Semaphore = Semaphore::const_new(4);

/// The size at which reading a result as data stops. The limit on a step's outputs is lower, and is checked later.
const MAX_DATA_BYTES: usize = 1 << 20;

/// Runs a query over datasets.
pub(crate) struct SqlStep;

/// The result of a query.
#[derive(Default, Serialize, JsonSchema)]
pub(crate) struct SqlOutputs {
    /// The ID of the result. Null if `output` is not `dataset`, or if there are no rows.
    #[schemars(with = "String")]
    dataset: Option<String>,
    /// The number of rows.
    rows: u64,
    /// The first column, if `output` is `values`.
    values: Vec<Value>,
    /// The rows as objects, if `output` is `records`.
    records: Vec<Map<String, Value>>,
}

#[async_trait]
impl Step for SqlStep {
    const NAME: &'static str = "sql";
    const VERBATIM: &'static [&'static str] = &["query"];
    type Arguments = SqlArguments;
    type Outputs = SqlOutputs;

    fn check(&self, arguments: &SqlArguments, check: &mut StepCheck) {
        arguments.check(check);
    }

    async fn run(&self, arguments: SqlArguments, context: &StepContext) -> Result<SqlOutputs, StepError> {
        let limits = arguments.query_limits().map_err(StepError::permanent)?;
        let mut tables = Vec::new();
        for (table, dataset) in &arguments.tables {
            tables.push((table.clone(), context.client().get_dataset(dataset).await?));
        }
        let mentions_errors = arguments.query.to_ascii_lowercase().contains(ERROR_COLUMN);
        let name = arguments.name.clone().unwrap_or_else(|| context.default_name());
        let output = arguments.output;
        let allow_empty = arguments.allow_empty;
        context.progress("waiting for other queries");
        let permit = QUERY_PERMITS.acquire().await;
        let tables = Arc::new(tables);
        let sources = tables.clone();
        let attempt = context.clone();
        let result = blocking(move || {
            let _permit = permit;
            let runtime = Handle::current();
            on_query_thread(|| execute(&arguments, &sources, limits, &attempt, &runtime))
        });
        let result = result.await?;
        if !mentions_errors && !result.columns.iter().any(|(name, _)| name == ERROR_COLUMN) {
            reject_failed_rows(&tables)?;
        }
        let columns: Vec<_> =
            result.columns.iter().map(|(name, r#type)| format!("{name} {}", r#type.name())).collect();
        context.log(format!("the result has {}: {}", counted(result.rows, "row"), columns.join(", ")));

        let mut outputs = SqlOutputs { rows: result.rows, ..SqlOutputs::default() };
        match output {
            SqlOutput::Dataset if result.rows == 0 && allow_empty => {}
            SqlOutput::Dataset if result.rows == 0 => {
                return Err(StepError::permanent(
                    "the query returned no rows, but a dataset needs at least one: check its conditions, or set \
                     allow_empty = true in the step",
                ));
            }
            SqlOutput::Dataset => {
                context.progress(format!("storing {}", counted(result.rows, "row")));
                let sources = tables.clone();
                let ((formats, notes), result) =
                    blocking(move || Ok((result.formats(&sources)?, result))).await?;
                context.add_notes(&notes);
                let upload =
                    |chunks| context.client().upload(&name, OutputFormat::Arrow.media_type(), chunks);
                let dataset = upload_batches(move |sink| result.for_each_batch(sink), upload).await?;
                // A query that changes nothing yields its table, which must keep its formats.
                let unchanged = tables.iter().find(|(_, table)| table.id == dataset.id);
                let formats = unchanged.map_or(&formats, |(_, table)| &table.formats);
                if !formats.is_empty() {
                    context.client().set_dataset_formats(&dataset.id.to_string(), formats).await?;
                }
                outputs.dataset = Some(dataset.id.to_string());
            }
            SqlOutput::Values => {
                let first = result.columns.first().map(|(name, _)| name.clone()).unwrap_or_default();
                let records = blocking(move || records(&result)).await?;
                outputs.values = records.into_iter().filter_map(|mut record| record.remove(&first)).collect();
            }
            SqlOutput::Records => outputs.records = blocking(move || records(&result)).await?,
        }
        Ok(outputs)
    }
}

/// Fails if a table has failed rows, which a query that drops their errors would turn into valid ones.
fn reject_failed_rows(tables: &[(String, DatasetDetails)]) -> Result<(), StepError> {
    for (table, dataset) in tables {
        let failed = failed_rows(&dataset.view);
        if failed > 0 {
            let rows = counted(failed, "row");
            return Err(StepError::permanent(format!(
                "{rows} of table '{table}' could not be read, and the query would treat the invalid values as missing: \
                 select \"{ERROR_COLUMN}\" to keep such rows marked as failed, or skip them with WHERE \"{ERROR_COLUMN}\" IS NULL"
            )));
        }
    }
    Ok(())
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Problem> + Send + 'static,
) -> Result<T, StepError> {
    Ok(tokio::task::spawn_blocking(work).await.map_err(StepError::new)?.map_err(ClientError::from)?)
}

/// Loads the tables and runs the query. This blocks.
fn execute(
    arguments: &SqlArguments,
    tables: &[(String, DatasetDetails)],
    limits: QueryLimits,
    context: &StepContext,
    runtime: &Handle,
) -> Result<QueryResult, Problem> {
    let attempt = context.clone();
    let mut database = Database::new(limits, move || attempt.is_stopped())?;
    let mut partial_dates = PartialDates::default();
    for (table, dataset) in tables {
        let columns: Vec<_> =
            dataset.columns.iter().map(|column| (column.name.clone(), column.r#type)).collect();
        database.create_table(table, &columns)?;
        let mut loaded = 0;
        context.client().read_batches(runtime, dataset, |rows| {
            context.progress(format!("loading {table}: {} of {} rows", count(loaded), count(dataset.rows)));
            loaded += rows.num_rows() as u64;
            partial_dates.observe(table, &rows);
            database.insert(table, &rows).map(|()| true)
        })?;
        context.log(format!(
            "table {table}: dataset {}, {}",
            dataset.id.short(),
            counted(dataset.rows, "row")
        ));
    }
    context.progress("running the query");
    let on_progress = |rows| context.progress(format!("running the query: {}", counted(rows, "row")));
    let values = bindings(arguments, context);
    let warnings = partial_dates.warnings(&arguments.query, &values);
    if !warnings.is_empty() {
        // The query may have been written when uploads kept such columns as text.
        database.accept_partial_dates()?;
    }
    context.add_notes(&warnings);
    database.run(&arguments.query, &values, &arguments.types, on_progress)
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

fn records(result: &QueryResult) -> Result<Vec<Map<String, Value>>, Problem> {
    let mut records = Vec::new();
    let mut bytes = 0;
    result.for_each_batch(&mut |batch| {
        for record in to_json_rows(&batch) {
            bytes += serde_json::to_vec(&record).map_or(0, |json| json.len());
            records.push(record);
        }
        if bytes > MAX_DATA_BYTES {
            return Err(over_limit(
                "the result is too large for a step's outputs: store it with output = \"dataset\"",
            ));
        }
        Ok(())
    })?;
    Ok(records)
}

/// Applies the feature set `NAME[@VERSION]` to a dataset, and returns the derived dataset's ID.
pub(crate) async fn apply_feature_set(
    context: &StepContext,
    features: &str,
    dataset: &str,
) -> Result<String, StepError> {
    let attempt = context.clone();
    let on_progress = move |rows| attempt.progress(format!("computing features: {}", counted(rows, "row")));
    let name = format!("{}.features", context.default_name());
    let (version, derived) =
        context.client().apply_feature_set(features, dataset, &name, on_progress).await?;
    context.log(format!("the feature set {version} derived the dataset {}", derived.id.short()));
    Ok(derived.id.to_string())
}

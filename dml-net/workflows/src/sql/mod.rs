//! The `sql` step, and feature sets in other steps.

mod arguments;
mod duckdb;
mod output;
mod sqlite;

use std::sync::Arc;

use async_trait::async_trait;
use dml_compute::table::ERROR_COLUMN;
use dml_core::Note;
use dml_net_client::ClientError;
use dml_net_protocol::{
    format::counted,
    problem::Problem,
    view::{DatasetView, failed_rows},
};
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::{Map, Value};

use self::arguments::{SqlArguments, SqlEngine, SqlOutput};
pub(crate) use self::duckdb::DuckDb;
pub use self::duckdb::duckdb_tables;
use crate::{
    context::StepContext,
    step::{Step, StepCheck, StepError},
};

/// Runs a query over datasets.
pub(crate) struct SqlStep;

/// The result of a query.
#[derive(Default, Serialize, JsonSchema)]
pub(crate) struct SqlOutputs {
    /// The ID of the result. Null if `output` is not `dataset`.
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
    const VERBATIM: &'static [&'static str] = &["query", "engine"];
    type Arguments = SqlArguments;
    type Outputs = SqlOutputs;

    fn check(&self, arguments: &SqlArguments, check: &mut StepCheck) {
        check.result_name(arguments.name.as_deref());
        arguments.check(check);
    }

    async fn run(&self, arguments: SqlArguments, context: &StepContext) -> Result<SqlOutputs, StepError> {
        let arguments = Arc::new(arguments);
        let mut tables = Vec::new();
        for (table, dataset) in &arguments.tables {
            let dataset = context.client().dataset(dataset).await?;
            context.log(format!(
                "table {table}: dataset {}, {}",
                dataset.id.short(),
                counted(dataset.rows, "row")
            ));
            tables.push((table.clone(), dataset));
        }
        let (summary, rows) = match arguments.engine {
            SqlEngine::Sqlite => sqlite::run(arguments.clone(), tables.clone(), context.clone()).await?,
            SqlEngine::Duckdb => duckdb::run(&arguments, &tables, context).await?,
        };
        // Storing the result is an upload, which needs memory of its own.
        context.release_working_memory();
        let mentions_errors = arguments.query.to_ascii_lowercase().contains(ERROR_COLUMN);
        if !mentions_errors && !summary.columns.iter().any(|(name, _)| name == ERROR_COLUMN) {
            reject_failed_rows(&tables)?;
        }
        let columns: Vec<_> =
            summary.columns.iter().map(|(name, r#type)| format!("{name} {}", r#type.name())).collect();
        context.log(format!("the result has {}: {}", counted(summary.rows, "row"), columns.join(", ")));

        let mut outputs = SqlOutputs { rows: summary.rows, ..SqlOutputs::default() };
        match arguments.output {
            SqlOutput::Dataset if summary.rows == 0 && !arguments.allow_empty => {
                // A step's error has no code, so this note lets a client recognize it.
                context.add_notes(&[Note::info("no-rows", "no dataset was stored")]);
                return Err(StepError::permanent(
                    "the query returned no rows: check its conditions, or set allow_empty = true in the step",
                ));
            }
            SqlOutput::Dataset => {
                context.progress(format!("storing {}", counted(summary.rows, "row")));
                let name = arguments.name.clone().unwrap_or_else(|| context.default_name());
                outputs.dataset = Some(rows.store(summary, &name, &tables, context).await?);
            }
            SqlOutput::Values => {
                let first = summary.columns.first().map(|(name, _)| name.clone()).unwrap_or_default();
                let records = rows.records(summary, context.clone()).await?;
                outputs.values = records.into_iter().filter_map(|mut record| record.remove(&first)).collect();
            }
            SqlOutput::Records => outputs.records = rows.records(summary, context.clone()).await?,
        }
        Ok(outputs)
    }
}

/// Fails if a table has failed rows, which a query that drops their errors would turn into valid ones.
fn reject_failed_rows(tables: &[(String, DatasetView)]) -> Result<(), StepError> {
    for (table, dataset) in tables {
        let failed = failed_rows(dataset);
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
    context.add_notes(&context.client().feature_set_warnings(features, dataset).await?);
    Ok(derived.id.to_string())
}

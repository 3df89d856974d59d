//! The arguments of the `sql` step, and their checks.

use std::{
    collections::{BTreeMap, BTreeSet},
    num::NonZeroUsize,
};

use bytesize::ByteSize;
use dml_core::ColumnType;
use dml_net_protocol::format::parse_duration;
use dml_net_sql::{MAX_TABLES, QueryLimits, check_query, placeholders};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::Value;

use super::duckdb::{DuckDb, QueryText, THREAD_MEMORY};
use crate::step::{PLACEHOLDER, StepCheck};

/// The maximum number of rows in `values` or `records`.
const MAX_DATA_ROWS: u64 = 1_000;

/// Runs a query over datasets.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct SqlArguments {
    /// A single SELECT statement. `:NAME` is a placeholder for a parameter, an entry of `bind`, `item`,
    /// `interval_start`, `interval_end`, `start_date` or `end_date`.
    pub(super) query: String,
    /// The engine that runs the query, and thus its dialect.
    #[serde(default)]
    pub(super) engine: SqlEngine,
    /// The name or ID of the dataset behind each table of the query.
    #[serde(default)]
    pub(super) tables: BTreeMap<String, String>,
    /// Further values for placeholders, such as the outputs of other steps.
    #[serde(default)]
    pub(super) bind: BTreeMap<String, Value>,
    /// The types of result columns, where the inferred ones are not right.
    #[serde(default)]
    pub(super) types: BTreeMap<String, ColumnType>,
    /// The form of the result.
    #[serde(default)]
    pub(super) output: SqlOutput,
    /// The name of the resulting dataset. Defaults to `WORKFLOW.STEP`.
    pub(super) name: Option<String>,
    /// Store a dataset without rows if the query returns none, instead of failing.
    #[serde(default)]
    pub(super) allow_empty: bool,
    /// The limits at which the query fails.
    #[serde(default)]
    pub(super) limits: SqlLimits,
}

/// The engine of a query.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(super) enum SqlEngine {
    /// SQLite, which every worker has.
    #[default]
    Sqlite,
    /// DuckDB, which must be installed on a worker.
    Duckdb,
}

/// The form of a query's result.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(super) enum SqlOutput {
    /// A dataset.
    #[default]
    Dataset,
    /// The first column as a list.
    Values,
    /// The rows as a list of objects.
    Records,
}

/// The limits of a query.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct SqlLimits {
    /// The time for loading the tables and running the query. Defaults to `10m`.
    time: Option<String>,
    /// The size of the temporary files. Defaults to `10GiB`.
    disk: Option<String>,
    /// The number of rows in the result. Defaults to 100 million.
    rows: Option<u64>,
    /// The memory of DuckDB. Defaults to the step's `requires.memory`, or else to a share of the worker's.
    memory: Option<String>,
    /// The number of DuckDB's threads. Defaults to the worker's.
    pub(super) threads: Option<NonZeroUsize>,
}

impl SqlArguments {
    pub(super) fn check(&self, check: &mut StepCheck) {
        if self.tables.len() > MAX_TABLES {
            check.error("tables", format!("a query can have at most {MAX_TABLES} tables: split it"));
        }
        let placeholders = match self.engine {
            SqlEngine::Sqlite => self.check_sqlite(check),
            SqlEngine::Duckdb => self.check_duckdb(check),
        };
        for name in placeholders {
            if !check.has_binding(name) && !self.bind.contains_key(name) {
                check.error(
                    "query",
                    format!("the placeholder :{name} has no value: add it to the parameters or to bind"),
                );
            }
        }
        if self.name.is_some() && self.output != SqlOutput::Dataset {
            check.error("name", "only a dataset has a name: remove name or output");
        }
        let is_unknown = [&self.limits.time, &self.limits.disk, &self.limits.memory]
            .into_iter()
            .flatten()
            .any(|text| text.contains(PLACEHOLDER));
        if !is_unknown && let Err(message) = self.query_limits().and(self.memory_limit()) {
            check.error("limits", message);
        }
    }

    /// Checks a query for SQLite, and returns its placeholders.
    fn check_sqlite(&self, check: &mut StepCheck) -> BTreeSet<&str> {
        let tables = Vec::from_iter(self.tables.keys().cloned());
        if tables.len() <= MAX_TABLES
            && let Err(problem) = check_query(&self.query, &tables)
        {
            check.error("query", problem);
        }
        if self.limits.memory.is_some() || self.limits.threads.is_some() {
            check.error(
                "limits",
                "only the engine duckdb has limits on memory and threads: choose it, or remove them",
            );
        }
        placeholders(&self.query)
    }

    /// Checks a query for DuckDB, and returns its placeholders.
    fn check_duckdb(&self, check: &mut StepCheck) -> BTreeSet<&str> {
        check.capabilities.insert(DuckDb::CAPABILITY.into());
        match QueryText::check(&self.query) {
            Ok(text) => text.placeholders().into_iter().map(|(name, _)| name).collect(),
            Err(message) => {
                check.error("query", message);
                BTreeSet::new()
            }
        }
    }

    pub(super) fn memory_limit(&self) -> Result<Option<u64>, String> {
        let Some(memory) = &self.limits.memory else { return Ok(None) };
        match memory.parse::<ByteSize>() {
            Ok(size) if size.0 >= THREAD_MEMORY => Ok(Some(size.0)),
            _ => Err(format!(
                "limits.memory is '{memory}', but must be a size of at least {}MiB",
                THREAD_MEMORY >> 20
            )),
        }
    }

    pub(super) fn query_limits(&self) -> Result<QueryLimits, String> {
        let mut limits = QueryLimits::default();
        if let Some(time) = &self.limits.time {
            limits.time = parse_duration(time).ok_or_else(|| {
                format!("limits.time is '{time}', but must be a duration such as 30s or 2h")
            })?;
        }
        if let Some(disk) = &self.limits.disk {
            let bytes = disk.parse::<ByteSize>();
            limits.disk =
                bytes.map_err(|_| format!("limits.disk is '{disk}', but must be a size such as 50GiB"))?.0;
        }
        limits.rows = self.limits.rows.unwrap_or(limits.rows);
        if self.output != SqlOutput::Dataset {
            limits.rows = limits.rows.min(MAX_DATA_ROWS);
        }
        Ok(limits)
    }
}

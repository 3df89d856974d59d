//! The arguments of the `sql` step, and their checks.

use std::collections::BTreeMap;

use bytesize::ByteSize;
use dml_core::ColumnType;
use dml_net_protocol::format::parse_duration;
use dml_net_sql::{MAX_TABLES, QueryLimits, check_query, placeholders};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::Value;

use crate::step::{PLACEHOLDER, StepCheck};

/// The maximum number of rows in `values` or `records`.
const MAX_DATA_ROWS: u64 = 1_000;

/// Runs a query over datasets, in SQLite's dialect.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct SqlArguments {
    /// A single SELECT statement. `:NAME` is a placeholder for a parameter, an entry of `bind`, `item`,
    /// `interval_start` or `interval_end`.
    pub(super) query: String,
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
    /// Succeed without a dataset if the query returns no rows, instead of failing.
    #[serde(default)]
    pub(super) allow_empty: bool,
    /// The limits at which the query fails.
    #[serde(default)]
    limits: SqlLimits,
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
struct SqlLimits {
    /// The time for loading the tables and running the query. Defaults to `10m`.
    time: Option<String>,
    /// The size of the temporary files. Defaults to `10GiB`.
    disk: Option<String>,
    /// The number of rows in the result. Defaults to 100 million.
    rows: Option<u64>,
}

impl SqlArguments {
    pub(super) fn check(&self, check: &mut StepCheck) {
        if self.tables.len() > MAX_TABLES {
            check.error("tables", format!("a query can have at most {MAX_TABLES} tables: split it"));
        } else if let Err(problem) = check_query(&self.query, &Vec::from_iter(self.tables.keys().cloned())) {
            check.error("query", problem);
        }
        for name in placeholders(&self.query) {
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
        let is_unknown = [&self.limits.time, &self.limits.disk]
            .into_iter()
            .flatten()
            .any(|text| text.contains(PLACEHOLDER));
        if !is_unknown && let Err(message) = self.query_limits() {
            check.error("limits", message);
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

//! Maps the columns of a result from DuckDB's types to those of a dataset.

use std::collections::{BTreeMap, BTreeSet};

use dml_core::{ColumnType, Note};
use serde::Deserialize;

use super::{
    process::Process,
    quote::{list, string, subquery},
    tables::sql_type,
};
use crate::StepError;

const MAX_COLUMNS: usize = 2_000;

/// A row of `DESCRIBE`.
#[derive(Deserialize)]
struct Description {
    column_name: String,
    column_type: String,
}

/// A column of the result. In expressions, the columns are named `c0`, `c1` and so on.
pub(super) struct ResultColumn {
    pub(super) name: String,
    /// The type that the result's file has when it is read.
    pub(super) file_type: ColumnType,
    /// The type after the step's `types` are applied.
    pub(super) r#type: ColumnType,
    /// The expression that is written to the file.
    pub(super) expression: String,
    /// A condition for the values in the file that a dataset cannot hold exactly, and the warning for them.
    pub(super) loss: Option<(String, Note)>,
}

/// Returns the columns of a query without running it.
pub(super) async fn describe(
    process: &mut Process<'_>,
    query: &str,
    types: &BTreeMap<String, ColumnType>,
) -> Result<Vec<ResultColumn>, StepError> {
    // Outside the subquery, duplicate names would already have a suffix.
    let select = format!("from {}", subquery(&format!("describe ({query})")));
    let described: Vec<Description> = process.rows(&select).await?;
    if described.len() > MAX_COLUMNS {
        return Err(StepError::permanent(format!(
            "the result has more than {MAX_COLUMNS} columns: select fewer"
        )));
    }
    let names: Vec<String> = described.iter().map(|column| column.column_name.clone()).collect();
    let mut seen = BTreeSet::new();
    if let Some(name) = names.iter().find(|name| !seen.insert(name.to_ascii_lowercase())) {
        return Err(StepError::permanent(format!(
            "the result has two columns named '{name}': rename one with AS"
        )));
    }
    if let Some(name) = types.keys().find(|name| !names.contains(name)) {
        let names = list(names);
        return Err(StepError::permanent(format!(
            "a type is given for '{name}', but the columns of the result are {names}"
        )));
    }
    let columns = described.iter().enumerate();
    columns
        .map(|(index, column)| column.convert(&format!("c{index}"), types.get(&column.column_name).copied()))
        .collect()
}

impl Description {
    /// Returns the type without its parameters.
    fn family(&self) -> &str {
        match self.column_type.split('(').next().unwrap_or_default() {
            _ if self.column_type.ends_with(']') => "LIST",
            "DECIMAL" if self.column_type.ends_with(",0)") => "HUGEINT",
            "UBIGINT" | "UHUGEINT" | "BIGNUM" => "HUGEINT",
            family => family,
        }
    }

    fn file_type(&self, chosen: Option<ColumnType>) -> Result<ColumnType, StepError> {
        Ok(match self.family() {
            "BOOLEAN" => ColumnType::Boolean,
            "FLOAT" | "DOUBLE" => ColumnType::Float,
            "\"NULL\"" => chosen.unwrap_or(ColumnType::Integer),
            _ if chosen == Some(ColumnType::Text) => ColumnType::Text,
            "HUGEINT" if chosen == Some(ColumnType::Float) => ColumnType::Float,
            "TINYINT" | "SMALLINT" | "INTEGER" | "BIGINT" | "HUGEINT" | "UTINYINT" | "USMALLINT"
            | "UINTEGER" => ColumnType::Integer,
            "DECIMAL" => ColumnType::Float,
            "VARCHAR" | "ENUM" | "UUID" | "JSON" | "TIME" | "TIME_NS" | "TIME WITH TIME ZONE" => {
                ColumnType::Text
            }
            "DATE" => ColumnType::Date,
            family if family.starts_with("TIMESTAMP") => ColumnType::DateTime,
            family => {
                let remedy = match family {
                    "INTERVAL" => "write epoch(x) for seconds, or date_diff('day', earlier, later) for days",
                    "BLOB" => "convert it with hex(x)",
                    "LIST" | "STRUCT" | "MAP" => "select its elements, or write unnest(x) or to_json(x)",
                    _ => "cast it to VARCHAR",
                };
                return Err(StepError::permanent(format!(
                    "the column '{}' has the type {}, which a dataset cannot hold: {remedy}",
                    self.column_name, self.column_type
                )));
            }
        })
    }

    fn convert(&self, value: &str, chosen: Option<ColumnType>) -> Result<ResultColumn, StepError> {
        let name = self.column_name.clone();
        let file_type = self.file_type(chosen)?;
        let expression = match (self.family(), file_type) {
            // DuckDB would write these to Parquet as floats.
            ("HUGEINT", ColumnType::Integer) => {
                let message = string(&format!(
                    "the column '{name}' has an integer beyond the signed 64-bit range: cast it to DOUBLE or VARCHAR"
                ));
                format!(
                    "case when {value} is not null and try_cast({value} as bigint) is null then error({message}) \
                     else try_cast({value} as bigint) end"
                )
            }
            // These are rounded when the file is read, after the check for losses.
            ("DECIMAL", ColumnType::Float) | ("TIMESTAMP_NS", ColumnType::DateTime) => value.into(),
            _ => format!("{value}::{}", sql_type(file_type)),
        };
        let loss = self.loss(value, file_type).map(|(condition, message)| {
            (condition, Note::warning("inexact-result", message).in_column(&name))
        });
        Ok(ResultColumn { name, file_type, r#type: chosen.unwrap_or(file_type), expression, loss })
    }

    fn loss(&self, value: &str, file_type: ColumnType) -> Option<(String, &'static str)> {
        let truncated = "times were truncated to milliseconds; to keep all digits, cast them to VARCHAR";
        Some(match (self.family(), file_type) {
            ("TIMESTAMP_NS", ColumnType::DateTime) => {
                (format!("epoch_ns({value}) % 1000000 <> 0"), truncated)
            }
            (_, ColumnType::DateTime) => (format!("epoch_us({value}) % 1000 <> 0"), truncated),
            (_, ColumnType::Text) => (
                format!("{value} = ''"),
                "empty strings became missing values; write nullif(x, '') if that is intended",
            ),
            ("DECIMAL", ColumnType::Float) => {
                let decimal = &self.column_type;
                let scale: i32 = decimal.strip_suffix(')')?.split_once(',')?.1.parse().ok()?;
                // A float holds any 15 digits, so only longer numbers need the slow round trip through text.
                let condition = format!(
                    "case when abs({value}::double) >= 1e{} then \
                     try_cast({value}::varchar::double::varchar as {decimal}) is distinct from {value} end",
                    15 - scale
                );
                (
                    condition,
                    "decimals were rounded to floats; cast them to DOUBLE, or to VARCHAR to keep all digits",
                )
            }
            _ => return None,
        })
    }
}

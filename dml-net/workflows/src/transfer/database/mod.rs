//! Transfers with PostgreSQL and MySQL: the parts that do not depend on the server.
//!
//! An export inserts a marker row into [`MARKER_TABLE`] in the transaction that writes its rows. The marker's primary
//! key is the step's idempotency key, so a later attempt finds it, and an overlapping one waits for the outcome.

mod connect;
mod connect_mysql;
mod connect_postgres;
mod mysql;
mod mysql_export;
mod placeholders;
mod postgres;
mod postgres_export;
mod rows;

use std::{collections::BTreeMap, fmt::Display, time::Duration};

use arrow_array::RecordBatch;
use dml_core::{Column, ColumnType};
use dml_net_protocol::view::DatasetView;
use serde_json::Value;
use tokio::sync::mpsc;

use self::placeholders::{Token, tokenize};
use super::download::DatasetRows;
use crate::{
    connection::{Database, Dialect, Target},
    context::StepContext,
    step::{StepCheck, StepError},
};

/// The table of marker rows, in the schema of the exported table.
const MARKER_TABLE: &str = "dml_exports";

/// Maximum time to connect and to authenticate.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);

/// Idle time after which the client checks that the server is still there.
const KEEPALIVE: Duration = Duration::from_secs(30);

/// Time after which the server rolls back the transaction of a worker that has gone silent, to release its locks.
const IDLE_TRANSACTION_SECONDS: u32 = 300;

/// The longest identifier in PostgreSQL, which silently truncates longer ones.
const MAX_POSTGRES_NAME_BYTES: usize = 63;

/// A query with the values that its placeholders can refer to.
pub(super) struct Query {
    text: String,
    values: BTreeMap<String, Value>,
}

impl Query {
    pub(super) fn new(text: &str, bind: &BTreeMap<String, Value>, context: &StepContext) -> Self {
        let mut values = context.bindings();
        values.extend(bind.clone());
        Self { text: text.into(), values }
    }

    /// Returns the SQL with each placeholder replaced by the result of `bind`, which gets its name and its value.
    fn rewrite(
        &self,
        dialect: Dialect,
        mut bind: impl FnMut(&str, &Value) -> String,
    ) -> Result<String, StepError> {
        let mut sql = String::new();
        for token in tokenize(&self.text, dialect) {
            match token {
                Token::Text(text) => sql.push_str(text),
                Token::Placeholder(name) => {
                    let value = self.values.get(name).ok_or_else(|| StepError::permanent(unbound(name)))?;
                    sql.push_str(&bind(name, value));
                }
            }
        }
        Ok(sql)
    }
}

fn unbound(name: &str) -> String {
    format!("the placeholder :{name} has no value: declare a parameter '{name}', or add it to bind")
}

/// Returns `true` for the placeholders that are bound as instants instead of strings.
fn is_instant(name: &str) -> bool {
    matches!(name, "interval_start" | "interval_end")
}

/// Reports placeholders without values. The dialect is unknown, so only those that both would find count.
pub(super) fn check_query(query: &str, bind: &BTreeMap<String, Value>, check: &mut StepCheck) {
    let in_mysql = tokenize(query, Dialect::Mysql);
    let mut reported = Vec::new();
    for token in tokenize(query, Dialect::Postgres) {
        let Token::Placeholder(name) = token else { continue };
        let has_value = check.has_binding(name) || bind.contains_key(name);
        if !has_value && in_mysql.contains(&token) && !reported.contains(&name) {
            check.error("query", unbound(name));
            reported.push(name);
        }
    }
    if ["${params.", "${run.", "${item"].iter().any(|reference| query.contains(reference)) {
        check.error("query", "a query cannot contain ${…}: write :NAME, and give other values in bind");
    }
}

pub(super) fn check_table(table: &str, check: &mut StepCheck) {
    if table.contains("${") {
        check.error("table", "a table's name cannot contain ${…}");
    } else if table.split('.').any(str::is_empty) || table.split('.').count() > 2 {
        check.error("table", "expected TABLE or SCHEMA.TABLE");
    }
}

/// The database of a connection.
#[derive(Clone, Copy)]
pub(super) struct Source<'a> {
    /// The connection's name.
    pub(super) name: &'a str,
    database: &'a Database,
}

/// An export to a table. Its SQL names are quoted.
struct TableExport<'a> {
    /// The schema, if the step names one, and the table, as they are written in the step.
    schema: Option<&'a str>,
    name: &'a str,
    table: String,
    marker_table: String,
    columns: Vec<(String, ColumnType)>,
    replace: bool,
    rows: DatasetRows,
    context: &'a StepContext,
}

impl TableExport<'_> {
    /// Returns the columns for `INSERT` or `COPY`.
    fn column_list(&self) -> String {
        self.columns.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>().join(", ")
    }

    /// Returns the columns for `CREATE TABLE`.
    fn column_definitions(&self, sql_type: fn(ColumnType) -> &'static str) -> String {
        let definitions = self.columns.iter().map(|(name, r#type)| format!("{name} {}", sql_type(*r#type)));
        definitions.collect::<Vec<_>>().join(", ")
    }

    /// Returns the values of a marker's columns `export_key`, `workflow`, `run`, `step` and `table_name`.
    fn marker(&self) -> [&str; 5] {
        let context = self.context;
        [context.idempotency_key(), context.workflow(), context.run_id(), context.step(), self.name]
    }
}

impl<'a> Source<'a> {
    pub(super) fn of(connection: Option<&str>, context: &'a StepContext) -> Result<Self, StepError> {
        let connection =
            context.options().connections.get(connection.unwrap_or_default(), context.owner())?;
        match &connection.target {
            Target::Database(database) => Ok(Self { name: &connection.name, database }),
            Target::Bucket(_) | Target::Service(_) => {
                Err(connection.wrong_kind("a query or a table", "a database").into())
            }
        }
    }

    /// Returns the query for all rows of a table.
    pub(super) fn select_all(&self, table: &str) -> Result<Query, StepError> {
        let (schema, name) = split_table(table);
        Ok(Query { text: format!("SELECT * FROM {}", self.qualify(schema, name)?), values: BTreeMap::new() })
    }

    /// Runs a query in a read-only transaction, and sends up to `limit` rows in batches.
    pub(super) async fn read(
        self,
        query: &Query,
        limit: u64,
        batches: mpsc::Sender<RecordBatch>,
    ) -> Result<(), StepError> {
        match self.database.dialect {
            Dialect::Postgres => postgres::read(self, query, limit, batches).await,
            Dialect::Mysql => mysql::read(self, query, limit, batches).await,
        }
    }

    /// Writes a dataset to a table, unless an earlier attempt has. Returns `true` if this attempt wrote it.
    pub(super) async fn write(
        self,
        table: &str,
        dataset: &DatasetView,
        replace: bool,
        context: &StepContext,
    ) -> Result<bool, StepError> {
        let (schema, name) = split_table(table);
        if name.eq_ignore_ascii_case(MARKER_TABLE) {
            return Err(StepError::permanent(format!(
                "{MARKER_TABLE} records the exports: choose another table"
            )));
        }
        let quoted = |column: &Column| Ok((self.quote(&column.name)?, column.r#type));
        let export = TableExport {
            schema,
            name,
            table: self.qualify(schema, name)?,
            marker_table: self.qualify(schema, MARKER_TABLE)?,
            columns: dataset.columns.iter().map(quoted).collect::<Result<_, StepError>>()?,
            replace,
            rows: DatasetRows::download(dataset, context).await?,
            context,
        };
        match self.database.dialect {
            Dialect::Postgres => postgres_export::write(self, export).await,
            Dialect::Mysql => mysql_export::write(self, export).await,
        }
    }

    fn qualify(&self, schema: Option<&str>, table: &str) -> Result<String, StepError> {
        let parts: Result<Vec<_>, _> =
            schema.into_iter().chain([table]).map(|part| self.quote(part)).collect();
        Ok(parts?.join("."))
    }

    fn quote(&self, name: &str) -> Result<String, StepError> {
        let invalid = |why: &str| StepError::permanent(format!("the name {name:?} {why}: choose another"));
        match self.database.dialect {
            _ if name.contains('\0') => Err(invalid("contains a NUL character")),
            Dialect::Postgres if name.len() > MAX_POSTGRES_NAME_BYTES => {
                Err(invalid(&format!("exceeds PostgreSQL's limit of {MAX_POSTGRES_NAME_BYTES} bytes")))
            }
            Dialect::Postgres => Ok(format!("\"{}\"", name.replace('"', "\"\""))),
            Dialect::Mysql => Ok(format!("`{}`", name.replace('`', "``"))),
        }
    }

    /// Returns the error for a failure that the server reported, with its SQLSTATE.
    fn server_error(&self, state: &str, message: impl Display) -> StepError {
        let message = format!("the database of the connection '{}' reports: {message}", self.name);
        // The classes are: not supported, cardinality, data, constraint, authorization, catalog, schema and syntax.
        let is_invalid =
            ["0A", "21", "22", "23", "28", "3D", "3F", "42"].iter().any(|class| state.starts_with(class));
        match state {
            // A missing table may yet be created.
            "42P01" | "42S02" => StepError::new(message),
            "25006" => StepError::permanent(format!("{message}; the queries of steps are read-only")),
            _ if is_invalid => StepError::permanent(message),
            _ => StepError::new(message),
        }
    }
}

fn split_table(table: &str) -> (Option<&str>, &str) {
    table.split_once('.').map_or((None, table), |(schema, name)| (Some(schema), name))
}

fn no_columns() -> StepError {
    StepError::permanent("the query returns no columns: write a SELECT statement")
}

fn positional_parameters() -> StepError {
    StepError::permanent("the query has a positional parameter such as $1 or ?: write :NAME instead")
}

/// Runs a cleanup in the background if it is dropped before [`Self::disarm`], as when an attempt is cancelled.
struct CleanupGuard(Option<futures_util::future::BoxFuture<'static, ()>>);

impl CleanupGuard {
    fn new(cleanup: impl Future<Output = ()> + Send + 'static) -> Self {
        Self(Some(Box::pin(cleanup)))
    }

    fn disarm(&mut self) {
        self.0 = None;
    }
}

impl Drop for CleanupGuard {
    fn drop(&mut self) {
        if let Some(cleanup) = self.0.take()
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            runtime.spawn(tokio::time::timeout(CONNECT_TIMEOUT, cleanup));
        }
    }
}

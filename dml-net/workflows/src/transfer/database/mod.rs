//! Transfers with PostgreSQL and MySQL: the parts that do not depend on the server.

mod column;
mod connect;
mod connect_mysql;
mod connect_postgres;
mod decimal;
mod export;
mod export_rows;
mod mysql;
mod mysql_cascades;
mod mysql_export;
mod placeholders;
mod postgres;
mod postgres_export;
mod rows;
mod source_value;
mod value;

use std::{collections::BTreeMap, fmt::Display, time::Duration};

use arrow_array::RecordBatch;
use dml_core::Note;
use serde_json::Value;
use tokio::sync::mpsc;

pub(super) use self::export::{TableOptions, write_table};
use self::{
    placeholders::{Token, tokenize},
    rows::{JsonRow, RowSink},
};
use crate::{
    connection::{Database, Dialect, Target},
    context::StepContext,
    step::{StepCheck, StepError},
};

/// Maximum time to connect and to authenticate.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);

/// Idle time after which the client checks that the server is still there.
const KEEPALIVE: Duration = Duration::from_secs(30);

/// The longest identifier in PostgreSQL, which silently truncates longer ones.
const MAX_POSTGRES_NAME_BYTES: usize = 63;

/// A query with the values that its placeholders can refer to.
pub(super) struct Query {
    text: String,
    values: BTreeMap<String, Value>,
    /// The placeholders of the interval's dates, unless the workflow gives them values of its own.
    dates: Vec<&'static str>,
}

impl Query {
    pub(super) fn new(text: &str, bind: &BTreeMap<String, Value>, context: &StepContext) -> Self {
        let mut values = context.bindings();
        values.extend(bind.clone());
        let params = context.params();
        let mut dates = vec!["start_date", "end_date"];
        dates.retain(|name| !bind.contains_key(*name) && !params.contains_key(*name));
        Self { text: text.into(), values, dates }
    }

    fn is_date(&self, name: &str) -> bool {
        self.dates.contains(&name)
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

impl<'a> Source<'a> {
    pub(super) fn of(connection: Option<&str>, context: &'a StepContext) -> Result<Self, StepError> {
        let connection =
            context.options().connections.get(connection.unwrap_or_default(), context.owner())?;
        match &connection.target {
            Target::Database(database) => {
                context.add_notes(database.warning.as_slice());
                Ok(Self { name: &connection.name, database })
            }
            Target::Bucket(_) | Target::Service(_) => {
                Err(connection.wrong_kind("a query or a table", "a database").into())
            }
        }
    }

    /// Returns the query for all rows of a table.
    pub(super) fn select_all(&self, table: &str) -> Result<Query, StepError> {
        let (schema, name) = split_table(table);
        Ok(Query {
            text: format!("SELECT * FROM {}", self.qualify(schema, name)?),
            values: BTreeMap::new(),
            dates: Vec::new(),
        })
    }

    /// Sends the result of a query in at least one batch. Returns the warnings about changed values, and the names of
    /// the columns of times with a zone.
    pub(super) async fn read(
        self,
        query: &Query,
        batches: mpsc::Sender<RecordBatch>,
    ) -> Result<(Vec<Note>, Vec<String>), StepError> {
        let sink = self.run(query, RowSink::new(Some(batches))).await?;
        let instants = sink.instants.clone();
        let (_, notes) = sink.finish().await?;
        Ok((notes, instants))
    }

    /// Returns the first row of a query, which is empty if there is none, and the warnings about changed values.
    pub(super) async fn first_row(self, query: &Query) -> Result<(JsonRow, Vec<Note>), StepError> {
        self.run(query, RowSink::new(None)).await?.finish().await
    }

    /// Runs a query in a read-only transaction.
    async fn run(self, query: &Query, mut sink: RowSink) -> Result<RowSink, StepError> {
        match self.database.dialect {
            Dialect::Postgres => postgres::read(self, query, &mut sink).await?,
            Dialect::Mysql => mysql::read(self, query, &mut sink).await?,
        }
        Ok(sink)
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
        // The classes are: not supported, cardinality, data, constraint, authorization, catalog, schema, syntax
        // and a view's check option.
        let is_invalid = ["0A", "21", "22", "23", "28", "3D", "3F", "42", "44"]
            .iter()
            .any(|class| state.starts_with(class));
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

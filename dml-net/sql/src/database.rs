//! A private SQLite database for one query: its settings, its tables, its authorizer and its error messages.

use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard},
};

use arrow_array::{ArrayRef, RecordBatch};
use dml_compute::table::TimeSpellings;
use dml_core::ColumnType;
use dml_net_protocol::{format::size, problem::Problem};
use rusqlite::{
    Connection, ErrorCode as SqliteCode, Statement,
    config::DbConfig,
    hooks::{AuthAction, AuthContext, Authorization},
    limits::Limit,
};

use crate::{
    bad_sql,
    functions::{self, Dialect},
    limits::{CACHE_BYTES, MAX_HEAP_BYTES, MAX_VALUE_BYTES, QueryLimits, Watchdog},
    over_limit, time,
    values::{bind_row, declared_type, has_only_partial_dates},
};

/// SQLite's limit on the columns of a table or a result.
const MAX_COLUMNS: usize = 2_000;

const MAX_EXPRESSION_DEPTH: i32 = 500;

const PAGE_BYTES: u64 = 4096;

/// The number of virtual machine instructions between two calls of the watchdog.
const WATCHDOG_PERIOD: i32 = 1_000;

/// The built-in table-valued functions that a query may use.
const TABLE_FUNCTIONS: [&str; 2] = ["json_each", "json_tree"];

/// The functions that depend on the connection or reach outside it, apart from those that start with `sqlite_`.
const IMPURE_FUNCTIONS: [&str; 5] =
    ["changes", "total_changes", "last_insert_rowid", "load_extension", "fts3_tokenizer"];

/// A database that disappears when it is dropped. Run its query on the thread that created it.
#[doc(hidden)]
pub struct Database {
    pub(super) connection: Connection,
    pub(super) limits: QueryLimits,
    pub(super) dialect: Dialect,
    /// The tables, by their names in lowercase.
    pub(super) tables: BTreeMap<String, Table>,
    policy: Arc<Mutex<Policy>>,
}

/// The columns of a table, and what loading it has shown.
#[derive(Default)]
pub(super) struct Table {
    pub(super) columns: Vec<(String, ColumnType)>,
    pub(super) rows: usize,
    /// The positions of the columns with missing values.
    pub(super) nullable: BTreeSet<usize>,
    /// For each column with values, whether all are months or times of day.
    pub(super) partial_dates: BTreeMap<String, bool>,
    pub(super) spellings: TimeSpellings,
}

impl Table {
    fn observe(&mut self, columns: &[ArrayRef], rows: usize) {
        self.rows += rows;
        for (position, ((name, _), values)) in self.columns.iter().zip(columns).enumerate() {
            if values.null_count() > 0 {
                self.nullable.insert(position);
            }
            if values.null_count() < values.len() && self.partial_dates.get(name) != Some(&false) {
                self.partial_dates.insert(name.clone(), has_only_partial_dates(values));
            }
        }
    }
}

/// The state of the authorizer and the watchdog.
#[derive(Default)]
struct Policy {
    /// True once the user's SQL may be prepared. The statements that load the tables are prepared before.
    is_restricted: bool,
    /// The tables that a query may read, in lowercase.
    tables: BTreeSet<String>,
    /// The reason why a callback stopped the statement. SQLite itself reports only that it was stopped.
    violation: Option<Problem>,
}

fn lock(policy: &Mutex<Policy>) -> MutexGuard<'_, Policy> {
    policy.lock().expect("lock poisoned")
}

impl Database {
    /// Creates a database that moves to a temporary file when it outgrows its cache.
    pub fn new(
        limits: QueryLimits,
        is_cancelled: impl Fn() -> bool + Send + 'static,
    ) -> Result<Self, Problem> {
        Self::open(Dialect::Current, limits, is_cancelled)
    }

    pub(super) fn open(
        dialect: Dialect,
        limits: QueryLimits,
        is_cancelled: impl Fn() -> bool + Send + 'static,
    ) -> Result<Self, Problem> {
        let policy = Arc::<Mutex<Policy>>::default();
        let connection = connect(dialect, limits, &policy, Watchdog::new(limits, Box::new(is_cancelled)))
            .map_err(|error| {
                Problem::unavailable(format!("cannot create a database for the query: {error}"))
            })?;
        Ok(Self { connection, limits, dialect, tables: BTreeMap::new(), policy })
    }

    /// Adds or replaces a collation.
    pub(super) fn set_collation(
        &self,
        name: &str,
        compare: fn(&str, &str) -> Ordering,
    ) -> Result<(), Problem> {
        self.connection.create_collation(name, compare).map_err(|error| self.problem(error))
    }

    pub fn create_table(&mut self, table: &str, columns: &[(String, ColumnType)]) -> Result<(), Problem> {
        if columns.len() > MAX_COLUMNS {
            let count = columns.len();
            return Err(over_limit(format!(
                "the table '{table}' has {count} columns, but SQL allows {MAX_COLUMNS}"
            )));
        }
        let create = format!("create table {} ({})", quote_name(table), column_definitions(columns));
        self.connection.execute(&create, []).map_err(|error| {
            let problem = self.problem(error);
            Problem { detail: format!("cannot load the table '{table}': {}", problem.detail), ..problem }
        })?;
        self.allow_table(table);
        self.tables
            .insert(table.to_ascii_lowercase(), Table { columns: columns.to_vec(), ..Table::default() });
        Ok(())
    }

    /// States how the file of a table wrote its months and times of day.
    pub fn set_spellings(&mut self, table: &str, spellings: &TimeSpellings) {
        if let Some(table) = self.tables.get_mut(&table.to_ascii_lowercase()) {
            table.spellings.clone_from(spellings);
        }
    }

    /// Appends rows that have the table's columns.
    pub fn insert(&mut self, table: &str, rows: &RecordBatch) -> Result<(), Problem> {
        if let Some(loaded) = self.tables.get_mut(&table.to_ascii_lowercase()) {
            loaded.observe(rows.columns(), rows.num_rows());
        }
        let mut insert = self.prepare_insert(table, rows.num_columns())?;
        for row in 0..rows.num_rows() {
            bind_row(&mut insert, rows.columns(), row)
                .and_then(|()| insert.raw_execute())
                .map_err(|error| self.problem(error))?;
        }
        Ok(())
    }

    pub(super) fn prepare_insert(&self, table: &str, columns: usize) -> Result<Statement<'_>, Problem> {
        self.prepare(&format!("insert into {} values ({})", quote_name(table), vec!["?"; columns].join(", ")))
    }

    pub(super) fn prepare(&self, sql: &str) -> Result<Statement<'_>, Problem> {
        self.connection.prepare(sql).map_err(|error| self.problem(error))
    }

    /// Allows statements that are prepared from now on only to read the tables.
    pub(super) fn restrict(&self) {
        lock(&self.policy).is_restricted = true;
    }

    /// Lifts the restriction during `work`, which must not prepare the user's SQL.
    pub(super) fn unrestricted<T>(&self, work: impl FnOnce() -> T) -> T {
        let was_restricted = std::mem::take(&mut lock(&self.policy).is_restricted);
        let result = work();
        lock(&self.policy).is_restricted = was_restricted;
        result
    }

    /// Lets queries read a table.
    pub(super) fn allow_table(&self, table: &str) {
        lock(&self.policy).tables.insert(table.to_ascii_lowercase());
    }

    /// Explains an error of this database.
    pub(super) fn problem(&self, error: rusqlite::Error) -> Problem {
        if let Some(violation) = lock(&self.policy).violation.take() {
            return violation;
        }
        if let rusqlite::Error::SqlInputError { msg, sql, offset, .. } = &error {
            let before = usize::try_from(*offset).ok().and_then(|offset| sql.get(..offset));
            return bad_sql(match before.filter(|_| lock(&self.policy).is_restricted) {
                Some(before) => format!("{msg}, at {}", position_after(before)),
                None => msg.clone(),
            });
        }
        match error.sqlite_error_code() {
            Some(SqliteCode::DiskFull) => self.limits.disk_error(),
            Some(SqliteCode::TooBig) => over_limit(format!(
                "a string or a row of the query is larger than {}: shorten it, for example with substr()",
                size(MAX_VALUE_BYTES)
            )),
            // Other queries share the memory, so a retry may succeed.
            Some(SqliteCode::OutOfMemory) => Problem::unavailable(format!(
                "the queries in this process need more than {} of memory: compute fewer or shorter strings",
                size(*MAX_HEAP_BYTES)
            )),
            Some(SqliteCode::CannotOpen | SqliteCode::SystemIoFailure) => Problem::unavailable(format!(
                "cannot write a temporary file for the query ({error}): set TMPDIR to a writable directory"
            )),
            Some(_) if functions::is_over_limit(&error) => over_limit(error.to_string()),
            Some(_) | None => bad_sql(error.to_string()),
        }
    }
}

/// Returns the column list of a `CREATE TABLE` statement.
pub(super) fn column_definitions(columns: &[(String, ColumnType)]) -> String {
    let definitions = columns.iter().map(|(name, r#type)| {
        let is_temporal = matches!(r#type, ColumnType::Date | ColumnType::DateTime);
        let collation = if is_temporal { time::COLLATION } else { "binary" };
        format!("{} {} collate {collation}", quote_name(name), declared_type(*r#type))
    });
    definitions.collect::<Vec<_>>().join(", ")
}

/// Quotes any text as an identifier.
pub(super) fn quote_name(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// Describes the position in a query that follows the text `before`.
pub(super) fn position_after(before: &str) -> String {
    let column = before.chars().rev().take_while(|c| *c != '\n').count() + 1;
    format!("line {}, column {column} of the query", before.matches('\n').count() + 1)
}

fn connect(
    dialect: Dialect,
    limits: QueryLimits,
    policy: &Arc<Mutex<Policy>>,
    mut watchdog: Watchdog,
) -> rusqlite::Result<Connection> {
    // The empty path selects a temporary database. Its one transaction is never committed.
    let mut connection = Connection::open("")?;
    connection.execute_batch(&format!(
        "pragma hard_heap_limit = {}; pragma page_size = {PAGE_BYTES}; pragma cache_size = {};
         pragma max_page_count = {}; pragma journal_mode = off; pragma temp_store = file; begin",
        *MAX_HEAP_BYTES,
        CACHE_BYTES / PAGE_BYTES,
        (limits.disk / PAGE_BYTES).clamp(1, i32::MAX as u64),
    ))?;
    connection.set_limit(Limit::SQLITE_LIMIT_LENGTH, MAX_VALUE_BYTES as i32)?;
    connection.set_limit(Limit::SQLITE_LIMIT_EXPR_DEPTH, MAX_EXPRESSION_DEPTH)?;
    connection.set_limit(Limit::SQLITE_LIMIT_ATTACHED, 0)?;
    // Otherwise a misspelled column name in double quotes would be a string.
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_DQS_DML, false)?;
    functions::register(&connection, dialect)?;
    time::register(&connection, dialect)?;

    let watched = policy.clone();
    let should_stop =
        move || watchdog.check().map_err(|problem| lock(&watched).violation = Some(problem)).is_err();
    connection.progress_handler(WATCHDOG_PERIOD, Some(should_stop))?;
    let policy = policy.clone();
    connection.authorizer(Some(move |request: AuthContext<'_>| lock(&policy).authorize(request.action)))?;
    Ok(connection)
}

impl Policy {
    fn authorize(&mut self, action: AuthAction<'_>) -> Authorization {
        match self.is_restricted.then(|| self.objection(action)).flatten() {
            Some(objection) => {
                self.violation = Some(bad_sql(objection));
                Authorization::Deny
            }
            None => Authorization::Allow,
        }
    }

    /// Returns the reason why a query may not do this, if there is one.
    fn objection(&self, action: AuthAction<'_>) -> Option<String> {
        if let AuthAction::Function { function_name } = action {
            return function_objection(&function_name.to_ascii_lowercase());
        }
        if let AuthAction::Read { table_name, column_name } = action {
            let table = table_name.to_ascii_lowercase();
            let is_internal = ["sqlite_", "pragma_", "dbstat"].iter().any(|prefix| table.starts_with(prefix));
            // A common table expression is reported too, but only if none of its columns is used.
            let is_allowed = self.tables.contains(&table)
                || TABLE_FUNCTIONS.contains(&table.as_str())
                || column_name.is_empty() && !is_internal;
            return (!is_allowed)
                .then(|| format!("a query can read only its own tables, not '{table_name}'"));
        }
        (!matches!(action, AuthAction::Select | AuthAction::Recursive)).then(|| READ_ONLY_ERROR.into())
    }
}

pub(super) const READ_ONLY_ERROR: &str =
    "a query must be a single SELECT statement: it cannot change tables, attach files or run pragmas";

fn function_objection(name: &str) -> Option<String> {
    if name.starts_with("random") {
        Some(format!(
            "a query cannot use {name}(), because it must give the same result on every run: to sample rows, use a \
             condition such as rowid % 10 = 0"
        ))
    } else if name.starts_with("current_") {
        Some(time::CLOCK_ERROR.into())
    } else {
        let is_impure = name.starts_with("sqlite_") || IMPURE_FUNCTIONS.contains(&name);
        is_impure
            .then(|| format!("a query cannot use {name}(), because it does not depend on the tables alone"))
    }
}

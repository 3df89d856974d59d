//! Writes a dataset to a MySQL or MariaDB table with prepared multi-row inserts, exactly once.

use dml_core::ColumnType;
use mysql_async::{Conn, Error, Value, prelude::Queryable};

use super::{
    IDLE_TRANSACTION_SECONDS, MARKER_TABLE, Source, TableExport,
    mysql::{Session, failed, time_value},
    rows::{DAY_MS, SqlValue, civil_time},
};
use crate::step::StepError;

/// The number of values and of bytes at which an `INSERT` is sent. The protocol allows 65,535 values.
const STATEMENT_VALUES: usize = 10_000;
const STATEMENT_BYTES: usize = 1 << 20;

const DUPLICATE_KEY: u16 = 1062;

const MARKER_COLUMNS: &str = "export_key CHAR(32) PRIMARY KEY, workflow TEXT NOT NULL, run TEXT NOT NULL, \
                              step TEXT NOT NULL, table_name TEXT NOT NULL, \
                              exported_at DATETIME NOT NULL DEFAULT CURRENT_TIMESTAMP";

pub(super) async fn write(source: Source<'_>, mut export: TableExport<'_>) -> Result<bool, StepError> {
    let failed = |error| failed(source, &error);
    let mut session = Session::open(source).await?;
    let connection = &mut session.connection;
    // Without strict mode, the server would truncate values that do not fit.
    let settings = format!(
        "SET sql_mode = CONCAT_WS(',', NULLIF(@@sql_mode, ''), 'STRICT_ALL_TABLES'), \
         wait_timeout = {IDLE_TRANSACTION_SECONDS}"
    );
    connection.query_drop(settings).await.map_err(failed)?;

    // DDL commits the current transaction, so it must come before the marker.
    let tables = [
        (MARKER_TABLE, &export.marker_table, MARKER_COLUMNS.into()),
        (export.name, &export.table, export.column_definitions(sql_type)),
    ];
    for (name, quoted, columns) in tables {
        if !create_if_missing(connection, export.schema, name, quoted, &columns).await.map_err(failed)? {
            return Err(StepError::permanent(format!(
                "the table '{name}' does not support transactions, so a retry could write rows twice: use a table \
                 with ENGINE=InnoDB"
            )));
        }
    }

    connection.query_drop("START TRANSACTION").await.map_err(failed)?;
    let insert = format!(
        "INSERT INTO {} (export_key, workflow, run, step, table_name) VALUES (?, ?, ?, ?, ?)",
        export.marker_table
    );
    let is_new = match connection.exec_drop(insert, export.marker().to_vec()).await {
        Err(Error::Server(report)) if report.code == DUPLICATE_KEY => false,
        inserted => inserted.map(|()| true).map_err(failed)?,
    };
    if is_new {
        if export.replace {
            // TRUNCATE is DDL.
            connection.query_drop(format!("DELETE FROM {}", export.table)).await.map_err(failed)?;
        }
        insert_rows(source, connection, &mut export).await?;
    }
    connection.query_drop("COMMIT").await.map_err(failed)?;
    session.close().await;
    Ok(is_new)
}

/// Creates a table unless it exists. Returns `true` if it supports transactions.
async fn create_if_missing(
    connection: &mut Conn,
    schema: Option<&str>,
    name: &str,
    quoted: &str,
    columns: &str,
) -> Result<bool, Error> {
    const IS_TRANSACTIONAL: &str = "SELECT COALESCE(e.transactions = 'YES', FALSE) FROM information_schema.tables t \
                                    LEFT JOIN information_schema.engines e ON e.engine = t.engine \
                                    WHERE t.table_schema = COALESCE(?, DATABASE()) AND t.table_name = ?";
    // Look first, because even `IF NOT EXISTS` needs the privilege to create tables.
    if let Some(is_transactional) = connection.exec_first(IS_TRANSACTIONAL, (schema, name)).await? {
        return Ok(is_transactional);
    }
    let create =
        format!("CREATE TABLE IF NOT EXISTS {quoted} ({columns}) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4");
    connection.query_drop(create).await?;
    Ok(connection.exec_first(IS_TRANSACTIONAL, (schema, name)).await?.unwrap_or(false))
}

async fn insert_rows(
    source: Source<'_>,
    connection: &mut Conn,
    export: &mut TableExport<'_>,
) -> Result<(), StepError> {
    let width = export.columns.len();
    let start = format!("INSERT INTO {} ({}) VALUES ", export.table, export.column_list());
    let tuple = format!("({})", vec!["?"; width].join(","));
    while let Some(batch) = export.rows.next().await? {
        let mut values = Vec::new();
        let mut bytes = 0;
        for row in 0..batch.num_rows() {
            for (array, (_, r#type)) in batch.columns().iter().zip(&export.columns) {
                let value = encode(SqlValue::of(array, *r#type, row));
                bytes += value.bin_len() as usize;
                values.push(value);
            }
            if values.len() >= STATEMENT_VALUES || bytes >= STATEMENT_BYTES || row + 1 == batch.num_rows() {
                let insert = start.clone() + &vec![tuple.as_str(); values.len() / width].join(",");
                let inserted = connection.exec_drop(insert, std::mem::take(&mut values)).await;
                inserted.map_err(|error| failed(source, &error))?;
                bytes = 0;
            }
        }
    }
    Ok(())
}

fn sql_type(r#type: ColumnType) -> &'static str {
    match r#type {
        ColumnType::Integer => "BIGINT",
        ColumnType::Float => "DOUBLE",
        ColumnType::Boolean => "BOOLEAN",
        ColumnType::Text => "MEDIUMTEXT",
        ColumnType::Date => "DATE",
        ColumnType::DateTime => "DATETIME(3)",
    }
}

fn encode(value: SqlValue<'_>) -> Value {
    match value {
        SqlValue::Null => Value::NULL,
        SqlValue::Integer(value) => Value::Int(value),
        SqlValue::Float(value) => Value::Double(value),
        SqlValue::Boolean(value) => Value::Int(value.into()),
        SqlValue::Text(text) => text.into(),
        SqlValue::Date(days) => time_value(civil_time(i64::from(days) * DAY_MS)),
        SqlValue::DateTime(milliseconds) => time_value(civil_time(milliseconds)),
    }
}

//! Writes a dataset to a PostgreSQL table with `COPY`, exactly once.

use std::{fmt::Write, pin::pin};

use bytes::Bytes;
use dml_core::ColumnType;
use futures_util::SinkExt;
use tokio_postgres::{Client, Error, types::ToSql};

use super::{
    IDLE_TRANSACTION_SECONDS, Source, TableExport,
    postgres::{Session, failed},
    rows::{DAY_MS, SqlValue, civil_time},
};
use crate::step::StepError;

/// The size of a message of `COPY`.
const MESSAGE_BYTES: usize = 64 << 10;

/// The advisory lock that serializes the creation of tables: "dml_ddl" in ASCII.
const DDL_LOCK: i64 = 0x0064_6d6c_5f64_646c;

const MARKER_COLUMNS: &str = "export_key text PRIMARY KEY, workflow text NOT NULL, run text NOT NULL, \
                              step text NOT NULL, table_name text NOT NULL, \
                              exported_at timestamptz NOT NULL DEFAULT now()";

pub(super) async fn write(source: Source<'_>, mut export: TableExport<'_>) -> Result<bool, StepError> {
    let failed = |error| failed(source, &error);
    let session = Session::open(source).await?;
    let client = &session.client;
    create_if_missing(client, &export.marker_table, MARKER_COLUMNS).await.map_err(failed)?;
    create_if_missing(client, &export.table, &export.column_definitions(sql_type)).await.map_err(failed)?;

    // At a stricter isolation level, the marker of an overlapping attempt would cause a serialization failure.
    let begin = format!(
        "BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL TimeZone = 'UTC'; \
         SET LOCAL idle_in_transaction_session_timeout = '{IDLE_TRANSACTION_SECONDS}s'; \
         SET LOCAL tcp_keepalives_idle = {IDLE_TRANSACTION_SECONDS}"
    );
    client.batch_execute(&begin).await.map_err(failed)?;
    let insert = format!(
        "INSERT INTO {} (export_key, workflow, run, step, table_name) VALUES ($1, $2, $3, $4, $5) ON CONFLICT DO NOTHING",
        export.marker_table
    );
    let marker = export.marker();
    let marker = marker.each_ref().map(|value| value as &(dyn ToSql + Sync));
    let is_new = client.execute(&insert, &marker).await.map_err(failed)? == 1;
    if is_new {
        let table = &export.table;
        if export.replace {
            // Unlike TRUNCATE, this lets readers see the old rows until the commit. The lock keeps two exports from
            // each missing the other's rows.
            let delete = format!("LOCK TABLE {table} IN SHARE ROW EXCLUSIVE MODE; DELETE FROM {table}");
            client.batch_execute(&delete).await.map_err(failed)?;
        }
        let copy = client.copy_in(&format!("COPY {table} ({}) FROM STDIN", export.column_list())).await;
        let mut copy = pin!(copy.map_err(failed)?);
        let mut message = String::new();
        while let Some(batch) = export.rows.next().await? {
            for row in 0..batch.num_rows() {
                for (position, (array, (_, r#type))) in
                    batch.columns().iter().zip(&export.columns).enumerate()
                {
                    message.extend((position > 0).then_some('\t'));
                    encode(SqlValue::of(array, *r#type, row), &mut message).map_err(StepError::new)?;
                }
                message.push('\n');
                if message.len() >= MESSAGE_BYTES {
                    copy.send(Bytes::from(std::mem::take(&mut message))).await.map_err(failed)?;
                }
            }
        }
        copy.send(Bytes::from(message)).await.map_err(failed)?;
        copy.finish().await.map_err(failed)?;
    }
    client.batch_execute("COMMIT").await.map_err(failed)?;
    session.close();
    Ok(is_new)
}

async fn create_if_missing(client: &Client, table: &str, columns: &str) -> Result<(), Error> {
    // Look first, because even `IF NOT EXISTS` needs the privilege to create tables.
    if client.query_one("SELECT to_regclass($1::text) IS NOT NULL", &[&table]).await?.try_get(0)? {
        return Ok(());
    }
    // Without the lock, one of two concurrent statements would violate a unique index of the catalog.
    let create = format!(
        "BEGIN; SELECT pg_advisory_xact_lock({DDL_LOCK}); CREATE TABLE IF NOT EXISTS {table} ({columns}); COMMIT"
    );
    client.batch_execute(&create).await
}

fn sql_type(r#type: ColumnType) -> &'static str {
    match r#type {
        ColumnType::Integer => "bigint",
        ColumnType::Float => "double precision",
        ColumnType::Boolean => "boolean",
        ColumnType::Text => "text",
        ColumnType::Date => "date",
        ColumnType::DateTime => "timestamptz",
    }
}

/// Appends a value in the text format of `COPY`.
fn encode(value: SqlValue<'_>, out: &mut String) -> std::fmt::Result {
    match value {
        SqlValue::Null => out.write_str("\\N"),
        SqlValue::Integer(value) => write!(out, "{value}"),
        SqlValue::Float(value) => write!(out, "{value}"),
        SqlValue::Boolean(value) => write!(out, "{value}"),
        SqlValue::Date(days) => write!(out, "{}", civil_time(i64::from(days) * DAY_MS).date()),
        SqlValue::DateTime(milliseconds) => write!(out, "{}", civil_time(milliseconds)),
        SqlValue::Text(text) => text.chars().try_for_each(|c| match c {
            '\\' => out.write_str("\\\\"),
            '\n' => out.write_str("\\n"),
            '\r' => out.write_str("\\r"),
            '\t' => out.write_str("\\t"),
            _ => out.write_char(c),
        }),
    }
}

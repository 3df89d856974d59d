//! Reads the result of a query from MySQL or MariaDB.

use arrow_array::RecordBatch;
use chrono::{DateTime, Datelike, NaiveDate, NaiveDateTime, Timelike};
use dml_core::ColumnType;
use dml_net_transport::external::root_cause;
use mysql_async::{
    Column, Conn, Error, Value, consts::ColumnType as WireType,
    prelude::Queryable,
};
use serde_json::Value as Json;
use tokio::sync::mpsc;

use super::{
    CleanupGuard, Query, Source, connect_mysql::connect, is_instant, no_columns, positional_parameters,
    rows::{DAY_MS, RowSink, SqlValue},
};
use crate::{connection::Dialect, step::StepError, transfer::http::plain_text};

/// The error for too many connections of a user, which has the SQLSTATE of a syntax error.
const USER_LIMIT_ERRORS: [u16; 2] = [1203, 1226];

/// Errors about values that have a general SQLSTATE: truncated data, a missing default and an incorrect value.
const VALUE_ERRORS: [u16; 3] = [1265, 1364, 1366];

/// A connection to the server.
pub(super) struct Session {
    pub(super) connection: Conn,
    /// Stops the running statement, unless the session ends with [`Self::close`]. The driver would otherwise read the
    /// whole result before it disconnects.
    guard: CleanupGuard,
}

impl Session {
    pub(super) async fn open(source: Source<'_>) -> Result<Self, StepError> {
        let connection = connect(source).await?;
        let options = connection.opts().clone();
        let id = connection.id();
        let guard = CleanupGuard::new(async move {
            if let Ok(mut other) = Conn::new(options).await {
                let _ = other.query_drop(format!("KILL QUERY {id}")).await;
            }
        });
        Ok(Self { connection, guard })
    }

    pub(super) async fn close(mut self) {
        self.guard.disarm();
        // The work is done, so a failure to say goodbye changes nothing.
        let _ = self.connection.disconnect().await;
    }
}

pub(super) fn failed(source: Source<'_>, error: &Error) -> StepError {
    let Error::Server(report) = error else { return source.transport_error(root_cause(error)) };
    let state = match report.code {
        code if USER_LIMIT_ERRORS.contains(&code) => "08004",
        code if VALUE_ERRORS.contains(&code) => "22000",
        _ => &report.state,
    };
    source.server_error(state, &report.message)
}

pub(super) fn time_value(time: NaiveDateTime) -> Value {
    let [month, day, hour, minute, second] =
        [time.month(), time.day(), time.hour(), time.minute(), time.second()].map(|field| field as u8);
    Value::Date(time.year() as u16, month, day, hour, minute, second, time.nanosecond() / 1000)
}

fn parameter(name: &str, value: &Json) -> Value {
    match value {
        Json::Null => Value::NULL,
        Json::Bool(value) => Value::Int((*value).into()),
        Json::Number(number) => number.as_i64().map_or_else(|| number.as_f64().into(), Value::Int),
        Json::String(text) if is_instant(name) => DateTime::parse_from_rfc3339(text)
            .map_or_else(|_| text.into(), |time| time_value(time.naive_utc())),
        Json::String(_) | Json::Array(_) | Json::Object(_) => plain_text(value).into(),
    }
}

#[expect(clippy::wildcard_enum_match_arm, reason = "every other type of the protocol is sent as a string")]
fn column_type(column: &Column) -> ColumnType {
    use WireType::*;
    match column.column_type() {
        // BOOLEAN is a synonym of TINYINT(1).
        MYSQL_TYPE_TINY | MYSQL_TYPE_BIT if column.column_length() == 1 => ColumnType::Boolean,
        MYSQL_TYPE_TINY | MYSQL_TYPE_SHORT | MYSQL_TYPE_INT24 | MYSQL_TYPE_LONG | MYSQL_TYPE_LONGLONG
        | MYSQL_TYPE_YEAR | MYSQL_TYPE_BIT => ColumnType::Integer,
        MYSQL_TYPE_DECIMAL | MYSQL_TYPE_NEWDECIMAL if column.decimals() == 0 => ColumnType::Integer,
        MYSQL_TYPE_DECIMAL | MYSQL_TYPE_NEWDECIMAL | MYSQL_TYPE_FLOAT | MYSQL_TYPE_DOUBLE => {
            ColumnType::Float
        }
        MYSQL_TYPE_DATE | MYSQL_TYPE_NEWDATE => ColumnType::Date,
        MYSQL_TYPE_DATETIME | MYSQL_TYPE_TIMESTAMP => ColumnType::DateTime,
        _ => ColumnType::Text,
    }
}

/// Converts a value of a column that has this type in the dataset. `scratch` holds the text of a time of day.
fn decode<'a>(
    value: &'a Value,
    column: &Column,
    r#type: ColumnType,
    scratch: &'a mut String,
) -> Result<SqlValue<'a>, String> {
    let integer = |value: i128| match (r#type, value) {
        (ColumnType::Boolean, 0 | 1) => Ok(SqlValue::Boolean(value == 1)),
        (ColumnType::Boolean, _) => {
            Err(format!("{value} is not a boolean: select the column + 0 to get integers"))
        }
        _ => i64::try_from(value).map(SqlValue::Integer).map_err(|_| too_large()),
    };
    match value {
        Value::NULL => Ok(SqlValue::Null),
        Value::Int(value) => integer((*value).into()),
        Value::UInt(value) => integer((*value).into()),
        Value::Float(value) => Ok(SqlValue::from_single(*value)),
        Value::Double(value) => Ok(SqlValue::Float(*value)),
        Value::Bytes(bits) if column.column_type() == WireType::MYSQL_TYPE_BIT => {
            integer(bits.iter().fold(0, |value, byte| value << 8 | i128::from(*byte)))
        }
        Value::Bytes(bytes) => {
            let text =
                str::from_utf8(bytes).map_err(|_| "the value is binary: select HEX() of it, or omit it")?;
            match r#type {
                ColumnType::Integer => text.parse().map(SqlValue::Integer).map_err(|_| too_large()),
                ColumnType::Float => text.parse().map(SqlValue::Float).map_err(|_| "invalid number".into()),
                ColumnType::Text | ColumnType::Boolean | ColumnType::Date | ColumnType::DateTime => {
                    Ok(SqlValue::Text(text))
                }
            }
        }
        &Value::Date(year, month, day, hour, minute, second, micros) => {
            let date = NaiveDate::from_ymd_opt(year.into(), month.into(), day.into());
            let time = date
                .and_then(|date| date.and_hms_micro_opt(hour.into(), minute.into(), second.into(), micros));
            Ok(match time.map(|time| time.and_utc().timestamp_millis()) {
                // MySQL uses dates such as 0000-00-00 for unknown ones.
                None => SqlValue::Null,
                Some(ms) if r#type == ColumnType::Date => SqlValue::Date(ms.div_euclid(DAY_MS) as i32),
                Some(ms) => SqlValue::DateTime(ms),
            })
        }
        &Value::Time(is_negative, days, hours, minutes, seconds, micros) => {
            let sign = if is_negative { "-" } else { "" };
            let hours = u64::from(days) * 24 + u64::from(hours);
            let fraction = if micros > 0 { format!(".{micros:06}") } else { String::new() };
            *scratch = format!("{sign}{hours:02}:{minutes:02}:{seconds:02}{fraction}");
            Ok(SqlValue::Text(scratch))
        }
    }
}

fn too_large() -> String {
    "the integer exceeds 64 signed bits: select CAST(… AS CHAR) or CAST(… AS DOUBLE)".into()
}

pub(super) async fn read(
    source: Source<'_>,
    query: &Query,
    limit: u64,
    batches: mpsc::Sender<RecordBatch>,
) -> Result<(), StepError> {
    let mut values = Vec::new();
    let sql = query.rewrite(Dialect::Mysql, |name, value| {
        let items = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
        values.extend(items.iter().map(|item| parameter(name, item)));
        match items.len() {
            // `IN ()` is a syntax error, and `NOT IN (NULL)` is never true.
            0 => "SELECT NULL FROM DUAL WHERE FALSE".into(),
            count => vec!["?"; count].join(", "),
        }
    })?;

    let failed = |error| failed(source, &error);
    let mut session = Session::open(source).await?;
    let connection = &mut session.connection;
    // Unlike a read-only transaction, this setting survives the implicit commit of a DDL statement.
    connection.query_drop("SET SESSION TRANSACTION READ ONLY").await.map_err(failed)?;
    let statement = connection.prep(sql).await.map_err(failed)?;
    if usize::from(statement.num_params()) != values.len() {
        return Err(positional_parameters());
    }
    if statement.num_columns() == 0 {
        return Err(no_columns());
    }
    let mut result = connection.exec_iter(&statement, values).await.map_err(failed)?;
    // The types may depend on the parameters, so those of the prepared statement are not final.
    let columns = result.columns().ok_or_else(no_columns)?;
    let types: Vec<_> =
        columns.iter().map(|column| (column.name_str().into_owned(), column_type(column))).collect();
    let mut sink = RowSink::new(&types, batches);
    let mut scratch = String::new();
    while let Some(row) = result.next().await.map_err(failed)? {
        if sink.rows == limit {
            return sink.finish().await;
        }
        for (position, (column, (_, r#type))) in columns.iter().zip(&types).enumerate() {
            let value = row.as_ref(position).unwrap_or(&Value::NULL);
            sink.push(position, decode(value, column, *r#type, &mut scratch))?;
        }
        sink.end_row().await?;
    }
    result.drop_result().await.map_err(failed)?;
    session.close().await;
    sink.finish().await
}

//! Reads the result of a query from PostgreSQL.

use std::{error::Error, pin::pin};

use bytes::BytesMut;
use dml_core::ColumnType;
use dml_net_transport::external::root_cause;
use futures_util::TryStreamExt;
use serde_json::Value;
use tokio_postgres::{
    Client, Column, Statement,
    error::ErrorPosition,
    types::{Format, FromSql, IsNull, ToSql, Type, to_sql_checked},
};

use super::{
    Query, Source,
    connect_postgres::Session,
    is_instant, no_columns, positional_parameters,
    rows::RowSink,
    source_value::SourceValue,
    value::{DAY_MS, SqlValue},
};
use crate::{connection::Dialect, step::StepError, transfer::http::plain_text};

/// The days from 1970-01-01 to 2000-01-01, from which PostgreSQL counts.
const EPOCH_DAYS: i32 = 10_957;

pub(super) fn failed(source: Source<'_>, error: &tokio_postgres::Error) -> StepError {
    let Some(report) = error.as_db_error() else { return source.transport_error(root_cause(error)) };
    let position = match report.position() {
        Some(ErrorPosition::Original(position)) => Some(format!("at character {position}")),
        Some(ErrorPosition::Internal { .. }) | None => None,
    };
    // The server names no column when the conversion of a wide `numeric` fails.
    let overflow = (report.message() == "bigint out of range")
        .then_some("cast integers beyond 64 bits to text or to float8 in the query");
    let hint = report.hint().or(overflow);
    let parts = [Some(report.message()), position.as_deref(), report.detail(), report.where_(), hint];
    source.server_error(report.code().code(), parts.into_iter().flatten().collect::<Vec<_>>().join("; "))
}

/// Removes the driver's named statements from the server's session, within a transaction.
///
/// A pooler passes the session on to other processes after the transaction, and each of them names its statements
/// `s0`, `s1` and so on. The driver never closes those with which it looks up types.
pub(super) async fn deallocate_statements(client: &Client) -> Result<(), tokio_postgres::Error> {
    const NAMES: &str = "SELECT name FROM pg_prepared_statements WHERE name ~ '^s[0-9]+$' AND NOT from_sql";
    let rows = client.query_typed(NAMES, &[]).await?;
    for row in rows {
        let name: String = row.try_get(0)?;
        client.batch_execute(&format!("DEALLOCATE {name}")).await?;
    }
    Ok(())
}

/// A parameter in the text format, which the server parses as it would a literal.
#[derive(Debug)]
pub(super) struct TextParameter(pub(super) Option<String>);

impl ToSql for TextParameter {
    fn to_sql(&self, _: &Type, out: &mut BytesMut) -> Result<IsNull, Box<dyn Error + Sync + Send>> {
        let Some(text) = &self.0 else { return Ok(IsNull::Yes) };
        out.extend_from_slice(text.as_bytes());
        Ok(IsNull::No)
    }

    fn accepts(_: &Type) -> bool {
        true
    }

    fn encode_format(&self, _: &Type) -> Format {
        Format::Text
    }

    to_sql_checked!();
}

/// Returns a value with the type that its literal would have. The server infers `UNKNOWN` from the context.
fn parameter(name: &str, value: &Value) -> (TextParameter, Type) {
    let r#type = match value {
        Value::Bool(_) => Type::BOOL,
        Value::Number(number) => match number.as_i64().map(i32::try_from) {
            Some(Ok(_)) => Type::INT4,
            Some(Err(_)) => Type::INT8,
            None => Type::NUMERIC,
        },
        _ if is_instant(name) => Type::TIMESTAMPTZ,
        Value::Null | Value::String(_) | Value::Array(_) | Value::Object(_) => Type::UNKNOWN,
    };
    let element = |item: &Value| match item.is_null() {
        true => "NULL".into(),
        false => format!("\"{}\"", plain_text(item).replace('\\', "\\\\").replace('"', "\\\"")),
    };
    let text = match value.as_array() {
        Some(items) => Some(format!("{{{}}}", items.iter().map(element).collect::<Vec<_>>().join(","))),
        None => (!value.is_null()).then(|| plain_text(value)),
    };
    (TextParameter(text), r#type)
}

/// Returns the dataset's type for a column that [`SourceValue`] can decode.
fn column_type(r#type: &Type) -> Option<ColumnType> {
    Some(match *r#type {
        Type::BOOL => ColumnType::Boolean,
        Type::INT2 | Type::INT4 | Type::INT8 => ColumnType::Integer,
        Type::FLOAT4 | Type::FLOAT8 | Type::INTERVAL => ColumnType::Float,
        Type::DATE => ColumnType::Date,
        Type::TIMESTAMP | Type::TIMESTAMPTZ => ColumnType::DateTime,
        Type::TEXT | Type::VARCHAR => ColumnType::Text,
        _ => return None,
    })
}

/// Returns `true` for a column of decimals that may have a fraction. They are read as text, to detect rounding.
fn is_decimal(column: &Column) -> bool {
    // The modifier of `numeric(precision, scale)` is 4 + (precision << 16 | scale).
    let has_no_fraction = column.type_modifier() >= 4 && (column.type_modifier() - 4) & 0xFFFF == 0;
    matches!(*column.type_(), Type::NUMERIC | Type::MONEY) && !has_no_fraction
}

/// Returns an expression that converts the column at a position to a type that [`column_type`] knows.
fn conversion(position: usize, column: &Column) -> String {
    match *column.type_() {
        _ if column_type(column.type_()).is_some() => format!("c{position}"),
        _ if is_decimal(column) => format!("c{position}::numeric::text"),
        Type::NUMERIC => format!("c{position}::int8"),
        _ => format!("c{position}::text"),
    }
}

/// Decodes an interval with the length that `extract(epoch FROM …)` gives it.
fn interval(raw: [u8; 16]) -> SourceValue<'static> {
    const HOUR_MICROSECONDS: i128 = 3_600_000_000;
    let fields = i128::from_be_bytes(raw);
    match ((fields >> 64) as i64, (fields >> 32) as i32, fields as i32) {
        (i64::MAX, i32::MAX, i32::MAX) => SourceValue::Plain(SqlValue::Float(f64::INFINITY)),
        (i64::MIN, i32::MIN, i32::MIN) => SourceValue::Plain(SqlValue::Float(f64::NEG_INFINITY)),
        (time, days, months) => {
            // A year has 365.25 days, and a month 30.
            let hours =
                i128::from(months / 12) * 8766 + i128::from(months % 12) * 720 + i128::from(days) * 24;
            let microseconds = hours * HOUR_MICROSECONDS + i128::from(time);
            SourceValue::Interval { microseconds, has_months: months != 0 }
        }
    }
}

impl<'a> FromSql<'a> for SourceValue<'a> {
    fn from_sql(r#type: &Type, raw: &'a [u8]) -> Result<Self, Box<dyn Error + Sync + Send>> {
        Ok(Self::Plain(match *r#type {
            Type::BOOL => SqlValue::Boolean(bool::from_sql(r#type, raw)?),
            Type::INT2 => SqlValue::Integer(i16::from_sql(r#type, raw)?.into()),
            Type::INT4 => SqlValue::Integer(i32::from_sql(r#type, raw)?.into()),
            Type::INT8 => SqlValue::Integer(i64::from_sql(r#type, raw)?),
            Type::FLOAT4 => SqlValue::from_single(f32::from_sql(r#type, raw)?),
            Type::FLOAT8 => SqlValue::Float(f64::from_sql(r#type, raw)?),
            // `infinity` stays out of range, so the upload makes it a missing value with a warning.
            Type::DATE => SqlValue::Date(i32::from_sql(r#type, raw)?.saturating_add(EPOCH_DAYS)),
            Type::TIMESTAMP | Type::TIMESTAMPTZ => {
                return Ok(Self::Timestamp(match i64::from_sql(r#type, raw)? {
                    i64::MIN => i64::MIN,
                    microseconds => microseconds.saturating_add(i64::from(EPOCH_DAYS) * DAY_MS * 1000),
                }));
            }
            Type::INTERVAL => return Ok(interval(raw.try_into()?)),
            _ => SqlValue::Text(std::str::from_utf8(raw)?),
        }))
    }

    fn from_sql_null(_: &Type) -> Result<Self, Box<dyn Error + Sync + Send>> {
        Ok(Self::Plain(SqlValue::Null))
    }

    fn accepts(_: &Type) -> bool {
        true
    }
}

/// Returns a query that makes the server convert the other types, if the statement's result has any.
fn with_conversions(sql: &str, statement: &Statement) -> Option<String> {
    let columns = statement.columns();
    if columns.iter().all(|column| column_type(column.type_()).is_some()) {
        return None;
    }
    let values: Vec<_> =
        columns.iter().enumerate().map(|(position, column)| conversion(position, column)).collect();
    let aliases: Vec<_> = (0..columns.len()).map(|position| format!("c{position}")).collect();
    Some(format!("SELECT {} FROM ({sql}) AS source ({})", values.join(", "), aliases.join(", ")))
}

pub(super) async fn read(source: Source<'_>, query: &Query, sink: &mut RowSink) -> Result<(), StepError> {
    let mut names = Vec::new();
    let mut parameters = Vec::new();
    let sql = query.rewrite(Dialect::Postgres, |name, value| {
        let position = names.iter().position(|known| known == name).unwrap_or(names.len());
        if position == names.len() {
            names.push(name.to_string());
            let (text, r#type) = parameter(name, value);
            parameters.push((text, if query.is_date(name) { Type::DATE } else { r#type }));
        }
        format!("${}", position + 1)
    })?;
    let (values, types): (Vec<_>, Vec<_>) = parameters.into_iter().unzip();

    let failed = |error| failed(source, &error);
    let mut session = Session::open(source).await?;
    let client = &session.client.clone();
    let begin = "BEGIN READ ONLY; SET LOCAL TimeZone = 'UTC'; SET LOCAL standard_conforming_strings = on; \
                 SET LOCAL extra_float_digits = 3";
    session.begin(begin).await.map_err(failed)?;
    deallocate_statements(client).await.map_err(failed)?;
    // If rows remain, dropping the session cancels the query.
    if read_rows(source, client, &sql, &values, &types, sink).await? {
        deallocate_statements(client).await.map_err(failed)?;
        session.end("ROLLBACK").await.map_err(failed)?;
    }
    Ok(())
}

/// Runs a query, and closes its statements. Returns `false` if it has more rows than the sink takes.
async fn read_rows(
    source: Source<'_>,
    client: &Client,
    sql: &str,
    values: &[TextParameter],
    types: &[Type],
    sink: &mut RowSink,
) -> Result<bool, StepError> {
    let failed = |error| failed(source, &error);
    let original = client.prepare_typed(sql, types).await.map_err(failed)?;
    if original.params().len() != values.len() {
        return Err(positional_parameters());
    }
    if original.columns().is_empty() {
        return Err(no_columns());
    }
    let statement = match with_conversions(sql, &original) {
        Some(sql) => client.prepare_typed(&sql, types).await.map_err(failed)?,
        None => original.clone(),
    };
    let decimals: Vec<_> = original.columns().iter().map(is_decimal).collect();
    let mut columns = Vec::new();
    for (original, converted) in original.columns().iter().zip(statement.columns()) {
        let r#type =
            if is_decimal(original) { Some(ColumnType::Float) } else { column_type(converted.type_()) };
        if *original.type_() == Type::TIMESTAMPTZ {
            sink.instants.push(original.name().into());
        }
        columns.push((original.name().to_string(), r#type.unwrap_or(ColumnType::Text)));
    }
    sink.start(&columns);

    // The stream ends only after the server has reported success, so a lost connection is always an error.
    let mut rows = pin!(client.query_raw(&statement, values).await.map_err(failed)?);
    while let Some(row) = rows.try_next().await.map_err(failed)? {
        if sink.is_full() {
            return Ok(false);
        }
        for (column, is_decimal) in decimals.iter().enumerate() {
            let value = match row.try_get::<_, SourceValue<'_>>(column) {
                Ok(SourceValue::Plain(SqlValue::Text(text))) if *is_decimal => Ok(SourceValue::Decimal(text)),
                value => value.map_err(|error| root_cause(&error)),
            };
            sink.push(column, value)?;
        }
        sink.end_row().await?;
    }
    Ok(true)
}

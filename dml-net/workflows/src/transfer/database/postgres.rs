//! Reads the result of a query from PostgreSQL.

use std::{error::Error, pin::pin};

use arrow_array::RecordBatch;
use bytes::BytesMut;
use dml_core::ColumnType;
use dml_net_transport::external::root_cause;
use futures_util::TryStreamExt;
use serde_json::Value;
use tokio::sync::mpsc;
use tokio_postgres::{
    Column, Statement,
    error::ErrorPosition,
    types::{Format, FromSql, IsNull, ToSql, Type, to_sql_checked},
};

pub(super) use super::connect_postgres::Session;
use super::{
    Query, Source, is_instant, no_columns, positional_parameters,
    rows::{DAY_MS, RowSink, SqlValue},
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

/// A parameter in the text format, which the server parses as it would a literal.
#[derive(Debug)]
struct TextParameter(Option<String>);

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

/// Returns the dataset's type for a column that [`SqlValue`] can decode.
fn column_type(r#type: &Type) -> Option<ColumnType> {
    Some(match *r#type {
        Type::BOOL => ColumnType::Boolean,
        Type::INT2 | Type::INT4 | Type::INT8 => ColumnType::Integer,
        Type::FLOAT4 | Type::FLOAT8 => ColumnType::Float,
        Type::DATE => ColumnType::Date,
        Type::TIMESTAMP | Type::TIMESTAMPTZ => ColumnType::DateTime,
        Type::TEXT | Type::VARCHAR => ColumnType::Text,
        _ => return None,
    })
}

/// Returns an expression that converts the column at a position to a type that [`column_type`] knows.
fn conversion(position: usize, column: &Column) -> String {
    // The modifier of `numeric(precision, scale)` is 4 + (precision << 16 | scale).
    let has_no_fraction = column.type_modifier() >= 4 && (column.type_modifier() - 4) & 0xFFFF == 0;
    match *column.type_() {
        _ if column_type(column.type_()).is_some() => format!("c{position}"),
        Type::NUMERIC if has_no_fraction => format!("c{position}::int8"),
        Type::NUMERIC | Type::MONEY => format!("c{position}::numeric::float8"),
        Type::INTERVAL => format!("extract(epoch FROM c{position})::float8"),
        _ => format!("c{position}::text"),
    }
}

impl<'a> FromSql<'a> for SqlValue<'a> {
    fn from_sql(r#type: &Type, raw: &'a [u8]) -> Result<Self, Box<dyn Error + Sync + Send>> {
        Ok(match *r#type {
            Type::BOOL => Self::Boolean(bool::from_sql(r#type, raw)?),
            Type::INT2 => Self::Integer(i16::from_sql(r#type, raw)?.into()),
            Type::INT4 => Self::Integer(i32::from_sql(r#type, raw)?.into()),
            Type::INT8 => Self::Integer(i64::from_sql(r#type, raw)?),
            Type::FLOAT4 => Self::from_single(f32::from_sql(r#type, raw)?),
            Type::FLOAT8 => Self::Float(f64::from_sql(r#type, raw)?),
            // `infinity` stays out of range, so the upload makes it a missing value with a warning.
            Type::DATE => Self::Date(i32::from_sql(r#type, raw)?.saturating_add(EPOCH_DAYS)),
            Type::TIMESTAMP | Type::TIMESTAMPTZ => {
                Self::DateTime(i64::from_sql(r#type, raw)?.div_euclid(1000) + i64::from(EPOCH_DAYS) * DAY_MS)
            }
            _ => Self::Text(std::str::from_utf8(raw)?),
        })
    }

    fn from_sql_null(_: &Type) -> Result<Self, Box<dyn Error + Sync + Send>> {
        Ok(Self::Null)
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

pub(super) async fn read(
    source: Source<'_>,
    query: &Query,
    limit: u64,
    batches: mpsc::Sender<RecordBatch>,
) -> Result<(), StepError> {
    let mut names = Vec::new();
    let mut parameters = Vec::new();
    let sql = query.rewrite(Dialect::Postgres, |name, value| {
        let position = names.iter().position(|known| known == name).unwrap_or(names.len());
        if position == names.len() {
            names.push(name.to_string());
            parameters.push(parameter(name, value));
        }
        format!("${}", position + 1)
    })?;
    let (values, types): (Vec<_>, Vec<_>) = parameters.into_iter().unzip();

    let failed = |error| failed(source, &error);
    let session = Session::open(source).await?;
    let client = &session.client;
    let begin = "BEGIN READ ONLY; SET LOCAL TimeZone = 'UTC'; SET LOCAL standard_conforming_strings = on";
    client.batch_execute(begin).await.map_err(failed)?;
    let original = client.prepare_typed(&sql, &types).await.map_err(failed)?;
    if original.params().len() != values.len() {
        return Err(positional_parameters());
    }
    if original.columns().is_empty() {
        return Err(no_columns());
    }
    let statement = match with_conversions(&sql, &original) {
        Some(sql) => client.prepare_typed(&sql, &types).await.map_err(failed)?,
        None => original.clone(),
    };
    let columns = original.columns().iter().zip(statement.columns()).map(|(original, converted)| {
        (original.name().to_string(), column_type(converted.type_()).unwrap_or(ColumnType::Text))
    });
    let mut sink = RowSink::new(&columns.collect::<Vec<_>>(), batches);

    // The stream ends only after the server has reported success, so a lost connection is always an error.
    let mut rows = pin!(client.query_raw(&statement, &values).await.map_err(failed)?);
    while let Some(row) = rows.try_next().await.map_err(failed)? {
        if sink.rows == limit {
            return sink.finish().await;
        }
        for column in 0..row.len() {
            sink.push(column, row.try_get(column).map_err(|error| root_cause(&error)))?;
        }
        sink.end_row().await?;
    }
    client.batch_execute("ROLLBACK").await.map_err(failed)?;
    session.close();
    sink.finish().await
}

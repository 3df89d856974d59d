//! The formats that the result of a DuckDB query inherits from its tables.

use std::collections::BTreeSet;

use dml_compute::table::{InputFormats, ValueFormat, canonical_text};
use dml_core::{ColumnType, Note};
use dml_net_client::ClientError;
use dml_net_protocol::view::DatasetView;
use dml_net_sql::inherited_formats;

use super::{
    columns::ResultColumn,
    outline::Outline,
    process::Process,
    quote::{list, string},
    result::scan,
};
use crate::{StepContext, StepError};

/// Returns the formats of the result, which must have been written.
pub(super) async fn inherit(
    process: &mut Process<'_>,
    outline: &Outline,
    columns: &[ResultColumn],
    tables: &[(String, DatasetView)],
    context: &StepContext,
) -> Result<InputFormats, StepError> {
    let markers: BTreeSet<&String> = tables.iter().flat_map(|(_, table)| &table.formats.missing).collect();
    let conditions: Vec<String> = markers.iter().map(|marker| has_value(columns, marker)).collect();
    let counts =
        if markers.is_empty() { Vec::new() } else { scan(process, columns, &conditions).await?.matches };
    let origins: Vec<_> =
        columns.iter().map(|column| origin(outline, &column.name, tables, context)).collect();
    let types: Vec<_> = columns.iter().map(|column| (column.name.clone(), column.r#type)).collect();
    let inherited = inherited_formats(&types, &origins, tables, |text: &str| {
        Ok(!text.is_empty()
            && markers.iter().zip(&counts).any(|(marker, count)| *marker == text && *count > 0))
    });
    let (formats, notes) = inherited.map_err(ClientError::from)?;
    context.add_notes(&notes);
    Ok(formats)
}

/// Returns the condition that a cell of the row is this string, or the number that it spells.
fn has_value(columns: &[ResultColumn], text: &str) -> String {
    let number = canonical_text(text, ColumnType::Float).unwrap_or_else(|| text.into());
    let comparisons = columns.iter().enumerate().map(|(index, column)| match column.file_type {
        ColumnType::Boolean => "false".to_owned(),
        ColumnType::Integer | ColumnType::Float => {
            format!("c{index} = try_cast({} as double)", string(&number))
        }
        ColumnType::Text | ColumnType::Date | ColumnType::DateTime => {
            format!("c{index}::varchar = {}", string(text))
        }
    });
    format!("true in [{}]", list(comparisons))
}

/// Returns the table and the column that a result column copies. Columns are traced by name.
fn origin(
    outline: &Outline,
    column: &str,
    tables: &[(String, DatasetView)],
    context: &StepContext,
) -> Option<(String, String)> {
    let source = outline.source_of(column)?;
    let mut candidates =
        tables.iter().filter(|(table, _)| outline.reads(table)).filter_map(|(table, dataset)| {
            let found = dataset.columns.iter().find(|found| found.name.to_lowercase() == source)?;
            Some((table, &found.name, dataset.formats.column(&found.name)))
        });
    let (table, name, format) = candidates.next()?;
    let others: Vec<_> = candidates.map(|(_, _, other)| other).collect();
    if others.iter().all(|other| *other == format) {
        return Some((table.clone(), name.clone()));
    }
    if !others.iter().chain([&format]).all(|format| ValueFormat::default().reads(format)) {
        let message = "the tables have this column in different formats, so models of the result expect plain numbers and ISO dates";
        context.add_notes(&[Note::warning("conflicting-formats", message).in_column(column)]);
    }
    None
}

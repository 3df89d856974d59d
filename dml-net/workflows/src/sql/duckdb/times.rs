//! Keeping the meaning of a dataset's times, which DuckDB sees without their zones and spellings.

use dml_compute::table::TimeSpellings;
use dml_core::{ColumnType, Note};
use dml_net_protocol::view::DatasetView;

use super::{columns::ResultColumn, offsets::has_cast, outline::Outline, process::Process, text::QueryText};
use crate::StepError;

/// Returns the query with each conversion to a time zone applied to an instant, if its column had a zone.
///
/// DuckDB takes any other column for local times in that zone, although it may hold UTC. That gets a warning.
pub(super) fn convert_zones(
    query: &str,
    outline: &Outline,
    tables: &[(String, DatasetView)],
) -> Result<(String, Option<Note>), StepError> {
    let text = QueryText::new(query).map_err(StepError::permanent)?;
    let words = text.words();
    let mut times = Vec::new();
    for (_, dataset) in tables {
        for column in dataset.columns.iter().filter(|column| column.r#type == ColumnType::DateTime) {
            times.push((column.name.to_ascii_lowercase(), dataset.formats.column(&column.name).has_zone()));
        }
    }
    times.retain(|(name, _)| words.contains(name));
    let source_of = |name: &&str| match name.to_ascii_lowercase() {
        column if text.is_flat() && times.iter().any(|(other, _)| *other == column) => Some(column),
        _ => outline.source_of(name),
    };
    let is_instant = |names: &[&str]| {
        // A computed column may hold local times already.
        let Some(columns) = names.iter().map(source_of).collect::<Option<Vec<_>>>() else { return false };
        let mut sources = times.iter().filter(|(name, _)| columns.contains(name)).peekable();
        sources.peek().is_some() && sources.all(|(_, has_zone)| *has_zone)
    };
    let mut converted = query.to_owned();
    let mut is_doubtful = false;
    for operand in text.zone_conversions().into_iter().rev() {
        match operand.filter(|(names, _)| is_instant(names)) {
            Some((_, end)) => converted.insert_str(end, "::timestamptz"),
            None => is_doubtful |= !times.is_empty(),
        }
    }
    let message = "AT TIME ZONE takes a column's times for local times in that zone; if they are in UTC, write \
                   x::timestamptz AT TIME ZONE, which gives the local time";
    Ok((converted, is_doubtful.then(|| Note::warning("sql-time-zone", message))))
}

/// Returns a warning for each column of months or times of day that the query may convert to text.
pub(super) async fn spelling_warnings(
    process: &mut Process<'_>,
    query: &str,
    text: &QueryText<'_>,
    tables: &[(String, DatasetView)],
) -> Result<Vec<Note>, StepError> {
    let words = text.words();
    let mut warnings = Vec::new();
    for (_, dataset) in tables {
        for column in
            dataset.columns.iter().filter(|column| words.contains(&column.name.to_ascii_lowercase()))
        {
            let Some(spelling) = dataset.time_spellings.column(&column.name) else { continue };
            let message = format!(
                "holds months or times of day, which DuckDB converts to text as full dates; write strftime(x, '{}')",
                spelling.pattern()
            );
            warnings.push(Note::warning("date-as-text", message).in_column(&column.name));
        }
    }
    let is_converted = !warnings.is_empty() && has_cast(process, query, "DATE|TIMESTAMP", "VARCHAR").await?;
    Ok(if is_converted { warnings } else { Vec::new() })
}

/// Returns a warning for each column of the result that may hold months or times of day, but has no spelling.
pub(super) fn lost_spellings(
    text: &QueryText<'_>,
    outline: &Outline,
    columns: &[ResultColumn],
    inherited: &TimeSpellings,
    tables: &[(String, DatasetView)],
) -> Vec<Note> {
    let words = text.words();
    let warning = |column: &ResultColumn| {
        let is_column = |source: &String| {
            tables
                .iter()
                .flat_map(|(_, dataset)| &dataset.columns)
                .any(|found| found.name.to_lowercase() == *source)
        };
        let source = outline.source_of(&column.name).filter(is_column);
        let is_source = |name: &str| {
            let name = name.to_lowercase();
            source.as_ref().map_or_else(|| words.contains(&name), |source| *source == name)
        };
        let spelling = tables.iter().find_map(|(_, dataset)| {
            let sources = dataset.columns.iter().filter(|found| found.r#type == column.r#type);
            sources
                .filter(|found| is_source(&found.name))
                .find_map(|found| dataset.time_spellings.column(&found.name))
        })?;
        let message = format!(
            "is written as full dates; if it holds months or times of day, write strftime(x, '{}')",
            spelling.pattern()
        );
        Some(Note::warning("date-as-text", message).in_column(&column.name))
    };
    columns.iter().filter(|column| inherited.column(&column.name).is_none()).filter_map(warning).collect()
}

/// Returns the spellings of the result's columns that are copies.
pub(super) fn inherit_spellings(
    outline: &Outline,
    columns: &[ResultColumn],
    tables: &[(String, DatasetView)],
) -> TimeSpellings {
    let inherit = |column: &ResultColumn| {
        let source = outline.source_of(&column.name)?;
        let mut spellings = tables.iter().filter_map(|(_, dataset)| {
            let found = dataset.columns.iter().find(|found| found.name.to_lowercase() == source)?;
            Some(dataset.time_spellings.column(&found.name).filter(|_| found.r#type == column.r#type))
        });
        let first = spellings.next()??;
        spellings.all(|other| other == Some(first)).then(|| (column.name.clone(), first))
    };
    columns.iter().filter_map(inherit).collect()
}

//! `dml dataset`: uploads, lists, inspects and removes datasets.

use comfy_table::Cell;
use dml_compute::table::format_date;
use dml_core::{
    Column, ColumnType,
    dataset::{Count, Summary},
    record::RecordKind,
};
use dml_net::view::{Collection, DatasetView, RowsView};
use serde_json::Value as Json;

use crate::cli::{
    args::{DatasetAddArgs, DatasetCommand},
    connect::{Session, quote},
    console::{Console, ago, count, counted, labeled_note, name_or_id, number, right_aligned, size},
    error::CliError,
    examples::Example,
    input, isolation, listing,
};

/// Size of the preview in `dml dataset show`.
const PREVIEW_ROWS: u64 = 5;
const PREVIEW_COLUMNS: usize = 12;

/// Number of most frequent values to show per column.
const MAX_SHOWN_VALUES: usize = 5;

pub(crate) async fn run(session: &Session<'_>, command: DatasetCommand) -> Result<(), CliError> {
    let console = session.console;
    match command {
        DatasetCommand::Add(options) => add(session, *options).await,
        // It has run without a session.
        DatasetCommand::Preview(_) => Ok(()),
        DatasetCommand::Import(options) => {
            let dataset = crate::cli::dataset_transfer::import(session, *options).await?;
            console.show(&dataset, || schema_table(console, &dataset).to_string())?;
            let name = name_or_id(dataset.name.as_ref(), &dataset.id);
            dataset.notes.iter().for_each(|note| console.eprint(&labeled_note(note)));
            console.eprint(&format!("Imported {} as {name}", counted(dataset.rows, "row")));
            Ok(())
        }
        DatasetCommand::Export(options) => crate::cli::dataset_transfer::export(session, *options).await,
        DatasetCommand::Sql(options) => crate::cli::sql::run(session, *options).await,
        DatasetCommand::Ls(list_args) => {
            let page = session.client.datasets(&list_args.paging()).await?;
            let headings = ["name", "id", "rows", "columns", "size", "created"];
            let hint = format!(
                "no datasets yet: `{} dataset add FILE` adds one",
                session.connection.command_prefix()
            );
            listing::show(console, &list_args, &page, &headings, &hint, |dataset| {
                vec![
                    Cell::new(dataset.name.as_deref().unwrap_or("")),
                    Cell::new(dataset.id.short()),
                    right_aligned(count(dataset.rows)),
                    right_aligned(count(dataset.columns.len() as u64)),
                    right_aligned(size(dataset.bytes)),
                    Cell::new(ago(dataset.created_ms)),
                ]
            })
        }
        DatasetCommand::Show { dataset } => {
            let dataset = session.client.dataset(&dataset).await?;
            let first = session.client.rows(&dataset.id.to_string(), 0, PREVIEW_ROWS).await?;
            console.show(&dataset, || describe(console, &dataset, &first))
        }
        DatasetCommand::Rows { dataset, offset, limit } => {
            let dataset = session.client.dataset(&dataset).await?;
            let page = session.client.rows(&dataset.id.to_string(), offset, limit).await?;
            console.show(&page, || format_rows(console, &dataset.columns, &page))
        }
        DatasetCommand::Share(args) => isolation::share(session, Collection::Datasets, &args).await,
        DatasetCommand::Rm { dataset } => listing::remove(session, RecordKind::Dataset, &dataset).await,
    }
}

async fn add(session: &Session<'_>, options: DatasetAddArgs) -> Result<(), CliError> {
    let name = options.name.as_deref();
    let read = options.read.options(&[])?;
    let dataset = match (options.example, options.file.as_deref()) {
        (Some(example), _) => input::upload_example(session, example, name, read).await?,
        (None, Some(file)) if input::is_file(file) => input::upload(session, file, name, read).await?,
        (None, Some(file)) => return Err(CliError::not_found(format!("file '{file}' not found"))),
        (None, None) => return Err(CliError::usage("specify a file, or a built-in table with --example")),
    };
    let console = session.console;
    console.show(&dataset, || schema_table(console, &dataset).to_string())?;
    let dml = session.connection.command_prefix();
    let name = quote(&name_or_id(dataset.name.as_ref(), &dataset.id));
    let (command, arguments) = options.example.map_or(("train", "--target COLUMN"), Example::usage);
    console.eprint(&format!("\nNext steps:\n  {dml} {command} {name} {arguments}"));
    Ok(())
}

fn describe(console: &Console, dataset: &DatasetView, first: &RowsView) -> String {
    let name = name_or_id(dataset.name.as_ref(), &dataset.id);
    let row_count = counted(dataset.rows, "row");
    let column_count = counted(dataset.columns.len() as u64, "column");
    let bytes = size(dataset.bytes);
    let created = ago(dataset.created_ms);
    let id = dataset.id;
    let schema = schema_table(console, dataset).to_string();
    let (shown, hidden) = dataset.columns.split_at(dataset.columns.len().min(PREVIEW_COLUMNS));
    let preview = format_rows(console, shown, first);
    let note = match hidden.len() as u64 {
        0 => String::new(),
        hidden => format!(" ({} more columns not shown)", count(hidden)),
    };
    let notes: String = dataset.notes.iter().map(|note| format!("\n  {}", labeled_note(note))).collect();
    let notes = if notes.is_empty() { notes } else { format!("\n\nHow the file was read:{notes}") };
    format!(
        "{name}: {row_count}, {column_count}, {bytes}, {created}\nid {id}\n\n{schema}{notes}\n\nFirst rows{note}:\n{preview}"
    )
}

/// Returns a table of each column's name, type, missing value count and statistics.
fn schema_table(console: &Console, dataset: &DatasetView) -> crate::cli::layout::Table {
    let mut table = console.table(&["column", "type", "missing", "values"]);
    for column in &dataset.columns {
        let missing = if column.nulls == 0 { String::new() } else { count(column.nulls) };
        let cells = [Cell::new(&column.name), Cell::new(column.r#type.name()), right_aligned(missing)];
        table.add_row(cells.into_iter().chain([Cell::new(summary(column))]));
    }
    table
}

fn summary(column: &Column) -> String {
    match &column.summary {
        Summary::Blank => "all missing".into(),
        Summary::Numeric { min, max, mean, std, .. } => match column.r#type {
            ColumnType::Date => format!("{} to {}", date(*min), date(*max)),
            ColumnType::DateTime => format!("{} to {}", date(*min / DAY_MS), date(*max / DAY_MS)),
            ColumnType::Integer | ColumnType::Float | ColumnType::Boolean | ColumnType::Text => {
                let [min, max, mean, std] = [min, max, mean, std].map(|value| number(*value));
                format!("{min} to {max}, mean {mean} ± {std}")
            }
        },
        Summary::Categories { distinct, top, strays } => {
            let all_shown = distinct.is_some_and(|distinct| distinct <= MAX_SHOWN_VALUES as u64);
            let frequent: Vec<String> = top.iter().take(MAX_SHOWN_VALUES).map(counted_value).collect();
            let frequent = frequent.join(", ");
            let dots = if all_shown { "" } else { ", …" };
            let strays =
                strays.as_ref().map_or(String::new(), |strays| format!("; numeric except for {strays}"));
            match distinct {
                Some(distinct) => format!("{}: {frequent}{dots}{strays}", counted(*distinct, "value")),
                None => format!("many distinct values{strays}"),
            }
        }
    }
}

fn counted_value(Count { value, rows }: &Count) -> String {
    let short: String = value.chars().take(20).collect();
    let dots = if short.len() < value.len() { "…" } else { "" };
    format!("{short}{dots} ({})", count(*rows))
}

const DAY_MS: f64 = 86_400_000.0;

fn date(days: f64) -> String {
    format_date(days.floor() as i64)
}

/// Formats a page of rows as a table.
pub(crate) fn format_rows(console: &Console, columns: &[Column], page: &RowsView) -> String {
    let names: Vec<&str> = columns.iter().map(|column| column.name.as_str()).collect();
    let mut table = console.table(&names);
    for row in &page.rows {
        table.add_row(columns.iter().map(|column| match row.get(&column.name) {
            None | Some(Json::Null) => Cell::new(""),
            Some(Json::String(text)) => Cell::new(text),
            Some(value @ Json::Number(_)) => right_aligned(value),
            Some(value @ (Json::Bool(_) | Json::Array(_) | Json::Object(_))) => Cell::new(value),
        }));
    }
    table.to_string()
}

#[cfg(test)]
mod tests {
    use dml_core::dataset::NonNumericValues;

    use super::*;

    #[test]
    fn columns_are_summarized() {
        let column = |r#type, summary| Column { name: "c".into(), r#type, nulls: 0, summary };
        let numeric = Summary::Numeric { min: -1.0, max: 19_782.0, mean: 2.5, std: 0.25, counts: vec![] };
        assert_eq!(summary(&column(ColumnType::Float, numeric.clone())), "-1 to 19782, mean 2.5 ± 0.25");
        assert_eq!(summary(&column(ColumnType::Date, numeric)), "1969-12-31 to 2024-02-29");
        let top = vec![Count { value: "a".repeat(30), rows: 1200 }, Count { value: "b".into(), rows: 1 }];
        let categories = Summary::Categories { distinct: Some(2), top, strays: None };
        assert_eq!(
            summary(&column(ColumnType::Text, categories)),
            format!("2 values: {}… (1,200), b (1)", "a".repeat(20))
        );
        let strays = Some(NonNumericValues { rows: 1, first: 9, value: "\u{1b}[2J".into() });
        let categories = Summary::Categories { distinct: None, top: vec![], strays };
        assert_eq!(
            summary(&column(ColumnType::Text, categories)),
            r#"many distinct values; numeric except for "\u{1b}[2J" in row 9"#
        );
    }
}

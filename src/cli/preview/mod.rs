//! `dml dataset preview`: shows how a file is read. Uses no cluster and stores nothing.

mod grid;

use std::{fs::File, path::Path};

use comfy_table::Cell;
use dml_compute::table::{ReadOptions, TablePreview, TableReader};
use dml_core::ColumnType;
use dml_net::{Problem, transport::source::TableUrl};
use unicode_width::UnicodeWidthStr;

use crate::cli::{
    args::DatasetPreviewArgs,
    connect::ConnectOptions,
    console::{Console, count, counted, labeled_note, right_aligned},
    error::CliError,
    input, quick_build,
    shell::{self, quote},
};

/// Number of values that are shown per column.
const FIRST_VALUES: usize = 3;

pub(crate) fn run(
    console: &Console,
    connection: &ConnectOptions,
    args: &DatasetPreviewArgs,
) -> Result<(), CliError> {
    let file = args.file.as_str();
    let preview = read(console, file, args.read.options(&[])?)?;
    console.show(&preview, || describe(console, &connection.command_prefix(), file, &preview))?;
    match preview.error {
        Some(error) => Err(CliError::input(error.detail).with_input_name(input::display_name(file))),
        None => Ok(()),
    }
}

fn read(console: &Console, file: &str, options: ReadOptions) -> Result<TablePreview, CliError> {
    if let Some(name) = input::versioned_file(file) {
        return Err(CliError::usage("a preview does not read the files of a cluster")
            .hint(format!("download it first, with `dml file get {}`", quote(name))));
    }
    let (mut stream, size) = input::open(console, file, &options)?;
    quick_build::note_large_table(console, size.unwrap_or(0));
    let reader = TableReader::new(options).assuming_json(input::is_json(file)).allowing_no_rows();
    let path = Path::new(file);
    let preview = match size.is_some() && path.is_file() {
        true => reader.preview(File::open(path).map_err(|error| CliError::file(path, &error))?),
        false => reader.preview_stream(&mut stream),
    };
    preview.map_err(|error| CliError::from(Problem::from(error)).with_input_name(input::display_name(file)))
}

fn describe(console: &Console, dml: &str, file: &str, preview: &TablePreview) -> String {
    let mut sections = vec![console.wrap(&heading(file, preview))];
    if !preview.lines.is_empty() {
        sections.push(grid::render(preview, console.width()));
    }
    if preview.error.is_none() {
        sections.push(column_table(console, preview));
    }
    if !preview.notes.is_empty() {
        sections.push(console.wrap(&Vec::from_iter(preview.notes.iter().map(labeled_note)).join("\n")));
    }
    // A URL may hold a password or a signature.
    let file = if TableUrl::is_url(file) && file.contains(['?', '@']) { "URL" } else { file };
    let (introduction, verb) = match preview.error {
        None => ("To store this table, run the following. To correct it, change the options.", "add"),
        Some(_) => ("It was read with these options. Change them, and preview it again:", "preview"),
    };
    if preview.error.is_none() || !preview.options.is_empty() {
        let command = command(format!("  {dml} dataset {verb} {}", quote(file)), preview, console.width());
        sections.push(format!("{}\n{command}", console.wrap(introduction)));
    }
    if !preview.lines.is_empty() {
        sections.push(corrections(console));
    }
    sections.join("\n\n")
}

fn heading(file: &str, preview: &TablePreview) -> String {
    let size = match preview.rows {
        Some(rows) => {
            format!("{}, {}", counted(rows, "row"), counted(preview.columns.len() as u64, "column"))
        }
        None => "cannot be read".into(),
    };
    let mut heading = format!("{}: {size}", input::display_name(file));
    if !preview.sheets.is_empty() {
        let mark = |name: &String| match preview.sheet.as_ref() == Some(name) {
            true => format!("{} (shown)", quote(name)),
            false => quote(name),
        };
        heading += &format!("\nsheets: {}", Vec::from_iter(preview.sheets.iter().map(mark)).join(", "));
    }
    heading
}

fn column_table(console: &Console, preview: &TablePreview) -> String {
    let mut table = console.table(&["column", "type", "missing", "first values"]).optional(&["first values"]);
    for (at, column) in preview.columns.iter().enumerate() {
        let values =
            preview.first_rows.iter().filter_map(|row| row.get(at)).filter(|value| !value.is_empty());
        let values =
            Vec::from_iter(values.take(FIRST_VALUES).map(|value| grid::clip(value, grid::MAX_CELL_WIDTH)));
        table.add_row([
            Cell::new(&column.name),
            Cell::new(column.r#type.map_or("", ColumnType::name)),
            right_aligned(column.nulls.filter(|nulls| *nulls > 0).map(count).unwrap_or_default()),
            Cell::new(values.join(", ")),
        ]);
    }
    table.to_string()
}

/// Appends the preview's options to a command, and continues it on further lines where it exceeds `width`.
fn command(start: String, preview: &TablePreview, width: Option<usize>) -> String {
    const CONTINUATION: &str = " \\";
    // The shells of Windows have no common way to continue a line.
    let width = width.filter(|_| shell::is_posix());
    let mut lines = vec![start];
    for (name, _) in ReadOptions::DESCRIPTIONS {
        for value in preview.options.get(*name).into_iter().flatten() {
            let flag = flag(name, value);
            match lines.last_mut() {
                Some(line)
                    if width.is_none_or(|width| line.width() + flag.width() + CONTINUATION.len() < width) =>
                {
                    *line += &format!(" {flag}");
                }
                Some(_) | None => lines.push(format!("    {flag}")),
            }
        }
    }
    lines.join(&format!("{CONTINUATION}\n"))
}

fn flag(name: &str, value: &str) -> String {
    match (name, value) {
        ("header", "true") => "--header".into(),
        ("header", _) => "--no-header".into(),
        // PowerShell would drop an empty argument.
        (_, "") if !shell::is_posix() => format!("--{}=", name.replace('_', "-")),
        // Such a value would be taken for a flag.
        _ if value.starts_with('-') => format!("--{}={}", name.replace('_', "-"), quote(value)),
        _ => format!("--{} {}", name.replace('_', "-"), quote(value)),
    }
}

/// Explains the options that count lines.
fn corrections(console: &Console) -> String {
    let mut fields = console.table(&[]);
    fields.add_rows([
        ["--skip-rows N", "the header starts on line N + 1"],
        ["--header-rows N", "it has N rows, whose names are joined"],
        ["--skip-after-header N", "N lines lie between it and the first row"],
        ["--skip-footer N", "N lines follow the last row"],
    ]);
    fields.to_string()
}

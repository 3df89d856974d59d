//! The grid of a preview: each column's name and type above the file's lines.

use dml_compute::table::{LineRole, PreviewColumn, PreviewLine};
use dml_net_protocol::view::{ReadOptions, TablePreview};
use maud::{Markup, html};

use super::corrections::TablePosition;
use crate::{format, retype::TYPES};

/// Renders the raw lines or, for a format that has none, the first rows.
pub(super) fn render(preview: &TablePreview, given: &ReadOptions) -> Markup {
    let columns = shown_columns(preview);
    if columns.is_empty() {
        return html! {};
    }
    let hidden = preview.columns.len() - columns.iter().flatten().count();
    html! {
        div.wide tabindex="0" role="region" aria-label="The file" { table.raw {
            @if !preview.columns.is_empty() {
                thead { tr {
                    th { @if preview.lines.is_empty() { "Row" } @else { "Line" } }
                    @for (at, column) in columns.iter().enumerate() {
                        @match column {
                            Some(column) => th scope="col" { (type_choice(at, column, given)) },
                            None => th.muted scope="col" { "left out" },
                        }
                    }
                } }
            }
            tbody {
                @if preview.lines.is_empty() {
                    @for (at, row) in preview.first_rows.iter().enumerate() {
                        tr { th scope="row" { (at + 1) } @for cell in row { td { (cell) } } }
                    }
                } @else {
                    (lines(preview, columns.len()))
                }
            }
        } }
        @if hidden > 0 { p.muted { "Not shown: " (format::counted(hidden as u64, "more column")) "." } }
    }
}

/// Returns the column of the table that each column of the grid becomes, if any.
fn shown_columns(preview: &TablePreview) -> Vec<Option<&PreviewColumn>> {
    /// Number of columns whose types are offered if there are no cells to show.
    const WITHOUT_CELLS: usize = 100;
    let Some(width) = preview.lines.iter().map(|line| line.cells.len()).max() else {
        let width = preview.first_rows.first().map_or(WITHOUT_CELLS, Vec::len);
        return preview.columns.iter().take(width).map(Some).collect();
    };
    (0..width).map(|at| preview.columns.iter().find(|column| column.cell == Some(at))).collect()
}

/// Renders a column's name, and the menu of its types.
fn type_choice(at: usize, column: &PreviewColumn, given: &ReadOptions) -> Markup {
    let types =
        given.pairs().filter(|(name, _)| *name == "type").filter_map(|(_, value)| value.rsplit_once('='));
    let chosen = types.filter(|(name, _)| name.trim() == column.name).map(|(_, choice)| choice.trim()).last();
    let detected = column.r#type.filter(|_| chosen.is_none());
    html! {
        span.name title=(column.name) { (column.name) }
        select id={ "preview-type-" (at) } data-column=(column.name) aria-label={ "Type of " (column.name) } {
            option value="" { (detected.map_or("detect", |found| found.name())) }
            @for choice in TYPES.into_iter().filter(|choice| detected.is_none_or(|found| found.name() != *choice)) {
                option selected[chosen == Some(choice)] { (choice) }
            }
        }
    }
}

fn lines(preview: &TablePreview, width: usize) -> Markup {
    let position = TablePosition::of(&preview.lines);
    let error_line = preview.error.as_ref().and_then(|error| error.line);
    let ends = std::iter::once(0).chain(preview.lines.iter().map(|line| line.last_number));
    html! {
        @for (line, previous) in preview.lines.iter().zip(ends) {
            @if line.number > previous + 1 {
                tr.gap { td colspan=(width + 1) { div { "⋮ " (format::counted(line.number - previous - 1, "more line")) } } }
            }
            @let corrections = position.corrections(line);
            @let role = if error_line == Some(line.number) { "error" } else { line.role.name() };
            @let id = format!("preview-line-{}", line.number);
            @let label = html! { span.hidden { "Line " } (line.number) " " span.role { (role_label(role)) } };
            tr class=(role) {
                th scope="row" {
                    @if corrections.is_empty() { div { (label) } } @else {
                        button id=(id) type="button" tabindex="-1" aria-expanded="false" { (label) }
                    }
                }
                (cells(line, width))
            }
            @if !corrections.is_empty() {
                tr.corrections hidden { td colspan=(width + 1) { div {
                    span { "Use line " (line.number) " as:" }
                    @for (label, fields) in corrections {
                        button.secondary type="button" data-set=(fields) data-focus=(id) { (label) }
                    }
                } } }
            }
        }
    }
}

fn role_label(role: &str) -> &str {
    match role {
        "above" | "skipped" | "below" => "left out",
        "header" | "error" => role,
        _ => "",
    }
}

/// Renders a line's cells. Outside the rows, the last one with text takes the remaining width, as a title needs.
fn cells(line: &PreviewLine, width: usize) -> Markup {
    let is_in_table = matches!(line.role, LineRole::Header | LineRole::Row);
    let filled = line.cells.iter().rposition(|cell| !cell.is_empty()).map_or(1, |last| last + 1);
    let count = if is_in_table { width } else { filled };
    html! {
        @for at in 0..count {
            @let text = line.cells.get(at).map_or("", String::as_str);
            @let span = (at + 1 == count && count < width).then(|| width - at);
            td colspan=[span] title=[(text.len() > 24).then_some(text)] { (text) }
        }
    }
}

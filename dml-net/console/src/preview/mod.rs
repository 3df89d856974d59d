//! The preview of an upload: the file's raw lines, with controls that correct how it is read.
//!
//! The browser keeps the file, and `upload.js` sends it again after each correction. A control only carries the
//! values that it puts into the upload form, so the form alone determines both the preview and the upload.

mod corrections;
mod grid;

use axum::{
    body::Body,
    extract::Extension,
    http::{HeaderMap, header},
    response::{Html, IntoResponse, Response},
};
use dml_net_client::{Client, ClientError};
use dml_net_protocol::{
    problem::Problem,
    remedies::{Interface, OptionGroup, Syntax},
    view::{ReadOptions, TablePreview},
};
use futures_util::TryStreamExt;
use maud::{Markup, html};

use self::corrections::Correction;
use crate::{
    extract::LenientQuery,
    format,
    layout::{self, SECURITY_HEADERS},
};

/// Responds with the preview of the file in the body, as a part of a page. The query has the reading options.
pub(super) async fn fragment(
    Extension(client): Extension<Client>,
    LenientQuery(pairs): LenientQuery<Vec<(String, String)>>,
    headers: HeaderMap,
    file: Body,
) -> Response {
    let content_type = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let previewed = async {
        let options = ReadOptions::from_pairs(pairs).map_err(Problem::from)?;
        let chunks = file.into_data_stream().map_err(std::io::Error::other);
        let preview = client.preview_table(&options, content_type.unwrap_or("text/csv"), chunks).await?;
        Ok::<_, ClientError>(render(&preview, &options))
    };
    match previewed.await {
        Ok(markup) => (SECURITY_HEADERS, Html(markup.into_string())).into_response(),
        Err(error) => {
            let problem = layout::problem_of(error);
            Problem { detail: interface().error(&problem.detail), ..problem }.into_response()
        }
    }
}

fn interface() -> Interface {
    Interface::new(Syntax::Console, &[OptionGroup::Reading])
}

fn render(preview: &TablePreview, given: &ReadOptions) -> Markup {
    let (warnings, other_notes): (Vec<_>, Vec<_>) = preview.notes.iter().partition(|note| note.warning);
    let is_corrected = given.pairs().any(|(name, _)| corrections::LINE_OPTIONS.contains(&name));
    html! {
        @if let Some(error) = &preview.error {
            div.alert { strong data-outcome { "The file cannot be read this way." } p { (interface().error(&error.detail)) } }
        } @else {
            p.verdict data-outcome { (describe(preview)) }
        }
        div.actions {
            @if preview.error.is_none() { button #preview-accept type="button" { "Use this table" } }
            @if is_corrected { button #preview-detect.secondary type="button" data-set=(Correction::detect()) { "Detect the lines again" } }
        }
        @if !warnings.is_empty() {
            ul.notes { @for note in warnings { li { (format::badge("warning", "busy")) " " (interface().note(note)) } } }
        }
        @if !preview.lines.is_empty() {
            p.muted { "Select a line to move the header, the first row or the last row. Change a column's type above it." }
        }
        @if preview.sheets.len() > 1 { (sheet_tabs(preview)) }
        (grid::render(preview, given))
        @if !other_notes.is_empty() {
            ul.notes { @for note in other_notes { li { (format::badge("note", "")) " " (interface().note(note)) } } }
        }
    }
}

fn describe(preview: &TablePreview) -> String {
    let rows = format::counted(preview.rows.unwrap_or(0), "row");
    let columns = format::counted(preview.columns.len() as u64, "column");
    format!("Found {rows} and {columns}. Nothing is stored yet.")
}

fn sheet_tabs(preview: &TablePreview) -> Markup {
    html! {
        div.sheets role="group" aria-label="Sheets" {
            @for (at, name) in preview.sheets.iter().enumerate() {
                @let is_shown = preview.sheet.as_ref() == Some(name);
                button id={ "preview-sheet-" (at) } type="button" aria-pressed=(is_shown)
                    data-set=[(!is_shown).then(|| Correction::sheet(name))] { (name) }
            }
        }
    }
}

//! The upload form with its reading options, and the notes that an upload or a prediction produces.

use axum::{
    body::Body,
    extract::Extension,
    http::{Request, header},
};
use dml_net_client::Client;
use dml_net_protocol::{
    remedies::{Interface, form_label},
    routes::OPTION_FIELD_PREFIX,
    view::Note,
};
use maud::{Markup, html};

use crate::{
    format,
    layout::{Layout, PageResult, redirect},
};

/// The options that take one line of text: name and example.
const TEXT_OPTIONS: [(&str, &str); 10] = [
    ("delimiter", "; or tab or space"),
    ("decimal", ". or ,"),
    ("encoding", "windows-1252"),
    ("date_format", "dmy, mdy or %Y%m%d"),
    ("skip_rows", "2"),
    ("header_rows", "2"),
    ("skip_after_header", "1"),
    ("skip_footer", "1"),
    ("sheet", "name or number"),
    ("member", "train*.csv"),
];

/// The options that take one value per line: name, the end of the label, and example.
const LIST_OPTIONS: [(&str, &str, &str); 2] =
    [("type", ", one per line", "zip=category"), ("missing", ", one per line ('' for none)", "-999")];

/// Renders the upload form, which is also a drop target, and the place for its preview.
///
/// The options precede the file, because the file is streamed.
pub(super) fn form() -> Markup {
    html! {
        form #upload.drop method="post" action="datasets" enctype="multipart/form-data" data-upload {
            label for="file" { strong { "Upload a dataset." } " Drag and drop or choose a CSV, Excel, ODS, JSON, Parquet, Arrow or zip file." }
            (reading_options())
            input #file type="file" name="file" required;
            button { "Upload" }
            button.secondary type="button" data-preview hidden { "Preview" }
            progress hidden max="1" value="0" aria-label="Upload progress" {}
            p.muted role="status" {}
        }
        section #preview hidden aria-labelledby="preview-title" { h2 #preview-title tabindex="-1" {} div {} }
        link rel="stylesheet" href="preview.css";
        script src="upload.js" defer {}
    }
}

/// Renders the fields that correct how a file is read.
pub(super) fn reading_options() -> Markup {
    let field = |name: &str| format!("{OPTION_FIELD_PREFIX}{name}");
    let label = |name: &str, suffix: &str| html! { (form_label(name)) (suffix) " " code { "--" (name.replace('_', "-")) } };
    html! {
        details {
            summary { "Reading options" }
            p.muted { "Everything is detected from the file. Set an option if a note asks for it." }
            div.fields {
                @for (name, example) in TEXT_OPTIONS {
                    label { (label(name, "")) input type="text" name=(field(name)) placeholder=(example); }
                }
                label { (form_label("header")) " " code { "--no-header" }
                    select name=(field("header")) {
                        option value="" { "Detect" } option value="true" { "Column names" } option value="false" { "Data" }
                    }
                }
                @for (name, text, example) in LIST_OPTIONS {
                    label { (label(name, text)) textarea name=(field(name)) rows="2" placeholder=(example) {} }
                }
            }
        }
    }
}

/// Handles an upload from a browser without JavaScript by forwarding the form to the API unchanged.
pub(super) async fn submit(
    Extension(client): Extension<Client>,
    layout: Layout,
    request: Request<Body>,
) -> PageResult {
    let content_type = request.headers().get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let content_type = content_type.unwrap_or("application/octet-stream").to_string();
    let dataset =
        client.upload_form(&content_type, request.into_body()).await.map_err(layout.error_page())?;
    Ok(redirect(&layout, &format!("datasets/{}", dataset.id)))
}

/// Renders notes under a heading, or nothing if there are none.
pub(super) fn notes(heading: &str, notes: &[Note]) -> Markup {
    html! {
        @if !notes.is_empty() {
            h2 { (heading) }
            ul.notes {
                @for note in notes {
                    li { @if note.warning { (format::badge("warning", "busy")) } @else { (format::badge("note", "")) } " " (Interface::console().note(note)) }
                }
            }
        }
    }
}

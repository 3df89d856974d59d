//! The media types and schemas that several operations share.

use dml_compute::table::OutputFormat;
use serde_json::{Value, json};

use crate::api::upload::INPUT_MEDIA_TYPES;

pub(crate) const CSV: &str = "text/csv";
pub(crate) const FILE: &str = "application/octet-stream";
pub(crate) const JSON: &str = "application/json";

/// A request or response body: its media type and schema.
pub(crate) type Content = (&'static str, Value);

pub(crate) fn text() -> Value {
    json!({ "type": "string" })
}

pub(crate) fn binary() -> Value {
    json!({ "type": "string", "format": "binary" })
}

pub(crate) fn strings() -> Value {
    json!({ "type": "array", "items": text() })
}

pub(crate) fn row_array() -> Value {
    json!({ "type": "array", "items": { "type": "object" } })
}

/// Returns the schema of an uploaded JSON table, which has many layouts.
pub(crate) fn json_table() -> Value {
    json!({ "anyOf": [row_array(), { "type": "array", "items": {} }, { "type": "object" }] })
}

/// Returns the formats of tables in responses, apart from JSON.
pub(crate) fn table_formats() -> impl Iterator<Item = Content> {
    let formats = OutputFormat::ALL.into_iter().chain([OutputFormat::Xlsx]);
    formats.filter(|format| *format != OutputFormat::Json).map(|format| {
        let is_binary = format == OutputFormat::Arrow || format.has_footer_index();
        (format.media_type(), if is_binary { binary() } else { text() })
    })
}

/// Returns the formats of tables in requests, apart from JSON.
pub(crate) fn input_formats() -> impl Iterator<Item = Content> {
    table_formats().chain(INPUT_MEDIA_TYPES.map(|media_type| (media_type, binary())))
}

/// Returns the download formats: the table formats and a JSON array.
pub(crate) fn download_formats() -> impl Iterator<Item = Content> {
    table_formats().chain([(JSON, row_array())])
}

pub(crate) fn upload_form() -> Value {
    json!({ "type": "object", "required": ["file"], "properties": { "file": binary() } })
}

pub(crate) fn wait() -> Value {
    json!({ "type": "string", "pattern": "^[0-9]{1,9}(ms|s)?$" })
}

pub(crate) fn version_number() -> Value {
    json!({ "type": "integer", "minimum": 1 })
}

/// Returns the schema of the condition of a write, in which 0 stands for no version.
pub(crate) fn expected_version() -> Value {
    json!({ "type": "integer", "minimum": 0 })
}

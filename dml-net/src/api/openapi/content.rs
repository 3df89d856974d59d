//! The media types and schemas that several operations share.

use dml_compute::table::OutputFormat;
use serde_json::{Value, json};

use crate::api::upload::INPUT_MEDIA_TYPES;

pub(super) const CSV: &str = "text/csv";
pub(super) const FILE: &str = "application/octet-stream";
pub(super) const JSON: &str = "application/json";

/// A request or response body: its media type and schema.
pub(super) type Content = (&'static str, Value);

pub(super) fn text() -> Value {
    json!({ "type": "string" })
}

pub(super) fn binary() -> Value {
    json!({ "type": "string", "format": "binary" })
}

pub(super) fn strings() -> Value {
    json!({ "type": "array", "items": text() })
}

pub(super) fn row_array() -> Value {
    json!({ "type": "array", "items": { "type": "object" } })
}

/// Returns the formats of tables in responses, apart from JSON.
pub(super) fn table_formats() -> impl Iterator<Item = Content> {
    OutputFormat::ALL.into_iter().filter(|format| *format != OutputFormat::Json).map(|format| {
        let is_binary = format == OutputFormat::Arrow || format.has_footer_index();
        (format.media_type(), if is_binary { binary() } else { text() })
    })
}

/// Returns the formats of tables in requests, apart from JSON.
pub(super) fn input_formats() -> impl Iterator<Item = Content> {
    table_formats().chain(INPUT_MEDIA_TYPES.map(|media_type| (media_type, binary())))
}

/// Returns the download formats: the table formats and a JSON array.
pub(super) fn download_formats() -> impl Iterator<Item = Content> {
    table_formats().chain([(JSON, row_array())])
}

pub(super) fn upload_form() -> Value {
    json!({ "type": "object", "required": ["file"], "properties": { "file": binary() } })
}

pub(super) fn wait() -> Value {
    json!({ "type": "string", "pattern": "^[0-9]{1,9}(ms|s)?$" })
}

pub(super) fn version_number() -> Value {
    json!({ "type": "integer", "minimum": 1 })
}

/// Returns the schema of the condition of a write, in which 0 stands for no version.
pub(super) fn expected_version() -> Value {
    json!({ "type": "integer", "minimum": 0 })
}

//! The operations on datasets.

use dml_net_protocol::view::{DatasetView, NoteList, RowsView, WithNotes};
use serde_json::json;

use crate::api::operations::{
    Operations,
    content::{JSON, download_formats, input_formats, row_array, text, upload_form},
};

pub(super) fn declare(api: &mut Operations) {
    let created = api.json_body::<WithNotes<DatasetView>>();
    api.operation("post", "/v1/datasets", "Uploads a table")
        .description(
            "The body is streamed. Its format is detected from the content, and column types are inferred from \
             the whole table. `Content-Encoding` may be gzip or zstd. In a form, reading options are fields \
             named `read.OPTION` that precede the file.",
        )
        .query("name", json!({ "type": "string", "maxLength": 200 }), "Name of the dataset.")
        .query("model", text(), "A model that will predict the rows. Its features are read as in training.")
        .query("file", text(), "A versioned file to read instead of the body, as `[OWNER:]NAME[@VERSION]`.")
        .read_options()
        .idempotency_key()
        .request_body(input_formats().chain([(JSON, row_array()), ("multipart/form-data", upload_form())]))
        .optional_body()
        .response("201", "The dataset.", [created]);
    api.annotated_list::<DatasetView>("/v1/datasets", "datasets");
    api.show::<WithNotes<DatasetView>>(
        "/v1/datasets/{id}",
        "a dataset: its columns with types, missing-value counts and statistics, and notes on how it was read",
    );
    api.legacy_delete(
        "/v1/datasets/{id}",
        "a dataset, unless an unfinished training, study or prediction uses it",
    );
    describe_rows(api, "/v1/datasets/{id}/rows", "Shows a range of rows");
    api.operation("get", "/v1/datasets/{id}/content", "Downloads the table")
        .escape_option()
        .supports_ranges()
        .response("200", "The whole table.", download_formats());
    let notes = api.json_body::<NoteList>();
    api.operation("put", "/v1/datasets/{id}/notes", "Replaces the notes of a dataset")
        .description("Restoring a snapshot uses this. The notes may take up to 32 KiB.")
        .request_body([notes.clone()])
        .response("200", "The notes.", [notes]);
}

/// Describes an operation that selects rows and columns of a table.
pub(super) fn describe_rows(api: &mut Operations, path: &'static str, summary: &str) {
    let rows = api.json_body::<RowsView>();
    api.operation("get", path, summary)
        .query("offset", json!({ "type": "integer", "minimum": 0 }), "Index of the first row, from 0.")
        .query(
            "limit",
            json!({ "type": "integer", "minimum": 0, "maximum": 10_000 }),
            "Maximum number of rows; 20 by default.",
        )
        .query(
            "columns",
            json!({ "type": "string", "pattern": "^[0-9]+(,[0-9]+)*$" }),
            "Positions of the columns, from 0 and separated by commas; all by default.",
        )
        .response("200", "The rows, one object per row.", [rows]);
}

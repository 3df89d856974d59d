//! The operations on ensembles.

use dml_net_protocol::view::{EnsemblePredictions, EnsembleView, NewFit, RowsToPredict, WithNotes};
use serde_json::json;

use crate::api::operations::{
    Operations,
    content::{input_formats, table_formats, wait},
};

pub(super) fn declare(api: &mut Operations) {
    let name_schema = json!({ "type": "string" });
    let name = "Name of the ensemble; `ml-distributed` by default.";
    let degraded = "Members used and total members, such as `3/5`. Set only if members are missing.";
    let new = api.json_body::<NewFit>();
    let view = api.json_body::<EnsembleView>();
    api.operation("post", "/v1/ml-distributed/fit", "Fits an ensemble and waits for it")
        .description(
            "Identical requests create one training. Without a body, five models are trained on the \
             built-in house price dataset.",
        )
        .query(
            "wait",
            wait(),
            "Respond after this duration with the members fitted so far; `300s` by default.",
        )
        .idempotency_key()
        .request_body([new])
        .optional_body()
        .response_header("DML-Degraded", degraded)
        .response("200", "The ensemble, its quality and any errors.", [view.clone()]);
    api.operation("post", "/v1/ml-distributed/evaluate", "Evaluates an ensemble")
        .description("The available members are evaluated together on rows that none of them was trained on.")
        .query("name", name_schema.clone(), name)
        .response_header("DML-Degraded", degraded)
        .response("200", "The ensemble, its quality and any errors.", [view]);
    let rows = api.json_body::<RowsToPredict>();
    let predicted = api.json_body::<WithNotes<EnsemblePredictions>>();
    let dataset = "A dataset, or `file:NAME[@VERSION]`, to predict in full instead of the rows in the body. The \
                   response is CSV by default, and all rows use the same members.";
    api.operation("post", "/v1/ml-distributed/predict", "Predicts rows with an ensemble")
        .query("dataset", json!({ "type": "string" }), dataset)
        .description(
            "A JSON body may also be a single row, `{COLUMN: VALUE, …}`, or an array of rows. \
                      The body may be up to 32 MiB. `Accept` selects the response format; table formats \
                      contain only the predictions.",
        )
        .query("name", name_schema, name)
        .read_options()
        .escape_option()
        .request_body(input_formats().chain([rows]))
        .warnings_header()
        .response_header("DML-Degraded", degraded)
        .response(
            "200",
            "The predictions, the members used, their combined quality and any errors.",
            table_formats().chain([predicted]),
        );
}

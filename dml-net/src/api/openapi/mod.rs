//! The OpenAPI 3.1 description of the REST API (OpenAPI Initiative 2021). Schemas are generated from the
//! server's request and response types.

mod annotations;
mod backup;
mod builder;
mod cluster;
mod cluster_changes;
mod content;
mod datasets;
mod deployments;
mod ensembles;
mod files;
mod inference;
mod ledger;
mod models;
mod predictions;
mod registry;
mod studies;
mod tokens;
mod trainings;
mod workflows;

use std::{borrow::Cow, sync::LazyLock};

use dml_net_protocol::{json::Json, problem::Problem};
use dml_net_transport::server::MountPath;
use schemars::generate::SchemaSettings;
use serde_json::{Map, Value, json};

use self::{
    builder::{DocumentBuilder, common_headers},
    content::text,
};

pub(super) async fn document(MountPath(prefix): MountPath) -> Json<Cow<'static, Value>> {
    static DOCUMENT: LazyLock<Value> = LazyLock::new(build);
    let mut document = Cow::Borrowed(&*DOCUMENT);
    if !prefix.is_empty() {
        document.to_mut()["servers"] = json!([{ "url": prefix }]);
    }
    Json(document)
}

fn build() -> Value {
    let settings = SchemaSettings::draft2020_12().with(|settings| {
        settings.definitions_path = "/components/schemas".into();
        settings.meta_schema = None;
    });
    let mut api = DocumentBuilder { schemas: settings.into_generator(), paths: Map::new() };
    datasets::describe(&mut api);
    trainings::describe(&mut api);
    studies::describe(&mut api);
    models::describe(&mut api);
    ensembles::describe(&mut api);
    predictions::describe(&mut api);
    files::describe(&mut api);
    registry::describe(&mut api);
    deployments::describe(&mut api);
    inference::describe(&mut api);
    workflows::describe(&mut api);
    annotations::describe(&mut api);
    ledger::describe(&mut api);
    backup::describe(&mut api);
    tokens::describe(&mut api);
    cluster::describe(&mut api);
    cluster_changes::describe(&mut api);
    let problem = api.schemas.subschema_for::<Problem>();
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "DML",
            "version": env!("CARGO_PKG_VERSION"),
            "description": "Every worker serves this API. A name works wherever an ID does. `NAME@VERSION` and \
                            `NAME@ALIAS` select a registered model wherever a model is expected, and \
                            `file:NAME[@VERSION]` reads a versioned file wherever a request's body or query names a \
                            dataset. Datasets, trainings, studies and predictions are content-addressed, so a \
                            repeated request does its work only once.",
            "license": { "name": "MIT OR Apache-2.0", "identifier": "MIT OR Apache-2.0" },
        },
        "paths": api.paths,
        // The empty requirement is for clusters without certificates, which need no token.
        "security": [{ "token": [] }, {}],
        "components": {
            "securitySchemes": { "token": { "type": "http", "scheme": "bearer" } },
            "schemas": api.schemas.take_definitions(true),
            "headers": { "RequestId": {
                "description": "The request's trace ID, for searching the logs.",
                "schema": text(),
            } },
            "responses": { "Problem": {
                "description": "Problem details (RFC 9457): the error, its location and how to fix it.",
                "headers": common_headers(),
                "content": { "application/problem+json": { "schema": problem } },
            } },
        },
    })
}

//! The OpenAPI 3.1 description of the REST API (OpenAPI Initiative 2021). Schemas are generated from the
//! server's request and response types.

use std::{borrow::Cow, sync::LazyLock};

use dml_net_protocol::{json::Json, problem::Problem};
use dml_net_transport::server::MountPath;
use schemars::generate::SchemaSettings;
use serde_json::{Value, json};

use super::{Operations, builder::common_headers, content::text};
use crate::api::routes;

pub(crate) async fn document(MountPath(prefix): MountPath) -> Json<Cow<'static, Value>> {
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
    let mut api = Operations { schemas: Some(settings.into_generator()), ..Operations::default() };
    routes::declare(&mut api);
    let (_, problem) = api.json_body::<Problem>();
    let mut paths = json!({});
    for route in api.routes {
        if let Some(description) = route.description {
            paths[route.path.replace("{*", "{")][route.method] = description;
        }
    }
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
        "paths": paths,
        // The empty requirement is for clusters without certificates, which need no token.
        "security": [{ "token": [] }, {}],
        "components": {
            "securitySchemes": { "token": { "type": "http", "scheme": "bearer" } },
            "schemas": api.schemas.map(|mut schemas| schemas.take_definitions(true)),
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

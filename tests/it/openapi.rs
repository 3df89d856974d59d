//! Checks the OpenAPI document against the routes.

use axum::body::Body;
use dml::Peer;
use http_body_util::BodyExt;
use hyper::Request;
use serde_json::Value;

use crate::common::cluster;

pub(crate) async fn send(api: &Peer, method: &str, path: &str) -> (u16, Value) {
    let request = Request::builder().method(method).uri(path).body(Body::empty()).unwrap();
    let response = api.call(request).await.unwrap();
    let status = response.status().as_u16();
    let body = response.into_body().collect().await.unwrap().to_bytes();
    (status, serde_json::from_slice(&body).unwrap_or_default())
}

fn references(value: &Value, all: &mut Vec<String>) {
    match value {
        Value::Object(fields) => {
            all.extend(fields.get("$ref").and_then(Value::as_str).map(String::from));
            fields.values().for_each(|value| references(value, all));
        }
        Value::Array(items) => items.iter().for_each(|value| references(value, all)),
        _ => {}
    }
}

#[tokio::test]
async fn every_described_operation_is_routed() {
    let cluster = cluster(1, 1);
    let (status, api) = send(&cluster.api, "GET", "/openapi.json").await;
    assert_eq!((status, &api["openapi"]), (200, &Value::from("3.1.0")));
    let mut ids = Vec::new();
    for (path, methods) in api["paths"].as_object().unwrap() {
        for (method, operation) in methods.as_object().unwrap() {
            ids.push(operation["operationId"].as_str().unwrap());
            let parameters = operation["parameters"].as_array().unwrap().iter();
            let path = parameters.filter(|parameter| parameter["in"] == "path").fold(
                path.clone(),
                |path, parameter| {
                    path.replace(&format!("{{{}}}", parameter["name"].as_str().unwrap()), "no-such-thing")
                },
            );
            assert!(!path.contains('{'), "{method} {path} has a path parameter that is not described");
            let (status, problem) = send(&cluster.api, &method.to_uppercase(), &path).await;
            assert_ne!(status, 405, "{method} {path}");
            assert_ne!(problem["detail"], "there is no such route", "{method} {path}");
        }
    }
    let count = ids.len();
    ids.sort_unstable();
    ids.dedup();
    assert_eq!(ids.len(), count, "operation IDs are unique");
    let mut all = Vec::new();
    references(&api, &mut all);
    assert!(all.len() > 20, "schemas are defined once and referenced");
    for reference in all {
        let pointer = reference.strip_prefix('#').unwrap();
        assert!(api.pointer(pointer).is_some(), "{reference} does not resolve");
    }
}

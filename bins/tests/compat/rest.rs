//! The latest release's routes and algorithms are still described and served.

use serde_json::json;

use super::{
    compare::{assert_none, assert_preserved},
    fixtures::{LATEST, released_openapi},
    openapi,
    server::Server,
};

#[test]
fn the_openapi_document_covers_the_release() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::embedded(directory.path());
    assert_none(&openapi::breaking_changes(&released_openapi(), &server.get("/openapi.json")));
}

/// The OpenAPI document is written separately from the router, so it may describe a route that was removed.
#[test]
fn every_route_is_served() {
    let directory = tempfile::tempdir().unwrap();
    let db = Server::db(directory.path());
    let worker = Server::worker(&db);
    db.download("/healthz", "*/*");

    // A missing route and a missing resource have the same status and code, so compare the whole response.
    // The inference protocols have an error format of their own.
    let fallbacks = ["/v1/no-such-route", "/v2/no-such-route"].map(|path| worker.send("GET", path, &[], &[]));
    let is_served = |method: &str, path: &str| {
        let segments =
            path.split('/').map(|segment| if segment.starts_with('{') { "missing" } else { segment });
        let response = worker.send(method, &Vec::from_iter(segments).join("/"), &[], &[]);
        !fallbacks.contains(&response) && response.0 != 405
    };
    assert!(!is_served("POST", "/v2/models/{name}/no-such-action"), "a missing route must be detected");
    assert!(!is_served("POST", "/v1/models/{id}/no-such-action"), "a missing route must be detected");
    assert!(!is_served("DELETE", "/v1/kinds"), "a missing method must be detected");

    let mut problems = Vec::new();
    for (method, path, _) in openapi::operations(&released_openapi()) {
        if !is_served(&method, path) {
            problems.push(format!("openapi {method} {path}: is gone"));
        }
    }
    assert_none(&problems);
}

#[test]
fn every_algorithm_and_hyperparameter_is_offered() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::embedded(directory.path());
    let mut offered = json!({});
    for algorithm in server.get("/v1/kinds")["items"].as_array().unwrap() {
        let hyperparameters = algorithm["params"].as_array().unwrap().iter();
        let names = hyperparameters.map(|hyperparameter| (hyperparameter["name"].as_str().unwrap(), true));
        offered[algorithm["name"].as_str().unwrap()] = names.collect();
    }
    assert_preserved(&LATEST.expected().algorithms, &offered, "kinds");
}

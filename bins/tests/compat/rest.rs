//! The release's routes and algorithms are still described and served.

use serde_json::json;

use super::{
    compare::{assert_none, assert_preserved},
    fixtures::{self, EXPECTED},
    openapi,
    server::Server,
};

#[test]
fn the_openapi_document_covers_the_release() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::embedded(directory.path());
    assert_none(&openapi::breaking_changes(&fixtures::openapi(), &server.get("/openapi.json")));
}

/// The OpenAPI document is written separately from the router, so it may describe a route that was removed.
#[test]
fn every_route_is_served() {
    let directory = tempfile::tempdir().unwrap();
    let db = Server::db(directory.path());
    let worker = Server::worker(&db);
    db.download("/healthz", "*/*");

    // A missing route and a missing resource have the same status and code, so compare the whole response.
    let fallback = worker.send("GET", "/v1/no-such-route", &[], &[]);
    let is_served = |method: &str, path: &str| {
        let response = worker.send(method, &path.replace("{id}", "missing"), &[], &[]);
        response != fallback && response.0 != 405
    };
    assert!(!is_served("POST", "/v1/models/{id}/no-such-action"), "a missing route must be detected");
    assert!(!is_served("DELETE", "/v1/kinds"), "a missing method must be detected");

    let mut problems = Vec::new();
    for (method, path, _) in openapi::operations(&fixtures::openapi()) {
        if !is_served(&method, path) {
            problems.push(format!("{method} {path} is not served"));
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
    assert_preserved(&EXPECTED.algorithms, &offered, "algorithms");
}

//! A release's files, registry, deployments, tasks and workflows are intact, and work on them can continue.

use serde_json::{Value, json};

use super::{
    compare::assert_preserved,
    fixtures::{Form, Release},
    server::{Server, TIMEOUT},
};
use crate::support::checks::until;

/// Fields that describe the running cluster and not stored data, by a word in the route or command.
const LIVE_FIELDS: [(&str, &str); 4] = [
    (
        "/v1/deployments",
        "assignments backlog lagging queries_per_second rate_history task_queries_per_second updated_ms versions workers",
    ),
    ("task", "workers"),
    ("run", "note worker"),
    ("workflow", "next_times triggers"),
];

/// Returns the recorded response to `request`, without the fields that differ in another process or at another time.
pub(super) fn without_live_fields(request: &str, response: &Value) -> Value {
    let is_live = |name: &str| {
        let mut lists = LIVE_FIELDS.iter().filter(|(word, _)| request.contains(word));
        lists.any(|(_, fields)| fields.split(' ').any(|field| field == name))
    };
    if let Some(fields) = response.as_object() {
        let stored = fields.iter().filter(|(name, _)| !is_live(name));
        stored.map(|(name, value)| (name, without_live_fields(request, value))).collect()
    } else if let Some(items) = response.as_array() {
        items.iter().map(|item| without_live_fields(request, item)).collect()
    } else {
        response.clone()
    }
}

pub(super) fn wait_for_deployments(release: &Release, server: &Server) {
    for name in &release.expected().inputs.deployments {
        until(TIMEOUT, "the deployment is ready", || {
            let (status, _) = server.send("GET", &format!("/v2/models/{name}/ready"), &[], &[]);
            let deployment = server.get(&format!("/v1/deployments/{name}"));
            (status == 200 && deployment["state"] == "deployed").then_some(()).ok_or(deployment.to_string())
        });
    }
}

/// Repeats the requests that change nothing.
pub(super) fn check_reads(release: &Release, server: &Server, directory: &str) {
    wait_for_deployments(release, server);
    let expected = release.expected();
    for (label, response) in expected.reads[directory].as_object().into_iter().flatten() {
        let (path, body, form) = &expected.inputs.reads[label];
        let method = if body.is_null() { "GET" } else { "POST" };
        assert_preserved(
            &without_live_fields(path, response),
            &server.request(method, path, body, *form),
            label,
        );
    }
}

/// Runs the stored SQL workflows again, and compares each step's outputs, column types and rows.
pub(super) fn check_queries(release: &Release, server: &Server, directory: &str) {
    let expected = release.expected();
    for (label, request) in &expected.inputs.queries {
        let run = finish(server, "runs", &server.post("/v1/runs", request));
        let mut result = json!({"state": run["state"], "error": run["error"]});
        for (name, step) in run["steps"].as_object().unwrap() {
            result[name] = step["outputs"].clone();
            let Some(id) = step["outputs"]["dataset"].as_str() else { continue };
            let dataset = server.get(&format!("/v1/datasets/{id}"));
            let columns = dataset["columns"].as_array().unwrap().iter();
            result[name]["columns"] = columns.map(|column| json!([column["name"], column["type"]])).collect();
            result[name]["table"] = server.get(&format!("/v1/datasets/{id}/content"));
        }
        assert_preserved(&expected.queries[directory][label], &result, label);
    }
}

/// Adds versions, rolls back, and starts tasks and runs. The results depend on stored history that no route shows.
pub(super) fn check_changes(release: &Release, server: &Server, directory: &str) {
    let expected = release.expected();
    for (method, path, body, _) in &expected.inputs.changes {
        let mut response = server.request(method, path, body, Form::Json);
        if path.ends_with("/runs") {
            response = finish(server, "runs", &response);
        } else if path.ends_with("/tasks") {
            response = finish(server, "tasks", &response);
            for output in response["outputs"].as_array_mut().unwrap() {
                let file = format!("/v1/files/{}", output.as_str().unwrap());
                *output = server.request("GET", &file, &Value::Null, Form::Table);
            }
        }
        let label = format!("{method} {path}");
        assert_preserved(&expected.changes[directory][&label], &response, &label);
    }
}

fn finish(server: &Server, collection: &str, started: &Value) -> Value {
    let id = started["id"].as_str().unwrap_or_else(|| panic!("{collection}: {started}"));
    server.wait(&format!("/v1/{collection}/{id}"))
}

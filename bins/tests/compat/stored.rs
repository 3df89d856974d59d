//! Data directories written by the release open with all their contents.

use std::{fs, path::Path};

use serde_json::{Value, json};

use super::{
    cli,
    compare::{assert_preserved, csv_rows},
    fixtures::{self, EXPECTED, sha256},
    server::Server,
};
use crate::support::cluster::DML;

#[test]
fn an_embedded_directory_opens_with_dml_up() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::embedded(&fixtures::unpack("embedded", directory.path()));
    check_contents(&server, "embedded", &EXPECTED.embedded);
}

#[test]
fn a_db_directory_opens_with_a_db_node_and_a_worker() {
    let directory = tempfile::tempdir().unwrap();
    let db = Server::db(&fixtures::unpack("db", directory.path()));
    let worker = Server::worker(&db);
    check_contents(&worker, "db", &EXPECTED.db);
}

#[test]
fn commands_print_the_same_json() {
    let directory = tempfile::tempdir().unwrap();
    fixtures::unpack("embedded", directory.path());
    for (command, expected) in &EXPECTED.commands {
        let command = format!("--data embedded --json {command}");
        let output = cli::run(DML, directory.path(), command.split(' '));
        assert_preserved(expected, &serde_json::from_str(&output).unwrap(), &format!("dml {command}"));
    }
}

#[test]
fn old_requests_with_recipe_1_get_the_same_ids_on_an_empty_cluster() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::embedded(directory.path());
    EXPECTED.inputs.uploads.keys().for_each(|table| drop(server.upload(table)));
    for (path, body, id) in EXPECTED.inputs.requests.iter().filter(|(path, ..)| path != "/v1/predictions") {
        let mut body = body.clone();
        body["recipe"] = 1.into();
        assert_eq!(server.post(path, &body)["id"], **id, "POST {path} {}", body["name"]);
    }
}

fn check_contents(server: &Server, name: &str, expected: &Value) {
    let contents = read_contents(server);
    // Kept for diagnosing a failure, and for recording a new fixture.
    let recording = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("compat-{name}.json"));
    fs::write(recording, format!("{contents:#}")).unwrap();
    assert_preserved(expected, &contents, name);

    // IDs derive from content, so repeating an old request must find the old resource.
    for (path, body, id) in &EXPECTED.inputs.requests {
        let location = format!("POST {path} {}", body["name"]);
        assert_preserved(&json!({"id": id}), &server.post(path, body), &location);
    }
    for (table, id) in &EXPECTED.inputs.uploads {
        assert_preserved(&json!({"id": id}), &server.upload(table), &format!("upload of {table}.csv"));
    }

    server.train_new_model();
}

/// Reads everything that the API exposes of the stored resources, in the layout of `expected.json`.
fn read_contents(server: &Server) -> Value {
    let mut contents = json!({});
    for collection in ["datasets", "trainings", "studies", "models", "predictions"] {
        let ids: Vec<String> = server.list(collection).into_keys().collect();
        for id in &ids {
            let path = format!("/v1/{collection}/{id}");
            let resource = server.get(&path);
            for (section, value) in read_subresources(server, collection, &path, &resource) {
                contents[section][id] = value;
            }
            contents[collection][id] = resource;
        }
        contents["ids"][collection] = json!(ids);
    }

    let inputs = &EXPECTED.inputs;
    for path in &inputs.names {
        contents["names"][path] = server.get(path)["id"].take();
    }
    for path in &inputs.deleted {
        contents["deleted"][path] = server.get(path);
    }
    for (name, table) in &inputs.ensembles {
        let path = format!("/v1/ml-distributed/predict?name={name}");
        contents["ensembles"][name] = server.post(&path, &json!({"rows": inputs.rows[table]}));
    }
    contents
}

/// Reads the routes below one resource. Each result is paired with its section of `expected.json`.
fn read_subresources(
    server: &Server,
    collection: &str,
    path: &str,
    resource: &Value,
) -> Vec<(&'static str, Value)> {
    match collection {
        "datasets" => {
            let csv = server.download(&format!("{path}/content"), "text/csv");
            vec![("tables", sha256(&csv).into())]
        }
        "studies" => vec![("trials", server.get(&format!("{path}/trials")))],
        "models" => {
            let file = server.download(&format!("{path}/download?format=native"), "*/*");
            let table = &EXPECTED.inputs.table_of[resource["target"].as_str().unwrap()];
            let request = json!({"rows": EXPECTED.inputs.rows[table]});
            let predictions = server.post(&format!("{path}/predict"), &request);
            vec![("bytes", sha256(&file).into()), ("predicted", predictions)]
        }
        "predictions" => {
            let csv = server.download(&format!("{path}/results"), "text/csv");
            vec![("results", csv_rows(&csv))]
        }
        _ => Vec::new(),
    }
}

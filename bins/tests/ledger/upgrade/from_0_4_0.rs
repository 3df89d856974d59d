//! A rolling upgrade from release 0.4.0, during which the features of level 4 keep working.

use std::net::SocketAddr;

use dml_net::protocol::{clock::now, format::exact_time};
use serde_json::{Value, json};

use super::{MixedCluster, TIMEOUT, request, request_retraining, send, upgrade, wait_for_voters};
use crate::support::{checks::until, http};

fn finished(worker: SocketAddr, path: &str) -> Value {
    let response = request(worker, "GET", &format!("{path}?wait=80s"), b"").unwrap();
    let resource: Value = serde_json::from_slice(&response).unwrap();
    assert_eq!(resource["state"], "succeeded", "{resource}");
    resource
}

fn post_csv(worker: SocketAddr, path: &str, table: &str) {
    let (status, body) = http::send(worker, "POST", path, "text/csv", table.as_bytes(), TIMEOUT).unwrap();
    assert!(status < 300, "{path}: {}", String::from_utf8_lossy(&body));
}

/// Trains a forecaster with recipe 4, and forecasts with it on both workers.
fn forecast(writer: SocketAddr, reader: SocketAddr, name: &str) {
    let rows = (0..60).map(|year| format!("{}-01-01,{}\n", 1960 + year, 20 + year + year % 3));
    // The rolling upgrade expects 60 rows in every dataset.
    post_csv(
        writer,
        &format!("/v1/datasets?name={name}"),
        &format!("year,{name}\n{}", String::from_iter(rows)),
    );
    let training = json!({"dataset": name, "name": name, "target": name, "time": "year", "horizon": 2});
    send(writer, "POST", "/v1/trainings", &training);
    assert_eq!(finished(reader, &format!("/v1/trainings/{name}"))["recipe"], 4);
    let path = format!("/v1/models/{name}/forecast");
    let [written, read] = [writer, reader].map(|worker| request(worker, "GET", &path, b"").unwrap());
    assert!(String::from_utf8_lossy(&written).contains("2021-01-01"));
    assert_eq!(read, written);
}

/// Adds two outcomes for one query, of which only the first names its time.
fn match_outcomes(writer: SocketAddr, reader: SocketAddr, name: &str) {
    let deployment = format!("/v1/deployments/{name}");
    send(writer, "POST", &format!("/v1/registry/{name}/versions"), &json!({"model": "m0"}));
    let logged = json!({"model": format!("{name}@1"), "log_predictions": true, "id_column": "id"});
    send(writer, "PUT", &deployment, &logged);
    request(reader, "GET", &format!("{deployment}?wait=80s"), b"").unwrap();
    send(reader, "POST", &format!("{deployment}/predict"), &json!({"rows": [{"id": "a", "x": 3, "n": 0}]}));
    let today_ms = now().as_millis() as u64;
    let [today, earlier] = [today_ms, today_ms - 9 * 24 * 3_600_000].map(exact_time);
    let outcomes = format!("id,class,time\na,even,{today}\na,odd,{earlier}\n");
    post_csv(writer, &format!("{deployment}/outcomes?time=time"), &outcomes);
    until(TIMEOUT, "the outcome is matched", || {
        let log = request(reader, "GET", &format!("{deployment}/log?view=training"), b"")?;
        let log = String::from_utf8_lossy(&log);
        if log.contains("even") && !log.contains("odd") { Ok(()) } else { Err(log.into()) }
    });
}

/// Runs a workflow with a trigger and a step of level 4.
fn run_workflow(writer: SocketAddr, reader: SocketAddr, name: &str) {
    let source = format!("name = '{name}'\ntrigger.decay = '{name}'\nsteps.state.deployment.name = '{name}'");
    send(writer, "POST", "/v1/workflows", &json!({"source": source}));
    let workflow: Value = http::get(reader, &format!("/v1/workflows/{name}")).unwrap();
    assert_eq!(workflow["triggers"], json!([format!("decay of {name}")]));
    let run = send(reader, "POST", "/v1/runs", &json!({"workflow": name}));
    let run = finished(writer, &format!("/v1/runs/{}", run["id"].as_str().unwrap()));
    assert_eq!(run["steps"]["state"]["outputs"]["serving"], format!("{name}@1"));
}

#[test]
#[ignore = "needs the programs of the release: run tests/upgrade/run.sh"]
fn each_worker_uses_what_the_other_has_stored() {
    upgrade("0.4.0", |MixedCluster { old_api, new_api, acknowledged }, upgraded| {
        // The first write starts the ledger.
        until(TIMEOUT, "the ledger accepts writes", || {
            acknowledged.put(*old_api, format!("start-{upgraded}")).map(drop)
        });
        wait_for_voters(*new_api, 3);
        until(TIMEOUT, "level 4 is accepted", || {
            let (status, body) = request_retraining(*old_api);
            if status < 300 { Ok(()) } else { Err(body) }
        });
        for (index, [writer, reader]) in [[*old_api, *new_api], [*new_api, *old_api]].into_iter().enumerate()
        {
            let name = format!("step-{upgraded}-{index}");
            acknowledged.put(writer, name.clone()).unwrap();
            acknowledged.verify(reader);
            forecast(writer, reader, &name);
            match_outcomes(writer, reader, &name);
            run_workflow(writer, reader, &name);
        }
    });
}

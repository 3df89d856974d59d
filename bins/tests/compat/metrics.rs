//! The latest release's Prometheus metrics are still served, with their types and labels.

use std::{collections::BTreeSet, sync::LazyLock};

use serde_json::json;

use super::{
    breaks,
    fixtures::{V0_2, interface},
    ledger,
    server::{Server, TIMEOUT},
};
use crate::support::checks::until;

/// The `/metrics` pages of a db node and of a worker. The manual's reference is generated from them too.
pub(crate) static PAGES: LazyLock<[String; 2]> = LazyLock::new(scrape_until_complete);

#[test]
fn every_metric_is_served() {
    LazyLock::force(&PAGES);
}

/// Exercises a db node and a worker, and returns their pages. Panics if a metric of the release does not appear.
fn scrape_until_complete() -> [String; 2] {
    let directory = tempfile::tempdir().unwrap();
    let db = Server::db(&V0_2.unpack("db", directory.path()));
    let worker = Server::worker(&db);
    // Some series appear only after the first write, work unit, query, error or warning.
    worker.train_new_model();
    ledger::wait_for_deployments(&V0_2, &worker);
    let rows = vec![&V0_2.expected().inputs.rows["orders"][0]; 300];
    worker.post("/v1/deployments/returns/predict", &json!({"rows": [{"items": "many"}]}));
    for column in json!(rows[0]).as_object().unwrap().keys() {
        let mut row = json!(rows[0]);
        row[column] = json!("an unseen category");
        worker.post("/v1/deployments/returns/predict", &json!({"rows": [row]}));
    }

    [("db", &db), ("worker", &worker)].map(|(program, server)| {
        let list = interface(&format!("metrics-{program}.txt"));
        // Process metrics are read from /proc.
        let expected = list.lines().filter(|line| cfg!(target_os = "linux") || !line.starts_with("process_"));
        let expected =
            expected.filter(|line| !breaks::is_declared(&format!("{program} metric {line}: is gone")));
        // These follow the first sample of the disk, and the first report of the ledger.
        let late = ["dml_worker_disk_free_bytes gauge", "dml_workflow_runs_total workflow="];
        let expected = expected.chain(late.into_iter().filter(|_| program == "worker"));
        let mut page = String::new();
        until(TIMEOUT, &format!("{program} serves every metric"), || {
            // Drift is reported once enough queries have been sampled.
            worker.post("/v1/deployments/returns/predict", &json!({"rows": rows}));
            page = str::from_utf8(&server.download("/metrics", "*/*")).unwrap().into();
            let served = features(&page);
            let missing: Vec<&str> = expected.clone().filter(|line| !served.contains(*line)).collect();
            if missing.is_empty() { Ok(()) } else { Err(missing.join(", ")) }
        });
        page
    })
}

/// Returns the lines `METRIC TYPE`, `METRIC LABEL=` and `METRIC LABEL="VALUE"` for a page in the text format.
fn features(page: &str) -> BTreeSet<String> {
    let mut features = BTreeSet::new();
    let mut metric = "";
    for line in page.lines() {
        if let Some(declaration) = line.strip_prefix("# TYPE ") {
            metric = declaration.split(' ').next().unwrap();
            features.insert(declaration.to_string());
        } else if let Some(labels) = labels(line) {
            for (name, value) in labels.split(',').filter_map(|label| label.split_once('=')) {
                features.insert(format!("{metric} {name}="));
                features.insert(format!("{metric} {name}={value}"));
            }
        }
    }
    features
}

/// Returns the text between the outer braces of a sample.
pub(crate) fn labels(sample: &str) -> Option<&str> {
    let (_, rest) = sample.split_once('{')?;
    let (labels, _) = rest.rsplit_once('}')?;
    Some(labels)
}

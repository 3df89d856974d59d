//! The release's Prometheus metrics are still served, with their types and labels.

use std::collections::BTreeSet;

use super::{compare::assert_none, fixtures, server::Server};

#[test]
fn every_metric_is_served() {
    let directory = tempfile::tempdir().unwrap();
    let db = Server::db(directory.path());
    let worker = Server::worker(&db);
    // Some series appear only after the first write or task.
    worker.upload("shop");
    worker.train_new_model();

    let mut problems = Vec::new();
    for (program, server) in [("db", &db), ("worker", &worker)] {
        let page = String::from_utf8(server.download("/metrics", "*/*")).unwrap();
        let served = features(&page);
        for feature in fixtures::text(&format!("metrics-{program}.txt")).lines() {
            // Process metrics are read from /proc.
            let is_available = cfg!(target_os = "linux") || !feature.starts_with("process_");
            if is_available && !served.contains(feature) {
                problems.push(format!("{program} does not serve {feature}"));
            }
        }
    }
    assert_none(&problems);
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
fn labels(sample: &str) -> Option<&str> {
    let (_, rest) = sample.split_once('{')?;
    let (labels, _) = rest.rsplit_once('}')?;
    Some(labels)
}

//! The shipped Prometheus rules, and `dml status`, against real nodes with certificates.

use std::{collections::BTreeSet, fs, net::SocketAddr, process::Command, time::Duration};

use axum::body::{Body, to_bytes};
use dml_net::{
    transport::identity::{CertificateOptions, Identity, Principal},
    view::{HealthView, Role},
};

use super::{SecuredCluster, key, node, owners::done};
use crate::support::{
    checks::until,
    cluster::{DML, TIMEOUT, WORKER, program},
};

const RULES: &str = include_str!("../../../deploy/prometheus/rules.yaml");
const PENGUINS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/data/penguins.csv");
const RULE_TESTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/deploy/prometheus/rules-test.yaml");

/// Returns the identifiers in a text that start with `prefix`, each with the text after it.
fn identifiers<'a>(text: &'a str, prefix: &str) -> Vec<(&'a str, &'a str)> {
    let rests = text.match_indices(prefix).map(|(at, _)| &text[at..]);
    rests.map(|rest| rest.split_at(rest.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap())).collect()
}

/// Returns the selectors of the rules that match no sample of `pages`.
fn unmatched_selectors(pages: &str) -> Vec<String> {
    let mut unmatched = Vec::new();
    for (metric, rest) in identifiers(RULES, "dml_") {
        let labels = rest.strip_prefix('{').map_or("", |rest| rest.split_once('}').unwrap().0);
        // A healthy node has no series for internal errors.
        let labels = labels.replace("500", "200");
        let mut samples = pages.lines().filter(|line| line.split(['{', ' ']).next() == Some(metric));
        if !samples.any(|sample| labels.split(',').all(|label| sample.contains(label.trim()))) {
            unmatched.push(format!("{metric}{{{labels}}}"));
        }
    }
    unmatched
}

async fn scrape(admin: &Identity, role: Role, address: SocketAddr) -> String {
    let request = hyper::Request::get("/metrics").body(Body::empty()).unwrap();
    let response = admin.dial(role).unwrap().peer(address).call(request).await.unwrap();
    String::from_utf8_lossy(&to_bytes(response.into_body(), usize::MAX).await.unwrap()).into_owned()
}

#[test]
fn the_nodes_serve_every_metric_of_the_rules_and_report_their_certificates() {
    let cluster = SecuredCluster::start();
    let options = CertificateOptions::new([], Some(Duration::from_secs(3600)));
    let short_lived = key(&cluster.path("secrets/cluster.pem")).issue(Principal::worker(), &options).unwrap();
    let expires_s = short_lived.expires().duration_since(std::time::UNIX_EPOCH).unwrap().as_secs();
    fs::write(cluster.path("short.pem"), short_lived.to_pem()).unwrap();
    let (_worker, worker) = node(&cluster, WORKER, "short", &[]);
    // The first file creates the ledger.
    done(cluster.admin(&["file", "put", RULE_TESTS, "f"]));
    done(cluster.admin(&["train", PENGUINS, "--target", "species", "--model", "gaussian_nb", "--name", "m"]));
    done(cluster.admin(&["deploy", "m/gaussian_nb"]));

    let admin = cluster.certify(Principal::admin());
    let runtime = tokio::runtime::Runtime::new().unwrap();
    until(TIMEOUT, "every selector matches", || {
        // Drift is measured once there are enough queries.
        let queries = hyper::Request::post("/v1/deployments/m/predict").header("content-type", "text/csv");
        let queries = queries.body(Body::from(fs::read(PENGUINS).unwrap())).unwrap();
        runtime
            .block_on(async { admin.dial(Role::Worker).unwrap().peer(worker).call(queries).await.unwrap() });
        let pages = [(Role::Db, cluster.dbs[0]), (Role::Worker, worker)]
            .map(|(role, at)| runtime.block_on(scrape(&admin, role, at)));
        assert!(pages[0].contains("\ndml_certificate_lifetime_seconds 315360000\n"), "{}", pages[0]);
        assert!(
            pages[1].contains(&format!("\ndml_certificate_expiry_timestamp_seconds {expires_s}\n")),
            "{}",
            pages[1]
        );
        let unmatched = unmatched_selectors(&pages.concat());
        if unmatched.is_empty() { Ok(()) } else { Err(unmatched.join(", ")) }
    });
    until(TIMEOUT, "another worker knows the certificate", || {
        let health: HealthView = serde_json::from_str(&done(cluster.admin(&["--json", "status"]))).unwrap();
        if health.certificate_expires_ms == Some(expires_s * 1000) {
            Ok(())
        } else {
            Err(format!("{health:?}"))
        }
    });
}

#[test]
fn status_remembers_a_snapshot_across_restarts() {
    let directory = tempfile::tempdir().unwrap();
    let dml = |line: &str| {
        done(
            program(DML)
                .current_dir(&directory)
                .args(["--data", "data"])
                .args(line.split(' '))
                .output()
                .unwrap(),
        )
    };
    fs::write(directory.path().join("t.csv"), "x,y\n1,2\n").unwrap();
    dml("dataset add t.csv");
    let before = dml("status");
    assert!(before.contains("warning: no complete snapshot") && before.contains("never"), "{before}");
    dml("snapshot backup");
    let after = dml("status");
    assert!(!after.contains("no complete snapshot") && !after.contains("never"), "{after}");
}

#[test]
fn every_rule_is_tested_and_in_the_manual() {
    let names = |text: &str| {
        BTreeSet::from_iter(identifiers(text, "Dml").into_iter().map(|(name, _)| name.to_string()))
    };
    assert_eq!(names(&fs::read_to_string(RULE_TESTS).unwrap()), names(RULES));
    assert_eq!(names(include_str!("../../../docs/reference/alerts.md")), names(RULES));
}

#[test]
#[ignore = "needs promtool"]
fn the_rules_pass_their_unit_tests() {
    done(Command::new("promtool").args(["test", "rules", RULE_TESTS]).output().unwrap());
}

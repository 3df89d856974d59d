//! The fault matrix: one workload, which uses every type of resource and stream, under each type of fault.
//!
//! The oracle is the client's own history. What the cluster has acknowledged must be readable during a fault that a majority
//! survives, after every fault, and in a new cluster that is restored from a snapshot.
//!
//! `DML_FAULT_ROUNDS=5` repeats each fault.

mod history;
mod site;
#[allow(dead_code, reason = "the tests of the bucket use the rest")]
#[path = "../../tests/it/storage/store.rs"]
mod store;
mod workload;

use std::time::Duration;

use serde_json::Value;
use site::{DBS, Site, WORKER, eventually};
use tokio::time::sleep;
use workload::Workload;

/// Runs the workload before, during and after a fault.
async fn run(fault: impl AsyncFn(&mut Site, &mut Workload)) {
    let rounds = std::env::var("DML_FAULT_ROUNDS").map_or(1, |rounds| rounds.parse().expect("an integer"));
    let mut site = Site::start(DBS).await;
    let mut workload = Workload::start(&site).await;
    workload.use_everything(&site).await;
    for _ in 0..rounds {
        fault(&mut site, &mut workload).await;
        site.wait_for_members().await;
        workload.history.verify(&site).await;
        workload.expect_scheduled_run(&site).await;
        workload.use_everything(&site).await;
    }
    workload.expect_collection(&site).await;
    workload.history.verify(&site).await;
    workload.save(&site).await;
    drop(site);
    workload.verify_restore(&Site::start(1).await).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs faketime"]
async fn a_minority_of_the_db_nodes_is_down() {
    run(async |site, workload| {
        workload.add_doomed_log(site).await;
        site.kill(&[0, 1]).await;
        workload.remove_doomed_log(site).await;
        workload.use_everything(site).await;
        // Tombstones of merged segments are collected within a minute.
        workload.keep_logging(site, Duration::from_secs(70)).await;
        workload.history.verify(site).await;
        workload.save(site).await;
        site.restart(&[0, 1]).await;
        workload.expect_no_doomed_log(site).await;
    })
    .await;
}

/// The sides run in turn, which gives the same histories as a cut between them, and needs no privileges.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs faketime"]
async fn the_network_is_partitioned() {
    run(async |site, workload| {
        let (table, minority) = workload.prepare_partition(site).await;
        let majority = Vec::from_iter((0..DBS).filter(|db| !minority.contains(db)));
        site.kill(&majority).await;
        workload.use_minority(site, table).await;
        site.kill(&minority).await;
        site.restart(&majority).await;
        workload.use_everything(site).await;
        site.restart(&minority).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs faketime"]
async fn a_clock_is_wrong() {
    run(async |site, workload| {
        // All nodes share one machine, whose clock jumps.
        let all = Vec::from_iter(0..=WORKER);
        site.set_clocks(&all, "+40d").await;
        workload.keep_logging(site, Duration::from_secs(10)).await;
        workload.use_everything(site).await;
        site.set_clocks(&all, "+0").await;
        workload.history.verify(site).await;
        workload.expect_scheduled_run(site).await;

        // A machine starts with a wrong clock, so it sees no jump. Beyond a day, the others would reject its certificate.
        site.kill(&[0, WORKER]).await;
        site.set_clocks(&[0, WORKER], "+12h").await;
        site.restart(&[0, WORKER]).await;
        expect_alert(site, "DmlClockSkew").await;
        workload.keep_logging(site, Duration::from_secs(10)).await;
        workload.use_everything(site).await;
        site.set_clocks(&[0, WORKER], "+0").await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs faketime"]
async fn the_bucket_is_unreachable() {
    run(async |site, workload| {
        // The worker forgets the tables that it has cached.
        site.kill(&[WORKER]).await;
        site.restart(&[WORKER]).await;
        site.bucket.state().fault = Some((usize::MAX, 500, "InternalError"));
        let run = workload.start_scoring(site).await;
        expect_alert(site, "DmlBucketFailing").await;
        // Each of these takes as long as a request to the bucket is retried.
        tokio::join!(workload.expect_no_registration(site), sleep(Duration::from_secs(40)));
        workload.keep_logging(site, Duration::from_secs(3)).await;
        site.bucket.state().fault = None;
        assert_eq!(site.finish(&run).await["state"], "succeeded");
    })
    .await;
}

async fn expect_alert(site: &Site, name: &str) {
    eventually(name, async || {
        let alerts = site.ok("GET", "/v1/health", Value::Null).await["alerts"].to_string();
        if alerts.contains(name) { Ok(()) } else { Err(alerts) }
    })
    .await;
}

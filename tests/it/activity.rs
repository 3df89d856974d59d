//! The resource usage of nodes and the timelines of jobs, in the API and in the console.

use std::{collections::BTreeSet, time::Duration};

use dml::{
    Client, ClientError, Cluster, Peer,
    core::node::{Claim, Request},
    net::{cluster::Options, link::Link},
    view::{NodeUsage, StudyRequest, Timeline, UnitOutcome},
};

use crate::{
    common::{cluster, edited, fast_training, penguins, upload},
    console::{Browser, link},
    console_names::assert_shows,
};

/// Polls until `check` returns a value.
async fn eventually<T>(check: impl AsyncFn() -> Option<T>) -> T {
    let poll = async {
        loop {
            match check().await {
                Some(value) => return value,
                None => tokio::time::sleep(Duration::from_millis(100)).await,
            }
        }
    };
    tokio::time::timeout(Duration::from_secs(120), poll).await.unwrap()
}

async fn timeline_when(client: &Client, job: &str, is_ready: impl Fn(&Timeline) -> bool) -> Timeline {
    eventually(async || Some(client.timeline(job).await.unwrap()).filter(&is_ready)).await
}

fn status(error: ClientError) -> u16 {
    let ClientError::Problem(problem) = error else { panic!("{error}") };
    problem.status
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_has_a_history_of_its_usage() {
    let data = tempfile::tempdir().unwrap();
    let options = Options { dbs: 2, workers: 2, data: Some(data.path().into()), ..Options::default() };
    let cluster = Cluster::start(options).unwrap();
    let client = cluster.client();
    let names = [cluster.dbs()[0].id(), cluster.dbs()[1].id(), "worker-0", "worker-1"];
    let history = eventually(async || {
        let history = client.usage(&names).await.ok()?;
        let has_disk =
            |node: &&NodeUsage| node.samples.iter().filter(|sample| sample.disk.is_some()).count() > 1;
        (history.iter().filter(has_disk).count() == 4).then_some(history)
    })
    .await;
    for node in &history {
        assert!(node.samples.is_sorted_by(|a, b| a.age_ms >= b.age_ms), "{node:?}");
        assert!(node.samples.iter().any(|sample| sample.cpu > 0.0), "{node:?}");
        assert!(
            node.samples.iter().all(|sample| (1 << 20..node.memory_limit.unwrap()).contains(&sample.memory)),
            "{node:?}"
        );
        assert!(
            node.samples.iter().filter_map(|sample| sample.disk).all(|disk| disk.used <= disk.total),
            "{node:?}"
        );
    }
    let latest = client.usage(&[]).await.unwrap();
    assert!(!latest.is_empty() && latest.iter().all(|node| node.samples.len() == 1), "{latest:?}");
    assert_eq!(client.usage(&["nobody"]).await.unwrap(), []);
    assert_eq!(status(client.usage(&["worker-0"; 101]).await.unwrap_err()), 400);

    let browser = Browser(Peer::router(cluster.workers()[0].router()));
    let charts = async |name: &str| {
        browser.get("/cluster").await.text.matches(&format!("aria-label=\"{name} over the last")).count()
    };
    for name in ["CPU", "Memory", "Disk"] {
        eventually(async || (charts(name).await == 4).then_some(())).await;
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_that_reports_nothing_has_no_history() {
    let parts = cluster(1, 1);
    // A worker that claims work and never reports its activity.
    let claim = Claim { slots: 0, ..Claim::new("mute", 1) };
    Link::new([Peer::router(parts.db.router())]).ask(&Request::Claim(claim)).await.unwrap();
    eventually(async || (parts.client.usage(&[]).await.unwrap().len() == 2).then_some(())).await;
    let page = Browser(parts.api.clone()).get("/cluster").await.text;
    assert_eq!(
        (page.matches("No usage reported").count(), page.matches("<title>CPU").count()),
        (1, 2),
        "{page}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_finished_job_keeps_its_timeline_after_its_worker_has_left() {
    let parts = cluster(1, 2);
    let client = &parts.client;
    upload(client, "penguins", penguins()).await;
    let study = edited!(StudyRequest::new("penguins", "sex"), trials = Some(2), name = Some("search".into()));
    let study = client.create_study(&study).await.unwrap().id.to_string();
    client.watch_study(&study, |_| ()).await.unwrap();
    let training = client.create_training(&fast_training("penguins", "species")).await.unwrap();
    client.watch_training("penguins-species", |_| ()).await.unwrap();
    let is_complete = |timeline: &Timeline| {
        let succeeded = |role| {
            timeline.spans.iter().any(|span| span.role == role && span.outcome == UnitOutcome::Succeeded)
        };
        succeeded("evaluate/0") && succeeded("evaluate/1")
    };
    timeline_when(client, "penguins-species", is_complete).await;
    parts.stop_first(Duration::from_secs(60)).await;

    let Timeline { timing: Some(timing), spans, .. } = client.timeline("penguins-species").await.unwrap()
    else {
        panic!()
    };
    let stages: BTreeSet<&str> = spans.iter().filter_map(|span| span.role.split('/').next()).collect();
    assert_eq!(stages, ["evaluate", "fit", "prepare", "survey"].into());
    assert!(spans.iter().all(|span| span.worker == "w0"), "{spans:?}");
    assert_eq!((timing.id, timing.units), (training.id, spans.len() as u64));
    assert_eq!(timing.compute_ms, spans.iter().map(|span| span.duration_ms).sum::<u64>());
    assert!(
        client
            .timings(10)
            .await
            .unwrap()
            .iter()
            .any(|listed| (listed.id, listed.units) == (timing.id, timing.units))
    );
    assert_eq!(status(client.timeline(&"0".repeat(64)).await.unwrap_err()), 404);

    let browser = Browser(parts.api.clone());
    let history = browser.get("/jobs?sort=Duration&column=Type&op=%3D&value=study").await;
    assert_shows(
        &history,
        &["History", "Compute time", "<h2>Timeline</h2>", &format!("href=\"studies/{study}\">study")],
    );
    assert_shows(
        &browser.get(&link(&history, &format!("jobs/{study}"))).await,
        &["Timeline of search", "search, round 0"],
    );
    let page = browser.get(&format!("/jobs/{}", training.id)).await;
    assert_shows(
        &page,
        &["Work units by worker", ">w0</code>", "fit gradient_boosting", "evaluate decision_tree"],
    );
    assert_eq!(page.text.matches(", round ").count(), spans.len(), "one bar for each work unit");
    assert_eq!(browser.get("/jobs/nothing").await.status, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_queued_job_links_to_an_empty_timeline() {
    let parts = cluster(0, 1);
    let client = &parts.client;
    upload(client, "penguins", penguins()).await;

    let id = client.create_training(&fast_training("penguins", "species")).await.unwrap().id;
    let browser = Browser(parts.api.clone());
    assert_shows(&browser.get(&format!("/jobs/{id}")).await, &["queued", "No work units are on record"]);
    assert_shows(&browser.get("/jobs").await, &[&format!("href=\"jobs/{id}\">Timeline")]);
}

//! The backlog that autoscalers read, and the draining of workers that they remove.

use std::{pin::pin, sync::atomic::Ordering::SeqCst, time::Duration};

use dml::{
    Client,
    view::{BacklogQuery, BacklogView, NewRun, NewTask, WorkKind},
    workflows::{AllowedPrograms, WorkflowOptions},
};
use futures_util::future::poll_immediate;

use super::{Fixture, MIB, TIMEOUT, constrained, model, on_penguins, requiring, until};
use crate::{
    common::{self, counter},
    deployments::{deploy, with_models},
    files::call,
};

fn pool(labels: &[&str], only_labeled: bool) -> BacklogQuery {
    BacklogQuery { labels: labels.iter().map(|label| (*label).into()).collect(), only_labeled }
}

/// Waits until a pool's numbers of waiting units, running units and needed workers are `expected`.
async fn reaches(client: &Client, pool: &BacklogQuery, expected: [u64; 3]) -> BacklogView {
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    loop {
        let backlog = client.backlog(pool).await.unwrap();
        if backlog.is_complete && [backlog.waiting, backlog.running, backlog.workers_needed] == expected {
            return backlog;
        }
        assert!(tokio::time::Instant::now() < deadline, "expected {expected:?}, found {backlog:#?}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Returns a backlog metric of the class without requirements.
async fn metric(cluster: &common::TestCluster, name: &str, kind: &str) -> u64 {
    let labels = format!(r#"kind="{kind}",labels="",slots="1",memory="0",capabilities="""#);
    counter(cluster, &format!("{name}{{{labels}}}")).await
}

#[tokio::test(flavor = "multi_thread")]
async fn work_units_count_as_waiting_until_a_worker_runs_them() {
    let fixture = Fixture::new().await;
    let plain = BacklogQuery::default();
    assert_eq!(reaches(&fixture.client, &plain, [0, 0, 0]).await.classes, []);

    // Without a worker their size is unknown, so any work asks for one.
    let id = fixture.start(&on_penguins([model("gated", &[("units", 9)])])).await;
    reaches(&fixture.client, &plain, [1, 0, 1]).await;
    fixture.add_worker("a", 2, &[], None).await;
    reaches(&fixture.client, &plain, [7, 2, 5]).await;
    fixture.add_worker("b", 4, &[], None).await;
    reaches(&fixture.client, &plain, [3, 6, 3]).await;

    fixture.gate.is_open.store(true, SeqCst);
    fixture.finish(&id).await;
    reaches(&fixture.client, &plain, [0, 0, 0]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pool_counts_only_the_classes_that_its_workers_can_run() {
    let fixture = Fixture::new().await;
    let client = &fixture.client;
    fixture.add_worker("cpu", 1, &[], None).await;
    let submit = async |units, labels, slots| {
        let training = on_penguins([model("gated", &[("units", units)])]);
        client.create_training(&constrained(&training, requiring(labels, slots, None))).await.unwrap();
    };

    // More workers of one slot would not help a job that needs two.
    submit(5, &[], Some(2)).await;
    submit(6, &["gpu"], None).await;
    let backlog = reaches(client, &pool(&[], false), [0, 0, 0]).await;
    assert_eq!(Vec::from_iter(backlog.classes.iter().map(|class| class.waiting)), [1, 1]);
    reaches(client, &pool(&["gpu"], true), [1, 0, 1]).await;

    fixture.add_worker("gpu", 1, &["gpu"], None).await;
    reaches(client, &pool(&["gpu"], true), [5, 1, 6]).await;
    submit(3, &[], None).await;
    until(async || client.backlog(&pool(&[], false)).await.unwrap().workers_needed == 3).await;
    assert_eq!(client.backlog(&pool(&["gpu"], true)).await.unwrap().workers_needed, 6);
    assert_eq!(client.backlog(&pool(&["gpu"], false)).await.unwrap().workers_needed, 9);
}

#[tokio::test(flavor = "multi_thread")]
async fn memory_limits_the_units_per_worker() {
    let fixture = Fixture::new().await;
    fixture.add_worker("w", 8, &[], Some(1024 * MIB)).await;
    let training = on_penguins([model("gated", &[("units", 6)])]);
    let half = fixture.resources("w").await.memory / 2;
    fixture.client.create_training(&constrained(&training, requiring(&[], None, Some(half)))).await.unwrap();
    reaches(&fixture.client, &BacklogQuery::default(), [4, 2, 3]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_parts_of_tasks_are_in_the_backlog_and_the_metrics() {
    let cluster = with_models(1).await;
    deploy(&cluster.client, "d", "m@1").await;
    assert_eq!(metric(&cluster, "dml_backlog_waiting", "job").await, 0);
    // The worker still serves the API.
    cluster.stop_first(TIMEOUT).await;
    let mut tasks = Vec::new();
    for _ in 0..3 {
        tasks.push(cluster.client.submit_task("d", &NewTask::dataset("houses")).await.unwrap().id);
    }
    let backlog = cluster.client.backlog(&BacklogQuery::default()).await.unwrap();
    let [class] = &backlog.classes[..] else { panic!("{backlog:?}") };
    assert_eq!((class.class.kind, class.running), (WorkKind::Task, 0));
    assert!(class.waiting >= 3, "{class:?}");
    assert_eq!(metric(&cluster, "dml_backlog_waiting", "task").await, class.waiting);
    assert_eq!(metric(&cluster, "dml_backlog_running", "task").await, 0);
    for task in tasks {
        cluster.client.cancel_task(&task).await.unwrap();
    }
    reaches(&cluster.client, &BacklogQuery::default(), [0, 0, 0]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn online_requests_need_workers_of_the_pool_without_labels() {
    let cluster = with_models(1).await;
    let client = &cluster.client;
    deploy(client, "d", "m@1").await;
    reaches(client, &BacklogQuery::default(), [0, 0, 0]).await;
    client.query_file("d", "text/csv", common::houses()).await.unwrap();
    assert!(reaches(client, &BacklogQuery::default(), [0, 0, 1]).await.online_workers > 0.0);
    assert_eq!(client.backlog(&pool(&["gpu"], true)).await.unwrap().workers_needed, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn steps_count_only_while_more_workers_would_help() {
    let mut options = WorkflowOptions::default();
    options.slots = Some(2);
    options.programs = AllowedPrograms::new(["sleep"]);
    let cluster = crate::workflow_support::cluster(options).await;
    let client = cluster.client();
    let source = r#"
        name = "w"
        [steps.parallel]
        for_each = [1, 2, 3, 4, 5, 6, 7, 8]
        max_parallel = 5
        command = { program = "sleep", args = ["600"] }
        [steps.impossible]
        command = { program = "python3" }
        [steps.later]
        after = ["parallel"]
        command = { program = "sleep", args = ["1"] }
    "#;
    let run = client.start_run(&NewRun::source(source)).await.unwrap();
    let backlog = reaches(&client, &BacklogQuery::default(), [3, 2, 3]).await;
    let impossible = &backlog.classes[0];
    assert_eq!(Vec::from_iter(&impossible.class.capabilities), ["program=python3"]);
    assert_eq!(
        (impossible.class.kind, impossible.waiting, impossible.workers_needed),
        (WorkKind::Step, 1, 0.0)
    );
    client.cancel_run(&run.summary.id).await.unwrap();
    reaches(&client, &BacklogQuery::default(), [0, 0, 0]).await;
}

#[tokio::test]
async fn invalid_pools_are_refused() {
    let cluster = common::cluster(0, 1);
    let too_many = Vec::from_iter((0..33).map(|n| n.to_string())).join(",");
    for query in ["labels=a%20b", "labels=a,,b", &format!("labels={too_many}"), "only_labeled=2", "label=a"] {
        let response = call(&cluster.api, "GET", &format!("/v1/backlog?{query}"), &[], "").await;
        assert_eq!(response.status(), 400, "{query}: {response:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_draining_worker_finishes_its_work_and_takes_no_more() {
    let fixture = Fixture::new().await;
    let worker = fixture.add_worker("w", 2, &[], None).await;
    fixture.start(&on_penguins([model("gated", &[("units", 5)])])).await;
    fixture.until_running(2).await;
    let mut drain = pin!(worker.drain());
    assert_eq!(poll_immediate(&mut drain).await, None);

    fixture.gate.is_open.store(true, SeqCst);
    tokio::time::timeout(TIMEOUT, drain).await.unwrap();
    reaches(&fixture.client, &BacklogQuery::default(), [3, 0, 2]).await;
    assert_eq!(fixture.gate.started.load(SeqCst), 2);
}

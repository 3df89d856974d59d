//! The cluster's health in the API, the metrics and the console's overview.

use dml::{
    Client, Cluster, Peer,
    cluster::Options,
    core::{Scope, ledger::Quota},
    net::{
        db::LedgerOptions,
        link::Link,
        transport::handshake::{CLUSTER, ClusterId},
    },
    snapshot::{SaveOptions, Snapshot},
    view::{NewRun, NewWorkflow},
};

use crate::{console::Browser, console_names::user, deployments::until, workflow_support::wait};

/// Fails until its file exists.
const NIGHTLY: &str = "name = 'nightly'\nsteps.a.import.file = 'rows.csv'";

/// Returns the alerts as `NAME` or `NAME SUBJECT`, without those on this machine's disks.
async fn alerts(client: &Client) -> Vec<String> {
    let alerts = client.health().await.map(|health| health.alerts).unwrap_or_default();
    let alerts = alerts.into_iter().filter(|alert| !alert.name.starts_with("DmlDisk"));
    alerts
        .map(|alert| format!("{} {}", alert.name, alert.subject.unwrap_or_default()).trim().into())
        .collect()
}

async fn until_alert(client: &Client, alert: &str) {
    until(alert, async || alerts(client).await.iter().any(|other| other == alert).then_some(())).await;
}

async fn run_nightly(client: &Client) {
    client.apply_workflow(&NewWorkflow::new(NIGHTLY)).await.unwrap();
    let run = client.start_run(&NewRun::workflow("nightly")).await.unwrap();
    wait(client, &run.summary.id).await;
}

async fn snapshot(client: &Client) {
    let directory = tempfile::tempdir().unwrap();
    Snapshot::in_directory(directory.path()).save(client, SaveOptions::default()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn each_user_sees_its_own_problems_and_only_the_count_of_others() {
    let mut ledger = LedgerOptions::default();
    ledger.quota = 200_000;
    let cluster = Cluster::builder()
        .options(Options { guarded: true, ..Options::default() })
        .ledger(ledger)
        .start()
        .unwrap();
    let api = Peer::router(cluster.workers()[0].router());
    let link = Link::new([Peer::router(cluster.dbs()[0].router())]);
    let sign_in = async |owner: &str, scope: Scope| {
        let peer = user(&link, &api, owner, scope).await;
        (Client::new([peer.clone()]), Browser(peer))
    };
    let (admin, admin_pages) = sign_in("root", Scope::Admin).await;
    let (payroll, payroll_pages) = sign_in("payroll", Scope::Write).await;
    let (sales, sales_pages) = sign_in("sales", Scope::Write).await;

    snapshot(&sales).await;
    assert_eq!(
        alerts(&admin).await,
        ["DmlSnapshotMissing"],
        "one owner's snapshot does not protect the cluster"
    );
    admin_pages.wait_for("/", "<strong>never</strong> last snapshot").await;
    admin_pages.wait_for("/metrics", "\ndml_last_snapshot_timestamp_seconds 0\n").await;
    snapshot(&admin).await;
    assert!(admin.health().await.unwrap().last_snapshot_ms.is_some());
    assert_eq!(admin.ledger().await.unwrap().id, None);

    sales.put_file("note", "text", None).await.unwrap();
    run_nightly(&payroll).await;
    // A definition counts twice, so this takes 130 kB of a share of 150 kB.
    let large = format!("name = 'large'\nsteps.a.set = {{}}\n# {}", "x".repeat(62_000));
    payroll.apply_workflow(&NewWorkflow::new(large)).await.unwrap();
    until_alert(&payroll, "DmlOwnerShareFilling payroll").await;
    let mut quota = Quota::default();
    quota.storage = Some(4);
    admin.set_quota("sales", quota).await.unwrap();
    until_alert(&sales, "DmlOwnerStorageFilling sales").await;
    admin_pages.wait_for("/metrics", "dml_owner_storage_bytes{owner=\"sales\"} 4\n").await;
    until_alert(&payroll, "DmlWorkflowFailing nightly").await;
    until_alert(&admin, "DmlWorkflowFailing payroll:nightly").await;
    payroll_pages.wait_for("/", "href=\"workflows/nightly\"").await;
    admin_pages
        .wait_for("/metrics", "dml_workflow_failing{owner=\"payroll\",workflow=\"nightly\"} 1\n")
        .await;
    sales_pages.wait_for("/metrics", "dml_workflow_failing{owner=\"\",workflow=\"\"} 1\n").await;
    for path in ["/", "/metrics", "/v1/health"] {
        let page = sales_pages.get(path).await;
        assert!(
            page.status == 200 && !page.text.contains("payroll") && !page.text.contains("nightly"),
            "{}",
            page.text
        );
    }

    payroll.put_file("rows.csv", "x,y\n1,2\n", None).await.unwrap();
    run_nightly(&payroll).await;
    until_alert(&payroll, "DmlWorkflowRunFailed nightly").await;
    let stuck = "name = 'stuck'\nkeep_runs = 1\ntrigger = { every = '1s', overlap = 'skip' }\n[steps.a]\nset = {}\nrequires.labels = ['absent']";
    sales.apply_workflow(&NewWorkflow::new(format!("{stuck}\n# {}", "x".repeat(18_000)))).await.unwrap();
    until_alert(&sales, "DmlLedgerFilling").await;
    until_alert(&sales, "DmlWorkflowOverdue stuck").await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failures_and_the_last_snapshot_outlast_the_leader_and_the_quorum() {
    let mut cluster = Cluster::start(Options { dbs: 3, ..Options::default() }).unwrap();
    let client = cluster.client();
    let pages = Browser(Peer::router(cluster.workers()[0].router()));
    run_nightly(&client).await;
    // Two nodes may found the ledger. It has a single voter until the third has joined and both are promoted.
    until("every node votes and has applied the run", async || {
        let ledger = client.ledger().await.ok()?;
        let ready =
            ledger.members.iter().filter(|member| member.is_voter && member.index == Some(ledger.index));
        (ready.count() == 3).then_some(())
    })
    .await;
    snapshot(&client).await;
    let taken_s = client.health().await.unwrap().last_snapshot_ms.unwrap() / 1000;
    for is_current in [1, 0] {
        let leader = until("there is a leader", async || client.ledger().await.ok()?.leader).await;
        cluster.kill_db(cluster.dbs().iter().position(|db| db.id() == leader).unwrap());
        let samples = [
            format!("\ndml_health_current {is_current}\n"),
            format!("\ndml_last_snapshot_timestamp_seconds {taken_s}\n"),
            "dml_workflow_runs_total{owner=\"default\",workflow=\"nightly\",state=\"failed\"} 1\n".into(),
        ];
        until("the metrics are as before", async || {
            let page = pages.get("/metrics").await.text;
            samples.iter().all(|sample| page.contains(sample)).then_some(())
        })
        .await;
    }
    until_alert(&client, "DmlLedgerNoQuorum").await;
    until_alert(&client, "DmlWorkflowFailing nightly").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_of_an_earlier_release_is_refused_and_named_in_the_health() {
    let cluster = Cluster::builder().start().unwrap();
    let api = Peer::router(cluster.workers()[0].router());
    let client = Client::new([api.clone()]);
    assert_eq!(alerts(&client).await, ["DmlSnapshotMissing"]);

    // Such a worker names its cluster, and no protocol.
    let origin = ClusterId::default().to_string().parse().unwrap();
    let db = Peer::router(cluster.dbs()[0].router()).with_header(CLUSTER, origin);
    let refusal = Browser(db).send("POST", "/v1/ask", "application/json", "\"workers\"".into()).await;
    assert!(
        refusal.text.contains("other-cluster") && refusal.text.contains("upgrade it"),
        "{}",
        refusal.text
    );

    assert_eq!(alerts(&client).await, ["DmlUpgradeNeeded a worker", "DmlSnapshotMissing"]);
    Browser(api)
        .wait_for("/", "a worker runs an earlier release of DML (protocol 4, not 5): upgrade it")
        .await;
}

//! The alerts on deployments and triggers in the API, the metrics and the console, and the console's retraining form.

use std::ops::Range;

use bytes::Bytes;
use dml::{
    Client, Cluster, Peer,
    cluster::Options,
    core::{Scope, rng},
    net::link::Link,
    view::{NewDeployment, NewModel, NewWorkflow},
};

use crate::{
    common::{cluster, edited, training, upload_whole},
    console::Browser,
    console_names::{assert_hides, assert_shows, user},
    deployments::{WAIT, until},
};

/// Returns rows with `x` between `low` and `low + 1`, and a target that is `slope * x` plus noise.
fn table(rows: Range<u64>, low: f64, slope: f64) -> String {
    let lines = rows.map(|row| {
        let x = low + rng::uniform(1, row);
        format!("r{row},{x:.4},{:.4}\n", slope * x + rng::uniform(2, row))
    });
    format!("id,x,y\n{}", String::from_iter(lines))
}

/// Deploys a linear model as `pricing`, with a log.
async fn serve(client: &Client) {
    upload_whole(client, "t", table(0..600, 0.0, 3.0).into()).await;
    let models = vec![NewModel { kind: "ridge".into(), ..NewModel::default() }];
    let request = edited!(
        training("t", "y").models(models),
        name = Some("t".into()),
        options.features = Some(vec!["x".into()])
    );
    client
        .watch_training(&client.create_training(&request).await.unwrap().id.to_string(), |_| ())
        .await
        .unwrap();
    let mut new = NewDeployment::new("t");
    new.log_predictions = Some(true);
    new.id_column = Some("id".into());
    client.deploy("pricing", &new).await.unwrap();
    client.deployment("pricing", WAIT).await.unwrap();
}

/// Returns the alerts that have this subject, by name.
async fn alerts(client: &Client, subject: &str) -> Vec<String> {
    let alerts = client.health().await.unwrap().alerts.into_iter();
    alerts.filter(|alert| alert.subject.as_deref() == Some(subject)).map(|alert| alert.name).collect()
}

async fn until_alert(client: &Client, subject: &str, name: &str) {
    until(name, async || alerts(client, subject).await.iter().any(|other| other == name).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn drift_decay_and_a_blocked_trigger_are_alerts_for_their_owner_only() {
    let cluster = Cluster::start(Options { guarded: true, ..Options::default() }).unwrap();
    let api = Peer::router(cluster.workers()[0].router());
    let link = Link::new([Peer::router(cluster.dbs()[0].router())]);
    let sign_in = async |owner: &str, scope: Scope| {
        let peer = user(&link, &api, owner, scope).await;
        (Client::new([peer.clone()]), Browser(peer))
    };
    let (admin, admin_pages) = sign_in("root", Scope::Admin).await;
    let (owner, pages) = sign_in("shop", Scope::Write).await;
    let (_, other_pages) = sign_in("other", Scope::Write).await;
    serve(&owner).await;
    let gauge = |name: &str, value: u8| {
        format!("dml_deployment_alert{{deployment=\"pricing\",alert=\"{name}\"}} {value}\n")
    };
    assert_eq!(alerts(&owner, "pricing").await, [""; 0]);
    pages.wait_for("/metrics", &gauge("DmlQualityFalling", 0)).await;
    assert_hides(&pages.get("/deployments").await, &[">Alerts<"]);

    let changed = table(1000..2000, 5.0, 9.0);
    owner.query_file("pricing", "text/csv", changed.clone()).await.unwrap();
    until_alert(&owner, "pricing", "DmlDeploymentDrifted").await;
    owner.add_outcomes("pricing", &Default::default(), Bytes::from(changed)).await.unwrap();
    until_alert(&owner, "pricing", "DmlQualityFalling").await;
    until_alert(&admin, "shop:pricing", "DmlQualityFalling").await;
    for name in ["DmlDeploymentDrifted", "DmlQualityFalling"] {
        pages.wait_for("/metrics", &gauge(name, 1)).await;
    }
    assert_shows(&pages.wait_for("/", ">falling quality<").await, &["href=\"deployments/pricing\""]);
    assert_shows(&pages.wait_for("/deployments", ">falling quality<").await, &[">Alerts<", ">drift<"]);
    let page = pages.get("/deployments/pricing").await;
    assert_shows(
        &page,
        &["id=\"alerts\" data-live><ul", ">decay</span> rmse is ", "9 in 10 outcomes arrive within"],
    );
    assert_shows(&page, &["On the recent outcomes, it is", "This deployment needs attention: "]);
    for page in [&page, &pages.get("/alerts").await] {
        assert_shows(
            page,
            &["see <a href=\"deployments/pricing/drift\">", "\"deployments/pricing#retraining\">"],
        );
        assert_hides(page, &["dml deployment drift", "dml deployment retrain"]);
    }

    // A regression has no F1 score.
    let trigger = "trigger.quality = { deployment = 'pricing', metric = 'f1', below = 0.5 }";
    owner
        .apply_workflow(&NewWorkflow::new(format!("name = 'refit'\nsteps.a.set = {{}}\n{trigger}")))
        .await
        .unwrap();
    until_alert(&owner, "refit", "DmlTriggerBlocked").await;
    let blocked = "dml_workflow_alert{owner=\"shop\",workflow=\"refit\",alert=\"DmlTriggerBlocked\"} 1\n";
    admin_pages.wait_for("/metrics", blocked).await;
    pages.wait_for("/", "href=\"workflows/refit\"").await;
    pages.wait_for("/workflows", ">blocked trigger<").await;
    pages.wait_for("/workflows/refit", ">blocked<").await;

    for path in ["/", "/deployments", "/workflows", "/metrics", "/v1/health"] {
        let page = other_pages.get(path).await;
        assert_eq!(page.status, 200);
        assert_hides(&page, &["pricing", "refit"]);
    }
    cluster.stop().await;
}

#[tokio::test]
async fn the_console_turns_retraining_on_and_off_and_keeps_its_interval() {
    let cluster = cluster(1, 1);
    let client = &cluster.client;
    let pages = Browser(cluster.api.clone());
    serve(client).await;
    for (action, fields, is_paused) in [("", "every=7d", false), ("/stop", "", true), ("", "", false)] {
        let button = if is_paused { "Turn retraining off" } else { "Turn retraining on" };
        assert_shows(&pages.get("/deployments/pricing").await, &[button]);
        let page = pages.post(&format!("/deployments/pricing/retraining{action}"), fields).await;
        assert!(page.status < 400, "{}", page.text);
        assert_hides(&pages.get("/deployments/pricing").await, &[button]);
        for name in ["pricing-retrain", "pricing-review"] {
            assert_eq!(client.workflow(name).await.unwrap().paused, is_paused, "{name}");
        }
    }
    assert!(!client.workflow("pricing-retrain").await.unwrap().next_times.is_empty());
}

//! Drift through the API: baselines, history, and the triggers on drift and on metrics.

use std::ops::Range;

use dml::{
    Client, Cluster,
    cluster::Options,
    core::{Note, rng},
    snapshot::Snapshot,
    view::{NewDeployment, NewModel, NewTask, NewWorkflow, RunQuery},
};

use crate::{
    common::{cluster, edited, training, upload_whole},
    console::Browser,
    console_names::assert_shows,
    deployments::{WAIT, deploy, until},
    files::refusal,
};

/// Returns rows whose target is mostly noise. `a` rises from the first row to the last, from `shift`.
fn table(rows: Range<u64>, shift: f64) -> String {
    let lines = rows.clone().map(|row| {
        let a = shift + (row - rows.start) as f64 / (rows.end - rows.start) as f64;
        let [b, c, noise] = [1, 2, 3].map(|seed| rng::uniform(seed, row));
        format!("{a:.2},{b:.3},{c:.3},{:.3}\n", 2.0 * b + 5.0 * noise)
    });
    format!("a,b,c,y\n{}", lines.collect::<String>())
}

async fn train(client: &Client, algorithm: &str) {
    upload_whole(client, "t", table(0..1000, 0.0).into()).await;
    let models = vec![NewModel { kind: algorithm.into(), ..NewModel::default() }];
    let request = edited!(training("t", "y").models(models), name = Some("t".into()));
    client
        .watch_training(&client.create_training(&request).await.unwrap().id.to_string(), |_| ())
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_shift_raises_an_alarm_and_it_survives_a_restore() {
    let original = Cluster::start(Options::default()).unwrap();
    let client = &original.client();
    train(client, "extra_trees").await;
    deploy(client, "d", "t").await;
    // The forest fits its training rows closely, so its predictions for new rows have another distribution.
    for (name, rows) in [("trained", 0..1000), ("new", 1000..6000)] {
        upload_whole(client, name, table(rows.clone(), 0.0).into()).await;
        let task = client.submit_task("d", &NewTask::dataset(name)).await.unwrap();
        client.task(&task.id, WAIT).await.unwrap();
        let view = client.drift("d").await.unwrap().remove(0);
        assert_eq!((view.queries, view.features[0].name.as_str()), (rows.end - rows.start, "b"));
        assert!(!view.alarm && view.columns().all(|column| column.psi < 0.25), "{view:?}");
    }
    client.query_file("d", "text/csv", table(6000..7000, 0.3)).await.unwrap();
    assert!(client.drift("d").await.unwrap()[0].alarm);
    assert_eq!(refusal(client.drift_history("d", 31).await).1, "bad-field");

    let directory = tempfile::tempdir().unwrap();
    let snapshot = Snapshot::in_directory(directory.path());
    snapshot.save(client, Default::default()).await.unwrap();
    let copy = Cluster::start(Options::default()).unwrap();
    let client = &copy.client();
    snapshot.restore(client, Default::default()).await.unwrap();
    client.deployment("d", WAIT).await.unwrap();
    let view = client.drift("d").await.unwrap().remove(0);
    assert_eq!((view.queries, view.alarm, view.features[0].name.as_str()), (1000, true, "a"));
    let history = client.drift_history("d", 1).await.unwrap();
    assert_eq!(history.iter().map(|point| point.queries).sum::<u64>(), 7000);
}

#[tokio::test]
async fn a_changed_mix_is_provisional_online_and_raises_an_alarm_in_a_task() {
    let cluster = cluster(1, 1);
    let client = &cluster.client;
    train(client, "ridge").await;
    deploy(client, "d", "t").await;
    let rows = (0..1000).map(|row| {
        let [a, b, c] = [4, 5, 6].map(|seed| rng::uniform(seed, row));
        format!("{a:.2},{:.3},{:.3}\n", b / 2.0, c / 2.0)
    });
    let subset = format!("a,b,c\n{}", String::from_iter(rows));
    client.query_file("d", "text/csv", subset.clone()).await.unwrap();
    let view = client.drift("d").await.unwrap().remove(0);
    assert!(!view.alarm && view.features[0].note.as_ref().unwrap().contains("provisional"), "{view:?}");
    assert!(view.provisional);
    assert_shows(&Browser(cluster.api.clone()).get("/deployments/d/drift").await, &["provisional drift"]);

    upload_whole(client, "subset", subset.into()).await;
    let task = client.submit_task("d", &NewTask::dataset("subset")).await.unwrap();
    client.task(&task.id, WAIT).await.unwrap();
    let view = client.drift("d").await.unwrap().remove(0);
    assert!(view.alarm && !view.provisional, "{view:?}");
}

async fn apply(client: &Client, name: &str, trigger: &str) -> Vec<Note> {
    let source = format!("name = '{name}'\nsteps.a.set = {{ n = 1 }}\ntrigger.{trigger}");
    client.apply_workflow(&NewWorkflow::new(source)).await.unwrap().notes
}

async fn expect_runs(client: &Client, workflow: &str, count: usize) {
    let query = RunQuery { workflow: Some(workflow.into()), ..Default::default() };
    until("the trigger has fired", async || {
        (client.runs(&query).await.unwrap().items.len() == count).then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_trigger_rearms_when_drift_recedes_and_another_fires_on_a_metric() {
    let cluster = cluster(1, 1);
    let client = &cluster.client;
    train(client, "ridge").await;
    let mut logged = NewDeployment::new("t");
    logged.log_predictions = Some(true);
    logged.id_column = Some("id".into());
    deploy(client, "d", "t").await;
    client.deploy("logged", &logged).await.unwrap();
    client.deployment("logged", WAIT).await.unwrap();
    let rows: Vec<String> = (0..200).map(|id| format!("r{id},9,0.5,0.5,100\n")).collect();
    let rows = format!("id,a,b,c,y\n{}", rows.concat());
    client.query_file("logged", "text/csv", rows.clone()).await.unwrap();

    for (phase, (shift, runs)) in [(1.0, 1), (0.0, 1), (1.0, 2)].into_iter().enumerate() {
        client.query_file("d", "text/csv", table(1000..2000, shift)).await.unwrap();
        apply(client, "retrain", "drift = { deployment = 'd' }").await;
        // A new trigger has all of them checked at once, in the order of their names.
        let witness = format!("witness-{phase}");
        apply(client, &witness, "drift = { deployment = 'logged' }").await;
        expect_runs(client, &witness, 1).await;
        expect_runs(client, "retrain", runs).await;
    }

    client.add_outcomes("logged", &Default::default(), bytes::Bytes::from(rows)).await.unwrap();
    let notes =
        apply(client, "decay", "quality = { deployment = 'logged', metric = 'rmse', above = 10 }").await;
    assert!(notes.is_empty(), "{notes:?}");
    expect_runs(client, "decay", 1).await;
    for (deployment, reason) in [("d", "logs no predictions"), ("logged", "has no metric f1")] {
        let trigger = format!("quality = {{ deployment = '{deployment}', metric = 'f1', below = 0.5 }}");
        let notes = apply(client, "idle", &trigger).await;
        assert!(notes[0].message.contains(reason), "{notes:?}");
    }

    let first_part: String = table(0..3000, 0.0).split_inclusive('\n').take(1001).collect();
    client.query_file("logged", "text/csv", first_part).await.unwrap();
    let view = client.drift("logged").await.unwrap().remove(0);
    assert!(!view.alarm && view.features[0].note.as_ref().unwrap().contains("sorted"), "{view:?}");
}

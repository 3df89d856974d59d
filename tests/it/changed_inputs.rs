//! Rollouts report a change of the signature, and strict deployments refuse it.

use dml::{
    Client,
    view::{NewDeployment, NewModel, NewModelVersion, Note},
};

use crate::{
    common::{TestCluster, cluster, edited, training, upload},
    deployments::{WAIT, deploy},
    files::refusal,
};

/// Registers `m@1` as the champion, `m@2` with swapped columns, and `m@3` with the columns of the first and other values.
async fn with_versions() -> TestCluster {
    let cluster = cluster(1, 1);
    let client = &cluster.client;
    for (name, header, fraction) in
        [("one", "years,income", ""), ("two", "income,years", ""), ("three", "years,income", ".5")]
    {
        let rows = (0..80).map(|n| format!("{}{fraction},{},{}.5\n", n % 13, n % 7, n % 13 * 9 + n % 7));
        upload(client, name, format!("{header},y\n{}", rows.collect::<String>()).into()).await;
        let models = vec![NewModel { kind: "ridge".into(), ..NewModel::default() }];
        let request = edited!(training(name, "y").models(models), name = Some(name.into()));
        client
            .watch_training(&client.create_training(&request).await.unwrap().id.to_string(), |_| ())
            .await
            .unwrap();
        assert_eq!(client.register("m", &NewModelVersion::new(name)).await.unwrap().notes, []);
    }
    promote(client, 1).await;
    cluster
}

async fn promote(client: &Client, version: u64) -> Vec<Note> {
    client.set_alias("m", "champion", version, None).await.unwrap().notes
}

async fn serving(client: &Client) -> String {
    client.deployment("d", WAIT).await.unwrap().serving.unwrap()
}

fn codes(notes: &[Note]) -> Vec<&str> {
    notes.iter().map(|note| note.code.as_str()).collect()
}

fn request(model: &str, strict_inputs: Option<bool>) -> NewDeployment {
    let mut new = NewDeployment::new(model);
    new.strict_inputs = strict_inputs;
    new
}

#[tokio::test]
async fn every_way_to_roll_out_reports_swapped_columns() {
    let cluster = with_versions().await;
    let client = &cluster.client;
    assert_eq!(deploy(client, "d", "m@champion").await.notes, []);
    assert_eq!(promote(client, 3).await, []);
    assert_eq!(serving(client).await, "m@3");
    let notes = promote(client, 2).await;
    assert!(notes[0].message.ends_with("'income', 'years' instead of 'years', 'income'"), "{notes:?}");
    assert_eq!(codes(&client.deployment("d", WAIT).await.unwrap().notes), ["inputs-changed"]);
    assert_eq!(codes(&client.roll_back_deployment("d").await.unwrap().notes), ["inputs-changed"]);
    assert_eq!(serving(client).await, "m@3");
    assert_eq!(codes(&client.deploy("d", &request("m@2", None)).await.unwrap().notes), ["inputs-changed"]);
    assert_eq!(serving(client).await, "m@2");
    assert_eq!(client.deploy("d", &request("m@2", None)).await.unwrap().notes, []);
}

#[tokio::test]
async fn strict_inputs_refuse_swapped_columns_until_they_are_lifted() {
    let cluster = with_versions().await;
    let client = &cluster.client;
    assert!(client.deploy("d", &request("m@champion", Some(true))).await.unwrap().strict_inputs);
    assert_eq!(serving(client).await, "m@1");
    for canary in [None, Some(10)] {
        let mut swapped = request("m@2", None);
        swapped.canary = canary;
        assert_eq!(refusal(client.deploy("d", &swapped).await), (409, "inputs-changed".into()));
    }
    assert_eq!(codes(&promote(client, 2).await), ["inputs-changed", "rollout-held"]);
    assert_eq!(client.deployment("d", WAIT).await.unwrap().failure.unwrap().model, "m@2");
    assert_eq!(serving(client).await, "m@1");
    assert_eq!(promote(client, 3).await, []);
    assert_eq!(serving(client).await, "m@3");
    let back = client.roll_back_alias("m", "champion").await.unwrap();
    assert_eq!(codes(&back.notes), ["inputs-changed", "rollout-held"]);
    assert!(!client.deploy("d", &request("m@champion", Some(false))).await.unwrap().strict_inputs);
    assert_eq!(serving(client).await, "m@2");
}

//! Tests what a side of a partition can do without a majority.

use std::time::Duration;

use dml_net::{
    client::{Client, ClientError},
    protocol::view::{FileQuery, NewModelVersion, RowsToPredict},
};
use futures_util::{FutureExt, future::join_all, stream};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::{SECOND, client_of, code, read, retry, setup, stale, start_with_file, train};
use crate::turmoil::hosts::{db, for_seeds, worker};

/// The simulated time within which a request is refused while the partition is still undetected.
const EARLY_LIMIT: Duration = Duration::from_secs(8);

/// The simulated time within which a request is refused later.
const LIMIT: Duration = Duration::from_secs(5);

/// Checks that writes and fresh reads get `no-quorum` within `limit`.
async fn check_refusals(seed: u64, limit: Duration) {
    let client = client_of(1);
    let requests = [
        client.put_file("refused", "1", None).map(|result| result.map(drop)).boxed_local(),
        client.set_alias("model", "refused", 1, None).map(|result| result.map(drop)).boxed_local(),
        read(&client, "first", FileQuery::default()).map(|result| result.map(drop)).boxed_local(),
    ];
    let start = Instant::now();
    for result in join_all(requests).await {
        assert_eq!(code(&result), Some("no-quorum"), "seed {seed}: {result:?}");
    }
    assert!(start.elapsed() < limit, "seed {seed}: refused after {:?}", start.elapsed());
}

/// Predicts a row, and returns the registered version that did.
async fn predict(client: &Client, model: &str) -> Result<Option<String>, ClientError> {
    let rows = json!({ "rows": [{ "x": 90, "y": 90, "colour": "red" }] });
    let rows: RowsToPredict = serde_json::from_value(rows).expect("the rows are valid");
    let predicted = client.predict_online(model, &rows, &Default::default()).await?;
    assert_eq!(predicted.predictions.len(), 1);
    Ok(predicted.model_version)
}

fn works_without_names(seed: u64, has_leader: bool) {
    let mut cluster = start_with_file(seed, setup(3, 2));
    let register = retry(async || {
        let client = client_of(0);
        let training = train(&client, "gaussian_nb").await?;
        let version = client.register("model", &NewModelVersion::new(training)).await?.version;
        client.set_alias("model", "champion", version, None).await
    });
    let champion = cluster.run_client("a model is registered", register).version;
    let isolated = (cluster.await_leader(0) + usize::from(!has_leader)) % 3;
    cluster.await_catch_up(isolated);
    cluster.await_convergence();

    cluster.isolate(&[db(isolated), worker(1)]);
    cluster.run_client("the first refusals", check_refusals(seed, EARLY_LIMIT));
    cluster.put("first", "2");
    cluster.run_client("later refusals", check_refusals(seed, LIMIT));
    let work = cluster.run_client("work on the minority side", async move {
        let client = client_of(1);
        assert_eq!(read(&client, "first", stale()).await?, (1, "1".into()));
        assert_eq!(predict(&client, "model@champion").await?, Some(format!("model@{champion}")));
        client.upload("new", "text/csv", stream::iter([Ok("a,b\n1,2\n".into())])).await?;
        predict(&client, &train(&client, "decision_tree").await?).await
    });
    assert!(matches!(work, Ok(None)), "seed {seed}: {work:?}");

    cluster.heal();
    let get = retry(async || read(&client_of(1), "first", FileQuery::default()).await);
    assert_eq!(cluster.run_client("a fresh read", get).1, "2", "seed {seed}");
}

#[test]
fn a_minority_with_the_old_leader_does_everything_but_use_fresh_names() {
    for_seeds(1, |seed| works_without_names(seed, true));
}

#[test]
fn a_minority_with_a_follower_does_everything_but_use_fresh_names() {
    for_seeds(1, |seed| works_without_names(seed, false));
}

#[test]
fn content_that_reaches_only_a_minority_is_not_named() {
    for_seeds(1, |seed| {
        let mut cluster = start_with_file(seed, setup(3, 2));
        let put = cluster.start(async {
            let late = sleep(4 * SECOND).map(|()| Ok("late".into()));
            client_of(1).upload_file("late", late.into_stream(), None).await
        });
        cluster.run_for(SECOND);
        cluster.isolate(&[db(0), worker(1)]);
        cluster.run_until("the put ends", |_| put.borrow().is_some());
        let result = put.take().expect("the put has ended");
        let error = result.expect_err("the put is refused").to_string();
        assert!(error.contains("1 of the 2 replicas"), "seed {seed}: {error}");
    });
}

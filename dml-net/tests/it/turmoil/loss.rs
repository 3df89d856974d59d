//! Tests that message loss and delays slow a training down but do not change its results.

use std::time::Duration;

use crate::turmoil::{
    hosts::{Cluster, client, for_seeds},
    training::{baseline, train},
};

fn trains_despite_loss(seed: u64) {
    let mut cluster = Cluster::new(seed, 2);
    let loss = (1 + cluster.draw(0, 4)) as f64 / 1000.0;
    cluster.degrade_network(loss, Duration::from_millis(40));
    cluster.await_membership();
    let results = cluster.run_client("the training finishes", train(client(2)));
    assert_eq!(results.as_ref(), Ok(baseline()), "seed {seed}");
    cluster.await_convergence();
}

#[test]
fn a_training_finishes_on_a_lossy_network() {
    for_seeds(3, trains_despite_loss);
}

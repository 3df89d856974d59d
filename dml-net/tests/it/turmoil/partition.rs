//! Tests that both sides of a network partition accept writes, and converge when it heals.

use dml_net::link::Link;

use crate::turmoil::{
    hosts::{Cluster, db, for_seeds},
    net::peer,
    writes::{AckedWrite, check_served_everywhere, write},
};

/// Writes `count` datasets through the given db nodes only.
async fn write_to(dbs: Vec<usize>, name: &'static str, count: usize) -> Vec<AckedWrite> {
    let link = Link::new(dbs.iter().map(|n| peer(db(*n))));
    let mut acked_writes = Vec::new();
    while acked_writes.len() < count {
        let written = write(&link, format!("{name} {}", acked_writes.len())).await;
        acked_writes.extend(written.ok());
    }
    acked_writes
}

fn partitions_and_heals(seed: u64) {
    let mut cluster = Cluster::new(seed, 0);
    cluster.await_membership();
    let before = cluster.run_client("writes before the partition", write_to(vec![0, 1, 2], "before", 3));
    assert!(before.iter().all(|acked_write| acked_write.replicas == 3), "seed {seed}: {before:?}");

    let isolated = cluster.draw(0, 3) as usize;
    let others: Vec<usize> = (0..3).filter(|n| *n != isolated).collect();
    for other in &others {
        cluster.sim.partition(db(isolated).ip(), db(*other).ip());
    }
    cluster.run_until("the partition is detected", |dbs| {
        dbs[isolated].active_peers() == 0 && others.iter().all(|other| dbs[*other].active_peers() == 1)
    });
    let minority = cluster.run_client("writes on the minority side", write_to(vec![isolated], "here", 4));
    assert!(minority.iter().all(|acked_write| acked_write.replicas == 1), "seed {seed}: {minority:?}");
    let majority = cluster.run_client("writes on the majority side", write_to(others.clone(), "there", 4));
    assert!(majority.iter().all(|acked_write| acked_write.replicas == 2), "seed {seed}: {majority:?}");
    // Both sides write the same dataset.
    let both =
        cluster.run_client("the shared write on the minority side", write_to(vec![isolated], "both", 1));
    cluster.run_client("the shared write on the majority side", write_to(others.clone(), "both", 1));

    for other in &others {
        cluster.sim.repair(db(isolated).ip(), db(*other).ip());
    }
    cluster.await_membership();
    let all: Vec<AckedWrite> = [before, minority, majority, both].concat();
    let count = all.len();
    cluster.run_until("every node has every record", |dbs| dbs.iter().all(|db| db.records().len() == count));
    cluster.await_convergence();
    assert_eq!(
        cluster.run_client("all writes are served", check_served_everywhere(all)),
        Ok(()),
        "seed {seed}"
    );
}

#[test]
fn both_sides_of_a_partition_accept_writes_and_converge() {
    for_seeds(4, partitions_and_heals);
}

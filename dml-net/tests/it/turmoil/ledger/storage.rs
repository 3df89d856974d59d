//! Tests of log compaction, snapshots and full disks.

use dml_core::Digest;
use dml_net::protocol::view::{AnnotationChange, NewModelVersion};
use futures_util::future::join_all;
use serde_json::json;

use super::{SECOND, client_of, read, retry, setup, stale, start_with_file, train};
use crate::turmoil::hosts::{Cluster, client, db, for_seeds, worker};

const SNAPSHOT_INDEX: &str = "dml_ledger_snapshot_index";

/// More than the number of entries that a leader keeps after a snapshot.
const ENTRIES: usize = 140;

/// Appends small entries to the log, and then more than the megabyte at which it is compacted.
async fn grow_log() {
    let client = client(1);
    let training = retry(async || train(&client, "gaussian_nb").await).await;
    retry(async || client.register("model", &NewModelVersion::new(&training)).await).await;
    for n in 0..ENTRIES {
        retry(async || client.set_reader("files", "first", "reader", n % 2 == 0).await).await;
    }
    let tags: serde_json::Map<_, _> = (0..60).map(|n| (n.to_string(), "x".repeat(1000).into())).collect();
    let change: AnnotationChange =
        serde_json::from_value(json!({ "tags": tags })).expect("the change is valid");
    join_all((0..20).map(|_| retry(async || client.annotate_model("model", None, &change).await))).await;
}

fn await_snapshot(cluster: &mut Cluster, n: usize) {
    let end = cluster.sim.elapsed() + 60 * SECOND;
    while cluster.gauge(n, SNAPSHOT_INDEX) <= ENTRIES as u64 {
        assert!(cluster.sim.elapsed() < end, "seed {}: node {n} has no snapshot", cluster.seed);
        cluster.run_for(SECOND / 2);
    }
}

#[test]
fn a_follower_catches_up_from_a_snapshot_and_restarts_from_it() {
    for_seeds(1, |seed| {
        let mut cluster = start_with_file(seed, setup(3, 1));
        let leader = cluster.await_leader(0);
        let follower = (leader + 1) % 3;
        cluster.crash(follower);
        cluster.run_client("the log grows", grow_log());
        // Neither remaining node has the start of the log any more, so only a snapshot can help the follower.
        await_snapshot(&mut cluster, leader);
        await_snapshot(&mut cluster, (leader + 2) % 3);
        let stored = cluster.dbs[leader].store(|store| store.records().expect("the disk works"));
        assert!(stored.len() < ENTRIES / 2, "seed {seed}: {} records remain", stored.len());
        cluster.put("first", "after the snapshot");

        cluster.bounce(follower);
        cluster.await_membership();
        cluster.await_catch_up(follower);
        await_snapshot(&mut cluster, follower);
        cluster.put("first", "after the transfer");
        cluster.await_catch_up(follower);
        cluster.await_convergence();
        // The applied position is stored once a second.
        cluster.run_for(3 * SECOND);

        cluster.isolate(&[db(follower), worker(0)]);
        (0..3).for_each(|n| cluster.crash(n));
        (0..3).for_each(|n| cluster.bounce(n));
        let get = retry(async || read(&client_of(0), "first", stale()).await);
        assert_eq!(cluster.run_client("a stale get", get).1, "after the transfer", "seed {seed}");
        cluster.heal();
        cluster.crash(leader);
        cluster.put("first", "with the follower's vote");
    });
}

fn survives_a_full_disk(seed: u64, is_leader: bool) {
    let mut cluster = start_with_file(seed, setup(3, 1));
    let full = (cluster.await_leader(0) + usize::from(!is_leader)) % 3;
    let other = (full + 1) % 3;
    let disk = cluster.dbs[full].disk();
    disk.set_capacity(Some(0));
    // The store's files are preallocated, so use up what is left of them.
    let mut keys = (0u64..).map(|n| Digest::of(&n.to_le_bytes()));
    for bytes in [64 << 10, 1 << 10, 1] {
        let is_full =
            |key| cluster.dbs[full].store(|store| store.commit(&[(key, Some(vec![0; bytes]))]).is_err());
        assert!(keys.by_ref().take(10_000).any(is_full), "seed {seed}: the disk does not fill up");
    }
    let share = retry(async || client(1).set_reader("files", "first", "reader", true).await);
    cluster.run_client("a write without content", share);
    cluster.put("first", "2");
    assert_eq!(cluster.get("first"), "2", "seed {seed}");
    let id = cluster.dbs[full].id().expect("the node is running");
    let view = cluster.await_view(other, "another node leads", |view| {
        view.leader.as_ref().is_some_and(|leader| *leader != id)
    });
    let is_behind = view.members.iter().any(|member| member.node == id && member.index < Some(view.index));
    assert!(is_behind, "seed {seed}: the disk was not full: {view:#?}");
    cluster.run_for(5 * SECOND);
    let put = cluster.run_client("a put", async { client(1).put_file("first", "3", None).await });
    assert!(put.is_ok(), "seed {seed}: {put:?}");

    disk.set_capacity(None);
    cluster.await_catch_up(full);
    cluster.crash(other);
    cluster.put("first", "4");
    assert_eq!(cluster.get("first"), "4", "seed {seed}");
}

#[test]
fn writes_continue_while_a_follower_has_a_full_disk() {
    for_seeds(1, |seed| survives_a_full_disk(seed, false));
}

#[test]
fn a_leader_with_a_full_disk_is_replaced() {
    for_seeds(1, |seed| survives_a_full_disk(seed, true));
}

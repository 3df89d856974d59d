//! Tests that a cluster creates exactly one ledger.

use dml_net::protocol::view::LedgerState;
use futures_util::future::join_all;

use super::{SECOND, client_of, retry, setup, start_with_file};
use crate::turmoil::hosts::{Cluster, client, db, for_seeds, worker};

#[test]
fn concurrent_first_writes_create_one_ledger() {
    for_seeds(2, |seed| {
        let mut cluster = Cluster::with(seed, setup(3, 3));
        // Each worker reaches only one db node, so all three propose a ledger.
        for (n, other) in (0..3).flat_map(|n| [(n, (n + 1) % 3), (n, (n + 2) % 3)]) {
            cluster.sim.partition(worker(n).ip(), db(other).ip());
        }
        cluster.await_membership();
        cluster.await_first_write_allowed();
        cluster.await_view(0, "there is no ledger yet", |view| view.state == LedgerState::Unused);
        let put =
            |n: usize| retry(async move || client_of(n % 3).put_file("file", n.to_string(), None).await);
        let stored = cluster.run_client("the first writes", join_all((0..6).map(put)));
        let mut versions: Vec<u64> = stored.iter().map(|file| file.version).collect();
        versions.sort();
        assert!(versions.is_sorted_by(|a, b| a < b), "seed {seed}: {versions:?}");
        let view = cluster.await_voters();
        assert_eq!((view.names, view.conflicts.len()), (1, 0), "seed {seed}");
    });
}

#[test]
fn a_power_loss_after_the_first_pledge_does_not_block_the_ledger() {
    for_seeds(1, |seed| {
        let mut cluster = Cluster::with(seed, setup(3, 1));
        cluster.await_membership();
        cluster.await_first_write_allowed();
        let put = cluster.start(retry(async || client(1).put_file("file", "1", None).await));
        let has_pledged = |cluster: &Cluster| {
            let records = cluster.dbs[0].store(|store| store.records().expect("the disk works"));
            records.iter().any(|(_, bytes)| String::from_utf8_lossy(bytes).contains(r#""pledge":{"#))
        };
        while !has_pledged(&cluster) {
            assert!(put.borrow().is_none(), "seed {seed}: the first node never pledged");
            cluster.step();
        }
        (0..3).for_each(|n| cluster.crash(n));
        (0..3).for_each(|n| cluster.bounce(n));
        cluster.run_until("the first write succeeds", |_| put.borrow().is_some());
        cluster.await_voters();
    });
}

/// Replaces the disks of the first `count` nodes. A worker that reaches only those nodes tries to write at once.
fn empty_nodes_wait_for_the_others(seed: u64, count: usize) {
    let mut cluster = start_with_file(seed, setup(3, 1));
    let before = cluster.await_voters();
    cluster.await_convergence();
    (0..count).for_each(|n| cluster.replace_disk(n, false));
    (count..3).for_each(|n| cluster.sim.partition(worker(0).ip(), db(n).ip()));
    // Once the others have given up on these addresses, they try them only occasionally.
    cluster.run_for(10 * SECOND);
    let empty: Vec<_> = (0..count).map(db).chain([worker(0)]).collect();
    cluster.isolate(&empty);
    (0..count).for_each(|n| cluster.bounce(n));
    let put = cluster.start(async { client(1).put_file("first", "2", Some(0)).await });
    cluster.run_for(SECOND / 2);
    cluster.heal();
    cluster.run_until("the write ends", |_| put.borrow().is_some());
    assert!(put.take().is_some_and(|put| put.is_err()), "seed {seed}: the file was created again");
    cluster.await_membership();
    let after = cluster.await_view(0, "the node knows a ledger", |view| view.id.is_some());
    assert_eq!((after.id, after.conflicts.len()), (before.id, 0), "seed {seed}");
}

#[test]
fn the_first_node_creates_no_second_ledger_after_losing_its_disk() {
    for_seeds(1, |seed| empty_nodes_wait_for_the_others(seed, 1));
}

#[test]
fn two_nodes_create_no_second_ledger_after_losing_their_disks() {
    for_seeds(1, |seed| empty_nodes_wait_for_the_others(seed, 2));
}

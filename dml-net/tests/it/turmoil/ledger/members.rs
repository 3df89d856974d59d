//! Tests of the ledger's growth, and of the replacement of absent nodes and lost disks.

use dml_net::protocol::view::{FileQuery, LedgerState};

use super::{SECOND, client_of, code, read, retry, setup, stale, start_with_file, voters};
use crate::turmoil::hosts::{client, db, for_seeds, worker};

#[test]
fn eight_nodes_have_seven_voters_and_replace_an_absent_one() {
    for_seeds(1, |seed| {
        let mut setup = setup(1, 1);
        setup.ledger.replace_after = 5 * SECOND;
        let mut cluster = start_with_file(seed, setup);
        (1..8).for_each(|_| cluster.add_db());
        let grown = cluster.await_view(0, "seven voters and a learner", |view| {
            voters(view) == 7 && view.members.iter().filter(|member| member.index.is_some()).count() == 8
        });
        cluster.put("second", "2");

        let is_voter = |id| grown.members.iter().any(|member| member.is_voter && Some(&member.node) == id);
        let ids: Vec<_> = cluster.dbs.iter().map(|db| db.id()).collect();
        let absent = (1..8).find(|n| is_voter(ids[*n].as_ref())).expect("there are seven voters");
        cluster.crash(absent);
        let replaced = cluster.await_view(0, "the learner takes the seat", |view| view.members.len() == 7);
        assert_eq!(voters(&replaced), 7, "seed {seed}");
        assert!(
            replaced.members.iter().all(|member| Some(&member.node) != ids[absent].as_ref()),
            "seed {seed}"
        );
        cluster.put("third", "3");

        cluster.bounce(absent);
        cluster.await_view(0, "it returns as a learner", |view| view.members.len() == 8 && voters(view) == 7);
        cluster.await_catch_up(absent);
        assert_eq!(
            ["first", "second", "third"].map(|name| cluster.get(name)),
            ["1", "2", "3"],
            "seed {seed}"
        );
    });
}

/// Two of three nodes acknowledge a write. One of them loses its disk and meets the third. If it voted as its old
/// self, these two would be a majority that lacks the write.
fn a_lost_disk_does_not_vote(seed: u64, lost: usize, keeps_id: bool) {
    let mut cluster = start_with_file(seed, setup(3, 1));
    let before = cluster.await_voters();
    let behind = (lost + 1) % 3;
    let witness = (lost + 2) % 3;
    cluster.crash(behind);
    cluster.put("first", "2");
    cluster.await_leader(witness);
    cluster.crash(witness);
    cluster.replace_disk(lost, keeps_id);
    cluster.bounce(lost);
    cluster.bounce(behind);
    cluster.run_until("the two meet", |dbs| dbs[lost].active_peers() == 1);
    cluster.run_for(5 * SECOND);
    let get = cluster.run_client("a get", async { read(&client(1), "first", FileQuery::default()).await });
    assert_eq!(code(&get), Some("no-quorum"), "seed {seed}: {get:?}");
    let put = cluster.run_client("a put", async { client(1).put_file("first", "3", None).await });
    assert_eq!(code(&put), Some("no-quorum"), "seed {seed}: {put:?}");
    cluster.await_view(lost, "there is no leader", |view| view.state == LedgerState::NoQuorum);

    cluster.bounce(witness);
    assert_eq!(cluster.await_voters().id, before.id, "seed {seed}");
    assert_eq!(cluster.get("first"), "2", "seed {seed}");
    // The new replica is a full voter.
    cluster.crash(witness);
    cluster.put("first", "4");
}

#[test]
fn a_node_with_a_new_disk_does_not_vote_as_its_old_self() {
    for_seeds(1, |seed| a_lost_disk_does_not_vote(seed, 0, false));
}

#[test]
fn a_node_with_a_new_disk_and_its_old_id_does_not_vote_as_its_old_self() {
    for_seeds(1, |seed| a_lost_disk_does_not_vote(seed, 1, true));
}

#[test]
fn a_node_that_has_no_replica_yet_serves_stale_reads_from_another() {
    for_seeds(1, |seed| {
        let mut cluster = start_with_file(seed, setup(3, 1));
        let leader = cluster.await_leader(0);
        let follower = (leader + 1) % 3;
        let empty = (leader + 2) % 3;
        cluster.await_catch_up(follower);
        cluster.await_convergence();
        cluster.replace_disk(empty, false);
        cluster.isolate(&[db(follower), db(empty), worker(0)]);
        cluster.sim.partition(worker(0).ip(), db(follower).ip());
        cluster.bounce(empty);
        cluster.run_until("the two meet", |dbs| dbs[empty].active_peers() == 1);
        let get = retry(async || match read(&client_of(0), "first", stale()).await {
            get if code(&get) == Some("not-found") => Ok(None),
            get => get.map(Some),
        });
        assert_eq!(cluster.run_client("a stale get", get), Some((1, "1".into())), "seed {seed}");
    });
}

//! Tests of recovery from the loss of a majority and from a conflict between two ledgers.

use dml_net::{
    client::ClientError,
    protocol::view::{LedgerState, LedgerView},
};

use super::{client_of, code, retry, setup, start_with_file};
use crate::turmoil::hosts::{Cluster, client, db, for_seeds, worker};

impl Cluster {
    /// Requests a recovery, and repeats the request while it gets 503.
    fn recover(&mut self, keep: Option<String>) -> Result<LedgerView, ClientError> {
        let recover = retry(async move || match client(1).recover_ledger(keep.as_deref()).await {
            Err(ClientError::Problem(problem)) if problem.status == 503 => Err(problem),
            result => Ok(result),
        });
        self.run_client("a recovery", recover)
    }

    fn await_conflict(&mut self) {
        self.await_membership();
        self.await_view(0, "the conflict is reported", |view| view.state == LedgerState::Conflict);
        let refusal = retry(async || match client(1).put_file("probe", "1", None).await {
            put if code(&put) == Some("ledger-conflict") => Ok(()),
            put => Err(put),
        });
        self.run_client("writes are refused", refusal);
    }
}

#[test]
fn recovery_is_refused_while_there_is_a_quorum() {
    for_seeds(1, |seed| {
        let mut cluster = start_with_file(seed, setup(3, 1));
        let before = cluster.await_voters();
        assert_eq!(code(&cluster.recover(None)), Some("has-quorum"), "seed {seed}");
        cluster.crash(2);
        assert_eq!(code(&cluster.recover(None)), Some("has-quorum"), "seed {seed}");
        assert_eq!(code(&cluster.recover(before.id)), Some("has-quorum"), "seed {seed}");
        assert_eq!(cluster.get("first"), "1", "seed {seed}");
    });
}

#[test]
fn two_ledgers_that_meet_refuse_writes_until_one_is_kept() {
    for_seeds(1, |seed| {
        let mut cluster = Cluster::with(seed, setup(4, 2));
        cluster.dbs[3].dns.set(&[db(2)]);
        cluster.isolate(&[db(2), db(3), worker(1)]);
        cluster.put("file", "discarded");
        let put = retry(async || client_of(1).put_file("file", "kept", None).await);
        cluster.run_client("a put on the other side", put);
        let kept = cluster.await_view(2, "the other side has a ledger", |view| view.id.is_some()).id;

        cluster.heal();
        cluster.await_conflict();
        assert_eq!(code(&cluster.recover(None)), Some("ledger-conflict"), "seed {seed}");
        let recovered = cluster.recover(kept.clone()).expect("the ledger exists");
        assert_eq!((recovered.state, recovered.id), (LedgerState::Ready, kept), "seed {seed}");
        cluster.await_voters();
        assert_eq!(cluster.get("file"), "kept", "seed {seed}");
        cluster.put("file", "next");
    });
}

/// Starts five nodes, and cuts the power of the leader and two others right after a write. Returns those three.
fn lose_majority(seed: u64) -> (Cluster, [usize; 3]) {
    let mut cluster = start_with_file(seed, setup(5, 1));
    let leader = cluster.await_leader(0);
    let stride = 1 + cluster.draw(0, 4) as usize;
    let lost = [0, 1, 2].map(|n| (leader + n * stride) % 5);
    cluster.put("last", "acknowledged");
    lost.into_iter().for_each(|n| cluster.crash(n));
    let put = cluster.run_client("a put", async { client(1).put_file("refused", "1", None).await });
    assert_eq!(code(&put), Some("no-quorum"), "seed {seed}: {put:?}");
    (cluster, lost)
}

#[test]
fn recovery_after_losing_three_of_five_disks_keeps_every_acknowledged_write() {
    for_seeds(1, |seed| {
        let (mut cluster, lost) = lose_majority(seed);
        for n in lost {
            cluster.replace_disk(n, n % 2 == 0);
            cluster.bounce(n);
        }
        cluster.await_membership();
        assert_eq!(cluster.recover(None).expect("two disks remain").state, LedgerState::Ready, "seed {seed}");
        cluster.await_voters();
        assert_eq!([cluster.get("first"), cluster.get("last")], ["1", "acknowledged"], "seed {seed}");
        cluster.put("last", "next");
    });
}

#[test]
fn nodes_that_return_after_a_recovery_join_the_recovered_ledger() {
    for_seeds(1, |seed| {
        let (mut cluster, lost) = lose_majority(seed);
        let recovered = cluster.recover(None).expect("two nodes remain").id;
        assert_eq!(cluster.get("last"), "acknowledged", "seed {seed}");
        cluster.put("last", "after");
        for n in lost {
            cluster.bounce(n);
            cluster.run_until("the node starts", |dbs| dbs[n].id().is_some());
            let id = cluster.dbs[n].id().expect("the node is running");
            cluster.await_view(n, "the node votes in the recovered ledger", |view| {
                view.id == recovered && view.members.iter().any(|member| member.node == id && member.is_voter)
            });
        }
        assert_eq!(cluster.await_voters().id, recovered, "seed {seed}");
        assert_eq!(cluster.get("last"), "after", "seed {seed}");
    });
}

#[test]
fn a_majority_that_went_on_writing_conflicts_with_the_recovered_ledger() {
    for_seeds(1, |seed| {
        let mut cluster = start_with_file(seed, setup(5, 2));
        cluster.isolate(&[db(0), db(1), worker(0)]);
        cluster
            .run_until("the partition is detected", |dbs| dbs[..2].iter().all(|db| db.active_peers() == 1));
        let recovered = cluster.recover(None).expect("two nodes remain").id;
        cluster.put("first", "kept");
        let put = retry(async || client_of(1).put_file("first", "discarded", None).await);
        cluster.run_client("a put on the other side", put);

        cluster.heal();
        cluster.await_conflict();
        cluster.recover(recovered.clone()).expect("the ledger exists");
        assert_eq!(cluster.await_voters().id, recovered, "seed {seed}");
        assert_eq!(cluster.get("first"), "kept", "seed {seed}");
    });
}

//! Tests that concurrent operations on files and aliases are linearizable under faults.

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet, HashSet},
    rc::Rc,
    time::Duration,
};

use dml_core::rng;
use dml_net::{
    client::Client,
    protocol::view::{FileQuery, NewModelVersion},
};
use futures_util::{
    StreamExt,
    future::{join_all, ready},
    stream,
};
use tokio::time::sleep;

use super::{
    SECOND, client_of, code,
    history::{Call, History, MODEL, Reply},
    read, retry, setup, start_with_file, train,
};
use crate::turmoil::{
    hosts::{Cluster, client, db, for_seeds, worker},
    net::peer,
};

const WORKERS: usize = 2;
const CLIENTS: usize = 6;
const MODEL_VERSIONS: u64 = 3;

/// The number of indeterminate writes after which the clients move on to a new name. The checker's time is exponential
/// in it.
const MAX_INDETERMINATE: usize = 4;

/// The state that the clients share.
#[derive(Default)]
struct Workload {
    history: History,
    has_model: Cell<bool>,
    is_stopped: Cell<bool>,
    acknowledged_writes: Cell<usize>,
}

impl Workload {
    /// Sends random requests until the workload is stopped.
    async fn run_client(self: Rc<Self>, seed: u64, n: usize) {
        // Some clients fail over, which repeats a request on another worker.
        let count = if n < WORKERS { WORKERS } else { 1 };
        let client = Client::new((n..n + count).map(|n| peer(worker(n % WORKERS))));
        // The others give up early, so they keep sending requests during a fault and leave writes in flight.
        let limit = if n < WORKERS { 6 * SECOND } else { SECOND * 3 / 4 };
        let mut draws = (n as u64 + 1) << 32..;
        let mut draw = |below| rng::below(seed, draws.next().expect("the range is endless"), below);
        let mut last_seen = BTreeMap::new();
        while !self.is_stopped.get() {
            let is_alias = self.has_model.get() && draw(5) < 2;
            let name = |generation| format!("{}{generation}", if is_alias { "alias" } else { "file" });
            let mut generation = 0u64;
            while self.history.indeterminate(&name(generation)) >= MAX_INDETERMINATE {
                generation += 1;
            }
            let expect = (draw(2) == 0).then(|| last_seen.get(&name(generation)).copied().unwrap_or(0));
            let call = match (is_alias, draw(10)) {
                (false, 0..4) => Call::Put { content: format!("{:x}", draw(u64::MAX)), expect },
                (false, 4) => Call::Delete { expect },
                (false, _) => Call::Get { is_stale: false },
                (true, 0..4) => Call::SetAlias { version: 1 + draw(MODEL_VERSIONS), expect },
                (true, 4..6) => Call::RollBack,
                (true, _) => Call::GetAlias,
            };
            let is_read = call.is_read();
            // The previous name is still read, because its indeterminate writes may yet take effect.
            let name = name(generation.saturating_sub(u64::from(is_read && draw(4) == 0)));
            if let Reply::Version(version) | Reply::Content(version, _) =
                self.history.perform_within(limit, &client, &name, call).await
            {
                last_seen.insert(name, version);
                self.acknowledged_writes.set(self.acknowledged_writes.get() + usize::from(!is_read));
            }
            sleep(Duration::from_millis(draw(300))).await;
        }
    }

    async fn register_versions(self: Rc<Self>, training: String) {
        for expect in 0..MODEL_VERSIONS {
            let mut new = NewModelVersion::new(&training);
            new.expect = Some(expect);
            retry(async || match client(WORKERS).register(MODEL, &new).await {
                // An earlier attempt has taken effect.
                result if code(&result) == Some("version-conflict") => Ok(()),
                result => result.map(drop),
            })
            .await;
        }
        self.has_model.set(true);
    }

    /// Reads every name once more, and every version that was acknowledged.
    async fn read_back(self: Rc<Self>) {
        let client = &client(WORKERS);
        let operations = self.history.all();
        for name in operations.iter().map(|(name, ..)| name).collect::<BTreeSet<_>>() {
            let call = if name.starts_with("alias") { Call::GetAlias } else { Call::Get { is_stale: false } };
            while self.history.perform(client, name, call.clone()).await == Reply::Indeterminate {}
        }
        let puts = stream::iter(operations).filter_map(|operation| match operation {
            (name, Call::Put { content, .. }, Reply::Version(version)) => {
                ready(Some((name, version, content)))
            }
            _ => ready(None),
        });
        puts.for_each_concurrent(8, async |(name, version, content)| {
            let stored = retry(async || read(client, &name, FileQuery::version(Some(version))).await).await;
            assert_eq!(stored, (version, content), "{name}");
        })
        .await;
    }
}

#[derive(Debug, Clone, Copy)]
enum Fault {
    /// The leader loses power during a write, and stays down until another is elected.
    KillLeader,
    /// Two nodes, or all of them, lose power during writes.
    KillSeveral,
    /// Messages to and from the leader are held back, and arrive after another is elected.
    PauseLeader,
    /// The leader and a worker are cut off until another leader is elected.
    IsolateLeader,
    /// A node can send but not receive, or the reverse.
    OneWayPartition,
    /// The leader and one follower cannot reach each other, but both reach the others.
    CutLink,
    LoseDisk,
    /// A node joins, and the leader may lose power while it adds that node.
    Join,
}

/// A cluster under load, and the source of its faults.
struct Nemesis {
    cluster: Cluster,
    workload: Rc<Workload>,
    draws: u64,
}

impl Nemesis {
    fn draw(&mut self, below: usize) -> usize {
        self.draws += 1;
        self.cluster.draw(self.draws, below as u64) as usize
    }

    fn run_for_up_to(&mut self, millis: usize) {
        let time = Duration::from_millis(self.draw(millis) as u64);
        self.cluster.run_for(time);
    }

    /// Cuts each node's power during one of its next writes, or after two seconds if it writes nothing.
    fn cut_power(&mut self, mut powered: Vec<usize>) {
        for n in &powered {
            let mutations = 1 + self.draw(12) as u64;
            self.cluster.dbs[*n].disk().cut_power_after(mutations);
        }
        let cluster = &mut self.cluster;
        let end = cluster.sim.elapsed() + 2 * SECOND;
        while !powered.is_empty() {
            cluster.step();
            let is_off = |n: &mut usize| cluster.dbs[*n].disk().is_off() || cluster.sim.elapsed() > end;
            let off: Vec<usize> = powered.extract_if(.., is_off).collect();
            off.into_iter().for_each(|n| cluster.crash(n));
        }
    }

    fn power_cycle(&mut self, nodes: Vec<usize>) {
        self.cut_power(nodes.clone());
        self.run_for_up_to(1500);
        nodes.into_iter().for_each(|n| self.cluster.bounce(n));
    }

    /// Waits until the others have replaced the leader, and gives clients time to use both.
    fn await_successor(&mut self, old: usize, old_id: &Option<String>) {
        let witness = (old + 1) % self.cluster.dbs.len();
        self.cluster.await_view(witness, "another leader is elected", |view| {
            view.leader.is_some() && view.leader != *old_id
        });
        self.run_for_up_to(2000);
    }

    fn await_writes(&mut self, count: usize) {
        let writes = &self.workload.acknowledged_writes;
        let target = writes.get() + count;
        self.cluster.run_until("writes are acknowledged", |_| writes.get() >= target);
    }

    /// Disturbs the first write, which creates the ledger.
    fn disturb_bootstrap(&mut self) {
        let victim = self.draw(3);
        if self.draw(2) == 0 {
            self.power_cycle(vec![victim, (victim + 1) % 3]);
        } else {
            self.run_for_up_to(150);
            self.cluster.isolate(&[db(victim), worker(0)]);
            self.run_for_up_to(4000);
            self.cluster.heal();
        }
    }

    fn inject(&mut self, fault: Fault) {
        let count = self.cluster.dbs.len();
        if let Fault::KillLeader | Fault::PauseLeader | Fault::IsolateLeader | Fault::LoseDisk = fault {
            // The other nodes must be a majority, and must not be catching up with an earlier loss.
            self.cluster.await_voters();
        }
        let leader = self.cluster.await_leader(0);
        let leader_id = self.cluster.dbs[leader].id();
        let follower = (leader + 1 + self.draw(count - 1)) % count;
        let either = [leader, follower][self.draw(2)];
        match fault {
            Fault::KillLeader => {
                self.cut_power(vec![leader]);
                self.await_successor(leader, &leader_id);
                self.cluster.bounce(leader);
            }
            Fault::KillSeveral => {
                let nodes = if self.draw(2) == 0 { vec![leader, follower] } else { (0..count).collect() };
                self.power_cycle(nodes);
            }
            Fault::PauseLeader => {
                self.cluster.across(&[db(leader)], |sim, one, other| sim.hold(one, other));
                self.await_successor(leader, &leader_id);
            }
            Fault::IsolateLeader => {
                self.cluster.isolate(&[db(leader), worker(0)]);
                self.await_successor(leader, &leader_id);
            }
            Fault::OneWayPartition => {
                let is_mute = self.draw(2) == 0;
                self.cluster.across(&[db(either)], |sim, inside, outside| match is_mute {
                    true => sim.partition_oneway(inside, outside),
                    false => sim.partition_oneway(outside, inside),
                });
                self.run_for_up_to(5000);
            }
            Fault::CutLink => {
                self.cluster.sim.partition(db(leader).ip(), db(follower).ip());
                self.run_for_up_to(5000);
            }
            Fault::LoseDisk => {
                self.cluster.await_membership();
                self.cluster.await_repair(either);
                let keeps_id = self.draw(2) == 0;
                self.cluster.replace_disk(either, keeps_id);
                self.run_for_up_to(1500);
                self.cluster.bounce(either);
                self.cluster.await_voters();
            }
            Fault::Join => {
                self.cluster.add_db();
                self.run_for_up_to(1500);
                if self.draw(2) == 0 {
                    self.power_cycle(vec![leader]);
                }
                self.cluster.await_voters();
            }
        }
        self.cluster.heal();
        // The next fault may begin before the cluster has recovered from this one.
        self.run_for_up_to(1500);
    }
}

#[expect(clippy::print_stdout, reason = "a failed test shows the faults that it injected")]
fn survives_faults(seed: u64) {
    let mut cluster = Cluster::with(seed, setup(3, WORKERS));
    cluster.await_membership();
    let training = cluster.run_client("a training", retry(async || train(&client(1), "gaussian_nb").await));
    cluster.await_first_write_allowed();
    let workload = Rc::<Workload>::default();
    cluster.start(workload.clone().register_versions(training));
    let clients = cluster.start(join_all((0..CLIENTS).map(|n| workload.clone().run_client(seed, n))));
    let mut nemesis = Nemesis { cluster, workload: workload.clone(), draws: 0 };

    nemesis.disturb_bootstrap();
    let first = nemesis.cluster.await_voters();
    nemesis.cluster.run_until("the model is registered", |_| workload.has_model.get());
    let mut faults = vec![Fault::KillLeader, Fault::KillSeveral, Fault::PauseLeader, Fault::IsolateLeader];
    faults.extend([Fault::OneWayPartition, Fault::CutLink, Fault::LoseDisk, Fault::Join, Fault::Join]);
    while !faults.is_empty() {
        let fault = faults.swap_remove(nemesis.draw(faults.len()));
        println!("seed {seed}: {fault:?} at {:?}", nemesis.cluster.sim.elapsed());
        nemesis.inject(fault);
    }

    nemesis.await_writes(20);
    let mut cluster = nemesis.cluster;
    let has_every_outcome = |operations: Vec<(String, Call, Reply)>| {
        let successes =
            operations.iter().filter(|(.., reply)| matches!(reply, Reply::Version(_) | Reply::Content(..)));
        let calls: HashSet<_> = successes.map(|(_, call, _)| std::mem::discriminant(call)).collect();
        calls.len() == 6 && operations.iter().any(|(.., reply)| *reply == Reply::Conflict)
    };
    cluster.run_until("each of the six calls has succeeded", |_| has_every_outcome(workload.history.all()));
    workload.is_stopped.set(true);
    cluster.run_until("the clients stop", |_| clients.borrow().is_some());
    cluster.run_client("everything is read back", workload.clone().read_back());
    let last = cluster.await_voters();
    assert_eq!(last.id, first.id, "seed {seed}");
    assert!(last.term >= first.term + 3, "seed {seed}: three faults force an election");
    assert_eq!((first.members.len(), last.members.len()), (3, 5), "seed {seed}");
    let operations = workload.history.all();
    let indeterminate = operations.iter().filter(|(.., reply)| *reply == Reply::Indeterminate).count();
    println!(
        "seed {seed}: {} operations, {indeterminate} indeterminate, term {}",
        operations.len(),
        last.term
    );
    if let Err(violation) = workload.history.check() {
        panic!("seed {seed}: {violation}");
    }
}

#[test]
fn histories_are_linearizable_under_faults() {
    for_seeds(2, survives_faults);
}

/// Shows that the previous test can fail: a read from an isolated node's own replica is rejected.
#[test]
fn a_stale_read_is_detected() {
    let mut cluster = start_with_file(0, setup(3, 2));
    let history = Rc::<History>::default();
    let perform = |cluster: &mut Cluster, worker: usize, call: Call| {
        let history = history.clone();
        cluster.run_client("a request succeeds", async move {
            while history.perform(&client_of(worker), "file", call.clone()).await == Reply::Indeterminate {}
        });
    };
    let put = |content: &str| Call::Put { content: content.into(), expect: None };
    perform(&mut cluster, 0, put("old"));
    cluster.await_catch_up(2);
    cluster.await_convergence();
    cluster.isolate(&[db(2), worker(1)]);
    perform(&mut cluster, 1, Call::Get { is_stale: true });
    perform(&mut cluster, 0, put("new"));
    perform(&mut cluster, 0, Call::Get { is_stale: false });
    assert_eq!(history.check(), Ok(()), "the first stale read happened to be current");

    perform(&mut cluster, 1, Call::Get { is_stale: true });
    assert!(history.check().is_err(), "{:#?}", history.all());
}

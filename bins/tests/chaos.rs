//! Five db nodes and three workers as real processes, each on a machine of its own, and what may happen to machines and
//! cables: `kill -9`, cuts, loss, standstill, a new disk. The users notice little, and no work is lost.
//!
//! Run with `.ci/run --full chaos`. `DML_CHAOS_ROUNDS=50` tests for longer. Timings go to stderr.

mod cluster;
mod network;
mod users;

use std::{
    collections::BTreeSet,
    net::SocketAddr,
    sync::{Mutex, MutexGuard, PoisonError},
    thread::sleep,
    time::{Duration, Instant},
};

use cluster::{Cluster, DBS, WORKERS};
use dml_core::{Digest, Kind, rng};
use dml_net::view::{DatasetView, LeaseView, RoutingView};
use users::{Acknowledged, Dataset, LONG, SHARED, SHORT, Service, Training, User};

use crate::support::{
    self,
    facts::{
        agree, everything, is_done, know_each_other, nodes, really_held, routing, until, until_copied,
        whole_models,
    },
    http,
};

/// Prints a timing or a note, also when the test passes.
fn say(line: &str) {
    support::say(&format!("chaos: {line}"));
}

/// How long the nodes may take to know each other after a start or the end of a cut.
const MEETING: Duration = Duration::from_secs(6);

/// How long repair may take.
const REPAIR: Duration = Duration::from_secs(10);

/// The longest that users may wait for a success.
const GAP: Duration = Duration::from_secs(5);

/// What all nodes are to know alike in the end.
const KINDS: [Kind; 3] = [Kind::Dataset, Kind::Training, Kind::Model];

/// How many of the latest datasets are read back each round; in the end all are.
const LATEST: usize = 20;

/// How long a network is cut; longer for whoever wants to be tested for longer.
fn cut() -> Duration {
    seconds(if rounds() > 5 { 60 } else { 20 })
}

/// How long a training may go on after the attack.
const TRAINING: Duration = Duration::from_secs(90);

const fn seconds(s: u64) -> Duration {
    Duration::from_secs(s)
}

/// One cluster at a time: two would measure each other.
static TURN: Mutex<()> = Mutex::new(());

/// Starts a cluster and waits until its nodes know each other. Callers bind the guard first, so it outlives the cluster.
fn cluster(test: &str) -> (MutexGuard<'static, ()>, Cluster) {
    let turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
    let cluster = Cluster::start().unwrap_or_else(|why| panic!("cannot create the test network: {why}"));
    let met = until(seconds(15), "the db nodes meet", || know_each_other(&cluster.dbs()));
    say(&format!("{test}: the nodes know each other {met:.1?} after they answer"));
    (turn, cluster)
}

/// Returns how many times db nodes are killed.
fn rounds() -> u64 {
    std::env::var("DML_CHAOS_ROUNDS")
        .map_or(5, |rounds| rounds.parse().expect("the number of rounds is a number"))
}

/// The ids of what was acknowledged until now.
fn ids(acknowledged: &Acknowledged) -> Vec<Digest> {
    acknowledged.lock().unwrap().iter().map(|dataset| dataset.id).collect()
}

/// Reads back what was acknowledged until now, the latest `most` of it.
#[track_caller]
fn read_back(acknowledged: &Acknowledged, workers: &[SocketAddr], most: usize) {
    let all: Vec<Dataset> = acknowledged.lock().unwrap().clone();
    for (n, dataset) in all.iter().rev().take(most).enumerate() {
        until(GAP, "what was acknowledged can be read", || {
            dataset.read(workers[n % workers.len()], seconds(5))
        });
    }
}

/// In the end all nodes agree, all copies are what they should be, and each upload was told of `copies` or more.
#[track_caller]
fn all_is_well(test: &str, cluster: &Cluster, acknowledged: &Acknowledged, copies: u32) {
    let agreed = until(REPAIR, "all agree", || agree(&cluster.dbs(), &KINDS));
    let all: Vec<Dataset> = acknowledged.lock().unwrap().clone();
    for dataset in &all {
        until(REPAIR, "copies are whole", || really_held(cluster.db(0), dataset.id));
    }
    read_back(acknowledged, &cluster.workers(), usize::MAX);
    let models = whole_models(cluster.worker(0)).unwrap();
    say(&format!(
        "{test}: all {} datasets and {models} models are there and alike; all agree after {agreed:.1?}",
        all.len()
    ));
    let few = all.iter().filter(|dataset| dataset.copies < copies).map(|dataset| dataset.copies);
    let few: Vec<u32> = few.collect();
    assert!(few.is_empty(), "acknowledged with fewer than {copies} copies: {few:?}");
}

/// Tells how a user was served, and checks the gap.
#[track_caller]
fn judge(test: &str, what: &str, service: &Service, limit: Duration) {
    let (good, gap, errors) = (service.good, service.gap, service.errors.len());
    say(&format!(
        "{test}: {good} {what}, {errors} failed, longest time without success {gap:.1?}, {} over a second",
        service.slow.len()
    ));
    service.errors.iter().take(5).for_each(|error| say(&format!("{test}:   {error}")));
    assert!(good > 0 && gap < limit, "{what}: {gap:?} without success: {:?}", service.errors);
}

/// Shortest, middle and longest.
fn spread(mut times: Vec<Duration>) -> String {
    times.sort();
    match times.as_slice() {
        [] => "never".into(),
        sorted => {
            let (first, middle) = (sorted[0], sorted[sorted.len() / 2]);
            format!("{first:.1?} to {:.1?}, half within {middle:.1?}", sorted[sorted.len() - 1])
        }
    }
}

#[test]
#[ignore = "needs root, ip, iptables and faketime"]
fn any_two_db_nodes_are_killed_again_and_again() {
    let test = "two killed";
    let (_turn, mut cluster) = cluster(test);
    let (directory, workers) = (cluster.path(""), cluster.workers());
    let acknowledged = Acknowledged::default();
    let uploads = User::uploads(workers.clone(), 1, acknowledged.clone());
    let reads = User::reads(workers.clone(), acknowledged.clone());
    let (mut detections, mut repairs, mut meetings, mut trainings) = (vec![], vec![], vec![], vec![]);
    let mut met = 0;
    for round in 0..rounds() {
        let training = Training::start(&SHORT, &directory, &workers, &format!("round-{round}"), round);
        trainings.push((training, round));
        sleep(Duration::from_millis(rng::below(2, round, 1000)));
        let first = rng::below(3, round, DBS as u64) as usize;
        let second = (first + 1 + rng::below(4, round, DBS as u64 - 1) as usize) % DBS;
        met += usize::from(trainings.iter().any(|(training, _)| training.runs()));
        cluster.kill(&[first, second]);
        let killed = Instant::now();
        let alive: Vec<SocketAddr> =
            (0..DBS).filter(|n| ![first, second].contains(n)).map(|n| cluster.db(n)).collect();
        if round % 2 == 0 {
            // They stay away until the others have done without them.
            until(GAP, "the death is known", || know_each_other(&alive));
            detections.push(killed.elapsed());
            let before = ids(&acknowledged);
            until_copied(REPAIR, alive[0], before, 3);
            repairs.push(killed.elapsed());
            read_back(&acknowledged, &workers, LATEST);
        } else {
            sleep(Duration::from_millis(rng::below(5, round, 1500)));
        }
        if round % 3 == 2 {
            // What is lost is lost for good.
            [first, second].into_iter().for_each(|db| cluster.wipe(db));
        }
        let started = Instant::now();
        cluster.run(first);
        cluster.run(second);
        cluster.wait_for(first);
        cluster.wait_for(second);
        until(MEETING, "all know each other", || know_each_other(&cluster.dbs()));
        meetings.push(started.elapsed());
        until_copied(REPAIR, cluster.db(first), ids(&acknowledged), 3);
        read_back(&acknowledged, &workers, LATEST);
    }
    let mut times = vec![];
    for (training, seed) in trainings {
        let (digests, took) = training.end(TRAINING);
        assert_eq!(digests, SHORT.undisturbed(&directory, seed), "round-{seed}");
        times.push(took);
    }
    let (uploads, reads) = (uploads.end(), reads.end());
    all_is_well(test, &cluster, &acknowledged, 3);
    say(&format!("{test}: {} rounds, in {met} of them a training ran; nothing lost", rounds()));
    assert!(met > 0, "no training was met");
    say(&format!("{test}: death known to all after {}", spread(detections)));
    say(&format!("{test}: 3 copies of everything on the other three after {}", spread(repairs)));
    say(&format!("{test}: known again to all after {}", spread(meetings)));
    say(&format!("{test}: trainings ended after {}", spread(times)));
    judge(test, "uploads", &uploads, GAP);
    judge(test, "reads", &reads, GAP);
}

#[test]
#[ignore = "needs root, ip, iptables and faketime"]
fn a_worker_is_killed_while_it_computes() {
    let test = "worker killed";
    let (_turn, mut cluster) = cluster(test);
    let (directory, workers) = (cluster.path(""), cluster.workers());
    let expected = LONG.undisturbed(&directory, 0);
    let (mut moves, mut in_hand) = (vec![], 0);
    let training = Training::start(&LONG, &directory, &workers, "long", 0);
    let mut victim = WORKERS;
    for _ in 0..2 {
        let names: Vec<String> = workers.iter().map(|address| name_of(&cluster, *address)).collect();
        let (mut held, before): (Vec<LeaseView>, usize) = (vec![], victim);
        until(seconds(20), "a worker computes", || {
            held = routing(workers[2], "long")?.leases;
            // One that has just begun has not been asked yet whether it lives, and would keep its lease.
            let can_be = |n: &usize| *n != before && held.iter().any(|lease| lease.worker == names[*n]);
            victim = (0..WORKERS).find(can_be).ok_or("nobody has a lease")?;
            held.retain(|lease| lease.worker == names[victim]);
            Ok(())
        });
        let (name, witness) = (&names[victim], workers[(victim + 1) % WORKERS]);
        cluster.kill(&[DBS + victim]);
        in_hand += held.len() as u64;
        moves.push(until(seconds(4), "its unit runs elsewhere", || {
            let RoutingView { root, leases: now, .. } = routing(witness, "long")?;
            if now.iter().any(|lease| lease.worker == *name) {
                return Err("it still has a lease".into());
            }
            for held in &held {
                // It may have been done in the moment before the kill, or since.
                let leased = now.iter().any(|lease| lease.job == held.job);
                if !leased && !is_done(cluster.db(0), root, held)? {
                    return Err(format!("{held:?} is neither done nor leased: {now:?}"));
                }
            }
            Ok(())
        }));
        assert!(training.runs(), "the training ended before the kill");
        cluster.run(DBS + victim);
        cluster.wait_for(DBS + victim);
    }
    let (digests, took) = training.end(TRAINING);
    assert_eq!(digests, expected);
    let repeated: u64 = nodes(workers[2]).unwrap().iter().filter_map(|node| node.repeated).sum();
    assert!(repeated <= in_hand, "{repeated} pieces were done twice, where {in_hand} were in hand");
    say(&format!("{test}: its unit ran elsewhere after {}; training ended after {took:.1?}", spread(moves)));
}

#[test]
#[ignore = "needs root, ip, iptables and faketime"]
fn whoever_has_a_part_in_a_shared_fit_may_die() {
    let test = "shared fit";
    let (_turn, mut cluster) = cluster(test);
    let (directory, workers) = (cluster.path(""), cluster.workers());
    let expected = SHARED.undisturbed(&directory, 0);
    let training = Training::start(&SHARED, &directory, &workers, "shared", 0);
    until(seconds(60), "all workers have a part in it", || {
        let leases = routing(workers[0], "shared")?.leases;
        let parts = leases.iter().filter(|lease| lease.round > 0).count();
        if parts == WORKERS { Ok(()) } else { Err(format!("{leases:?}")) }
    });
    // The workers meet at one of the db nodes.
    let mut met = 0;
    for machine in (0..DBS).chain([DBS, DBS + 1]) {
        sleep(Duration::from_millis(500));
        met += usize::from(training.runs());
        cluster.kill(&[machine]);
        cluster.run(machine);
        cluster.wait_for(machine);
    }
    let (digests, took) = training.end(TRAINING);
    assert_eq!(digests, expected);
    assert!(met > DBS, "the training ended after {met} kills");
    say(&format!("{test}: {met} machines were killed in turn; training ended after {took:.1?}"));
}

/// What a worker calls itself.
fn name_of(cluster: &Cluster, worker: SocketAddr) -> String {
    let mut name = None;
    until(seconds(5), "the worker is known", || {
        let nodes = nodes(cluster.worker(2)).map_err(|error| error.to_string())?;
        let address = Some(worker.to_string());
        name = nodes
            .into_iter()
            .filter(|node| node.address == address && node.active)
            .map(|node| node.id)
            .next();
        if name.is_some() { Ok(()) } else { Err("not yet".into()) }
    });
    name.unwrap()
}

#[test]
#[ignore = "needs root, ip, iptables and faketime"]
fn both_sides_of_a_partition_go_on_and_unite() {
    let test = "partition";
    let (_turn, cluster) = cluster(test);
    let (directory, workers) = (cluster.path(""), cluster.workers());
    // Two db nodes with a worker, three with two.
    let (small, large) = ([0, 1, DBS], [2, 3, 4, DBS + 1, DBS + 2]);
    let sides = [(10, &workers[..1]), (20, &workers[1..])];
    let acknowledged = Acknowledged::default();
    let before = User::uploads(workers.clone(), 30, acknowledged.clone());
    let both = Training::start(&LONG, &directory, &workers, "cut", 1);
    sleep(seconds(2));
    let before = before.end();
    cluster.network.cut(&small, &large);
    let start = Instant::now();
    let users = sides.map(|(seed, workers)| {
        let own = Acknowledged::default();
        let uploads = User::uploads(workers.to_vec(), seed, own.clone());
        let reads = User::reads(workers.to_vec(), own.clone());
        // One training of their own, and one that the other side does as well.
        let trainings = [seed, 2]
            .map(|seed| (Training::start(&SHORT, &directory, workers, &format!("side-{seed}"), seed), seed));
        (own, uploads, reads, trainings)
    });
    let cut_known = ["two", "three"].into_iter().zip([&small[..2], &large[..3]]).map(|(side, dbs)| {
        let dbs: Vec<SocketAddr> = dbs.iter().map(|n| cluster.db(*n)).collect();
        until(GAP, &format!("the {side} know that they are alone"), || know_each_other(&dbs));
        start.elapsed()
    });
    say(&format!("{test}: known after {}", spread(cut_known.collect())));
    sleep(cut().saturating_sub(start.elapsed()));
    cluster.network.heal();
    let healed = Instant::now();
    let met = until(MEETING, "all know each other", || know_each_other(&cluster.dbs()));
    let mut served = vec![];
    let mut trainings = vec![];
    for (own, uploads, reads, own_trainings) in users {
        served.push((uploads.end(), reads.end()));
        let mut own = own.lock().unwrap();
        let fewest = own.iter().map(|dataset| dataset.copies).min();
        assert!(fewest >= Some(2), "acknowledged with {fewest:?} copies");
        acknowledged.lock().unwrap().append(&mut own);
        trainings.extend(own_trainings);
    }
    until_copied(REPAIR.saturating_sub(healed.elapsed()), cluster.db(0), ids(&acknowledged), 3);
    let copied = healed.elapsed();
    let alike = || agree(&cluster.dbs(), &[Kind::Dataset]);
    until(REPAIR.saturating_sub(copied), "every node knows the same datasets", alike);
    let agreed = healed.elapsed();
    let expected: BTreeSet<Digest> = ids(&acknowledged).into_iter().collect();
    let known = everything(cluster.db(0), Kind::Dataset).unwrap();
    assert!(known.is_superset(&expected), "{} of {} are known", known.len(), expected.len());
    for (training, seed) in trainings {
        assert_eq!(training.end(TRAINING).0, SHORT.undisturbed(&directory, seed), "side-{seed}");
    }
    assert_eq!(both.end(TRAINING).0, LONG.undisturbed(&directory, 1));
    all_is_well(test, &cluster, &acknowledged, 2);
    say(&format!(
        "{test}: healed, all know each other after {met:.1?}, 3 copies of all {} after {copied:.1?}, all alike after {agreed:.1?}",
        expected.len()
    ));
    judge(test, "uploads before", &before, GAP);
    for (side, (uploads, reads)) in ["two", "three"].iter().zip(&served) {
        judge(test, &format!("uploads to the {side}"), uploads, GAP);
        judge(test, &format!("reads from the {side}"), reads, GAP);
    }
}

/// Something that is done to a cluster, and how it is called.
type Attack = (&'static str, fn(&mut Cluster));

#[test]
#[ignore = "needs root, ip, iptables and faketime"]
fn one_way_cuts_loss_standstill_and_clocks_that_jump_leave_no_error() {
    let test = "weak network";
    let (_turn, mut cluster) = cluster(test);
    let (directory, workers) = (cluster.path(""), cluster.workers());
    let acknowledged = Acknowledged::default();
    let attacks: [Attack; 5] = [
        ("one-way cut", |cluster| {
            cluster.network.cut_one_way(&[0], &[1, 2, DBS]);
            sleep(seconds(6));
            cluster.network.heal();
        }),
        ("20 % loss", |cluster| {
            cluster.network.lose(20);
            sleep(seconds(8));
            cluster.network.heal();
        }),
        ("db node stands still", |cluster| {
            cluster.freeze(0);
            sleep(seconds(5));
            cluster.thaw(0);
        }),
        ("worker stands still", |cluster| {
            cluster.freeze(DBS);
            sleep(seconds(25));
            cluster.thaw(DBS);
        }),
        ("clock an hour ahead and back", |cluster| {
            assert!(cluster.set_clock(3600), "the clock did not jump: install faketime");
            sleep(seconds(5));
            cluster.set_clock(0);
            sleep(seconds(3));
        }),
    ];
    let mut trainings = vec![];
    for (seed, (name, attack)) in (100..).zip(attacks) {
        let uploads = User::uploads(workers.clone(), seed, acknowledged.clone());
        let reads = User::reads(workers.clone(), acknowledged.clone());
        sleep(Duration::from_millis(500));
        let training = Training::start(&SHORT, &directory, &workers, &format!("attack-{seed}"), seed);
        sleep(Duration::from_millis(300));
        attack(&mut cluster);
        let met = until(MEETING, "all know each other", || know_each_other(&cluster.dbs()));
        let copied = until_copied(REPAIR, cluster.db(0), ids(&acknowledged), 3);
        say(&format!(
            "{test}: after {name} all know each other after {met:.1?}, 3 copies after {copied:.1?}"
        ));
        // From here on nothing may fail at all.
        let calm = [
            User::uploads(workers.clone(), seed + 1000, acknowledged.clone()),
            User::reads(workers.clone(), acknowledged.clone()),
        ];
        sleep(seconds(1));
        for service in calm.map(User::end) {
            assert_eq!(service.errors, Vec::<String>::new(), "after {name}");
        }
        judge(test, &format!("uploads, {name}"), &uploads.end(), seconds(20));
        judge(test, &format!("reads, {name}"), &reads.end(), seconds(20));
        trainings.push((training, seed));
    }
    for (training, seed) in trainings {
        assert_eq!(training.end(TRAINING).0, SHORT.undisturbed(&directory, seed), "attack-{seed}");
    }
    all_is_well(test, &cluster, &acknowledged, 3);
}

#[test]
#[ignore = "needs root, ip, iptables and faketime"]
fn a_db_node_with_a_new_disk_gets_copies_again() {
    let test = "new disk";
    let (_turn, mut cluster) = cluster(test);
    let workers = cluster.workers();
    let acknowledged = Acknowledged::default();
    let uploads = User::uploads(workers.clone(), 1, acknowledged.clone());
    sleep(seconds(3));
    for victim in [0, 3] {
        cluster.kill(&[victim]);
        cluster.wipe(victim);
        let killed = Instant::now();
        cluster.run(victim);
        cluster.wait_for(victim);
        until(MEETING, "all know each other", || know_each_other(&cluster.dbs()));
        let met = killed.elapsed();
        until_copied(REPAIR, cluster.db(victim), ids(&acknowledged), 3);
        let copied = killed.elapsed();
        let holds = || nodes(cluster.db(victim)).map_or(0, |nodes| nodes[0].data);
        until(REPAIR, "the new node holds something", || {
            if holds() > 0 { Ok(()) } else { Err("nothing yet".into()) }
        });
        let taken = killed.elapsed();
        say(&format!(
            "{test}: known to all after {met:.1?}, 3 copies of all {} after {copied:.1?}, {} on the new node after {taken:.1?}",
            ids(&acknowledged).len(),
            holds()
        ));
    }
    let uploads = uploads.end();
    all_is_well(test, &cluster, &acknowledged, 3);
    judge(test, "uploads", &uploads, GAP);
}

#[test]
#[ignore = "needs root, ip, iptables and faketime"]
fn a_table_of_64_megabytes_soon_has_its_copies_again() {
    let test = "large table";
    let (_turn, mut cluster) = cluster(test);
    let mut table = "a,b,c,d,e,f,g,h\n".to_string();
    for row in 0..1_000_000 {
        let cells: [String; 8] =
            std::array::from_fn(|column| rng::below(column as u64, row, 1 << 30).to_string());
        table += &cells.join(",");
        table.push('\n');
    }
    let answer =
        http::send(cluster.worker(0), "POST", "/v1/datasets", "text/csv", table.as_bytes(), seconds(60));
    let dataset: DatasetView = serde_json::from_slice(&answer.unwrap().1).unwrap();
    assert!((60 << 20..64 << 20).contains(&dataset.bytes), "it has {} bytes", dataset.bytes);
    for count in [1, 2] {
        let holders = routing(cluster.worker(0), &dataset.id.to_string()).unwrap().holders;
        let holds =
            |n: &usize| holders.iter().any(|holder| holder.address == Some(cluster.db(*n).to_string()));
        let (held, free): (Vec<usize>, Vec<usize>) = (0..DBS).partition(holds);
        // Copies may have gone to all of them, if one was slow.
        let (victims, witness) = (&held[..count], cluster.db(*free.last().unwrap_or(&held[count])));
        cluster.kill(victims);
        let killed = Instant::now();
        let alive: Vec<SocketAddr> =
            (0..DBS).filter(|n| !victims.contains(n)).map(|n| cluster.db(n)).collect();
        until(GAP, "the death is known", || know_each_other(&alive));
        until_copied(REPAIR.saturating_sub(killed.elapsed()), witness, [dataset.id], 3);
        let copied = killed.elapsed();
        really_held(witness, dataset.id).unwrap();
        say(&format!("{test}: 3 copies again {copied:.1?} after {count} of its holders died"));
        for victim in victims {
            cluster.run(*victim);
            cluster.wait_for(*victim);
        }
        until(MEETING, "all know each other", || know_each_other(&cluster.dbs()));
    }
}

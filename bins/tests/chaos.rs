//! Chaos tests on five db nodes and three workers, each a process in its own network namespace. The faults
//! are `kill -9`, partitions, packet loss, pauses and disk replacement. Clients must see little disruption,
//! and no work may be lost.
//!
//! Run with `.ci/run --full chaos`. `DML_CHAOS_ROUNDS=50` tests for longer. Timings go to stderr.

mod cluster;
mod machines;
mod moves;
mod network;
mod office;
mod stall;
mod users;
mod year;

use std::{
    collections::BTreeSet,
    net::SocketAddr,
    sync::{Mutex, MutexGuard, PoisonError},
    thread::sleep,
    time::{Duration, Instant},
};

use cluster::{Cluster, DBS, WORKERS};
use dml_core::{Digest, RecordKind, rng};
use dml_net::view::{DatasetView, LeaseView, RoutingView};
use users::{Acknowledged, Availability, Dataset, LONG, SHARED, SHORT, Training, User};

use crate::support::{
    self,
    checks::{
        agree, all_ids, is_done, membership_converged, nodes, routing, until, until_replicated,
        verify_models, verify_replicas,
    },
    http,
};

/// Prints a timing or a note, also when the test passes.
fn report(line: &str) {
    support::eprint_uncaptured(&format!("chaos: {line}"));
}

/// Time limit for membership to converge after a start or a healed partition.
const MEMBERSHIP_TIMEOUT: Duration = Duration::from_secs(6);

/// Time limit for repair.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(10);

/// Longest time that a client may go without a successful request.
const MAX_OUTAGE: Duration = Duration::from_secs(5);

/// Record kinds that all nodes must agree on at the end.
const KINDS: [RecordKind; 3] = [RecordKind::Dataset, RecordKind::Training, RecordKind::Model];

/// Number of recent datasets that are read back each round. All are read at the end.
const LATEST: usize = 20;

/// Returns the duration of a partition, which is longer in extended runs.
fn cut() -> Duration {
    seconds(if rounds() > 5 { 60 } else { 20 })
}

/// Time limit for a training to finish after the fault.
const TRAINING_TIMEOUT: Duration = Duration::from_secs(90);

const fn seconds(s: u64) -> Duration {
    Duration::from_secs(s)
}

/// Lock that allows one cluster at a time, because concurrent clusters would disturb each other's timing.
static CLUSTER_LOCK: Mutex<()> = Mutex::new(());

/// Starts a cluster and waits until its nodes know each other. Callers bind the guard first, so it outlives the cluster.
fn cluster(test: &str) -> (MutexGuard<'static, ()>, Cluster) {
    let lock = CLUSTER_LOCK.lock().unwrap_or_else(PoisonError::into_inner);
    let cluster = Cluster::start().unwrap_or_else(|why| panic!("cannot create the test network: {why}"));
    let met = until(seconds(15), "membership converges", || membership_converged(&cluster.dbs()));
    report(&format!("{test}: membership converged {met:.1?} after startup"));
    (lock, cluster)
}

/// Returns how many times db nodes are killed.
fn rounds() -> u64 {
    std::env::var("DML_CHAOS_ROUNDS")
        .map_or(5, |rounds| rounds.parse().expect("DML_CHAOS_ROUNDS is an integer"))
}

/// Returns the IDs of the uploads acknowledged so far.
fn ids(acknowledged: &Acknowledged) -> Vec<Digest> {
    acknowledged.lock().unwrap().iter().map(|dataset| dataset.id).collect()
}

/// Reads back the latest `most` acknowledged uploads.
#[track_caller]
fn read_back(acknowledged: &Acknowledged, workers: &[SocketAddr], most: usize) {
    let all: Vec<Dataset> = acknowledged.lock().unwrap().clone();
    for (n, dataset) in all.iter().rev().take(most).enumerate() {
        until(MAX_OUTAGE, "an acknowledged upload is readable", || {
            dataset.read(workers[n % workers.len()], seconds(5))
        });
    }
}

/// Asserts that all nodes agree, all replicas are intact, and every upload was acknowledged with at least
/// `min_replicas` replicas.
#[track_caller]
fn assert_consistent(test: &str, cluster: &Cluster, acknowledged: &Acknowledged, min_replicas: u32) {
    let agreed = until(REPAIR_TIMEOUT, "all agree", || agree(&cluster.dbs(), &KINDS));
    let all: Vec<Dataset> = acknowledged.lock().unwrap().clone();
    for dataset in &all {
        until(REPAIR_TIMEOUT, "replicas are intact", || verify_replicas(cluster.db(0), dataset.id));
    }
    read_back(acknowledged, &cluster.workers(), usize::MAX);
    let models = verify_models(cluster.worker(0)).unwrap();
    report(&format!(
        "{test}: all {} datasets and {models} models are intact; nodes agree after {agreed:.1?}",
        all.len()
    ));
    let few = all.iter().filter(|dataset| dataset.replicas < min_replicas).map(|dataset| dataset.replicas);
    let few: Vec<u32> = few.collect();
    assert!(few.is_empty(), "acknowledged with fewer than {min_replicas} replicas: {few:?}");
}

/// Prints a client's statistics and asserts that its longest outage is below `limit`.
#[track_caller]
fn assert_available(test: &str, what: &str, service: &Availability, limit: Duration) {
    let good = service.good;
    let gap = service.gap;
    let errors = service.errors.len();
    report(&format!(
        "{test}: {good} {what}, {errors} failed, longest time without success {gap:.1?}, {} over a second",
        service.slow.len()
    ));
    service.errors.iter().take(5).for_each(|error| report(&format!("{test}:   {error}")));
    assert!(good > 0 && gap < limit, "{what}: {gap:?} without success: {:?}", service.errors);
}

/// Formats the minimum, maximum and median.
fn summarize(mut times: Vec<Duration>) -> String {
    times.sort();
    match times.as_slice() {
        [] => "never".into(),
        sorted => {
            let first = sorted[0];
            let middle = sorted[sorted.len() / 2];
            format!("{first:.1?} to {:.1?}, median {middle:.1?}", sorted[sorted.len() - 1])
        }
    }
}

#[test]
#[ignore = "needs root, ip, iptables and faketime"]
fn any_two_db_nodes_are_killed_repeatedly() {
    let test = "two killed";
    let (_lock, mut cluster) = cluster(test);
    let directory = cluster.path("");
    let workers = cluster.workers();
    let acknowledged = Acknowledged::default();
    let uploads = User::uploads(workers.clone(), 1, acknowledged.clone());
    let reads = User::reads(workers.clone(), acknowledged.clone());
    let mut detections = vec![];
    let mut repairs = vec![];
    let mut rejoins = vec![];
    let mut trainings = vec![];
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
            // Keep the nodes down until the others have restored the replicas.
            until(MAX_OUTAGE, "the failure is detected", || membership_converged(&alive));
            detections.push(killed.elapsed());
            let before = ids(&acknowledged);
            until_replicated(REPAIR_TIMEOUT, alive[0], before, 3);
            repairs.push(killed.elapsed());
            read_back(&acknowledged, &workers, LATEST);
        } else {
            sleep(Duration::from_millis(rng::below(5, round, 1500)));
        }
        if round % 3 == 2 {
            // Lose the data of both nodes permanently.
            [first, second].into_iter().for_each(|db| cluster.wipe(db));
        }
        let started = Instant::now();
        cluster.run(first);
        cluster.run(second);
        cluster.wait_for(first);
        cluster.wait_for(second);
        until(MEMBERSHIP_TIMEOUT, "membership converges", || membership_converged(&cluster.dbs()));
        rejoins.push(started.elapsed());
        until_replicated(REPAIR_TIMEOUT, cluster.db(first), ids(&acknowledged), 3);
        read_back(&acknowledged, &workers, LATEST);
    }
    let mut times = vec![];
    for (training, seed) in trainings {
        let (digests, took) = training.end(TRAINING_TIMEOUT);
        assert_eq!(digests, SHORT.undisturbed(&directory, seed), "round-{seed}");
        times.push(took);
    }
    let uploads = uploads.end();
    let reads = reads.end();
    assert_consistent(test, &cluster, &acknowledged, 3);
    report(&format!("{test}: {} rounds, {met} of them during a training; nothing lost", rounds()));
    assert!(met > 0, "no kill happened during a training");
    report(&format!("{test}: failure detected by all nodes after {}", summarize(detections)));
    report(&format!("{test}: 3 replicas of everything on the other three after {}", summarize(repairs)));
    report(&format!("{test}: rejoined after {}", summarize(rejoins)));
    report(&format!("{test}: trainings ended after {}", summarize(times)));
    assert_available(test, "uploads", &uploads, MAX_OUTAGE);
    assert_available(test, "reads", &reads, MAX_OUTAGE);
}

#[test]
#[ignore = "needs root, ip, iptables and faketime"]
fn a_worker_is_killed_while_it_computes() {
    let test = "worker killed";
    let (_lock, mut cluster) = cluster(test);
    let directory = cluster.path("");
    let workers = cluster.workers();
    let expected = LONG.undisturbed(&directory, 0);
    let mut moves = vec![];
    let mut leased_units = 0;
    let training = Training::start(&LONG, &directory, &workers, "long", 0);
    let mut victim = WORKERS;
    for _ in 0..2 {
        let names: Vec<String> = workers.iter().map(|address| name_of(&cluster, *address)).collect();
        let mut held: Vec<LeaseView> = vec![];
        let before = victim;
        until(seconds(20), "a worker computes", || {
            held = routing(workers[2], "long")?.leases;
            // Skip the previous victim. It has just restarted and has not been probed yet, so it would keep
            // its lease.
            let can_be = |n: &usize| *n != before && held.iter().any(|lease| lease.worker == names[*n]);
            victim = (0..WORKERS).find(can_be).ok_or("no worker has a lease")?;
            held.retain(|lease| lease.worker == names[victim]);
            Ok(())
        });
        let name = &names[victim];
        let witness = workers[(victim + 1) % WORKERS];
        cluster.kill(&[DBS + victim]);
        leased_units += held.len() as u64;
        moves.push(until(seconds(4), "its unit runs elsewhere", || {
            let RoutingView { root, leases: now, .. } = routing(witness, "long")?;
            if now.iter().any(|lease| lease.worker == *name) {
                return Err("it still has a lease".into());
            }
            for held in &held {
                // The unit may have finished just before the kill, or since.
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
    let (digests, took) = training.end(TRAINING_TIMEOUT);
    assert_eq!(digests, expected);
    let repeated: u64 = nodes(workers[2]).unwrap().iter().filter_map(|node| node.repeated).sum();
    assert!(
        repeated <= leased_units,
        "{repeated} work units were repeated, but only {leased_units} were leased"
    );
    report(&format!(
        "{test}: its unit ran elsewhere after {}; training ended after {took:.1?}",
        summarize(moves)
    ));
}

#[test]
#[ignore = "needs root, ip, iptables and faketime"]
fn a_shared_fit_survives_the_loss_of_any_participant() {
    let test = "shared fit";
    let (_lock, mut cluster) = cluster(test);
    let directory = cluster.path("");
    let workers = cluster.workers();
    let expected = SHARED.undisturbed(&directory, 0);
    let training = Training::start(&SHARED, &directory, &workers, "shared", 0);
    until(seconds(60), "all workers take part in the fit", || {
        let leases = routing(workers[0], "shared")?.leases;
        let parts = leases.iter().filter(|lease| lease.round > 0).count();
        if parts == WORKERS { Ok(()) } else { Err(format!("{leases:?}")) }
    });
    // The workers exchange partial results through one of the db nodes, so kill each of those too.
    let mut met = 0;
    for machine in (0..DBS).chain([DBS, DBS + 1]) {
        sleep(Duration::from_millis(500));
        met += usize::from(training.runs());
        cluster.kill(&[machine]);
        cluster.run(machine);
        cluster.wait_for(machine);
    }
    let (digests, took) = training.end(TRAINING_TIMEOUT);
    assert_eq!(digests, expected);
    assert!(met > DBS, "the training ended after {met} kills");
    report(&format!("{test}: {met} machines were killed in turn; training ended after {took:.1?}"));
}

/// Returns the node ID of the worker at an address.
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
fn both_sides_of_a_partition_keep_working_and_converge() {
    let test = "partition";
    let (_lock, cluster) = cluster(test);
    let directory = cluster.path("");
    let workers = cluster.workers();
    // Two db nodes with a worker, three with two.
    let small = [0, 1, DBS];
    let large = [2, 3, 4, DBS + 1, DBS + 2];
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
        // Each side runs one training of its own and one that the other side also runs.
        let trainings = [seed, 2]
            .map(|seed| (Training::start(&SHORT, &directory, workers, &format!("side-{seed}"), seed), seed));
        (own, uploads, reads, trainings)
    });
    let cut_known = ["two", "three"].into_iter().zip([&small[..2], &large[..3]]).map(|(side, dbs)| {
        let dbs: Vec<SocketAddr> = dbs.iter().map(|n| cluster.db(*n)).collect();
        until(MAX_OUTAGE, &format!("the side with {side} db nodes detects the partition"), || {
            membership_converged(&dbs)
        });
        start.elapsed()
    });
    report(&format!("{test}: detected after {}", summarize(cut_known.collect())));
    sleep(cut().saturating_sub(start.elapsed()));
    cluster.network.heal();
    let healed = Instant::now();
    let met = until(MEMBERSHIP_TIMEOUT, "membership converges", || membership_converged(&cluster.dbs()));
    let mut served = vec![];
    let mut trainings = vec![];
    for (own, uploads, reads, own_trainings) in users {
        served.push((uploads.end(), reads.end()));
        let mut own = own.lock().unwrap();
        let fewest = own.iter().map(|dataset| dataset.replicas).min();
        assert!(fewest >= Some(2), "acknowledged with {fewest:?} replicas");
        acknowledged.lock().unwrap().append(&mut own);
        trainings.extend(own_trainings);
    }
    until_replicated(REPAIR_TIMEOUT.saturating_sub(healed.elapsed()), cluster.db(0), ids(&acknowledged), 3);
    let copied = healed.elapsed();
    let alike = || agree(&cluster.dbs(), &[RecordKind::Dataset]);
    until(REPAIR_TIMEOUT.saturating_sub(copied), "every node knows the same datasets", alike);
    let agreed = healed.elapsed();
    let expected: BTreeSet<Digest> = ids(&acknowledged).into_iter().collect();
    let known = all_ids(cluster.db(0), RecordKind::Dataset).unwrap();
    assert!(known.is_superset(&expected), "{} of {} are known", known.len(), expected.len());
    for (training, seed) in trainings {
        assert_eq!(training.end(TRAINING_TIMEOUT).0, SHORT.undisturbed(&directory, seed), "side-{seed}");
    }
    assert_eq!(both.end(TRAINING_TIMEOUT).0, LONG.undisturbed(&directory, 1));
    assert_consistent(test, &cluster, &acknowledged, 2);
    report(&format!(
        "{test}: healed; membership converged after {met:.1?}, 3 replicas of all {} after {copied:.1?}, nodes agree after {agreed:.1?}",
        expected.len()
    ));
    assert_available(test, "uploads before", &before, MAX_OUTAGE);
    for (side, (uploads, reads)) in ["two", "three"].iter().zip(&served) {
        assert_available(test, &format!("uploads to the {side}"), uploads, MAX_OUTAGE);
        assert_available(test, &format!("reads from the {side}"), reads, MAX_OUTAGE);
    }
}

/// A named fault to inject into a cluster.
type Fault = (&'static str, fn(&mut Cluster));

#[test]
#[ignore = "needs root, ip, iptables and faketime"]
fn recovers_from_one_way_cuts_packet_loss_pauses_and_clock_jumps() {
    let test = "weak network";
    let (_lock, mut cluster) = cluster(test);
    let directory = cluster.path("");
    let workers = cluster.workers();
    let acknowledged = Acknowledged::default();
    let faults: [Fault; 5] = [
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
        ("db node paused", |cluster| {
            cluster.freeze(0);
            sleep(seconds(5));
            cluster.thaw(0);
        }),
        ("worker paused", |cluster| {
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
    for (seed, (name, inject)) in (100..).zip(faults) {
        let uploads = User::uploads(workers.clone(), seed, acknowledged.clone());
        let reads = User::reads(workers.clone(), acknowledged.clone());
        sleep(Duration::from_millis(500));
        let training = Training::start(&SHORT, &directory, &workers, &format!("attack-{seed}"), seed);
        sleep(Duration::from_millis(300));
        inject(&mut cluster);
        let met = until(MEMBERSHIP_TIMEOUT, "membership converges", || membership_converged(&cluster.dbs()));
        let copied = until_replicated(REPAIR_TIMEOUT, cluster.db(0), ids(&acknowledged), 3);
        report(&format!(
            "{test}: after {name}, membership converged after {met:.1?}, 3 replicas after {copied:.1?}"
        ));
        // From here on, no request may fail.
        let calm = [
            User::uploads(workers.clone(), seed + 1000, acknowledged.clone()),
            User::reads(workers.clone(), acknowledged.clone()),
        ];
        sleep(seconds(1));
        for service in calm.map(User::end) {
            assert_eq!(service.errors, Vec::<String>::new(), "after {name}");
        }
        assert_available(test, &format!("uploads, {name}"), &uploads.end(), seconds(20));
        assert_available(test, &format!("reads, {name}"), &reads.end(), seconds(20));
        trainings.push((training, seed));
    }
    for (training, seed) in trainings {
        assert_eq!(training.end(TRAINING_TIMEOUT).0, SHORT.undisturbed(&directory, seed), "attack-{seed}");
    }
    assert_consistent(test, &cluster, &acknowledged, 3);
}

#[test]
#[ignore = "needs root, ip, iptables and faketime"]
fn a_db_node_with_a_new_disk_receives_replicas() {
    let test = "new disk";
    let (_lock, mut cluster) = cluster(test);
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
        until(MEMBERSHIP_TIMEOUT, "membership converges", || membership_converged(&cluster.dbs()));
        let met = killed.elapsed();
        until_replicated(REPAIR_TIMEOUT, cluster.db(victim), ids(&acknowledged), 3);
        let copied = killed.elapsed();
        let holds = || nodes(cluster.db(victim)).map_or(0, |nodes| nodes[0].data);
        until(REPAIR_TIMEOUT, "the new node holds something", || {
            if holds() > 0 { Ok(()) } else { Err("nothing yet".into()) }
        });
        let taken = killed.elapsed();
        report(&format!(
            "{test}: joined after {met:.1?}, 3 replicas of all {} after {copied:.1?}, {} on the new node after {taken:.1?}",
            ids(&acknowledged).len(),
            holds()
        ));
    }
    let uploads = uploads.end();
    assert_consistent(test, &cluster, &acknowledged, 3);
    assert_available(test, "uploads", &uploads, MAX_OUTAGE);
}

#[test]
#[ignore = "needs root, ip, iptables and faketime"]
fn a_64_megabyte_table_is_re_replicated_quickly() {
    let test = "large table";
    let (_lock, mut cluster) = cluster(test);
    let mut table = "a,b,c,d,e,f,g,h\n".to_string();
    for row in 0..1_000_000 {
        let cells: [String; 8] =
            std::array::from_fn(|column| rng::below(column as u64, row, 1 << 30).to_string());
        table += &cells.join(",");
        table.push('\n');
    }
    let response =
        http::send(cluster.worker(0), "POST", "/v1/datasets", "text/csv", table.as_bytes(), seconds(60));
    let dataset: DatasetView = serde_json::from_slice(&response.unwrap().1).unwrap();
    assert!((60 << 20..64 << 20).contains(&dataset.bytes), "it has {} bytes", dataset.bytes);
    for count in [1, 2] {
        let holders = routing(cluster.worker(0), &dataset.id.to_string()).unwrap().holders;
        let holds =
            |n: &usize| holders.iter().any(|holder| holder.address == Some(cluster.db(*n).to_string()));
        let (held, free): (Vec<usize>, Vec<usize>) = (0..DBS).partition(holds);
        // If one holder was slow, every node may have received a replica.
        let victims = &held[..count];
        let witness = cluster.db(*free.last().unwrap_or(&held[count]));
        cluster.kill(victims);
        let killed = Instant::now();
        let alive: Vec<SocketAddr> =
            (0..DBS).filter(|n| !victims.contains(n)).map(|n| cluster.db(n)).collect();
        until(MAX_OUTAGE, "the failure is detected", || membership_converged(&alive));
        until_replicated(REPAIR_TIMEOUT.saturating_sub(killed.elapsed()), witness, [dataset.id], 3);
        let copied = killed.elapsed();
        verify_replicas(witness, dataset.id).unwrap();
        report(&format!("{test}: 3 replicas again {copied:.1?} after {count} of its holders died"));
        for victim in victims {
            cluster.run(*victim);
            cluster.wait_for(*victim);
        }
        until(MEMBERSHIP_TIMEOUT, "membership converges", || membership_converged(&cluster.dbs()));
    }
}

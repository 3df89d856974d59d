//! Nodes that are starved of CPU declare no live peer dead, and still detect crashes.

use std::time::Duration;

use dml_core::swim::Settings;

use crate::membership::world::{NetworkConditions, Starvation, World, ms, secs};

/// A node that runs for a few milliseconds at a time, with stalls that are shorter than the suspicion timeout.
const SLOW: Starvation = Starvation { max_run: ms(10), max_stall: ms(400), only_listener: false };

/// A node whose stalls are longer than the time in which a healthy node detects a crash.
const STALLED: Starvation = Starvation { max_run: ms(400), max_stall: secs(2), only_listener: false };

/// A node whose membership thread runs on time, while its listener is starved.
const STALLED_LISTENER: Starvation = Starvation { max_run: ms(400), max_stall: secs(3), only_listener: true };

const SEEDS: u64 = 10;

/// Returns a cluster of `size` nodes, of which the first `starved` have just become starved.
fn starved_world(seed: u64, size: usize, starved: usize, starvation: Starvation) -> World {
    let mut world = World::joined(seed, Settings::default(), NetworkConditions::lossy(10), size);
    (0..starved).for_each(|n| world.starve(n, starvation));
    world
}

/// Returns the number of times that a node among `observers` has reported a node among `subjects` as dead.
fn reported_deaths(
    world: &World,
    observers: std::ops::Range<usize>,
    subjects: std::ops::Range<usize>,
) -> usize {
    let subjects: Vec<_> = world.hosts[subjects].iter().map(|host| host.me.id).collect();
    let deaths = world.observations.iter().filter(|observation| observation.change.is_err());
    deaths.filter(|death| observers.contains(&death.observer) && subjects.contains(&death.subject)).count()
}

/// Returns the number of false reports in two minutes, over all seeds. Reports about a single starved node do not
/// count, because its healthy peers cannot tell a long stall from a crash.
fn false_reports(size: usize, starved: usize, starvation: Starvation) -> usize {
    let count = |seed| {
        let mut world = starved_world(seed, size, starved, starvation);
        world.run(secs(120));
        reported_deaths(&world, 0..size, if starved < size { starved..size } else { 0..size })
    };
    (0..SEEDS).map(count).sum()
}

#[test]
fn one_starved_node_declares_no_peer_dead() {
    for starvation in [SLOW, STALLED, STALLED_LISTENER] {
        for size in [3, 10] {
            assert_eq!(false_reports(size, 1, starvation), 0, "{size} nodes, {starvation:?}");
        }
    }
}

#[test]
fn a_starved_cluster_declares_no_node_dead() {
    for starvation in [SLOW, STALLED] {
        for size in [3, 10] {
            assert_eq!(false_reports(size, size, starvation), 0, "{size} nodes, {starvation:?}");
        }
    }
}

#[test]
fn false_deaths_are_rare_if_all_listeners_are_starved() {
    // A node whose own stalls happen to be short can still time out on a peer whose stalls are long. All other nodes
    // then report that death. Without local health, there are thousands of reports.
    for size in [3, 10] {
        let reports = false_reports(size, size, STALLED_LISTENER);
        assert!(reports <= 3 * (size - 1), "{size} nodes: {reports} reports");
    }
}

#[test]
fn a_starved_cluster_still_detects_a_crash() {
    for (starvation, limit) in [(SLOW, secs(60)), (STALLED, secs(120))] {
        for seed in 0..SEEDS {
            let mut world = starved_world(seed, 5, 5, starvation);
            world.run(secs(20));
            assert!(world.crash_and_wait(&[1], limit).is_some(), "seed {seed}, {starvation:?}");
        }
    }
}

/// Returns the time until all other nodes have detected the crash of the last one.
fn detection_time(world: &mut World) -> Duration {
    let times = world.crash_and_wait(&[world.hosts.len() - 1], secs(30));
    *times.expect("all nodes detect the crash").last().expect("a node reported the crash")
}

#[test]
fn a_slow_node_does_not_delay_detection_by_healthy_ones() {
    for seed in 0..SEEDS {
        let mut world = starved_world(seed, 10, 1, SLOW);
        world.run(secs(20));
        let time = detection_time(&mut world);
        assert!(time <= secs(3), "seed {seed}: {time:?}");
    }
}

#[test]
fn detection_is_fast_again_after_starvation() {
    for seed in 0..SEEDS {
        let mut world = starved_world(seed, 10, 10, STALLED);
        world.run(secs(60));
        world.hosts.iter_mut().for_each(|host| host.starvation = None);
        world.run(secs(20));
        let time = detection_time(&mut world);
        assert!(time <= secs(3), "seed {seed}: {time:?}");
    }
}

#[test]
fn a_node_whose_listener_never_resumes_gives_up_on_its_peers() {
    let stuck = Starvation { max_run: ms(1), max_stall: secs(1_000_000), only_listener: true };
    let mut world = starved_world(1, 3, 1, stuck);
    world.run(secs(9));
    assert_eq!(reported_deaths(&world, 0..1, 1..3), 0, "the peers respond to handshakes");
    world.run(secs(11));
    assert_eq!(reported_deaths(&world, 0..1, 1..3), 2);
    assert_eq!(reported_deaths(&world, 1..3, 1..3), 0);
}

//! Membership tests in a simulated network: new nodes form one cluster, all nodes detect a crash in time, no live node
//! is declared dead, and partitions heal. Time is simulated, so the time limits need no slack.

mod starvation;
mod world;

use std::time::Duration;

use dml_core::{
    Member, NodeId,
    swim::{Effect, Event, Health, Settings, Swim},
};
use world::{NetworkConditions, Observation, World, address, ms, secs};

fn fast() -> Settings {
    Settings::default()
}

fn median(times: &mut [Duration]) -> Duration {
    times.sort_unstable();
    times[times.len() / 2]
}

#[test]
fn new_nodes_form_one_cluster() {
    for (n, loss, limit) in [(2, 0, 2), (3, 10, 3), (10, 0, 2), (10, 10, 4), (10, 100, 12), (40, 10, 4)] {
        for seed in 0..if n > 10 { 3 } else { 20 } {
            let mut world = World::booted(seed, fast(), NetworkConditions::lossy(loss), n, 3);
            let took = world.run_until(secs(limit), World::has_converged);
            assert!(took.is_some(), "{n} nodes, {loss}/1000 lost, seed {seed}: not one cluster in {limit} s");
        }
    }
}

#[test]
fn separate_clusters_merge_through_one_address() {
    for seed in 0..10 {
        let mut world = World::new(seed, fast(), NetworkConditions::lossy(10));
        for n in 0..12 {
            world.start(n, vec![address(if n < 6 { 0 } else { 6 })]);
        }
        world.run(secs(10));
        assert!(
            world.hosts.iter().all(|host| host.swim.as_ref().is_some_and(|swim| swim.nodes().count() == 5))
        );
        world.deliver(3, Event::Discovered(vec![address(0), address(9)]));
        let took = world.run_until(secs(3), World::has_converged);
        assert!(took.is_some(), "seed {seed}: not one cluster in 3 s");
    }
}

#[test]
fn handshakes_go_only_to_unknown_addresses() {
    let mut world = World::joined(1, fast(), NetworkConditions::RELIABLE, 6);
    (0..6).for_each(|n| world.deliver(n, Event::Discovered((0..6).map(address).collect())));
    world.run(secs(6));
    let handshakes = world.handshakes;
    world.run(secs(60));
    assert_eq!(world.handshakes, handshakes, "all addresses belong to active members");
    world.deliver(0, Event::Discovered((0..10).map(address).collect()));
    world.run(secs(59));
    assert_eq!(world.handshakes, handshakes + 4 * 12, "four addresses, every five seconds");
}

/// Returns the median and the maximum, over all seeds, of the time until the last node detects the crashes.
fn crashes(n: usize, departed: &[usize], net: NetworkConditions, seeds: u64) -> (Duration, Duration) {
    let last = |seed| {
        let times = World::joined(seed, fast(), net, n).crash_and_wait(departed, secs(30));
        let times =
            times.unwrap_or_else(|| panic!("seed {seed}: some node has not detected the crash after 30 s"));
        assert_eq!(
            times.len(),
            departed.len() * (n - departed.len()),
            "seed {seed}: every node must report each crash once"
        );
        *times.last().expect("a node reported the crash")
    };
    let mut times: Vec<_> = (0..seeds).map(last).collect();
    (median(&mut times), *times.last().expect("there is at least one seed"))
}

#[test]
fn all_nodes_detect_a_crash() {
    for loss in [0, 10] {
        let (median, worst) = crashes(10, &[5], NetworkConditions::lossy(loss), 40);
        assert!(median <= ms(1300) && worst <= secs(3), "{loss}/1000 lost: {median:?}, worst {worst:?}");
    }
}

#[test]
fn a_failure_is_gossiped_quickly() {
    let spread = |seed| {
        let times = World::joined(seed, fast(), NetworkConditions::RELIABLE, 20)
            .crash_and_wait(&[5], secs(30))
            .expect("all nodes detect the crash");
        times[times.len() - 1] - times[0]
    };
    let mut spreads: Vec<_> = (0..20).map(spread).collect();
    assert!(median(&mut spreads) <= ms(40), "{spreads:?}");
}

#[test]
fn all_nodes_detect_simultaneous_crashes() {
    for departed in [&[2, 5][..], &[1, 5, 9]] {
        let (median, worst) = crashes(10, departed, NetworkConditions::lossy(10), 20);
        assert!(median <= ms(1300) && worst <= secs(3), "{departed:?}: {median:?}, worst {worst:?}");
    }
}

#[test]
fn a_refused_connection_speeds_up_detection() {
    let net = NetworkConditions { refuses: true, ..NetworkConditions::lossy(10) };
    let (median, worst) = crashes(10, &[5], net, 40);
    assert!(median <= ms(600) && worst <= ms(1600), "{median:?}, worst {worst:?}");
}

#[test]
fn a_spurious_refusal_causes_no_false_death() {
    for seed in 0..10 {
        let mut world = World::joined(seed, fast(), NetworkConditions::lossy(10), 10);
        let start = world.now;
        let death_notices = world.death_notices;
        for round in 0..30 {
            let id = world.hosts[round % 9].me.id;
            world.deliver(9, Event::Refused(id));
            world.run(secs(1));
        }
        assert_eq!(world.false_deaths(start), 0, "seed {seed}");
        assert_eq!(
            world.death_notices, death_notices,
            "seed {seed}: a member that refutes in time must not get a death notice"
        );
    }
}

#[test]
fn a_firewall_between_two_nodes_causes_no_false_death() {
    for seed in 0..5 {
        let mut world = World::joined(seed, fast(), NetworkConditions::lossy(5), 8);
        let start = world.now;
        let messages = world.messages;
        world.cuts = [((2, 3), true), ((3, 2), true)].into();
        // One node keeps retrying, as it would for requests.
        let other = world.hosts[3].me.id;
        for _ in 0..1200 {
            world.deliver(2, Event::Refused(other));
            world.run(ms(100));
        }
        assert_eq!(world.false_deaths(start), 0, "seed {seed}");
        let rate = (world.messages - messages) / 120 / 8;
        assert!(rate <= 15, "seed {seed}: {rate} messages per second per node; about 8 are normal");
    }
}

#[test]
fn no_live_node_is_declared_dead() {
    // 10 nodes x 1 h x 2 = 20 node-hours, and the same with stalls of up to 300 ms once a minute.
    for pause in [Duration::ZERO, ms(300)] {
        for seed in 0..2 {
            let mut world =
                World::joined(seed, fast(), NetworkConditions { pause, ..NetworkConditions::lossy(10) }, 10);
            let start = world.now;
            world.run(secs(3600));
            assert_eq!(world.false_deaths(start), 0, "seed {seed}, pauses {pause:?}");
        }
    }
}

#[test]
fn a_paused_node_does_not_accuse_its_peers() {
    for seed in 0..10 {
        let mut world = World::joined(seed, fast(), NetworkConditions::RELIABLE, 5);
        let paused = world.hosts[2].me.id;
        world.pause(2, secs(20));
        world.run(secs(19));
        let start = world.now;
        assert!(
            world.run_until(secs(7), World::has_converged).is_some(),
            "seed {seed}: the resumed node did not rejoin"
        );
        let accused = world.observations.iter().any(|observation| {
            observation.at >= start && observation.change.is_err() && observation.subject != paused
        });
        assert!(!accused, "seed {seed}");
    }
}

#[test]
fn a_node_that_receives_nothing_does_not_accuse_its_peers() {
    for (cut_seconds, n) in [(2, 3), (5, 8), (60, 8)] {
        for seed in 0..20 {
            let mut world = World::joined(seed, fast(), NetworkConditions::lossy(10), n);
            let start = world.now;
            let isolated = world.hosts[2].me.id;
            world.cuts = (0..n).map(|other| ((other, 2), false)).collect();
            world.run(secs(cut_seconds));
            world.cuts.clear();
            let converged = world.run_until(secs(6), World::has_converged);
            assert!(
                converged.is_some(),
                "inbound traffic cut for {cut_seconds} s, seed {seed}: no convergence in 6 s"
            );
            let is_false_death = |observation: &&Observation| {
                observation.change.is_err() && observation.observer != 2 && observation.subject != isolated
            };
            let accused = world
                .observations
                .iter()
                .filter(|observation| observation.at >= start)
                .filter(is_false_death)
                .count();
            assert_eq!(accused, 0, "inbound traffic cut for {cut_seconds} s, {n} nodes, seed {seed}");
        }
    }
}

#[test]
fn a_partition_heals() {
    for (loss, has_discovery) in [(0, true), (10, true), (10, false)] {
        for seed in 0..8 {
            let mut world = World::joined(seed, fast(), NetworkConditions::lossy(loss), 10);
            if !has_discovery {
                // Without discovery, the nodes must reconnect through their member tables.
                (0..10).for_each(|n| world.deliver(n, Event::Discovered(Vec::new())));
            }
            world.side = (0..10).map(|n| u8::from(n < 4)).collect();
            world.run(secs(60));
            assert!(world.sides_have_converged(), "seed {seed}: each side is a cluster");
            world.side.fill(0);
            let took = world.run_until(secs(6), World::has_converged);
            assert!(took.is_some(), "{loss}/1000 lost, seed {seed}: not healed in 6 s");
        }
    }
}

#[test]
fn a_graceful_leave_is_detected_quickly() {
    for (n, limit) in [(2, ms(10)), (10, ms(400)), (100, ms(1000))] {
        let mut world = World::joined(3, fast(), NetworkConditions::lossy(10), n);
        let start = world.now;
        world.deliver(1, Event::Leave);
        let swim = world.hosts[1].swim.as_mut().expect("the node is running");
        assert_eq!(swim.deadline(secs(99)), None);
        assert_eq!(swim.handle(secs(99), Event::Tick), []);
        world.crash(1);
        assert!(
            world.run_until(limit, World::has_converged).is_some(),
            "{n} nodes: the leave did not reach all nodes in {limit:?}"
        );
        let departed: Vec<_> = world
            .observations
            .iter()
            .filter(|observation| observation.at >= start)
            .map(|observation| observation.change)
            .collect();
        assert_eq!(departed, vec![Err(true); n - 1], "every peer must report a graceful leave");
        let status = world.hosts[0]
            .swim
            .as_ref()
            .and_then(|swim| swim.nodes().find(|status| status.member.id == world.hosts[1].me.id));
        assert_eq!(
            status.map(|status| status.health),
            Some(Health::Left),
            "inactive nodes stay in the table"
        );
    }
}

#[test]
fn a_restart_increments_the_generation_and_a_lost_disk_changes_the_id() {
    for seed in 0..10 {
        let mut world = World::joined(seed, fast(), NetworkConditions::lossy(10), 10);
        let start = world.now;
        // Restart before any peer can detect the crash.
        world.crash(4);
        world.run(ms(50));
        world.start(4, vec![address(0)]);
        assert!(
            world.run_until(secs(3), World::has_converged).is_some(),
            "seed {seed}: the new generation did not reach all nodes"
        );
        let restarted = world.hosts[4].me.id;
        let reports: Vec<_> = world
            .observations
            .iter()
            .filter(|observation| {
                observation.at >= start && observation.subject == restarted && observation.observer != 4
            })
            .collect();
        assert_eq!(
            reports.iter().filter(|observation| observation.change == Ok(2)).count(),
            9,
            "seed {seed}"
        );

        let lost = world.hosts[7].me;
        world.crash(7);
        world.start_as(
            7,
            Member { id: NodeId::new(77), generation: 1, ..lost },
            vec![address(0)],
            Vec::new(),
        );
        assert!(
            world.run_until(secs(4), World::has_converged).is_some(),
            "seed {seed}: the old node ID is still active"
        );
        let swim = world.hosts[0].swim.as_ref().expect("the node is running");
        let health = |id| swim.nodes().find(|status| status.member.id == id).map(|status| status.health);
        assert_eq!((health(lost.id), health(NodeId::new(77))), (Some(Health::Failed), Some(Health::Active)));
    }
}

#[test]
fn a_restarted_node_rejoins_through_known_members() {
    let mut world = World::joined(1, fast(), NetworkConditions::lossy(10), 6);
    let me = Member { generation: 2, ..world.hosts[5].me };
    let known = [0, 3].map(|n| world.hosts[n].me);
    world.crash(5);
    world.run(secs(20));
    world.start_as(5, me, Vec::new(), known.to_vec());
    assert!(world.run_until(secs(2), World::has_converged).is_some());
}

#[test]
fn a_seed_is_reproducible() {
    let history = |seed| {
        let mut world = World::booted(seed, fast(), NetworkConditions::lossy(50), 8, 3);
        world.run(secs(30));
        (
            world.messages,
            world.bytes,
            world
                .observations
                .iter()
                .map(|observation| (observation.at, observation.observer, observation.subject))
                .collect::<Vec<_>>(),
        )
    };
    assert_eq!(history(1), history(1));
    assert_ne!(history(1), history(2));
}

#[test]
fn malformed_datagrams_are_ignored() {
    let mut world = World::joined(1, fast(), NetworkConditions::RELIABLE, 4);
    let start = world.now;
    let mut datagram = Vec::new();
    for round in 0..5000u64 {
        let draw = dml_core::rng::draw(9, round);
        if round % 50 == 0 {
            datagram.clear();
        }
        datagram.push(if datagram.is_empty() { 1 } else { draw as u8 });
        world.deliver((draw % 4) as usize, Event::Datagram(datagram.clone()));
    }
    world.deliver(0, Event::Datagram(vec![1; 1 << 20]));
    world.run(secs(5));
    assert!(world.has_converged());
    assert!(
        world.observations.iter().all(|observation| observation.at < start),
        "membership must not change"
    );
}

#[test]
fn a_lone_node_sets_no_timer() {
    let me = Member { id: NodeId::new(1), address: address(1), generation: 1 };
    let mut alone = Swim::new(me, fast(), 1, []);
    assert_eq!(alone.deadline(Duration::ZERO), None);
    assert_eq!(
        alone.handle(secs(1), Event::Discovered(vec![address(1)])),
        [],
        "a node must ignore its own address"
    );
    assert_eq!(alone.handle(secs(1), Event::Greeted(me)), []);
    assert_eq!(alone.deadline(secs(2)), None);

    // With an address to try, the node sends a handshake every second, and later every five seconds.
    assert_eq!(alone.handle(secs(2), Event::Discovered(vec![address(2)])), [Effect::Greet(address(2))]);
    assert_eq!(alone.deadline(secs(2)), Some(secs(3)));
    assert_eq!(alone.handle(secs(3), Event::Tick), [Effect::Greet(address(2))]);
    assert_eq!(alone.handle(ms(3500), Event::Tick), [], "an early tick has no effect");
    assert_eq!(alone.handle(secs(100), Event::Tick), [Effect::Greet(address(2))]);
    assert_eq!(alone.deadline(secs(100)), Some(secs(105)));
}

#[test]
fn the_time_of_last_contact_is_tracked() {
    let mut world = World::joined(1, fast(), NetworkConditions::RELIABLE, 3);
    world.run(secs(10));
    let before_crash = world.now;
    let swim = world.hosts[0].swim.as_ref().expect("the node is running");
    assert!(
        swim.nodes().all(|status| status.health == Health::Active && status.heard + secs(2) > before_crash),
        "all peers were heard from recently"
    );
    world.crash(1);
    world.run(secs(60));
    let departed = world.hosts[1].me.id;
    let heard = |world: &World| {
        let swim = world.hosts[0].swim.as_ref().expect("the node is running");
        swim.nodes().find(|status| status.member.id == departed).map(|status| status.heard)
    };
    assert!(
        heard(&world).is_some_and(|heard| heard <= before_crash + ms(10)),
        "the crashed node has not been heard from since"
    );
    world.deliver(0, Event::Answered(departed));
    assert_eq!(heard(&world), Some(world.now));
}

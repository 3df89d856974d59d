//! Fair scaling, rollouts and task leases in simulated clusters of up to 100 workers and 50 deployments.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod world;

use std::time::Duration;

use dml_core::{
    ledger::{Actor, Key, Ledger, LedgerId, ListFilter, Namespace, Query},
    serving::{Coordinator, Heartbeat, Lag, LoadState, TOLERANCE, Usage},
};
use world::World;

/// The time after a change within which the rates must be level.
const CONVERGENCE_SECONDS: u32 = 30;

fn cluster(seed: u64, workers: usize, max_slots: u32) -> World {
    let mut world = World::new(seed);
    for _ in 0..workers {
        let slots = world.uniform(1.0, f64::from(max_slots) + 0.99) as u32;
        world.add_worker(slots);
    }
    world
}

fn kill_worker(world: &mut World) {
    world.workers.pop_first();
}

/// Checks that the rates converge after an event, and then stay level.
fn assert_converges(world: &mut World, event: &str) {
    world.run(CONVERGENCE_SECONDS);
    for second in 0..20 {
        assert!(world.spread() < TOLERANCE, "{second} s after converging from {event}: {}", world.spread());
        world.run(1);
    }
}

fn exercise(seed: u64, workers: usize, max_slots: u32, deployments: usize) {
    let mut world = cluster(seed, workers, max_slots);
    let case = format!("seed {seed}, {workers} workers, {deployments} deployments");
    world.add_deployment(0.001);
    for _ in 2..deployments {
        let cost = world.uniform(0.001, 0.01);
        world.add_deployment(cost);
    }
    assert_converges(&mut world, &format!("the start ({case})"));
    world.add_deployment(0.01);
    assert_converges(&mut world, &format!("a new deployment ({case})"));
    if workers > 1 {
        kill_worker(&mut world);
        assert_converges(&mut world, &format!("a lost worker ({case})"));
    }
    world.kill_leader();
    assert_converges(&mut world, &format!("a lost leader ({case})"));
}

#[test]
fn without_isolation_rates_converge_across_owners() {
    let mut world = World::new(1);
    world.add_worker(4);
    world.add_deployment_of("a", 0.01);
    world.add_deployment_of("b", 0.001);
    assert_converges(&mut world, "a second owner");
}

#[test]
fn more_or_slower_deployments_give_an_owner_no_more_time() {
    let mut world = World::new(1);
    world.coordinator.set_isolated(true);
    world.add_worker(4);
    let slow = [(); 3].map(|()| world.add_deployment_of("a", 0.01));
    world.add_deployment_of("b", 0.001);
    world.run(2 * CONVERGENCE_SECONDS);
    let ratio = world.seconds_of("a") / world.seconds_of("b");
    assert!((0.8..1.25).contains(&ratio), "{ratio}");
    assert_eq!(world.status(&slow[0]).lag, None, "the other owner's higher rate is no lag");
}

#[test]
fn rates_converge_in_small_clusters() {
    for seed in 0..60 {
        exercise(seed, 1 + seed as usize % 10, 1 + seed as u32 % 4, 2 + seed as usize % 3);
    }
}

#[test]
fn rates_converge_with_100_workers_and_50_deployments() {
    exercise(100, 100, 4, 50);
}

#[test]
fn rates_converge_with_far_more_deployments_than_slots_and_the_reverse() {
    exercise(101, 4, 1, 50);
    exercise(102, 100, 2, 3);
}

#[test]
fn a_steady_load_moves_hardly_any_model() {
    for seed in 0..10 {
        let mut world = cluster(seed, 10, 2);
        [0.001, 0.002, 0.005, 0.01].into_iter().for_each(|cost| drop(world.add_deployment(cost)));
        world.run(60);
        let before = world.loads;
        world.run(300);
        assert!(world.loads - before <= 4, "seed {seed}: {} loads in five minutes", world.loads - before);
    }
}

#[test]
fn an_idle_deployment_scales_down_to_its_minimum_and_up_again() {
    let mut world = cluster(1, 8, 1);
    let key = world.add_deployment(0.001);
    for (backlog, seconds, workers) in [(64, 10, 8), (0, 90, 2), (64, 3, 8)] {
        world.deployments.get_mut(&key).unwrap().backlog = backlog;
        world.run(seconds);
        assert_eq!(world.status(&key).workers.len(), workers);
    }
}

#[test]
fn a_rollout_waits_for_all_assigned_workers_and_fails_with_any() {
    let mut world = cluster(2, 3, 1);
    let key = world.add_deployment(0.001);
    let serving = |world: &mut World| world.status(&key).deployment.serving.map(|model| model.number);
    world.workers.values_mut().skip(1).for_each(|worker| worker.load_time = Duration::from_secs(20));
    world.run(15);
    let loaded = Vec::from_iter(world.status(&key).workers.iter().map(|worker| worker.is_loaded));
    assert_eq!((loaded, serving(&mut world)), (vec![true, false], None));
    world.run(15);
    assert_eq!(serving(&mut world), Some(1));
    world.workers.values_mut().next().unwrap().load_outcome = LoadState::Failed("corrupt".into());
    world.roll_out(&key);
    world.run(5);
    assert_eq!(serving(&mut world), Some(1));
    assert!(world.status(&key).deployment.failure.unwrap().1.ends_with("cannot load it: corrupt"));
}

#[test]
fn workers_without_a_runtime_are_passed_over_and_named_as_the_cause() {
    let mut world = cluster(3, 6, 1);
    let unsupported = LoadState::Unsupported("no runtime".into());
    world.workers.values_mut().for_each(|worker| worker.load_outcome = unsupported.clone());
    let key = world.add_deployment(0.001);
    world.run(10);
    assert!(world.status(&key).deployment.failure.unwrap().1.ends_with("no runtime"));
    let able = world.add_worker(1);
    world.roll_out(&key);
    world.run(20);
    let status = world.status(&key);
    assert_eq!(Vec::from_iter(status.workers.iter().map(|share| &share.worker)), [&able]);
    assert!(status.rates.task_queries > 500.0 && status.lag.is_none());
    world.workers.remove(&able);
    world.run(5);
    assert_eq!(world.status(&key).lag, Some(Lag::Unloadable { workers: 6, reason: "no runtime".into() }));
}

#[test]
fn a_backlog_that_cannot_fill_its_share_is_named_as_the_cause() {
    let mut world = cluster(4, 100, 4);
    let fast = world.add_deployment(0.001);
    let slow = world.add_deployment(0.1);
    world.deployments.get_mut(&slow).unwrap().backlog = 64;
    world.run(30);
    assert_eq!(world.status(&fast).lag, None);
    assert!(matches!(world.status(&slow).lag, Some(Lag::TooFewParts(_))), "{:?}", world.status(&slow).lag);
}

#[test]
fn the_task_of_a_dead_worker_becomes_ready_again() {
    let mut world = cluster(5, 1, 1);
    let key = world.add_deployment(0.001);
    world.run(8);
    let task = world.ledger.unfinished_tasks(&key).next().unwrap().0.clone();
    assert_eq!(world.holders(&task).len(), 1);
    kill_worker(&mut world);
    world.run(4);
    assert_eq!(world.holders(&task), [""; 0]);
    // The coordinator first waits for workers that may have been reporting to another one.
    world.run(2);
    assert_eq!(world.status(&key).lag, Some(Lag::NoWorkers));
    let successor = world.add_worker(1);
    world.run(4);
    assert_eq!(world.holders(&task), [successor]);
}

#[test]
fn every_task_gets_one_output_while_workers_and_leaders_die() {
    let mut world = cluster(6, 10, 2);
    let keys: Vec<Key> = [0.001, 0.003, 0.01].into_iter().map(|cost| world.add_deployment(cost)).collect();
    for round in 0..30 {
        world.run(4);
        kill_worker(&mut world);
        world.add_worker(2);
        if round % 4 == 0 {
            world.kill_leader();
            world.roll_out(&keys[round % 3]);
        }
    }
    world.deployments.values_mut().for_each(|workload| workload.backlog = 0);
    world.run(120);
    let mut filter = ListFilter::new(Namespace::File);
    filter.all_versions = true;
    let outputs =
        world.ledger.read(&Actor::new("a", "", false), &Query::List { filter, after: None, limit: 1000 });
    let outputs = outputs.unwrap().items;
    assert!(outputs.len() >= 10 && outputs.iter().all(|output| output.version.number == 1));
    assert_eq!(outputs.len() as u64, world.ledger.submitted_tasks());
    assert!(world.ledger.tasks_of("a", u64::MAX).all(|(_, task)| task.queries_done == task.queries));
}

#[test]
fn online_load_is_the_recent_concurrency_up_to_each_workers_slots() {
    let ledger = Ledger::new(LedgerId::new(1));
    let mut coordinator = Coordinator::new(LedgerId::new(1));
    let mut now = Duration::ZERO;
    // Each request takes 0.1 s.
    for (rates, slots, expected) in
        [([10, 20], 4, 3.0), ([10, 900], 4, 5.0), ([5, 900], 0, 1.5), ([0, 0], 4, 0.0)]
    {
        for _ in 0..10 {
            now += Duration::from_secs(1);
            for (worker, rate) in ["a", "b"].into_iter().zip(rates) {
                let mut usage = Usage::default();
                (0..rate).for_each(|_| usage.latency.record(Duration::from_millis(100)));
                let version = serde_json::from_str(r#"{"name": "m", "number": 1}"#).unwrap();
                let mut heartbeat = Heartbeat::default();
                heartbeat.worker = worker.into();
                heartbeat.slots = slots;
                heartbeat.usage.push(("deployment:a:d".parse().unwrap(), version, usage));
                coordinator.heartbeat(now, &ledger, heartbeat);
            }
        }
        let slots = coordinator.online_slots();
        assert!((slots - expected).abs() <= expected / 16.0, "{rates:?}: {slots}");
    }
}

//! The autoscaler's policy, on simulated time.

use std::time::Duration;

use dml::{
    core::rng,
    net::autoscale::{ScalingOptions, ScalingPolicy},
    view::BacklogView,
};
use serde_json::json;

fn backlog(waiting: u64, workers_needed: u64) -> Option<BacklogView> {
    let view = json!({
        "waiting": waiting, "running": 0, "workers_needed": workers_needed, "is_complete": true, "classes": []
    });
    serde_json::from_value(view).ok()
}

/// A pool that follows a policy with the default timing, once per second.
struct Pool {
    policy: ScalingPolicy,
    now: u64,
    size: u32,
}

impl Pool {
    fn new(min: u32, max: u32, size: u32) -> Self {
        Self { policy: ScalingPolicy::new(ScalingOptions::new(min, max)), now: 0, size }
    }

    /// Shows the policy the same backlog for some seconds. Returns the time and the new size of each change.
    fn run(&mut self, seconds: u64, backlog: Option<BacklogView>) -> Vec<(u64, u32)> {
        let mut changes = Vec::new();
        for now in self.now..self.now + seconds {
            let size = self.policy.decide(Duration::from_secs(now), self.size, backlog.as_ref());
            if size != self.size {
                changes.push((now, size));
            }
            self.size = size;
        }
        self.now += seconds;
        changes
    }
}

#[test]
fn lasting_demand_is_met_in_one_step_up_to_the_maximum() {
    let mut pool = Pool::new(1, 20, 1);
    assert_eq!(pool.run(60, backlog(30, 8)), [(5, 8)]);
    assert_eq!(pool.run(60, backlog(u64::MAX, u64::MAX)), [(63, 20)]);
}

#[test]
fn brief_bursts_and_running_work_add_no_workers() {
    let mut pool = Pool::new(1, 20, 1);
    for _ in 0..10 {
        assert_eq!(pool.run(3, backlog(100, 50)), []);
        assert_eq!(pool.run(3, backlog(0, 1)), []);
    }
    // Workers outside the pool are running all of it.
    assert_eq!(pool.run(60, backlog(0, 10)), []);
}

#[test]
fn the_pauses_between_short_rounds_do_not_hide_their_demand() {
    let mut pool = Pool::new(1, 20, 1);
    let rounds = [4, 3, 2, 1].repeat(10).into_iter();
    let changes = rounds.flat_map(|units| pool.run(1, backlog(units - 1, units)));
    assert_eq!(Vec::from_iter(changes), [(5, 3)]);
}

#[test]
fn surplus_workers_leave_late_and_a_tenth_at_a_time() {
    let mut pool = Pool::new(2, 100, 4);
    assert_eq!(pool.run(1000, backlog(0, 0)), [(300, 3), (330, 2)]);
    let mut pool = Pool::new(2, 100, 100);
    assert_eq!(pool.run(1000, backlog(0, 75)), [(300, 90), (330, 81), (360, 75)]);
}

#[test]
fn recurring_work_keeps_its_workers() {
    let mut pool = Pool::new(0, 20, 10);
    for _ in 0..10 {
        assert_eq!(pool.run(1, backlog(0, 10)), []);
        assert_eq!(pool.run(290, backlog(0, 0)), []);
    }
}

#[test]
fn new_work_interrupts_scaling_down() {
    let mut pool = Pool::new(0, 20, 5);
    assert_eq!(pool.run(310, backlog(0, 0)), [(300, 4)]);
    assert_eq!(pool.run(100, backlog(9, 6)), [(313, 6)]);
}

#[test]
fn a_missing_or_partial_backlog_removes_no_worker() {
    let partial = |waiting, needed| {
        let mut view = backlog(waiting, needed)?;
        view.is_complete = false;
        Some(view)
    };
    let mut pool = Pool::new(1, 20, 5);
    assert_eq!(pool.run(1000, None), []);
    assert_eq!(pool.run(1000, partial(0, 0)), []);
    assert_eq!(pool.run(10, partial(9, 7)), [(2003, 7)]);
    assert_eq!(pool.run(310, backlog(0, 0)), [(2310, 6)]);
}

#[test]
fn the_bounds_apply_at_once_even_without_a_backlog() {
    assert_eq!(Pool::new(2, 5, 0).run(10, None), [(0, 2)]);
    assert_eq!(Pool::new(2, 5, 9).run(10, None), [(0, 5)]);
}

#[test]
fn random_demand_never_takes_the_pool_out_of_bounds_or_below_recent_need() {
    for seed in 0..50 {
        let mut pool = Pool::new(1, 30, 1);
        let mut needs: Vec<u32> = Vec::new();
        for phase in 0..40 {
            let random = |salt: u64, bound: u64| rng::below(seed, phase * 4 + salt, bound);
            let needed = random(0, 40) * random(1, 2);
            let waiting = needed * random(2, 2);
            for _ in 0..=random(3, 400) {
                let before = pool.size;
                needs.push(needed as u32);
                pool.run(1, backlog(waiting, needed));
                assert!((1..=30).contains(&pool.size), "seed {seed}");
                assert!(pool.size <= before || waiting > 0 && pool.size <= needed as u32, "seed {seed}");
                let recent = needs.iter().rev().take(300);
                assert!(pool.size >= before || recent.max() <= Some(&pool.size), "seed {seed}");
            }
        }
    }
}

#[test]
fn online_load_grows_a_pool_although_nothing_waits() {
    let mut online = backlog(0, 4).unwrap();
    online.online_workers = 3.2;
    assert_eq!(Pool::new(1, 20, 2).run(1000, Some(online)), [(5, 4)]);
}

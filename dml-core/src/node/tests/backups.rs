//! Tests of the placement of work units: backups, sequential jobs and the chunks that workers have read.

use super::{classes::from_both_nodes, net::TestCluster, *};
use crate::{Recipe, resources::WorkerResources};

/// Returns the claim of an idle worker.
fn idle(name: &str, slots: u32, wait_ms: u64, speed: u32) -> Request {
    let resources = WorkerResources { slots: 1, speed: Some(speed), ..Default::default() };
    Request::Claim(Claim { resources, wait_ms, takes_backups: true, ..Claim::new(name, slots) })
}

/// Sends a claim that waits, and returns its ticket.
fn wait_for_work(net: &mut TestCluster, node: u8, name: &str, speed: u32) -> Ticket {
    net.send(node, idle(name, 1, 20_000, speed))
}

fn granted(net: &mut TestCluster, ticket: Ticket) -> Option<Lease> {
    let Response::Work(work) = net.replies.remove(&ticket)? else { return None };
    Some(work.first()?.lease)
}

fn take(net: &mut TestCluster, node: u8, name: &str, speed: u32) -> Lease {
    let ticket = wait_for_work(net, node, name, speed);
    granted(net, ticket).expect("there is work")
}

/// Reports a result and asks for the job's next round, which it returns.
fn finish(net: &mut TestCluster, node: u8, lease: Lease, speed: Option<u32>) -> Option<Lease> {
    let Request::Report(report) = success_report(lease) else { panic!("not a report") };
    let ticket =
        net.send(node, Request::Report(Report { continuation: Some(Continuation { speed }), ..report }));
    granted(net, ticket)
}

fn is_lost(net: &mut TestCluster, node: u8, name: &str, lease: Lease) -> bool {
    net.request(node, Request::Renew { worker: name.into(), leases: vec![lease], resources: None })
        == Response::Lost(vec![lease])
}

/// Creates a training whose only open job is a fit with this plan.
fn submit(net: &mut TestCluster, fit: Plan) {
    submit_at(net, 1, fit);
}

/// Like [`submit`], at any node. Returns the training's ID.
fn submit_at(net: &mut TestCluster, node: u8, fit: Plan) -> Digest {
    let (id, _) = net.create(node, Body::Training(training(&[fit], 0)));
    for role in ["survey", "prepare/0"] {
        let Response::Work(work) = net.request(node, claim("scanner", 1, 0)) else { panic!("no work") };
        assert_eq!(work[0].spec.role, role);
        assert_eq!(net.request(node, success_report(work[0].lease)), Response::Done);
    }
    net.request(node, Request::Leave { worker: "scanner".into(), dead: false });
    id
}

#[test]
fn an_overdue_unit_gets_one_backup_and_the_first_result_counts() {
    from_both_nodes(|net, node| {
        submit(net, Plan { rounds: 1, units: 2, fold: true });
        let [quick, stalled] = ["a", "b"].map(|name| take(net, node, name, 100));
        net.advance(2);
        finish(net, node, quick, None);
        let [first, second] = ["a", "c"].map(|name| wait_for_work(net, node, name, 100));
        assert_eq!(granted(net, first), None, "the unit has taken no longer than the other");

        net.advance(2);
        let backup = granted(net, first).unwrap();
        assert_eq!((backup.slot, granted(net, second)), (stalled.slot, None));
        assert!(!is_lost(net, node, "a", backup) && !is_lost(net, node, "b", stalled));
        finish(net, node, backup, None);
        assert!(is_lost(net, node, "b", stalled));
        assert_eq!(granted(net, second).unwrap().slot.piece, WorkUnit::Fold);
    });
}

#[test]
fn of_the_jobs_with_several_units_and_rounds_only_a_forecast_gets_backups() {
    for forecast in [None, Some(crate::ForecastOptions::new(7))] {
        from_both_nodes(|net, node| {
            let recipe = Recipe { forecast: forecast.clone(), ..Recipe::default() };
            let mut training = training(&[SINGLE_UNIT], 0);
            training.spec.models[0].params = recipe.apply(&training.spec.models[0].params);
            training.spec.prepare = Plan { rounds: 2, units: 2, fold: true };
            net.create(1, Body::Training(training));
            let [quick, stalled] = ["a", "b"].map(|name| take(net, node, name, 100));
            net.advance(2);
            finish(net, node, quick, None);
            let waiting = wait_for_work(net, node, "a", 100);
            net.advance(2);
            let backup = granted(net, waiting).map(|backup| backup.slot);
            assert_eq!(backup, forecast.is_some().then_some(stalled.slot));
        });
    }
}

#[test]
fn a_backup_takes_over_the_lease_of_a_dead_worker() {
    from_both_nodes(|net, node| {
        submit(net, Plan::sequential(1));
        take(net, node, "slow", 100);
        // The owner learns a worker's speed from its claims.
        net.send(1, idle("fast", 1, 0, 300));
        let fast = wait_for_work(net, node, "fast", 300);
        net.advance(1);
        let backup = granted(net, fast).unwrap();
        net.request(node, Request::Leave { worker: "slow".into(), dead: true });
        let third = wait_for_work(net, node, "third", 100);
        assert!(granted(net, third).is_none() && !is_lost(net, node, "fast", backup));
    });
}

#[test]
fn a_sequential_job_stays_on_its_worker_among_equal_ones() {
    from_both_nodes(|net, node| {
        submit(net, Plan::sequential(9));
        let mut lease = take(net, node, "a", 100);
        let other = wait_for_work(net, node, "b", 110);
        for round in 1..9 {
            net.advance(1);
            lease = finish(net, node, lease, Some(100)).unwrap();
            assert_eq!((lease.slot.round, granted(net, other)), (round, None));
        }
    });
}

#[test]
fn a_sequential_job_moves_to_a_faster_worker_once_that_wins_a_round() {
    from_both_nodes(|net, node| {
        submit(net, Plan::sequential(9));
        let slow = take(net, node, "slow", 100);
        net.send(1, idle("fast", 1, 0, 300));
        let waiting = wait_for_work(net, node, "fast", 300);
        net.advance(1);
        let late = granted(net, waiting).unwrap();

        // The backup spends the first round on loading the rows, and is not cancelled meanwhile.
        let slow = finish(net, node, slow, Some(100)).unwrap();
        assert!(!is_lost(net, node, "fast", late));
        assert_eq!(finish(net, node, late, Some(300)), None);
        let waiting = wait_for_work(net, node, "fast", 300);
        net.advance(1);
        let backup = granted(net, waiting).unwrap();
        assert_eq!(finish(net, node, backup, Some(300)).unwrap().slot.round, 2);
        assert!(is_lost(net, node, "slow", slow));
    });
}

#[test]
fn a_fit_with_assistants_gets_no_backup() {
    from_both_nodes(|net, node| {
        submit(net, Plan::sequential(9));
        let first = take(net, node, "slow", 100);
        finish(net, node, first, None).unwrap();
        net.send(1, idle("fast", 1, 0, 300));
        let waiting = wait_for_work(net, node, "fast", 300);
        net.advance(5);
        assert_eq!(granted(net, waiting), None);
    });
}

#[test]
fn a_later_scan_gives_each_worker_the_chunks_that_it_has_surveyed() {
    from_both_nodes(|net, node| {
        let mut training = training(&[SINGLE_UNIT], 0);
        training.spec.prepare.units = 3;
        net.create(1, Body::Training(training));
        for lease in ["a", "b", "c"].map(|name| take(net, node, name, 100)) {
            finish(net, node, lease, None);
        }
        let reduce = take(net, node, "a", 100);
        net.request(
            node,
            report(reduce, WorkOutcome::State { state: result_digest(&reduce.slot), finished: true }),
        );
        let newcomer = wait_for_work(net, node, "d", 100);
        let units = ["c", "a"].map(|name| take(net, node, name, 100).slot.piece);
        assert_eq!(units, [2, 0].map(WorkUnit::Unit));
        assert_eq!(granted(net, newcomer), None);
        net.advance(1);
        assert_eq!(granted(net, newcomer).unwrap().slot.piece, WorkUnit::Unit(1));
    });
}

#[test]
fn a_new_owner_learns_from_the_leases_which_worker_has_which_chunks() {
    let mut net = TestCluster::new(2);
    net.create(1, Body::Dataset(sample_dataset(0)));
    let mut training = training(&[SINGLE_UNIT], 0);
    training.spec.prepare.units = 3;
    net.create(1, Body::Training(training));
    let leases = ["a", "b", "c"].map(|name| (name, take(&mut net, 1, name, 100)));
    net.kill(1);
    for (name, lease) in leases {
        assert!(!is_lost(&mut net, 2, name, lease));
        finish(&mut net, 2, lease, None);
    }
    let reduce = take(&mut net, 2, "a", 100);
    net.request(2, report(reduce, WorkOutcome::State { state: result_digest(&reduce.slot), finished: true }));
    let units = ["c", "a"].map(|name| take(&mut net, 2, name, 100).slot.piece);
    assert_eq!(units, [2, 0].map(WorkUnit::Unit));
}

#[test]
fn an_overdue_unit_gets_a_backup_after_a_handover() {
    let mut net = TestCluster::new(2);
    net.create(1, Body::Dataset(sample_dataset(0)));
    net.partition(&[1]);
    let id = submit_at(&mut net, 2, Plan { rounds: 1, units: 2, fold: true });
    let [quick, stalled] = ["a", "b"].map(|name| take(&mut net, 2, name, 100));
    let waiting = wait_for_work(&mut net, 1, "c", 100);
    net.partition(&[]);
    net.advance(2);
    assert_eq!(net.owners(id), [1]);
    finish(&mut net, 2, quick, None);
    assert_eq!(granted(&mut net, waiting), None);
    net.advance(4);
    assert_eq!(granted(&mut net, waiting).unwrap().slot, stalled.slot);
}

#[test]
fn a_lease_that_a_renewal_has_brought_gets_a_backup_if_other_units_are_finished() {
    let mut net = TestCluster::new(2);
    net.create(1, Body::Dataset(sample_dataset(0)));
    submit(&mut net, Plan { rounds: 1, units: 2, fold: true });
    let [quick, stalled] = ["a", "b"].map(|name| take(&mut net, 1, name, 100));
    finish(&mut net, 1, quick, None);
    net.send(2, idle("a", 0, 0, 100));
    net.kill(1);
    assert!(!is_lost(&mut net, 2, "b", stalled));
    let waiting = wait_for_work(&mut net, 2, "a", 100);
    assert_eq!(granted(&mut net, waiting), None);
    net.advance(4);
    assert_eq!(granted(&mut net, waiting).unwrap().slot, stalled.slot);
}

/// Runs the survey of a training in which the worker "near" overtakes the worker "far". Returns the waiting claim of "far".
fn survey_with_a_straggler(net: &mut TestCluster, node: u8) -> Ticket {
    let mut training = training(&[SINGLE_UNIT], 0);
    training.spec.prepare.units = 2;
    net.create(1, Body::Training(training));
    let [quick, _] = ["near", "far"].map(|name| take(net, node, name, 100));
    finish(net, node, quick, None);
    let newcomer = wait_for_work(net, node, "newcomer", 20);
    let waiting = wait_for_work(net, node, "near", 10);
    net.advance(1);
    let backup = granted(net, waiting).expect("a worker that has been quick needs no speed");
    net.advance(3);
    finish(net, node, backup, None);

    let far = wait_for_work(net, node, "far", 100);
    assert_eq!(
        [newcomer, far].map(|claim| granted(net, claim)),
        [None; 2],
        "the reduce step waits for a better worker"
    );
    net.request(node, Request::Leave { worker: "newcomer".into(), dead: false });
    far
}

#[test]
fn a_straggler_gets_the_units_of_a_later_scan_only_after_a_delay() {
    from_both_nodes(|net, node| {
        let far = survey_with_a_straggler(net, node);
        let reduce = take(net, node, "near", 100);
        let outcome = WorkOutcome::State { state: result_digest(&reduce.slot), finished: true };
        net.request(node, report(reduce, outcome));
        let first = take(net, node, "near", 100);
        net.advance(4);
        assert_eq!(granted(net, far), None);
        assert!(!is_lost(net, node, "near", first));
        net.advance(6);
        assert_eq!(granted(net, far).unwrap().slot.piece, WorkUnit::Unit(1));
    });
}

#[test]
fn a_straggler_gets_a_reduce_step_if_no_other_worker_is_idle() {
    from_both_nodes(|net, node| {
        let far = survey_with_a_straggler(net, node);
        net.advance(2);
        assert_eq!(granted(net, far).unwrap().slot.piece, WorkUnit::Fold);
    });
}

//! Tests of the scheduling of a study whose trials have a sliding window.

use super::{net::TestCluster, *};
use crate::resources::WorkerResources;

/// Returns a study by TPE of which `window` trials can run at once.
fn tpe_study(trials: u32, window: u32) -> Body {
    let spec = StudySpec {
        training: training(&[], 0).spec,
        spaces: spaces(),
        strategy: study::Strategy::Tpe,
        trials,
        reduction: 4,
        metric: "rmse".into(),
        keep: 1,
        search: Plan { rounds: trials.div_ceil(window), units: window, fold: true },
    };
    Body::Study(Study { spec, priority: 0, stops: 0 })
}

/// Sends the claim of a large worker, which waits for up to `wait_ms`.
fn send_claim(net: &mut TestCluster, node: u8, wait_ms: u64) -> Ticket {
    net.send(node, Request::Claim(Claim { wait_ms, ..Claim::new("w", 64) }))
}

fn granted(net: &mut TestCluster, ticket: Ticket) -> Vec<Assignment> {
    let Some(Response::Work(work)) = net.replies.remove(&ticket) else { return Vec::new() };
    work
}

fn claim_all(net: &mut TestCluster, node: u8) -> Vec<Assignment> {
    let ticket = send_claim(net, node, 0);
    granted(net, ticket)
}

fn finish(net: &mut TestCluster, work: &[Assignment]) {
    for assignment in work {
        assert_eq!(net.request(1, success_report(assignment.lease)), Response::Done);
    }
}

/// Creates a study, and returns its first trials.
fn start(nodes: u8, study: Body) -> (TestCluster, Vec<Assignment>) {
    let mut net = TestCluster::new(nodes);
    net.create(1, Body::Dataset(sample_dataset(0)));
    net.create(1, study);
    for role in ["survey", "prepare/0"] {
        let work = claim_all(&mut net, 1);
        assert_eq!(work[0].spec.role, role);
        finish(&mut net, &work);
    }
    let trials = claim_all(&mut net, 1);
    (net, trials)
}

fn assert_units(work: &[Assignment], expected: core::ops::Range<u32>) {
    let units = Vec::from_iter(work.iter().map(|assignment| assignment.lease.slot.piece));
    assert_eq!(units, Vec::from_iter(expected.map(WorkUnit::Unit)));
}

#[test]
fn a_slow_trial_holds_up_only_the_trials_beyond_its_window() {
    let (mut net, first) = start(1, tpe_study(30, 12));
    assert_units(&first, 0..12);
    assert!(first.iter().all(|assignment| assignment.progress.units.is_empty()));

    // Trial 5 is slow.
    finish(&mut net, &first[..5]);
    finish(&mut net, &first[6..]);
    let second = claim_all(&mut net, 1);
    assert_units(&second, 12..17);
    for (last, assignment) in (0..).zip(&second) {
        assert!(assignment.progress.units.keys().copied().eq(0..=last), "later results are withheld");
    }
    finish(&mut net, &second);
    assert_units(&claim_all(&mut net, 1), 0..0);
    assert_eq!(net.nodes[&1].backlog().into_values().map(|units| units.waiting).sum::<u64>(), 0);

    finish(&mut net, &first[5..6]);
    let third = claim_all(&mut net, 1);
    assert_units(&third, 17..29);
    finish(&mut net, &third);
    let last = claim_all(&mut net, 1);
    assert_units(&last, 29..30);
    finish(&mut net, &last);
    let reduce = claim_all(&mut net, 1);
    assert_eq!((reduce[0].lease.slot.piece, reduce[0].progress.units.len()), (WorkUnit::Fold, 30));
}

#[test]
fn a_finished_trial_wakes_a_claim_that_waits_at_another_node() {
    let (mut net, first) = start(3, tpe_study(30, 12));
    let ticket = send_claim(&mut net, 3, 20_000);
    assert!(!net.replies.contains_key(&ticket));
    finish(&mut net, &first[..1]);
    assert_units(&granted(&mut net, ticket), 12..13);
}

#[test]
fn an_adopted_trial_gets_no_backup_before_the_trials_that_it_needs() {
    let (mut net, first) = start(1, tpe_study(13, 12));
    finish(&mut net, &first[1..]);
    let resources = WorkerResources { slots: 1, speed: Some(100), ..WorkerResources::default() };
    let idle = Claim { resources, wait_ms: 20_000, takes_backups: true, ..Claim::new("idle", 1) };
    let ticket = net.send(1, Request::Claim(idle));

    // Another owner had the result of trial 0, and granted trial 12.
    let slot = crate::lease::Slot { piece: WorkUnit::Unit(12), ..first[0].lease.slot };
    let leases = vec![Lease { slot, epoch: u64::MAX, ..first[0].lease }];
    assert_eq!(
        net.request(1, Request::Renew { worker: "other".into(), leases, resources: None }),
        Response::Lost(vec![])
    );
    net.advance(4);
    assert!(!net.replies.contains_key(&ticket));

    finish(&mut net, &first[..1]);
    net.advance(4);
    let backup = granted(&mut net, ticket);
    assert_units(&backup, 12..13);
    assert!(backup[0].progress.units.contains_key(&0));
}

#[test]
fn a_long_study_has_rounds_of_bounded_size() {
    let (_, first) = start(1, tpe_study(2_500, 12));
    assert_units(&first, 0..12);
    assert_eq!(first[0].spec.plan, Plan { rounds: 3, units: 834, fold: true });
}

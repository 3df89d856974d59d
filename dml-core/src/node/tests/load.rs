//! Tests of large jobs, many workers and stalled nodes.

use super::{net::TestCluster, *};
use crate::node::claim_queue::FORWARDING_WINDOW;

const LARGE: Plan = Plan { rounds: 1, units: 100, fold: true };

fn lease_of(response: Response) -> Lease {
    let Response::Work(work) = response else { panic!("no work: {response:?}") };
    work[0].lease
}

/// Finishes one work unit through node 1, without delivering the resulting messages.
fn finish_unit(net: &mut TestCluster) -> Lease {
    let lease = lease_of(net.request(1, claim("w", 1, 0)));
    net.tickets += 1;
    net.handle(
        1,
        Event::Request {
            ticket: net.tickets,
            request: success_report(lease),
            authority: Authority::Cluster,
            time_ms: 0,
        },
    );
    lease
}

/// Returns the finished units of a job in each replication batch that is in flight.
fn units_in_flight(net: &TestCluster, job: Digest) -> Vec<Vec<u32>> {
    let mut batches = Vec::new();
    for (_, envelope) in &net.in_flight {
        let Message::Copy { families, .. } = &envelope.message else { continue };
        let records = families.iter().flat_map(|resource| &resource.records).filter(|(id, _)| *id == job);
        batches.extend(
            records.map(|(_, record)| record.job().unwrap().progress.units.keys().copied().collect()),
        );
    }
    batches
}

#[test]
fn finished_units_are_replicated_in_groups_and_resent_without_the_earlier_ones() {
    for body in [prediction(Digest::MIN, LARGE.units), Body::Training(training(&[LARGE], 0))] {
        let mut net = TestCluster::new(2);
        net.create(1, Body::Dataset(sample_dataset(0)));
        // A fit follows the survey and the preparation.
        let scans = if body.as_job().is_none() { 2 } else { 0 };
        net.create(1, body);
        net.advance(3);
        for _ in 0..scans {
            finish_unit(&mut net);
        }
        let job = finish_unit(&mut net).slot.job;
        assert_eq!(units_in_flight(&net, job), [[0]]);
        finish_unit(&mut net);
        finish_unit(&mut net);
        assert!(units_in_flight(&net, job).is_empty());
        // The first batch is lost.
        for _ in 0..2 {
            net.in_flight.clear();
            net.now = net.nodes[&1].replication_deadline().unwrap();
            net.handle(1, Event::Tick);
            assert_eq!(units_in_flight(&net, job), [[1, 2]]);
            net.now += SECOND / 5;
            net.handle(1, Event::Tick);
        }
        net.deliver_all();
        net.assert_converged(2);
        // The end of a round is replicated without delay.
        net.run_workers(&[1]);
        net.assert_converged(2);
    }
}

#[test]
fn a_named_prediction_takes_replicated_units_as_a_patch() {
    let mut net = TestCluster::new(2);
    net.create(1, Body::Dataset(sample_dataset(0)));
    let (job, _) = net.create(1, prediction(Digest::MIN, LARGE.units));
    net.advance(3);
    finish_unit(&mut net);
    let (_, batch) = net.in_flight.pop_back().unwrap();
    let effects = net.nodes.get_mut(&2).unwrap().handle(net.now, Event::Letter(batch));
    let [Effect::Persist { records, .. }] = &effects[..] else { panic!("not one write: {effects:?}") };
    assert!(matches!(records[..], [(key, Some(_))] if key != job), "{records:?}");
}

#[test]
fn new_work_attracts_few_more_claims_than_it_has_units() {
    for units in [1, 150] {
        let mut net = TestCluster::new(2);
        net.create(1, Body::Dataset(sample_dataset(0)));
        let tickets: Vec<Ticket> =
            (0..300).map(|n| net.send(2, claim(&format!("w{n}"), 1, 20_000))).collect();
        assert!(net.nodes[&2].claims.unparked_or_due(net.now).is_empty(), "all claims are parked");
        net.create(1, prediction(Digest::MIN, units as u32));
        assert!(net.replies.keys().eq(&tickets[..units]), "the oldest claims get the work");
        // The owner learns of a worker from its forwarded claim.
        assert!(net.nodes[&1].workers().len() <= units + FORWARDING_WINDOW);
        net.advance(20);
        assert_eq!(net.replies.len(), tickets.len(), "the other claims time out");
    }
}

#[test]
fn a_stalling_node_keeps_a_live_lease_and_reassigns_a_dead_one() {
    let (mut fixture, ..) = node_with_training(&[Plan { units: 2, ..LARGE }]);
    fixture.step();
    let [live, dead] = ["live", "dead"].map(|worker| lease_of(fixture.request(claim(worker, 1, 0)).unwrap()));
    let mut reassigned = Vec::new();
    // The node runs for 6 s per minute, and a competing claim always precedes the renewal.
    for _ in 0..4 {
        fixture.now += 60 * SECOND;
        fixture.node.on_stall(fixture.now, 54 * SECOND);
        reassigned.push(fixture.claim(2).iter().map(|work| work.lease.slot).collect::<Vec<_>>());
        let renewal = Request::Renew { worker: "live".into(), leases: vec![live], resources: None };
        assert_eq!(fixture.request(renewal), Some(Response::Lost(Vec::new())));
    }
    assert_eq!(reassigned, [vec![], vec![], vec![], vec![dead.slot]]);
    assert_eq!(fixture.request(success_report(live)), Some(Response::Done));
    assert_eq!(fixture.node.stats().done.leases_lost, 1);
}

#[test]
fn a_result_survives_an_owner_that_drops_all_requests() {
    let mut net = TestCluster::new(2);
    net.create(1, Body::Dataset(sample_dataset(0)));
    let (job, _) = net.create(1, prediction(Digest::MIN, LARGE.units));
    net.advance(3);
    let lease = lease_of(net.request(2, claim("w", 1, 0)));
    net.loses = |envelope| matches!(envelope.message, Message::Ask { .. });
    let renewal = net.send(2, Request::Renew { worker: "w".into(), leases: vec![lease], resources: None });
    let report = net.send(2, success_report(lease));
    net.advance(25);
    assert_eq!(net.replies[&renewal], Response::Lost(Vec::new()));
    assert_eq!(net.replies[&report], Response::Done);
    assert_eq!(net.nodes[&1].catalog.job(&job).unwrap().progress.units.len(), 1);
    assert_eq!(net.nodes[&1].stats().done.leases_lost, 0);
}

#[test]
fn dropped_grants_fail_no_job_unless_the_worker_may_have_crashed() {
    // Each case has the worker's incarnation before and after a grant, and the delay until it states that it is idle.
    let cases = [
        ([Some(1), Some(1)], 15, false),
        ([Some(1), Some(2)], 15, true),
        ([Some(1), Some(1)], 1, true),
        ([None, None], 15, true),
    ];
    for (incarnations, delay, fails) in cases {
        let mut net = TestCluster::new(2);
        net.create(1, Body::Dataset(sample_dataset(0)));
        let (job, _) = net.create(1, prediction(Digest::MIN, 1));
        net.advance(3);
        for _ in 0..MAX_LOST_LEASES {
            for (incarnation, seconds) in incarnations.into_iter().zip([delay, 20 - delay]) {
                net.send(1, Request::Claim(Claim { incarnation, ..Claim::new("w", 1) }));
                net.advance(seconds);
            }
        }
        let node = &net.nodes[&1];
        let counts = [node.stats().done.leases_lost, node.orphaned_leases()];
        assert_eq!(counts, if fails { [5, 0] } else { [0, 5] }, "{incarnations:?} after {delay} s");
        assert_eq!(node.catalog.job(&job).unwrap().failure.is_some(), fails);
    }
}

#[test]
fn shortly_after_congestion_only_a_renewed_lease_can_be_lost() {
    for (seconds, is_renewed, is_lost) in [(0, false, false), (0, true, true), (30, false, true)] {
        let (mut fixture, ..) = node_with_training(&[LARGE]);
        fixture.node.on_congestion(fixture.now, SECOND);
        fixture.now += seconds * SECOND;
        let lease = fixture.claim(1)[0].lease;
        if is_renewed {
            fixture.request(Request::Renew { worker: "w".into(), leases: vec![lease], resources: None });
        }
        fixture.now += 21 * SECOND;
        let next = fixture.claim(1).remove(0);
        assert_eq!((next.lease.slot, next.lost), (lease.slot, u32::from(is_lost)));
        assert_eq!(fixture.node.orphaned_leases(), u64::from(!is_lost));
    }
}

#[test]
fn lasting_congestion_keeps_a_rarely_renewed_lease_and_reassigns_a_dead_one() {
    let (mut fixture, ..) = node_with_training(&[Plan { units: 2, ..LARGE }]);
    fixture.step();
    let [live, dead] = ["live", "dead"].map(|worker| lease_of(fixture.request(claim(worker, 1, 0)).unwrap()));
    let mut reassigned = Vec::new();
    for _ in 0..4 {
        fixture.now += 50 * SECOND;
        fixture.node.on_congestion(fixture.now, 50 * SECOND);
        reassigned.push(fixture.claim(2).iter().map(|work| work.lease.slot).collect::<Vec<_>>());
        fixture.request(Request::Renew { worker: "live".into(), leases: vec![live], resources: None });
    }
    assert_eq!(reassigned, [vec![], vec![], vec![dead.slot], vec![]]);
}

#[test]
fn a_stall_does_not_hide_whether_a_worker_has_restarted() {
    for (incarnations, counts) in [([1, 1, 1], [0, 1]), ([1, 2, 2], [1, 0])] {
        let mut net = TestCluster::new(2);
        net.create(1, Body::Dataset(sample_dataset(0)));
        net.create(1, prediction(Digest::MIN, 1));
        net.advance(3);
        for incarnation in incarnations.map(Some) {
            net.send(1, Request::Claim(Claim { incarnation, ..Claim::new("w", 1) }));
            net.advance(6);
        }
        net.now += 30 * SECOND;
        net.nodes.get_mut(&1).unwrap().on_stall(net.now, 30 * SECOND);
        net.advance(3);
        let node = &net.nodes[&1];
        assert_eq!([node.stats().done.leases_lost, node.orphaned_leases()], counts);
    }
}

#[test]
fn a_late_result_of_a_large_cancelled_training_is_stored_as_a_patch() {
    for (units, is_patch) in [(1000, true), (100, false)] {
        let (mut fixture, ..) = node_with_training(&[Plan { units, ..LARGE }]);
        fixture.step();
        let lease = fixture.claim(1)[0].lease;
        fixture.request(Request::Cancel { id: lease.root });
        let (_, effects) = fixture.send(success_report(lease));
        let [Effect::Persist { records, .. }] = &effects[..] else { panic!("not one write: {effects:?}") };
        assert_eq!(records.iter().all(|(key, _)| *key != lease.slot.job), is_patch, "{units} units");
        assert_eq!(fixture.job(lease.slot.job).progress.units.len(), 1);
    }
}

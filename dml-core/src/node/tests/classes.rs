//! Tests of scheduling classes, reservations and preempting claims.
//!
//! Each test runs twice: the worker claims from the node that owns the jobs, and from one that must forward.

use super::{net::TestCluster, *};
use crate::{
    record::Annotation,
    resources::{JobRequirements, OwnerLoad, Requirements, WorkerResources},
};

const GIB: u64 = 1 << 30;

/// Runs `test` with a cluster whose node 1 owns all work, and the node to claim from.
pub(super) fn from_both_nodes(test: impl Fn(&mut TestCluster, u8)) {
    for node in [1, 2] {
        let mut net = TestCluster::new(2);
        net.create(1, Body::Dataset(sample_dataset(0)));
        test(&mut net, node);
    }
}

fn needs(labels: &[&str], slots: u32, memory: u64) -> Requirements {
    Requirements {
        labels: labels.iter().map(|label| (*label).into()).collect(),
        slots,
        memory,
        ..Requirements::default()
    }
}

/// Creates a training whose first job has `units` work units.
fn submit(net: &mut TestCluster, units: u32, priority: i32, declared: Requirements) -> Digest {
    let mut training = Training { priority, ..training(&[SINGLE_UNIT], net.tickets) };
    training.spec.prepare.units = units;
    let annotation = Annotation::requirements(&JobRequirements::new(declared));
    let response = net.request(1, Request::annotate(Body::Training(training), annotation));
    let Response::Created { id, .. } = response else { panic!("{response:?}") };
    id
}

/// Returns the terms of a four-slot worker with 8 GiB.
fn worker(labels: &[&str], free_memory: u64) -> Claim {
    let labels = needs(labels, 1, 0).labels;
    let resources = WorkerResources { labels, slots: 4, memory: 8 * GIB, free_memory, ..Default::default() };
    Claim { resources, ..Claim::new("w", 1) }
}

fn claim_work(net: &mut TestCluster, node: u8, name: &str, slots: u32, terms: Claim) -> Vec<Assignment> {
    let ticket = net.send(node, Request::Claim(Claim { worker: name.into(), slots, ..terms }));
    let Some(Response::Work(work)) = net.replies.remove(&ticket) else { panic!("no response") };
    work
}

/// Claims work and returns the trainings that it belongs to.
fn claim_roots(net: &mut TestCluster, node: u8, name: &str, slots: u32, terms: Claim) -> Vec<Digest> {
    claim_work(net, node, name, slots, terms).iter().map(|assignment| assignment.lease.root).collect()
}

#[test]
fn a_job_goes_only_to_a_worker_with_its_labels() {
    from_both_nodes(|net, node| {
        let labeled = submit(net, 9, 5, needs(&["gpu"], 1, 0));
        let plain = submit(net, 2, 0, Requirements::default());
        assert_eq!(claim_roots(net, node, "plain", 1, worker(&[], GIB)), [plain]);
        assert_eq!(claim_roots(net, node, "cpu", 4, worker(&["ssd"], GIB)), [plain]);
        assert_eq!(claim_roots(net, node, "cpu", 4, worker(&["ssd"], GIB)), []);
        let work = claim_work(net, node, "gpu", 1, worker(&["gpu", "ssd"], GIB));
        let class = JobClass { requirements: needs(&["gpu"], 1, 0), priority: 5, ..JobClass::default() };
        assert_eq!(
            Vec::from_iter(work.iter().map(|unit| (unit.lease.root, &unit.class))),
            [(labeled, &class)]
        );
    });
}

#[test]
fn a_waiting_claim_gets_the_first_job_that_it_can_run() {
    from_both_nodes(|net, node| {
        submit(net, 9, 0, needs(&["gpu"], 1, 0));
        let ticket = net.send(node, Request::Claim(Claim { wait_ms: 30_000, ..worker(&[], GIB) }));
        assert!(!net.replies.contains_key(&ticket));
        let small = submit(net, 1, 0, needs(&[], 1, GIB));
        assert!(matches!(&net.replies[&ticket], Response::Work(work) if work[0].lease.root == small));
    });
}

#[test]
fn a_claim_gets_only_what_fits_its_free_slots_and_memory() {
    from_both_nodes(|net, node| {
        let large = submit(net, 9, 1, needs(&[], 1, 3 * GIB));
        let wide = submit(net, 9, 0, needs(&[], 2, 0));
        assert_eq!(claim_roots(net, node, "a", 4, worker(&[], 8 * GIB)), [large, large, wide]);
        assert_eq!(claim_roots(net, node, "b", 3, worker(&[], 2 * GIB)), [wide]);
        assert_eq!(claim_roots(net, node, "c", 1, worker(&[], 2 * GIB)), []);
    });
}

#[test]
fn a_starving_job_reserves_one_worker_until_it_fits() {
    for large in [needs(&[], 1, 8 * GIB), needs(&[], 4, 0)] {
        from_both_nodes(|net, node| {
            let small = submit(net, 99, 0, needs(&[], 1, GIB));
            let large = submit(net, 1, 0, large.clone());
            let claim_one = |net: &mut _, name| claim_roots(net, node, name, 1, worker(&[], GIB));
            assert_eq!(claim_one(net, "a"), [small], "small jobs overtake at first");
            net.advance(2);
            assert_eq!(claim_one(net, "a"), [], "reserved");
            assert_eq!(claim_one(net, "b"), [small], "the other workers go on");
            assert_eq!(claim_one(net, "a"), []);
            let urgent = submit(net, 1, 1, needs(&[], 1, GIB));
            assert_eq!(claim_one(net, "a"), [urgent], "a higher priority overrides the reservation");
            assert_eq!(claim_roots(net, node, "a", 4, worker(&[], 8 * GIB)), [large]);
            net.advance(1);
            assert_eq!(claim_one(net, "a"), [small]);
        });
    }
}

#[test]
fn a_reservation_ends_with_its_job() {
    from_both_nodes(|net, node| {
        let small = submit(net, 99, 0, needs(&[], 1, GIB));
        let large = submit(net, 1, 0, needs(&[], 1, 8 * GIB));
        submit(net, 1, 0, needs(&[], 1, 9 * GIB));
        let claim_one = |net: &mut _| claim_roots(net, node, "a", 1, worker(&[], GIB));
        claim_one(net);
        net.advance(2);
        assert_eq!(claim_one(net), []);
        net.request(1, Request::Cancel { id: large });
        assert_eq!(claim_one(net), [small], "no worker is reserved for a job that it can never hold");
    });
}

#[test]
fn a_preempting_claim_gets_only_other_resources_of_sufficient_priority() {
    from_both_nodes(|net, node| {
        let running = submit(net, 99, 0, Requirements::default());
        submit(net, 99, -1, Requirements::default());
        let preempt = |net: &mut _| {
            let preemption = Some(Preemption::new(0, vec![running]));
            claim_roots(net, node, "a", 1, Claim { preemption, ..worker(&[], GIB) })
        };
        assert_eq!(preempt(net), []);
        let other = submit(net, 1, 0, Requirements::default());
        assert_eq!(preempt(net), [other]);
        assert_eq!(preempt(net), []);
        assert_eq!(claim_roots(net, node, "b", 1, worker(&[], GIB)), [running]);
    });
}

#[test]
fn every_node_lists_the_latest_resources_of_a_worker() {
    from_both_nodes(|net, node| {
        claim_work(net, 1, "a", 1, worker(&[], 8 * GIB));
        net.advance(1);
        let resources = Some(worker(&[], GIB).resources);
        net.send(2, Request::Renew { worker: "a".into(), leases: Vec::new(), resources });
        let Response::Workers(workers) = net.request(node, Request::Workers) else { panic!("no workers") };
        assert_eq!(workers[0].resources.as_ref().unwrap().0.free_memory, GIB);
    });
}

#[test]
fn cancelling_or_deleting_loses_the_lease() {
    for stop in [|id| Request::Cancel { id }, |id| Request::Delete { id, name: None }] {
        from_both_nodes(|net, node| {
            let id = submit(net, 1, 0, Requirements::default());
            let lease = claim_work(net, node, "a", 1, worker(&[], GIB))[0].lease;
            let renew = || Request::Renew { worker: "a".into(), leases: vec![lease], resources: None };
            assert_eq!(net.request(node, renew()), Response::Lost(vec![]));
            net.request(node, stop(id));
            assert_eq!(net.request(node, renew()), Response::Lost(vec![lease]));
        });
    }
}

#[test]
fn a_lease_is_not_lost_while_the_new_owner_waits_for_a_handover() {
    let mut net = TestCluster::new(2);
    net.create(1, Body::Dataset(sample_dataset(0)));
    let id = submit(&mut net, 1, 0, Requirements::default());
    let lease = claim_work(&mut net, 1, "a", 1, worker(&[], GIB))[0].lease;
    let owner = net.nodes.get_mut(&1).expect("it is alive");
    owner.close_job(lease.slot.job);
    owner.defer_ownership(id);
    let renew = Request::Renew { worker: "a".into(), leases: vec![lease], resources: None };
    assert_eq!(net.request(2, renew), Response::Lost(vec![]));
}

#[test]
fn a_running_unit_keeps_its_worker_when_the_owner_crashes() {
    let mut net = TestCluster::new(2);
    net.create(1, Body::Dataset(sample_dataset(0)));
    submit(&mut net, 1, 0, Requirements::default());
    let running = claim_work(&mut net, 1, "a", 1, worker(&[], GIB))[0].lease;
    net.kill(1);
    let repeated = claim_work(&mut net, 2, "b", 1, worker(&[], GIB))[0].lease;
    assert_eq!(repeated.slot, running.slot);
    let renew =
        |worker: &str, lease| Request::Renew { worker: worker.into(), leases: vec![lease], resources: None };
    assert_eq!(net.request(2, renew("a", running)), Response::Lost(vec![]));
    assert_eq!(net.request(2, renew("b", repeated)), Response::Lost(vec![repeated]));
}

#[test]
fn every_replica_references_the_parts_of_a_large_result() {
    from_both_nodes(|net, node| {
        let id = submit(net, 1, 0, Requirements::default());
        let lease = claim_work(net, node, "a", 1, worker(&[], GIB))[0].lease;
        let parts = vec![Digest::of(b"first"), Digest::of(b"second")];
        let outcome = WorkOutcome::State { state: Digest::of(b"list"), finished: true };
        net.send(node, Request::Report(Report { parts: parts.clone(), ..Report::new(lease, outcome) }));
        let references = |net: &TestCluster| {
            net.nodes.values().flat_map(|node| parts.iter().filter(|part| node.refers_to(part))).count()
        };
        assert_eq!(references(net), 4);
        net.request(node, Request::Delete { id, name: None });
        assert_eq!(references(net), 0);
    });
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// Two workers claim through different nodes and finish their oldest unit in turn.
    #[test]
    fn any_mix_of_classes_finishes_within_the_resources_of_the_workers(
        jobs in prop::collection::vec((1..6_u32, 0..2_i32, any::<bool>(), 1..=4_u32, 0..=8_u64), 1..6),
    ) {
        let mut net = TestCluster::new(2);
        net.create(1, Body::Dataset(sample_dataset(0)));
        let mut classes = BTreeMap::new();
        for (units, priority, is_labeled, slots, gibibytes) in jobs {
            let class = needs(if is_labeled { &["gpu"] } else { &[] }, slots, gibibytes * GIB);
            classes.insert(submit(&mut net, units, priority, class.clone()), class);
        }
        let mut running: [Vec<Lease>; 2] = Default::default();
        for _ in 0..100 {
            for ((node, labels), running) in [(1, &[][..]), (2, &["gpu"][..])].into_iter().zip(&mut running) {
                let used = |leases: &[Lease]| {
                    let needs = leases.iter().map(|lease| &classes[&lease.root]);
                    needs.fold((0, 0), |(slots, memory), class| (slots + class.slots, memory + class.memory))
                };
                let (slots, memory) = used(running);
                let work = claim_work(&mut net, node, &format!("w{node}"), 4 - slots, worker(labels, 8 * GIB - memory));
                running.extend(work.iter().map(|assignment| assignment.lease));
                let (slots, memory) = used(running);
                prop_assert!(slots <= 4 && memory <= 8 * GIB);
                prop_assert!(running.iter().all(|lease| classes[&lease.root].labels.len() <= labels.len()));
                if !running.is_empty() {
                    net.request(node, success_report(running.remove(0)));
                }
            }
            net.advance(1);
        }
        prop_assert!(classes.keys().all(|id| !net.nodes[&1].is_unfinished(*id)));
    }
}

/// Like [`submit`], for a training of `owner` with many work units.
fn submit_as(net: &mut TestCluster, owner: &str, priority: i32, declared: Requirements) -> Digest {
    let mut training = Training { priority, ..training(&[SINGLE_UNIT], net.tickets) };
    training.spec.prepare.units = 99;
    let annotation = Annotation::requirements(&JobRequirements::new(declared));
    let create =
        Create { owner: Some(owner.into()), ..Create::annotated(Body::Training(training), annotation) };
    let response = net.request(1, Request::Create(create));
    let Response::Created { id, .. } = response else { panic!("{response:?}") };
    id
}

/// Returns the terms of a worker on which `owner` is a second ahead.
fn used_by(owner: &str) -> Claim {
    let load = OwnerLoad { slots: 0, service: core::time::Duration::from_secs(1) };
    Claim { loads: [(owner.into(), load)].into(), ..worker(&[], GIB) }
}

#[test]
fn more_jobs_and_a_higher_priority_give_an_owner_no_more_slots() {
    from_both_nodes(|net, node| {
        let many = [5, 5, 5, 9].map(|priority| submit_as(net, "a", priority, Requirements::default()));
        let single = submit_as(net, "b", 0, Requirements::default());
        for expected in [many[3], single, many[3], single] {
            assert_eq!(claim_roots(net, node, "idle", 4, worker(&[], GIB)), [expected]);
        }
        for _ in 0..2 {
            assert_eq!(claim_roots(net, node, "used", 4, used_by("a")), [single]);
        }
        let mut terms = Preemption::new(i32::MIN, Vec::new());
        terms.served_owners.insert("a".into(), Some(10));
        let busy = Claim { preemption: Some(terms), ..used_by("b") };
        assert_eq!(claim_roots(net, node, "busy", 1, busy), [single]);
        net.request(1, Request::Cancel { id: single });
        assert_eq!(claim_roots(net, node, "used", 4, used_by("a")), [many[3]; 4], "no slot stays idle");
    });
}

#[test]
fn a_small_private_job_passes_a_reservation_of_memory() {
    from_both_nodes(|net, node| {
        submit_as(net, "a", 0, needs(&[], 1, 8 * GIB));
        let small = submit_as(net, "a", 0, Requirements::default());
        assert_eq!(claim_roots(net, node, "w", 1, worker(&[], GIB)), [small]);
        net.advance(2);
        assert_eq!(claim_roots(net, node, "w", 1, worker(&[], GIB)), [small]);
    });
}

#[test]
fn a_reservation_yields_to_an_owner_that_has_had_less_time_and_not_to_its_priority() {
    from_both_nodes(|net, node| {
        submit_as(net, "a", 0, needs(&[], 4, 0));
        let small = submit_as(net, "b", 9, Requirements::default());
        assert_eq!(claim_roots(net, node, "w", 1, used_by("b")), [small]);
        net.advance(2);
        assert_eq!(claim_roots(net, node, "w", 1, used_by("b")), []);
        assert_eq!(claim_roots(net, node, "w", 1, used_by("a")), [small]);
    });
}

//! Tests of routing, failover, partitions and tombstone collection in a cluster.

use super::{
    net::{TestCluster, member},
    *,
};
use crate::{
    member::KnownMember,
    revocation::Revocation,
    token::{Scope, Token},
};

#[test]
fn blobs_are_kept_while_a_forwarded_write_references_them() {
    let mut net = TestCluster::with(Settings::default(), 2);
    let dataset = dataset_and_training().0;
    let (id, _) = net.create(1, dataset.clone());
    assert_eq!(net.request(1, Request::Delete { id, name: None }), Response::Done);
    let grace = Settings::default().blob_grace;
    let discards = |net: &mut TestCluster| {
        let effects = net.nodes.get_mut(&2).expect("the entry exists").handle(net.now, Event::Tick);
        effects.iter().any(|effect| matches!(effect, Effect::Discard(_)))
    };
    // The owner is unreachable, but its failure has not been detected yet.
    net.partitioned = [1].into();
    net.now += grace - SECOND;
    let ticket = net.send(2, Request::create(dataset, None));
    net.now += SECOND + SECOND / 2;
    assert!(!discards(&mut net), "the write may fall back to this node");
    assert!(net.nodes[&2].refers_to(&Digest::of(&[0])), "a corrupt blob must be fetched again");
    net.partition(&[1]);
    assert!(matches!(net.replies.get(&ticket), Some(Response::Created { .. })), "{:?}", net.replies);
    net.now += grace * 2;
    assert!(!discards(&mut net), "a local record references the blobs");
}

#[test]
fn tombstones_are_kept_until_enough_expected_nodes_are_active() {
    for (expects_others, count, kept) in [(false, 1, 0), (true, 1, 1), (true, 2, 1), (true, 3, 0)] {
        let settings = Settings { bury_after: 30 * SECOND, expects_others, ..Settings::default() };
        let mut net = TestCluster::with(settings, count);
        let (id, _) = net.create(1, dataset_and_training().0);
        assert_eq!(net.request(1, Request::Delete { id, name: None }), Response::Done);
        net.advance(10);
        assert_eq!(net.nodes[&1].catalog.tombstones().count(), 1, "it is too early");
        net.advance(120);
        assert_eq!(
            net.nodes[&1].catalog.tombstones().count(),
            kept,
            "{count} nodes, others: {expects_others}"
        );
    }
}

#[test]
fn resource_recreated_during_tombstone_gc_has_one_owner() {
    let mut net = TestCluster::new(3);
    net.create(1, dataset_and_training().0);
    let (id, _) = net.create(1, dataset_and_training().1);
    assert_eq!(net.request(1, Request::Delete { id, name: None }), Response::Done);
    while !net.holders(id).is_empty() {
        if let Some((to, envelope)) = net.in_flight.pop_front() {
            net.handle(to.number() as u8, Event::Letter(envelope));
        } else {
            net.now += SECOND / 4;
            (1..=3).for_each(|n| net.handle(n, Event::Tick));
        }
    }
    let request = Request::create(dataset_and_training().1, None);
    net.handle(1, Event::Request { ticket: 99, request, authority: Authority::Cluster, time_ms: 0 });
    // Node 1 holds the resource again before the others learn that it collected the tombstone.
    for (n, is_expected) in [
        (2, (|message| matches!(message, Message::Ask { .. })) as fn(&Message) -> bool),
        (1, |message| matches!(message, Message::Copy { .. })),
    ] {
        let at = net
            .in_flight
            .iter()
            .position(|(to, envelope)| to.number() == n && is_expected(&envelope.message));
        let (_, envelope) =
            at.and_then(|at| net.in_flight.remove(at)).expect("each node lists the other as a holder");
        net.handle(n as u8, Event::Letter(envelope));
    }
    while let Some((to, envelope)) = net.in_flight.pop_front() {
        net.handle(to.number() as u8, Event::Letter(envelope));
        assert!(net.owners(id).len() <= 1, "{:?} all act as the owner", net.owners(id));
    }
    net.advance(3);
    assert_eq!(net.owners(id).len(), 1);
    assert!(net.run_workers(&[1, 2, 3]) > 0);
}

#[test]
fn delayed_batch_does_not_restore_a_collected_resource() {
    let mut net = TestCluster::new(3);
    let dataset = dataset_and_training().0;
    let name = None;
    net.handle(
        1,
        Event::Request {
            ticket: 99,
            request: Request::create(dataset, name),
            authority: Authority::Cluster,
            time_ms: 0,
        },
    );
    let is_copy = |(_, envelope): &&(NodeId, Envelope)| matches!(envelope.message, Message::Copy { .. });
    let copy = net.in_flight.iter().find(is_copy).cloned().expect("the peers receive replicas");
    net.deliver_all();
    let Some(Response::Created { id, .. }) = net.replies.remove(&99) else { panic!("it is not created") };
    // Node 1 loses its disk, and a new node takes its address.
    net.kill(1);
    let replacement = Member { address: member(1, 1).address, ..member(4, 1) };
    net.nodes.insert(4, Node::new(net.nodes[&2].settings.clone(), replacement, []));
    net.update_membership();
    assert_eq!(net.request(2, Request::Delete { id, name: None }), Response::Done);
    net.advance(120);
    assert!(
        net.nodes.values().all(|node| node.catalog.tombstones().count() == 0),
        "the tombstone is collected"
    );
    net.kill(4);
    net.in_flight.push_back(copy);
    net.deliver_all();
    assert!(net.holders(id).is_empty());
}

#[test]
fn duplicate_delete_does_not_undo_a_recreation() {
    let mut net = TestCluster::new(2);
    let dataset = dataset_and_training().0;
    let (id, _) = net.create(1, dataset.clone());
    let request = Request::Delete { id, name: None };
    net.handle(2, Event::Request { ticket: 98, request, authority: Authority::Cluster, time_ms: 0 });
    let is_request = |(_, envelope): &&(NodeId, Envelope)| matches!(envelope.message, Message::Ask { .. });
    let requested = net.in_flight.iter().find(is_request).cloned().expect("the request goes to the owner");
    for _ in 0..2 {
        net.in_flight.push_back(requested.clone());
        net.deliver_all();
        assert_eq!(net.replies.get(&98), Some(&Response::Done));
        net.create(1, dataset.clone());
    }
    net.in_flight.push_back(requested);
    net.deliver_all();
    assert!(net.nodes[&1].record(&id).is_some_and(|record| record.body.is_some()));
}

#[test]
fn revocations_reach_every_node_including_late_ones() {
    let mut net = TestCluster::new(5);
    net.partition(&[5]);
    let holder = "worker-0000000000ff";
    let (id, replicas) = net.create(2, Body::Revocation(Revocation { holder: holder.into() }));
    assert_eq!(replicas, 3, "the write waits only for its quorum");
    net.advance(2);
    assert_eq!(net.holders(id), [1, 2, 3, 4]);
    net.partition(&[]);
    net.advance(5);
    for (n, node) in &net.nodes {
        assert_eq!(node.revoked().collect::<Vec<_>>(), [holder], "node {n}");
        assert_eq!(node.stats().under_replicated, 0, "node {n}");
    }
}

#[test]
fn single_use_token_is_redeemed_once_across_nodes() {
    let mut net = TestCluster::new(4);
    let token = |scope| Token::new(if scope == Scope::Db { "a secret" } else { "another" }, scope, None);
    let (id, _) = net.create(1, Body::Token(token(Scope::Db)));
    assert_eq!(net.request(4, Request::Redeem { id }), Response::Done);
    for n in 1..=4 {
        let again = net.request(n, Request::Redeem { id });
        assert!(matches!(again, Response::Refused(Refusal::NotFound { .. })), "{again:?}");
    }
    let (id, _) = net.create(1, Body::Token(token(Scope::Write)));
    let user = net.request(1, Request::Redeem { id });
    assert!(matches!(user, Response::Refused(Refusal::NotFound { .. })), "not a join token: {user:?}");
    assert!(net.nodes.values().any(|node| node.record(&id).is_some_and(|record| record.body.is_some())));
}

#[test]
fn any_node_serves_any_request() {
    let mut net = TestCluster::new(5);
    let (dataset, training) = dataset_and_training();
    let (table, _) = net.create(4, dataset);
    let (id, _) = net.create(5, training);
    assert_eq!(net.run_workers(&[1, 2, 3, 4, 5]), 2 + 8 + 1);
    net.assert_converged(3);
    for n in 1..=5 {
        let Response::Family { entries, .. } = net.request(n, watch(id, 0)) else {
            panic!("it is known to {n}")
        };
        assert_eq!(entries.len(), 5);
        let child = entries[1].id;
        let Response::Family { entries, .. } = net.request(n, watch(child, 0)) else {
            panic!("a child, at {n}")
        };
        assert_eq!(entries[0].id, child);
        let find = Request::Find { kind: RecordKind::Dataset, text: "x".into() };
        assert_eq!(net.request(n, find), Response::Found(table));
        let list = Request::List { kind: RecordKind::Training, after: None, limit: 9, search: None };
        let Response::Page { entries, next: None, .. } = net.request(n, list) else { panic!("a page") };
        assert_eq!(entries.iter().map(|entry| entry.id).collect::<Vec<_>>(), [id]);
        let unknown = Digest::of(b"nothing");
        assert_eq!(net.request(n, watch(unknown, 0)), Response::Refused(not_found("record", unknown)));
        let Response::Route(route) = net.request(n, Request::Route { id: child }) else { panic!("a route") };
        assert_eq!((route.root, route.holders.len(), route.factor), (id, 3, 3));
        assert_eq!(route.owner.map(|owner| owner.number() as u8), Some(net.owners(id)[0]));
    }
}

#[test]
fn waiting_claims_get_work_from_other_nodes() {
    let mut net = TestCluster::new(5);
    let (dataset, training) = dataset_and_training();
    net.create(1, dataset);
    let waiting: Vec<Ticket> =
        (0..6).map(|n| net.send(1 + n % 5, claim(&alloc::format!("w{n}"), 1, 30_000))).collect();
    net.create(5, training);
    let served = |net: &TestCluster| waiting.iter().filter(|ticket| net.replies.contains_key(ticket)).count();
    for (count, role) in [(1, "survey"), (2, "prepare/0")] {
        assert_eq!(served(&net), count, "the only work unit is leased once");
        let lease = waiting.iter().find_map(|ticket| {
            let Response::Work(work) = net.replies.get(ticket)? else { return None };
            work.first().filter(|unit| unit.spec.role == role).map(|unit| unit.lease)
        });
        assert_eq!(
            net.request(3, success_report(lease.expect("work"))),
            Response::Done,
            "any node relays the result"
        );
    }
    assert_eq!(served(&net), 5, "the next round has three units");
}

#[test]
fn scheduling_is_fair_across_owners_and_respects_priority() {
    let mut net = TestCluster::with(Settings { replication: 1, ..Settings::default() }, 3);
    net.create(1, dataset_and_training().0);
    let make = |net: &mut TestCluster, owner: u8, seed, priority| {
        let mut training = training(&[SINGLE_UNIT], seed);
        training.priority = priority;
        training.spec.prepare = Plan { rounds: 1, units: 90, fold: true };
        let (id, _) = net.create(owner, Body::Training(training));
        assert_eq!(net.owners(id), [owner]);
        id.child("survey")
    };
    // One node owns one job, another owns two, and the worker claims from the third.
    let jobs = [(1, 1), (3, 2), (3, 3)].map(|(owner, seed)| make(&mut net, owner, seed, 0));
    let next = |net: &mut TestCluster| {
        let Response::Work(work) = net.request(2, claim("w", 1, 0)) else { panic!("there is work") };
        work[0].lease.slot.job
    };
    let given: Vec<Digest> = (0..60).map(|_| next(&mut net)).collect();
    let shares = jobs.map(|job| given.iter().filter(|given| **given == job).count());
    assert!(shares.iter().all(|share| (19..=21).contains(share)), "{shares:?}");
    let urgent = make(&mut net, 1, 4, 7);
    assert_eq!([(); 9].map(|()| next(&mut net)), [urgent; 9]);
}

#[test]
fn two_of_three_holders_may_die() {
    let mut net = TestCluster::new(5);
    let (dataset, training) = dataset_and_training();
    let (table, _) = net.create(1, dataset);
    let (id, _) = net.create(1, training);
    let mut done_before = 0;
    for _ in 0..2 {
        let owner = net.owners(id)[0];
        let survivor = *net.nodes.keys().find(|n| **n != owner).expect("there are others");
        if let Response::Work(work) = net.request(survivor, claim("w", 1, 0)) {
            assert_eq!(net.request(survivor, success_report(work[0].lease)), Response::Done);
            done_before += 1;
        }
        net.kill(owner);
    }
    net.advance(3);
    net.assert_converged(3);
    assert!(net.holders(table).len() == 3 && net.holders(id).len() == 3);
    let left: Vec<u8> = net.nodes.keys().copied().collect();
    assert_eq!(net.run_workers(&left), 11 - done_before, "finished work is not repeated");
    net.assert_converged(3);
}

#[test]
fn both_sides_of_a_partition_continue_and_merge() {
    let mut net = TestCluster::new(5);
    let (dataset, training) = dataset_and_training();
    net.create(1, dataset);
    let (id, _) = net.create(1, training.clone());
    net.run_workers(&[1]);
    net.partition(&[4, 5]);
    let (other, replicas) = net.create(5, Body::Dataset(sample_dataset(7)));
    assert_eq!(replicas, 2, "one replica on each reachable node");
    let (again, _) = net.create(2, Body::Training(super::training(&[SINGLE_UNIT], 3)));
    net.run_workers(&[2, 3]);
    net.advance(5);
    net.partition(&[]);
    net.advance(8);
    net.assert_converged(3);
    assert_eq!(net.run_workers(&[1, 2, 3, 4, 5]), 0, "finished work is not repeated");
    for n in 1..=5 {
        for id in [id, other, again] {
            assert!(matches!(net.request(n, watch(id, 0)), Response::Family { .. }));
        }
    }
}

#[test]
fn both_sides_of_a_partition_may_do_the_same_work() {
    let mut net = TestCluster::new(4);
    let (dataset, training) = dataset_and_training();
    net.create(1, dataset);
    let (id, _) = net.create(1, training);
    let holders = net.holders(id);
    net.partition(&holders[..1]);
    let other: Vec<u8> = net.nodes.keys().copied().filter(|n| *n != holders[0]).collect();
    assert_eq!(net.owners(id).len(), 2, "one on each side");
    assert_eq!(net.run_workers(&[holders[0]]), 11);
    assert_eq!(net.run_workers(&other), 11);
    net.partition(&[]);
    net.advance(8);
    assert_eq!(net.owners(id).len(), 1);
    net.assert_converged(3);
    assert_eq!(
        net.nodes.values().map(Node::divergences).sum::<u64>(),
        0,
        "the same work has the same result"
    );
}

#[test]
fn deletion_survives_a_partition_and_its_tombstone_is_collected() {
    let mut net = TestCluster::new(4);
    let (dataset, training) = dataset_and_training();
    let (table, _) = net.create(1, dataset.clone());
    let (id, _) = net.create(1, training.clone());
    assert!(matches!(
        net.request(2, Request::Delete { id: table, name: None }),
        Response::Refused(Refusal::InUse { .. })
    ));
    net.run_workers(&[1, 2, 3, 4]);
    let holders = net.holders(id);
    net.partition(&holders[..1]);
    let other = *net.nodes.keys().find(|n| **n != holders[0]).expect("there are others");
    assert_eq!(net.request(other, Request::Delete { id, name: None }), Response::Done);
    net.advance(60);
    assert!(net.holders(id).len() >= 3, "an absent node could restore the resource");
    net.partition(&[]);
    net.advance(10);
    let alive =
        |net: &TestCluster| net.nodes.values().filter(|node| node.catalog.body(&id).is_some()).count();
    assert_eq!(alive(&net), 0, "a stale replica does not restore the resource");
    net.assert_converged(3);
    net.advance(60);
    assert!(net.holders(id).is_empty(), "the tombstone is collected");
    assert!(net.nodes.values().all(|node| node.routing.holders(&id).is_empty()));
    assert_eq!(net.create(3, training).1, 3, "the resource can be re-created");
    net.assert_converged(3);
}

#[test]
fn tombstone_is_kept_until_a_lost_node_is_replaced() {
    // A node that previously had another address has the stopped node's address only by chance, so the
    // stopped node may return.
    for (at, generation, kept) in [(2, 2, 1), (4, 1, 0)] {
        let mut net = TestCluster::new(3);
        let (id, _) = net.create(1, dataset_and_training().0);
        let gone = net.nodes[&3].me;
        net.kill(3);
        assert_eq!(net.request(1, Request::Delete { id, name: None }), Response::Done);
        let me = Member { address: gone.address, ..member(at, generation) };
        let mut started = Node::new(net.nodes[&1].settings.clone(), me, []);
        if let Some(before) = net.nodes.get(&at) {
            started.restore_members([before.me, gone].map(|member| KnownMember { member, moved: false }));
        }
        net.nodes.insert(at, started);
        net.update_membership();
        net.advance(60);
        assert_eq!(net.nodes[&1].catalog.tombstones().count(), kept, "node {at} has the address");
    }
}

#[test]
fn new_node_learns_of_inactive_members_despite_message_loss() {
    let mut net = TestCluster::new(3);
    let gone = net.nodes[&3].me;
    net.kill(3);
    let new = member(4, 1);
    net.nodes.insert(4, Node::new(Settings::default(), new, []));
    // The others learn of the new node first, so it drops their first messages.
    [1, 2].into_iter().for_each(|n| net.handle(n, Event::Active(new)));
    net.deliver_all();
    assert_eq!(net.nodes[&4].members().count(), 0);
    [1, 2].into_iter().for_each(|n| net.handle(4, Event::Active(member(n, 1))));
    net.deliver_all();
    net.advance(5);
    assert!(net.nodes[&4].members().any(|(member, active)| member == gone && !active));
    // The announcement is not repeated once it has been acknowledged.
    net.handle(1, Event::Tick);
    let before = net.now;
    while net.now < before + 10 * SECOND {
        net.now += SECOND;
        [1, 2].into_iter().for_each(|n| net.handle(n, Event::Tick));
        let missing =
            |(_, envelope): &(NodeId, Envelope)| matches!(envelope.message, Message::Missing { .. });
        assert!(!net.in_flight.iter().any(missing), "{:?}", net.in_flight);
        net.deliver_all();
    }
}

#[test]
fn worker_departure_reaches_all_nodes() {
    let mut net = TestCluster::new(3);
    let (dataset, training) = dataset_and_training();
    net.create(1, dataset);
    let (id, _) = net.create(1, training);
    let owner = net.owners(id)[0];
    let other = *net.nodes.keys().find(|n| **n != owner).expect("there are others");
    let Response::Work(work) = net.request(other, claim("a", 1, 0)) else { panic!("work") };
    let waiting = net.send(owner, claim("b", 1, 30_000));
    let Response::Workers(workers) = net.request(other, Request::Workers) else { panic!("workers") };
    assert_eq!(
        workers.iter().map(|w| (w.worker.as_str(), w.leases)).collect::<Vec<_>>(),
        [("a", 1), ("b", 0)]
    );
    assert!(!net.replies.contains_key(&waiting));
    net.request(other, Request::Leave { worker: "a".into(), dead: true });
    let Some(Response::Work(again)) = net.replies.get(&waiting) else { panic!("it is free again") };
    assert_eq!(again[0].lease.slot, work[0].lease.slot);
}

#[test]
fn leases_move_with_the_ownership() {
    let mut net = TestCluster::new(1);
    let (dataset, training) = dataset_and_training();
    net.create(1, dataset);
    let (id, _) = net.create(1, training);
    // The only node is the owner. Then a node with a lower address joins and receives a replica.
    let Response::Work(work) = net.request(1, claim("a", 1, 0)) else { panic!("work") };
    let lower = Member { address: core::net::SocketAddr::from(([9, 0, 0, 1], 7301)), ..member(2, 1) };
    net.nodes.insert(2, Node::new(Settings::default(), lower, []));
    net.update_membership();
    net.advance(3);
    assert_eq!(net.owners(id), [2]);
    assert_eq!(net.request(1, claim("b", 1, 0)), Response::Work(vec![]), "the only work unit is leased");
    let lease = work[0].lease;
    let renew = Request::Renew { worker: "a".into(), leases: vec![lease], resources: None };
    assert_eq!(net.request(1, renew), Response::Lost(vec![]));
    assert_eq!(net.request(1, success_report(lease)), Response::Done);
    net.assert_converged(2);
}

#[test]
fn partitioned_resource_is_reported_as_unreachable() {
    let mut net = TestCluster::new(5);
    let (dataset, _) = dataset_and_training();
    let (id, _) = net.create(1, dataset);
    let holders = net.holders(id);
    net.partition(&holders);
    let other = *net.nodes.keys().find(|n| !holders.contains(n)).expect("there are others");
    for request in [watch(id, 0), Request::Find { kind: RecordKind::Dataset, text: id.to_string() }] {
        let Response::Refused(refusal) = net.request(other, request) else { panic!("it is not here") };
        let Refusal::Unreachable { id: named, nodes } = refusal else { panic!("{refusal}") };
        assert_eq!((named, nodes.matches("db-").count()), (id, 3));
    }
    net.partition(&[]);
    assert!(matches!(net.request(other, watch(id, 0)), Response::Family { .. }));
}

#[test]
fn unresponsive_node_blocks_not_found_and_deletion() {
    let mut net = TestCluster::new(3);
    let (id, _) = net.create(1, dataset_and_training().0);
    // Node 3 is unreachable but still considered active. It may hold the requested resource or be using the
    // dataset.
    net.partitioned = [3].into();
    for request in
        [Request::Find { kind: RecordKind::Training, text: "y".into() }, Request::Delete { id, name: None }]
    {
        let ticket = net.send(1, request);
        net.advance(10);
        assert_eq!(net.replies.get(&ticket), Some(&Response::Refused(Refusal::NoAnswer)));
    }
    net.partition(&[3]);
    assert_eq!(net.request(1, Request::Delete { id, name: None }), Response::Done);
}

#[test]
fn conflicting_results_are_counted_and_converge() {
    let mut net = TestCluster::new(2);
    let (dataset, training) = dataset_and_training();
    net.create(1, dataset);
    let (id, _) = net.create(1, training);
    net.partition(&[2]);
    for n in [1, 2] {
        let Response::Work(work) = net.request(n, claim("w", 1, 0)) else { panic!("work") };
        let state = Digest::of(&[n]);
        let wrong = report(work[0].lease, WorkOutcome::State { state, finished: false });
        assert_eq!(net.request(n, wrong), Response::Done);
    }
    net.partition(&[]);
    net.advance(8);
    assert!(net.nodes.values().map(Node::divergences).sum::<u64>() > 0, "the conflict is detected");
    net.assert_converged(2);
    let survey = id.child("survey");
    let kept = net.nodes[&1].catalog.job(&survey).and_then(Job::result);
    assert_eq!(kept, [1, 2].map(|n| Digest::of(&[n])).into_iter().min());
}

#[test]
fn report_is_relayed_by_a_node_without_a_route() {
    let (dataset, training) = dataset_and_training();
    let mut net = TestCluster::new(8);
    let first = net.create(1, dataset.clone()).0;
    let second = net.create(1, training.clone()).0;
    let holders = [net.holders(first), net.holders(second)].concat();
    let other = *net.nodes.keys().find(|n| !holders.contains(n)).expect("one holds neither");
    // Repeat the setup, but that node now misses all messages while it is still considered active.
    let mut net = TestCluster::new(8);
    net.partitioned = [other].into();
    net.create(1, dataset);
    let (id, _) = net.create(1, training);
    let at = net.owners(id)[0];
    let Response::Work(work) = net.request(at, claim("w", 1, 0)) else { panic!("work") };
    net.partitioned.clear();
    assert!(net.nodes[&other].routing.holders(&id).is_empty());
    assert_eq!(net.request(other, success_report(work[0].lease)), Response::Done);
}

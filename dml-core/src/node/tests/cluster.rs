//! What nodes that hear each other do for one another.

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
fn blobs_stay_while_another_node_is_asked_to_write_what_names_them() {
    let mut net = TestCluster::with(Settings::default(), 2);
    let dataset = dataset_and_training().0;
    let (id, _) = net.create(1, dataset.clone());
    assert_eq!(net.request(1, Request::Delete { id, name: None }), Response::Done);
    let grace = Settings::default().blob_grace;
    let discards = |net: &mut TestCluster| {
        let effects = net.nodes.get_mut(&2).expect("it is there").handle(net.now, Event::Tick);
        effects.iter().any(|effect| matches!(effect, Effect::Discard(_)))
    };
    // Its owner is not there, which nobody has noticed yet.
    net.partitioned = [1].into();
    net.now += grace - SECOND;
    let ticket = net.send(2, Request::Create { body: dataset, name: None });
    net.now += SECOND + SECOND / 2;
    assert!(!discards(&mut net), "it may have to write them itself");
    assert!(net.nodes[&2].refers_to(&Digest::of(&[0])), "one that rots is to be fetched again");
    net.partition(&[1]);
    assert!(matches!(net.replies.get(&ticket), Some(Response::Created { .. })), "{:?}", net.replies);
    net.now += grace * 2;
    assert!(!discards(&mut net), "it has written what names them");
}

#[test]
fn who_expects_others_keeps_the_notes_of_deletions_until_one_of_them_must_know_all() {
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
fn what_is_made_anew_while_its_deletion_is_forgotten_has_one_owner() {
    let mut net = TestCluster::new(3);
    net.create(1, dataset_and_training().0);
    let (id, _) = net.create(1, dataset_and_training().1);
    assert_eq!(net.request(1, Request::Delete { id, name: None }), Response::Done);
    while !net.holders(id).is_empty() {
        if let Some((to, letter)) = net.in_flight.pop_front() {
            net.handle(to.number() as u8, Event::Letter(letter));
        } else {
            net.now += SECOND / 4;
            (1..=3).for_each(|n| net.handle(n, Event::Tick));
        }
    }
    let request = Request::Create { body: dataset_and_training().1, name: None };
    net.handle(1, Event::Request { ticket: 99, request, time_ms: 0 });
    // The first has it again before the others hear that it forgot it.
    for (n, is_meant) in [
        (2, (|message| matches!(message, Message::Ask { .. })) as fn(&Message) -> bool),
        (1, |message| matches!(message, Message::Copy { .. })),
    ] {
        let at = net.in_flight.iter().position(|(to, letter)| to.number() == n && is_meant(&letter.message));
        let (_, letter) =
            at.and_then(|at| net.in_flight.remove(at)).expect("each knows that the other had it");
        net.handle(n as u8, Event::Letter(letter));
    }
    while let Some((to, letter)) = net.in_flight.pop_front() {
        net.handle(to.number() as u8, Event::Letter(letter));
        assert!(net.owners(id).len() <= 1, "{:?} think that they own it", net.owners(id));
    }
    net.advance(3);
    assert_eq!(net.owners(id).len(), 1);
    assert!(net.run_workers(&[1, 2, 3]) > 0);
}

#[test]
fn a_copy_from_before_a_forgotten_deletion_brings_nothing_back() {
    let mut net = TestCluster::new(3);
    let (dataset, name) = (dataset_and_training().0, None);
    net.handle(
        1,
        Event::Request { ticket: 99, request: Request::Create { body: dataset, name }, time_ms: 0 },
    );
    let is_copy = |(_, letter): &&(NodeId, Envelope)| matches!(letter.message, Message::Copy { .. });
    let copy = net.in_flight.iter().find(is_copy).cloned().expect("the others get copies");
    net.deliver_all();
    let Some(Response::Created { id, .. }) = net.replies.remove(&99) else { panic!("it is not created") };
    // Its disk is lost: a new node has its address.
    net.kill(1);
    let heir = Member { address: member(1, 1).address, ..member(4, 1) };
    net.nodes.insert(4, Node::new(net.nodes[&2].settings.clone(), heir, []));
    net.update_membership();
    assert_eq!(net.request(2, Request::Delete { id, name: None }), Response::Done);
    net.advance(120);
    assert!(net.nodes.values().all(|node| node.catalog.tombstones().count() == 0), "it is forgotten");
    net.kill(4);
    net.in_flight.push_back(copy);
    net.deliver_all();
    assert!(net.holders(id).is_empty());
}

#[test]
fn a_deletion_that_arrives_again_undoes_nothing() {
    let mut net = TestCluster::new(2);
    let dataset = dataset_and_training().0;
    let (id, _) = net.create(1, dataset.clone());
    let request = Request::Delete { id, name: None };
    net.handle(2, Event::Request { ticket: 98, request, time_ms: 0 });
    let is_asked = |(_, letter): &&(NodeId, Envelope)| matches!(letter.message, Message::Ask { .. });
    let asked = net.in_flight.iter().find(is_asked).cloned().expect("the owner is asked");
    for _ in 0..2 {
        net.in_flight.push_back(asked.clone());
        net.deliver_all();
        assert_eq!(net.replies.get(&98), Some(&Response::Done));
        net.create(1, dataset.clone());
    }
    net.in_flight.push_back(asked);
    net.deliver_all();
    assert!(net.nodes[&1].record(&id).is_some_and(|record| record.body.is_some()));
}

#[test]
fn a_revocation_is_known_to_every_node_also_to_one_that_comes_later() {
    let mut net = TestCluster::new(5);
    net.partition(&[5]);
    let holder = "worker-0000000000ff";
    let (id, replicas) = net.create(2, Body::Revocation(Revocation { holder: holder.into() }));
    assert_eq!(replicas, 3, "nobody waits for all of them");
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
fn a_token_that_is_good_once_is_used_once_whomever_one_asks() {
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
    assert!(matches!(user, Response::Refused(Refusal::NotFound { .. })), "it is not to join: {user:?}");
    assert!(net.nodes.values().any(|node| node.record(&id).is_some_and(|record| record.body.is_some())));
}

#[test]
fn any_node_answers_for_all() {
    let mut net = TestCluster::new(5);
    let (dataset, training) = dataset_and_training();
    let (table, _) = net.create(4, dataset);
    let (id, _) = net.create(5, training);
    assert_eq!(net.run_workers(&[1, 2, 3, 4, 5]), 1 + 8 + 1);
    net.assert_converged(3);
    for n in 1..=5 {
        let Response::Family { entries, .. } = net.request(n, watch(id, 0)) else {
            panic!("it is known to {n}")
        };
        assert_eq!(entries.len(), 4);
        let child = entries[1].id;
        let Response::Family { entries, .. } = net.request(n, watch(child, 0)) else {
            panic!("a child, at {n}")
        };
        assert_eq!(entries[0].id, child);
        let find = Request::Find { kind: RecordKind::Dataset, text: "x".into() };
        assert_eq!(net.request(n, find), Response::Found(table));
        let list = Request::List { kind: RecordKind::Training, after: None, limit: 9, search: None };
        let Response::Page { entries, next: None } = net.request(n, list) else { panic!("a page") };
        assert_eq!(entries.iter().map(|entry| entry.id).collect::<Vec<_>>(), [id]);
        let unknown = Digest::of(b"nothing");
        assert_eq!(net.request(n, watch(unknown, 0)), Response::Refused(not_found("record", unknown)));
        let Response::Route(route) = net.request(n, Request::Route { id: child }) else { panic!("a route") };
        assert_eq!((route.root, route.holders.len(), route.factor), (id, 3, 3));
        assert_eq!(route.owner.map(|owner| owner.number() as u8), Some(net.owners(id)[0]));
    }
}

#[test]
fn work_waits_at_one_node_and_is_found_at_another() {
    let mut net = TestCluster::new(5);
    let (dataset, training) = dataset_and_training();
    net.create(1, dataset);
    let waiting: Vec<Ticket> =
        (1..=5).map(|n| net.send(n, claim(&alloc::format!("w{n}"), 1, 30_000))).collect();
    net.create(5, training);
    let served = |net: &TestCluster| waiting.iter().filter(|ticket| net.replies.contains_key(ticket)).count();
    assert_eq!(served(&net), 1, "there is one piece, and it is given once");
    let Some(Response::Work(work)) = waiting.iter().find_map(|t| net.replies.get(t)).cloned() else {
        panic!("work")
    };
    assert_eq!(
        net.request(3, success_report(work[0].lease)),
        Response::Done,
        "whoever hears the result passes it on"
    );
    assert_eq!(served(&net), 4, "the next round has three pieces");
}

#[test]
fn jobs_get_equal_shares_whoever_owns_them_and_the_urgent_goes_first() {
    let mut net = TestCluster::with(Settings { replication: 1, ..Settings::default() }, 3);
    net.create(1, dataset_and_training().0);
    let make = |net: &mut TestCluster, owner: u8, seed, priority| {
        let mut training = training(&[SINGLE_UNIT], seed);
        (training.priority, training.spec.prepare) = (priority, Plan { rounds: 1, units: 90, fold: true });
        let (id, _) = net.create(owner, Body::Training(training));
        assert_eq!(net.owners(id), [owner]);
        id.child("prepare/0")
    };
    // One node has one job, another has two, and workers ask the third.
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
    assert_eq!(net.run_workers(&left), 10 - done_before, "what was done is not done again");
    net.assert_converged(3);
}

#[test]
fn the_sides_of_a_partition_work_on_and_merge() {
    let mut net = TestCluster::new(5);
    let (dataset, training) = dataset_and_training();
    net.create(1, dataset);
    let (id, _) = net.create(1, training.clone());
    net.run_workers(&[1]);
    net.partition(&[4, 5]);
    let (other, replicas) = net.create(5, Body::Dataset(sample_dataset(7)));
    assert_eq!(replicas, 2, "on all that are there");
    let (again, _) = net.create(2, Body::Training(super::training(&[SINGLE_UNIT], 3)));
    net.run_workers(&[2, 3]);
    net.advance(5);
    net.partition(&[]);
    net.advance(8);
    net.assert_converged(3);
    assert_eq!(net.run_workers(&[1, 2, 3, 4, 5]), 0, "what is finished is not done again");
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
    assert_eq!(net.run_workers(&[holders[0]]), 10);
    assert_eq!(net.run_workers(&other), 10);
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
fn what_is_deleted_on_one_side_stays_deleted_and_is_forgotten_in_the_end() {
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
    assert!(net.holders(id).len() >= 3, "somebody is not there who may bring it back");
    net.partition(&[]);
    net.advance(10);
    let alive =
        |net: &TestCluster| net.nodes.values().filter(|node| node.catalog.body(&id).is_some()).count();
    assert_eq!(alive(&net), 0, "an old replica does not bring it back");
    net.assert_converged(3);
    net.advance(60);
    assert!(net.holders(id).is_empty(), "nobody needs to know any more");
    assert!(net.nodes.values().all(|node| node.routing.holders(&id).is_empty()));
    assert_eq!(net.create(3, training).1, 3, "it can be made again");
    net.assert_converged(3);
}

#[test]
fn a_deletion_is_remembered_until_a_new_node_takes_the_place_of_one_that_is_gone() {
    // A node that had another address before only happens to have that of one that is stopped: this may come back.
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
        assert_eq!(net.nodes[&1].catalog.tombstones().count(), kept, "node {at} is there");
    }
}

#[test]
fn a_new_node_hears_of_those_that_were_there_before_it_though_letters_get_lost() {
    let mut net = TestCluster::new(3);
    let gone = net.nodes[&3].me;
    net.kill(3);
    let new = member(4, 1);
    net.nodes.insert(4, Node::new(Settings::default(), new, []));
    // The others know of it before it knows of them: what they say at once is not heard.
    [1, 2].into_iter().for_each(|n| net.handle(n, Event::Active(new)));
    net.deliver_all();
    assert_eq!(net.nodes[&4].members().count(), 0);
    [1, 2].into_iter().for_each(|n| net.handle(4, Event::Active(member(n, 1))));
    net.deliver_all();
    net.advance(5);
    assert!(net.nodes[&4].members().any(|(member, active)| member == gone && !active));
    // It is not said again and again.
    net.handle(1, Event::Tick);
    let before = net.now;
    while net.now < before + 10 * SECOND {
        net.now += SECOND;
        [1, 2].into_iter().for_each(|n| net.handle(n, Event::Tick));
        let missing = |(_, letter): &(NodeId, Envelope)| matches!(letter.message, Message::Missing { .. });
        assert!(!net.in_flight.iter().any(missing), "{:?}", net.in_flight);
        net.deliver_all();
    }
}

#[test]
fn a_worker_that_is_gone_is_known_everywhere() {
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
    // The only node is the owner; then one with a lower address comes, and gets a copy.
    let Response::Work(work) = net.request(1, claim("a", 1, 0)) else { panic!("work") };
    let lower = Member { address: core::net::SocketAddr::from(([9, 0, 0, 1], 7301)), ..member(2, 1) };
    net.nodes.insert(2, Node::new(Settings::default(), lower, []));
    net.update_membership();
    net.advance(3);
    assert_eq!(net.owners(id), [2]);
    assert_eq!(net.request(1, claim("b", 1, 0)), Response::Work(vec![]), "its only piece is leased");
    let lease = work[0].lease;
    let renew = Request::Renew { worker: "a".into(), leases: vec![lease] };
    assert_eq!(net.request(1, renew), Response::Lost(vec![]));
    assert_eq!(net.request(1, success_report(lease)), Response::Done);
    net.assert_converged(2);
}

#[test]
fn what_only_the_other_side_holds_is_named_not_denied() {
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
fn while_a_node_is_silent_nothing_is_denied_or_deleted() {
    let mut net = TestCluster::new(3);
    let (id, _) = net.create(1, dataset_and_training().0);
    // It is cut off, and nobody has found out yet: it may have what is looked for, or work on the dataset.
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
fn results_that_contradict_each_other_raise_an_alarm_and_one_wins_everywhere() {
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
    assert!(net.nodes.values().map(Node::divergences).sum::<u64>() > 0, "somebody computes wrong");
    net.assert_converged(2);
    let prepare = id.child("prepare/0");
    let kept = net.nodes[&1].catalog.job(&prepare).and_then(Job::result);
    assert_eq!(kept, [1, 2].map(|n| Digest::of(&[n])).into_iter().min());
}

#[test]
fn a_result_finds_its_job_through_a_node_that_has_not_heard_of_it() {
    let (dataset, training) = dataset_and_training();
    let mut net = TestCluster::new(8);
    let (first, second) = (net.create(1, dataset.clone()).0, net.create(1, training.clone()).0);
    let holders = [net.holders(first), net.holders(second)].concat();
    let other = *net.nodes.keys().find(|n| !holders.contains(n)).expect("one holds neither");
    // The same again, but that one misses all letters, though nobody holds it for dead.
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

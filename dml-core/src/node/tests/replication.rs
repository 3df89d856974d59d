//! When a write is acknowledged, and which copies are made for it.

use alloc::collections::BTreeSet;

use super::{
    net::{TestCluster, member},
    *,
};

#[test]
fn a_write_is_acknowledged_with_as_many_copies_as_asked_for() {
    for (count, copies) in [(1, 1), (2, 2), (3, 3), (5, 3)] {
        let mut net = TestCluster::new(count);
        let (dataset, training) = dataset_and_training();
        let (id, replicas) = net.create(count, dataset.clone());
        assert_eq!(replicas, copies, "of {count} nodes");
        assert_eq!(net.holders(id).len() as u32, copies);
        assert_eq!(net.owners(id), [net.holders(id)[0]], "the lowest address owns it");
        let (id, replicas) = net.create(1, training);
        assert_eq!((replicas, net.owners(id).len()), (copies, 1));
        assert_eq!(net.create(1, dataset).1, copies, "again is as good as once");
        net.assert_converged(copies as usize);
    }
}

#[test]
fn a_copy_is_not_acknowledged_to_a_later_life_of_its_sender() {
    for generation in [1, 2] {
        let mut node = Node::new(Settings::default(), member(2, 1), []);
        node.handle(SECOND, Event::Active(member(1, 1)));
        let body = Body::Dataset(sample_dataset(0));
        let (root, record) = (body.id(), Record::new(body));
        let families =
            alloc::vec![ResourceRecords { root, life: record.life, records: alloc::vec![(root, record)] }];
        let message = Message::Copy { batch: 1, families };
        let (from, to) = (NodeId::new(1), NodeId::new(2));
        let letter =
            Envelope { v: 1, from, generation: 1, to, life: 1, floor: 0, settled: 0, trace: None, message };
        let effects = node.handle(SECOND, Event::Letter(letter));
        let write = effects.iter().find_map(|effect| match effect {
            Effect::Persist { write, .. } => Some(*write),
            Effect::Reply(..) | Effect::Send { .. } | Effect::Discard(_) | Effect::Remember(_) => None,
        });
        // Its disk is slow: meanwhile the sender starts again, and gives its first batch the same number.
        node.handle(SECOND * 2, Event::Active(member(1, generation)));
        let effects = node.handle(SECOND * 3, Event::Persisted(write.expect("a copy is written down")));
        let is_copied = |effect: &Effect| matches!(effect, Effect::Send { letter, .. } if matches!(letter.message, Message::Copied { .. }));
        assert_eq!(effects.iter().any(is_copied), generation == 1, "life {generation}");
    }
}

/// A training is sent before it has jobs, and before it is known who else has it.
#[test]
fn what_has_just_been_made_is_worked_on_by_its_maker() {
    let mut node = Node::new(Settings::default(), member(2, 1), []);
    node.handle(SECOND, Event::Active(member(1, 1)));
    let bodies = [Body::Dataset(sample_dataset(0)), Body::Training(training(&[SINGLE_UNIT], 0))];
    let family = |body: Body| {
        let (root, record) = (body.id(), Record::new(body));
        ResourceRecords { root, life: record.life, records: alloc::vec![(root, record)] }
    };
    let message = Message::Copy { batch: 1, families: bodies.map(family).into() };
    let (from, to) = (NodeId::new(1), NodeId::new(2));
    let letter =
        Envelope { v: 1, from, generation: 1, to, life: 1, floor: 0, settled: 0, trace: None, message };
    node.handle(SECOND, Event::Letter(letter));
    let mut work_at = |now| {
        node.handle(now, Event::Tick);
        node.handle(now, Event::Persisted(node.write_seq));
        let effects = node.handle(now, Event::Request { ticket: 1, request: claim("w", 1, 0), time_ms: 0 });
        effects
            .iter()
            .any(|effect| matches!(effect, Effect::Reply(_, Response::Work(work)) if !work.is_empty()))
    };
    assert!(!work_at(SECOND), "the other one may have given it out");
    assert!(work_at(SECOND * 9), "the other one is silent");
}

#[test]
fn what_cannot_be_read_again_or_done_is_not_taken() {
    let mut node = Node::new(Settings::default(), member(2, 1), []);
    node.handle(SECOND, Event::Active(member(1, 1)));
    let mut endless = training(&[SINGLE_UNIT], 0);
    endless.spec.validation = Validation::Folds(u32::MAX);
    let endless = Body::Training(endless);
    let newer = Record { v: 2, ..Record::new(Body::Dataset(sample_dataset(0))) };
    for (root, record) in [(sample_dataset(0).id(), newer), (endless.id(), Record::new(endless.clone()))] {
        let families = alloc::vec![ResourceRecords { root, life: 1, records: alloc::vec![(root, record)] }];
        let (from, to, message) = (NodeId::new(1), NodeId::new(2), Message::Copy { batch: 1, families });
        let letter =
            Envelope { v: 1, from, generation: 1, to, life: 1, floor: 0, settled: 0, trace: None, message };
        let effects = node.handle(SECOND, Event::Letter(letter));
        let refused = Message::Copied { batch: 1, refused: alloc::vec![root] };
        assert!(
            effects.iter().any(|e| matches!(e, Effect::Send { letter, .. } if letter.message == refused))
        );
        assert_eq!(node.record(&root), None);
    }
    let request = Request::Create { body: endless, name: None };
    let effects = node.handle(SECOND, Event::Request { ticket: 1, request, time_ms: 0 });
    assert!(effects.contains(&Effect::Reply(1, Response::Refused(Refusal::TooManyUnits))));
}

#[test]
fn a_write_counts_the_copy_that_another_node_orders() {
    let mut waited = 0;
    for victim in 1..=3 {
        let mut net = TestCluster::new(4);
        // Dead, and nobody knows.
        net.nodes.remove(&victim);
        let create = Request::Create { body: dataset_and_training().0, name: Some("x".into()) };
        let ticket = net.send(4, create);
        waited += u32::from(!net.replies.contains_key(&ticket));
        // The owner is another node than the one that waits; it puts the missing copy elsewhere.
        net.kill(victim);
        net.advance(2);
        let Some(Response::Created { replicas, .. }) = net.replies.get(&ticket) else {
            panic!("not acknowledged after the death of {victim}: {:?}", net.replies)
        };
        assert_eq!(*replicas, 3);
    }
    assert!(waited > 0, "no copy was on its way to the dead node");
}

/// A table with so many bytes.
fn table_of(bytes: u64) -> Body {
    let mut dataset = sample_dataset(0);
    dataset.chunks[0].bytes = bytes;
    Body::Dataset(dataset)
}

#[test]
fn a_change_does_not_wait_for_a_holder_without_room() {
    for (count, copies) in [(3, 2), (4, 3)] {
        let mut net = TestCluster::new(count);
        let body = table_of(64 << 20);
        let (id, _) = net.create(1, body.clone());
        let full = *net.holders(id).last().expect("there are three");
        net.handle(full, Event::Full(true));
        net.deliver_all();
        let named = net.request(1, Request::Create { body, name: Some("other".into()) });
        assert!(matches!(named, Response::Created { replicas, .. } if replicas == copies), "{named:?}");
        assert_eq!(net.holders(id).len(), usize::from(count), "another node takes it, if there is one");
        assert_eq!(net.request(1, Request::Delete { id, name: None }), Response::Done);
    }
}

#[test]
fn a_large_copy_that_got_lost_is_sent_again_long_before_it_is_given_up() {
    let mut net = TestCluster::new(2);
    let request = Request::Create { body: table_of(64 << 20), name: None };
    net.handle(1, Event::Request { ticket: 99, request, time_ms: 0 });
    net.in_flight.retain(|(_, letter)| !matches!(letter.message, Message::Copy { .. }));
    net.deliver_all();
    assert_eq!(net.replies.get(&99), None);
    net.advance(5);
    assert!(matches!(net.replies.get(&99), Some(Response::Created { replicas: 2, .. })), "{:?}", net.replies);
}

#[test]
fn a_write_with_too_few_copies_says_so_and_is_kept() {
    let mut net = TestCluster::new(2);
    // The second is taken to be there, but hears nothing: its disk is full, say.
    net.partitioned = [2].into();
    let (dataset, _) = dataset_and_training();
    let ticket = net.send(1, Request::Create { body: dataset.clone(), name: None });
    net.advance(29);
    assert_eq!(net.replies.get(&ticket), None, "other nodes are tried for a while");
    net.advance(2);
    let refused = Response::Refused(Refusal::TooFewCopies { copies: 1, wanted: 2 });
    assert_eq!(net.replies.remove(&ticket), Some(refused));
    net.partitioned = BTreeSet::new();
    net.advance(11);
    net.assert_converged(2);
    assert_eq!(net.create(1, dataset).1, 2, "asking again is enough");
}

#[test]
fn a_node_that_was_late_is_sent_the_next_write_where_there_is_no_other() {
    let mut net = TestCluster::new(2);
    net.partitioned = [2].into();
    net.send(1, Request::Create { body: dataset_and_training().0, name: None });
    net.advance(11);
    net.partitioned = BTreeSet::new();
    assert_eq!(
        net.create(1, Body::Dataset(sample_dataset(1))).1,
        2,
        "nobody waits until it is trusted again"
    );
}

#[test]
fn jobs_are_copied_with_the_training_that_they_are_of() {
    let mut net = TestCluster::new(3);
    net.create(1, dataset_and_training().0);
    for seed in 0..8 {
        let training = Body::Training(training(&[SINGLE_UNIT], seed));
        let (id, _) = net.create(1, training.clone());
        assert_eq!(net.request(1, Request::Delete { id, name: None }), Response::Done);
        // Those who know the deletion are told of the new life as of any change.
        net.create(1, training);
        let lacks = |node: &Node| node.catalog.job(&id.child("prepare/0")).is_none();
        assert!(!net.nodes.values().any(lacks), "training {seed}: a copy lacks its job");
    }
}

#[test]
fn who_asks_for_fewer_copies_before_the_answer_gets_the_others_later() {
    let mut net = TestCluster::with(Settings { write_copies: Some(1), ..Settings::default() }, 3);
    net.partitioned = [2, 3].into();
    let ticket = net.send(1, Request::Create { body: dataset_and_training().0, name: None });
    let Some(Response::Created { replicas: 1, .. }) = net.replies.remove(&ticket) else {
        panic!("one copy is enough: {:?}", net.replies)
    };
    net.partitioned = BTreeSet::new();
    net.advance(30);
    net.assert_converged(3);
}

#[test]
fn a_large_table_has_time_to_be_copied() {
    let mut net = TestCluster::new(2);
    let request = Request::Create { body: table_of(1 << 30), name: None };
    assert_eq!(request.wait_ms(), 3 * 256_000, "at 4 MiB/s, thrice");
    // Its blobs are still on their way to the other node.
    net.partitioned = [2].into();
    let ticket = net.send(1, request);
    for _ in 0..20 {
        net.advance(10);
        assert_eq!(net.replies.get(&ticket), None, "after {:?}", net.now);
    }
    net.partitioned = BTreeSet::new();
    net.advance(200);
    assert!(matches!(net.replies.get(&ticket), Some(Response::Created { replicas: 2, .. })));
}

#[test]
fn a_write_does_not_wait_for_what_a_node_has_to_catch_up_with() {
    let mut net = TestCluster::new(2);
    let (mut large, mut small_ones) = (BTreeSet::new(), BTreeSet::new());
    for n in 0..40 {
        let mut dataset = sample_dataset(n);
        dataset.chunks[0].bytes = if n % 2 == 0 { 1 << 30 } else { 1 << 10 };
        let (id, _) = net.create(1, Body::Dataset(dataset));
        if n % 2 == 0 { &mut large } else { &mut small_ones }.insert(id);
    }
    // The third takes its time for the large ones.
    let node = net.nodes.get_mut(&1).expect("it is there");
    let (now, small) = (net.now, Body::Dataset(sample_dataset(99)));
    let id = small.id();
    node.handle(now, Event::Active(member(3, 1)));
    let mut sent: Vec<Vec<Digest>> = Vec::new();
    for event in [
        Event::Tick,
        Event::Request { ticket: 99, request: Request::Create { body: small, name: None }, time_ms: 0 },
    ] {
        for effect in node.handle(now + SECOND, event) {
            if let Effect::Send { to, letter: Envelope { message: Message::Copy { families, .. }, .. } } =
                effect
                && to == member(3, 1).id
            {
                sent.push(families.iter().map(|family| family.root).collect());
            }
        }
    }
    assert!(sent.len() < 10, "not all at once: {sent:?}");
    assert!(
        sent.iter().all(|roots| roots.len() == 1 || large.is_disjoint(&roots.iter().copied().collect())),
        "another node may order copies of what is waited for, too, so nothing shares a letter with a large table: {sent:?}"
    );
    assert!(small_ones.is_subset(&sent.iter().flatten().copied().collect()), "the small ones are soon there");
    assert!(sent.contains(&vec![id]), "by itself, and at once: {sent:?}");
}

#[test]
fn a_full_disk_is_waited_for_by_nobody_and_filled_up_when_it_has_room() {
    let mut net = TestCluster::new(3);
    let (dataset, training) = dataset_and_training();
    let (old, _) = net.create(1, dataset);
    let (job, _) = net.create(1, training);
    let Response::Work(work) = net.request(2, claim("w", 1, 0)) else { panic!("work") };
    assert_eq!(net.owners(job), [1]);
    net.handle(1, Event::Full(true));
    net.deliver_all();
    assert_eq!(
        [old, job].map(|id| net.owners(id)),
        [[2], [2]],
        "another hands out the work on what it holds"
    );
    assert_eq!(net.request(1, success_report(work[0].lease)), Response::Done, "the lease has gone along");
    assert!(
        matches!(net.request(1, watch(old, 0)), Response::Family { .. }),
        "what it holds can be read there"
    );
    for n in [2, 1] {
        let (id, replicas) = net.create(n, Body::Dataset(sample_dataset(n)));
        assert_eq!((replicas, net.holders(id)), (2, vec![2, 3]), "asked at {n}");
    }
    net.handle(1, Event::Full(false));
    net.advance(11);
    net.assert_converged(3);
    assert_eq!(net.owners(job), [1]);
    assert_eq!(net.create(2, Body::Dataset(sample_dataset(7))).1, 3);
}

#[test]
fn who_waits_for_a_disk_that_has_become_full_is_sent_to_another_node() {
    let mut net = TestCluster::new(2);
    let request = Request::Create { body: dataset_and_training().0, name: None };
    // The write does not come to an end.
    let effects = net
        .nodes
        .get_mut(&1)
        .expect("it is there")
        .handle(net.now, Event::Request { ticket: 99, request: request.clone(), time_ms: 0 });
    for effect in effects {
        if let Effect::Send { to, letter } = effect {
            net.in_flight.push_back((to, letter));
        }
    }
    net.deliver_all();
    assert_eq!(net.replies.get(&99), None);
    net.handle(1, Event::Full(true));
    assert_eq!(net.replies.remove(&99), Some(Response::Refused(Refusal::NoAnswer)));
    net.deliver_all();
    assert!(matches!(net.request(1, request), Response::Created { replicas: 1, .. }), "the other makes it");
}

#[test]
fn what_lacks_copies_is_counted_by_its_owner_until_it_has_them() {
    let mut net = TestCluster::new(4);
    let (id, _) = net.create(1, dataset_and_training().0);
    let under = |net: &TestCluster| net.nodes.values().map(|node| node.stats().under_replicated).sum::<u64>();
    assert_eq!(under(&net), 0);
    let lost = net.holders(id)[0];
    net.nodes.remove(&lost);
    for n in net.nodes.keys().copied().collect::<Vec<_>>() {
        net.handle(n, Event::Inactive(NodeId::new(u64::from(lost))));
    }
    assert_eq!(under(&net), 1, "the copies are on their way");
    net.deliver_all();
    net.advance(2);
    assert_eq!((under(&net), net.holders(id).len()), (0, 3));
    // Where there are fewer nodes than copies are wanted, all that could be had are there.
    net.kill(net.holders(id)[0]);
    net.advance(2);
    assert_eq!((under(&net), net.holders(id).len()), (0, 2));
}

#[test]
fn what_others_do_is_copied_while_a_large_table_is_on_its_way() {
    let mut net = TestCluster::new(2);
    let (dataset, training) = dataset_and_training();
    net.create(1, dataset);
    let (id, _) = net.create(1, training);
    let mut large = sample_dataset(9);
    large.chunks[0].bytes = 1 << 30;
    net.partitioned = [2].into();
    // Who gets no answer soon asks again.
    for _ in 0..2 {
        net.send(1, Request::Create { body: Body::Dataset(large.clone()), name: None });
    }
    let Response::Work(work) = net.request(1, claim("w", 1, 0)) else { panic!("work") };
    net.handle(1, Event::Request { ticket: 99, request: success_report(work[0].lease), time_ms: 0 });
    let tells = |letter: &Envelope| matches!(&letter.message, Message::Copy { families, .. } if families.iter().any(|family| family.root == id));
    assert!(net.in_flight.iter().any(|(_, letter)| tells(letter)), "{:?}", net.in_flight);
}

//! Tests of write acknowledgement and replica placement.

use alloc::collections::BTreeSet;

use super::{
    net::{TestCluster, member},
    *,
};
use crate::member::KnownMember;

#[test]
fn write_is_acknowledged_at_its_quorum() {
    for (count, copies) in [(1, 1), (2, 2), (3, 3), (5, 3)] {
        let mut net = TestCluster::new(count);
        let (dataset, training) = dataset_and_training();
        let (id, replicas) = net.create(count, dataset.clone());
        assert_eq!(replicas, copies, "of {count} nodes");
        assert_eq!(net.holders(id).len() as u32, copies);
        assert_eq!(net.owners(id), [net.holders(id)[0]], "the lowest address owns it");
        let (id, replicas) = net.create(1, training);
        assert_eq!((replicas, net.owners(id).len()), (copies, 1));
        assert_eq!(net.create(1, dataset).1, copies, "creation is idempotent");
        net.assert_converged(copies as usize);
    }
}

#[test]
fn batch_is_not_acknowledged_to_a_restarted_sender() {
    for generation in [1, 2] {
        let mut node = Node::new(Settings::default(), member(2, 1), []);
        node.handle(SECOND, Event::Active(member(1, 1)));
        let body = Body::Dataset(sample_dataset(0));
        let root = body.id();
        let record = Record::new(body);
        let families =
            alloc::vec![ResourceRecords { root, life: record.life, records: alloc::vec![(root, record)] }];
        let message = Message::Copy { batch: 1, families };
        let from = NodeId::new(1);
        let to = NodeId::new(2);
        let letter = Envelope {
            v: 1,
            from,
            generation: 1,
            to,
            life: 1,
            floor: 0,
            settled: 0,
            trace: None,
            is_congested: false,
            message,
        };
        let effects = node.handle(SECOND, Event::Letter(letter));
        let write = effects.iter().find_map(|effect| match effect {
            Effect::Persist { write, .. } => Some(*write),
            Effect::Reply(..) | Effect::Send { .. } | Effect::Discard(_) | Effect::Remember(_) => None,
        });
        // The disk is slow. Meanwhile the sender restarts and reuses the batch number.
        node.handle(SECOND * 2, Event::Active(member(1, generation)));
        let effects = node.handle(SECOND * 3, Event::Persisted(write.expect("the replica is persisted")));
        let is_copied = |effect: &Effect| matches!(effect, Effect::Send { letter, .. } if matches!(letter.message, Message::Copied { .. }));
        assert_eq!(effects.iter().any(is_copied), generation == 1, "incarnation {generation}");
    }
}

/// A new training can arrive before it has jobs and before its other holders are known.
#[test]
fn receiver_of_a_new_training_waits_for_the_handover() {
    let mut node = Node::new(Settings::default(), member(2, 1), []);
    node.handle(SECOND, Event::Active(member(1, 1)));
    let bodies = [Body::Dataset(sample_dataset(0)), Body::Training(training(&[SINGLE_UNIT], 0))];
    let family = |body: Body| {
        let root = body.id();
        let record = Record::new(body);
        ResourceRecords { root, life: record.life, records: alloc::vec![(root, record)] }
    };
    let message = Message::Copy { batch: 1, families: bodies.map(family).into() };
    let from = NodeId::new(1);
    let to = NodeId::new(2);
    let letter = Envelope {
        v: 1,
        from,
        generation: 1,
        to,
        life: 1,
        floor: 0,
        settled: 0,
        trace: None,
        is_congested: false,
        message,
    };
    node.handle(SECOND, Event::Letter(letter));
    let mut work_at = |now| {
        node.handle(now, Event::Tick);
        node.handle(now, Event::Persisted(node.write_seq));
        let effects = node.handle(
            now,
            Event::Request {
                ticket: 1,
                request: claim("w", 1, 0),
                authority: Authority::Cluster,
                time_ms: 0,
            },
        );
        effects
            .iter()
            .any(|effect| matches!(effect, Effect::Reply(_, Response::Work(work)) if !work.is_empty()))
    };
    assert!(!work_at(SECOND), "the sender may have leased the work");
    assert!(work_at(SECOND * 9), "the handover has timed out");
}

#[test]
fn unreadable_and_oversized_records_are_rejected() {
    let mut node = Node::new(Settings::default(), member(2, 1), []);
    node.handle(SECOND, Event::Active(member(1, 1)));
    let mut endless = training(&[SINGLE_UNIT], 0);
    endless.spec.validation = Validation::Folds(u32::MAX);
    let endless = Body::Training(endless);
    let newer = Record { v: 3, ..Record::new(Body::Dataset(sample_dataset(0))) };
    for (root, record) in [(sample_dataset(0).id(), newer), (endless.id(), Record::new(endless.clone()))] {
        let families = alloc::vec![ResourceRecords { root, life: 1, records: alloc::vec![(root, record)] }];
        let from = NodeId::new(1);
        let to = NodeId::new(2);
        let message = Message::Copy { batch: 1, families };
        let letter = Envelope {
            v: 1,
            from,
            generation: 1,
            to,
            life: 1,
            floor: 0,
            settled: 0,
            trace: None,
            is_congested: false,
            message,
        };
        let effects = node.handle(SECOND, Event::Letter(letter));
        let refused = Message::Copied { batch: 1, refused: alloc::vec![root] };
        assert!(
            effects.iter().any(|e| matches!(e, Effect::Send { letter, .. } if letter.message == refused))
        );
        assert_eq!(node.record(&root), None);
    }
    let request = Request::create(endless, None);
    let effects =
        node.handle(SECOND, Event::Request { ticket: 1, request, authority: Authority::Cluster, time_ms: 0 });
    assert!(effects.contains(&Effect::Reply(1, Response::Refused(Refusal::TooManyUnits))));
}

#[test]
fn write_counts_a_replica_placed_by_another_node() {
    let mut waited = 0;
    for victim in 1..=3 {
        let mut net = TestCluster::new(4);
        // The node is dead, but its failure has not been detected yet.
        net.nodes.remove(&victim);
        let create = Request::create(dataset_and_training().0, Some("x".into()));
        let ticket = net.send(4, create);
        waited += u32::from(!net.replies.contains_key(&ticket));
        // The owner is not the node with the pending write, and places the missing replica elsewhere.
        net.kill(victim);
        net.advance(2);
        let Some(Response::Created { replicas, .. }) = net.replies.get(&ticket) else {
            panic!("not acknowledged after the death of {victim}: {:?}", net.replies)
        };
        assert_eq!(*replicas, 3);
    }
    assert!(waited > 0, "no replica was in flight to the dead node");
}

/// Returns a dataset of the given size in bytes.
fn dataset_of_size(bytes: u64) -> Body {
    let mut dataset = sample_dataset(0);
    dataset.chunks[0].bytes = bytes;
    Body::Dataset(dataset)
}

#[test]
fn write_does_not_wait_for_a_holder_with_a_full_disk() {
    for (count, copies) in [(3, 2), (4, 3)] {
        let mut net = TestCluster::new(count);
        let body = dataset_of_size(64 << 20);
        let (id, _) = net.create(1, body.clone());
        let full = *net.holders(id).last().expect("there are three");
        net.handle(full, Event::Full(true));
        net.deliver_all();
        let named = net.request(1, Request::create(body, Some("other".into())));
        assert!(matches!(named, Response::Created { replicas, .. } if replicas == copies), "{named:?}");
        assert_eq!(net.holders(id).len(), usize::from(count), "another node takes it, if there is one");
        assert_eq!(net.request(1, Request::Delete { id, name: None }), Response::Done);
    }
}

#[test]
fn lost_large_batch_is_resent_well_before_its_deadline() {
    let mut net = TestCluster::new(2);
    let request = Request::create(dataset_of_size(64 << 20), None);
    net.handle(1, Event::Request { ticket: 99, request, authority: Authority::Cluster, time_ms: 0 });
    net.in_flight.retain(|(_, letter)| !matches!(letter.message, Message::Copy { .. }));
    net.deliver_all();
    assert_eq!(net.replies.get(&99), None);
    net.advance(5);
    assert!(matches!(net.replies.get(&99), Some(Response::Created { replicas: 2, .. })), "{:?}", net.replies);
}

#[test]
fn write_below_quorum_fails_but_is_kept() {
    let mut net = TestCluster::new(2);
    // Node 2 is considered active but receives no messages.
    net.partitioned = [2].into();
    let (dataset, _) = dataset_and_training();
    let ticket = net.send(1, Request::create(dataset.clone(), None));
    net.advance(29);
    assert_eq!(net.replies.get(&ticket), None, "other nodes are tried for a while");
    net.advance(2);
    let response = net.replies.remove(&ticket);
    assert!(
        matches!(response, Some(Response::Refused(Refusal::TooFewCopies { copies: 1, wanted: 2, .. }))),
        "{response:?}"
    );
    net.partitioned = BTreeSet::new();
    net.advance(11);
    net.assert_converged(2);
    assert_eq!(net.create(1, dataset).1, 2, "a retry succeeds");
}

#[test]
fn avoided_node_is_used_if_there_is_no_other() {
    let mut net = TestCluster::new(2);
    net.partitioned = [2].into();
    net.send(1, Request::create(dataset_and_training().0, None));
    net.advance(11);
    net.partitioned = BTreeSet::new();
    assert_eq!(
        net.create(1, Body::Dataset(sample_dataset(1))).1,
        2,
        "an avoided node is used if there is no other"
    );
}

#[test]
fn jobs_are_replicated_with_their_training() {
    let mut net = TestCluster::new(3);
    net.create(1, dataset_and_training().0);
    for seed in 0..8 {
        let training = Body::Training(training(&[SINGLE_UNIT], seed));
        let (id, _) = net.create(1, training.clone());
        assert_eq!(net.request(1, Request::Delete { id, name: None }), Response::Done);
        // Nodes that hold the tombstone receive the new generation like any other change.
        net.create(1, training);
        let lacks = |node: &Node| node.catalog.job(&id.child("survey")).is_none();
        assert!(!net.nodes.values().any(lacks), "training {seed}: a replica lacks its job");
    }
}

#[test]
fn replication_continues_after_a_smaller_write_quorum() {
    let mut net = TestCluster::with(Settings { write_copies: Some(1), ..Settings::default() }, 3);
    net.partitioned = [2, 3].into();
    let ticket = net.send(1, Request::create(dataset_and_training().0, None));
    let Some(Response::Created { replicas: 1, .. }) = net.replies.remove(&ticket) else {
        panic!("one replica is enough: {:?}", net.replies)
    };
    net.partitioned = BTreeSet::new();
    net.advance(30);
    net.assert_converged(3);
}

#[test]
fn replication_timeout_grows_with_dataset_size() {
    let mut net = TestCluster::new(2);
    let request = Request::create(dataset_of_size(1 << 30), None);
    assert_eq!(request.wait_ms(), 3 * 256_000, "three attempts at 4 MiB/s");
    // The blobs are still in transit to the other node.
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
fn write_does_not_wait_for_a_replication_backlog() {
    let mut net = TestCluster::new(2);
    let mut large = BTreeSet::new();
    let mut small_ones = BTreeSet::new();
    for n in 0..40 {
        let mut dataset = sample_dataset(n);
        dataset.chunks[0].bytes = if n % 2 == 0 { 1 << 30 } else { 1 << 10 };
        let (id, _) = net.create(1, Body::Dataset(dataset));
        if n % 2 == 0 { &mut large } else { &mut small_ones }.insert(id);
    }
    // A third node joins, and is slow to fetch the large datasets.
    let node = net.nodes.get_mut(&1).expect("the entry exists");
    let now = net.now;
    let small = Body::Dataset(sample_dataset(99));
    let id = small.id();
    node.handle(now, Event::Active(member(3, 1)));
    let mut sent: Vec<Vec<Digest>> = Vec::new();
    for event in [
        Event::Tick,
        Event::Request {
            ticket: 99,
            request: Request::create(small, None),
            authority: Authority::Cluster,
            time_ms: 0,
        },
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
        "a large dataset is sent alone, because a write on another node may wait for any other resource: {sent:?}"
    );
    assert!(
        small_ones.is_subset(&sent.iter().flatten().copied().collect()),
        "the small datasets are sent promptly"
    );
    assert!(sent.contains(&vec![id]), "the awaited dataset is sent alone and immediately: {sent:?}");
}

#[test]
fn full_node_is_skipped_and_catches_up_when_space_is_freed() {
    let mut net = TestCluster::new(3);
    let (dataset, training) = dataset_and_training();
    let (old, _) = net.create(1, dataset);
    let (job, _) = net.create(1, training);
    let Response::Work(work) = net.request(2, claim("w", 1, 0)) else { panic!("work") };
    assert_eq!(net.owners(job), [1]);
    net.handle(1, Event::Full(true));
    net.deliver_all();
    assert_eq!([old, job].map(|id| net.owners(id)), [[2], [2]], "another holder takes over ownership");
    assert_eq!(net.request(1, success_report(work[0].lease)), Response::Done, "the lease was handed over");
    assert!(
        matches!(net.request(1, watch(old, 0)), Response::Family { .. }),
        "a full node still serves reads"
    );
    for n in [2, 1] {
        let (id, replicas) = net.create(n, Body::Dataset(sample_dataset(n)));
        assert_eq!((replicas, net.holders(id)), (2, vec![2, 3]), "requested at node {n}");
    }
    net.handle(1, Event::Full(false));
    net.advance(11);
    net.assert_converged(3);
    assert_eq!(net.owners(job), [1]);
    assert_eq!(net.create(2, Body::Dataset(sample_dataset(7))).1, 3);
}

#[test]
fn pending_write_is_redirected_when_the_disk_fills() {
    let mut net = TestCluster::new(2);
    let request = Request::create(dataset_and_training().0, None);
    // The local write never completes.
    let effects = net.nodes.get_mut(&1).expect("the entry exists").handle(
        net.now,
        Event::Request { ticket: 99, request: request.clone(), authority: Authority::Cluster, time_ms: 0 },
    );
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
    assert!(matches!(net.request(1, request), Response::Created { replicas: 1, .. }), "the peer creates it");
}

#[test]
fn owner_counts_under_replicated_resources_until_repaired() {
    let mut net = TestCluster::new(4);
    let (id, _) = net.create(1, dataset_and_training().0);
    let under = |net: &TestCluster| net.nodes.values().map(|node| node.stats().under_replicated).sum::<u64>();
    assert_eq!(under(&net), 0);
    let lost = net.holders(id)[0];
    net.nodes.remove(&lost);
    for n in net.nodes.keys().copied().collect::<Vec<_>>() {
        net.handle(n, Event::Inactive(NodeId::new(u64::from(lost))));
    }
    assert_eq!(under(&net), 1, "the replica is in flight");
    net.deliver_all();
    net.advance(2);
    assert_eq!((under(&net), net.holders(id).len()), (0, 3));
    // With fewer nodes than the replication factor, a replica on every node is enough.
    net.kill(net.holders(id)[0]);
    net.advance(2);
    assert_eq!((under(&net), net.holders(id).len()), (0, 2));
}

#[test]
fn large_transfer_does_not_block_other_replication() {
    let mut net = TestCluster::new(2);
    let (dataset, training) = dataset_and_training();
    net.create(1, dataset);
    let (id, _) = net.create(1, training);
    let mut large = sample_dataset(9);
    large.chunks[0].bytes = 1 << 30;
    net.partitioned = [2].into();
    // A client that gets no prompt response retries.
    for _ in 0..2 {
        net.send(1, Request::create(Body::Dataset(large.clone()), None));
    }
    let Response::Work(work) = net.request(1, claim("w", 1, 0)) else { panic!("work") };
    net.handle(
        1,
        Event::Request {
            ticket: 99,
            request: success_report(work[0].lease),
            authority: Authority::Cluster,
            time_ms: 0,
        },
    );
    let replicates = |letter: &Envelope| matches!(&letter.message, Message::Copy { families, .. } if families.iter().any(|family| family.root == id));
    assert!(net.in_flight.iter().any(|(_, letter)| replicates(letter)), "{:?}", net.in_flight);
}

/// Runs a training to its end on node 1, and reads it there while its last result is in flight to the other nodes.
/// Returns the IDs of the training and of the read.
fn read_unreplicated_outcome(net: &mut TestCluster) -> (Digest, Ticket) {
    let (dataset, training) = dataset_and_training();
    net.create(1, dataset);
    let (id, _) = net.create(1, training);
    let ticket = 1000;
    while net.nodes[&1].is_unfinished(id) {
        net.deliver_all();
        let Response::Work(work) = net.request(1, claim("w", 1, 0)) else { panic!("there is work") };
        net.handle(
            1,
            Event::Request {
                ticket: 999,
                request: success_report(work[0].lease),
                authority: Authority::Cluster,
                time_ms: 0,
            },
        );
        net.handle(
            1,
            Event::Request { ticket, request: watch(id, 0), authority: Authority::Cluster, time_ms: 0 },
        );
        let is_answered = net.replies.remove(&ticket).is_some();
        assert_eq!(is_answered, net.nodes[&1].is_unfinished(id), "only the outcome waits for replication");
    }
    (id, ticket)
}

#[test]
fn outcome_is_shown_once_every_holder_has_it() {
    let mut net = TestCluster::new(3);
    let (id, ticket) = read_unreplicated_outcome(&mut net);
    while !net.replies.contains_key(&ticket) {
        let (to, envelope) = net.in_flight.pop_front().expect("the acknowledgements release the response");
        net.handle(to.number() as u8, Event::Letter(envelope));
    }
    assert!(net.nodes.values().all(|node| !node.is_unfinished(id)));
}

#[test]
fn silent_holders_delay_an_outcome_by_at_most_a_second() {
    let mut net = TestCluster::new(3);
    let (_, ticket) = read_unreplicated_outcome(&mut net);
    // The holders are unreachable, but their failure has not been detected yet.
    net.partitioned = [1].into();
    net.advance(1);
    assert!(matches!(net.replies.get(&ticket), Some(Response::Family { .. })), "{:?}", net.replies);
}

/// Finishes a training on node 2 while its owner is down, and restarts the owner. The nodes have not met again yet.
fn restart_owner_after_outcome() -> (TestCluster, Digest) {
    let mut net = TestCluster::new(2);
    let (dataset, training) = dataset_and_training();
    net.create(1, dataset);
    let (id, _) = net.create(1, training);
    let catalog = &net.nodes[&1].catalog;
    let records = catalog.ids().filter_map(|id| Some((id, catalog.get(&id)?.clone())));
    let mut restarted = Node::new(Settings::default(), member(1, 2), records);
    restarted.restore_members([KnownMember { member: member(2, 1), moved: false }]);
    net.kill(1);
    assert_eq!(net.run_workers(&[2]), 11);
    net.nodes.insert(1, restarted);
    (net, id)
}

/// Two nodes never learn of each other at the same moment, and the later one drops the messages of the earlier.
#[test]
fn restarted_owner_catches_up_before_it_shows_progress() {
    let (owner_learns, peer_learns) = ((1, member(2, 1)), (2, member(1, 2)));
    for order in [[owner_learns, peer_learns], [peer_learns, owner_learns]] {
        let (mut net, id) = restart_owner_after_outcome();
        let ticket = net.send(1, watch(id, 0));
        for (n, other) in order {
            net.handle(n, Event::Active(other));
            net.deliver_all();
        }
        assert!(net.nodes.values().all(Node::has_all_rows), "{order:?}");
        assert!(!net.nodes[&1].is_unfinished(id), "{order:?}");
        assert_eq!(net.replies.remove(&ticket), Some(net.request(1, watch(id, 0))), "{order:?}");
    }
}

#[test]
fn restarted_owner_shows_its_own_progress_if_no_peer_returns() {
    let (mut net, id) = restart_owner_after_outcome();
    let ticket = net.send(1, watch(id, 0));
    net.advance(1);
    let delayed = net.replies.remove(&ticket);
    net.advance(1);
    assert_eq!(delayed, Some(net.request(1, watch(id, 0))), "later reads are not delayed");
}

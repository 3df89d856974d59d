//! Tests of acknowledgements and names under lost messages and slow disks.

use super::{net::*, *};
use crate::{Value, record::Annotation};

fn table(n: u8) -> Body {
    Body::Dataset(sample_dataset(n))
}

fn read(id: Digest) -> Request {
    Request::Watch { id, seen: 0, wait_ms: 0 }
}

fn find(kind: RecordKind, text: &str) -> Request {
    Request::Find { kind, text: text.into() }
}

fn edit(body: Body) -> Request {
    Request::annotate(body, Annotation::Edit("approved".into()))
}

fn is_unreachable(response: &Response, expected: Digest) -> bool {
    matches!(response, Response::Refused(Refusal::Unreachable { id, .. }) if *id == expected)
}

#[test]
fn later_progress_does_not_acknowledge_a_lost_change() {
    for change in ["name", "edit", "edit of a job"] {
        let mut net = TestCluster::new(3);
        net.create(1, table(0));
        let body = Body::Training(training(&[Plan { rounds: 2, units: 3, fold: true }], 0));
        net.create(1, body.clone());
        let Response::Work(work) = net.request(1, claim("w", 1, 0)) else { panic!("no work") };
        let request = match change {
            "name" => Request::create(body, Some("second".into())),
            "edit" => edit(body),
            _ => edit(Body::Job(Job::new(work[0].spec.clone()))),
        };
        net.loses = |letter| letter.to.number() == 3;
        let ticket = net.send(1, request);
        net.loses = |_| false;
        assert_eq!(net.request(1, success_report(work[0].lease)), Response::Done);
        assert_eq!(net.replies.get(&ticket), None, "{change}");
        net.advance(1);
        assert!(
            matches!(net.replies[&ticket], Response::Done | Response::Created { replicas: 3, .. }),
            "{change}"
        );
        net.assert_converged(3);
    }
}

#[test]
fn a_write_waits_for_a_node_that_is_receiving_an_earlier_replica() {
    let mut net = TestCluster::new(3);
    let (id, _) = net.create(1, table(0));
    net.add_node(4);
    net.loses = |letter| letter.to.number() == 4 && matches!(letter.message, Message::Copy { .. });
    // The repair begins while a holder is away, which then returns.
    net.partition(&[3]);
    net.advance(2);
    net.partition(&[]);
    assert_eq!(net.holders(id), [1, 2, 3]);

    let ticket = net.send(1, edit(table(0)));
    assert_eq!(net.replies.get(&ticket), None);
    net.loses = |_| false;
    net.advance(2);
    assert_eq!(net.replies[&ticket], Response::Done);
    assert_eq!(net.nodes[&4].record(&id), net.nodes[&1].record(&id));
}

#[test]
fn a_write_that_times_out_names_the_silent_node() {
    let mut net = TestCluster::new(3);
    net.create(1, table(0));
    net.loses = |letter| letter.to.number() == 3;
    let ticket = net.send(1, edit(table(0)));
    net.advance(60);
    let refusal = Refusal::TooFewCopies { copies: 2, wanted: 3, lagging: vec![NodeId::new(3)] };
    assert_eq!(net.replies[&ticket], Response::Refused(refusal));
}

#[test]
fn a_node_that_missed_the_routing_rows_serves_a_new_resource() {
    let mut net = TestCluster::new(5);
    net.loses = |letter| matches!(letter.message, Message::Row { .. });
    let (id, _) = net.create(1, table(0));
    let other = (1..=5).find(|n| !net.holders(id).contains(n)).unwrap();
    for _ in 0..2 {
        assert!(matches!(net.request(other, read(id)), Response::Family { .. }));
    }
    assert_eq!(net.request(other, Request::Route { id }), Response::Refused(Refusal::NoAnswer));
    assert_eq!(net.request(other, edit(table(0))), Response::Done);
    net.create(other, Body::Training(training(&[SINGLE_UNIT], 0)));
    assert!(matches!(net.request(other, read(table(1).id())), Response::Refused(Refusal::NotFound { .. })));
}

/// Returns five nodes on each of which some dataset is named `x`, the latest of those, and a node that lacks it.
fn reused_name() -> (TestCluster, Digest, u8) {
    let mut net = TestCluster::new(5);
    (1..=5).for_each(|n| assert_eq!(net.create(n, table(n)).1, 3));
    net.advance(1);
    let latest = table(5).id();
    let other = (1..=5).find(|n| !net.holders(latest).contains(n)).unwrap();
    // The clock stood still, so the order comes from what each node knew.
    assert_eq!(net.request(other, find(RecordKind::Dataset, "x")), Response::Found(latest));
    (net, latest, other)
}

#[test]
fn a_name_is_refused_while_its_resource_is_unreachable_and_both_sides_can_reuse_it() {
    let (mut net, latest, other) = reused_name();
    net.partition(&net.holders(latest));
    assert!(is_unreachable(&net.request(other, find(RecordKind::Dataset, "x")), latest));
    assert_eq!(net.request(5, find(RecordKind::Dataset, "x")), Response::Found(latest));
    let (newer, _) = net.create(other, table(6));
    assert_eq!(net.request(other, find(RecordKind::Dataset, "x")), Response::Found(newer));
}

#[test]
fn a_name_is_refused_while_its_holders_are_silent_but_still_active() {
    let (mut net, latest, other) = reused_name();
    net.partitioned = net.holders(latest).into_iter().collect();
    let tickets = [
        find(RecordKind::Dataset, "x"),
        Request::List { kind: RecordKind::Dataset, after: None, limit: 9, search: None },
    ]
    .map(|request| net.send(other, request));
    net.advance(3);
    assert!(tickets.iter().all(|ticket| net.replies[ticket] == Response::Refused(Refusal::NoAnswer)));
}

#[test]
fn a_node_that_restarts_alone_remembers_that_a_name_has_moved_on() {
    let (net, latest, other) = reused_name();
    let old = &net.nodes[&other];
    let records = old.catalog.ids().map(|id| (id, old.record(&id).unwrap().clone()));
    let mut restarted = TestNode::new();
    restarted.node = Node::new(Settings::default(), member(other, 2), records);
    restarted
        .node
        .restore_members(old.members().map(|(member, _)| crate::KnownMember { member, moved: false }));
    restarted.node.restore_names(net.saved_names[&other].clone());
    assert!(is_unreachable(&restarted.request(find(RecordKind::Dataset, "x")).unwrap(), latest));
    assert!(restarted.node.may_lack_resources());
}

#[test]
fn a_deleted_or_renamed_resource_does_not_block_its_former_name() {
    for name in [None, Some("x".into())] {
        let (mut net, _, other) = reused_name();
        let (kept, _) = net.create(other, table(6));
        let (id, _) = net.create(5, table(5));
        net.request(5, Request::create(table(5), Some("y".into())));
        net.request(5, Request::Delete { id, name });
        net.partition(&net.holders(id));
        assert_eq!(net.request(other, find(RecordKind::Dataset, "x")), Response::Found(kept));
    }
}

#[test]
fn a_model_name_does_not_go_back_to_an_earlier_training() {
    let mut net = TestCluster::new(5);
    net.create(1, table(0));
    let ids = [1, 2, 3, 4, 5].map(|n| net.create(n, Body::Training(training(&[SINGLE_UNIT], n.into()))).0);
    net.run_workers(&[1, 2, 3, 4, 5]);
    let other = (1..=5).find(|n| !net.holders(ids[4]).contains(n)).unwrap();
    assert!(matches!(net.request(other, find(RecordKind::Model, "x/tree")), Response::Found(_)));
    net.partition(&net.holders(ids[4]));
    assert!(is_unreachable(&net.request(other, find(RecordKind::Model, "x/tree")), ids[4]));
}

#[test]
fn slow_disks_are_excused_only_while_they_are_a_minority() {
    let mut net = TestCluster::new(3);
    for (n, (node, is_slow, replicas)) in
        (0..).zip([(1, true, 2), (2, true, 3), (1, false, 2), (2, false, 3)])
    {
        net.nodes.get_mut(&node).unwrap().set_disk_slow(is_slow);
        net.advance(1);
        assert_eq!(net.create(1, table(n)).1, replicas, "step {n}");
    }
    net.assert_converged(3);
}

#[test]
fn a_retired_or_unknown_recipe_gets_no_jobs() {
    let mut net = TestCluster::new(1);
    net.create(1, table(0));
    for version in [crate::recipe::VERSION - 1, crate::recipe::VERSION + 1] {
        let mut other = training(&[SINGLE_UNIT], 0);
        other.spec.models[0].params.0.insert("dml.recipe".into(), Value::Int(version.into()));
        let (id, _) = net.create(1, Body::Training(other));
        assert_eq!(net.nodes[&1].catalog.resource_records(id), [id]);
        assert!(!net.nodes[&1].is_unfinished(id));
    }
}

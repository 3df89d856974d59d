//! Tests of resources whose data is in an object store.

use super::{net::TestCluster, *};

fn with_prefix(mut request: Request, prefix: PrefixRef) -> Request {
    if let Request::Create(Create { prefix: field, .. }) | Request::Report(Report { prefix: field, .. }) =
        &mut request
    {
        *field = Some(prefix);
    }
    request
}

fn send(net: &mut TestCluster, n: u8, request: Request, prefix: PrefixRef) -> Response {
    net.request(n, with_prefix(request, prefix))
}

fn create_table() -> Request {
    Request::create(Body::Dataset(sample_dataset(0)), Some("table".into()))
}

fn assert_prefixes(net: &TestCluster, expected: &[&str]) {
    for (n, node) in &net.nodes {
        assert_eq!(node.prefixes().collect::<Vec<_>>(), expected, "node {n}");
        assert_eq!(node.blobs().count(), 0, "node {n}");
    }
}

#[test]
fn a_generation_keeps_its_first_prefix_and_references_no_blobs() {
    let mut net = TestCluster::new(3);
    send(&mut net, 1, create_table(), PrefixRef::New("a".into()));
    send(&mut net, 2, create_table(), PrefixRef::New("b".into()));
    assert_prefixes(&net, &["a"]);
    net.request(3, Request::Delete { id: sample_dataset(0).id(), name: None });
    assert_prefixes(&net, &[]);
    let revived = send(&mut net, 2, create_table(), PrefixRef::Existing("a".into()));
    assert!(matches!(revived, Response::Refused(Refusal::NotFound { .. })), "{revived:?}");
    send(&mut net, 2, create_table(), PrefixRef::New("c".into()));
    assert_prefixes(&net, &["c"]);
}

#[test]
fn both_sides_of_a_partition_keep_their_prefixes() {
    let mut net = TestCluster::new(3);
    net.partition(&[1]);
    for (n, prefix) in [(1, "a"), (2, "b")] {
        net.send(n, with_prefix(create_table(), PrefixRef::New(prefix.into())));
    }
    net.partition(&[]);
    net.advance(120);
    assert_prefixes(&net, &["a", "b"]);
}

#[test]
fn a_result_under_the_prefix_of_an_earlier_generation_is_refused() {
    let mut net = TestCluster::new(2);
    net.create(1, Body::Dataset(sample_dataset(0)));
    let body = prediction(Digest::of(b"model"), 2);
    let id = body.id();
    send(&mut net, 1, Request::create(body, None), PrefixRef::New("current".into()));
    let slot = Slot { job: id, round: 0, piece: WorkUnit::Unit(0) };
    let result = success_report(Lease { slot, root: id, epoch: 1 });
    let stale = send(&mut net, 2, result.clone(), PrefixRef::Existing("earlier".into()));
    assert_eq!(stale, Response::Refused(Refusal::StaleLease { slot }));
    assert_eq!(send(&mut net, 2, result, PrefixRef::Existing("current".into())), Response::Done);
}

#[test]
fn a_deletion_is_not_durable_until_it_is_persisted() {
    let mut fixture = TestNode::new();
    let id = fixture.create(Body::Dataset(sample_dataset(0)), "table");
    assert!(fixture.node.is_write_durable(fixture.node.latest_write()));
    fixture.send(Request::Delete { id, name: None });
    let write = fixture.node.latest_write();
    assert!(!fixture.node.is_write_durable(write));
    fixture.persist_all();
    assert!(fixture.node.is_write_durable(write));
}

//! Tests of private resources across nodes, partitions and restarts.

use super::{net::*, *};
use crate::{
    Revocation,
    ledger::Actor,
    record::{Annotation, Metadata},
    retention::{Marks, RecordChange},
};

fn ask(net: &mut TestCluster, n: u8, owner: &str, mut request: Request) -> Response {
    if let Request::Create(create) = &mut request {
        create.owner.get_or_insert_with(|| owner.into());
    }
    let ticket = net.send_as(n, Authority::User(Actor::new(owner, "", false)), request);
    net.replies.remove(&ticket).expect("the response is immediate")
}

fn create(net: &mut TestCluster, n: u8, owner: &str, body: Body) -> Digest {
    let response = ask(net, n, owner, Request::create(body, Some("x".into())));
    let Response::Created { id, new: true, .. } = response else { panic!("not created: {response:?}") };
    id
}

fn table(n: u8) -> Body {
    Body::Dataset(sample_dataset(n))
}

fn find(text: &str) -> Request {
    Request::Find { kind: RecordKind::Dataset, text: text.into() }
}

fn denied(denial: Denial, what: &str, text: impl ToString) -> Response {
    Response::Refused(Refusal::Denied { denial, what: what.into(), text: text.to_string() })
}

fn retain(id: Digest) -> Request {
    Request::Retain { id, change: RecordChange::Mark(Marks::default()) }
}

fn share(net: &mut TestCluster, n: u8, reader: &str, is_granted: bool) -> Response {
    ask(net, n, "hr", Request::annotate(table(0), Annotation::share(reader, is_granted)))
}

#[test]
fn every_node_separates_owners_and_one_holder_suffices() {
    let mut net = TestCluster::new(5);
    let hr = create(&mut net, 1, "hr", table(0));
    let sales = create(&mut net, 2, "sales", table(0));
    net.advance(1);
    let (common, _) = net.create(3, table(0));
    for n in 1..=5 {
        for (owner, id) in [("hr", hr), ("sales", sales), ("ops", common)] {
            assert_eq!(ask(&mut net, n, owner, find("x")), Response::Found(id));
        }
        for text in ["hr:x".into(), hr.to_string(), hr.short()] {
            assert_eq!(ask(&mut net, n, "sales", find(&text)), denied(Denial::Hidden, "dataset", text));
        }
        for request in
            [watch(hr, 0), Request::Delete { id: hr, name: None }, Request::Leases { id: hr }, retain(hr)]
        {
            assert_eq!(ask(&mut net, n, "sales", request), denied(Denial::Hidden, "record", hr));
        }
        let list = Request::List { kind: RecordKind::Dataset, after: None, limit: 2, search: None };
        let Response::Page { entries, next: None, .. } = ask(&mut net, n, "sales", list) else {
            panic!("not one page")
        };
        assert_eq!(Vec::from_iter(entries.iter().map(|entry| entry.id)), [common, sales]);
    }
    let holders = net.holders(hr);
    net.partition(&holders);
    let outsider = (1..=5).find(|n| !holders.contains(n)).unwrap();
    let response = ask(&mut net, outsider, "hr", find("x"));
    assert!(
        matches!(response, Response::Refused(Refusal::Unreachable { id, .. }) if id == hr),
        "{response:?}"
    );
    net.partition(&holders[..1]);
    assert_eq!(ask(&mut net, holders[0], "hr", find("x")), Response::Found(hr));
    create(&mut net, holders[0], "hr", table(1));
}

#[test]
fn readers_merge_and_never_get_an_outdated_name() {
    let mut net = TestCluster::new(3);
    let id = create(&mut net, 1, "hr", table(0));
    assert_eq!(share(&mut net, 1, "sales", true), Response::Done);
    net.partition(&[3]);
    // The clock has not advanced since the grant.
    share(&mut net, 3, "sales", false);
    share(&mut net, 1, "ops", true);
    net.partition(&[]);
    net.advance(120);
    net.assert_converged(3);
    let hidden = denied(Denial::Hidden, "dataset", "hr:x");
    assert_eq!(ask(&mut net, 2, "sales", find("hr:x")), hidden);
    assert_eq!(ask(&mut net, 2, "ops", find("hr:x")), Response::Found(id));
    create(&mut net, 1, "hr", table(1));
    assert_eq!(ask(&mut net, 2, "ops", find("hr:x")), hidden);
    for reader in 1..Metadata::MAX_READERS {
        assert_eq!(share(&mut net, 1, &reader.to_string(), true), Response::Done);
    }
    assert_eq!(share(&mut net, 1, "sales", true), Response::Refused(Refusal::TooManyNames));
    assert_eq!(share(&mut net, 1, "ops", false), Response::Done);
}

#[test]
fn a_reader_changes_nothing() {
    let mut net = TestCluster::new(3);
    let id = create(&mut net, 1, "hr", table(0));
    share(&mut net, 1, "sales", true);
    let rename = Create { owner: Some("hr".into()), ..Create::new(table(0), Some("y".into())) };
    for n in 1..=3 {
        for request in [Request::Create(rename.clone()), Request::Delete { id, name: None }, retain(id)] {
            assert_eq!(ask(&mut net, n, "sales", request), denied(Denial::ReadOnly, "record", id));
        }
    }
}

#[test]
fn the_bearers_of_a_private_name_are_hidden_from_others() {
    let mut net = TestCluster::new(2);
    net.create(1, table(0));
    let [first, second] = [0, 1].map(|seed| {
        net.advance(1);
        create(&mut net, 1, "hr", Body::Training(training(&[SINGLE_UNIT], seed)))
    });
    for (owner, expected) in [("hr", vec![second, first]), ("sales", Vec::new())] {
        assert_eq!(
            ask(&mut net, 2, owner, Request::Bearers { name: "hr:x".into() }),
            Response::Bearers(expected)
        );
    }
}

#[test]
fn a_request_without_an_authority_is_unreadable() {
    let call = serde_json::from_str::<Call>(r#"{"authority":"cluster","request":"workers"}"#);
    assert_eq!(call.unwrap(), Call::of_cluster(Request::Workers));
    assert!(serde_json::from_str::<Call>(r#"{"request":"workers"}"#).is_err());
    assert!(
        serde_json::from_str::<Message>(r#"{"ask":{"ticket":1,"request":"workers","time_ms":0}}"#).is_err()
    );
}

#[test]
fn a_private_prediction_keeps_its_results() {
    let mut net = TestCluster::new(3);
    net.create(1, table(0));
    let id = create(&mut net, 1, "hr", prediction(Digest::of(b"model"), 20));
    let Response::Work(work) = net.request(1, claim("w", 1, 0)) else { panic!("no work") };
    assert_eq!(net.request(1, success_report(work[0].lease)), Response::Done);
    net.assert_converged(3);
    let record = net.nodes[&3].record(&id).unwrap();
    assert_eq!(record.job().unwrap().progress.units.len(), 1);
    assert_eq!(
        Node::new(Settings::default(), member(3, 2), [(id, record.clone())]).record(&id),
        Some(record)
    );
}

#[test]
fn every_member_stores_the_isolation() {
    let mut net = TestCluster::new(5);
    assert!(!net.nodes[&1].is_isolated());
    net.create(1, Body::Revocation(Revocation::isolation()));
    net.nodes.insert(6, Node::new(Settings::default(), member(6, 1), []));
    assert!(net.nodes[&6].is_uninformed());
    net.update_membership();
    net.advance(60);
    for node in net.nodes.values() {
        assert!(node.is_isolated() && !node.is_uninformed() && node.unisolated_members().is_empty());
        assert_eq!(node.revoked().count(), 0);
    }
}

#[test]
fn the_stored_form_is_stable() {
    let stored = br#"{"v":2,"life":1,"names":{"metadata":{"owner":[0,"hr"],
        "readers":[["ops",{"at":6}],["sales",{"at":7,"is_removed":true}]]}},
        "body":{"dataset":{"rows":0,"columns":[],"chunks":[]}}}"#;
    let record = Record::from_bytes(stored).unwrap();
    let content = blake3::hash(br#"{"rows":0,"columns":[],"chunks":[]}"#);
    assert_eq!(record.id(), Some(Digest::of(&[content.as_bytes().as_slice(), b"owner hr"].concat())));
    assert_eq!(Vec::from_iter(record.names.metadata().readers()), ["ops"]);
    assert_eq!(Revocation::isolation().id(), Digest::of(b"*").child("revocation"));
}

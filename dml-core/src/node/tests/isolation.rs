//! Tests of private resources across nodes, partitions and restarts.

use super::{net::*, *};
use crate::{FeatureLevel, Revocation, WorkerResources, ledger::Actor, record::Metadata};

fn ask(net: &mut TestCluster, n: u8, owner: &str, request: Request) -> Response {
    let extension = Extension {
        owner: matches!(request, Request::Create { .. }).then(|| owner.into()),
        user: Some(Actor::new(owner, "", false)),
        ..Extension::default()
    };
    let ticket = net.send_extended(n, request, extension);
    net.replies.remove(&ticket).expect("the response is immediate")
}

fn create(net: &mut TestCluster, n: u8, owner: &str, body: Body) -> Digest {
    let response = ask(net, n, owner, Request::Create { body, name: Some("x".into()) });
    let Response::Created { id, new: true, .. } = response else { panic!("not created: {response:?}") };
    id
}

fn table(n: u8) -> Body {
    Body::Dataset(sample_dataset(n))
}

fn find(text: &str) -> Request {
    Request::Find { kind: RecordKind::Dataset, text: text.into() }
}

fn share(net: &mut TestCluster, n: u8, reader: &str, is_granted: bool) -> Response {
    ask(
        net,
        n,
        "hr",
        Request::Create { body: table(0), name: Some(Metadata::share_name(reader, is_granted)) },
    )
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
            assert_eq!(ask(&mut net, n, "sales", find(&text)), Response::Refused(not_found("dataset", text)));
        }
        for request in [watch(hr, 0), Request::Delete { id: hr, name: None }, Request::Leases { id: hr }] {
            assert_eq!(ask(&mut net, n, "sales", request), Response::Refused(not_found("record", hr)));
        }
        let list = Request::List { kind: RecordKind::Dataset, after: None, limit: 2, search: None };
        let Response::Page { entries, next: None } = ask(&mut net, n, "sales", list) else {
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
    let hidden = Response::Refused(not_found("dataset", "hr:x"));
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
fn a_private_prediction_needs_a_current_worker_and_keeps_its_results() {
    let mut net = TestCluster::new(3);
    net.create(1, table(0));
    let id = create(&mut net, 1, "hr", prediction(Digest::of(b"model"), 20));
    for (level, units) in [(None, 0), (Some(FeatureLevel::CURRENT), 1)] {
        let resources = Some(WorkerResources { slots: 1, level, ..WorkerResources::default() });
        let ticket = net.send_extended(1, claim("w", 1, 0), Extension { resources, ..Extension::default() });
        let Some(Response::Work(work)) = net.replies.remove(&ticket) else { panic!("no work") };
        assert_eq!(work.len(), units);
        for assignment in work {
            assert_eq!(net.request(1, success_report(assignment.lease)), Response::Done);
        }
    }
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
    let stored = br#"{"v":1,"life":1,"names":{"":5,"!@owner=hr":0,"!@share=+ops":6,"!@share=+sales":6,"!@share=-sales":7,"pay":5},
        "body":{"dataset":{"rows":0,"columns":[],"chunks":[]}}}"#;
    let record = Record::from_bytes(stored).unwrap();
    let content = blake3::hash(br#"{"rows":0,"columns":[],"chunks":[]}"#);
    assert_eq!(record.id(), Some(Digest::of(&[content.as_bytes().as_slice(), b"owner hr"].concat())));
    assert_eq!(Vec::from_iter(record.names.metadata().readers()), ["ops"]);
    assert_eq!(Revocation::isolation().id(), Digest::of(b"*").child("revocation"));
}

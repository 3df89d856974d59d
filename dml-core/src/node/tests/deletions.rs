//! Deletions that meet creations which they have not observed.

use alloc::collections::BTreeSet;

use super::{net::TestCluster, *};
use crate::token::{Scope, Token};

fn table() -> Body {
    Body::Dataset(sample_dataset(0))
}

fn upload(net: &mut TestCluster, at: u8, name: &str) {
    let response = net.request(at, Request::create(table(), Some(name.into())));
    assert!(matches!(response, Response::Created { .. }), "{response:?}");
}

fn delete(net: &mut TestCluster, at: u8, name: Option<&str>) -> Response {
    net.request(at, Request::Delete { id: table().id(), name: name.map(Into::into) })
}

fn find(net: &mut TestCluster, at: u8, kind: RecordKind, name: &str) -> Response {
    net.request(at, Request::Find { kind, text: name.into() })
}

/// Cuts off the nodes that hold no replica of the table, and returns one of them.
fn split(net: &mut TestCluster) -> u8 {
    let holders = net.holders(table().id());
    let others = Vec::from_iter((1..=5).filter(|n| !holders.contains(n)));
    net.partition(&others);
    others[0]
}

/// Heals the network, and returns the names of the table, or `None` if it is deleted.
fn heal(net: &mut TestCluster) -> Option<Vec<String>> {
    net.partition(&[]);
    net.advance(15);
    net.assert_converged(3);
    let record = net.nodes.values().find_map(|node| node.record(&table().id()))?;
    record.body.is_some().then(|| record.names.all().map(String::from).collect())
}

#[test]
fn an_upload_outlives_any_earlier_deletions() {
    for (deletions, is_uploaded_again) in [(1, false), (3, false), (1, true)] {
        let mut net = TestCluster::new(5);
        for _ in 0..deletions {
            upload(&mut net, 1, "sales");
            assert_eq!(delete(&mut net, 1, None), Response::Done);
            net.advance(1);
        }
        if is_uploaded_again {
            upload(&mut net, 1, "other");
        }
        let small = split(&mut net);
        upload(&mut net, small, "sales");
        assert_eq!(heal(&mut net).unwrap(), ["other", "sales"][usize::from(!is_uploaded_again)..]);
    }
}

#[test]
fn deleting_a_copy_keeps_the_original_and_the_meaning_of_its_name() {
    for name in [Some("scratch"), None] {
        let mut net = TestCluster::new(5);
        upload(&mut net, 1, "sales");
        net.advance(1);
        let small = split(&mut net);
        upload(&mut net, small, "scratch");
        delete(&mut net, small, name);
        if name.is_some() {
            let response = find(&mut net, small, RecordKind::Dataset, "sales");
            assert!(matches!(response, Response::Refused(Refusal::Unreachable { .. })), "{response:?}");
        }
        assert_eq!(heal(&mut net).unwrap(), ["sales"]);
    }
}

#[test]
fn a_name_that_arrives_during_a_deletion_by_another_name_stays() {
    let mut net = TestCluster::new(3);
    upload(&mut net, 1, "scratch");
    net.loses = |letter| matches!(letter.message, Message::Answer { .. });
    let ticket = net.send(1, Request::Delete { id: table().id(), name: Some("scratch".into()) });
    upload(&mut net, 1, "sales");
    net.loses = |_| false;
    assert_eq!(heal(&mut net).unwrap(), ["sales"]);
    assert_eq!(net.replies[&ticket], Response::Found(table().id()));
}

#[test]
fn a_stale_replica_does_not_undo_the_deletion_of_an_earlier_version() {
    let mut net = TestCluster::new(3);
    upload(&mut net, 1, "sales");
    net.partition(&[3]);
    for node in [1, 2] {
        net.nodes.get_mut(&node).unwrap().catalog.update(table().id(), Record::delete);
    }
    upload(&mut net, 1, "again");
    delete(&mut net, 1, None);
    assert_eq!(heal(&mut net), None);
}

#[test]
fn a_token_is_on_every_node_and_its_deletion_overrides_everything() {
    let mut net = TestCluster::new(5);
    let token = Body::Token(Token::new("secret", Scope::Write, None));
    let (id, _) = net.create(1, token.clone());
    let (joining, _) = net.create(1, Body::Token(Token::new("other", Scope::Db, None)));
    assert_eq!((net.holders(id).len(), net.holders(joining).len()), (5, 3));
    net.partition(&[4, 5]);
    net.create(4, token);
    assert_eq!(net.request(1, Request::Delete { id, name: None }), Response::Done);
    heal(&mut net);
    assert!(net.nodes.values().all(|node| node.catalog.body(&id).is_none()));
}

#[test]
fn a_list_says_when_it_may_be_incomplete() {
    let mut net = TestCluster::new(5);
    upload(&mut net, 1, "sales");
    let holder = net.holders(table().id())[0];
    let small = split(&mut net);
    for (at, kind, expected) in [
        (small, RecordKind::Dataset, true),
        (small, RecordKind::Token, false),
        (holder, RecordKind::Dataset, false),
    ] {
        let ticket = net.send(at, Request::List { kind, after: None, limit: 9, search: None });
        let Response::Page { is_incomplete, .. } = net.replies[&ticket] else { panic!("not a page") };
        assert_eq!(is_incomplete, expected, "{kind:?} at {at}");
    }
    // An unreachable dataset does not stop the streams.
    assert!(net.nodes[&small].may_lack_resources() && !net.nodes[&small].may_lack_segments());
}

/// The uploads that a node has heard of, and those among them that it knows to be deleted.
#[derive(Clone, Default)]
struct Knowledge {
    uploads: BTreeSet<usize>,
    deleted: BTreeSet<usize>,
}

fn exchange(known: &mut [Knowledge], side: impl Fn(usize) -> bool) {
    let before = known.to_vec();
    for (n, own) in known.iter_mut().enumerate() {
        for (_, other) in before.iter().enumerate().filter(|(other, _)| side(*other) == side(n)) {
            own.uploads.extend(&other.uploads);
            own.deleted.extend(&other.deleted);
        }
    }
}

proptest! {
    /// Every node holds the table, so it knows what its side of each partition has known.
    #[test]
    fn uploads_and_deletions_in_partitions_are_an_observed_remove_set(
        steps in proptest::collection::vec((0..8_usize, 0..4_usize, any::<bool>()), 1..10),
    ) {
        // An owner may take 12 passes to compare with a replica again, and a few more to reach all of them.
        let settings = Settings { replication: 4, sweep: SECOND / 4, ..Settings::default() };
        let mut net = TestCluster::with(settings, 4);
        let mut known = vec![Knowledge::default(); 4];
        for (step, (sides, at, is_upload)) in steps.into_iter().enumerate() {
            let side = |n: usize| sides >> n & 1 == 1;
            net.partition(&Vec::from_iter((0..4).filter(|n| side(*n)).map(|n| n as u8 + 1)));
            net.advance(8);
            exchange(&mut known, side);
            if is_upload {
                upload(&mut net, at as u8 + 1, &step.to_string());
                known[at].uploads.insert(step);
            } else if delete(&mut net, at as u8 + 1, None) == Response::Done {
                known[at].deleted = known[at].uploads.clone();
            }
            exchange(&mut known, side);
        }
        exchange(&mut known, |_| true);
        let expected = Vec::from_iter(known[0].uploads.difference(&known[0].deleted).map(usize::to_string));
        let names = heal(&mut net);
        prop_assert_eq!(names.is_some(), !expected.is_empty(), "{:?}", names);
        prop_assert!(expected.iter().all(|name| names.iter().flatten().any(|own| own == name)), "{:?}", names);
    }
}

//! The segments of streams.

use super::{
    net::{TestCluster, member},
    *,
};
use crate::stream::Segment;

fn segment(retention_ms: i64) -> Body {
    Body::Dataset(Segment::new("hr:log".into(), retention_ms, Vec::new()).record())
}

fn count(net: &mut TestCluster, at: u8, stream: Option<&str>) -> usize {
    let list = Request::ListSegments { stream: stream.map(Into::into), after: None, limit: 9 };
    let Response::Page { entries, .. } = net.request(at, list) else { panic!() };
    entries.len()
}

fn restart(net: &mut TestCluster, n: u8) {
    let old = &net.nodes[&n];
    let records = old.catalog.ids().map(|id| (id, old.record(&id).unwrap().clone()));
    let mut node = Node::new(old.settings.clone(), member(n, 2), records);
    node.restore_members(
        old.members().map(|(member, _)| crate::member::KnownMember { member, moved: false }),
    );
    net.nodes.insert(n, node);
    net.update_membership();
}

#[test]
fn a_segment_is_listed_only_by_its_stream_and_leaves_no_tombstone_while_a_member_is_missing() {
    for nodes in [2, 4] {
        let mut net = TestCluster::new(nodes);
        net.partition(&[nodes]);
        let (id, _) = net.create(1, segment(1));
        for (stream, expected) in [(None, 1), (Some("hr:log"), 1), (Some("hr:lo"), 0)] {
            assert_eq!(count(&mut net, nodes - 1, stream), expected, "{stream:?}");
        }
        assert_eq!(net.nodes[&1].stats().data, 0);
        assert_eq!(net.request(1, Request::Delete { id, name: None }), Response::Done);
        net.advance(40);
        assert!(net.holders(id).is_empty(), "{nodes} nodes");
    }
}

#[test]
fn no_user_lists_segments() {
    let mut net = TestCluster::new(2);
    net.create(1, segment(1));
    assert_eq!(count(&mut net, 2, None), 1);
    let list = Request::ListSegments { stream: None, after: None, limit: 9 };
    let ticket = net.send_as(2, Authority::User(crate::ledger::Actor::new("hr", "", false)), list);
    assert!(matches!(&net.replies[&ticket], Response::Page { entries, .. } if entries.is_empty()));
}

#[test]
fn a_deleted_segment_neither_seems_unreachable_nor_returns_with_a_missing_member() {
    for (nodes, restarts) in [(2, 0), (4, 0), (4, 1), (4, 3)] {
        let mut net = TestCluster::new(nodes);
        let (id, _) = net.create(1, segment(1));
        net.partition(&[nodes]);
        (1..=restarts).for_each(|n| restart(&mut net, n));
        assert_eq!(net.request(1, Request::Delete { id, name: None }), Response::Done);
        net.advance(40);
        for node in net.nodes.values().take(usize::from(nodes) - 1) {
            assert!(
                !node.may_lack_resources()
                    && node.check_forget(member(nodes, 1).id) != Err(RemovalError::LastReplicas(1))
            );
        }
        net.partition(&[]);
        net.advance(10);
        assert_eq!(count(&mut net, nodes, None), 0, "{nodes} nodes, {restarts} restarts");
    }
}

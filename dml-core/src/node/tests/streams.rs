//! The segments of streams.

use super::{net::TestCluster, *};
use crate::stream::{Segment, list_request};

#[test]
fn a_segment_is_listed_only_by_its_stream_and_leaves_no_tombstone_while_a_member_is_missing() {
    for count in [2, 4] {
        let mut net = TestCluster::new(count);
        let (id, _) = net.create(1, Body::Dataset(Segment::new("hr:log".into(), 1, Vec::new()).record()));
        for (stream, expected) in [(None, 1), (Some("hr:log"), 1), (Some("hr:lo"), 0)] {
            let Response::Page { entries, .. } = net.request(2, list_request(stream, None)) else { panic!() };
            assert_eq!(entries.len(), expected, "{stream:?}");
        }
        assert_eq!(net.nodes[&1].stats().data, 0);
        net.kill(count);
        assert_eq!(net.request(1, Request::Delete { id, name: None }), Response::Done);
        net.advance(40);
        assert!((1..count).all(|n| net.nodes[&n].catalog.get(&id).is_none()), "{count} nodes");
    }
}

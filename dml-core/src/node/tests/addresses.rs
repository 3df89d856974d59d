//! Members whose addresses go to other nodes.

use super::{
    net::{TestCluster, member},
    *,
};
use crate::member::KnownMember;

const AWAY: NodeId = NodeId::new(3);

/// Returns a cluster in which node 4 has the address of the absent node 3, a table that was deleted meanwhile, and one that
/// only node 3 has.
fn reused_address(configure: fn(&mut Node)) -> (TestCluster, Digest, Digest) {
    let mut net = TestCluster::new(3);
    let (deleted, _) = net.create(1, Body::Dataset(sample_dataset(0)));
    net.partition(&[3]);
    let (unique, _) = net.create(3, Body::Dataset(sample_dataset(1)));
    assert_eq!(net.request(1, Request::Delete { id: deleted, name: None }), Response::Done);
    let newcomer = Member { address: member(3, 1).address, ..member(4, 1) };
    net.nodes.insert(4, Node::new(net.nodes[&1].settings.clone(), newcomer, []));
    net.nodes.values_mut().for_each(configure);
    net.update_membership();
    (net, deleted, unique)
}

fn return_elsewhere(net: &mut TestCluster) {
    let old = &net.nodes[&3];
    let records = old.catalog.ids().map(|id| (id, old.record(&id).unwrap().clone()));
    let me = Member { address: member(53, 1).address, ..member(3, 2) };
    net.nodes.insert(3, Node::new(old.settings.clone(), me, records));
    net.partition(&[]);
    net.advance(15);
}

fn live_replicas(net: &TestCluster, id: Digest) -> Vec<u8> {
    net.holders(id).into_iter().filter(|n| net.nodes[n].catalog.body(&id).is_some()).collect()
}

#[test]
fn a_shared_cluster_waits_for_a_member_whose_address_is_reused() {
    let (mut net, deleted, unique) = reused_address(Node::ignore_address_reuse);
    net.advance(120);
    assert!([1, 2, 4].iter().all(|n| net.nodes[n].replica_report().missing == [AWAY]));
    return_elsewhere(&mut net);
    assert_eq!([deleted, unique].map(|id| live_replicas(&net, id).len()), [0, 3]);
}

#[test]
fn a_member_that_is_presumed_lost_may_return_within_a_tombstones_lifetime() {
    let (mut net, deleted, unique) = reused_address(|node| node.settings.bury_after = 3600 * SECOND);
    net.nodes.get_mut(&1).unwrap().collect_tombstone_soon(deleted);
    net.advance(120);
    assert!(net.nodes[&1].replica_report().missing.is_empty(), "a rollout goes on");
    return_elsewhere(&mut net);
    assert_eq!([deleted, unique].map(|id| live_replicas(&net, id).len()), [0, 3]);
}

#[test]
fn a_member_that_returns_after_its_tombstones_revives_nothing_and_keeps_its_data() {
    let (mut net, deleted, unique) = reused_address(|_| {});
    net.advance(60);
    assert_eq!(net.holders(deleted), [3]);
    return_elsewhere(&mut net);
    assert!(net.nodes[&3].is_removed());
    assert_eq!([deleted, unique].map(|id| live_replicas(&net, id)), [[3], [3]]);
}

#[test]
fn any_node_can_prevent_the_removal_of_a_replaced_member() {
    let (mut net, deleted, unique) = reused_address(|_| {});
    net.nodes.get_mut(&2).unwrap().keep_replaced_members();
    net.advance(120);
    return_elsewhere(&mut net);
    assert_eq!([deleted, unique].map(|id| live_replicas(&net, id).len()), [0, 3]);
}

#[test]
fn data_stays_unreachable_when_another_member_moves_to_its_holders_address() {
    let mut net = TestCluster::with(Settings { replication: 1, ..Settings::default() }, 3);
    net.create(3, Body::Dataset(sample_dataset(0)));
    net.kill(3);
    net.handle(1, Event::Active(Member { address: member(3, 1).address, ..member(2, 2) }));
    assert!(net.nodes[&1].may_lack_resources());
}

#[test]
fn an_outdated_copy_of_a_member_is_ignored_after_a_restart() {
    let mut node = Node::new(Settings::default(), member(1, 1), []);
    let mut saved: Vec<KnownMember> = Vec::new();
    for effect in (1..=3).flat_map(|generation| node.handle(SECOND, Event::Active(member(2, generation)))) {
        if let Effect::Remember(Remembered { members, .. }) = effect {
            saved = members;
        }
    }
    let mut node = Node::new(Settings::default(), member(1, 2), []);
    node.restore_members(saved);
    node.handle(SECOND, Event::Active(member(2, 2)));
    assert!(node.is_alone());
}

#[test]
fn an_interruption_restarts_the_time_until_a_replaced_member_is_removed() {
    let (mut net, ..) = reused_address(|node| node.settings.bury_after = 100 * SECOND);
    net.advance(30);
    for (is_stopped, seconds) in [(true, 120), (false, 60)] {
        net.nodes.values_mut().for_each(|node| node.set_ledger_stopped(is_stopped));
        net.advance(seconds);
        assert!(net.nodes[&1].removed().is_empty());
    }
    net.advance(120);
    assert!(net.nodes[&1].removed().contains(&AWAY));
}

#[test]
fn an_interruption_on_one_node_restarts_that_time_too() {
    let (mut net, ..) = reused_address(|node| node.settings.bury_after = 100 * SECOND);
    for (is_stopped, seconds) in [(true, 150), (false, 60)] {
        net.nodes.get_mut(&2).unwrap().set_ledger_stopped(is_stopped);
        net.advance(seconds);
        assert!(net.nodes[&1].removed().is_empty());
    }
    net.advance(120);
    assert!(net.nodes[&1].removed().contains(&AWAY));
}

#[test]
fn a_worker_that_has_moved_is_listed_at_its_latest_address() {
    let mut net = TestCluster::new(2);
    for node in [1, 2] {
        let Request::Claim(claim) = claim("w", 1, 0) else { unreachable!() };
        net.request(node, Request::Claim(Claim { address: Some(member(50 + node, 1).address), ..claim }));
        net.advance(1);
    }
    for node in [1, 2] {
        let Response::Workers(workers) = net.request(node, Request::Workers) else { unreachable!() };
        assert_eq!(workers[0].address, Some(member(52, 1).address));
    }
}

//! Draining, forgetting and rebalancing nodes, and the report on replication.

use super::{
    net::{TestCluster, member},
    *,
};
use crate::{
    ledger::{LedgerId, Stamp},
    member::KnownMember,
};

fn id(n: u8) -> NodeId {
    NodeId::new(n.into())
}

impl TestCluster {
    pub(super) fn add_node(&mut self, n: u8) {
        let settings = self.nodes.values().next().expect("the cluster has a node").settings.clone();
        self.nodes.insert(n, Node::new(settings, member(n, 1), []));
        self.update_membership();
    }

    /// Calls a method of a node and performs the effects.
    fn call<T>(&mut self, n: u8, method: impl FnOnce(&mut Node) -> T) -> T {
        let result = method(self.nodes.get_mut(&n).expect("the node exists"));
        self.handle(n, Event::Tick);
        result
    }

    fn create_datasets(&mut self, count: u8) -> Vec<Digest> {
        (0..count).map(|n| self.create(1, Body::Dataset(sample_dataset(n))).0).collect()
    }

    fn create_content(&mut self) -> Digest {
        let stamp: Stamp =
            serde_json::from_value(serde_json::json!({ "origin": LedgerId::new(1), "epoch": 0 }))
                .expect("the stamp is valid");
        self.create(1, Body::Dataset(stamp.record(7, sample_dataset(200).chunks))).0
    }

    /// Plans and performs moves until none are left. Returns their number.
    fn rebalance(&mut self) -> usize {
        let mut count = 0;
        for _ in 0..10 {
            let plan =
                plan_rebalance(self.nodes.values().map(|node| (node.me.id, node.inventory())).collect());
            if plan.is_empty() {
                return count;
            }
            for (node, moves) in plan {
                count += moves.len();
                self.call(node.number() as u8, |node| node.start_moves(moves));
            }
            self.advance(12);
        }
        panic!("rebalancing does not end");
    }

    fn loads(&self) -> Vec<u64> {
        self.nodes.values().map(|node| node.stats().data).collect()
    }
}

#[test]
fn a_drained_node_leaves_and_running_work_continues() {
    let mut net = TestCluster::new(4);
    let datasets = net.create_datasets(12);
    let content = net.create_content();
    let (training, _) = net.create(1, dataset_and_training().1);
    net.request(1, Request::Delete { id: datasets[11], name: None });
    net.call(1, Node::start_drain).expect("three nodes remain");
    net.advance(5);
    net.call(1, Node::leave);
    net.deliver_all();
    assert!(net.nodes[&1].is_removed());
    let create = Request::create(Body::Dataset(sample_dataset(99)), None);
    assert_eq!(net.request(1, create), Response::Refused(Refusal::NoAnswer));
    net.kill(1);
    for root in datasets.into_iter().chain([content, training]) {
        assert_eq!(net.holders(root), [2, 3, 4]);
    }
    assert!(net.nodes.values().all(|node| node.members().count() == 2));
    net.run_workers(&[2]);
    assert!(!net.nodes[&2].is_unfinished(training));
    net.assert_converged(3);
}

#[test]
fn drains_never_go_below_the_replication_factor() {
    let mut net = TestCluster::new(3);
    let datasets = net.create_datasets(4);
    assert_eq!(net.call(1, Node::start_drain), Err(RemovalError::TooFewNodes { remaining: 2, required: 3 }));
    // Neither node knows of the other's drain when it starts its own.
    net.add_node(4);
    net.call(1, Node::start_drain).expect("three nodes seem to remain");
    net.call(2, Node::start_drain).expect("three nodes seem to remain");
    net.advance(30);
    for n in [1, 2] {
        net.call(n, Node::leave);
        assert!(net.nodes[&n].removed().is_empty());
    }
    assert!(datasets.iter().all(|root| net.holders(*root).len() >= 3));
    net.call(2, Node::cancel_drain);
    net.advance(30);
    assert!(net.nodes[&1].is_drained());
    net.assert_converged(3);
}

#[test]
fn a_cluster_that_may_shrink_keeps_everything_on_all_remaining_nodes() {
    let mut net = TestCluster::new(3);
    let datasets = net.create_datasets(4);
    net.call(1, Node::allow_shrinking);
    net.call(1, Node::start_drain).expect("two nodes remain");
    net.advance(30);
    assert!(net.nodes[&1].is_drained());
    assert!(datasets.iter().all(|root| net.holders(*root) == [2, 3]));

    let mut net = TestCluster::new(3);
    net.create_datasets(4);
    net.partition(&[3]);
    net.call(1, Node::allow_shrinking);
    assert_eq!(net.call(1, Node::start_drain), Err(RemovalError::TooFewNodes { remaining: 1, required: 2 }));
}

#[test]
fn a_missing_node_does_not_lower_the_replicas_of_content() {
    let mut net = TestCluster::new(5);
    net.partition(&[5]);
    net.create_content();
    assert_eq!(net.call(1, Node::start_drain), Err(RemovalError::TooFewNodes { remaining: 3, required: 4 }));
}

#[test]
fn a_forgotten_node_does_not_block_tombstone_gc_or_undo_a_deletion() {
    let mut net = TestCluster::new(4);
    let root = net.create_datasets(1)[0];
    let lost = *net.holders(root).last().expect("the dataset has holders");
    net.partition(&[lost]);
    net.request(1, Request::Delete { id: root, name: None });
    net.advance(60);
    assert!(net.nodes[&1].record(&root).is_some(), "the tombstone waits for the missing node");
    assert_eq!(net.nodes[&1].check_forget(id(lost)), Ok(()));
    net.call(1, |node| node.forget([id(lost)]));
    net.advance(60);
    assert_eq!(net.holders(root), [lost]);
    net.partition(&[]);
    net.advance(10);
    assert_eq!(net.holders(root), [lost]);
    assert!(net.nodes[&lost].is_removed());
    net.kill(lost);
    net.add_node(9);
    assert!(net.nodes[&9].removed().contains(&id(lost)));
}

#[test]
fn forgetting_is_refused_if_it_could_lose_data() {
    let mut net = TestCluster::with(Settings { replication: 1, ..Settings::default() }, 2);
    net.create(2, Body::Dataset(sample_dataset(0)));
    net.kill(2);
    assert_eq!(net.nodes[&1].check_forget(id(2)), Err(RemovalError::LastReplicas(1)));
    assert_eq!(net.nodes[&1].replica_report().unreachable, 1);
    let mut restarted = Node::new(net.nodes[&1].settings.clone(), member(1, 2), []);
    restarted.restore_members([KnownMember { member: member(2, 1), moved: false }]);
    assert_eq!(restarted.check_forget(id(2)), Err(RemovalError::UnknownReplicas(1)));

    let mut net = TestCluster::new(3);
    net.kill(3);
    assert_eq!(
        net.nodes[&1].check_forget(id(3)),
        Err(RemovalError::TooFewNodes { remaining: 2, required: 3 })
    );
}

#[test]
fn rebalancing_fills_new_nodes_with_no_needless_move() {
    let mut net = TestCluster::new(3);
    let datasets = net.create_datasets(20);
    net.add_node(4);
    net.add_node(5);
    net.advance(10);
    assert_eq!(net.loads(), [20, 20, 20, 0, 0]);
    assert_eq!(net.rebalance(), 24);
    assert_eq!(net.loads(), [12; 5]);
    assert!(datasets.iter().all(|root| net.holders(*root).len() == 3 && net.owners(*root).len() == 1));
    net.assert_converged(3);
}

#[test]
fn surplus_replicas_stay_until_a_rebalance_trims_them() {
    let mut net = TestCluster::new(5);
    let dataset = net.create_datasets(1)[0];
    let content = net.create_content();
    for away in 1..=5 {
        net.partition(&[away]);
        net.advance(3);
    }
    net.partition(&[]);
    net.advance(30);
    assert!(net.holders(dataset).len() > 3 && net.holders(content).len() == 5);
    net.rebalance();
    assert_eq!([dataset, content].map(|root| net.holders(root).len()), [3, 4]);
}

#[test]
fn rebalancing_weighs_bytes_and_respects_free_space() {
    let mut net = TestCluster::with(Settings { replication: 1, ..Settings::default() }, 1);
    net.create_datasets(10);
    let sized = |n: u8, bytes| Dataset {
        chunks: vec![Chunk { digest: Digest::of(&[n]), rows: 9, bytes }],
        ..sample_dataset(0)
    };
    let (large, _) = net.create(1, Body::Dataset(sized(100, 1 << 30)));
    net.add_node(2);
    let moved = |free| {
        let mut inventories: BTreeMap<_, _> =
            net.nodes.values().map(|node| (node.me.id, node.inventory())).collect();
        inventories.values_mut().for_each(|inventory| inventory.free = free);
        plan_rebalance(inventories)[&id(1)].iter().map(|it| it.root).collect::<Vec<_>>()
    };
    assert_eq!(moved(u64::MAX), [large]);
    assert_eq!(moved(1 << 20).len(), 10, "only the small datasets fit");
}

#[test]
fn contradictory_moves_keep_the_replication_factor() {
    let mut net = TestCluster::new(4);
    let root = net.create_datasets(1)[0];
    net.partition(&[1]);
    net.advance(3);
    net.partition(&[]);
    assert_eq!(net.holders(root), [1, 2, 3, 4]);
    for n in 1..=4 {
        let keepers = (1..=4).filter(|other| *other != n).map(id).collect();
        net.call(n, |node| node.start_moves(vec![ReplicaMove { root, keepers }]));
    }
    net.deliver_all();
    assert!(net.holders(root).len() >= 3);
}

#[test]
fn a_long_poll_follows_a_replica_that_moves() {
    let mut net = TestCluster::new(3);
    let root = net.create_datasets(1)[0];
    net.add_node(4);
    let Response::Family { version, .. } = net.request(1, watch(root, 0)) else {
        panic!("the dataset exists")
    };
    let tickets = [1, 2].map(|n| net.send(n, watch(root, version)));
    net.call(1, |node| node.start_moves(vec![ReplicaMove { root, keepers: [2, 3, 4].map(id).into() }]));
    net.deliver_all();
    assert_eq!(net.holders(root), [2, 3, 4]);
    assert!(tickets.iter().all(|ticket| matches!(net.replies[ticket], Response::Family { .. })));
}

#[test]
fn the_report_counts_missing_and_stale_replicas() {
    let mut net = TestCluster::new(3);
    let root = net.create_datasets(2)[0];
    net.kill(3);
    net.nodes.insert(4, Node::new(Settings::default(), member(4, 1), []));
    net.handle(1, Event::Active(member(4, 1)));
    let report = net.nodes[&1].replica_report();
    assert_eq!((report.under_replicated, report.is_synchronized, report.missing), (2, false, vec![id(3)]));
    net.update_membership();
    net.advance(30);
    let is_replicated = |net: &TestCluster| {
        let mut reports = net.nodes.values().map(Node::replica_report);
        reports.all(|report| report.under_replicated == 0 && report.is_synchronized)
    };
    assert!(is_replicated(&net));

    // Node 2 returns with all its replicas, but has missed a change to one of them.
    net.partition(&[2]);
    net.request(1, Request::create(Body::Dataset(sample_dataset(0)), Some("renamed".into())));
    net.partition(&[]);
    assert!(!is_replicated(&net));
    net.advance(30);
    assert!(is_replicated(&net));
    assert_eq!(net.nodes[&2].record(&root), net.nodes[&1].record(&root));
}

#[test]
fn a_pending_write_does_not_hide_an_existing_resource_from_the_report() {
    let mut net = TestCluster::new(3);
    net.create_datasets(1);
    net.kill(3);
    // Node 4 never responds, so both writes stay pending.
    net.handle(1, Event::Active(member(4, 1)));
    for n in [0, 1] {
        net.send(1, Request::create(Body::Dataset(sample_dataset(n)), Some("y".into())));
    }
    assert_eq!(net.nodes[&1].pending_writes.len(), 2);
    assert_eq!(net.nodes[&1].replica_report().under_replicated, 1);
}

#[test]
fn an_unwritable_node_is_expected_to_hold_only_what_the_replication_factor_needs() {
    let mut net = TestCluster::new(4);
    net.handle(4, Event::Full(true));
    net.deliver_all();
    net.create_content();
    net.create_datasets(1);
    assert_eq!(net.nodes[&1].replica_report().under_replicated, 0);
    net.kill(3);
    assert_eq!(net.nodes[&1].replica_report().under_replicated, 2);
}

#[test]
fn a_last_replica_is_not_forgotten_because_another_node_has_its_address() {
    let mut net = TestCluster::with(Settings { replication: 1, ..Settings::default() }, 2);
    net.create(2, Body::Dataset(sample_dataset(0)));
    net.kill(2);
    net.handle(1, Event::Active(Member { id: id(3), ..member(2, 1) }));
    assert_eq!(net.nodes[&1].check_forget(id(2)), Err(RemovalError::LastReplicas(1)));
}

#[test]
fn a_node_is_needed_for_its_last_replicas_and_not_for_those_that_it_lacks() {
    let mut net = TestCluster::new(3);
    net.handle(3, Event::Full(true));
    net.deliver_all();
    net.create(1, Body::Dataset(sample_dataset(0)));
    net.advance(11);
    assert_eq!(net.nodes[&1].replica_report().under_replicated, 1);
    assert!(!net.nodes[&1].may_hold_last_replica(id(3)));

    net.handle(1, Event::Full(true));
    net.deliver_all();
    net.partition(&[2]);
    net.create(2, Body::Dataset(sample_dataset(1)));
    net.partition(&[]);
    net.advance(11);
    assert!(net.nodes[&1].may_hold_last_replica(id(2)));
    net.handle(1, Event::Full(false));
    net.advance(11);
    assert!(!net.nodes[&1].may_hold_last_replica(id(2)));
}

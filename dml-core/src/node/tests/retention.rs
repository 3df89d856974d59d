//! Marks, plans, and removals that race with other requests.

use alloc::collections::BTreeMap;

use super::{net::TestCluster, *};
use crate::{
    ledger::{Actor, Key, Namespace},
    record::Annotation,
    retention::{self, LedgerState, Marks, Policy, RecordChange, RunHistory, RunStamp, Target},
};

fn user(owner: &str) -> Actor {
    Actor::new(owner, "a user", false)
}

fn workflow(name: &str) -> Key {
    Key::parse(Namespace::Workflow, name, "hr").unwrap()
}

fn run(name: &str, started_ms: u64) -> Actor {
    let stamp = RunStamp { workflow: workflow(name), started_ms, is_temporary: true };
    Actor { run: Some(stamp.into()), ..user("hr") }
}

fn table(n: u8) -> Body {
    Body::Dataset(sample_dataset(n))
}

/// Creates a resource through a node. Without an actor, it has no marks.
fn create(net: &mut TestCluster, at: u8, body: Body, name: &str, actor: Option<&Actor>) -> Digest {
    let id = body.id();
    let marks = actor.map(Marks::created_by);
    let ticket = net.send(at, Request::Create(Create { marks, ..Create::new(body, Some(name.into())) }));
    assert!(matches!(net.replies[&ticket], Response::Created { .. }));
    id
}

fn apply(net: &mut TestCluster, (id, change): (Digest, RecordChange)) -> bool {
    net.request(1, Request::Retain { id, change }) == Response::Done
}

/// Plans on the first node. The runs of `w` that started before 5,000 have expired.
fn plan(net: &TestCluster, policy: &Policy) -> Vec<(Digest, RecordChange)> {
    let pages = (0..3).flat_map(|page| net.nodes[&1].summaries(page, 3));
    let summaries = BTreeMap::from_iter(pages.map(|summary| (summary.id, summary)));
    let history = RunHistory { exists: true, kept_from_ms: Some(5000), expired_ms: Some(900) };
    let ledger = LedgerState { histories: [(workflow("w"), history)].into(), ..LedgerState::default() };
    let removals = retention::Plan::new(policy, &summaries, &ledger, 9000).removals.into_iter();
    let change = |target| if let Target::Record(_, id, change) = target { Some((id, change)) } else { None };
    removals.filter_map(|removal| change(removal.target)).collect()
}

fn planned_ids(net: &TestCluster, policy: &Policy) -> Vec<Digest> {
    plan(net, policy).into_iter().map(|(id, _)| id).collect()
}

#[test]
fn any_other_creator_keeps_a_resource_whether_before_after_or_during_the_cleanup() {
    let expired = run("w", 1);
    for other in [None, Some(user("hr")), Some(run("another", 1)), Some(run("w", 5000))] {
        let mut net = TestCluster::new(3);
        create(&mut net, 2, table(0), "a", other.as_ref());
        create(&mut net, 1, table(0), "a", Some(&expired));
        let id = create(&mut net, 1, table(1), "b", Some(&expired));
        assert_eq!(planned_ids(&net, &Policy::Cleanup), [id]);
        let outdated = plan(&net, &Policy::Cleanup).remove(0);
        create(&mut net, 3, table(1), "b", other.as_ref());
        assert!(!apply(&mut net, outdated), "{other:?}");
        assert!(plan(&net, &Policy::Cleanup).is_empty(), "{other:?}");
    }
}

#[test]
fn a_use_an_edit_or_a_restore_stops_a_planned_removal() {
    let mut net = TestCluster::new(3);
    let ids = [0, 1, 2].map(|n| create(&mut net, 1, table(n), &n.to_string(), Some(&run("w", 1))));
    let outdated = plan(&net, &Policy::Cleanup);
    assert_eq!(outdated.len(), 3);
    assert!(apply(&mut net, (ids[0], RecordChange::Mark(Marks::used_by(&user("hr"))))));
    net.request(2, Request::annotate(table(1), Annotation::Edit("tag".into())));
    let restored = vec![net.nodes[&1].record(&ids[2]).unwrap().clone()];
    net.send(1, Request::Create(Create { restored, ..Create::new(table(2), None) }));
    assert!(!outdated.into_iter().any(|removal| apply(&mut net, removal)));
    assert!(plan(&net, &Policy::Cleanup).is_empty());
}

#[test]
fn a_creation_on_the_other_side_of_a_partition_outlives_the_removal() {
    for (has_replica, is_created_again) in [(true, false), (false, false), (true, true), (false, true)] {
        let mut net = TestCluster::new(3);
        if !has_replica {
            net.partition(&[3]);
        }
        let (dataset, training) = dataset_and_training();
        let bodies = [dataset, training];
        let ids = bodies.clone().map(|body| create(&mut net, 1, body, "w.step", Some(&run("w", 1))));
        let unwanted = create(&mut net, 1, table(1), "other", Some(&run("w", 1)));
        assert_eq!(planned_ids(&net, &Policy::Cleanup), [unwanted], "a running training keeps its dataset");
        net.advance(3);
        net.run_workers(&[1]);
        net.partition(&[3]);
        for body in bodies {
            create(&mut net, 3, body, "mine", Some(&user("hr")));
        }
        net.advance(3);
        net.run_workers(&[3]);
        let removals = plan(&net, &Policy::Cleanup);
        assert_eq!((removals.len(), removals[0].0), (3, ids[1]));
        assert!(removals.into_iter().all(|removal| apply(&mut net, removal)));
        if is_created_again {
            create(&mut net, 1, table(0), "w.step", Some(&run("w", 2)));
        }
        net.partition(&[]);
        net.advance(20);
        for node in net.nodes.values() {
            assert!(ids.iter().all(|id| node.record(id).unwrap().names.assigned_at("mine").is_some()));
            assert_eq!(node.catalog.finished_models(ids[1]).len(), 1);
            assert!(node.catalog.body(&unwanted).is_none());
        }
    }
}

#[test]
fn only_the_names_of_expired_runs_leave_a_resource_that_stays() {
    let mut net = TestCluster::new(1);
    let id = create(&mut net, 1, table(0), "earlier", None);
    for name in ["earlier", "day-1", "day-2", "adopted"] {
        create(&mut net, 1, table(0), name, Some(&run("w", 1)));
    }
    let outdated = plan(&net, &Policy::Cleanup);
    create(&mut net, 1, table(0), "adopted", Some(&user("hr")));
    // The node's clock is behind the start of this run.
    create(&mut net, 1, table(0), "day-2", Some(&run("w", 5000)));
    let applied: Vec<bool> = outdated.into_iter().map(|removal| apply(&mut net, removal)).collect();
    assert_eq!(applied, [false, true, false]);
    assert!(net.nodes[&1].record(&id).unwrap().names.all().eq(["adopted", "day-2", "earlier"]));
    assert!(plan(&net, &Policy::Cleanup).is_empty());
}

#[test]
fn a_prune_spares_other_owners_recent_uses_and_the_meaning_of_names() {
    let mut net = TestCluster::new(1);
    create(&mut net, 1, table(0), "unknown", None);
    create(&mut net, 1, table(1), "reused", Some(&user("sales")));
    let [_, _, recent, own] = [(1, "both"), (2, "reused"), (3, "recent"), (4, "own")]
        .map(|(n, name)| create(&mut net, 1, table(n), name, Some(&user("hr"))));
    net.advance(2);
    assert!(apply(&mut net, (recent, RecordChange::Mark(Marks::used_by(&user("hr"))))));
    assert_eq!(planned_ids(&net, &Policy::Prune { until_ms: 2000, owner: Some("hr".into()) }), [own]);
    assert_eq!(plan(&net, &Policy::Prune { until_ms: 2000, owner: None }).len(), 4);
    assert!(plan(&net, &Policy::Prune { until_ms: 999, owner: None }).is_empty());
}

#[test]
fn a_tombstone_keeps_the_marks_and_lasts_only_a_minute() {
    for nodes in [1, 3] {
        let mut net = TestCluster::with(Settings::default(), nodes);
        let deleted = create(&mut net, 1, table(1), "b", None);
        net.request(1, Request::Delete { id: deleted, name: None });
        let id = create(&mut net, 1, table(0), "a", Some(&run("w", 7)));
        let removal = plan(&net, &Policy::Cleanup).remove(0);
        let live = net.nodes[&1].record(&id).unwrap().names.clone();
        assert!(apply(&mut net, removal));
        let dead = &net.nodes[&1].record(&id).unwrap().names;
        assert_eq!(live.marks.temporary_creators().map(|(_, at)| at).collect::<Vec<_>>(), [7]);
        for mark in [retention::Mark::Origin(1000), retention::Mark::Changed] {
            assert_eq!(live.marks.time(&mark), Some(1000));
        }
        assert_eq!(dead.removed_marks, Marks::of(&live));
        net.advance(45);
        assert_eq!((net.holders(id).len(), net.holders(deleted).len()), (0, usize::from(nodes)));
    }
}

const PRUNE_ALL: Policy = Policy::Prune { until_ms: u64::MAX, owner: None };

fn prune(net: &mut TestCluster) {
    let removals = plan(net, &PRUNE_ALL);
    assert!(!removals.is_empty() && removals.into_iter().all(|removal| apply(net, removal)));
}

fn heal(net: &mut TestCluster) {
    net.partition(&[]);
    net.advance(20);
    net.assert_converged(3);
}

/// Returns `true` if a name resolves to a resource on every node.
fn resolves(net: &mut TestCluster, name: &str, body: &Body) -> bool {
    let find = Request::Find { kind: body.kind(), text: name.into() };
    (1..=3).all(|at| net.request(at, find.clone()) == Response::Found(body.id()))
}

/// Marks a resource, as a training, a study, a prediction, a task or a registration does with its inputs.
fn mark_used(net: &mut TestCluster, at: u8, body: Body) {
    let change = RecordChange::Mark(Marks::used_by(&user("hr")));
    assert_eq!(net.request(at, Request::Retain { id: body.id(), change }), Response::Done);
}

fn edit(net: &mut TestCluster, at: u8, body: Body) {
    let edit = Annotation::Edit(format!("tag {at}"));
    assert_eq!(net.request(at, Request::annotate(body, edit)), Response::Done);
}

fn add_name(net: &mut TestCluster, at: u8, body: Body) {
    create(net, at, body, &format!("name {at}"), Some(&user("hr")));
}

/// Returns a cluster with the table `sales`, and with node 3 cut off.
fn partitioned_table() -> TestCluster {
    let mut net = TestCluster::new(3);
    create(&mut net, 1, table(0), "sales", Some(&user("hr")));
    net.partition(&[3]);
    net.advance(1);
    net
}

#[test]
fn a_use_on_the_other_side_of_a_partition_keeps_a_pruned_table_and_its_name() {
    for (kind, use_at) in [mark_used, edit, add_name].into_iter().enumerate() {
        for has_later_use in [false, true] {
            let mut net = partitioned_table();
            use_at(&mut net, 3, table(0));
            net.advance(1);
            if has_later_use {
                use_at(&mut net, 1, table(0));
            }
            prune(&mut net);
            net.advance(60);
            heal(&mut net);
            assert!(resolves(&mut net, "sales", &table(0)), "use {kind}, later use: {has_later_use}");
            prune(&mut net);
            net.advance(60);
            assert!(net.holders(table(0).id()).is_empty(), "a prune that has observed the use is final");
        }
    }
}

#[test]
fn an_earlier_use_that_arrives_after_the_plan_stops_the_removal() {
    let mut net = partitioned_table();
    mark_used(&mut net, 3, table(0));
    net.advance(1);
    mark_used(&mut net, 1, table(0));
    let outdated = plan(&net, &PRUNE_ALL).remove(0);
    heal(&mut net);
    assert!(!apply(&mut net, outdated));
}

#[test]
fn a_use_that_the_plan_has_observed_does_not_undo_the_removal() {
    let mut net = partitioned_table();
    edit(&mut net, 3, table(0));
    let summary = net.nodes[&3].summarize(table(0).id()).unwrap();
    assert!(apply(&mut net, (summary.id, summary.removal())));
    heal(&mut net);
    assert!(net.nodes.values().all(|node| node.catalog.body(&summary.id).is_none()));
}

#[test]
fn a_use_is_durable_before_it_is_acknowledged_in_a_partition() {
    let mut node = partitioned_table().nodes.remove(&3).unwrap();
    let request =
        Request::Retain { id: table(0).id(), change: RecordChange::Mark(Marks::used_by(&user("hr"))) };
    node.ingest(node.now, Event::Request { ticket: 9, request, authority: Authority::Cluster, time_ms: 0 });
    let done = Effect::Reply(9, Response::Done);
    assert!(!node.act().contains(&done));
    assert!(node.handle(node.now, Event::Persisted(node.write_seq)).contains(&done));
}

#[test]
fn a_resource_that_outlives_a_prune_keeps_what_it_depends_on() {
    for (edited, expected) in
        [(1, [true, true, false, false]), (2, [true, true, true, false]), (3, [true, true, false, true])]
    {
        let mut net = TestCluster::new(3);
        let (dataset, training) = dataset_and_training();
        let spec = StudySpec {
            training: TrainingSpec { models: Vec::new(), ..training.as_training().unwrap().spec.clone() },
            spaces: spaces(),
            strategy: study::Strategy::Random,
            trials: 1,
            reduction: 1,
            metric: "rmse".into(),
            keep: 1,
            search: Plan::sequential(1),
        };
        let study = Body::Study(Study { spec, priority: 0, stops: 0 });
        let bodies = [dataset, training, study, prediction(Digest::of(b"model"), 1)];
        let ids = bodies.clone().map(|body| create(&mut net, 1, body, "x", Some(&user("hr"))));
        net.run_workers(&[1]);
        assert!(apply(&mut net, (ids[1], RecordChange::Mark(retention::Mark::Study(ids[2]).into()))));
        let model = net.nodes[&1].catalog.finished_models(ids[1])[0];
        let inputs = Annotation::inputs(&BTreeMap::from([("model_id", model)]));
        let response = net.request(1, Request::annotate(bodies[3].clone(), inputs));
        assert!(matches!(response, Response::Created { .. }));

        net.partition(&[3]);
        edit(&mut net, 3, bodies[edited].clone());
        prune(&mut net);
        heal(&mut net);
        assert_eq!(bodies.map(|body| resolves(&mut net, "x", &body)), expected);
    }
}

#[test]
fn an_unused_replica_does_not_undo_the_prune_of_a_later_generation() {
    for is_pruned_twice in [false, true] {
        let mut net = TestCluster::new(3);
        let id = create(&mut net, 1, table(0), "sales", Some(&user("hr")));
        edit(&mut net, 1, table(0));
        net.partition(&[3]);
        if is_pruned_twice {
            prune(&mut net);
        } else {
            net.request(1, Request::Delete { id, name: None });
        }
        net.advance(1);
        add_name(&mut net, 1, table(0));
        prune(&mut net);
        heal(&mut net);
        assert!(net.nodes.values().all(|node| node.catalog.body(&id).is_none()));
    }
}

#[test]
fn a_use_does_not_undo_an_explicit_deletion() {
    let mut net = partitioned_table();
    edit(&mut net, 3, table(0));
    net.request(1, Request::Delete { id: table(0).id(), name: None });
    heal(&mut net);
    assert!(net.nodes.values().all(|node| node.catalog.body(&table(0).id()).is_none()));
}

#[test]
fn the_prune_of_an_earlier_node_yields_only_to_a_use() {
    for is_used in [false, true] {
        let mut net = TestCluster::new(3);
        let id = create(&mut net, 1, table(0), "sales", Some(&user("hr")));
        edit(&mut net, 1, table(0));
        net.partition(&[3]);
        if is_used {
            edit(&mut net, 3, table(0));
        }
        for node in net.nodes.values_mut().take(2) {
            node.catalog.update(id, |record| {
                let observed = Marks::of(&record.names);
                record.delete_observed();
                observed.store_as_removed(&mut record.names);
            });
            node.record_change(id, None);
        }
        heal(&mut net);
        assert_eq!(resolves(&mut net, "sales", &table(0)), is_used);
    }
}

#[test]
fn a_prune_yields_to_a_use_at_an_earlier_node() {
    let mut net = partitioned_table();
    let mark = |record: &mut Record| Marks::used_by(&user("hr")).add_to(&mut record.names, 2000);
    net.nodes.get_mut(&3).unwrap().catalog.update(table(0).id(), mark);
    prune(&mut net);
    heal(&mut net);
    assert!(resolves(&mut net, "sales", &table(0)));
}

#[test]
fn a_removal_records_the_counters_of_uses() {
    let mut net = TestCluster::new(1);
    let id = create(&mut net, 1, table(0), "sales", None);
    edit(&mut net, 1, table(0));
    edit(&mut net, 1, table(0));
    let counter = crate::record::Counter::Node(NodeId::new(1), 0x1_0000_0002);
    let counters = crate::record::Counters::from(vec![(counter, 0x1_0000_0003)]);
    assert_eq!(net.nodes[&1].record(&id).unwrap().names.uses, counters);
    prune(&mut net);
    let deletions = &net.nodes[&1].record(&id).unwrap().names.deletions;
    assert_eq!(deletions.uses, retention::Uses { counters, changed_ms: 1001 });
    assert_eq!(deletions.removed_life, 2);
}

#[test]
fn a_use_does_not_wait_for_other_replicas() {
    let mut net = partitioned_table();
    net.loses = |_| true;
    mark_used(&mut net, 1, table(0));
}

#[test]
fn a_deletion_that_has_observed_a_use_outlasts_the_prune_that_has_not() {
    let mut net = TestCluster::new(3);
    let id = create(&mut net, 1, table(0), "sales", Some(&user("hr")));
    net.partition(&[2, 3]);
    add_name(&mut net, 2, table(0));
    edit(&mut net, 2, table(0));
    prune(&mut net);
    net.partition(&[2]);
    net.advance(20);
    assert!(net.nodes[&1].catalog.body(&id).is_some());
    assert_eq!(net.request(2, Request::Delete { id, name: None }), Response::Done);
    heal(&mut net);
    assert!(net.nodes.values().all(|node| node.catalog.body(&id).is_none()));
}

#[test]
fn two_prunes_that_meet_yield_to_a_use_that_neither_has_observed() {
    for is_used in [true, false] {
        let mut net = TestCluster::new(3);
        let id = create(&mut net, 1, table(0), "sales", Some(&user("hr")));
        net.partition(&[2, 3]);
        add_name(&mut net, 2, table(0));
        prune(&mut net);
        // The upload outlives the first prune, while node 2 prunes it too.
        net.partition(&[2]);
        net.advance(20);
        assert!(net.nodes[&1].catalog.body(&id).is_some());
        let change = net.nodes[&2].summarize(id).unwrap().removal();
        assert_eq!(net.request(2, Request::Retain { id, change }), Response::Done);

        net.partition(&[3]);
        if is_used {
            edit(&mut net, 3, table(0));
        }
        net.advance(20);
        assert!(net.nodes[&1].catalog.body(&id).is_none());
        heal(&mut net);
        assert_eq!(resolves(&mut net, "sales", &table(0)), is_used);
    }
}

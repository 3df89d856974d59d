//! Tests of what accumulates over time: finished trainings, names, edits and metadata.

use super::{net::*, *};
use crate::{
    Effort, Recipe,
    digest_summary::resource_digest,
    record::{Annotation, Names},
};

fn named(table: u8, name: &str) -> Request {
    Request::create(Body::Dataset(sample_dataset(table)), Some(name.into()))
}

fn find(net: &mut TestCluster, kind: RecordKind, text: &str) -> Option<Digest> {
    let response = net.request(2, Request::Find { kind, text: text.into() });
    if let Response::Found(id) = response { Some(id) } else { None }
}

fn names(net: &TestCluster, node: u8) -> Names {
    net.nodes[&node].record(&sample_dataset(0).id()).unwrap().names.clone()
}

fn uncompressed(net: &TestCluster) -> Vec<usize> {
    net.nodes.values().map(|node| node.catalog.uncompressed_records()).collect()
}

/// Sends a request, applies its writes to `disk`, and returns the work that it assigns.
fn write(node: &mut Node, disk: &mut BTreeMap<Digest, Record>, request: Request) -> Option<Assignment> {
    let mut effects =
        node.handle(SECOND, Event::Request { ticket: 1, request, authority: Authority::Cluster, time_ms: 1 });
    effects.extend(node.handle(SECOND, Event::Persisted(node.write_seq)));
    let mut assigned = None;
    for effect in effects {
        if let Effect::Persist { records, .. } = effect {
            disk.extend(records.into_iter().map(|(id, record)| (id, record.unwrap())));
        } else if let Effect::Reply(_, Response::Work(mut work)) = effect {
            assigned = work.pop();
        }
    }
    assigned
}

#[test]
fn archived_jobs_equal_those_on_disk_also_after_a_restart() {
    let fast = training(&[SINGLE_UNIT; 2], 0);
    let mut best = fast.clone();
    best.spec.validation = Validation::Folds(3);
    best.spec
        .models
        .iter_mut()
        .for_each(|model| model.params = Recipe::new(Effort::Best).apply(&model.params));
    let spec = StudySpec {
        training: training(&[], 0).spec,
        spaces: spaces(),
        strategy: study::Strategy::Random,
        trials: 1,
        reduction: 4,
        metric: "rmse".into(),
        keep: 1,
        search: SINGLE_UNIT,
    };
    for (body, failing) in [
        (Body::Training(fast), ""),
        (Body::Training(best.clone()), ""),
        (Body::Training(best), "fit/0/1"),
        (Body::Study(Study { spec, priority: 0, stops: 0 }), ""),
    ] {
        let id = body.id();
        let mut node = TestNode::new().node;
        let mut disk = BTreeMap::new();
        write(&mut node, &mut disk, named(0, "table"));
        write(&mut node, &mut disk, Request::create(body, None));
        while let Some(unit) = write(&mut node, &mut disk, claim("w", 1, 0)) {
            let failure = report(unit.lease, WorkOutcome::Failed("bad input".into()));
            let outcome = if unit.spec.role == failing { failure } else { success_report(unit.lease) };
            write(&mut node, &mut disk, outcome);
        }
        let restarted = TestNode::with(disk.clone()).node;
        disk.remove(&sample_dataset(0).id());
        assert!(disk.len() > 2);
        for node in [node, restarted] {
            assert_eq!(node.catalog.uncompressed_records(), 2, "only the roots remain");
            // This is how a node without archives computes it.
            assert_eq!(
                node.catalog.digest(id),
                resource_digest(disk.iter().map(|(id, record)| (*id, record)))
            );
            assert!(disk.iter().all(|(id, record)| node.record(id) == Some(record)));
            assert!(disk.values().flat_map(Record::blobs).all(|blob| node.refers_to(&blob)));
            check_invariants(&node);
        }
    }
}

#[test]
fn scans_and_lookups_decode_no_archive() {
    let mut net = TestCluster::new(3);
    net.request(1, named(0, "table"));
    let mut ids = Vec::new();
    for seed in 0..20 {
        ids.insert(0, net.create(1, Body::Training(training(&[SINGLE_UNIT], seed))).0);
        net.run_workers(&[1]);
    }
    for cut in [&[1][..], &[]] {
        net.partition(cut);
        net.advance(15);
    }
    assert_eq!(find(&mut net, RecordKind::Training, "x"), Some(ids[0]));
    assert_eq!(net.request(2, Request::Bearers { name: "x".into() }), Response::Bearers(ids[..16].into()));
    assert_eq!(net.nodes[&1].catalog.find(RecordKind::Training, "x", None).len(), 16);
    let model = ids[0].child("fit/0/0");
    assert_eq!(find(&mut net, RecordKind::Model, "x/tree"), Some(model));
    assert_eq!(find(&mut net, RecordKind::Model, &model.short()), Some(model));
    net.request(
        1,
        Request::List { kind: RecordKind::Model, after: None, limit: 9, search: Some("y".into()) },
    );
    assert!(
        matches!(net.request(1, watch(ids[0], 0)), Response::Family { entries, .. } if entries.len() == 5)
    );
    assert_eq!(net.request(1, Request::Leases { id: ids[0] }), Response::Leases(Vec::new()));
    assert_eq!(uncompressed(&net), [21; 3]);
    net.assert_converged(3);
}

#[test]
fn a_name_stays_with_its_resource_however_many_follow() {
    let mut net = TestCluster::new(2);
    net.request(1, named(1, "day 0"));
    for day in 0..100 {
        assert!(matches!(net.request(1, named(0, &format!("day {day}"))), Response::Created { .. }));
    }
    assert_eq!(find(&mut net, RecordKind::Dataset, "day 0"), Some(sample_dataset(0).id()));
    assert_eq!(names(&net, 2).all().count(), 100);
}

#[test]
fn overridden_edits_and_replaced_metadata_are_dropped() {
    let mut net = TestCluster::new(2);
    net.request(1, named(0, "table"));
    for day in 0..=40_usize {
        net.now += Duration::from_millis(1);
        let edit = format!(r#"{{"sequence":{day},"change":{{"tags":{{"day":"{day}"}}}}}}"#);
        for annotation in [Annotation::Edit(edit.clone()), Annotation::notes(&[day])] {
            net.request(1, Request::annotate(Body::Dataset(sample_dataset(0)), annotation));
        }
        let names = names(&net, 2);
        assert_eq!(Vec::from_iter(names.metadata().edits()), [edit]);
        assert_eq!(names.metadata().notes::<Vec<usize>>(), [day]);
    }
    net.assert_converged(2);
}

#[test]
fn removed_names_are_forgotten_only_when_no_write_can_be_missing() {
    let body = Body::Dataset(sample_dataset(0));
    let id = body.id();
    let restore = |net: &mut TestCluster, names: Names| {
        let restored = vec![Record { names, ..Record::new(body.clone()) }];
        net.send(1, Request::Create(Create { restored, ..Create::new(body.clone(), Some(String::new())) }));
    };
    let with_name = |name: &str, at| {
        let mut names = Names { created_ms: Some(1), ..Names::default() };
        names.assign(name.into(), at);
        names
    };
    let mut history = with_name("always", 1);
    for day in 2000..4100 {
        let name = format!("day {day}");
        history.assign(name.clone(), day);
        history.remove(&name);
    }
    let mut net = TestCluster::new(2);
    restore(&mut net, history);
    net.partition(&[2]);
    net.send(2, named(0, "right"));
    net.send(1, named(0, "left"));
    assert!(names(&net, 1).known().count() > 2100);

    net.partition(&[]);
    net.advance(90);
    net.request(1, named(0, "healed"));
    net.assert_converged(2);
    assert!(names(&net, 2).known().count() < 550);
    assert_eq!(Vec::from_iter(names(&net, 2).all()), ["always", "healed", "left", "right"]);

    // A snapshot brings a forgotten name back with its own time, so that it overtakes no later bearer.
    restore(&mut net, with_name("day 2000", 2000));
    net.assert_converged(2);
    assert_eq!(names(&net, 2).assigned_at("day 2000"), Some(2000));
    assert_eq!(find(&mut net, RecordKind::Dataset, "right"), Some(id));
}

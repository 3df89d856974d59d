//! Tests of creating, finding, watching, cancelling and deleting records.
use super::*;

#[test]
fn responses_wait_for_durability() {
    let mut fixture = TestNode::new();
    let body = Body::Dataset(sample_dataset(0));
    let id = sample_dataset(0).id();
    // Repeating a plain name would count as another creation.
    let notes = crate::record::Annotation::notes(&[1]);
    let create = || Request::annotate(body.clone(), notes.clone());
    let mut names = crate::record::Names::default();
    names.set_created_ms(1000);
    names.annotate(&notes, 1000);
    names.add_creation(NodeId::new(1), 0x1_0000_0001, true);
    let record = Record { names, ..Record::new(body.clone()) };
    let persist = Effect::Persist { write: 1, records: vec![(id, Some(record))] };
    assert_eq!(fixture.send(create()), (1, vec![persist]));
    // The second request changes nothing, but must also wait until the record is durable.
    assert_eq!(fixture.send(create()), (2, vec![]));
    let created = |new| Response::Created { id, new, replicas: 1 };
    let replies = vec![Effect::Reply(1, created(true)), Effect::Reply(2, created(false))];
    assert_eq!(fixture.handle(Event::Persisted(1)), replies);
    assert_eq!(fixture.send(create()), (3, vec![Effect::Reply(3, created(false))]));
    assert_eq!(fixture.node.deadline(fixture.now), None);
}

#[test]
fn a_training_and_its_first_jobs_are_one_write() {
    let mut fixture = TestNode::new();
    let training = training(&[SINGLE_UNIT], 0);
    let requested = Training { stops: 3, ..training.clone() };
    let create = || Request::create(Body::Training(requested.clone()), None);
    assert_eq!(fixture.refusal(create()), not_found("dataset", sample_dataset(0).id()));
    fixture.create(Body::Dataset(sample_dataset(0)), "t");
    let (_, effects) = fixture.send(create());
    let [Effect::Persist { write: 2, records }] = effects.as_slice() else { panic!("{effects:?}") };
    let mut ids = vec![training.spec.id(), training.spec.id().child("survey")];
    ids.sort_unstable();
    assert_eq!(records.iter().map(|(id, _)| *id).collect::<Vec<_>>(), ids);
    assert_eq!(
        fixture.node.catalog.training(&training.spec.id()),
        Some(&training),
        "a creation cannot cancel"
    );
}

#[test]
fn create_ignores_progress_and_checks_dependencies() {
    let (mut fixture, id, spec) = node_with_training(&[SINGLE_UNIT]);
    while fixture.step().is_some() {}
    let model = fixture.job(spec.model_id(id, 0)).result().expect("it is finished");
    let Body::Job(mut job) = prediction(model, 1) else { panic!("it is a job") };
    job.progress.round = 1;
    job.failure = Some("no".into());
    let predict = fixture.create(Body::Job(job.clone()), "p");
    assert_eq!(fixture.job(predict), &Job::new(job.spec));
    let Body::Job(job) = prediction(Digest::of(b"nothing"), 1) else { panic!("it is a job") };
    let create = Request::create(Body::Job(job.clone()), None);
    assert_eq!(fixture.refusal(create), not_found("model", Digest::of(b"nothing")));
    let orphan = Job::new(JobSpec { parent: Some(Digest::MIN), ..job.spec });
    let create = Request::create(Body::Job(orphan), None);
    assert_eq!(fixture.refusal(create), not_found("training", Digest::MIN));
}

#[test]
fn names_are_optional_and_limited_in_size() {
    let mut fixture = TestNode::new();
    let create = |name: Option<String>| Request::create(Body::Dataset(sample_dataset(0)), name);
    fixture.request(create(None));
    assert_eq!(
        fixture.node.record(&sample_dataset(0).id()).expect("the entry exists").names.created_ms(),
        1000
    );
    fixture.request(create(Some(String::new())));
    assert_eq!(fixture.node.record(&sample_dataset(0).id()).unwrap().names.latest(), None);
    assert_eq!(fixture.refusal(create(Some("x".repeat(257 << 10)))), Refusal::TooManyNames);
    let notes = crate::record::Annotation::Notes("x".repeat(257 << 10));
    let annotate = Request::annotate(Body::Dataset(sample_dataset(0)), notes);
    assert_eq!(fixture.refusal(annotate), Refusal::TooManyNames);
}

#[test]
fn find_resolves_names_then_id_prefixes() {
    let (mut fixture, id, spec) = node_with_training(&[SINGLE_UNIT, SINGLE_UNIT]);
    while fixture.step().is_some() {}
    let find = |kind, text: &str| Request::Find { kind, text: text.into() };
    let found = |id| Some(Response::Found(id));
    assert_eq!(fixture.request(find(RecordKind::Dataset, "table")), found(sample_dataset(0).id()));
    assert_eq!(fixture.request(find(RecordKind::Training, &id.short())), found(id));
    assert_eq!(fixture.request(find(RecordKind::Model, "first/tree-2")), found(spec.model_id(id, 1)));
    for (kind, what, text) in [
        (RecordKind::Dataset, "dataset", "first"),
        (RecordKind::Training, "training", ""),
        (RecordKind::Model, "model", "/tree"),
        (RecordKind::Prediction, "prediction", "x"),
        (RecordKind::Job, "job", "nothing"),
    ] {
        assert_eq!(fixture.refusal(find(kind, text)), not_found(what, text));
    }
    // A shared name resolves to the resource that received it last.
    fixture.now += SECOND;
    let later = fixture.create(Body::Dataset(sample_dataset(1)), "table");
    assert_eq!(fixture.request(find(RecordKind::Dataset, "table")), found(later));
    let numbered = |n: u32| {
        let chunks = vec![Chunk { digest: Digest::of(&n.to_le_bytes()), rows: 9, bytes: 99 }];
        Dataset { chunks, ..sample_dataset(0) }
    };
    let start = |n| numbered(n).id().short()[..8].to_string();
    let mut seen = BTreeMap::new();
    let alike = (0..)
        .find_map(|n| Some([seen.insert(start(n), n)?, n]))
        .expect("two of about 80,000 IDs share a prefix");
    for n in alike {
        fixture.create(Body::Dataset(numbered(n)), "many");
    }
    let text = start(alike[0]);
    assert_eq!(
        fixture.refusal(find(RecordKind::Dataset, &text)),
        Refusal::Ambiguous { text: text.clone(), count: 2 }
    );
    assert_eq!(fixture.refusal(find(RecordKind::Dataset, &text[..7])), not_found("dataset", &text[..7]));
}

#[test]
fn pagination_lists_each_entry_once_despite_equal_timestamps() {
    let mut fixture = TestNode::new();
    let ids: Vec<Digest> = (0..20)
        .map(|n| {
            fixture.now = SECOND * (1 + u32::from(n) / 5);
            fixture.create(Body::Dataset(sample_dataset(n)), "t")
        })
        .collect();
    let mut seen = Vec::new();
    let mut after = None;
    loop {
        let list = Request::List { kind: RecordKind::Dataset, after, limit: 3, search: None };
        let Some(Response::Page { entries, next, .. }) = fixture.request(list) else { panic!("a page") };
        seen.extend(entries.iter().map(|entry| entry.id));
        after = next;
        // Deleting the cursor's entry between pages does not break pagination.
        if let Some(cursor) = after.filter(|_| seen.len() == 3) {
            fixture.request(Request::Delete { id: cursor.id, name: None });
        }
        if after.is_none() {
            break;
        }
    }
    let created =
        |id: &Digest| ids.iter().position(|other| other == id).expect("the dataset was created") / 5;
    assert!(seen.is_sorted_by_key(|id| core::cmp::Reverse(created(id))), "newest first");
    assert_eq!((crate::id::distinct(seen.clone()).len(), seen.len()), (20, 20));
}

#[test]
fn lists_are_searched_by_name() {
    let mut fixture = TestNode::new();
    let mut create = |n, name| {
        fixture.now += SECOND;
        fixture.create(Body::Dataset(sample_dataset(n)), name)
    };
    let [north, _, south] =
        [(0, "Sales Nord"), (1, "stock"), (2, "sales süd")].map(|(n, name)| create(n, name));
    let spec = training(&[SINGLE_UNIT, SINGLE_UNIT], 1);
    let id = fixture.create(Body::Training(spec.clone()), "Forecast");
    while fixture.step().is_some() {}
    let mut list = |kind, text: &str, after, limit| {
        let search = Some(text.into());
        match fixture.request(Request::List { kind, after, limit, search }) {
            Some(Response::Page { entries, next, .. }) => {
                (entries.iter().map(|entry| entry.id).collect::<Vec<_>>(), next)
            }
            other => panic!("no page: {other:?}"),
        }
    };
    assert_eq!(list(RecordKind::Dataset, "SALES", None, 9), (alloc::vec![south, north], None));
    let (first, next) = list(RecordKind::Dataset, "sales", None, 1);
    assert_eq!((first, next.is_some()), (alloc::vec![south], true));
    assert_eq!(list(RecordKind::Dataset, "sales", next, 1), (alloc::vec![north], None));
    assert_eq!(list(RecordKind::Dataset, "SÜD", None, 9).0, [south]);
    assert!(list(RecordKind::Training, "sales", None, 9).0.is_empty());
    let mut models: Vec<Digest> = (0..2).map(|m| spec.spec.model_id(id, m)).collect();
    models.sort_unstable();
    assert_eq!(list(RecordKind::Model, "forecast/", None, 9).0, models);
}

#[test]
fn models_are_paginated_across_trainings() {
    let mut fixture = TestNode::new();
    fixture.create(Body::Dataset(sample_dataset(0)), "t");
    let mut models = Vec::new();
    for seed in 0..7 {
        // Two trainings per second.
        fixture.now = SECOND * (2 + seed as u32 / 2);
        let training = training(&[SINGLE_UNIT, SINGLE_UNIT, SINGLE_UNIT], seed);
        let id = fixture.create(Body::Training(training.clone()), "many");
        models.extend((0..3).map(|m| (seed / 2, training.spec.model_id(id, m))));
    }
    while fixture.step().is_some() {}
    for limit in [1, 2, 5, 21, 100] {
        let mut seen = Vec::new();
        let mut after = None;
        loop {
            let list = Request::List { kind: RecordKind::Model, after, limit, search: None };
            let Some(Response::Page { entries, next, .. }) = fixture.request(list) else { panic!("a page") };
            assert!(entries.len() <= limit);
            seen.extend(entries.iter().map(|entry| entry.id));
            after = next;
            if after.is_none() {
                break;
            }
        }
        let mut all = models.clone();
        all.sort_by_key(|(second, id)| (core::cmp::Reverse(*second), *id));
        assert_eq!(seen, all.iter().map(|(_, id)| *id).collect::<Vec<_>>(), "{limit} at a time");
    }
    let whole = |kind| Request::Find { kind, text: models[4].1.to_string() };
    assert_eq!(fixture.request(whole(RecordKind::Model)), Some(Response::Found(models[4].1)));
    assert_eq!(fixture.refusal(whole(RecordKind::Training)), not_found("training", models[4].1));
}

#[test]
fn watch_reports_each_change() {
    let (mut fixture, id, _) = node_with_new_training(&[SINGLE_UNIT]);
    let Some(Response::Family { version, entries }) = fixture.request(watch(id, 0)) else {
        panic!("expected a watch response")
    };
    assert_eq!((entries.len(), entries[0].id), (2, id));
    let (ticket, effects) = fixture.send(watch(id, version));
    assert_eq!((effects, fixture.node.deadline(fixture.now)), (vec![], Some(fixture.now + 30 * SECOND)));
    // Changes to another training do not trigger the watch.
    fixture.create(Body::Training(training(&[SINGLE_UNIT], 9)), "other");
    fixture.request(Request::Delete { id: training(&[SINGLE_UNIT], 9).spec.id(), name: None });
    let lease = fixture.claim(1)[0].lease;
    let responses = fixture.responses(success_report(lease));
    let [(first, Response::Family { version: next, entries }), (_, Response::Done)] = responses.as_slice()
    else {
        panic!("{responses:?}")
    };
    assert_eq!((*first, entries.len()), (ticket, 3));
    assert!(*next > version);
    // A watch that times out returns the current state.
    let (ticket, _) = fixture.send(watch(id, *next));
    fixture.now += 30 * SECOND;
    let told = fixture.handle(Event::Tick);
    assert!(
        matches!(&told[..], [Effect::Reply(to, Response::Family { version, .. })] if (to, version) == (&ticket, next))
    );
    // A requester that has disconnected gets no response.
    let (ticket, _) = fixture.send(watch(id, *next));
    fixture.handle(Event::Gone(ticket));
    let responses = fixture.responses(Request::Delete { id, name: None });
    assert_eq!(responses, [(ticket + 1, Response::Done)]);
    assert_eq!(fixture.refusal(watch(id, *next)), not_found("record", id));
}

#[test]
fn versions_are_never_reused() {
    let (mut fixture, id, _) = node_with_training(&[SINGLE_UNIT]);
    let version = |fixture: &mut TestNode| match fixture.request(watch(id, 0)) {
        Some(Response::Family { version, .. }) => version,
        other => panic!("{other:?}"),
    };
    let before = version(&mut fixture);
    fixture.request(Request::Delete { id, name: None });
    fixture.create(Body::Training(training(&[SINGLE_UNIT], 0)), "again");
    let again = version(&mut fixture);
    assert!(again > before);
    let records: Vec<_> = fixture
        .node
        .catalog
        .ids()
        .map(|id| (id, fixture.node.record(&id).expect("the entry exists").clone()))
        .collect();
    fixture.node = Node::new(Settings::default(), local_member(2), records);
    let unchanged = version(&mut fixture);
    assert!(unchanged > again);
    fixture.step();
    assert!(version(&mut fixture) > unchanged);
}

#[test]
fn delete_by_name_keeps_other_names() {
    let mut fixture = TestNode::new();
    let id = fixture.create(Body::Dataset(sample_dataset(0)), "mine");
    fixture.create(Body::Dataset(sample_dataset(0)), "theirs");
    let by = |name: &str| Request::Delete { id, name: Some(name.into()) };
    assert_eq!(fixture.request(by("mine")), Some(Response::Found(id)));
    assert_eq!(fixture.request(by("mine")), Some(Response::Found(id)), "the request is idempotent");
    let find = Request::Find { kind: RecordKind::Dataset, text: "mine".into() };
    assert_eq!(fixture.refusal(find), not_found("dataset", "mine"));
    assert_eq!(fixture.request(by("theirs")), Some(Response::Done));
    assert_eq!(fixture.node.record(&id).and_then(|record| record.body.clone()), None);
}

#[test]
fn deleted_training_loses_its_jobs_and_can_be_recreated() {
    let (mut fixture, id, spec) = node_with_training(&[SINGLE_UNIT]);
    fixture.step();
    let lease = fixture.claim(1)[0].lease;
    assert_eq!(fixture.request(Request::Delete { id, name: None }), Some(Response::Done));
    assert_eq!(
        fixture.request(Request::Delete { id, name: None }),
        Some(Response::Done),
        "the request is idempotent"
    );
    assert_eq!(
        fixture.refusal(Request::Delete { id: Digest::MIN, name: None }),
        not_found("record", Digest::MIN)
    );
    assert_eq!(
        fixture.request(Request::Renew { worker: "w".into(), leases: vec![lease], resources: None }),
        Some(Response::Lost(vec![lease]))
    );
    assert_eq!(fixture.refusal(success_report(lease)), not_found("job", lease.slot.job));
    fixture.create(Body::Training(training(&[SINGLE_UNIT], 0)), "again");
    let survey = spec.jobs_of(id, 0)[0];
    assert_eq!(
        [id, survey].map(|id| fixture.node.record(&id).expect("the entry exists").life),
        [3, 1],
        "a child is removed with its root"
    );
    assert_eq!(fixture.step().map(|lease| lease.slot.job), Some(survey));
}

#[test]
fn resource_in_use_cannot_be_deleted() {
    let (mut fixture, id, spec) = node_with_training(&[SINGLE_UNIT]);
    let delete = |id| Request::Delete { id, name: None };
    let by = |by: &str| Refusal::InUse { by: by.into() };
    assert_eq!(fixture.refusal(delete(sample_dataset(0).id())), by("training 'first'"));
    assert_eq!(fixture.refusal(delete(spec.jobs_of(id, 0)[0])), by("training 'first'"));
    while fixture.step().is_some() {}
    let model = fixture.job(spec.model_id(id, 0)).result().expect("it is finished");
    let predict = fixture.create(prediction(model, 1), "p");
    assert_eq!(fixture.refusal(delete(id)), by("prediction 'p'"));
    assert_eq!(fixture.refusal(delete(sample_dataset(0).id())), by("prediction 'p'"));
    fixture.step();
    for id in [sample_dataset(0).id(), id, predict] {
        assert_eq!(fixture.request(delete(id)), Some(Response::Done));
    }
}

#[test]
fn blobs_are_discarded_after_durable_removal_and_grace_period() {
    let (mut fixture, id, _) = node_with_new_training(&[SINGLE_UNIT]);
    let lease = fixture.step().expect("there is work");
    fixture.send(Request::Delete { id, name: None });
    fixture.now += 100 * SECOND;
    assert_eq!(fixture.handle(Event::Tick), [], "the deletion is not durable yet");
    fixture.persist_all();
    assert_eq!(fixture.node.deadline(fixture.now), Some(fixture.now + 60 * SECOND));
    fixture.now += 60 * SECOND;
    assert_eq!(fixture.handle(Event::Tick), [Effect::Discard(vec![result_digest(&lease.slot)])]);
    assert!(
        fixture.node.deadline(fixture.now) > Some(fixture.now + 3600 * SECOND),
        "only tombstone collection is pending"
    );
}

#[test]
fn blob_that_is_referenced_again_is_kept() {
    let (mut fixture, id, _) = node_with_new_training(&[SINGLE_UNIT]);
    let first = fixture.step().expect("there is work");
    fixture.request(Request::Delete { id, name: None });
    fixture.now += 59 * SECOND;
    fixture.create(Body::Training(training(&[SINGLE_UNIT], 0)), "again");
    assert_eq!(fixture.step().map(|lease| lease.slot), Some(first.slot));
    fixture.now += 60 * SECOND;
    assert_eq!(fixture.handle(Event::Tick), []);
    assert!(fixture.node.refers_to(&result_digest(&first.slot)));
}

#[test]
fn revocations_cannot_be_deleted() {
    let mut fixture = TestNode::new();
    let body = Body::Revocation(crate::Revocation { holder: "worker-0000000000ff".into() });
    let id = body.id();
    fixture.create(body, "worker-0000000000ff");
    assert_eq!(fixture.refusal(Request::Delete { id, name: None }), not_found("record to delete", id));
    assert_eq!(fixture.node.revoked().collect::<Vec<_>>(), ["worker-0000000000ff"]);
}

#[test]
fn cancelled_training_resumes_when_resubmitted() {
    let (mut fixture, id, spec) = node_with_training(&[SINGLE_UNIT]);
    let lease = fixture.claim(1)[0].lease;
    assert_eq!(fixture.request(Request::Cancel { id }), Some(Response::Done));
    assert_eq!(fixture.request(Request::Cancel { id }), Some(Response::Done));
    assert_eq!(fixture.claim(1), []);
    assert_eq!(
        fixture.request(Request::Renew { worker: "w".into(), leases: vec![lease], resources: None }),
        Some(Response::Lost(vec![lease]))
    );
    // A late result is accepted, but schedules no further work.
    assert_eq!(fixture.request(success_report(lease)), Some(Response::Done));
    assert_eq!(fixture.claim(1), []);
    fixture.create(Body::Training(training(&[SINGLE_UNIT], 0)), "first");
    while fixture.step().is_some() {}
    assert_eq!(fixture.refusal(Request::Cancel { id }), Refusal::NotCancellable);
    assert_eq!(fixture.refusal(Request::Cancel { id: sample_dataset(0).id() }), Refusal::NotCancellable);
    assert_eq!(fixture.refusal(Request::Cancel { id: Digest::MIN }), not_found("training", Digest::MIN));
    assert!(fixture.job(spec.evaluation_id(id, 0)).is_finished());
}

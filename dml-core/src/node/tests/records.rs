//! Making, finding, watching, cancelling and deleting.
use super::*;

#[test]
fn what_is_answered_is_durable() {
    let mut bench = TestNode::new();
    let (body, id) = (Body::Dataset(sample_dataset(0)), sample_dataset(0).id());
    let create = || Request::Create { body: body.clone(), name: Some("t".into()) };
    let names = crate::record::Names([("t".into(), 1000), ("".into(), 1000)].into());
    let record = Record { names, ..Record::new(body.clone()) };
    let persist = Effect::Persist { write: 1, records: vec![(id, Some(record))] };
    assert_eq!(bench.send(create()), (1, vec![persist]));
    // The second changes nothing, but what it says is not durable yet either.
    assert_eq!(bench.send(create()), (2, vec![]));
    let created = |new| Response::Created { id, new, replicas: 1 };
    let replies = vec![Effect::Reply(1, created(true)), Effect::Reply(2, created(false))];
    assert_eq!(bench.handle(Event::Persisted(1)), replies);
    assert_eq!(bench.send(create()), (3, vec![Effect::Reply(3, created(false))]));
    assert_eq!(bench.node.deadline(bench.now), None);
}

#[test]
fn a_training_and_its_first_jobs_are_one_write() {
    let mut bench = TestNode::new();
    let training = training(&[SINGLE_UNIT], 0);
    let asked = Training { stops: 3, ..training.clone() };
    let create = || Request::Create { body: Body::Training(asked.clone()), name: None };
    assert_eq!(bench.refusal(create()), not_found("dataset", sample_dataset(0).id()));
    bench.create(Body::Dataset(sample_dataset(0)), "t");
    let (_, effects) = bench.send(create());
    let [Effect::Persist { write: 2, records }] = effects.as_slice() else { panic!("{effects:?}") };
    let mut ids = vec![training.spec.id(), training.spec.id().child("prepare/0")];
    ids.sort_unstable();
    assert_eq!(records.iter().map(|(id, _)| *id).collect::<Vec<_>>(), ids);
    assert_eq!(bench.node.catalog.training(&training.spec.id()), Some(&training), "only requests cancel");
}

#[test]
fn only_work_brings_progress_about() {
    let (mut bench, id, spec) = node_with_training(&[SINGLE_UNIT]);
    while bench.step().is_some() {}
    let model = bench.job(spec.model_id(id, 0)).result().expect("it is finished");
    let Body::Job(mut job) = prediction(model, 1) else { panic!("it is a job") };
    (job.progress.round, job.failure) = (1, Some("no".into()));
    let predict = bench.create(Body::Job(job.clone()), "p");
    assert_eq!(bench.job(predict), &Job::new(job.spec));
    let Body::Job(job) = prediction(Digest::of(b"nothing"), 1) else { panic!("it is a job") };
    let create = Request::Create { body: Body::Job(job.clone()), name: None };
    assert_eq!(bench.refusal(create), not_found("model", Digest::of(b"nothing")));
    let orphan = Job::new(JobSpec { parent: Some(Digest::MIN), ..job.spec });
    let create = Request::Create { body: Body::Job(orphan), name: None };
    assert_eq!(bench.refusal(create), not_found("training", Digest::MIN));
}

#[test]
fn names_are_limited_and_none_is_needed() {
    let mut bench = TestNode::new();
    let create = |name: Option<String>| Request::Create { body: Body::Dataset(sample_dataset(0)), name };
    bench.request(create(None));
    assert_eq!(bench.node.record(&sample_dataset(0).id()).expect("it is there").names.created_ms(), 1000);
    bench.request(create(Some(String::new())));
    (0..MAX_NAMES).for_each(|n| drop(bench.request(create(Some(format!("name {n}"))))));
    assert_eq!(bench.refusal(create(Some("one more".into()))), Refusal::TooManyNames);
    assert!(matches!(
        bench.request(create(Some("name 1".into()))),
        Some(Response::Created { new: false, .. })
    ));
    // One that takes the place of another is no more than that one was.
    for day in 0..100 {
        let old = if day == 0 { "name 0".into() } else { format!("day {}", day - 1) };
        bench.request(Request::Delete { id: sample_dataset(0).id(), name: Some(old) });
        let created = bench.request(create(Some(format!("day {day}"))));
        assert!(matches!(created, Some(Response::Created { .. })), "day {day}");
    }
    // One that was taken away is one more when it is given back.
    assert_eq!(bench.refusal(create(Some("name 0".into()))), Refusal::TooManyNames);
}

#[test]
fn a_text_finds_a_name_then_the_beginning_of_an_id() {
    let (mut bench, id, spec) = node_with_training(&[SINGLE_UNIT, SINGLE_UNIT]);
    while bench.step().is_some() {}
    let find = |kind, text: &str| Request::Find { kind, text: text.into() };
    let found = |id| Some(Response::Found(id));
    assert_eq!(bench.request(find(RecordKind::Dataset, "table")), found(sample_dataset(0).id()));
    assert_eq!(bench.request(find(RecordKind::Training, &id.short())), found(id));
    assert_eq!(bench.request(find(RecordKind::Model, "first/tree-2")), found(spec.model_id(id, 1)));
    for (kind, what, text) in [
        (RecordKind::Dataset, "dataset", "first"),
        (RecordKind::Training, "training", ""),
        (RecordKind::Model, "model", "/tree"),
        (RecordKind::Prediction, "prediction", "x"),
        (RecordKind::Job, "job", "nothing"),
    ] {
        assert_eq!(bench.refusal(find(kind, text)), not_found(what, text));
    }
    // Of two things of one name the one that got it last is meant.
    bench.now += SECOND;
    let later = bench.create(Body::Dataset(sample_dataset(1)), "table");
    assert_eq!(bench.request(find(RecordKind::Dataset, "table")), found(later));
    let numbered = |n: u32| {
        let chunks = vec![Chunk { digest: Digest::of(&n.to_le_bytes()), rows: 9, bytes: 99 }];
        Dataset { chunks, ..sample_dataset(0) }
    };
    let start = |n| numbered(n).id().short()[..8].to_string();
    let mut seen = BTreeMap::new();
    let alike =
        (0..).find_map(|n| Some([seen.insert(start(n), n)?, n])).expect("of some 80,000 ids two begin alike");
    for n in alike {
        bench.create(Body::Dataset(numbered(n)), "many");
    }
    let text = start(alike[0]);
    assert_eq!(
        bench.refusal(find(RecordKind::Dataset, &text)),
        Refusal::Ambiguous { text: text.clone(), count: 2 }
    );
    assert_eq!(bench.refusal(find(RecordKind::Dataset, &text[..7])), not_found("dataset", &text[..7]));
}

#[test]
fn pages_show_everything_once_also_what_was_made_at_the_same_time() {
    let mut bench = TestNode::new();
    let ids: Vec<Digest> = (0..20)
        .map(|n| {
            bench.now = SECOND * (1 + u32::from(n) / 5);
            bench.create(Body::Dataset(sample_dataset(n)), "t")
        })
        .collect();
    let (mut seen, mut after) = (Vec::new(), None);
    loop {
        let list = Request::List { kind: RecordKind::Dataset, after, limit: 3, search: None };
        let Some(Response::Page { entries, next }) = bench.request(list) else { panic!("a page") };
        seen.extend(entries.iter().map(|entry| entry.id));
        after = next;
        // What is deleted between two pages is no obstacle.
        if let Some(cursor) = after.filter(|_| seen.len() == 3) {
            bench.request(Request::Delete { id: cursor.id, name: None });
        }
        if after.is_none() {
            break;
        }
    }
    let created = |id: &Digest| ids.iter().position(|other| other == id).expect("it was made") / 5;
    assert!(seen.is_sorted_by_key(|id| core::cmp::Reverse(created(id))), "newest first");
    assert_eq!((crate::id::distinct(seen.clone()).len(), seen.len()), (20, 20));
}

#[test]
fn lists_are_searched_by_name() {
    let mut bench = TestNode::new();
    let mut create = |n, name| {
        bench.now += SECOND;
        bench.create(Body::Dataset(sample_dataset(n)), name)
    };
    let [north, _, south] =
        [(0, "Sales Nord"), (1, "stock"), (2, "sales süd")].map(|(n, name)| create(n, name));
    let spec = training(&[SINGLE_UNIT, SINGLE_UNIT], 1);
    let id = bench.create(Body::Training(spec.clone()), "Forecast");
    while bench.step().is_some() {}
    let mut list = |kind, text: &str, after, limit| {
        let search = Some(text.into());
        match bench.request(Request::List { kind, after, limit, search }) {
            Some(Response::Page { entries, next }) => {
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
fn models_of_many_trainings_have_pages_too() {
    let mut bench = TestNode::new();
    bench.create(Body::Dataset(sample_dataset(0)), "t");
    let mut models = Vec::new();
    for seed in 0..7 {
        // Two trainings a second.
        bench.now = SECOND * (2 + seed as u32 / 2);
        let training = training(&[SINGLE_UNIT, SINGLE_UNIT, SINGLE_UNIT], seed);
        let id = bench.create(Body::Training(training.clone()), "many");
        models.extend((0..3).map(|m| (seed / 2, training.spec.model_id(id, m))));
    }
    while bench.step().is_some() {}
    for limit in [1, 2, 5, 21, 100] {
        let (mut seen, mut after) = (Vec::new(), None);
        loop {
            let list = Request::List { kind: RecordKind::Model, after, limit, search: None };
            let Some(Response::Page { entries, next }) = bench.request(list) else { panic!("a page") };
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
    assert_eq!(bench.request(whole(RecordKind::Model)), Some(Response::Found(models[4].1)));
    assert_eq!(bench.refusal(whole(RecordKind::Training)), not_found("training", models[4].1));
}

#[test]
fn who_watches_is_told_of_each_change() {
    let (mut bench, id, _) = node_with_training(&[SINGLE_UNIT]);
    let Some(Response::Family { version, entries }) = bench.request(watch(id, 0)) else { panic!("a family") };
    assert_eq!((entries.len(), entries[0].id), (2, id));
    let (ticket, effects) = bench.send(watch(id, version));
    assert_eq!((effects, bench.node.deadline(bench.now)), (vec![], Some(bench.now + 30 * SECOND)));
    // Another training is none of its business.
    bench.create(Body::Training(training(&[SINGLE_UNIT], 9)), "other");
    bench.request(Request::Delete { id: training(&[SINGLE_UNIT], 9).spec.id(), name: None });
    let lease = bench.claim(1)[0].lease;
    let answers = bench.responses(success_report(lease));
    let [(first, Response::Family { version: next, entries }), (_, Response::Done)] = answers.as_slice()
    else {
        panic!("{answers:?}")
    };
    assert_eq!((*first, entries.len()), (ticket, 3));
    assert!(*next > version);
    // In vain, it is told how things are.
    let (ticket, _) = bench.send(watch(id, *next));
    bench.now += 30 * SECOND;
    let told = bench.handle(Event::Tick);
    assert!(
        matches!(&told[..], [Effect::Reply(to, Response::Family { version, .. })] if (to, version) == (&ticket, next))
    );
    // Who is gone is not.
    let (ticket, _) = bench.send(watch(id, *next));
    bench.handle(Event::Gone(ticket));
    let answers = bench.responses(Request::Delete { id, name: None });
    assert_eq!(answers, [(ticket + 1, Response::Done)]);
    assert_eq!(bench.refusal(watch(id, *next)), not_found("record", id));
}

#[test]
fn versions_never_come_again() {
    let (mut bench, id, _) = node_with_training(&[SINGLE_UNIT]);
    let version = |bench: &mut TestNode| match bench.request(watch(id, 0)) {
        Some(Response::Family { version, .. }) => version,
        other => panic!("{other:?}"),
    };
    let before = version(&mut bench);
    bench.request(Request::Delete { id, name: None });
    bench.create(Body::Training(training(&[SINGLE_UNIT], 0)), "again");
    let again = version(&mut bench);
    assert!(again > before);
    let records: Vec<_> = bench
        .node
        .catalog
        .ids()
        .map(|id| (id, bench.node.record(&id).expect("it is there").clone()))
        .collect();
    bench.node = Node::new(Settings::default(), local_member(2), records);
    let unchanged = version(&mut bench);
    assert!(unchanged > again);
    bench.step();
    assert!(version(&mut bench) > unchanged);
}

#[test]
fn who_deletes_by_a_name_leaves_the_others() {
    let mut bench = TestNode::new();
    let id = bench.create(Body::Dataset(sample_dataset(0)), "mine");
    bench.create(Body::Dataset(sample_dataset(0)), "theirs");
    let by = |name: &str| Request::Delete { id, name: Some(name.into()) };
    assert_eq!(bench.request(by("mine")), Some(Response::Found(id)));
    assert_eq!(bench.request(by("mine")), Some(Response::Found(id)), "twice is once");
    let find = Request::Find { kind: RecordKind::Dataset, text: "mine".into() };
    assert_eq!(bench.refusal(find), not_found("dataset", "mine"));
    assert_eq!(bench.request(by("theirs")), Some(Response::Done));
    assert_eq!(bench.node.record(&id).and_then(|record| record.body.clone()), None);
}

#[test]
fn a_deleted_training_takes_its_jobs_along_and_can_be_made_again() {
    let (mut bench, id, spec) = node_with_training(&[SINGLE_UNIT]);
    bench.step();
    let lease = bench.claim(1)[0].lease;
    assert_eq!(bench.request(Request::Delete { id, name: None }), Some(Response::Done));
    assert_eq!(bench.request(Request::Delete { id, name: None }), Some(Response::Done), "twice is once");
    assert_eq!(
        bench.refusal(Request::Delete { id: Digest::MIN, name: None }),
        not_found("record", Digest::MIN)
    );
    assert_eq!(
        bench.request(Request::Renew { worker: "w".into(), leases: vec![lease] }),
        Some(Response::Lost(vec![lease]))
    );
    assert_eq!(bench.refusal(success_report(lease)), not_found("job", lease.slot.job));
    bench.create(Body::Training(training(&[SINGLE_UNIT], 0)), "again");
    let prepare = spec.jobs_of(id, 0)[0];
    assert_eq!(
        [id, prepare].map(|id| bench.node.record(&id).expect("it is there").life),
        [3, 1],
        "a child lives and dies with its root"
    );
    assert_eq!(bench.step().map(|lease| lease.slot.job), Some(prepare));
}

#[test]
fn what_is_in_use_is_not_deleted() {
    let (mut bench, id, spec) = node_with_training(&[SINGLE_UNIT]);
    let delete = |id| Request::Delete { id, name: None };
    let by = |by: &str| Refusal::InUse { by: by.into() };
    assert_eq!(bench.refusal(delete(sample_dataset(0).id())), by("training 'first'"));
    assert_eq!(bench.refusal(delete(spec.jobs_of(id, 0)[0])), by("training 'first'"));
    while bench.step().is_some() {}
    let model = bench.job(spec.model_id(id, 0)).result().expect("it is finished");
    let predict = bench.create(prediction(model, 1), "p");
    assert_eq!(bench.refusal(delete(id)), by("prediction 'p'"));
    assert_eq!(bench.refusal(delete(sample_dataset(0).id())), by("prediction 'p'"));
    bench.step();
    for id in [sample_dataset(0).id(), id, predict] {
        assert_eq!(bench.request(delete(id)), Some(Response::Done));
    }
}

#[test]
fn blobs_go_when_nothing_durable_names_them_and_a_while_after() {
    let (mut bench, id, _) = node_with_training(&[SINGLE_UNIT]);
    let lease = bench.step().expect("there is work");
    bench.send(Request::Delete { id, name: None });
    bench.now += 100 * SECOND;
    assert_eq!(bench.handle(Event::Tick), [], "the deletion is not durable yet");
    bench.persist_all();
    assert_eq!(bench.node.deadline(bench.now), Some(bench.now + 60 * SECOND));
    bench.now += 60 * SECOND;
    assert_eq!(bench.handle(Event::Tick), [Effect::Discard(vec![result_digest(&lease.slot)])]);
    assert!(bench.node.deadline(bench.now) > Some(bench.now + 3600 * SECOND), "only to forget the deletion");
}

#[test]
fn a_blob_that_is_named_again_stays() {
    let (mut bench, id, _) = node_with_training(&[SINGLE_UNIT]);
    let first = bench.step().expect("there is work");
    bench.request(Request::Delete { id, name: None });
    bench.now += 59 * SECOND;
    bench.create(Body::Training(training(&[SINGLE_UNIT], 0)), "again");
    assert_eq!(bench.step().map(|lease| lease.slot), Some(first.slot));
    bench.now += 60 * SECOND;
    assert_eq!(bench.handle(Event::Tick), []);
    assert!(bench.node.refers_to(&result_digest(&first.slot)));
}

#[test]
fn who_was_revoked_stays_so() {
    let mut bench = TestNode::new();
    let body = Body::Revocation(crate::Revocation { holder: "worker-0000000000ff".into() });
    let id = body.id();
    bench.create(body, "worker-0000000000ff");
    assert_eq!(bench.refusal(Request::Delete { id, name: None }), not_found("record to delete", id));
    assert_eq!(bench.node.revoked().collect::<Vec<_>>(), ["worker-0000000000ff"]);
}

#[test]
fn a_cancelled_training_rests_until_it_is_made_again() {
    let (mut bench, id, spec) = node_with_training(&[SINGLE_UNIT]);
    let lease = bench.claim(1)[0].lease;
    assert_eq!(bench.request(Request::Cancel { id }), Some(Response::Done));
    assert_eq!(bench.request(Request::Cancel { id }), Some(Response::Done));
    assert_eq!(bench.claim(1), []);
    assert_eq!(
        bench.request(Request::Renew { worker: "w".into(), leases: vec![lease] }),
        Some(Response::Lost(vec![lease]))
    );
    // What was done all the same counts; nothing follows from it.
    assert_eq!(bench.request(success_report(lease)), Some(Response::Done));
    assert_eq!(bench.claim(1), []);
    bench.create(Body::Training(training(&[SINGLE_UNIT], 0)), "first");
    while bench.step().is_some() {}
    assert_eq!(bench.refusal(Request::Cancel { id }), Refusal::NotCancellable);
    assert_eq!(bench.refusal(Request::Cancel { id: sample_dataset(0).id() }), Refusal::NotCancellable);
    assert_eq!(bench.refusal(Request::Cancel { id: Digest::MIN }), not_found("training", Digest::MIN));
    assert!(bench.job(spec.evaluation_id(id, 0)).is_finished());
}

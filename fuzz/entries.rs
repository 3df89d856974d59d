//! What reads bytes from strangers. No bytes may make it panic, take for ever, or take more memory than they should.

use std::{collections::VecDeque, sync::LazyLock, time::Duration};

use axum::{Router, body::Body};
use dml_compute::{
    Engine, MemoryInputs, Model, Registry,
    engine::{Outcome, check_problem, shape},
    search::History,
    table::{ArrowTable, Importer, Limits, decode, encode, from_json_rows, read_rows, read_table, write_csv},
};
use dml_core::{
    ColumnType, Digest, JobSpec, Member, Node, NodeId, Params, Plan, Split, Task, Work,
    node::{Effect, Envelope, Event, Request, Settings},
    record::Record,
    swim::{self, Swim},
};
use dml_net::{
    Db, Peer, Worker,
    addresses::{self, AddressCache, is_valid_node_address},
    identity::{Credentials, JoinToken, Principal, Secret},
    link::Link,
    view::{DatasetView, TrainingView},
    worker,
};

/// A CSV file. What comes of it is written, and read as the same rows.
pub(crate) fn csv(bytes: &[u8]) {
    let mut importer =
        Importer::new(tempfile::tempfile().expect("there is room for a file"), Limits::default());
    let (first, second) = bytes.split_at(bytes.len() / 2);
    let mut chunks = Vec::new();
    for piece in [first, second] {
        let Ok(more) = importer.push(piece) else { return };
        chunks.extend(more);
    }
    let Ok(mut table) = importer.finish() else { return };
    chunks.truncate(table.kept());
    chunks.extend(table.by_ref().map(|chunk| chunk.expect("its types are known")));
    assert_eq!(chunks.iter().map(|chunk| chunk.num_rows() as u64).sum::<u64>(), table.rows());
    assert_eq!(table.columns().len(), table.types().len());
    let mut text = Vec::new();
    write_csv(&chunks[0], true, &mut text);
    let again = read_rows(&text, &Limits::default()).expect("what was written is read");
    assert_eq!(again.num_rows(), chunks[0].num_rows());
}

/// An Arrow file or stream. What comes of it is a chunk that is read again.
pub(crate) fn arrow(bytes: &[u8]) {
    let Ok(mut table) = ArrowTable::new(bytes, Limits::default()) else { return };
    for chunk in table.by_ref().take(4) {
        let Ok(chunk) = chunk else { return };
        assert_eq!(decode(&encode(&chunk)).expect("what was written is read"), chunk);
    }
    assert_eq!(table.columns().len(), table.types().len());
}

/// A chunk of a stored table.
pub(crate) fn chunk(bytes: &[u8]) {
    if let Ok(rows) = decode(bytes) {
        write_csv(&rows, true, &mut Vec::new());
    }
}

/// A model; its seal is put right, so that what is behind it is reached. It predicts, or says why not.
pub(crate) fn model(bytes: &[u8]) {
    let _ = Model::from_bytes(bytes);
    let mut sealed = bytes[..bytes.len().saturating_sub(32)].to_vec();
    let seal = Digest::of(&sealed);
    sealed.extend(seal.as_bytes());
    let Ok(model) = Model::from_bytes(&sealed) else { return };
    let registry = Registry::default();
    let _ = model.to_json(&registry);
    let inputs = model.inputs();
    let Some((name, _)) = inputs.first() else { return };
    let row = [(name.clone(), serde_json::Value::Null)].into_iter().collect();
    if let Ok(rows) = from_json_rows(&[row], &inputs) {
        let _ = model.predict(&registry, &rows);
    }
}

/// A small table, and the job that prepares a training on it.
pub(crate) fn lesson(task: Task) -> (MemoryInputs, JobSpec) {
    let lines = (0..20).map(|n| format!("{n},{},{}\n", ["a", "b", ""][n % 3], 2 * n)).collect::<String>();
    let csv = std::io::Cursor::new(format!("x,word,y\n{lines}"));
    let (chunks, columns) = read_table(csv, Limits::default()).expect("it is a table");
    let mut inputs = MemoryInputs::default();
    let dataset = inputs.put_table(&chunks, columns);
    let target = if task == Task::Regression { "y" } else { "word" };
    let problem = check_problem(&dataset, task, target, None).expect("it can be learned");
    let plan = Engine::new(Registry::default()).plan_prepare(&dataset);
    let work = Work::Prepare { problem, split: Split::All, seed: 0 };
    (inputs, JobSpec { parent: None, role: "prepare".into(), work, plan })
}

/// The fits of that table by each kind, and by boosting over shards of its rows, once it is prepared.
fn fits(engine: &Engine, inputs: &mut MemoryInputs, prepare: &JobSpec, found: Vec<u8>) -> Vec<JobSpec> {
    let prepared = inputs.put(found);
    let Work::Prepare { problem, split, seed } = &prepare.work else { panic!("a lesson begins with that") };
    let dataset = dml_compute::Inputs::dataset(inputs, problem.dataset).expect("it was put there");
    let fit = |kind: &str| {
        let params =
            engine.registry().check(kind, problem.task, &Params::default()).expect("defaults are good");
        let plan = engine.plan_fit(kind, &params, &shape(&dataset, problem)).expect("there is such a kind");
        let (problem, split, seed) = (problem.clone(), *split, *seed);
        let work = Work::Fit { problem, split, prepared, kind: kind.into(), params, seed, bag: None };
        JobSpec { parent: None, role: "fit".into(), work, plan }
    };
    let kinds = engine.registry().kinds();
    let mut fits: Vec<_> =
        kinds.iter().filter(|kind| kind.tasks.contains(&problem.task)).map(|kind| fit(kind.name)).collect();
    let mut shards = fit("gradient_boosting");
    shards.plan = Plan { rounds: 100 * 31, units: 2, fold: true };
    fits.push(shards);
    fits
}

/// What another worker has found out about a table. Fits begin with it, or say why not.
pub(crate) fn profile(bytes: &[u8]) {
    let (mut inputs, prepare) = lesson(Task::Regression);
    let engine = Engine::new(Registry::default());
    let Ok(found) = engine.fold(&prepare, 0, None, &[bytes.to_vec()], &inputs) else { return };
    for fit in fits(&engine, &mut inputs, &prepare, found.state) {
        let _ = engine.unit(&fit, 0, 0, None, &inputs);
    }
}

/// The parts of a round and what comes of it.
fn round(engine: &Engine, inputs: &MemoryInputs, fit: &JobSpec, round: u32, state: Option<&[u8]>) -> Round {
    let unit = |index| engine.unit(fit, round, index, state, inputs).expect("it can be learned");
    let parts: Vec<_> = (0..fit.plan.units).map(unit).collect();
    let outcome = engine.fold(fit, round, state, &parts, inputs).expect("these are its parts");
    (parts, outcome)
}

type Round = (Vec<Vec<u8>>, Outcome);

/// A table that all kinds of a task have begun to learn.
pub(crate) struct Class {
    engine: Engine,
    inputs: MemoryInputs,
    /// Each with its first round, and the second one if there is one.
    pub(crate) fits: Vec<(JobSpec, Round, Option<Round>)>,
}

/// One for regression, one for classification.
pub(crate) static CLASSES: LazyLock<[Class; 2]> = LazyLock::new(|| {
    [Task::Regression, Task::Classification].map(|task| {
        let (mut inputs, prepare) = lesson(task);
        let engine = Engine::new(Registry::default());
        let found = engine.run(&prepare, &inputs).expect("it can be prepared");
        let fits = fits(&engine, &mut inputs, &prepare, found);
        let begun = fits.into_iter().map(|fit| {
            let first = round(&engine, &inputs, &fit, 0, None);
            let second = (!first.1.finished).then(|| round(&engine, &inputs, &fit, 1, Some(&first.1.state)));
            (fit, first, second)
        });
        let fits = begun.collect();
        Class { engine, inputs, fits }
    })
});

/// What another worker has learned, as a part of the first two rounds and as the state between them. The first two bytes
/// say of which fit.
pub(crate) fn learned(bytes: &[u8]) {
    let Some(([class, nth], bytes)) = bytes.split_first_chunk() else { return };
    let Class { engine, inputs, fits } = &CLASSES[usize::from(*class) % 2];
    let (fit, (_, first), second) = &fits[usize::from(*nth) % fits.len()];
    let parts = vec![bytes.to_vec(); fit.plan.units as usize];
    let _ = engine.fold(fit, 0, None, &parts, inputs);
    let _ = engine.unit(fit, 1, 0, Some(bytes), inputs);
    if second.is_some() {
        let _ = engine.fold(fit, 1, Some(&first.state), &parts, inputs);
    }
}

/// The trials of a study, as they go from round to round.
pub(crate) fn trials(bytes: &[u8]) {
    let Ok(history) = History::from_bytes(bytes) else { return };
    assert_eq!(history.ranked("r2").len(), history.trials.len());
    let mut twice = history.clone();
    twice.add(history.clone());
    assert_eq!(twice.to_bytes(), history.to_bytes());
}

/// A record, as it is stored and sent. What is read is written as the same.
pub(crate) fn record(bytes: &[u8]) {
    if let Ok(record) = Record::from_bytes(bytes) {
        assert_eq!(Record::from_bytes(&record.to_bytes()), Ok(record));
    }
}

/// A member of a cluster that is only thought of.
pub(crate) fn member(n: u8) -> Member {
    Member { id: NodeId::new(n.into()), address: ([10, 0, 0, n], 7301).into(), generation: 1 }
}

/// The brain of a db node that knows another.
pub(crate) fn brain(me: u8, other: u8) -> Node {
    let mut node = Node::new(Settings::default(), member(me), []);
    drive(&mut node, Event::Active(member(other)));
    node
}

/// Hands an event to a brain and does what it says; gives the letters that it sends.
pub(crate) fn drive(node: &mut Node, event: Event) -> Vec<Envelope> {
    let (mut events, mut letters) = (VecDeque::from([event]), Vec::new());
    for second in 1..1000 {
        let Some(event) = events.pop_front() else { return letters };
        for effect in node.handle(Duration::from_secs(second), event) {
            match effect {
                Effect::Persist { write, .. } => events.push_back(Event::Persisted(write)),
                Effect::Send { letter, .. } => letters.push(letter),
                Effect::Reply(..) | Effect::Discard(_) | Effect::Remember(_) => {}
            }
        }
    }
    panic!("one event keeps the brain busy for ever");
}

/// Letters of another db node, put right as to who writes to whom. Whatever they say, the brain goes on.
pub(crate) fn letters(bytes: &[u8]) {
    let Ok(letters) = rmp_serde::from_slice::<Vec<Envelope>>(bytes) else { return };
    let written = rmp_serde::to_vec_named(&letters).expect("letters are written to memory");
    assert!(rmp_serde::from_slice::<Vec<Envelope>>(&written).is_ok(), "what was written is read");
    let (me, them) = (member(1), member(2));
    let mut node = brain(1, 2);
    for letter in letters {
        let (from, generation, to, life) = (them.id, them.generation, me.id, me.generation);
        drive(&mut node, Event::Letter(Envelope { from, generation, to, life, ..letter }));
    }
    drive(&mut node, Event::Tick);
}

/// What a worker asks of a db node. Whatever it is, the brain goes on.
pub(crate) fn ask(bytes: &[u8]) {
    let Ok(request) = serde_json::from_slice::<Request>(bytes) else { return };
    let mut node = brain(1, 2);
    for ticket in 1..3 {
        drive(&mut node, Event::Request { ticket, request: request.clone(), time_ms: 7 });
    }
    drive(&mut node, Event::Tick);
}

/// A datagram of the membership.
pub(crate) fn datagram(bytes: &[u8]) {
    let mut swim = Swim::new(member(1), swim::Settings::default(), 1, [member(3)]);
    let known = swim::sender(bytes).is_some();
    swim.handle(Duration::ZERO, swim::Event::Greeted(member(2)));
    let effects = swim.handle(Duration::from_secs(1), swim::Event::Datagram(bytes.to_vec()));
    swim.handle(Duration::from_secs(9), swim::Event::Tick);
    assert!(known || !effects.iter().any(|effect| matches!(effect, swim::Effect::Active(_))));
}

/// What says who somebody is: files of certificates and keys, tokens.
pub(crate) fn identity(bytes: &[u8]) {
    if let Ok(Credentials::Own(own)) = Credentials::from_pem(bytes) {
        let _ = own.accept();
        assert!(Credentials::from_pem(own.to_pem().as_bytes()).is_ok(), "what was written is read");
    }
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    let _ = (text.parse::<Secret>(), text.parse::<Principal>());
    if let Ok(token) = text.parse::<JoinToken>() {
        assert_eq!(token.reveal().parse(), Ok(token));
    }
}

/// The files of a snapshot that are not tables or models.
pub(crate) fn snapshot(bytes: &[u8]) {
    if let Ok(dataset) = serde_json::from_slice::<DatasetView>(bytes) {
        let written = serde_json::to_vec(&dataset).expect("views have string keys");
        assert!(serde_json::from_slice::<DatasetView>(&written).is_ok(), "what was written is read");
    }
    if let Ok(training) = serde_json::from_slice::<TrainingView>(bytes) {
        let written = serde_json::to_vec(&training).expect("views have string keys");
        assert!(serde_json::from_slice::<TrainingView>(&written).is_ok(), "what was written is read");
    }
}

/// The addresses of other nodes, as they were saved. Whatever was there, there are not too many, and each can be one.
pub(crate) fn addresses(bytes: &[u8]) {
    let mut cache = AddressCache::default();
    let _ = cache.load(bytes);
    assert!(cache.iter().count() <= addresses::MAX_ENTRIES && cache.iter().all(is_valid_node_address));
}

/// A db node in memory, and a worker of it that computes nothing.
struct Nodes {
    runtime: tokio::runtime::Runtime,
    db: Router,
    worker: Router,
}

thread_local! {
    static NODES: Nodes = {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.expect("the system has room for a runtime");
        let (db, worker) = runtime.block_on(async {
            let db = Db::in_memory().expect("memory does not fail").router();
            let engine = Engine::new(Registry::default());
            let link = Link::new([Peer::router(db.clone())]);
            (db, Worker::new(link, engine, worker::Options::default()).router())
        });
        Nodes { runtime, db, worker }
    };
}

/// Posts a body to a node. It is taken or refused, and never the node's fault.
fn post(node: impl Fn(&Nodes) -> &Router, path: &str, kind: &str, bytes: &[u8]) {
    NODES.with(|nodes| {
        let request = hyper::Request::post(path).header("content-type", kind);
        let request = request.body(Body::from(bytes.to_vec())).expect("a plain path");
        let answer = nodes.runtime.block_on(Peer::router(node(nodes).clone()).call(request));
        let status = answer.expect("it is here").status();
        assert!(status != 500, "{path} answers {kind} with {status}");
    });
}

/// JSON from a user, at every route that takes some.
pub(crate) fn request(bytes: &[u8]) {
    let columns = [("n", ColumnType::Float), ("c", ColumnType::Text), ("d", ColumnType::Date)];
    if let Ok(rows) = serde_json::from_slice::<Vec<serde_json::Map<String, serde_json::Value>>>(bytes) {
        let _ = from_json_rows(&rows, &columns.map(|(name, kind)| (name.to_string(), kind)));
    }
    for path in [
        "trainings",
        "studies",
        "predictions",
        "models/none/predict",
        "ml-distributed/fit?wait=0s",
        "ml-distributed/predict",
        "tokens",
        "revocations",
    ] {
        post(|nodes| &nodes.worker, &format!("/v1/{path}"), "application/json", bytes);
    }
}

/// A table from a user. That it is Parquet, or compressed, is told by its first bytes, the rest by its type.
pub(crate) fn upload(bytes: &[u8]) {
    for kind in ["text/csv", "application/x-ndjson", "multipart/form-data; boundary=x"] {
        post(|nodes| &nodes.worker, "/v1/datasets", kind, bytes);
    }
}

/// Letters as they go over the wire, each behind its length.
pub(crate) fn frames(bytes: &[u8]) {
    post(|nodes| &nodes.db, "/v1/letters", "application/vnd.dml.letters", bytes);
}

/// What workers tell each other of a fit through a db node.
pub(crate) fn partials(bytes: &[u8]) {
    post(|nodes| &nodes.db, &format!("/v1/allgather/{}", Digest::MIN), "application/octet-stream", bytes);
}

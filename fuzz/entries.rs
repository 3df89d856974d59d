//! Fuzz entry points, one for each parser of untrusted input. No input may cause a panic, a hang or excessive memory
//! use.

use std::{collections::VecDeque, sync::LazyLock, time::Duration};

use axum::{Router, body::Body};
use dml_compute::{
    Engine, MemoryInputs, Model, Registry,
    engine::{RoundOutcome, check_problem, shape},
    search::History,
    table::{
        ArrowTable, Importer, Limits, ReadOptions, TableReader, decode, encode, from_json_rows, read_rows,
        read_table, write_csv,
    },
};
use dml_core::{
    ColumnType, Digest, JobSpec, Member, Node, NodeId, Params, Recipe, Split, Task, Work,
    node::{Authority, Effect, Envelope, Event, Request, Settings},
    recipe::Stage,
    record::Record,
    swim::{self, Swim},
};
use dml_net::{
    Db, Peer, Worker,
    discovery::address_cache::{self, AddressCache, is_valid_node_address},
    link::Link,
    transport::identity::{Credentials, JoinToken, Principal, Secret},
    view::{DatasetView, TrainingView},
    worker,
};

/// Imports a CSV file, and checks that writing and rereading the first chunk preserves its row count.
pub(crate) fn csv(bytes: &[u8]) {
    let mut importer =
        Importer::new(tempfile::tempfile().expect("a temporary file can be created"), Limits::default());
    let (first, second) = bytes.split_at(bytes.len() / 2);
    let mut chunks = Vec::new();
    for half in [first, second] {
        let Ok(more) = importer.push(half) else { return };
        chunks.extend(more);
    }
    let Ok(mut table) = importer.finish() else { return };
    chunks.truncate(table.reusable_chunks());
    chunks.extend(table.by_ref().map(|chunk| chunk.expect("the column types are already inferred")));
    assert_eq!(chunks.iter().map(|chunk| chunk.num_rows() as u64).sum::<u64>(), table.rows());
    assert_eq!(table.columns().len(), table.types().len());
    let mut text = Vec::new();
    write_csv(&chunks[0], true, &mut text);
    let reread = read_rows(&text, &Limits::default()).expect("the output can be read back");
    assert_eq!(reread.num_rows(), chunks[0].num_rows());
}

/// Imports an Arrow file or stream, and checks that its first chunks survive an encoding round trip.
pub(crate) fn arrow(bytes: &[u8]) {
    let Ok(mut table) = ArrowTable::new(bytes, Limits::default()) else { return };
    for chunk in table.by_ref().take(4) {
        let Ok(chunk) = chunk else { return };
        assert_eq!(decode(&encode(&chunk)).expect("the output can be read back"), chunk);
    }
    assert_eq!(table.columns().len(), table.types().len());
}

/// Reads a file in any format: text layouts and values, JSON, workbooks, archives, Arrow and Parquet. Checks that the
/// chunks match the summary.
pub(crate) fn table(bytes: &[u8]) {
    let reader = TableReader::new(ReadOptions::default()).with_max_expanded_bytes(8 << 20);
    let mut chunks = Vec::new();
    let Ok(table) = reader.read(bytes, &mut chunks) else { return };
    assert_eq!(chunks.iter().map(|chunk| chunk.num_rows() as u64).sum::<u64>(), table.rows);
    for chunk in &chunks {
        assert_eq!(chunk.num_columns(), table.columns.len());
        assert_eq!(decode(&encode(chunk)).expect("the output can be read back"), *chunk);
    }
}

/// Reads `bytes` as the XML of an ODS workbook. Mutations of a whole workbook rarely pass its checksums.
pub(crate) fn ods(bytes: &[u8]) {
    let mut workbook = zip::ZipWriter::new(std::io::Cursor::new(Vec::new()));
    let options = zip::write::SimpleFileOptions::default().compression_method(zip::CompressionMethod::Stored);
    let mimetype = b"application/vnd.oasis.opendocument.spreadsheet";
    for (name, content) in
        [("mimetype", &mimetype[..]), ("META-INF/manifest.xml", b"<manifest/>"), ("content.xml", bytes)]
    {
        workbook.start_file(name, options).expect("writing to memory");
        std::io::Write::write_all(&mut workbook, content).expect("writing to memory");
    }
    table(&workbook.finish().expect("writing to memory").into_inner());
}

/// Decodes a chunk of a stored table and writes it as CSV.
pub(crate) fn chunk(bytes: &[u8]) {
    if let Ok(rows) = decode(bytes) {
        write_csv(&rows, true, &mut Vec::new());
    }
}

/// Loads a model file, exports it and predicts with it. The trailing checksum is recomputed so that the input reaches
/// the code behind that check.
pub(crate) fn model(bytes: &[u8]) {
    let _ = Model::from_bytes(bytes);
    let mut checksummed = bytes[..bytes.len().saturating_sub(32)].to_vec();
    let checksum = Digest::of(&checksummed);
    checksummed.extend(checksum.as_bytes());
    let Ok(model) = Model::from_bytes(&checksummed) else { return };
    let registry = Registry::default();
    let _ = model.to_json(&registry);
    let inputs = model.inputs();
    let Some((name, _)) = inputs.first() else { return };
    let row = [(name.clone(), serde_json::Value::Null)].into_iter().collect();
    if let Ok(rows) = from_json_rows(&[row], &inputs) {
        let _ = model.predict(&registry, &rows);
    }
}

/// Reads a LightGBM, XGBoost or CatBoost model, and checks that a row scores the same alone as in a batch.
pub(crate) fn tree_model(bytes: &[u8]) {
    let Ok(model) = dml_import::TreeModel::parse(bytes) else { return };
    let cells = [Some("1"), None, Some("-0.5"), Some("x")].into_iter().cycle();
    let inputs = model.inputs().iter().zip(cells);
    let row: Vec<f64> = inputs.map(|(input, cell)| input.encode(cell).unwrap_or(0.0)).collect();
    for (alone, batched) in model.predict(&row).into_iter().zip(model.predict(&row.repeat(16))) {
        assert!(alone == batched || alone.is_nan() && batched.is_nan());
    }
    assert_eq!(model.importance().len(), row.len());
    let _ = model.shap(&row);
}

/// Imports the input as an archive, and as the manifest and the ONNX file of an MLflow directory.
pub(crate) fn model_package(bytes: &[u8]) {
    let spec = dml_compute::import::Spec::new();
    let _ = dml_compute::import::from_bytes(bytes.to_vec(), &spec);
    let directory = tempfile::tempdir().expect("a temporary directory can be created");
    let write = |name: &str, content: &[u8]| {
        std::fs::write(directory.path().join(name), content).expect("the directory is writable")
    };
    write("model", bytes);
    for manifest in [bytes, b"flavors: {onnx: {data: model}}".as_slice()] {
        write("MLmodel", manifest);
        let _ = dml_compute::import::from_path(directory.path(), &spec);
    }
}

/// Returns a small table and the profile job of a training on it.
pub(crate) fn training_fixture(task: Task) -> (MemoryInputs, JobSpec) {
    let lines = (0..20).map(|n| format!("{n},{},{}\n", ["a", "b", ""][n % 3], 2 * n)).collect::<String>();
    let csv = std::io::Cursor::new(format!("x,word,y\n{lines}"));
    let (chunks, columns) = read_table(csv, Limits::default()).expect("the CSV is valid");
    let mut inputs = MemoryInputs::default();
    let dataset = inputs.put_table(&chunks, columns);
    let target = if task == Task::Regression { "y" } else { "word" };
    let problem = check_problem(&dataset, task, target, None).expect("the target suits the task");
    let engine = Engine::new(Registry::default());
    let job = |stage: Stage| {
        let work = Work::stage(&problem, &Recipe::default(), &stage, Split::All, 0);
        JobSpec { parent: None, role: "prepare".into(), work, plan: engine.plan_prepare(&dataset) }
    };
    let survey = inputs.put(engine.run(&job(Stage::Survey), &inputs).expect("the survey succeeds"));
    (inputs, job(Stage::Profile { survey }))
}

/// Returns a fit job on the prepared table for each algorithm that supports the task.
fn fits(engine: &Engine, inputs: &mut MemoryInputs, prepare: &JobSpec, profile: Vec<u8>) -> Vec<JobSpec> {
    let prepared = inputs.put(profile);
    let Work::Fit { problem, split, seed, .. } = &prepare.work else { panic!("expected a profile job") };
    let dataset =
        dml_compute::Inputs::dataset(inputs, problem.dataset).expect("the dataset is in the inputs");
    let fit = |kind: &str| {
        let mut given = Params::default();
        if kind == "neural_network" {
            // Its first work unit is the whole fit, so keep that small.
            let two = |name: &str| (name.to_string(), dml_core::Value::Int(2));
            given.0.extend(["max_iter", "hidden_units"].map(two));
        }
        let params = engine.registry().check(kind, problem.task, &given).expect("the values are valid");
        let params = Recipe::default().apply(&params);
        let plan =
            engine.plan_fit(kind, &params, &shape(&dataset, problem)).expect("the algorithm is registered");
        let problem = problem.clone();
        let split = *split;
        let seed = *seed;
        let work = Work::Fit { problem, split, prepared, kind: kind.into(), params, seed, bag: None };
        JobSpec { parent: None, role: "fit".into(), work, plan }
    };
    let algorithms = engine.registry().algorithms();
    algorithms
        .iter()
        .filter(|algorithm| algorithm.tasks.contains(&problem.task))
        .map(|algorithm| fit(algorithm.name))
        .collect()
}

/// Reduces the input as another worker's partial profile of a table, then starts every fit from the result.
pub(crate) fn profile(bytes: &[u8]) {
    let (mut inputs, prepare) = training_fixture(Task::Regression);
    let engine = Engine::new(Registry::default());
    let Ok(profile) = engine.reduce(&prepare, 0, None, &[bytes.to_vec()], &inputs) else { return };
    for fit in fits(&engine, &mut inputs, &prepare, profile.state) {
        let _ = engine.unit(&fit, 0, 0, None, &inputs);
    }
}

/// Runs all work units of one round and its reduce step.
fn round(
    engine: &Engine,
    inputs: &MemoryInputs,
    fit: &JobSpec,
    round: u32,
    state: Option<&[u8]>,
) -> RoundResults {
    let unit = |index| engine.unit(fit, round, index, state, inputs).expect("the work unit succeeds");
    let partials: Vec<_> = (0..fit.plan.units).map(unit).collect();
    let outcome = engine.reduce(fit, round, state, &partials, inputs).expect("the partial results are valid");
    (partials, outcome)
}

/// The partial results of a round and the outcome of reducing them.
type RoundResults = (Vec<Vec<u8>>, RoundOutcome);

/// A table and the first rounds of every algorithm for one task.
pub(crate) struct TaskFixture {
    engine: Engine,
    inputs: MemoryInputs,
    /// Each fit job with its first round, and its second round if it has one.
    pub(crate) fits: Vec<(JobSpec, RoundResults, Option<RoundResults>)>,
}

/// The fixtures for regression and classification, in that order.
pub(crate) static TASK_FIXTURES: LazyLock<[TaskFixture; 2]> = LazyLock::new(|| {
    [Task::Regression, Task::Classification].map(|task| {
        let (mut inputs, prepare) = training_fixture(task);
        let engine = Engine::new(Registry::default());
        let profile = engine.run(&prepare, &inputs).expect("the prepare job succeeds");
        let fits = fits(&engine, &mut inputs, &prepare, profile);
        let started = fits.into_iter().map(|fit| {
            let first = round(&engine, &inputs, &fit, 0, None);
            let second = (!first.1.finished).then(|| round(&engine, &inputs, &fit, 1, Some(&first.1.state)));
            (fit, first, second)
        });
        let fits = started.collect();
        TaskFixture { engine, inputs, fits }
    })
});

/// Uses the input as another worker's partial result in the first two rounds of a fit, and as the state between them.
/// The first two bytes select the task and the fit.
pub(crate) fn learned(bytes: &[u8]) {
    let Some(([task, nth], bytes)) = bytes.split_first_chunk() else { return };
    let TaskFixture { engine, inputs, fits } = &TASK_FIXTURES[usize::from(*task) % 2];
    let (fit, (_, first), second) = &fits[usize::from(*nth) % fits.len()];
    let partials = vec![bytes.to_vec(); fit.plan.units as usize];
    let _ = engine.reduce(fit, 0, None, &partials, inputs);
    let _ = engine.unit(fit, 1, 0, Some(bytes), inputs);
    if second.is_some() {
        let _ = engine.reduce(fit, 1, Some(&first.state), &partials, inputs);
    }
}

/// Decodes the trial history that a study carries between rounds, and checks that merging it is idempotent.
pub(crate) fn trials(bytes: &[u8]) {
    let Ok(history) = History::from_bytes(bytes) else { return };
    assert_eq!(history.ranked("r2").len(), history.trials.len());
    let mut twice = history.clone();
    twice.add(history.clone());
    assert_eq!(twice.to_bytes(), history.to_bytes());
}

/// Decodes a record in its storage and wire format, and checks that it round-trips.
pub(crate) fn record(bytes: &[u8]) {
    if let Ok(record) = Record::from_bytes(bytes) {
        assert_eq!(Record::from_bytes(&record.to_bytes()), Ok(record));
    }
}

/// Returns member number `n` of a fictitious cluster.
pub(crate) fn member(n: u8) -> Member {
    Member { id: NodeId::new(n.into()), address: ([10, 0, 0, n], 7301).into(), generation: 1 }
}

/// Returns the state machine of a db node that has one active peer.
pub(crate) fn node_with_peer(me: u8, other: u8) -> Node {
    let mut node = Node::new(Settings::default(), member(me), []);
    drive(&mut node, Event::Active(member(other)));
    node
}

/// Passes an event to a state machine, completes the writes that it requests, and returns the messages that it sends.
pub(crate) fn drive(node: &mut Node, event: Event) -> Vec<Envelope> {
    let mut events = VecDeque::from([event]);
    let mut sent = Vec::new();
    for second in 1..1000 {
        let Some(event) = events.pop_front() else { return sent };
        for effect in node.handle(Duration::from_secs(second), event) {
            match effect {
                Effect::Persist { write, .. } => events.push_back(Event::Persisted(write)),
                Effect::Send { letter, .. } => sent.push(letter),
                Effect::Reply(..) | Effect::Discard(_) | Effect::Remember(_) => {}
            }
        }
    }
    panic!("one event caused an endless chain of writes");
}

/// Delivers messages from another db node to a state machine. Their sender and receiver are overwritten so that they
/// are not dropped as misaddressed.
pub(crate) fn letters(bytes: &[u8]) {
    let Ok(envelopes) = rmp_serde::from_slice::<Vec<Envelope>>(bytes) else { return };
    let written = rmp_serde::to_vec_named(&envelopes).expect("serializing to memory succeeds");
    assert!(rmp_serde::from_slice::<Vec<Envelope>>(&written).is_ok(), "the output can be read back");
    let me = member(1);
    let peer = member(2);
    let mut node = node_with_peer(1, 2);
    for envelope in envelopes {
        let envelope = Envelope {
            from: peer.id,
            generation: peer.generation,
            to: me.id,
            life: me.generation,
            ..envelope
        };
        drive(&mut node, Event::Letter(envelope));
    }
    drive(&mut node, Event::Tick);
}

/// Delivers a worker's request to a db node's state machine, twice.
pub(crate) fn ask(bytes: &[u8]) {
    let Ok(request) = serde_json::from_slice::<Request>(bytes) else { return };
    let mut node = node_with_peer(1, 2);
    for ticket in 1..3 {
        drive(
            &mut node,
            Event::Request { ticket, request: request.clone(), authority: Authority::Cluster, time_ms: 7 },
        );
    }
    drive(&mut node, Event::Tick);
}

/// Delivers a SWIM membership datagram, and checks that one without a readable sender activates no member.
pub(crate) fn datagram(bytes: &[u8]) {
    let mut swim = Swim::new(member(1), swim::Settings::default(), 1, [member(3)]);
    let has_sender = swim::sender(bytes).is_some();
    swim.handle(Duration::ZERO, swim::Event::Greeted(member(2)));
    let effects = swim.handle(Duration::from_secs(1), swim::Event::Datagram(bytes.to_vec()));
    swim.handle(Duration::from_secs(9), swim::Event::Tick);
    assert!(has_sender || !effects.iter().any(|effect| matches!(effect, swim::Effect::Active(_))));
}

/// Parses credentials: PEM files with certificates and keys, secrets, principals and join tokens.
pub(crate) fn identity(bytes: &[u8]) {
    if let Ok(Credentials::Own(own)) = Credentials::from_pem(bytes) {
        let _ = own.accept();
        assert!(Credentials::from_pem(own.to_pem().as_bytes()).is_ok(), "the output can be read back");
    }
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    let _ = (text.parse::<Secret>(), text.parse::<Principal>());
    if let Ok(token) = text.parse::<JoinToken>() {
        assert_eq!(token.reveal().parse(), Ok(token));
    }
}

/// Parses the JSON files of a snapshot: dataset and training descriptions.
pub(crate) fn snapshot(bytes: &[u8]) {
    if let Ok(dataset) = serde_json::from_slice::<DatasetView>(bytes) {
        let written = serde_json::to_vec(&dataset).expect("views have string keys");
        assert!(serde_json::from_slice::<DatasetView>(&written).is_ok(), "the output can be read back");
    }
    if let Ok(training) = serde_json::from_slice::<TrainingView>(bytes) {
        let written = serde_json::to_vec(&training).expect("views have string keys");
        assert!(serde_json::from_slice::<TrainingView>(&written).is_ok(), "the output can be read back");
    }
}

/// Loads a saved address cache, and checks that it is within its size limit and holds only valid node addresses.
pub(crate) fn addresses(bytes: &[u8]) {
    let mut cache = AddressCache::default();
    let _ = cache.load(bytes);
    assert!(cache.iter().count() <= address_cache::MAX_ENTRIES && cache.iter().all(is_valid_node_address));
}

/// An in-memory db node, and a worker that serves the API but runs no work units.
struct TestNodes {
    runtime: tokio::runtime::Runtime,
    db: Router,
    worker: Router,
}

thread_local! {
    static NODES: TestNodes = {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.expect("the runtime starts");
        let (db, worker) = runtime.block_on(async {
            let db = Db::in_memory().expect("an in-memory db node starts").router();
            let engine = Engine::new(Registry::default());
            let link = Link::new([Peer::router(db.clone())]);
            (db, Worker::new(link, engine, worker::Options::default()).router())
        });
        TestNodes { runtime, db, worker }
    };
}

/// Posts a body to a node. The node may accept or reject it, but must not respond with status 500.
fn post(node: impl Fn(&TestNodes) -> &Router, path: &str, content_type: &str, bytes: &[u8]) {
    NODES.with(|nodes| {
        let request = hyper::Request::post(path).header("content-type", content_type);
        let request = request.body(Body::from(bytes.to_vec())).expect("the path is valid");
        let response = nodes.runtime.block_on(Peer::router(node(nodes).clone()).call(request));
        let status = response.expect("an in-process call succeeds").status();
        assert!(status != 500, "{path} returned {status} for {content_type}");
    });
}

/// Posts a user's JSON to every route that accepts JSON.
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

/// Uploads a table, raw and in a form.
pub(crate) fn upload(bytes: &[u8]) {
    for content_type in ["text/csv", "application/x-ndjson", "multipart/form-data; boundary=x"] {
        post(|nodes| &nodes.worker, "/v1/datasets", content_type, bytes);
    }
}

/// Posts messages between db nodes in their length-prefixed wire format.
pub(crate) fn frames(bytes: &[u8]) {
    post(|nodes| &nodes.db, "/v1/letters", "application/vnd.dml.letters", bytes);
}

/// Posts the partial results that workers exchange through a db node's all-gather route.
pub(crate) fn partials(bytes: &[u8]) {
    post(|nodes| &nodes.db, &format!("/v1/allgather/{}", Digest::MIN), "application/octet-stream", bytes);
}

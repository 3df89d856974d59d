//! Tests `dml model push` and `pull` against an in-process mock object store with fault injection.
//! `tests/s3/run.sh` does the same against a store that checks signatures.

mod credentials;
mod mock;
mod requests;
mod sources;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
    process::{Command, Stdio},
    sync::{Arc, Mutex},
};

use axum::{
    Router,
    body::{Body, Bytes, to_bytes},
    extract::{Request, State},
    http::{Method, StatusCode},
    response::Response,
};
use dml_core::Digest;
use serde_json::Value;

use crate::support::clean;

const PENGUINS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/data/penguins.csv");
const SECRET: &str = "hunter2-is-no-good-secret";
const DIGEST: &str = "x-amz-meta-blake3";

/// The mock store's objects, request log and injected fault.
#[derive(Default)]
struct StoreState {
    objects: BTreeMap<String, (Bytes, String)>,
    requests: Vec<String>,
    /// The number of requests still to reject, and the status and error code to use.
    fault: Option<(usize, u16, &'static str)>,
}

/// A function that corrupts an object.
type Change = fn(&[u8]) -> Vec<u8>;

/// A mock object store with one bucket, `models`.
#[derive(Clone)]
pub(crate) struct MockStore {
    state: Arc<Mutex<StoreState>>,
    address: String,
}

impl MockStore {
    pub(crate) fn start() -> Self {
        let state = Arc::new(Mutex::new(StoreState::default()));
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let store = Self { state, address: format!("http://{}", listener.local_addr().unwrap()) };
        let router = Router::new().fallback(handle).with_state(store.clone());
        std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(async {
                let listener = tokio::net::TcpListener::from_std(listener).unwrap();
                dml_net::transport::server::serve(listener, router, std::future::pending()).await
            })
        });
        store
    }

    /// Stores an object with the given digest in its metadata.
    pub(crate) fn insert(&self, key: String, bytes: Vec<u8>, digest: String) {
        self.state().objects.insert(key, (bytes.into(), digest));
    }

    fn state(&self) -> std::sync::MutexGuard<'_, StoreState> {
        self.state.lock().unwrap()
    }

    /// Clears the request log and returns its requests with this method.
    fn requests(&self, method: &str) -> Vec<String> {
        let requests = std::mem::take(&mut self.state().requests);
        requests.into_iter().filter(|line| line.starts_with(method)).collect()
    }

    fn keys(&self) -> Vec<String> {
        self.state().objects.keys().cloned().collect()
    }

    fn bytes(&self, key: &str) -> Bytes {
        self.state().objects[key].0.clone()
    }

    /// Modifies an object without updating its digest.
    fn damage(&self, key: &str, change: impl FnOnce(&[u8]) -> Vec<u8>) {
        let mut state = self.state();
        let object = state.objects.get_mut(key).unwrap();
        object.0 = change(&object.0).into();
    }

    fn key(&self, ending: &str) -> String {
        self.keys().into_iter().find(|key| key.ends_with(ending)).unwrap()
    }
}

async fn handle(State(store): State<MockStore>, request: Request) -> Response {
    let (head, body) = request.into_parts();
    let body = to_bytes(body, 64 << 20).await.unwrap();
    let signed = head.headers.get("authorization").map(|value| value.to_str().unwrap().to_string());
    let path = head.uri.path().trim_start_matches('/');
    let mut state = store.state();
    state.requests.push(format!("{} {path}", head.method));
    if let Some((left, status, code)) = state.fault.filter(|(left, ..)| *left > 0) {
        state.fault = Some((left - 1, status, code));
        // Real stores echo the signed string in their errors.
        let signed = signed.unwrap_or_default();
        let message = format!(
            "<Error><Code>{code}</Code><Message>no</Message><StringToSign>{signed}</StringToSign></Error>"
        );
        return reply(status, &[], if head.method == Method::HEAD { String::new() } else { message });
    }
    let Some(key) = path.strip_prefix("models").map(|key| key.trim_start_matches('/').to_string()) else {
        return reply(404, &[], "<Error><Code>NoSuchBucket</Code></Error>");
    };
    if head.method == Method::PUT {
        let digest = head.headers.get(DIGEST).map_or(String::new(), |value| value.to_str().unwrap().into());
        state.objects.insert(key, (body, digest));
        return reply(200, &[("etag", "\"1\"")], "");
    }
    if key.is_empty() {
        return reply(200, &[], list(&state, head.uri.query().unwrap_or_default()));
    }
    let Some((bytes, digest)) = state.objects.get(&key) else {
        return reply(404, &[], "<Error><Code>NoSuchKey</Code></Error>");
    };
    let date = ("last-modified", "Sun, 22 Nov 2026 00:00:00 GMT");
    let headers = [("etag", "\"1\""), date, (DIGEST, digest), ("content-length", &bytes.len().to_string())];
    reply(200, &headers, if head.method == Method::HEAD { Bytes::new() } else { bytes.clone() })
}

fn reply(status: u16, headers: &[(&str, &str)], body: impl Into<Body>) -> Response {
    let mut response = Response::new(body.into());
    *response.status_mut() = StatusCode::from_u16(status).unwrap();
    for (name, value) in headers {
        response
            .headers_mut()
            .insert(name.parse::<axum::http::HeaderName>().unwrap(), value.parse().unwrap());
    }
    response
}

/// Lists the common prefixes directly under the requested prefix.
fn list(state: &StoreState, query: &str) -> String {
    let prefix = query.split('&').find_map(|part| part.strip_prefix("prefix=")).unwrap_or_default();
    let prefix = prefix.replace("%2F", "/").replace('+', "%20");
    let below = state.objects.keys().filter_map(|key| key.strip_prefix(&prefix)?.split_once('/'));
    let below: BTreeSet<&str> = below.map(|(part, _)| part).collect();
    let part = |part: &&str| format!("<CommonPrefixes><Prefix>{prefix}{part}/</Prefix></CommonPrefixes>");
    let parts: String = below.iter().map(part).collect();
    format!("<ListBucketResult><Name>models</Name><IsTruncated>false</IsTruncated>{parts}</ListBucketResult>")
}

pub(crate) struct RunOutput {
    code: i32,
    out: Vec<u8>,
    err: String,
}

impl RunOutput {
    #[track_caller]
    pub(crate) fn done(self) -> String {
        assert_eq!(self.code, 0, "{}", self.err);
        String::from_utf8(self.out).unwrap()
    }

    #[track_caller]
    fn failed(self, code: i32, message: &str) -> String {
        assert_eq!(self.code, code, "{}", self.err);
        assert!(self.out.is_empty() && self.err.contains(message), "{message}: {}", self.err);
        self.err
    }

    #[track_caller]
    fn json(self) -> Value {
        serde_json::from_str(&self.done()).unwrap()
    }
}

/// Runs `dml` with the store configured only by environment variables. Empty variables are left unset.
fn dml_with(directory: &Path, variables: &[(&str, &str)], arguments: &[&str]) -> RunOutput {
    let mut command = Command::new(env!("CARGO_BIN_EXE_dml"));
    clean(&mut command).env("HOME", directory);
    let variables = variables.iter().filter(|(_, value)| !value.is_empty()).copied();
    let output = command.envs(variables).args(arguments).current_dir(directory).stdin(Stdio::null()).output();
    let output = output.unwrap();
    let err = String::from_utf8(output.stderr).unwrap();
    assert!(!err.contains(SECRET), "stderr leaks the secret: {err}");
    RunOutput { code: output.status.code().unwrap(), out: output.stdout, err }
}

pub(crate) fn dml(directory: &Path, store: &MockStore, arguments: &[&str]) -> RunOutput {
    let variables = [
        ("AWS_ENDPOINT_URL", store.address.as_str()),
        ("AWS_ACCESS_KEY_ID", "key"),
        ("AWS_SECRET_ACCESS_KEY", SECRET),
        ("AWS_SESSION_TOKEN", SECRET),
    ];
    dml_with(directory, &variables, arguments)
}

/// Returns a directory with a training named `birds` that has two models.
fn trained(store: &MockStore) -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    let models = ["--model", "logistic", "--model", "gaussian_nb", "--name", "birds"];
    let train = [&["train", PENGUINS, "--target", "species"][..], &models].concat();
    dml(directory.path(), store, &train).done();
    directory
}

fn files(directory: &Path) -> Vec<String> {
    let names = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().file_name());
    let mut names: Vec<String> = names.map(|name| name.into_string().unwrap()).collect();
    names.retain(|name| name != ".dml");
    names.sort();
    names
}

#[test]
fn push_and_pull_round_trip() {
    let store = MockStore::start();
    let directory = trained(&store);
    let here = directory.path();
    let run = |arguments: &[&str]| dml(here, &store, arguments);
    run(&["model", "download", "birds", "-o", "best.dml"]).done();
    let best = fs::read(here.join("best.dml")).unwrap();

    let summary = run(&["model", "push", "birds", "s3://models/our zoo/2026"]).done();
    assert!(summary.starts_with("s3://models/our zoo/2026/birds: 1 model; 4 files uploaded"), "{summary}");
    let keys = store.keys();
    let ends = ["index.json", "card.json", "model.dml", "model.onnx"];
    assert!(keys.len() == 4 && keys.iter().zip(ends).all(|(key, end)| key.ends_with(end)), "{keys:?}");
    assert!(keys.iter().all(|key| key.starts_with("our%20zoo/2026/birds/")), "{keys:?}");
    assert_eq!(store.bytes(&store.key("model.dml")), best);
    assert!(store.requests("PUT").last().unwrap().ends_with("/index.json"), "the index comes last");

    // Only new files are uploaded.
    run(&["model", "push", "birds", "s3://models/our zoo/2026"]).done();
    assert_eq!(store.requests("PUT"), [""; 0]);
    let other = "s3://models/our zoo/2026/birds/gaussian_nb";
    run(&["model", "pull", other]).failed(3, "dml model push --all");
    let pushed = run(&["model", "push", "birds", "s3://models/our zoo/2026", "--all", "--json"]).json();
    assert_eq!((&pushed["files_sent"], &pushed["files_there"]), (&3.into(), &4.into()), "{pushed}");
    assert_eq!(store.requests("PUT").len(), 3);

    // Pull by training, name, ID and key, to a file and to stdout.
    assert_eq!(files(here), ["best.dml"]);
    run(&["model", "pull", "s3://models/our zoo/2026/birds"]).done();
    assert_eq!(files(here), ["best.dml", "birds-logistic.dml"]);
    assert_eq!(fs::read(here.join("birds-logistic.dml")).unwrap(), best);
    let pulled = run(&["model", "pull", other, "-o", "nb.dml", "--json"]).json();
    run(&["model", "download", "birds/gaussian_nb", "-o", "other.dml"]).done();
    let bytes = fs::read(here.join("nb.dml")).unwrap();
    assert_eq!(bytes, fs::read(here.join("other.dml")).unwrap());
    assert_eq!(pulled["digest"], Digest::of(&bytes).to_string());
    let id = pushed["models"][0]["id"].as_str().unwrap();
    for from in [pulled["url"].as_str().unwrap(), &format!("s3://models/our zoo/2026/birds/{}", &id[..12])] {
        let out = run(&["model", "pull", from, "-o", "-"]).out;
        assert!(out == bytes || out == best, "{from}");
    }

    // Not-found errors list the alternatives.
    run(&["model", "pull", "s3://models/our zoo"]).failed(3, "to the URL: 2026");
    run(&["model", "pull", "s3://models/our zoo/2026/birds/ridge"]).failed(3, "has logistic, gaussian_nb");
    run(&["model", "push", "bears", "s3://models"]).failed(3, "bears");
}

#[test]
fn a_study_is_pushed_by_name_or_id() {
    let store = MockStore::start();
    let directory = tempfile::tempdir().unwrap();
    let run = |arguments: &[&str]| dml(directory.path(), &store, arguments);
    let param = ["--param", "var_smoothing=log:1e-12..1e-6", "--trials", "2", "--name", "nb"];
    let tune = [&["tune", PENGUINS, "--target", "species", "--kind", "gaussian_nb"][..], &param].concat();
    run(&tune).done();
    let study = run(&["study", "show", "nb", "--json"]).json();
    run(&["model", "push", study["id"].as_str().unwrap(), "s3://models"]).done();
    let keys = store.keys();
    run(&["model", "push", "nb", "s3://models"]).done();
    assert!(keys.len() == 4 && store.keys() == keys, "{keys:?}");
}

#[test]
fn corrupt_objects_are_rejected_without_leaving_files() {
    let store = MockStore::start();
    let directory = trained(&store);
    let here = directory.path();
    let run = |arguments: &[&str]| dml(here, &store, arguments);
    run(&["model", "push", "birds", "s3://models"]).done();
    let model = store.key("model.dml");
    let card = store.key("card.json");
    let index = store.key("index.json");
    let whole = store.bytes(&model);
    let key = format!("s3://models/{model}");

    let changes: [Change; 3] = [
        |bytes| bytes[..bytes.len() - 1].to_vec(),
        |bytes| bytes.iter().enumerate().map(|(at, byte)| if at == 100 { byte ^ 1 } else { *byte }).collect(),
        |_| Vec::new(),
    ];
    for change in changes {
        store.damage(&model, change);
        run(&["model", "pull", "s3://models/birds"]).failed(4, "not the model that was pushed");
        run(&["model", "pull", &key]).failed(4, "not the model that was pushed");
        // Without the model card, the model file's own checksum detects the corruption.
        let removed = store.state().objects.remove(&card).unwrap();
        run(&["model", "pull", &key]).failed(4, "push it again");
        store.state().objects.insert(card.clone(), removed);
        store.damage(&model, |_| whole.to_vec());
    }
    assert_eq!(files(here), [""; 0]);
    run(&["model", "pull", &key, "-o", "whole.dml"]).done();

    let original = store.bytes(&index);
    let edit = |from: &str, to: &str| {
        let text = String::from_utf8(original.to_vec()).unwrap();
        assert!(text.contains(from));
        store.damage(&index, |_| text.replace(from, to).into_bytes());
    };
    edit("\"version\": 1", "\"version\": 2");
    run(&["model", "pull", "s3://models/birds"]).failed(4, "a newer dml");
    edit("/model.dml", "/../../../other.dml");
    run(&["model", "pull", "s3://models/birds"]).failed(1, "cannot be part of a key");
    edit("\"birds\"", "\"\\u001b[2Jbirds\"");
    run(&["model", "pull", "s3://models/birds"]).failed(4, "control characters");
    edit("{", "");
    run(&["model", "pull", "s3://models/birds"]).failed(4, "not a valid training index");
    assert_eq!(files(here), ["whole.dml"]);
}

#[test]
fn store_errors_suggest_a_remedy() {
    let store = MockStore::start();
    let directory = trained(&store);
    let here = directory.path();
    let run = |arguments: &[&str]| dml(here, &store, arguments);
    for (status, code, exit, message) in [
        (403, "InvalidAccessKeyId", 1, "AWS_ACCESS_KEY_ID"),
        (403, "SignatureDoesNotMatch", 1, "AWS_SECRET_ACCESS_KEY"),
        (403, "AccessDenied", 1, "s3:PutObject"),
        (403, "RequestTimeTooSkewed", 1, "clock"),
        (400, "ExpiredToken", 1, "AWS_SESSION_TOKEN"),
        (400, "AuthorizationHeaderMalformed", 1, "AWS_REGION"),
        (301, "PermanentRedirect", 1, "AWS_REGION"),
        (404, "NoSuchBucket", 3, "bucket 'models' not found"),
        (400, "EntityTooLarge", 1, "EntityTooLarge: no"),
    ] {
        for command in
            [&["model", "push", "birds", "s3://models"][..], &["model", "pull", "s3://models/birds"]]
        {
            store.state().fault = Some((usize::MAX, status, code));
            let err = run(&[command, &["-vvv"]].concat()).failed(exit, message);
            assert!(!err.contains("StringToSign") && !err.contains("Signature="), "{err}");
        }
    }
    // Throttled requests are retried.
    store.state().fault = Some((2, 503, "SlowDown"));
    run(&["model", "push", "birds", "s3://models"]).done();
    run(&["model", "push", "birds", "s3://other"]).failed(3, "bucket 'other' not found");

    let known = [("AWS_ACCESS_KEY_ID", "key"), ("AWS_SECRET_ACCESS_KEY", SECRET)];
    let pull = ["model", "pull", "s3://models/birds"];
    dml_with(here, &[], &pull).failed(2, "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY");
    let dead = [known[0], known[1], ("AWS_ENDPOINT_URL", "http://127.0.0.1:1")];
    dml_with(here, &dead, &pull).failed(5, "http://127.0.0.1:1 is unreachable");
    dml_with(here, &dead, &["model", "push", "birds", "s3://models"]).failed(5, "is unreachable");
    let plain = [known[0], known[1], ("AWS_ENDPOINT_URL", &*store.address.replace("http", "https"))];
    dml_with(here, &plain, &pull).failed(5, "is unreachable");
    for wrong in ["models/birds", "http://127.0.0.1/models", "s3://models/../etc", "s3://models//", "s3://m"]
    {
        run(&["model", "push", "birds", wrong]).failed(2, "is not a valid object store URL");
        run(&["model", "pull", wrong]).failed(2, "is not a valid object store URL");
    }
    run(&["model", "pull", &format!("s3://key:{SECRET}@models/birds")])
        .failed(2, "must not contain a user name or password");
    assert_eq!(files(here), [""; 0]);
}

//! Connections, and the transfers, sensors and notifications that need no server but a mock on loopback.

use std::{
    net::SocketAddr,
    sync::{Arc, Mutex},
    time::Duration,
};

use axum::{
    Router,
    body::{Body, Bytes, to_bytes},
    extract::Request,
    http::{HeaderMap, StatusCode, header::LOCATION},
    response::{IntoResponse, Response},
};
use dml::{
    Client, Cluster, Peer,
    net::workflows::{Connections, WorkflowOptions, check},
    view::{FileQuery, NewRun, RunState, RunView, StepState},
};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
};

use crate::{
    common::{penguins, upload},
    workflow_support::{self, run, succeed, wait},
};

/// Starts a cluster whose worker has these connections and one slot for steps.
pub(crate) async fn cluster_with(connections: &str) -> Cluster {
    let mut options = WorkflowOptions::default();
    options.connections = Connections::parse(connections).unwrap();
    options.slots = Some(1);
    workflow_support::cluster(options).await
}

/// Returns a definition with the single step `s`.
pub(crate) fn one_step(step: &str) -> String {
    format!("name = 'test'\n[steps.s]\nretry_delay = '1s'\n{step}")
}

/// Runs one step, and returns its outputs.
pub(crate) async fn outputs(client: &Client, step: &str) -> Value {
    json!(succeed(client, &one_step(step)).await.steps["s"].status.outputs)
}

/// Runs one step that must fail, and returns its error.
pub(crate) async fn error(client: &Client, step: &str) -> String {
    let run = run(client, &one_step(step)).await;
    assert_eq!(run.summary.state, RunState::Failed, "{step}");
    run.steps["s"].status.error.clone().unwrap()
}

/// Starts a sensor, and returns its run's ID once it has polled in vain and another run has used the only slot.
pub(crate) async fn start_sensor(client: &Client, sensor: &str) -> String {
    let source = one_step(&format!("wait = {{ every = '1s', {sensor} }}"));
    let id = client.start_run(&NewRun::source(source)).await.unwrap().summary.id;
    loop {
        let status = client.run(&id, Duration::from_millis(50)).await.unwrap().steps["s"].status.clone();
        assert!(!status.state.is_final(), "{sensor}: {status:?}");
        let logs = client.run_logs(&id, None, None).await.unwrap();
        if status.state == StepState::Waiting && logs.iter().any(|log| log.text.contains("waiting: ")) {
            break;
        }
    }
    upload(client, "other", b"a\n1\n".to_vec()).await;
    succeed(client, "name = 'other'\n[steps.s]\nimport = { dataset = 'other' }").await;
    id
}

/// Waits for a sensor to succeed, and returns its outputs.
pub(crate) async fn sensed(client: &Client, id: &str) -> Value {
    let status = wait(client, id).await.steps["s"].status.clone();
    assert_eq!((status.state, status.attempts), (StepState::Succeeded, 1), "{status:?}");
    json!(status.outputs)
}

/// Returns all text that the API and the console show about a run.
pub(crate) async fn everything_about(cluster: &Cluster, run: &RunView) -> String {
    let worker = Peer::router(cluster.workers()[0].router());
    let client = cluster.client();
    let id = &run.summary.id;
    let name = &run.summary.workflow;
    let logs = client.run_logs(id, None, None).await.unwrap();
    let definition = client.workflow_version(name, run.summary.version).await.unwrap();
    let mut text = json!([run, logs, definition, client.nodes().await.unwrap()]).to_string();
    for path in [format!("/runs/{id}"), format!("/runs/{id}/steps/s"), format!("/workflows/{name}")] {
        let response = worker.call(Request::get(&path).body(Body::empty()).unwrap()).await.unwrap();
        assert_eq!(response.status(), 200, "{path}");
        text += str::from_utf8(&to_bytes(response.into_body(), usize::MAX).await.unwrap()).unwrap();
    }
    text
}

#[derive(Debug, Clone)]
struct Received {
    /// Such as `GET /path?query`.
    line: String,
    headers: HeaderMap,
    body: Bytes,
}

/// An HTTP server that records its requests.
struct Mock {
    address: SocketAddr,
    requests: Arc<Mutex<Vec<Received>>>,
}

impl Mock {
    /// `respond` gets a request and the number of earlier ones.
    async fn start(respond: impl Fn(&Received, usize) -> Response + Clone + Send + Sync + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mock = Self { address: listener.local_addr().unwrap(), requests: Arc::default() };
        let requests = Arc::clone(&mock.requests);
        let handler = move |request: Request| async move {
            let (head, body) = request.into_parts();
            let body = to_bytes(body, usize::MAX).await.unwrap();
            let received =
                Received { line: format!("{} {}", head.method, head.uri), headers: head.headers, body };
            let mut requests = requests.lock().unwrap();
            requests.push(received.clone());
            respond(&received, requests.len() - 1)
        };
        tokio::spawn(async { axum::serve(listener, Router::new().fallback(handler)).await });
        mock
    }

    async fn cluster(&self) -> Cluster {
        cluster_with(&format!("[api]\nurl = 'http://{}/base'", self.address)).await
    }

    fn requests(&self) -> Vec<Received> {
        self.requests.lock().unwrap().clone()
    }

    fn lines(&self) -> Vec<String> {
        self.requests().into_iter().map(|request| request.line).collect()
    }
}

fn fails_once(_: &Received, earlier: usize) -> Response {
    if earlier == 0 { StatusCode::BAD_GATEWAY.into_response() } else { r#"{"ok": true}"#.into_response() }
}

#[test]
fn invalid_connections_are_explained_without_their_secrets() {
    for (fields, expected) in [
        ("password = hunter2", "line 2"),
        ("password = 'hunter2'", "connection 'c': url is missing"),
        ("url = 'postgres://u:hunter2#@127.0.0.1/d'", "url is not valid"),
        ("url = 'ftp://u:hunter2@127.0.0.1/d'", "unknown scheme"),
        ("url = 'postgres://u:hunter2@127.0.0.1'", "names no database"),
        ("url = 'postgres://u@127.0.0.1/d?pasword=hunter2'", "the parameter 'pasword'"),
        (
            "url = 'mysql://u@127.0.0.1/d'\npasword = 'hunter2'",
            "unknown field 'pasword': expected url, user, password",
        ),
        ("url = 'mysql://u@127.0.0.1/d'\npassword = ['hunter2']", "password must be a string"),
        ("url = 'mysql://u@127.0.0.1/d'\ntls = 'hunter2'", "tls must be true or false"),
        ("url = 'mysql://u@127.0.0.1/d'\nowners = 'hunter2'", "owners must be a list"),
        ("url = 'mysql://u@127.0.0.1/d'\npassword = { env = 'DML_TEST_UNSET' }", "DML_TEST_UNSET is not set"),
        ("url = 'mysql://u@127.0.0.1/d'\nca_file = 'Cargo.toml'", "holds no valid PEM certificates"),
        ("url = 's3://lake'\nsecret_access_key = 'hunter2'", "access_key_id is missing"),
        ("url = 's3://key:hunter2@lake'", "url must be s3://BUCKET"),
        ("url = 'http://127.0.0.1'\ntoken = 'hunter2 x'", "token is empty or has an invalid character"),
        (
            "url = 'http://127.0.0.1'\nheaders = { x-key = \"hunter2\\n\" }",
            "headers.x-key has an invalid character",
        ),
    ] {
        let error = Connections::parse(&format!("[c]\n{fields}")).unwrap_err();
        assert!(error.to_string().contains(expected), "{fields}: {error}");
        assert!(!format!("{error:?}").contains("hunter2"), "{error}");
    }
}

#[test]
fn mistakes_in_steps_are_found_before_a_run() {
    for (step, expected) in [
        ("import = {}", "exactly one source"),
        ("import = { file = 'a', dataset = 'b' }", "exactly one source"),
        ("import = { query = 'select 1' }", "needs the connection"),
        ("import = { connection = 'c', query = 'select :days' }", ":days has no value"),
        ("import = { connection = 'c', query = 'select ${run.date}' }", "write :NAME"),
        ("import = { connection = 'c', path = '../x.csv' }", "must stay below"),
        ("import = { url = 'file:///data.csv' }", "expected s3://"),
        ("import = { url = 'https://ann:hunter2@127.0.0.1/a.csv' }", "must not contain a user"),
        ("import = { file = 'a', read = { decimal = 'x' } }", "decimal"),
        ("export = { dataset = 'a' }", "exactly one destination"),
        ("export = { dataset = 'a', file = 'b', format = 'xls' }", "unknown format 'xls'"),
        ("export = { dataset = 'a', connection = 'c', table = '${run.date}' }", "cannot contain ${"),
        ("wait = { file = 'a', every = 'often' }", "not an interval"),
        ("wait = { file = 'a', contains = 'x' }", "without an HTTP connection"),
        ("http = { connection = 'c', path = '//127.0.0.1/x' }", "without a scheme or a host"),
        ("http = { connection = 'c', headers = { Host = 'x' } }", "cannot set the header 'host'"),
    ] {
        let errors = check(&one_step(step)).errors;
        assert!(errors.iter().any(|error| error.message.contains(expected)), "{step}: {errors:?}");
    }
    let query = "select ':a', \":b\", x::c, y[1:d], $t$ :e $t$, :interval_start, :own /* :f */ -- :g";
    let step = format!("import = {{ connection = 'c', query = '''{query}''', bind = {{ own = 1 }} }}");
    let errors = check(&one_step(&step)).errors;
    assert!(errors.is_empty(), "{errors:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retried_notification_repeats_its_idempotency_key() {
    let mock = Mock::start(fails_once).await;
    let cluster = mock.cluster().await;
    let step = "retries = 1\nhttp = { connection = 'api', json = { text = 'No data' } }";
    let reply = outputs(&cluster.client(), step).await;
    assert_eq!(reply, json!({ "status": 200, "body": { "ok": true }, "truncated": false }));
    outputs(&cluster.client(), step).await;
    assert_eq!(mock.lines(), ["POST /base"; 3]);
    let requests = mock.requests();
    assert_eq!(requests[1].body, r#"{"text":"No data"}"#);
    assert_eq!(requests[1].headers["content-type"], "application/json");
    let keys: Vec<_> = requests.iter().map(|request| &request.headers["idempotency-key"]).collect();
    assert!(keys[0] == keys[1] && keys[1] != keys[2], "{keys:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn responses_are_bounded_and_rejections_are_final() {
    let mock = Mock::start(|request, _| match request.line.as_str() {
        "GET /base/large" => "\u{1}é".repeat(1 << 20).into_response(),
        _ => (StatusCode::BAD_REQUEST, "no such\nchannel").into_response(),
    });
    let mock = mock.await;
    let cluster = mock.cluster().await;
    let client = cluster.client();
    let message =
        error(&client, "retries = 3\nhttp = { connection = 'api', path = 'post', body = 'x' }").await;
    assert!(message.ends_with("responded with 400 Bad Request: no such channel"), "{message}");
    assert_eq!(mock.lines(), ["POST /base/post"]);
    assert_eq!(outputs(&client, "http = { connection = 'api', status = [400] }").await["status"], 400);
    let reply = outputs(&client, "http = { connection = 'api', path = 'large' }").await;
    assert!(reply["truncated"] == true && (8 << 10..=16 << 10).contains(&reply["body"].to_string().len()));
}

#[tokio::test(flavor = "multi_thread")]
async fn values_stay_data_in_paths_queries_headers_and_bodies() {
    let mock = Mock::start(|_, _| ().into_response()).await;
    let cluster = mock.cluster().await;
    let client = cluster.client();
    let source = |value: &str, arguments: &str| {
        let step = one_step(&format!("http = {{ connection = 'api', {arguments} }}"));
        format!("{step}\n[params]\nv = {{ type = 'string', default = {} }}", json!(value))
    };
    let value = "a/b?c=d&e#\"f";
    let arguments = "path = 'x/${params.v}?p=${params.v}', query = { q = '${params.v}' }, \
                     json = { text = '${params.v}' }";
    succeed(&client, &source(value, arguments)).await;
    let encoded = "a%2Fb%3Fc%3Dd%26e%23%22f";
    assert_eq!(mock.lines(), [format!("POST /base/x/{encoded}?p={encoded}&q={encoded}")]);
    let body: Value = serde_json::from_slice(&mock.requests()[0].body).unwrap();
    assert_eq!(body, json!({ "text": value }));

    for (value, arguments, expected) in [
        ("..", "path = '${params.v}/admin'", "must stay below"),
        ("../../admin", "path = 'x/${params.v}'", "must stay below"),
        ("%2e%2e", "path = '${params.v}/admin'", "must stay below"),
        ("a\r\nx-admin: 1", "headers = { x-note = '${params.v}' }", "has a line break"),
    ] {
        let error = run(&client, &source(value, arguments)).await.summary.error.unwrap();
        assert!(error.contains(expected), "{value}: {error}");
    }
    assert_eq!(mock.lines().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn fields_of_a_body_may_be_named_like_arguments() {
    let mock = Mock::start(|request, _| request.body.clone().into_response()).await;
    let step = r#"http = { connection = 'api', json = { path = "${'a/b'}", connection = "${'c'}" } }"#;
    let reply = outputs(&mock.cluster().await.client(), step).await;
    assert_eq!(reply["body"], json!({ "path": "a/b", "connection": "c" }));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_configured_connections_are_reached() {
    let other = Mock::start(|_, _| "a\n1\n".into_response()).await;
    let elsewhere = format!("http://{}/base/t.csv", other.address);
    let target = elsewhere.clone();
    let mock = Mock::start(move |request, _| {
        let redirect = |to: &str| (StatusCode::TEMPORARY_REDIRECT, [(LOCATION, to)]).into_response();
        match request.line.rsplit('/').next().unwrap() {
            "away" => redirect(&target),
            "up" => redirect("/admin"),
            "moved" => redirect("t.csv"),
            "loop" => redirect("loop"),
            _ => "a\n1\n".into_response(),
        }
    });
    let mock = mock.await;
    let here = mock.address;
    let connections =
        format!("[api]\nurl = 'http://{here}/base'\n[private]\nurl = '{elsewhere}'\nowners = ['ann']");
    let cluster = cluster_with(&connections).await;
    let client = cluster.client();
    for (step, expected) in [
        (format!("import = {{ url = '{elsewhere}' }}"), "not below any connection"),
        (format!("wait = {{ url = '{elsewhere}' }}"), "not below any connection"),
        (format!("import = {{ url = 'http://{here}/basement/t.csv' }}"), "not below any connection"),
        (format!("import = {{ url = 'http://{here}/base/../admin' }}"), "not below any connection"),
        (format!("import = {{ connection = 'api', url = '{elsewhere}' }}"), "not below the connection 'api'"),
        ("import = { url = 's3://lake/t.csv' }".into(), "not below any connection"),
        ("http = { connection = 'private' }".into(), "may not use the connection 'private'"),
        ("import = { connection = 'api', query = 'select 1' }".into(), "needs a database"),
        ("import = { connection = 'api', path = 'away' }".into(), "outside the connection"),
        ("import = { connection = 'api', path = 'up' }".into(), "outside the connection"),
        ("import = { connection = 'api', path = 'loop' }".into(), "redirects more than 5 times"),
        ("http = { connection = 'api', path = 'away', body = 'x' }".into(), "only a GET follows redirects"),
    ] {
        let message = error(&client, &step).await;
        assert!(message.contains(expected), "{step}: {message}");
    }
    assert_eq!(
        outputs(&client, &format!("import = {{ url = 'http://{here}/base/moved' }}")).await["rows"],
        1
    );
    assert!(other.lines().is_empty() && mock.lines().iter().all(|line| line.contains(" /base/")));
}

#[tokio::test(flavor = "multi_thread")]
async fn secrets_appear_in_no_output_log_error_or_page() {
    const HOOK: &str = "T0kenInTheWebhookPath";
    const KEY: &str = "k3y/with+\"signs\"&more";
    // The key percent-encoded, escaped, in Base64 after one other byte, and in hexadecimal.
    const FORMS: &str = r#"k3y%2Fwith%2B%22signs%22%26more k3y/with+\"signs\"&more
        eGszeS93aXRoKyJzaWducyImbW9yZQ== 6b33792f776974682b227369676e7322266d6f7265"#;
    let mock = Mock::start(|request, _| {
        let status = if request.line.starts_with("GET") { StatusCode::OK } else { StatusCode::FORBIDDEN };
        let headers = ["authorization", "x-api-key"].map(|name| request.headers[name].to_str().unwrap());
        (status, format!("{} {} {FORMS}", request.line, headers.join(" "))).into_response()
    });
    let mock = mock.await;
    let directory = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| std::fs::write(directory.path().join(name), text).unwrap();
    write("url", &format!("http://{}/hooks/{HOOK}\n", mock.address));
    let fields = format!("user = 'ann'\npassword = 'hunter2hunter2'\nheaders = {{ x-api-key = '{KEY}' }}");
    write("connections.toml", &format!("[chat]\nurl = {{ file = 'url' }}\n{fields}"));
    let mut options = WorkflowOptions::default();
    options.connections = Connections::load(&directory.path().join("connections.toml")).unwrap();
    assert_eq!(format!("{:?}", options.connections), r#"{"chat"}"#);
    let cluster = workflow_support::cluster(options).await;

    for step in ["http = { connection = 'chat' }", "http = { connection = 'chat', json = 1 }"] {
        let run = run(&cluster.client(), &one_step(step)).await;
        let text = everything_about(&cluster, &run).await;
        assert!(text.contains("Basic *** *** *** ***"), "{text}");
        for secret in [HOOK, "k3y", "hunter2", "YW5uOmh1bnRlcj", "S93aXRoKyJzaWdu", "6b33792f7769"] {
            assert!(!text.contains(secret), "{secret} is in {text}");
        }
    }
    assert_eq!(mock.lines()[0], format!("GET /hooks/{HOOK}"));
    assert_eq!(mock.requests()[0].headers["authorization"], "Basic YW5uOmh1bnRlcjJodW50ZXIy");
    assert_eq!(mock.requests()[0].headers["x-api-key"], KEY);
}

#[tokio::test(flavor = "multi_thread")]
async fn tables_go_to_a_service_and_back() {
    let stored = Arc::new(Mutex::new(Bytes::new()));
    let mock = Mock::start(move |request, earlier| {
        if request.line.starts_with("GET") {
            return stored.lock().unwrap().clone().into_response();
        }
        *stored.lock().unwrap() = request.body.clone();
        fails_once(request, earlier)
    });
    let mock = mock.await;
    let cluster = mock.cluster().await;
    let client = cluster.client();
    let birds = upload(&client, "birds", penguins()).await;
    for file in ["t.parquet", "t.csv.gz", "t.ndjson"] {
        let place = format!("connection = 'api', path = '{file}'");
        let export = format!("retries = 1\nexport = {{ dataset = 'birds', {place}, method = 'PUT' }}");
        assert_eq!(outputs(&client, &export).await["rows"], 344);
        let imported = outputs(&client, &format!("import = {{ {place} }}")).await;
        assert_eq!((&imported["dataset"], &imported["rows"]), (&json!(birds.id), &json!(344)), "{file}");
    }
    let requests = mock.requests();
    assert!(requests[0].body.starts_with(b"PAR1") && requests[0].body == requests[1].body);
    assert_eq!(requests[0].headers["idempotency-key"], requests[1].headers["idempotency-key"]);
    assert_eq!(requests[3].headers["content-type"], "application/gzip");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_response_yields_no_dataset() {
    for (rest, expected) in [
        ("content-length: 100\r\n\r\na\n1\n", "the source was interrupted"),
        ("transfer-encoding: chunked\r\n\r\n4\r\na\n1\n\r\n", "the source was interrupted"),
        ("\r\na\n1\n", "set allow_unknown_length = true"),
    ] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let cluster =
            cluster_with(&format!("[api]\nurl = 'http://{}'", listener.local_addr().unwrap())).await;
        tokio::spawn(async move {
            while let Ok((mut socket, _)) = listener.accept().await {
                let mut head = Vec::new();
                while !head.ends_with(b"\r\n\r\n") {
                    head.push(socket.read_u8().await.unwrap());
                }
                socket.write_all(format!("HTTP/1.1 200 OK\r\n{rest}").as_bytes()).await.unwrap();
            }
        });
        let client = cluster.client();
        let message = error(&client, "import = { connection = 'api' }").await;
        assert!(message.contains(expected), "{message}");
        assert!(client.datasets(&Default::default()).await.unwrap().items.is_empty());
        let run =
            run(&client, &one_step("import = { connection = 'api', allow_unknown_length = true }")).await;
        assert_eq!(run.summary.state == RunState::Succeeded, rest.starts_with('\r'));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn files_and_datasets_are_imported() {
    let cluster = cluster_with("").await;
    let client = cluster.client();
    client.put_file("in/t.csv", "zip;n\n10115;1\n", None).await.unwrap();
    client.put_file("in/t.csv", "zip;n\n10115;1\n80331;2\n", None).await.unwrap();
    let newest = outputs(&client, "import = { file = 'in/t.csv', read = { type = ['zip=text'] } }").await;
    assert_eq!((&newest["rows"], &newest["version"]), (&json!(2), &json!(2)));
    assert_eq!(client.rows("test.s", 0, 1).await.unwrap().rows[0]["zip"], "10115");
    let first = outputs(&client, "import = { file = 'in/t.csv@1', name = 'first' }").await;
    assert_eq!((&first["rows"], &first["version"]), (&json!(1), &json!(1)));
    assert_eq!(outputs(&client, "import = { dataset = 'first' }").await["dataset"], first["dataset"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_adds_its_version_of_a_file_once() {
    let cluster = cluster_with("").await;
    let client = cluster.client();
    upload(&client, "t", b"a\n1\n".to_vec()).await;
    let export = "export = { dataset = 't', file = 'out.csv' }";
    // These writes leave the state of an attempt whose result was lost, followed by another writer.
    let source = format!(
        "name = 'test'\n[steps.gate]\nwait = {{ file = 'go', every = '1s' }}\n[steps.s]\nafter = ['gate']\n{export}"
    );
    let id = client.start_run(&NewRun::source(source)).await.unwrap().summary.id;
    for (name, content) in [("out.csv", "a\n1\n"), ("out.csv", "a\n2\n"), ("go", "now")] {
        client.put_file(name, content, None).await.unwrap();
    }
    assert_eq!(sensed(&client, &id).await["version"], 1);
    assert_eq!(client.file_versions("out.csv", &Default::default()).await.unwrap().items.len(), 2);

    assert_eq!(outputs(&client, export).await["version"], 3, "another run adds its own version");
    let file = client.get_file("out.csv", &FileQuery::default()).await.unwrap();
    assert_eq!(to_bytes(file.body, usize::MAX).await.unwrap(), "a\n1\n");
    client.delete_file("out.csv", None).await.unwrap();
    assert_eq!(outputs(&client, export).await["version"], 5);
}

#[tokio::test(flavor = "multi_thread")]
async fn sensors_wait_for_files_without_a_slot() {
    let cluster = cluster_with("").await;
    let client = cluster.client();
    let exact = start_sensor(&client, "file = 'in/a.csv'").await;
    client.put_file("in/a.csv", "abc", None).await.unwrap();
    let found = sensed(&client, &exact).await;
    assert_eq!((&found["version"], &found["bytes"]), (&json!(1), &json!(3)));
    assert_eq!(outputs(&client, "wait = { file = 'in/' }").await["file"], "in/a.csv");

    let future = start_sensor(&client, "file = 'in/', since = '2999-01-01T00:00:00Z'").await;
    assert!(client.run_logs(&future, None, None).await.unwrap()[0].text.contains("in/a.csv@1 is too old"));
    client.cancel_run(&future).await.unwrap();
    assert_eq!(wait(&client, &future).await.summary.state, RunState::Cancelled);
}

#[tokio::test(flavor = "multi_thread")]
async fn sensors_wait_for_an_http_condition_through_an_outage() {
    let state = Arc::new(Mutex::new("running"));
    let current = Arc::clone(&state);
    let mock = Mock::start(move |_, earlier| match earlier {
        0 => StatusCode::SERVICE_UNAVAILABLE.into_response(),
        1 => r#"{"job": {"state": "queued"}}"#.into_response(),
        _ => axum::Json(json!({ "job": { "state": *current.lock().unwrap(), "rows": 7 } })).into_response(),
    });
    let mock = mock.await;
    let cluster = mock.cluster().await;
    let client = cluster.client();
    let id =
        start_sensor(&client, "connection = 'api', path = 'job', json = { job = { state = 'done' } }").await;
    *state.lock().unwrap() = "done";
    assert_eq!(sensed(&client, &id).await["body"], json!({ "job": { "state": "done", "rows": 7 } }));
}

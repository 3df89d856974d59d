//! Tests the HTTP server's limits on clients, and the status that it returns when each is exceeded.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::{
    convert::Infallible,
    io::Write,
    net::SocketAddr,
    time::{Duration, Instant},
};

use axum::{
    Router,
    body::{Body, Bytes},
    http::Request,
};
use dml_net::{
    Cluster, cluster,
    protocol::view::Role,
    transport::{
        identity::{ClusterKey, Principal},
        peer::{self, Dialer, Peer},
        server::{Limits, Server},
    },
};
use futures_util::{StreamExt, future::select_all, stream};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

/// Timeout for events that must happen.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Returns limits with short header and body timeouts.
fn limits() -> Limits {
    let short = Duration::from_millis(400);
    Limits { head: short, body: short, ..Limits::default() }
}

/// Serves a router until the test's runtime shuts down.
async fn start_server(server: Server, router: Router) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(server.serve(listener, router, std::future::pending()));
    address
}

async fn start_api(server: Server) -> SocketAddr {
    let cluster = Cluster::start(cluster::Options::default()).unwrap();
    start_server(server, cluster.workers()[0].router()).await
}

/// Sends bytes on a new connection and returns the response.
async fn send_raw(to: SocketAddr, bytes: &[u8]) -> String {
    let mut stream = TcpStream::connect(to).await.unwrap();
    // The server may close the connection before everything is sent.
    let _ = stream.write_all(bytes).await;
    read_response(&mut stream).await
}

/// Reads until a response is complete, the server closes the connection or a read times out.
async fn read_response(stream: &mut TcpStream) -> String {
    let mut response = Vec::new();
    let mut buffer = [0; 4096];
    while let Ok(Ok(count @ 1..)) = tokio::time::timeout(TIMEOUT, stream.read(&mut buffer)).await {
        response.extend_from_slice(&buffer[..count]);
        let text = String::from_utf8_lossy(&response);
        let is_complete = text.split_once("\r\n\r\n").is_some_and(|(head, body)| {
            let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
            length.is_some_and(|length: usize| body.len() >= length)
        });
        if is_complete {
            break;
        }
    }
    String::from_utf8_lossy(&response).into_owned()
}

/// Returns a response's status and problem code.
fn status_and_code(response: &str) -> (u16, String) {
    let status = response.split(' ').nth(1).and_then(|status| status.parse().ok()).unwrap_or(0);
    let code = response.split_once(r#""code":""#).and_then(|(_, rest)| rest.split('"').next());
    (status, code.unwrap_or_default().into())
}

#[tokio::test]
async fn each_limit_has_its_status() {
    let server = Server {
        limits: limits(),
        origins: vec!["https://mine.example".parse().unwrap()],
        ..Server::default()
    };
    let address = start_api(server).await;
    let post = |length: usize, body: &str| {
        format!(
            "POST /v1/trainings HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\n\
             content-length: {length}\r\n\r\n{body}"
        )
    };
    let get = |head: &str| format!("GET /v1/kinds HTTP/1.1\r\n{head}\r\n\r\n");
    let deep = "[".repeat(100_000);
    let large = " ".repeat(33 << 20);
    let many: String = (0..200).map(|n| format!("x-{n}: 1\r\n")).collect();
    let cases = [
        ("a valid request", get("host: localhost"), 200, ""),
        ("not HTTP", "\x16\x03\x01 hello\r\n\r\n".into(), 400, ""),
        ("incomplete headers", "GET / HTTP/1.1\r\nhost: lo".into(), 408, "head-too-slow"),
        ("no body", post(100, ""), 408, "body-too-slow"),
        ("half a body", post(100, r#"{"dataset": "#), 408, "body-too-slow"),
        ("a large body", post(large.len(), &large), 413, "body-too-large"),
        (
            "a long path",
            format!("GET /v1/kinds?{} HTTP/1.1\r\nhost: localhost\r\n\r\n", "x".repeat(9000)),
            414,
            "path-too-long",
        ),
        (
            "a name that is not UTF-8",
            "GET /v1/trainings/%E9t%E9 HTTP/1.1\r\nhost: localhost\r\n\r\n".into(),
            400,
            "bad-path",
        ),
        ("a large header", get(&format!("host: localhost\r\nx: {}", "x".repeat(70 << 10))), 431, ""),
        ("many headers", get(&format!("host: localhost\r\n{many}x: 1")), 431, ""),
        ("deeply nested JSON", post(deep.len(), &deep), 400, "bad-json"),
        ("a foreign origin", get("host: localhost\r\norigin: https://evil.example"), 403, "foreign-page"),
        ("an unknown host", get("host: evil.example"), 403, "unknown-host"),
        ("an allowed origin", get("host: localhost\r\norigin: https://mine.example"), 200, ""),
    ];
    for (case, request, status, code) in cases {
        let response = send_raw(address, request.as_bytes()).await;
        assert_eq!(status_and_code(&response), (status, code.into()), "{case}: {response:.300}");
        let is_refused_early = ["path-too-long", "bad-path", "foreign-page", "unknown-host"].contains(&code);
        assert!(!is_refused_early || response.contains("x-request-id"), "{case}: {response:.300}");
    }
}

#[tokio::test]
async fn cors_preflight_succeeds_only_for_allowed_origins() {
    let origins = vec!["https://mine.example".parse().unwrap()];
    let address = start_api(Server { origins, ..Server::default() }).await;
    let preflight = |origin: &str| {
        format!(
            "OPTIONS /v1/trainings HTTP/1.1\r\nhost: localhost\r\norigin: {origin}\r\n\
             access-control-request-method: POST\r\nconnection: close\r\n\r\n"
        )
    };
    let response = send_raw(address, preflight("https://mine.example").as_bytes()).await;
    assert_eq!(status_and_code(&response).0, 204);
    assert!(response.contains("access-control-allow-origin: https://mine.example\r\n"), "{response}");
    assert!(
        response.contains("access-control-allow-methods: GET, POST, PUT, PATCH, DELETE\r\n"),
        "{response}"
    );
    let allowed_headers =
        response.lines().find(|line| line.starts_with("access-control-allow-headers: ")).unwrap();
    for header in ["authorization", "idempotency-key", "last-event-id", "range", "if-none-match"] {
        assert!(allowed_headers.contains(header), "{allowed_headers}");
    }
    let response = send_raw(address, preflight("https://other.example").as_bytes()).await;
    assert!(status_and_code(&response).0 == 403 && !response.contains("access-control"), "{response}");
}

#[tokio::test]
async fn a_slow_but_steady_body_does_not_time_out() {
    let address = start_api(Server { limits: limits(), ..Server::default() }).await;
    let mut stream = TcpStream::connect(address).await.unwrap();
    let rows = "1,2\n".repeat(1500);
    let head = format!(
        "POST /v1/datasets?name=slow HTTP/1.1\r\nhost: localhost\r\ncontent-type: text/csv\r\ncontent-length: {}\r\n\r\na,b\n",
        rows.len() + 4
    );
    stream.write_all(head.as_bytes()).await.unwrap();
    let start = Instant::now();
    for part in rows.as_bytes().chunks(1000) {
        tokio::time::sleep(Duration::from_millis(200)).await;
        stream.write_all(part).await.unwrap();
    }
    assert!(start.elapsed() > 2 * limits().body, "the upload must outlast the body timeout");
    let response = read_response(&mut stream).await;
    assert_eq!(status_and_code(&response).0, 201, "{response}");
}

#[tokio::test]
async fn excess_connections_are_rejected_until_a_slot_is_free() {
    let limits = Limits { connections: 3, ..limits() };
    let address = start_api(Server { limits, ..Server::default() }).await;
    let mut taken = Vec::new();
    for _ in 0..3 {
        taken.push(TcpStream::connect(address).await.unwrap());
    }
    assert_eq!(status_and_code(&send_raw(address, b"").await), (503, "too-many-connections".into()));
    taken.pop();
    let request = b"GET /healthz HTTP/1.1\r\nhost: localhost\r\n\r\n";
    let start = Instant::now();
    while status_and_code(&send_raw(address, request).await).0 != 200 {
        assert!(start.elapsed() < TIMEOUT, "the connection slot was not released");
    }
}

#[tokio::test(start_paused = true)]
async fn requests_share_a_memory_budget_that_still_admits_small_ones() {
    // This leaves a budget of 48 MiB.
    let mut resources = dml_net::worker::Resources::default();
    resources.memory = Some(100 << 20);
    let cluster = Cluster::builder().resources(resources).start().unwrap();
    let worker = Peer::router(cluster.workers()[0].router());
    let post = |body: Body| {
        let request = Request::post("/v1/trainings").header("content-type", "application/json").body(body);
        let worker = worker.clone();
        tokio::spawn(async move { worker.call(request.unwrap()).await.unwrap() })
    };
    let spaces = |bytes: usize| Bytes::from(vec![b' '; bytes]);
    // This body arrives too fast to be evicted.
    let steady = stream::iter([25 << 20]).chain(stream::repeat(200_000)).then(move |bytes| async move {
        tokio::time::sleep(Duration::from_secs(1)).await;
        Ok::<_, &str>(spaces(bytes))
    });
    let unfinished = post(Body::from_stream(steady.take(25).chain(stream::iter([Err("disconnected")]))));
    tokio::time::sleep(Duration::from_secs(2)).await;

    let refused = post(spaces(16 << 20).into()).await.unwrap();
    assert_eq!(refused.status(), 503);
    assert_eq!(refused.headers()["retry-after"], "2");
    let waiting = post(spaces(16 << 20).into());
    assert_eq!(post(spaces(1 << 20).into()).await.unwrap().status(), 400, "a small body is still parsed");
    assert!(!waiting.is_finished());
    assert!(unfinished.await.unwrap().status().is_client_error());
    assert_eq!(waiting.await.unwrap().status(), 400);
    let oversized = post(vec![b'x'; 30 << 20].into()).await.unwrap();
    assert_eq!(oversized.status(), 400, "the machine has the memory that the budget lacks");
}

#[tokio::test]
async fn a_db_node_enforces_its_body_memory_budget() {
    let cluster = Cluster::start(cluster::Options::default()).unwrap();
    let db = Peer::router(cluster.dbs()[0].router());
    let put = |body| Request::put(format!("/v1/blobs/{:064}", 0)).body(body).unwrap();
    let part = Bytes::from(vec![0; 1 << 20]);
    // Each body sends 64 MiB and then stalls.
    let endless = || {
        let parts = stream::iter(vec![Ok::<_, Infallible>(part.clone()); 64]);
        let db = db.clone();
        let body = Body::from_stream(parts.chain(stream::pending()));
        tokio::spawn(async move { db.call(put(body)).await })
    };
    let (refused, _, unfinished) = select_all((0..9).map(|_| endless())).await;
    assert_eq!(refused.unwrap().unwrap().status(), 503, "eight bodies exhaust the budget");
    assert_eq!(db.call(put("wrong".into())).await.unwrap().status(), 400, "a small body is still admitted");
    unfinished.iter().for_each(|request| request.abort());
}

#[tokio::test]
async fn slow_uploads_holding_every_permit_do_not_block_others() {
    let address = start_api(Server::default()).await;
    let upload = |length: usize| {
        let head = "HTTP/1.1\r\nhost: localhost\r\ncontent-type: text/csv\r\ncontent-length:";
        format!("POST /v1/datasets?name=x {head} {length}\r\n\r\na,b\n1,2\n")
    };
    let mut trickling = Vec::new();
    for _ in 0..32 {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(upload(1 << 20).as_bytes()).await.unwrap();
        let (mut response, mut rows) = stream.into_split();
        tokio::spawn(async move {
            while rows.write_all(&b"1,2\n".repeat(250)).await.is_ok() {
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
        });
        trickling.push(tokio::spawn(async move {
            let mut buffer = vec![0; 4096];
            let count = response.read(&mut buffer).await.unwrap_or(0);
            String::from_utf8_lossy(&buffer[..count]).into_owned()
        }));
    }
    let start = Instant::now();
    assert_eq!(status_and_code(&send_raw(address, upload(8).as_bytes()).await).0, 201);
    assert!(start.elapsed() < Duration::from_secs(10), "the upload waited for {:?}", start.elapsed());
    let (first, _, _) = futures_util::future::select_all(trickling).await;
    assert_eq!(status_and_code(&first.unwrap()), (503, "upload-gave-way".into()));
}

#[tokio::test]
async fn an_idle_connection_is_closed() {
    let address = start_api(Server { limits: limits(), ..Server::default() }).await;
    let mut stream = TcpStream::connect(address).await.unwrap();
    for _ in 0..2 {
        stream.write_all(b"GET /healthz HTTP/1.1\r\nhost: localhost\r\n\r\n").await.unwrap();
        assert_eq!(status_and_code(&read_response(&mut stream).await).0, 200, "the connection is kept alive");
    }
    let start = Instant::now();
    read_response(&mut stream).await;
    assert!(start.elapsed() < TIMEOUT, "the idle connection stayed open");
}

#[tokio::test]
async fn an_unread_response_is_dropped() {
    let limits = Limits { unread: Duration::from_millis(200), ..limits() };
    let (sender, ended) = tokio::sync::oneshot::channel::<()>();
    let sender = std::sync::Mutex::new(Some(sender));
    let endless = move || {
        let sender = sender.lock().unwrap().take();
        let parts = futures_util::stream::repeat_with(move || {
            let _ = &sender;
            Ok::<_, std::io::Error>(vec![0; 1 << 20])
        });
        std::future::ready(axum::body::Body::from_stream(parts))
    };
    let endless = std::sync::Arc::new(endless);
    let router = Router::new().route("/", axum::routing::get(move || endless()));
    let address = start_server(Server { limits, ..Server::default() }, router).await;
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(b"GET / HTTP/1.1\r\nhost: localhost\r\n\r\n").await.unwrap();
    // The client reads nothing, so the server must drop the response body, and with it the sender.
    assert!(tokio::time::timeout(TIMEOUT, ended).await.unwrap().is_err(), "the response was dropped");
}

/// `cargo test -p dml-net --test it limits::half_open -- --nocapture` prints the latencies.
#[tokio::test(flavor = "multi_thread")]
async fn half_open_connections_do_not_delay_other_requests() {
    let key = ClusterKey::generate().unwrap();
    let worker = key.certify(Principal::worker(), &[]).unwrap();
    let admin = key.certify(Principal::admin(), &[]).unwrap();
    let tls = Server { tls: Some(worker.accept().unwrap()), ..Server::default() };
    let dial_tls = move || admin.dial(Role::Worker).unwrap();
    let request: &[u8] = b"POST /v1/datasets?name=x HTTP/1.1\r\nhost: local";
    // The header of a TLS record, followed by the start of a ClientHello.
    let hello: &[u8] = b"\x16\x03\x01\x02\0\x01\0\x01\xfc\x03\x03";
    half_open("HTTP", start_api(Server::default()).await, peer::http, request).await;
    half_open("TLS", start_api(tls).await, dial_tls, hello).await;
}

/// Measures request latency on new connections while 1,000 other connections have stalled after sending `prefix`.
async fn half_open(case: &str, address: SocketAddr, dial: impl Fn() -> Dialer, prefix: &[u8]) {
    // Returns the p95 and the maximum. The slowest ten of 200 requests may be delayed by other load on this machine.
    let latencies = async || {
        let mut all = Vec::new();
        for _ in 0..200 {
            let start = Instant::now();
            let request = Request::get("/healthz").body(Body::empty()).unwrap();
            assert_eq!(dial().peer(address).call(request).await.unwrap().status(), 200);
            all.push(start.elapsed());
        }
        all.sort_unstable();
        (all[189], all[199])
    };
    let alone = latencies().await;
    let mut half_open = Vec::new();
    for _ in 0..1000 {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(prefix).await.unwrap();
        half_open.push(stream);
    }
    let crowded = latencies().await;
    let printed = writeln!(
        std::io::stderr(),
        "p95 and maximum of 200 requests over {case}: {alone:?} alone, {crowded:?} among 1,000 half-open"
    );
    printed.unwrap();
    assert!(crowded.0 < Duration::from_millis(50), "{case}: {crowded:?}, {alone:?} alone");
    drop(half_open);
}

//! What a server grants a client, and what it says to one that wants more: each limit with its status.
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

/// How long a test waits for what must come.
const PATIENCE: Duration = Duration::from_secs(20);

/// The limits of these tests.
fn limits() -> Limits {
    let short = Duration::from_millis(400);
    Limits { head: short, body: short, ..Limits::default() }
}

/// Serves a router; ends with the runtime of the test.
async fn served(server: Server, router: Router) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(server.serve(listener, router, std::future::pending()));
    address
}

async fn api(server: Server) -> SocketAddr {
    let cluster = Cluster::start(cluster::Options::default()).unwrap();
    served(server, cluster.workers()[0].router()).await
}

/// Sends bytes, and gives what comes back until the server hangs up or says nothing more for a moment.
async fn told(to: SocketAddr, bytes: &[u8]) -> String {
    let mut stream = TcpStream::connect(to).await.unwrap();
    // It may hang up before all is sent.
    let _ = stream.write_all(bytes).await;
    heard(&mut stream).await
}

async fn heard(stream: &mut TcpStream) -> String {
    let mut answer = Vec::new();
    let mut buffer = [0; 4096];
    while let Ok(Ok(count @ 1..)) = tokio::time::timeout(PATIENCE, stream.read(&mut buffer)).await {
        answer.extend_from_slice(&buffer[..count]);
        let text = String::from_utf8_lossy(&answer);
        let whole = text.split_once("\r\n\r\n").is_some_and(|(head, body)| {
            let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
            length.is_some_and(|length: usize| body.len() >= length)
        });
        if whole {
            break;
        }
    }
    String::from_utf8_lossy(&answer).into_owned()
}

/// The status and the code of the problem, of an answer.
fn verdict(answer: &str) -> (u16, String) {
    let status = answer.split(' ').nth(1).and_then(|status| status.parse().ok()).unwrap_or(0);
    let code = answer.split_once(r#""code":""#).and_then(|(_, rest)| rest.split('"').next());
    (status, code.unwrap_or_default().into())
}

#[tokio::test]
async fn each_limit_has_its_status() {
    let server = Server {
        limits: limits(),
        origins: vec!["https://mine.example".parse().unwrap()],
        ..Server::default()
    };
    let address = api(server).await;
    let post = |length: usize, body: &str| {
        format!(
            "POST /v1/trainings HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\n\
             content-length: {length}\r\n\r\n{body}"
        )
    };
    let get = |head: &str| format!("GET /v1/kinds HTTP/1.1\r\n{head}\r\n\r\n");
    let (deep, large) = ("[".repeat(100_000), " ".repeat(33 << 20));
    let many: String = (0..200).map(|n| format!("x-{n}: 1\r\n")).collect();
    let cases = [
        ("all is well", get("host: localhost"), 200, ""),
        ("no HTTP", "\x16\x03\x01 hello\r\n\r\n".into(), 400, ""),
        ("half a head", "GET / HTTP/1.1\r\nhost: lo".into(), 408, "head-too-slow"),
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
            "a name in another encoding than UTF-8",
            "GET /v1/trainings/%E9t%E9 HTTP/1.1\r\nhost: localhost\r\n\r\n".into(),
            400,
            "bad-path",
        ),
        ("a large header", get(&format!("host: localhost\r\nx: {}", "x".repeat(70 << 10))), 431, ""),
        ("many headers", get(&format!("host: localhost\r\n{many}x: 1")), 431, ""),
        ("brackets without end", post(deep.len(), &deep), 400, "bad-json"),
        (
            "a page of another server",
            get("host: localhost\r\norigin: https://evil.example"),
            403,
            "foreign-page",
        ),
        ("a name of another server", get("host: evil.example"), 403, "unknown-host"),
        ("a page that is allowed", get("host: localhost\r\norigin: https://mine.example"), 200, ""),
    ];
    for (what, request, status, code) in cases {
        let answer = told(address, request.as_bytes()).await;
        assert_eq!(verdict(&answer), (status, code.into()), "{what}: {answer:.300}");
        let is_refused_early = ["path-too-long", "bad-path", "foreign-page", "unknown-host"].contains(&code);
        assert!(!is_refused_early || answer.contains("x-request-id"), "{what}: {answer:.300}");
    }
}

#[tokio::test]
async fn a_page_that_is_allowed_may_ask_and_read() {
    let origins = vec!["https://mine.example".parse().unwrap()];
    let address = api(Server { origins, ..Server::default() }).await;
    let ask = |origin: &str| {
        format!(
            "OPTIONS /v1/trainings HTTP/1.1\r\nhost: localhost\r\norigin: {origin}\r\n\
             access-control-request-method: POST\r\nconnection: close\r\n\r\n"
        )
    };
    let answer = told(address, ask("https://mine.example").as_bytes()).await;
    assert_eq!(verdict(&answer).0, 204);
    assert!(answer.contains("access-control-allow-origin: https://mine.example\r\n"), "{answer}");
    assert!(answer.contains("access-control-allow-methods: GET, POST, DELETE\r\n"), "{answer}");
    let said = answer.lines().find(|line| line.starts_with("access-control-allow-headers: ")).unwrap();
    for header in ["authorization", "idempotency-key", "last-event-id", "range", "if-none-match"] {
        assert!(said.contains(header), "{said}");
    }
    let answer = told(address, ask("https://other.example").as_bytes()).await;
    assert!(verdict(&answer).0 == 403 && !answer.contains("access-control"), "{answer}");
}

#[tokio::test]
async fn a_body_that_comes_steadily_may_take_its_time() {
    let address = api(Server { limits: limits(), ..Server::default() }).await;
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
    assert!(start.elapsed() > 2 * limits().body, "it was not slow");
    let answer = heard(&mut stream).await;
    assert_eq!(verdict(&answer).0, 201, "{answer}");
}

#[tokio::test]
async fn who_comes_too_late_is_told_and_may_come_again() {
    let limits = Limits { connections: 3, ..limits() };
    let address = api(Server { limits, ..Server::default() }).await;
    let mut taken = Vec::new();
    for _ in 0..3 {
        taken.push(TcpStream::connect(address).await.unwrap());
    }
    assert_eq!(verdict(&told(address, b"").await), (503, "too-many-connections".into()));
    taken.pop();
    let request = b"GET /healthz HTTP/1.1\r\nhost: localhost\r\n\r\n";
    let start = Instant::now();
    while verdict(&told(address, request).await).0 != 200 {
        assert!(start.elapsed() < PATIENCE, "the place is not free");
    }
}

#[tokio::test]
async fn bodies_have_so_much_memory_together_and_small_ones_always_some() {
    let address = api(Server::default()).await;
    let post = |path: &str, length: usize| {
        let head = "HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\ncontent-length:";
        format!("POST {path} {head} {length}\r\n\r\n").into_bytes()
    };
    let (large, small) = (vec![b' '; 30 << 20], vec![b' '; 1000]);
    let mut unfinished = Vec::new();
    for _ in 0..9 {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(&post("/v1/trainings", large.len() + 1)).await.unwrap();
        // The last of them finds no room, and may be told before all is sent.
        let _ = stream.write_all(&large).await;
        unfinished.push(stream);
    }
    let refused = heard(unfinished.last_mut().unwrap()).await;
    assert_eq!(verdict(&refused), (503, "too-much-at-once".into()), "{refused}");
    let ask =
        async |path, body: &[u8]| verdict(&told(address, &[&post(path, body.len()), body].concat()).await);
    assert_eq!(ask("/v1/trainings", &small).await, (400, "bad-json".into()), "a small one has room");
    assert_eq!(ask("/v1/datasets?name=x", &large).await.0, 415, "a table is not kept whole");
    drop(unfinished);
    let start = Instant::now();
    while ask("/v1/trainings", &large).await != (400, "bad-json".into()) {
        assert!(start.elapsed() < PATIENCE, "there is no room again");
    }
}

#[tokio::test]
async fn a_db_node_keeps_no_more_of_bodies_than_it_may() {
    let cluster = Cluster::start(cluster::Options::default()).unwrap();
    let db = Peer::router(cluster.dbs()[0].router());
    let put = |body| Request::put(format!("/v1/blobs/{:064}", 0)).body(body).unwrap();
    let part = Bytes::from(vec![0; 1 << 20]);
    // Bodies of 64 MiB that do not end.
    let endless = || {
        let parts = stream::iter(vec![Ok::<_, Infallible>(part.clone()); 64]);
        let (db, body) = (db.clone(), Body::from_stream(parts.chain(stream::pending())));
        tokio::spawn(async move { db.call(put(body)).await })
    };
    let (refused, _, unfinished) = select_all((0..9).map(|_| endless())).await;
    assert_eq!(refused.unwrap().unwrap().status(), 503, "eight have filled it");
    assert_eq!(db.call(put("wrong".into())).await.unwrap().status(), 400, "a small one has room");
    unfinished.iter().for_each(|request| request.abort());
}

#[tokio::test]
async fn who_trickles_into_every_turn_to_upload_keeps_nobody_out() {
    let address = api(Server::default()).await;
    let upload = |length: usize| {
        let head = "HTTP/1.1\r\nhost: localhost\r\ncontent-type: text/csv\r\ncontent-length:";
        format!("POST /v1/datasets?name=x {head} {length}\r\n\r\na,b\n1,2\n")
    };
    let mut trickling = Vec::new();
    for _ in 0..32 {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(upload(1 << 20).as_bytes()).await.unwrap();
        let (mut answer, mut rows) = stream.into_split();
        tokio::spawn(async move {
            while rows.write_all(&b"1,2\n".repeat(250)).await.is_ok() {
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
        });
        trickling.push(tokio::spawn(async move {
            let mut buffer = vec![0; 4096];
            let count = answer.read(&mut buffer).await.unwrap_or(0);
            String::from_utf8_lossy(&buffer[..count]).into_owned()
        }));
    }
    let start = Instant::now();
    assert_eq!(verdict(&told(address, upload(8).as_bytes()).await).0, 201);
    assert!(start.elapsed() < Duration::from_secs(10), "it waited for {:?}", start.elapsed());
    let (first, _, _) = futures_util::future::select_all(trickling).await;
    assert_eq!(verdict(&first.unwrap()), (503, "upload-gave-way".into()));
}

#[tokio::test]
async fn an_idle_connection_ends() {
    let address = api(Server { limits: limits(), ..Server::default() }).await;
    let mut stream = TcpStream::connect(address).await.unwrap();
    for _ in 0..2 {
        stream.write_all(b"GET /healthz HTTP/1.1\r\nhost: localhost\r\n\r\n").await.unwrap();
        assert_eq!(verdict(&heard(&mut stream).await).0, 200, "it is kept for more");
    }
    let start = Instant::now();
    heard(&mut stream).await;
    assert!(start.elapsed() < PATIENCE, "nobody asks any more, and it stays open");
}

#[tokio::test]
async fn who_does_not_read_its_answer_loses_it() {
    let limits = Limits { unread: Duration::from_millis(200), ..limits() };
    let (tell, ended) = tokio::sync::oneshot::channel::<()>();
    let tell = std::sync::Mutex::new(Some(tell));
    let endless = move || {
        let tell = tell.lock().unwrap().take();
        let parts = futures_util::stream::repeat_with(move || {
            let _ = &tell;
            Ok::<_, std::io::Error>(vec![0; 1 << 20])
        });
        std::future::ready(axum::body::Body::from_stream(parts))
    };
    let endless = std::sync::Arc::new(endless);
    let router = Router::new().route("/", axum::routing::get(move || endless()));
    let address = served(Server { limits, ..Server::default() }, router).await;
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(b"GET / HTTP/1.1\r\nhost: localhost\r\n\r\n").await.unwrap();
    // Nothing is read: the answer ends all the same.
    assert!(tokio::time::timeout(PATIENCE, ended).await.unwrap().is_err(), "the answer was dropped");
}

/// `cargo test -p dml-net --test limits half_open -- --nocapture` prints what docs/benchmarks.md reports.
#[tokio::test(flavor = "multi_thread")]
async fn half_open_connections_keep_nobody_waiting() {
    let key = ClusterKey::generate().unwrap();
    let (worker, admin) =
        (key.certify(Principal::worker(), &[]).unwrap(), key.certify(Principal::admin(), &[]).unwrap());
    let tls = Server { tls: Some(worker.accept().unwrap()), ..Server::default() };
    let sealed = move || admin.dial(Role::Worker).unwrap();
    let request: &[u8] = b"POST /v1/datasets?name=x HTTP/1.1\r\nhost: local";
    // The head of a record of TLS, and of the client's hello in it.
    let hello: &[u8] = b"\x16\x03\x01\x02\0\x01\0\x01\xfc\x03\x03";
    half_open("HTTP", api(Server::default()).await, peer::http, request).await;
    half_open("TLS", api(tls).await, sealed, hello).await;
}

/// Asks over connections of their own while a thousand others have begun to say something.
async fn half_open(what: &str, address: SocketAddr, dial: impl Fn() -> Dialer, beginning: &[u8]) {
    // Of 200 requests the slowest ten may have met with something else on this machine.
    let waits = async || {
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
    let alone = waits().await;
    let mut half_open = Vec::new();
    for _ in 0..1000 {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(beginning).await.unwrap();
        half_open.push(stream);
    }
    let crowded = waits().await;
    let told = writeln!(
        std::io::stderr(),
        "95 % and worst of 200 over {what}: {alone:?} alone, {crowded:?} among 1,000 half-open"
    );
    told.unwrap();
    assert!(crowded.0 < Duration::from_millis(50), "{what}: {crowded:?}, {alone:?} alone");
    drop(half_open);
}

//! Sends hundreds of malicious requests to a worker and a db node over sockets. After each request, checks
//! the status, the health of both nodes and the memory use.

mod data;
mod framing;
mod identity;
mod nodes;
mod parameters;

use std::net::SocketAddr;

use dml::{
    Client,
    net::transport::{
        handshake::{CLUSTER, ClusterId, Origin},
        server::{Limits, Server},
    },
    view::Paging,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    time::{Duration, timeout},
};

use crate::common::{cluster, penguins, upload};

/// Minimum number of cases.
const MIN_CASES: usize = 300;

/// Memory limit for the whole test process, including other tests that run concurrently.
const MAX_MEMORY: u64 = 2 << 30;

/// A request and its acceptable responses.
struct Case {
    name: String,
    /// The raw request.
    bytes: Vec<u8>,
    /// Acceptable status codes. 0 means that the connection closed without a response.
    statuses: Vec<u16>,
    /// True to send the request to the db node instead of the worker.
    db: bool,
}

impl Case {
    /// Creates a case that sends raw bytes to the worker.
    fn raw(name: impl Into<String>, bytes: impl Into<Vec<u8>>, statuses: &[u16]) -> Self {
        Self { name: name.into(), bytes: bytes.into(), statuses: statuses.to_vec(), db: false }
    }

    /// Creates a well-formed request with a body and a valid cluster header.
    fn request(line: &str, content_type: &str, body: impl AsRef<[u8]>, statuses: &[u16]) -> Self {
        let body = body.as_ref();
        let head = format!(
            "{line} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n{CLUSTER}: {}\r\ncontent-type: {content_type}\r\ncontent-length: {}\r\n\r\n",
            Origin::header(Some(ClusterId::default())),
            body.len()
        );
        let shown: String = String::from_utf8_lossy(body).chars().take(80).collect();
        Self::raw(format!("{line} {content_type} {shown}"), [head.as_bytes(), body].concat(), statuses)
    }

    fn json(line: &str, body: impl AsRef<[u8]>, statuses: &[u16]) -> Self {
        Self::request(line, "application/json", body, statuses)
    }

    fn get(path: &str, statuses: &[u16]) -> Self {
        let origin = Origin::header(None);
        let bytes = format!(
            "GET {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n{CLUSTER}: {origin}\r\n\r\n"
        );
        Self::raw(format!("GET {path}"), bytes, statuses)
    }

    fn at_db(self) -> Self {
        Self { db: true, ..self }
    }
}

async fn serve_with_short_timeouts(router: axum::Router) -> SocketAddr {
    let short = Duration::from_millis(300);
    let limits = Limits { head: short, body: short, ..Limits::default() };
    listening(Server { limits, ..Server::default() }, router).await
}

async fn listening(server: Server, router: axum::Router) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(server.serve(listener, router, std::future::pending()));
    address
}

/// Returns the status of the first response, or 0 if there is none.
async fn status(to: SocketAddr, bytes: &[u8]) -> u16 {
    let mut stream = TcpStream::connect(to).await.unwrap();
    let _ = timeout(Duration::from_secs(20), stream.write_all(bytes)).await;
    let mut response = Vec::new();
    let mut buffer = [0; 4096];
    while let Ok(Ok(count @ 1..)) = timeout(Duration::from_secs(20), stream.read(&mut buffer)).await {
        response.extend_from_slice(&buffer[..count]);
        if response.len() > 16 {
            break;
        }
    }
    let line = String::from_utf8_lossy(&response);
    line.split(' ').nth(1).and_then(|status| status.parse().ok()).unwrap_or(0)
}

fn memory() -> Option<u64> {
    let pages = std::fs::read_to_string("/proc/self/statm").ok()?;
    Some(pages.split(' ').nth(1)?.parse::<u64>().ok()? * 4096)
}

/// A listening worker and db node, and a client of the worker. The cluster has one dataset, `penguins`.
struct Target {
    client: Client,
    worker: SocketAddr,
    db: SocketAddr,
}

impl Target {
    async fn is_healthy(&self) -> bool {
        let ready = |to| status(to, b"GET /readyz HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n");
        let ready = ready(self.worker).await == 200 && ready(self.db).await == 200;
        ready && self.client.dataset("penguins").await.is_ok()
    }

    /// Runs all cases and asserts that the nodes stay healthy after each.
    async fn assert_survives(&self, cases: &[Case]) {
        let mut wrong = Vec::new();
        for case in cases {
            let actual = status(if case.db { self.db } else { self.worker }, &case.bytes).await;
            if !case.statuses.contains(&actual) {
                wrong.push(format!("{} instead of {:?}: {}", actual, case.statuses, case.name));
            }
            assert!(self.is_healthy().await, "the node is unhealthy after {}", case.name);
            let memory = memory().unwrap_or(0);
            assert!(memory < MAX_MEMORY, "{} MiB after {}", memory >> 20, case.name);
        }
        assert!(wrong.is_empty(), "{} of {} cases:\n{}", wrong.len(), cases.len(), wrong.join("\n"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_survive_malicious_requests() {
    let cluster = cluster(0, 1);
    let dataset = upload(&cluster.client, "penguins", penguins()).await;
    let worker = serve_with_short_timeouts(cluster.router()).await;
    let db = serve_with_short_timeouts(cluster.db.router()).await;
    let mut cases = framing::cases();
    cases.extend(data::cases(&dataset.id.to_string()));
    cases.extend(parameters::cases(&cluster.client.kinds().await.unwrap()));
    cases.extend(nodes::cases());
    assert!(cases.len() >= MIN_CASES, "{} cases", cases.len());
    let target = Target { client: cluster.client, worker, db };
    target.assert_survives(&cases).await;
    let nothing_else = target.client.trainings(&Paging::newest(10)).await.unwrap();
    assert!(nothing_else.items.is_empty(), "{nothing_else:?}");
}

/// A reverse proxy may see one request where the node sees two (RFC 9112, section 11.2).
#[tokio::test(flavor = "multi_thread")]
async fn smuggled_requests_are_not_executed() {
    let cluster = cluster(0, 1);
    upload(&cluster.client, "penguins", penguins()).await;
    let worker = serve_with_short_timeouts(cluster.router()).await;
    let hidden = "DELETE /v1/datasets/penguins HTTP/1.1\r\nhost: localhost\r\n\r\n";
    let behind_chunks = format!("0\r\n\r\n{hidden}");
    let chunked = "transfer-encoding: chunked";
    for (head, body) in [
        (format!("content-length: {}\r\n{chunked}", behind_chunks.len()), &*behind_chunks),
        (format!("{chunked}\r\ncontent-length: 5"), &behind_chunks),
        (format!("content-length: {}", hidden.len()), hidden),
    ] {
        let request = format!("POST /v1/trainings HTTP/1.1\r\nhost: localhost\r\n{head}\r\n\r\n{body}");
        let mut stream = TcpStream::connect(worker).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut responses = String::new();
        let end = stream.read_to_string(&mut responses);
        timeout(Duration::from_secs(20), end).await.expect("the node closes the connection").unwrap();
        assert_eq!(responses.matches("HTTP/1.1 ").count(), 1, "{head}: {responses}");
        assert!(cluster.client.dataset("penguins").await.is_ok(), "{head}");
    }
}

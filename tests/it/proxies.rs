//! The server as a reverse proxy sees it: lingering close, idle timeout and path prefix. `tests/balancer` repeats these
//! with nginx.

use std::{collections::BTreeSet, net::SocketAddr, time::Duration};

use axum::Router;
use dml::{
    Client, Peer,
    net::transport::server::{Limits, PathPrefix, ProxyOptions, Server},
};
use serde_json::json;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    time::timeout,
};

use crate::{
    common::{cluster, penguins, upload},
    rest::{call, get, trained},
};

/// Timeout for events that must happen.
const TIMEOUT: Duration = Duration::from_secs(60);

const SHORT: Duration = Duration::from_millis(200);
const NEVER: Duration = Duration::from_secs(3600);

const HEALTH_CHECK: &[u8] = b"GET /healthz HTTP/1.1\r\nhost: localhost\r\n\r\n";

async fn serve(router: Router, limits: Limits, proxy: ProxyOptions) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let server = Server { limits, ..Server::default() };
    tokio::spawn(server.behind(proxy).serve(listener, router, std::future::pending()));
    address
}

async fn serve_under(prefix: &str, router: Router) -> SocketAddr {
    let mut proxy = ProxyOptions::default();
    proxy.path_prefix = prefix.parse().unwrap();
    serve(router, Limits::default(), proxy).await
}

/// Connects to a server with these timeouts.
async fn connect(router: Router, head: Duration, idle: Duration) -> TcpStream {
    let mut proxy = ProxyOptions::default();
    proxy.idle_timeout = Some(idle);
    TcpStream::connect(serve(router, Limits { head, ..Limits::default() }, proxy).await).await.unwrap()
}

/// Reads until the text ends with `end`, or the server closes the connection. Panics if it resets the connection.
async fn read_until(stream: &mut TcpStream, end: Option<&str>) -> String {
    let mut bytes = Vec::new();
    while !end.is_some_and(|end| bytes.ends_with(end.as_bytes())) {
        if timeout(TIMEOUT, stream.read_buf(&mut bytes)).await.unwrap().unwrap() == 0 {
            break;
        }
    }
    String::from_utf8(bytes).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_sends_everything_first_receives_the_refusal() {
    let cluster = cluster(0, 1);
    // More than the sockets' buffers hold.
    let body = vec![b'x'; 40 << 20];
    let oversized_header = format!("x-padding: {}\r\n", "x".repeat(100_000));
    for (path, header, status) in [
        ("/v1/datasets?delimiter=nonsense", "", 400),
        ("/v1/nowhere", "", 404),
        ("/v1/trainings", "content-type: application/json\r\n", 413),
        ("/v1/datasets", "origin: https://example.com\r\n", 403),
        ("/v1/datasets", &oversized_header, 431),
    ] {
        let mut stream = connect(cluster.router(), NEVER, NEVER).await;
        let length = body.len();
        let head =
            format!("POST {path} HTTP/1.1\r\nhost: localhost\r\n{header}content-length: {length}\r\n\r\n");
        stream.write_all(head.as_bytes()).await.unwrap();
        stream.write_all(&body).await.unwrap_or_else(|error| panic!("{status}: {error}"));
        let response = read_until(&mut stream, None).await;
        assert!(response.starts_with(&format!("HTTP/1.1 {status} ")), "{path}: {response}");
        assert!(response.contains("connection: close\r\n"), "a proxy would reuse the connection: {response}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_stays_open_after_a_body_that_was_read() {
    let cluster = cluster(0, 1);
    let mut stream = connect(cluster.router(), NEVER, NEVER).await;
    for (path, rest, status) in [
        ("/v1/datasets", "content-type: text/csv\r\ncontent-length: 4\r\n\r\na\n1\n", 201),
        (
            "/v1/datasets",
            "content-type: text/csv\r\ntransfer-encoding: chunked\r\n\r\n4\r\na\n2\n\r\n0\r\n\r\n",
            201,
        ),
        ("/v1/trainings", "content-type: application/json\r\ncontent-length: 1\r\n\r\n{", 400),
    ] {
        stream
            .write_all(format!("POST {path} HTTP/1.1\r\nhost: localhost\r\n{rest}").as_bytes())
            .await
            .unwrap();
        stream.write_all(HEALTH_CHECK).await.unwrap();
        let responses = read_until(&mut stream, Some("alive\n")).await;
        assert!(
            responses.starts_with(&format!("HTTP/1.1 {status} ")) && responses.ends_with("alive\n"),
            "{responses}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_idle_timeout_is_separate_from_the_header_timeout() {
    let cluster = cluster(0, 1);
    let mut stream = connect(cluster.router(), SHORT, NEVER).await;
    for _ in 0..2 {
        tokio::time::sleep(3 * SHORT).await;
        stream.write_all(HEALTH_CHECK).await.unwrap();
        assert!(
            read_until(&mut stream, Some("alive\n")).await.ends_with("alive\n"),
            "the connection was closed"
        );
    }
    stream.write_all(b"GET /healthz HTTP/1.1\r\nho").await.unwrap();
    assert!(read_until(&mut stream, None).await.contains("head-too-slow"));

    let mut stream = connect(cluster.router(), NEVER, SHORT).await;
    assert_eq!(read_until(&mut stream, None).await, "", "an idle connection closes silently");
}

#[tokio::test(flavor = "multi_thread")]
async fn responses_have_the_prefix_however_the_request_arrives() {
    let cluster = cluster(0, 1);
    upload(&cluster.client, "penguins", penguins()).await;
    let configured = serve_under("/apps/dml/", cluster.router()).await;
    let plain = serve_under("/", cluster.router()).await;
    let nested = serve_under("", Router::new().nest("/apps/dml", cluster.router())).await;
    let peer = |address: String| Peer::http(&address).unwrap();
    let forwarded = peer(plain.to_string()).with_header("x-forwarded-prefix", "/apps/dml".parse().unwrap());
    for (case, api) in [
        ("kept", peer(format!("http://{configured}/apps/dml/"))),
        ("stripped", peer(configured.to_string())),
        ("stripped and forwarded", forwarded),
        ("nested", peer(format!("{nested}/apps/dml"))),
    ] {
        let created =
            call(&api, "POST", "/v1/datasets?name=t", &[("content-type", "text/csv")], "a\n1\n").await;
        let id = created.json()["id"].as_str().unwrap().to_string();
        assert_eq!(
            created.header("location"),
            format!("datasets/{id}"),
            "{case}: a relative location needs no prefix"
        );
        let source =
            json!({ "source": "name = 'w'\nsteps.one.sql = { query = 'select 1 as a' }" }).to_string();
        let run = call(&api, "POST", "/v1/runs", &[("content-type", "application/json")], source).await;
        assert!(run.header("location").starts_with("/apps/dml/v1/runs/"), "{case}: {}", run.json());
        let page = get(&api, "/v1/datasets?limit=1", &[]).await;
        assert!(page.header("link").starts_with("<?"), "{case}: the link must be relative to the request");
        assert_eq!(get(&api, "/openapi.json", &[]).await.json()["servers"][0]["url"], "/apps/dml", "{case}");
        let html = get(&api, "/datasets", &[]).await.body;
        assert!(String::from_utf8_lossy(&html).contains(r#"<base href="/apps/dml/">"#), "{case}");
        let deleted = call(&api, "POST", &format!("/datasets/{id}/delete"), &[], "").await;
        assert_eq!((deleted.status, deleted.header("location")), (303, "/apps/dml/datasets"), "{case}");
    }

    let client = Client::http(&format!("http://{configured}/apps/dml")).unwrap();
    assert_eq!(upload(&client, "again", penguins()).await.id, client.dataset("penguins").await.unwrap().id);
    let direct = peer(configured.to_string());
    for (path, status) in
        [("/apps/dml", 200), ("/apps/dml?x=1", 200), ("/apps/dmlhealthz", 404), ("/apps/healthz", 404)]
    {
        assert_eq!(get(&direct, path, &[]).await.status, status, "{path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forwarded_prefix_cannot_select_a_route_or_another_site() {
    let cluster = cluster(0, 1);
    let api = Peer::http(&serve_under("", cluster.router()).await.to_string()).unwrap();
    assert_eq!(get(&api, "/x/healthz", &[("x-forwarded-prefix", "/x")]).await.status, 404);
    let long = "/a".repeat(129);
    for invalid in [
        "//example.com",
        "/\\example.com",
        "https://example.com",
        "dml",
        "/a/../b",
        "/a?b",
        "/\"",
        "/v1",
        &long,
    ] {
        assert!(invalid.parse::<PathPrefix>().is_err(), "{invalid}");
        let document = get(&api, "/openapi.json", &[("x-forwarded-prefix", invalid)]).await.json();
        assert_eq!(document.get("servers"), None, "{invalid}");
    }
}

/// Returns the values of an attribute in a page.
fn attribute_values(html: &str, name: &str) -> Vec<String> {
    let start = format!(" {name}=\"");
    html.split(&start).skip(1).map(|rest| rest.split('"').next().unwrap().replace("&amp;", "&")).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn no_link_of_the_console_leaves_the_prefix() {
    let cluster = trained().await;
    let api = Peer::http(&format!("{}/dml", serve_under("/dml", cluster.router()).await)).unwrap();
    let mut unvisited = vec![String::new()];
    // One visit per path, because sorting and filtering make endless queries.
    let mut seen = BTreeSet::from([String::new()]);
    while let Some(page) = unvisited.pop() {
        let response = get(&api, &format!("/{page}"), &[]).await;
        assert!(response.status < 400, "{page}: {}", response.status);
        let text = String::from_utf8_lossy(&response.body);
        if page.ends_with(".js") || page.ends_with(".css") {
            let root_paths = ["url(/", "fetch(\"/", "fetch(`/", "\"/v1", "`/v1", "href = \"/"];
            assert_eq!(root_paths.iter().find(|pattern| text.contains(*pattern)), None, "{page}");
        }
        if !response.header("content-type").starts_with("text/html") {
            continue;
        }
        for attribute in ["href", "src", "action", "formaction"] {
            for link in attribute_values(&text, attribute) {
                let relative = link.strip_prefix("/dml/").unwrap_or(&link).split('#').next().unwrap();
                assert!(!relative.starts_with('/'), "/{page} refers to {link}");
                let path = relative.split('?').next().unwrap();
                if !attribute.ends_with("action") && !path.contains(':') && seen.insert(path.into()) {
                    unvisited.push(relative.into());
                }
            }
        }
    }
    for section in ["console.js", "datasets/", "trainings/", "models/", "predictions/"] {
        assert!(seen.iter().any(|path| path.starts_with(section)), "{section} was not reached: {seen:?}");
    }
}

//! The console that every machine of a cluster serves on localhost.

use std::{fs, net::TcpListener};

use axum::{body::Body, http::request::Builder, response::Response};
use dml_net::Peer;
use http_body_util::BodyExt;
use hyper::{Request, header};
use serde_json::{Value, json};

use crate::support::machine::Machine;

/// A browser that has opened a sign-in link.
pub(crate) struct Browser {
    origin: String,
    home: String,
    cookie: String,
}

impl Browser {
    /// Opens the link that a machine has printed with `--json`.
    pub(crate) async fn sign_in(printed: &str) -> Self {
        let printed: Value = serde_json::from_str(printed).unwrap();
        let (origin, path) = printed["local_console"].as_str().unwrap().rsplit_once('/').unwrap();
        let mut browser = Self { origin: origin.into(), home: String::new(), cookie: String::new() };
        let response = browser.send(Request::get(format!("/{path}")), "").await;
        browser.home = response.headers()[header::LOCATION].to_str().unwrap().into();
        let (cookie, attributes) =
            response.headers()[header::SET_COOKIE].to_str().unwrap().split_once("; ").unwrap();
        assert_eq!(attributes, format!("Path={}; HttpOnly; SameSite=Lax", browser.home));
        browser.cookie = format!("other=1; {cookie}");
        browser
    }

    fn request(&self, method: &str, route: &str) -> Builder {
        Request::builder()
            .method(method)
            .uri(format!("{}{route}", self.home))
            .header(header::COOKIE, &self.cookie)
    }

    async fn send(&self, request: Builder, body: &str) -> Response {
        let request = request.body(Body::from(body.to_string())).unwrap();
        Peer::http(&self.origin).unwrap().call(request).await.unwrap()
    }

    pub(crate) async fn ok(&self, method: &str, route: &str, body: &str) -> String {
        let response =
            self.send(self.request(method, route).header(header::ORIGIN, &self.origin), body).await;
        let status = response.status();
        let text =
            String::from_utf8(response.into_body().collect().await.unwrap().to_bytes().into()).unwrap();
        assert!(status.is_success(), "{route}: {status} {text}");
        text
    }
}

#[tokio::test]
async fn every_role_serves_pages_transfers_and_events_with_its_own_rights() {
    let [mut member, mut worker, mut client] = [(); 3].map(|()| Machine::local());
    let on_member = member.serve("up --share --path-prefix /team --json");
    let on_worker = worker.serve(&format!("{} --json", member.ok("invite --worker").trim()));
    worker.wait_for_nodes(1, 2);
    client.ok(&member.ok("invite --client"));
    client.refuses("up --listen 0.0.0.0:0", "only to its own machine");
    let on_client = client.serve("up --json");
    for (printed, scope) in [(on_member, "admin"), (on_worker, "write"), (on_client, "write")] {
        let browser = Browser::sign_in(&printed).await;
        let user: Value = serde_json::from_str(&browser.ok("GET", "v1/whoami", "").await).unwrap();
        assert_eq!(user["scope"], scope);
        assert!(
            browser.ok("GET", "datasets", "").await.contains(&format!("<base href=\"{}\"", browser.home))
        );

        let content = browser.home.repeat(100_000);
        browser.ok("PUT", "v1/files/large", &content).await;
        assert!(browser.ok("GET", "v1/files/large", "").await == content);

        let mut live =
            browser.send(browser.request("GET", "").header(header::ACCEPT, "text/event-stream"), "").await;
        assert_eq!(live.headers()[header::CONTENT_TYPE], "text/event-stream");
        assert!(live.body_mut().frame().await.unwrap().unwrap().is_data());
    }
    client.ok("leave");
    client.wait_for_exit();
}

#[tokio::test]
async fn other_users_and_other_pages_are_refused() {
    let mut member = Machine::local();
    let earlier = Browser::sign_in(&member.serve("up --share --json")).await;
    member.process = None;
    let browser = Browser::sign_in(&member.serve("up --json")).await;
    assert_ne!(browser.home, earlier.home);
    for request in [
        Request::get("/"),
        Request::get("/sign-in?token="),
        Request::get(&browser.home),
        Request::get(&browser.home).header(header::COOKIE, &earlier.cookie),
        Request::get(&earlier.home).header(header::COOKIE, &browser.cookie),
        Request::get("/v1/datasets").header(header::COOKIE, &browser.cookie),
        browser.request("PUT", "v1/files/a").header(header::ORIGIN, "http://localhost:1"),
        browser.request("GET", "").header(header::HOST, "www.example.com"),
    ] {
        let description = format!("{request:?}");
        assert_eq!(browser.send(request, "").await.status(), 403, "{description}");
    }
    browser.ok("GET", "", "").await;
    let (_, port) = browser.origin.rsplit_once(':').unwrap();
    assert!(TcpListener::bind(format!("[::1]:{port}")).is_err());
}

#[tokio::test]
async fn a_member_administers_with_one_token_while_the_other_is_down() {
    let [mut first, mut second] = [(); 2].map(|()| Machine::local());
    let printed = first.serve("up --share --json");
    let document: Value = serde_json::from_str(&printed).unwrap();
    second.serve(&format!("join {}", document["invitation"].as_str().unwrap()));
    first.wait_for_nodes(2, 2);
    second.process.as_ref().unwrap().terminate();
    second.wait_for_exit();
    first.wait_for_nodes(1, 1);

    let tokens = || first.json("token ls").to_string().matches("console-link").count();
    let browser = Browser::sign_in(&printed).await;
    browser.ok("GET", "datasets", "").await;
    // The link `console` of `--json` has the first.
    assert_eq!(tokens(), 1);
    for _ in 0..2 {
        // Db nodes search their logs only for an administrator.
        let page = browser.ok("GET", "logs?pattern=serving", "").await;
        assert!(page.contains("https://127.0.0.1") && !page.contains("only administrators"), "{page}");
        assert_eq!(tokens(), 2);
    }
}

#[tokio::test]
async fn the_console_follows_the_saved_addresses() {
    let [mut member, mut client] = [(); 2].map(|()| Machine::local());
    member.serve("up --share");
    member.wait_for_nodes(1, 1);
    client.ok(&member.ok("invite --client"));
    let browser = Browser::sign_in(&client.serve("up --json")).await;
    browser.ok("GET", "datasets", "").await;
    member.process = None;
    assert_eq!(browser.send(browser.request("GET", "datasets"), "").await.status(), 503);

    member.serve("up");
    member.wait_for_nodes(1, 1);
    let mut saved = client.saved();
    saved["workers"] = json!([member.saved()["workers"][0]]);
    fs::write(client.path("new.json"), saved.to_string()).unwrap();
    fs::rename(client.path("new.json"), client.path(".dml/machine/machine.json")).unwrap();
    browser.ok("GET", "datasets", "").await;
}

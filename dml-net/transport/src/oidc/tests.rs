//! The settings and the cache of keys. `tests/sso` in the repository's root covers tokens and sign-ins.

use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use axum::{Json, Router, routing::get};
use futures_util::future::join_all;
use serde_json::json;

use super::{Remote, Settings};
use crate::{external::Network, server::serve};

const VALID: &str = r#"issuer = "https://id.example.com"
client_id = "dml"
console_url = "https://dml.example.com"
session_lifetime = "1h"
groups = [{ name = "payroll", owner = "hr", scope = "write" }]"#;

#[test]
fn invalid_settings_are_explained_without_quoting_secrets() {
    assert!(Settings::parse(VALID, Path::new("")).is_ok());
    for (from, to, expected) in [
        ("https://id", "http://id", "issuer must be an https:// URL"),
        ("https://dml", "dml", "console_url must be"),
        ("\"dml\"", "\"\"", "client_id is empty"),
        ("1h", "31d", "up to 30d"),
        ("write", "worker", "group 'payroll': the scope"),
        ("\"hr\"", "\"h:r\"", "group 'payroll'"),
        ("[{", "[] #", "nobody could sign in"),
        ("client_id", "client_secret = 'swordfish'\nclient_id", "line 2: unknown field"),
    ] {
        let error = Settings::parse(&VALID.replace(from, to), Path::new("")).err().unwrap();
        assert!(error.contains(expected) && !error.contains("swordfish"), "{error}");
    }
}

#[tokio::test]
async fn concurrent_refreshes_share_a_fetch_and_the_issuer_must_match() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let metadata =
        json!({ "issuer": url, "jwks_uri": url, "authorization_endpoint": url, "token_endpoint": url });
    let fetches = Arc::new(AtomicUsize::new(0));
    let counter = fetches.clone();
    let keys = move || {
        counter.fetch_add(1, Ordering::Relaxed);
        std::future::ready(Json(json!({ "keys": [{ "kty": "unknown" }] })))
    };
    let describe = move || std::future::ready(Json(metadata));
    let router =
        Router::new().route("/", get(keys)).route("/.well-known/openid-configuration", get(describe));
    tokio::spawn(serve(listener, router, std::future::pending()));

    let remote = Remote::start(url.clone(), Network::default());
    assert!(join_all((0..20).map(|_| remote.refresh())).await.iter().all(Result::is_ok));
    assert!(fetches.load(Ordering::Relaxed) <= 2);

    let other = Remote::start(format!("{url}/"), Network::default());
    assert!(other.published().await.err().unwrap().detail.contains("must state exactly"));
}

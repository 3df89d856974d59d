//! Tokens that can only query named deployments.

use dml::{
    Client, Peer, Registry, Worker,
    compute::Engine,
    core::{Scope, Token},
    net::{link::Link, worker},
    view::TokenRequest,
};
use hyper::header::AUTHORIZATION;
use serde_json::json;

use crate::{common::cluster, console_names::user, openapi::send};

#[tokio::test(flavor = "multi_thread")]
async fn a_deployment_token_reaches_only_the_online_routes_of_its_deployments() {
    let parts = cluster(1, 1);
    let link = Link::new([Peer::router(parts.db.router())]);
    let options = worker::Options { guarded: true, ..Default::default() };
    let worker = Worker::new(link.clone(), Engine::new(Registry::default()), options);
    let api = Peer::router(worker.router());
    tokio::spawn(async move { worker.run().await });
    let admin = Client::new([user(&link, &api, "ops", Scope::Admin).await]);
    let request = |scope, names: &[&str]| {
        let mut request = TokenRequest::new("shop", scope);
        request.owner = Some("hr".into());
        request.deployments = names.iter().map(|name| name.to_string()).collect();
        request
    };
    for (invalid, reason) in [
        (request(Scope::Write, &["pay"]), "must be read"),
        (request(Scope::Read, &["sales:pay"]), "must be sales"),
        (request(Scope::Read, &[""]), "deployment ''"),
        (request(Scope::Read, &["pay"; 101]), "at most 100"),
    ] {
        let error = admin.create_token(&invalid).await.unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
    }
    let empty = json!({ "label": "shop", "scope": "read", "deployments": [] }).to_string();
    assert!(serde_json::from_str::<TokenRequest>(&empty).is_err());

    let token = admin.create_token(&request(Scope::Read, &["hr:pay", "leave"])).await.unwrap();
    let secret = token.secret.as_ref().unwrap().reveal();
    let listed = admin.tokens(&Default::default()).await.unwrap().items;
    assert_eq!(listed.iter().find(|other| other.id == token.id).unwrap().deployments, ["pay", "leave"]);
    assert!(listed.iter().all(|other| other.id != Token::id_of(secret)), "an earlier release would find it");

    let shop = api.with_header(AUTHORIZATION, format!("Bearer {secret}").parse().unwrap());
    let (_, document) = send(&parts.api, "GET", "/openapi.json").await;
    let paths = document["paths"].as_object().unwrap();
    let mut allowed = 0;
    for (path, methods) in paths.iter().filter(|(path, _)| path.contains("{name}")) {
        for (method, operation) in methods.as_object().unwrap() {
            for (name, is_named) in [("pay", true), ("hr:leave", true), ("pay2", false), ("sales:pay", false)]
            {
                let path = path.replace("{name}", name).replace("{version}", "1").replace(['{', '}'], "");
                let is_allowed = is_named && operation["tags"][0] == "Online inference";
                // Nothing is deployed, so an allowed request ends at the lookup.
                let expected = if is_allowed { 404 } else { 403 };
                assert_eq!(send(&shop, &method.to_uppercase(), &path).await.0, expected, "{method} {path}");
                allowed += usize::from(is_allowed);
            }
        }
    }
    assert!(allowed >= 26);
    assert_eq!(send(&shop, "POST", "/v1/models/hr:leave:predict").await.0, 404);
    assert_eq!(send(&shop, "POST", "/v1/models/pay2:predict").await.0, 403);
    assert_eq!(send(&shop, "GET", "/v2").await.0, 200);
    assert_eq!(send(&shop, "GET", "/v1/whoami").await.0, 200);
}

//! Calls every route with every scope. The expected scopes are stated here, independently of the declarations.

use dml::{
    Peer, Registry, Worker,
    compute::Engine,
    core::Scope,
    net::{link::Link, worker},
};

use crate::{common::cluster, console_names::user, openapi::send};

/// Returns the scope that a route needs, or `None` if it is public.
pub(crate) fn expected_scope(method: &str, path: &str) -> Option<Scope> {
    let segments: Vec<&str> = path.split('/').skip(1).collect();
    match (method, &segments[..]) {
        (_, ["healthz" | "readyz"] | ["v2", "health", _] | ["kserve", ""] | ["v1", "login", ..]) => None,
        (_, ["login", ..] | ["logout"]) => None,
        (_, ["v1", "tokens" | "revocations" | "logs" | "assistance", ..] | ["logs"]) => Some(Scope::Admin),
        (_, ["audit"] | ["usage", "quota"] | ["cluster", "invite" | "remove"]) => Some(Scope::Admin),
        (_, ["v1", "audit"]) => Some(Scope::Admin),
        ("GET", _) => Some(Scope::Read),
        (_, ["v1", "ledger" | "cluster" | "backup" | "quotas", ..]) => Some(Scope::Admin),
        (
            "POST",
            ["v1", "models" | "ml-distributed", .., "predict" | "evaluate" | "compare"]
            | ["v1", "models", _]
            | ["kserve", "v1", "models", _]
            | ["v1", "deployments", _, "predict" | "invocations"]
            | ["v2", "models", .., "infer"]
            | ["deployments", _, "query"]
            | ["api", "2.0", "mlflow", _, "search" | "get-latest-versions"]
            | ["models", _],
        ) => Some(Scope::Read),
        _ => Some(Scope::Write),
    }
}

/// The console, unknown routes, and names that resemble other routes.
const UNLISTED: [(&str, &str); 20] = [
    ("GET", "/openapi.json"),
    ("GET", "/jobs"),
    ("GET", "/logs"),
    ("POST", "/cluster/invite"),
    ("POST", "/cluster/remove"),
    ("POST", "/models/best"),
    ("POST", "/models/best/anything"),
    ("POST", "/deployments"),
    ("POST", "/deployments/a/rollback"),
    ("POST", "/deployments/a/log"),
    ("POST", "/deployments/a/outcomes"),
    ("GET", "/deployments/a/query"),
    ("POST", "/deployments/a/query"),
    ("POST", "/models/best/threshold"),
    ("PUT", "/v1/deployments/predict"),
    ("POST", "/v1/deployments/predict/rollback"),
    ("POST", "/v1/datasets/predict"),
    ("GET", "/v1/nowhere"),
    ("PUT", "/v1/nowhere"),
    ("PUT", "/v1/files/v1/models/a/predict"),
];

#[tokio::test(flavor = "multi_thread")]
async fn each_route_requires_the_least_privilege() {
    let parts = cluster(1, 1);
    let link = Link::new([Peer::router(parts.db.router())]);
    let options = worker::Options { guarded: true, ..Default::default() };
    let api = Peer::router(Worker::new(link.clone(), Engine::new(Registry::default()), options).router());
    let mut users = Vec::new();
    for scope in [Scope::Read, Scope::Write, Scope::Admin] {
        users.push((scope, user(&link, &api, "alice", scope).await));
    }

    let mut routes = UNLISTED.map(|(method, path)| (method.to_string(), path.to_string())).to_vec();
    let (_, document) = send(&parts.api, "GET", "/openapi.json").await;
    for (path, methods) in document["paths"].as_object().unwrap() {
        for (method, operation) in methods.as_object().unwrap() {
            let method = method.to_uppercase();
            let expected = expected_scope(&method, path).map(|scope| scope.name());
            assert_eq!(operation["x-scope"].as_str(), expected, "{method} {path}");
            routes.push((method, path.replace(['{', '}'], "")));
        }
    }
    assert!(routes.len() > 130);

    for (method, path) in routes {
        let needed = expected_scope(&method, &path);
        assert_eq!(send(&api, &method, &path).await.0 == 401, needed.is_some(), "{method} {path}");
        for (scope, user) in &users {
            let (_, body) = send(user, &method, &path).await;
            assert_eq!(
                body["code"] == "out-of-scope",
                Some(*scope) < needed,
                "{method} {path} with {scope:?}"
            );
        }
    }
    assert_eq!(send(&api, "HEAD", "/v1/kinds").await.0, 401);
    assert_eq!(send(&users[0].1, "HEAD", "/v1/kinds").await.0, 200);
    assert_eq!(send(&users[1].1, "HEAD", "/v1/tokens").await.0, 403);
}

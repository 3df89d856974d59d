//! A cluster with authentication, and a crawler of everything that its API shows.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use axum::{
    Router,
    body::{Body, to_bytes},
    extract::Request,
    middleware::map_request,
};
use dml::{
    Client, Cluster, Digest, Peer, Registry, Storage, Worker,
    cluster::Options,
    compute::Engine,
    core::{self, Scope, Token, node},
    net::{
        client::escape,
        link::Link,
        worker::{self, Resources},
    },
};
use serde_json::{Value, json};

/// The routes that show the machines, or the stored form of what the others show. Every other route must survive a restore.
const NOT_STATE: &[&str] = &[
    "/healthz",
    "/v1/health",
    "/readyz",
    "/metrics",
    "/v2/health",
    "/v1/nodes",
    "/v1/machines",
    "/v1/cluster/",
    "/v1/ledger",
    "/v1/backup/",
    "/v1/backlog",
    "/v1/routing/",
    "/v1/file-replicas/",
    "/v1/login",
    "/v1/logs",
    // A restore adds events of its own. The tests of the audit trail cover the others.
    "/v1/audit",
    "/v1/whoami",
    "/v1/space",
    "/v1/timelines",
    "/v1/usage",
    "/v1/deployments/{name}/drift",
    // These derive from the model, its training and its dataset, which are compared.
    "/v1/models/{id}/report",
    "/v1/models/{id}/segments",
    // These derive from the model file, which is compared. The tests of `dml forecast` restore a forecaster.
    "/v1/models/{id}/backtest",
    "/v1/models/{id}/forecast",
    "/v1/models/{id}/series",
    // It needs a challenger, and derives from the log, which is compared.
    "/v1/deployments/{name}/comparison",
    // These derive from the log and the runs, and from the time.
    "/v1/deployments/{name}/alerts",
    "/v1/workflows/{name}/triggers",
];

/// The fields that show a deployment's workers and its recent traffic.
const MEASURED: [&str; 6] =
    ["workers", "assignments", "queries_per_second", "task_queries_per_second", "rate_history", "versions"];

/// The names that tests give to anything.
pub(crate) const NAMES: [&str; 4] = ["a", "b", "c", "d"];

const ADMIN: &str = "dml_0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a";

type Responses = BTreeMap<String, (u16, Value)>;

pub(crate) struct Api {
    pub(crate) cluster: Cluster,
    pub(crate) client: Client,
    pub(crate) router: Router,
}

impl Api {
    pub(crate) async fn start(dbs: usize, storage: Option<Storage>) -> Self {
        let mut resources = Resources::default();
        resources.storage = storage;
        let options = Options { dbs, slots: 2, guarded: true, ..Options::default() };
        let cluster = Cluster::builder().options(options).resources(resources).start().unwrap();
        let body = core::Body::Token(Token::new(ADMIN, Scope::Admin, None));
        for db in cluster.dbs() {
            db.ask(node::Request::create(body.clone(), None)).await.unwrap();
        }
        Self::new(cluster.workers()[0].router(), cluster)
    }

    fn new(router: Router, cluster: Cluster) -> Self {
        Self { cluster, client: as_admin(router.clone()), router }
    }

    /// Sends further requests to a worker that computes nothing.
    pub(crate) fn with_idle_worker(self) -> Self {
        let link = Link::new([Peer::router(self.cluster.dbs()[0].router())]);
        let worker = Worker::new(
            link,
            Arc::new(Engine::new(Registry::default())),
            worker::Options { guarded: true, ..Default::default() },
        );
        Self::new(worker.router(), self.cluster)
    }

    /// Returns a client whose requests get the responses of `routes`, if it has them.
    pub(crate) fn client_with(&self, routes: Router) -> Client {
        as_admin(routes.fallback_service(self.router.clone()))
    }

    pub(crate) fn client_as(&self, secret: &str) -> Client {
        let authorization = format!("Bearer {secret}").parse().unwrap();
        Client::new([
            Peer::router(self.router.clone()).with_header(hyper::header::AUTHORIZATION, authorization)
        ])
    }

    /// Sends a string as it is, and anything else as JSON. A response that is not JSON is returned as its digest.
    pub(crate) async fn call_as(&self, secret: &str, method: &str, path: &str, body: Value) -> (u16, Value) {
        let (kind, text) = match body.as_str().or(body.is_null().then_some("")) {
            Some(text) => ("text/csv", text.into()),
            None => ("application/json", body.to_string()),
        };
        let request = Request::builder().method(method).uri(path).header("content-type", kind);
        let request =
            request.header("authorization", format!("Bearer {secret}")).body(Body::from(text)).unwrap();
        let (head, body) = Peer::router(self.router.clone()).call(request).await.unwrap().into_parts();
        let bytes = to_bytes(body, usize::MAX).await.unwrap();
        (
            head.status.as_u16(),
            serde_json::from_slice(&bytes).unwrap_or_else(|_| Digest::of(&bytes).to_string().into()),
        )
    }

    pub(crate) async fn call(&self, method: &str, path: &str, body: Value) -> (u16, Value) {
        self.call_as(ADMIN, method, path, body).await
    }

    pub(crate) async fn ok(&self, method: &str, path: &str, body: Value) -> Value {
        let (status, response) = self.call(method, path, body).await;
        assert!(status < 300, "{method} {path}: {response}");
        response
    }

    pub(crate) async fn get(&self, path: &str) -> Value {
        self.ok("GET", path, Value::Null).await
    }

    pub(crate) async fn items(&self, path: &str) -> Vec<Value> {
        serde_json::from_value(self.get(path).await["items"].take())
            .unwrap_or_else(|_| panic!("{path} is no list"))
    }

    /// Returns the ID or else the name of each item in a list.
    pub(crate) async fn keys(&self, path: &str) -> Vec<String> {
        let key = |item: &Value| escape(item["id"].as_str().or(item["name"].as_str()).unwrap());
        self.items(path).await.iter().map(key).collect()
    }

    /// Creates something and waits for its end. Returns its ID.
    pub(crate) async fn finish(&self, path: &str, body: Value) -> String {
        let id = self.ok("POST", path, body).await["id"].as_str().unwrap().to_string();
        // One wait may end before the work does, on a busy machine.
        let status = format!("/v1/{}/{id}?wait=120s", path.rsplit('/').next().unwrap());
        while matches!(self.get(&status).await["state"].as_str(), Some("queued" | "running")) {}
        id
    }

    pub(crate) async fn upload(&self, name: &str, rows: u64) -> String {
        let table =
            (0..rows).fold("x,y\n".to_string(), |table, n| table + &format!("{},{}.5\n", n % 11, n * 7 % 23));
        self.ok("POST", &format!("/v1/datasets?name={name}"), table.into()).await["id"]
            .as_str()
            .unwrap()
            .into()
    }

    pub(crate) async fn train(&self, name: &str, dataset: &str, alpha: u64) -> String {
        let models = json!([{"kind": "ridge", "params": {"alpha": alpha}}]);
        self.finish(
            "/v1/trainings",
            json!({"name": name, "dataset": dataset, "target": "y", "models": models}),
        )
        .await
    }

    /// Registers a model as the next version of `live`, and rolls it out.
    pub(crate) async fn deploy(&self, model: &str) {
        let version =
            self.ok("POST", "/v1/registry/live/versions", json!({"model": model})).await["version"].take();
        self.ok("PUT", "/v1/registry/live/aliases/champion", json!({"version": version})).await;
        self.ok("PUT", "/v1/deployments/live", json!({"model": "live@champion"})).await;
        self.get("/v1/deployments/live?wait=60s").await;
    }

    /// Reads every route in the OpenAPI document for every item. Also returns the routes that showed nothing.
    pub(crate) async fn everything(&self) -> (Responses, BTreeSet<String>) {
        let mut responses = Responses::new();
        let mut empty = BTreeSet::new();
        let mut keys = BTreeMap::new();
        for (route, methods) in self.get("/openapi.json").await["paths"].as_object().unwrap() {
            // Event streams repeat the resource with a counter of the node.
            if methods["get"].is_null()
                || route.ends_with("/events")
                || NOT_STATE.iter().any(|other| route.starts_with(other))
            {
                continue;
            }
            empty.insert(route.clone());
            for path in self.paths(route, &mut keys).await {
                let (status, mut body) = self.call("GET", &path, Value::Null).await;
                assert!(status < 500 && body["next_cursor"].is_null(), "{path}: {body}");
                if status == 200 && body["items"] != json!([]) {
                    empty.remove(route);
                }
                remove_measurements(&mut body);
                responses.insert(path, (status, body));
            }
        }
        (responses, empty)
    }

    /// Returns the paths of a route for all resources. `keys` caches the keys of each collection.
    async fn paths(&self, route: &str, keys: &mut BTreeMap<String, Vec<String>>) -> Vec<String> {
        let route = match route {
            "/v1/lineage" => "/v1/lineage?deployment={name}",
            "/v1/files" | "/v1/workflows" => &format!("{route}?all_owners=true"),
            "/v1/models/{id}/check" => "/v1/models/{id}/check?dataset=base",
            "/v1/datasets/{id}/rows" | "/v1/predictions/{id}/rows" => &format!("{route}?limit=100"),
            route => route,
        };
        let collections = match route.split(['/', '?']).collect::<Vec<_>>()[1..] {
            _ if !route.contains('{') => return vec![route.into()],
            ["v1", "annotations", ..] => {
                vec!["datasets", "trainings", "studies", "models", "deployments", "tasks", "workflows"]
            }
            ["v1", "readers", ..] => vec!["datasets", "trainings", "studies", "predictions"],
            ["v2" | "kserve", ..] | ["v1", "lineage", ..] => vec!["deployments"],
            ["v1", name, ..] if name.starts_with("file") => vec!["files?all_owners=true"],
            ref segments => vec![segments[1]],
        };
        let mut paths = Vec::new();
        for collection in collections {
            if !keys.contains_key(collection) {
                keys.insert(collection.into(), self.keys(&format!("/v1/{collection}")).await);
            }
            for key in keys[collection].iter().map(String::as_str).chain(NAMES) {
                let path =
                    route.replace("{collection}", collection).replace("{id}", key).replace("{name}", key);
                paths.extend((1..8).map(|number| {
                    path.replace("{version}", &number.to_string()).replace("{alias}", "champion")
                }));
            }
        }
        paths.dedup();
        paths
    }
}

fn as_admin(router: Router) -> Client {
    let authorize = map_request(async |mut request: Request| {
        request.headers_mut().insert("authorization", format!("Bearer {ADMIN}").parse().unwrap());
        request
    });
    Client::new([Peer::router(router.layer(authorize))])
}

fn remove_measurements(value: &mut Value) {
    if let Some(fields) = value.as_object_mut() {
        fields.remove("computed_ms");
        let is_deployment = fields.contains_key("assignments");
        fields.retain(|name, _| !(is_deployment && MEASURED.contains(&name.as_str())));
        fields.values_mut().for_each(remove_measurements);
    } else if let Some(items) = value.as_array_mut() {
        items.iter_mut().for_each(remove_measurements);
    }
}

pub(crate) fn assert_same(expected: &Responses, found: &Responses, seed: u64) {
    let different = expected.iter().filter(|(path, response)| found.get(*path) != Some(response));
    let different = different
        .map(|(path, response)| format!("{path}\n  {}\n  {}\n", json!(response), json!(found.get(path))));
    let different = String::from_iter(different);
    assert!(different.is_empty() && expected.len() == found.len(), "seed {seed}:\n{different}");
}

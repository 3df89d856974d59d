//! Lists the routes of a router, and derives requests from their paths and their OpenAPI descriptions.
//!
//! A template is a path and, after a space, a body. `<datasets>` is a slot for a reference to the resource in that collection.

use std::collections::BTreeSet;

use axum::Router;
use serde_json::{Map, Value, json};

use super::{
    STRANGER,
    team::{Team, User},
};

/// The collections to try where a route does not say which it takes.
pub(super) const COLLECTIONS: [&str; 11] = [
    "datasets",
    "trainings",
    "models",
    "studies",
    "predictions",
    "files",
    "registry",
    "deployments",
    "tasks",
    "workflows",
    "runs",
];

/// The values of query parameters. Each is tried on every operation that has it.
const PARAMETERS: [(&str, &str); 10] = [
    ("dataset", "<datasets>"),
    ("model", "<models>"),
    ("deployment", "<deployments>"),
    ("workflow", "<workflows>"),
    ("owner", "<owners>"),
    ("search", "<owners>"),
    ("prefix", "<owners>:"),
    ("all_owners", "true"),
    ("stale", "true"),
    ("reader", STRANGER),
];

/// Returns the values of fields. A JSON body gets all that its schema has.
fn fields() -> Value {
    json!({
        "dataset": "<datasets>", "model": "<models>", "deployment": "<deployments>", "workflow": "<workflows>",
        "owner": "<owners>", "target": "y", "features": ["x"], "models": [{"kind": "ridge"}], "trials": 2, "keep": 1,
        "description": "changed", "notes": [], "missing": ["changed"], "version": 1, "from": "2024-01-01",
        "source": "name = 'new'\nsteps.a.set = {}", "older_than": "1s",
        "inputs": [{"name": "x", "shape": [1], "datatype": "FP64", "data": [1]}],
    })
}

/// The routes whose requests cannot be derived, each with what follows the path. A route may have several.
const EXAMPLES: &str = r#"
GET /api/2.0/mlflow-artifacts/artifacts?path=0/<tracked>/artifacts
GET /api/2.0/mlflow/artifacts/list?run_id=<tracked>
GET /api/2.0/mlflow/metrics/get-history?run_id=<tracked>&metric_key=m
GET /api/2.0/mlflow/runs/get?run_id=<tracked>
GET /compare?id=<trainings>&model=<models>
GET /compare/plot.svg?id=<ensembles>&model=<models>
GET /deployments/{name}/comparison?challenger=<registry>@1
GET /experiments/compare?id=<tracked>
GET /experiments/run?id=<tracked>
GET /forecast?dataset=<datasets>
GET /forecast?dataset=<datasets>&like=<trainings>
GET /login/callback?state=unknown&code=unknown
GET /models/{id}/compare?challenger=<models>&dataset=<datasets>
GET /models/{id}/dependence
GET /models/{id}/dependence?feature=x&dataset=<datasets>
GET /tasks
GET /tasks?deployment=<deployments>
GET /train?dataset=<datasets>&target=y
GET /trainings/{id}/rerun
GET /tune?dataset=<datasets>&target=y
GET /usage
GET /usage?owner=<owners>
GET /v1/deployments/{name}/comparison?challenger=<registry>@1
GET /v1/lineage?deployment=<deployments>
GET /v1/lineage?model=<registry>@1
GET /v1/models/{id}/dependence
GET /v1/models/{id}/dependence?feature=x&dataset=<datasets>
GET /v1/models/{id}/backtest
GET /v1/models/{id}/forecast
GET /v1/models/{id}/forecast?future=<datasets>
GET /v1/models/{id}/segments?by=x
GET /v1/models/{id}/segments?by=x&dataset=<datasets>
GET /v1/trainings/{id}/request
PATCH /api/2.0/mlflow/logged-models/{model} {"status": "LOGGED_MODEL_READY"}
PATCH /api/2.0/mlflow/logged-models/{model}/tags {"tags": [{"key": "k", "value": "changed"}]}
POST /api/2.0/mlflow/logged-models/{model}/params {"params": [{"key": "p", "value": "changed"}]}
POST /api/2.0/mlflow/logged-models/search {"experiment_ids": ["0"]}
POST /api/2.0/mlflow/runs/search {"experiment_ids": ["0"]}
POST /api/2.0/mlflow/runs/set-tag {"run_id": "<tracked>", "key": "k", "value": "changed"}
POST /annotations/{collection}/{id} description=changed
POST /bulk/{collection} action=delete&id={id}
POST /bulk/{collection} action=tag&tag=changed&id={id}
POST /datasets/{id}/retype column=x&type=float
POST /deployments name=<deployments>&model=<registry>@1
POST /deployments/{name}/log id_column=x
POST /deployments/{name}/outcomes --b|content-disposition: form-data; name="file"||x,topsecret|1,2|--b--|
POST /deployments/{name}/query x=1
POST /deployments/{name}/retraining every=7d
POST /deployments/{name}/tasks dataset=<datasets>&format=csv
POST /deployments/{name}/withdraw?model=absent@9
POST /files --b|content-disposition: form-data; name="name"||<files>|FILE
POST /files/{name}/readers reader={reader}&is_granted=true
POST /forecast dataset=<datasets>&target=y&time=x&horizon=1
POST /kserve/v1/models/{name}:predict {"instances": [{"x": 1}]}
POST /login/owner owner=<owners>
POST /models/{id} x=1
POST /models/{id}/inputs FILE
POST /models/{id}/threshold name=again
POST /predict --b|content-disposition: form-data; name="predictor"||model:<models>|FILE
POST /predict --b|content-disposition: form-data; name="predictor"||deployment:<deployments>|FILE
POST /predict --b|content-disposition: form-data; name="predictor"||model:<models>|--b|content-disposition: form-data; name="dataset"||<datasets>|--b--|
POST /predictions model=<models>&dataset=<datasets>
POST /preview x|1|2|
POST /registry model=<models>&name=<registry>
POST /registry/{name} description=changed
POST /registry/{name}/aliases alias=changed&version=1
POST /registry/{name}/readers reader={reader}&is_granted=true
POST /registry/{name}/versions/{version} description=changed
POST /sharing/{collection}/{id}/readers reader={reader}&is_granted=true
POST /train dataset=<datasets>&target=y&kind=ridge
POST /train/features dataset=<datasets>&target=y&feature_set=doubled
POST /tune dataset=<datasets>&target=y&kind=ridge&trials=2
POST /v1/datasets/{id}/retype {"column": "x", "type": "float"}
POST /v1/deployments/{name}/outcomes x,topsecret|1,2|
POST /v1/deployments/{name}/outcomes?dataset=<datasets>
POST /v1/deployments/{name}/tasks {"dataset": "<datasets>"}
POST /v1/deployments/{name}/tasks {"files": ["<files>"]}
POST /v1/deployments/{name}/withdraw {"model": "absent@9"}
POST /v1/ml-distributed/evaluate?name=<ensembles>
POST /v1/ml-distributed/fit {"dataset": "<datasets>", "target": "y", "features": ["x"], "members": 2}
POST /v1/ml-distributed/predict?name=<ensembles> {"x": 1}
POST /v1/ml-distributed/predict?name=<ensembles>&dataset=<datasets>
POST /v1/models/{id}:predict {"instances": [{"x": 1}]}
POST /v1/models/{id}/compare {"challenger": "<models>", "dataset": "<datasets>", "challenger_dataset": "<datasets>"}
POST /v1/predictions {"model": "<models>", "dataset": "<datasets>"}
POST /v1/predictions {"model": "<registry>@1", "dataset": "file:<files>"}
POST /v1/runs {"workflow": "<workflows>"}
POST /v1/table-previews x|1|2|
PUT /v1/deployments/{name} {"model": "<registry>@1"}
"#;

/// The last part of a multipart form. As in the examples, `|` ends a line.
const FILE: &str = r#"--b|content-disposition: form-data; name="file"; filename="new.csv"||x|1|2|--b--|"#;

pub(super) struct Route {
    pub(super) method: String,
    pub(super) path: String,
    /// The templates in groups of variants. Some variants may be invalid, but not all of a group.
    pub(super) templates: Vec<Vec<String>>,
}

impl Route {
    /// Returns every route of a router, including those that the OpenAPI document leaves out.
    pub(super) async fn all(router: &Router, admin: &User) -> Vec<Self> {
        let document = admin.ok("GET", "/openapi.json").await;
        // axum shows its table in no other way. The assertion below fails if that format changes.
        let table = format!("{router:?}").replace("{*", "{");
        let paths = table.split('"').filter(|text| text.starts_with('/') && !text.contains("axum_fallback"));
        let mut routes = Vec::new();
        for path in BTreeSet::from_iter(paths) {
            let refusal = admin.send("TRACE", &path.replace(['{', '}'], "")).await;
            let methods = refusal.headers.get("allow").unwrap_or_else(|| panic!("no methods for {refusal}"));
            for method in methods.to_str().unwrap().split(',').filter(|method| *method != "HEAD") {
                routes.push(Self {
                    method: method.into(),
                    path: path.into(),
                    templates: templates(&document, method, path),
                });
            }
        }
        let described = document["paths"].as_object().unwrap().iter();
        let described = described.flat_map(|(path, methods)| {
            methods.as_object().unwrap().keys().map(move |method| (method.as_str(), path.as_str()))
        });
        for (method, path) in described.chain(examples().map(|(method, path, _)| (method, path))) {
            let is_found =
                routes.iter().any(|route| route.method.eq_ignore_ascii_case(method) && route.path == path);
            assert!(is_found, "the router has no {method} {path}");
        }
        routes
    }
}

/// Returns the method, the path and the template of each example.
fn examples<'a>() -> impl Iterator<Item = (&'a str, &'a str, &'a str)> {
    let lines = EXAMPLES.lines().filter_map(|line| line.split_once(' '));
    lines.map(|(method, template)| (method, template.split([' ', '?', ':']).next().unwrap(), template))
}

fn templates(document: &Value, method: &str, path: &str) -> Vec<Vec<String>> {
    let given = examples().filter(|example| (example.0, example.1) == (method, path));
    let mut groups: Vec<Vec<String>> =
        given.map(|(.., template)| vec![template.replace("FILE", FILE).replace('|', "\r\n")]).collect();
    if groups.is_empty() {
        groups.push(derive(document, &document["paths"][path][method.to_lowercase()], path));
    }
    if path.contains("{record}") {
        // The content of a file is a record too.
        let of_file = path.replace("{record}", "<contents>").replace("{digest}", "<content-blobs>");
        groups.push(vec![format!("{of_file}?key=file:<files>"), of_file]);
    }
    groups
        .iter()
        .map(|variants| variants.iter().flat_map(|template| fill(template, path)).collect())
        .collect()
}

/// Returns a template with an operation's body, and a variant for each known query parameter.
fn derive(document: &Value, operation: &Value, path: &str) -> Vec<String> {
    let content = &operation["requestBody"]["content"];
    let schema = &content["application/json"]["schema"];
    let schema = schema["$ref"].as_str().and_then(|name| document.pointer(&name[1..])).unwrap_or(schema);
    let mut bodies = Vec::new();
    if content.is_null() {
        bodies.push(String::new());
    } else if schema.is_null() || !content["text/csv"].is_null() {
        bodies.push("x\n1\n2\n".into());
    } else {
        let mut body: Map<String, Value> = serde_json::from_value(fields()).unwrap();
        body.retain(|name, _| !schema["properties"][name].is_null());
        bodies.push(json!(body).to_string());
        if !schema["properties"]["all_owners"].is_null() {
            body.insert("all_owners".into(), true.into());
            bodies.push(json!(body).to_string());
        }
    }
    let mut variants: Vec<String> = bodies.iter().map(|body| format!("{path} {body}")).collect();
    for (name, value) in PARAMETERS {
        let mut parameters = operation["parameters"].as_array().into_iter().flatten();
        if parameters.any(|parameter| parameter["in"] == "query" && parameter["name"] == name) {
            variants.push(format!("{path}?{name}={value} {}", bodies[0]));
        }
    }
    variants
}

/// Replaces the parameters of a path, once for each collection that it may take.
fn fill(template: &str, path: &str) -> Vec<String> {
    let segment = path.split('/').find(|segment| !matches!(*segment, "" | "v1")).unwrap_or_default();
    let collections = match segment {
        "v2" | "kserve" => vec!["deployments"],
        _ if template.contains(":predict") => vec!["deployments"],
        "api" => vec!["logged"],
        "models" => vec!["models", "trainings", "versions"],
        _ if segment.starts_with("file-") => vec!["files"],
        _ if COLLECTIONS.contains(&segment) => vec![segment],
        _ => COLLECTIONS.to_vec(),
    };
    let in_path = path.split('/').filter(|segment| segment.starts_with('{'));
    let parameters: Vec<&str> = in_path.chain(["{id}", "{reader}"]).collect();
    let mut filled = Vec::new();
    for collection in collections {
        let slot = format!("<{collection}>");
        let kind = collection.replace("ies", "y");
        let mut text = template.to_string();
        for parameter in &parameters {
            let value = match *parameter {
                "{collection}" => collection,
                "{kind}" => kind.trim_end_matches('s'),
                "{owner}" => "<owners>",
                "{digest}" => "<blobs>",
                "{reader}" => STRANGER,
                "{version}" => "1",
                "{alias}" => "champion",
                "{step}" => "a",
                "{tag}" => "k",
                "{artifact}" => "0/<tracked>/artifacts/a",
                _ => slot.as_str(),
            };
            text = text.replace(*parameter, value);
        }
        filled.push(text);
    }
    filled.dedup();
    filled
}

/// A way to refer to a resource.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Spelling {
    /// The ID, or else the name with its owner.
    Canonical,
    IdPrefix,
    /// The name with its owner, of a resource that also has an ID.
    QualifiedName,
    Name,
}

/// A template, and the slots in it that get a private resource.
pub(super) struct Probe<'a> {
    template: &'a str,
    /// One slot, or `None` for all.
    slot: Option<usize>,
    pub(super) spelling: Spelling,
}

impl<'a> Probe<'a> {
    pub(super) fn all(template: &'a str) -> Vec<Self> {
        let slots = template.matches('<').count();
        let mut probes = Vec::new();
        if slots != 1 {
            probes.push(Self { template, slot: None, spelling: Spelling::Canonical });
        }
        for spelling in [Spelling::Canonical, Spelling::IdPrefix, Spelling::QualifiedName, Spelling::Name] {
            probes.extend((0..slots).map(|slot| Self { template, slot: Some(slot), spelling }));
        }
        probes
    }

    /// Returns the request with the resources of `owner` in the chosen slots, as `edit` changes their references, and those of
    /// `sender` in the others. Returns `None` if a resource has no such spelling.
    pub(super) fn render(&self, owner: &Team, sender: &Team, edit: fn(&str) -> String) -> Option<String> {
        let mut request = String::new();
        for (index, part) in self.template.split(['<', '>']).enumerate() {
            if index % 2 == 0 {
                request.push_str(part);
            } else if self.slot.is_none_or(|slot| slot == index / 2) {
                request.push_str(&edit(&owner.reference(part, self.spelling)?));
            } else {
                request.push_str(&sender.reference(part, Spelling::Canonical)?);
            }
        }
        Some(request)
    }
}

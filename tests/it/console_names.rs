//! The console's pages for files, the registry and the ledger, driven like a browser without JavaScript.

use std::{sync::Arc, time::Duration};

use axum::{Router, body::Body, http::HeaderValue, middleware::Next};
use dml::{
    Client, Db, Peer, Registry, Worker,
    compute::Engine,
    core::{Body as Record, RecordKind, Scope, Token, node::Request as DbRequest, record::Annotation},
    net::{
        cluster::{Cluster, Options},
        link::Link,
        worker,
    },
    view::{NameQuery, NewModel, NewModelVersion, TrainingView},
};
use http_body_util::BodyExt;
use hyper::{Request, header};

use crate::{
    common::{cluster, edited, penguins, training, upload},
    console::{Browser, Page, link},
};

const MULTIPART: &str = "multipart/form-data; boundary=BOUNDARY";

fn upload_form(name: &str, file_name: &str, content: &[u8]) -> Vec<u8> {
    let field = "--BOUNDARY\r\ncontent-disposition: form-data; name=";
    let head = format!("{field}\"name\"\r\n\r\n{name}\r\n{field}\"file\"; filename=\"{file_name}\"\r\n\r\n");
    [head.as_bytes(), content, b"\r\n--BOUNDARY--\r\n"].concat()
}

async fn put(browser: &Browser, name: &str, file_name: &str, content: &[u8]) -> Page {
    browser.send("POST", "/files", MULTIPART, upload_form(name, file_name, content)).await
}

/// Submits a form, and returns the page that it redirects to.
pub(crate) async fn submit(browser: &Browser, path: &str, fields: &str) -> Page {
    let response = browser.post(path, fields).await;
    assert_eq!(response.status, 303, "{path}: {}", response.text);
    let page = browser.get(&response.location).await;
    assert_eq!(page.status, 200, "{}: {}", response.location, page.text);
    page
}

/// Returns the target of the page's form whose action ends with `suffix`.
#[track_caller]
pub(crate) fn action(page: &Page, suffix: &str) -> String {
    let mut actions = page.text.split("action=\"").skip(1).map(|rest| rest.split_once('"').unwrap().0);
    format!(
        "/{}",
        actions
            .find(|action| action.ends_with(suffix))
            .unwrap_or_else(|| panic!("no {suffix} in {}", page.text))
    )
}

#[track_caller]
pub(crate) fn assert_shows(page: &Page, expected: &[&str]) {
    for text in expected {
        assert!(page.text.contains(text), "no '{text}' in {}", page.text);
    }
}

#[track_caller]
pub(crate) fn assert_hides(page: &Page, unexpected: &[&str]) {
    for text in unexpected {
        assert!(!page.text.contains(text), "'{text}' in {}", page.text);
    }
}

/// Trains a logistic regression named `birds` on the penguins.
pub(crate) async fn train(client: &Client) -> TrainingView {
    upload(client, "penguins", penguins()).await;
    let models = vec![NewModel { kind: "logistic".into(), params: Default::default() }];
    let new = edited!(training("penguins", "species").models(models), name = Some("birds".into()));
    let created = client.create_training(&new).await.unwrap();
    client.watch_training(&created.id.to_string(), |_| {}).await.unwrap()
}

/// Returns the first live update of a page.
pub(crate) async fn live_update(browser: &Browser, path: &str) -> String {
    let request = Request::get(path).header(header::ACCEPT, "text/event-stream");
    let mut events = browser.0.call(request.body(Body::empty()).unwrap()).await.unwrap().into_body();
    let update = async {
        loop {
            let event = events.frame().await.unwrap().unwrap().into_data().unwrap();
            if event.starts_with(b"retry") {
                return String::from_utf8(event.into()).unwrap();
            }
        }
    };
    tokio::time::timeout(Duration::from_secs(50), update).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_is_uploaded_imported_deleted_and_purged() {
    let parts = cluster(1, 1);
    let browser = Browser(parts.api.clone());
    assert_shows(&browser.get("/files").await, &["No files yet"]);
    assert_shows(&browser.get("/cluster").await, &["The first such change creates it"]);
    let path = put(&browser, "raw/", "año #1.csv", &penguins()).await.location;
    assert_eq!(put(&browser, "raw/año #1.csv", "ignored", b"a,b\n1,2\n").await.location, path);
    assert_eq!(put(&browser, "", "notes.txt", b"").await.location, "/files/notes.txt");
    assert_shows(&browser.get("/cluster").await, &["badge good\">ready", "2 names", "<td>leader</td>"]);

    let list = browser.get("/files?prefix=raw%2F").await;
    assert_eq!(link(&list, "files/"), path);
    assert_hides(&list, &["notes.txt"]);
    let first = browser.get("/files?limit=1").await;
    assert_hides(&first, &["año"]);
    assert_shows(&browser.get(&link(&first, "files?page=2")).await, &["año"]);

    let page = browser.get(&path).await;
    assert_shows(&page, &["<h1>raw/año #1.csv</h1>", "Replicas of version 2", "Stored on 1 active db node"]);
    assert_eq!(browser.get(&link(&page, "v1/files/")).await.text, "a,b\n1,2\n");
    assert_shows(&browser.get(&format!("{path}?version=1")).await, &["Replicas of version 1"]);
    assert_shows(&submit(&browser, &action(&page, "/1/dataset"), "").await, &["<h1>año #1</h1>", "344 rows"]);

    // The form is from before the third version, which it must not delete.
    put(&browser, "raw/año #1.csv", "", b"third").await;
    assert_eq!(browser.post(&action(&page, "/delete"), "").await.status, 409);
    let page = submit(&browser, &action(&browser.get(&path).await, "/delete"), "").await;
    assert_shows(&page, &["Deleted ", "Replicas of version 3"]);
    assert_hides(&browser.get("/files").await, &["año"]);
    assert_shows(&browser.get("/files?prefix=&deleted=true").await, &["año", "badge bad\">deleted"]);

    let page = submit(&browser, &action(&page, "/1/purge"), "").await;
    assert_hides(&page, &["versions/1/"]);
    submit(&browser, &action(&page, ".csv/purge"), "").await;
    assert_eq!(browser.get(&path).await.status, 404);
    assert_shows(&submit(&browser, "/files/notes.txt/versions/1/purge", "").await, &["No files yet"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upload_is_stored_whole_or_not_at_all() {
    let parts = cluster(1, 1);
    let browser = Browser(parts.api.clone());
    let mut truncated = upload_form("cut", "", &[7; 100_000]);
    truncated.truncate(50_000);
    for (form, expected) in [
        (truncated, "upload-truncated"),
        (upload_form("../<b>", "", b"x"), "bad-name"),
        (upload_form(&"x".repeat(5000), "", b"x"), "longer than 2 KiB"),
        (upload_form("", "", b""), "no name"),
        (b"--BOUNDARY--\r\n".to_vec(), "no field"),
    ] {
        let page = browser.send("POST", "/files", MULTIPART, form).await;
        assert_eq!(page.status, 400, "{}", page.text);
        assert_shows(&page, &[expected]);
        assert_hides(&page, &["<b>"]);
    }
    assert_eq!(browser.post("/files", "name=a").await.status, 400);
    assert!(parts.client.files(&NameQuery::default()).await.unwrap().items.is_empty());

    // This exceeds the limit on bodies that are not streamed.
    let content: Vec<u8> = (0..33 << 20).map(|n: u32| (n % 251) as u8).collect();
    assert_eq!(put(&browser, "large", "", &content).await.status, 303);
    let stored = parts.client.files(&NameQuery::default()).await.unwrap().items;
    assert_eq!(stored[0].digest, Some(dml::Digest::of(&content)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_model_is_registered_annotated_aliased_and_purged() {
    let parts = cluster(1, 1);
    let browser = Browser(parts.api.clone());
    assert_shows(&browser.get("/registry").await, &["No registered models yet"]);
    let model = train(&parts.client).await.best.unwrap();
    let page = browser.get(&format!("/models/{model}")).await;
    assert_shows(&page, &["Register this model", "name=\"name\" value=\"birds\""]);
    let fields =
        format!("model={model}&name=prod&description=%3Cb%3Eone%0D%0Atwo&tags=team%3Drisk&shown_tags=%7B%7D");
    let version = submit(&browser, &action(&page, "registry"), &fields).await;
    assert_shows(
        &version,
        &["<h1>prod@1</h1>", "&lt;b&gt;one\ntwo", "team=risk", "accuracy", ">birds</a>", ">penguins</a>"],
    );
    submit(&browser, "/registry", "model=birds&name=prod").await;
    assert_shows(&browser.post("/registry", "model=birds&name=x&spec=1").await, &["must be a JSON object"]);
    assert_shows(&browser.post("/registry", "model=birds&name=a%2Fb").await, &["bad-name"]);

    let edit = "description=first&tags=stage%3Dold&shown_tags=%7B%22team%22%3A%22risk%22%7D";
    let version = submit(&browser, &action(&version, "versions/1"), edit).await;
    assert_shows(&version, &["first", "stage=old"]);
    assert_hides(&version, &["team=risk</span>"]);
    let page = submit(&browser, "/registry/prod", "description=Species&tags=").await;

    let aliases = action(&page, "/aliases");
    submit(&browser, &aliases, "alias=champion&version=1").await;
    let page = submit(&browser, &aliases, "alias=champion&version=2").await;
    assert_shows(&browser.get("/registry").await, &["champion → 2", "Species"]);
    let page = submit(&browser, &action(&page, "/rollback"), "").await;
    assert_shows(&page, &["3 changes", "Rolled back to version 1", "Set to version 2"]);
    assert_eq!(parts.client.model_version("prod", "champion").await.unwrap().version, 1);

    assert_shows(&browser.post(&action(&version, "/purge"), "").await, &["an alias points to"]);
    assert_shows(&submit(&browser, &action(&page, "/remove"), "").await, &["Removed"]);
    let page = submit(&browser, &action(&version, "/purge"), "").await;
    assert_hides(&page, &["versions/1"]);
    assert_shows(&submit(&browser, &action(&page, "/purge"), "").await, &["No registered models yet"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_uploaded_model_is_imported() {
    let parts = cluster(1, 1);
    let browser = Browser(parts.api.clone());
    let booster = include_bytes!("../../dml-compute/src/import/fixtures/mlflow/model.lgb");
    put(&browser, "booster", "model.lgb", booster).await;
    let fields = "model=file%3Abooster&name=churn&reference=&spec=";
    assert_shows(&browser.post("/registry", fields).await, &["churn@1", "numbers its classes"]);
    let declared = format!("{fields}%7B%22labels%22%3A%5B%22no%22%2C%22yes%22%5D%7D");
    assert_shows(&submit(&browser, "/registry", &declared).await, &["<h1>churn@2</h1>", "lightgbm"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_page_of_a_version_works_without_its_training() {
    let parts = cluster(1, 1);
    let client = &parts.client;
    let browser = Browser(parts.api.clone());
    train(client).await;
    client.register("prod #1", &NewModelVersion::new("birds")).await.unwrap();
    client.put_file("birds.dml", client.download("birds", "native").await.unwrap(), None).await.unwrap();
    client.register("prod #1", &NewModelVersion::new("file:birds.dml")).await.unwrap();
    client.delete(RecordKind::Training, "birds").await.unwrap();

    for (number, lineage) in [(1, "birds <span class=\"badge idle\">deleted"), (2, "file:birds.dml@1")] {
        let version = browser.wait_for(&format!("/registry/prod%20%231/versions/{number}"), lineage).await;
        let page = browser.get(&link(&version, "models/")).await;
        assert_shows(&page, &[&format!("name=\"model\" value=\"prod #1@{number}\"")]);
        assert_hides(&page, &["href=\"trainings/", "href=\"datasets/"]);
        assert_eq!(browser.get(&link(&page, "v1/models/")).await.status, 200);
        let form = action(&page, "#result");
        let predicted =
            browser.post(form.trim_end_matches("#result"), "bill_length_mm=39&flipper_length_mm=181").await;
        assert_shows(&predicted, &[">Adelie</td>"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ensemble_is_registered_from_its_training() {
    let parts = cluster(1, 1);
    let browser = Browser(parts.api.clone());
    let plain = train(&parts.client).await.id;
    assert_hides(&browser.get(&format!("/trainings/{plain}")).await, &["Register this"]);
    let fit = r#"{"name": "team", "dataset": "penguins", "target": "species",
                  "models": [{"kind": "logistic"}, {"kind": "gaussian_nb"}]}"#;
    let fitted = browser.send("POST", "/v1/ml-distributed/fit", "application/json", fit.into()).await;
    assert_eq!(fitted.status, 200, "{}", fitted.text);
    let page = browser.wait_for("/trainings/team", "Register this ensemble").await;
    let id = parts.client.get_training("team").await.unwrap().id;
    assert_shows(&page, &[&format!("name=\"model\" value=\"{id}\"")]);
    let version = submit(&browser, "/registry", &format!("model={id}&name=team")).await;
    assert_shows(&version, &["ensemble (classification)", "accuracy"]);
    assert_shows(&browser.get(&link(&version, "models/")).await, &["Try it"]);
}

/// Stores a token directly in the db node, and returns a peer that presents it.
pub(crate) async fn user(link: &Link, api: &Peer, owner: &str, scope: Scope) -> Peer {
    let secret = format!("dml_{}", dml::Digest::of_value(&(owner, scope.name())));
    let body = Record::Token(Token::new(&secret, scope, None));
    link.ask(&DbRequest::annotate(body.clone(), Annotation::Owner(owner.into()))).await.unwrap();
    link.ask(&DbRequest::create(body, Some(owner.into()))).await.unwrap();
    api.clone().with_header(header::AUTHORIZATION, HeaderValue::try_from(format!("Bearer {secret}")).unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_and_forms_respect_owners_and_scopes() {
    let parts = cluster(1, 1);
    train(&parts.client).await;
    let link = Link::new([Peer::router(parts.db.router())]);
    let options = worker::Options { guarded: true, ..Default::default() };
    let api = Peer::router(Worker::new(link.clone(), Engine::new(Registry::default()), options).router());
    let alice = Browser(user(&link, &api, "alice", Scope::Write).await);
    let viewer = Browser(user(&link, &api, "alice", Scope::Read).await);
    let bob = Browser(user(&link, &api, "bob", Scope::Write).await);
    put(&alice, "salaries", "", b"a\n1\n").await;
    put(&bob, "recipes", "", b"b").await;
    submit(&alice, "/registry", "model=birds&name=fraud").await;

    let forms = |file: &str, model: &str| {
        let of_file = ["purge", "readers", "versions/1/delete", "versions/1/purge"];
        let of_model = [
            "",
            "/purge",
            "/readers",
            "/aliases",
            "/aliases/a/rollback",
            "/aliases/a/remove",
            "/versions/1",
            "/versions/1/purge",
        ];
        let mut paths = of_file.map(|form| format!("/files/{file}/{form}")).to_vec();
        paths.extend(of_model.map(|form| format!("/registry/{model}{form}")));
        paths
    };
    let fields = "reader=eve&is_granted=true&alias=a&version=1&model=birds&name=fraud";
    let others = ["/files", "/registry", "/files/salaries/versions/1/dataset"].map(String::from);
    for path in forms("salaries", "fraud").into_iter().chain(others) {
        assert_shows(&viewer.post(&path, fields).await, &["out-of-scope"]);
    }
    assert_shows(&viewer.post("/models/fraud@1", "bill_length_mm=39").await, &["class=\"answer\""]);

    let pages = [
        "/files/alice:salaries",
        "/registry/alice:fraud",
        "/registry/alice:fraud/versions/1",
        "/models/alice:fraud@1",
    ];
    for path in pages {
        assert_eq!(bob.get(path).await.status, 404, "{path}");
    }
    for path in
        ["/files", "/files?prefix=alice:", "/files?all_owners=true", "/registry", "/registry?prefix=alice:"]
    {
        assert_hides(&bob.get(path).await, &["salaries", "fraud"]);
    }
    for (browser, own, other) in [(&alice, "salaries", "recipes"), (&bob, "recipes", "salaries")] {
        let update = live_update(browser, "/files").await;
        assert!(update.contains(own) && !update.contains(other), "{update}");
    }

    for path in ["/files/salaries/readers", "/registry/fraud/readers"] {
        assert_shows(&submit(&alice, path, "reader=bob&is_granted=true").await, &[">bob</th>"]);
    }
    assert_shows(&bob.get("/files").await, &["alice:salaries"]);
    for path in pages {
        let page = bob.get(path).await;
        assert_eq!(page.status, 200, "{path}");
        assert_hides(&page, &["Purge", "Sharing", "Set alias", "Edit notes"]);
    }
    for path in forms("alice:salaries", "alice:fraud") {
        assert_shows(&bob.post(&path, fields).await, &["not-the-owner"]);
    }
    submit(&alice, "/files/salaries/readers", "reader=bob&is_granted=false").await;
    assert_hides(&bob.get("/files").await, &["salaries"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_quorum_pages_are_stale_and_say_so() {
    let mut cluster = Cluster::start(Options { dbs: 2, ..Options::default() }).unwrap();
    let client = cluster.client();
    let browser = Browser(Peer::router(cluster.workers()[0].router()));
    browser.wait_for("/", "2 of 2").await;
    train(&client).await;
    client.put_file("report", "content", None).await.unwrap();
    client.register("prod", &NewModelVersion::new("birds")).await.unwrap();
    // A stale read shows what the survivor has applied, and a learner's loss would not cost the quorum.
    let is_settled = async {
        loop {
            let ledger = client.ledger().await.unwrap();
            let current =
                ledger.members.iter().filter(|member| member.is_voter && member.index == Some(ledger.index));
            if current.count() == 2 {
                break;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(120), is_settled).await.unwrap();
    assert_hides(&browser.get("/files").await, &["This page may be out of date</strong>"]);
    cluster.kill_db(1);

    let page = browser.wait_for("/cluster", "The ledger has no quorum").await;
    assert_shows(&page, &["1 of 2 voters responded", "no response"]);
    let stale = async |path, expected| {
        let page = browser.wait_for(path, "This page may be out of date</strong>").await;
        assert_shows(&page, &[expected]);
        page
    };
    let (file, ..) = tokio::join!(
        stale("/files/report", "Replicas of version 1"),
        stale("/files", "report"),
        stale("/registry", "prod"),
        stale("/registry/prod", "logistic"),
        stale("/registry/prod/versions/1", "Lineage"),
    );
    assert_eq!(browser.get(&link(&file, "v1/files/")).await.text, "content");
    assert_shows(&put(&browser, "report", "", b"new").await, &["no-quorum"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cluster_page_does_not_depend_on_the_ledger() {
    let db = Db::in_memory().unwrap();
    let without_ledger = async |request: Request<Body>, next: Next| {
        if request.uri().path().starts_with("/v1/ledger") {
            std::future::pending::<()>().await;
        }
        next.run(request).await
    };
    let router: Router = db.router().layer(axum::middleware::from_fn(without_ledger));
    let engine = Arc::new(Engine::new(Registry::default()));
    let worker = Worker::new(Link::new([Peer::router(router)]), engine, worker::Options::default());
    let page =
        Browser(Peer::router(worker.router())).wait_for("/cluster", "no db node reported it in time").await;
    assert_shows(&page, &["<small>db node, "]);
}

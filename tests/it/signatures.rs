//! A model reads its input as its training file was read, and an invalid row fails alone.

mod intervals;
mod property;

use dml::{
    Client, Cluster, Peer,
    net::workflows::WorkflowOptions,
    snapshot::{RestoreOptions, SaveOptions, Snapshot},
};
use serde_json::{Value, json};

use crate::{deployments::deploy, files::call, workflow_support};

struct Api {
    client: Client,
    peer: Peer,
    _cluster: Cluster,
}

impl Api {
    async fn start() -> Self {
        let cluster = workflow_support::cluster(WorkflowOptions::default()).await;
        Self {
            client: cluster.client(),
            peer: Peer::router(cluster.workers()[0].router()),
            _cluster: cluster,
        }
    }

    /// Sends a string as CSV, and anything else as JSON.
    async fn send(&self, method: &str, path: &str, body: Value) -> (u16, Value) {
        let (media_type, text) = match body {
            Value::String(text) => ("text/csv", text),
            other => ("application/json", other.to_string()),
        };
        let headers = [("content-type", media_type), ("accept", "application/json")];
        let response = call(&self.peer, method, path, &headers, &text).await;
        (response.status().as_u16(), serde_json::from_slice(response.body()).unwrap())
    }

    async fn post(&self, path: &str, body: impl Into<Value>) -> Value {
        let body = body.into();
        let (status, response) = self.send("POST", path, body.clone()).await;
        assert!(status < 300, "{path} {body}: {response}");
        response
    }

    async fn get(&self, path: &str) -> Value {
        let (status, response) = self.send("GET", path, "".into()).await;
        assert_eq!(status, 200, "{path}: {response}");
        response
    }

    /// Creates a resource, and returns it once it has succeeded.
    async fn finish(&self, path: &str, request: Value) -> Value {
        let created = self.post(path, request).await;
        let collection = path.rsplit('/').next().unwrap();
        let finished = self.get(&format!("/v1/{collection}/{}?wait=120s", id(&created))).await;
        assert!(finished["state"] == "succeeded" || finished["state"] == "success", "{finished}");
        finished
    }

    async fn train(&self, name: &str, dataset: &str) -> Value {
        let request =
            json!({"name": name, "dataset": dataset, "target": "y", "models": [{"kind": "linear"}]});
        self.finish("/v1/trainings", request).await
    }

    async fn online(&self, model: &str, rows: impl Into<Value>) -> Vec<Option<f64>> {
        predictions(&self.post(&format!("/v1/models/{model}/predict"), rows).await["predictions"])
    }

    async fn batch(&self, model: &str, dataset: &str) -> Vec<Option<f64>> {
        let request = json!({"model": model, "dataset": dataset, "max_failed": 1});
        let prediction = self.finish("/v1/predictions", request).await;
        let results = predictions(&self.get(&format!("/v1/predictions/{}/results", id(&prediction))).await);
        assert_eq!(prediction["rows_failed"], results.iter().filter(|row| row.is_none()).count());
        results
    }

    /// Starts a cluster with the dataset `local`, which has thousands points, days before months, and the marker -999.
    async fn with_local_table() -> Self {
        let api = Self::start().await;
        let row = |n: usize| {
            let thousands = n * 7 % 9 + 1;
            let day = n % 28 + 1;
            let k = if n.is_multiple_of(10) { "-999".into() } else { (n % 5).to_string() };
            format!(
                "{thousands}.{n:03},5;{day:02}/03/2025;{k};{}\n",
                1000 * thousands + 10 * day + n % 5 * 100
            )
        };
        let table = format!("amount;day;k;y\n{}", (0..120).map(row).collect::<String>());
        api.post("/v1/datasets?name=local&missing=-999", table).await;
        api
    }

    /// Checks that a model reads a row as the file of `local` was read, and returns its prediction.
    async fn assert_local(&self, model: &str, amount: &str) -> Vec<Option<f64>> {
        let expected = self.online(model, json!([{amount: 2250, "day": "2025-03-04", "k": null}])).await;
        let table = format!("{amount};day;k\n2.250;04/03/2025;-999\n");
        assert_eq!(self.online(model, table.clone()).await, expected, "{model}");
        let stored = self.post(&format!("/v1/models/{model}/inputs"), table).await;
        assert_eq!(self.batch(model, id(&stored)).await, expected, "{model}");
        expected
    }
}

fn id(resource: &Value) -> &str {
    resource["id"].as_str().unwrap()
}

/// Returns the prediction of each row, and checks that exactly those without one have an error.
fn predictions(rows: &Value) -> Vec<Option<f64>> {
    let prediction = |row: &Value| {
        let prediction = row.as_f64().or(row["prediction"].as_f64());
        assert_eq!(prediction.is_none(), row["error"].is_string(), "{row}");
        prediction
    };
    rows.as_array().unwrap().iter().map(prediction).collect()
}

const LOCAL_ROW: &str = "amount;day;k\n2.250;04/03/2025;-999\n";

#[tokio::test(flavor = "multi_thread")]
async fn formats_survive_a_study_and_a_snapshot() {
    let api = Api::with_local_table().await;
    let request = json!({"dataset": "local", "target": "y", "trials": 2, "models": [{"kind": "ridge"}]});
    let study = api.finish("/v1/studies", request.clone()).await;
    let tuned = study["training"].as_str().unwrap();
    api.client.watch_training(tuned, |_| ()).await.unwrap();
    let expected = api.assert_local(tuned, "amount").await;
    deploy(&api.client, "d", tuned).await;

    let directory = tempfile::tempdir().unwrap();
    let snapshot = Snapshot::in_directory(directory.path());
    snapshot.save(&api.client, SaveOptions::default()).await.unwrap();
    let copy = Api::start().await;
    snapshot.restore(&copy.client, RestoreOptions::default()).await.unwrap();
    for model in [tuned, "d@1"] {
        assert_eq!(copy.assert_local(model, "amount").await, expected);
    }
    for path in ["/v1/deployments/d?wait=60s", "/v2/models/d", "/v1/models/d@1"] {
        let signature = &copy.get(path).await["signature"];
        assert_eq!(signature["missing"], json!(["-999"]), "{path}");
        assert_eq!(signature["columns"][0]["format"]["decimal"], "comma", "{path}");
        assert_eq!(signature["columns"][2]["type"], "integer", "{path}");
    }
    // The restored dataset still has its formats.
    assert_eq!(copy.post("/v1/studies", request).await["id"], study["id"]);
    copy.train("later", "local").await;
    copy.assert_local("later", "amount").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_training_takes_the_formats_of_its_request_or_of_the_latest_upload() {
    let api = Api::with_local_table().await;
    let local = api.get("/v1/datasets/local").await;
    let first = api.train("first", "local").await;
    let download = call(&api.peer, "GET", "/v1/datasets/local/content", &[], "").await;
    let download = std::str::from_utf8(download.body()).unwrap();
    assert_eq!(api.online("first", download).await, api.batch("first", "local").await);
    api.post("/v1/models/first/inputs", download).await;
    assert_eq!(api.get("/v1/datasets/local").await["formats"], local["formats"]);

    let clean = api.post("/v1/datasets", download).await;
    assert_eq!((&clean["id"], clean.get("formats")), (&local["id"], None));
    assert_ne!(api.train("second", "local").await["id"], first["id"]);
    let request = json!({"dataset": "local", "target": "y", "models": [{"kind": "linear"}], "formats": local["formats"]});
    assert_eq!(api.post("/v1/trainings", request).await["id"], first["id"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_passes_on_the_formats_of_the_columns_that_it_copies() {
    let api = Api::with_local_table().await;
    let source = r#"
        name = "w"
        [steps.copied]
        sql = { query = "select amount as paid, day, k, y from (select * from t) where y > 1100", tables = { t = "local" } }
        [steps.computed]
        sql = { query = "select amount / 8 as part, day, coalesce(k, -999) as k from t", tables = { t = "local" } }
        [steps.fit]
        train = { dataset = "${copied.dataset}", target = "y", models = [{ kind = "linear" }], name = "m" }
    "#;
    workflow_support::succeed(&api.client, source).await;
    api.assert_local("m", "paid").await;
    let computed = api.get("/v1/datasets/w.computed").await;
    assert_eq!(computed["formats"], json!({"columns": {"day": {"date_format": "dmy"}}}));
}

#[tokio::test(flavor = "multi_thread")]
async fn formats_apply_to_the_input_of_a_feature_set_and_not_to_its_output() {
    let api = Api::with_local_table().await;
    // The output has -999 as a value, and has `day`, which the model uses only through `dom`.
    let query = "select amount, day, cast(strftime('%d', day) as integer) as dom, coalesce(k, 7) - 1000 as k, y from input";
    api.client.put_feature_set("f", query, "local", Default::default()).await.unwrap();
    api.client.apply_feature_set("f", "local", "derived", |_| ()).await.unwrap();
    let request = json!({"name": "m", "dataset": "derived", "target": "y", "models": [{"kind": "linear"}], "features": ["amount", "dom", "k"]});
    api.finish("/v1/trainings", request).await;
    let expected = api.assert_local("m", "amount").await;

    let rows = [0, 1, 2].map(|k| json!({"amount": 2250, "day": "2025-03-04", "k": k}));
    let line: Vec<f64> = api.online("m", json!(rows)).await.into_iter().flatten().collect();
    assert!((line[0] + line[2] - 2.0 * line[1]).abs() < 1e-6, "{line:?}");
    assert_eq!(api.batch("m", "derived").await, api.batch("m", "local").await);
    api.post("/v1/datasets?name=new", "amount,day,k\n2250,2025-03-04,-999\nopen,2025-03-04,1\n").await;
    assert_eq!(api.batch("m", "new").await, [expected[0], None]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_row_on_which_a_feature_set_fails_is_a_failed_row() {
    let api = Api::with_local_table().await;
    let query = "select amount * 2 as twice, k, y from input where amount > 0";
    api.client.put_feature_set("f", query, "local", Default::default()).await.unwrap();
    api.client.apply_feature_set("f", "local", "derived", |_| ()).await.unwrap();
    api.train("m", "derived").await;
    let expected = [None, api.online("m", "amount,k\n2250,1\n").await[0], None];
    let table = "ref,amount,k\na,-5,1\nb,2250,1\nc,open,1\n";
    let response = api.post("/v1/models/m/predict?max_failed=1", table).await;
    assert_eq!(predictions(&response["predictions"]), expected);
    assert!(response["predictions"][2]["error"].as_str().unwrap().contains("open"), "{response}");

    let stored = api.post("/v1/models/m/inputs?max_failed=1", table).await;
    assert_eq!(api.batch("m", id(&stored)).await, expected);
    let derived = api.client.prepare_inputs("m", id(&stored), None).await.unwrap();
    assert_eq!(api.get(&format!("/v1/datasets/{}/content", derived.id)).await[0]["ref"], "a");
    let request = json!({"model": "m", "dataset": id(&stored), "max_failed": 0.5});
    assert_eq!(api.send("POST", "/v1/predictions", request).await.1["code"], "too-many-failed-rows");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_evaluation_has_its_notes_in_a_header() {
    let api = Api::with_local_table().await;
    api.train("m", "local").await;
    api.post("/v1/datasets?name=far", "amount,day,k,y\n99000000,2025-03-04,1,2000\n3000,2025-03-05,2,3100\n")
        .await;
    let headers = [("content-type", "application/json")];
    let response = call(&api.peer, "POST", "/v1/models/m/evaluate", &headers, r#"{"dataset": "far"}"#).await;
    assert!(response.headers()["dml-notes"].to_str().unwrap().contains("outside-training-range"));
    let body: serde_json::Value = serde_json::from_slice(response.body()).unwrap();
    assert!(body["notes"].to_string().contains("outside-training-range"), "{body}");
    let (report, notes) = api.client.evaluate("m", "far").await.unwrap();
    assert_eq!(report.rows, 2);
    assert!(notes.iter().any(|note| note.code == "outside-training-range"), "{notes:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn markers_apply_to_datasets_and_targets_unless_a_request_replaces_them() {
    let api = Api::with_local_table().await;
    api.train("m", "local").await;
    let missing = api.online("m", LOCAL_ROW).await;
    api.post(
        "/v1/datasets?name=new",
        "amount,day,k,y\n2250,2025-03-04,-999,2000\n3000,2025-03-05,1,3100\n1000,2025-03-06,1,-999\n",
    )
    .await;
    assert_eq!(api.batch("m", "new").await[0], missing[0]);
    assert_eq!(api.client.evaluate("m", "new").await.unwrap().0.rows, 2);

    let literal = predictions(&api.post("/v1/models/m/predict?missing=none", LOCAL_ROW).await["predictions"]);
    assert_ne!(literal, missing);
    let stored = api.post("/v1/models/m/inputs?missing=none", LOCAL_ROW).await;
    assert_eq!(api.batch("m", id(&stored)).await, literal);
}

#[tokio::test(flavor = "multi_thread")]
async fn max_failed_bounds_the_rows_that_fail_alone() {
    let api = Api::with_local_table().await;
    api.train("m", "local").await;
    let half = format!("{LOCAL_ROW}open;04/03/2025;1\n");
    for route in ["predict", "inputs"] {
        for (query, table, code) in [
            ("", half.as_str(), "wrong-type"),
            ("?max_failed=0.4", &half, "too-many-failed-rows"),
            ("?max_failed=1", "amount;day;k\nopen;04/03/2025;1\n", "too-many-failed-rows"),
            ("?max_failed=2", &half, "bad-query"),
        ] {
            let (_, problem) = api.send("POST", &format!("/v1/models/m/{route}{query}"), table.into()).await;
            assert_eq!(problem["code"], code, "{route}{query}");
        }
    }
    let response = api.post("/v1/models/m/predict?max_failed=0.5&keep=k", half).await;
    let failed = &response["predictions"][1];
    assert!(
        failed["error"].as_str().unwrap().contains("'amount'") && failed["k"].as_f64() == Some(1.0),
        "{failed}"
    );
    assert!(response["notes"].to_string().contains("failed-rows"), "{response}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_console_reads_files_and_fields_by_the_signature() {
    let api = Api::with_local_table().await;
    api.train("m", "local").await;
    let form = format!(
        "--x\r\ncontent-disposition: form-data; name=\"file\"; filename=\"local.csv\"\r\n\r\n{LOCAL_ROW}\r\n--x--\r\n"
    );
    let headers = [("content-type", "multipart/form-data; boundary=x")];
    let response = call(&api.peer, "POST", "/models/m/inputs", &headers, &form).await;
    let prediction = response.headers()["location"].to_str().unwrap().rsplit('/').next().unwrap();
    api.client.prediction(prediction, 60).await.unwrap();
    let results = api.get(&format!("/v1/predictions/{prediction}/results")).await;
    assert_eq!(predictions(&results), api.online("m", LOCAL_ROW).await);
    assert_eq!(api.get("/v1/datasets/local").await["rows"], 120);

    let page = call(&api.peer, "GET", "/models/m", &[], "").await;
    let page = std::str::from_utf8(page.body()).unwrap();
    assert!(page.contains("value=\"1000,5\"") && page.contains("class=\"answer\""), "{page}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dataset_that_was_read_without_the_model_gets_a_warning() {
    let api = Api::start().await;
    let rows: String = (1..60).map(|n| format!("{n}.250.000,{n}\n")).collect();
    api.post("/v1/datasets?name=t", format!("amount,y\n{rows}")).await;
    api.train("m", "t").await;
    api.client.put_file("new.csv", "ref,amount\na,850.000\nb,900.000\n", None).await.unwrap();
    let source = "name = 'w'\nsteps.plain.import = { file = 'new.csv' }\nsteps.decoded.import = { file = 'new.csv', model = 'm' }";
    workflow_support::succeed(&api.client, source).await;
    for (dataset, is_doubtful) in [("w.plain", true), ("w.decoded", false)] {
        let notes = api.client.check_categories("m", dataset).await.unwrap();
        assert_eq!(notes.iter().any(|note| note.code == "ambiguous-number"), is_doubtful, "{notes:?}");
    }
    assert!((api.batch("m", "w.decoded").await[0].unwrap() - 0.6).abs() < 0.01);
}

//! Every way to predict gives the same prediction intervals.

use serde_json::{Value, json};

use super::{Api, LOCAL_ROW, id};
use crate::{deployments::deploy, workflow_support};

const ROWS: &str = "amount;day;k\n2.250;04/03/2025;1\nopen;04/03/2025;1\n7.000;05/03/2025;-999\n";

fn bounds(rows: &Value) -> Vec<Option<(f64, f64)>> {
    let of_row = |row: &Value| row["lower"].as_f64().zip(row["upper"].as_f64());
    rows.as_array().unwrap().iter().map(of_row).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn intervals_are_the_same_on_every_path() {
    let api = Api::with_local_table().await;
    api.train("m", "local").await;
    deploy(&api.client, "m", "m").await;
    let online = api.post("/v1/models/m/predict?interval=0.8&max_failed=1", ROWS).await;
    let expected = bounds(&online["predictions"]);
    assert!(matches!(expected[..], [Some((lower, upper)), None, Some(_)] if lower < upper), "{online}");
    let deployed = api.post("/v1/deployments/m/predict?interval=0.8&max_failed=1", ROWS).await;
    assert_eq!(bounds(&deployed["predictions"]), expected);

    let clashing = "amount;day;k;lower\n2.250;04/03/2025;1;own\n";
    let kept = api.post("/v1/models/m/predict?interval=0.8&keep=lower", clashing).await;
    assert_eq!(kept["predictions"][0]["input_lower"], "own");
    assert!(bounds(&kept["predictions"])[0].is_some(), "{kept}");

    // The steps run a batch prediction and a task. A stored prediction without intervals must not be reused.
    let stored = api.post("/v1/models/m/inputs?max_failed=1", ROWS).await;
    let dataset = id(&stored);
    api.batch("m", dataset).await;
    let options = format!("dataset = '{dataset}', interval = 0.8, max_failed = 1");
    let source = format!(
        "name = 'w'\nsteps.batch.predict = {{ model = 'm', {options} }}\n\
         steps.task.predict = {{ deployment = 'm', {options} }}"
    );
    let run = workflow_support::succeed(&api.client, &source).await;
    for step in ["batch", "task"] {
        let scored = run.steps[step].status.outputs["dataset"].as_str().unwrap();
        assert_eq!(bounds(&api.get(&format!("/v1/datasets/{scored}/content")).await), expected, "{step}");
    }

    for (path, body, code) in [
        ("/v1/models/m/predict?interval=90", json!(LOCAL_ROW), "bad-query"),
        ("/v1/models/m/predict?interval=0.99", json!(LOCAL_ROW), "no-intervals"),
        ("/v1/predictions", json!({"model": "m", "dataset": dataset, "interval": 0.99}), "no-intervals"),
        ("/v1/deployments/m/tasks", json!({"dataset": dataset, "interval": 0.99}), "no-intervals"),
        ("/v1/deployments/m/invocations", json!({"inputs": [], "params": {"interval": 0.8}}), "no-intervals"),
        ("/v2/models/m/infer", json!({"inputs": [], "parameters": {"interval": 0.8}}), "no-intervals"),
    ] {
        let (status, problem) = api.send("POST", path, body).await;
        assert!(status >= 400 && problem.to_string().contains(code), "{path}: {problem}");
    }
}

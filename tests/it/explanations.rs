//! Explanations and decision thresholds in online prediction and in the console.

use std::time::Duration;

use dml::{
    Registry,
    compute::{Model, explain::Scale, table::ReadOptions},
    core::{Method, Params, Value, recipe::Effort},
    net::ClientError,
    view::{FitOptions, NewDeployment, NewModel, PredictOptions, RowsToPredict, TrainingRequest},
};
use serde_json::{Map, Value as Json, json};

use crate::{
    common::{TestCluster, cluster, penguins, upload},
    console::Browser,
};

type Row = Map<String, Json>;

async fn penguin_cluster() -> TestCluster {
    let cluster = cluster(1, 2);
    upload(&cluster.client, "penguins", penguins()).await;
    cluster
}

fn model(kind: &str) -> NewModel {
    let is_large = ["gradient_boosting", "random_forest", "extra_trees"].contains(&kind);
    let params = is_large.then(|| ("n_estimators".into(), Value::Int(15)));
    NewModel { kind: kind.into(), params: Params(params.into_iter().collect()) }
}

/// Trains models of `target`, in a training that is named `name`.
async fn train(cluster: &TestCluster, name: &str, target: &str, models: Vec<NewModel>, options: FitOptions) {
    let mut request = TrainingRequest::new("penguins", target);
    request.name = Some(name.into());
    request.models = models;
    request.options = options;
    let created = cluster.client.create_training(&request).await.unwrap();
    let finished = cluster.client.watch_training(&created.id.to_string(), |_| {}).await.unwrap();
    assert!(finished.models.iter().all(|model| model.error.is_none()), "{:?}", finished.models);
}

fn effort(effort: Effort) -> FitOptions {
    FitOptions { effort: Some(effort), ..Default::default() }
}

fn fast() -> FitOptions {
    effort(Effort::Fast)
}

fn only_a_year() -> Row {
    Row::from_iter([("year".into(), json!(2008))])
}

/// Returns every tenth penguin without the target, and one whose features are nearly all missing.
async fn rows(cluster: &TestCluster, target: &str) -> RowsToPredict {
    let all = cluster.client.rows("penguins", 0, 1000).await.unwrap().rows;
    let mut rows: Vec<Row> = all.into_iter().step_by(10).chain([only_a_year()]).collect();
    rows.iter_mut().for_each(|row| drop(row.remove(target)));
    RowsToPredict { rows }
}

fn options(explain: bool, threshold: Option<f64>, positive: Option<&str>) -> PredictOptions {
    let mut options = PredictOptions::default();
    options.explain = explain;
    options.threshold = threshold;
    options.positive = positive.map(Into::into);
    options
}

fn number(row: &Row, column: &str) -> f64 {
    row[column].as_f64().unwrap()
}

/// Checks that the explanation is on `scale`, and that it adds up to the row's prediction.
#[track_caller]
fn assert_adds_up(row: &Row, scale: Scale) {
    assert_eq!(row["explanation_scale"], scale.name(), "{row:?}");
    let contributions = row.keys().filter(|column| column.starts_with("contribution_"));
    let total = number(row, "base_value") + contributions.map(|column| number(row, column)).sum::<f64>();
    let predicted = match row.get("explained_class") {
        Some(class) => number(row, &format!("probability_{}", class.as_str().unwrap())),
        None => number(row, "prediction"),
    };
    let reconstructed = match scale {
        Scale::LogValue => total.exp(),
        Scale::LogOdds => 1.0 / (1.0 + (-total).exp()),
        // One logit does not determine a probability. The test of ensembles covers these models.
        Scale::Logit => return assert_eq!(row["explained_class"], row["prediction"]),
        _ => total,
    };
    assert!((reconstructed - predicted).abs() < 1e-9 * predicted.abs().max(1.0), "{reconstructed}: {row:?}");
}

#[track_caller]
fn assert_problem<T: std::fmt::Debug>(result: Result<T, ClientError>, status: u16, code: &str, words: &str) {
    let Err(ClientError::Problem(problem)) = result else { panic!("{result:?}") };
    assert_eq!((problem.status, problem.code.as_str()), (status, code), "{problem}");
    assert!(problem.detail.contains(words), "{problem}");
}

#[tokio::test(flavor = "multi_thread")]
async fn contributions_add_up_for_single_models_and_their_ensembles() {
    let cluster = penguin_cluster().await;
    let mut poisson = model("gradient_boosting");
    poisson.params.0.insert("objective".into(), Value::Text("poisson".into()));
    let regressors = vec![
        (poisson, Scale::LogValue),
        (model("glm"), Scale::LogValue),
        (model("ridge"), Scale::Value),
        (model("random_forest"), Scale::Value),
    ];
    let classifiers = |raw| {
        let averaged = ["extra_trees", "decision_tree"].map(|kind| (model(kind), Scale::Probability));
        let linked = ["gradient_boosting", "logistic", "multinomial_nb", "gaussian_nb", "text_linear"]
            .map(|kind| (model(kind), raw));
        averaged.into_iter().chain(linked).collect()
    };
    let cases = [
        ("body_mass_g", regressors),
        ("sex", classifiers(Scale::LogOdds)),
        ("species", classifiers(Scale::Logit)),
    ];
    for (target, models) in cases {
        train(&cluster, target, target, models.iter().map(|(model, _)| model.clone()).collect(), fast())
            .await;
        let rows = rows(&cluster, target).await;
        let mut members = Vec::new();
        for (new, scale) in &models {
            let name = format!("{target}/{}", new.kind);
            let plain =
                cluster.client.predict_online(&name, &rows, &Default::default()).await.unwrap().predictions;
            let explained = cluster.client.predict_online(&name, &rows, &options(true, None, None)).await;
            for (plain, explained) in plain.iter().zip(&explained.unwrap().predictions) {
                assert!(plain.iter().all(|(column, value)| explained[column] == *value), "{name}");
                // One column for each of the seven inputs, however they are encoded.
                assert_eq!(explained.keys().filter(|column| column.starts_with("contribution_")).count(), 7);
                assert_adds_up(explained, *scale);
            }
            members
                .push(Model::from_bytes(&cluster.client.download(&name, "native").await.unwrap()).unwrap());
        }

        let weighted: Vec<_> = members.iter().map(|member| (member, 1.0 / members.len() as f64)).collect();
        let ensemble = Model::ensemble(Method::Averaging, &weighted).unwrap();
        let predictor = ensemble.predictor(&Registry::default()).unwrap();
        let (batch, _) =
            ensemble.reader(ReadOptions::default()).read_batch(&penguins()[..], 1 << 20).unwrap();
        let mut output = dml::compute::model::OutputOptions::default();
        output.explain = true;
        let explained = predictor.output(&batch, &predictor.scores(&batch).unwrap(), output).unwrap();
        let scale = if target == "body_mass_g" { Scale::Value } else { Scale::Probability };
        dml::compute::table::to_json_rows(&explained).iter().for_each(|row| assert_adds_up(row, scale));

        let voting = Model::ensemble(Method::Voting, &weighted).unwrap();
        let votes = voting.predictor(&Registry::default()).unwrap().explain(&batch);
        assert_eq!(votes.is_err(), scale == Scale::Probability);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_column_that_determines_the_target_gets_the_credit() {
    let cluster = cluster(1, 2);
    let row = |n: usize| {
        format!("{},{},{},{}\n", ["a", "b", "c"][n % 3], n % 7, n % 11, [0, 10, 50][n % 3] + n % 11)
    };
    upload(
        &cluster.client,
        "penguins",
        format!("group,noise,x,y\n{}", (0..924).map(row).collect::<String>()).into(),
    )
    .await;
    let mut options = fast();
    options.effort = Some(Effort::Default);
    let rows =
        RowsToPredict { rows: vec![json!({"group": "c", "noise": 6, "x": 1}).as_object().unwrap().clone()] };
    for kind in ["linear", "decision_tree"] {
        train(&cluster, kind, "y", vec![model(kind)], options.clone()).await;
        let explained = cluster.client.predict_online(kind, &rows, &self::options(true, None, None)).await;
        let row = &explained.unwrap().predictions[0];
        let expected = [
            ("base_value", 25.0),
            ("contribution_group", 30.0),
            ("contribution_noise", 0.0),
            ("contribution_x", -4.0),
        ];
        for (column, value) in expected {
            assert!((number(row, column) - value).abs() < 0.5, "{kind}: {row:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_result_of_the_best_effort_is_explained() {
    let cluster = penguin_cluster().await;
    let models = vec![model("gradient_boosting"), model("logistic")];
    train(&cluster, "best", "sex", models, effort(Effort::Best)).await;
    assert_eq!(cluster.client.model("best").await.unwrap().kind, "ensemble");
    let rows = rows(&cluster, "sex").await;
    let explained = cluster.client.predict_online("best", &rows, &options(true, None, None)).await.unwrap();
    explained.predictions.iter().for_each(|row| assert_adds_up(row, Scale::Probability));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_threshold_changes_only_the_label_and_the_explained_class() {
    let cluster = penguin_cluster().await;
    let client = &cluster.client;
    train(&cluster, "sex", "sex", vec![model("logistic")], fast()).await;
    let rows = rows(&cluster, "sex").await;
    let plain = client.predict_online("sex", &rows, &Default::default()).await.unwrap().predictions;
    // The rarer class is the positive one by default.
    for (positive, class) in [(None, "female"), (Some("male"), "male")] {
        let moved = client.predict_online("sex", &rows, &options(true, Some(0.05), positive)).await;
        let moved = moved.unwrap().predictions;
        let column = format!("probability_{class}");
        for (plain, moved) in plain.iter().zip(&moved) {
            assert_eq!(moved[&column], plain[&column]);
            assert_eq!(moved["prediction"] == class, number(moved, &column) >= 0.05);
            assert_eq!(moved["explained_class"], class);
            assert_adds_up(moved, Scale::LogOdds);
        }
        assert!(plain.iter().zip(&moved).any(|(plain, moved)| plain["prediction"] != moved["prediction"]));
    }

    client.deploy("m", &NewDeployment::new("sex")).await.unwrap();
    client.deployment("m", Duration::from_secs(120)).await.unwrap();
    let body = serde_json::to_vec(&rows).unwrap();
    let browser = Browser(cluster.api.clone());
    let send = async |path: &str| browser.send("POST", path, "application/json", body.clone()).await;
    let deployed = send("/v1/deployments/m/predict?explain=true&threshold=0.05").await;
    let direct = send("/v1/models/sex/predict?explain=true&threshold=0.05").await;
    let [deployed, direct] = [deployed, direct].map(|page| serde_json::from_str::<Json>(&page.text).unwrap());
    assert!(deployed["predictions"][0]["base_value"].is_number(), "{deployed}");
    assert_eq!(deployed["predictions"], direct["predictions"]);
    for query in ["explain=yes", "threshold=1.5", "threshold=NaN", "threshold=f1", "positive=male"] {
        let page = send(&format!("/v1/models/sex/predict?{query}")).await;
        assert!(page.status == 400 && page.text.contains("bad-query"), "{query}: {}", page.text);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unsupported_requests_say_what_to_do() {
    let cluster = penguin_cluster().await;
    train(&cluster, "new", "species", vec![model("logistic"), model("bernoulli_nb")], fast()).await;
    train(&cluster, "binary", "sex", vec![model("decision_tree")], fast()).await;
    let empty = |count| RowsToPredict { rows: vec![only_a_year(); count] };
    let predict = async |model: &str, count: usize, options: PredictOptions| {
        let predicted = cluster.client.predict_online(model, &empty(count), &options).await;
        predicted.map(|predicted| predicted.predictions.len())
    };
    let explain = || options(true, None, None);
    assert_problem(predict("new/bernoulli_nb", 1, explain()).await, 422, "not-explainable", "bernoulli_nb");
    assert_problem(
        predict("new/logistic", 10_001, explain()).await,
        413,
        "explanation-too-large",
        "at most 10000",
    );
    assert_eq!(predict("new/logistic", 0, explain()).await.unwrap(), 0);
    assert_problem(
        predict("new", 1, options(false, Some(0.5), None)).await,
        422,
        "bad-threshold",
        "two classes",
    );
    assert_problem(
        predict("binary", 1, options(false, Some(0.5), Some("x"))).await,
        422,
        "bad-threshold",
        "'male'",
    );
    assert_eq!(predict("binary", 1, options(false, Some(0.5), None)).await.unwrap(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_model_page_shows_contributions_the_threshold_and_probability_plots() {
    let cluster = penguin_cluster().await;
    let mut options = fast();
    options.threshold = Some(dml::core::recipe::Threshold::Fixed(0.25));
    train(&cluster, "sex", "sex", vec![model("logistic"), model("bernoulli_nb")], options).await;
    let browser = Browser(cluster.api.clone());
    let path = async |name: &str| format!("/models/{}", cluster.client.model(name).await.unwrap().id);

    let logistic = path("sex/logistic").await;
    let page = browser.post(&logistic, "body_mass_g=6000&bill_depth_mm=13").await.text;
    for expected in
        ["is at least 0.25", "Contributions to the log-odds of female", "Base value", "class=\"negative\""]
    {
        assert!(page.contains(expected), "no '{expected}' in {page}");
    }
    assert!(!page.contains("dml.recipe") && !page.contains("contribution_"), "{page}");
    let plots = browser.get(&format!("{logistic}/plot.svg")).await.text.to_lowercase();
    assert!(plots.contains("calibration") && plots.contains("recall"), "{plots}");

    let page = browser.post(&path("sex/bernoulli_nb").await, "body_mass_g=6000").await.text;
    assert!(page.contains("P(female)") && page.contains("No contributions: "), "{page}");
}

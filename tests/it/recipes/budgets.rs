//! Budgets and time limits.

use std::time::Duration;

use dml::{
    Table, Trainer,
    core::{Digest, rng, training::State},
    view::{NewValidation, Paging, TimeLimit, TrainingRequest},
};
use serde_json::{Value, json};

use super::{models, note_codes, out_of_fold::with_table, post, submit, train, wait, with_loans};
use crate::{
    common::{TestCluster, cluster, digests_and_metrics, upload},
    console::{Browser, link},
    files::call,
};

#[tokio::test]
async fn a_small_table_is_raced_only_with_a_larger_budget() {
    let cluster = with_loans(0).await;
    let names = async |request: Value| {
        let training = submit(&cluster.api, "trainings", request).await;
        Vec::from_iter(training["models"].as_array().unwrap().iter().map(|model| model["name"].clone()))
    };
    assert!(!names(json!({})).await.contains(&json!("ensemble")));
    assert!(names(json!({"budget": 2})).await.contains(&json!("ensemble")));
}

#[tokio::test]
async fn a_budget_that_is_invalid_or_would_be_ignored_is_rejected() {
    let cluster = with_loans(0).await;
    for request in [
        json!({"budget": 0}),
        json!({"budget": 101}),
        json!({"budget": 2, "effort": "fast"}),
        json!({"budget": 2, "effort": "best", "models": models(&["logistic"])}),
    ] {
        let (status, problem) = post(&cluster.api, "trainings", request).await;
        assert!(status == 422 && problem["detail"].as_str().unwrap().contains("budget"), "{problem}");
    }
}

/// Returns a request whose ladder ends in a race if the budget exceeds 1.
fn request(budget: f64) -> TrainingRequest {
    let mut request = TrainingRequest::new("loans", "bad");
    request.options.budget = Some(budget);
    request.options.validation = Some(NewValidation::Holdout(0.2));
    request
}

#[tokio::test]
async fn a_time_limit_keeps_the_last_result_and_cancels_the_next() {
    let cluster = with_loans(1).await;
    let client = &cluster.client;
    let ample = client.train_within(&request(1.0), Duration::from_secs(86_400), |_| ()).await.unwrap();
    assert_eq!((ample.training.state, ample.request.options.budget), (State::Succeeded, Some(1.0)));

    cluster.running[0].abort();
    let mut last = String::new();
    let result =
        client.train_within(&request(2.0), Duration::ZERO, |seen| last = seen.id.to_string()).await.unwrap();
    assert_eq!(result.request.options.budget, Some(0.5));
    assert_eq!(client.get_training("loans-bad").await.unwrap().id, ample.training.id);
    assert_eq!(client.create_training(&result.request).await.unwrap().id, ample.training.id);
    let race = client.get_training(&last).await.unwrap();
    assert_eq!(race.state, State::Cancelled);
    assert_eq!(client.create_training(&race.to_request("loans")).await.unwrap().id, race.id);
}

#[test]
fn a_time_limit_applies_in_process() {
    let rows = Vec::from_iter((0..60).map(|row| json!({"x": row, "y": 2 * row + row % 7})));
    let mut progress = Vec::new();
    let mut train = |mut request: Value| {
        request["dataset"] = "".into();
        request["target"] = "y".into();
        request["budget"] = 0.02.into();
        let request: TrainingRequest = serde_json::from_value(request).unwrap();
        progress.clear();
        Trainer::new(&request).on_progress(|fraction| progress.push(fraction)).train(Table::from_rows(&rows))
    };
    let error = |result: Result<_, dml::Error>| result.err().unwrap().to_string();
    assert!(error(train(json!({"time_limit": 0}))).contains("even the smallest budget"));
    assert!(error(train(json!({"time_limit": "1d", "effort": "fast"}))).contains("scales the portfolio"));
    let plain = train(json!({})).unwrap();
    let limited = train(json!({"time_limit": "1d"})).unwrap();
    assert_eq!(limited.model().to_bytes(), plain.model().to_bytes());
    assert!(
        limited.notes().iter().any(|note| note.code == "time-limit-budget" && note.message.ends_with("0.02"))
    );
    assert!(progress.is_sorted() && progress.last() == Some(&1.0), "{progress:?}");
}

#[tokio::test]
async fn a_time_limit_goes_on_to_larger_budgets_and_delivers_the_best() {
    let row =
        |row| format!("{:.3},{:.3}\n", rng::uniform(1, row), rng::uniform(1, row) + rng::uniform(2, row));
    let csv = format!("x,y\n{}", String::from_iter((0..60).map(row)));
    let cluster = cluster(1, 1);
    let client = &cluster.client;
    upload(client, "noisy", csv.clone().into_bytes()).await;
    let mut request = TrainingRequest::new("noisy", "y");
    request.options.validation = Some(NewValidation::Folds(2));
    let limit = Duration::from_secs(86_400);

    let result = client.train_within(&request, limit, |_| ()).await.unwrap();
    let mut errors = Vec::new();
    for budget in [1.0, 4.0, 16.0, 100.0] {
        let mut rung = request.clone();
        rung.options.budget = Some(budget);
        rung.name = Some("rung".into());
        let training = client.create_training(&rung).await.unwrap();
        assert_eq!(training.state, State::Succeeded, "the time limit has trained a budget of {budget}");
        errors.push((training.models[0].metrics.as_ref().unwrap()["rmse"].as_f64().unwrap(), training.id));
    }
    let (_, best) = errors.iter().min_by(|a, b| a.0.total_cmp(&b.0)).unwrap();
    assert_ne!(*best, errors[3].1, "on this table, the largest budget must overfit: {errors:?}");
    assert_eq!(result.training.id, *best, "{errors:?}");
    assert_eq!(client.get_training("noisy-y").await.unwrap().id, *best);
    assert!(result.training.notes.iter().any(|note| note.code == "larger-budget-worse"));
    let repeated = client.train_within(&request, limit, |_| panic!("a budget ran again")).await.unwrap();
    assert_eq!(
        (repeated.training.id, repeated.request.options.budget),
        (*best, result.request.options.budget)
    );

    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("noisy.csv");
    std::fs::write(&file, csv).unwrap();
    request.time_limit = Some(TimeLimit::new(limit));
    let local = Trainer::new(&request).train(Table::from_path(&file)).unwrap();
    assert_eq!(Some(Digest::of(&local.model().to_bytes())), result.training.models[0].digest);
}

#[tokio::test]
async fn a_time_limit_cancels_only_what_nobody_else_has_submitted() {
    let cluster = with_loans(0).await;
    let client = &cluster.client;
    let time_out = async || {
        let mut states = Vec::new();
        let result =
            client.train_within(&request(1.0), Duration::ZERO, |seen| states.push(seen.clone())).await;
        assert!(result.unwrap_err().to_string().contains("time limit"));
        states.remove(0)
    };
    let created = time_out().await;
    let state = async || client.get_training(&created.id.to_string()).await.unwrap().state;
    assert_eq!(state().await, State::Cancelled);
    time_out().await;
    assert_eq!(state().await, State::Cancelled, "it was resumed by the limited request");

    client.create_training(&request(1.0)).await.unwrap();
    client.abandon_training(&created).await.unwrap();
    assert_eq!(state().await, State::Queued, "another request came later");
    time_out().await;
    assert_eq!(state().await, State::Queued, "another request came earlier");
}

#[tokio::test]
async fn a_worker_enforces_the_limit_of_a_client_that_has_gone() {
    let cluster = with_loans(0).await;
    for limit in [json!("soon"), json!(-1), json!("400d"), json!(true)] {
        let (status, problem) = post(&cluster.api, "trainings", json!({"time_limit": limit})).await;
        assert!(status == 422 && problem["detail"].as_str().unwrap().contains("time_limit"), "{problem}");
    }
    let started = submit(&cluster.api, "trainings", json!({"time_limit": "0.2s"})).await;
    assert!(note_codes(&started).contains(&"time-limit-running"), "{started}");
    let ended = cluster.client.watch_training(started["id"].as_str().unwrap(), |_| ()).await.unwrap();
    assert_eq!(ended.state, State::Cancelled);
}

#[tokio::test]
async fn another_worker_continues_when_one_stops() {
    let cluster = with_loans(2).await;
    cluster.running.iter().for_each(tokio::task::JoinHandle::abort);
    let request = request(1.0);
    let (sender, mut states) = tokio::sync::mpsc::unbounded_channel();
    let limited =
        cluster.client.train_within(&request, Duration::from_secs(3600), |seen| _ = sender.send(seen.state));
    let stop = async {
        assert!(!states.recv().await.unwrap().is_final());
        cluster.stop_first(Duration::ZERO).await;
        cluster.work();
    };
    let (result, ()) = tokio::join!(limited, stop);
    let result = result.unwrap();
    assert_eq!((result.training.state, result.request.options.budget), (State::Succeeded, Some(1.0)));
}

/// Returns the number of work units that the first worker has answered with an earlier result.
async fn reused_results(cluster: &TestCluster) -> u64 {
    let page = call(&cluster.api, "GET", "/metrics", &[], "").await;
    let page = String::from_utf8_lossy(page.body());
    page.lines().find_map(|line| line.strip_prefix("dml_worker_reused_results_total ")?.parse().ok()).unwrap()
}

#[tokio::test]
async fn larger_budgets_reuse_finished_work_and_give_the_same_models() {
    let fields =
        json!({"target": "amount", "features": ["a", "b"], "validation": {"folds": 2}, "budget": 0.3});
    let mut request = fields.clone();
    request["dataset"] = "loans".into();
    let request: TrainingRequest = serde_json::from_value(request).unwrap();
    let limit = Duration::from_secs(3600);

    let plain = with_table(1).await;
    let expected = train(&plain, fields).await;
    let found = plain.client.train_within(&request, limit, |_| panic!("a smaller budget ran")).await.unwrap();
    assert_eq!((found.training.id, found.request.options.budget), (expected.id, Some(0.3)));
    assert_eq!(plain.client.trainings(&Paging::default()).await.unwrap().items.len(), 1);

    let limited = with_table(1).await;
    let result = limited.client.train_within(&request, limit, |_| ()).await.unwrap();
    let repeated = plain.client.create_training(&result.request).await.unwrap();
    let repeated = wait(&plain.client, &repeated.id.to_string()).await;
    assert_eq!(digests_and_metrics(&result.training), digests_and_metrics(&repeated));
    let largest = limited.client.get_training(&expected.id.to_string()).await.unwrap();
    assert_eq!(digests_and_metrics(&largest), digests_and_metrics(&expected));
    let rungs = limited.client.trainings(&Paging::default()).await.unwrap().items.len() as u64;
    // Each later rung shares the survey and three profiles, and the three fits and the evaluation of at least two models.
    let reused = reused_results(&limited).await;
    assert!(
        rungs > 1 && reused >= (rungs - 1) * (4 + 2 * 4),
        "{reused} results were reused in {rungs} rungs"
    );
}

const LIMITED_FORM: &str = "dataset=loans&target=bad&judge=0.2&name=limited";

#[tokio::test]
async fn the_console_delivers_the_last_result_within_its_time_limit() {
    let cluster = with_loans(1).await;
    let browser = Browser(cluster.api.clone());
    let ample = browser.post("/train", &format!("{LIMITED_FORM}&budget=1&time_limit=1d")).await;
    assert!(ample.text.contains("a budget of 1<") && ample.text.ends_with("</html>"), "{}", ample.text);
    let result = cluster.client.get_training("limited").await.unwrap();
    assert_eq!(result.state, State::Succeeded);

    // The race that a larger budget starts cannot finish without a worker.
    cluster.running[0].abort();
    let short = browser.post("/train", &format!("{LIMITED_FORM}&budget=2&time_limit=1s")).await;
    assert!(short.text.contains("a budget of 0.5<"), "{}", short.text);
    assert!(short.text.contains(&format!("href=\"trainings/{}\">Continue", result.id)), "{}", short.text);
    let race = link(&short, "trainings/").replace("/trainings/", "");
    assert_eq!(cluster.client.get_training(&race).await.unwrap().state, State::Cancelled);
}

#[tokio::test]
async fn the_console_reports_a_time_limit_that_is_invalid_or_too_short() {
    let cluster = with_loans(0).await;
    let browser = Browser(cluster.api.clone());
    for (fields, message) in
        [("soon", "from 1s to 1d"), ("2d", "from 1s to 1d"), ("1m&kind=logistic", "scales the portfolio")]
    {
        let form = browser.post("/train", &format!("{LIMITED_FORM}&time_limit={fields}")).await;
        assert!(form.status >= 400 && form.text.contains(message), "{}", form.text);
        assert!(form.text.contains("name=\"time_limit\" value="), "{}", form.text);
    }
    let late = browser.post("/train", &format!("{LIMITED_FORM}&time_limit=1s")).await;
    assert!(late.text.contains("no-model-yet"), "{}", late.text);
}

#[tokio::test]
async fn the_console_cancels_a_limited_training_after_its_page_is_closed() {
    // Either the time runs out, or the worker stops first.
    for (limit, stops) in [("1s", false), ("1d", true)] {
        let cluster = with_loans(0).await;
        let request =
            hyper::Request::post("/train").header("content-type", "application/x-www-form-urlencoded");
        let form = axum::body::Body::from(format!("{LIMITED_FORM}&time_limit={limit}"));
        drop(cluster.api.call(request.body(form).unwrap()).await.unwrap());
        let id = cluster.client.trainings(&Paging::default()).await.unwrap().items[0].id;
        if stops {
            cluster.stop_first(Duration::ZERO).await;
        }
        Browser(cluster.api.clone()).wait_for(&format!("/trainings/{id}"), ">cancelled<").await;
    }
}

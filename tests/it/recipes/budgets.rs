//! Budgets and time limits.

use std::time::Duration;

use dml::{
    core::training::State,
    view::{NewValidation, TrainingRequest},
};
use serde_json::{Value, json};

use super::{models, post, submit, with_loans};

#[tokio::test]
async fn a_small_table_is_raced_only_with_a_larger_budget() {
    let cluster = with_loans(0).await;
    let names = async |request: Value| {
        let training = submit(&cluster.api, "trainings", request).await;
        Vec::from_iter(training["models"].as_array().unwrap().iter().map(|model| model["name"].clone()))
    };
    assert_eq!(names(json!({})).await, names(json!({"recipe": 2})).await);
    assert!(names(json!({"budget": 2})).await.contains(&json!("ensemble")));
}

#[tokio::test]
async fn a_budget_that_is_invalid_or_would_be_ignored_is_rejected() {
    let cluster = with_loans(0).await;
    for request in [
        json!({"budget": 0}),
        json!({"budget": 101}),
        json!({"budget": 2, "effort": "fast"}),
        json!({"budget": 2, "recipe": 2}),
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
    assert_eq!(client.create_training(&race.to_request("loans").into()).await.unwrap().id, race.id);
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

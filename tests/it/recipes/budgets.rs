//! Budgets and time limits.

use std::time::Duration;

use dml::view::{NewValidation, TrainingRequest};
use serde_json::{Value, json};

use super::{models, post, submit, with_loans};
use crate::common::{cluster, houses, upload};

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

#[tokio::test(flavor = "multi_thread")]
async fn a_time_limited_result_has_a_request_that_reproduces_it() {
    let cluster = cluster(1, 2);
    let client = &cluster.client;
    upload(client, "houses", houses()).await;
    let mut request = TrainingRequest::new("houses", "price");
    request.options.budget = Some(0.04);
    request.options.validation = Some(NewValidation::Holdout(0.2));
    for (seconds, budget, is_missed) in [(0, 0.01, true), (86_400, 0.04, false)] {
        let result = client.train_within(&request, Duration::from_secs(seconds), |_| ()).await.unwrap();
        let training = &result.training;
        assert_eq!(result.request.options.budget, Some(budget));
        assert_eq!(training.notes.iter().any(|note| note.code == "time-limit-missed"), is_missed);
        assert!(training.best.is_some());
        assert_eq!(client.get_training("houses-price").await.unwrap().id, training.id);
        for repeated in [result.request.clone(), training.to_request("houses").into()] {
            assert_eq!(client.create_training(&repeated).await.unwrap().id, training.id);
        }
    }
}

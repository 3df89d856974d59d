//! The choice of recipe while some nodes are outdated or silent.

use std::sync::Arc;

use axum::{Json, Router, http::StatusCode, routing::get};
use dml::{
    Peer, Registry, Worker,
    compute::Engine,
    core::node::{Claim, Request},
    net::{link::Link, worker::Options},
};
use serde_json::json;

use super::{note_codes, post, submit, with_loans};
use crate::common::TestCluster;

/// Returns the API of a new worker that knows the cluster's db node and `other`.
fn worker_beside(cluster: &TestCluster, other: Router) -> Peer {
    let link = Link::new([Peer::router(cluster.db.router()), Peer::router(other)]);
    Peer::router(Worker::new(link, Arc::new(Engine::new(Registry::default())), Options::default()).router())
}

async fn assert_falls_back(api: &Peer, node: &str) {
    for resources in ["trainings", "studies"] {
        let created = submit(api, resources, json!({})).await;
        assert_eq!(note_codes(&created), ["recipe-1-fallback"]);
        assert_eq!(created["id"], submit(api, resources, json!({"recipe": 1})).await["id"]);
        for request in [json!({"recipe": 2}), json!({"weight": "amount"}), json!({"metric": "f1"})] {
            let (status, problem) = post(api, resources, request).await;
            assert_eq!((status, &problem["code"]), (503, &json!("upgrade-incomplete")), "{problem}");
            assert!(problem["detail"].as_str().unwrap().contains(node), "{problem}");
        }
    }
}

#[tokio::test]
async fn an_outdated_db_node_forces_recipe_1() {
    let cluster = with_loans(0).await;
    let without_route = Router::new()
        .route("/v1/recipe", get(async || StatusCode::NOT_FOUND))
        .route("/v1/level", get(async || StatusCode::NOT_FOUND));
    assert_falls_back(
        &worker_beside(&cluster, without_route.fallback_service(cluster.db.router())),
        "db node",
    )
    .await;
}

#[tokio::test]
async fn a_db_node_of_level_2_forces_recipe_2() {
    let cluster = with_loans(0).await;
    let without_route = Router::new().route("/v1/level", get(async || StatusCode::NOT_FOUND));
    let api = worker_beside(&cluster, without_route.fallback_service(cluster.db.router()));
    let created = submit(&api, "trainings", json!({"effort": "best"})).await;
    assert_eq!((&created["recipe"], note_codes(&created)[0]), (&json!(2), "recipe-2-fallback"));
    for request in [json!({"recipe": 3}), json!({"budget": 2})] {
        assert_eq!(post(&api, "trainings", request).await.1["code"], "upgrade-incomplete");
    }
}

#[tokio::test]
async fn a_db_node_of_level_4_forces_recipe_4_with_all_its_options() {
    let cluster = with_loans(0).await;
    let earlier = Router::new().route("/v1/level", get(async || Json(4)));
    let api = worker_beside(&cluster, earlier.fallback_service(cluster.db.router()));
    for resources in ["trainings", "studies"] {
        for request in [json!({}), json!({"fold_column": "region"}), json!({"monotone": {"risk": "up"}})] {
            let created = submit(&api, resources, request).await;
            assert_eq!(created["recipe"], 4);
            assert!(note_codes(&created).contains(&"recipe-4-fallback"), "{created}");
        }
        for request in
            [json!({"recipe": 5}), json!({"time": "day", "gap": "7d"}), json!({"text": ["region"]})]
        {
            assert_eq!(post(&api, resources, request).await.1["code"], "upgrade-incomplete");
        }
    }
}

#[tokio::test]
async fn an_outdated_worker_forces_recipe_1_until_it_leaves() {
    let cluster = with_loans(0).await;
    let link = Link::new([Peer::router(cluster.db.router())]);
    let claim =
        Claim { worker: "old".into(), slots: 1, capacity: 1, have: Vec::new(), wait_ms: 0, address: None };
    link.ask(&Request::Claim(claim)).await.unwrap();
    assert_falls_back(&cluster.api, "worker old").await;
    link.ask(&Request::Leave { worker: "old".into(), dead: false }).await.unwrap();
    assert_eq!(submit(&cluster.api, "trainings", json!({})).await["recipe"], 5);
}

#[tokio::test]
async fn a_silent_or_failing_db_node_does_not_change_the_recipe() {
    let cluster = with_loans(0).await;
    let silent = Router::new().fallback(std::future::pending::<()>);
    let failing = Router::new().fallback(async || StatusCode::SERVICE_UNAVAILABLE);
    for other in [silent, failing] {
        assert_eq!(submit(&worker_beside(&cluster, other), "trainings", json!({})).await["recipe"], 5);
    }
}

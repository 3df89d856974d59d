//! Requests that are repeated, or are built from responses.

use dml::{
    Registry,
    core::{Task, Validation},
    view::{StudyView, TrainingRequest, TrainingView},
};
use serde_json::{Value, json};

use super::{models, note_codes, submit, with_loans};
use crate::common::{stored_spec, upload};

#[tokio::test]
async fn to_request_recreates_a_training_on_another_cluster() {
    let first = with_loans(0).await;
    let second = with_loans(0).await;
    for request in [
        json!({}),
        json!({"effort": "fast", "metric": "accuracy"}),
        json!({"effort": "best", "weight": "amount", "threshold": "f1"}),
        json!({"models": models(&["logistic"]), "time": "day", "threshold": 0.25, "positive": "repaid"}),
        json!({"target": "rate", "positive": "2"}),
        json!({"time": "day", "gap": "2w", "text": ["region"]}),
        json!({"target": "risk", "group": "amount", "models": [{"kind": "gradient_boosting", "params": {"objective": "l1"}}]}),
        json!({"ensemble": {"method": "stacking"}}),
        json!({"recipe": 1}),
        json!({"recipe": 1, "metric": "roc_auc", "ensemble": {"method": "stacking"}}),
    ] {
        let created = submit(&first.api, "trainings", request.clone()).await;
        let view: TrainingView = serde_json::from_value(created).unwrap();
        assert_eq!(
            second.client.create_training(&view.to_request("loans")).await.unwrap().id,
            view.id,
            "{request}"
        );
    }
}

#[tokio::test]
async fn to_request_recreates_a_study_on_another_cluster() {
    let first = with_loans(0).await;
    let second = with_loans(0).await;
    for request in [
        json!({}),
        json!({"weight": "amount", "time": "day", "threshold": "mcc", "strategy": "halving"}),
        json!({"group": "amount", "metric": "accuracy"}),
        json!({"recipe": 1}),
    ] {
        let view: StudyView =
            serde_json::from_value(submit(&first.api, "studies", request.clone()).await).unwrap();
        assert_eq!(
            second.client.create_study(&view.to_request("loans")).await.unwrap().id,
            view.id,
            "{request}"
        );
    }
}

/// `compat::stored` compares the IDs and models of recipe 1 with those of release 0.1.0.
#[tokio::test]
async fn recipe_1_has_the_old_defaults() {
    let cluster = with_loans(0).await;
    let mut request = TrainingRequest::new("loans", "bad");
    request.options.recipe = Some(1);
    let created = cluster.client.create_training(&request).await.unwrap();
    let spec = stored_spec(&cluster.store, created.id);
    let defaults = Registry::default().defaults(Task::Classification);
    assert_eq!(spec.model_names(), Vec::from_iter(defaults.iter().map(|algorithm| algorithm.name)));
    assert!(spec.models.iter().all(|model| model.params == model.params.hyperparameters()));
    assert_eq!((spec.validation, spec.metric), (Validation::Holdout(0.2), None));
}

#[tokio::test]
async fn a_request_that_names_its_models_finds_its_resource_of_recipe_1() {
    let cluster = with_loans(0).await;
    for resources in ["trainings", "studies"] {
        let submit = async |request: Value| submit(&cluster.api, resources, request).await;
        let named = models(&["logistic"]);
        let old = submit(json!({"models": named, "recipe": 1})).await;
        let repeated = submit(json!({"models": named})).await;
        assert_eq!((&repeated["id"], note_codes(&repeated)), (&old["id"], vec!["recipe-1-reused"]));
        for version in 2..=4 {
            let new = submit(json!({"models": named, "recipe": version})).await;
            assert_ne!(new["id"], old["id"]);
            let repeated = submit(json!({"models": named})).await;
            assert_eq!(repeated["id"], new["id"]);
            assert!(note_codes(&repeated).contains(&format!("recipe-{version}-reused").as_str()));
        }
        let latest = submit(json!({"models": named, "recipe": 5})).await;
        assert_eq!(submit(json!({"models": named})).await["id"], latest["id"]);

        // Without models, a request asks for whatever is best now.
        submit(json!({"recipe": 1})).await;
        assert_eq!(submit(json!({})).await["recipe"], 5);
    }
}

/// Release 0.3.0 stored no format for times with UTC offsets.
#[tokio::test]
async fn a_request_finds_its_resource_that_has_no_utc_offsets() {
    let cluster = with_loans(0).await;
    for (name, offset) in [("old", "+02:00"), ("new", "+03:00")] {
        let row = |n: usize| format!("2026-01-{:02}T{:02}:00:00{offset},{}\n", 1 + n / 24, n % 24, n % 2);
        upload(&cluster.client, name, format!("at,bad\n{}", String::from_iter((0..240).map(row))).into())
            .await;
    }
    let formats = cluster.client.dataset("new").await.unwrap().formats;
    assert!(formats.column("at").has_utc_offsets());
    for resources in ["trainings", "studies"] {
        let id = async |mut request: Value| {
            request["models"] = models(&["logistic"]);
            submit(&cluster.api, resources, request).await["id"].clone()
        };
        let old = id(json!({"dataset": "old", "formats": {}})).await;
        assert_eq!(id(json!({"dataset": "old"})).await, old, "{resources}");

        let new = id(json!({"dataset": "new"})).await;
        assert_eq!(id(json!({"dataset": "new", "formats": formats})).await, new, "{resources}");
        assert_ne!(id(json!({"dataset": "new", "formats": {}})).await, new, "{resources}");
        // Now that both exist, the request must keep its ID.
        assert_eq!(id(json!({"dataset": "new"})).await, new, "{resources}");
    }
}

#[tokio::test]
async fn options_override_those_in_copied_hyperparameters() {
    let cluster = with_loans(0).await;
    let train = async |request: Value| submit(&cluster.api, "trainings", request).await;
    let named = models(&["logistic", "gaussian_nb"]);
    let copy = |training: Value| -> Value {
        let models = training["models"].as_array().unwrap().iter();
        models.map(|model| json!({"kind": model["kind"], "params": model["params"]})).collect()
    };
    let copied = copy(train(json!({"models": named, "effort": "best"})).await);
    for options in [
        json!({"effort": "fast"}),
        json!({"effort": "default", "weight": "amount"}),
        json!({"effort": "best", "target": "flag"}),
        json!({"ensemble": {"method": "voting"}}),
        json!({"recipe": 1}),
    ] {
        let with = |models: &Value| {
            let mut request = options.clone();
            request["models"] = models.clone();
            request
        };
        assert_eq!(train(with(&copied)).await["id"], train(with(&named)).await["id"], "{options}");
    }
    let weighted = copy(train(json!({"models": named, "weight": "amount"})).await);
    assert_eq!(train(json!({"models": weighted, "seed": 1})).await["weight"], "amount");
    assert_eq!(train(json!({"models": weighted, "weight": "risk"})).await["weight"], "risk");

    let study = submit(&cluster.api, "studies", json!({"models": models(&["logistic"])})).await;
    let from_study = train(json!({"models": copy(study)})).await;
    assert_eq!(
        from_study["id"],
        train(json!({"models": models(&["logistic"]), "effort": "default"})).await["id"]
    );
}
